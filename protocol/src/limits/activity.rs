//! Limits of the reports that members send to a user who watches the pool.

use crate::time::Span;

/// Interval between two samples of a node that is being watched.
pub const ACTIVITY_SAMPLE: Span = Span::from_s(1);

/// Time that each followed member adds to the pause between two reports, so that a node receives at most 40 a second.
pub const ACTIVITY_PER_MEMBER: Span = Span::from_ms(25);

/// Time after which a member repeats a report that has not changed, and so notices that the watcher is gone.
pub const ACTIVITY_REPEAT: Span = Span::from_s(30);

/// Maximum number of members that a node follows, each over a connection of its own.
pub const ACTIVITY_FOLLOWED: usize = 256;

/// Maximum number of nodes that follow one member.
pub const ACTIVITY_FOLLOWERS: usize = 64;

/// Maximum number of requesters, and of workers, in a report.
pub const ACTIVITY_PEERS: usize = 512;

/// Maximum size of the reason why a machine rests, in bytes.
pub const ACTIVITY_REASON_BYTES: usize = 128;

/// Maximum size of a report, in bytes.
pub const ACTIVITY_BYTES: u64 = 1024 + 2 * 48 * ACTIVITY_PEERS as u64;
