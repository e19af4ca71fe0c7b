//! Processes of a build that wait for an answer of mesh.

use mesh_watch::Pid;
use tokio::sync::watch;

/// One entry for each call that waits.
#[derive(Debug, Default)]
pub(crate) struct Waiters(watch::Sender<Vec<Pid>>);

impl Waiters {
    pub(super) fn add(&self, pid: Pid) {
        self.0.send_modify(|all| all.push(pid));
    }

    pub(super) fn remove(&self, pid: Pid) {
        self.0.send_modify(|all| {
            if let Some(at) = all.iter().position(|it| *it == pid) {
                all.swap_remove(at);
            }
        });
    }

    pub(crate) fn all(&self) -> Vec<Pid> {
        self.0.borrow().clone()
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<Vec<Pid>> {
        self.0.subscribe()
    }
}
