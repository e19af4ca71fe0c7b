//! Experience from earlier runs: the reliability of machines, the history of run times, and the failures of thunks.

use std::collections::{BTreeMap, BTreeSet};

use super::claimant::{Claimant, Health};
use super::link::NetworkLink;
use super::own_slots::SessionId;
use super::task::Task;
use super::tuning::UNKNOWN_WORK;
use crate::limits;
use crate::name::ThunkName;
use crate::peer::PeerId;
use crate::sched::estimate::{Kind, RunTimeTable};
use crate::sched::history::{History, Speed, Step, Work};
use crate::sched::reliability::{ReliabilityTable, Trust};
use crate::time::{Span, Time};

/// Experience of one requester. A peer of `None` is this machine.
#[derive(Default)]
pub(super) struct TrackRecord {
    pub(super) reliability: ReliabilityTable,
    /// Run times of kinds since the node started, as the policies of speculation read them.
    run_times: RunTimeTable,
    history: History,
    /// The links to all near workers, as one; `None` until one is measured.
    near: Option<NetworkLink>,
    /// The links to all workers, as one.
    all: NetworkLink,
    /// Kinds that belong to sessions of the current batch, and a number that no earlier batch has.
    batch_kinds: BTreeSet<Kind>,
    batch: u64,
    /// Number of thunks that became ready without a pause, and the time when a task last ended.
    pub(super) batch_thunks: u64,
    pub(super) last_end: Time,
    /// Machines whose last programs have failed.
    suspects: BTreeMap<Option<PeerId>, Suspect>,
    /// True if two machines have agreed on a failure in the current batch.
    has_real_failures: bool,
    /// Peers where a thunk failed. It runs elsewhere, if possible.
    avoid: BTreeMap<ThunkName, BTreeSet<Option<PeerId>>>,
}

#[derive(Clone, Copy, PartialEq, Eq, Default)]
struct Suspect {
    failures_in_a_row: u32,
    /// Number of its failures that wait for another machine.
    unconfirmed: u32,
}

impl TrackRecord {
    pub(super) fn history(&self) -> &History {
        &self.history
    }

    pub(super) fn work(&self, task: &Task) -> Work {
        self.history.work(task.step).unwrap_or_else(|| Work::guess(UNKNOWN_WORK))
    }

    pub(super) fn set_history(&mut self, history: History) {
        (self.batch, self.history) = (history.runs(), history);
    }

    /// Records the speed that a machine has measured for itself. That of a volunteer may be a lie to attract work, so it
    /// counts only up to the speed of this machine.
    pub(super) fn record_claim(&mut self, claimant: &Claimant) {
        let speed = claimant.capabilities.speed_permille.map(|it| Speed::claimed(it.get()));
        let own = self.history.speed(None);
        let speed = speed.map(|it| if claimant.cohort.is_some() { it.min(own) } else { it });
        self.history.record_claim(claimant.peer, speed);
    }

    pub(super) fn near(&self) -> &NetworkLink {
        self.near.as_ref().unwrap_or(&NetworkLink::NEAR)
    }

    /// Returns the link to a worker that is not measured. If those to the others are slow, this machine's own link
    /// probably is.
    pub(super) fn unknown_link(&self) -> &NetworkLink {
        if self.all.is_slow() { &self.all } else { self.near() }
    }

    /// Applies a measurement to the link of a worker, and to those that stand for several.
    pub(super) fn measure_link(
        &mut self,
        worker: Option<&mut Claimant>,
        measure: impl Fn(&mut NetworkLink),
    ) {
        let Some(Claimant { link, .. }) = worker else { return };
        measure(link);
        measure(&mut self.all);
        if !link.is_slow() {
            measure(self.near.get_or_insert(NetworkLink::NEAR));
        }
    }

    /// Counts a new thunk, in the current batch or as the first of the next one.
    pub(super) fn count_thunk(&mut self, now: Time, is_only: bool) {
        if is_only && self.last_end + limits::BATCH_PAUSE <= now {
            (self.batch, self.batch_thunks, self.has_real_failures) =
                (self.history.runs(), 0, false);
            std::mem::take(&mut self.batch_kinds)
                .into_iter()
                .for_each(|it| self.run_times.remove(it));
        }
        self.batch_thunks += 1;
    }

    /// Gives a task a kind of its session, unless its output has a type. Commands resemble only those of their series.
    pub(super) fn classify(&mut self, task: &mut Task, session: SessionId) {
        if Kind::typed_output(&task.thunk).is_none() {
            task.kind = task.kind.with((self.batch, session));
            task.step = Step::of(&task.thunk, task.kind);
            if self.batch_kinds.len() < limits::KINDS_KEPT {
                self.batch_kinds.insert(task.kind);
            }
        }
    }

    /// Returns the health of a machine, from all its failures.
    pub(super) fn health(&self, now: Time, peer: Option<PeerId>) -> Health {
        let is_suspect = |it: &Suspect| it.failures_in_a_row > 1 && it.unconfirmed > 0;
        match self.reliability.trust(now, peer) {
            Trust::Nothing(until) => Health::Quarantined(until),
            _ if peer.is_some() && self.suspects.get(&peer).is_some_and(is_suspect) => {
                Health::Suspect
            }
            Trust::Probe => Health::Recovering,
            Trust::Full => Health::Good,
        }
    }

    pub(super) fn run_times(&self) -> &RunTimeTable {
        &self.run_times
    }

    pub(super) fn speed_permille(&self, peer: Option<PeerId>) -> u64 {
        let claimed = || self.history.speed(peer).permille();
        self.reliability.get(peer).map_or_else(claimed, |reliability| reliability.speed_permille)
    }

    pub(super) fn has_failed(&self, name: ThunkName, peer: Option<PeerId>) -> bool {
        self.avoid.get(&name).is_some_and(|peers| peers.contains(&peer))
    }

    /// Records the time of a successful run that nothing has disturbed.
    pub(super) fn measure(&mut self, now: Time, task: &Task, peer: Option<PeerId>, took: Span) {
        self.run_times.record(task.kind, took);
        self.history.record(task.step, peer, took);
        self.update_speed(now, peer);
    }

    /// Records the time for which a disturbed run has made progress.
    pub(super) fn measure_disturbed(&mut self, step: Step, peer: Option<PeerId>, took: Span) {
        self.history.record_disturbed(step, peer, took);
    }

    /// Copies the speed of a machine to its reliability, which `status` shows.
    fn update_speed(&mut self, now: Time, peer: Option<PeerId>) {
        self.reliability.set_speed(now, peer, self.history.speed(peer).permille());
    }

    /// Records that a copy has overtaken a run after this time.
    pub(super) fn measure_unfinished(
        &mut self,
        now: Time,
        step: Step,
        peer: Option<PeerId>,
        ran: Span,
    ) {
        self.history.record_unfinished(step, peer, ran);
        self.update_speed(now, peer);
    }

    /// Records a result that says nothing about run times.
    pub(super) fn answered(&mut self, now: Time, peer: PeerId) {
        self.reliability.record_success(now, Some(peer), Span::ZERO, Span::ZERO);
    }

    /// Blames the machines where a thunk failed that has now succeeded elsewhere. On `faulty`, its program has failed.
    pub(super) fn blame(
        &mut self,
        now: Time,
        name: ThunkName,
        succeeded_at: Option<PeerId>,
        faulty: Option<PeerId>,
    ) {
        self.clear_suspicion(succeeded_at);
        let mut failed_at = self.avoid.remove(&name).unwrap_or_default();
        if let Some(peer) = faulty.filter(|_| faulty != succeeded_at) {
            failed_at.remove(&faulty);
            self.reliability.record_fault(now, peer);
        }
        for peer in failed_at.into_iter().filter(|peer| *peer != succeeded_at) {
            self.reliability.record_failure(now, peer);
        }
    }

    /// Records that a program has failed on a machine. Returns true if the machine is suspect.
    pub(super) fn record_program_failure(&mut self, now: Time, peer: Option<PeerId>) -> bool {
        let has_fault = self.reliability.get(peer).is_some_and(|it| it.fault(now).is_some());
        if self.suspects.len() >= limits::SCORES_KEPT {
            self.suspects.retain(|_, suspect| suspect.unconfirmed > 0);
        }
        self.reliability.mark_changed(peer);
        let failures = &mut self.suspects.entry(peer).or_default().failures_in_a_row;
        *failures = failures.saturating_add(1 + u32::from(has_fault));
        *failures > 1
    }

    /// Records that a program has failed on both of two machines.
    pub(super) fn record_agreement(&mut self, peers: [Option<PeerId>; 2]) {
        self.has_real_failures = true;
        peers.into_iter().for_each(|peer| self.clear_suspicion(peer));
    }

    pub(super) fn has_real_failures(&self) -> bool {
        self.has_real_failures
    }

    fn clear_suspicion(&mut self, peer: Option<PeerId>) {
        self.change_suspect(peer, |suspect| suspect.failures_in_a_row = 0);
    }

    pub(super) fn add_unconfirmed(&mut self, peer: Option<PeerId>) {
        self.suspects.entry(peer).or_default().unconfirmed += 1;
        self.reliability.mark_changed(peer);
    }

    pub(super) fn remove_unconfirmed(&mut self, peer: Option<PeerId>) {
        self.change_suspect(peer, |suspect| suspect.unconfirmed -= 1);
    }

    /// Returns the number of failures that wait for another machine.
    pub(super) fn unconfirmed(&self) -> usize {
        self.suspects.values().map(|suspect| suspect.unconfirmed as usize).sum()
    }

    fn change_suspect(&mut self, peer: Option<PeerId>, change: impl FnOnce(&mut Suspect)) {
        let Some(suspect) = self.suspects.get_mut(&peer) else { return };
        change(suspect);
        self.reliability.mark_changed(peer);
        if *suspect == Suspect::default() {
            self.suspects.remove(&peer);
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
