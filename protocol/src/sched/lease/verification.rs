//! Leases of volunteers: which thunks they get, and the second runs that their results need.
//!
//! ```text
//!  result of a volunteer -- accepted, once its earlier checks have agreed -------> Ended, marked as unconfirmed
//!        |                                    ^ the same
//!        |-- Need::Replica --> queued --> a proven volunteer of another ticket
//!        |                       |            v another
//!        '-- Need::Trusted --> queued --> a trusted member ----------------------> Ended
//!                                             '-- another result --> Dispute --> Decided --> Convicted
//! ```
//!
//! A replica is leased only after the first result has arrived, so a volunteer never knows whether it will be checked,
//! or by whom. Until a result is accepted, it is neither recorded nor the input of a lease.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::claimant::Claimant;
use super::deferrals::{Deferrals, Deferred, runs_of};
use super::task::Task;
use super::{CHECKED_ALWAYS, Effect};
use crate::disclosure::Audience;
use crate::limits;
use crate::name::ThunkName;
use crate::peer::PeerId;
use crate::sched::audit::{Answer, AuditResult, Ballot, Need, Volunteers, Work};
use crate::sched::force::RunId;
use crate::thunk::{Reduction, Thunk};
use crate::time::{Span, Time};
use crate::wire::admission::Cohort;
use crate::wire::claim::LeaseId;
use crate::wire::reputation::Endorsement;

/// Effect of the verification of volunteers' results.
#[derive(Debug, PartialEq)]
pub enum Verification {
    /// A result of this thunk gets a second run.
    Doubted(ThunkName),
    /// Another run has confirmed a result of this volunteer, and takes its place. The volunteer has earned this credit.
    Confirmed(PeerId, Span),
    /// The run ends with a result that only these volunteers have computed.
    Unconfirmed(RunId, Vec<PeerId>),
    /// Hold a [trial](crate::sched::audit::Trial). Answer with [`Input::Decided`](super::Input::Decided).
    Dispute(Box<Dispute>),
    /// Withdraw the unconfirmed results of this volunteer.
    Discredited(PeerId),
    /// Sign a conviction of this volunteer.
    Convicted(PeerId),
}

/// A result of a volunteer that differs from that of a trusted member.
#[derive(Debug, PartialEq)]
pub struct Dispute {
    /// Result of the volunteer.
    pub ballot: Ballot,
    /// Result of the trusted member.
    pub expected: Answer,
    /// Program of the thunk.
    pub work: Work,
    /// Name of the thunk.
    pub name: ThunkName,
    /// Content of the thunk.
    pub thunk: Arc<Thunk>,
}

/// First step for the result of a volunteer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Triage {
    /// Pass it to [`Verifier::accept`].
    Weigh,
    /// Keep its lease until [`Verifier::take_due`] returns it.
    Defer,
    /// Requeue its run, because the volunteer is in a dispute.
    Discard,
}

/// The members that may run a task, and the results that volunteers have returned for it.
#[derive(Default)]
struct Case {
    audience: Option<Arc<Audience>>,
    /// Set if volunteers may run the thunk.
    work: Option<Work>,
    need: Need,
    ballots: Vec<Ballot>,
    /// Outcome of the lottery for a result that may be deferred: a result takes part only once.
    drawn: Option<Option<Need>>,
}

impl Case {
    /// Returns the program, if a result can end the run without a trusted member.
    fn acceptable(&self) -> Option<Work> {
        let accepts = self.audience.as_ref().is_some_and(|it| it.accepts_unconfirmed());
        self.work.filter(|_| self.is_public() && accepts)
    }

    /// Returns true if the project of the task uses volunteers, and none may get it.
    fn is_kept_from_volunteers(&self) -> bool {
        self.audience.as_ref().is_some_and(|it| it.has_volunteers) && !self.is_public()
    }

    /// Returns true if some volunteers may get the task.
    fn is_public(&self) -> bool {
        self.work.is_some() && self.need != Need::Trusted
    }
}

fn confirmed(ballot: &Ballot) -> Effect {
    Effect::Verify(Verification::Confirmed(ballot.peer, ballot.earned))
}

/// Decides which members may get a run, and whether the result of a volunteer ends it.
#[derive(Default)]
pub(super) struct Verifier {
    volunteers: Volunteers,
    /// Unfinished runs that have an audience. All trusted members may get the others.
    cases: BTreeMap<RunId, Case>,
    /// Runs that have ballots, by the volunteers of those.
    by_author: BTreeSet<(PeerId, RunId)>,
    /// Runs that volunteers have left to others, with the times of that.
    doubts: BTreeMap<RunId, Time>,
    deferred: Deferrals,
    /// Further disputes of volunteers that are on trial. One is heard if the trial excuses the volunteer.
    #[expect(clippy::vec_box, reason = "effects carry them in boxes")]
    postponed: BTreeMap<PeerId, Vec<Box<Dispute>>>,
    /// Volunteers that have returned outputs for a portable step that fails on a trusted member.
    refuted: BTreeSet<PeerId>,
}

impl Verifier {
    pub(super) fn volunteers(&self) -> &Volunteers {
        &self.volunteers
    }

    /// Sets the reputation of the volunteers, before the first one claims.
    pub(super) fn set_volunteers(&mut self, volunteers: Volunteers) {
        self.volunteers = volunteers;
    }

    pub(super) fn exclude(&mut self, peer: PeerId) {
        self.volunteers.exclude(peer);
        self.postponed.remove(&peer);
    }

    pub(super) fn adopt(&mut self, endorsement: &Endorsement) {
        self.volunteers.adopt(endorsement);
    }

    /// Returns the volunteers whose reputation or allowance has changed since the last call; `None` if any may have.
    pub(super) fn take_changes(&mut self) -> Option<Vec<PeerId>> {
        let changes = self.volunteers.changes.take();
        match &changes {
            Some(peers) => {
                let unproven = peers.iter().filter(|peer| !self.volunteers.is_proven(**peer));
                unproven.for_each(|peer| self.deferred.wake_for_peer(*peer));
            }
            None => self.deferred.wake_all(),
        }
        changes
    }

    pub(super) fn on_lease_ended(&mut self, run: RunId) {
        self.deferred.wake(run);
    }

    /// Returns the number of cores that a volunteer's leases may have, while it is served.
    pub(super) fn allowance(&self, peer: PeerId) -> u32 {
        if self.deferred.is_ahead(peer) { 0 } else { self.volunteers.allowance(peer) }
    }

    /// Limits a new run to an audience.
    pub(super) fn open(&mut self, run: RunId, thunk: &Thunk, audience: Arc<Audience>) {
        let work = audience.is_public(thunk).then(|| Work::of(thunk, audience.is_of_build()));
        let work = work.filter(|it| !self.volunteers.is_closed(*it));
        self.cases.insert(run, Case { audience: Some(audience), work, ..Case::default() });
    }

    /// Forgets a run that has ended or was stopped.
    pub(super) fn close(&mut self, run: RunId, has_program_failed: bool) {
        self.doubts.remove(&run);
        self.deferred.remove(run);
        let Some(case) = self.cases.remove(&run) else { return };
        self.deferred.wake_for_check(run);
        for ballot in &case.ballots {
            self.by_author.remove(&(ballot.peer, run));
        }
        self.volunteers.release(&case.ballots);
        if has_program_failed {
            // No trial follows, because the trusted member may only have had less memory or time.
            case.ballots.iter().for_each(|ballot| self.volunteers.demote(ballot.peer));
            if case.work.is_some_and(Work::is_portable) {
                self.refuted.extend(case.ballots.iter().map(|ballot| ballot.peer));
            }
        }
    }

    /// Returns true if some volunteers may get a run. Once false, it stays so.
    pub(super) fn is_public(&self, run: RunId) -> bool {
        self.cases.get(&run).is_some_and(Case::is_public)
    }

    pub(super) fn is_kept_from_volunteers(&self, run: RunId) -> bool {
        self.cases.get(&run).is_some_and(Case::is_kept_from_volunteers)
    }

    /// Returns true if a result of a run waits for a second one.
    pub(super) fn has_ballots(&self, run: RunId) -> bool {
        self.cases.get(&run).is_some_and(|case| !case.ballots.is_empty())
    }

    /// Returns true if such a result is from a volunteer of this ticket.
    pub(super) fn has_ballot_of(&self, run: RunId, cohort: Cohort) -> bool {
        self.cases.get(&run).is_some_and(|case| case.ballots.iter().any(|it| it.cohort == cohort))
    }

    pub(super) fn is_doubted(&self, run: RunId) -> bool {
        self.doubts.contains_key(&run)
    }

    pub(super) fn doubts(&self) -> impl Iterator<Item = (RunId, Time)> {
        self.doubts.iter().map(|(run, since)| (*run, *since))
    }

    /// Returns true if a claimant may get a run.
    pub(super) fn admits(&self, run: RunId, claimant: &Claimant) -> bool {
        if self.deferred.contains(run) {
            return false;
        }
        let Some(peer) = claimant.peer else { return true };
        // Otherwise two volunteers could each wait for the other's replica.
        if self.deferred.is_ahead(peer) {
            return false;
        }
        let Some(case) = self.cases.get(&run) else { return claimant.cohort.is_none() };
        let is_wanted =
            |it: &Arc<Audience>| it.admits(peer, &claimant.name, claimant.cohort.is_some());
        case.audience.as_ref().is_none_or(is_wanted)
            && claimant.cohort.is_none_or(|cohort| {
                let may_run = |work| self.volunteers.may_run((peer, cohort), work, &case.ballots);
                case.is_public() && case.work.is_some_and(may_run)
            })
    }

    /// Decides whether the result of a volunteer is weighed now.
    pub(super) fn triage(
        &mut self,
        now: Time,
        run: RunId,
        (ballot, lease): (Ballot, LeaseId),
        slots: u32,
    ) -> Triage {
        let Some(case) = self.cases.get_mut(&run) else { return Triage::Weigh };
        if self.volunteers.is_accused(ballot.peer) {
            case.drawn = None;
            // This machine runs it if no other one can.
            self.doubts.entry(run).or_insert(now);
            return Triage::Discard;
        }
        // A replica is never deferred, or two volunteers could each wait for the other's.
        let is_fresh = case.ballots.is_empty() && case.drawn.is_none();
        let work = case.acceptable().filter(|_| is_fresh && self.volunteers.is_proven(ballot.peer));
        let Some(work) = work else { return Triage::Weigh };

        // The first checks of a tool decide for all its results, which would otherwise each need a trusted run.
        let missing = self.volunteers.missing_for(work);
        let checks = match missing {
            0 => self.checks_beside(run, runs_of(&self.by_author, ballot.peer), |_| true),
            _ => self.checks_beside(run, self.doubts.keys().copied(), |it| {
                it.is_some_and(|it| it.is_like(work))
            }),
        };
        if checks.len() < missing.max(1) as usize {
            return Triage::Weigh;
        }
        if missing == 0 {
            let need = self.volunteers.weigh(work, &[ballot]);
            self.cases.entry(run).and_modify(|it| it.drawn = Some(need));
            if need.is_some() {
                return Triage::Weigh;
            }
        }
        self.deferred.insert(run, Deferred { ballot, lease, since: now, checks, slots });
        Triage::Defer
    }

    /// Returns the open checks among some runs that are in the build of `run`. It waits for those anyway, but not for
    /// those of others.
    fn checks_beside(
        &self,
        run: RunId,
        among: impl Iterator<Item = RunId>,
        is_wanted: impl Fn(Option<Work>) -> bool,
    ) -> BTreeSet<RunId> {
        let audience = self.cases.get(&run).map(|it| &it.audience);
        let is_check = |run: &RunId| {
            self.cases.get(run).is_some_and(|it| {
                !it.ballots.is_empty() && is_wanted(it.work) && Some(&it.audience) == audience
            })
        };
        among.filter(is_check).collect()
    }

    /// Returns the deferred results whose checks have ended, or whose volunteer has lost its trust. Forgets those whose
    /// leases are gone. The changes of leases and volunteers must have been passed on.
    pub(super) fn take_due(
        &mut self,
        has_lease: impl Fn(LeaseId) -> bool,
        effects: &mut Vec<Effect>,
    ) -> Vec<Deferred> {
        let refuted = std::mem::take(&mut self.refuted).into_iter();
        effects.extend(refuted.map(|peer| Effect::Verify(Verification::Discredited(peer))));
        let is_open = |check| self.cases.contains_key(&check);
        let may_wait =
            |it: &Deferred| has_lease(it.lease) && self.volunteers.is_proven(it.ballot.peer);
        let due = self.deferred.take_due(is_open, may_wait);
        if cfg!(debug_assertions) && self.cases.len() <= CHECKED_ALWAYS {
            self.deferred.check_invariants(|it| {
                may_wait(it) && it.checks.last().is_some_and(|it| is_open(*it))
            });
        }
        for (run, _) in due.iter().filter(|(_, it)| !has_lease(it.lease)) {
            self.cases.entry(*run).and_modify(|it| it.drawn = None);
        }
        self.volunteers.changes.extend(self.deferred.recount());
        due.into_iter().map(|(_, it)| it).filter(|it| has_lease(it.lease)).collect()
    }

    /// Weighs the result of a volunteer. Returns true if it ends its run, and marks it as unconfirmed then.
    pub(super) fn accept(
        &mut self,
        now: Time,
        run: RunId,
        ballot: Ballot,
        reduction: &mut Reduction,
        effects: &mut Vec<Effect>,
    ) -> bool {
        let case = self.cases.entry(run).or_default();
        self.volunteers.cast(&ballot);
        case.ballots.push(ballot);
        self.by_author.insert((ballot.peer, run));
        // The tool or the volunteer may have lost its trust while the result was deferred.
        let is_proven = self.volunteers.is_proven(ballot.peer);
        let need = match (case.acceptable(), case.drawn.take()) {
            (Some(work), Some(need))
                if is_proven && self.volunteers.is_clear(work, &case.ballots) =>
            {
                need
            }
            (Some(work), _) => self.volunteers.weigh(work, &case.ballots),
            (None, _) => Some(Need::Trusted),
        };
        let Some(need) = need else {
            debug_assert!(self.volunteers.is_proven(ballot.peer), "a new volunteer is believed");
            let authors: Vec<PeerId> = case.ballots.iter().rev().map(|it| it.peer).collect();
            reduction.mark_unconfirmed(&authors);
            effects.extend(case.ballots.iter().rev().skip(1).map(confirmed));
            effects.push(Effect::Verify(Verification::Unconfirmed(run, authors)));
            return true;
        };
        effects.push(Effect::Verify(Verification::Doubted(reduction.thunk)));
        self.require(now, run, need);
        false
    }

    /// Sets the members on which a thunk must run next.
    pub(super) fn require(&mut self, now: Time, run: RunId, need: Need) {
        self.cases.entry(run).or_default().need = need;
        self.doubts.insert(run, now);
    }

    /// Compares the ballots of a task with the result of a trusted member.
    pub(super) fn compare(&mut self, task: &Task, trusted: &Reduction, effects: &mut Vec<Effect>) {
        let Some(case) = self.cases.get_mut(&task.run) else { return };
        if let Some(Deferred { ballot, .. }) = self.deferred.remove(task.run) {
            self.volunteers.cast(&ballot);
            case.ballots.push(ballot);
            self.by_author.insert((ballot.peer, task.run));
        }
        let Some(work) = case.work.filter(|_| !case.ballots.is_empty()) else { return };
        let expected = Answer::of(trusted);
        for &ballot in &case.ballots {
            let is_trial_due = self.volunteers.compare(work, &ballot, expected);
            if ballot.answer == expected {
                effects.push(confirmed(&ballot));
                continue;
            }
            let dispute = Box::new(Dispute {
                ballot,
                expected,
                work: work.between(ballot.answer, expected),
                name: task.name,
                thunk: Arc::clone(&task.thunk),
            });
            if is_trial_due {
                effects.push(Effect::Verify(Verification::Dispute(dispute)));
            } else if self.volunteers.is_accused(ballot.peer) {
                let postponed = self.postponed.entry(ballot.peer).or_default();
                postponed.truncate(limits::COMMANDS_PER_VOLUNTEER - 1);
                postponed.push(dispute);
            }
        }
        self.convict(work, effects);
    }

    fn convict(&mut self, work: Work, effects: &mut Vec<Effect>) {
        let liars = self.volunteers.convict(work).into_iter();
        effects.extend(liars.map(|peer| Effect::Verify(Verification::Convicted(peer))));
    }

    /// Applies the result of a trial. Returns the runs that volunteers no longer get, because their program varies.
    pub(super) fn decide(
        &mut self,
        now: Time,
        (peer, work): (PeerId, Work),
        result: Option<AuditResult>,
        effects: &mut Vec<Effect>,
    ) -> Vec<RunId> {
        self.volunteers.decide(peer, work, result);
        let mut postponed = self.postponed.remove(&peer).unwrap_or_default();
        if matches!(result, None | Some(AuditResult::FalseResult)) {
            effects.push(Effect::Verify(Verification::Discredited(peer)));
            self.convict(work, effects);
        } else {
            // A program that varies excuses no difference in another one.
            postponed.retain(|it| !self.volunteers.is_closed(it.work));
            if let Some(dispute) = postponed.pop() {
                self.volunteers.accuse(peer);
                self.postponed.insert(peer, postponed);
                effects.push(Effect::Verify(Verification::Dispute(dispute)));
            }
        }
        let mut varying = Vec::new();
        for (run, case) in &mut self.cases {
            if case.work.take_if(|work| self.volunteers.is_closed(*work)).is_some() {
                varying.push(*run);
                self.doubts.entry(*run).or_insert(now);
            }
        }
        varying
    }

    /// Checks that every waiting ballot and every doubt belongs to an unfinished run.
    pub(super) fn check_invariants(&self, is_unfinished: impl Fn(&RunId) -> bool) {
        let ballots = self.cases.values().map(|case| case.ballots.len());
        debug_assert_eq!(ballots.sum::<usize>(), self.volunteers.waiting());
        let authors =
            self.cases.iter().flat_map(|(run, case)| case.ballots.iter().map(|it| (it.peer, *run)));
        debug_assert_eq!(self.by_author, authors.collect());
        debug_assert!(self.doubts.keys().all(|run| self.cases.contains_key(run)));
        debug_assert!(self.cases.keys().all(is_unfinished));
        let has_no_ballot = |run| self.cases.get(&run).is_some_and(|it| it.ballots.is_empty());
        debug_assert!(self.deferred.iter().all(|(run, _)| has_no_ballot(run)));
    }
}
