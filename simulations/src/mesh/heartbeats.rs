//! Heartbeats that are computed instead of simulated.
//!
//! Both ends of a claim stream send a message every [`HEARTBEAT`]. On a stream that loses nothing,
//! these have two effects: they count as messages, and a requester drops a worker that has been silent
//! for [`CLAIM_TIMEOUT`]. Both follow from a few times, so that the members can be
//! [quiet](mesh_protocol::sched::member::Simulation::is_quiet).

use mesh_protocol::limits::{CLAIM_TIMEOUT, HEARTBEAT};
use mesh_protocol::time::{Span, Time};

use super::event::StreamEnd;

/// Heartbeats of one claim stream.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Heartbeats {
    /// Time from which each open end counts its intervals: a worker from its claim, and a requester from
    /// its last message.
    since: [Option<Time>; 2],
    /// Time of the worker's last other message.
    worker_sent: Time,
}

impl Heartbeats {
    pub(super) fn open(&mut self, now: Time, end: StreamEnd) {
        self.since[end as usize] = Some(now);
    }

    /// Records another message of an end. Returns the number of heartbeats that are complete with it.
    pub(super) fn send(&mut self, now: Time, end: StreamEnd) -> u64 {
        match (end, &mut self.since[end as usize]) {
            (StreamEnd::Requester, Some(since)) => {
                (now - std::mem::replace(since, now)).us() / HEARTBEAT.us()
            }
            (StreamEnd::Requester, None) => 0,
            (StreamEnd::Worker, _) => {
                self.worker_sent = now;
                0
            }
        }
    }

    /// Closes an end, and returns the number of its heartbeats that were not counted yet.
    pub(super) fn close(&mut self, now: Time, end: StreamEnd) -> u64 {
        self.since[end as usize].take().map_or(0, |since| beats(now - since))
    }

    /// Returns the time at which the requester drops a worker that goes down now.
    pub(super) fn timeout(&self, now: Time, latency: Span) -> Time {
        let since = self.since[StreamEnd::Worker as usize].unwrap_or(now);
        (since + HEARTBEAT.saturating_mul(beats(now - since))).max(self.worker_sent)
            + latency
            + CLAIM_TIMEOUT
    }
}

/// Returns the number of heartbeats before the end of a span.
fn beats(span: Span) -> u64 {
    span.us().saturating_sub(1) / HEARTBEAT.us()
}
