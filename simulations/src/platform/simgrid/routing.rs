//! Routes through the nested zones of a platform file.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};

use crate::limits::HOPS_MAX;

/// Maximum number of links between two sites. The rest of a path is for the links of two clusters.
const BETWEEN_MAX: usize = HOPS_MAX - 6;

/// Host, router or zone.
#[derive(Debug)]
pub(super) struct Point {
    pub(super) name: String,
    /// Zone that contains it.
    pub(super) parent: Option<usize>,
    /// For a zone: whether its routes may be joined into longer ones.
    pub(super) joins_routes: bool,
    /// Routes to other points of the same zone.
    pub(super) edges: BTreeMap<usize, Edge>,
}

/// Declared route in one direction.
#[derive(Debug)]
pub(super) struct Edge {
    /// Hosts or routers at which it starts and ends.
    pub(super) gateways: [usize; 2],
    /// Not empty.
    pub(super) links: Vec<u32>,
}

/// Reason why there is no usable route.
pub(super) enum NoRoute {
    Missing,
    TooLong,
}

/// Last step of the route with the fewest links to a point.
#[derive(Clone, Copy)]
struct Step {
    from: u32,
    /// True if another route has as few links.
    is_tied: bool,
}

/// Finder of routes.
pub(super) struct Router<'a> {
    points: &'a [Point],
    /// Steps from the points at which a search has started.
    trees: BTreeMap<usize, Vec<Option<Step>>>,
    /// True if a route was one of several with as few links.
    pub(super) was_tied: bool,
}

/// Returns a point and the zones around it, from the inside.
pub(super) fn ancestors(points: &[Point], point: usize) -> impl Iterator<Item = usize> {
    std::iter::successors(Some(point), |&at| points[at].parent)
}

impl<'a> Router<'a> {
    pub(super) fn new(points: &'a [Point]) -> Self {
        Self { points, trees: BTreeMap::new(), was_tied: false }
    }

    /// Appends the links between two hosts or routers.
    pub(super) fn route(
        &mut self,
        from: usize,
        to: usize,
        links: &mut Vec<u32>,
    ) -> Result<(), NoRoute> {
        if from == to {
            return Ok(());
        }
        let points = self.points;
        let sibling =
            |a: usize| ancestors(points, to).find(|&b| points[a].parent == points[b].parent);
        let siblings = ancestors(points, from).find_map(|a| Some((a, sibling(a)?)));
        let (first, last) = siblings.ok_or(NoRoute::Missing)?;
        let mut at = from;
        // A gateway lies inside its zone, so each recursion stays within a smaller zone.
        for edge in self.edges(first, last).ok_or(NoRoute::Missing)? {
            self.route(at, edge.gateways[0], links)?;
            links.extend(&edge.links);
            if links.len() > BETWEEN_MAX {
                return Err(NoRoute::TooLong);
            }
            at = edge.gateways[1];
        }
        self.route(at, to, links)
    }

    /// Returns the declared routes that lead from one point of a zone to another.
    fn edges(&mut self, from: usize, to: usize) -> Option<Vec<&'a Edge>> {
        let points = self.points;
        if !points[points[from].parent?].joins_routes {
            return Some(vec![points[from].edges.get(&to)?]);
        }
        let tree = self.trees.entry(from).or_insert_with(|| shortest(points, from));
        let (mut edges, mut at) = (Vec::new(), to);
        while at != from {
            let step = tree[at]?;
            self.was_tied |= step.is_tied;
            edges.push(points[step.from as usize].edges.get(&at)?);
            at = step.from as usize;
        }
        edges.reverse();
        Some(edges)
    }
}

/// Finds the routes with the fewest links from a point, by Dijkstra's algorithm.
fn shortest(points: &[Point], from: usize) -> Vec<Option<Step>> {
    let mut steps: Vec<Option<Step>> = vec![None; points.len()];
    let mut lengths = vec![usize::MAX; points.len()];
    lengths[from] = 0;
    let mut queue = BinaryHeap::from([Reverse((0, from))]);
    while let Some(Reverse((length, at))) = queue.pop() {
        if length > lengths[at] {
            continue;
        }
        for (&next, edge) in &points[at].edges {
            let length = length + edge.links.len();
            if length < lengths[next] {
                lengths[next] = length;
                steps[next] = Some(Step { from: at as u32, is_tied: false });
                queue.push(Reverse((length, next)));
            } else if let Some(step) = &mut steps[next] {
                step.is_tied |= length == lengths[next];
            }
        }
    }
    steps
}

/// Returns the message for a route that is too long.
pub(super) fn too_long(from: &str, to: &str) -> String {
    format!("the route from {from} to {to} has more than {BETWEEN_MAX} links")
}
