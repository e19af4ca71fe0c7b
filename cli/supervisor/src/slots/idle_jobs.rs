//! Finds jobs that have a slot and do not use it, such as a server, or a recipe that waits for another one.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use mesh_watch::Pid;

/// Time for which a job is observed.
const PERIOD: Duration = Duration::from_secs(10);

/// Processor time in a period below which a job is idle.
const USED_MIN: Duration = Duration::from_millis(200);

/// The beginning of each job's period, with the processor time of its commands until then.
#[derive(Debug, Default)]
pub(super) struct IdleJobs(BTreeMap<Pid, (Instant, Duration)>);

impl IdleJobs {
    /// Takes the processor time of all jobs that have a slot, and returns those that were idle for a period.
    pub(super) fn observe(&mut self, now: Instant, used: BTreeMap<Pid, Duration>) -> Vec<Pid> {
        self.0.retain(|job, _| used.contains_key(job));
        let mut idle = Vec::new();
        for (job, used) in used {
            let (since, before) = self.0.entry(job).or_insert((now, used));
            // The sum falls when one of the commands ends.
            if used.abs_diff(*before) >= USED_MIN {
                (*since, *before) = (now, used);
            } else if now - *since >= PERIOD {
                idle.push(job);
            }
        }
        idle
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_job_that_only_polls_is_idle() {
        let (mut jobs, start) = (IdleJobs::default(), Instant::now());
        for second in 0..=10 {
            let passed = Duration::from_secs(second);
            let idle = jobs.observe(start + passed, [(1, passed / 100), (2, passed / 10)].into());
            assert_eq!(idle, Vec::from_iter((second == 10).then_some(1)));
        }
    }
}
