//! Elements that describe links and routes.

use super::routing::{Edge, End, Kind, ancestors};
use super::units::Quantity;
use super::{Reader, RoutedLink, choice, refuse};
use crate::input::ensure_room;
use crate::input::xml::Element;
use crate::limits::LINKS_MAX;
use crate::platform::Link;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Sharing {
    Shared,
    Split,
    FatPipe,
}

pub(super) const SHARED: (&str, Sharing) = ("SHARED", Sharing::Shared);
pub(super) const SPLIT: (&str, Sharing) = ("SPLITDUPLEX", Sharing::Split);
pub(super) const FULL_DUPLEX: (&str, Sharing) = ("FULLDUPLEX", Sharing::Split);
pub(super) const FAT_PIPE: (&str, Sharing) = ("FATPIPE", Sharing::FatPipe);

impl Reader<'_> {
    /// Adds kinds of links, each with their number. Returns the first link in both directions.
    pub(super) fn add_links(
        &mut self,
        element: &Element,
        kinds: &[(u64, Link)],
        sharing: Sharing,
    ) -> Result<[u32; 2], String> {
        let links = &mut self.routes.links;
        let ways = if sharing == Sharing::Split { 2 } else { 1 };
        let count = kinds.iter().map(|(count, _)| *count).fold(0, u64::saturating_add);
        let total = count.saturating_mul(ways).saturating_add(links.len() as u64);
        if total > LINKS_MAX {
            return Err(element.error(format_args!("the platform has more than {LINKS_MAX} links")));
        }
        if total > links.capacity() as u64 {
            ensure_room(2 * total * size_of::<RoutedLink>() as u64)?;
            links.reserve(total as usize - links.len());
        }
        let (up, is_shared) = (links.len() as u64, sharing != Sharing::FatPipe);
        for &(count, link) in (0..ways).flat_map(|_| kinds) {
            links.resize(links.len() + count as usize, RoutedLink { link, is_shared });
        }
        Ok([up as u32, (total - count) as u32])
    }

    /// Reads a `<link>`, or the `<backbone>` of a zone.
    pub(super) fn link(&mut self, element: &Element, zone: Option<usize>) -> Result<(), String> {
        element.ignore_others(&["id", "bandwidth", "latency", "sharing_policy"], self.notes);
        self.ignore_children(element);
        let id = element.need("id")?;
        let sharings = [SHARED, SPLIT, FULL_DUPLEX, FAT_PIPE].map(|(word, it)| (word, Some(it)));
        let sharings = [&sharings[..], &[("WIFI", None)]].concat();
        let sharing = choice(element, "sharing_policy", &sharings)?;
        let latency_s = Quantity::Time.get(element, "latency")?.unwrap_or(0.0);
        // A link of Wi-Fi has a list of bandwidths.
        let bandwidth = sharing.map(|_| Quantity::Bandwidth.need(element, "bandwidth"));
        let link = Link { bandwidth: bandwidth.unwrap_or(Ok(f64::INFINITY))?, latency_s };
        let [up, down] =
            self.add_links(element, &[(1, link)], sharing.unwrap_or(Sharing::Shared))?;
        let support = match sharing {
            Some(_) => refuse(element, &["bandwidth_file", "latency_file", "state_file", "state"]),
            None => Err(element.error("WIFI is not supported")),
        };
        if let Err(reason) = support {
            self.routes.unsupported.extend([(up, reason.clone()), (down, reason)]);
        }
        let mut names = vec![(id.to_owned(), [up, down])];
        if up != down {
            names.extend([(format!("{id}_UP"), [up; 2]), (format!("{id}_DOWN"), [down; 2])]);
        }
        for (name, numbers) in names {
            if self.link_names.insert(name, numbers).is_some() {
                return Err(element.error(format_args!("the id {id} is used twice")));
            }
        }
        if let Some(zone) = zone.filter(|_| element.name() == "backbone")
            && let Kind::Zone(zone) = &mut self.routes.points[zone].kind
        {
            zone.backbone = Some(up);
        }
        Ok(())
    }

    /// Returns both directions of the link that an attribute names.
    pub(super) fn find_link(&self, element: &Element, attribute: &str) -> Result<[u32; 2], String> {
        let id = element.need(attribute)?;
        let unknown = || element.error(format_args!("no link before it has the id {id}"));
        self.link_names.get(id).copied().ok_or_else(unknown)
    }

    /// Returns the place that an attribute names, and whether it is a whole zone.
    pub(super) fn find(&self, element: &Element, attribute: &str) -> Result<(End, bool), String> {
        let name = element.need(attribute)?;
        let in_cluster = |&point: &usize| {
            let Kind::Cluster(cluster) = &self.routes.points[point].kind else { return None };
            Some((End { point, rank: Some(cluster.rank_of(name)?) }, false))
        };
        let found = self.names.get(name).copied();
        found.or_else(|| self.clusters.iter().find_map(in_cluster)).ok_or_else(|| {
            element.error(format_args!(
                "{attribute}: no host, router or zone before it has the id {name}"
            ))
        })
    }

    /// Reads the links of a host in a zone with `routing="Cluster"`.
    pub(super) fn host_link(&mut self, element: &Element) -> Result<(), String> {
        element.ignore_others(&["id", "up", "down"], self.notes);
        let (up, down) = (self.find_link(element, "up")?[0], self.find_link(element, "down")?[1]);
        let (host, _) = self.find(element, "id")?;
        self.routes.points[host.point].spokes = Some([Some(up), Some(down)]);
        Ok(())
    }

    /// Records that the routes between two places are not those of their zones.
    pub(super) fn bypass(&mut self, element: &Element) -> Result<(), String> {
        let ends = [self.find(element, "src")?.0.point, self.find(element, "dst")?.0.point];
        self.routes.blocked.insert(ends, element.error("this element is not supported"));
        Ok(())
    }

    /// Returns the point at one end of a route, and the host or router at which its links end, if
    /// that lies within the point.
    fn end(
        &self,
        element: &Element,
        zone: Option<usize>,
        end: &str,
    ) -> Result<(usize, Option<End>), String> {
        let points = &self.routes.points;
        let named = self.find(element, end)?;
        let point = named.0.point;
        if points[point].parent != zone {
            let name = element.need(end)?;
            return Err(element.error(format_args!("{name} is not directly in this zone")));
        }
        let (gateway, is_zone) = match element.name() {
            "route" => named,
            _ => self.find(element, &format!("gw_{end}"))?,
        };
        let is_within = !is_zone && ancestors(points, gateway.point).any(|it| it == point);
        Ok((point, is_within.then_some(gateway)))
    }

    pub(super) fn route(&mut self, element: &Element, zone: Option<usize>) -> Result<(), String> {
        element.ignore_others(&["src", "dst", "gw_src", "gw_dst", "symmetrical"], self.notes);
        let (from, to) = (self.end(element, zone, "src")?, self.end(element, zone, "dst")?);
        if from.0 == to.0 {
            self.notes.ignore("routes from a host to itself");
            return Ok(());
        }
        let (mut out, mut back) = (Vec::new(), Vec::new());
        for hop in &element.children {
            hop.ignore_others(&["id", "direction"], self.notes);
            let numbers = self.find_link(hop, "id")?;
            let way =
                choice(hop, "direction", &[("NONE", None), ("UP", Some(0)), ("DOWN", Some(1))])?;
            if way.is_none() && numbers[0] != numbers[1] {
                let id = hop.need("id")?;
                return Err(hop.error(format_args!("link {id} is split, and direction is missing")));
            }
            out.push(numbers[way.unwrap_or(0)]);
            back.push(numbers[1 - way.unwrap_or(0)]);
        }
        let is_empty = out.is_empty();
        back.reverse();
        let ways = choice(element, "symmetrical", &[("YES", 2), ("NO", 1)])?;
        for (from, to, links) in [(from, to, out), (to, from, back)].into_iter().take(ways) {
            let gateways = match from.1.zip(to.1) {
                None => Err("an end of the route is no host or router of its zone"),
                Some(_) if is_empty => Err("the route has no link"),
                Some(ends) => Ok(ends.into()),
            };
            let gateways = gateways.map_err(|problem| element.error(problem).into());
            let points = &mut self.routes.points;
            if points[from.0].edges.insert(to.0, Edge { gateways, links: links.into() }).is_some() {
                let (from, to) = (&points[from.0].name, &points[to.0].name);
                return Err(
                    element.error(format_args!("a route from {from} to {to} exists already"))
                );
            }
        }
        Ok(())
    }
}
