//! Output of a simulation.

use super::{History, RunError};
use crate::kernel::SimTime;
use crate::platform::HostId;
use crate::workload::TaskId;

/// Times of a task's last execution.
#[derive(Clone, Copy, Debug, Default)]
pub struct TaskRecord {
    /// Host that executed it.
    pub host: HostId,
    /// Number of times that it was placed.
    pub attempts: u32,
    /// Time at which all inputs first existed. An aborted lease does not reset it.
    pub ready: SimTime,
    /// Time at which it was leased.
    pub placed: SimTime,
    /// Time at which it got a core.
    pub started: SimTime,
    /// Time at which its execution ended.
    pub finished: SimTime,
    /// Time at which the requester received the receipt.
    pub received: SimTime,
    /// Bytes fetched for it.
    pub fetched: u64,
    /// True if it was a batch job that reached its wall-time limit.
    pub is_killed: bool,
}

/// Sums over a simulation.
#[derive(Debug, Default)]
pub(crate) struct Totals {
    /// The metrics that are sums. The others follow from the final state.
    pub(crate) summary: Summary,
    /// Core-seconds of sandboxes and executions, wasted ones included.
    pub(crate) busy_core_s: f64,
    /// Sum of the times at which requesters revoked workers, in seconds.
    pub(crate) liars_found_at: f64,
}

impl Totals {
    /// Counts the core-seconds of an execution that an outage has ended.
    pub(crate) fn count_lost_time(&mut self, core_s: f64) {
        self.busy_core_s += core_s;
        self.summary.wasted_core_s += core_s;
    }

    /// Counts a worker that a requester revokes now.
    pub(crate) fn count_liar(&mut self, now: SimTime) {
        self.summary.liars_found += 1;
        self.liars_found_at += now.seconds();
    }

    /// Counts a host that goes down now. A host that is down from the start has not departed.
    pub(crate) fn count_departure(&mut self, now: SimTime) {
        self.summary.departures += u64::from(now > SimTime::ZERO);
    }
}

/// Metrics of a simulation. Sizes are in bytes.
#[derive(Clone, Debug, PartialEq, Default)]
pub struct Summary {
    /// Time from the first arrival until the last result has reached its user, in seconds; until the
    /// horizon if jobs are unfinished.
    pub makespan_s: f64,
    /// Lower bound on the makespan of any schedule, in seconds: the longest chain on the fastest
    /// host, or the work over the cores of the hosts on which it fits, whichever is larger. It ignores
    /// sandbox starts, transfers and outages.
    pub lower_bound_s: f64,
    /// Makespan over lower bound.
    pub ratio: f64,
    /// Busy core-seconds over the core-seconds of all hosts on which a task fits, until the end.
    /// Checks do not count as busy, and hosts count even while they are down.
    pub utilisation: f64,
    /// Bytes of completed transfers.
    pub bytes_moved: u64,
    /// Number of completed transfers.
    pub transfers: u64,
    /// Number of tasks.
    pub tasks: u64,
    /// Number of leases that ended without a receipt.
    pub aborted: u64,
    /// Number of tasks that ran again because an output was lost.
    pub repeated: u64,
    /// Number of times that a host went down.
    pub departures: u64,
    /// Number of second copies of tasks; 0 in the oracle.
    pub speculated: u64,
    /// Number of messages of the protocol, gossip included; 0 in the oracle.
    pub messages: u64,
    /// Number of these messages that carried an offer, counting every copy.
    pub offer_messages: u64,
    /// Number of offer messages that a requester sent itself. Other hosts forwarded the rest.
    pub offers_sent: u64,
    /// Wasted core-seconds: executions on hosts that went down, executions whose outputs were lost,
    /// and second copies.
    pub wasted_core_s: f64,
    /// Number of receipts that were found to be false; 0 in the oracle.
    pub lies_found: u64,
    /// Number of tasks with an undetected false result: from a liar, or computed from another false
    /// result.
    pub false_results: u64,
    /// Number of results that their requester executed again before accepting them.
    pub checks: u64,
    /// Core-seconds of these checks, on the requesters' hosts.
    pub checked_core_s: f64,
    /// Core-seconds of the hosts of a burst, from their orders until the last result at most.
    pub burst_core_s: f64,
    /// Number of workers that requesters revoked for a false result, counted for each requester.
    pub liars_found: u64,
    /// Mean time from the first arrival until these revocations, in seconds; 0 if there were none.
    pub liar_found_s: f64,
    /// Seconds from ready to receipt, over the tasks.
    pub latency_s: Quantiles,
    /// Seconds from ready to the start on a core, over the tasks.
    pub wait_s: Quantiles,
    /// Time from a job's arrival to its end, over its run time. The run time of a batch job is the
    /// duration of its last execution. That of a graph is its longest chain, or its work spread over
    /// all cores if that is longer, with each task at the speed of the host that executed it.
    pub slowdown: Quantiles,
    /// Slowdown with run times of at least 10 s, and at least 1.
    pub bounded_slowdown: Quantiles,
    /// Jain's index of the users' mean slowdowns: 1 if all are equal, 1/users if one user gets
    /// everything.
    pub fairness: f64,
    /// Number of kernel events.
    pub events: u64,
    /// Bytes that hosts removed from their full stores.
    pub evicted_bytes: u64,
    /// Number of results of volunteers that got another run, on a volunteer or on a trusted member.
    pub replicated: u64,
    /// Number of tasks that were not done at the horizon. Latencies and waits exclude them.
    pub unfinished_tasks: u64,
    /// Number of jobs that were not done at the horizon. Slowdowns and fairness exclude them.
    pub unfinished_jobs: u64,
    /// Number of batch jobs that reached their wall-time limit. All other metrics count them as done.
    pub killed_jobs: u64,
}

/// Mean and quantiles of a sample.
#[derive(Clone, Copy, Debug, PartialEq, Default)]
pub struct Quantiles {
    /// Mean.
    pub mean: f64,
    /// Median.
    pub p50: f64,
    /// Quantile 0.95.
    pub p95: f64,
    /// Quantile 0.99.
    pub p99: f64,
}

impl Quantiles {
    /// Returns the mean and quantiles of `values`, or zeros if there are none. A quantile is the
    /// least value that at least its share of the sample does not exceed.
    pub fn of(mut values: Vec<f64>) -> Self {
        if values.is_empty() {
            return Self::default();
        }
        let mean = values.iter().sum::<f64>() / values.len() as f64;
        values.sort_unstable_by(f64::total_cmp);
        let at = |share: f64| {
            let rank = (share * values.len() as f64).ceil() as usize;
            values[rank.clamp(1, values.len()) - 1]
        };
        Self { mean, p50: at(0.5), p95: at(0.95), p99: at(0.99) }
    }
}

/// Results of the jobs that one user has in one workload. Times and slowdowns cover those that are done, and are NaN if
/// there are none.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct UserSummary {
    /// Number of the user.
    pub user: u32,
    /// Position of the workload in the mix.
    pub(crate) part: u32,
    /// Number of jobs.
    pub jobs: u64,
    /// Number of jobs that were not done at the horizon.
    pub unfinished_jobs: u64,
    /// Mean time from the arrival of a job to its end, in seconds.
    pub response_mean_s: f64,
    /// Mean of the [slowdowns](Summary::slowdown).
    pub slowdown_mean: f64,
    /// Highest slowdown.
    pub slowdown_max: f64,
}

/// Output of a simulation.
#[derive(Debug)]
pub struct Outcome {
    /// Metrics.
    pub summary: Summary,
    /// Record of each task of the graph. Those of unfinished tasks have no times.
    pub tasks: Vec<TaskRecord>,
    /// Tasks that were not done at the horizon, in order.
    pub unfinished: Vec<TaskId>,
    /// Reason why the simulation reached its horizon; `None` if all jobs are done.
    pub cutoff: Option<String>,
    /// Limits of real nodes, or of the model, that affect the metrics.
    pub warnings: Vec<String>,
    /// Transfers and outages.
    pub history: History,
    /// Results of each user in each workload, in this order.
    pub(crate) users: Vec<UserSummary>,
}

impl Outcome {
    /// Returns true if a task was done before the horizon.
    pub fn is_done(&self, task: TaskId) -> bool {
        self.unfinished.binary_search(&task).is_err()
    }

    /// Returns the outcome, or an error if the simulation reached this horizon.
    pub(crate) fn before(self, horizon: SimTime) -> Result<Self, RunError> {
        match self.cutoff {
            Some(_) => Err(RunError::Horizon { horizon, left: self.summary.unfinished_tasks }),
            None => Ok(self),
        }
    }

    /// Returns the tasks with their records.
    pub fn records(&self) -> impl Iterator<Item = (TaskId, &TaskRecord)> {
        self.tasks.iter().enumerate().map(|(at, record)| (TaskId(at as u32), record))
    }
}
