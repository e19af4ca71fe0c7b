//! Checks: a requester executes the results of others again before it accepts them. As in real
//! nodes, [`Audits`] selects and judges the results, and [`AuditRuns`] compares them.
//!
//! A requester's host executes as many checks at once as it has cores. Checks and other tasks on
//! the host do not delay each other, and checks need no memory. If a check disagrees with the
//! receipt, a second one follows.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use mesh_protocol::graph::Outputs;
use mesh_protocol::sched::audit::{AuditRuns, Audits, Finding, Judgement};
use mesh_protocol::sched::lease;

use super::MeshSim;
use super::event::{Check, MeshEvent, PendingReceipt};
use super::member::peer;
use super::world::MeshWorld;
use crate::kernel::{Purpose, RandomStream, SimDuration};
use crate::platform::HostId;

impl Check {
    fn start(mut self: Box<Self>, world: &mut MeshWorld<'_>) {
        self.took = world.draw_duration(self.receipt.task, self.receipt.home);
        world.queue.schedule(world.queue.now() + self.took, MeshEvent::CheckDone(self));
    }
}

/// Checks of one requester.
struct RequesterChecks {
    audits: Audits,
    cores_free: u32,
    waiting: VecDeque<Box<Check>>,
    found: BTreeSet<HostId>,
}

/// Checks of all requesters.
pub(super) struct Checks {
    share_permille: u32,
    seed: u64,
    checkers: BTreeMap<HostId, RequesterChecks>,
}

impl Checks {
    pub(super) fn new(share_permille: u32, seed: u64) -> Self {
        Self { share_permille, seed, checkers: BTreeMap::new() }
    }

    /// Returns whether to check the next result of a worker.
    pub(super) fn needs_check(
        &mut self,
        world: &MeshWorld<'_>,
        home: HostId,
        worker: HostId,
    ) -> bool {
        let (share, seed) = (self.share_permille, self.seed);
        let checker = self.checkers.entry(home).or_insert_with(|| {
            let seed = RandomStream::new(seed, Purpose::Audit, u64::from(home.0)).next_u64();
            let audits = Audits::new(share, seed);
            RequesterChecks {
                audits,
                cores_free: world.cores(home),
                waiting: VecDeque::new(),
                found: BTreeSet::new(),
            }
        });
        checker.audits.selects(peer(worker), world.is_volunteer(worker))
    }

    /// Checks a receipt whose outputs have arrived, as soon as a core is free.
    pub(super) fn check(&mut self, world: &mut MeshWorld<'_>, receipt: PendingReceipt) {
        let home = receipt.home;
        let check = Box::new(Check {
            runs: AuditRuns::new(Arc::clone(&receipt.outputs)),
            receipt,
            took: SimDuration::ZERO,
        });
        let Some(checker) = self.checkers.get_mut(&home) else { return };
        if checker.cores_free == 0 {
            return checker.waiting.push_back(check);
        }
        checker.cores_free -= 1;
        check.start(world);
    }

    /// Records an execution of a check. Returns the receipt and its judgement, unless another execution follows.
    fn on_executed(
        &mut self,
        world: &mut MeshWorld<'_>,
        mut check: Box<Check>,
        outputs: Outputs,
    ) -> Option<(PendingReceipt, Judgement)> {
        world.count_check_time(check.took);
        let Some(result) = check.runs.record(Some(outputs)) else {
            check.start(world);
            return None;
        };
        world.totals.summary.checks += 1;
        let (worker, _) = check.receipt.worker;
        let checker = self.checkers.get_mut(&check.receipt.home)?;
        let judgement = checker.audits.judge(peer(worker), Finding::Audited(result));
        match checker.waiting.pop_front() {
            Some(next) => next.start(world),
            None => checker.cores_free += 1,
        }
        world.totals.summary.lies_found += u64::from(judgement.is_liar);
        if judgement.is_liar && checker.found.insert(worker) {
            world.totals.count_liar(world.queue.now());
        }
        Some((check.receipt, judgement))
    }
}

impl MeshSim<'_> {
    /// Evaluates an execution of a check. The requester's own host always produces the true outputs.
    pub(super) fn on_check_done(&mut self, check: Box<Check>) {
        let outputs = Arc::new(self.tasks.outputs(check.receipt.task, false));
        let Some((receipt, judgement)) = self.checks.on_executed(&mut self.world, check, outputs)
        else {
            return;
        };
        let PendingReceipt { home, worker: (worker, _), .. } = receipt;
        self.evaluate_receipt(receipt, judgement.receipt());
        if judgement.is_liar {
            self.liars.block(self.world.queue.now(), home, worker);
            self.lease(home, lease::Input::FalseResult(peer(worker)));
        }
    }
}
