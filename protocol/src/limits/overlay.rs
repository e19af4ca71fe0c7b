//! Limits of the overlay: views, cards and the differences of rosters.

use super::admission::{CERTIFICATE_BYTES, MEMBERS_KEPT, ROSTER_ENTRIES};
use super::offer::OFFER_BYTES;
use crate::time::Span;

/// Smallest view that an owner can set. With fewer neighbours, the overlay may fall apart.
pub const VIEW_MIN: usize = 6;

/// Largest view that an owner can set.
pub const VIEW_MAX: usize = 1024;

/// Number of connections that a node does not give up. It may be unable to reach any other member.
pub const VIEW_VITAL: usize = 2;

/// Time without a stream after which a connection is idle.
pub const VIEW_IDLE: Span = Span::from_s(3);

/// Interval at which a node with more connections than its view looks for idle ones.
pub const VIEW_TRIM: Span = Span::from_s(1);

/// Time for which a connection counts as used after the other end has refused its release.
pub const VIEW_REFUSED: Span = Span::from_s(10);

/// Interval at which a node dials one more member, and compares its roster with a neighbour's.
pub const VIEW_SHUFFLE: Span = Span::from_s(60);

/// Time for which a member that could not be reached is passed over.
pub const VIEW_DOWN: Span = Span::from_s(10 * 60);

/// Interval at which a node with too few connections tries such members again.
pub const VIEW_RETRY: Span = Span::from_s(15);

/// Time for which an unused stream is kept for the next request. Its connection stays open as long.
pub const STREAM_KEPT: Span = Span::from_s(8);

/// Maximum size of the signed part of a card, in bytes: the addresses, and a profile with devices.
pub const CARD_BYTES: u64 = 5 * 1024;

/// Age at which a running node signs a new card. That keeps it in the rosters of members that never
/// meet it, which forget it after 30 days.
pub const CARD_RENEWAL: Span = Span::from_s(7 * 24 * 60 * 60);

/// Maximum size of an announcement, in bytes.
pub const ANNOUNCEMENT_BYTES: u64 = CERTIFICATE_BYTES + CARD_BYTES + OFFER_BYTES + 256;

/// Maximum number of buckets by which two rosters are compared.
pub const ROSTER_BUCKETS: usize = 512;

/// Maximum size of a message on a roster stream of version 2, in bytes: the fingerprints of all
/// members, and of three times as many former ones.
pub const ROSTER_MESSAGE_BYTES: u64 = 4 * 9 * MEMBERS_KEPT as u64;

/// Maximum number of messages on such a stream.
pub const ROSTER_STREAM_MESSAGES: usize = 4 * MEMBERS_KEPT / ROSTER_ENTRIES;

/// Maximum number of rosters that a node pulls at the same time. More would bring the same entries.
pub const ROSTER_PULLS: usize = 2;

/// Maximum duration of sending or receiving a roster. On a connection that loses a fifth of its
/// packets, one takes half of it.
pub const ROSTER_PATIENCE: Span = Span::from_s(30);

/// Maximum number of rosters received from one member at the same time.
pub const ROSTERS_PER_PEER: usize = 8;

/// Interval at which a node tends its view, its roster and its certificate.
pub const HOUSEKEEPING: Span = Span::from_s(5);
