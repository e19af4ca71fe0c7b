//! The link between the requester and one worker, as the times of leases show it.

use super::tuning::{NEAR_PER_KIB, SLOW_PER_KIB};
use crate::limits;
use crate::time::Span;

/// Measured costs of transfers. They include the time lost to other transfers on the same link.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct NetworkLink {
    /// Shortest time that a lease and its receipt were on their way.
    round_trip: Option<Span>,
    up_per_kib: Option<Span>,
    down_per_kib: Option<Span>,
    /// True if the connection passes through a relay, whose owner pays for every byte twice.
    pub(super) is_relayed: bool,
}

impl NetworkLink {
    /// A link of which nothing is known but that it is near.
    pub(super) const NEAR: Self = Self {
        round_trip: None,
        up_per_kib: Some(NEAR_PER_KIB),
        down_per_kib: Some(NEAR_PER_KIB),
        is_relayed: false,
    };

    pub(super) fn is_known(&self) -> bool {
        self.round_trip.is_some()
    }

    /// Returns true if a transfer has shown that it is not slow.
    pub(super) fn is_fast(&self) -> bool {
        self.up_per_kib.or(self.down_per_kib).is_some() && !self.is_slow()
    }

    pub(super) fn is_slow(&self) -> bool {
        let is_narrow = self.up_per_kib.max(self.down_per_kib).is_some_and(|it| it >= SLOW_PER_KIB);
        self.is_relayed
            || is_narrow
            || self.round_trip.is_some_and(|it| it >= limits::NEAR_ROUND_TRIP)
    }

    pub(super) fn record_round_trip(&mut self, took: Span) {
        self.round_trip = Some(self.round_trip.map_or(took, |known| known.min(took)));
    }

    /// Records the time in which the worker fetched inputs from the requester.
    pub(super) fn record_upload(&mut self, bytes: u64, took: Span) {
        self.up_per_kib = self.average(self.up_per_kib, bytes, took);
    }

    /// Records the time in which the requester fetched outputs.
    pub(super) fn record_download(&mut self, bytes: u64, took: Span) {
        self.down_per_kib = self.average(self.down_per_kib, bytes, took);
    }

    fn average(&self, known: Option<Span>, bytes: u64, took: Span) -> Option<Span> {
        if bytes < limits::LINE_SAMPLE_BYTES {
            return known;
        }
        let sample = (took - self.round_trip.unwrap_or_default()) / (bytes >> 10);
        Some(known.map_or(sample, |known| known - known / 4 + sample / 4))
    }

    /// Returns the time that transfers add to a run. A direction that was not measured counts like
    /// the other one, or else as just slow.
    pub(super) fn cost(&self, up_bytes: u64, down_bytes: u64) -> Span {
        let either = self.up_per_kib.or(self.down_per_kib).unwrap_or(SLOW_PER_KIB);
        let up = self.up_per_kib.unwrap_or(either).saturating_mul(up_bytes >> 10);
        let down = self.down_per_kib.unwrap_or(either).saturating_mul(down_bytes >> 10);
        self.round_trip.unwrap_or_default() + up + down
    }
}
