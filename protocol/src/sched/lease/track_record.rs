//! Experience from earlier runs: the reputations of machines, the run times of kinds, and the failures of thunks.

use std::collections::{BTreeMap, BTreeSet};

use crate::limits;
use crate::name::ThunkName;
use crate::peer::PeerId;
use crate::sched::estimate::{Kind, RunTimeTable};
use crate::sched::reputation::Reputations;
use crate::time::{Span, Time};

/// Experience of one requester. A peer of `None` is this machine.
#[derive(Default)]
pub(super) struct TrackRecord {
    reputations: Reputations,
    run_times: RunTimeTable,
    /// Peers where a thunk failed. It runs elsewhere, if possible.
    avoid: BTreeMap<ThunkName, BTreeSet<Option<PeerId>>>,
}

impl TrackRecord {
    pub(super) fn reputations(&self) -> &Reputations {
        &self.reputations
    }

    pub(super) fn reputations_mut(&mut self) -> &mut Reputations {
        &mut self.reputations
    }

    pub(super) fn run_times(&self) -> &RunTimeTable {
        &self.run_times
    }

    pub(super) fn speed_permille(&self, peer: Option<PeerId>) -> u64 {
        self.reputations.get(peer).map_or(1000, |reputation| reputation.speed_permille)
    }

    pub(super) fn has_failed(&self, name: ThunkName, peer: Option<PeerId>) -> bool {
        self.avoid.get(&name).is_some_and(|peers| peers.contains(&peer))
    }

    /// Records a successful run on this machine.
    pub(super) fn ran_here(&mut self, now: Time, kind: Kind, took: Span) {
        self.run_times.record(kind, took);
        self.reputations.record_success(now, None, took, self.run_times.get(kind).mean);
    }

    /// Records a successful run on a worker.
    pub(super) fn ran_on(&mut self, now: Time, peer: PeerId, kind: Kind, took: Span) {
        self.reputations.record_success(now, Some(peer), took, self.run_times.get(kind).mean);
        self.run_times.record(kind, took);
    }

    /// Records a result that says nothing about run times.
    pub(super) fn answered(&mut self, now: Time, peer: PeerId) {
        self.reputations.record_success(now, Some(peer), Span::ZERO, Span::ZERO);
    }

    /// Blames the machines where a thunk failed that has now succeeded elsewhere.
    pub(super) fn blame(&mut self, now: Time, name: ThunkName, succeeded_at: Option<PeerId>) {
        let failed_at = self.avoid.remove(&name).unwrap_or_default();
        for peer in failed_at.into_iter().filter(|peer| *peer != succeeded_at) {
            self.reputations.record_failure(now, peer);
        }
    }

    /// Records that a thunk has failed on a machine, and returns the number of such machines.
    pub(super) fn avoid_peer(&mut self, name: ThunkName, peer: Option<PeerId>) -> usize {
        let peers = self.avoid.entry(name).or_default();
        if peers.len() < limits::LEASE_SOURCES {
            peers.insert(peer);
        }
        let count = peers.len();
        if self.avoid.len() > limits::LEASE_AVOIDED {
            self.avoid.pop_first();
        }
        count
    }
}
