//! Limits of the copies of results that members keep for each other.

use super::records::RECORD_BYTES;
use crate::time::Span;

/// Number of present members that keep a result. Any two of them may fail at once.
pub const COPIES: usize = 3;

/// Number of the members closest to a name among which its keepers are chosen. A look-up asks them all.
pub const COPY_WINDOW: usize = 2 * COPIES;

/// Maximum number of results whose copies are on their way: about 30 MB of memory. A sweep finds the others.
pub const COPIES_KEPT: usize = 100_000;

/// Time after which members no longer keep or use a copy.
pub const COPY_LIFE: Span = Span::from_s(400 * 24 * 60 * 60);

/// Age up to which a copy may displace other objects. Older ones would displace each other in every repair.
pub const COPY_FRESH: Span = Span::from_s(24 * 60 * 60);

/// Maximum number of results in one message.
pub const COPIES_BATCH: usize = 128;

/// Maximum size of a message of the team cache, in bytes: a batch of the largest results, and the providers of a look-up.
pub const CACHE_MESSAGE_BYTES: u64 = COPIES_BATCH as u64 * RECORD_BYTES + 1024 * 1024;

/// Size of the outputs at which a batch is full. A build that starts meanwhile shares the link with it.
pub const COPIES_BATCH_BYTES: u64 = 1024 * 1024;

/// The same for a member behind a slow link: a fifth of a second at ten megabits per second.
pub const COPIES_BATCH_FAR_BYTES: u64 = 256 * 1024;

/// Maximum number of results whose keepers are chosen in one round.
pub const COPIES_ROUND: usize = 1024;

/// Maximum number of members to which batches travel at once.
pub const COPIES_SENDING: usize = 2;

/// The same while the node leaves.
pub const COPIES_SENDING_LEAVING: usize = 8;

/// Time without a build, and without a change of the members, before copying begins.
pub const COPIES_GATHER: Span = Span::from_s(1);

/// Time after which results are copied although the machines are busy.
pub const COPIES_OVERDUE: Span = Span::from_s(10 * 60);

/// Time after which a busy member is asked again.
pub const COPIES_RETRY: Span = Span::from_s(5);

/// Time after which a member that has not answered is asked again.
pub const COPIES_REST: Span = Span::from_s(30);

/// Round trip from which a member counts as behind a slow link.
pub const FAR_ROUND_TRIP: Span = Span::from_ms(25);

/// Time that other keepers get to send a copy to such a member, because their links may be better.
pub const COPIES_FAR_DELAY: Span = Span::from_s(20);

/// Interval at which a node compares its summary with those of the other keepers, and time for which it waits for an
/// absent one.
pub const COPIES_COMPARE: Span = Span::from_s(30 * 60);

/// Maximum number of days in a summary: those of [`COPY_LIFE`], with a margin for wrong clocks.
pub const SUMMARY_DAYS: usize = 512;

/// Maximum number of brief ids in one message.
pub const BRIEF_IDS: usize = 4096;

/// Size up to which every result is copied, in bytes.
pub const COPY_SMALL_BYTES: u64 = 4 * 1024 * 1024;

/// Bytes for each second of CPU time from which a larger result is cheaper to make again than to send to two keepers over a
/// gigabit link, and to hash and write there.
pub const COPY_BYTES_PER_CPU_S: u64 = 25_000_000;

/// Interval at which a node asks keepers without a summary whether they still have their copies.
pub const COPIES_RECHECK: Span = Span::from_s(6 * 60 * 60);

/// Number of the latest withdrawals of results that members pass on: 1.7 MB, or one in every ten minutes of [`COPY_LIFE`].
pub const WITHDRAWN_KEPT: usize = 65_536;
