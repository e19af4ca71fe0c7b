//! Hosts of one simulation, with the speeds that the seed determines.

use super::{HostGroup, Platform};
use crate::kernel::{Distribution, Purpose, RandomStream};

/// Number of a host. Hosts are numbered over all groups, in the order of the file.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct HostId(pub u32);

impl HostId {
    /// Returns the number as an index.
    pub fn index(self) -> usize {
        self.0 as usize
    }
}

/// Hosts of one simulation.
#[derive(Debug)]
pub struct Hosts {
    speed: Vec<f64>,
    group: Vec<u32>,
    /// Hosts by falling speed, then by number.
    by_speed: Vec<HostId>,
    /// Position of each host in `by_speed`.
    rank: Vec<u32>,
}

/// Minimum of a random speed, and of a speed of 0. A slower host would make no progress.
pub(super) const SPEED_MIN: f64 = 1e-3;

impl Hosts {
    /// Draws the speed of each host.
    pub fn new(platform: &Platform, seed: u64) -> Self {
        let mut speed = Vec::new();
        let mut group = Vec::new();
        for (index, kind) in platform.groups.iter().enumerate() {
            for _ in 0..kind.count {
                let mut rng = RandomStream::new(seed, Purpose::Speed, speed.len() as u64);
                speed.push(match kind.speed {
                    Distribution::Constant(speed) if speed > 0.0 => speed,
                    other => other.sample(&mut rng).max(SPEED_MIN),
                });
                group.push(index as u32);
            }
        }
        let mut by_speed: Vec<HostId> = (0..speed.len() as u32).map(HostId).collect();
        by_speed
            .sort_by(|a, b| speed[b.index()].total_cmp(&speed[a.index()]).then_with(|| a.cmp(b)));
        let mut rank = vec![0; speed.len()];
        for (place, host) in by_speed.iter().enumerate() {
            rank[host.index()] = place as u32;
        }
        Self { speed, group, by_speed, rank }
    }

    /// Returns all hosts, in the order of their numbers.
    pub fn ids(&self) -> impl ExactSizeIterator<Item = HostId> + Clone + use<> {
        (0..self.len() as u32).map(HostId)
    }

    /// Returns the number of hosts.
    pub fn len(&self) -> usize {
        self.speed.len()
    }

    /// Returns false: a platform needs at least one host.
    pub fn is_empty(&self) -> bool {
        self.speed.is_empty()
    }

    /// Returns the speed of a host's cores, in seconds of work per second.
    pub fn speed(&self, host: HostId) -> f64 {
        self.speed[host.index()]
    }

    /// Returns the position of a host's group.
    pub fn group_index(&self, host: HostId) -> usize {
        self.group[host.index()] as usize
    }

    /// Returns a host's group.
    pub fn group<'a>(&self, platform: &'a Platform, host: HostId) -> &'a HostGroup {
        &platform.groups[self.group_index(host)]
    }

    /// Returns the host at this position by speed; 0 is the fastest.
    pub fn at_rank(&self, rank: u32) -> HostId {
        self.by_speed[rank as usize]
    }

    /// Returns the position of a host by speed; 0 is the fastest.
    pub fn rank(&self, host: HostId) -> u32 {
        self.rank[host.index()]
    }
}
