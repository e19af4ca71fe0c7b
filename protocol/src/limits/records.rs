//! Limits of content routing: records, their publication and their look-up.

use super::lease::LEASE_POOL_CORES;
use crate::time::Span;

/// Maximum size of an attestation, in bytes: a reduction of about a hundred outputs. Larger ones are not shared. They took
/// the longest to run, but a message must have space for many others.
pub const RECORD_BYTES: u64 = 16 * 1024;

/// Maximum number of provider records in one message.
pub const RECORDS_BATCH: usize = 256;

/// Maximum number of keys in one query.
pub const RECORDS_ASKED: usize = 512;

/// Number of members that store a record: those closest to its key. All but one may leave between
/// two rounds of republication.
pub const RECORD_REPLICAS: usize = 3;

/// Number of members that store a record in a mesh that exceeds the view, where no node can ask all
/// others. If a third of the members fail at once, one record in 59,000 loses all its copies.
pub const RECORD_REPLICAS_LARGE: usize = 10;

/// Lifetime of a record that is not published again.
pub const RECORD_LIFE: Span = Span::from_s(24 * 60 * 60);

/// Age at which a record is published again. A third of its lifetime is left for retries.
pub const RECORD_REPUBLISH: Span = Span::from_s(16 * 60 * 60);

/// Maximum difference between the clocks of two members.
pub const RECORD_SKEW: Span = Span::from_s(10 * 60);

/// Maximum number of records that a node publishes. Other objects are found through those that were
/// published.
pub const RECORDS_PUBLISHED: usize = 100_000;

/// Maximum number of records in one sweep. It bounds the memory for their destinations.
pub const RECORDS_SWEEP: usize = 1024;

/// Maximum number of records that a node sends per second, to all peers together, with
/// [`RECORD_REPLICAS`] copies of each. The rate grows with the number of copies.
pub const RECORDS_PER_SECOND: u64 = 500;

/// Minimum time between two messages of records, however few they carry, so that a round for many
/// peers is no burst.
pub const RECORDS_PAUSE: Span = Span::from_ms(40);

/// Time that a new record waits for others.
pub const RECORDS_GATHER: Span = Span::from_s(2);

/// Minimum time between two rounds, so that a node with new records all the time still sends few
/// messages.
pub const RECORDS_ROUND: Span = Span::from_s(8);

/// Time before a record that no peer stored is sent again. Each further failure doubles it, up to
/// an hour.
pub const RECORDS_RETRY: Span = Span::from_s(10);

/// Maximum number of messages of records in flight, one per peer.
pub const RECORDS_SENDING: usize = 4;

/// Deadline of a look-up. Without an answer by then, nothing was found.
pub const LOOKUP_TIMEOUT: Span = Span::from_s(2);

/// Maximum size of one shared result of a command or a suite of tests, without its outputs: about 100,000 observations.
pub const SHARED_RESULT_BYTES: u64 = 16 * 1024 * 1024;

/// Deadline for fetching a shared result.
pub const RESULTS_TIMEOUT: Span = Span::from_s(4);

/// Number of recent requesters that are asked for a reduction, in addition to the members that store its record.
pub const LOOKUP_REQUESTERS: usize = 3;

/// Number of asked members from which a search follows no provider record.
pub const LOOKUP_PEERS: usize = 40;

/// Time that a key waits for others to share one query.
pub const LOOKUP_GATHER: Span = Span::from_ms(1);

/// Additional waiting time for each key of the previous round, at most [`LOOKUP_PAUSE_MAX`]. A
/// build of thousands of thunks then queries each member a few times instead of a few hundred times
/// while its first thunks start.
pub const LOOKUP_PAUSE: Span = Span::from_us(500);

/// Maximum of that additional waiting time.
pub const LOOKUP_PAUSE_MAX: Span = Span::from_ms(100);

/// Maximum number of concurrent look-ups. Further keys are not looked up.
pub const LOOKUPS: usize = 4096;

/// Maximum number of those that builds start. The rest is reserved for providers and for people's
/// queries.
pub const RECALLS: usize = LOOKUPS - 256;

/// Maximum number of look-ups of builds that wait for others to end: as many as one build may have
/// ready thunks.
pub const RECALLS_WAITING: usize = LEASE_POOL_CORES as usize;

/// Maximum number of providers of one object that are remembered and reported.
pub const PROVIDERS: usize = 8;

/// Maximum number of records that a node stores for others.
pub const RECORDS_KEPT: usize = 200_000;

/// Maximum number of records that a node stores for one publisher.
pub const RECORDS_KEPT_PER_PUBLISHER: usize = 50_000;

/// Maximum number of streams on which peers use the cache of this node.
pub const RECORDS_SERVED: usize = 512;

/// Maximum number of those from one peer.
pub const RECORDS_SERVED_PER_PEER: usize = 16;

/// Time after which a record stream without queries is closed.
pub const RECORDS_IDLE: Span = Span::from_s(30);

/// Number of peers in the answer to a query for the closest ones: Kademlia's K.
pub const CLOSEST: usize = 20;

/// Number of closest peers that a node takes from its roster. One answer then places the keys of a
/// whole neighbourhood.
pub const CLOSEST_KNOWN: usize = 4 * RECORD_REPLICAS_LARGE;

/// Maximum time for which a ready thunk waits for its look-up: a few round trips between continents.
pub const RECALL_WAIT: Span = Span::from_ms(500);

/// Maximum further time for which it waits if a result was found, and its outputs are being fetched.
pub const RECALL_FETCH_WAIT: Span = Span::from_s(10);
