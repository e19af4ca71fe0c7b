//! Leases that an idle slot should take over or copy, the most urgent first.

use std::collections::VecDeque;

use super::claimant::ClaimantId;
use super::schedule::{FillTarget, Schedule};
use super::summaries::Summary;
use super::task::ActiveLease;
use crate::sched::force::RunId;
use crate::time::Time;
use crate::wire::claim::LeaseId;
use crate::wire::offer::ResourceClass;

/// Leases with the classes of their thunks.
#[derive(Default)]
pub(super) struct Wanted(VecDeque<(LeaseId, ResourceClass)>);

impl<'a> FromIterator<&'a Summary> for Wanted {
    fn from_iter<I: IntoIterator<Item = &'a Summary>>(summaries: I) -> Self {
        Self(summaries.into_iter().map(|it| (it.lease, it.class)).collect())
    }
}

impl Wanted {
    /// Returns these leases in the order of their keys.
    pub(super) fn sorted<'a, K: Ord>(summaries: impl Iterator<Item = (K, &'a Summary)>) -> Self {
        let mut summaries = Vec::from_iter(summaries);
        // The order of the leases is nearly that of their ages, which the stable sort exploits.
        summaries.sort_by(|(a, _), (b, _)| a.cmp(b));
        summaries.into_iter().map(|(_, summary)| summary).collect()
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn leases(&self) -> impl Iterator<Item = LeaseId> {
        self.0.iter().map(|(lease, _)| *lease)
    }

    /// Removes the first lease that a claimant may copy, and returns its run.
    pub(super) fn pop_for(
        &mut self,
        schedule: &Schedule,
        now: Time,
        to: ClaimantId,
    ) -> Option<RunId> {
        self.pop_with(schedule, now, to, |_| Some(())).map(|(run, ())| run)
    }

    /// Like [`Self::pop_for`], for the leases for which `reason` has a value. Drops those on the way that have ended or
    /// have a newer copy.
    pub(super) fn pop_with<T>(
        &mut self,
        schedule: &Schedule,
        now: Time,
        to: ClaimantId,
        reason: impl Fn(&ActiveLease) -> Option<T>,
    ) -> Option<(RunId, T)> {
        schedule.free_cores(now, to, FillTarget::Slots)?;
        let (table, mut at) = (&schedule.table, 0);
        let machine = &table.claimant(to)?.capabilities;
        let is_theirs =
            |lease: &LeaseId| table.lease(*lease).is_some_and(|held| held.claimant == to);
        loop {
            at += self.0.range(at..).position(|(_, class)| class.fits(machine))?;
            let (lease, _) = self.0[at];
            let Some((task, granted)) = table.newest_copy_of(lease).zip(table.lease(lease)) else {
                self.0.remove(at);
                continue;
            };
            if !task.leases.iter().any(is_theirs)
                && schedule.can_start(now, task.run, to)
                && let Some(found) = reason(granted)
            {
                self.0.remove(at);
                return Some((task.run, found));
            }
            at += 1;
        }
    }
}
