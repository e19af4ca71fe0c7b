//! Platform files of SimGrid, versions 3 to 4.1.
//!
//! Each `<host>` and each `<cluster>` becomes a group with its id as the name. Elements that would
//! change results and are not modelled are errors; the others are named in a warning.

mod model;
mod routing;
mod units;

use std::collections::BTreeMap;
use std::sync::Arc;

pub use model::SimGrid;
pub(crate) use model::{RoutedLink, Routes, Tcp};

use model::Site;
use routing::{Edge, NoRoute, Point, Router, ancestors};
use units::Quantity;

use super::{Churn, HostGroup, Link, Profile, UNIT_FLOPS};
use crate::input::xml::Element;
use crate::input::{Format, Notes};
use crate::kernel::Distribution;
use crate::limits::{CORES_MAX, GROUPS_MAX, HOSTS_MAX, POINTS_MAX};

/// Function that returns the text of a file that the platform names.
pub(super) type Opener<'a> = &'a dyn Fn(&str) -> Result<String, String>;

/// Parses a platform.
pub(super) fn parse(
    text: &str,
    open: Opener<'_>,
    notes: &mut Notes,
) -> Result<(Vec<HostGroup>, SimGrid), String> {
    let format = Format::of(text);
    if format != Format::SimGrid {
        return Err(format.misplaced());
    }
    let root = Element::parse(text)?;
    let version = root.need("version")?;
    if !version.parse().is_ok_and(|version: f64| (3.0..=4.1).contains(&version)) {
        return Err(root.error(format_args!("version {version} is not supported, only 3 to 4.1")));
    }
    let mut reader = Reader { open, notes, found: Found::default() };
    reader.children(&root, None)?;
    reader.finish()
}

struct Reader<'a> {
    open: Opener<'a>,
    notes: &'a mut Notes,
    found: Found,
}

#[derive(Default)]
struct Found {
    groups: Vec<HostGroup>,
    speeds: Vec<Option<Arc<Profile>>>,
    /// Site of each group, with its host or router.
    sites: Vec<(Site, usize)>,
    hosts: u32,
    points: Vec<Point>,
    point_names: BTreeMap<String, usize>,
    links: Vec<RoutedLink>,
    /// Numbers of each link in the directions up and down. They are equal unless it is split.
    link_names: BTreeMap<String, [u32; 2]>,
    profiles: BTreeMap<String, Arc<Profile>>,
}

/// Returns an attribute's meaning. Without the attribute, this is the first of the words.
fn choice<T: Copy>(element: &Element, name: &str, words: &[(&str, T)]) -> Result<T, String> {
    let word = element.get(name).unwrap_or(words[0].0);
    let found = words.iter().find(|(known, _)| known.eq_ignore_ascii_case(word));
    found.map(|(_, meaning)| *meaning).ok_or_else(|| {
        let known = Vec::from_iter(words.iter().map(|(known, _)| *known)).join(", ");
        element.error(format_args!("{name}=\"{word}\" is not supported, only {known}"))
    })
}

/// Returns an error if the element has one of these attributes.
fn refuse(element: &Element, names: &[&str]) -> Result<(), String> {
    match names.iter().find(|name| element.get(name).is_some()) {
        Some(name) => Err(element.error(format_args!("{name} is not supported"))),
        None => Ok(()),
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Sharing {
    Shared,
    Split,
    FatPipe,
}

const SHARED: (&str, Sharing) = ("SHARED", Sharing::Shared);
const SPLIT: (&str, Sharing) = ("SPLITDUPLEX", Sharing::Split);
const FULL_DUPLEX: (&str, Sharing) = ("FULLDUPLEX", Sharing::Split);
const FAT_PIPE: (&str, Sharing) = ("FATPIPE", Sharing::FatPipe);

impl Reader<'_> {
    fn children(&mut self, parent: &Element, zone: Option<usize>) -> Result<(), String> {
        for element in &parent.children {
            match element.name.as_str() {
                "zone" | "AS" => self.zone(element, zone)?,
                "cluster" => self.cluster(element, zone)?,
                "host" => self.host(element, zone)?,
                "router" => {
                    element.ignore_others(&["id"], self.notes);
                    self.point(element, element.need("id")?, zone)?;
                }
                "link" => self.link(element)?,
                "route" | "zoneRoute" | "ASroute" => self.route(element, zone)?,
                "config" => self.ignore_children(element),
                "prop" | "actor" | "process" | "storage_type" | "storage" => self.ignore(element),
                _ => return Err(element.error("this element is not supported")),
            }
        }
        Ok(())
    }

    fn ignore(&mut self, element: &Element) {
        self.notes.ignore(&match (element.name.as_str(), element.get("id")) {
            ("prop", Some(id)) => format!("property {id}"),
            (name, _) => format!("<{name}>"),
        });
    }

    fn ignore_children(&mut self, element: &Element) {
        element.children.iter().for_each(|child| self.ignore(child));
    }

    fn point(
        &mut self,
        element: &Element,
        name: &str,
        parent: Option<usize>,
    ) -> Result<usize, String> {
        let Found { points, point_names, .. } = &mut self.found;
        if points.len() >= POINTS_MAX {
            return Err(
                element.error(format_args!("more than {POINTS_MAX} hosts, routers and zones"))
            );
        }
        if point_names.insert(name.to_owned(), points.len()).is_some() {
            return Err(element.error(format_args!("the id {name} is used twice")));
        }
        points.push(Point {
            name: name.to_owned(),
            parent,
            joins_routes: false,
            edges: BTreeMap::new(),
        });
        Ok(points.len() - 1)
    }

    fn zone(&mut self, element: &Element, parent: Option<usize>) -> Result<(), String> {
        element.ignore_others(&["id", "routing"], self.notes);
        let zone = self.point(element, element.need("id")?, parent)?;
        let routings = [
            ("Full", false),
            ("Floyd", true),
            ("Dijkstra", true),
            ("DijkstraCache", true),
            ("None", false),
        ];
        self.found.points[zone].joins_routes = choice(element, "routing", &routings)?;
        self.children(element, Some(zone))
    }

    fn host(&mut self, element: &Element, zone: Option<usize>) -> Result<(), String> {
        let known = [
            "id",
            "speed",
            "power",
            "core",
            "pstate",
            "state_file",
            "speed_file",
            "availability_file",
        ];
        refuse(element, &["availability", "state"])?;
        element.ignore_others(&known, self.notes);
        let point = self.point(element, element.need("id")?, zone)?;
        self.group(element, 1, (Site::default(), point))
    }

    fn cluster(&mut self, element: &Element, parent: Option<usize>) -> Result<(), String> {
        let known = [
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
            "bb_bw",
            "bb_lat",
            "bb_sharing_policy",
            "router_id",
            "limiter_link",
        ];
        choice(element, "topology", &[("FLAT", ())])?;
        refuse(element, &["state_file", "speed_file", "availability_file"])?;
        element.ignore_others(&known, self.notes);
        let id = element.need("id")?;
        let count = self.count_hosts(element)?;
        let zone = self.point(element, id, parent)?;
        let [prefix, suffix] = ["prefix", "suffix"].map(|name| element.get(name).unwrap_or(""));
        let router = format!("{prefix}{id}_router{suffix}");
        let router =
            self.point(element, element.get("router_id").unwrap_or(&router), Some(zone))?;

        let mut site = Site::default();
        let link = Link {
            bandwidth: Quantity::Bandwidth.need(element, "bw")?,
            latency_s: Quantity::Time.need(element, "lat")?,
        };
        let sharing = choice(element, "sharing_policy", &[SPLIT, FULL_DUPLEX, SHARED])?;
        site.own = self.add_links(link, sharing, count).map(|first| vec![first]);
        if let Some(bandwidth) = Quantity::Bandwidth.get(element, "limiter_link")? {
            let [first, _] =
                self.add_links(Link { bandwidth, latency_s: 0.0 }, Sharing::Shared, count);
            site.own.iter_mut().for_each(|links| links.push(first));
        }
        let latency_s = Quantity::Time.get(element, "bb_lat")?.unwrap_or(0.0);
        if element.get("bb_bw").is_some() || latency_s > 0.0 {
            let link = Link { bandwidth: Quantity::Bandwidth.need(element, "bb_bw")?, latency_s };
            let sharing = choice(element, "bb_sharing_policy", &[SHARED, FAT_PIPE])?;
            site.backbone = Some(self.add_links(link, sharing, 1)[0]);
        }
        self.group(element, count, (site, router))
    }

    /// Returns the number of hosts that a list such as `0-9,20` names.
    fn count_hosts(&self, element: &Element) -> Result<u32, String> {
        let radical = element.need("radical")?;
        let length = |range: &str| {
            let (low, high) = range.split_once('-').unwrap_or((range, range));
            let (low, high) = (low.trim().parse::<u32>().ok()?, high.trim().parse::<u32>().ok()?);
            Some(u64::from(high.checked_sub(low)?) + 1)
        };
        match radical.split(',').map(length).sum::<Option<u64>>() {
            Some(count) if count + u64::from(self.found.hosts) <= HOSTS_MAX => Ok(count as u32),
            Some(_) => {
                Err(element.error(format_args!("the platform has more than {HOSTS_MAX} hosts")))
            }
            None => {
                Err(element
                    .error(format_args!("radical is {radical:?}, not a list such as 0-9,20")))
            }
        }
    }

    /// Adds the group of a host or a cluster.
    fn group(
        &mut self,
        element: &Element,
        count: u32,
        (site, point): (Site, usize),
    ) -> Result<(), String> {
        let id = element.need("id")?;
        // Batsim marks the hosts that run its scheduler or store its data.
        let is_service = |child: &Element| {
            child.get("id") == Some("role")
                && matches!(child.get("value"), Some("master" | "storage"))
        };
        if id == "master_host" || element.children.iter().any(is_service) {
            self.notes.count("master and storage hosts run no tasks, and are left out", id);
            return Ok(());
        }
        self.ignore_children(element);
        if self.found.groups.len() >= GROUPS_MAX {
            return Err(
                element.error(format_args!("more than {GROUPS_MAX} <host> and <cluster> elements"))
            );
        }
        let whole = |name: &str, range: std::ops::RangeInclusive<u64>| match element.get(name) {
            None => Ok(*range.start()),
            Some(text) => {
                text.trim().parse().ok().filter(|it| range.contains(it)).ok_or_else(|| {
                    let (low, high) = (range.start(), range.end());
                    element.error(format_args!(
                        "{name} is {text:?}, not a whole number from {low} to {high}"
                    ))
                })
            }
        };
        let speeds = element.get("power").map_or_else(|| element.need("speed"), Ok)?;
        let speeds = Vec::from_iter(speeds.split(','));
        let speed = speeds[whole("pstate", 0..=speeds.len() as u64 - 1)? as usize];
        let group = HostGroup {
            count,
            cores: whole("core", 1..=CORES_MAX)? as u32,
            speed: Distribution::Constant(
                Quantity::Speed.parse(element, "speed", speed)? / UNIT_FLOPS,
            ),
            churn: self.profile(element, "state_file")?.map(Churn::Profile),
            ..HostGroup::named(id)
        };
        let speeds =
            self.profile(element, "speed_file")?.or(self.profile(element, "availability_file")?);
        self.found.speeds.push(speeds);
        self.found.groups.push(group);
        self.found.sites.push((Site { first_host: self.found.hosts, ..site }, point));
        self.found.hosts += count;
        Ok(())
    }

    fn profile(&mut self, element: &Element, name: &str) -> Result<Option<Arc<Profile>>, String> {
        let Some(file) = element.get(name) else { return Ok(None) };
        if !self.found.profiles.contains_key(file) {
            let profile = (self.open)(file).and_then(|text| Profile::parse(&text));
            let profile =
                profile.map_err(|problem| element.error(format_args!("{file}: {problem}")))?;
            self.found.profiles.insert(file.to_owned(), Arc::new(profile));
        }
        Ok(self.found.profiles.get(file).cloned())
    }

    /// Adds `count` equal links, and returns the numbers of the first in both directions.
    fn add_links(&mut self, link: Link, sharing: Sharing, count: u32) -> [u32; 2] {
        let links = &mut self.found.links;
        let up = links.len() as u32;
        let down = if sharing == Sharing::Split { up + count } else { up };
        links.resize(
            (down + count) as usize,
            RoutedLink { link, is_shared: sharing != Sharing::FatPipe },
        );
        [up, down]
    }

    fn link(&mut self, element: &Element) -> Result<(), String> {
        refuse(element, &["bandwidth_file", "latency_file", "state_file", "state"])?;
        element.ignore_others(&["id", "bandwidth", "latency", "sharing_policy"], self.notes);
        self.ignore_children(element);
        let id = element.need("id")?;
        let sharing = choice(element, "sharing_policy", &[SHARED, SPLIT, FULL_DUPLEX, FAT_PIPE])?;
        let link = Link {
            bandwidth: Quantity::Bandwidth.need(element, "bandwidth")?,
            latency_s: Quantity::Time.need(element, "latency")?,
        };
        let [up, down] = self.add_links(link, sharing, 1);
        let mut names = vec![(id.to_owned(), [up, down])];
        if up != down {
            names.extend([(format!("{id}_UP"), [up; 2]), (format!("{id}_DOWN"), [down; 2])]);
        }
        for (name, numbers) in names {
            if self.found.link_names.insert(name, numbers).is_some() {
                return Err(element.error(format_args!("the id {id} is used twice")));
            }
        }
        Ok(())
    }

    /// Returns the point at one end of a route, and the host or router at which its links end.
    fn end(
        &self,
        element: &Element,
        zone: Option<usize>,
        end: &str,
    ) -> Result<(usize, usize), String> {
        let Found { points, point_names, .. } = &self.found;
        let find = |attribute: &str| {
            let name = element.need(attribute)?;
            point_names.get(name).copied().ok_or_else(|| {
                element.error(format_args!(
                    "{attribute}: no host, router or zone before it has the id {name}"
                ))
            })
        };
        let point = find(end)?;
        let gateway = if element.name == "route" { point } else { find(&format!("gw_{end}"))? };
        let name = &points[point].name;
        if points[point].parent != zone {
            return Err(element.error(format_args!("{name} is not directly in this zone")));
        }
        // The contents of a zone follow it.
        let is_zone = points.get(gateway + 1).is_some_and(|next| next.parent == Some(gateway));
        if is_zone || !ancestors(points, gateway).any(|around| around == point) {
            return Err(
                element.error(format_args!("the route does not end at a host or router in {name}"))
            );
        }
        Ok((point, gateway))
    }

    fn route(&mut self, element: &Element, zone: Option<usize>) -> Result<(), String> {
        element.ignore_others(&["src", "dst", "gw_src", "gw_dst", "symmetrical"], self.notes);
        let (from, to) = (self.end(element, zone, "src")?, self.end(element, zone, "dst")?);
        if from == to {
            self.notes.ignore("routes from a host to itself");
            return Ok(());
        }
        let (mut out, mut back) = (Vec::new(), Vec::new());
        for hop in &element.children {
            hop.ignore_others(&["id", "direction"], self.notes);
            let id = hop.need("id")?;
            let unknown = || hop.error(format_args!("no link before it has the id {id}"));
            let numbers = self.found.link_names.get(id).ok_or_else(unknown)?;
            let way =
                choice(hop, "direction", &[("NONE", None), ("UP", Some(0)), ("DOWN", Some(1))])?;
            if way.is_none() && numbers[0] != numbers[1] {
                return Err(hop.error(format_args!("link {id} is split, and direction is missing")));
            }
            out.push(numbers[way.unwrap_or(0)]);
            back.push(numbers[1 - way.unwrap_or(0)]);
        }
        if out.is_empty() {
            return Err(element.error("the route has no link"));
        }
        back.reverse();
        let ways = choice(element, "symmetrical", &[("YES", 2), ("NO", 1)])?;
        for (from, to, links) in [(from, to, out), (to, from, back)].into_iter().take(ways) {
            let points = &mut self.found.points;
            if points[from.0].edges.insert(to.0, Edge { gateways: [from.1, to.1], links }).is_some()
            {
                let (from, to) = (&points[from.0].name, &points[to.0].name);
                return Err(
                    element.error(format_args!("a route from {from} to {to} exists already"))
                );
            }
        }
        Ok(())
    }

    /// Finds the routes between all sites.
    fn finish(self) -> Result<(Vec<HostGroup>, SimGrid), String> {
        let Found { groups, speeds, sites, points, links, .. } = self.found;
        if groups.is_empty() {
            return Err("the platform has no host".to_owned());
        }
        let (sites, ends): (Vec<Site>, Vec<usize>) = sites.into_iter().unzip();
        let mut routes = Routes { links, sites, starts: vec![0], hops: Vec::new(), missing: None };
        let mut router = Router::new(&points);
        let mut hops = Vec::new();
        for (from, &first) in groups.iter().zip(&ends) {
            for (to, &last) in groups.iter().zip(&ends) {
                hops.clear();
                match router.route(first, last, &mut hops) {
                    Ok(()) => routes.hops.extend(&hops),
                    Err(NoRoute::TooLong) => return Err(routing::too_long(&from.name, &to.name)),
                    Err(NoRoute::Missing) => {
                        routes
                            .missing
                            .get_or_insert_with(|| format!("from {} to {}", from.name, to.name));
                    }
                }
                routes.starts.push(routes.hops.len() as u32);
            }
        }
        if router.was_tied {
            self.notes
                .add("some hosts have several shortest routes, and SimGrid may choose others");
        }
        Ok((groups, SimGrid { routes: Some(Arc::new(routes)), tcp: None, speeds }))
    }
}
