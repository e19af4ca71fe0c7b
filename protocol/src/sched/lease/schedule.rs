//! The state of a requester, and the changes that concern several of its parts. It decides nothing.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::absences::Absences;
use super::claimant::{Assessment, Claimant, ClaimantId, Health};
use super::inputs::SharedInputs;
use super::latecomers::Latecomers;
use super::outputs::OutputHolders;
use super::table::LeaseTable;
use super::task::Task;
use super::timers::Timers;
use super::track_record::TrackRecord;
use super::verification::Verifier;
use super::{CHECKED_ALWAYS, Effect, LeaseCounters, LeaseEvent};
use crate::disclosure::Audience;
use crate::graph::Outputs;
use crate::peer::PeerId;
use crate::sched::force::{Failure, FailureClass, RunId};
use crate::time::{Span, Time};
use crate::wire::claim::{FromRequester, LeaseId};

/// Number of entries that checks visit for each input, beyond [`CHECKED_ALWAYS`]. Each visits all, so they become rarer.
const CHECKED_EACH: usize = 8;

#[derive(Default)]
pub(super) struct Schedule {
    /// Time of the current input, and its effects.
    pub(super) now: Time,
    pub(super) effects: Vec<Effect>,
    pub(super) table: LeaseTable,
    pub(super) shared_inputs: SharedInputs,
    pub(super) verifier: Verifier,
    pub(super) kept_outputs: OutputHolders,
    pub(super) record: TrackRecord,
    pub(super) latecomers: Latecomers,
    pub(super) absences: Absences,
    pub(super) timers: Timers,
    /// Times at which the quarantines of machines end.
    quarantines: BTreeSet<(Time, Option<PeerId>)>,
    pub(super) counts: LeaseCounters,
    /// Number of other members that are connected.
    pub(super) members: usize,
    /// Number of this machine's cores that may check the results of volunteers, and the failures of suspect workers.
    pub(super) check_slots: u32,
    /// Time at which the last worker claims again that was refused for lack of a place.
    pub(super) last_return: Time,
    /// Number of inputs since the invariants were checked.
    unchecked: usize,
}

impl Schedule {
    pub(super) fn report(&mut self, event: LeaseEvent) {
        self.effects.push(Effect::Event(event));
    }

    pub(super) fn send(&mut self, to: ClaimantId, message: FromRequester) {
        if let (ClaimantId::Stream(stream), Some(claimant)) = (to, self.table.claimants.get_mut(to))
        {
            claimant.last_sent = self.now;
            self.effects.push(Effect::Send(stream, message));
        }
    }

    /// Queues a task that has become ready.
    pub(super) fn add(&mut self, mut task: Task, audience: Option<Arc<Audience>>) {
        if let Some(audience) = audience {
            self.verifier.open(task.run, &task.thunk, audience);
        }
        task.is_public = self.verifier.is_public(task.run);
        self.shared_inputs.add_uses(&task.heavy);
        task.inputs = self.kept_outputs.input_places(&task.thunk, &self.shared_inputs);
        self.table.add(task);
    }

    /// Grants a lease. A worker receives its terms first, and this machine fetches the inputs that it lacks.
    pub(super) fn grant(&mut self, run: RunId, to: ClaimantId) -> Option<LeaseId> {
        let (task, claimant) = (self.table.task(run)?, self.table.claimants.get(to)?);
        debug_assert!(self.verifier.admits(run, claimant));
        let (lease, name, thunk) = (LeaseId(self.counts.leased), task.name, task.thunk.clone());
        let time = self.record.work(task).time_at(claimant.assessment.speed);
        if claimant.is_own() {
            self.kept_outputs.copy_inputs(self.now, task, &mut self.effects);
        } else if let Some(terms) = self.kept_outputs.terms(lease, task, claimant) {
            self.send(to, FromRequester::Terms(terms));
        }
        self.absences.remove(run);
        let cores = self.table.add_lease(self.now, lease, run, to, time)?;
        self.table.claimants.reindex();
        self.counts.leased += 1;
        self.report(LeaseEvent::Leased(lease, name, to));
        self.effects.push(match to {
            ClaimantId::Own => Effect::Run { lease, name, thunk, cores },
            ClaimantId::Stream(stream) => Effect::Lease { stream, lease, name, thunk },
        });
        Some(lease)
    }

    /// Removes a lease and notifies its holder. Returns how long it ran.
    pub(super) fn revoke(&mut self, id: LeaseId) -> Option<Span> {
        let lease = self.table.remove_lease(id)?;
        self.verifier.on_lease_ended(lease.run);
        match lease.claimant {
            ClaimantId::Own => self.effects.push(Effect::StopOwn(id)),
            ClaimantId::Stream(_) if lease.pending.is_some() => {}
            holder => self.send(holder, FromRequester::Cancel(BTreeSet::from([id]))),
        }
        Some(lease.ran(lease.ended.unwrap_or(self.now)))
    }

    /// Revokes a lease, and counts its time as wasted.
    pub(super) fn cancel(&mut self, id: LeaseId) {
        let name = self.table.lease(id).and_then(|it| Some(self.table.task(it.run)?.name));
        if let Some((name, wasted)) = name.zip(self.revoke(id)) {
            self.counts.wasted += wasted;
            self.report(LeaseEvent::Wasted(name, wasted));
        }
    }

    pub(super) fn cancel_all(&mut self, run: RunId) {
        let leases = self.table.task(run).map(|task| task.leases.clone());
        leases.into_iter().flatten().for_each(|lease| self.cancel(lease));
    }

    /// Revokes the copies of a run on volunteers, except one. They began too early to be independent of a result.
    pub(super) fn revoke_from_volunteers(&mut self, run: RunId, except: Option<LeaseId>) {
        let copies = self.table.copies(run).filter(|it| it.cohort.is_some());
        for lease in Vec::from_iter(copies.map(|it| it.id).filter(|id| Some(*id) != except)) {
            self.revoke(lease);
        }
    }

    /// Queues a run that has lost a lease on a machine, unless it has another one.
    pub(super) fn requeue(&mut self, run: RunId, machine: Option<PeerId>, reason: &str) {
        self.table.enqueue(run);
        self.verifier.on_lease_ended(run);
        let Some(name) = self.table.task(run).map(|task| task.name) else { return };
        self.counts.requeued += 1;
        self.report(LeaseEvent::Requeued(name, machine, reason.into()));
    }

    /// Queues a run that the verifier doubts. It comes first, because deferred results and new volunteers wait for it.
    pub(super) fn repeat(&mut self, run: RunId) {
        self.revoke_from_volunteers(run, None);
        if !self.verifier.is_public(run) {
            self.table.make_private(run);
        }
        let Some(task) = self.table.task(run) else { return };
        self.table.reorder(run, task.level, (0, task.queue_position.1, run));
    }

    /// Finishes a run and cancels its other copies.
    pub(super) fn finish(&mut self, run: RunId, end: Result<Outputs, Failure>) {
        if self.remove(run, end.as_ref().is_err_and(|it| it.class == FailureClass::Program)) {
            self.effects.push(Effect::Ended(run, end));
        }
    }

    /// Removes a run with its leases. Returns false if it is unknown.
    pub(super) fn remove(&mut self, run: RunId, has_program_failed: bool) -> bool {
        self.cancel_all(run);
        self.absences.remove(run);
        self.verifier.close(run, has_program_failed);
        let Some(task) = self.table.remove(run) else { return false };
        self.shared_inputs.remove_uses(&task.heavy);
        task.unconfirmed.into_iter().for_each(|first| self.record.remove_unconfirmed(first.peer));
        self.record.last_end = self.now;
        true
    }

    pub(super) fn count_unexpected_receipt(&mut self, lease: LeaseId) {
        self.counts.unexpected_receipts += 1;
        self.report(LeaseEvent::UnexpectedReceipt(lease));
    }

    /// Returns the number of queued runs that do not wait for their lost workers.
    pub(super) fn ready(&self) -> usize {
        self.table.queues().len().saturating_sub(self.absences.len())
    }

    /// Returns the part of [`Self::ready`] that a claimant can see: volunteers see only the public tasks.
    pub(super) fn ready_for(&self, claimant: &Claimant) -> usize {
        if claimant.cohort.is_none() {
            return self.ready();
        }
        let awaited = self.absences.runs().filter(|run| self.verifier.is_public(*run)).count();
        self.table.queues().public_len().saturating_sub(awaited)
    }

    fn assessment(&self, claimant: &Claimant) -> Assessment {
        let volunteer = claimant.peer.zip(claimant.cohort);
        Assessment {
            health: self.record.health(self.now, claimant.peer),
            speed: self.record.history().speed(claimant.peer),
            is_preferred: self.latecomers.is_preferred(claimant.peer),
            allowance: volunteer.map(|(peer, _)| self.verifier.allowance(peer)),
            unproven: volunteer.and_then(|it| self.verifier.volunteers().lacks(it)),
        }
    }

    /// Gives the claimant of a machine its current assessment.
    pub(super) fn update_assessment(&mut self, machine: Option<PeerId>) {
        let Some(old) = self.table.claimants.of(machine) else { return };
        let assessment = self.assessment(old);
        if assessment == old.assessment {
            return;
        }
        let Some(claimant) = self.table.claimants.of_mut(machine) else { return };
        if std::mem::replace(&mut claimant.assessment, assessment).health != assessment.health {
            claimant.last_lease = None;
            if let Health::Quarantined(until) = assessment.health {
                self.quarantines.insert((until, machine));
            }
        }
    }

    pub(super) fn update_all_assessments(&mut self) {
        for machine in Vec::from_iter(self.table.claimants.values().map(|it| it.peer)) {
            self.update_assessment(machine);
        }
    }

    pub(super) fn next_release(&self) -> Option<Time> {
        self.quarantines.first().map(|(at, _)| *at)
    }

    /// Passes all changes on to the claimants and their indexes.
    pub(super) fn refresh(&mut self) {
        while self.next_release().is_some_and(|at| at <= self.now)
            && let Some((_, machine)) = self.quarantines.pop_first()
        {
            self.update_assessment(machine);
        }
        match self.record.reliability.take_changes().zip(self.verifier.take_changes()) {
            Some((machines, volunteers)) => {
                let changed = machines.into_iter().chain(volunteers.into_iter().map(Some));
                changed.for_each(|machine| self.update_assessment(machine));
            }
            None => self.update_all_assessments(),
        }
        self.table.update_own_window();
        self.table.claimants.reindex();
    }

    /// Notifies claimants without work, once, so that they may serve another requester.
    pub(super) fn notify_idle(&mut self) {
        for id in self.table.claimants.take_changed() {
            let claimants = &mut self.table.claimants;
            let Some(it) = claimants.get(id).filter(|it| !it.is_own()) else { continue };
            if it.leases.is_empty() && it.window.slots.max(it.reserve) > 0 && !it.is_notified {
                let message = match claimants.is_crowd() {
                    true => FromRequester::Crowded(claimants.workers()),
                    false => FromRequester::Dry,
                };
                claimants.get_mut(id).into_iter().for_each(|it| it.is_notified = true);
                self.send(id, message);
            }
        }
    }

    /// Checks the invariants after an input, in builds with assertions.
    pub(super) fn check_invariants(&mut self) {
        let (tasks, claimants) = (self.table.tasks(), &self.table.claimants);
        self.unchecked += 1;
        let size = tasks.len() + claimants.workers() as usize + self.kept_outputs.outputs();
        if !cfg!(debug_assertions) || size > CHECKED_ALWAYS && self.unchecked < size / CHECKED_EACH
        {
            return;
        }
        self.unchecked = 0;
        self.table.check_invariants();
        debug_assert!(self.absences.runs().all(|run| self.table.is_queued(run)));
        let unconfirmed = tasks.values().filter(|task| task.unconfirmed.is_some());
        debug_assert_eq!(unconfirmed.count(), self.record.unconfirmed());
        self.verifier.check_invariants(|run| tasks.contains_key(run));
        debug_assert!(tasks.values().all(|it| it.is_public == self.verifier.is_public(it.run)));
        self.kept_outputs.check_invariants();
    }

    /// Checks that the assessments are up to date after a refresh, whenever the other invariants were checked last.
    pub(super) fn check_assessments(&self) {
        // A speed also changes with the runs of others. The next claim brings that up to date.
        let current =
            |it: &Claimant| Assessment { speed: it.assessment.speed, ..self.assessment(it) };
        if cfg!(debug_assertions) && self.unchecked == 0 {
            self.table.claimants.values().for_each(|it| assert_eq!(it.assessment, current(it)));
        }
    }
}
