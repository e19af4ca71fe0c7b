//! Limits of a machine's store.

use super::records::RECORDS_PUBLISHED;
use super::thunk::REDUCTION_BYTES;

/// Maximum size of a file that is read into memory to store it, so that an object that is already
/// stored costs no write. Larger files are copied in pieces.
pub const STORE_HELD_BYTES: u64 = 1024 * 1024;

/// Maximum size of one record of the store's log: a reduction or a note, and its header.
pub const LOG_RECORD_BYTES: u64 = REDUCTION_BYTES + 4096;

/// Number of results that the memo keeps for one watched command or test, each for another state of its files.
pub const RESULTS_KEPT: usize = 8;

/// Maximum length of the note that says why an object is pinned, in bytes: a sentence.
pub const PIN_NOTE_BYTES: usize = 1024;

/// Number of objects put by people whose names a store remembers: a tenth of what a node publishes.
pub const PUTS_KEPT: usize = RECORDS_PUBLISHED / 10;

/// Maximum number of names in one message that tells a node about newly stored objects.
pub const STORED_NAMES: usize = 1024;

/// Name of the child process that writes the store to its disk. The kernel keeps at most 15 bytes of a name.
pub const SYNC_NAME: &std::ffi::CStr = c"store-sync";
