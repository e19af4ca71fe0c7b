//! Limits of a requester: its leases, its record of peers, speculation, and the builds it serves.

use super::offer::OFFER_LIFE;
use crate::time::Span;

/// Maximum number of peers that a lease names as sources of its inputs.
pub const LEASE_SOURCES: usize = 16;

/// Maximum size of an input that is inlined in the lease. Larger inputs influence the placement of
/// a thunk.
pub const LEASE_INLINE_BYTES: u64 = LOCALITY_BYTES_MIN;

/// Maximum number of claim streams that a requester serves at the same time.
pub const CLAIMANTS: usize = 4096;

/// Maximum number of values that a requester remembers as present at one claimant.
pub const CLAIMANT_HOLDS: usize = 8192;

/// Maximum number of inputs of a thunk that influence its placement: trees and the largest files.
pub const LOCALITY_INPUTS: usize = 8;

/// Minimum size of a file that influences the placement of a thunk. Smaller ones are inlined in the
/// lease.
pub const LOCALITY_BYTES_MIN: u64 = 64 * 1024;

/// Number of thunks from which a placement policy chooses. It keeps the cost of a lease constant.
pub const LEASE_CHOICE: usize = 32;

/// Cores' worth of thunks that a requester's force machine may pass to its lease machine at once:
/// the policy chooses from them. Further thunks stay in the graph.
pub const LEASE_POOL_CORES: u32 = 65_536;

/// Number of machine failures of one thunk on peers before the failure is reported to the force
/// machine.
pub const LEASE_MACHINE_FAILURES: u32 = 3;

/// Number of leases of one thunk lost together with their worker before the thunk fails. A thunk
/// that kills every machine must not reach all of them.
pub const LEASE_LOSSES: u32 = 8;

/// Number of times that a worker may claim work and hand it back without running any. From then on,
/// each one counts as a failure of its machine. Owners come and go more rarely.
pub const HAND_BACKS: u32 = 16;

/// Number of runs of a worker that copies begun later may overtake. From then on, each one counts
/// as a failure of its machine: a worker that never answers must not get the next thunk each time.
pub const OVERTAKEN: u32 = 4;

/// Maximum number of copies of one thunk: that many workers that never answer delay it together.
pub const LEASE_COPIES: usize = 4;

/// Factor by which a copy runs longer than the ones before it had, before there is another one.
/// Thunks that take long anyway must not keep everybody's idle slots busy.
pub const LEASE_COPY_PATIENCE: u64 = 4;

/// Number of thunks for which a requester remembers the peers where they failed.
pub const LEASE_AVOIDED: usize = 4096;

/// Time after which a lease that has not started is late, whatever its kind: its inputs do not
/// arrive.
pub const START_TIMEOUT: Span = Span::from_s(30);

/// Time after which a build runs one of its ready thunks itself if no worker claims any. Offers are
/// repeated and claims opened several times before.
pub const LOCAL_FALLBACK: Span = OFFER_LIFE;

/// The same if workers have claimed thunks, but started none. A worker that does not have the
/// compiler yet needs about this long to fetch 100 MB at 7 Mbit/s.
pub const LEASED_FALLBACK: Span = Span::from_s(120);

/// Time for which ready thunks wait for the first claim of a preferred member. An offer and a claim
/// take a few round trips; a member that takes longer is busy.
pub const PREFERRED_WAIT: Span = Span::from_s(1);

/// Time for which a thunk waits for a worker that has its inputs or its result. A worker answers an
/// offer within a few round trips.
pub const HOLDER_WAIT: Span = Span::from_s(2);

/// Maximum number of outputs whose places a requester remembers: about 40 MiB of memory.
pub const PLACES_KEPT: usize = 256 * 1024;

/// Size up to which an output travels in its receipt although the line is slow.
pub const KEPT_BYTES_MIN: u64 = 32 * 1024;

/// Total size of the outputs that may follow their runs in the background. Beyond it, runs wait for
/// their outputs, so that workers make no more than the line carries.
pub const COPY_BACKLOG_BYTES: u64 = 8 * 1024 * 1024;

/// Maximum expected time for outputs to follow their run, if this machine could run it too.
pub const COPY_TIME: Span = Span::from_s(2);

/// Time for which an output counts as new.
pub const OUTPUT_NEW: Span = Span::from_s(10);

/// Number of losses of kept outputs after which a build fetches all outputs.
pub const KEPT_OUTPUT_LOSSES: u32 = 8;

/// Maximum number of values in one message about kept outputs, between a node and a build.
pub const KEPT_OUTPUT_NAMES: usize = 4096;

/// Backoff after the first failure of a peer. Each further failure doubles it.
pub const BACKOFF_MIN: Span = Span::from_s(1);

/// Maximum backoff of a peer. Afterwards it is probed with a single thunk.
pub const BACKOFF_MAX: Span = Span::from_s(60);

/// Number of consecutive audits that must agree before a peer's results are audited only at random
/// (BOINC's adaptive replication).
pub const AUDITS_PROVEN: u32 = 10;

/// Maximum number of peers whose reliability a node remembers. The one without a claim that was
/// silent for longest is evicted first.
pub const SCORES_KEPT: usize = 4096;

/// Number of completed thunks of a kind before another one of it can count as late sooner than
/// after [`UNSEEN_RUN_TIME`].
pub const KIND_RUNS_MIN: u64 = 5;

/// Minimum estimated run time of a kind of thunk that has never run. It is longer than most, so
/// that one thunk of the kind runs early.
pub const UNSEEN_RUN_TIME: Span = Span::from_s(60);

/// Maximum run time that estimates accept: a week. The executor may report any number.
pub const RUN_TIME_MAX: Span = Span::from_s(7 * 24 * 60 * 60);

/// Maximum number of updated levels in one effect.
pub const LEVELS_SENT: usize = 4_096;

/// Maximum number of kinds of thunks whose run times a requester remembers.
pub const KINDS_KEPT: usize = 256;

/// Maximum number of steps whose work a requester remembers: two builds of Chromium, in 8 MiB of memory.
pub const STEPS_KEPT: usize = 128 * 1024;

/// Maximum size of the saved history of run times, in bytes.
pub const HISTORY_BYTES: u64 = 64 * STEPS_KEPT as u64;

/// Time after which a run is late if nothing like it has ended, although its machine reports no lack of progress.
pub const HEALTHY_RUN_TIME: Span = Span::from_s(15 * 60);

/// Minimum time for which a run starves before it goes elsewhere. Shorter load is a command of the owner's shell.
pub const STARVED_MIN: Span = Span::from_ms(500);

/// Time for which a failure waits for a member that may confirm it, if none has claimed work.
pub const CONFIRMATION_WAIT: Span = Span::from_s(1);

/// Quarantine of a worker after it has failed a step that another machine has passed. Each further such step doubles it.
pub const QUARANTINE_MIN: Span = Span::from_s(10);

/// Maximum quarantine of such a worker. Afterwards it is probed with a single thunk.
pub const QUARANTINE_MAX: Span = Span::from_s(10 * 60);

/// Number of successful runs that make up for one such step.
pub const RUNS_PER_FAULT: u64 = 32;

/// Minimum run time before a run can be late, because a second copy costs part of that.
pub const LATE_RUN_TIME_MIN: Span = Span::from_s(1);

/// Number of slots per copy of a late run under the LATE policy: a tenth, as its authors chose.
pub const LATE_SLOTS_PER_COPY: u32 = 10;

/// Maximum number of thunks of a batch that is small enough to be cloned: ten, as Dolly's authors
/// chose.
pub const CLONED_BATCH_MAX: u64 = 10;

/// Time without ready thunks after which the next thunk begins a new batch. Within one batch, ready
/// thunks follow each other at once.
pub const BATCH_PAUSE: Span = Span::from_s(1);

/// Maximum number of messages that a node queues for a build that does not read, for example
/// because it is suspended: a few for each thunk that the build may have submitted.
pub const SESSION_QUEUE: usize = 4 * LEASE_POOL_CORES as usize;

/// Maximum number of builds that use one node at the same time.
pub const SESSIONS: usize = 64;
