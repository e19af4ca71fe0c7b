//! The time of the network's state machines.

use mesh_protocol::time::Time;
use tokio::time::Instant;

/// Counts from the start of the network.
#[derive(Clone, Copy)]
pub(super) struct Clock(Instant);

impl Clock {
    pub(super) fn start() -> Self {
        Self(Instant::now())
    }

    pub(super) fn now(self) -> Time {
        Time::ZERO + self.0.elapsed().into()
    }

    pub(super) fn instant(self, time: Time) -> Instant {
        self.0 + (time - Time::ZERO).into()
    }
}
