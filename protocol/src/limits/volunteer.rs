//! Limits of volunteers and of the verification of their results.

use crate::time::Span;

/// Share of a proven volunteer's results that a trusted member computes again, in thousandths.
pub const SPOT_CHECKS_PERMILLE: u32 = 20;

/// Smallest share of a proven volunteer's further results that get a replica, in thousandths. Until then, the share
/// is one divided by the number of its confirmed results, as in BOINC's adaptive replication.
pub const REPLICAS_PERMILLE: u32 = 30;

/// Number of results of a kind of thunks that trusted members confirm before any is accepted without them.
pub const KIND_PROVEN: u32 = 3;

/// Each result of a kind is checked while it has fewer confirmed results than this for each command that varies.
pub const CONFIRMED_PER_VARYING: u32 = 10;

/// Number of steps of a tool that must vary before volunteers get none of its steps.
pub const VARYING_PER_KIND: u32 = 3;

/// Number of deferred results for each of its slots at which a volunteer gets no more leases. An honest one collects
/// one in the time of a run, and a check takes two or three such times.
pub const DEFERRED_PER_SLOT: u32 = 8;

/// Time for which a build waits for the claims of proven volunteers, before it leaves its work to new ones.
pub const PROVEN_AWAITED: Span = Span::from_s(2);

/// Maximum number of volunteers, of kinds and of tickets in an endorsement.
pub const ENDORSEMENT_ENTRIES: usize = 1024;

/// Maximum size of an endorsement, in bytes.
pub const ENDORSEMENT_BYTES: u64 = 128 * ENDORSEMENT_ENTRIES as u64;

/// Shortest time between two endorsements of a node to all its neighbours.
pub const ENDORSEMENT_INTERVAL: Span = Span::from_s(1);

/// Maximum number of remembered commands whose results vary. Each takes eight bytes.
pub const VARYING_KEPT: usize = 65_536;

/// Number of commands of one kind in which a volunteer may differ from trusted members before it gets none of them.
pub const DIFFERENCES_PER_KIND: usize = 3;

/// Maximum number of commands that are remembered for one volunteer. If it differs in all of them, it gets no more work.
pub const COMMANDS_PER_VOLUNTEER: usize = 64;

/// Maximum number of times that the probation of a ticket doubles.
pub const PROBATION_DOUBLINGS: u32 = 8;

/// Maximum number of cores with which one volunteer counts in the width of a build, whatever it claims.
pub const VOLUNTEER_CORES: u32 = 64;

/// Number of equal runs after which a trial ends with one more. A program that tosses a coin passes them once in
/// 131,072 trials.
pub const TRIAL_RUNS: u32 = 16;

/// Time after which a trial ends with one more run, if the program is too slow for [`TRIAL_RUNS`].
pub const TRIAL_TIME: Span = Span::from_s(3);

/// Pause before the last run of a trial, so that a program that prints the time in seconds varies.
pub const TRIAL_PAUSE: Span = Span::from_us(1_100_000);

/// Maximum number of objects that the leases of one claim stream make readable. About 100 MB, and twice what a tree
/// may have.
pub const GRANTED_OBJECTS: usize = 1 << 21;

/// Maximum number of projects that a node remembers as users of one volunteer's unconfirmed results.
pub const BUILDS_NAMED: usize = 32;

/// Maximum number of withdrawals that a node warns of.
pub const WITHDRAWALS_KEPT: usize = 64;

/// Time for which a node warns of withdrawn results, of differences and of convictions.
pub const WITHDRAWAL_WARNING: Span = Span::from_s(7 * 24 * 60 * 60);

/// Minimum number of digits of an id that names a member, because a revocation by mistake is permanent.
pub const ID_DIGITS_MIN: usize = 8;

/// Maximum number of convictions that a node keeps. Each takes at most 600 bytes.
pub const CONVICTIONS_KEPT: usize = 16_384;

/// Maximum number of those that one member has signed.
pub const CONVICTIONS_PER_JUDGE: usize = 1024;
