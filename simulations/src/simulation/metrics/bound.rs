//! Lower bound on the makespan, and the hosts that count for it.

use std::cmp::Reverse;

use crate::platform::Hosts;
use crate::simulation::Setup;
use crate::workload::TaskId;

/// Capacity of the hosts on which at least one task fits.
pub(super) struct Capacity {
    /// Number of their cores.
    pub(super) cores: f64,
    /// Lower bound on the makespan, in seconds.
    pub(super) bound_s: f64,
}

/// Hosts with the same memory, and the tasks that fit on no smaller host.
#[derive(Clone, Copy, Default)]
struct Tier {
    cores: f64,
    power: f64,
    fastest: f64,
    work_s: f64,
    has_tasks: bool,
}

impl Capacity {
    pub(super) fn new(setup: &Setup<'_>, hosts: &Hosts) -> Self {
        let Setup { platform, graph, .. } = setup;
        let mut memories: Vec<u64> = platform.groups.iter().map(|group| group.memory).collect();
        memories.sort_unstable_by_key(|memory| Reverse(*memory));
        memories.dedup();
        let tier_of = |bytes: u64| memories.partition_point(|it| *it >= bytes).saturating_sub(1);
        let mut tiers = vec![Tier::default(); memories.len()];
        let tasks = || graph.task_ids();
        // A batch job may take its cores from several hosts.
        let fewest =
            tasks().map(|task| graph.cores(task)).min().filter(|_| !graph.is_batch()).unwrap_or(1);
        for host in hosts.ids() {
            let (group, speed) = (hosts.group(platform, host), hosts.speed(host));
            let profile = platform.simgrid.speeds.get(hosts.group_index(host));
            let speed = speed * profile.and_then(Option::as_ref).map_or(1.0, |it| it.peak);
            if group.cores < fewest {
                continue;
            }
            let tier = &mut tiers[tier_of(group.memory)];
            tier.cores += f64::from(group.cores);
            tier.power += speed * f64::from(group.cores);
            tier.fastest = tier.fastest.max(speed);
        }
        // A job that is killed has done at least the work that the slowest host does until then.
        let slowest = hosts.speed(hosts.at_rank(hosts.len() as u32 - 1));
        for task in tasks() {
            let tier = &mut tiers[tier_of(graph.task(task).memory)];
            let until_limit = setup.limit_s(task) * slowest * f64::from(graph.cores(task));
            tier.work_s += graph.core_s(task).min(until_limit);
            tier.has_tasks = true;
        }
        let usable = tiers.iter().rposition(|tier| tier.has_tasks).map_or(1, |last| last + 1);
        // The work of the first tiers has only the hosts of these tiers.
        let (mut all, mut bound_s) = (Tier::default(), 0.0_f64);
        for tier in tiers.iter().take(usable) {
            all.cores += tier.cores;
            all.power += tier.power;
            all.work_s += tier.work_s;
            all.fastest = all.fastest.max(tier.fastest);
            bound_s = bound_s.max(all.work_s / all.power);
        }
        let first = setup.first_arrival();
        let chains = graph.jobs().iter().zip(graph.critical_paths());
        let chains = chains.map(|(job, path)| {
            // Only batch jobs have a limit, and they have one task.
            let limit_s = setup.limit_s(TaskId(job.tasks.start));
            (job.arrival - first).seconds() + limit_s.min(path / all.fastest)
        });
        Self { cores: all.cores, bound_s: chains.fold(bound_s, f64::max) }
    }
}
