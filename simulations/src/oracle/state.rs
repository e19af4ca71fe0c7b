//! State of a running simulation.

use std::collections::VecDeque;

use super::early::{EarlyTransfers, TransferStart};
use super::lease::Lease;
use super::rank_set::RankSet;
use super::replicas::Replicas;
use super::transfers::Transfers;
use super::{LeaseKey, TransferKey};
use crate::kernel::{EventId, EventQueue, SimDuration, SimTime};
use crate::network::Topology;
use crate::platform::{Availability, CacheState, HostId, Hosts};
use crate::simulation::{DataModel, History, RunError, Setup, TaskRecord, Totals};
use crate::workload::{JobId, ObjectId, ObjectOrigin, TaskId};
use slab::Slab;

#[derive(Clone, Copy, Debug)]
pub(super) enum OracleEvent {
    /// A job arrives.
    JobArrived(JobId),
    /// A lease reaches its host.
    LeaseReceived(LeaseKey),
    /// The latency of a transfer has passed; its bytes start to move.
    TransferStarted(TransferKey),
    /// A transfer is complete.
    TransferDone(TransferKey),
    /// A task has been executed.
    Executed(LeaseKey),
    /// A receipt reaches the requester.
    ReceiptReceived(LeaseKey),
    /// A transfer without a source looks for one again.
    TransferRetry(TransferKey),
    /// A host goes down.
    HostDown(HostId),
    /// The owner of a host starts or stops using it.
    OwnerActive(HostId, bool),
    /// Other hosts detect the outage.
    OutageDetected(HostId),
    /// A host comes back.
    HostUp(HostId),
    /// The policy asked to be called at this time.
    PolicyWake,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Phase {
    /// The job has not arrived, or the task that reveals this one is not done.
    Unrevealed,
    /// An input does not exist.
    Waiting,
    /// The policy may place the task.
    Ready,
    /// The task is leased to a host.
    Leased(LeaseKey),
    /// The host went down, and the requester has not detected it yet.
    Orphaned,
    /// The requester has the receipt.
    Done,
}

#[derive(Debug)]
pub(super) struct TaskState {
    pub(super) phase: Phase,
    /// Number of inputs that do not exist.
    pub(super) missing: u32,
    /// Number of times that the task was placed.
    pub(super) attempts: u32,
    /// Time at which the task first became ready; [`SimTime::MAX`] before that, and after its receipt.
    pub(super) ready_at: SimTime,
}

#[derive(Debug, Default)]
pub(super) struct HostState {
    pub(super) up: bool,
    /// Whether the owner uses the host.
    pub(super) owner_active: bool,
    pub(super) cores_free: u32,
    /// Number of further leases that the host accepts while it is available. A lease counts once for
    /// each of its cores.
    pub(super) room: u32,
    /// Number of cores without a lease; 0 while the host is not available.
    pub(super) idle: u32,
    /// Entry of the host in `OracleSim::free`.
    pub(super) place: Option<u32>,
    pub(super) memory_free: u64,
    /// Leases that have all inputs and wait for a core.
    pub(super) queue: VecDeque<LeaseKey>,
    pub(super) leases: Vec<LeaseKey>,
    /// Tasks that the host was executing when it went down.
    pub(super) orphans: Vec<TaskId>,
    /// Transfers that the host was sending when it went down.
    pub(super) stalled: Vec<TransferKey>,
}

impl HostState {
    /// Returns the number of further leases that the host accepts now.
    pub(super) fn free_leases(&self) -> u32 {
        if self.up && !self.owner_active { self.room } else { 0 }
    }
}

/// Changes to report to the policy at the end of the instant.
#[derive(Debug, Default)]
pub(super) struct PolicyUpdates {
    pub(super) revealed: Vec<TaskId>,
    /// Tasks that were ready and may no longer be placed.
    pub(super) unready: Vec<TaskId>,
    pub(super) ready: Vec<TaskId>,
    /// Hosts whose outage was detected.
    pub(super) lost_hosts: Vec<HostId>,
    /// Hosts whose owners have begun to use them.
    pub(super) owned_hosts: Vec<HostId>,
    pub(super) done: Vec<(TaskId, HostId)>,
}

impl PolicyUpdates {
    pub(super) fn clear(&mut self) {
        self.revealed.clear();
        self.unready.clear();
        self.lost_hosts.clear();
        self.owned_hosts.clear();
        self.ready.clear();
        self.done.clear();
    }
}

pub(super) struct OracleSim<'a> {
    pub(super) setup: Setup<'a>,
    pub(super) hosts: Hosts,
    pub(super) topology: Topology,
    pub(super) queue: EventQueue<OracleEvent>,
    pub(super) tasks: Vec<TaskState>,
    pub(super) estimates: Vec<f64>,
    pub(super) host_states: Vec<HostState>,
    pub(super) availability: Availability<'a>,
    /// Available hosts with room, each as level x number of hosts + rank by speed. Level 0 has an
    /// idle core; a host on level n accepts its n-th lease beyond its cores.
    pub(super) free: RankSet,
    /// Sum of the idle cores of all hosts.
    pub(super) idle_cores: u64,
    pub(super) is_home: Vec<bool>,
    pub(super) home_start: u32,
    pub(super) replicas: Replicas,
    /// Whether each object exists.
    pub(super) exists: Vec<bool>,
    /// Host that made each object, for [`DataModel::Edges`].
    pub(super) made_at: Vec<HostId>,
    pub(super) leases: Slab<Lease>,
    pub(super) transfers: Transfers,
    pub(super) early: EarlyTransfers,
    /// Number of tasks of each job that are not done, plus results that have not reached the user.
    pub(super) job_left: Vec<u32>,
    pub(super) job_done_at: Vec<SimTime>,
    pub(super) jobs_left: u64,
    pub(super) tasks_left: u64,
    pub(super) updates: PolicyUpdates,
    /// Whether a task became ready or a host got room since the policy returned no placement.
    pub(super) changed: bool,
    /// Time at which to call the policy even if nothing happens.
    pub(super) wake: Option<(SimTime, EventId)>,
    pub(super) records: Vec<TaskRecord>,
    pub(super) totals: Totals,
    pub(super) history: History,
}

impl<'a> OracleSim<'a> {
    pub(super) fn new(setup: Setup<'a>, start: TransferStart) -> Result<Self, RunError> {
        let Setup { graph, platform, .. } = setup;
        let hosts = Hosts::new(platform, setup.seed);
        setup.check_memory()?;
        let topology = Topology::new(platform, &hosts);
        let exists = graph.objects().iter();
        let exists = exists.map(|o| !matches!(o.origin, ObjectOrigin::Product(_))).collect();
        let edges = if setup.data == DataModel::Edges { graph.objects().len() } else { 0 };
        let mut sim = Self {
            queue: EventQueue::default(),
            tasks: Vec::with_capacity(graph.tasks().len()),
            estimates: setup.estimates.of(graph, setup.seed),
            host_states: Vec::with_capacity(hosts.len()),
            availability: Availability::default(),
            free: RankSet::new((setup.ahead as usize + 1) * hosts.len()),
            idle_cores: 0,
            is_home: vec![false; hosts.len()],
            home_start: platform.groups[..setup.home].iter().map(|group| group.count).sum(),
            replicas: Replicas::new(graph.objects().len(), hosts.len()),
            exists,
            made_at: vec![HostId(0); edges],
            leases: Slab::default(),
            transfers: Transfers::new(&setup, &topology, hosts.len()),
            early: EarlyTransfers::new(start, graph.tasks().len()),
            job_left: graph.jobs().iter().map(|job| job.tasks.len() as u32).collect(),
            job_done_at: vec![SimTime::ZERO; graph.jobs().len()],
            jobs_left: graph.jobs().iter().filter(|job| !job.tasks.is_empty()).count() as u64,
            tasks_left: graph.tasks().len() as u64,
            updates: PolicyUpdates::default(),
            changed: false,
            wake: None,
            records: vec![TaskRecord::default(); graph.tasks().len()],
            totals: Totals::default(),
            history: History::default(),
            setup,
            hosts,
            topology,
        };
        sim.start_tasks();
        sim.start_hosts();
        if let Some(first) = graph.jobs().first() {
            sim.queue.schedule(first.arrival, OracleEvent::JobArrived(JobId(0)));
        }
        Ok(sim)
    }

    fn start_tasks(&mut self) {
        let graph = self.setup.graph;
        for task in 0..graph.tasks().len() as u32 {
            let missing = graph.inputs(TaskId(task)).iter();
            let missing = missing.filter(|input| !self.exists[input.index()]).count() as u32;
            self.tasks.push(TaskState {
                phase: Phase::Unrevealed,
                missing,
                attempts: 0,
                ready_at: SimTime::MAX,
            });
        }
    }

    fn start_hosts(&mut self) {
        for job in 0..self.setup.graph.jobs().len() {
            let home = self.home(JobId(job as u32));
            self.is_home[home.index()] = !self.setup.graph.is_batch();
        }
        for host in (0..self.hosts.len() as u32).map(HostId) {
            let group = self.hosts.group(self.setup.platform, host);
            self.host_states.push(HostState {
                up: true,
                cores_free: group.cores,
                room: group.cores + self.setup.ahead,
                memory_free: group.memory,
                ..HostState::default()
            });
            self.update_free(host);
        }
        self.start_outages();
    }

    /// Returns the host from which the user of a job submits.
    pub(super) fn home(&self, job: JobId) -> HostId {
        self.setup.home(job)
    }

    /// Returns whether a host has an object, so that it need not fetch it.
    pub(super) fn has_object(&self, host: HostId, object: ObjectId) -> bool {
        let what = self.setup.graph.object(object);
        let cache = || self.hosts.group(self.setup.platform, host).cache;
        let is_cached = what.bytes == 0
            || match what.origin {
                ObjectOrigin::Source(job) => self.home(job) == host || cache() == CacheState::Warm,
                ObjectOrigin::Common => self.is_home[host.index()] || cache() != CacheState::Cold,
                ObjectOrigin::Product(_) => false,
            };
        is_cached || self.replicas.is_stored(host, object)
    }

    pub(super) fn is_ready(&self, task: TaskId) -> bool {
        self.tasks[task.index()].phase == Phase::Ready
    }

    /// Adds a task to the graph that the policy knows.
    pub(super) fn reveal(&mut self, task: TaskId) {
        if self.tasks[task.index()].phase == Phase::Unrevealed {
            self.updates.revealed.push(task);
            self.tasks[task.index()].phase = Phase::Waiting;
            self.update_ready(task);
        }
    }

    /// Marks a task as ready if all its inputs exist.
    pub(super) fn update_ready(&mut self, task: TaskId) {
        let now = self.queue.now();
        let state = &mut self.tasks[task.index()];
        if state.missing == 0 && matches!(state.phase, Phase::Waiting | Phase::Orphaned) {
            state.phase = Phase::Ready;
            state.ready_at = state.ready_at.min(now);
            self.updates.ready.push(task);
            self.changed = true;
        }
    }

    /// Replaces the time at which to call the policy even if nothing happens.
    pub(super) fn set_wake(&mut self, at: Option<SimTime>) {
        let at = at.map(|at| at.max(self.queue.now() + SimDuration::from_ns(1)));
        if self.wake.map(|(at, _)| at) == at {
            return;
        }
        if let Some((_, event)) = self.wake.take() {
            self.queue.cancel(event);
        }
        self.wake = at.map(|at| (at, self.queue.schedule(at, OracleEvent::PolicyWake)));
    }

    pub(super) fn on_policy_wake(&mut self) {
        self.wake = None;
        self.changed = true;
    }

    /// Updates the entry of a host in the set of free hosts.
    pub(super) fn update_free(&mut self, host: HostId) {
        let (ahead, hosts) = (self.setup.ahead, self.hosts.len() as u32);
        let rank = self.hosts.rank(host);
        let node = &mut self.host_states[host.index()];
        let idle = node.free_leases().saturating_sub(ahead);
        self.idle_cores = self.idle_cores + u64::from(idle) - u64::from(node.idle);
        node.idle = idle;
        let has_room = node.free_leases() > 0;
        let level = (ahead + 1).saturating_sub(node.room);
        let place = has_room.then_some(level * hosts + rank);
        if node.place != place {
            if let Some(old) = std::mem::replace(&mut node.place, place) {
                self.free.remove(old);
            }
            if let Some(new) = place {
                self.free.insert(new);
            }
        }
        self.changed |= has_room;
    }
}
