//! Limits of connections between members.

use crate::time::Span;

/// Maximum number of connections of a node: one for each claimant, and as many others. Each takes
/// 74 KiB.
pub const CONNECTIONS: u32 = 8192;

/// Default size of a node's view: the number of idle connections that it keeps. It connects to other
/// members on demand.
pub const PEERS_WANTED: usize = 48;

/// Maximum number of peers that a node dials at the same time.
pub const DIALS: usize = 16;

/// Maximum number of further peers that a node dials because streams wait for them.
pub const DIALS_NEEDED: usize = 64;

/// Quiet time after which a link in use is probed. A line that is slow or loses a packet answers
/// before it matters.
pub const LINK_QUIET: Span = Span::from_s(5);

/// Time without an answer after which a probed link is dead.
/// [`CLAIM_TIMEOUT`](super::CLAIM_TIMEOUT) is the same for a claim.
pub const LINK_PATIENCE: Span = Span::from_s(10);

/// Time after its last use during which a link still counts as in use, so that links used now and
/// then stay monitored.
pub const LINK_USED: Span = Span::from_s(10);

/// Interval at which one of the links not in use is probed, however many there are. In a full
/// view, each link has its turn about once a minute.
pub const LINK_TURN: Span = Span::from_s(3);

/// Maximum number of probe streams that one connection may open to this node: one, and its
/// successor.
pub const LINK_ASKERS: usize = 2;

/// Maximum number of streams that wait for a connection to their peer.
pub const OPENS_WAITING: usize = 1024;

/// Maximum number of queued requests to the network loop.
pub const NETWORK_COMMANDS: usize = 1024;

/// Maximum number of events that the network queues for its node. When the queue is full, peers
/// wait.
pub const NETWORK_EVENTS: usize = 1024;
