//! The slots that can check the results of new volunteers, kept up to date as claimants change.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::claimant::{Claimant, ClaimantId};
use super::schedule::Schedule;
use super::task::Task;
use crate::disclosure::Audience;
use crate::sched::changes::Changes;
use crate::sched::force::RunId;
use crate::time::Time;
use crate::wire::admission::Cohort;
use crate::wire::offer::ResourceClass;

/// Part of a claimant in the probation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Part {
    /// A new volunteer, with the number of its leases.
    New(usize),
    /// A trusted member or a proven volunteer of a ticket, with its slots.
    Checker(Option<Cohort>, u32),
}

/// The slots of the claimants, by their part in the probation.
#[derive(Default)]
pub(super) struct Census {
    /// Class of the tasks for which the parts hold, true if they are commands, and their audience.
    subject: Option<(ResourceClass, bool, Option<Arc<Audience>>)>,
    parts: BTreeMap<ClaimantId, Part>,
    pub(super) stale: Changes<ClaimantId>,
    trusted: usize,
    proven: usize,
    by_cohort: BTreeMap<Cohort, usize>,
    /// Number of leases of new volunteers.
    pub(super) leases: usize,
}

impl Census {
    pub(super) fn is_empty(&self) -> bool {
        self.trusted == 0 && self.proven == 0
    }

    /// Returns the number of slots that can check the results of a ticket, or of one without proven volunteers.
    pub(super) fn checkers(&self, cohort: Option<Cohort>, check_slots: u32) -> usize {
        let trusted = if self.trusted == 0 { check_slots.max(1) as usize } else { self.trusted };
        let same = cohort.and_then(|cohort| self.by_cohort.get(&cohort));
        trusted + self.proven - same.copied().unwrap_or(0)
    }

    fn set(&mut self, id: ClaimantId, part: Option<Part>) {
        let old = match part {
            Some(part) => self.parts.insert(id, part),
            None => self.parts.remove(&id),
        };
        if old != part {
            old.into_iter().for_each(|old| self.count(old, |sum, it| sum - it));
            part.into_iter().for_each(|new| self.count(new, |sum, it| sum + it));
        }
    }

    fn count(&mut self, part: Part, apply: fn(usize, usize) -> usize) {
        match part {
            Part::New(leases) => self.leases = apply(self.leases, leases),
            Part::Checker(None, slots) => self.trusted = apply(self.trusted, slots as usize),
            Part::Checker(Some(cohort), slots) => {
                self.proven = apply(self.proven, slots as usize);
                let left = apply(self.by_cohort.remove(&cohort).unwrap_or(0), slots as usize);
                self.by_cohort.extend((left > 0).then_some((cohort, left)));
            }
        }
    }
}

impl Schedule {
    /// Counts the slots that may run a public task without ballots.
    pub(super) fn take_census(&mut self, now: Time, run: RunId) {
        let Some(task) = self.table.task(run) else { return };
        let subject = Some((task.class, task.is_command, self.verifier.audience(run).cloned()));
        let stale = self.census.stale.take().filter(|_| self.census.subject == subject);
        let stale = stale.unwrap_or_else(|| {
            self.census = Census { subject, ..Census::default() };
            self.table.claimants().ids().collect()
        });
        for id in stale {
            let claimant = self.table.claimant(id);
            let part = claimant.and_then(|claimant| self.part(now, task, claimant));
            self.census.set(id, part);
            if claimant.is_some_and(|claimant| self.is_volatile(now, claimant)) {
                self.census.stale.insert(id);
            }
        }
        debug_assert!(
            !self.checks_claimants() || {
                let part = |id| Some((id, self.part(now, task, self.table.claimant(id)?)?));
                self.census.parts == self.table.claimants().ids().filter_map(part).collect()
            },
            "the census has missed a change"
        );
    }

    fn part(&self, now: Time, task: &Task, claimant: &Claimant) -> Option<Part> {
        if self.is_new(claimant) {
            return Some(Part::New(claimant.leases.len()));
        }
        let slots = self.table.slots_for(task, claimant);
        self.could_run(now, task, claimant).then_some(Part::Checker(claimant.cohort, slots))
    }

    /// Returns true if the part of a claimant depends on the time, or on the session or the command of the task.
    fn is_volatile(&self, now: Time, claimant: &Claimant) -> bool {
        claimant.peer.is_none_or(|peer| {
            self.is_resting(now, claimant)
                || !self.is_new(claimant) && !self.verifier.volunteers().is_blameless(peer)
        })
    }
}
