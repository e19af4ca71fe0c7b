//! Limits of transfers of objects between members.

use crate::time::Span;

/// Maximum size of an encoded want, in bytes: [`TRANSFER_WANTS`] ranges of about 45 bytes.
pub const TRANSFER_WANT_BYTES: u64 = 16 * 1024;

/// Maximum number of ranges in one want. One compile reads a few hundred headers.
pub const TRANSFER_WANTS: usize = 256;

/// Maximum total size of the ranges in one want. A gigabit link transfers about a dozen of them per
/// second.
pub const TRANSFER_WANTED_BYTES: u64 = 8 * 1024 * 1024;

/// Maximum size of the header of a piece: a few numbers, and the proof.
pub const TRANSFER_HEADER_BYTES: u64 = 64 + 32 * TRANSFER_PROOF_HASHES as u64;

/// Maximum number of 32-byte hashes in the proof of a piece: the height of the hash tree of the
/// largest object, [`TRANSFER_OBJECT_BYTES`].
pub const TRANSFER_PROOF_HASHES: usize = 18;

/// Size of a piece, in bytes: the part of a large object that either end buffers at a time, and
/// that one hash of its [`outboard`](crate::outboard) covers.
pub const TRANSFER_PIECE_BYTES: u32 = 256 * 1024;

/// Maximum size of an object that is fetched: a disk image. A name can claim any length.
pub const TRANSFER_OBJECT_BYTES: u64 = 64 * 1024 * 1024 * 1024;

/// Maximum number of objects reachable from one tree. More count as an attempt to fill a disk.
pub const TRANSFER_TREE_OBJECTS: usize = 1_000_000;

/// Maximum size of an object that is transferred whole and buffered in memory until it is checked.
/// Larger ones are written as they arrive, in ranges and from several peers.
pub const TRANSFER_HELD_BYTES: u64 = 1024 * 1024;

/// Maximum total size of small objects requested together: what one stream buffers of them in
/// memory.
pub const TRANSFER_BATCH_BYTES: u64 = 2 * 1024 * 1024;

/// Size of the part of a large object that is requested from one peer at a time: large enough that
/// requests cost nothing, small enough that peers share the work by their speed.
pub const TRANSFER_PART_BYTES: u64 = 4 * 1024 * 1024;

/// Number of 32-byte hashes of large objects' trees that a node caches to serve them again: 8 MiB,
/// the trees of 32 GiB. The tree of one larger object is cached until the next one is requested.
pub const TRANSFER_OUTBOARD_HASHES: usize = 256 * 1024;

/// Total size of compressed pieces that a node caches because other peers may request them too. A
/// toolchain has about 90 MB and is sent to many peers at once.
pub const TRANSFER_PACKED_BYTES: usize = 8 * 1024 * 1024;

/// Maximum number of peers from which one large object is fetched at the same time.
pub const TRANSFER_SOURCES: usize = 4;

/// Maximum number of streams on which a node requests objects, and so the number of batches that it
/// buffers.
pub const TRANSFER_STREAMS: usize = 32;

/// Maximum number of those to one peer: enough to hide the round trip, few enough that each makes
/// progress on a narrow link.
pub const TRANSFER_PER_PEER: usize = 4;

/// Maximum number of request streams that one peer may have open to this node, idle ones included.
pub const TRANSFER_SERVED_PER_PEER: usize = 16;

/// Maximum number of request streams that all peers together may have open to this node.
pub const TRANSFER_SERVED: usize = 1024;

/// Number of idle streams to one peer that are kept for the next request.
pub const TRANSFER_KEPT: usize = 4;

/// Time after which a stream without requests is closed.
pub const TRANSFER_IDLE: Span = Span::from_s(30);

/// Time without any bytes after which a request to a peer fails.
pub const TRANSFER_SILENCE: Span = Span::from_s(10);

/// Maximum time for each [`TRANSFER_PIECE_BYTES`] of an answer: seven kilobits per second. A slower
/// answer has stalled.
pub const TRANSFER_ANSWER: Span = Span::from_s(5 * 60);

/// Maximum duration of an answer if other peers have the object too: four megabytes at a megabit per
/// second. A slower peer is asked again when nobody else has it.
pub const TRANSFER_BRIEF: Span = Span::from_s(30);

/// Time for which the received part of a large object is kept after its fetch has ended, so that the
/// next fetch resumes. It exceeds [`UPLOAD_STALL`](super::UPLOAD_STALL).
pub const TRANSFER_RESUME: Span = Span::from_s(5 * 60);

/// Maximum number of such objects. Each has an open file.
pub const TRANSFER_RESUMABLE: usize = 16;

/// Time for which a peer that sent false bytes is not asked for objects.
pub const TRANSFER_LIAR: Span = Span::from_s(60 * 60);

/// Maximum time for which a member may work on objects without visible progress, such as while it
/// hashes or stores the largest one. A transfer that makes progress has no time limit.
pub const FETCH_TIMEOUT: Span = Span::from_s(10 * 60);
