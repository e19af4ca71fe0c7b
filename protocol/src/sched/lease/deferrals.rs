//! Results of volunteers that wait for the checks of earlier ones.
//!
//! Thousands may wait. The end of a check, of a lease or of a volunteer's trust wakes those that it concerns, so that an
//! event costs O(affected) instead of O(all).

use std::collections::{BTreeMap, BTreeSet};

use crate::limits;
use crate::peer::PeerId;
use crate::sched::audit::Ballot;
use crate::sched::force::RunId;
use crate::time::Time;
use crate::wire::claim::LeaseId;

/// A result that waits for the checks of earlier ones.
pub(super) struct Deferred {
    pub(super) ballot: Ballot,
    pub(super) lease: LeaseId,
    pub(super) since: Time,
    /// Runs that it waits for. Some may have ended.
    pub(super) checks: BTreeSet<RunId>,
    /// Number of slots of its volunteer.
    pub(super) slots: u32,
}

/// Deferred results by their runs.
#[derive(Default)]
pub(super) struct Deferrals {
    all: BTreeMap<RunId, Deferred>,
    by_peer: BTreeSet<(PeerId, RunId)>,
    /// By the last of their checks. While that is open, the others do not matter.
    by_check: BTreeSet<(RunId, RunId)>,
    /// Results whose wait may have ended.
    woken: BTreeSet<RunId>,
    /// Volunteers that get no lease, because too many of their results are deferred. A liar that answers without
    /// computing would otherwise take the whole queue while its first check runs.
    ahead: BTreeSet<PeerId>,
    /// Volunteers whose results have changed since the last [`Deferrals::recount`].
    uncounted: BTreeSet<PeerId>,
}

/// Returns the runs that an index has for a key.
pub(super) fn runs_of<K: Ord + Copy>(
    index: &BTreeSet<(K, RunId)>,
    key: K,
) -> impl Iterator<Item = RunId> {
    index.range((key, RunId(0))..).take_while(move |(of, _)| *of == key).map(|(_, run)| *run)
}

impl Deferrals {
    pub(super) fn contains(&self, run: RunId) -> bool {
        self.all.contains_key(&run)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (RunId, &Deferred)> {
        self.all.iter().map(|(run, it)| (*run, it))
    }

    pub(super) fn is_ahead(&self, peer: PeerId) -> bool {
        self.ahead.contains(&peer)
    }

    pub(super) fn insert(&mut self, run: RunId, deferred: Deferred) {
        self.remove(run);
        self.by_peer.insert((deferred.ballot.peer, run));
        self.by_check.extend(deferred.checks.last().map(|check| (*check, run)));
        self.uncounted.insert(deferred.ballot.peer);
        self.all.insert(run, deferred);
    }

    pub(super) fn remove(&mut self, run: RunId) -> Option<Deferred> {
        let deferred = self.all.remove(&run)?;
        self.by_peer.remove(&(deferred.ballot.peer, run));
        if let Some(check) = deferred.checks.last() {
            self.by_check.remove(&(*check, run));
        }
        self.woken.remove(&run);
        self.uncounted.insert(deferred.ballot.peer);
        Some(deferred)
    }

    pub(super) fn wake(&mut self, run: RunId) {
        self.woken.extend(self.contains(run).then_some(run));
    }

    pub(super) fn wake_all(&mut self) {
        self.woken.extend(self.all.keys());
    }

    pub(super) fn wake_for_peer(&mut self, peer: PeerId) {
        self.woken.extend(runs_of(&self.by_peer, peer));
    }

    pub(super) fn wake_for_check(&mut self, check: RunId) {
        self.woken.extend(runs_of(&self.by_check, check));
    }

    /// Removes the woken results that have no open check or may not wait, and returns them in the order of their runs.
    pub(super) fn take_due(
        &mut self,
        is_open: impl Fn(RunId) -> bool,
        may_wait: impl Fn(&Deferred) -> bool,
    ) -> Vec<(RunId, Deferred)> {
        let mut due = Vec::new();
        for run in std::mem::take(&mut self.woken) {
            let Some(mut deferred) = self.remove(run) else { continue };
            while deferred.checks.last().is_some_and(|check| !is_open(*check)) {
                deferred.checks.pop_last();
            }
            if deferred.checks.is_empty() || !may_wait(&deferred) {
                due.push((run, deferred));
            } else {
                self.insert(run, deferred);
            }
        }
        due
    }

    /// Updates who is ahead, and returns the volunteers for which that has changed.
    pub(super) fn recount(&mut self) -> Vec<PeerId> {
        let mut changed = Vec::new();
        for peer in std::mem::take(&mut self.uncounted) {
            let results = runs_of(&self.by_peer, peer).filter_map(|run| self.all.get(&run));
            let is_ahead = (1..)
                .zip(results)
                .any(|(count, it)| count >= it.slots.saturating_mul(limits::DEFERRED_PER_SLOT));
            let has_changed =
                if is_ahead { self.ahead.insert(peer) } else { self.ahead.remove(&peer) };
            changed.extend(has_changed.then_some(peer));
        }
        changed
    }

    /// Checks that the indexes list all results, and that each one has a reason to wait.
    pub(super) fn check_invariants(&self, waits: impl Fn(&Deferred) -> bool) {
        let by_peer = self.iter().map(|(run, it)| (it.ballot.peer, run));
        debug_assert_eq!(self.by_peer, by_peer.collect());
        let by_check = self.iter().filter_map(|(run, it)| Some((*it.checks.last()?, run)));
        debug_assert_eq!(self.by_check, by_check.collect());
        debug_assert!(self.all.values().all(waits), "a result has missed the end of its wait");
    }
}
