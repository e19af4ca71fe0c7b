//! Network models: the time that transfers take.
//!
//! A transfer crosses the access link of its source, then the uplink of the source's group, the
//! backbone, the uplink of the other group, and the access link of its destination. Within a group
//! it skips both uplinks. It waits for the sum of the latencies and then moves its bytes:
//!
//! - [`Model::Constant`]: at the smallest bandwidth on the path, independent of other transfers.
//!   One event per transfer. This model ignores contention: a thousand workers that fetch from one
//!   host appear a thousand times as fast as they are.
//! - [`Model::Fair`]: links are shared by max-min fairness ([`FairShare`]), which long TCP flows of
//!   equal round-trip times approximate. Slow start, packet loss, the bias of TCP against long
//!   round trips and protocol overhead are left to the models of TCP below.
//!
//! A platform file replaces these links by its own routes. With a model of TCP (`network = "cm02"` or
//! `"lv08"`), shares are weighted by latency, a window limits each transfer, and acknowledgements
//! load the way back, as in SimGrid.
//!
//! No model fetches one object from several sources, or ranges of it.

mod exchange;
mod fair_share;
mod flows;

pub(crate) use exchange::Exchange;
pub use fair_share::{FairShare, FlowId};
pub(crate) use flows::Flows;

use std::sync::{Arc, OnceLock};

use crate::limits::HOPS_MAX;
use crate::platform::{HostId, Hosts, Link, Platform, RoutedLink, Routes, Tcp};

/// Memory of a simulation for each link, in bytes.
pub(crate) const LINK_BYTES: u64 = 128;

/// Bytes of acknowledgements for each byte of data.
const ACKNOWLEDGEMENTS: f64 = 0.05;

/// Network model.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Model {
    /// Transfers do not affect each other.
    Constant,
    /// Transfers share links by max-min fairness.
    Fair,
}

/// Shared links that a transfer crosses, as numbers of [`Topology`], and its claim on them.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Path {
    /// Links of the data, then links of the acknowledgements.
    links: [u32; 2 * HOPS_MAX],
    length: u8,
    back_length: u8,
    /// Rate that the transfer cannot exceed, whatever its share of the links.
    limit: f64,
    /// Share of a link, relative to that of other transfers.
    weight: f64,
}

// The limit and the weight are never NaN.
impl Eq for Path {}

impl Default for Path {
    fn default() -> Self {
        Self { links: [0; _], length: 0, back_length: 0, limit: f64::INFINITY, weight: 1.0 }
    }
}

impl Path {
    /// Returns the links.
    pub fn links(&self) -> &[u32] {
        &self.links[..usize::from(self.length)]
    }

    /// Appends a link, unless the path has its maximum length of [`HOPS_MAX`].
    pub fn push(&mut self, link: u32) {
        if let Some(place) = self.links[..HOPS_MAX].get_mut(usize::from(self.length)) {
            *place = link;
            self.length += 1;
        }
    }

    /// Appends a link of the acknowledgements.
    fn push_back(&mut self, link: u32) {
        self.links[HOPS_MAX + usize::from(self.back_length)] = link;
        self.back_length += 1;
    }

    /// Returns the links of both directions, each with the bytes that cross it per byte of data.
    fn loads(&self) -> impl Iterator<Item = (u32, f64)> {
        let back = &self.links[HOPS_MAX..][..usize::from(self.back_length)];
        let back = back.iter().map(|&link| (link, ACKNOWLEDGEMENTS));
        self.links().iter().map(|&link| (link, 1.0)).chain(back)
    }
}

/// Links of a platform. Without a platform file, their numbers are: two per host (out, in), two per
/// group (out, in), the backbone.
#[derive(Debug)]
pub struct Topology {
    /// Bandwidths that are left for data.
    bandwidth: Vec<f64>,
    latencies_s: Vec<f64>,
    is_shared: Vec<bool>,
    groups_at: usize,
    routes: Option<Arc<Routes>>,
    tcp: Option<Tcp>,
    /// Latency and rate that no path falls behind.
    worst: (f64, f64),
    /// Message about the first path that was needed and has no route.
    gap: OnceLock<String>,
}

impl Topology {
    /// Collects the links of these hosts.
    pub fn new(platform: &Platform, hosts: &Hosts) -> Self {
        let (routes, tcp) = (platform.simgrid.routes.clone(), platform.simgrid.tcp);
        let factor = tcp.map_or(1.0, |tcp| tcp.bandwidth_factor);
        let parts =
            |RoutedLink { link, is_shared }| (link.bandwidth * factor, link.latency_s, is_shared);
        let (bandwidth, latencies_s, is_shared): (Vec<f64>, Vec<f64>, _) = match &routes {
            Some(routes) => routes.links.iter().copied().map(parts).collect(),
            None => {
                let groups = (0..hosts.len() as u32).map(|h| hosts.group(platform, HostId(h)));
                let accesses = groups.map(|group| (group.access, group.access_upload));
                let uplinks =
                    platform.groups.iter().map(|group| (group.uplink, group.uplink_upload));
                let links = accesses.chain(uplinks).flat_map(|(link, upload)| {
                    [
                        link.map(|link| Link {
                            bandwidth: upload.unwrap_or(link.bandwidth),
                            ..link
                        }),
                        link,
                    ]
                });
                let links = links.chain([platform.backbone]);
                let links = links
                    .map(|link| link.unwrap_or(Link { latency_s: 0.0, bandwidth: f64::INFINITY }));
                links
                    .map(|link| parts(RoutedLink { link, is_shared: link.bandwidth.is_finite() }))
                    .collect()
            }
        };
        // One link more than a path can have covers the rounding of sums.
        let links = 1 + if routes.is_some() { HOPS_MAX } else { 5 };
        let latency_s = links as f64 * latencies_s.iter().copied().fold(0.0, f64::max)
            + routes.as_ref().map_or(0.0, |routes| routes.distance_max_s());
        let worst = (latency_s, bandwidth.iter().copied().fold(f64::INFINITY, f64::min));
        let (groups_at, gap) = (2 * hosts.len(), OnceLock::new());
        Self { bandwidth, latencies_s, is_shared, groups_at, routes, tcp, worst, gap }
    }

    /// Visits the links from one host to another, and returns the latency that belongs to none of
    /// them. Returns `None` if a platform file has no usable route.
    fn walk(
        &self,
        hosts: &Hosts,
        from: HostId,
        to: HostId,
        mut cross: impl FnMut(usize),
    ) -> Option<f64> {
        if from == to {
            return Some(0.0);
        }
        let (source, target) = (hosts.group_index(from), hosts.group_index(to));
        if let Some(routes) = &self.routes {
            let route = routes.between((source, from.0), (target, to.0)).ok()?;
            route.links().iter().for_each(|&link| cross(link as usize));
            return Some(route.distance_s);
        }
        cross(2 * from.index());
        if source != target {
            cross(self.groups_at + 2 * source);
        }
        cross(self.bandwidth.len() - 1);
        if source != target {
            cross(self.groups_at + 2 * target + 1);
        }
        cross(2 * to.index() + 1);
        Some(0.0)
    }

    /// Returns whether data can move from one host to another.
    pub(crate) fn has_route(&self, hosts: &Hosts, from: HostId, to: HostId) -> bool {
        self.routes.is_none() || self.find_path(hosts, from, to).is_some()
    }

    /// Returns an error if [`Self::path`] was called for two hosts without a route.
    pub(crate) fn check_routes(&self) -> Result<(), String> {
        self.gap.get().map_or(Ok(()), |gap| Err(gap.clone()))
    }

    /// Returns the seconds until the first byte arrives, and the rate that the window of TCP allows,
    /// for the sum of the latencies of a path.
    fn delay_and_limit(&self, latency_s: f64) -> (f64, f64) {
        self.tcp.map_or((latency_s, f64::INFINITY), |tcp| {
            (latency_s * tcp.latency_factor, tcp.bandwidth_factor * tcp.window / (2.0 * latency_s))
        })
    }

    /// Returns the path of a transfer, and its latency in seconds. If a platform file has no route for
    /// it, the path is empty, and the simulation ends with an error.
    pub fn path(&self, hosts: &Hosts, from: HostId, to: HostId) -> (Path, f64) {
        self.find_path(hosts, from, to).unwrap_or_else(|| {
            // The route that is missing may be that of the acknowledgements.
            let gap = self.explain(hosts, from, to).or_else(|| self.explain(hosts, to, from));
            self.gap.get_or_init(|| gap.unwrap_or_default());
            (Path::default(), 0.0)
        })
    }

    /// Returns the message about two hosts without a usable route.
    fn explain(&self, hosts: &Hosts, from: HostId, to: HostId) -> Option<String> {
        let [from, to] = [from, to].map(|host| (hosts.group_index(host), host.0));
        let routes = self.routes.as_ref()?;
        Some(routes.explain(from, to, routes.between(from, to).err()?))
    }

    /// Returns whether all transfers take no time.
    pub(crate) fn is_instant(&self) -> bool {
        self.routes.is_none() && self.worst == (0.0, f64::INFINITY)
    }

    /// Returns the latency and the bandwidth of an idle path. Hosts without a route count as far
    /// apart.
    pub(crate) fn idle_link(&self, hosts: &Hosts, from: HostId, to: HostId) -> (f64, f64) {
        let path = self.find_path(hosts, from, to);
        path.map_or(self.worst, |(path, latency_s)| (latency_s, self.bottleneck(&path)))
    }

    fn find_path(&self, hosts: &Hosts, from: HostId, to: HostId) -> Option<(Path, f64)> {
        let mut path = Path::default();
        let (mut latency_s, mut queued_s) = (0.0, 0.0);
        let distance_s = self.walk(hosts, from, to, |link| {
            latency_s += self.latencies_s[link];
            if let Some(tcp) = &self.tcp {
                queued_s += tcp.queued_bytes * tcp.bandwidth_factor / self.bandwidth[link];
            }
            if self.is_shared[link] {
                path.push(link as u32);
            } else {
                path.limit = path.limit.min(self.bandwidth[link]);
            }
        })?;
        latency_s += distance_s;
        let (delay_s, limit) = self.delay_and_limit(latency_s);
        path.limit = path.limit.min(limit);
        // Without latency, SimGrid leaves the weight at 1.
        if self.tcp.is_some() && latency_s > 0.0 {
            path.weight = 1.0 / (latency_s + queued_s);
        }
        if self.tcp.is_some_and(|tcp| tcp.cross_traffic) {
            self.walk(hosts, to, from, |link| {
                if self.is_shared[link] {
                    path.push_back(link as u32);
                } else {
                    path.limit = path.limit.min(self.bandwidth[link] / ACKNOWLEDGEMENTS);
                }
            })?;
        }
        Some((path, delay_s))
    }

    /// Returns the smallest bandwidth on the path, in bytes per second.
    pub fn bottleneck(&self, path: &Path) -> f64 {
        path.links().iter().map(|&link| self.bandwidth[link as usize]).fold(path.limit, f64::min)
    }

    /// Returns the seconds that a transfer takes without other transfers, and without its
    /// acknowledgements. Hosts without a route count as far apart.
    pub fn uncontended_s(&self, hosts: &Hosts, from: HostId, to: HostId, bytes: u64) -> f64 {
        let (mut latency_s, mut rate) = (0.0, f64::INFINITY);
        let distance_s = self.walk(hosts, from, to, |link| {
            latency_s += self.latencies_s[link];
            rate = rate.min(self.bandwidth[link]);
        });
        self.seconds(distance_s.map_or(self.worst, |more_s| (latency_s + more_s, rate)), bytes)
    }

    /// Returns an upper bound of [`Self::uncontended_s`] for any two hosts.
    pub(crate) fn uncontended_max_s(&self, bytes: u64) -> f64 {
        self.seconds(self.worst, bytes)
    }

    fn seconds(&self, (latency_s, rate): (f64, f64), bytes: u64) -> f64 {
        let (delay_s, limit) = self.delay_and_limit(latency_s);
        delay_s + bytes as f64 / rate.min(limit)
    }
}
