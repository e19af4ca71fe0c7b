//! The facts about each lease that the periodic check reads, joined with those of its task and its holder.
//!
//! While slots are idle, a check visits all leases several times, up to 16 times a second. With summaries, a visit
//! needs no lookup, and only the leases that have changed are joined again.

use super::claimant::{Claimant, ClaimantId};
use super::copies::Purpose;
use super::own_slots::SessionId;
use super::schedule::Schedule;
use crate::limits;
use crate::sched::changes::Changes;
use crate::sched::estimate::Kind;
use crate::sched::force::RunId;
use crate::sched::history::{Speed, Step, Work};
use crate::time::Time;
use crate::wire::claim::LeaseId;
use crate::wire::offer::ResourceClass;

/// Facts about one lease. See [`ActiveLease`](super::task::ActiveLease) and [`Task`](super::task::Task).
#[derive(Clone, Copy, PartialEq, Debug)]
pub(super) struct Summary {
    pub(super) lease: LeaseId,
    pub(super) run: RunId,
    pub(super) kind: Kind,
    pub(super) step: Step,
    pub(super) class: ResourceClass,
    pub(super) session: Option<SessionId>,
    pub(super) claimant: ClaimantId,
    /// `None` if the holder has left while the result is pending.
    pub(super) holder: Option<Holder>,
    pub(super) at: Time,
    pub(super) started: Option<Time>,
    /// Time from which it is worth a copy, if it starves.
    pub(super) relief_at: Option<Time>,
    pub(super) purpose: Option<Purpose>,
    /// Number of leases of its thunk.
    pub(super) copies: usize,
    /// Time from which the newest of them has run long enough for another one.
    pub(super) next_copy: Time,
    pub(super) next_probe: Time,
    pub(super) is_newest: bool,
    pub(super) is_pending: bool,
    /// True if probes of its thunk have not ended in time.
    pub(super) is_probed: bool,
    /// True if workers have inputs or the result of its thunk, and this machine does not.
    pub(super) is_remote: bool,
    /// False if the history does not remember its step.
    pub(super) may_be_remembered: bool,
}

/// Facts about the holder of a lease.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(super) struct Holder {
    pub(super) speed: Speed,
    pub(super) is_preferred: bool,
    /// True if it has more leases than slots.
    pub(super) is_overfull: bool,
    /// True if it would report a lack of progress.
    pub(super) reports: bool,
}

/// Summaries of all leases, as of the last [`Schedule::summarise`].
#[derive(Default)]
pub(super) struct Summaries {
    /// In the order of the leases.
    all: Vec<Summary>,
    pub(super) stale_holders: Changes<ClaimantId>,
    /// Keys of the steps that the history has learnt.
    pub(super) learnt: Changes<Kind>,
}

impl Summaries {
    pub(super) fn iter(&self) -> std::slice::Iter<'_, Summary> {
        self.all.iter()
    }

    pub(super) fn get(&self, lease: LeaseId) -> Option<&Summary> {
        self.position(lease).ok().map(|at| &self.all[at])
    }

    /// Returns the summaries of those of these leases that exist, each once.
    pub(super) fn of(
        &self,
        leases: impl Iterator<Item = LeaseId>,
    ) -> impl Iterator<Item = &Summary> {
        let mut leases = Vec::from_iter(leases);
        leases.sort();
        let mut leases = leases.into_iter().peekable();
        let found = self.all.iter().map_while(move |summary| {
            while leases.next_if(|lease| *lease < summary.lease).is_some() {}
            leases.peek().map(|lease| (*lease == summary.lease).then_some(summary))
        });
        found.flatten()
    }

    fn position(&self, lease: LeaseId) -> Result<usize, usize> {
        self.all.binary_search_by_key(&lease, |summary| summary.lease)
    }

    /// Removes the summaries at these positions, which are in order.
    fn remove(&mut self, positions: &[usize]) {
        let ends = positions.iter().skip(1).copied().chain([self.all.len()]);
        for (removed, (at, end)) in positions.iter().zip(ends).enumerate() {
            self.all.copy_within(at + 1..end, at - removed);
        }
        self.all.truncate(self.all.len() - positions.len());
    }
}

impl Schedule {
    /// Updates the summaries.
    pub(super) fn summarise(&mut self, now: Time) {
        self.refresh(now);
        let (leases, holders) = (self.table.take_stale(), self.summaries.stale_holders.take());
        let Some(((leases, holders), learnt)) =
            leases.zip(holders).zip(self.summaries.learnt.take())
        else {
            let all = self.table.leases().keys().filter_map(|lease| self.summary(*lease));
            self.summaries.all = all.collect();
            return;
        };
        holders.into_iter().for_each(|id| self.update_holder(id));
        let mut ended = Vec::new();
        for lease in leases {
            match (self.summaries.position(lease), self.summary(lease)) {
                (Ok(at), Some(summary)) => self.summaries.all[at] = summary,
                (Err(at), Some(summary)) => self.summaries.all.insert(at, summary),
                (Ok(at), None) => ended.push(at),
                (Err(_), None) => {}
            }
        }
        self.summaries.remove(&ended);
        if !learnt.is_empty() {
            for summary in &mut self.summaries.all {
                summary.may_be_remembered |= learnt.binary_search(&summary.step.key()).is_ok();
            }
        }
    }

    /// Updates the facts about a holder alone, because it may have a thousand leases.
    fn update_holder(&mut self, id: ClaimantId) {
        let Some(claimant) = self.table.claimant(id) else { return };
        let holder = Some(self.holder(claimant));
        // Its later leases are not summarised yet, and the earlier ones agree.
        for lease in &claimant.leases {
            let Ok(at) = self.summaries.position(*lease) else { break };
            if std::mem::replace(&mut self.summaries.all[at].holder, holder) == holder {
                break;
            }
        }
    }

    fn holder(&self, claimant: &Claimant) -> Holder {
        Holder {
            speed: claimant.speed,
            is_preferred: self.preference.includes(claimant.peer),
            is_overfull: claimant.cores > claimant.window.slots,
            reports: claimant.resumes || claimant.peer.is_none(),
        }
    }

    fn summary(&self, lease: LeaseId) -> Option<Summary> {
        let granted = self.table.lease(lease)?;
        let task = self.table.task(granted.run)?;
        let at = |lease: Option<&LeaseId>| Some(self.table.lease(*lease?)?.at);
        let (first, last) = at(task.leases.first()).zip(at(task.leases.last()))?;
        Some(Summary {
            lease,
            run: granted.run,
            kind: granted.kind,
            step: task.step,
            class: task.class,
            session: task.session,
            claimant: granted.claimant,
            holder: self.table.claimant(granted.claimant).map(|it| self.holder(it)),
            at: granted.at,
            started: granted.started,
            relief_at: granted.relief_at(),
            purpose: granted.purpose,
            copies: task.leases.len(),
            next_copy: last + (last - first).saturating_mul(limits::LEASE_COPY_PATIENCE),
            next_probe: task.next_probe,
            is_newest: task.leases.last() == Some(&lease),
            is_pending: granted.pending.is_some(),
            is_probed: !task.probed.is_empty(),
            is_remote: task.inputs.absent_bytes > 0 || task.wish.known_at.is_some(),
            may_be_remembered: self.record.history().remembered(task.step).is_some(),
        })
    }

    /// Returns the work of a lease's step, if that has run before.
    pub(super) fn remembered(&self, summary: &Summary) -> Option<Work> {
        summary.may_be_remembered.then(|| self.record.history().remembered(summary.step))?
    }

    /// Returns the best estimate of a lease's work.
    pub(super) fn work(&self, summary: &Summary) -> Option<Work> {
        self.remembered(summary).or_else(|| self.record.history().typical(summary.step))
    }

    /// Checks that no change of a summary was missed.
    pub(super) fn check_summaries(&self) {
        if !self.checks_tasks() {
            return;
        }
        debug_assert!(self.table.leases().keys().eq(self.summaries.iter().map(|it| &it.lease)));
        for kept in self.summaries.iter() {
            let mut actual = self.summary(kept.lease);
            // The history may have forgotten the step.
            actual.iter_mut().for_each(|it| it.may_be_remembered |= kept.may_be_remembered);
            debug_assert_eq!(actual, Some(*kept));
        }
    }
}
