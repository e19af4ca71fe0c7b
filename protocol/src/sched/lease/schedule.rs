//! The facts that a lease depends on, and the conditions under which a claimant may get a thunk.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::Effect;
use super::census::Census;
use super::claimant::{Claimant, ClaimantId};
use super::openings::Openings;
use super::outputs::OutputCustody;
use super::preference::Preference;
use super::resumption::Resumption;
use super::starvation::RESERVE_WAIT;
use super::summaries::Summaries;
use super::table::LeaseTable;
use super::task::{ActiveLease, Task};
use super::timers::Timers;
use super::track_record::TrackRecord;
use super::verification::Verifier;
use crate::disclosure::Audience;
use crate::graph::Outputs;
use crate::limits;
use crate::peer::PeerId;
use crate::sched::force::{Failure, FailureClass, RunId};
use crate::sched::reputation::Trust;
use crate::time::{Span, Time};
use crate::wire::claim::{Capabilities, FromRequester};

/// Thunks fill all slots first, then the workers' queues, and as the last resort the slots whose cores are busy.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum FillTarget {
    Slots,
    Queues,
    Reserves,
}

impl FillTarget {
    pub(super) const ALL: [Self; 3] = [Self::Slots, Self::Queues, Self::Reserves];
}

/// Numbers of tasks and of claimants up to which the invariants are checked. Each check visits all of them.
pub(super) const CHECKED_MAX: usize = 64;
const CHECKED_CLAIMANTS_MAX: usize = 16;

/// The parts that every choice of a lease consults. Changes that concern several of them are made here.
pub(super) struct Schedule {
    pub(super) table: LeaseTable,
    pub(super) verifier: Verifier,
    pub(super) custody: OutputCustody,
    pub(super) record: TrackRecord,
    pub(super) preference: Preference,
    pub(super) resumption: Resumption,
    pub(super) timers: Timers,
    pub(super) openings: Openings,
    pub(super) census: Census,
    pub(super) summaries: Summaries,
    /// New volunteers on which the driver may place runs, with the number of those.
    pub(super) invited: BTreeMap<ClaimantId, u32>,
    /// Number of this machine's cores that may check the results of volunteers, and the failures of suspect workers.
    pub(super) check_slots: u32,
    /// True if a much faster claimant is served before one with more free slots.
    pub(super) ranks_by_speed: bool,
}

impl Schedule {
    pub(super) fn new(own: Capabilities, ranks_by_speed: bool) -> Self {
        Self {
            ranks_by_speed,
            check_slots: 0,
            table: LeaseTable::new(own),
            verifier: Verifier::default(),
            custody: OutputCustody::default(),
            record: TrackRecord::default(),
            preference: Preference::default(),
            resumption: Resumption::default(),
            timers: Timers::default(),
            openings: Openings::default(),
            census: Census::default(),
            summaries: Summaries::default(),
            invited: BTreeMap::new(),
        }
    }

    /// Queues a task that has become ready.
    pub(super) fn add(&mut self, mut task: Task, audience: Option<Arc<Audience>>) {
        if let Some(audience) = audience {
            self.verifier.open(task.run, &task.thunk, audience);
        }
        task.is_public = self.verifier.is_public(task.run);
        self.table.add(task, |thunk, shared| self.custody.input_places(thunk, shared));
    }

    /// Grants a lease. A worker receives its terms first, and this machine fetches the inputs that it lacks.
    pub(super) fn grant(
        &mut self,
        now: Time,
        run: RunId,
        to: ClaimantId,
        effects: &mut Vec<Effect>,
    ) {
        let Some((task, claimant)) = self.table.task(run).zip(self.table.claimant(to)) else {
            return;
        };
        debug_assert!(self.verifier.admits(run, claimant));
        self.resumption.remove(run);
        if to == ClaimantId::Own {
            self.custody.copy_inputs(now, task, effects);
        } else if let Some(terms) = self.custody.terms(self.table.next_lease(), task, claimant) {
            self.table.send(now, to, FromRequester::Terms(terms), effects);
        }
        self.table.grant(now, run, to, effects);
    }

    /// Finishes a run and cancels its other copies.
    pub(super) fn finish(
        &mut self,
        now: Time,
        run: RunId,
        end: Result<Outputs, Failure>,
        effects: &mut Vec<Effect>,
    ) {
        if self.remove(now, run, effects) {
            self.verifier
                .close(run, end.as_ref().is_err_and(|it| it.class == FailureClass::Program));
            effects.push(Effect::Ended(run, end));
        }
    }

    /// Removes a run that is no longer wanted.
    pub(super) fn stop(&mut self, now: Time, run: RunId, effects: &mut Vec<Effect>) {
        self.remove(now, run, effects);
        self.verifier.close(run, false);
    }

    fn remove(&mut self, now: Time, run: RunId, effects: &mut Vec<Effect>) -> bool {
        if let Some(first) = self.table.task(run).and_then(|task| task.unconfirmed.as_ref()) {
            self.record.remove_unconfirmed(first.peer);
        }
        self.resumption.remove(run);
        self.table.remove(now, run, effects)
    }

    /// Queues a run that the verifier doubts. Its copies on volunteers began too early to be independent.
    pub(super) fn repeat(&mut self, now: Time, run: RunId, effects: &mut Vec<Effect>) {
        let Some(task) = self.table.task(run) else { return };
        for lease in task.leases.clone() {
            if self.table.lease(lease).is_some_and(|it| it.cohort.is_some()) {
                self.table.revoke(now, lease, effects);
            }
        }
        if !self.verifier.is_public(run) {
            self.table.make_private(run);
        }
        self.table.enqueue(run);
    }

    /// Learns from a run that has ended with a result, on `peer`.
    pub(super) fn record_run(&mut self, now: Time, granted: &ActiveLease, peer: Option<PeerId>) {
        let Some(task) = self.table.task(granted.run) else { return };
        let started = granted.started.unwrap_or(granted.at);
        self.record.reputations_mut().record_success(now, peer, now - started, Span::ZERO);
        // Neither the transfer of its outputs nor the extraction of a new toolchain shows the speed of the machine.
        let held = granted.ended.unwrap_or(now) - started;
        let took = if granted.wall_time > Span::ZERO { granted.wall_time.min(held) } else { held };
        if !granted.is_disturbed && !granted.reports_failure {
            self.record.measure(now, task, peer, took);
            self.summaries.learnt.insert(task.step.key());
        }
        let others = task.leases.iter().filter_map(|lease| self.table.lease(*lease));
        let mut measured = vec![peer];
        for other in others.filter(|it| !it.is_disturbed && it.pending.is_none()) {
            let Some((holder, started)) = self.table.claimant(other.claimant).zip(other.started)
            else {
                continue;
            };
            self.record.measure_unfinished(now, task.step, holder.peer, now - started);
            measured.push(holder.peer);
        }
        for peer in measured {
            self.table.claimants_mut().set_speed(peer, self.record.history().speed(peer));
        }
        self.table.budget_mut().work += took;
    }

    /// Counts a finished run against the peers that were late with it, without a reason that they have shown.
    pub(super) fn count_overtaken(&mut self, now: Time, granted: &ActiveLease) {
        let Some(task) = self.table.task(granted.run) else { return };
        let others = task.leases.iter().filter_map(|lease| self.table.lease(*lease));
        let late =
            others.filter(|it| !it.is_disturbed && it.at + limits::LATE_RUN_TIME_MIN <= granted.at);
        let peers = late.filter_map(|other| self.table.claimant(other.claimant)?.peer);
        for peer in peers.collect::<Vec<_>>() {
            self.record.reputations_mut().record_overtaken(now, Some(peer));
        }
    }

    /// Returns the free cores of a claimant for that target, and the total; `None` if it gets
    /// nothing.
    pub(super) fn free_cores(
        &self,
        now: Time,
        claimant_id: ClaimantId,
        target: FillTarget,
    ) -> Option<(u32, u32)> {
        self.free_cores_of(now, self.table.claimant(claimant_id)?, target)
    }

    fn free_cores_of(
        &self,
        now: Time,
        claimant: &Claimant,
        target: FillTarget,
    ) -> Option<(u32, u32)> {
        let room = self.room(now, claimant, target)?;
        (self.verifier.admits_newcomers() || !self.is_new(claimant)).then_some(room)
    }

    /// Like [`Self::free_cores`], as if new volunteers were served.
    pub(super) fn room(
        &self,
        now: Time,
        claimant: &Claimant,
        target: FillTarget,
    ) -> Option<(u32, u32)> {
        let window = match target {
            FillTarget::Queues if claimant.queue_opens <= now => claimant.window.cores(),
            FillTarget::Reserves if claimant.opened + RESERVE_WAIT <= now => {
                claimant.window.slots.saturating_add(claimant.reserve)
            }
            FillTarget::Queues | FillTarget::Slots | FillTarget::Reserves => claimant.window.slots,
        };
        if window <= claimant.cores || claimant.leases.len() >= limits::CLAIM_LEASES {
            return None;
        }
        let trust = self.record.reputations().trust(now, claimant.peer);
        let bound = match trust {
            Trust::Full => window,
            Trust::Probe if self.has_probe(claimant) => 0,
            Trust::Probe => window.min(claimant.cores + 1),
            Trust::Nothing(_) => 0,
        };
        let volunteer = claimant.cohort.and(claimant.peer);
        let bound = volunteer.map_or(bound, |peer| bound.min(self.verifier.allowance(peer)));
        let room = bound.saturating_sub(claimant.cores);
        (room > 0).then_some((room, bound))
    }

    /// Returns true if a claimant has a lease from after its backoff. Older ones may last for hours, and show nothing.
    fn has_probe(&self, claimant: &Claimant) -> bool {
        let since = self.record.reputations().get(claimant.peer).map(|it| it.backoff_until());
        let mut leases = claimant.leases.iter().filter_map(|lease| self.table.lease(*lease));
        leases.any(|granted| Some(granted.at) >= since)
    }

    /// Returns true if a claimant would get a task when it has a free slot.
    pub(super) fn could_run(&self, now: Time, task: &Task, claimant: &Claimant) -> bool {
        self.table.slots_for(task, claimant) > 0
            && task.fits(claimant)
            && !self.is_resting(now, claimant)
            && self.verifier.admits(task.run, claimant)
    }

    pub(super) fn is_resting(&self, now: Time, claimant: &Claimant) -> bool {
        matches!(self.record.reputations().trust(now, claimant.peer), Trust::Nothing(_))
    }

    /// Returns true if a claimant [could run](Self::could_run) all that it could before, except in a session.
    pub(super) fn is_dependable(&self, now: Time, id: ClaimantId) -> bool {
        let claimant = self.table.claimant(id).filter(|it| it.cohort.is_none());
        claimant.is_some_and(|it| it.slots() > 0 && !self.is_resting(now, it))
    }

    /// Returns the number of queued runs that do not wait for their lost workers.
    pub(super) fn ready(&self) -> usize {
        self.table.queues().len().saturating_sub(self.resumption.absences())
    }

    /// Returns true if there may be slots for which no thunk is ready: on any claimant, or those of one session.
    pub(super) fn has_spare_slots(&self) -> bool {
        let queues = self.table.queues();
        self.ready() == 0 || self.table.own().with_free_slots().any(|it| !queues.has_thunks_of(it))
    }

    pub(super) fn is_queued(&self, run: RunId) -> bool {
        self.table.task(run).is_some_and(|task| task.leases.is_empty())
    }

    /// Returns true if a claimant has a free slot for a run, and may get it.
    pub(super) fn can_start(&self, now: Time, run: RunId, claimant_id: ClaimantId) -> bool {
        self.can_take(now, run, claimant_id, FillTarget::Slots)
    }

    /// Like [`Self::can_start`], for any target.
    pub(super) fn can_take(
        &self,
        now: Time,
        run: RunId,
        claimant_id: ClaimantId,
        target: FillTarget,
    ) -> bool {
        let Some(task) = self.table.task(run) else { return false };
        let Some(claimant) = self.table.claimant(claimant_id) else { return false };
        let Some((_, bound)) = self.free_cores_of(now, claimant, target) else {
            return false;
        };
        self.suits(now, task, claimant, bound)
            && !self.yields(run, claimant_id)
            && !self.is_withheld(now, task, claimant)
    }

    /// Returns true if a claimant may get a task, and has the devices and the cores below `bound` for it.
    pub(super) fn suits(&self, now: Time, task: &Task, claimant: &Claimant, bound: u32) -> bool {
        task.fits(claimant)
            && self.table.has_room(task, claimant, bound)
            && self.table.has_devices(claimant, task.class)
            && !self.is_avoided(now, task, claimant)
            && !self.awaits_confirmation(task, claimant)
            && self.resumption.awaits(task.run).is_none()
            && self.verifier.admits(task.run, claimant)
    }

    /// Returns true if a run must not start on this claimant, because the owner needs the machine.
    pub(super) fn yields(&self, run: RunId, claimant_id: ClaimantId) -> bool {
        claimant_id == ClaimantId::Own
            && (self.table.own().yields(run, self.table.tasks().len())
                || self.would_starve_here(run))
    }

    /// Returns true if the thunk failed on that claimant, and another one could run it.
    fn is_avoided(&self, now: Time, task: &Task, claimant: &Claimant) -> bool {
        let has_failed = |it: &Claimant| self.record.has_failed(task.name, it.peer);
        let is_better = |it| !has_failed(it) && self.could_run(now, task, it);
        has_failed(claimant) && self.table.claimants().values().any(is_better)
    }

    pub(super) fn checks_tasks(&self) -> bool {
        cfg!(debug_assertions) && self.table.tasks().len() <= CHECKED_MAX
    }

    pub(super) fn checks_claimants(&self) -> bool {
        cfg!(debug_assertions) && self.table.claimants().len() <= CHECKED_CLAIMANTS_MAX
    }

    /// Checks after a refresh that no doubted run has missed a change.
    pub(super) fn check_doubts(&self, now: Time) {
        if self.checks_tasks() {
            let could_run = |run, id| {
                let both = self.table.task(run).zip(self.table.claimant(id));
                both.is_some_and(|(task, claimant)| self.could_run(now, task, claimant))
            };
            self.verifier.doubts.check_invariants(|run| self.is_queued(run), could_run);
        }
    }

    /// Checks the invariants after each event, in builds with assertions.
    pub(super) fn check_invariants(&self) {
        if !cfg!(debug_assertions) {
            return;
        }
        let tasks = self.table.tasks();
        if self.checks_tasks() {
            self.table.check_invariants();
            self.resumption.check_invariants(|run| self.is_queued(run));
            let unconfirmed = tasks.values().filter(|task| task.unconfirmed.is_some());
            debug_assert_eq!(unconfirmed.count(), self.record.unconfirmed());
            self.verifier.check_invariants(|run| tasks.contains_key(run));
            debug_assert!(tasks.values().all(|it| it.is_public == self.verifier.is_public(it.run)));
        }
        self.custody.check_invariants(CHECKED_MAX);
    }
}
