//! Experience from earlier runs: the reputations of machines, the history of run times, and the failures of thunks.

use std::collections::{BTreeMap, BTreeSet};

use super::own_slots::SessionId;
use super::task::Task;
use crate::limits;
use crate::name::ThunkName;
use crate::peer::PeerId;
use crate::sched::estimate::{Kind, RunTimeTable};
use crate::sched::history::{History, Step};
use crate::sched::reputation::Reputations;
use crate::time::{Span, Time};

/// Number of runs elsewhere after which a worker no longer counts as the fastest. It is busy or gone.
const FASTEST_ABSENCE: u64 = 32;

/// Experience of one requester. A peer of `None` is this machine.
#[derive(Default)]
pub(super) struct TrackRecord {
    reputations: Reputations,
    /// Run times of kinds since the node started, as the policies of speculation read them.
    run_times: RunTimeTable,
    history: History,
    /// See [`History::fastest`], which is too slow for each lease.
    fastest: Option<PeerId>,
    /// Number of recorded runs when that worker last ended one.
    fastest_seen: u64,
    /// True if that worker has ended a run of the previous batch, and of the current one.
    has_fastest_worked: [bool; 2],
    /// Last time at which work began after there was none.
    resumed: Time,
    /// Kinds that belong to sessions of the current batch, and a number that no earlier batch has.
    batch_kinds: BTreeSet<Kind>,
    batch: u64,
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

    pub(super) fn set_history(&mut self, history: History) {
        (self.batch, self.fastest, self.history) = (history.runs(), history.fastest(), history);
        self.fastest_seen = self.batch;
    }

    pub(super) fn fastest(&self) -> Option<PeerId> {
        self.fastest
    }

    /// Returns the time from which a claim of the fastest worker is expected; `None` if it has not worked lately.
    pub(super) fn fastest_expected(&self) -> Option<Time> {
        self.has_fastest_worked.contains(&true).then_some(self.resumed)
    }

    pub(super) fn resume(&mut self, now: Time) {
        self.resumed = now;
    }

    pub(super) fn begin_batch(&mut self) {
        self.has_real_failures = false;
        self.has_fastest_worked = [self.has_fastest_worked[1], false];
        std::mem::take(&mut self.batch_kinds).into_iter().for_each(|it| self.run_times.remove(it));
        self.batch = self.history.runs();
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

    /// Records the time of a successful run that nothing has disturbed.
    pub(super) fn measure(&mut self, now: Time, task: &Task, peer: Option<PeerId>, took: Span) {
        self.run_times.record(task.kind, took);
        self.history.record(task.step, peer, took);
        let runs = self.history.runs();
        let known = self.fastest.filter(|_| runs <= self.fastest_seen + FASTEST_ABSENCE);
        let speed = |peer: &PeerId| self.history.speed(Some(*peer)).permille();
        self.fastest = known.into_iter().chain(peer).max_by_key(speed);
        if peer.is_some() && peer == self.fastest {
            (self.fastest_seen, self.has_fastest_worked[1]) = (runs, true);
        }
        self.update_speed(now, peer);
    }

    /// Copies the speed of a machine to its reputation, which `status` shows.
    fn update_speed(&mut self, now: Time, peer: Option<PeerId>) {
        self.reputations.set_speed(now, peer, self.history.speed(peer).permille());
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
        self.reputations.record_success(now, Some(peer), Span::ZERO, Span::ZERO);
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
            self.reputations.record_fault(now, peer);
        }
        for peer in failed_at.into_iter().filter(|peer| *peer != succeeded_at) {
            self.reputations.record_failure(now, peer);
        }
    }

    /// Records that a program has failed on a machine. Returns true if the machine is suspect.
    pub(super) fn record_program_failure(&mut self, now: Time, peer: Option<PeerId>) -> bool {
        let has_fault = self.reputations.get(peer).is_some_and(|it| it.fault(now).is_some());
        if self.suspects.len() >= limits::SCORES_KEPT {
            self.suspects.retain(|_, suspect| suspect.unconfirmed > 0);
        }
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
    }

    pub(super) fn remove_unconfirmed(&mut self, peer: Option<PeerId>) {
        self.change_suspect(peer, |suspect| suspect.unconfirmed -= 1);
    }

    /// Returns true if a machine is suspect, and another one is about to show whether rightly so.
    pub(super) fn is_on_trial(&self, peer: Option<PeerId>) -> bool {
        self.suspects.get(&peer).is_some_and(|it| it.failures_in_a_row > 1 && it.unconfirmed > 0)
    }

    /// Returns the number of failures that wait for another machine.
    pub(super) fn unconfirmed(&self) -> usize {
        self.suspects.values().map(|suspect| suspect.unconfirmed as usize).sum()
    }

    fn change_suspect(&mut self, peer: Option<PeerId>, change: impl FnOnce(&mut Suspect)) {
        let Some(suspect) = self.suspects.get_mut(&peer) else { return };
        change(suspect);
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
