//! Oracle engine: simulates a graph on a platform under a global policy, which knows the whole
//! state.
//!
//! Life of a task: it is *ready* when all its inputs exist. The policy *places* it, which leases it
//! to a host. The lease travels for `control_latency`. The host fetches the missing inputs, waits
//! for a core, starts a sandbox and executes the task. The receipt travels back, and the outputs
//! exist. If the policy plans the host in advance, the inputs may travel earlier
//! ([`Policy::take_plans`]).
//!
//! A task may occupy several cores of its host. A batch job may occupy cores of several hosts, and
//! is lost if any of them goes down. It is killed at its wall-time limit, and does not run again.
//!
//! A host that goes down loses its running tasks. After `detection_delay` these tasks are ready
//! again. If the only replica of an object is on a host that is down, the task that made the object
//! runs again once another task needs it. Outputs that no task reads are results: they are sent to
//! the user's host, and a job is done when all of them have arrived.
//!
//! Not modelled, beside what [`crate::network`], [`crate::platform`] and [`crate::workload`] list:
//! the cost of decisions, gossip and claims (policies know everything at once, so the results are
//! an upper bound for protocols that must ask), speculation, and checks of results.

mod early;
mod fetches;
mod lease;
mod outages;
mod rank_set;
mod replicas;
mod state;
mod transfers;
mod view;

pub(crate) use early::TransferStart;
pub use view::View;

use crate::kernel::SimTime;
use crate::platform::HostId;
use crate::policy::{Placement, Policy};
use crate::simulation::memory::{EVENT_BYTES, Gauge};
use crate::simulation::{FinalState, FullOutcome, Outcome, Remainder, RunError, Setup};
use crate::workload::{JobId, TaskId};

use lease::Stage;
use state::{OracleEvent, OracleSim, Phase};

/// Positions in the slabs of leases and of transfers.
type LeaseKey = usize;
type TransferKey = usize;

/// Simulates the setup under a policy. Reaching the horizon is an error.
pub fn run(setup: Setup<'_>, policy: &mut dyn Policy) -> Result<Outcome, RunError> {
    simulate(setup, policy)?.before(setup.horizon)
}

/// Simulates the setup under a policy, until all jobs are done or until the horizon.
pub fn simulate(setup: Setup<'_>, policy: &mut dyn Policy) -> Result<Outcome, RunError> {
    Ok(simulate_with(setup, policy, TransferStart::Late)?.outcome)
}

/// Like [`simulate`], with a choice of when transfers start.
pub(crate) fn simulate_with(
    setup: Setup<'_>,
    policy: &mut dyn Policy,
    start: TransferStart,
) -> Result<FullOutcome, RunError> {
    let of_plan = if start == TransferStart::Early { 16 } else { 0 };
    let _memory = setup.reserve([
        128 + of_plan + policy.bytes_per_task(),
        100,
        600,
        policy.bytes_per_core(),
    ])?;
    let (mut sim, mut gauge) = (OracleSim::new(setup, start)?, Gauge::default());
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
        sim.topology.check_routes()?;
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
    while sim.free.first().is_some() {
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

impl OracleSim<'_> {
    /// Returns the state at the horizon, and counts the core time of the executions in progress.
    fn remainder(&mut self) -> Remainder {
        let mut left = Remainder::default();
        for (task, state) in
            (0..).map(TaskId).zip(&self.tasks).filter(|(_, it)| it.phase != Phase::Done)
        {
            left.tasks.push(task);
            self.records[task.index()].attempts = state.attempts;
        }
        for (host, state) in (0..).map(HostId).zip(&self.host_states) {
            left.available.extend((state.up && !state.owner_active).then_some(host));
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

    fn into_outcome(self, left: Option<Remainder>) -> FullOutcome {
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
            OracleEvent::HostDown(host) => self.on_host_down(host),
            OracleEvent::OwnerActive(host, owner_active) => {
                self.on_owner_active(host, owner_active)
            }
            OracleEvent::OutageDetected(host) => self.on_outage_detected(host),
            OracleEvent::HostUp(host) => self.on_host_up(host),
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
