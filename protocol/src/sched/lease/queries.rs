//! Answers the questions of drivers about leases, claimants and outputs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::claimant::{Claimant, ClaimantId};
use super::{LeaseCounters, Leases};
use crate::limits;
use crate::name::{ThunkName, ValueName};
use crate::peer::{PeerId, StreamId};
use crate::sched::audit::Volunteers;
use crate::sched::burst::Backlog;
use crate::sched::force::RunId;
use crate::sched::history::History;
use crate::sched::reliability::ReliabilityTable;
use crate::thunk::Thunk;
use crate::time::{Span, Time};
use crate::wire::claim::{KeptOutputs, LeaseId};
use crate::wire::offer::ResourceClass;

/// Number of thunks whose run times stand for those of a backlog.
const SAMPLE: usize = 256;

impl Leases {
    /// Returns the content of an offer: numbers of thunks by class that nobody has leased, or that
    /// are late; and the trees of the next ones.
    pub fn unleased_thunks(&self) -> (BTreeMap<ResourceClass, u32>, BTreeSet<ValueName>) {
        let mut counts = self.schedule.table.queues().counts();
        if self.schedule.ready() == 0 {
            if self.schedule.absences.is_crowded() {
                counts = BTreeMap::from([(ResourceClass::AWAITED, 1)]);
            }
            for (class, count) in &self.reviewer.wanted {
                *counts.entry(*class).or_default() += count;
            }
        }
        let heads =
            self.schedule.table.queues().heads().filter_map(|run| self.schedule.table.task(run));
        let trees = heads.flat_map(|task| task.trees.iter().copied());
        (counts, trees.take(limits::OFFER_TREES).collect())
    }

    /// Returns the number of leases that further slots of this machine would take over.
    pub(crate) fn in_transfer(&self) -> u32 {
        self.reviewer.in_transfer
    }

    /// Returns the thunk of a lease that a worker has.
    pub fn leased_thunk(&self, stream: StreamId, lease: LeaseId) -> Option<ThunkName> {
        let granted = self.schedule.table.lease(lease)?;
        let is_theirs = granted.claimant == ClaimantId::Stream(stream) && granted.pending.is_none();
        is_theirs.then(|| self.schedule.table.task(granted.run).map(|task| task.name))?
    }

    /// Returns the trusted claimants that have a value, as far as known: sources for a lease.
    pub fn peers_with_value(&self, name: &ValueName) -> impl Iterator<Item = PeerId> {
        let with_value =
            self.schedule.table.claimants.values().filter(|claimant| claimant.holds.contains(name));
        with_value.filter(|claimant| claimant.cohort.is_none()).filter_map(|claimant| claimant.peer)
    }

    /// Returns the number of this machine's cores that its own leases keep busy.
    pub fn own_cores(&self) -> u32 {
        self.schedule.table.own_cores()
    }

    /// Returns the numbers of active leases and of unfinished thunks.
    pub fn load(&self) -> (usize, usize) {
        (self.schedule.table.leases().len(), self.schedule.table.tasks().len())
    }

    /// Returns each connected worker, with its number of leases, their cores, and the slots in its
    /// window.
    pub fn claimants(&self) -> impl Iterator<Item = (PeerId, usize, u32, u32)> {
        self.schedule.table.claimants.values().filter_map(|claimant| {
            let Claimant { peer, leases, cores, window, .. } = claimant;
            peer.map(|peer| (peer, leases.len(), *cores, window.slots))
        })
    }

    /// Returns the counters.
    pub fn counts(&self) -> LeaseCounters {
        self.schedule.counts
    }

    /// Returns the reliability of all peers.
    pub fn scores(&self) -> &ReliabilityTable {
        &self.schedule.record.reliability
    }

    /// Returns the run times of this and earlier builds.
    pub fn history(&self) -> &History {
        self.schedule.record.history()
    }

    /// Returns the reputation of the volunteers.
    pub fn volunteers(&self) -> &Volunteers {
        self.schedule.verifier.volunteers()
    }

    /// Returns the content of an offer to volunteers: the numbers of thunks by class that they may lease.
    pub fn public_thunks(&self) -> BTreeMap<ResourceClass, u32> {
        self.schedule.table.queues().public_counts()
    }

    /// Returns the number of workers that have claimed from this requester.
    pub fn workers(&self) -> u32 {
        self.schedule.table.claimants.workers()
    }

    /// Returns true if a lease is active, or its result is pending.
    pub fn has_lease(&self, lease: LeaseId) -> bool {
        self.schedule.table.lease(lease).is_some()
    }

    /// Returns the run of such a lease.
    pub fn run_of(&self, lease: LeaseId) -> Option<RunId> {
        self.schedule.table.lease(lease).map(|it| it.run)
    }

    /// Returns true if a volunteer has this lease.
    pub fn is_of_volunteer(&self, lease: LeaseId) -> bool {
        self.schedule.table.lease(lease).is_some_and(|granted| granted.cohort.is_some())
    }

    /// Returns the outputs of a pending lease that need not be fetched before its run ends.
    pub fn kept_outputs(&self, lease: LeaseId) -> Option<&KeptOutputs> {
        self.schedule.table.lease(lease).map(|granted| &granted.kept)
    }

    /// Returns the unfinished work, and the slots of the claimants that can run some of it.
    pub fn backlog(&self, now: Time) -> Backlog {
        // Until a thunk of a kind has ended, the longest run so far is all that is known.
        let started =
            self.schedule.table.leases().values().filter_map(|granted| granted.started).min();
        let unknown = (now - started.unwrap_or(now)).max(limits::LATE_RUN_TIME_MIN);
        let sample = self.schedule.table.tasks().values().take(SAMPLE).map(|task| {
            let times = self.schedule.record.run_times().get(task.kind);
            if times.runs == 0 { unknown } else { times.mean }
        });
        let tasks = self.schedule.table.tasks().values().take(SAMPLE);
        let classes = BTreeSet::from_iter(tasks.map(|task| task.class));
        let members = self.schedule.table.claimants.values().filter(|claimant| {
            classes.is_empty() || classes.iter().any(|class| class.fits(&claimant.capabilities))
        });
        Backlog {
            thunks: self.schedule.table.tasks().len() as u64,
            run_time: sample.sum::<Span>()
                / self.schedule.table.tasks().len().clamp(1, SAMPLE) as u64,
            slots: members.map(|claimant| claimant.window.slots).fold(0, u32::saturating_add),
        }
    }

    /// Returns the number of this machine's cores that thunks of guests' jobs keep busy.
    pub fn guest_cores(&self) -> u32 {
        self.schedule.table.guest_cores()
    }

    pub(crate) fn has_guests(&self) -> bool {
        !self.schedule.table.own.guests().is_empty()
    }

    /// Returns those of these values that only workers have, by their holders.
    pub fn absent_among(
        &self,
        names: impl IntoIterator<Item = ValueName>,
    ) -> BTreeMap<Vec<PeerId>, BTreeSet<ValueName>> {
        self.schedule.kept_outputs.absent_among(names)
    }

    /// Returns the connected members that keep outputs when they are asked to.
    pub fn keepers(&self) -> Arc<BTreeSet<PeerId>> {
        self.schedule.kept_outputs.keepers()
    }

    /// Returns true if a thunk reads an output that a run has just made, so that no other member is
    /// likely to know its result.
    pub fn reads_new_output(&self, now: Time, thunk: &Thunk) -> bool {
        self.schedule.kept_outputs.reads_new_output(now, thunk)
    }
}
