//! Reductions: facts "these objects are the outputs of that thunk".

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::codec::{Format, Message};
use crate::limits;
use crate::name::{Tag, ThunkName, ValueName};
use crate::peer::PeerId;
use crate::time::Span;

/// Result of a thunk that ran successfully, and how it ran.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Reduction {
    /// Name of the thunk.
    pub thunk: ThunkName,
    /// Outputs by tag. Optional outputs that the thunk did not produce are absent.
    pub outputs: BTreeMap<Tag, OutputObject>,
    /// Standard output.
    pub stdout: ValueName,
    /// Standard error.
    pub stderr: ValueName,
    /// Resources that the job used.
    pub usage: Usage,
    /// Node that ran the thunk: its id, [`Reduction::LOCAL`] or [`Reduction::PRIVATE`].
    pub executor: String,
    /// End time, in seconds since 1970, by the executor's clock.
    pub finished_at_s: u64,
}

/// Content of one output.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OutputObject {
    /// A regular file.
    File {
        /// Content of the file.
        name: ValueName,
        /// True if one of its execute bits was set.
        executable: bool,
    },
    /// A directory, by the name of its tree.
    Tree(ValueName),
    /// A thunk, to be evaluated in place of this one (only for outputs declared dynamic).
    Thunk(ThunkName),
}

/// Resources that a job used. Its JSON form names the unit of each number.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Usage {
    /// Wall time.
    #[serde(rename = "wall_us")]
    pub wall_time: Span,
    /// User and system time of all processes.
    #[serde(rename = "cpu_us")]
    pub cpu_time: Span,
    /// Peak memory, in bytes.
    pub memory_peak_bytes: u64,
}

impl OutputObject {
    /// Returns the object that this names: a file, a tree, or an encoded thunk.
    pub fn object(&self) -> ValueName {
        match self {
            Self::File { name, .. } | Self::Tree(name) => *name,
            Self::Thunk(name) => ValueName(name.digest()),
        }
    }
}

impl Message for Reduction {
    const FORMAT: Format = Format { magic: *b"\x89MREDUC\x01", bytes_max: limits::REDUCTION_BYTES };
}

impl Reduction {
    /// Executor of a thunk that ran on this machine without its node.
    pub const LOCAL: &str = "local";

    /// The same if the user has kept the work on this machine. No other member learns of the result.
    pub const PRIVATE: &str = "private";
    /// Beginning of the executor of a result that no trusted member has computed. The ids of the volunteers follow. None
    /// follows if the result may depend on that of any volunteer.
    pub const UNCONFIRMED: &str = "unconfirmed:";

    /// Returns true if another result has the same outputs and streams.
    pub fn agrees_with(&self, other: &Self) -> bool {
        (&self.outputs, self.stdout, self.stderr) == (&other.outputs, other.stdout, other.stderr)
    }

    /// Marks the result as one that depends on the word of these volunteers, or of any if there are none.
    pub fn mark_unconfirmed(&mut self, volunteers: &[PeerId]) {
        let ids = Vec::from_iter(volunteers.iter().map(PeerId::to_string));
        self.executor = format!("{}{}", Self::UNCONFIRMED, ids.join(","));
    }

    /// Returns the ids of the volunteers, if the result is unconfirmed.
    pub fn unconfirmed_by(&self) -> Option<std::str::SplitTerminator<'_, char>> {
        Some(self.executor.strip_prefix(Self::UNCONFIRMED)?.split_terminator(','))
    }

    /// Returns the member that has run the thunk, if the result names one.
    pub fn worker(&self) -> Option<PeerId> {
        PeerId::from_hex(&self.executor)
    }

    /// Returns its [values](Self::values) that are files, and those that are trees.
    pub fn files_and_trees(&self) -> (BTreeSet<ValueName>, BTreeSet<ValueName>) {
        let trees = self.outputs.values().filter(|it| matches!(it, OutputObject::Tree(_)));
        let trees = BTreeSet::from_iter(trees.map(OutputObject::object));
        (self.values().filter(|name| !trees.contains(name)).collect(), trees)
    }

    /// Returns every value that must be available for the reduction to be useful.
    pub fn values(&self) -> impl Iterator<Item = ValueName> + '_ {
        let outputs = self.outputs.values().map(OutputObject::object);
        outputs.chain([self.stdout, self.stderr])
    }
}
