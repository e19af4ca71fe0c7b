//! Recomputation of outputs that were lost with the worker that kept them.
//!
//! A second run may produce other bytes. The thunks that made a lost value therefore become idle
//! again, and so do the unfinished variants that name it. The thunks that those variants replaced
//! wait for their dependencies once more. Nothing runs unless something still needs it.

use std::collections::BTreeSet;

use super::{DemandId, Effect, Force};
use crate::graph::{GraphNode, GraphNodeId, Progress, Waiter};
use crate::name::ValueName;
use crate::thunk::Source;

impl Force {
    pub(super) fn on_lost(&mut self, lost: &BTreeSet<ValueName>, effects: &mut Vec<Effect>) {
        let affected = self.graph.nodes().filter(|(_, node)| is_affected(node, lost));
        let affected: Vec<GraphNodeId> = affected.map(|(id, _)| id).collect();
        let mut waiters = Vec::new();
        for id in affected {
            match self.graph.get(id).progress {
                Progress::QueryingMemo | Progress::Fetching | Progress::Restoring(_) => {
                    self.pending_answers -= 1;
                }
                Progress::Running => self.stop_run(id, effects),
                Progress::Ready => self.ready.retain(|ready| *ready != id),
                _ => {}
            }
            self.attempts.remove(&id);
            waiters.extend(self.graph.reset(id));
        }
        for waiter in waiters {
            match waiter {
                Waiter::Demand(demand) => self.resolve_demand(DemandId(demand), effects),
                Waiter::Node(id) => match self.graph.get(id).progress {
                    Progress::Substituted(_) | Progress::Relocated(_) => self.expand(id, effects),
                    _ => self.wake(id, effects),
                },
            }
        }
    }
}

/// Returns true if a thunk has made a lost value, or still has to read one.
fn is_affected(node: &GraphNode, lost: &BTreeSet<ValueName>) -> bool {
    match (&node.progress, &node.thunk) {
        (Progress::Done(outputs), _) => outputs.values().any(|it| lost.contains(&it.object())),
        (Progress::Idle | Progress::Failed(_) | Progress::Waiting(_), _) | (_, None) => false,
        (_, Some(thunk)) => {
            let spec = thunk.spec();
            let mut sources = spec.inputs.values().map(|input| &input.source).chain(&spec.stdin);
            sources.any(|source| matches!(source, Source::Value(name) if lost.contains(name)))
        }
    }
}
