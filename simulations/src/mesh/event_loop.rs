//! Event loop of the mesh engine.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;

use mesh_protocol::limits;
use mesh_protocol::name::ValueName;
use mesh_protocol::peer::{PeerId, StreamId};
use mesh_protocol::sched::force::RunId;
use mesh_protocol::sched::member::Simulation;
use mesh_protocol::sched::{claim, lease, member};
use mesh_protocol::thunk::Thunk;
use mesh_protocol::time::{Span, Time};
use mesh_protocol::wire::claim::{FromRequester, Lease, keeper_mark};
use mesh_protocol::wire::offer::{Offer, ResourceClass};

use super::bursts::SimBurst;
use super::checks::{Check, Checks, PendingReceipt};
use super::cpu::SharedCpus;
use super::directors::Directors;
use super::downloads::{DownloadId, Downloads};
use super::liars::LiarTracker;
use super::links::Links;
use super::member::{Action, Execution, Fetched, SimMember, host_of};
use super::node_limits::{self, Limit};
use super::offers::Offers;
use super::roles::{Hearing, Membership};
use super::store::Store;
use super::streams::{ClaimStream, Message, StreamEnd};
use super::tasks::{self, TaskTable};
use super::{ClaimProtocol, Options, ProtocolPolicies};
use crate::kernel::{EventQueue, SimDuration, SimTime};
use crate::network::Topology;
use crate::platform::{Availability, HostId, Hosts};
use crate::simulation::memory::{EVENT_BYTES, Gauge};
use crate::simulation::{
    FinalState, History, Outcome, Remainder, RunError, Setup, TaskRecord, Totals,
};
use crate::workload::{JobId, TaskId};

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
    /// Other hosts detect the outage of a host.
    OutageDetected(HostId),
    /// The last message of a worker has reached a requester, which will drop it at this time.
    WorkerSilent(HostId, StreamId, Time),
    BurstPoll,
    /// The sender of a download begins to send a part.
    PartRequested(DownloadId),
    PartReceived(DownloadId),
    /// The receiver of a download detects that its sender is down.
    SenderLost(DownloadId),
    /// An execution of a trial has ended after this time.
    TrialRan(Box<Hearing>, SimDuration),
    /// The conviction of a volunteer reaches all members.
    Excluded(PeerId),
    /// The external policy of a requester asked for a message at this time.
    PolicyWake(HostId),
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
    pub(super) simulation: Simulation,
    pub(super) membership: Membership,
    pub(super) stores: Vec<Store>,
    pub(super) links: Links,
    pub(super) downloads: Downloads,
    /// Name with which workers show that they fetch inputs from each other.
    pub(super) keeper_mark: ValueName,
    pub(super) directors: Directors,
    /// Limits of real nodes that the simulation has reached.
    pub(super) limits: BTreeSet<Limit>,
    memory: Gauge,
    pub(super) streams: Vec<ClaimStream>,
    pub(super) free_streams: Vec<u32>,
    pub(super) availability: Availability<'a>,
    pub(super) owner_active: Vec<bool>,
    pub(super) tasks: TaskTable<'a>,
    pub(super) thunks: Vec<Option<Arc<Thunk>>>,
    pub(super) records: Vec<TaskRecord>,
    /// Number of executions started for each task; a second copy counts as another one.
    pub(super) executions: Vec<u32>,
    job_done_at: Vec<SimTime>,
    pub(super) totals: Totals,
    pub(super) history: History,
    pub(super) offers: Offers,
    /// Whether the placement policy uses updated levels.
    follows_levels: bool,
    pub(super) liars: LiarTracker,
    pub(super) checks: Checks,
    pub(super) burst: Option<SimBurst>,
    error: Option<RunError>,
}

/// Converts a time of the state machines.
pub(super) fn sim_time(time: Time) -> SimTime {
    SimTime::ZERO + (time - Time::ZERO).into()
}

impl<'a> MeshSim<'a> {
    pub(super) fn new(
        setup: Setup<'a>,
        policies: ProtocolPolicies,
        options: &Options,
    ) -> Result<Self, RunError> {
        node_limits::check_tasks(&setup)?;
        let hosts = Hosts::new(setup.platform, setup.seed);
        let tasks = setup.graph.tasks().len();
        let mut is_home = vec![false; hosts.len()];
        for job in (0..setup.graph.jobs().len() as u32).map(JobId) {
            is_home[setup.home(job).index()] = true;
        }
        let liars = LiarTracker::new(&setup, &hosts, &is_home);
        let all = || (0..is_home.len() as u32).map(HostId);
        let homes = Vec::from_iter(all().filter(|host| is_home[host.index()]));
        let quota = |host: HostId| {
            hosts.group(setup.platform, host).store.filter(|_| !is_home[host.index()])
        };
        let stores = all().map(|host| Store::new(quota(host))).collect();
        // Heartbeats use the CPU of a shared machine, and a very long latency makes them late.
        let is_quiet = !options.sends_heartbeats
            && setup.platform.machines.is_empty()
            && Span::from(setup.platform.control_latency) <= limits::HEARTBEAT;
        let topology = Topology::new(setup.platform, &hosts);
        let mut sim = Self {
            simulation: Simulation {
                is_quiet,
                // Each repetition of an offer probes other hosts.
                keeps_offers: is_quiet && !matches!(policies.claims, ClaimProtocol::Probing(_)),
                is_directed: options.external.is_some(),
            },
            membership: Membership::new(&setup, options.confirms_all),
            stores,
            links: Links::new(&topology),
            downloads: Downloads::default(),
            keeper_mark: keeper_mark(),
            directors: Directors::new(&setup, &homes, options.external.as_ref())?,
            limits: BTreeSet::new(),
            memory: Gauge::default(),
            topology,
            queue: EventQueue::default(),
            members: (0..hosts.len()).map(|_| None).collect(),
            incarnations: vec![0; hosts.len()],
            detected_at: vec![SimTime::ZERO; hosts.len()],
            is_home,
            homes,
            machines: SharedCpus::new(setup.platform),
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
            history: History::default(),
            offers: Offers::default(),
            follows_levels: policies.names.make(0).placement.follows_levels(),
            liars,
            checks: Checks::new(policies.check_permille, setup.seed),
            burst: SimBurst::of(setup.platform),
            error: None,
            hosts,
            setup,
            policies,
        };
        sim.offers =
            Offers::new((0..sim.hosts.len() as u32).map(|host| sim.is_volunteer(HostId(host))));
        sim.check_static_limits();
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
                let left = self.remainder();
                return Ok(self.into_outcome(Some(left)));
            }
            self.memory.grow(EVENT_BYTES)?;
            self.apply_after_cpu_time(event);
            if let Some(error) = self.error.take() {
                return Err(error);
            }
            if self.queue.next_time() != Some(now) {
                self.direct()?;
                self.links.update(&mut self.queue);
            }
        }
        Ok(self.into_outcome(None))
    }

    /// Returns the state at the horizon, and counts the core time of the executions in progress.
    fn remainder(&mut self) -> Remainder {
        let tasks =
            (0..self.records.len() as u32).map(TaskId).filter(|task| !self.tasks.is_done(*task));
        let mut left = Remainder {
            tasks: tasks.collect(),
            transfers: self.downloads.len(),
            ..Remainder::default()
        };
        for (host, member) in (0..).map(HostId).zip(&self.members) {
            let Some(member) = member else { continue };
            left.available.extend((!self.owner_active[host.index()]).then_some(host));
            left.running += member.running.len();
            for running in member.running.values() {
                self.totals.busy_core_s += (self.setup.horizon - running.since).seconds();
            }
        }
        left
    }

    fn into_outcome(mut self, left: Option<Remainder>) -> Outcome {
        let end = Time::ZERO + (self.queue.now().min(self.setup.horizon) - SimTime::ZERO).into();
        for beats in self.streams.iter_mut().filter_map(|stream| stream.heartbeats.as_mut()) {
            self.totals.messages +=
                beats.close(end, StreamEnd::Worker) + beats.close(end, StreamEnd::Requester);
        }
        let state = FinalState {
            setup: &self.setup,
            hosts: &self.hosts,
            job_done_at: &self.job_done_at,
            job_left: &self.tasks.job_left,
            totals: self.totals,
            events: self.queue.fired(),
        };
        let warnings = self.limits.iter().map(|limit| limit.warning()).collect();
        Outcome { warnings, ..state.outcome(self.records, self.history, left) }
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
                    self.member(host).and_then(|member| member.timer.take());
                    self.drive(host, SimMember::on_timer);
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
            MeshEvent::OutageDetected(host) => self.on_outage_detected(host),
            MeshEvent::WorkerSilent(home, stream, at) => {
                self.drive(home, |member, now, actions| {
                    member.lease(now, lease::Input::Silent(stream, at), actions)
                });
            }
            MeshEvent::PartRequested(download) => self.on_part_requested(download),
            MeshEvent::PartReceived(download) => self.on_part_received(download),
            MeshEvent::SenderLost(download) => self.on_sender_lost(download),
            MeshEvent::TrialRan(hearing, took) => {
                self.count_check_time(took);
                self.on_trial_ran(hearing);
            }
            MeshEvent::Excluded(liar) => self.on_excluded(liar),
            MeshEvent::PolicyWake(home) => self.directors.wake(self.queue.now(), home),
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
            // A deadline precedes the inputs of its instant, whenever its timer was scheduled.
            let instant = self.queue.now();
            let is_first = std::mem::replace(&mut member.driven_at, instant) < instant;
            if is_first && member.timer.is_some_and(|(at, _)| at <= instant) {
                member.on_timer(now, &mut actions);
                member.process_pending(now, &mut actions);
            }
            act(member, now, &mut actions);
            member.process_pending(now, &mut actions);
        }
        actions
    }

    pub(super) fn perform_all(&mut self, host: HostId, actions: Vec<Action>) {
        for action in actions {
            self.perform(host, action);
        }
        self.directors.touch(host);
        let Some(member) = &mut self.members[host.index()] else { return };
        let Some(deadline) = member.next_deadline() else { return };
        let at = sim_time(deadline).max(self.queue.now());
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
            Action::Publish(offer, is_public) => self.publish(host, offer, is_public),
            Action::Open(stream, to, open) => self.open(host, stream, host_of(to), open),
            Action::SendToRequester(stream, message) => {
                let index =
                    self.member(host).and_then(|member| member.claimed.get(&stream).copied());
                self.send(index, StreamEnd::Requester, Message::FromWorker(message));
            }
            Action::SendToWorker(stream, message) => {
                let is_full =
                    self.member(host).is_some_and(|member| member.served.len() > limits::CLAIMANTS);
                if is_full && matches!(message, FromRequester::Refuse(_)) {
                    self.limits.insert(Limit::Claimants);
                }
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
            Action::Requeued(name) => self.offer_to_director(host, tasks::task_of(name)),
            Action::Verify(verification) => self.on_verification(host, verification),
            Action::Speculated => self.totals.speculated += 1,
        }
    }

    pub(super) fn member(&mut self, host: HostId) -> Option<&mut SimMember> {
        self.members[host.index()].as_deref_mut()
    }

    fn on_arrival(&mut self, job: JobId) {
        let next = JobId(job.0 + 1);
        if let Some(following) = self.setup.graph.jobs().get(next.index()) {
            self.queue.schedule(following.arrival, MeshEvent::JobArrived(next));
        }
        let ready = self.tasks.reveal_job(job);
        self.submit_all(ready);
    }

    /// Submits tasks that have become ready.
    fn submit_all(&mut self, ready: Vec<TaskId>) {
        for task in self.tasks.revealed.drain(..) {
            self.directors.report_known(&self.setup, task);
        }
        for task in ready {
            self.records[task.index()].ready = self.queue.now();
            let thunk = self.tasks.thunk(task).map_err(|reason| RunError::Thunk { task, reason });
            let bytes = 8_000 + 400 * self.setup.graph.inputs(task).len() as u64;
            match self.memory.grow(bytes).and(thunk) {
                Ok(thunk) => self.thunks[task.index()] = Some(thunk),
                Err(error) => return self.error = Some(error),
            }
            self.apply_after_cpu_time(MeshEvent::TaskSubmitted(task));
        }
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
        let audience =
            self.membership.audience.clone().map(|audience| lease::Input::Audience(run, audience));
        self.drive(home, |member, now, actions| {
            member.handle(now, member::Input::Expect(None), actions);
            audience.into_iter().chain([input]).for_each(|input| member.lease(now, input, actions));
        });
        self.offer_to_director(home, task);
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
        self.store_outputs(home, task);
        self.directors.report_done(self.queue.now(), home, task, self.records[task.index()].host);
        let (ready, is_last) = self.tasks.complete(task);
        if is_last {
            let job = self.setup.graph.task(task).job;
            self.job_done_at[job.index()] = self.queue.now();
        }
        self.submit_all(ready);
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
