//! Memory of simulations: reservations before they start, and checks while they grow.

use std::sync::{Condvar, Mutex, PoisonError};

use super::RunError;
use crate::memory::{MARGIN_BYTES, available, has_room};

/// Size below which a simulation starts without a look at the limits, in bytes.
const SMALL_BYTES: u64 = 16 << 20;
/// Estimated growth between two checks of a [`Gauge`], in bytes.
const GROWTH_BYTES: u64 = 16 << 20;
/// Estimated growth by one event, in bytes.
pub(crate) const EVENT_BYTES: u64 = 512;

/// Bytes that the running simulations of all threads have reserved.
static RESERVED: Mutex<u64> = Mutex::new(0);
static RELEASED: Condvar = Condvar::new();

/// Memory for one simulation. Simulations that do not fit side by side wait for each other.
pub(crate) struct Reservation(u64);

impl Reservation {
    /// Waits until the bytes are available. Fails if they are not although nothing else runs.
    pub(crate) fn new(needed: u64) -> Result<Self, RunError> {
        if needed < SMALL_BYTES {
            return Ok(Self(0));
        }
        let mut reserved = RESERVED.lock().unwrap_or_else(PoisonError::into_inner);
        while !has_room(needed.saturating_add(*reserved)) {
            if *reserved == 0 {
                return Err(RunError::OutOfMemory {
                    needed: needed.saturating_add(MARGIN_BYTES),
                    available: available(),
                });
            }
            reserved = RELEASED.wait(reserved).unwrap_or_else(PoisonError::into_inner);
        }
        *reserved += needed;
        Ok(Self(needed))
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        *RESERVED.lock().unwrap_or_else(PoisonError::into_inner) -= self.0;
        RELEASED.notify_all();
    }
}

/// Periodic check of the memory, for state that grows while a simulation runs.
#[derive(Default)]
pub(crate) struct Gauge(u64);

impl Gauge {
    /// Records that the state may grow by this many bytes. Fails if the memory is nearly exhausted.
    pub(crate) fn grow(&mut self, bytes: u64) -> Result<(), RunError> {
        self.0 += bytes;
        if self.0 < GROWTH_BYTES {
            return Ok(());
        }
        self.0 = 0;
        if has_room(0) {
            return Ok(());
        }
        Err(RunError::OutOfMemory { needed: MARGIN_BYTES, available: available() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reservation_beyond_the_machine_fails_and_a_small_one_does_not() {
        assert!(matches!(Reservation::new(1 << 60), Err(RunError::OutOfMemory { .. })));
        assert!(Reservation::new(SMALL_BYTES).is_ok());
    }
}
