//! The paths that a command used, without what it found there.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// Use that a command made of a path.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub enum Use {
    /// It looked whether something is there, or at its metadata.
    Exists,
    /// It read a file, if there was one.
    Read,
    /// It listed a directory.
    Listed,
    /// It created or replaced a file, whatever was there.
    Written,
    /// It read a file, and then changed or removed it.
    Changed,
}

/// Paths that a command used.
pub type Footprint = BTreeMap<PathBuf, Use>;
