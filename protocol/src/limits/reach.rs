//! Limits of circuits, and of the checks that decide which nodes need them.

use crate::time::Span;

/// Number of relays at which a node that cannot be dialled keeps a reservation. The second one
/// replaces the first without a new address having to spread.
pub const RESERVATIONS: usize = 2;

/// Default number of members that may have a reservation at one relay. Each needs a connection.
pub const RELAYED_MEMBERS: u32 = 512;

/// Default number of circuits through one relay. Each has 16 KiB of buffers.
pub const CIRCUITS: u32 = 8192;

/// Maximum number of circuits that a relay sets up at the same time. libp2p drops requests to one
/// member beyond ten without an answer.
pub const CIRCUITS_OPENING: usize = 8;

/// Time without use after which a relayed connection is closed if a better one exists. It exceeds
/// the time in which probes find that the better one is dead, and the silence of a transfer.
pub const RELAYED_LINGER: Span = Span::from_s(30);

/// Maximum number of members that a node asks about its own reachability at the same time.
pub const REACH_CHECKS: usize = 4;

/// Maximum number of checks and introductions that a node serves at the same time.
pub const REACH_SERVED: usize = 256;

/// Time after which a member is asked again. Routers and firewalls change without notice.
pub const REACH_RECHECK: Span = Span::from_s(10 * 60);

/// Maximum interval of the searches for relays, and of the inquiries about unreachable members.
pub const REACH_BACKOFF_MAX: Span = Span::from_s(2 * 60);

/// Time in which a knock must be answered. TCP repeats a lost SYN after one second.
pub const KNOCK_PATIENCE: Span = Span::from_ms(2500);

/// Maximum number of bytes that a relay forwards in each direction for the holder of a ticket:
/// enough for Noise and one admission.
pub const INTRODUCTION_BYTES: u64 = 4 * super::ADMISSION_BYTES;

/// Maximum size of all addresses of a node together, in bytes, so that they fit into a ticket.
pub const OWN_ADDRESSES_BYTES: usize = 800;
