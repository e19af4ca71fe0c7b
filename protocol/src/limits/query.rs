//! Limits of the queries that a running job sends to its requester.

/// Maximum size of a query, in bytes: a path, or the names of some thousand objects.
pub const QUERY_BYTES: u64 = 256 * 1024;

/// Maximum size of an answer, in bytes: the names in a directory of 300,000 files. A worker has one per running job.
pub const ANSWER_BYTES: u64 = 16 * 1024 * 1024;

/// Maximum number of jobs whose queries a requester serves at once.
pub const QUERY_STREAMS: usize = 2048;

/// Maximum number of those on one worker: one per core of a large machine.
pub const QUERY_STREAMS_PER_PEER: usize = 256;
