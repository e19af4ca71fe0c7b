//! The temporary state of an ephemeral node, and the report of a node's life.

use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Instant;

use mesh_node::control::{EndReason, NodeNotice};
use mesh_node::leasing::JobEvent;
use mesh_node::net::swarm::JoinState;
use mesh_protocol::name::ThunkName;
use mesh_protocol::thunk::Isolation;
use serde::Serialize;
use tempfile::{NamedTempFile, TempDir};

use crate::home::TEMPORARY_LOCK as LOCK;

const PREFIX: &str = "mesh-node-";

/// Maximum number of receipts in a report. The response of a function may have 6 MB.
const RECEIPTS_MAX: usize = 1000;

/// Home of an ephemeral node or of an invocation. It is private, and is removed on drop.
pub(super) struct TemporaryHome {
    directory: TempDir,
    /// Shows that its process is alive.
    _lock: File,
}

impl TemporaryHome {
    /// Creates a home, and removes those that killed processes of this user have left.
    pub(super) fn new() -> io::Result<Self> {
        let user = rustix::process::geteuid().as_raw();
        for entry in std::env::temp_dir().read_dir().into_iter().flatten().flatten() {
            let is_own = || entry.metadata().is_ok_and(|it| it.is_dir() && it.uid() == user);
            let is_left =
                || File::open(entry.path().join(LOCK)).is_ok_and(|it| it.try_lock().is_ok());
            if entry.file_name().to_string_lossy().starts_with(PREFIX) && is_own() && is_left() {
                // Another process may be doing the same.
                let _ = std::fs::remove_dir_all(entry.path());
            }
        }
        let directory = mesh_store::files::private_temporary(PREFIX).tempdir()?;
        // It gets its name when it is locked.
        let lock = NamedTempFile::new_in(&directory)?;
        lock.as_file().lock()?;
        Ok(Self { _lock: lock.persist(directory.path().join(LOCK))?, directory })
    }

    pub(super) fn path(&self) -> &Path {
        self.directory.path()
    }
}

/// Output of `mesh join --json`. Times are since the start of the command.
#[derive(Default, Serialize)]
pub(super) struct LifeReport {
    isolation: Option<Isolation>,
    end: Option<&'static str>,
    joined_ms: Option<u128>,
    first_thunk_ms: Option<u128>,
    life_ms: u128,
    succeeded: u64,
    /// Thunks that failed, or were stopped.
    unfinished: u64,
    receipts: Vec<Receipt>,
}

#[derive(Serialize)]
struct Receipt {
    thunk: ThunkName,
    failure: Option<String>,
}

impl LifeReport {
    pub(super) fn add(&mut self, started: Instant, notice: &NodeNotice) {
        self.life_ms = started.elapsed().as_millis();
        let now = Some(self.life_ms);
        match notice {
            NodeNotice::Started(profile, _) => self.isolation = Some(profile.isolation),
            NodeNotice::Join(JoinState::Joined) => self.joined_ms = self.joined_ms.or(now),
            NodeNotice::Job(_, JobEvent::Started { .. }) => {
                self.first_thunk_ms = self.first_thunk_ms.or(now);
            }
            NodeNotice::Job(_, JobEvent::Ended { name, failure, .. }) => {
                self.succeeded += u64::from(failure.is_none());
                self.unfinished += u64::from(failure.is_some());
                if self.receipts.len() < RECEIPTS_MAX {
                    self.receipts.push(Receipt {
                        thunk: *name,
                        failure: failure.as_deref().map(str::to_owned),
                    });
                }
            }
            NodeNotice::Ending(reason) => {
                self.end = Some(match reason {
                    EndReason::Stopped => "stopped",
                    EndReason::Idle => "idle",
                    EndReason::Lifetime => "lifetime",
                    EndReason::Dismissed => "dismissed",
                    EndReason::Removed => "removed",
                });
            }
            _ => {}
        }
    }
}

/// Returns the arguments of mesh for a worker that ends by itself. Times are in seconds.
pub(super) fn join_arguments(
    name: Option<&str>,
    slots: Option<u32>,
    idle_s: u64,
    life_s: u64,
) -> Vec<String> {
    let mut words = vec!["join".to_owned(), "--ephemeral".to_owned()];
    words.extend([format!("--idle-exit={idle_s}s"), format!("--max-lifetime={life_s}s")]);
    words.extend(slots.map(|slots| format!("--slots={slots}")));
    words.extend(name.map(|name| format!("--name={name}")));
    words
}
