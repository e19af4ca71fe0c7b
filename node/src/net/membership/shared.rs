//! A membership that several tasks share.

use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};

use super::{Membership, MembershipError};

/// Membership shared by the connections and the event loop of one node. The lock is never held
/// while waiting for a peer or the disk.
#[derive(Clone, Debug)]
pub(in crate::net) struct SharedMembership {
    membership: Arc<Mutex<Membership>>,
    /// Locked while the file is written.
    writing: Arc<Mutex<()>>,
}

impl SharedMembership {
    pub(in crate::net) fn new(membership: Membership) -> Self {
        Self { membership: Arc::new(Mutex::new(membership)), writing: Arc::default() }
    }

    pub(in crate::net) fn lock(&self) -> MutexGuard<'_, Membership> {
        self.membership.lock()
    }

    /// Performs [`Membership::commit`] on a thread that may wait for the disk. Facts learned
    /// meanwhile are kept: the change is applied twice, and must have the same result both times.
    pub(in crate::net) async fn commit<T, E>(
        &self,
        change: impl Fn(&mut Membership) -> Result<T, E> + Send + 'static,
    ) -> Result<T, E>
    where
        T: Send + 'static,
        E: From<MembershipError> + Send + 'static,
    {
        let shared = self.clone();
        let committed = tokio::task::spawn_blocking(move || {
            let _writing = shared.writing.lock();
            let mut changed = shared.lock().clone();
            change(&mut changed)?;
            changed.write()?;
            change(&mut shared.lock())
        });
        committed.await.unwrap_or_else(|_| Err(MembershipError::Interrupted.into()))
    }

    /// Writes the changes since the last call. Waits for the disk.
    pub(in crate::net) fn save(&self) -> Result<(), MembershipError> {
        let _writing = self.writing.lock();
        let learned = {
            let mut membership = self.lock();
            std::mem::take(&mut membership.is_dirty).then(|| membership.clone())
        };
        let Some(learned) = learned else { return Ok(()) };
        // The next call tries again.
        learned
            .write()
            .and_then(|()| learned.write_refusers())
            .inspect_err(|_| self.lock().is_dirty = true)
    }
}
