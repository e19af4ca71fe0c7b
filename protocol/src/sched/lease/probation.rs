//! Leases of new volunteers, which must not delay a build.
//!
//! Each result of a new volunteer runs again on a *checker*: a trusted member, or a proven volunteer of another ticket.
//! The checker finishes one thunk either way, so that costs no throughput, unless the checks pile up. New volunteers
//! therefore get only the last thunks of a queue, after all others were served, and only as many as the checkers can
//! repeat at once. If nobody else works for a build, they are served like all claimants.

use std::collections::BTreeMap;

use super::Effect;
use super::claimant::{Claimant, ClaimantId};
use super::schedule::{FillTarget, Schedule};
use crate::peer::PeerId;
use crate::time::Time;
use crate::wire::admission::Cohort;

/// The slots of the claimants, by their part in the probation.
#[derive(Default)]
struct Census {
    trusted: u32,
    proven: BTreeMap<Cohort, u32>,
    /// Number of leases of new volunteers.
    leases: usize,
}

impl Census {
    fn is_empty(&self) -> bool {
        self.trusted == 0 && self.proven.is_empty()
    }

    /// Returns the number of slots that can check the results of a ticket.
    fn checkers(&self, cohort: Cohort, check_slots: u32) -> usize {
        let trusted = if self.trusted == 0 { check_slots.max(1) } else { self.trusted };
        let others = self.proven.iter().filter(|(other, _)| **other != cohort);
        others.map(|(_, slots)| *slots).fold(trusted, u32::saturating_add) as usize
    }
}

impl Schedule {
    fn newcomer(&self, claimant: &Claimant) -> Option<(PeerId, Cohort)> {
        let volunteer = claimant.peer.zip(claimant.cohort);
        volunteer.filter(|(peer, _)| !self.verifier.volunteers().is_proven(*peer))
    }

    /// Counts the slots that may run the oldest public task. Returns `None` if no new volunteer waits for one.
    fn census(&self, now: Time) -> Option<Census> {
        let claimants = self.table.claimants();
        claimants.with_free_cores().find_map(|(_, it)| self.newcomer(it))?;
        let task = self.table.task(self.verifier.first_public()?)?;
        let mut census = Census::default();
        for claimant in claimants.values() {
            if self.newcomer(claimant).is_some() {
                census.leases += claimant.leases.len();
            } else if self.could_run(now, task, claimant) {
                let slots = match claimant.cohort {
                    Some(cohort) => census.proven.entry(cohort).or_default(),
                    None => &mut census.trusted,
                };
                *slots = slots.saturating_add(self.table.slots_for(task, claimant));
            }
        }
        Some(census)
    }

    /// Grants the leases of new volunteers, after those of all others. Returns the time at which it may grant more.
    pub(super) fn grant_probation(&mut self, now: Time, effects: &mut Vec<Effect>) -> Option<Time> {
        let census = self.census(now);
        let unlimited = self.verifier.set_unserved(now, census.as_ref().map(Census::is_empty));
        let is_unlimited = unlimited.is_some_and(|from| from <= now);
        let mut census = census?;
        self.verifier.admit_newcomers(true);
        let mut next = unlimited.filter(|_| !is_unlimited);
        for (id, cohort, opens) in self.newcomers() {
            // The others that answer the same offer have not claimed yet.
            if opens > now && !is_unlimited {
                next = next.into_iter().chain([opens]).min();
                continue;
            }
            let checkers = census.checkers(cohort, self.check_slots);
            let waiting = self.verifier.volunteers().waiting();
            // A volunteer's first result shows whether its machine works at all.
            let is_first = self.table.claimant(id).and_then(|it| it.peer);
            let is_first =
                is_first.is_some_and(|it| self.verifier.volunteers().agreed(it).is_none());
            let has_room = |leases| leases < checkers && leases + waiting < 2 * checkers;
            while (is_unlimited || has_room(census.leases))
                && (is_unlimited || !is_first || self.is_idle(id))
                && self.free_cores(now, id, FillTarget::Slots).is_some()
            {
                let last =
                    self.table.queues().last_public().find(|it| self.can_start(now, *it, id));
                let Some(run) = last else { break };
                self.grant(now, run, id, effects);
                census.leases += 1;
            }
        }
        self.verifier.admit_newcomers(is_unlimited);
        next.filter(|_| self.table.queues().public_len() > 0)
    }

    fn is_idle(&self, id: ClaimantId) -> bool {
        self.table.claimant(id).is_some_and(|it| it.leases.is_empty())
    }

    /// Returns the new volunteers with free cores: those without any result, then those that are closest to their
    /// proof. One proven volunteer helps a build, and several half-proven ones do not.
    fn newcomers(&self) -> Vec<(ClaimantId, Cohort, Time)> {
        if self.table.queues().public_len() == 0 {
            return Vec::new();
        }
        let free = self.table.claimants().with_free_cores().filter_map(|(id, claimant)| {
            let (peer, cohort) = self.newcomer(claimant)?;
            let missing =
                self.verifier.volunteers().agreed(peer).map(|agreed| {
                    self.verifier.volunteers().probation(cohort).saturating_sub(agreed)
                });
            Some((missing, *id, cohort, claimant.queue_opens))
        });
        let mut free = Vec::from_iter(free);
        free.sort_unstable();
        free.into_iter().map(|(_, id, cohort, opens)| (id, cohort, opens)).collect()
    }
}
