//! Turns between the jobs that a member leads for others, and the requesters from which it claims.
//!
//! Both are guests, and want the same slots. The led jobs count as one requester. Neither half of the member can promise
//! to use a slot, so the one whose turn it is only gets the first offer of the next that becomes free.

use crate::limits::HEAD_START;
use crate::time::{Span, Time};

/// Cores that are busy for guests.
#[derive(Clone, Copy, Default)]
pub(super) struct Usage {
    pub(super) led: u32,
    pub(super) claimed: u32,
    /// Number of requesters that share the claimed ones.
    pub(super) requesters: u32,
    pub(super) slots: u32,
}

pub(super) struct LedJobs {
    /// Time of all slots that the led jobs have had beyond their share, plus [`HEAD_START`]; at most twice that.
    served: Span,
    usage: Usage,
    since: Time,
}

impl LedJobs {
    pub(super) fn new() -> Self {
        Self { served: HEAD_START, usage: Usage::default(), since: Time::ZERO }
    }

    /// Counts the time since the last call, and records the usage from now on.
    pub(super) fn record(&mut self, now: Time, usage: Usage) {
        let passed = now - std::mem::replace(&mut self.since, now);
        let Usage { led, claimed, requesters, slots } = std::mem::replace(&mut self.usage, usage);
        let time = |cores: u32| passed.saturating_mul(cores.into()) / slots.max(1).into();
        let served = self.served + time(led) - time(claimed) / requesters.max(1).into();
        self.served = served.min(HEAD_START.saturating_mul(2));
    }

    pub(super) fn have_turn(&self) -> bool {
        self.served < HEAD_START
    }
}
