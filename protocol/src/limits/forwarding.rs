//! Limits of forwarded transfers.

use super::transfer::TRANSFER_WANT_BYTES;
use crate::time::Span;

/// Maximum size of an encoded request, in bytes: a want, and the members to avoid.
pub const FORWARDING_ASK_BYTES: u64 = TRANSFER_WANT_BYTES + 64 + 32 * FORWARDERS_AVOIDED as u64;

/// Maximum number of members that a request avoids.
pub const FORWARDERS_AVOIDED: usize = 32;

/// Minimum total size of the referred ranges of one request. A referral costs a round trip, which
/// fewer bytes do not repay.
pub const FORWARDING_BYTES_MIN: u64 = 16 * 1024;

/// Maximum number of ranges whose receivers an origin remembers.
pub const FORWARDING_RANGES: usize = 32 * 1024;

/// Maximum number of receivers that an origin remembers for all ranges together: 12 MiB, or a
/// toolchain of 128 ranges on 2,048 workers.
pub const FORWARDING_RECEIVERS_TOTAL: usize = 256 * 1024;

/// Number of receivers of a range that an origin still remembers when it has too many in all.
pub const FORWARDING_RECEIVERS: usize = 4;

/// Number of askers that an origin refers to one receiver of a range before it uses the next one.
/// They share its link, whereas fewer would make the tree deeper.
pub const FORWARDING_FAN_OUT: u32 = 3;

/// Time after which a member that was referred elsewhere probably has the range itself.
pub const FORWARDING_SETTLED: Span = Span::from_s(30);

/// Time for which a lease may be on its way, and for which a forwarder waits for its inlined objects.
pub const FORWARDING_ANNOUNCED: Span = Span::from_s(5);

/// Interval at which a waiting forwarder sends a notice, well below the time limit for silence.
pub const FORWARDING_NOTICE: Span = Span::from_s(2);

/// Number of failed forwarders after which a fetch asks the origin for the bytes themselves.
pub const FORWARDING_ATTEMPTS: u32 = 2;

/// Time for which a node avoids a forwarder that failed, and uses none after several were unreachable.
pub const FORWARDING_PAUSE: Span = Span::from_s(5 * 60);

/// Maximum size of an object whose pieces are passed on before it is complete. Their proofs take up
/// to 7 MiB of memory.
pub const FORWARDING_OBJECT_BYTES: u64 = 4 * 1024 * 1024 * 1024;

/// Round-trip time below which a member is in the same building.
pub const NEAR_ROUND_TRIP: Span = Span::from_ms(10);

/// Speed of one transfer from which forwarders save no time: half of a gigabit link.
pub const FAST_BYTES_PER_S: u64 = 60_000_000;

/// Minimum size of a transfer whose duration shows the speed of a link.
pub const LINE_SAMPLE_BYTES: u64 = 64 * 1024;

/// Time for which a worker continues to fetch the trees of a cancelled lease. The next lease needs
/// the same toolchain, and other workers may be waiting for its pieces.
pub const TREES_LINGER: Span = Span::from_s(60);

/// Maximum number of cancelled leases whose trees a worker still fetches.
pub const TREES_LINGERING: usize = 16;
