//! The engine of a command that runs thunks.

use std::sync::Arc;

use mesh_sandbox::BestEngine;
use mesh_store::Store;

use crate::config::BuildSettings;
use crate::error::CliError;
use crate::exit;
use crate::ui::BuildConsole;

/// Starts the best engine that the settings allow, and reports one that is weaker than sandboxes.
pub(super) fn start(
    store: &Store,
    settings: &BuildSettings,
    console: &BuildConsole,
) -> Result<Arc<BestEngine>, CliError> {
    let engine = BestEngine::start(store.clone(), settings.sandbox()).map_err(|error| {
        CliError::new(exit::UNAVAILABLE, error).hint("`mesh doctor` shows the cause")
    })?;
    engine.fallback_note().iter().for_each(|note| console.note(note));
    Ok(Arc::new(engine))
}
