//! The graph of thunks, and the progress of each.
//!
//! A node is a thunk, known by name alone until its content is needed. An edge leads from a thunk
//! to an output that it reads. The graph grows while it runs: when all dependencies of a thunk are
//! values, it is *substituted* by a thunk that names those values, which is a node of its own; and
//! an output may itself be a thunk, which is then evaluated in its place. So every node ends with
//! outputs or with a failure, and its waiters are notified once.
//!
//! Non-goals: slots, memos and attempts. Those belong to [`crate::sched::force`].

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::limits;
use crate::name::{OutputRef, Tag, ThunkName};
use crate::relocation::Relocation;
use crate::thunk::{OutputObject, Thunk};

/// Outputs of a finished thunk, by tag.
pub type Outputs = Arc<BTreeMap<Tag, OutputObject>>;

/// Identifies a thunk in its graph.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct GraphNodeId(u32);

impl GraphNodeId {
    /// Returns the index of the node; they count from zero.
    pub fn index(self) -> usize {
        self.0 as usize
    }
}

/// Progress of a thunk.
#[derive(Clone, Debug)]
pub enum Progress {
    /// No one has demanded the thunk.
    Idle,
    /// The memo is being queried.
    QueryingMemo,
    /// The content of the thunk is being fetched.
    Fetching,
    /// The thunk waits for this number of outputs of others.
    Waiting(u32),
    /// The thunk waits for the one that replaced it when its dependencies became values.
    Substituted(GraphNodeId),
    /// The thunk waits for its relocated variant.
    Relocated(GraphNodeId),
    /// The outputs of the relocated variant are being converted.
    Restoring(GraphNodeId),
    /// All inputs are values: the thunk can run.
    Ready,
    /// The thunk is running.
    Running,
    /// The thunk has been reduced.
    Done(Outputs),
    /// The thunk will not be reduced.
    Failed(ThunkFailure),
}

/// Failure of a thunk, or of one that it depends on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ThunkFailure {
    /// Reason of the original failure.
    pub reason: Arc<str>,
    /// The dependency that failed; `None` if this thunk itself did.
    pub because_of: Option<GraphNodeId>,
    /// Kind of the failure.
    pub cause: FailureCause,
}

/// Kinds of failures that make an output unavailable.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum FailureCause {
    /// A thunk ran and failed, or no machine can run it.
    Program,
    /// All machines that tried to run the thunk failed.
    Machine,
    /// The disk of this machine is full.
    DiskFull,
    /// The content of a thunk was not found.
    NotFound,
    /// A thunk succeeded without producing the output.
    NoOutput,
    /// Thunks wait for each other, form an endless chain, or read an output that cannot be used.
    Graph,
    /// The thunk was not tried, because the build was stopped before.
    Stopped,
}

/// One thunk of the graph.
#[derive(Debug)]
pub struct GraphNode {
    /// Name of the thunk.
    pub name: ThunkName,
    /// Content of the thunk, once known. Dropped when the thunk is finished.
    pub thunk: Option<Arc<Thunk>>,
    /// Progress of the thunk.
    pub progress: Progress,
    /// Set if the path of the thunk's project does not matter, as far as its frontend knows.
    pub relocation: Option<Arc<Relocation>>,
    /// True if earlier results of the thunk's variants are outdated too.
    pub is_reopened: bool,
    waiters: Vec<Waiter>,
}

/// Something that waits for a thunk.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Waiter {
    /// A thunk that reads one of the outputs, or that was substituted by it.
    Node(GraphNodeId),
    /// A demand from outside, by its number.
    Demand(u64),
}

/// Current end of a chain "this output is that thunk's output".
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Resolution {
    /// The chain ends at a value.
    Value(OutputObject),
    /// The chain ends at a thunk that is not finished.
    Unfinished(GraphNodeId),
    /// The chain ends at a failure.
    Failed(ThunkFailure),
}

/// Thunks by name, with the progress of each.
#[derive(Default, Debug)]
pub struct Graph {
    nodes: Vec<GraphNode>,
    index: BTreeMap<ThunkName, GraphNodeId>,
    /// Nodes of removed thunks, which are idle until others take their place.
    free: Vec<GraphNodeId>,
}

impl Graph {
    /// Returns the node with this name, and creates it if it does not exist.
    pub fn node(&mut self, name: ThunkName) -> GraphNodeId {
        let nodes = &mut self.nodes;
        *self.index.entry(name).or_insert_with(|| {
            if let Some(id) = self.free.pop() {
                nodes[id.index()].name = name;
                return id;
            }
            let id = GraphNodeId(u32::try_from(nodes.len()).unwrap_or(u32::MAX));
            nodes.push(GraphNode {
                name,
                thunk: None,
                progress: Progress::Idle,
                relocation: None,
                is_reopened: false,
                waiters: Vec::new(),
            });
            id
        })
    }

    /// Removes a finished thunk to which no other one refers.
    pub(crate) fn remove(&mut self, id: GraphNodeId) {
        assert!(self.reset(id).is_empty(), "a finished thunk has no waiters");
        self.index.remove(&self.nodes[id.index()].name);
        self.free.push(id);
    }

    /// Returns the node with this name, if it exists.
    pub fn find(&self, name: &ThunkName) -> Option<GraphNodeId> {
        self.index.get(name).copied()
    }

    /// Returns a node.
    pub fn get(&self, id: GraphNodeId) -> &GraphNode {
        &self.nodes[id.index()]
    }

    /// Returns a node for modification.
    pub fn get_mut(&mut self, id: GraphNodeId) -> &mut GraphNode {
        &mut self.nodes[id.index()]
    }

    /// Returns all nodes, in the order in which they were added.
    pub fn nodes(&self) -> impl Iterator<Item = (GraphNodeId, &GraphNode)> {
        (0..).map(GraphNodeId).zip(&self.nodes)
    }

    /// Returns the number of thunks.
    pub fn len(&self) -> usize {
        self.nodes.len()
    }

    /// Returns true if the graph has no thunks.
    pub fn is_empty(&self) -> bool {
        self.nodes.is_empty()
    }

    /// Registers a waiter to be notified when `id` finishes.
    pub fn add_waiter(&mut self, id: GraphNodeId, waiter: Waiter) {
        self.get_mut(id).waiters.push(waiter);
    }

    /// Returns the waiters of `id`.
    pub fn waiters(&self, id: GraphNodeId) -> &[Waiter] {
        &self.get(id).waiters
    }

    /// Finishes `id` and returns its waiters, which the caller must notify.
    pub fn finish(&mut self, id: GraphNodeId, end: Result<Outputs, ThunkFailure>) -> Vec<Waiter> {
        let node = self.get_mut(id);
        node.thunk = None;
        node.progress = match end {
            Ok(outputs) => Progress::Done(outputs),
            Err(failure) => Progress::Failed(failure),
        };
        std::mem::take(&mut node.waiters)
    }

    /// Forgets how `id` has ended. Does nothing while it is in progress.
    pub fn reopen(&mut self, id: GraphNodeId) {
        let node = self.get_mut(id);
        if matches!(node.progress, Progress::Idle | Progress::Done(_) | Progress::Failed(_)) {
            (node.progress, node.is_reopened) = (Progress::Idle, true);
        }
    }

    /// Makes `id` idle, whatever its progress, and returns its waiters, which the caller must notify.
    pub(crate) fn reset(&mut self, id: GraphNodeId) -> Vec<Waiter> {
        let node = self.get_mut(id);
        node.progress = Progress::Idle;
        std::mem::take(&mut node.waiters)
    }

    /// Follows an output through finished thunks to a value, an unfinished thunk, or a failure.
    pub fn resolve(&mut self, output: &OutputRef) -> Resolution {
        let mut id = self.node(output.thunk);
        let mut followed: Option<Tag> = None;
        for step in 0..limits::REDUCTION_CHAIN {
            let outputs = match &self.get(id).progress {
                Progress::Done(outputs) => outputs,
                Progress::Failed(failure) => {
                    let because_of = Some(id);
                    return Resolution::Failed(ThunkFailure { because_of, ..failure.clone() });
                }
                _ => return Resolution::Unfinished(id),
            };
            let tag = followed.as_ref().unwrap_or(&output.tag);
            // Only the first thunk must have this very tag. A thunk that replaces the output may
            // have another tag for its primary output.
            let chosen = match step == 0 || outputs.contains_key(tag) {
                true => Some(tag),
                false => primary_tag(outputs),
            };
            let found = chosen.and_then(|tag| Some((tag, outputs.get(tag)?)));
            let Some((tag, found)) = found else {
                let reason = format!("{} left no output #{}", self.get(id).name, output.tag);
                let (reason, cause) = (reason.into(), FailureCause::NoOutput);
                return Resolution::Failed(ThunkFailure { reason, because_of: Some(id), cause });
            };
            match found {
                OutputObject::Thunk(next) => {
                    let next = *next;
                    followed = Some(tag.clone());
                    id = self.node(next);
                }
                value => return Resolution::Value(value.clone()),
            }
        }
        let reason = format!("{output} is part of an endless chain of thunks");
        let (reason, cause) = (reason.into(), FailureCause::Graph);
        Resolution::Failed(ThunkFailure { reason, because_of: Some(id), cause })
    }

    /// Returns the path of names from a failed thunk to the one that caused the failure.
    pub fn failure_path(&self, id: GraphNodeId) -> Vec<ThunkName> {
        let mut path = vec![self.get(id).name];
        let mut next = id;
        while let Progress::Failed(ThunkFailure { because_of: Some(cause), .. }) =
            self.get(next).progress
        {
            if path.len() > self.nodes.len() {
                break;
            }
            path.push(self.get(cause).name);
            next = cause;
        }
        path
    }

    /// Returns the thunks that `id` directly waits for.
    pub fn awaited(&mut self, id: GraphNodeId) -> Vec<GraphNodeId> {
        match &self.get(id).progress {
            Progress::Substituted(other) | Progress::Relocated(other) => vec![*other],
            Progress::Waiting(_) => {
                let Some(thunk) = self.get(id).thunk.clone() else { return Vec::new() };
                let outputs = thunk.dependencies();
                let resolved = outputs.into_iter().map(|output| self.resolve(output));
                let unfinished = resolved.filter_map(|resolution| match resolution {
                    Resolution::Unfinished(id) => Some(id),
                    _ => None,
                });
                unfinished.collect()
            }
            _ => Vec::new(),
        }
    }

    /// Returns a cycle of waiting thunks that is reachable from `start`, if there is one. The first
    /// thunk is repeated at the end.
    pub fn find_cycle(&mut self, start: GraphNodeId) -> Option<Vec<GraphNodeId>> {
        let mut seen = std::collections::BTreeSet::new();
        let mut path: Vec<(GraphNodeId, Vec<GraphNodeId>)> = vec![(start, self.awaited(start))];
        while let Some((_, rest)) = path.last_mut() {
            let Some(next) = rest.pop() else {
                path.pop();
                continue;
            };
            if let Some(at) = path.iter().position(|(id, _)| *id == next) {
                return Some(path[at..].iter().map(|(id, _)| *id).chain([next]).collect());
            }
            if seen.insert(next) {
                let awaited = self.awaited(next);
                path.push((next, awaited));
            }
        }
        None
    }
}

/// Returns the tag of the primary output, which represents the whole thunk: the only output, or the
/// one tagged `out`.
pub fn primary(outputs: &BTreeMap<Tag, OutputObject>) -> Option<Tag> {
    primary_tag(outputs).cloned()
}

fn primary_tag(outputs: &BTreeMap<Tag, OutputObject>) -> Option<&Tag> {
    let mut declared =
        outputs.keys().filter(|tag| tag.owner().is_none_or(|it| !outputs.contains_key(&it)));
    match (declared.next(), declared.next()) {
        (only, None) => only,
        _ => outputs.keys().find(|tag| tag.as_str() == "out"),
    }
}
