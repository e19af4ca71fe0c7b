//! Leases: decide which machine runs a ready thunk, and handle machines that fail.
//!
//! Goals: every run that the force machine starts ends with exactly one result, whatever happens to
//! workers; late, duplicate and foreign receipts change nothing; a worker gets no more than its
//! window, and one that fails, vanishes or is slow does not delay the build; the cost of a lease
//! does not grow with the number of ready thunks. Non-goals: keeping leases across a broken stream
//! (the worker drops them, too, and the memo has its finished results), and checking that a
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

mod claimant;
mod claimants;
mod grant;
mod idle_slots;
mod line;
mod outputs;
mod own_slots;
mod places;
mod preference;
mod ready_queues;
mod receive;
mod revoke;
mod run_statistics;
mod sessions;
mod simulated;
mod stages;
#[cfg(test)]
mod tests;
mod transfer_time;
mod verification;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use self::claimant::Claimant;
pub use self::claimant::ClaimantId;
use self::claimants::Claimants;
pub use self::outputs::OutputCopy;
use self::own_slots::OwnSlots;
use self::places::Places;
use self::preference::Preference;
use self::ready_queues::{QueuePosition, ReadyQueues, SharedInputs};
use self::run_statistics::ThunkBatch;
pub use self::sessions::SessionId;
use self::sessions::Sessions;
pub use self::simulated::Room;
pub use self::stages::{Stage, StepState, WaitReason};
use self::transfer_time::InputPlaces;
pub use self::transfer_time::Wish;
use self::verification::Case;
pub use self::verification::{Dispute, Verification};
use crate::disclosure::Audience;
use crate::graph::Outputs;
use crate::limits;
use crate::name::{ThunkName, ValueName};
use crate::peer::{PeerId, StreamId};
use crate::sched::audit::{AuditResult, Volunteers, Work};
use crate::sched::estimate::{Kind, RunTimeTable};
use crate::sched::force::{Failure, FailureClass, RunId};
use crate::sched::level::Level;
use crate::sched::member::Simulation;
use crate::sched::placement::{CriticalPath, Placement};
use crate::sched::reputation::{Reputations, Trust};
use crate::sched::speculation::{Speculation, Stragglers};
use crate::thunk::{Isolation, OutputObject, Reduction, Thunk};
use crate::time::{Span, Time};
use crate::wire::admission::{Cohort, Grant};
use crate::wire::claim::{
    Capabilities, FromRequester, FromWorker, KeptOutputs, LeaseFailure, LeaseId, Open, Receipt,
    SignedReduction, Timeline, Window,
};
use crate::wire::offer::ResourceClass;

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
    /// [places all runs](Simulation::is_directed). `None` is this machine.
    Place(RunId, Option<PeerId>),
    /// The worker of a [quiet](Simulation::is_quiet) stream is gone, and will have been silent for too long at this time.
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

/// A thunk that the force machine wants to run.
struct Task {
    name: ThunkName,
    thunk: Arc<Thunk>,
    level: Level,
    queue_position: QueuePosition,
    class: ResourceClass,
    heavy: Vec<ValueName>,
    /// Trees for offers, which are made after each event. A link may have thousands of other inputs.
    trees: Vec<ValueName>,
    input_bytes: u64,
    inputs: InputPlaces,
    wish: Wish,
    ready_at: Time,
    leases: Vec<LeaseId>,
    failures: u32,
    losses: u32,
    case: Case,
    session: Option<SessionId>,
}

/// An active lease.
struct ActiveLease {
    run: RunId,
    /// Kind of its thunk.
    kind: Kind,
    /// True if the thunk has had another lease at the same time.
    had_copy: bool,
    claimant: ClaimantId,
    cores: u32,
    /// Ticket of the claimant, if it is a volunteer.
    cohort: Option<Cohort>,
    at: Time,
    started: Option<Time>,
    /// Last time that the worker listed the lease.
    listed: Time,
    /// Worker and reduction, while the result is pending.
    pending: Option<(PeerId, SignedReduction)>,
    /// Time at which the receipt would have arrived without a round trip and without outputs.
    ended: Option<Time>,
    /// Outputs that the worker keeps.
    kept: KeptOutputs,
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
    policy: LeasePolicy,
    tasks: BTreeMap<RunId, Task>,
    shared_inputs: SharedInputs,
    ready_queues: ReadyQueues,
    granted: BTreeMap<LeaseId, ActiveLease>,
    claimants: Claimants,
    reputations: Reputations,
    run_times: RunTimeTable,
    /// Peers where a thunk failed. It runs elsewhere, if possible.
    avoid: BTreeMap<ThunkName, BTreeSet<Option<PeerId>>>,
    has_others: bool,
    simulation: Simulation,
    own: OwnSlots,
    sessions: Sessions,
    next_session: Option<(RunId, SessionId)>,
    preference: Preference,
    /// Time until which ready thunks wait for a preferred member.
    preference_deadline: Option<Time>,
    batch: ThunkBatch,
    next_lease: u64,
    next_order: u64,
    /// Late leases by class for which no claimant had a slot at the last check.
    overdue: BTreeMap<ResourceClass, u32>,
    /// Number of leases that waited for transfers at the last check, and had no slot of this machine.
    in_transfer: u32,
    /// Time of the next check for uses of idle slots.
    next_check: Option<Time>,
    /// Time when the next claimant may be probed after its backoff, or its queue opens, if there is a thunk for it.
    next_grant: Option<Time>,
    /// Time until which a check for uses of idle slots would find nothing new.
    steady_until: Time,
    places: Places,
    /// Connected members that accept terms.
    keepers: Arc<BTreeSet<PeerId>>,
    /// Connected members that are reached through a relay.
    relayed: BTreeSet<PeerId>,
    /// Moving averages of the size of outputs.
    output_bytes: BTreeMap<Kind, u64>,
    next_wish: Option<(RunId, Wish)>,
    next_audience: Option<(RunId, Arc<Audience>)>,
    volunteers: Volunteers,
    /// Runs that a volunteer has left to others, with the time of that.
    doubted: BTreeMap<RunId, Time>,
    check_slots: u32,
    counts: LeaseCounters,
}

impl Leases {
    /// Returns a machine without work. Its only claimant is this machine, without slots.
    pub fn new(policy: LeasePolicy, own: Capabilities) -> Self {
        // An owner who has chosen `bare` accepts it for own thunks. The engine refuses those that demand more.
        let own = Capabilities { isolation: own.isolation.max(Isolation::Container), ..own };
        let own = Claimant::new(Time::ZERO, None, own, Window::default());
        Self {
            policy,
            tasks: BTreeMap::new(),
            shared_inputs: SharedInputs::default(),
            ready_queues: ReadyQueues::default(),
            granted: BTreeMap::new(),
            claimants: Claimants::new(own),
            reputations: Reputations::default(),
            run_times: RunTimeTable::default(),
            avoid: BTreeMap::new(),
            has_others: false,
            simulation: Simulation::default(),
            own: OwnSlots::default(),
            sessions: Sessions::default(),
            next_session: None,
            preference: Preference::default(),
            preference_deadline: None,
            batch: ThunkBatch::default(),
            next_lease: 0,
            next_order: 0,
            overdue: BTreeMap::new(),
            in_transfer: 0,
            next_check: None,
            next_grant: None,
            steady_until: Time::ZERO,
            places: Places::default(),
            keepers: Arc::default(),
            relayed: BTreeSet::new(),
            output_bytes: BTreeMap::new(),
            next_wish: None,
            next_audience: None,
            volunteers: Volunteers::default(),
            doubted: BTreeMap::new(),
            check_slots: 0,
            counts: LeaseCounters::default(),
        }
    }

    /// Returns the content of an offer: numbers of thunks by class that nobody has leased, or that
    /// are late; and the trees of the next ones.
    pub fn unleased_thunks(&self) -> (BTreeMap<ResourceClass, u32>, BTreeSet<ValueName>) {
        let mut counts = self.ready_queues.counts();
        if counts.is_empty() {
            counts.clone_from(&self.overdue);
        }
        let heads = self.ready_queues.heads().filter_map(|run| self.tasks.get(&run));
        let trees = heads.flat_map(|task| task.trees.iter().copied());
        (counts, trees.take(limits::OFFER_TREES).collect())
    }

    /// Returns the number of leases that further slots of this machine would take over.
    pub(crate) fn in_transfer(&self) -> u32 {
        self.in_transfer
    }

    /// Returns the thunk of a lease that a worker has.
    pub fn leased_thunk(&self, stream: StreamId, lease: LeaseId) -> Option<ThunkName> {
        let granted = self.granted.get(&lease)?;
        let is_theirs = granted.claimant == ClaimantId::Stream(stream) && granted.pending.is_none();
        is_theirs.then(|| self.tasks.get(&granted.run).map(|task| task.name))?
    }

    /// Returns the trusted claimants that have a value, as far as known: sources for a lease.
    pub fn peers_with_value(&self, name: &ValueName) -> impl Iterator<Item = PeerId> {
        let with_value = self.claimants.values().filter(|claimant| claimant.holds.contains(name));
        with_value.filter(|claimant| claimant.cohort.is_none()).filter_map(|claimant| claimant.peer)
    }

    /// Returns the number of this machine's cores that its own leases keep busy.
    pub fn own_cores(&self) -> u32 {
        self.claimants.get(&ClaimantId::Own).map_or(0, |own| own.cores)
    }

    /// Returns the numbers of active leases and of unfinished thunks.
    pub fn load(&self) -> (usize, usize) {
        (self.granted.len(), self.tasks.len())
    }

    /// Returns each connected worker, with its number of leases, their cores, and the slots in its
    /// window.
    pub fn claimants(&self) -> impl Iterator<Item = (PeerId, usize, u32, u32)> {
        self.claimants.values().filter_map(|claimant| {
            let Claimant { peer, leases, cores, window, .. } = claimant;
            peer.map(|peer| (peer, leases.len(), *cores, window.slots))
        })
    }

    /// Returns the counters.
    pub fn counts(&self) -> LeaseCounters {
        self.counts
    }

    /// Returns the reputation of all peers.
    pub fn scores(&self) -> &Reputations {
        &self.reputations
    }

    /// Applies one input and appends its effects.
    pub fn handle(&mut self, now: Time, input: Input, effects: &mut Vec<Effect>) {
        self.skip_checks(now + Span::from_us(1));
        if !matches!(input, Input::Received(_, FromWorker::Heartbeat(_)) | Input::Silent(..)) {
            self.steady_until = Time::ZERO;
        }
        match input {
            Input::Wish(run, wish) => return self.next_wish = Some((run, wish)),
            Input::Ready { run, name, thunk, level } => {
                self.count_thunk(now);
                self.on_ready(now, run, name, thunk, level);
                self.grant_near_inputs(now, run, effects);
            }
            Input::Place(run, peer) => self.on_place(now, run, peer, effects),
            Input::Silent(stream, at) => return self.claimants.expire_at(stream, at),
            Input::Bring(names) => self.copy(now, names, None, effects),
            Input::Copied(copy, missing) => self.on_copied(now, copy, &missing, effects),
            Input::Left(peer) => self.on_left(peer, effects),
            Input::Relayed(peer, is_relayed) => self.on_relayed(peer, is_relayed),
            // Another order frees no slots.
            Input::Levels(levels) => return self.on_levels(levels),
            Input::Stop(run) => self.on_stop(now, run, effects),
            Input::OwnSlots(slots) => self.own.limit = slots,
            Input::Session(run, session) => return self.next_session = Some((run, session)),
            Input::SessionSlots(session, slots) => self.sessions.set_slots(session, slots),
            Input::Claimed(cores) => self.own.claimed = cores,
            Input::Guest(run) => {
                self.own.guests.insert(run);
                return;
            }
            Input::EvictGuests => self.evict_guests(now, effects),
            Input::Others(others) => self.has_others = others,
            Input::Prefer(peers) => self.preference.set(peers),
            Input::OwnEnded(lease, end) => self.on_own_ended(now, lease, end, effects),
            Input::Opened(stream, peer, open) => {
                self.on_opened(now, stream, (peer, None), open, effects)
            }
            Input::OpenedBy(stream, grant, open) => {
                self.on_opened(now, stream, (grant.peer, Some(*grant)), open, effects);
            }
            Input::Audience(run, audience) => return self.next_audience = Some((run, audience)),
            Input::OwnReduced(lease, reduction) => {
                if let Some(granted) =
                    self.granted.get(&lease).filter(|it| it.claimant == ClaimantId::Own)
                {
                    self.compare_ballots(granted.run, &reduction, effects);
                }
                self.on_own_ended(now, lease, Ok(Arc::new(reduction.outputs)), effects);
            }
            Input::Volunteers(volunteers) => self.volunteers = *volunteers,
            Input::CheckSlots(slots) => self.check_slots = slots,
            Input::Decided(peer, work, result) => {
                self.on_decided(now, (peer, work), result, effects)
            }
            Input::Excluded(peer) => {
                self.volunteers.exclude(peer);
                self.on_false_result(now, peer, effects);
            }
            Input::Received(stream, message) => {
                // This most frequent message frees no slots.
                let is_start = matches!(message, FromWorker::Started(_));
                self.on_received(now, stream, message, effects);
                if is_start {
                    self.check_invariants();
                    return self.claimants.update_deadlines();
                }
            }
            Input::OutputsFetched(lease, fetched) => {
                self.on_outputs_fetched(now, lease, fetched, effects)
            }
            Input::Replaced(lease, end) => self.on_replaced(now, lease, end, effects),
            Input::FalseResult(peer) => self.on_false_result(now, peer, effects),
            Input::Closed(stream) => {
                self.drop_claimant(now, ClaimantId::Stream(stream), "its stream broke", effects);
            }
        }
        self.assign(now, effects);
        self.check_invariants();
    }

    /// Returns the time when [`Leases::handle_timeout`] must be called.
    pub fn next_deadline(&self) -> Option<Time> {
        let claimants = self.claimants.next_deadline().into_iter();
        let waits = self.next_grant.into_iter().chain(self.preference_deadline);
        claimants.chain(waits).chain(self.check_deadline()).min()
    }

    /// Performs all actions that are due.
    pub fn handle_timeout(&mut self, now: Time, effects: &mut Vec<Effect>) {
        self.skip_checks(now);
        let due = self.claimants.due(now);
        let is_silent = |claimant_id: &ClaimantId| {
            let claimant = self.claimants.get(claimant_id);
            // A quiet machine has no other deadlines of claimants.
            claimant.is_some_and(|it| {
                self.simulation.is_quiet || it.last_received + limits::CLAIM_TIMEOUT <= now
            })
        };
        let (silent, quiet): (Vec<ClaimantId>, Vec<ClaimantId>) =
            due.into_iter().partition(is_silent);
        for claimant_id in silent {
            self.evict(now, claimant_id, "it stopped responding", effects);
        }
        for claimant_id in quiet {
            let last_sent = self.claimants.get(&claimant_id).map(|claimant| claimant.last_sent);
            if last_sent.is_some_and(|last_sent| last_sent + limits::HEARTBEAT <= now) {
                self.send(now, claimant_id, FromRequester::Alive, effects);
            }
        }
        self.assign(now, effects);
        if self.next_check.is_some_and(|check| check <= now) {
            self.next_check = (!self.granted.is_empty()).then_some(now + grant::CHECK_INTERVAL);
            if self.has_spare_slots() && self.steady_until <= now {
                self.fill_idle_slots(now, effects);
            }
        }
        self.check_invariants();
    }

    fn on_ready(
        &mut self,
        now: Time,
        run: RunId,
        name: ThunkName,
        thunk: Arc<Thunk>,
        level: Level,
    ) {
        let order = self.next_order;
        self.next_order += 1;
        let mut class = ResourceClass::of(&thunk.spec().limits);
        class.isolation = class.isolation.max(self.policy.isolation);
        let input_bytes = ready_queues::input_bytes(&thunk);
        let queue_position = (self.policy.placement.key(level, order, input_bytes), order, run);
        let heavy = ready_queues::heavy_inputs(&thunk);
        self.shared_inputs.add_uses(&heavy);
        let (leases, failures, losses) = (Vec::new(), 0, 0);
        let inputs = self.input_places(&thunk);
        let wish = self.next_wish.take().filter(|(of, _)| *of == run).map(|(_, wish)| wish);
        let audience = self.next_audience.take().filter(|(of, _)| *of == run).map(|(_, it)| it);
        let case = Case::new(audience, &thunk, &self.volunteers);
        let task = Task {
            case,
            session: self.next_session.take().filter(|(of, _)| *of == run).map(|(_, it)| it),
            trees: ready_queues::trees(&thunk).take(limits::OFFER_TREES).collect(),
            name,
            thunk,
            level,
            queue_position,
            class,
            heavy,
            input_bytes,
            inputs,
            wish: wish.unwrap_or_default(),
            ready_at: now,
            leases,
            failures,
            losses,
        };
        self.tasks.insert(run, task);
        self.enqueue(run);
    }

    fn on_levels(&mut self, levels: Vec<(RunId, Level)>) {
        if !self.policy.placement.follows_levels() {
            return;
        }
        for (run, level) in levels {
            let Some(task) = self.tasks.get_mut(&run) else { continue };
            let (_, order, _) = task.queue_position;
            let queue_position =
                (self.policy.placement.key(level, order, task.input_bytes), order, run);
            if task.leases.is_empty() {
                self.ready_queues.remove(task.class, task.queue_position, task.session);
                self.ready_queues.insert(
                    task.class,
                    queue_position,
                    task.session,
                    task.case.is_public(),
                );
            }
            (task.level, task.queue_position) = (level, queue_position);
        }
    }

    fn on_stop(&mut self, now: Time, run: RunId, effects: &mut Vec<Effect>) {
        self.cancel_copies(now, run, effects);
        self.own.guests.remove(&run);
        if let Some(task) = self.tasks.remove(&run) {
            self.close_case(run, &task.case, false);
            self.shared_inputs.remove_uses(&task.heavy);
            self.ready_queues.remove(task.class, task.queue_position, task.session);
            self.batch.empty = now;
        }
    }

    fn on_own_ended(
        &mut self,
        now: Time,
        lease: LeaseId,
        end: Result<Outputs, Failure>,
        effects: &mut Vec<Effect>,
    ) {
        let Some(granted) = self.remove_lease(ClaimantId::Own, lease) else {
            return self.count_unexpected_receipt(lease, effects);
        };
        let Some(task) = self.tasks.get(&granted.run) else { return };
        match end {
            Ok(outputs) => {
                let kind = granted.kind;
                self.run_times.record(kind, now - granted.at);
                let usual = self.run_times.get(kind);
                self.reputations.record_success(now, None, now - granted.at, usual.mean);
                self.blame(now, task.name, None);
                self.record_own_outputs(now, kind, outputs.values());
                self.count_overtaken(now, &granted);
                self.finish(now, granted.run, Ok(outputs), effects);
            }
            Err(Failure { class, reason }) => {
                let reason = reason.to_string();
                self.on_failed(now, None, granted, LeaseFailure { class, reason }, effects);
            }
        }
    }
}
