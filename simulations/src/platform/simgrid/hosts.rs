//! Elements that describe hosts and their profiles.

use std::sync::Arc;

use super::links::Sharing;
use super::routing::Kind;
use super::units::Quantity;
use super::{Reader, choice, refuse};
use crate::input::xml::Element;
use crate::kernel::Distribution;
use crate::limits::{CORES_MAX, GROUPS_MAX};
use crate::platform::{Churn, HostGroup, Link, Profile, UNIT_FLOPS};

const KNOWN: [&str; 11] = [
    "id",
    "speed",
    "power",
    "core",
    "pstate",
    "state_file",
    "speed_file",
    "availability_file",
    "coordinates",
    "bw_in",
    "bw_out",
];

/// Subject of a `<trace>`.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Traced {
    State,
    Speed,
    Link,
}

impl Reader<'_> {
    /// Reads a `<host>`, or a `<peer>`, which is a host with a link in each direction.
    pub(super) fn host(&mut self, element: &Element, zone: Option<usize>) -> Result<(), String> {
        element.ignore_others(&KNOWN, self.notes);
        let point = self.point(element, zone, Kind::Single)?;
        if element.name() == "peer" {
            let mut link = |name| {
                let bandwidth = Quantity::Bandwidth.need(element, name)?;
                let kinds = [(1, Link { bandwidth, latency_s: 0.0 })];
                self.add_links(element, &kinds, Sharing::Shared).map(|[link, _]| Some(link))
            };
            let spokes = [link("bw_out")?, link("bw_in")?];
            self.routes.points[point].spokes = Some(spokes);
        }
        self.group(element, 1, point)
    }

    /// Adds the group of a host or a cluster. Hosts that can run no tasks are only points of routes.
    pub(super) fn group(
        &mut self,
        element: &Element,
        count: u32,
        point: usize,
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
        let whole = |name: &str, default: u64, high: u64| match element.get(name) {
            None => Ok(default),
            Some(text) => text.trim().parse().ok().filter(|it| *it <= high).ok_or_else(|| {
                element
                    .error(format_args!("{name} is {text:?}, not a whole number from 0 to {high}"))
            }),
        };
        let mut speeds = element.get("power").map_or_else(|| element.need("speed"), Ok)?.split(',');
        let state = whole("pstate", 0, speeds.clone().count() as u64 - 1)?;
        let speed = speeds.nth(state as usize).unwrap_or("");
        let speed = Quantity::Speed.parse(element, "speed", speed)? / UNIT_FLOPS;
        let cores = whole("core", 1, CORES_MAX)? as u32;
        if speed == 0.0 || cores == 0 {
            self.notes.count("hosts without speed or cores run no tasks, and are left out", id);
            return Ok(());
        }
        let unsupported: &[&str] = match element.name() {
            "host" | "peer" => &["availability", "state"],
            _ => &["state_file", "speed_file", "availability_file"],
        };
        refuse(element, unsupported)?;
        self.ignore_children(element);
        if self.groups.len() >= GROUPS_MAX {
            return Err(
                element.error(format_args!("more than {GROUPS_MAX} <host> and <cluster> elements"))
            );
        }
        let group = HostGroup {
            count,
            cores,
            speed: Distribution::Constant(speed),
            churn: self.profile(element, "state_file")?.map(Churn::Profile),
            ..HostGroup::named(id)
        };
        let speeds =
            self.profile(element, "speed_file")?.or(self.profile(element, "availability_file")?);
        self.speeds.push(speeds);
        self.groups.push(group);
        self.routes.sites.push((point, self.hosts));
        self.hosts += count;
        Ok(())
    }

    fn profile(&mut self, element: &Element, name: &str) -> Result<Option<Arc<Profile>>, String> {
        let Some(file) = element.get(name) else { return Ok(None) };
        if !self.profiles.contains_key(file) {
            let text = (self.open)(file);
            let profile = text.and_then(|text| Profile::parse(&text, None, &mut self.meter));
            let profile =
                profile.map_err(|problem| element.error(format_args!("{file}: {problem}")))?;
            self.profiles.insert(file.to_owned(), Arc::new(profile));
        }
        Ok(self.profiles.get(file).cloned())
    }

    /// Reads a `<trace_connect>`, which gives the profile of a `<trace>` to a host or a link.
    pub(super) fn connect_trace(&mut self, element: &Element) -> Result<(), String> {
        let kinds = [
            ("HOST_AVAIL", Traced::State),
            ("SPEED", Traced::Speed),
            ("POWER", Traced::Speed),
            ("LINK_AVAIL", Traced::Link),
            ("BANDWIDTH", Traced::Link),
            ("LATENCY", Traced::Link),
        ];
        let kind = choice(element, "kind", &kinds)?;
        if kind == Traced::Link {
            let reason = element.error("profiles of links are not supported");
            let links = self.find_link(element, "element")?;
            self.routes.unsupported.extend(links.map(|link| (link, reason.clone())));
            return Ok(());
        }
        let (host, is_zone) = self.find(element, "element")?;
        if is_zone || host.rank.is_some() {
            return Err(element.error("only a <host> or a <peer> can have a profile"));
        }
        let Ok(group) = self.routes.sites.binary_search_by_key(&host.point, |site| site.0) else {
            return Ok(());
        };
        let id = element.need("trace")?;
        let unknown = || element.error(format_args!("no trace has the id {id}"));
        let trace = *self.traces.get(id).ok_or_else(unknown)?;
        let period_s = trace.get("periodicity").and_then(|text| text.trim().parse().ok());
        let text = trace.get("file").map_or_else(|| Ok(trace.text.clone()), self.open);
        let period_s = period_s.filter(|&period: &f64| period > 0.0 && period.is_finite());
        let profile = text.and_then(|text| Profile::parse(&text, period_s, &mut self.meter));
        let profile = Arc::new(profile.map_err(|problem| trace.error(problem))?);
        match kind {
            Traced::State => self.groups[group].churn = Some(Churn::Profile(profile)),
            _ => self.speeds[group] = Some(profile),
        }
        Ok(())
    }
}
