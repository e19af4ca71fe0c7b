//! Estimates of run times that policies use.

use crate::kernel::{Distribution, Purpose, RandomStream};
use crate::workload::{Graph, Task, TaskId};

/// Accuracy of estimates.
#[derive(Clone, Copy, PartialEq, Debug)]
pub enum Estimates {
    /// The true run time.
    Exact,
    /// The true run time times a log-normal factor with mean 1 and this coefficient of variation.
    /// The factor is drawn per task and is the same for every policy under one seed.
    Noisy(f64),
    /// The mean of the task's class over the whole workload.
    ClassMean,
    /// One second for every task.
    Blind,
    /// The time that the user of a batch job requested, or else the true run time.
    Requested,
}

impl Estimates {
    /// Returns the estimate for every task of the graph, in seconds.
    pub(crate) fn of(self, graph: &Graph, seed: u64) -> Vec<f64> {
        let tasks = graph.tasks();
        match self {
            Self::Exact => tasks.iter().map(|task| task.work_s).collect(),
            Self::Noisy(cv) => {
                let factor = Distribution::LogNormal { mean: 1.0, cv };
                let noisy = tasks.iter().enumerate().map(|(at, task)| {
                    let mut rng = RandomStream::new(seed, Purpose::Estimate, at as u64);
                    task.work_s * factor.sample(&mut rng)
                });
                noisy.collect()
            }
            Self::ClassMean => {
                let mut sums = vec![(0.0, 0.0); graph.classes().len()];
                for task in tasks {
                    let (sum, count) = &mut sums[usize::from(task.class)];
                    *sum += task.work_s;
                    *count += 1.0;
                }
                let mean = |class: u16| sums[usize::from(class)].0 / sums[usize::from(class)].1;
                tasks.iter().map(|task| mean(task.class)).collect()
            }
            Self::Blind => vec![1.0; tasks.len()],
            Self::Requested => {
                let requested =
                    |(at, task): (u32, &Task)| graph.requested_s(TaskId(at)).unwrap_or(task.work_s);
                (0..).zip(tasks).map(requested).collect()
            }
        }
    }
}
