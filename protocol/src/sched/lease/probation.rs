//! Leases of new volunteers, which must not delay a build.
//!
//! Each result of a new volunteer runs again on a *checker*: a trusted member, or a proven volunteer of another ticket.
//! The checker finishes one task either way, so that costs no throughput, unless the checks pile up. New volunteers
//! therefore get only the last tasks of a queue, after all others were served, and only as many as the checkers can
//! repeat at once. Those closest to their proof come first: one proven volunteer helps a build, and a thousand with
//! one result each do not.

use std::collections::BTreeMap;
use std::ops::Bound;

use super::claimant::{Claimant, ClaimantId, UNTRIED};
use super::claimants::{Opening, Rank};
use super::eligibility::{can_start, could_run};
use super::schedule::Schedule;
use super::tuning::NEWCOMERS;
use crate::limits;
use crate::time::{Span, Time};
use crate::wire::admission::Cohort;

#[derive(Default)]
pub(super) struct Probation {
    /// Time from which new volunteers get more, because nobody else claims public work.
    alone_from: Option<Time>,
    last_granted: Time,
    /// New volunteers on which the driver may place runs, with the number of those.
    pub(super) invited: BTreeMap<ClaimantId, u32>,
}

/// Returns the new volunteers with an idle slot, in the order in which they are served.
pub(super) fn newcomers(s: &Schedule) -> impl Iterator<Item = &Claimant> {
    let first = Rank::first(Opening::Probation(0));
    s.table.claimants.ranked(Bound::Included(first)).map(|(_, claimant)| claimant)
}

/// Returns the slots of trusted members that could check the next public task.
fn trusted_slots(s: &Schedule) -> usize {
    let task = s.table.queues().last(true).next().and_then(|run| s.table.task(run));
    let own = task.zip(s.table.claimants.of(None)).filter(|(task, own)| could_run(s, task, own));
    let own = own.map_or(0, |(task, own)| s.table.slots_for(task, own));
    own as usize + s.table.claimants.checkers(None).1
}

impl Probation {
    /// Serves the new volunteers, if the queues are open to them. If the driver places all runs, it only invites them. Returns the time at which they
    /// may get more, even if nothing happens.
    pub(super) fn serve(
        &mut self,
        s: &mut Schedule,
        is_open: bool,
        is_directed: bool,
    ) -> Option<Time> {
        self.invited.clear();
        newcomers(s).next().filter(|_| is_open).and(s.table.queues().last(true).next())?;
        let trusted = trusted_slots(s);
        // A proven volunteer may be about to claim.
        let wait = || match s.verifier.volunteers().has_proven() {
            true => s.now + limits::PROVEN_AWAITED,
            false => s.now,
        };
        let is_alone = trusted + s.table.claimants.checkers(None).0 == 0;
        self.alone_from = is_alone.then(|| self.alone_from.unwrap_or_else(wait));
        if let Some(from) = self.alone_from.filter(|from| s.now < *from) {
            return Some(from);
        }
        if s.table.claimants.unproven_leases == 0 {
            self.last_granted = s.now;
        }
        // Volunteers that never answer must not keep the others out.
        let periods = 1 + (s.now - self.last_granted).us() / limits::HEALTHY_RUN_TIME.us();
        let mut retry = self.last_granted + limits::HEALTHY_RUN_TIME.saturating_mul(periods);
        let least = if is_alone { NEWCOMERS } else { 1 }.max(s.check_slots as usize);
        let trusted = if trusted == 0 { least } else { trusted };
        let mut leases = s.table.claimants.unproven_leases;
        let spare = |s: &Schedule, cohort: Option<Cohort>, leases: usize| {
            let ((all, members), same) =
                (s.table.claimants.checkers(None), s.table.claimants.checkers(cohort).1);
            let checkers = trusted + all - members - if cohort.is_some() { same } else { 0 };
            let free = (2 * checkers).saturating_sub(s.verifier.volunteers().waiting());
            checkers.min(free).saturating_mul(periods as usize).saturating_sub(leases)
        };
        // Thousands may share a ticket whose checkers are all busy.
        let has_spare = |s: &Schedule, leases: usize| {
            spare(s, None, leases) > 0
                && s.table.claimants.tickets_of_newcomers().any(|it| spare(s, it, leases) > 0)
        };
        // A first result shows whether a volunteer works at all, so the first few get one lease before others get more.
        for (first, each) in [(UNTRIED, 1), (0, usize::MAX)] {
            let mut from = Bound::Included(Rank::first(Opening::Probation(first)));
            let is_due = |s: &Schedule| first == 0 || s.table.claimants.on_probation < NEWCOMERS;
            while is_due(s) && has_spare(s, leases) && has_first_runs(s, is_directed) {
                let may_get = |(_, it): &(Rank, &Claimant)| {
                    it.leases.len() < each
                        && spare(s, it.cohort, leases) > 0
                        && !self.invited.contains_key(&it.id)
                };
                let Some((rank, to)) = s.table.claimants.ranked(from).find(may_get) else { break };
                from = Bound::Excluded(rank);
                let most = spare(s, to.cohort, leases).min(to.idle() as usize).min(each);
                if s.now < to.wave_end && !is_alone {
                    retry = retry.min(to.wave_end);
                } else if !is_directed {
                    let granted = (0..most).map_while(|_| grant_last(s, rank.id)).count();
                    leases += granted;
                    self.last_granted = if granted > 0 { s.now } else { self.last_granted };
                } else if to.peer.is_some_and(|it| s.verifier.volunteers().is_blameless(it)) {
                    self.invited.insert(to.id, most as u32);
                    leases += most;
                }
            }
        }
        Some(retry.max(s.now + Span::from_us(1)))
    }
}

/// Returns true if a new volunteer may find a task that is no replica and waits for no worker.
fn has_first_runs(s: &Schedule, is_directed: bool) -> bool {
    let is_first = |run| !s.verifier.has_ballots(run) && s.absences.awaits(run).is_none();
    s.table.queues().last(true).any(|run| is_directed || is_first(run))
}

/// Leases the least urgent task that a new volunteer may get.
fn grant_last(s: &mut Schedule, id: ClaimantId) -> Option<()> {
    let to = s.table.claimants.get(id)?;
    let mut tasks = s.table.queues().last(true).filter_map(|run| s.table.task(run));
    let run = tasks.find(|task| can_start(s, task, to))?.run;
    drop(tasks);
    s.grant(run, id).map(drop)
}
