//! Pauses between the checks of [idle slots](super::idle_slots). A check visits every lease, so that thousands of them
//! would otherwise cost the square of their number.

use super::schedule::Schedule;
use super::summaries::Summary;
use crate::limits;
use crate::time::{Span, Time};

/// Number of visits, to leases and to idle claimants, beyond which checks become rarer and smaller, so that their CPU
/// time per second stays bounded.
pub(super) const VISITS_MANY: usize = 600;

/// Pause after a check for each further visit.
const REST_PER_VISIT: Span = Span::from_us(200);

/// Number of checks during the shortest run that suffice for the leases of a [crowd](limits::CROWD).
const CHECKS_PER_RUN: usize = 128;

/// Number of idle members from which further ones are of no use for the leases that want a slot.
pub(super) const IDLE_ENOUGH: usize = 8;

#[derive(Default)]
pub(super) struct Pauses {
    /// End of the pause that bounds the CPU time.
    rest: Time,
    /// End of the pause that long runs allow.
    lull: Time,
}

impl Pauses {
    /// Begins the pauses after a check that has visited this many claimants. The summaries must be up to date.
    pub(super) fn begin(&mut self, schedule: &Schedule, now: Time, claimants: usize) {
        let leases = schedule.table.leases().len();
        let further = (leases + claimants).saturating_sub(VISITS_MANY);
        self.rest = now + REST_PER_VISIT.saturating_mul(further as u64);
        let usual = |granted: &Summary| schedule.record.run_times().get(granted.kind).mean;
        let lengths = schedule.summaries.iter().map(|it| (now - it.at).max(usual(it)));
        let shortest = (leases > limits::CROWD as usize).then(|| lengths.min()).flatten();
        self.lull = now + shortest.unwrap_or_default() / CHECKS_PER_RUN as u64;
    }

    /// Records a new thunk, which may be much shorter than those that run.
    pub(super) fn end_lull(&mut self) {
        self.lull = Time::ZERO;
    }

    /// Returns the end of the pauses. Members that have come for overdue leases wait only until enough of them are there.
    pub(super) fn end(&self, schedule: &Schedule, has_overdue: bool) -> Time {
        let enough = IDLE_ENOUGH.max(schedule.table.leases().len() / CHECKS_PER_RUN);
        if has_overdue && schedule.idle_members().len() >= enough {
            self.rest
        } else {
            self.rest.max(self.lull)
        }
    }
}
