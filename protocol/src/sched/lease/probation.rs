//! Leases of new volunteers, which must not delay a build.
//!
//! Each result of a new volunteer runs again on a *checker*: a trusted member, or a proven volunteer of another ticket.
//! The checker finishes one thunk either way, so that costs no throughput, unless the checks pile up. New volunteers
//! therefore get only the last thunks of a queue, after all others were served, and only as many as the checkers can
//! repeat at once. If nobody else works for a build, they are served like all claimants.

use super::Effect;
use super::claimant::{Claimant, ClaimantId};
use super::schedule::{FillTarget, Schedule};
use crate::time::Time;
use crate::wire::admission::Cohort;

/// Progress of a new volunteer. Those without any result are served first, then those that are closest to their proof:
/// one proven volunteer helps a build, and several half-proven ones do not.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Newcomer {
    /// Number of confirmed results that it lacks; `None` if it has never returned a result.
    pub(super) missing: Option<u32>,
    /// True if it may get a lease while checkers are scarce.
    pub(super) is_due: bool,
}

impl Schedule {
    /// Returns true if a claimant is a volunteer that is not proven.
    pub(super) fn is_new(&self, claimant: &Claimant) -> bool {
        let volunteer = claimant.cohort.and(claimant.peer);
        volunteer.is_some_and(|peer| !self.verifier.volunteers().is_proven(peer))
    }

    pub(super) fn newcomer(&self, now: Time, claimant: &Claimant) -> Option<Newcomer> {
        let ((peer, cohort), volunteers) =
            (claimant.peer.zip(claimant.cohort)?, self.verifier.volunteers());
        let missing =
            volunteers.agreed(peer).map(|it| volunteers.probation(cohort).saturating_sub(it));
        // The others that answer the same offer claim until its queue opens. A volunteer's first result shows whether
        // its machine works at all.
        let is_due =
            claimant.queue_opens <= now && (missing.is_some() || claimant.leases.is_empty());
        Some(Newcomer { missing, is_due })
    }

    /// Serves the new volunteers, after all others. If the driver places all runs, it only invites them. Returns the
    /// time from which they are served like all claimants.
    pub(super) fn grant_probation(
        &mut self,
        now: Time,
        is_directed: bool,
        effects: &mut Vec<Effect>,
    ) -> Option<Time> {
        self.refresh(now);
        self.invited.clear();
        let oldest = self.openings.has_newcomers().then(|| self.verifier.first_public()).flatten();
        oldest.into_iter().for_each(|run| self.take_census(now, run));
        let unlimited = self.verifier.set_unserved(now, oldest.map(|_| self.census.is_empty()));
        let is_unlimited = unlimited.is_some_and(|from| from <= now);
        oldest?;
        self.verifier.admit_newcomers(true);
        let (mut leases, mut last) = (self.census.leases, None);
        while (is_unlimited || self.spare_checkers(None, leases) > 0)
            && self.has_first_runs(is_directed)
            && let Some((missing, id)) = match is_unlimited {
                true => self.openings.next_newcomer(last),
                false => self
                    .openings
                    .next_due_newcomer(last, |it| self.spare_checkers(Some(it), leases) > 0),
            }
        {
            last = Some((missing, id));
            let cohort = self.table.claimant(id).and_then(|it| it.cohort);
            let leases_max = match (is_unlimited, missing) {
                (true, _) => usize::MAX,
                (false, None) => self.spare_checkers(cohort, leases).min(1),
                (false, Some(_)) => self.spare_checkers(cohort, leases),
            };
            leases += match is_directed {
                true => self.invite(now, id, leases_max),
                false => self.grant_last(now, id, leases_max, effects),
            };
        }
        self.verifier.admit_newcomers(is_unlimited);
        unlimited.filter(|_| !is_unlimited && self.table.queues().public_len() > 0)
    }

    /// Returns the number of further leases that the checkers can repeat for a ticket, or at best for any.
    fn spare_checkers(&self, cohort: Option<Cohort>, leases: usize) -> usize {
        let checkers = self.census.checkers(cohort, self.check_slots);
        let waiting = self.verifier.volunteers().waiting();
        checkers.min((2 * checkers).saturating_sub(waiting)).saturating_sub(leases)
    }

    /// Returns true if a new volunteer may find a thunk that is no replica and waits for no worker.
    fn has_first_runs(&self, is_directed: bool) -> bool {
        let is_first =
            |run| !self.verifier.has_ballots(run) && self.resumption.awaits(run).is_none();
        let queues = self.table.queues();
        if is_directed { queues.public_len() > 0 } else { queues.last_public().any(is_first) }
    }

    /// Leases the last thunks of the queues to a new volunteer, and returns their number.
    fn grant_last(
        &mut self,
        now: Time,
        id: ClaimantId,
        leases_max: usize,
        effects: &mut Vec<Effect>,
    ) -> usize {
        let mut leases = 0;
        while leases < leases_max && self.free_cores(now, id, FillTarget::Slots).is_some() {
            let last = self.table.queues().last_public().find(|it| self.can_start(now, *it, id));
            let Some(run) = last else { break };
            self.grant(now, run, id, effects);
            leases += 1;
        }
        leases
    }

    /// Lets the driver place runs on a new volunteer, and returns their number.
    fn invite(&mut self, now: Time, id: ClaimantId, leases_max: usize) -> usize {
        let free = self.free_cores(now, id, FillTarget::Slots).filter(|_| self.takes_any_run(id));
        let leases = leases_max.min(free.map_or(0, |(room, _)| room as usize));
        self.invited.extend((leases > 0).then_some((id, leases as u32)));
        leases
    }
}
