//! Work that the node has, and its way back to this process.
//!
//! A thunk that fails on another machine is retried here, whatever the cause: a build that works without a mesh must
//! work with one, and a real failure must show its complete output. Work that no worker claims comes back too.
//!
//! ```text
//!   queued ◀─▶ leased ─▶ started ─▶ Settled
//!      └──────────┴─────────┴─ Recall ─▶ fetching ─▶ waiting ─Run─▶ running ─▶ Settled
//! ```

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use serde::{Deserialize, Serialize};

use super::{Effect, WorkId};
use crate::limits;
use crate::sched::force::FailureClass;
use crate::time::Time;

/// Part of this machine in the thunks of a session.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum OwnPart {
    /// Its cores are lent to the node, and this process runs what comes back.
    Cores,
    /// Its cores are lent to the node, and nothing comes back, because the session is part of the node.
    CoresOfNode,
    /// This process runs only what comes back.
    Returns,
    /// The same, but it cannot isolate, so that a program that fails elsewhere has failed.
    UnisolatedReturns,
    /// Nothing: a thunk that comes back fails.
    #[default]
    Nothing,
}

/// Reason why work leaves the node without a result.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Recall {
    /// The node has reported a failure.
    Failed,
    /// No worker has claimed it.
    Unclaimed,
    /// Workers have claimed work, and started none.
    Unstarted,
}

/// Kind of posted work.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Kind {
    /// A thunk. If `is_final`, a failure of its program would be no different here.
    Thunk { is_final: bool },
    /// The thunk of a command. The command itself runs here instead.
    Command,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Posted {
    part: OwnPart,
    cores: u32,
    at_node: BTreeMap<WorkId, Kind>,
    leased: BTreeSet<WorkId>,
    started: BTreeSet<WorkId>,
    /// Thunks that have come back.
    fetching: BTreeSet<WorkId>,
    waiting: VecDeque<WorkId>,
    running: BTreeSet<WorkId>,
    /// Those of these thunks that the node has never had.
    withheld: BTreeSet<WorkId>,
    /// Last time that work was leased, started, stopped or settled without a run, or that the first was posted.
    progressed: Time,
}

impl Posted {
    pub(super) fn new(part: OwnPart) -> Self {
        Self { part, ..Self::default() }
    }

    pub(super) fn set_cores(&mut self, cores: u32) {
        self.cores = cores;
    }

    pub(super) fn lends_cores(&self) -> bool {
        matches!(self.part, OwnPart::Cores | OwnPart::CoresOfNode)
    }

    pub(super) fn lent_cores(&self) -> u32 {
        let used = u32::try_from(self.withheld_running()).unwrap_or(u32::MAX);
        if self.lends_cores() { self.cores.saturating_sub(used) } else { 0 }
    }

    pub(super) fn withhold(&mut self, id: WorkId) {
        assert!(!self.at_node.contains_key(&id), "the node has a withheld thunk");
        self.withheld.insert(id);
        self.fetching.insert(id);
    }

    fn withheld_running(&self) -> usize {
        self.running.intersection(&self.withheld).count()
    }

    pub(super) fn withheld_waiting(&self) -> usize {
        self.withheld.len() - self.withheld_running()
    }

    pub(super) fn running_here(&self) -> usize {
        self.running.len()
    }

    pub(super) fn post(&mut self, now: Time, id: WorkId, kind: Kind) {
        if self.at_node.is_empty() && self.returned() == self.withheld.len() {
            self.progressed = now;
        }
        self.at_node.insert(id, kind);
    }

    pub(super) fn on_sent(&mut self, now: Time, id: WorkId) {
        if self.at_node.contains_key(&id) && !self.started.contains(&id) {
            self.leased.insert(id);
            self.progressed = now;
        }
    }

    pub(super) fn on_started(&mut self, now: Time, id: WorkId) {
        if self.at_node.contains_key(&id) {
            self.leased.remove(&id);
            self.started.insert(id);
            self.progressed = now;
        }
    }

    pub(super) fn on_stopped(&mut self, now: Time, id: WorkId) {
        self.leased.remove(&id);
        if self.started.remove(&id) {
            self.progressed = now;
        }
    }

    /// Records an attempt whose complete output is known.
    pub(super) fn on_tried(&mut self, now: Time, id: WorkId) {
        self.on_stopped(now, id);
        if let Some(Kind::Thunk { is_final }) = self.at_node.get_mut(&id) {
            *is_final = true;
        }
    }

    pub(super) fn on_failed(&mut self, id: WorkId, class: FailureClass, effects: &mut Vec<Effect>) {
        let Some(kind) = self.take(id) else { return };
        let is_final =
            kind == Kind::Thunk { is_final: true } || self.part == OwnPart::UnisolatedReturns;
        if class == FailureClass::Program && is_final {
            return effects.push(Effect::Fail(id, Recall::Failed));
        }
        self.recall(id, kind, Recall::Failed, effects);
    }

    pub(super) fn on_fetched(&mut self, id: WorkId) {
        if self.fetching.remove(&id) {
            self.waiting.push_back(id);
        }
    }

    pub(super) fn on_settled(&mut self, now: Time, id: WorkId) {
        // A build that only reuses the results of other members starts nothing, and is not stuck.
        if self.withheld.remove(&id)
            || self.at_node.contains_key(&id) && !self.started.contains(&id)
        {
            self.progressed = now;
        }
        if self.take(id).is_none() && !self.running.remove(&id) && !self.fetching.remove(&id) {
            self.waiting.retain(|waiting| *waiting != id);
        }
    }

    /// Returns the time at which work has waited too long for a worker. If no core is lent, workers have more time to
    /// fetch the inputs of what they have claimed.
    pub(super) fn deadline(&self) -> Option<Time> {
        let is_stuck = !self.at_node.is_empty() && self.started.is_empty();
        let has_room = self.part != OwnPart::CoresOfNode && self.returned() < self.room();
        let is_fetching = !self.lends_cores() && !self.leased.is_empty();
        let patience = if is_fetching { limits::LEASED_FALLBACK } else { limits::LOCAL_FALLBACK };
        (is_stuck && has_room).then(|| self.progressed + patience)
    }

    /// Recalls the work that has waited longest, as far as there is room here.
    pub(super) fn recall_overdue(&mut self, now: Time, effects: &mut Vec<Effect>) {
        while self.deadline().is_some_and(|due| due <= now)
            && let Some((&id, &kind)) = self.at_node.first_key_value()
        {
            let reason = if self.leased.is_empty() { Recall::Unclaimed } else { Recall::Unstarted };
            self.take(id);
            self.recall(id, kind, reason, effects);
        }
    }

    pub(super) fn start_waiting(&mut self, effects: &mut Vec<Effect>) {
        while self.running.len() < self.room()
            && let Some(id) = self.waiting.pop_front()
        {
            self.running.insert(id);
            effects.push(Effect::Run(id));
        }
        assert!(
            self.leased.len() + self.started.len() <= self.at_node.len(),
            "a stage has no work"
        );
    }

    fn recall(&mut self, id: WorkId, kind: Kind, reason: Recall, effects: &mut Vec<Effect>) {
        if kind == Kind::Command || matches!(self.part, OwnPart::CoresOfNode | OwnPart::Nothing) {
            return effects.push(Effect::Fail(id, reason));
        }
        self.fetching.insert(id);
        effects.push(Effect::Recall(id, reason));
    }

    fn take(&mut self, id: WorkId) -> Option<Kind> {
        self.leased.remove(&id);
        self.started.remove(&id);
        self.at_node.remove(&id)
    }

    fn returned(&self) -> usize {
        self.fetching.len() + self.waiting.len() + self.running.len()
    }

    fn room(&self) -> usize {
        self.cores.max(1) as usize
    }
}
