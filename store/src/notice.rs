//! Notices: side effects of the store that people may want to know about.

use std::collections::VecDeque;
use std::fmt;
use std::path::PathBuf;

use mesh_protocol::name::Digest;
use parking_lot::Mutex;

/// A side effect of an operation. `Display` formats it as one line for a terminal.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Notice {
    /// The index was dropped, and is rebuilt from the log. Nothing was lost.
    IndexRebuilt(RebuildReason),
    /// The log ended in the middle of a record, as after a power failure. The partial record was
    /// cut off.
    TornTail {
        /// New size of the log, in bytes.
        at: u64,
        /// Number of bytes cut off.
        bytes: u64,
    },
    /// A part of the log was unreadable, and was skipped.
    CorruptLog {
        /// Offset of the part, in bytes.
        at: u64,
        /// Number of bytes skipped.
        bytes: u64,
    },
    /// The machine stopped while objects were being written, so they were checked.
    Recovered {
        /// Number of objects hashed.
        checked: u64,
        /// Number of objects moved to quarantine.
        quarantined: u64,
    },
    /// A damaged object was moved to quarantine.
    Quarantined(Digest),
    /// Results could not be written to the disk. They are kept while this process runs.
    CommitFailed(String),
    /// The access time of an object could not be set, so it may be collected too early.
    TouchFailed(PathBuf),
}

/// Reason for dropping the index.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum RebuildReason {
    /// Its last owner did not close it.
    UncleanShutdown,
    /// The machine was restarted since, and the index does not survive power failures safely.
    Rebooted,
    /// The index could not be opened or used.
    Failed(String),
}

impl Notice {
    /// Returns true if the notice indicates a fault, rather than normal operation.
    pub fn is_warning(&self) -> bool {
        !matches!(
            self,
            Self::IndexRebuilt(RebuildReason::Rebooted | RebuildReason::UncleanShutdown)
                | Self::Recovered { quarantined: 0, .. }
        )
    }
}

impl fmt::Display for Notice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::IndexRebuilt(RebuildReason::UncleanShutdown) => {
                write!(f, "the store's index was not closed properly; rebuilt it from the log")
            }
            Self::IndexRebuilt(RebuildReason::Rebooted) => {
                write!(f, "first use since the machine was started; rebuilt the store's index")
            }
            Self::IndexRebuilt(RebuildReason::Failed(why)) => {
                write!(f, "the store's index failed ({why}); rebuilt it from the log")
            }
            Self::TornTail { at, bytes } => {
                write!(
                    f,
                    "the store's log ended with a partial record; cut off {bytes} bytes at offset {at}"
                )
            }
            Self::CorruptLog { at, bytes } => {
                write!(f, "the store's log is damaged at offset {at}; skipped {bytes} bytes")
            }
            Self::Recovered { checked, quarantined } => write!(
                f,
                "the machine stopped during a write; checked {checked} objects, {quarantined} damaged"
            ),
            Self::Quarantined(digest) => {
                write!(f, "{digest} was damaged on disk; moved it to quarantine")
            }
            Self::CommitFailed(why) => write!(f, "cannot write results to the disk: {why}"),
            Self::TouchFailed(path) => {
                write!(f, "cannot set the access time of {}", path.display())
            }
        }
    }
}

/// Notices that were not taken yet.
#[derive(Default, Debug)]
pub(crate) struct Notices(Mutex<VecDeque<Notice>>);

/// Maximum number of notices. The oldest are dropped, because a damaged disk may cause one per
/// object.
const NOTICES_MAX: usize = 256;

impl Notices {
    pub(crate) fn push(&self, notice: Notice) {
        let mut list = self.0.lock();
        if list.contains(&notice) {
            return;
        }
        if list.len() == NOTICES_MAX {
            list.pop_front();
        }
        list.push_back(notice);
    }

    pub(crate) fn take(&self) -> Vec<Notice> {
        self.0.lock().drain(..).collect()
    }
}
