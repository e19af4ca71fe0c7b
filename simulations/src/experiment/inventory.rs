//! Size of a scenario, determined without a simulation.

use super::{Scenario, SimulationError};

/// Size of a scenario's platform and workload under one seed.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Inventory {
    /// Number of hosts.
    pub hosts: u64,
    /// Number of cores of all hosts.
    pub cores: u64,
    /// Number of jobs.
    pub jobs: usize,
    /// Number of tasks of all jobs.
    pub tasks: usize,
    /// Number of inputs and outputs.
    pub objects: usize,
    /// Size of all objects.
    pub bytes: u64,
    /// Seconds of all tasks on one core of speed 1.
    pub work_s: f64,
    /// Seconds of the longest chain of a job on cores of speed 1, without transfers.
    pub critical_path_s: f64,
    /// Number of tasks that need more memory than any host has. A simulation with such tasks fails.
    pub unplaceable: usize,
}

impl Inventory {
    /// Builds the workload for a seed and measures it.
    pub fn new(scenario: &Scenario, seed: u64) -> Result<Self, SimulationError> {
        let graph = scenario.workload.build(seed)?;
        let groups = scenario.platform.groups.iter().filter(|group| group.count > 0);
        let memory_max = groups.clone().map(|group| group.memory).max().unwrap_or(0);
        Ok(Self {
            hosts: groups.map(|group| u64::from(group.count)).sum(),
            cores: scenario.platform.cores(),
            jobs: graph.jobs().len(),
            tasks: graph.tasks().len(),
            objects: graph.objects().len(),
            bytes: graph.objects().iter().fold(0, |sum, object| object.bytes.saturating_add(sum)),
            work_s: graph.tasks().iter().map(|task| task.work_s).sum(),
            critical_path_s: graph.critical_paths().into_iter().fold(0.0, f64::max),
            unplaceable: graph.tasks().iter().filter(|task| task.memory > memory_max).count(),
        })
    }
}
