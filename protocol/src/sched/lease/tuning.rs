//! The numbers that placement depends on. `docs/internals/scheduler.md` lists them, and a test compares the two.
//!
//! Bounds of messages and of memory, and the timeouts of the protocol, are in [`limits`](crate::limits).

use crate::time::Span;

/// Work of a step if nothing like it has run.
pub(super) const UNKNOWN_WORK: Span = Span::from_s(1);

/// Time that a lease, its sandbox and its receipt add to a run on a worker.
pub(super) const LEASE_OVERHEAD: Span = Span::from_ms(50);

/// Time per KiB of a near link, until a transfer is measured.
pub(super) const NEAR_PER_KIB: Span = Span::from_us(10);

/// Time per KiB from which a link counts as slow: 2.5 MB/s for one of its transfers.
pub(super) const SLOW_PER_KIB: Span = Span::from_us(400);

/// Percentage by which this machine counts as faster. Work at home needs nobody's cores or network.
pub(super) const HOME_PERCENT: i32 = 15;

/// Percentage by which a machine behind a relay counts as slower. The owner of a relay pays for every byte twice.
pub(super) const RELAY_PERCENT: i32 = 25;

/// Percentage by which a full machine counts as slower than an idle one, because its cores share caches and power.
pub(super) const LOAD_PERCENT: i32 = 15;

/// Estimates err. A wait or a copy has to gain this part of its time, as a divisor; what has stalled is expected to
/// stall this many times as long again; and a late task may be this many times as long as usual.
pub(super) const DOUBT: u64 = 8;

/// Number of the fastest machines with which a slot is compared, and of those that decline before a round skips the
/// slower ones.
pub(super) const RIVALS: usize = 8;

/// Total time for which tasks wait in vain for the fastest member, until it claims again.
pub(super) const LATECOMER_WAIT: Span = Span::from_ms(500);

/// Least gain of a move or a copy: about what a lease costs on a machine without any of the inputs. It doubles with each
/// restart of a task, so that every task ends.
pub(super) const RESTART_GAIN: Span = Span::from_ms(120);

/// Shortest time between two reviews of the leases.
pub(super) const REVIEW_INTERVAL: Span = Span::from_ms(60);

/// Further time between two reviews for each lease. It bounds their share of the CPU.
pub(super) const REVIEW_PER_LEASE: Span = Span::from_us(100);

/// Part of the shortest run for which reviews pause, as a divisor. It bounds their number for each run, however many
/// events there are.
pub(super) const REVIEW_DIVISOR: u64 = 256;

/// Part of a run's length after which it is reviewed again, and for which a trial of it may always last, as a divisor.
pub(super) const PATIENCE_DIVISOR: u64 = 32;

/// Time that a trial gets in any case; on a worker, at most the age of the run.
pub(super) const TRIAL_TIME: Span = Span::from_s(20);

/// Factor by which a run outlasts the usual timeout for hangs, if a run of its kind has lasted about as long elsewhere.
pub(super) const WITNESS_FACTOR: u64 = 16;

/// Least time for which a run starves while other tasks wait. No slot is idle for lack of it, and most load is short.
pub(super) const STARVED_QUEUED: Span = Span::from_s(2);

/// Number of new volunteers whose probation begins at once, and of their leases if nobody else works for a requester.
pub(super) const NEWCOMERS: usize = 16;

/// Factor by which the share of a batch is smaller than that of a shorter one.
pub(super) const BATCH_FACTOR: u64 = 16;
