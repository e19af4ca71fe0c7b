//! Leases of volunteers: which thunks they get, and the second runs that their results need.
//!
//! ```text
//!  result of a volunteer -- accepted --------------------------------------------> Ended, marked as unconfirmed
//!        |                                    ^ the same
//!        |-- Need::Replica --> queued --> a proven volunteer of another ticket
//!        |                       |            v another
//!        '-- Need::Trusted --> queued --> a trusted member ----------------------> Ended
//!                                             '-- another result --> Dispute --> Decided --> Convicted
//! ```
//!
//! A replica is leased only after the first result has arrived, so a volunteer never knows whether it will be checked,
//! or by whom. Until a result is accepted, it is neither recorded nor the input of a lease.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::Effect;
use super::claimant::Claimant;
use super::task::Task;
use crate::disclosure::Audience;
use crate::name::ThunkName;
use crate::peer::PeerId;
use crate::sched::audit::{Answer, AuditResult, Ballot, Need, Volunteers, Work};
use crate::sched::force::RunId;
use crate::thunk::{Reduction, Thunk};
use crate::time::{Span, Time};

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

/// The members that may run a task, and the results that volunteers have returned for it.
#[derive(Default)]
struct Case {
    audience: Option<Arc<Audience>>,
    /// Set if volunteers may run the thunk.
    work: Option<Work>,
    need: Need,
    ballots: Vec<Ballot>,
}

impl Case {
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
    /// Runs that a volunteer has left to others, with the time of that.
    doubted: BTreeMap<RunId, Time>,
}

impl Verifier {
    pub(super) fn volunteers(&self) -> &Volunteers {
        &self.volunteers
    }

    /// Sets the standing of the volunteers, before the first one claims.
    pub(super) fn set_volunteers(&mut self, volunteers: Volunteers) {
        self.volunteers = volunteers;
    }

    pub(super) fn exclude(&mut self, peer: PeerId) {
        self.volunteers.exclude(peer);
    }

    /// Limits a new run to an audience.
    pub(super) fn open(&mut self, run: RunId, thunk: &Thunk, audience: Arc<Audience>) {
        let work = audience.is_public(thunk).then(|| Work::of(thunk, audience.is_of_build()));
        let work = work.filter(|it| !self.volunteers.varies(*it));
        self.cases.insert(run, Case { audience: Some(audience), work, ..Case::default() });
    }

    /// Forgets a run that has ended or was stopped.
    pub(super) fn close(&mut self, run: RunId, has_program_failed: bool) {
        self.doubted.remove(&run);
        let Some(case) = self.cases.remove(&run) else { return };
        self.volunteers.release(&case.ballots);
        if has_program_failed {
            // No trial follows, because the trusted member may only have had less memory or time.
            case.ballots.iter().for_each(|ballot| self.volunteers.demote(ballot.peer));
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

    pub(super) fn is_doubted(&self, run: RunId) -> bool {
        self.doubted.contains_key(&run)
    }

    /// Returns the first doubted run from this one on, with the time of the doubt.
    pub(super) fn next_doubted(&self, from: RunId) -> Option<(RunId, Time)> {
        self.doubted.range(from..).next().map(|(run, since)| (*run, *since))
    }

    /// Returns true if a claimant may get a run.
    pub(super) fn admits(&self, run: RunId, claimant: &Claimant) -> bool {
        let Some(peer) = claimant.peer else { return true };
        let Some(case) = self.cases.get(&run) else { return claimant.cohort.is_none() };
        let is_wanted =
            |it: &Arc<Audience>| it.admits(peer, &claimant.name, claimant.cohort.is_some());
        case.audience.as_ref().is_none_or(is_wanted)
            && claimant.cohort.is_none_or(|cohort| {
                let may_run = |work| self.volunteers.may_run((peer, cohort), work, &case.ballots);
                case.is_public() && case.work.is_some_and(may_run)
            })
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
        let may_accept =
            case.is_public() && case.audience.as_ref().is_some_and(|it| it.accepts_unconfirmed());
        let need = match case.work.filter(|_| may_accept) {
            Some(work) => self.volunteers.weigh(work, &case.ballots),
            None => Some(Need::Trusted),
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
        self.doubted.insert(run, now);
    }

    /// Compares the ballots of a task with the result of a trusted member.
    pub(super) fn compare(&mut self, task: &Task, trusted: &Reduction, effects: &mut Vec<Effect>) {
        let Some(case) = self.cases.get(&task.run).filter(|it| !it.ballots.is_empty()) else {
            return;
        };
        let Some(work) = case.work else { return };
        let expected = Answer::of(trusted);
        for &ballot in &case.ballots {
            effects.extend((ballot.answer == expected).then(|| confirmed(&ballot)));
            if self.volunteers.compare(work, &ballot, expected) {
                let dispute = Dispute {
                    ballot,
                    expected,
                    work: work.between(ballot.answer, expected),
                    name: task.name,
                    thunk: Arc::clone(&task.thunk),
                };
                effects.push(Effect::Verify(Verification::Dispute(Box::new(dispute))));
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
        if result == Some(AuditResult::FalseResult) {
            effects.push(Effect::Verify(Verification::Discredited(peer)));
            self.convict(work, effects);
        }
        let mut varying = Vec::new();
        for (run, case) in &mut self.cases {
            if case.work.take_if(|work| self.volunteers.varies(*work)).is_some() {
                varying.push(*run);
                self.doubted.entry(*run).or_insert(now);
            }
        }
        varying
    }

    /// Checks that every waiting ballot and every doubt belongs to an unfinished run.
    pub(super) fn check_invariants(&self, is_unfinished: impl Fn(&RunId) -> bool) {
        let ballots = self.cases.values().map(|case| case.ballots.len());
        debug_assert_eq!(ballots.sum::<usize>(), self.volunteers.waiting());
        debug_assert!(self.doubted.keys().all(|run| self.cases.contains_key(run)));
        debug_assert!(self.cases.keys().all(is_unfinished));
    }
}
