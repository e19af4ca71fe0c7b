//! Keeps the commands of one shell together while one of them waits for a placeholder.

use std::collections::BTreeMap;

use mesh_watch::Pid;
use mesh_watch::process::ancestors::parent_of;
use parking_lot::Mutex;
use tokio::sync::Notify;

/// Commands of a recipe that wait for a placeholder. Other commands of the same shell wait with
/// them, because the shell may have started them to run in parallel.
#[derive(Debug, Default)]
pub(super) struct Siblings {
    /// Number of waiting children, by parent.
    waiting: Mutex<BTreeMap<Pid, u32>>,
    changed: Notify,
}

impl Siblings {
    /// Returns the parent of this process, if another of its children waits.
    pub(super) fn waiting_parent_of(&self, pid: Pid) -> Option<Pid> {
        if self.waiting.lock().is_empty() {
            return None;
        }
        parent_of(pid).filter(|parent| self.waiting.lock().contains_key(parent))
    }

    pub(super) fn waits(&self, parent: Pid) -> Waiting<'_> {
        *self.waiting.lock().entry(parent).or_default() += 1;
        Waiting { siblings: self, parent }
    }

    pub(super) async fn wait(&self, parent: Pid) {
        loop {
            let changed = self.changed.notified();
            tokio::pin!(changed);
            changed.as_mut().enable();
            if !self.waiting.lock().contains_key(&parent) {
                return;
            }
            changed.await;
        }
    }
}

pub(super) struct Waiting<'a> {
    siblings: &'a Siblings,
    parent: Pid,
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        let mut waiting = self.siblings.waiting.lock();
        if let Some(count) = waiting.get_mut(&self.parent) {
            *count -= 1;
            if *count == 0 {
                waiting.remove(&self.parent);
            }
        }
        drop(waiting);
        self.siblings.changed.notify_waiters();
    }
}
