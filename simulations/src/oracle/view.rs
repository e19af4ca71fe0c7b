//! State that a policy may see.

use super::OracleSim;
use super::lease::Stage;
use crate::kernel::SimTime;
use crate::platform::HostId;
use crate::workload::{Graph, ObjectId, ObjectOrigin, TaskId};

/// Current state of a simulation for a global policy. It includes everything that is true now, and
/// nothing that is drawn for later.
///
/// A policy must not look at tasks that have not been revealed;
/// [`Policy::on_tasks_revealed`](super::Policy::on_tasks_revealed) reveals them.
#[derive(Clone, Copy)]
pub struct View<'a>(pub(super) &'a OracleSim<'a>);

impl<'a> View<'a> {
    /// Returns the graph.
    pub fn graph(&self) -> &'a Graph {
        self.0.setup.graph
    }

    /// Returns the input of the simulation, and its hosts.
    pub(crate) fn world(&self) -> (&'a crate::simulation::Setup<'a>, &'a crate::platform::Hosts) {
        (&self.0.setup, &self.0.hosts)
    }

    /// Returns the seed, for policies that draw random numbers.
    pub fn seed(&self) -> u64 {
        self.0.setup.seed
    }

    /// Returns the time since the start, in seconds.
    pub fn now_s(&self) -> f64 {
        self.0.queue.now().seconds()
    }

    /// Returns the exact time.
    pub fn now(&self) -> SimTime {
        self.0.queue.now()
    }

    /// Returns whether a task may be placed.
    pub fn is_ready(&self, task: TaskId) -> bool {
        self.0.is_ready(task)
    }

    /// Returns the estimated seconds of work of a task on a core of speed 1.
    pub fn estimate_s(&self, task: TaskId) -> f64 {
        self.0.estimates[task.index()]
    }

    /// Returns the number of hosts, whether up or down.
    pub fn hosts(&self) -> usize {
        self.0.hosts.len()
    }

    /// Returns the number of cores of a host.
    pub fn cores(&self, host: HostId) -> u32 {
        self.0.hosts.group(self.0.setup.platform, host).cores
    }

    /// Returns the memory of a host, in bytes.
    pub fn memory(&self, host: HostId) -> u64 {
        self.0.hosts.group(self.0.setup.platform, host).memory
    }

    /// Returns the memory of a host that no lease occupies, in bytes.
    pub fn memory_free(&self, host: HostId) -> u64 {
        self.0.host_states[host].memory_free
    }

    /// Returns the name of a host's group.
    pub fn group(&self, host: HostId) -> &'a str {
        &self.0.hosts.group(self.0.setup.platform, host).name
    }

    /// Returns the number of leases that each host accepts beyond its cores.
    pub fn ahead(&self) -> u32 {
        self.0.setup.ahead
    }

    /// Returns the host from which the user of a task's job submits.
    pub fn home(&self, task: TaskId) -> HostId {
        self.0.setup.home(self.graph().task(task).job)
    }

    /// Returns the speed of a host's cores, in seconds of work per second.
    pub fn speed(&self, host: HostId) -> f64 {
        self.0.hosts.speed(host)
    }

    /// Returns whether a host is up.
    pub fn is_up(&self, host: HostId) -> bool {
        self.0.host_states[host].up
    }

    /// Returns true if a host is up, and its owner does not use it.
    pub fn is_available(&self, host: HostId) -> bool {
        self.0.host_states[host].is_available()
    }

    /// Returns the number of further leases that a host accepts; 0 if it is down or its owner uses
    /// it.
    pub fn room(&self, host: HostId) -> u32 {
        self.0.host_states[host].free_leases()
    }

    /// Returns whether a host has room, cores and memory for a task. A batch job takes the cores
    /// that the host lacks from the fastest other hosts.
    pub fn fits(&self, host: HostId, task: TaskId) -> bool {
        self.0.host_states.share(self.graph(), task, host).is_ok()
    }

    /// Returns the memory and the cores that a task needs.
    pub(crate) fn needs(&self, task: TaskId) -> (u64, u32) {
        (self.graph().task(task).memory, self.graph().cores(task))
    }

    /// Returns upper bounds for the memory and the cores of a task that [fits](Self::fits) on a host.
    pub(crate) fn free(&self, host: HostId) -> (u64, u32) {
        let of_all = u32::try_from(self.idle_cores().max(1)).unwrap_or(u32::MAX);
        (self.memory_free(host), if self.graph().is_batch() { of_all } else { self.room(host) })
    }

    /// Returns the number of cores that a task needs on a single host.
    pub fn cores_needed(&self, task: TaskId) -> u32 {
        if self.graph().is_batch() { 1 } else { self.graph().cores(task) }
    }

    /// Returns the number of cores without a lease on all hosts that accept leases.
    pub fn idle_cores(&self) -> u64 {
        self.0.host_states.idle_cores
    }

    /// Returns the speed of the slowest host.
    pub fn slowest_speed(&self) -> f64 {
        self.speed(self.0.hosts.at_rank(self.hosts() as u32 - 1))
    }

    /// Returns whether a host has a core without a lease.
    pub fn is_idle(&self, host: HostId) -> bool {
        self.room(host) > self.0.setup.ahead
    }

    /// Returns the number of leases after which the host must be evaluated again: one per idle
    /// core, or one if no core is idle.
    pub fn slots(&self, host: HostId) -> u32 {
        let (room, ahead) = (self.room(host), self.0.setup.ahead);
        if room > ahead { room - ahead } else { room.min(1) }
    }

    /// Returns the hosts with room: those with an idle core, then those that accept a first lease
    /// beyond their cores, and so on; each level starts with the fastest host.
    pub fn free_hosts(&self) -> impl Iterator<Item = HostId> + Clone + use<'a> {
        self.0.host_states.free_hosts(&self.0.hosts)
    }

    /// Returns the estimated seconds until a host has a core for one more lease. Each core that
    /// becomes free takes the next of the existing leases. Pending transfers are not included.
    pub fn core_wait_s(&self, host: HostId) -> f64 {
        if self.is_idle(host) {
            return 0.0;
        }
        let sim = self.0;
        let leases = sim.host_states[host].leases.iter().filter_map(|&key| sim.leases.get(key));
        let mut ends = vec![0.0_f64; self.cores(host) as usize];
        let mut busy = 0;
        let mut waiting = Vec::new();
        for lease in leases {
            let work = self.estimate_s(lease.task) / self.speed(host);
            let share = lease.shares().find(|&(other, _)| other == host);
            let cores = share.map_or(1, |(_, cores)| cores as usize);
            match lease.stage {
                Stage::Running => {
                    let ran = (sim.queue.now() - lease.started).seconds();
                    ends[busy..busy + cores].fill((work - ran).max(0.0));
                    busy += cores;
                }
                Stage::Preparing => waiting.extend(std::iter::repeat_n(work, cores)),
                Stage::Reporting => {}
            }
        }
        let earliest = |ends: &[f64]| {
            let first = ends.iter().enumerate().min_by(|a, b| a.1.total_cmp(b.1));
            first.map_or(0, |(core, _)| core)
        };
        for work in waiting {
            let core = earliest(&ends);
            ends[core] += work;
        }
        ends[earliest(&ends)]
    }

    /// Returns the hosts that are up and have fetched or made an object.
    pub fn replicas(&self, object: ObjectId) -> &'a [HostId] {
        self.0.replicas.hosts(object)
    }

    /// Returns whether a host has an object.
    pub fn has_object(&self, host: HostId, object: ObjectId) -> bool {
        self.0.has_object(host, object)
    }

    /// Returns the size of a task's inputs that a host does not have, in bytes.
    pub fn missing_bytes(&self, host: HostId, task: TaskId) -> u64 {
        let inputs = self.graph().inputs(task).iter();
        let missing = inputs.filter(|&&input| !self.has_object(host, input));
        missing.map(|&input| self.graph().object(input).bytes).sum()
    }

    /// Returns the estimated seconds until a host completes a task. Missing inputs are fetched over
    /// one idle path while the task waits for a core; then the sandbox starts and the task
    /// executes.
    pub fn completion_s(&self, host: HostId, task: TaskId) -> f64 {
        let inputs = self.graph().inputs(task).iter();
        let missing = inputs.filter(|&&input| !self.has_object(host, input));
        let mut bytes = 0;
        let mut source = None;
        for &input in missing {
            bytes += self.graph().object(input).bytes;
            source = source.or_else(|| self.source(input, task));
        }
        let fetch = source
            .map_or(0.0, |from| self.0.topology.uncontended_s(&self.0.hosts, from, host, bytes));
        self.completion_on(host)(fetch, self.estimate_s(task) / self.speed(host))
    }

    /// Returns the most seconds that [`Self::completion_s`] counts for the inputs of a task, wherever they are.
    pub(crate) fn fetch_max_s(&self, task: TaskId) -> f64 {
        let bytes = self.graph().inputs(task).iter().map(|it| self.graph().object(*it).bytes);
        self.0.topology.uncontended_max_s(bytes.sum())
    }

    /// Returns a function from the seconds of a fetch and of an execution to those of the completion.
    pub(crate) fn completion_on(&self, host: HostId) -> impl Fn(f64, f64) -> f64 {
        let start = self.0.hosts.group(self.0.setup.platform, host).start.mean();
        let wait = self.core_wait_s(host);
        move |fetch, execution| fetch.max(wait) + start + execution
    }

    fn source(&self, object: ObjectId, task: TaskId) -> Option<HostId> {
        match self.graph().object(object).origin {
            ObjectOrigin::Product(_) => self.replicas(object).first().copied(),
            _ => Some(self.home(task)),
        }
    }

    /// Returns latency (seconds) and bandwidth (bytes per second) between the first job's user and
    /// a typical other host. Rankings use them as the mean over all pairs.
    pub fn typical_link(&self) -> (f64, f64) {
        let sim = self.0;
        let home = sim.setup.home(crate::workload::JobId(0));
        let other = HostId((home.0 + sim.hosts.len() as u32 / 2) % sim.hosts.len() as u32);
        sim.topology.idle_link(&sim.hosts, home, other)
    }

    /// Returns the seconds that a transfer takes over an idle path between two hosts.
    pub fn transfer_s(&self, from: HostId, to: HostId, bytes: u64) -> f64 {
        if bytes == 0 || from == to {
            return 0.0;
        }
        self.0.topology.uncontended_s(&self.0.hosts, from, to, bytes)
    }
}
