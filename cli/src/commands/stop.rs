//! `mesh stop`

use mesh_node::control::{NodeProcess, stop, take_last_warning, wait_for_end};

use crate::error::CliError;
use crate::node::no_node_error;
use crate::{home, stderr};

pub(crate) fn run() -> Result<(), CliError> {
    let home = home::directory()?;
    if super::visit::stop(&home)? {
        return Ok(());
    }
    // That of an earlier end.
    take_last_warning(&home);
    if !end(&home)? {
        return Err(no_node_error());
    }
    if let Some(warning) = take_last_warning(&home) {
        stderr::note!("warning: {warning}");
    }
    Ok(())
}

/// Stops the node of a home and waits until it has ended. Returns false if no node runs.
pub(crate) fn end(home: &std::path::Path) -> Result<bool, CliError> {
    let was_detached = super::resume::cancel(home);
    let ended = end_process(home);
    // Only now, because the unit may be the one that runs the node.
    if was_detached {
        super::service::stop_detached();
    }
    ended
}

fn end_process(home: &std::path::Path) -> Result<bool, CliError> {
    let process = NodeProcess::of(home);
    let is_asked = stop(home)?;
    if is_asked {
        wait_for_end(home).map_err(CliError::io(home.join("node.lock")))?;
        process
            .iter()
            .try_for_each(NodeProcess::wait)
            .map_err(CliError::io("the node's process"))?;
    }
    Ok(is_asked)
}
