//! Input of a simulation.

use super::memory::Reservation;
use super::{Estimates, RunError};
use crate::kernel::{Purpose, RandomStream, SimDuration, SimTime};
use crate::network;
use crate::platform::{CacheState, HostId, Hosts, Platform};
use crate::workload::{Graph, JobId, ObjectId, ObjectOrigin, TaskId};

/// Input of a simulation.
#[derive(Clone, Copy, Debug)]
pub struct Setup<'a> {
    /// Hosts and links.
    pub platform: &'a Platform,
    /// Tasks to execute.
    pub graph: &'a Graph,
    /// Network model.
    pub network: network::Model,
    /// Data model.
    pub data: DataModel,
    /// Accuracy of the run times that policies know.
    pub estimates: Estimates,
    /// Number of leases that a host accepts beyond its cores, so that fetching overlaps execution.
    pub ahead: u32,
    /// Time at which the inputs of a task begin to travel.
    pub transfers: TransferStart,
    /// Position of the host group from which users submit. User n submits from host n of the group,
    /// modulo the number of its hosts.
    pub home: usize,
    /// Time at which the simulation gives up.
    pub horizon: SimTime,
    /// Seed of all random streams.
    pub seed: u64,
}

impl Setup<'_> {
    /// Returns the host from which the user of a job submits.
    pub(crate) fn home(&self, job: JobId) -> HostId {
        let count = self.platform.groups[self.home].count;
        HostId(self.platform.first_host(self.home) + self.graph.jobs()[job.index()].user % count)
    }

    /// Returns for each host whether a user submits from it. The users of batch jobs have no host.
    pub(crate) fn homes(&self, hosts: &Hosts) -> Vec<bool> {
        let mut is_home = vec![false; hosts.len()];
        for job in (0..self.graph.jobs().len() as u32).map(JobId) {
            is_home[self.home(job).index()] = !self.graph.is_batch();
        }
        is_home
    }

    /// Returns whether a host has an object from the start. `is_home` is the result of [`Self::homes`].
    pub(crate) fn is_cached(
        &self,
        hosts: &Hosts,
        is_home: &[bool],
        host: HostId,
        object: ObjectId,
    ) -> bool {
        let what = self.graph.object(object);
        let cache = || hosts.group(self.platform, host).cache;
        what.bytes == 0
            || match what.origin {
                ObjectOrigin::Source(job) => self.home(job) == host || cache() == CacheState::Warm,
                ObjectOrigin::Common => is_home[host.index()] || cache() != CacheState::Cold,
                ObjectOrigin::Product(_) => false,
            }
    }

    /// Returns the arrival of the first job.
    pub(crate) fn first_arrival(&self) -> SimTime {
        self.graph.jobs().first().map_or(SimTime::ZERO, |job| job.arrival)
    }

    /// Reserves the memory of an engine that needs these bytes per task, object, host and core.
    pub(crate) fn reserve(
        &self,
        [task, object, host, core]: [u64; 4],
    ) -> Result<Reservation, RunError> {
        let groups = self.platform.groups.iter();
        let of_hosts: u64 =
            groups.map(|it| u64::from(it.count) * (host + u64::from(it.cores) * core)).sum();
        let (tasks, objects) = (self.graph.tasks().len() as u64, self.graph.objects().len() as u64);
        let links = self.platform.simgrid.routes.as_ref().map_or(0, |it| it.links.len() as u64);
        Reservation::new(tasks * task + objects * object + of_hosts + links * network::LINK_BYTES)
    }

    /// Draws the duration of one execution attempt: sandbox start, plus work at the host's speed.
    pub(crate) fn duration(
        &self,
        hosts: &Hosts,
        task: TaskId,
        host: HostId,
        attempt: u32,
    ) -> SimDuration {
        let group = hosts.group(self.platform, host);
        let stream = |purpose| RandomStream::of_pair(self.seed, purpose, task.0, attempt);
        let start_s = group.start.sample(&mut stream(Purpose::Start));
        let slowdown = group.stragglers.map_or(1.0, |stragglers| {
            let mut rng = stream(Purpose::Straggler);
            let is_slow = rng.unit() < stragglers.share;
            if is_slow { stragglers.slowdown.sample(&mut rng).max(1.0) } else { 1.0 }
        });
        let work_s = self.graph.task(task).work_s;
        SimDuration::from_seconds(start_s + work_s * slowdown / hosts.speed(host))
    }

    /// Returns the wall-time limit of a task, in seconds; infinite if it has none. The limit is the
    /// same on hosts of any speed.
    pub(crate) fn limit_s(&self, task: TaskId) -> f64 {
        self.graph.requested_s(task).unwrap_or(f64::INFINITY)
    }

    /// Returns an error if a task needs more memory than any host has.
    pub(crate) fn check_memory(&self) -> Result<(), RunError> {
        let groups = self.platform.groups.iter().filter(|group| group.count > 0);
        let most = groups.map(|group| group.memory).max().unwrap_or(0);
        let tasks = self.graph.tasks().iter().enumerate();
        match tasks.max_by_key(|(_, task)| task.memory) {
            Some((at, task)) if task.memory > most => {
                Err(RunError::Memory { task: TaskId(at as u32), bytes: task.memory })
            }
            _ => Ok(()),
        }
    }
}

/// Model of how data move between tasks.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DataModel {
    /// A host fetches an object once, from any host that has it, and keeps it.
    Objects,
    /// Every task fetches the output of other tasks anew from the host that made it. Every host has all
    /// sources, and results are not sent to the user. This model moves many times the bytes; it is only
    /// for comparison with simulators that model data as edges of the graph.
    Edges,
}

/// Time at which the inputs of a task begin to travel.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum TransferStart {
    /// The arrival of the task's lease at its host.
    #[default]
    Late,
    /// As soon as the input exists and the policy has planned the host.
    Early,
}
