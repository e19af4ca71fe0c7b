//! Member of the simulated mesh: the state machines of one host, and the actions that they request.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use mesh_protocol::name::ThunkName;
use mesh_protocol::peer::{PeerId, StreamId};
use mesh_protocol::sched::claim::{self, JobKey};
use mesh_protocol::sched::force::{Failure, FailureClass};
use mesh_protocol::sched::lease::{self, PendingResult, Verification};
use mesh_protocol::sched::member::{self, CoreLimits, Member, Simulation};
use mesh_protocol::sched::offer::{self, Offerer};
use mesh_protocol::thunk::Thunk;
use mesh_protocol::time::{Span, Time};
use mesh_protocol::wire::claim::{Capabilities, FromRequester, FromWorker, Lease, LeaseId, Open};
use mesh_protocol::wire::offer::Offer;

use super::{Settings, tasks};
use crate::kernel::{EventId, Purpose, RandomStream, SimTime};
use crate::platform::HostId;
use crate::workload::TaskId;

/// Action that a member requests from the simulation.
#[derive(Debug)]
pub(super) enum Action {
    /// An offer; the flag is true if it is for volunteers.
    Publish(Offer, bool),
    Open(StreamId, PeerId, Open),
    SendToRequester(StreamId, FromWorker),
    SendToWorker(StreamId, FromRequester),
    SendLease(StreamId, LeaseId, ThunkName),
    CloseClaim(StreamId),
    CloseServed(StreamId),
    FetchInputs(JobKey, Lease),
    FetchOutputs(Box<PendingResult>),
    Execute(Execution, ThunkName),
    Stop(Execution),
    /// A worker has reported the start of a lease.
    Started(ThunkName),
    /// A run of the requester has ended.
    TaskEnded(u64, Result<(), FailureClass>),
    Wasted(Span),
    Speculated,
    Requeued(ThunkName),
    Verify(Verification),
}

/// Identifies an execution on a host.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Execution {
    Own(LeaseId),
    Leased(JobKey),
    /// A command that its session runs without the node.
    Command(TaskId),
}

impl Execution {
    /// Returns true if the host is that of the task's user.
    pub(super) fn is_local(self) -> bool {
        !matches!(self, Self::Leased(_))
    }
}

/// Lease that waits for inputs.
pub(super) struct Fetch {
    pub(super) task: TaskId,
    pub(super) thunk: Fetched,
    pub(super) missing: usize,
}

/// Task that a host executes.
pub(super) struct RunningTask {
    pub(super) name: ThunkName,
    pub(super) since: SimTime,
    /// End of the execution, once the sandbox has started.
    pub(super) event: Option<EventId>,
    /// Whether the host returns a false result instead of executing the task.
    pub(super) is_lie: bool,
}

/// Member of the mesh.
pub(super) struct SimMember {
    slots: u32,
    is_owner_active: bool,
    /// Commands of the host's users that wait for a core, because tasks never share one.
    commands_waiting: VecDeque<TaskId>,
    commands_running: u32,
    machine: Member,
    /// Publishes the offers for volunteers, if this member is a requester in a mesh that has any.
    public_offerer: Option<Box<Offerer>>,
    /// Time of the last input.
    pub(super) driven_at: SimTime,
    pub(super) fetches: BTreeMap<JobKey, Fetch>,
    pub(super) timer: Option<(SimTime, EventId)>,
    pub(super) running: BTreeMap<Execution, RunningTask>,
    /// Memory that those need together.
    pub(super) running_memory: u128,
    /// Positions in `MeshSim::streams` of the streams at whose end the member is the worker, and of those at whose
    /// end it is the requester.
    pub(super) streams: [BTreeMap<StreamId, u32>; 2],
    pub(super) next_served: u64,
}

/// Returns the peer id of a host.
pub(super) fn peer(host: HostId) -> PeerId {
    let mut bytes = [0; 32];
    bytes[..4].copy_from_slice(&host.0.to_le_bytes());
    PeerId(bytes)
}

/// Returns the host of a peer id.
pub(super) fn host_of(peer: PeerId) -> HostId {
    let [a, b, c, d, ..] = peer.0;
    HostId(u32::from_le_bytes([a, b, c, d]))
}

impl SimMember {
    pub(super) fn new(
        now: Time,
        me: Capabilities,
        (Settings { names, claims, .. }, is_home): (&Settings, bool),
        (seed, slots): (u64, u32),
        (simulation, has_volunteers): (Simulation, bool),
    ) -> Self {
        let (delays, claim_spread) = claims.timing();
        let settings = member::Settings { me, seed, delays, claim_spread };
        let machine = match is_home {
            true => {
                let seed = RandomStream::new(seed, Purpose::Policy, 0).next_u64();
                Member::new(&settings, names.make(seed), now.us()).with_exclusive_cores()
            }
            false => Member::worker(&settings),
        };
        Self {
            slots,
            is_owner_active: false,
            commands_waiting: VecDeque::new(),
            commands_running: 0,
            machine: machine.simulated(simulation),
            public_offerer: (is_home && has_volunteers)
                .then(|| Box::new(Offerer::new(now.us()).with_delays(delays))),
            driven_at: SimTime::ZERO,
            fetches: BTreeMap::new(),
            timer: None,
            running: BTreeMap::new(),
            running_memory: 0,
            streams: Default::default(),
            next_served: 0,
        }
    }

    /// Offers all slots to other members, or none while the owner uses the host.
    pub(super) fn set_owner_active(
        &mut self,
        now: Time,
        owner_active: bool,
        actions: &mut Vec<Action>,
    ) {
        self.is_owner_active = owner_active;
        self.share_cores(now, actions);
    }

    /// Executes a command on the next free core.
    pub(super) fn add_command(&mut self, now: Time, task: TaskId, actions: &mut Vec<Action>) {
        self.commands_waiting.push_back(task);
        self.share_cores(now, actions);
    }

    pub(super) fn end_command(&mut self, now: Time, actions: &mut Vec<Action>) {
        self.commands_running -= 1;
        self.share_cores(now, actions);
    }

    /// Gives the node the cores that no command wants.
    fn share_cores(&mut self, now: Time, actions: &mut Vec<Action>) {
        let commands = self.commands_running + self.commands_waiting.len() as u32;
        let slots = self.slots.saturating_sub(commands);
        let guest = if self.is_owner_active { 0 } else { slots };
        let core_limits = CoreLimits { guest, ..CoreLimits::of(slots) };
        self.handle(now, member::Input::Share(core_limits), actions);
    }

    pub(super) fn leases(&self) -> Option<&lease::Leases> {
        self.machine.leases()
    }

    pub(super) fn next_deadline(&self) -> Option<Time> {
        let public = self.public_offerer.as_ref().and_then(|offerer| offerer.next_deadline());
        self.machine.next_deadline().into_iter().chain(public).min()
    }

    pub(super) fn offer_to_volunteers(
        &mut self,
        now: Time,
        input: offer::Input,
        actions: &mut Vec<Action>,
    ) {
        let Some(offerer) = &mut self.public_offerer else { return };
        let mut effects = Vec::new();
        offerer.handle(now, input, &mut effects);
        actions.extend(
            effects.into_iter().map(|offer::Effect::Publish(offer)| Action::Publish(offer, true)),
        );
    }

    pub(super) fn handle(&mut self, now: Time, input: member::Input, actions: &mut Vec<Action>) {
        let mut effects = Vec::new();
        self.machine.handle(now, input, &mut effects);
        collect_actions(effects, actions);
    }

    pub(super) fn lease(&mut self, now: Time, input: lease::Input, actions: &mut Vec<Action>) {
        if let lease::Input::Received(stream, FromWorker::Started(lease)) = input {
            let name = self.leases().and_then(|leases| leases.leased_thunk(stream, lease));
            actions.extend(name.map(Action::Started));
        }
        self.handle(now, member::Input::Lease(input), actions);
    }

    pub(super) fn claim(&mut self, now: Time, input: claim::Input, actions: &mut Vec<Action>) {
        self.handle(now, member::Input::Claim(input), actions);
    }

    pub(super) fn receive_offers(
        &mut self,
        now: Time,
        from: PeerId,
        offers: &[Offer],
        actions: &mut Vec<Action>,
    ) {
        offers
            .iter()
            .for_each(|offer| self.claim(now, claim::Input::Offer(from, offer.clone()), actions));
    }

    pub(super) fn on_timer(&mut self, now: Time, actions: &mut Vec<Action>) {
        let mut effects = Vec::new();
        self.machine.handle_timeout(now, &mut effects);
        collect_actions(effects, actions);
    }

    pub(super) fn process_pending(&mut self, now: Time, actions: &mut Vec<Action>) {
        let mut effects = Vec::new();
        self.machine.process_pending(now, &mut effects);
        collect_actions(effects, actions);
        while let Some(&task) = self.commands_waiting.front() {
            let (own, others) = self.machine.busy();
            if own + others + self.commands_running >= self.slots {
                break;
            }
            self.commands_waiting.pop_front();
            self.commands_running += 1;
            actions.push(Action::Execute(Execution::Command(task), tasks::thunk_name(task)));
        }
        if let Some(leases) = self.leases().filter(|_| self.public_offerer.is_some()) {
            // This input also publishes an offer that is due.
            let input = offer::Input::UnleasedThunks(leases.public_thunks(), BTreeSet::new());
            let workers = leases.workers();
            self.public_offerer.iter_mut().for_each(|offerer| offerer.set_workers(workers));
            self.offer_to_volunteers(now, input, actions);
        }
    }
}

fn collect_actions(effects: Vec<member::Effect>, actions: &mut Vec<Action>) {
    actions.extend(effects.into_iter().filter_map(|effect| match effect {
        member::Effect::Lease(effect) => action_of_lease(effect),
        member::Effect::Claim(effect) => action_of_claim(effect),
        member::Effect::Publish(offer) => Some(Action::Publish(offer, false)),
    }));
}

fn action_of_lease(effect: lease::Effect) -> Option<Action> {
    Some(match effect {
        lease::Effect::Lease { stream, lease, name, .. } => Action::SendLease(stream, lease, name),
        lease::Effect::Send(stream, message) => Action::SendToWorker(stream, message),
        lease::Effect::Close(stream) => Action::CloseServed(stream),
        lease::Effect::FetchOutputs(result) => Action::FetchOutputs(result),
        lease::Effect::Run { lease, name, .. } => Action::Execute(Execution::Own(lease), name),
        lease::Effect::StopOwn(lease) => Action::Stop(Execution::Own(lease)),
        lease::Effect::Ended(run, end) => {
            Action::TaskEnded(run.0, end.map(drop).map_err(|it| it.class))
        }
        lease::Effect::Event(lease::LeaseEvent::Wasted(_, ran)) => Action::Wasted(ran),
        lease::Effect::Event(lease::LeaseEvent::Speculated(..)) => Action::Speculated,
        lease::Effect::Event(lease::LeaseEvent::Requeued(name, ..)) => Action::Requeued(name),
        lease::Effect::Verify(verification) => Action::Verify(verification),
        lease::Effect::Record(..) | lease::Effect::Event(_) => return None,
        // Simulated jobs fetch all their outputs.
        lease::Effect::Kept(..)
        | lease::Effect::Copy(_)
        | lease::Effect::Arrived(_)
        | lease::Effect::Lost(_) => return None,
    })
}

fn action_of_claim(effect: claim::Effect) -> Option<Action> {
    Some(match effect {
        claim::Effect::Open(stream, peer, open) => Action::Open(stream, peer, open),
        claim::Effect::Send(stream, message) => Action::SendToRequester(stream, message),
        claim::Effect::Close(stream) => Action::CloseClaim(stream),
        claim::Effect::Fetch(job, lease) => Action::FetchInputs(job, lease),
        claim::Effect::Run { job, name, .. } => Action::Execute(Execution::Leased(job), name),
        claim::Effect::Stop(job) => Action::Stop(Execution::Leased(job)),
        // Preparation costs no virtual time.
        claim::Effect::Prepare(..) | claim::Effect::Drained => return None,
    })
}

/// Thunk that a worker fetched, or the reason why it could not.
pub(super) type Fetched = Result<Arc<Thunk>, Failure>;
