//! Lets a detached node outlast a restart of its machine, until `mesh stop`.
//!
//! For the user's default home, systemd starts the node. Where it does not, the next command with work does.

use std::path::{Path, PathBuf};

use mesh_node::net::identity::{Replace, write_private};
use mesh_store::{boot_id, files};

use super::{detach, service};
use crate::{home, stderr};

/// Maximum size of the file, which has a boot id.
const MARK_BYTES: u64 = 256;

/// Returns the file that exists while a detached node should run.
fn mark(home: &Path) -> PathBuf {
    home.join(mesh_node::owner::DIRECTORY).join("detached")
}

fn write_mark(home: &Path) -> bool {
    write_private(&mark(home), boot_id().as_bytes(), Replace::Always).is_ok()
}

/// Arranges the return of the node that has just been detached, and says how it returns.
pub(super) fn arrange(home: &Path) {
    let is_marked = write_mark(home);
    match service::start_at_boot() {
        Some(when) => stderr::note!("systemd starts it again {when}"),
        None if is_marked => {
            stderr::note!("after a restart of this machine, the next build starts it again");
        }
        None => {}
    }
}

/// Ends the arrangement, and returns true if there was one.
pub(super) fn cancel(home: &Path) -> bool {
    std::fs::remove_file(mark(home)).map(|()| service::cancel_start_at_boot()).is_ok()
}

/// Starts the node again if a restart of this machine has ended it.
pub(crate) fn after_boot() {
    let Ok(home) = home::directory() else { return };
    let is_of_earlier_boot =
        files::read(&mark(&home), MARK_BYTES).is_ok_and(|known| known != boot_id().as_bytes());
    // Once for each boot, so that a node which cannot start does not delay every build.
    if !is_of_earlier_boot || !write_mark(&home) || is_running(&home) {
        return;
    }
    let words = ["join", "--detach"].map(Into::into);
    match detach::start_quietly(&home, words, Path::new("."), detach::RESUME_PATIENCE) {
        Ok(()) => {
            stderr::note!("started the node, which a restart of this machine had ended")
        }
        Err(error) => {
            stderr::note!("cannot start the node: {error}")
        }
    }
}

fn is_running(home: &Path) -> bool {
    mesh_node::control::with_home_locked(home, || Ok(())).is_err()
}
