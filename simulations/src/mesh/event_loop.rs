//! Event loop of the mesh engine.

use std::collections::HashSet;
use std::rc::Rc;
use std::sync::Arc;

use mesh_protocol::peer::PeerId;
use mesh_protocol::sched::force::RunId;
use mesh_protocol::sched::{claim, lease, member};
use mesh_protocol::thunk::Thunk;
use mesh_protocol::time::Time;
use mesh_protocol::wire::claim::{Capabilities, FromRequester, Lease};
use mesh_protocol::wire::offer::{Offer, ResourceClass};

use super::bursts::SimBurst;
use super::checks::{Check, Checks, PendingReceipt};
use super::cpu::SharedCpus;
use super::liars::LiarTracker;
use super::member::{Action, Execution, Fetched, SimMember, host_of};
use super::streams::{ClaimStream, Message, StreamEnd};
use super::tasks::{self, PLATFORM, TaskTable};
use super::{ClaimProtocol, ProtocolPolicies};
use crate::kernel::{EventQueue, Purpose, RandomStream, SimDuration, SimTime};
use crate::network::Topology;
use crate::platform::{Availability, HostId, Hosts, OutageKind};
use crate::simulation::{FinalState, Outcome, RunError, Setup, TaskRecord, Totals};
use crate::workload::{JobId, ObjectId, TaskId};

/// Unit of the memory in a member's capabilities.
const MIB: u64 = 1 << 20;

pub(super) enum MeshEvent {
    JobArrived(JobId),
    Timer(HostId, u32),
    OfferReceived(HostId, PeerId, Rc<Offer>),
    /// The next message of a stream reaches this end.
    MessageReceived(u32, StreamEnd),
    InputsFetched(HostId, u32, claim::JobKey, Fetched),
    /// The sandbox of an execution has started; the rest takes this long.
    SandboxStarted(HostId, u32, Execution, SimDuration),
    Executed(HostId, u32, Execution),
    /// A member sends a message.
    SendMessage(u32, StreamEnd, Box<Message>),
    /// A user's command has submitted a task to its node.
    TaskSubmitted(TaskId),
    /// A user's command has received the result of a task.
    ResultReceived(HostId, TaskId),
    /// A work item on a shared machine has ended.
    CpuTimeElapsed(usize),
    /// The outputs of a receipt have arrived, or the fetch has failed.
    OutputsFetched(u32, PendingReceipt),
    /// An execution of a check has ended.
    CheckDone(Box<Check>),
    HostDown(HostId),
    /// The owner of a host starts or stops using it.
    OwnerActive(HostId, bool),
    HostUp(HostId),
    BurstPoll,
}

pub(super) struct MeshSim<'a> {
    pub(super) setup: Setup<'a>,
    pub(super) policies: ProtocolPolicies,
    pub(super) hosts: Hosts,
    pub(super) topology: Topology,
    pub(super) queue: EventQueue<MeshEvent>,
    pub(super) members: Vec<Option<Box<SimMember>>>,
    /// Number of restarts of each host. Events for an earlier incarnation are ignored.
    pub(super) incarnations: Vec<u32>,
    /// Time at which others detect the last outage of each host.
    pub(super) detected_at: Vec<SimTime>,
    pub(super) is_home: Vec<bool>,
    /// Hosts of users, in the order of their numbers.
    pub(super) homes: Vec<HostId>,
    pub(super) machines: SharedCpus,
    /// Objects on the disks of the hosts, which survive outages.
    pub(super) stored: Vec<HashSet<ObjectId>>,
    pub(super) streams: Vec<ClaimStream>,
    pub(super) free_streams: Vec<u32>,
    availability: Availability<'a>,
    owner_active: Vec<bool>,
    pub(super) tasks: TaskTable<'a>,
    pub(super) thunks: Vec<Option<Arc<Thunk>>>,
    pub(super) records: Vec<TaskRecord>,
    /// Number of executions started for each task; a second copy counts as another one.
    pub(super) executions: Vec<u32>,
    job_done_at: Vec<SimTime>,
    pub(super) totals: Totals,
    pub(super) offers: u64,
    /// Whether the placement policy uses updated levels.
    follows_levels: bool,
    pub(super) liars: LiarTracker,
    pub(super) checks: Checks,
    pub(super) burst: Option<SimBurst>,
    error: Option<RunError>,
}

impl<'a> MeshSim<'a> {
    pub(super) fn new(setup: Setup<'a>, policies: ProtocolPolicies) -> Result<Self, RunError> {
        setup.check_memory()?;
        let hosts = Hosts::new(setup.platform, setup.seed);
        let tasks = setup.graph.tasks().len();
        let mut is_home = vec![false; hosts.len()];
        for job in (0..setup.graph.jobs().len() as u32).map(JobId) {
            is_home[setup.home(job).index()] = true;
        }
        let liars = LiarTracker::new(&setup, &hosts, &is_home);
        let mut sim = Self {
            topology: Topology::new(setup.platform, &hosts),
            queue: EventQueue::default(),
            members: (0..hosts.len()).map(|_| None).collect(),
            incarnations: vec![0; hosts.len()],
            detected_at: vec![SimTime::ZERO; hosts.len()],
            is_home,
            homes: Vec::new(),
            machines: SharedCpus::new(setup.platform),
            stored: vec![HashSet::new(); hosts.len()],
            streams: Vec::new(),
            free_streams: Vec::new(),
            availability: Availability::default(),
            owner_active: vec![false; hosts.len()],
            tasks: TaskTable::new(setup),
            thunks: vec![None; tasks],
            records: vec![TaskRecord::default(); tasks],
            executions: vec![0; tasks],
            job_done_at: vec![SimTime::ZERO; setup.graph.jobs().len()],
            totals: Totals::default(),
            offers: 0,
            follows_levels: policies.names.make(0).placement.follows_levels(),
            liars,
            checks: Checks::new(policies.check_permille, setup.seed),
            burst: SimBurst::of(setup.platform),
            error: None,
            hosts,
            setup,
            policies,
        };
        let all = (0..sim.hosts.len() as u32).map(HostId);
        sim.homes = all.filter(|host| sim.is_home[host.index()]).collect();
        for host in (0..sim.hosts.len() as u32).map(HostId) {
            if sim.hosts.group(setup.platform, host).burst.is_none() {
                sim.start_host(host);
            }
        }
        sim.poll_burst();
        sim.start_outages();
        if let Some(first) = setup.graph.jobs().first() {
            sim.queue.schedule(first.arrival, MeshEvent::JobArrived(JobId(0)));
        }
        Ok(sim)
    }

    pub(super) fn run(mut self) -> Result<Outcome, RunError> {
        while self.tasks.jobs_left > 0 {
            let Some((now, event)) = self.queue.pop() else {
                return Err(RunError::Stuck { policy: "protocol", left: self.tasks.tasks_left });
            };
            if now > self.setup.horizon {
                let left = self.tasks.tasks_left;
                return Err(RunError::Horizon { horizon: self.setup.horizon, left });
            }
            self.apply_after_cpu_time(event);
            if let Some(error) = self.error.take() {
                return Err(error);
            }
        }
        let state = FinalState {
            setup: &self.setup,
            hosts: &self.hosts,
            job_done_at: &self.job_done_at,
            totals: self.totals,
            events: self.queue.fired(),
        };
        Ok(state.outcome(self.records))
    }

    pub(super) fn time(&self) -> Time {
        Time::ZERO + (self.queue.now() - SimTime::ZERO).into()
    }

    /// Applies an event, after its CPU time if its host shares a machine.
    pub(super) fn apply_after_cpu_time(&mut self, event: MeshEvent) {
        match self.cost(&event) {
            Some((machine, cost)) => self.use_cpu(machine, cost, event),
            None => self.apply(event),
        }
    }

    pub(super) fn apply(&mut self, event: MeshEvent) {
        match event {
            MeshEvent::JobArrived(job) => self.on_arrival(job),
            MeshEvent::Timer(host, incarnation) => {
                if self.incarnations[host.index()] == incarnation {
                    self.drive(host, |member, now, actions| {
                        member.timer = None;
                        member.on_timer(now, actions);
                    });
                }
            }
            MeshEvent::OfferReceived(to, from, offer) => {
                let input = claim::Input::Offer(from, (*offer).clone());
                self.drive(to, |member, now, actions| member.claim(now, input, actions));
            }
            MeshEvent::MessageReceived(index, end) => self.on_message(index, end),
            MeshEvent::InputsFetched(host, incarnation, job, fetched) => {
                if self.incarnations[host.index()] == incarnation {
                    let input = claim::Input::Fetched(job, fetched);
                    self.drive(host, |member, now, actions| member.claim(now, input, actions));
                }
            }
            MeshEvent::SandboxStarted(host, incarnation, run, took) => {
                if self.incarnations[host.index()] == incarnation {
                    self.schedule_end(host, run, took);
                }
            }
            MeshEvent::SendMessage(index, to, message) => self.on_send(index, to, *message),
            MeshEvent::TaskSubmitted(task) => self.submit(task),
            MeshEvent::ResultReceived(home, task) => self.on_result(home, task),
            MeshEvent::CpuTimeElapsed(machine) => self.on_cpu_time_elapsed(machine),
            MeshEvent::Executed(host, incarnation, run) => {
                if self.incarnations[host.index()] == incarnation {
                    self.on_executed(host, run);
                }
            }
            MeshEvent::OutputsFetched(incarnation, receipt) => {
                if self.incarnations[receipt.home.index()] == incarnation {
                    self.on_outputs_fetched(receipt);
                }
            }
            MeshEvent::BurstPoll => self.poll_burst(),
            MeshEvent::CheckDone(check) => self.on_check_done(check),
            MeshEvent::HostDown(host) => self.on_host_down(host),
            MeshEvent::OwnerActive(host, owner_active) => self.on_owner_active(host, owner_active),
            MeshEvent::HostUp(host) => {
                self.start_host(host);
                self.schedule_outage(host);
            }
        }
    }

    /// Passes an input to the member of a host that is up, and performs the actions that it
    /// requests.
    pub(super) fn drive(
        &mut self,
        host: HostId,
        act: impl FnOnce(&mut SimMember, Time, &mut Vec<Action>),
    ) {
        let actions = self.handle(host, act);
        self.perform_all(host, actions);
    }

    /// Passes an input to a member and returns the actions that it requests.
    pub(super) fn handle(
        &mut self,
        host: HostId,
        act: impl FnOnce(&mut SimMember, Time, &mut Vec<Action>),
    ) -> Vec<Action> {
        let now = self.time();
        let mut actions = Vec::new();
        if let Some(member) = &mut self.members[host.index()] {
            act(member, now, &mut actions);
            member.process_pending(now, &mut actions);
        }
        actions
    }

    pub(super) fn perform_all(&mut self, host: HostId, actions: Vec<Action>) {
        for action in actions {
            self.perform(host, action);
        }
        let Some(member) = &mut self.members[host.index()] else { return };
        let Some(deadline) = member.next_deadline() else { return };
        let at = (SimTime::ZERO + (deadline - Time::ZERO).into()).max(self.queue.now());
        if member.timer.is_some_and(|(timer, _)| timer <= at) {
            return;
        }
        if let Some((_, event)) = member.timer.take() {
            self.queue.cancel(event);
        }
        let event =
            self.queue.schedule(at, MeshEvent::Timer(host, self.incarnations[host.index()]));
        member.timer = Some((at, event));
    }

    fn perform(&mut self, host: HostId, action: Action) {
        match action {
            Action::Publish(offer) => self.publish(host, offer),
            Action::Open(stream, to, open) => self.open(host, stream, host_of(to), open),
            Action::SendToRequester(stream, message) => {
                let index =
                    self.member(host).and_then(|member| member.claimed.get(&stream).copied());
                self.send(index, StreamEnd::Requester, Message::FromWorker(message));
            }
            Action::SendToWorker(stream, message) => {
                let index =
                    self.member(host).and_then(|member| member.served.get(&stream).copied());
                self.send(index, StreamEnd::Worker, Message::FromRequester(message));
            }
            Action::SendLease(stream, lease, name) => {
                let record = &mut self.records[tasks::task_of(name).index()];
                record.placed = self.queue.now();
                record.attempts += 1;
                let (sources, objects) = (Vec::new(), Vec::new());
                let lease =
                    Lease { lease, thunk: name, bytes: None, sources, objects, rerun: false };
                let index =
                    self.member(host).and_then(|member| member.served.get(&stream).copied());
                self.send(
                    index,
                    StreamEnd::Worker,
                    Message::FromRequester(FromRequester::Lease(lease)),
                );
            }
            Action::CloseClaim(stream) => {
                let index = self.member(host).and_then(|member| member.claimed.remove(&stream));
                self.close(index, StreamEnd::Worker);
            }
            Action::CloseServed(stream) => {
                let index = self.member(host).and_then(|member| member.served.remove(&stream));
                self.close(index, StreamEnd::Requester);
            }
            Action::FetchInputs(job, lease) => self.fetch(host, job, &lease),
            Action::FetchOutputs(result) => self.fetch_outputs(host, *result),
            Action::Execute(run, name) => self.execute(host, run, tasks::task_of(name)),
            Action::Stop(run) => self.stop(host, run),
            Action::TaskEnded(run, succeeded) => self.on_ended(host, TaskId(run as u32), succeeded),
            Action::Wasted(ran) => self.totals.wasted_core_s += ran.us() as f64 / 1e6,
            Action::Speculated => self.totals.speculated += 1,
        }
    }

    pub(super) fn member(&mut self, host: HostId) -> Option<&mut SimMember> {
        self.members[host.index()].as_deref_mut()
    }

    /// Starts a host with new state machines. Objects on its disk remain.
    pub(super) fn start_host(&mut self, host: HostId) {
        let group = self.hosts.group(self.setup.platform, host);
        let me = Capabilities {
            speed_permille: (self.hosts.speed(host) * 1000.0) as u32,
            ..Capabilities::new(PLATFORM, group.cores, group.memory / MIB)
        };
        let policies = (self.policies, self.is_home[host.index()]);
        let seed =
            RandomStream::new(self.setup.seed, Purpose::Policy, u64::from(host.0)).next_u64();
        let now = self.time();
        let member = SimMember::new(now, me, policies, (seed, group.cores));
        let owner_active = self.owner_active[host.index()];
        self.members[host.index()] = Some(Box::new(member));
        self.drive(host, |member, now, actions| {
            member.set_owner_active(now, owner_active, actions);
            member.lease(now, lease::Input::Others(true), actions);
        });
        if self.queue.fired() > 0 {
            // Requesters repeat their offers for a new member.
            for at in 0..self.homes.len() {
                self.drive(self.homes[at], |member, now, actions| {
                    member.handle(now, member::Input::Joined, actions);
                });
            }
        }
    }

    fn start_outages(&mut self) {
        let Setup { platform, seed, .. } = self.setup;
        self.availability = Availability::new(platform, &self.hosts, seed, &self.is_home);
        for host in (0..self.hosts.len() as u32).map(HostId) {
            self.schedule_outage(host);
            self.schedule_owner(host);
        }
    }

    fn schedule_owner(&mut self, host: HostId) {
        let events = [true, false].map(|owner_active| MeshEvent::OwnerActive(host, owner_active));
        self.availability.schedule(OutageKind::OwnerActive, host, &mut self.queue, events);
    }

    fn on_owner_active(&mut self, host: HostId, owner_active: bool) {
        self.owner_active[host.index()] = owner_active;
        self.drive(host, |member, now, actions| {
            member.set_owner_active(now, owner_active, actions)
        });
        if !owner_active {
            self.schedule_owner(host);
        }
    }

    fn schedule_outage(&mut self, host: HostId) {
        let events = [MeshEvent::HostDown(host), MeshEvent::HostUp(host)];
        self.availability.schedule(OutageKind::HostDown, host, &mut self.queue, events);
    }

    /// Takes a host down without notice, like a power failure. Its streams break when others detect
    /// the outage.
    pub(super) fn on_host_down(&mut self, host: HostId) {
        let Some(member) = self.members[host.index()].take() else { return };
        self.totals.departures += 1;
        self.incarnations[host.index()] += 1;
        for running in member.running.values() {
            if let Some(event) = running.event {
                self.queue.cancel(event);
            }
            let ran = (self.queue.now() - running.since).seconds();
            self.totals.busy_core_s += ran;
            self.totals.wasted_core_s += ran;
            self.totals.aborted += 1;
        }
        let detected_at = self.queue.now() + self.setup.platform.detection_delay;
        self.detected_at[host.index()] = detected_at;
        for index in member.claimed.into_values() {
            self.streams[index as usize].break_off();
            self.queue
                .schedule(detected_at, MeshEvent::MessageReceived(index, StreamEnd::Requester));
        }
    }

    fn on_arrival(&mut self, job: JobId) {
        let next = JobId(job.0 + 1);
        if let Some(following) = self.setup.graph.jobs().get(next.index()) {
            self.queue.schedule(following.arrival, MeshEvent::JobArrived(next));
        }
        for task in self.tasks.reveal_job(job) {
            self.ready(task);
        }
    }

    fn ready(&mut self, task: TaskId) {
        self.records[task.index()].ready = self.queue.now();
        match self.tasks.thunk(task) {
            Ok(thunk) => self.thunks[task.index()] = Some(thunk),
            Err(reason) => {
                self.error = Some(RunError::Thunk { task, reason });
                return;
            }
        }
        self.apply_after_cpu_time(MeshEvent::TaskSubmitted(task));
    }

    fn submit(&mut self, task: TaskId) {
        let home = self.setup.home(self.setup.graph.task(task).job);
        let Some(thunk) = self.thunks[task.index()].clone() else { return };
        let (run, name) = (RunId(u64::from(task.0)), tasks::thunk_name(task));
        let class = ResourceClass::of(&thunk.spec().limits);
        let input = lease::Input::Ready { run, name, thunk, level: self.tasks.level(task) };
        if self.policies.claims == ClaimProtocol::Central {
            let expect = member::Input::Expect(Some(class));
            self.drive(home, |member, now, actions| member.handle(now, expect, actions));
        }
        self.drive(home, |member, now, actions| {
            member.handle(now, member::Input::Expect(None), actions);
            member.lease(now, input, actions);
        });
    }

    fn on_ended(&mut self, home: HostId, task: TaskId, succeeded: bool) {
        if self.tasks.is_done(task) {
            return;
        }
        if !succeeded {
            // The force state machine would retry as well: executions fail here only through
            // outages and liars.
            self.totals.repeated += 1;
            return self.submit(task);
        }
        self.apply_after_cpu_time(MeshEvent::ResultReceived(home, task));
    }

    fn on_result(&mut self, home: HostId, task: TaskId) {
        self.records[task.index()].received = self.queue.now();
        self.totals.false_results += u64::from(self.liars.complete(self.setup.graph, task));
        if self.follows_levels {
            self.update_estimates(home, task);
        }
        self.thunks[task.index()] = None;
        let outputs: Vec<ObjectId> = self.setup.graph.outputs(task).collect();
        self.stored[home.index()].extend(outputs);
        let (ready, is_last) = self.tasks.complete(task);
        if is_last {
            let job = self.setup.graph.task(task).job;
            self.job_done_at[job.index()] = self.queue.now();
        }
        for task in ready {
            self.ready(task);
        }
    }

    /// Records the duration of an accepted execution.
    fn update_estimates(&mut self, home: HostId, task: TaskId) {
        let TaskRecord { started, finished, .. } = self.records[task.index()];
        let levels = self.tasks.record_duration(task, (finished - started).into());
        self.drive(home, |member, now, actions| {
            member.lease(now, lease::Input::Levels(levels), actions);
        });
    }
}
