//! Limits of claim streams, of the worker that opens them, and of what a machine's owner shares.

use crate::time::Span;

/// Maximum size of a message on a claim stream, in bytes: the largest reduction with small objects
/// inlined.
pub const CLAIM_BYTES: u64 = 4 * 1024 * 1024;

/// Maximum number of leases on one claim stream: 256 cores with prefetch, and a reserve.
pub const CLAIM_LEASES: usize = 1024;

/// Maximum number of trees that a worker lists as present.
pub const CLAIM_HOLDS: usize = 64;

/// Maximum length of the reason why a thunk failed or was handed back, in bytes: a few lines.
pub const CLAIM_REASON_BYTES: usize = 4096;

/// Maximum total size of the objects inlined in one lease or receipt.
pub const CLAIM_INLINE_BYTES: usize = 1024 * 1024;

/// Maximum number of objects inlined in one lease or receipt.
pub const CLAIM_INLINE_OBJECTS: usize = 256;

/// Maximum number of inputs whose places the terms of a lease name: about 2.5 MiB.
pub const TERMS_PLACES: usize = 32 * 1024;

/// Maximum number of outputs of one lease that a worker keeps.
pub const KEPT_OUTPUTS: usize = 4096;

/// Maximum number of cores that a worker may report, and so the number of cores that one claim can
/// lease.
pub const CLAIM_CORES: u32 = 1024;

/// Maximum number of requesters among which a busy worker divides its slots. More would get one core each
/// and need their trees fetched for it, so they take turns.
pub const CLAIM_STREAMS: usize = 8;

/// Time of all slots for which a new requester, or a new session, goes before those that have kept the slots busy.
pub(crate) const HEAD_START: Span = Span::from_s(30);

/// Interval at which each end of a claim stream sends a message.
pub const HEARTBEAT: Span = Span::from_s(2);

/// Time without a message after which the other end of a claim stream counts as gone. Four
/// heartbeats are lost by then, on a stream that loses nothing, so a machine that swaps is not
/// declared dead.
pub const CLAIM_TIMEOUT: Span = Span::from_s(10);

/// Run time from which a job continues when its claim stream breaks. A younger one is repeated in less time than its
/// requester needs to return.
pub const RESUME_RUN_TIME: Span = Span::from_s(5);

/// Minimum time for which such a job continues without a requester. One that had run for longer gets that time.
pub const RESUME_WAIT: Span = Span::from_s(4 * 60);

/// The same if the requester has closed the stream. Its node has restarted by then, or its job has a new leader.
pub const SUCCESSOR_WAIT: Span = Span::from_s(60);

/// Time after its last message within which the end of a claim stream was a deliberate one, and no outage.
pub const CLOSED_WITHIN: Span = HEARTBEAT.saturating_mul(2);

/// Time in which a worker connects and claims again, if its stream was closed and its node still runs.
pub const REOPEN_WAIT: Span = Span::from_s(15);

/// Time that a claim stays open when its requester has no work. Steps of one build follow each
/// other within milliseconds, and a new claim costs a gossip message.
pub const CLAIM_LINGER: Span = Span::from_s(3);

/// Number of claimants beyond which a requester has a *crowd*. Its offers then cost the mesh more than a short delay
/// does: each reaches all members, and every idle one would claim.
pub const CROWD: u32 = 64;

/// Time in which the number of idle workers doubles that leave a crowd for the offer of another requester. An offer that
/// has been served is withdrawn by then.
pub const CROWD_WAVE: Span = Span::from_s(2);

/// Maximum time for which an idle worker stays with one requester, before it tries the unchanged offer of another again
/// that it has claimed in vain. It also bounds the stay in a crowd, and the wait after a refusal.
pub const CLAIM_RETRY_MAX: Span = Span::from_s(10 * 60);

/// Maximum random delay before a worker claims after an offer, so that workers do not claim all at
/// once.
pub const CLAIM_SPREAD: Span = Span::from_ms(20);

/// Minimum time between claims of a worker without free slots that shares them with another
/// requester.
pub const CLAIM_SHARE: Span = Span::from_s(1);

/// Time that a draining worker waits for running jobs before it hands them back.
pub const DRAIN_TIMEOUT: Span = Span::from_s(30);

/// Time of a worker by which one requester may be ahead of the others before fairness outweighs the trees
/// that the worker has: about the cost of fetching a toolchain.
pub const FAIR_SHARE: Span = Span::from_s(20);

/// Number of present trees that a node remembers, to report them when an offer names them.
pub const TREES_HELD: usize = 1024;

/// Load of others' processes above which an idle machine counts as in use again, in thousandths of
/// a core.
pub const OWNER_BUSY_PERMILLE: u32 = 300;

/// Load of others' processes up to which a machine in use counts as quiet, in thousandths of a
/// core.
pub const OWNER_QUIET_PERMILLE: u32 = 150;

/// Quiet time required before the machine counts as idle again.
pub const OWNER_QUIET: Span = Span::from_s(60);

/// Time without a sign of the owner after which frozen guests continue. A terminal reports input
/// only every 8 s.
pub const OWNER_THAW: Span = Span::from_s(10);

/// Default time for which guests are frozen before they are handed back.
pub const FREEZE_GRACE: Span = Span::from_s(30);

/// Maximum number of members whose credit a node keeps apart.
pub const CREDIT_ACCOUNTS: usize = 1024;

/// Time in which recent credit halves.
pub const CREDIT_HALF_LIFE: Span = Span::from_s(7 * 24 * 60 * 60);

/// Maximum ratio of the shares of two requesters, if a worker shares by credit.
pub const CREDIT_WEIGHT: u32 = 4;
