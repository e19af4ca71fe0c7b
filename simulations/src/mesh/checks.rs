//! Checks: a requester executes the results of others again before it accepts them. As in real
//! nodes, [`Audits`] selects the results and [`compare`] judges them.
//!
//! A requester's host executes as many checks at once as it has cores. Checks and other tasks on
//! the host do not delay each other, and checks need no memory. If a check disagrees with the
//! receipt, a second one follows.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use mesh_protocol::graph::Outputs;
use mesh_protocol::sched::audit::{AuditResult, Audits, compare};
use mesh_protocol::sched::lease;
use mesh_protocol::wire::claim::LeaseId;

use super::event_loop::{MeshEvent, MeshSim};
use super::member::peer;
use crate::kernel::{Purpose, RandomStream, SimDuration, SimTime};
use crate::platform::HostId;
use crate::workload::TaskId;

/// Receipt whose outputs are on their way to the requester.
pub(super) struct PendingReceipt {
    pub(super) home: HostId,
    /// Worker, with its incarnation.
    pub(super) worker: (HostId, u32),
    pub(super) lease: LeaseId,
    pub(super) task: TaskId,
    pub(super) outputs: Outputs,
    /// Whether to check the result once its outputs have arrived.
    pub(super) is_checked: bool,
    /// Time at which the lease was granted.
    pub(super) granted: SimTime,
    /// Time at which the receipt arrived.
    pub(super) since: SimTime,
}

/// Receipt that is being checked.
pub(super) struct Check {
    receipt: PendingReceipt,
    /// Outputs of the first execution, during the second.
    first: Option<Outputs>,
    took: SimDuration,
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
    pub(super) fn needs_check(&mut self, home: HostId, cores: u32, worker: HostId) -> bool {
        let (share, seed) = (self.share_permille, self.seed);
        let checker = self.checkers.entry(home).or_insert_with(|| {
            let seed = RandomStream::new(seed, Purpose::Audit, u64::from(home.0)).next_u64();
            let audits = Audits::new(share, seed);
            RequesterChecks {
                audits,
                cores_free: cores,
                waiting: VecDeque::new(),
                found: BTreeSet::new(),
            }
        });
        checker.audits.wants(peer(worker))
    }
}

impl MeshSim<'_> {
    /// Checks a receipt whose outputs have arrived, as soon as a core is free.
    pub(super) fn check(&mut self, receipt: PendingReceipt) {
        let home = receipt.home;
        let check = Box::new(Check { receipt, first: None, took: SimDuration::ZERO });
        let Some(checker) = self.checks.checkers.get_mut(&home) else { return };
        if checker.cores_free == 0 {
            return checker.waiting.push_back(check);
        }
        checker.cores_free -= 1;
        self.start_check(check);
    }

    fn start_check(&mut self, mut check: Box<Check>) {
        check.took = self.draw_duration(check.receipt.task, check.receipt.home);
        self.queue.schedule(self.queue.now() + check.took, MeshEvent::CheckDone(check));
    }

    /// Evaluates an execution of a check. The requester's own host always produces the true
    /// outputs.
    pub(super) fn on_check_done(&mut self, mut check: Box<Check>) {
        self.count_check_time(check.took);
        let (reported, here) =
            (&check.receipt.outputs, Arc::new(self.tasks.outputs(check.receipt.task, false)));
        let result = match &check.first {
            None => compare(reported, Some(&here), None),
            Some(first) => compare(reported, Some(first), Some(Some(&here))),
        };
        let Some(result) = result else {
            check.first = Some(here);
            return self.start_check(check);
        };
        self.totals.checks += 1;
        let Check { receipt, .. } = *check;
        let PendingReceipt { home, worker: (worker, _), .. } = receipt;
        let Some(checker) = self.checks.checkers.get_mut(&home) else { return };
        checker.audits.record(peer(worker), result);
        match checker.waiting.pop_front() {
            Some(next) => self.start_check(next),
            None => checker.cores_free += 1,
        }
        if result != AuditResult::FalseResult {
            return self.evaluate_receipt(receipt, Ok(()));
        }
        self.record_liar(home, worker);
        self.evaluate_receipt(
            receipt,
            Err("its outputs differ from those of an execution on this host".to_owned()),
        );
        let input = lease::Input::FalseResult(peer(worker));
        self.drive(home, |member, now, actions| member.lease(now, input, actions));
    }

    pub(super) fn count_check_time(&mut self, took: SimDuration) {
        self.totals.busy_core_s += took.seconds();
        self.totals.checked_core_s += took.seconds();
    }

    fn record_liar(&mut self, home: HostId, worker: HostId) {
        let now = self.queue.now();
        self.totals.lies_found += 1;
        self.liars.block(now, home, worker);
        let found = self.checks.checkers.get_mut(&home).map(|checker| &mut checker.found);
        if found.is_some_and(|found| found.insert(worker)) {
            self.totals.liars_found += 1;
            self.totals.liars_found_at += now.seconds();
        }
    }
}
