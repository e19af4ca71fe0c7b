//! Clusters and cabinets: many equal hosts in one element.

use std::ops::RangeInclusive;

use super::fabric::{Cluster, Fabric};
use super::links::{FAT_PIPE, FULL_DUPLEX, SHARED, SPLIT, Sharing};
use super::routing::{End, Kind};
use super::units::Quantity;
use super::{Reader, choice};
use crate::input::xml::Element;
use crate::limits::HOSTS_MAX;
use crate::platform::Link;

const KNOWN: [&str; 17] = [
    "id",
    "prefix",
    "suffix",
    "radical",
    "speed",
    "power",
    "core",
    "bw",
    "lat",
    "sharing_policy",
    "topology",
    "topo_parameters",
    "bb_bw",
    "bb_lat",
    "bb_sharing_policy",
    "router_id",
    "limiter_link",
];

#[derive(Clone, Copy)]
enum Topology {
    Flat,
    Torus,
    FatTree,
    Dragonfly,
}

impl Reader<'_> {
    pub(super) fn cluster(&mut self, element: &Element, zone: Option<usize>) -> Result<(), String> {
        element.ignore_others(&KNOWN, self.notes);
        let (id, radical) = (element.need("id")?, radical(element)?);
        let fabric = self.fabric(element)?;
        let hosts = self.count_hosts(element, &radical, fabric.as_ref())?;

        let (bandwidth, latency_s) =
            (Quantity::Bandwidth.need(element, "bw")?, Quantity::Time.need(element, "lat")?);
        let sharings = [SPLIT, FULL_DUPLEX, SHARED, FAT_PIPE];
        let sharing = match choice(element, "sharing_policy", &sharings)? {
            // SimGrid has fat pipes only in flat clusters.
            Sharing::FatPipe if fabric.is_some() => Sharing::Shared,
            sharing => sharing,
        };
        let bundles = fabric.as_ref().map_or_else(|| vec![(u64::from(hosts), 1)], Fabric::bundles);
        let bundles = Vec::from_iter(bundles.into_iter().map(|(count, cables)| {
            (count, Link { bandwidth: bandwidth * f64::from(cables), latency_s })
        }));
        let links = self.add_links(element, &bundles, sharing)?;
        let nodes = fabric.as_ref().map_or(u64::from(hosts), Fabric::nodes);
        let limiters = Quantity::Bandwidth.get(element, "limiter_link")?.map(|bandwidth| {
            self.add_links(element, &[(nodes, Link { bandwidth, latency_s: 0.0 })], Sharing::Shared)
        });
        let limiters = limiters.transpose()?.map(|[first, _]| first);
        let backbone = self.backbone(element)?;
        if backbone.is_some() && fabric.is_some() {
            self.notes.ignore("the backbone of a cluster that is not flat");
        }

        let affixes = ["prefix", "suffix"].map(|name| element.get(name).unwrap_or("").to_owned());
        let router = format!("{}{id}_router{}", affixes[0], affixes[1]);
        let is_cabinet = element.name() == "cabinet";
        let cluster =
            Cluster { fabric, links, limiters, backbone, is_cabinet, affixes, radical, hosts };
        let point = self.point(element, zone, Kind::Cluster(Box::new(cluster)))?;
        self.clusters.push(point);
        if is_cabinet {
            self.routes.points[point].spokes = Some([None; 2]);
        } else {
            let router = element.get("router_id").unwrap_or(&router);
            self.name(element, router, (End { point, rank: None }, false))?;
        }
        self.group(element, hosts, point)
    }

    fn fabric(&mut self, element: &Element) -> Result<Option<Fabric>, String> {
        let topologies = [
            ("FLAT", Topology::Flat),
            ("TORUS", Topology::Torus),
            ("FAT_TREE", Topology::FatTree),
            ("DRAGONFLY", Topology::Dragonfly),
        ];
        let text = element.get("topo_parameters").unwrap_or("");
        let (fabric, example) = match choice(element, "topology", &topologies)? {
            Topology::Flat => return Ok(None),
            Topology::Torus => (Fabric::torus(text), "a TORUS such as 3,2,2"),
            Topology::FatTree => {
                (Fabric::fat_tree(text, self.tree_hosts), "a FAT_TREE such as 2;4,4;1,2;1,2")
            }
            Topology::Dragonfly => (Fabric::dragonfly(text), "a DRAGONFLY such as 3,4;4,3;5,1;2"),
        };
        let wrong = || element.error(format_args!("topo_parameters is {text:?}, not {example}"));
        fabric.map(Some).ok_or_else(wrong)
    }

    /// Returns the number of hosts: that of the topology, or else that of `radical`.
    fn count_hosts(
        &mut self,
        element: &Element,
        radical: &[RangeInclusive<u32>],
        fabric: Option<&Fabric>,
    ) -> Result<u32, String> {
        let named: u64 = radical.iter().map(|it| u64::from(it.end() - it.start()) + 1).sum();
        if named + u64::from(self.hosts) > HOSTS_MAX {
            return Err(element.error(format_args!("the platform has more than {HOSTS_MAX} hosts")));
        }
        let hosts = fabric.map_or(named, Fabric::hosts);
        let mismatch = format_args!("topo_parameters has {hosts} hosts, and radical {named}");
        if hosts > named {
            return Err(element.error(mismatch));
        } else if hosts < named {
            self.notes.count("hosts beyond the topology are left out", element.error(mismatch));
        }
        if let Some(Fabric::FatTree { .. }) = fabric {
            self.tree_hosts += hosts as u32;
        }
        Ok(hosts as u32)
    }

    fn backbone(&mut self, element: &Element) -> Result<Option<u32>, String> {
        let latency_s = Quantity::Time.get(element, "bb_lat")?.unwrap_or(0.0);
        if element.get("bb_bw").is_none() && latency_s == 0.0 {
            return Ok(None);
        }
        let link = Link { bandwidth: Quantity::Bandwidth.need(element, "bb_bw")?, latency_s };
        let sharing = choice(element, "bb_sharing_policy", &[SHARED, FAT_PIPE])?;
        Ok(Some(self.add_links(element, &[(1, link)], sharing)?[0]))
    }
}

/// Parses the numbers of the hosts, a list such as `0-9,20`.
fn radical(element: &Element) -> Result<Vec<RangeInclusive<u32>>, String> {
    let text = element.need("radical")?;
    let range = |range: &str| {
        let (low, high) = range.split_once('-').unwrap_or((range, range));
        Some(low.trim().parse().ok()?..=high.trim().parse().ok()?).filter(|it| !it.is_empty())
    };
    let ranges: Option<_> = text.split(',').map(range).collect();
    ranges.ok_or_else(|| {
        element.error(format_args!("radical is {text:?}, not a list such as 0-9,20"))
    })
}
