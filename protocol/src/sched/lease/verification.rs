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

use super::{ActiveLease, Claimant, ClaimantId, Effect, Leases, Task, grant};
use crate::disclosure::Audience;
use crate::limits;
use crate::name::ThunkName;
use crate::peer::PeerId;
use crate::sched::audit::{Answer, AuditResult, Ballot, Need, Volunteers, Work};
use crate::sched::credit;
use crate::sched::force::{Failure, FailureClass, RunId};
use crate::sched::reputation::Trust;
use crate::thunk::{Reduction, Thunk};
use crate::time::{Span, Time};
use crate::wire::claim::{LeaseFailure, LeaseId};
use crate::wire::offer::ResourceClass;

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
pub(super) struct Case {
    audience: Option<Arc<Audience>>,
    /// Set if volunteers may run the thunk.
    work: Option<Work>,
    need: Need,
    ballots: Vec<Ballot>,
}

impl Case {
    pub(super) fn new(
        audience: Option<Arc<Audience>>,
        thunk: &Thunk,
        volunteers: &Volunteers,
    ) -> Self {
        let public = audience.as_ref().filter(|it| it.is_public(thunk));
        let work = public.map(|it| Work::of(thunk, it.is_of_build()));
        Self { audience, work: work.filter(|it| !volunteers.varies(*it)), ..Self::default() }
    }

    /// Returns true if the project of the task uses volunteers, and none may get it.
    pub(super) fn is_kept_from_volunteers(&self) -> bool {
        self.audience.as_ref().is_some_and(|it| it.has_volunteers) && !self.is_public()
    }

    /// Returns true if some volunteers may get the task.
    pub(super) fn is_public(&self) -> bool {
        self.work.is_some() && self.need != Need::Trusted
    }
}

fn confirmed(ballot: &Ballot) -> Effect {
    Effect::Verify(Verification::Confirmed(ballot.peer, ballot.earned))
}

impl Leases {
    /// Returns the standing of the volunteers.
    pub fn volunteers(&self) -> &Volunteers {
        &self.volunteers
    }

    /// Returns the content of an offer to volunteers: the numbers of thunks by class that they may lease.
    pub fn public_thunks(&self) -> BTreeMap<ResourceClass, u32> {
        self.ready_queues.public_counts()
    }

    /// Returns true if a volunteer has this lease.
    pub fn is_of_volunteer(&self, lease: LeaseId) -> bool {
        self.granted.get(&lease).is_some_and(|granted| granted.cohort.is_some())
    }

    /// Returns true if a claimant may get a task.
    pub(super) fn admits(&self, Task { case, .. }: &Task, claimant: &Claimant) -> bool {
        let Some(peer) = claimant.peer else { return true };
        let is_wanted =
            |it: &Arc<Audience>| it.admits(peer, &claimant.name, claimant.cohort.is_some());
        case.audience.as_ref().is_none_or(is_wanted)
            && claimant.cohort.is_none_or(|cohort| {
                let may_run = |work| self.volunteers.may_run((peer, cohort), work, &case.ballots);
                case.is_public() && case.work.is_some_and(may_run)
            })
    }

    /// Returns true if thunks are ready, and all that volunteers could get have a result that waits for a second run.
    pub(super) fn has_only_replicas(&self) -> bool {
        let is_replica =
            |run| self.tasks.get(&run).is_some_and(|task| !task.case.ballots.is_empty());
        !self.ready_queues.is_empty() && self.ready_queues.searched_for_volunteers().all(is_replica)
    }

    /// Returns true if a claimant would get a task when it has a free slot.
    pub(super) fn could_run(&self, now: Time, task: &Task, claimant: &Claimant) -> bool {
        self.slots_for(task, claimant) > 0
            && task.class.fits(&claimant.capabilities)
            && !matches!(self.reputations.trust(now, claimant.peer), Trust::Nothing(_))
            // Otherwise two volunteers could each wait for the other's replica.
            && !claimant.cohort.and(claimant.peer).is_some_and(|it| self.volunteers.is_ahead(it))
            && self.admits(task, claimant)
    }

    /// Judges a result whose outputs have arrived. Returns false if it does not end its run.
    pub(super) fn verify(
        &mut self,
        now: Time,
        (peer, granted): (PeerId, &ActiveLease),
        reduction: &mut Reduction,
        effects: &mut Vec<Effect>,
    ) -> bool {
        let Some(cohort) = granted.cohort else {
            self.compare_ballots(granted.run, reduction, effects);
            return true;
        };
        let Some(Task { case, name, thunk, .. }) = self.tasks.get_mut(&granted.run) else {
            return false;
        };
        let cores = thunk.spec().limits.cpus;
        let earned = credit::earned(reduction.usage.cpu_time, now - granted.at, cores);
        let ballot =
            Ballot { peer, cohort, answer: Answer::of(reduction), leased: granted.at, earned };
        self.volunteers.cast(&ballot);
        case.ballots.push(ballot);
        let may_accept =
            case.is_public() && case.audience.as_ref().is_some_and(|it| it.accepts_unconfirmed());
        let need = match case.work.filter(|_| may_accept) {
            Some(work) => self.volunteers.weigh(work, &case.ballots),
            None => Some(Need::Trusted),
        };
        let Some(need) = need else {
            debug_assert!(self.volunteers.is_proven(peer), "a new volunteer is believed");
            let authors: Vec<PeerId> = case.ballots.iter().rev().map(|it| it.peer).collect();
            reduction.mark_unconfirmed(&authors);
            effects.extend(case.ballots.iter().rev().skip(1).map(confirmed));
            effects.push(Effect::Verify(Verification::Unconfirmed(granted.run, authors)));
            return true;
        };
        effects.push(Effect::Verify(Verification::Doubted(*name)));
        self.reputations.record_success(now, Some(peer), Span::ZERO, Span::ZERO);
        self.require(now, granted.run, need, effects);
        self.enqueue(granted.run);
        false
    }

    /// Sets the run that a task needs, and revokes its copies on volunteers: they began too early to be independent.
    fn require(&mut self, now: Time, run: RunId, need: Need, effects: &mut Vec<Effect>) {
        let Some(task) = self.tasks.get_mut(&run) else { return };
        task.case.need = need;
        self.doubted.insert(run, now);
        for lease in task.leases.clone() {
            if self.is_of_volunteer(lease) {
                self.revoke(now, lease, effects);
            }
        }
    }

    /// Queues a task, unless it has a lease.
    pub(super) fn enqueue(&mut self, run: RunId) {
        if let Some(task) = self.tasks.get(&run).filter(|task| task.leases.is_empty()) {
            self.ready_queues.insert(
                task.class,
                task.queue_position,
                task.session,
                task.case.is_public(),
            );
        }
    }

    /// Handles a failure that a volunteer reports. It never ends the run, because it may be a lie.
    pub(super) fn on_volunteer_failed(
        &mut self,
        now: Time,
        (peer, run): (Option<PeerId>, RunId),
        LeaseFailure { class, reason }: LeaseFailure,
        effects: &mut Vec<Effect>,
    ) {
        let is_program = class == FailureClass::Program;
        let Some(name) = self.tasks.get(&run).map(|task| task.name) else { return };
        if self.avoid_peer(name, peer) >= limits::LEASE_MACHINE_FAILURES as usize || is_program {
            self.require(now, run, Need::Trusted, effects);
        }
        if is_program {
            return self.enqueue(run);
        }
        self.reputations.record_failure(now, peer);
        self.requeue(run, peer, &reason, effects);
    }

    /// Compares the ballots of a run with the result of a trusted member.
    pub(super) fn compare_ballots(
        &mut self,
        run: RunId,
        trusted: &Reduction,
        effects: &mut Vec<Effect>,
    ) {
        let Some(task) = self.tasks.get(&run).filter(|it| !it.case.ballots.is_empty()) else {
            return;
        };
        let (Some(work), expected) = (task.case.work, Answer::of(trusted)) else { return };
        for &ballot in &task.case.ballots {
            effects.extend((ballot.answer == expected).then(|| confirmed(&ballot)));
            if self.volunteers.compare(work, &ballot, expected) {
                let (work, thunk) =
                    (work.between(ballot.answer, expected), Arc::clone(&task.thunk));
                let dispute = Dispute { ballot, expected, work, name: task.name, thunk };
                effects.push(Effect::Verify(Verification::Dispute(Box::new(dispute))));
            }
        }
        self.convict(work, effects);
    }

    fn convict(&mut self, work: Work, effects: &mut Vec<Effect>) {
        let liars = self.volunteers.convict(work).into_iter();
        effects.extend(liars.map(|peer| Effect::Verify(Verification::Convicted(peer))));
    }

    pub(super) fn on_decided(
        &mut self,
        now: Time,
        (peer, work): (PeerId, Work),
        result: Option<AuditResult>,
        effects: &mut Vec<Effect>,
    ) {
        self.volunteers.decide(peer, work, result);
        if result == Some(AuditResult::FalseResult) {
            effects.push(Effect::Verify(Verification::Discredited(peer)));
            self.convict(work, effects);
        }
        for (run, task) in &mut self.tasks {
            if task.case.work.take_if(|work| self.volunteers.varies(*work)).is_some() {
                self.ready_queues.make_private(task.class, task.queue_position);
                self.doubted.entry(*run).or_insert(now);
            }
        }
    }

    /// Ends the verification of a task that was removed.
    pub(super) fn close_case(&mut self, run: RunId, case: &Case, has_program_failed: bool) {
        self.doubted.remove(&run);
        self.volunteers.release(&case.ballots);
        if has_program_failed {
            // No trial follows, because the trusted member may only have had less memory or time.
            case.ballots.iter().for_each(|ballot| self.volunteers.demote(ballot.peer));
        }
    }

    /// Runs the doubted thunks here that no claimant would get, even if the builds want no slots of this machine.
    pub(super) fn grant_checks(&mut self, now: Time, effects: &mut Vec<Effect>) {
        let Some(own) = self.claimants.get(&ClaimantId::Own).map(|own| own.capabilities) else {
            return;
        };
        let (mut next, mut able) = (RunId(0), ClaimantId::Own);
        while let Some((&run, &since)) = self.doubted.range(next..).next()
            && self.own_cores() < self.check_slots.max(1)
        {
            next = RunId(run.0 + 1);
            let Some(task) = self.tasks.get(&run).filter(|task| task.leases.is_empty()) else {
                continue;
            };
            // The claimant that could run the previous thunk spares a search among hundreds of volunteers.
            let could = |id: &ClaimantId| {
                self.claimants.get(id).is_some_and(|it| self.could_run(now, task, it))
            };
            let found = [able].into_iter().chain(self.claimants.ids()).find(could);
            if let Some(id) = found {
                able = id;
                continue;
            }
            if self.check_slots > 0 && task.class.fits(&own) {
                self.grant(now, run, ClaimantId::Own, effects);
            } else if since + limits::LOCAL_FALLBACK <= now {
                self.ready_queues.remove(task.class, task.queue_position, task.session);
                let failure =
                    Failure::of_machine("no trusted member can check the result of a volunteer");
                self.finish(now, run, Err(failure), effects);
            } else {
                self.next_grant =
                    self.next_grant.into_iter().chain([now + grant::CHECK_INTERVAL]).min();
            }
        }
    }

    /// Checks that every waiting ballot belongs to a task, and that the queue of volunteers has the right tasks.
    pub(super) fn check_cases(&self) {
        let ballots = self.tasks.values().map(|task| task.case.ballots.len());
        debug_assert_eq!(ballots.sum::<usize>(), self.volunteers.waiting());
        debug_assert!(self.doubted.keys().all(|run| self.tasks.contains_key(run)));
        let public =
            self.tasks.values().filter(|task| task.leases.is_empty() && task.case.is_public());
        debug_assert_eq!(public.count(), self.ready_queues.public_len());
    }
}
