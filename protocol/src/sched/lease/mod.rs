//! Leases: decide which machine runs a ready thunk, and handle machines that fail.
//!
//! Goals: every run that the force machine starts ends with exactly one result, whatever happens to
//! workers; late, duplicate and foreign receipts change nothing; a worker gets no more than its
//! window, and one that fails, vanishes or is slow does not delay the build; the cost of a lease
//! does not grow with the number of ready thunks or of claimants. Non-goal: checking that a
//! trusted member's reduction is true. Those of volunteers go through [`Verification`].
//!
//! One thunk:
//!
//! ```text
//!          Ready            lease                receipt           OutputsFetched
//!  (force) -----> queued ---------> leased, once -------> pending ----------------> Ended (force)
//!                   ^                |   ^    \  late for its kind                     ^
//!                   | stream broken, |   |     `------> leased twice ------------------'
//!                   | silent, handed |   | one copy         |    the first result wins, and
//!                   '-- back, or     |   '-- lost ----------'    the other lease is cancelled
//!                       machine failed
//! ```
//!
//! The result of a lease is *pending* while the outputs in its receipt are fetched, and audited if
//! necessary. The worker has done its part, and may leave or stop responding. The lease still
//! counts in the worker's window, so that no worker gets more than can be fetched. A run may also
//! end while its worker keeps the outputs: see [`OutputPolicy`](super::kept_outputs::OutputPolicy).
//!
//! A claimant: `Opened` -> leases within its window -> `Closed`, silent for
//! [`CLAIM_TIMEOUT`](crate::limits::CLAIM_TIMEOUT), replaced by a newer stream of its peer, or breaking the protocol.
//!
//! `docs/internals/scheduler.md` explains the decisions. Each layer uses only those below it:
//!
//! | layer | modules | job |
//! |---|---|---|
//! | inputs | `receive`, `ballots`, `results`, `resumption`, `starvation`, `failures`, `confirmation` | apply messages, results and timers |
//! | decisions | `round`, `probation`, `review`, `trials` | give slots to queued tasks, and the remaining ones to moves and copies |
//! | questions | `eligibility`, `finish`, `lateness` | may a claimant take a task, when would it finish, and is a run late? |
//! | state | `schedule`, and its parts | keeps tasks, claimants, leases, outputs and experience consistent |

mod absences;
mod ballots;
mod claimant;
mod claimants;
mod confirmation;
mod deferrals;
mod eligibility;
mod failures;
mod finish;
mod inputs;
mod latecomers;
mod lateness;
mod link;
mod outputs;
mod own_slots;
mod places;
mod probation;
mod queries;
mod ready_queues;
mod receive;
mod results;
mod resumption;
mod review;
mod round;
mod schedule;
mod simulated;
mod stages;
mod starvation;
mod table;
mod task;
#[cfg(test)]
mod tests;
mod timers;
mod track_record;
mod trials;
mod tuning;
mod verification;

use std::collections::BTreeSet;
use std::sync::Arc;

use self::absences::Loss;
use self::claimant::Claimant;
pub use self::claimant::ClaimantId;
use self::claimants::Claimants;
pub use self::eligibility::WaitReason;
pub use self::outputs::OutputCopy;
pub use self::own_slots::SessionId;
use self::probation::Probation;
use self::review::Reviewer;
use self::round::Round;
use self::schedule::Schedule;
pub use self::simulated::Room;
pub use self::stages::{Stage, StepState};
use self::task::Task;
pub use self::task::Wish;
use self::timers::Timer;
pub use self::verification::{Dispute, Verification};
use crate::disclosure::Audience;
use crate::graph::Outputs;
use crate::name::{ThunkName, ValueName};
use crate::peer::{PeerId, StreamId};
use crate::sched::audit::{AuditResult, Volunteers, Work};
use crate::sched::force::{Failure, RunId};
use crate::sched::history::History;
use crate::sched::level::Level;
use crate::sched::placement::{CriticalPath, Placement};
use crate::sched::speculation::{Speculation, Stragglers};
use crate::thunk::{Isolation, Reduction, Thunk};
use crate::time::{Span, Time};
use crate::wire::admission::Grant;
use crate::wire::claim::{
    Capabilities, FromRequester, FromWorker, KeptOutputs, LeaseId, Open, SignedReduction, Timeline,
    Window,
};
use crate::wire::reputation::Endorsement;

/// Number of tasks, claimants and outputs up to which each input checks the invariants.
const CHECKED_ALWAYS: usize = 128;

/// A run that may start, with its description.
#[derive(Debug)]
pub struct Ready {
    /// Identifies the run for the force machine.
    pub run: RunId,
    /// Name of the thunk.
    pub name: ThunkName,
    /// Content of the thunk.
    pub thunk: Arc<Thunk>,
    /// B-level of the thunk.
    pub level: Level,
    /// Wishes for its place and its outputs.
    pub wish: Wish,
    /// Members that may get it; `None` for all trusted ones.
    pub audience: Option<Arc<Audience>>,
    /// The session whose slots it uses on this machine.
    pub session: Option<SessionId>,
    /// True if its session does not repeat it after a failure.
    pub is_final: bool,
    /// True for a command. After a failure, its session runs it without a sandbox, which says nothing about the worker.
    pub is_command: bool,
    /// True if it belongs to a job that this node leads for another member.
    pub is_guest: bool,
}

impl Ready {
    /// Returns a plain run that all trusted members may get.
    pub fn new(run: RunId, name: ThunkName, thunk: Arc<Thunk>, level: Level) -> Self {
        let (wish, audience, session) = (Wish::default(), None, None);
        let (is_final, is_command, is_guest) = (false, false, false);
        Self { run, name, thunk, level, wish, audience, session, is_final, is_command, is_guest }
    }
}

impl From<Ready> for Input {
    fn from(ready: Ready) -> Self {
        Self::Ready(Box::new(ready))
    }
}

/// Input of the state machine.
#[derive(Debug)]
pub enum Input {
    /// The force machine wants this run: its [`Effect::Start`](crate::sched::force::Effect::Start).
    Ready(Box<Ready>),
    /// Updated b-levels of these runs.
    Levels(Vec<(RunId, Level)>),
    /// The force machine no longer wants this run.
    Stop(RunId),
    /// Sets the connected members that get leases first, before this machine.
    Prefer(BTreeSet<PeerId>),
    /// Sets the number of cores of this machine that may be busy.
    OwnSlots(u32),
    /// Sets the number of cores that thunks claimed from other members keep busy. Only runs of guests wait for them.
    Claimed(u32),
    /// Stop the runs of guests on this machine, and requeue them.
    EvictGuests,
    /// A run on this machine ended.
    OwnEnded(LeaseId, Result<Outputs, Failure>),
    /// A member opened a claim stream with this first message.
    Opened(StreamId, PeerId, Open),
    /// A message arrived on a claim stream. The driver has checked the signature of a reduction.
    Received(StreamId, FromWorker),
    /// A claim stream was closed.
    Closed(StreamId),
    /// The answer to [`Effect::FetchOutputs`]: the outputs of a receipt were fetched, or the reason
    /// why not.
    OutputsFetched(LeaseId, Result<(), String>),
    /// A peer returned false results. It gets no more work.
    FalseResult(PeerId),
    /// Leases a queued run to a claimant that has [room](Leases::rooms), if the driver
    /// [places all runs](super::member::Simulation::is_directed). `None` is this machine.
    Place(RunId, Option<PeerId>),
    /// The worker of a [quiet](super::member::Simulation::is_quiet) stream is gone, and will have been silent for too long at this time.
    Silent(StreamId, Time),
    /// A build needs these [kept](Effect::Kept) outputs on this machine.
    Bring(Vec<ValueName>),
    /// The answer to [`Effect::Copy`], with the outputs that did not arrive.
    Copied(OutputCopy, BTreeSet<ValueName>),
    /// A member disconnected, with the outputs that it kept.
    Left(PeerId),
    /// Sets whether the connection to a member passes through a relay.
    Relayed(PeerId, bool),
    /// Like [`Input::Opened`], for a member whose name and role are known. A volunteer must be reported this way.
    OpenedBy(StreamId, Box<Grant>, Open),
    /// Like [`Input::OwnEnded`] after a success, with the streams that results of volunteers are compared with.
    OwnReduced(LeaseId, Box<Reduction>),
    /// Sets the reputation of the volunteers, before the first one claims.
    Volunteers(Box<Volunteers>),
    /// Sets the number of cores of this machine that may check results, even if the builds want none.
    CheckSlots(u32),
    /// The answer to [`Verification::Dispute`]; `None` if the trial has proved nothing.
    Decided(PeerId, Work, Option<AuditResult>),
    /// The mesh has excluded this volunteer.
    Excluded(PeerId),
    /// Like [`Input::OutputsFetched`], if an audit has run the thunk here, and that end takes the place of the worker's.
    Replaced(LeaseId, Result<Box<Reduction>, Failure>),
    /// Sets the number of this machine's cores that the runs of a session may keep busy, within [`Input::OwnSlots`].
    /// A session begins and ends with none.
    SessionSlots(SessionId, u32),
    /// Another trusted member has shared the reputation of its volunteers.
    Endorsement(Box<Endorsement>),
    /// Sets the run times of earlier builds, before the first run.
    History(Box<History>),
    /// Sets the number of other members that could run thunks that fail on this machine.
    Members(usize),
    /// The next result of this lease describes a failure, as that of a failed test does.
    ReportsFailure(LeaseId),
    /// Sets the number of cores that the owner's processes leave to the runs of guests.
    Free(u32),
}

impl Input {
    /// Returns true if it gives no claimant room, and no task a reason to start.
    fn is_description(&self) -> bool {
        matches!(self, Self::Silent(..) | Self::ReportsFailure(_) | Self::Levels(_))
    }
}

/// Effect for the driver to perform.
#[derive(Debug, PartialEq)]
pub enum Effect {
    /// Send a lease to a worker. The driver adds the encoded thunk, small inputs and sources (see
    /// [`Leases::peers_with_value`]), as far as they fit.
    Lease {
        /// Stream of the worker.
        stream: StreamId,
        /// Identifies the lease.
        lease: LeaseId,
        /// Name of the thunk.
        name: ThunkName,
        /// Content of the thunk.
        thunk: Arc<Thunk>,
    },
    /// Send a message.
    Send(StreamId, FromRequester),
    /// Close the stream. No [`Input::Closed`] is expected.
    Close(StreamId),
    /// Fetch the outputs of this reduction, and audit them if necessary. Answer with
    /// [`Input::OutputsFetched`], in bounded time.
    FetchOutputs(Box<PendingResult>),
    /// Run a thunk on this machine, once its [absent](Leases::absent_among) inputs have arrived. Answer with [`Input::OwnEnded`].
    Run {
        /// Identifies the lease.
        lease: LeaseId,
        /// Name of the thunk.
        name: ThunkName,
        /// Content of the thunk.
        thunk: Arc<Thunk>,
        /// Number of cores that the job may keep busy.
        cores: u32,
    },
    /// Stop a run on this machine. No answer is expected.
    StopOwn(LeaseId),
    /// Record the reduction of this lease, before the following [`Effect::Ended`].
    Record(LeaseId, SignedReduction),
    /// Report the result of a run to the force machine.
    Ended(RunId, Result<Outputs, Failure>),
    /// Progress to report to people.
    Event(LeaseEvent),
    /// Report that a worker keeps these outputs of a thunk, before its [`Effect::Record`].
    Kept(ThunkName, KeptOutputs),
    /// Fetch kept outputs. Answer with [`Input::Copied`], in bounded time.
    Copy(OutputCopy),
    /// Report that kept outputs are on this machine now.
    Arrived(Vec<ValueName>),
    /// Report that no machine has these kept outputs any more.
    Lost(Vec<ValueName>),
    /// An effect of the verification of volunteers.
    Verify(Verification),
}

/// A lease whose result is being fetched.
#[derive(Debug, PartialEq)]
pub struct PendingResult {
    /// Identifies the lease.
    pub lease: LeaseId,
    /// Worker that had the lease.
    pub peer: PeerId,
    /// The leased thunk.
    pub thunk: Arc<Thunk>,
    /// The reported reduction: of that thunk, with all required outputs and no undeclared ones.
    pub reduction: Reduction,
    /// Time when the lease was granted.
    pub granted: Time,
    /// Times that the worker reported.
    pub timeline: Timeline,
}

/// Progress of leases.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LeaseEvent {
    /// A lease was granted to a claimant.
    Leased(LeaseId, ThunkName, ClaimantId),
    /// A run is late: a second copy goes to this claimant.
    Speculated(ThunkName, ClaimantId),
    /// A thunk waited in a queue while slots were idle, and moves to this claimant.
    Moved(ThunkName, ClaimantId),
    /// A copy was not needed, and ran for this long.
    Wasted(ThunkName, Span),
    /// A lease ended without a valid receipt on that peer (`None` for this machine), and the thunk
    /// was requeued.
    Requeued(ThunkName, Option<PeerId>, Arc<str>),
    /// A receipt arrived for a lease that the claimant does not have, or no longer has.
    UnexpectedReceipt(LeaseId),
    /// A peer broke a rule of the protocol.
    Misbehaved(PeerId, &'static str),
}

/// Counters for summaries and reports.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct LeaseCounters {
    /// Leases granted.
    pub leased: u64,
    /// Second copies among them.
    pub speculated: u64,
    /// Thunks moved from a queue to an idle slot.
    pub moved: u64,
    /// Thunks requeued after a loss or a machine failure.
    pub requeued: u64,
    /// Receipts that were ignored.
    pub unexpected_receipts: u64,
    /// Run time of copies that were not needed.
    pub wasted: Span,
}

/// The policies of a requester.
pub struct LeasePolicy {
    /// Decides which thunk a claimant gets.
    pub placement: Box<dyn Placement>,
    /// Decides which runs get a second copy: see
    /// [`SpeculationName`](crate::sched::speculation::SpeculationName).
    pub speculation: Box<dyn Speculation>,
    /// Weakest isolation in which thunks may run, whatever they demand themselves.
    pub isolation: Isolation,
}

impl Default for LeasePolicy {
    fn default() -> Self {
        Self {
            placement: Box::new(CriticalPath),
            speculation: Box::new(Stragglers),
            isolation: Isolation::Bare,
        }
    }
}

/// State machine for leases. One per requester.
pub struct Leases {
    schedule: Schedule,
    placement: Box<dyn Placement>,
    probation: Probation,
    reviewer: Reviewer,
    /// See [`LeasePolicy::isolation`].
    isolation: Isolation,
    /// True if the driver places all runs.
    is_directed: bool,
    /// Time at which another round may grant more, even if nothing happens.
    retry: Option<Time>,
    /// Number of tasks that have become ready.
    order: u64,
}

impl Leases {
    /// Returns a machine without work. Its only claimant is this machine, without slots.
    pub fn new(policy: LeasePolicy, own: Capabilities) -> Self {
        // An owner who has chosen `bare` accepts it for own thunks. The engine refuses those that demand more.
        let own = Capabilities { isolation: own.isolation.max(Isolation::Container), ..own };
        let own = Claimant::new(Time::ZERO, None, own, Window::default());
        let mut schedule = Schedule::default();
        schedule.table.claimants = Claimants::new(policy.placement.looks_ahead());
        schedule.record.record_claim(&own);
        schedule.table.claimants.insert(own);
        schedule.update_assessment(None);
        Self {
            schedule,
            placement: policy.placement,
            probation: Probation::default(),
            reviewer: Reviewer::new(policy.speculation),
            isolation: policy.isolation,
            is_directed: false,
            retry: None,
            order: 0,
        }
    }

    /// Returns this machine, for a change of what it can run.
    pub(super) fn own_mut(&mut self) -> Option<&mut Claimant> {
        self.schedule.table.claimants.of_mut(None)
    }

    pub(super) fn set_speed(&mut self, permille: u32) {
        let s = &mut self.schedule;
        if let Some(own) = s.table.claimants.of_mut(None) {
            own.capabilities = own.capabilities.with_speed(permille);
            s.record.record_claim(own);
            s.record.reliability.mark_changed(None);
        }
    }

    /// Applies one input and appends its effects.
    pub fn handle(&mut self, now: Time, input: Input, effects: &mut Vec<Effect>) {
        self.schedule.now = now;
        if self.apply(input) {
            self.assign();
        }
        self.conclude(effects);
    }

    /// Returns false if the input changes no choice of a round.
    fn apply(&mut self, input: Input) -> bool {
        let (s, mut needs_round) = (&mut self.schedule, !input.is_description());
        match input {
            Input::Received(stream, message) => {
                let is_start = matches!(message, FromWorker::Started(_));
                needs_round = receive::on_message(s, ClaimantId::Stream(stream), message);
                if is_start {
                    self.reviewer.schedule(s);
                }
            }
            Input::Opened(stream, peer, open) => receive::on_opened(s, (stream, peer), None, open),
            Input::OpenedBy(stream, grant, open) => {
                receive::on_opened(s, (stream, grant.peer), Some(*grant), open)
            }
            Input::Closed(stream) => failures::drop_claimant(
                s,
                ClaimantId::Stream(stream),
                Loss::Closed,
                "its stream broke",
            ),

            Input::Ready(ready) => self.on_ready(*ready),
            Input::Place(run, peer) => self.place(run, peer),
            Input::Stop(run) => drop(s.remove(run, false)),
            Input::Prefer(peers) => {
                s.latecomers.prefer(peers);
                s.update_all_assessments();
            }
            Input::History(history) => {
                s.latecomers.fastest = history.fastest();
                s.record.set_history(*history);
                s.table.claimants.values().for_each(|it| s.record.record_claim(it));
                s.update_all_assessments();
            }
            Input::Members(members) => s.members = members,
            Input::Relayed(peer, is_relayed) => s.table.claimants.set_relayed(peer, is_relayed),
            Input::Left(peer) => {
                s.table.claimants.forget_route(peer);
                s.kept_outputs.on_left(peer, &mut s.effects);
            }

            Input::OwnSlots(slots) => s.table.own.set_limit(slots),
            Input::SessionSlots(session, slots) => s.table.own.set_slots(session, slots),
            Input::Claimed(cores) => s.table.own.set_claimed(cores),
            Input::CheckSlots(slots) => s.check_slots = slots,
            Input::Free(cores) => starvation::set_free(s, cores),
            Input::EvictGuests => starvation::evict_guests(s),
            Input::OwnEnded(lease, end) => results::on_own_ended(s, lease, end),
            Input::OwnReduced(lease, reduction) => results::on_own_reduced(s, lease, *reduction),

            Input::OutputsFetched(lease, fetched) => ballots::on_outputs_fetched(s, lease, fetched),
            Input::Replaced(lease, end) => results::on_replaced(s, lease, end),
            Input::Bring(names) => s.kept_outputs.copy(s.now, names, None, &mut s.effects),
            Input::Copied(copy, missing) => {
                let bytes = s.kept_outputs.on_copied(&copy, &missing, &mut s.effects);
                let holder =
                    copy.holders.first().and_then(|it| s.table.claimants.of_mut(Some(*it)));
                s.record.measure_link(holder, |it| it.record_download(bytes, s.now - copy.since));
            }

            Input::FalseResult(peer) => failures::on_false_result(s, peer),
            Input::Excluded(peer) => {
                s.verifier.exclude(peer);
                failures::on_false_result(s, peer);
            }
            Input::Volunteers(volunteers) => {
                s.verifier.set_volunteers(*volunteers);
                s.update_all_assessments();
            }
            Input::Endorsement(endorsement) => s.verifier.adopt(&endorsement),
            Input::Decided(peer, work, result) => {
                let varying = s.verifier.decide(s.now, (peer, work), result, &mut s.effects);
                varying.into_iter().for_each(|run| s.table.make_private(run));
            }

            // These only describe runs, a lease or a stream.
            Input::Silent(stream, at) => s.table.claimants.expire_at(stream, at),
            Input::ReportsFailure(lease) => {
                s.table.lease_mut(lease).into_iter().for_each(|it| it.reports_failure = true)
            }
            Input::Levels(levels) => round::reorder(s, &mut *self.placement, levels),
        }
        needs_round
    }

    /// Returns the time when [`Leases::handle_timeout`] must be called.
    pub fn next_deadline(&self) -> Option<Time> {
        let Schedule { table, timers, .. } = &self.schedule;
        let own = [timers.next_deadline(), self.next_round(), self.reviewer.next_deadline()];
        own.into_iter().chain([table.claimants.next_deadline()]).flatten().min()
    }

    fn next_round(&self) -> Option<Time> {
        self.retry.into_iter().chain(self.schedule.next_release()).min()
    }

    /// Performs all actions that are due.
    pub fn handle_timeout(&mut self, now: Time, effects: &mut Vec<Effect>) {
        let s = &mut self.schedule;
        s.now = now;
        let mut has_changed = receive::on_silence(s);
        while let Some(timer) = s.timers.pop_due(now) {
            has_changed = true;
            match timer {
                Timer::Absence(run) => resumption::on_due(s, run),
                Timer::Confirmation(run) => confirmation::on_due(s, run),
                Timer::Starved(lease) => starvation::on_due(s, lease),
                Timer::Trial(lease) => trials::on_due(s, lease),
            }
        }
        if has_changed || self.next_round().is_some_and(|at| at <= now) {
            self.assign();
        }
        if self.reviewer.next_deadline().is_some_and(|at| at <= now) {
            let leased = self.schedule.counts.leased;
            self.reviewer.review(&mut self.schedule, self.is_directed);
            // A move leaves room behind.
            if self.schedule.counts.leased > leased {
                self.assign();
            }
        }
        self.conclude(effects);
    }

    /// Gives all room to the tasks that should have it.
    fn assign(&mut self) {
        let s = &mut self.schedule;
        s.refresh();
        while ballots::resume_deferred(s) {
            s.refresh();
        }
        // The search for deferred results also changes the allowances of volunteers.
        s.refresh();
        s.check_assessments();
        let round = Round::run(s, &mut *self.placement, self.is_directed);
        s.refresh();
        let is_open = !round.has_declined && s.latecomers.preferred_until(s.now).is_none();
        let probation = self.probation.serve(s, is_open, self.is_directed);
        self.retry = round.retry.into_iter().chain(probation).min().filter(|_| s.ready() > 0);
        self.reviewer.schedule(s);
    }

    fn conclude(&mut self, effects: &mut Vec<Effect>) {
        self.schedule.check_invariants();
        self.schedule.notify_idle();
        self.schedule.table.claimants.update_deadlines();
        effects.append(&mut self.schedule.effects);
    }

    fn on_ready(&mut self, ready: Ready) {
        let Ready { run, wish, audience, session, is_final, is_command, .. } = ready;
        let s = &mut self.schedule;
        let mut task = Task::new(s.now, run, ready.name, ready.thunk, ready.level);
        if ready.is_guest {
            s.table.own.add_guest(run);
        }
        task.class.isolation = match (task.class.isolation, self.isolation) {
            // A command is watched, which needs more than mapped paths.
            (Isolation::Bare, Isolation::Mapped) if is_command => Isolation::Container,
            (Isolation::Bare, accepted) => accepted,
            (demanded, accepted) => demanded.max(accepted),
        };
        task.is_final |= is_final;
        s.record.count_thunk(s.now, s.table.tasks().is_empty());
        session.into_iter().for_each(|session| s.record.classify(&mut task, session));
        let queue_position =
            round::position(&mut *self.placement, &task, self.order, s.record.history());
        self.order += 1;
        s.add(Task { wish, session, queue_position, is_command, ..task }, audience);
        resumption::adopt_orphan(s, run);
    }
}
