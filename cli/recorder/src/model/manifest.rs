//! One result of a command, with everything that it depends on.

use mesh_protocol::name::Digest;
use mesh_protocol::thunk::Usage;
use serde::{Deserialize, Serialize};

use super::change::Changes;
use super::observed::Observed;

/// One result of a command.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Manifest {
    /// Digest of its observations in the directories of the system.
    pub(crate) system: Digest,
    /// Its other observations, and the facts.
    pub(crate) observed: Observed,
    /// Its changes to files.
    pub(crate) changes: Changes,
    /// Its standard output.
    pub(crate) stdout: Digest,
    /// Its standard error.
    pub(crate) stderr: Digest,
    /// Position of standard input in its file at the end.
    pub(crate) input_end: Option<u64>,
    /// Its exit status.
    pub(crate) code: u8,
    /// Usage of the run that made it; zero if that is unknown.
    pub(crate) usage: Usage,
}
