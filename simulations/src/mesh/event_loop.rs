//! Event loop of the mesh engine.

use std::collections::BTreeMap;

use mesh_protocol::limits;
use mesh_protocol::sched::force::{FailureClass, RunId};
use mesh_protocol::sched::history::History;
use mesh_protocol::sched::member::Simulation;
use mesh_protocol::sched::{claim, lease, member, offload};
use mesh_protocol::time::{Span, Time};
use mesh_protocol::wire::claim::{FromRequester, Lease};
use mesh_protocol::wire::offer::ResourceClass;

use super::bursts::SimBurst;
use super::checks::Checks;
use super::cpu::{self, SharedCpus};
use super::directors::Directors;
use super::downloads::Downloads;
use super::event::{MeshEvent, Message, PendingReceipt, StreamEnd};
use super::liars::LiarTracker;
use super::member::{Action, SimMember, host_of};
use super::node_limits::{self, Limit};
use super::offers::Offers;
use super::roles::Membership;
use super::sessions::{Sessions, Step};
use super::tasks::{self, TaskKind, TaskTable};
use super::world::MeshWorld;
use super::{ClaimProtocol, MeshSim, Settings};
use crate::kernel::SimTime;
use crate::platform::{HostId, OutageKind};
use crate::simulation::memory::{EVENT_BYTES, Gauge};
use crate::simulation::{FinalState, HostEvent, Outcome, Remainder, RunError, Setup, TaskRecord};
use crate::workload::{JobId, TaskId};

/// Run times that the requesters remember.
pub(super) type Histories = BTreeMap<HostId, History>;

impl<'a> MeshSim<'a> {
    pub(super) fn new(setup: Setup<'a>, settings: &'a Settings) -> Result<Self, RunError> {
        node_limits::check_tasks(&setup)?;
        let world = MeshWorld::new(setup);
        let hosts = world.hosts.ids();
        // Heartbeats use the CPU of a shared machine, and a very long latency makes them late.
        let is_quiet = !settings.sends_heartbeats
            && setup.platform.machines.is_empty()
            && Span::from(setup.platform.control_latency) <= limits::HEARTBEAT;
        let mut sim = Self {
            simulation: Simulation {
                is_quiet,
                // Each repetition of an offer probes other hosts.
                keeps_offers: is_quiet && !matches!(settings.claims, ClaimProtocol::Probing(_)),
                is_directed: settings.external.is_some(),
            },
            membership: Membership::new(&setup, settings.confirms_all),
            sessions: Sessions::new(settings.task_kind, hosts.len()),
            downloads: Downloads::new(&world.topology),
            directors: Directors::new(&setup, &world.homes, settings.external.as_ref())?,
            memory: Gauge::default(),
            machines: SharedCpus::new(setup.platform),
            streams: Vec::new(),
            free_streams: Vec::new(),
            owner_active: vec![false; hosts.len()],
            tasks: TaskTable::new(setup, settings.task_kind),
            thunks: vec![None; setup.graph.tasks().len()],
            job_done_at: vec![SimTime::ZERO; setup.graph.jobs().len()],
            offers: Offers::new(hosts.clone().map(|host| world.is_volunteer(host))),
            follows_levels: settings.names.make(0).placement.follows_levels(),
            liars: LiarTracker::new(&setup, &world.hosts, &world.is_home),
            checks: Checks::new(settings.check_permille, setup.seed),
            burst: SimBurst::of(setup.platform),
            error: None,
            world,
            settings,
        };
        for host in hosts {
            if sim.world.group(host).burst.is_none() {
                sim.start_host(host);
            }
        }
        sim.poll_burst();
        sim.world.availability.start(&mut sim.world.queue, &mut sim.world.history);
        if let Some(first) = setup.graph.jobs().first() {
            sim.world.queue.schedule(first.arrival, MeshEvent::JobArrived(JobId(0)));
        }
        Ok(sim)
    }

    /// Simulates requesters that begin with these histories, and leaves theirs there.
    pub(super) fn run(mut self, histories: &mut Histories) -> Result<Outcome, RunError> {
        for (home, history) in std::mem::take(histories) {
            self.lease(home, lease::Input::History(Box::new(history)));
        }
        let left = self.run_to_horizon()?;
        for home in self.world.homes.clone() {
            let leases = self.world.leases(home);
            histories.extend(leases.map(|leases| (home, leases.history().clone())));
        }
        Ok(self.into_outcome(left))
    }

    /// Returns the work that is left at the horizon, if any.
    fn run_to_horizon(&mut self) -> Result<Option<Remainder>, RunError> {
        while self.tasks.jobs_left > 0 {
            let Some((now, event)) = self.world.queue.pop() else {
                return Err(RunError::Stuck { policy: "protocol", left: self.tasks.tasks_left });
            };
            if now > self.world.setup.horizon {
                return Ok(Some(self.remainder()));
            }
            self.memory.grow(EVENT_BYTES)?;
            self.apply_after_cpu_time(event);
            self.follow_sessions();
            self.world.topology.check_routes().map_err(RunError::Route)?;
            if let Some(error) = self.error.take() {
                return Err(error);
            }
            if self.world.queue.next_time() != Some(now) {
                self.direct()?;
                self.downloads.update_rates(&mut self.world.queue);
            }
        }
        Ok(None)
    }

    /// Returns the state at the horizon.
    fn remainder(&self) -> Remainder {
        let tasks = (0..self.world.records.len() as u32)
            .map(TaskId)
            .filter(|task| !self.tasks.is_done(*task));
        let mut left = Remainder {
            tasks: tasks.collect(),
            transfers: self.downloads.len(),
            ..Remainder::default()
        };
        for (host, member) in (0..).map(HostId).zip(&self.world.members) {
            let Some(member) = member else { continue };
            left.available.extend((!self.owner_active[host.index()]).then_some(host));
            left.running += member.running.len();
        }
        left
    }

    fn into_outcome(mut self, left: Option<Remainder>) -> Outcome {
        let last = self.world.queue.now().min(self.world.setup.horizon);
        // Second copies may still run when the last result arrives.
        for running in self.world.members.iter().flatten().flat_map(|it| it.running.values()) {
            self.world.totals.busy_core_s += (last - running.since).seconds();
        }
        let end = Time::from(last);
        for beats in self.streams.iter_mut().filter_map(|stream| stream.heartbeats.as_mut()) {
            self.world.totals.summary.messages +=
                beats.close(end, StreamEnd::Worker) + beats.close(end, StreamEnd::Requester);
        }
        let state = FinalState {
            setup: &self.world.setup,
            hosts: &self.world.hosts,
            job_done_at: &self.job_done_at,
            job_left: &self.tasks.job_left,
            totals: self.world.totals,
            events: self.world.queue.fired(),
        };
        let outcome = state.outcome(self.world.records, self.world.history, left);
        Outcome {
            warnings: self.world.limits.iter().map(|limit| limit.warning()).collect(),
            ..outcome
        }
    }

    /// Applies an event, after its CPU time if its host shares a machine.
    pub(super) fn apply_after_cpu_time(&mut self, event: MeshEvent) {
        match cpu::cost(&self.world, &self.streams, &event) {
            Some((machine, cost)) => {
                self.machines.use_cpu(&mut self.world.queue, machine, cost, event)
            }
            None => self.apply(event),
        }
    }

    pub(super) fn apply(&mut self, event: MeshEvent) {
        match event {
            // The host has gone down since the event was scheduled.
            MeshEvent::Timer(host, incarnation)
            | MeshEvent::InputsFetched(host, incarnation, ..)
            | MeshEvent::SandboxStarted(host, incarnation, ..)
            | MeshEvent::Executed(host, incarnation, _)
            | MeshEvent::OutputsFetched(incarnation, PendingReceipt { home: host, .. })
                if self.world.incarnations[host.index()] != incarnation => {}
            MeshEvent::JobArrived(job) => self.on_arrival(job),
            MeshEvent::Timer(host, _) => {
                self.world.member(host).and_then(|member| member.timer.take());
                self.drive(host, SimMember::on_timer);
            }
            MeshEvent::OfferReceived(to, from, offers) => {
                self.drive(to, |member, now, actions| {
                    member.receive_offers(now, from, &offers, actions)
                });
            }
            MeshEvent::MessageReceived(index, end) => self.on_message(index, end),
            MeshEvent::InputsFetched(host, _, job, fetched) => {
                self.claim(host, claim::Input::Fetched(job, fetched))
            }
            MeshEvent::SandboxStarted(host, _, run, took) => {
                self.world.schedule_end(host, run, took)
            }
            MeshEvent::SendMessage(index, to, message) => self.on_send(index, to, *message),
            MeshEvent::TaskSubmitted(task) => self.submit(task),
            MeshEvent::ResultReceived(home, task) => self.on_result(home, task),
            MeshEvent::CpuTimeElapsed(machine) => {
                if let Some(event) = self.machines.complete(&mut self.world.queue, machine) {
                    self.apply(event);
                }
            }
            MeshEvent::Executed(host, _, run) => self.on_executed(host, run),
            MeshEvent::OutputsFetched(_, receipt) => self.on_outputs_fetched(receipt),
            MeshEvent::SessionTimer(job) => self.sessions.on_timer(&mut self.world, job),
            MeshEvent::BurstPoll => self.poll_burst(),
            MeshEvent::CheckDone(check) => self.on_check_done(check),
            MeshEvent::Host(host, HostEvent::Down) => self.on_host_down(host),
            MeshEvent::Host(host, HostEvent::OwnerActive(is)) => self.on_owner_active(host, is),
            MeshEvent::Host(host, HostEvent::Up) => {
                self.start_host(host);
                self.world.schedule_outage(OutageKind::HostDown, host);
            }
            MeshEvent::OutageDetected(host) => self.on_outage_detected(host),
            MeshEvent::WorkerSilent(home, stream, at) => {
                self.lease(home, lease::Input::Silent(stream, at));
            }
            MeshEvent::PartRequested(download) => {
                self.downloads.on_part_requested(&self.world, download)
            }
            MeshEvent::PartReceived(download) => {
                self.downloads.on_part_received(&mut self.world, download)
            }
            MeshEvent::SenderLost(download) => {
                self.downloads.on_sender_lost(&mut self.world, download)
            }
            MeshEvent::TrialRan(hearing, took) => {
                self.world.count_check_time(took);
                self.on_trial_ran(hearing);
            }
            MeshEvent::Excluded(liar) => self.on_excluded(liar),
            MeshEvent::PolicyWake(home) => self.directors.wake(self.world.queue.now(), home),
        }
    }

    /// Passes an input to the member of a host that is up, and performs the actions that it
    /// requests.
    pub(super) fn drive(
        &mut self,
        host: HostId,
        act: impl FnOnce(&mut SimMember, Time, &mut Vec<Action>),
    ) {
        let actions = self.world.handle(host, act);
        self.perform_all(host, actions);
    }

    /// Passes an input to the lease machine of a host.
    pub(super) fn lease(&mut self, host: HostId, input: lease::Input) {
        self.drive(host, |member, now, actions| member.lease(now, input, actions));
    }

    /// Passes an input to the claim machine of a host.
    pub(super) fn claim(&mut self, host: HostId, input: claim::Input) {
        self.drive(host, |member, now, actions| member.claim(now, input, actions));
    }

    pub(super) fn perform_all(&mut self, host: HostId, actions: Vec<Action>) {
        for action in actions {
            self.perform(host, action);
        }
        self.directors.touch(host);
        let Some(member) = &mut self.world.members[host.index()] else { return };
        let Some(deadline) = member.next_deadline() else { return };
        let at = SimTime::from(deadline).max(self.world.queue.now());
        if member.timer.is_some_and(|(timer, _)| timer <= at) {
            return;
        }
        if let Some((_, event)) = member.timer.take() {
            self.world.queue.cancel(event);
        }
        let event = self
            .world
            .queue
            .schedule(at, MeshEvent::Timer(host, self.world.incarnations[host.index()]));
        member.timer = Some((at, event));
    }

    fn perform(&mut self, host: HostId, action: Action) {
        match action {
            Action::Publish(offer, is_public) => self.publish(host, offer, is_public),
            Action::Open(stream, to, open) => self.open(host, stream, host_of(to), open),
            Action::SendToRequester(stream, message) => {
                self.send(host, stream, StreamEnd::Worker, Message::FromWorker(message));
            }
            Action::SendToWorker(stream, message) => {
                let served = self
                    .world
                    .member(host)
                    .map(|it| it.streams[StreamEnd::Requester as usize].len());
                if served > Some(limits::CLAIMANTS) && matches!(message, FromRequester::Refuse(_)) {
                    self.world.limits.insert(Limit::Claimants);
                }
                self.send(host, stream, StreamEnd::Requester, Message::FromRequester(message));
            }
            Action::SendLease(stream, lease, name) => {
                let record = &mut self.world.records[tasks::task_of(name).index()];
                record.placed = self.world.queue.now();
                record.attempts += 1;
                self.sessions.report(&mut self.world, tasks::task_of(name), offload::Input::Sent);
                let (sources, objects) = (Vec::new(), Vec::new());
                let lease =
                    Lease { lease, thunk: name, bytes: None, sources, objects, rerun: false };
                let message = Message::FromRequester(FromRequester::Lease(lease));
                self.send(host, stream, StreamEnd::Requester, message);
            }
            Action::CloseClaim(stream) => self.close(host, stream, StreamEnd::Worker),
            Action::CloseServed(stream) => self.close(host, stream, StreamEnd::Requester),
            Action::FetchInputs(job, lease) => self.fetch(host, job, &lease),
            Action::FetchOutputs(result) => self.fetch_outputs(host, *result),
            Action::Execute(run, name) => self.execute(host, run, tasks::task_of(name)),
            Action::Stop(run) => self.stop(host, run),
            Action::TaskEnded(run, end) => self.on_ended(host, TaskId(run as u32), end),
            Action::Wasted(ran) => self.world.totals.summary.wasted_core_s += ran.us() as f64 / 1e6,
            Action::Started(name) => {
                self.sessions.report(&mut self.world, tasks::task_of(name), offload::Input::Started)
            }
            Action::Requeued(name) => {
                let task = tasks::task_of(name);
                self.sessions.report(&mut self.world, task, offload::Input::Stopped);
                self.directors.offer(&self.world, host, task);
            }
            Action::Verify(verification) => self.on_verification(host, verification),
            Action::Speculated => self.world.totals.summary.speculated += 1,
        }
    }

    fn on_arrival(&mut self, job: JobId) {
        let next = JobId(job.0 + 1);
        if let Some(following) = self.world.setup.graph.jobs().get(next.index()) {
            self.world.queue.schedule(following.arrival, MeshEvent::JobArrived(next));
        }
        let ready = self.tasks.reveal_job(job);
        self.submit_all(ready);
    }

    /// Submits tasks that have become ready.
    fn submit_all(&mut self, ready: Vec<TaskId>) {
        for task in self.tasks.revealed.drain(..) {
            self.directors.report_known(&self.world.setup, task);
        }
        for task in ready {
            self.world.records[task.index()].ready = self.world.queue.now();
            let thunk = self.tasks.thunk(task).map_err(|reason| RunError::Thunk { task, reason });
            let bytes = 8_000 + 400 * self.world.setup.graph.inputs(task).len() as u64;
            match self.memory.grow(bytes).and(thunk) {
                Ok(thunk) => self.thunks[task.index()] = Some(thunk),
                Err(error) => return self.error = Some(error),
            }
            self.apply_after_cpu_time(MeshEvent::TaskSubmitted(task));
        }
    }

    fn submit(&mut self, task: TaskId) {
        self.sessions.submit(&mut self.world, task);
        // The steps of commands wait for the end of the event: a withdrawal must not overtake the lease that it revokes.
        if self.settings.task_kind == TaskKind::Thunks {
            self.follow_sessions();
        }
    }

    /// Performs the steps that sessions have requested.
    pub(super) fn follow_sessions(&mut self) {
        while let Some((job, step)) = self.sessions.next_step() {
            let home = self.world.setup.home(job);
            match step {
                Step::Offer(task, session) => self.offer(home, task, session),
                Step::Run(task) => {
                    self.drive(home, |member, now, actions| member.add_command(now, task, actions))
                }
                Step::Withdraw(task) => {
                    self.directors.withdraw(home, task);
                    self.lease(home, lease::Input::Stop(RunId(task.0.into())))
                }
                Step::Lend(session, cores) => {
                    self.lease(home, lease::Input::SessionSlots(session, cores))
                }
            }
        }
    }

    /// Passes a task to the lease machine.
    fn offer(&mut self, home: HostId, task: TaskId, session: lease::SessionId) {
        let Some(thunk) = self.thunks[task.index()].clone() else { return };
        let (run, name) = (RunId(u64::from(task.0)), tasks::thunk_name(task));
        let class = ResourceClass::of(&thunk.spec().limits);
        let ready = lease::Ready::new(run, name, thunk, self.tasks.level(task));
        if self.settings.claims == ClaimProtocol::Central {
            let expect = member::Input::Expect(Some(class));
            self.drive(home, |member, now, actions| member.handle(now, expect, actions));
        }
        // Volunteers get no commands.
        let audience = self
            .membership
            .audience
            .clone()
            .filter(|_| self.settings.task_kind == TaskKind::Thunks);
        let ready = lease::Ready { audience, session: Some(session), ..ready };
        self.drive(home, |member, now, actions| {
            member.handle(now, member::Input::Expect(None), actions);
            member.lease(now, ready.into(), actions);
        });
        self.directors.offer(&self.world, home, task);
    }

    fn on_ended(&mut self, home: HostId, task: TaskId, end: Result<(), FailureClass>) {
        if !self.sessions.is_at_node(&self.world, task) {
            return;
        }
        if let Err(class) = end {
            self.world.totals.summary.repeated += 1;
            self.sessions.report(&mut self.world, task, |id| offload::Input::Failed(id, class));
            if self.settings.task_kind == TaskKind::Thunks {
                // The force state machine would retry as well: executions fail here only through
                // outages and liars.
                self.submit(task);
            }
            return;
        }
        self.sessions.end(&mut self.world, task);
        self.apply_after_cpu_time(MeshEvent::ResultReceived(home, task));
    }

    fn on_result(&mut self, home: HostId, task: TaskId) {
        self.world.records[task.index()].received = self.world.queue.now();
        self.world.totals.summary.false_results +=
            u64::from(self.liars.complete(self.world.setup.graph, task));
        if self.follows_levels {
            let TaskRecord { started, finished, .. } = self.world.records[task.index()];
            let levels = self.tasks.record_duration(task, (finished - started).into());
            self.lease(home, lease::Input::Levels(levels));
        }
        self.thunks[task.index()] = None;
        self.world.store_outputs(home, task);
        self.directors.report_done(
            self.world.queue.now(),
            home,
            task,
            self.world.records[task.index()].host,
        );
        let (ready, is_last) = self.tasks.complete(task);
        if is_last {
            let job = self.world.setup.graph.task(task).job;
            self.job_done_at[job.index()] = self.world.queue.now();
            self.sessions.close(job);
        }
        self.submit_all(ready);
    }
}
