//! The simulated world: hosts, their members and stores, virtual time, and the measurements.

use std::collections::BTreeSet;

use mesh_protocol::peer::StreamId;
use mesh_protocol::sched::lease::Leases;
use mesh_protocol::time::Time;
use mesh_protocol::wire::admission::TicketId;

use super::event::{MeshEvent, StreamEnd};
use super::member::{Action, SimMember};
use super::node_limits::{Limit, static_limits};
use super::store::Store;
use crate::kernel::{EventQueue, SimDuration, SimTime};
use crate::network::Topology;
use crate::platform::{HostGroup, HostId, Hosts, OutageKind};
use crate::simulation::{Availability, History, Setup, TaskRecord, Totals};
use crate::workload::{ObjectId, TaskId};

/// State that all parts of the engine act on. It schedules events, and applies none.
pub(super) struct MeshWorld<'a> {
    pub(super) setup: Setup<'a>,
    pub(super) hosts: Hosts,
    pub(super) topology: Topology,
    pub(super) queue: EventQueue<MeshEvent>,
    pub(super) members: Vec<Option<Box<SimMember>>>,
    /// Number of restarts of each host. Events for an earlier incarnation are ignored.
    pub(super) incarnations: Vec<u32>,
    /// Time at which others detect the last outage of each host.
    pub(super) detected_at: Vec<SimTime>,
    pub(super) is_home: Vec<bool>,
    /// Hosts of users, in the order of their numbers.
    pub(super) homes: Vec<HostId>,
    pub(super) stores: Vec<Store>,
    pub(super) records: Vec<TaskRecord>,
    /// Number of executions started for each task; a second copy counts as another one.
    pub(super) executions: Vec<u32>,
    pub(super) totals: Totals,
    pub(super) history: History,
    /// Limits of real nodes that the simulation has reached.
    pub(super) limits: BTreeSet<Limit>,
    pub(super) availability: Availability<'a, MeshEvent>,
}

impl<'a> MeshWorld<'a> {
    /// Creates a world in which no host is up.
    pub(super) fn new(setup: Setup<'a>) -> Self {
        let hosts = Hosts::new(setup.platform, setup.seed);
        let tasks = setup.graph.tasks().len();
        let is_home = setup.homes(&hosts);
        let homes = Vec::from_iter(hosts.ids().filter(|host| is_home[host.index()]));
        let quota = |host: HostId| {
            hosts.group(setup.platform, host).store.filter(|_| !is_home[host.index()])
        };
        let stores = hosts.ids().map(|host| Store::new(quota(host))).collect();
        Self {
            topology: Topology::new(setup.platform, &hosts),
            queue: EventQueue::default(),
            members: (0..hosts.len()).map(|_| None).collect(),
            incarnations: vec![0; hosts.len()],
            detected_at: vec![SimTime::ZERO; hosts.len()],
            records: vec![TaskRecord::default(); tasks],
            executions: vec![0; tasks],
            totals: Totals::default(),
            history: History::default(),
            limits: static_limits(&setup, homes.len()),
            availability: Availability::new(&setup, &is_home, MeshEvent::Host),
            setup,
            hosts,
            is_home,
            homes,
            stores,
        }
    }

    pub(super) fn group(&self, host: HostId) -> &'a HostGroup {
        self.hosts.group(self.setup.platform, host)
    }

    pub(super) fn schedule_outage(&mut self, kind: OutageKind, host: HostId) {
        self.availability.schedule(kind, host, &mut self.queue, &mut self.history);
    }

    pub(super) fn cores(&self, host: HostId) -> u32 {
        self.group(host).cores
    }

    pub(super) fn time(&self) -> Time {
        self.queue.now().into()
    }

    pub(super) fn member(&mut self, host: HostId) -> Option<&mut SimMember> {
        self.members[host.index()].as_deref_mut()
    }

    /// Returns the lease machine of a requester that is up.
    pub(super) fn leases(&self, home: HostId) -> Option<&Leases> {
        self.members[home.index()].as_ref()?.leases()
    }

    /// Returns the position of the stream that a member knows by this id at one end.
    pub(super) fn stream(&self, host: HostId, end: StreamEnd, id: StreamId) -> Option<u32> {
        self.members[host.index()].as_ref()?.streams[end as usize].get(&id).copied()
    }

    /// Passes an input to a member and returns the actions that it requests.
    pub(super) fn handle(
        &mut self,
        host: HostId,
        act: impl FnOnce(&mut SimMember, Time, &mut Vec<Action>),
    ) -> Vec<Action> {
        let now = self.time();
        let mut actions = Vec::new();
        if let Some(member) = &mut self.members[host.index()] {
            // A deadline precedes the inputs of its instant, whenever its timer was scheduled.
            let instant = self.queue.now();
            let is_first = std::mem::replace(&mut member.driven_at, instant) < instant;
            if is_first && member.timer.is_some_and(|(at, _)| at <= instant) {
                member.on_timer(now, &mut actions);
                member.process_pending(now, &mut actions);
            }
            act(member, now, &mut actions);
            member.process_pending(now, &mut actions);
        }
        actions
    }

    /// Returns the ticket with which a volunteer has joined. The hosts of a group use its tickets in turn.
    pub(super) fn ticket(&self, host: HostId) -> Option<TicketId> {
        let tickets = self.group(host).tickets.filter(|_| !self.is_home[host.index()])?;
        let number = (self.hosts.group_index(host) as u128) << 32 | u128::from(host.0 % tickets);
        Some(TicketId(number.to_le_bytes()))
    }

    pub(super) fn is_volunteer(&self, host: HostId) -> bool {
        self.ticket(host).is_some()
    }

    pub(super) fn has_object(&self, host: HostId, object: ObjectId) -> bool {
        self.setup.is_cached(&self.hosts, &self.is_home, host, object)
            || self.stores[host.index()].contains(object)
    }

    pub(super) fn can_send(&self, host: HostId, object: ObjectId) -> bool {
        self.members[host.index()].is_some() && self.has_object(host, object)
    }

    pub(super) fn round_trip(&self, one: HostId, other: HostId) -> SimDuration {
        let latency = |from, to| self.topology.path(&self.hosts, from, to).1;
        SimDuration::from_seconds(latency(one, other) + latency(other, one))
    }

    /// Draws the duration of the next execution of a task.
    pub(super) fn draw_duration(&mut self, task: TaskId, host: HostId) -> SimDuration {
        self.executions[task.index()] += 1;
        self.setup.duration(&self.hosts, task, host, self.executions[task.index()])
    }

    pub(super) fn store_outputs(&mut self, host: HostId, task: TaskId) {
        let (graph, store) = (self.setup.graph, &mut self.stores[host.index()]);
        graph.outputs(task).for_each(|object| store.insert(graph, object));
        self.totals.summary.evicted_bytes += store.collect(graph);
    }

    pub(super) fn count_check_time(&mut self, took: SimDuration) {
        self.totals.busy_core_s += took.seconds();
        self.totals.summary.checked_core_s += took.seconds();
    }

    /// Records the limit if the running tasks of a host exceed its memory.
    pub(super) fn check_memory_sum(&mut self, host: HostId) {
        let memory = self.group(host).memory;
        let Some(member) = self.members[host.index()].as_ref().filter(|_| memory < u64::MAX) else {
            return;
        };
        if member.running_memory > memory.into() {
            self.limits.insert(Limit::MemorySum);
        }
    }
}
