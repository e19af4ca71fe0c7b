//! The content of a sandbox as a pure value, which tests can inspect and the engine builds later.
//!
//! A tree has the same meaning as its entries named one by one. If several inputs define the same path, the
//! one at the deeper path takes precedence, and inputs named one by one take precedence over trees. The
//! implementation of an entry (a copy, a bind mount, a part of an overlay) never changes what a job reads.
//!
//! The plan resolves symbolic links inside trees, by reading the trees, and never leaves the root. Only the
//! last component of a path in the plan can be a link, so the code that builds the sandbox resolves nothing.

pub(crate) mod devices;
mod layout;
mod resolve;

use std::collections::BTreeMap;
use std::sync::Arc;

use mesh_protocol::codec::CodecError;
use mesh_protocol::name::{Digest, ValueName};
use mesh_protocol::path::AbsPath;
use mesh_protocol::thunk::{Platform, Thunk};
use mesh_protocol::tree::Tree;
use thiserror::Error;

use self::devices::DeviceEdits;

/// Source of the trees that a plan reads.
pub(crate) trait Trees {
    /// Returns the tree of that name.
    fn tree(&self, name: ValueName) -> Result<Arc<Tree>, Box<dyn std::error::Error + Send + Sync>>;

    /// Returns true if the copies of this tree have cost as much as a directory that jobs share.
    fn is_reused(&self, name: ValueName) -> bool;

    /// Records that a job gets a copy of this share of a tree's entries. The others are in mounted directories.
    fn record_copy(&self, name: ValueName, percent: usize);

    /// Returns the memory for the files of a job, in bytes, if the job owns only copied inputs; 0 if it owns mounted ones too.
    fn room_for_owned_copies(&self) -> u64 {
        0
    }
}

/// Maximum size of a file that is copied into the sandbox, in bytes; larger ones are mounted. A copy of 4 KiB
/// takes 8 microseconds, and a mount 11. A copy of 64 KiB takes slightly longer than a mount.
pub const COPY_FILE_BYTES: u64 = 64 * 1024;

/// Maximum number of entries of a tree that is copied unless it is reused. Most compiles have a set of
/// headers of their own, and a directory of links on the disk costs several times as much as a copy in memory.
pub(crate) const COPY_TREE_ENTRIES: usize = 2048;

/// Maximum number of entries of a tree at `/` whose files are copied or mounted one by one, such as a compiler.
/// The root then needs no overlay, which slows down every look-up of a path.
pub(crate) const COPY_ROOT_ENTRIES: usize = 128;

/// Maximum size of any other tree that is copied.
struct CopyBounds {
    entries: usize,
    bytes: u64,
    file_bytes: u64,
}

const COPY_TREE: CopyBounds =
    CopyBounds { entries: COPY_TREE_ENTRIES, bytes: 16 << 20, file_bytes: 1 << 20 };

/// Bounds for a new tree of a build step, most of whose directories can soon be mounted. A source with gtkmm and Boost
/// has 3,000 headers, and the largest one of Boost has 2.2 MiB.
const COPY_SELECTION: CopyBounds =
    CopyBounds { entries: 8192, bytes: 64 << 20, file_bytes: 4 << 20 };

/// Minimum number of entries of a reused directory that is mounted inside a copied tree. Fewer are cheaper to copy.
const PART_ENTRIES_MIN: usize = 12;

/// Maximum number of such directories in one sandbox.
const PARTS_MAX: usize = 128;

/// Maximum total size of larger files that one sandbox copies because they are inputs at several paths.
pub const COPY_TWICE_BYTES: u64 = 64 * 1024 * 1024;

/// Maximum total size of the inputs that one sandbox copies only for the sake of their owner.
const COPY_OWNED_BYTES: u64 = 16 << 20;

/// A whole sandbox, and the program that runs in it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct ExecPlan {
    /// Directories that are filled before anything is mounted. The first one is the root.
    pub(crate) layers: Vec<Layer>,
    /// Mounts in their order: outer paths before inner ones.
    pub(crate) mounts: Vec<Mount>,
    /// Path of the program in the sandbox.
    pub(crate) executable: AbsPath,
    /// `argv`.
    pub(crate) arguments: Vec<String>,
    /// `NAME=value`, sorted by name.
    pub(crate) environment: Vec<String>,
    /// Working directory of the program.
    pub(crate) working_directory: AbsPath,
    /// Standard input of the program; none: it is empty.
    pub(crate) stdin: Option<ValueName>,
    /// Paths of the outputs, in the order of their tags.
    pub(crate) outputs: Vec<AbsPath>,
}

/// A directory of files that are created one by one. It may be the upper layer of an overlay over trees.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Layer {
    /// Its path in the sandbox.
    pub(crate) at: AbsPath,
    /// Trees below it, upper ones first. Without any, the layer is an ordinary directory.
    pub(crate) lower: Vec<Lower>,
    /// Its own entries. Paths are relative to `at`; missing parents are created.
    pub(crate) entries: BTreeMap<String, Entry>,
    /// True if the job may write anywhere in it.
    pub(crate) writable: bool,
}

/// A directory of a materialised tree.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Lower {
    /// The tree.
    pub(crate) tree: ValueName,
    /// Relative path of the directory in the tree; empty for the tree itself.
    pub(crate) below: String,
}

/// An entry that is created in a layer.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Entry {
    /// A directory, mode 0755.
    Directory,
    /// A directory for temporary files, mode 1777.
    Temporary,
    /// A private copy of a value.
    File {
        /// Its content.
        value: Digest,
        /// True if it may be executed.
        executable: bool,
        /// True if the job may change it, because it is an output as well.
        writable: bool,
    },
    /// An empty file that serves as a mount point.
    Stub,
    /// A symbolic link.
    Symlink(String),
}

/// One mount.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Mount {
    /// The mount point.
    pub(crate) at: AbsPath,
    /// The file system or file that is mounted there.
    pub(crate) what: MountKind,
}

/// Kind of a mount.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum MountKind {
    /// An overlay of the layer with this index over its trees.
    Overlay(usize),
    /// A bind of the directory to itself, which stays writable when its surroundings become read-only.
    Writable,
    /// A materialised tree, read-only.
    Tree(ValueName),
    /// A blob, read-only.
    File {
        /// Its content.
        value: Digest,
        /// True if it may be executed.
        executable: bool,
    },
    /// The file of a device's driver with this number, read-only.
    Host(u32),
    /// `/dev`.
    Devices,
    /// `/proc`.
    Processes,
}

/// Reason why a thunk has no plan.
#[derive(Debug, Error)]
pub enum PlanError {
    /// A tree cannot be read.
    #[error("tree {name} cannot be read")]
    Tree {
        /// Name of the tree.
        name: ValueName,
        /// Cause of the failure.
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// An input is the output of a thunk that has not run yet.
    #[error("input {0} is not a value yet")]
    NotAValue(String),
    /// An input or output is in `/dev`, `/proc` or `/sys`, which belong to the sandbox.
    #[error("{0} is in a directory that belongs to the sandbox")]
    Reserved(AbsPath),
    /// Two inputs have the same path once symbolic links are resolved, but different content.
    #[error("two different inputs have the path {0} once symbolic links are resolved")]
    Conflict(AbsPath),
    /// A path leads through too many links, or through one whose target is not a valid path.
    #[error("the symbolic links on the path {0} cannot be resolved")]
    Links(AbsPath),
    /// A path has to be a directory, but is a file of a tree.
    #[error("{0} is not a directory")]
    NotADirectory(AbsPath),
    /// A tree that the job changes, and that is therefore copied, has too many entries.
    #[error("the tree at {0} is too large to be changed in place")]
    TooLarge(AbsPath),
    /// The files that are copied into the sandbox exceed the limit on the files of a job.
    #[error("its small inputs need {bytes} bytes; the limit is {bytes_max}")]
    Copies {
        /// Total size of the copies, at all their paths.
        bytes: u64,
        /// Maximum total size of a job's files.
        bytes_max: u64,
    },
    /// The resolution of its paths would take too long.
    #[error("its paths are too many and too deep; the limit was reached at {0}")]
    Depth(AbsPath),
    /// The sandbox would need more mounts than the kernel allows.
    #[error("its large inputs and trees need more than {0} mounts; put the files into a tree")]
    Mounts(usize),
    /// The encoded spec of the sandbox is too long.
    #[error("it has too many inputs")]
    Spec(#[source] CodecError),
    /// The kernel refused to build the sandbox.
    #[error("no sandbox can be built for it")]
    Build(#[source] super::BoxError),
    /// The thunk is for another platform.
    #[error("the step is for another platform: {0}")]
    Platform(Platform),
}

impl ExecPlan {
    /// Plans the sandbox of a thunk whose sources are all values. Adds the files and variables of devices, which replace
    /// those of the thunk, and the files for [huge pages](crate::huge_pages).
    pub(crate) fn new(
        thunk: &Thunk,
        trees: &dyn Trees,
        devices: &DeviceEdits,
        huge_pages: bool,
    ) -> Result<Self, PlanError> {
        let spec = thunk.spec();
        let resolver = resolve::PathResolver::new(spec, trees)?;
        let (layers, mounts) = layout::layout(spec, &resolver, devices, huge_pages)?;
        let function = &spec.function;
        Ok(Self {
            layers,
            mounts,
            executable: function.executable.clone(),
            arguments: function.arguments.clone(),
            environment: devices.variables(&function.environment),
            working_directory: function.working_directory.clone(),
            stdin: spec.stdin.as_ref().map(resolve::value).transpose()?,
            outputs: spec.outputs.values().map(|output| output.path.clone()).collect(),
        })
    }
}

#[cfg(test)]
mod tests;
