//! Memory of this process. A simulation that does not fit ends with an error, before the allocator
//! aborts the process or the kernel kills it.

use std::fs;
use std::path::Path;
use std::sync::{Condvar, Mutex, PoisonError};

use mesh_watch::proc::{MemoryInfo, Status};
use rustix::process::{Resource, getrlimit};

use super::RunError;

/// Size below which a simulation starts without a look at the limits, in bytes.
const SMALL_BYTES: u64 = 16 << 20;
/// Memory that must remain available between two checks of a [`Gauge`], in bytes.
const MARGIN_BYTES: u64 = 96 << 20;
/// Estimated growth between two checks of a [`Gauge`], in bytes.
const GROWTH_BYTES: u64 = 16 << 20;
/// Estimated growth by one event, in bytes.
pub(crate) const EVENT_BYTES: u64 = 512;

/// Bytes that the running simulations of all threads have reserved.
static RESERVED: Mutex<u64> = Mutex::new(0);
static RELEASED: Condvar = Condvar::new();

/// Returns the number of bytes that this process may still allocate, by the limits of the process,
/// of its control groups and of the machine.
pub(crate) fn available() -> u64 {
    let read = |path: &Path| fs::read_to_string(path).unwrap_or_default();
    let status = Status::of("self");
    let of_process = [(Resource::As, "VmSize"), (Resource::Data, "VmData")].map(|(limit, used)| {
        Some(getrlimit(limit).current?.saturating_sub(status.as_ref()?.bytes(used)?))
    });
    let of_machine = MemoryInfo::read().map(|memory| memory.allocatable_bytes());
    let groups = read("/proc/self/cgroup".as_ref());
    let group = groups.lines().find_map(|line| line.strip_prefix("0::/")).unwrap_or_default();
    let of_groups = Path::new(group).ancestors().filter_map(|group| {
        let group = Path::new("/sys/fs/cgroup").join(group);
        let limit: u64 = read(&group.join("memory.max")).trim().parse().ok()?;
        Some(limit.saturating_sub(field(&read(&group.join("memory.stat")), "anon ")?))
    });
    of_process.into_iter().flatten().chain(of_machine).chain(of_groups).min().unwrap_or(u64::MAX)
}

/// Returns the number after `key` at the start of a line.
fn field(text: &str, key: &str) -> Option<u64> {
    text.lines().find_map(|line| line.strip_prefix(key))?.split_whitespace().next()?.parse().ok()
}

/// Returns true if this process can allocate this many bytes.
pub(crate) fn has_room(bytes: u64) -> bool {
    bytes.saturating_add(MARGIN_BYTES) <= available()
}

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
