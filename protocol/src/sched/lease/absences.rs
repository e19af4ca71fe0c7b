//! Runs that wait for their lost workers, and jobs that have outlived their streams.

use std::collections::BTreeMap;

use super::claimant::ClaimantId;
use super::tuning::DOUBT;
use crate::limits;
use crate::peer::PeerId;
use crate::sched::force::RunId;
use crate::time::{Span, Time};
use crate::wire::claim::ThunkHint;

/// Minimum time for which a run waits. If this machine has no network, it has lost all its claimants by then.
pub(super) const PATIENCE_MIN: Span = limits::HEARTBEAT.saturating_mul(2);

/// Part of an outage of this machine by which its workers return at different times, as a divisor.
const RETURN_SPREAD_DIVISOR: u64 = 4;

/// Way in which a claimant was lost.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Loss {
    /// Its stream has ended. Most likely, its node has ended too.
    Closed,
    /// It has stopped responding, or this machine has no network.
    Silent,
    /// It has broken a rule.
    Evicted,
}

/// The wait of a run for its worker.
#[derive(Clone, Copy, Debug)]
pub(super) struct Absence {
    pub(super) peer: PeerId,
    pub(super) since: Time,
    /// Time for which the run had lasted.
    pub(super) ran: Span,
    pub(super) until: Time,
    /// True if the requester has had a crowd meanwhile. Then the run is offered only to workers with orphans.
    pub(super) is_crowded: bool,
}

#[derive(Default)]
pub(super) struct Absences {
    pub(super) waits: BTreeMap<RunId, Absence>,
    /// Orphans of the claimants, with the times at which they started.
    pub(super) orphans: BTreeMap<ThunkHint, (ClaimantId, Time)>,
}

impl Absences {
    pub(super) fn awaits(&self, run: RunId) -> Option<PeerId> {
        self.waits.get(&run).map(|absence| absence.peer)
    }

    /// Returns the number of queued runs that wait for their workers.
    pub(super) fn len(&self) -> usize {
        self.waits.len()
    }

    /// Returns true if runs wait, and a crowd would claim them in vain.
    pub(super) fn is_crowded(&self) -> bool {
        self.waits.values().any(|absence| absence.is_crowded)
    }

    /// Forgets a run that has ended.
    pub(super) fn remove(&mut self, run: RunId) {
        self.waits.remove(&run);
    }

    pub(super) fn forget_orphans(&mut self, of: ClaimantId) {
        self.orphans.retain(|_, (claimant, _)| *claimant != of);
    }

    pub(super) fn runs(&self) -> impl Iterator<Item = RunId> {
        self.waits.keys().copied()
    }
}

impl Absence {
    /// Shortens the wait, because other workers can be reached.
    pub(super) fn record_contact(&mut self, now: Time) {
        let patience = PATIENCE_MIN.max(self.ran / DOUBT);
        self.until = self.until.min(now + patience + (now - self.since) / RETURN_SPREAD_DIVISOR);
    }
}
