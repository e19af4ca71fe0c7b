//! Slowdown of jobs, and fairness between their users.
//!
//! The slowdown of a job is its response time, from its arrival to its end, over its run time: the
//! time that it needs if it has the platform to itself. For a batch job this is (wait + run) / run.
//! Batsim calls it stretch.

use std::collections::BTreeMap;

use super::FinalState;
use crate::simulation::{TaskRecord, UserSummary};
use crate::workload::{JobId, TaskId};

/// Shortest run time in the bounded slowdown, in seconds. Feitelson's threshold keeps very short
/// jobs from dominating the mean.
const RUN_MIN_S: f64 = 10.0;

/// Times of a job that is done, in seconds.
pub(super) struct JobTimes {
    user: u32,
    /// Position of its workload in the mix.
    part: u32,
    response_s: f64,
    run_s: f64,
}

impl JobTimes {
    /// Returns the slowdown, unless the job has no work.
    pub(super) fn slowdown(&self) -> Option<f64> {
        (self.run_s > 0.0).then(|| self.response_s / self.run_s)
    }

    pub(super) fn bounded_slowdown(&self) -> f64 {
        (self.response_s / self.run_s.max(RUN_MIN_S)).max(1.0)
    }
}

fn mean(values: impl Iterator<Item = f64>) -> f64 {
    let (sum, count) = values.fold((0.0, 0.0), |(sum, count), value| (sum + value, count + 1.0));
    sum / count
}

impl FinalState<'_> {
    /// Returns the results of each user in each workload, in this order.
    pub(super) fn users(&self, done: &[JobTimes]) -> Vec<UserSummary> {
        let graph = self.setup.graph;
        let mut groups = BTreeMap::<_, (u64, u64, Vec<&JobTimes>)>::new();
        for ((id, job), left) in (0..).map(JobId).zip(graph.jobs()).zip(self.job_left) {
            let (jobs, unfinished, _) = groups.entry((job.user, graph.part(id))).or_default();
            *jobs += 1;
            *unfinished += u64::from(*left > 0);
        }
        for job in done {
            groups.entry((job.user, job.part)).or_default().2.push(job);
        }
        let summaries = groups.into_iter().map(|((user, part), (jobs, unfinished_jobs, done))| {
            let slowdowns = || done.iter().filter_map(|job| job.slowdown());
            UserSummary {
                user,
                part,
                jobs,
                unfinished_jobs,
                response_mean_s: mean(done.iter().map(|job| job.response_s)),
                slowdown_mean: mean(slowdowns()),
                slowdown_max: slowdowns().fold(f64::NAN, f64::max),
            }
        });
        summaries.collect()
    }

    /// Returns the times of the jobs that are done, on a platform with this number of usable cores.
    pub(super) fn job_times(&self, records: &[TaskRecord], cores: f64) -> Vec<JobTimes> {
        let graph = self.setup.graph;
        // Sandbox starts and stragglers slow a graph down, so they do not belong to its run time.
        let run_s = |task: TaskId| match &records[task.index()] {
            record if graph.is_batch() => (record.finished - record.started).seconds(),
            record => graph.task(task).work_s / self.hosts.speed(record.host),
        };
        let core_s = |task: TaskId| run_s(task) * f64::from(graph.cores(task));
        let jobs = (0..).map(JobId).zip(graph.jobs()).zip(graph.longest_chains(run_s));
        jobs.zip(self.job_done_at.iter().zip(self.job_left))
            .filter(|(((_, job), _), (_, left))| !job.tasks.is_empty() && **left == 0)
            .map(|(((id, job), chain_s), (done, _))| JobTimes {
                part: graph.part(id),
                user: job.user,
                response_s: (*done - job.arrival).seconds(),
                run_s: chain_s.max(job.tasks.clone().map(TaskId).map(core_s).sum::<f64>() / cores),
            })
            .collect()
    }
}

/// Returns Jain's index of the users' mean slowdowns.
pub(super) fn fairness(jobs: &[JobTimes]) -> f64 {
    let mut by_user = BTreeMap::new();
    for (user, slowdown) in jobs.iter().filter_map(|job| Some((job.user, job.slowdown()?))) {
        let (sum, count) = by_user.entry(user).or_insert((0.0, 0.0));
        *sum += slowdown;
        *count += 1.0;
    }
    let means = by_user.values().map(|(sum, count)| sum / count);
    let sum: f64 = means.clone().sum();
    let squares: f64 = means.map(|mean| mean * mean).sum();
    if squares > 0.0 { sum * sum / (by_user.len() as f64 * squares) } else { 1.0 }
}
