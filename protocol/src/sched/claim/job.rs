//! Claims and their leases, as a worker knows them.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::JobKey;
use crate::limits;
use crate::name::ThunkName;
use crate::peer::PeerId;
use crate::thunk::Thunk;
use crate::time::{Span, Time};
use crate::wire::claim::{LeaseId, Progress, Timeline, Window};

/// Time for which an idle worker stays with a requester, for each worker in its crowd.
const STAY_PER_WORKER: Span = Span::from_s(1);

/// One claim stream.
#[derive(Debug)]
pub(super) struct Stream {
    pub(super) peer: PeerId,
    /// The window that the requester received last.
    pub(super) window: Window,
    /// Number of cores in the widest window that the requester ever received.
    pub(super) widest: u32,
    pub(super) leases: BTreeSet<LeaseId>,
    pub(super) running_cores: u32,
    /// True if the requester has ever sent a lease.
    pub(super) has_leased: bool,
    /// True while the requester has to make way for others: it has no window, and only its running jobs stay.
    pub(super) is_suspended: bool,
    pub(super) last_received: Time,
    /// True if the requester has ever sent a message.
    pub(super) is_answered: bool,
    /// Time of the last heartbeat.
    pub(super) last_sent: Time,
    /// Since this time, the requester has had no work.
    pub(super) dry_since: Option<Time>,
    /// Number of the requester's claimants when it last had no work, if they were a [crowd](limits::CROWD); else 0.
    pub(super) crowd: u32,
    /// Until this time, the requester is the most likely one to have work for this machine.
    pub(super) offered_until: Time,
    /// Since this time, the window has been zero, so that the stream can be closed.
    pub(super) leaving: Option<Time>,
    /// The progress that the requester received last; `None` unless it has asked for it.
    pub(super) reported: Option<Progress>,
    /// True if its long jobs outlive it, and it learns of orphans.
    pub(super) resumes: bool,
}

impl Stream {
    pub(super) fn new(now: Time, peer: PeerId, window: Window) -> Self {
        Self {
            peer,
            window,
            widest: window.cores(),
            leases: BTreeSet::new(),
            running_cores: 0,
            has_leased: false,
            is_suspended: false,
            last_received: now,
            is_answered: false,
            last_sent: now,
            dry_since: None,
            crowd: 0,
            offered_until: now,
            leaving: None,
            reported: None,
            resumes: false,
        }
    }

    /// Returns true if the requester has work for this machine, as far as known, and may send it.
    pub(super) fn is_active(&self) -> bool {
        !self.is_suspended && (self.dry_since.is_none() || !self.leases.is_empty())
    }

    /// Records that the requester has no work.
    pub(super) fn set_dry(&mut self, now: Time, crowd: u32) {
        if self.leases.is_empty() {
            self.dry_since.get_or_insert(now);
            self.crowd = crowd.min(limits::CLAIMANTS as u32);
        }
    }

    /// Takes back the leave, because the requester has work again. No new claim could open before the stream is closed.
    pub(super) fn stay(&mut self, now: Time) {
        if self.crowd == 0 && !self.is_suspended && self.leaving.take().is_some() {
            self.dry_since = Some(now);
        }
    }

    /// Returns the time until which an idle worker stays without an offer. That grows with the crowd, all of which would
    /// answer the next offer.
    pub(super) fn stays_until(&self) -> Time {
        let stay = STAY_PER_WORKER.saturating_mul(self.crowd.into()).min(limits::CLAIM_RETRY_MAX);
        self.dry_since.filter(|_| self.crowd > 0).map_or(Time::ZERO, |since| since + stay)
    }

    pub(super) fn lingers_until(&self) -> Option<Time> {
        let dry = self.dry_since.filter(|_| self.leases.is_empty())?;
        let end = self.offered_until.max(dry + limits::CLAIM_LINGER);
        Some(self.leaving.map_or(end, |at| at + limits::HEARTBEAT))
    }

    pub(super) fn deadline(&self) -> Time {
        let due =
            (self.last_received + limits::CLAIM_TIMEOUT).min(self.last_sent + limits::HEARTBEAT);
        self.lingers_until().map_or(due, |until| due.min(until))
    }
}

/// One lease.
#[derive(Debug)]
pub(super) struct JobState {
    pub(super) name: ThunkName,
    /// Key by which the driver knows the job: that of its first lease.
    pub(super) key: JobKey,
    /// Sequence number of its arrival.
    pub(super) order: u64,
    pub(super) arrived: Time,
    /// Time when all inputs were fetched.
    pub(super) fetched: Option<Time>,
    pub(super) stage: Stage,
}

impl JobState {
    /// Returns the time to prepare the job, unless it starts before.
    pub(super) fn prepare_at(&self) -> Option<Time> {
        match self.stage {
            Stage::Queued { is_prepared: false, .. } => {
                self.fetched.map(|fetched| fetched + limits::PREPARE_AFTER)
            }
            _ => None,
        }
    }

    /// Returns the times of the stages so far, for a job that ends now.
    pub(super) fn timeline(&self, now: Time) -> Timeline {
        let started = match self.stage {
            Stage::Running { since, .. } => Some(since),
            Stage::Fetching | Stage::Queued { .. } => None,
        };
        let after = |at: Option<Time>| at.map_or(Span::ZERO, |at| at - self.arrived);
        Timeline {
            arrived: self.arrived,
            fetched: after(self.fetched),
            started: after(started),
            ended: after(started.map(|_| now)),
        }
    }
}

/// Stage of a lease.
#[derive(Debug)]
pub(super) enum Stage {
    Fetching,
    Queued { thunk: Arc<Thunk>, is_prepared: bool },
    Running { since: Time, cores: u32 },
}

impl Stage {
    pub(super) fn is_running(&self) -> bool {
        matches!(self, Self::Running { .. })
    }
}
