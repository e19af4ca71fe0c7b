//! Limits of submitted jobs.

use crate::time::Span;

/// Maximum number of keepers of a job. Three survive the loss of one, and each has a copy of all inputs and results.
pub const KEEPERS: usize = 3;

/// Interval at which the keepers of a running job send their status.
pub const KEEPER_HEARTBEAT: Span = Span::from_s(1);

/// The same after the job has ended. Only the owner still has to answer, who may be away for days.
pub const KEEPER_REMINDER: Span = Span::from_s(60);

/// Time for which a status counts. A leader stops when it has not heard from a majority for this long.
pub const LEADER_LEASE: Span = Span::from_s(6);

/// Time without a leader after which a keeper asks for another one. The old one has stopped by then.
pub const LEADER_TIMEOUT: Span = Span::from_s(8);

/// Silence after which a keeper is replaced. A restart or a change of the network takes less, and so causes no
/// further copy of the inputs.
pub const KEEPER_ABSENCE: Span = Span::from_s(20);

/// Maximum time between two searches for keepers while all members refuse.
pub const KEEPER_SEARCH_PAUSE: Span = Span::from_s(5 * 60);

/// Maximum number of members among which keepers are chosen. Their ids fit into one message.
pub const KEEPER_CANDIDATES: usize = 64;

/// Time for which an interrupted upload of a job is tried again: longer than a change of the network takes.
pub const UPLOAD_STALL: Span = Span::from_s(120);

/// Maximum time for which a job and its result are kept.
pub const SUBMISSION_LIFE: Span = Span::from_s(30 * 24 * 60 * 60);

/// Maximum number of jobs that a node keeps. Each takes three messages per second while it runs.
pub const SUBMISSIONS: usize = 256;

/// Maximum number of those with the same owner, so that one member cannot exclude the others.
pub const SUBMISSIONS_PER_OWNER: usize = 64;

/// Maximum size of a job's list of targets, in bytes: some 100,000 files.
pub const SUBMISSION_BYTES: u64 = 16 * 1024 * 1024;

/// Maximum number of thunks that a job has when it is submitted. A keeper has their names in memory.
pub const SUBMISSION_THUNKS: usize = 1_000_000;

/// Maximum length of a job's title, in characters: one line of a list.
pub const SUBMISSION_TITLE_CHARS: usize = 100;

/// Maximum size of a message between keepers, in bytes. The largest one has the reason for a refusal.
pub const KEEPER_MESSAGE_BYTES: u64 = 4096;
