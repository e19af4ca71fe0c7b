//! `mesh join` beside a running node, which passes changed limits to that node.

use mesh_node::control::ServeError;

use crate::args::JoinArgs;
use crate::config::running::{InUse, RESTART, listed, node_rows};
use crate::config::{Config, JoinSettings, Origin};
use crate::error::CliError;
use crate::{exit, home, stderr};

/// Applies the flags to the running node. Returns false if no node follows the settings of this home.
pub(super) fn change(
    args: &JoinArgs,
    config: &Config,
    settings: &JoinSettings,
) -> Result<bool, CliError> {
    let home = home::directory()?;
    let Some(before) = InUse::ask(&home) else { return Ok(false) };
    let refusal = |hint: String| Err(CliError::from(ServeError::Running).hint(hint));
    let mut rows = node_rows(config, settings);
    rows.retain(|row| before.other_than(row).is_some());
    let flags = || rows.iter().filter(|row| row.origin == Origin::Flag);
    let lifetime = args.max_lifetime.map(|_| "--max-lifetime".to_owned());
    if let Some(text) = listed(flags().filter(|row| !row.is_limit())).or(lifetime) {
        return refusal(format!(
            "only a restart applies {text}, so nothing has changed: run `mesh stop`, and then this \
             command again; a second node needs a MESH_HOME of its own"
        ));
    }
    if flags().next().is_none() && args.forget.is_empty() {
        return refusal(format!(
            "this command changes none of its settings; `mesh status` shows it, `mesh join --slots N` \
             and the like change its limits, and {RESTART} restarts it"
        ));
    }
    config.remember(settings, &home)?;
    let failure = |problem: &str| {
        CliError::new(
            exit::UNAVAILABLE,
            format_args!("the running node keeps its limits: {problem}"),
        )
        .hint(format!("the next start uses these options: {RESTART}"))
    };
    let after = InUse::ask(&home).ok_or_else(|| failure("it does not answer"))?;
    if let Some(problem) = &after.problem {
        return Err(failure(problem));
    }
    let (applied, mut waiting): (Vec<_>, Vec<_>) =
        rows.iter().partition(|row| after.other_than(row).is_none());
    if let Some(text) = listed(applied) {
        stderr::note!("the running node now uses {text}");
    }
    // Default limits depend on the cores and the memory that each process may use.
    waiting.retain(|row| !row.is_limit() || row.origin == Origin::Flag);
    if let Some(text) = listed(waiting) {
        stderr::note!("only a restart applies {text}: {RESTART}");
    }
    Ok(true)
}
