//! Cores, memory and leases of the hosts, and the order in which hosts accept tasks.

use std::collections::VecDeque;
use std::ops::{Index, IndexMut};

use super::rank_set::RankSet;
use super::{LeaseKey, TransferKey};
use crate::platform::{HostId, Hosts};
use crate::simulation::Setup;
use crate::workload::{Graph, TaskId};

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
    idle: u32,
    cores: u32,
    /// Position of the host by speed.
    rank: u32,
    /// Entry of the host in [`HostStates::free`].
    place: Option<u32>,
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
    /// Returns true if the host is up, and its owner does not use it.
    pub(super) fn is_available(&self) -> bool {
        self.up && !self.owner_active
    }

    /// Returns the number of further leases that the host accepts now.
    pub(super) fn free_leases(&self) -> u32 {
        if self.is_available() { self.room } else { 0 }
    }
}

/// States of all hosts, with an index of those that have room.
pub(super) struct HostStates {
    states: Vec<HostState>,
    ahead: u32,
    /// Available hosts with room, each as level x number of hosts + rank by speed. Level 0 has an
    /// idle core; a host on level n accepts its n-th lease beyond its cores.
    free: RankSet,
    /// Sum of the idle cores of all hosts.
    pub(super) idle_cores: u64,
}

impl HostStates {
    /// Creates hosts that are up and idle.
    pub(super) fn new(setup: &Setup<'_>, hosts: &Hosts) -> Self {
        let state = |host| {
            let group = hosts.group(setup.platform, host);
            HostState {
                up: true,
                cores: group.cores,
                rank: hosts.rank(host),
                cores_free: group.cores,
                room: group.cores + setup.ahead,
                memory_free: group.memory,
                ..HostState::default()
            }
        };
        let free = RankSet::new((setup.ahead as usize + 1) * hosts.len());
        let states = hosts.ids().map(state).collect();
        let mut all = Self { states, ahead: setup.ahead, free, idle_cores: 0 };
        hosts.ids().for_each(|host| _ = all.update(host));
        all
    }

    /// Updates the index after a change of a host's room or availability. Returns true if it has room.
    #[must_use]
    pub(super) fn update(&mut self, host: HostId) -> bool {
        let hosts = self.states.len() as u32;
        let node = &mut self.states[host.index()];
        let idle = node.free_leases().saturating_sub(self.ahead);
        self.idle_cores = self.idle_cores + u64::from(idle) - u64::from(node.idle);
        node.idle = idle;
        let level = (self.ahead + 1).saturating_sub(node.room);
        let place = (node.free_leases() > 0).then_some(level * hosts + node.rank);
        if node.place != place {
            if let Some(old) = std::mem::replace(&mut node.place, place) {
                self.free.remove(old);
            }
            if let Some(new) = place {
                self.free.insert(new);
            }
        }
        place.is_some()
    }

    /// Returns true if any host accepts a lease.
    pub(super) fn has_room(&self) -> bool {
        self.free.first().is_some()
    }

    /// Returns the hosts with room, by level and then by speed.
    pub(super) fn free_hosts(&self, hosts: &Hosts) -> impl Iterator<Item = HostId> + Clone {
        let places = std::iter::successors(self.free.first(), |at| self.free.at_least(at + 1));
        places.map(|place| hosts.at_rank(place % hosts.len() as u32))
    }

    /// Returns the number of a task's cores that a host would give, or the reason why it cannot
    /// accept the task now.
    pub(super) fn share(
        &self,
        graph: &Graph,
        task: TaskId,
        host: HostId,
    ) -> Result<u32, &'static str> {
        let (node, cores) = (&self[host], graph.cores(task));
        if node.free_leases() == 0 {
            return Err("the host has no room");
        }
        if node.memory_free < graph.task(task).memory {
            return Err("the host has too little free memory");
        }
        if cores == 1 {
            return Ok(1);
        }
        if graph.is_batch() {
            let fits = node.idle > 0 && u64::from(cores) <= self.idle_cores;
            return fits.then_some(cores.min(node.idle)).ok_or("too few cores are idle");
        }
        let fits = cores <= node.room.min(node.cores);
        fits.then_some(cores).ok_or("the host has too few free cores")
    }

    /// Chooses idle cores on the fastest hosts other than `host`.
    pub(super) fn partners(
        &self,
        hosts: &Hosts,
        host: HostId,
        mut cores: u32,
    ) -> Vec<(HostId, u32)> {
        if cores == 0 {
            return Vec::new();
        }
        let others = self.free_hosts(hosts).filter(|&other| other != host);
        let shares = others.map_while(|other| {
            let share = cores.min(self[other].idle);
            cores -= share;
            (share > 0).then_some((other, share))
        });
        let shares = shares.collect();
        debug_assert_eq!(cores, 0, "the idle cores are miscounted");
        shares
    }
}

impl Index<HostId> for HostStates {
    type Output = HostState;

    fn index(&self, host: HostId) -> &HostState {
        &self.states[host.index()]
    }
}

impl IndexMut<HostId> for HostStates {
    fn index_mut(&mut self, host: HostId) -> &mut HostState {
        &mut self.states[host.index()]
    }
}
