//! Hosts that return false results, and what requesters detect.
//!
//! As in real nodes, a requester fetches the outputs before a receipt counts. If their bytes do not
//! match the receipt, the worker has failed: the lease state machine backs off from it, and the
//! requester fetches nothing from it for [`limits::TRANSFER_LIAR`], so its next receipts fail at
//! once. If the bytes match, the receipt counts, even if the program would have produced other
//! outputs, unless the result is [checked](super::checks).

use std::collections::BTreeMap;

use mesh_protocol::graph::Outputs;
use mesh_protocol::limits;

use super::tasks;
use crate::kernel::{Purpose, RandomStream, SimTime};
use crate::platform::{HostId, Hosts, Lie};
use crate::simulation::Setup;
use crate::workload::{Graph, TaskId};

/// Liars, the requesters that block them, and false results.
pub(super) struct LiarTracker {
    lies: Vec<Option<Liar>>,
    /// End of each block, by requester and worker.
    blocked: BTreeMap<(HostId, HostId), SimTime>,
    /// Whether the last answer accepted for each task was a lie.
    is_lie: Vec<bool>,
    is_false: Vec<bool>,
}

#[derive(Clone, Copy)]
struct Liar {
    lie: Lie,
    /// Number of tasks that it still executes honestly.
    honest_left: u32,
}

impl LiarTracker {
    /// Draws the liars. The hosts of users are honest.
    pub(super) fn new(setup: &Setup<'_>, hosts: &Hosts, is_home: &[bool]) -> Self {
        let lie = |host: HostId| {
            let liars = hosts.group(setup.platform, host).liars?;
            let mut rng = RandomStream::new(setup.seed, Purpose::Liar, u64::from(host.0));
            let lies = !is_home[host.index()] && rng.unit() < liars.share;
            lies.then_some(Liar { lie: liars.lie, honest_left: liars.after })
        };
        let tasks = setup.graph.tasks().len();
        Self {
            lies: hosts.ids().map(lie).collect(),
            blocked: BTreeMap::new(),
            is_lie: vec![false; tasks],
            is_false: vec![false; tasks],
        }
    }

    /// Returns whether the host returns a false result for its next task.
    pub(super) fn next_is_lie(&mut self, host: HostId) -> bool {
        let Some(liar) = &mut self.lies[host.index()] else { return false };
        let is_honest = liar.honest_left > 0;
        liar.honest_left = liar.honest_left.saturating_sub(1);
        !is_honest
    }

    /// Returns whether the requester fetches nothing from the worker.
    pub(super) fn is_blocked(&self, now: SimTime, home: HostId, worker: HostId) -> bool {
        self.blocked.get(&(home, worker)).is_some_and(|until| now < *until)
    }

    /// Blocks the worker for a while.
    pub(super) fn block(&mut self, now: SimTime, home: HostId, worker: HostId) {
        let until = now + limits::TRANSFER_LIAR.into();
        self.blocked.entry((home, worker)).or_insert(until);
    }

    /// Returns an error if the fetched bytes do not match the receipt.
    pub(super) fn verify_outputs(
        &mut self,
        now: SimTime,
        home: HostId,
        worker: HostId,
        outputs: &Outputs,
    ) -> Result<(), String> {
        let lies_about_bytes = self.lies[worker.index()].is_some_and(|it| it.lie == Lie::Bytes);
        if !(lies_about_bytes && tasks::is_lie(outputs)) {
            return Ok(());
        }
        self.block(now, home, worker);
        Err("the bytes of its outputs do not match the receipt".to_owned())
    }

    /// Records whether the answer under evaluation is a lie.
    pub(super) fn record_answer(&mut self, task: TaskId, is_lie: bool) {
        self.is_lie[task.index()] = is_lie;
    }

    /// Accepts the last answer. Returns whether the result is false, because it is a lie or was
    /// computed from a false result.
    pub(super) fn complete(&mut self, graph: &Graph, task: TaskId) -> bool {
        let is_lie = self.is_lie[task.index()];
        let is_false = is_lie || graph.makers(task).any(|maker| self.is_false[maker.index()]);
        self.is_false[task.index()] = is_false;
        is_false
    }
}
