//! Event loop of the oracle engine, and its calls of the policy.

use slab::Slab;

use super::early::EarlyTransfers;
use super::hosts::HostStates;
use super::lease::Stage;
use super::replicas::Replicas;
use super::state::{OracleEvent, Phase, PolicyUpdates, TaskState};
use super::transfers::Transfers;
use super::{OracleSim, Placement, Policy, View};
use crate::kernel::{EventQueue, SimDuration, SimTime};
use crate::network::Topology;
use crate::platform::{HostId, Hosts};
use crate::simulation::memory::{EVENT_BYTES, Gauge};
use crate::simulation::{
    Availability, DataModel, FinalState, History, HostEvent, Outcome, Remainder, RunError, Setup,
    TaskRecord, Totals, TransferStart,
};
use crate::workload::{JobId, ObjectId, ObjectOrigin, TaskId};

/// Simulates the setup under a policy, until all jobs are done or until the horizon.
pub(crate) fn simulate(setup: Setup<'_>, policy: &mut dyn Policy) -> Result<Outcome, RunError> {
    let of_plan = if setup.transfers == TransferStart::Early { 16 } else { 0 };
    let _memory = setup.reserve([
        128 + of_plan + policy.bytes_per_task(),
        100,
        600,
        policy.bytes_per_core(),
    ])?;
    let (mut sim, mut gauge) = (OracleSim::new(setup)?, Gauge::default());
    while sim.jobs_left > 0 {
        let Some((now, event)) = sim.queue.pop() else {
            return Err(RunError::Stuck { policy: policy.name(), left: sim.tasks_left });
        };
        if now > setup.horizon {
            let left = sim.remainder();
            return Ok(sim.into_outcome(Some(left)));
        }
        gauge.grow(EVENT_BYTES)?;
        sim.apply(event);
        if sim.queue.next_time() != Some(now) {
            sim.transfers.update_rates(&mut sim.queue);
            place_all(&mut sim, policy)?;
            for plan in policy.take_plans() {
                sim.plan(plan).map_err(|reason| refusal(policy, now, plan, reason))?;
            }
        }
        sim.topology.check_routes().map_err(RunError::Route)?;
    }
    Ok(sim.into_outcome(None))
}

/// Notifies the policy of the events of this instant and applies its placements until it returns
/// none.
fn place_all(sim: &mut OracleSim<'_>, policy: &mut dyn Policy) -> Result<(), RunError> {
    notify(sim, policy);
    if !std::mem::take(&mut sim.changed) {
        return Ok(());
    }
    let at = sim.queue.now();
    while sim.host_states.has_room() {
        let Some(placement) = policy.next_placement(&View(sim)) else { break };
        sim.place(placement.task, placement.host)
            .map_err(|reason| refusal(policy, at, placement, reason))?;
    }
    policy.end_instant().map_err(|reason| RunError::Policy {
        policy: policy.name(),
        at,
        reason,
    })?;
    let wake = policy.wake_time(&View(sim));
    sim.set_wake(wake);
    // The policy's own placements do not trigger another call.
    sim.changed = false;
    Ok(())
}

fn refusal(
    policy: &dyn Policy,
    at: SimTime,
    Placement { task, host }: Placement,
    reason: &'static str,
) -> RunError {
    RunError::Placement { policy: policy.name(), at, task, host, reason }
}

fn notify(sim: &mut OracleSim<'_>, policy: &mut dyn Policy) {
    let mut updates = std::mem::take(&mut sim.updates);
    if !updates.revealed.is_empty() {
        policy.on_tasks_revealed(&View(sim), &updates.revealed);
    }
    for &(task, host) in &updates.done {
        policy.on_task_done(&View(sim), task, host);
    }
    for &host in &updates.lost_hosts {
        policy.on_host_lost(&View(sim), host);
    }
    for &host in &updates.owned_hosts {
        policy.on_owner_returned(&View(sim), host);
    }
    for &task in &updates.unready {
        policy.on_task_unready(&View(sim), task);
    }
    for &task in &updates.ready {
        if sim.is_ready(task) {
            policy.on_task_ready(&View(sim), task);
        }
    }
    updates.clear();
    sim.updates = updates;
}

impl<'a> OracleSim<'a> {
    fn new(setup: Setup<'a>) -> Result<Self, RunError> {
        let Setup { graph, platform, .. } = setup;
        let hosts = Hosts::new(platform, setup.seed);
        setup.check_memory()?;
        let topology = Topology::new(platform, &hosts);
        let exists = graph.objects().iter();
        let exists = exists.map(|o| !matches!(o.origin, ObjectOrigin::Product(_))).collect();
        let edges = if setup.data == DataModel::Edges { graph.objects().len() } else { 0 };
        let is_home = setup.homes(&hosts);
        let unrevealed = |task| TaskState {
            phase: Phase::Unrevealed,
            missing: graph.makers(task).count() as u32,
            attempts: 0,
            ready_at: SimTime::MAX,
        };
        let mut sim = Self {
            queue: EventQueue::default(),
            tasks: graph.task_ids().map(unrevealed).collect(),
            estimates: setup.estimates.of(graph, setup.seed),
            host_states: HostStates::new(&setup, &hosts),
            availability: Availability::new(&setup, &is_home, OracleEvent::Host),
            is_home,
            home_start: platform.first_host(setup.home),
            replicas: Replicas::new(graph.objects().len(), hosts.len()),
            exists,
            made_at: vec![HostId(0); edges],
            leases: Slab::default(),
            transfers: Transfers::new(&setup, &topology, hosts.len()),
            early: EarlyTransfers::new(setup.transfers, graph.tasks().len()),
            job_left: graph.jobs().iter().map(|job| job.tasks.len() as u32).collect(),
            job_done_at: vec![SimTime::ZERO; graph.jobs().len()],
            jobs_left: graph.jobs().iter().filter(|job| !job.tasks.is_empty()).count() as u64,
            tasks_left: graph.tasks().len() as u64,
            updates: PolicyUpdates::default(),
            changed: true,
            wake: None,
            records: vec![TaskRecord::default(); graph.tasks().len()],
            totals: Totals::default(),
            history: History::default(),
            setup,
            hosts,
            topology,
        };
        sim.availability.start(&mut sim.queue, &mut sim.history);
        if let Some(first) = graph.jobs().first() {
            sim.queue.schedule(first.arrival, OracleEvent::JobArrived(JobId(0)));
        }
        Ok(sim)
    }

    /// Returns whether a host has an object, so that it need not fetch it.
    pub(super) fn has_object(&self, host: HostId, object: ObjectId) -> bool {
        self.setup.is_cached(&self.hosts, &self.is_home, host, object)
            || self.replicas.is_stored(host, object)
    }

    pub(super) fn is_ready(&self, task: TaskId) -> bool {
        self.tasks[task.index()].phase == Phase::Ready
    }

    /// Adds a task to the graph that the policy knows.
    pub(super) fn reveal(&mut self, task: TaskId) {
        if self.tasks[task.index()].phase == Phase::Unrevealed {
            self.updates.revealed.push(task);
            self.tasks[task.index()].phase = Phase::Waiting;
            self.update_ready(task);
        }
    }

    /// Marks a task as ready if all its inputs exist.
    pub(super) fn update_ready(&mut self, task: TaskId) {
        let now = self.queue.now();
        let state = &mut self.tasks[task.index()];
        if state.missing == 0 && matches!(state.phase, Phase::Waiting | Phase::Orphaned) {
            state.phase = Phase::Ready;
            state.ready_at = state.ready_at.min(now);
            self.updates.ready.push(task);
            self.changed = true;
        }
    }

    /// Replaces the time at which to call the policy even if nothing happens.
    fn set_wake(&mut self, at: Option<SimTime>) {
        let at = at.map(|at| at.max(self.queue.now() + SimDuration::from_ns(1)));
        if self.wake.map(|(at, _)| at) == at {
            return;
        }
        if let Some((_, event)) = self.wake.take() {
            self.queue.cancel(event);
        }
        self.wake = at.map(|at| (at, self.queue.schedule(at, OracleEvent::PolicyWake)));
    }

    fn on_policy_wake(&mut self) {
        self.wake = None;
        self.changed = true;
    }

    /// Returns the state at the horizon, and counts the core time of the executions in progress.
    fn remainder(&mut self) -> Remainder {
        let mut left = Remainder::default();
        for (task, state) in
            (0..).map(TaskId).zip(&self.tasks).filter(|(_, it)| it.phase != Phase::Done)
        {
            left.tasks.push(task);
            self.records[task.index()].attempts = state.attempts;
        }
        for host in self.hosts.ids() {
            let state = &self.host_states[host];
            left.available.extend(state.is_available().then_some(host));
            left.transfers += self.transfers.incoming(host).len();
            let leases = state.leases.iter().filter_map(|key| self.leases.get(*key));
            for lease in leases.filter(|lease| lease.stage == Stage::Running && lease.host == host)
            {
                left.running += 1;
                self.totals.busy_core_s += (self.setup.horizon - lease.started).seconds()
                    * f64::from(self.setup.graph.cores(lease.task));
            }
        }
        left
    }

    fn into_outcome(self, left: Option<Remainder>) -> Outcome {
        let state = FinalState {
            setup: &self.setup,
            hosts: &self.hosts,
            job_done_at: &self.job_done_at,
            job_left: &self.job_left,
            totals: self.totals,
            events: self.queue.fired(),
        };
        state.outcome(self.records, self.history, left)
    }

    fn apply(&mut self, event: OracleEvent) {
        match event {
            OracleEvent::JobArrived(job) => self.on_arrival(job),
            OracleEvent::LeaseReceived(lease) => self.on_lease_received(lease),
            OracleEvent::TransferStarted(transfer) => {
                self.transfers.start_flow(self.queue.now(), transfer, &self.topology, &self.hosts)
            }
            OracleEvent::TransferDone(transfer) => self.on_transfer_done(transfer),
            OracleEvent::Executed(lease) => self.on_executed(lease),
            OracleEvent::ReceiptReceived(lease) => self.on_receipt(lease),
            OracleEvent::TransferRetry(transfer) => self.on_transfer_retry(transfer),
            OracleEvent::Host(host, HostEvent::Down) => self.on_host_down(host),
            OracleEvent::Host(host, HostEvent::OwnerActive(is)) => self.on_owner_active(host, is),
            OracleEvent::OutageDetected(host) => self.on_outage_detected(host),
            OracleEvent::Host(host, HostEvent::Up) => self.on_host_up(host),
            OracleEvent::PolicyWake => self.on_policy_wake(),
        }
    }

    fn on_arrival(&mut self, job: JobId) {
        let next = JobId(job.0 + 1);
        if let Some(following) = self.setup.graph.jobs().get(next.index()) {
            self.queue.schedule(following.arrival, OracleEvent::JobArrived(next));
        }
        let graph = self.setup.graph;
        for task in graph.jobs()[job.index()].tasks.clone().map(TaskId) {
            if graph.task(task).revealed_by.is_none() {
                self.reveal(task);
            }
        }
    }
}
