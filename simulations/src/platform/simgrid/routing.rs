//! Routes through the nested zones of a platform file.
//!
//! A route is found when a simulation asks for it. Parts of a file that are missing or not modelled
//! therefore stop only the simulations whose transfers reach them.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};

use super::fabric::Cluster;
use crate::limits::HOPS_MAX;
use crate::platform::Link;

/// Maximum number of steps in the shortest routes that are kept. They take 64 MB.
const KEPT_STEPS_MAX: usize = 8_000_000;
/// Number of pairs of groups whose routes are examined for warnings.
const EXAMINED_PAIRS: usize = 1_000_000;

/// Link in one direction, or in both if they share its bandwidth.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RoutedLink {
    pub(crate) link: Link,
    /// False if each transfer may use the whole bandwidth.
    pub(crate) is_shared: bool,
}

/// Links of a platform file, and the zones through which transfers reach them.
#[derive(Debug, Default)]
pub(crate) struct Routes {
    pub(crate) links: Vec<RoutedLink>,
    pub(super) points: Vec<Point>,
    /// Point of each group, and the number of its first host.
    pub(super) sites: Vec<(usize, u32)>,
    /// Links that are not modelled, with the reason.
    pub(super) unsupported: BTreeMap<u32, String>,
    /// Ordered pairs of points whose routes are not modelled, with the reason.
    pub(super) blocked: BTreeMap<[usize; 2], String>,
    kept_steps: AtomicUsize,
}

/// Host, router, cluster or zone.
#[derive(Debug)]
pub(super) struct Point {
    pub(super) name: String,
    pub(super) kind: Kind,
    /// Zone that contains it, and its position among the members of that zone.
    pub(super) parent: Option<usize>,
    pub(super) place: usize,
    /// Routes to other points of the same zone.
    pub(super) edges: BTreeMap<usize, Edge>,
    /// Links to and from the middle of its zone, if it is attached there.
    pub(super) spokes: Option<[Option<u32>; 2]>,
    /// Position in a plane and height, in milliseconds.
    pub(super) coordinates: Option<[f64; 3]>,
    /// Last step of the shortest route to each member of its zone.
    pub(super) tree: OnceLock<Vec<Option<Step>>>,
}

#[derive(Debug)]
pub(super) enum Kind {
    /// Host or router.
    Single,
    Cluster(Box<Cluster>),
    Zone(Zone),
}

#[derive(Debug)]
pub(super) struct Zone {
    pub(super) routing: Routing,
    pub(super) members: usize,
    /// Link in the middle of a star.
    pub(super) backbone: Option<u32>,
}

/// Way in which the members of a zone reach each other.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Routing {
    /// By one declared route.
    Declared,
    /// By the declared routes that have the fewest links together.
    Shortest,
    /// Through the middle of the zone.
    Star,
    /// As in a star, with the distance of their coordinates as further latency.
    Vivaldi,
    Wifi,
}

/// Host or router. In a cluster, `rank` is the position of a host, and `None` the router.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct End {
    pub(super) point: usize,
    pub(super) rank: Option<u32>,
}

/// Declared route in one direction.
#[derive(Debug)]
pub(super) struct Edge {
    /// Hosts or routers at which it starts and ends, or the reason why it has none.
    pub(super) gateways: Result<[End; 2], Box<str>>,
    /// Not empty.
    pub(super) links: Box<[u32]>,
}

/// Last step of the route with the fewest links to a point.
#[derive(Clone, Copy, Debug)]
pub(super) struct Step {
    from: u32,
    /// True if another route has as few links.
    is_tied: bool,
}

/// Reason why there is no usable route.
#[derive(Clone, Copy, Debug)]
pub(crate) enum NoRoute<'a> {
    Missing,
    TooLong,
    Unsupported(&'a str),
}

/// Route between two hosts.
pub(crate) struct Route {
    links: [u32; HOPS_MAX],
    /// Number of links, also of those that did not fit.
    length: usize,
    /// Latency that belongs to no link, in seconds.
    pub(crate) distance_s: f64,
    is_tied: bool,
}

impl Route {
    pub(crate) fn links(&self) -> &[u32] {
        &self.links[..self.length]
    }

    fn push(&mut self, link: u32) {
        if let Some(place) = self.links.get_mut(self.length) {
            *place = link;
        }
        self.length += 1;
    }

    fn ensure_fits(&self) -> Result<(), NoRoute<'static>> {
        if self.length > HOPS_MAX { Err(NoRoute::TooLong) } else { Ok(()) }
    }
}

/// Returns a point and the zones around it, from the inside.
pub(super) fn ancestors(points: &[Point], point: usize) -> impl Iterator<Item = usize> {
    std::iter::successors(Some(point), |&at| points[at].parent)
}

/// Host, as the position of its group and its number among all hosts.
type Host = (usize, u32);

impl Routes {
    /// Returns the route between two hosts.
    pub(crate) fn between(&self, from: Host, to: Host) -> Result<Route, NoRoute<'_>> {
        let (from, to) = (self.end(from), self.end(to));
        if !self.blocked.is_empty() {
            let around = |end: End| ancestors(&self.points, end.point);
            let mut pairs = around(from).flat_map(|a| around(to).map(move |b| [a, b]));
            if let Some(reason) = pairs.find_map(|pair| self.blocked.get(&pair)) {
                return Err(NoRoute::Unsupported(reason));
            }
        }
        let mut route = Route { links: [0; _], length: 0, distance_s: 0.0, is_tied: false };
        self.follow(from, to, &mut route)?;
        route.ensure_fits()?;
        let obstacle = |link: &u32| {
            let is_dead = self.links[*link as usize].link.bandwidth == 0.0;
            let unsupported = self.unsupported.get(link).map(String::as_str);
            unsupported.or(is_dead.then_some("a link has a bandwidth of 0"))
        };
        match route.links().iter().find_map(obstacle) {
            Some(reason) => Err(NoRoute::Unsupported(reason)),
            None => Ok(route),
        }
    }

    /// Returns the message for a route that is not usable.
    pub(crate) fn explain(&self, from: Host, to: Host, reason: NoRoute<'_>) -> String {
        let [from, to] = [from, to].map(|host| {
            let End { point, rank } = self.end(host);
            let name = &self.points[point].name;
            rank.map_or_else(|| name.clone(), |rank| format!("{name} {rank}"))
        });
        crate::input::printable(&match reason {
            NoRoute::Missing => format!("the platform file has no route from {from} to {to}"),
            NoRoute::TooLong => {
                format!("the route from {from} to {to} has more than {HOPS_MAX} links")
            }
            NoRoute::Unsupported(reason) => {
                format!("the route from {from} to {to} is not modelled: {reason}")
            }
        })
    }

    /// Returns the warnings that concern workloads with data. On a large platform, only the routes
    /// from its first groups are examined.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let hosts = || self.sites.iter().enumerate().map(|(group, &(_, first))| (group, first));
        let sources = hosts().take(EXAMINED_PAIRS.div_ceil(self.sites.len()));
        let (mut gap, mut is_tied) = (None, false);
        for (from, to) in sources.flat_map(|from| hosts().map(move |to| (from, to))) {
            match self.between(from, to) {
                Ok(route) => is_tied |= route.is_tied,
                Err(reason) => gap = gap.or_else(|| Some(self.explain(from, to, reason))),
            }
        }
        let gap = gap.map(|gap| format!("{gap}; a simulation that needs such a route fails"));
        let tie = "some hosts have several shortest routes, and SimGrid may choose others";
        gap.into_iter().chain(is_tied.then(|| tie.to_owned())).collect()
    }

    /// Returns an upper bound of [`Route::distance_s`].
    pub(crate) fn distance_max_s(&self) -> f64 {
        let places = self.points.iter().filter_map(|point| point.coordinates);
        places.map(|place| 2.0 * distance_s(place, [0.0; 3])).fold(0.0, f64::max)
    }

    fn end(&self, (group, host): Host) -> End {
        let (point, first) = self.sites[group];
        let is_cluster = matches!(self.points[point].kind, Kind::Cluster(_));
        End { point, rank: is_cluster.then_some(host - first) }
    }

    /// Appends the links between two hosts or routers.
    fn follow(&self, from: End, to: End, route: &mut Route) -> Result<(), NoRoute<'_>> {
        if from == to {
            return Ok(());
        }
        let points = &self.points;
        if let Kind::Cluster(cluster) = &points[from.point].kind
            && from.point == to.point
            && !(cluster.is_cabinet && from.rank.and(to.rank).is_some())
        {
            let exists = cluster.route([from.rank, to.rank], &mut |link| route.push(link));
            return if exists { Ok(()) } else { Err(NoRoute::Missing) };
        }
        let sibling =
            |a: usize| ancestors(points, to.point).find(|&b| points[a].parent == points[b].parent);
        let siblings = ancestors(points, from.point).find_map(|a| Some((a, sibling(a)?)));
        let (first, last) = siblings.ok_or(NoRoute::Missing)?;
        let Some(Kind::Zone(zone)) = points[first].parent.map(|zone| &points[zone].kind) else {
            return Err(NoRoute::Missing);
        };
        let at = match zone.routing {
            Routing::Declared => {
                self.cross(from, points[first].edges.get(&last).ok_or(NoRoute::Missing)?, route)?
            }
            Routing::Shortest => {
                let edges = self.shortest(zone, first, last, route).ok_or(NoRoute::Missing)?;
                edges.into_iter().rev().try_fold(from, |at, edge| self.cross(at, edge, route))?
            }
            Routing::Star | Routing::Vivaldi => {
                self.follow(from, self.gateway(first)?, route)?;
                cross_star(zone, &points[first], &points[last], route)?;
                self.gateway(last)?
            }
            Routing::Wifi => return Err(NoRoute::Unsupported("routing=\"Wifi\" is not supported")),
        };
        self.follow(at, to, route)
    }

    /// Appends the way to a declared route and its links, and returns its end. A gateway lies inside
    /// its zone, so each recursion stays within a smaller zone.
    fn cross<'a>(&'a self, at: End, edge: &'a Edge, route: &mut Route) -> Result<End, NoRoute<'a>> {
        let [start, end] = *edge.gateways.as_ref().map_err(|why| NoRoute::Unsupported(why))?;
        self.follow(at, start, route)?;
        edge.links.iter().for_each(|&link| route.push(link));
        route.ensure_fits()?;
        Ok(end)
    }

    /// Returns the place at which a member of a star is attached.
    fn gateway(&self, point: usize) -> Result<End, NoRoute<'_>> {
        match &self.points[point].kind {
            Kind::Single => Ok(End { point, rank: None }),
            Kind::Cluster(cluster) if cluster.is_cabinet => Ok(End { point, rank: None }),
            _ => Err(NoRoute::Unsupported(
                "zones inside a zone with routing Cluster or Vivaldi are not supported",
            )),
        }
    }

    /// Returns the declared routes that lead from one member of a zone to another, from the last to
    /// the first.
    fn shortest(
        &self,
        zone: &Zone,
        from: usize,
        to: usize,
        route: &mut Route,
    ) -> Option<Vec<&Edge>> {
        let points = &self.points;
        // All hosts that hang on one router share its tree.
        let only = points[from].edges.first_key_value().filter(|_| points[from].edges.len() == 1);
        let root = only.map_or(from, |(&next, _)| next);
        let (kept, grow) = (&points[root].tree, || tree(points, zone.members, root));
        let is_kept = kept.get().is_some()
            || self.kept_steps.fetch_add(zone.members, Ordering::Relaxed) < KEPT_STEPS_MAX;
        let tree = if is_kept { kept.get_or_init(grow) } else { &grow() };
        let (mut edges, mut at) = (Vec::new(), to);
        while at != root {
            let step = tree[points[at].place]?;
            route.is_tied |= step.is_tied;
            edges.push(points[step.from as usize].edges.get(&at)?);
            at = step.from as usize;
        }
        edges.extend(only.map(|(_, edge)| edge));
        Some(edges)
    }
}

/// Appends the links from one member of a star to another.
fn cross_star(
    zone: &Zone,
    from: &Point,
    to: &Point,
    route: &mut Route,
) -> Result<(), NoRoute<'static>> {
    let (up, down) = (from.spokes.and_then(|it| it[0]), to.spokes.and_then(|it| it[1]));
    let backbone = zone.backbone.filter(|_| from.spokes.or(to.spokes).is_some());
    let down = down.filter(|_| down != up);
    [up, backbone, down].into_iter().flatten().for_each(|link| route.push(link));
    if zone.routing == Routing::Vivaldi {
        let missing = NoRoute::Unsupported("a host in a Vivaldi zone has no coordinates");
        let (from, to) = from.coordinates.zip(to.coordinates).ok_or(missing)?;
        route.distance_s += distance_s(from, to);
    }
    Ok(())
}

/// Returns the latency between two Vivaldi coordinates (Dabek et al., 2004).
fn distance_s([x, y, height]: [f64; 3], [to_x, to_y, to_height]: [f64; 3]) -> f64 {
    (libm::hypot(x - to_x, y - to_y) + height.abs() + to_height.abs()) / 1e3
}

/// Finds the routes with the fewest links from a point, by Dijkstra's algorithm.
fn tree(points: &[Point], members: usize, from: usize) -> Vec<Option<Step>> {
    let mut steps: Vec<Option<Step>> = vec![None; members];
    let mut lengths = vec![usize::MAX; members];
    lengths[points[from].place] = 0;
    let mut queue = BinaryHeap::from([Reverse((0, from))]);
    while let Some(Reverse((length, at))) = queue.pop() {
        if length > lengths[points[at].place] {
            continue;
        }
        for (&next, edge) in &points[at].edges {
            let (length, place) = (length + edge.links.len(), points[next].place);
            if length < lengths[place] {
                lengths[place] = length;
                steps[place] = Some(Step { from: at as u32, is_tied: false });
                queue.push(Reverse((length, next)));
            } else if let Some(step) = &mut steps[place] {
                step.is_tied |= length == lengths[place];
            }
        }
    }
    steps
}
