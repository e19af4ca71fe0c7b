//! Processes of a build that wait for an answer of mesh.

use mesh_watch::Pid;
use mesh_watch::process::ancestors::parent_of;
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

    /// Adds an entry until the result is dropped.
    pub(super) fn add_for_now(&self, pid: Pid) -> Waiting<'_> {
        self.add(pid);
        Waiting { waiters: self, pid }
    }

    /// Returns the parent of this process, if it has an entry.
    pub(super) fn waiting_parent_of(&self, pid: Pid) -> Option<Pid> {
        if self.0.borrow().is_empty() {
            return None;
        }
        parent_of(pid).filter(|parent| self.0.borrow().contains(parent))
    }

    /// Waits until this process has no entry.
    pub(super) async fn wait_for_removal(&self, pid: Pid) {
        let _ = self.subscribe().wait_for(|all| !all.contains(&pid)).await;
    }

    pub(crate) fn all(&self) -> Vec<Pid> {
        self.0.borrow().clone()
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<Vec<Pid>> {
        self.0.subscribe()
    }
}

pub(super) struct Waiting<'a> {
    waiters: &'a Waiters,
    pid: Pid,
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.waiters.remove(self.pid);
    }
}
