//! Placement by the time of transfers. These rules apply whatever the
//! [policy](crate::sched::placement) is:
//!
//! - A thunk that reads outputs of others starts on the free worker that has most of them, unless
//!   this machine is free and moves fewer bytes.
//! - A worker behind a slow line gets no thunk whose transfers take longer than this machine needs
//!   for all ready thunks.
//! - A line through a relay counts as slow, and free slots behind direct lines are filled first.
//! - An idle slot of this machine takes over a lease that waits for a transfer.
//!
//! Each rule that withholds a thunk from a free slot does so for a bounded time.

use std::collections::BTreeSet;

use super::claimant::{Claimant, ClaimantId};
use super::outputs::total_bytes;
use super::schedule::Schedule;
use super::summaries::Summary;
use super::task::Task;
use super::wanted::Wanted;
use crate::limits;
use crate::name::ValueName;
use crate::sched::custody::OutputPolicy;
use crate::time::{Span, Time};

impl Schedule {
    /// Returns the workers that have inputs of a task, the one with the most bytes first; none if
    /// the task is better off on a free slot of this machine.
    pub(super) fn holders_of_inputs(&self, now: Time, task: &Task) -> Vec<ClaimantId> {
        let is_own_free =
            self.table.claimant(ClaimantId::Own).is_some_and(Claimant::has_free_cores)
                && self.table.own().has_room(task.session, 1);
        let remote_bytes =
            task.inputs.upload_bytes.saturating_add(self.custody.returned_bytes(task));
        let is_better_here = task.inputs.absent_bytes
            <= remote_bytes.saturating_add(limits::LOCALITY_BYTES_MIN)
            && !self.stays_on_workers(now, task);
        if is_own_free && is_better_here {
            return Vec::new();
        }
        let claimants = self.custody.held_bytes(task).into_iter().filter_map(|(peer, bytes)| {
            Some((std::cmp::Reverse(bytes), self.table.claimants().of_peer(peer)?))
        });
        claimants.collect::<BTreeSet<_>>().into_iter().map(|(_, id)| id).collect()
    }

    /// Returns true if a task should wait for another claimant than this one.
    pub(super) fn is_withheld(&self, now: Time, task: &Task, claimant: &Claimant) -> bool {
        if let Some(peer) = task.wish.known_at {
            if claimant.peer == Some(peer) {
                return false;
            }
            let last = self.table.claimants().of_peer(peer).and_then(|id| self.table.claimant(id));
            let since = last.map_or(task.ready_at, |it| it.last_granted.max(task.ready_at));
            if task.leases.is_empty() && now < since + limits::HOLDER_WAIT {
                return true;
            }
        }
        match claimant.peer {
            None => self.stays_on_workers(now, task),
            Some(_) => self.custody.awaits_copies(task) || self.is_too_far(now, task, claimant),
        }
    }

    /// Returns true if a run on this machine would fetch outputs that should stay on workers, and
    /// one of those can run the task or may still claim it.
    fn stays_on_workers(&self, now: Time, task: &Task) -> bool {
        if task.wish.outputs != OutputPolicy::Keep || task.inputs.absent_bytes == 0 {
            return false;
        }
        let could = |it: &Claimant| {
            it.peer.is_some()
                && !self.record.has_failed(task.name, it.peer)
                && self.could_run(now, task, it)
        };
        now < task.ready_at + limits::HOLDER_WAIT || self.table.claimants().values().any(could)
    }

    /// Returns true if this machine runs all ready thunks in less time than the transfers of this
    /// one would take.
    fn is_too_far(&self, now: Time, task: &Task, worker: &Claimant) -> bool {
        let Some(own) = self.table.claimant(ClaimantId::Own) else { return false };
        if !worker.line.is_slow()
            || self.table.own_slots(task) == 0
            || task.inputs.absent_bytes > 0
            || self.preference.includes(worker.peer)
            || !task.fits(own)
        {
            return false;
        }
        let times = self.record.run_times().get(task.kind);
        let rounds = (self.table.queues().len() as u64).div_ceil(self.table.own_slots(task).into());
        let transfers =
            worker.line.cost(task.inputs.upload_bytes, self.custody.returned_bytes(task));
        // The estimate is wrong if this machine is busy with something that takes much longer.
        let is_moving = now < own.last_granted.max(task.ready_at) + transfers;
        rounds > 0 && times.runs > 0 && is_moving && times.mean.saturating_mul(rounds) < transfers
    }

    /// Returns the leases that an idle slot of this machine should take over, the newest first:
    /// those that wait for inputs, and those whose large outputs take long to arrive.
    pub(super) fn leases_in_transfer(&self, now: Time) -> [Wanted; 2] {
        let may_move = |it: &&Summary| {
            let is_bound = it.is_remote || it.holder.is_some_and(|holder| holder.is_preferred);
            !is_bound && it.copies == 1 && self.table.own().slots(it.session) > 0
        };
        let is_fetching = |it: &&Summary| {
            !it.is_pending && it.started.is_none() && it.at + limits::LEASE_STALE <= now
        };
        let is_returning = |it: &&Summary| {
            let granted = it.is_pending.then(|| self.table.lease(it.lease)).flatten();
            granted.is_some_and(|granted| {
                let values = granted.pending.iter().flat_map(|(_, it)| it.reduction.values());
                let values: Vec<ValueName> = values.collect();
                let waited = granted.ended.map_or(Span::ZERO, |ended| now - ended);
                total_bytes(&values) > limits::TRANSFER_PIECE_BYTES.into()
                    && waited >= limits::LATE_RUN_TIME_MIN
            })
        };
        let newest_first = || self.summaries.iter().rev();
        [
            newest_first().filter(is_fetching).filter(may_move).collect(),
            newest_first().filter(is_returning).filter(may_move).collect(),
        ]
    }
}
