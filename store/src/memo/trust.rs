//! Whose results a process finds in the memo, which has those that any project has accepted.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::UNIX_EPOCH;

use mesh_protocol::disclosure::Audience;
use mesh_protocol::name::Digest;
use mesh_protocol::thunk::Reduction;
use parking_lot::Mutex;

use super::tables::{Table, key_of};
use super::withdrawals::SWEPT_REVOCATIONS;
use crate::error::StoreError;
use crate::{Store, files};

/// The choices of one handle of a store and its clones.
#[derive(Debug)]
pub(crate) struct Choices {
    accepts_unconfirmed: Mutex<fn() -> bool>,
    has_found_unconfirmed: AtomicBool,
    /// The lists of the project, and the time at which they were set, in seconds since 1970.
    lists: Mutex<Option<(Audience, u64)>>,
}

impl Default for Choices {
    /// Finds no unconfirmed result, so that a node never publishes one.
    fn default() -> Self {
        Self {
            accepts_unconfirmed: Mutex::new(|| false),
            has_found_unconfirmed: false.into(),
            lists: Mutex::default(),
        }
    }
}

/// The rules by which a store finds the results of other members.
#[derive(Clone, Copy, Debug)]
pub struct Trust<'a>(pub(crate) &'a Store);

impl Trust<'_> {
    /// Finds only the results that a project accepts from now on.
    pub fn follow(self, audience: &Audience) {
        let accepts: fn() -> bool = if audience.accepts_unconfirmed() { || true } else { || false };
        self.accept_unconfirmed_if(accepts);
        let since_s = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
        let lists = audience.chooses_builders().then(|| (audience.clone(), since_s));
        *self.0.inner().choices.lists.lock() = lists;
    }

    /// Finds [unconfirmed](Reduction::UNCONFIRMED) results if a function says so. It is asked only when that matters.
    pub fn accept_unconfirmed_if(self, accepts: fn() -> bool) {
        *self.0.inner().choices.accepts_unconfirmed.lock() = accepts;
    }

    /// Returns true if unconfirmed results are found.
    pub fn accepts_unconfirmed(self) -> bool {
        let accepts = *self.0.inner().choices.accepts_unconfirmed.lock();
        accepts()
    }

    /// Returns true if one was found.
    pub fn has_found_unconfirmed(self) -> bool {
        self.0.inner().choices.has_found_unconfirmed.load(Ordering::Relaxed)
    }

    /// Revokes all unconfirmed results, except those that name only volunteers whose ids are still valid.
    pub fn withdraw_unconfirmed(self, is_valid: impl Fn(&str) -> bool) -> Result<(), StoreError> {
        let mut void = Vec::new();
        self.0.for_each_reduction(&mut |reduction| {
            if let Some(mut volunteers) = reduction.unconfirmed_by().map(Iterator::peekable)
                && (volunteers.peek().is_none() || !volunteers.all(&is_valid))
            {
                void.push(reduction.thunk);
            }
        })?;
        void.into_iter().try_for_each(|thunk| self.0.forget(thunk))?;
        self.0.flush()
    }

    /// Returns a name that changes with each revocation, and with the lists of a project. A result of another member that
    /// was taken under another one has to be looked up again.
    pub fn state(self, audience: &Audience) -> Digest {
        let mut facts = files::read(&self.0.root().join(SWEPT_REVOCATIONS), 64).unwrap_or_default();
        if audience.chooses_builders() {
            let Audience { allowed, denied, builders, .. } = audience;
            facts.extend(format!("{allowed:?} {denied:?} {builders:?}").bytes());
        }
        Digest::of(&facts)
    }

    /// Returns true if a result of the memo counts. Removes one of a builder that the project excludes, so that another
    /// result can take its place.
    pub(crate) fn admits(self, result: &Reduction) -> Result<bool, StoreError> {
        let inner = self.0.inner();
        if result.unconfirmed_by().is_some() {
            let accepts = self.accepts_unconfirmed();
            inner.choices.has_found_unconfirmed.fetch_or(accepts, Ordering::Relaxed);
            return Ok(accepts);
        }
        let lists = inner.choices.lists.lock().clone();
        // A job of CI counts as the builder of its own results, and needs those that it has just made.
        if let Some((audience, _)) = lists.filter(|(_, since_s)| result.finished_at_s < *since_s)
            && let Some(builder) = self.0.copies().builder_of(result)?
            && !audience.accepts_results_of(builder.peer, &builder.name, builder.ticket)
        {
            inner
                .memo
                .erase(&inner.memo.find(Table::Reductions, &key_of(result.thunk.digest()))?)?;
            return Ok(false);
        }
        Ok(true)
    }
}
