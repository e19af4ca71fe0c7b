//! Runs that a volunteer has left to others, and the claimants that could take them.
//!
//! Thousands may be doubted. Only those that are queued, and that no claimant could run, need attention. A run is
//! therefore looked at again only when it loses a lease, or the claimant that could run it.

use std::collections::{BTreeMap, BTreeSet};

use super::claimant::ClaimantId;
use super::deferrals::runs_of;
use crate::sched::force::RunId;
use crate::time::Time;

/// The doubted runs.
#[derive(Default)]
pub(super) struct Doubts {
    since: BTreeMap<RunId, Time>,
    /// All that are queued, and some that have got a lease since.
    queued: BTreeSet<RunId>,
    /// Those of `queued` for which no claimant is known.
    unattended: BTreeSet<RunId>,
    /// The others, by a claimant that could run them.
    attended: BTreeSet<(ClaimantId, RunId)>,
    attendants: BTreeMap<RunId, ClaimantId>,
}

impl Doubts {
    pub(super) fn is_empty(&self) -> bool {
        self.since.is_empty()
    }

    /// Returns the time of the doubt, if a run is doubted.
    pub(super) fn since(&self, run: RunId) -> Option<Time> {
        self.since.get(&run).copied()
    }

    pub(super) fn runs(&self) -> impl Iterator<Item = RunId> {
        self.since.keys().copied()
    }

    /// Doubts a run, or notes that other claimants may get it.
    pub(super) fn insert(&mut self, run: RunId, since: Time) {
        self.since.insert(run, since);
        self.wake(run);
    }

    /// Like [`Self::insert`], but keeps the time of an earlier doubt.
    pub(super) fn renew(&mut self, run: RunId, now: Time) {
        self.insert(run, self.since(run).unwrap_or(now));
    }

    pub(super) fn remove(&mut self, run: RunId) {
        if self.since.remove(&run).is_some() {
            self.set_leased(run);
        }
    }

    /// Notes that a run may be queued again.
    pub(super) fn wake(&mut self, run: RunId) {
        if self.since.contains_key(&run) {
            self.dismiss_attendant(run);
            self.queued.insert(run);
            self.unattended.insert(run);
        }
    }

    pub(super) fn wake_all(&mut self) {
        Vec::from_iter(self.runs()).into_iter().for_each(|run| self.wake(run));
    }

    pub(super) fn relies_on(&self, id: ClaimantId) -> bool {
        runs_of(&self.attended, id).next().is_some()
    }

    /// Notes that a claimant may no longer take the runs that wait for it.
    pub(super) fn wake_for_claimant(&mut self, id: ClaimantId) {
        Vec::from_iter(runs_of(&self.attended, id)).into_iter().for_each(|run| self.wake(run));
    }

    pub(super) fn set_leased(&mut self, run: RunId) {
        self.dismiss_attendant(run);
        self.queued.remove(&run);
        self.unattended.remove(&run);
    }

    /// Records a claimant that could take an unattended run.
    pub(super) fn attend(&mut self, run: RunId, id: ClaimantId) {
        if self.unattended.remove(&run) {
            self.attended.insert((id, run));
            self.attendants.insert(run, id);
        }
    }

    fn dismiss_attendant(&mut self, run: RunId) {
        if let Some(id) = self.attendants.remove(&run) {
            self.attended.remove(&(id, run));
        }
    }

    /// Returns the first run from this one on that may be queued.
    pub(super) fn next_queued(&self, from: RunId) -> Option<RunId> {
        self.queued.range(from..).next().copied()
    }

    /// Returns the first run from this one on that may wait for nobody, with the time of the doubt.
    pub(super) fn next_unattended(&self, from: RunId) -> Option<(RunId, Time)> {
        let run = *self.unattended.range(from..).next()?;
        Some((run, self.since(run)?))
    }

    /// Checks that each queued run is unattended, or has a claimant that could run it.
    pub(super) fn check_invariants(
        &self,
        is_queued: impl Fn(RunId) -> bool,
        could_run: impl Fn(RunId, ClaimantId) -> bool,
    ) {
        debug_assert!(self.queued.iter().all(|run| self.since.contains_key(run)));
        debug_assert_eq!(
            self.attended,
            self.attendants.iter().map(|(run, id)| (*id, *run)).collect()
        );
        debug_assert_eq!(self.queued.len(), self.unattended.len() + self.attendants.len());
        for run in self.runs().filter(|run| is_queued(*run) && !self.unattended.contains(run)) {
            debug_assert!(self.attendants.get(&run).is_some_and(|id| could_run(run, *id)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::peer::StreamId;

    #[test]
    fn a_run_needs_attention_until_it_has_a_lease_or_a_claimant_and_again_when_it_loses_them() {
        let (mut doubts, run) = (Doubts::default(), RunId(1));
        let [one, other] = [1, 2].map(|stream| ClaimantId::Stream(StreamId(stream)));
        let state =
            |it: &Doubts| (it.next_queued(run).is_some(), it.next_unattended(run).is_some());
        doubts.wake(run);
        assert_eq!(state(&doubts), (false, false), "it is not doubted");
        doubts.insert(run, Time::ZERO);
        assert_eq!(state(&doubts), (true, true));

        doubts.attend(run, one);
        doubts.wake_for_claimant(other);
        assert_eq!(state(&doubts), (true, false));
        doubts.wake_for_claimant(one);
        assert_eq!(state(&doubts), (true, true));

        doubts.attend(run, one);
        doubts.set_leased(run);
        assert_eq!((state(&doubts), doubts.relies_on(one)), ((false, false), false));
        doubts.renew(run, Time::MAX);
        assert_eq!(doubts.next_unattended(run), Some((run, Time::ZERO)));
        doubts.remove(run);
        assert_eq!((state(&doubts), doubts.is_empty()), ((false, false), true));
    }
}
