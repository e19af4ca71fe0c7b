//! Measures how the slots of a session were used.
//!
//! At each moment, steps fill the slots from the bottom: those that run, then those that a worker has not started, then
//! those that nobody has claimed. The slots above are idle because the build has no further step ready.

use std::collections::BTreeMap;

use mesh_protocol::peer::PeerId;
use mesh_protocol::time::Span;

use super::runs::{Run, Stages};

/// Number of slots up to which causes are measured.
pub(super) const SLOTS_MAX: u64 = 4096;

/// State of a session between two events.
#[derive(Clone, Copy)]
pub(super) struct Occupancy {
    pub(super) stages: Stages,
    /// Number of the planned thunks without a result.
    pub(super) unfinished: u64,
    /// Number of the local calls that run.
    pub(super) local: u64,
    pub(super) is_planning: bool,
}

/// State in which a slot was idle.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Layer {
    Leased,
    Queued,
    Planning,
    Calls,
    Scripts,
    /// The build command had as many thunks as jobs.
    Jobs,
    Dependencies,
}

/// The time of all slots by its use, for any number of slots: only the end of a build shows how many it could have used.
#[derive(Clone, Debug, Default)]
pub(crate) struct SlotTimes {
    /// Times for which each layer began, and ended, at a slot.
    edges: BTreeMap<(Layer, u64), [Span; 2]>,
    pub(super) most_unfinished: u64,
    /// Transfers before and after the runs that have finished.
    pub(super) inputs: Span,
    pub(super) outputs: Span,
    /// Runs on other members that have not counted.
    pub(super) abandoned: BTreeMap<PeerId, Span>,
    pub(super) longest: Span,
}

impl SlotTimes {
    pub(super) fn pass(&mut self, length: Span, state: Occupancy, jobs: Option<u32>) {
        let Stages { queued, leased, running, commands } = state.stages;
        let rest = if state.is_planning {
            Layer::Planning
        } else if state.local + commands > 0 {
            Layer::Calls
        } else if state.unfinished == 0 {
            Layer::Scripts
        } else if jobs.map(u64::from) == Some(state.unfinished) {
            Layer::Jobs
        } else {
            Layer::Dependencies
        };
        self.most_unfinished = self.most_unfinished.max(state.unfinished);
        let mut slot = running + commands + state.local;
        for (layer, slots) in [(Layer::Leased, leased), (Layer::Queued, queued), (rest, SLOTS_MAX)]
        {
            for (side, edge) in [slot, slot + slots].into_iter().enumerate().filter(|_| slots > 0) {
                self.edges.entry((layer, edge.min(SLOTS_MAX))).or_default()[side] += length;
            }
            slot += slots;
        }
    }

    pub(super) fn add_finished(&mut self, run: &Run) {
        self.longest = self.longest.max(run.length());
        for (total, period) in
            [&mut self.inputs, &mut self.outputs].into_iter().zip(run.transfers())
        {
            *total += period.end.saturating_duration_since(period.start).into();
        }
    }

    pub(super) fn add_abandoned(&mut self, run: &Run) {
        if let Some(peer) = run.peer {
            *self.abandoned.entry(peer).or_default() += run.length();
        }
    }

    /// Returns the time that a layer has taken of this many slots.
    pub(super) fn of(&self, layer: Layer, slots: u64) -> Span {
        let [began, ended] = [0, 1].map(|side| {
            let edges = self.edges.range((layer, 0)..=(layer, SLOTS_MAX));
            edges
                .map(|((_, edge), times)| times[side].saturating_mul(slots.min(*edge)))
                .sum::<Span>()
        });
        ended - began
    }
}
