//! Platform files of SimGrid, versions 3 to 4.1.
//!
//! Each `<host>` and each `<cluster>` becomes a group with its id as the name. Properties of hosts
//! that would change results and are not modelled are errors. Such properties of the network stop
//! only a simulation whose transfers meet them. All others are named in a warning.

mod cluster;
mod fabric;
mod hosts;
mod links;
mod model;
mod routing;
mod units;

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

pub use model::SimGrid;
pub(crate) use model::Tcp;
pub(crate) use routing::{RoutedLink, Routes};

use routing::{End, Kind, Point, Routing, Zone};

use super::{HostGroup, Profile};
use crate::input::xml::Element;
use crate::input::{Format, Meter, Notes};
use crate::limits::POINTS_MAX;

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
    let mut reader = Reader::new(open, notes);
    reader.children(&root, None)?;
    for element in std::mem::take(&mut reader.connections) {
        reader.connect_trace(element)?;
    }
    let Reader { groups, speeds, routes, .. } = reader;
    if groups.is_empty() {
        return Err("the platform has no host that can run tasks".to_owned());
    }
    Ok((groups, SimGrid { routes: Some(Arc::new(routes)), tcp: None, speeds }))
}

struct Reader<'a> {
    open: Opener<'a>,
    notes: &'a mut Notes,
    meter: Meter,
    groups: Vec<HostGroup>,
    speeds: Vec<Option<Arc<Profile>>>,
    routes: Routes,
    /// Number of hosts, and of those in fat trees.
    hosts: u32,
    tree_hosts: u32,
    /// Place of each id, and whether it is a whole zone or cluster.
    names: BTreeMap<String, (End, bool)>,
    /// Points of the clusters, whose hosts are not in `names`.
    clusters: Vec<usize>,
    /// Numbers of each link in the directions up and down. They are equal unless it is split.
    link_names: BTreeMap<String, [u32; 2]>,
    /// Profiles by the names of their files.
    profiles: BTreeMap<String, Arc<Profile>>,
    traces: BTreeMap<&'a str, &'a Element>,
    /// `<trace_connect>` elements, which may precede what they name.
    connections: Vec<&'a Element>,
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

/// Returns an error if the element has one of these attributes, other than with its default.
fn refuse(element: &Element, names: &[&str]) -> Result<(), String> {
    let is_set = |name: &&&str| match (**name, element.get(name)) {
        ("state", Some("ON")) | ("availability", Some("1" | "1.0")) | (_, None) => false,
        (_, Some(_)) => true,
    };
    match names.iter().find(is_set) {
        Some(name) => Err(element.error(format_args!("{name} is not supported"))),
        None => Ok(()),
    }
}

/// Returns the Vivaldi coordinates of an element, if it has valid ones.
fn coordinates(element: &Element) -> Option<[f64; 3]> {
    let words = element.get("coordinates")?.split_whitespace().take(4);
    let numbers = words.map(|word| word.parse().ok().filter(|it: &f64| it.abs() < 1e12));
    numbers.collect::<Option<Vec<f64>>>()?.try_into().ok()
}

impl<'a> Reader<'a> {
    fn new(open: Opener<'a>, notes: &'a mut Notes) -> Self {
        Self {
            open,
            notes,
            meter: Meter::default(),
            groups: Vec::new(),
            speeds: Vec::new(),
            routes: Routes::default(),
            hosts: 0,
            tree_hosts: 0,
            names: BTreeMap::new(),
            clusters: Vec::new(),
            link_names: BTreeMap::new(),
            profiles: BTreeMap::new(),
            traces: BTreeMap::new(),
            connections: Vec::new(),
        }
    }

    fn children(&mut self, parent: &'a Element, zone: Option<usize>) -> Result<(), String> {
        for element in &parent.children {
            self.meter.advance(element.size())?;
            match element.name() {
                "zone" | "AS" => self.zone(element, zone)?,
                "cluster" | "cabinet" => self.cluster(element, zone)?,
                "host" | "peer" => self.host(element, zone)?,
                "router" => {
                    element.ignore_others(&["id", "coordinates"], self.notes);
                    self.point(element, zone, Kind::Single)?;
                }
                "link" | "backbone" => self.link(element, zone)?,
                "host_link" => self.host_link(element)?,
                "route" | "zoneRoute" | "ASroute" => self.route(element, zone)?,
                "bypassRoute" | "bypassZoneRoute" | "bypassASroute" => self.bypass(element)?,
                "trace" => self.traces.extend([(element.need("id")?, element)]),
                "trace_connect" => self.connections.push(element),
                "config" => self.ignore_children(element),
                "prop" | "actor" | "process" | "storage_type" | "storage" | "random" => {
                    self.ignore(element);
                }
                _ => return Err(element.error("this element is not supported")),
            }
        }
        Ok(())
    }

    fn ignore(&mut self, element: &Element) {
        self.notes.ignore(&match (element.name(), element.get("id")) {
            ("prop", Some(id)) => format!("property {id}"),
            (name, _) => format!("<{name}>"),
        });
    }

    fn ignore_children(&mut self, element: &Element) {
        element.children.iter().for_each(|child| self.ignore(child));
    }

    fn name(&mut self, element: &Element, name: &str, place: (End, bool)) -> Result<(), String> {
        match self.names.insert(name.to_owned(), place) {
            Some(_) => Err(element.error(format_args!("the id {name} is used twice"))),
            None => Ok(()),
        }
    }

    /// Adds a member to a zone.
    fn point(
        &mut self,
        element: &Element,
        zone: Option<usize>,
        kind: Kind,
    ) -> Result<usize, String> {
        let (name, point) = (element.need("id")?, self.routes.points.len());
        if point >= POINTS_MAX {
            return Err(
                element.error(format_args!("more than {POINTS_MAX} hosts, routers and zones"))
            );
        }
        self.name(element, name, (End { point, rank: None }, !matches!(kind, Kind::Single)))?;
        let mut place = 0;
        if let Some(zone) = zone
            && let Kind::Zone(zone) = &mut self.routes.points[zone].kind
        {
            place = zone.members;
            zone.members += 1;
        }
        self.routes.points.push(Point {
            name: name.to_owned(),
            kind,
            parent: zone,
            place,
            edges: BTreeMap::new(),
            spokes: None,
            coordinates: coordinates(element),
            tree: OnceLock::new(),
        });
        Ok(point)
    }

    fn zone(&mut self, element: &'a Element, parent: Option<usize>) -> Result<(), String> {
        element.ignore_others(&["id", "routing"], self.notes);
        let routings = [
            ("Full", Routing::Declared),
            ("Floyd", Routing::Shortest),
            ("Dijkstra", Routing::Shortest),
            ("DijkstraCache", Routing::Shortest),
            ("Cluster", Routing::Star),
            ("Vivaldi", Routing::Vivaldi),
            ("Wifi", Routing::Wifi),
            ("None", Routing::Declared),
        ];
        let routing = choice(element, "routing", &routings)?;
        let kind = Kind::Zone(Zone { routing, members: 0, backbone: None });
        let zone = self.point(element, parent, kind)?;
        self.children(element, Some(zone))
    }
}
