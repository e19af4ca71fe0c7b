//! A membership that several tasks share.

use std::sync::Arc;

use mesh_protocol::membership::Changes;
use mesh_protocol::wire::admission::Certificate;
use mesh_protocol::wire::upkeep::{Declined, RenewalRequest};
use parking_lot::{Mutex, MutexGuard};

use super::{Membership, MembershipError, file};

/// Membership shared by the connections and the event loop of one node. The lock is never held
/// while waiting for a peer or the disk.
#[derive(Clone, Debug)]
pub(crate) struct SharedMembership {
    membership: Arc<Mutex<Membership>>,
    /// Locked while the file is written.
    writing: Arc<Mutex<()>>,
}

impl SharedMembership {
    pub(crate) fn new(membership: Membership) -> Self {
        Self { membership: Arc::new(Mutex::new(membership)), writing: Arc::default() }
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, Membership> {
        self.membership.lock()
    }

    /// Performs [`Membership::commit`] on a thread that may wait for the disk. Facts learned
    /// meanwhile are kept: the change is applied twice, and must have the same result both times.
    pub(crate) async fn commit<T, E>(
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
    pub(crate) fn save(&self) -> Result<(), MembershipError> {
        let _writing = self.writing.lock();
        let (changes, learned) = {
            let mut membership = self.lock();
            if membership.changes() == Changes::default() {
                return Ok(());
            }
            let learned = membership.clone();
            (membership.take_changes(), learned)
        };
        // The next call tries again.
        learned
            .write()
            .and_then(|()| file::write_refusers(&learned.path, learned.refusers()))
            .inspect_err(|_| self.lock().return_changes(changes))
    }

    /// Performs [`SharedMembership::save`], and logs a failure.
    pub(crate) fn save_or_log(&self) {
        if let Err(error) = self.save() {
            tracing::error!("cannot save the membership: {error}");
        }
    }

    /// Writes the changes without waiting: a crash at this moment loses only what other members report again.
    pub(crate) fn save_in_background(&self) {
        let shared = self.clone();
        drop(tokio::task::spawn_blocking(move || shared.save_or_log()));
    }

    /// Performs [`SharedMembership::save`] on a thread that may wait for the disk.
    pub(crate) async fn flush(&self) -> Result<(), MembershipError> {
        let shared = self.clone();
        let saved = tokio::task::spawn_blocking(move || shared.save()).await;
        saved.unwrap_or(Err(MembershipError::Interrupted))
    }

    /// Returns the answer to a request for a renewal, once the disk has the sponsor that its signer would hide.
    pub(crate) async fn after_saving(
        &self,
        request: &RenewalRequest,
        answer: Result<Certificate, Declined>,
    ) -> Result<Certificate, Declined> {
        let renewed = answer?;
        if request.origin.signer().is_some_and(|sponsor| renewed.signer() != Some(sponsor)) {
            self.flush().await.map_err(|_| Declined::NotSaved)?;
        }
        Ok(renewed)
    }
}
