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
//! end while its worker keeps the outputs: see [`OutputPolicy`](super::custody::OutputPolicy).
//!
//! A claimant: `Opened` -> leases within its window -> `Closed`, silent for
//! [`limits::CLAIM_TIMEOUT`], replaced by a newer stream of its peer, or breaking the protocol.
//!
//! [`Leases`] applies the messages of the protocol. Its parts have the state:
//!
//! | part | job |
//! |---|---|
//! | `LeaseTable` | keeps runs, queues, claimants and leases consistent; its `OwnSlots` divide this machine |
//! | `Verifier` | decides who may get a run, and which results of volunteers count |
//! | `OutputCustody` | decides which outputs stay on workers, and tracks them |
//! | `TrackRecord` | remembers reputations, run times and failures |
//! | `Resumption` | lets long runs wait for their lost workers, and adopts the jobs that have continued |
//! | `Schedule` | combines these five into the conditions of a lease |
//! | `Openings`, `Census`, `Summaries` | index claimants and leases, so that an event visits only those that it changes |
//! | `Granter` | fills free slots with queued thunks |
//! | `IdleSlots` | fills the remaining slots with moves and second copies |

mod ballots;
mod census;
mod claimant;
mod claimants;
mod confirmation;
mod copies;
mod deferrals;
mod doubts;
mod failures;
mod finish_time;
mod grant;
mod idle_slots;
mod line;
mod openings;
mod outputs;
mod own_slots;
mod pauses;
mod places;
mod preference;
mod probation;
mod queries;
mod ready_queues;
mod receive;
mod results;
mod resumption;
mod schedule;
mod simulated;
mod stages;
mod starvation;
mod stragglers;
mod summaries;
mod table;
mod task;
#[cfg(test)]
mod tests;
mod timers;
mod track_record;
mod transfer_time;
mod verification;
mod wanted;

use std::collections::BTreeSet;
use std::sync::Arc;

pub use self::claimant::ClaimantId;
use self::grant::Granter;
use self::idle_slots::IdleSlots;
pub use self::outputs::OutputCopy;
pub use self::own_slots::SessionId;
use self::resumption::Loss;
use self::schedule::Schedule;
pub use self::simulated::Room;
pub use self::stages::{Stage, StepState, WaitReason};
use self::task::Task;
pub use self::task::Wish;
use self::timers::Timer;
pub use self::verification::{Dispute, Verification};
use crate::disclosure::Audience;
use crate::graph::Outputs;
use crate::limits;
use crate::name::{ThunkName, ValueName};
use crate::peer::{PeerId, StreamId};
use crate::sched::audit::{AuditResult, Volunteers, Work};
use crate::sched::changes::Changes;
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
};
use crate::wire::standing::Testimony;

/// Input of the state machine.
#[derive(Debug)]
pub enum Input {
    /// The force machine wants this run: its [`Effect::Start`](crate::sched::force::Effect::Start).
    Ready {
        /// Identifies the run for the force machine.
        run: RunId,
        /// Name of the thunk.
        name: ThunkName,
        /// Content of the thunk.
        thunk: Arc<Thunk>,
        /// B-level of the thunk.
        level: Level,
    },
    /// Updated b-levels of these runs.
    Levels(Vec<(RunId, Level)>),
    /// The force machine no longer wants this run.
    Stop(RunId),
    /// Sets whether there are other members that could run thunks that fail on this machine.
    Others(bool),
    /// Sets the connected members that get leases first, before this machine.
    Prefer(BTreeSet<PeerId>),
    /// Sets the number of cores of this machine that may be busy.
    OwnSlots(u32),
    /// Sets the number of cores that thunks claimed from other members keep busy. Only runs of guests wait for them.
    Claimed(u32),
    /// The run of the next input, an [`Input::Ready`], belongs to a job that this node leads for another member.
    Guest(RunId),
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
    /// Wishes for the run of the next [`Input::Ready`].
    Wish(RunId, Wish),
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
    /// Members that may get the run of the next [`Input::Ready`]. Without this, all trusted ones may.
    Audience(RunId, Arc<Audience>),
    /// Like [`Input::OwnEnded`] after a success, with the streams that results of volunteers are compared with.
    OwnReduced(LeaseId, Box<Reduction>),
    /// Sets the standing of the volunteers, before the first one claims.
    Volunteers(Box<Volunteers>),
    /// Sets the number of cores of this machine that may check results, even if the builds want none.
    CheckSlots(u32),
    /// The answer to [`Verification::Dispute`]; `None` if the trial has proved nothing.
    Decided(PeerId, Work, Option<AuditResult>),
    /// The mesh has excluded this volunteer.
    Excluded(PeerId),
    /// Like [`Input::OutputsFetched`], if an audit has run the thunk here, and that end takes the place of the worker's.
    Replaced(LeaseId, Result<Box<Reduction>, Failure>),
    /// Session of the run of the next [`Input::Ready`].
    Session(RunId, SessionId),
    /// Sets the number of this machine's cores that the runs of a session may keep busy, within [`Input::OwnSlots`].
    /// A session begins and ends with none.
    SessionSlots(SessionId, u32),
    /// Another trusted member has shared the standing of its volunteers.
    Testimony(Box<Testimony>),
    /// Sets the run times of earlier builds, before the first run.
    History(Box<History>),
    /// Like [`Input::Others`], with the number of those members.
    Members(usize),
    /// The session of the next [`Input::Ready`] does not repeat the run after a failure.
    Final(RunId),
    /// The next result of this lease describes a failure, as that of a failed test does.
    ReportsFailure(LeaseId),
    /// Sets the number of cores that the owner's processes leave to the runs of guests.
    Free(u32),
    /// The next [`Input::Ready`] is a command. After a failure, its session runs it without a sandbox, which says
    /// nothing about the worker.
    Command(RunId),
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
    granter: Granter,
    idle: IdleSlots,
    /// See [`LeasePolicy::isolation`].
    isolation: Isolation,
    /// Number of other members that are connected.
    members: usize,
    /// Time at which the last worker claims again that was refused for lack of a place.
    last_return: Time,
    next: NextRun,
}

/// Inputs that describe the run of the next [`Input::Ready`].
#[derive(Default)]
struct NextRun {
    run: Option<RunId>,
    wish: Wish,
    audience: Option<Arc<Audience>>,
    session: Option<SessionId>,
    is_final: bool,
    is_command: bool,
}

impl NextRun {
    /// Returns the description of a run, and drops that of any other.
    fn of(&mut self, run: RunId) -> &mut Self {
        if self.run != Some(run) {
            *self = Self { run: Some(run), ..Self::default() };
        }
        self
    }
}

impl Leases {
    /// Returns a machine without work. Its only claimant is this machine, without slots.
    pub fn new(policy: LeasePolicy, own: Capabilities) -> Self {
        // An owner who has chosen `bare` accepts it for own thunks. The engine refuses those that demand more.
        let own = Capabilities { isolation: own.isolation.max(Isolation::Container), ..own };
        Self {
            schedule: Schedule::new(own, policy.placement.looks_ahead()),
            granter: Granter::new(policy.placement),
            idle: IdleSlots::new(policy.speculation),
            isolation: policy.isolation,
            members: 0,
            last_return: Time::ZERO,
            next: NextRun::default(),
        }
    }

    /// Returns this machine, for a change of what it can run.
    pub(super) fn own_mut(&mut self) -> Option<&mut claimant::Claimant> {
        self.idle.invalidate();
        self.schedule.table.claimant_mut(ClaimantId::Own)
    }

    /// Applies one input and appends its effects.
    pub fn handle(&mut self, now: Time, input: Input, effects: &mut Vec<Effect>) {
        self.idle.skip_checks(&self.schedule, now + Span::from_us(1));
        let Schedule { table, verifier, custody, preference, .. } = &mut self.schedule;
        if !matches!(input, Input::Received(_, FromWorker::Heartbeat(_)) | Input::Silent(..)) {
            self.idle.invalidate();
        }
        match input {
            // These free no slots.
            Input::Wish(run, wish) => return self.next.of(run).wish = wish,
            Input::Audience(run, audience) => return self.next.of(run).audience = Some(audience),
            Input::Session(run, session) => return self.next.of(run).session = Some(session),
            Input::Final(run) => return self.next.of(run).is_final = true,
            Input::Command(run) => return self.next.of(run).is_command = true,
            Input::ReportsFailure(lease) => {
                return table.lease_mut(lease).into_iter().for_each(|it| it.reports_failure = true);
            }
            Input::Guest(run) => return table.own_mut().add_guest(run),
            Input::Levels(levels) => return self.granter.reorder(table, levels),
            Input::Silent(stream, at) => return table.claimants_mut().expire_at(stream, at),
            Input::Received(stream, message @ FromWorker::Started(_)) => {
                self.on_received(now, stream, message, effects);
                self.schedule.check_invariants();
                return self.schedule.table.claimants_mut().update_deadlines();
            }

            Input::Ready { run, name, thunk, level } => {
                self.on_ready(now, Task::new(now, run, name, thunk, level), effects)
            }
            Input::Place(run, peer) => self.schedule.place(now, run, peer, effects),
            Input::Stop(run) => self.schedule.stop(now, run, effects),
            Input::Prefer(peers) => {
                preference.set(peers);
                table.claimants_mut().stale = Changes::ALL;
            }

            Input::OwnSlots(slots) => table.own_mut().set_limit(slots),
            Input::SessionSlots(session, slots) => table.own_mut().set_slots(session, slots),
            Input::Claimed(cores) => table.own_mut().set_claimed(cores),
            Input::CheckSlots(slots) => self.schedule.check_slots = slots,
            Input::EvictGuests => table.evict_guests(now, effects),
            Input::OwnEnded(lease, end) => self.on_own_ended(now, lease, end, effects),
            Input::OwnReduced(lease, reduction) => {
                let granted = table.lease(lease).filter(|it| it.claimant == ClaimantId::Own);
                if let Some(task) = granted.and_then(|granted| table.task(granted.run)) {
                    verifier.compare(task, &reduction, effects);
                }
                if let Some(granted) = table.lease_mut(lease) {
                    granted.wall_time = reduction.usage.wall_time;
                }
                self.on_own_ended(now, lease, Ok(Arc::new(reduction.outputs)), effects);
            }

            Input::Free(cores) => self.schedule.set_free(now, cores, effects),
            Input::History(history) => {
                table.claimants_mut().set_speed(None, history.speed(None));
                self.schedule.record.set_history(*history);
                self.schedule.summaries.learnt = Changes::ALL;
            }
            Input::Others(others) => self.members = others.into(),
            Input::Members(members) => self.members = members,
            Input::Relayed(peer, is_relayed) => table.claimants_mut().set_relayed(peer, is_relayed),
            Input::Opened(stream, peer, open) => {
                self.on_opened(now, stream, (peer, None), open, effects)
            }
            Input::OpenedBy(stream, grant, open) => {
                self.on_opened(now, stream, (grant.peer, Some(*grant)), open, effects)
            }
            Input::Received(stream, message) => self.on_received(now, stream, message, effects),
            Input::Closed(stream) => self.drop_claimant(
                now,
                ClaimantId::Stream(stream),
                (Loss::Closed, "its stream broke"),
                effects,
            ),

            Input::OutputsFetched(lease, fetched) => {
                self.on_outputs_fetched(now, lease, fetched, effects)
            }
            Input::Bring(names) => custody.copy(now, names, None, effects),
            Input::Copied(copy, missing) => {
                let bytes = custody.on_copied(&copy, &missing, effects);
                let line = copy.holders.first().and_then(|it| table.claimants_mut().line_mut(*it));
                if let Some(line) = line {
                    line.record_download(bytes, now - copy.since);
                }
            }
            Input::Left(peer) => {
                table.claimants_mut().forget_route(peer);
                custody.on_left(peer, effects);
            }

            Input::Replaced(lease, end) => self.on_replaced(now, lease, end, effects),
            Input::FalseResult(peer) => self.on_false_result(now, peer, effects),
            Input::Volunteers(volunteers) => verifier.set_volunteers(*volunteers),
            Input::Testimony(testimony) => verifier.adopt(&testimony),
            Input::Decided(peer, work, result) => {
                let varying = verifier.decide(now, (peer, work), result, effects);
                varying.into_iter().for_each(|run| table.make_private(run));
            }
            Input::Excluded(peer) => {
                verifier.exclude(peer);
                self.on_false_result(now, peer, effects);
            }
        }
        self.assign(now, effects);
        self.schedule.check_invariants();
    }

    /// Returns the time when [`Leases::handle_timeout`] must be called.
    pub fn next_deadline(&self) -> Option<Time> {
        let table = &self.schedule.table;
        let claimants = table
            .claimants()
            .next_deadline()
            .into_iter()
            .chain(self.schedule.timers.next_deadline());
        claimants
            .chain(self.granter.next_deadline())
            .chain(self.idle.next_deadline(&self.schedule))
            .min()
    }

    /// Performs all actions that are due.
    pub fn handle_timeout(&mut self, now: Time, effects: &mut Vec<Effect>) {
        self.idle.skip_checks(&self.schedule, now);
        let due = self.schedule.table.claimants().due(now);
        let is_silent = |claimant_id: &ClaimantId| {
            let claimant = self.schedule.table.claimant(*claimant_id);
            // A quiet machine has no other deadlines of claimants.
            claimant.is_some_and(|it| {
                self.schedule.table.claimants().is_quiet
                    || it.last_received + limits::CLAIM_TIMEOUT <= now
            })
        };
        let (silent, quiet): (Vec<ClaimantId>, Vec<ClaimantId>) =
            due.into_iter().partition(is_silent);
        for claimant_id in silent {
            self.evict(now, claimant_id, (Loss::Silent, "it stopped responding"), effects);
        }
        for claimant_id in quiet {
            let last_sent =
                self.schedule.table.claimant(claimant_id).map(|claimant| claimant.last_sent);
            if last_sent.is_some_and(|last_sent| last_sent + limits::HEARTBEAT <= now) {
                self.schedule.table.send(now, claimant_id, FromRequester::Alive, effects);
            }
        }
        while let Some(timer) = self.schedule.timers.pop_due(now) {
            self.idle.invalidate();
            match timer {
                Timer::Absence(run) => self.on_absence_due(now, run, effects),
                Timer::Confirmation(run) => self.schedule.on_confirmation_due(now, run, effects),
                Timer::Starved(lease) => self.schedule.on_starved_due(now, lease, effects),
                Timer::Probe(lease) => self.schedule.on_probe_due(now, lease, effects),
                Timer::Room => {}
            }
        }
        self.assign(now, effects);
        self.idle.handle_timeout(&mut self.schedule, now, effects);
        self.schedule.check_invariants();
    }

    fn assign(&mut self, now: Time, effects: &mut Vec<Effect>) {
        self.resume_deferred(now, effects);
        self.granter.assign(&mut self.schedule, now, effects);
        self.idle.plan_check(&self.schedule, now);
        self.schedule.refresh(now);
        self.schedule.check_openings(now);
        self.schedule.check_doubts(now);
    }

    fn on_ready(&mut self, now: Time, mut task: Task, effects: &mut Vec<Effect>) {
        let run = task.run;
        let NextRun { wish, audience, session, is_final, is_command, .. } =
            std::mem::take(self.next.of(run));
        task.class.isolation = match (task.class.isolation, self.isolation) {
            // A command is watched, which needs more than mapped paths.
            (Isolation::Bare, Isolation::Mapped) if is_command => Isolation::Container,
            (Isolation::Bare, accepted) => accepted,
            (demanded, accepted) => demanded.max(accepted),
        };
        task.is_final |= is_final;
        task.is_command = is_command;
        self.idle.count_thunk(&mut self.schedule, now);
        session.into_iter().for_each(|session| self.schedule.record.classify(&mut task, session));
        let queue_position = self.granter.next_position(&task, self.schedule.record.history());
        self.schedule.add(Task { wish, session, queue_position, ..task }, audience);
        self.schedule.adopt_orphan(now, run, effects);
        self.granter.grant_near_inputs(&mut self.schedule, now, run, effects);
    }
}
