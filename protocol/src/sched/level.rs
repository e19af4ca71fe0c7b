//! The b-level of thunks, which critical path scheduling uses.

use serde::{Deserialize, Serialize};

use crate::graph::{Graph, GraphNode, GraphNodeId, Progress, Waiter};
use crate::sched::estimate::{Estimates, Kind};
use crate::time::Span;

/// The b-level of a thunk (Kwok and Ahmad, ACM Computing Surveys 1999): the length of the longest
/// known path from it to a demand, itself included, under two weights. Neither has the cost of
/// transfers, because a requester does not know the links between other members.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Level {
    /// Length in thunks.
    pub thunks: u32,
    /// Length in estimated run time.
    pub run_time: Span,
}

impl Level {
    /// Returns the longer path by each weight.
    pub fn max(self, other: Self) -> Self {
        Self { thunks: self.thunks.max(other.thunks), run_time: self.run_time.max(other.run_time) }
    }

    /// Returns the level of a thunk that runs this long, directly before this path.
    pub fn after(self, run_time: Span) -> Self {
        Self { thunks: self.thunks.saturating_add(1), run_time: self.run_time + run_time }
    }
}

/// The levels of all thunks, as of the last sweep.
///
/// A sweep takes linear time, and happens when the graph has doubled, so all sweeps together are
/// linear, too. Others happen when the number of recorded runs has doubled. In between, a level
/// combines the last sweep with the levels of the thunk's direct waiters.
#[derive(Default)]
pub(super) struct Levels {
    levels: Vec<Option<Level>>,
}

impl Levels {
    /// Returns the level of `id`, which is ready to run: at least one thunk.
    pub(super) fn of(&mut self, graph: &Graph, estimates: &Estimates, id: GraphNodeId) -> Level {
        if graph.len() >= 2 * self.levels.len() {
            self.sweep(graph, estimates);
        }
        self.known(id).unwrap_or_default().max(self.waiters_level(graph, estimates, id))
    }

    fn known(&self, id: GraphNodeId) -> Option<Level> {
        self.levels.get(id.index()).copied().flatten()
    }

    fn waiters_level(&self, graph: &Graph, estimates: &Estimates, id: GraphNodeId) -> Level {
        let levels = waiting_nodes(graph, id).filter_map(|waiter| self.known(waiter));
        let behind = levels.fold(Level::default(), Level::max);
        let GraphNode { progress, thunk, .. } = graph.get(id);
        match progress {
            // A thunk that was substituted does not run itself.
            Progress::Substituted(_) => behind,
            _ => behind.after(estimates.estimate(thunk.as_deref().map(Kind::of))),
        }
    }

    pub(super) fn sweep(&mut self, graph: &Graph, estimates: &Estimates) {
        self.levels = vec![None; graph.len()];
        let mut entered = vec![false; graph.len()];
        let mut path: Vec<GraphNodeId> = Vec::new();
        for (start, _) in graph.nodes() {
            path.push(start);
            while let Some(&id) = path.last() {
                if !std::mem::replace(&mut entered[id.index()], true) {
                    // Thunks that wait in a cycle were visited before, and count as nothing.
                    path.extend(waiting_nodes(graph, id).filter(|next| !entered[next.index()]));
                    continue;
                }
                path.pop();
                if self.levels[id.index()].is_none() {
                    self.levels[id.index()] = Some(self.waiters_level(graph, estimates, id));
                }
            }
        }
    }
}

fn waiting_nodes(graph: &Graph, id: GraphNodeId) -> impl Iterator<Item = GraphNodeId> {
    graph.waiters(id).iter().filter_map(|waiter| match waiter {
        Waiter::Node(id) => Some(*id),
        Waiter::Demand(_) => None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits;
    use crate::name::ThunkName;

    #[test]
    fn a_level_is_the_longest_path_to_a_demand() {
        let mut graph = Graph::default();
        let mut node = |label: u8| graph.node(ThunkName::of(&[label]));
        let [top, left, right, bottom, alone] = [0, 1, 2, 3, 4].map(&mut node);
        graph.add_waiter(top, Waiter::Demand(0));
        graph.add_waiter(left, Waiter::Node(top));
        graph.add_waiter(right, Waiter::Node(left));
        graph.add_waiter(bottom, Waiter::Node(right));
        graph.add_waiter(bottom, Waiter::Node(top));
        let mut levels = Levels::default();
        let estimates = Estimates::default();
        let mut of = |graph: &Graph, id| levels.of(graph, &estimates, id).thunks;
        let found = [top, left, right, bottom, alone].map(|id| of(&graph, id));
        assert_eq!(found, [1, 2, 3, 4, 1]);
        // A thunk that replaces another one adds nothing to its level.
        graph.get_mut(bottom).progress = Progress::Substituted(alone);
        let stand_in = graph.node(ThunkName::of(&[5]));
        graph.add_waiter(stand_in, Waiter::Node(bottom));
        let level = Levels::default().of(&graph, &estimates, stand_in);
        assert_eq!(level, Level { thunks: 4, run_time: limits::UNSEEN_RUN_TIME.saturating_mul(4) });
    }

    #[test]
    fn a_sweep_terminates_on_a_cycle() {
        let mut graph = Graph::default();
        let (a, b) = (graph.node(ThunkName::of(b"a")), graph.node(ThunkName::of(b"b")));
        graph.add_waiter(a, Waiter::Node(b));
        graph.add_waiter(b, Waiter::Node(a));
        assert!(Levels::default().of(&graph, &Estimates::default(), a).thunks >= 1);
    }
}
