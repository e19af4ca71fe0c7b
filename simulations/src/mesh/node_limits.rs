//! Limits of real nodes that a scenario can reach, and the errors and warnings that name them.

use std::collections::BTreeSet;

use mesh_protocol::limits;

use super::tasks::{self, MIB};
use crate::platform::HostGroup;
use crate::simulation::{RunError, Setup};
use crate::workload::TaskId;

/// Limit that has affected a simulation.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Limit {
    Claimants,
    Cores,
    MemoryClasses,
    MemorySum,
    BurstUsers,
}

impl Limit {
    pub(super) fn warning(self) -> String {
        match self {
            Self::Claimants => format!(
                "a user's node serves at most {} workers at once, and has refused further ones",
                limits::CLAIMANTS
            ),
            Self::Cores => format!("a worker runs at most {} leases at once, and a host has more cores", limits::CLAIM_LEASES),
            Self::MemoryClasses => "nodes round the memory of a task up to a power of two in MiB, which has kept tasks \
                                    off hosts that have enough memory for them"
                .to_owned(),
            Self::MemorySum => "the tasks that ran on a host at once needed more memory than it has; in the protocol, \
                                only each single task must fit"
                .to_owned(),
            Self::BurstUsers => "the burst follows the backlog of the first user only".to_owned(),
        }
    }
}

/// Returns the largest memory that a task may need to be leased to a host of this group.
pub(super) fn leasable_memory(group: &HostGroup) -> u64 {
    (group.memory / MIB).checked_ilog2().map_or(0, |log2| MIB << log2)
}

/// Returns an error if a task can never get an accepted result.
pub(super) fn check_tasks(setup: &Setup<'_>) -> Result<(), RunError> {
    setup.check_memory()?;
    let most = |is_counted: &dyn Fn(usize, &HostGroup) -> bool| {
        let groups = setup.platform.groups.iter().enumerate();
        groups
            .filter(|(at, group)| is_counted(*at, group))
            .map(|(_, group)| leasable_memory(group))
            .max()
    };
    let (of_all, of_trusted) =
        (most(&|_, _| true), most(&|at, group| group.tickets.is_none() || at == setup.home));
    let tasks = (0..).map(TaskId).zip(setup.graph.tasks());
    let Some((task, largest)) = tasks.max_by_key(|(_, task)| task.memory) else { return Ok(()) };
    let reason = match Some(largest.memory) {
        needed if needed > of_all => format!(
            "nodes round its memory up to {} MiB, a power of two, and no host has that much",
            tasks::mib(largest.memory).next_power_of_two()
        ),
        needed if needed > of_trusted => {
            "no trusted host has the memory to check the results of volunteers".to_owned()
        }
        _ => return Ok(()),
    };
    Err(RunError::Unplaceable { task, reason })
}

/// Returns the limits that a scenario reaches whatever happens in it, if users submit from this number of hosts.
pub(super) fn static_limits(
    Setup { platform, graph, .. }: &Setup<'_>,
    homes: usize,
) -> BTreeSet<Limit> {
    let mut memories = Vec::from_iter(graph.tasks().iter().map(|task| task.memory));
    memories.sort_unstable();
    let fitting = |memory: u64| memories.partition_point(|needed| *needed <= memory);
    let mut found = BTreeSet::new();
    for group in &platform.groups {
        let is_rounded = fitting(leasable_memory(group)) < fitting(group.memory);
        found.extend((group.cores as usize > limits::CLAIM_LEASES).then_some(Limit::Cores));
        found.extend(is_rounded.then_some(Limit::MemoryClasses));
        found.extend((group.burst.is_some() && homes > 1).then_some(Limit::BurstUsers));
    }
    found
}
