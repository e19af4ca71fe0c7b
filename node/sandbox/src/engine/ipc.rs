//! Messages between the engine, the launcher and the init process of a job.
//!
//! All three are the same program, so the encoding needs no versions. It is bounded like any other. Messages
//! and file descriptors travel over sequenced-packet sockets. The [`SandboxSpec`], which may be large, is
//! in a memory file of its own.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read;
use std::os::fd::OwnedFd;
use std::os::unix::fs::FileExt;

use mesh_protocol::codec::{self, CodecError, Format};
use mesh_protocol::limits;
use mesh_protocol::thunk::Isolation;
use mesh_protocol::time::Span;
pub(super) use mesh_watch::packet::{FDS_PER_MESSAGE, receive, send, socket_pair};
use rustix::fs::MemfdFlags;
use rustix::io::Errno;
use serde::{Deserialize, Serialize};

use crate::Excess;

const SPEC: Format = Format { magic: *b"\x89MSBORD\x01", bytes_max: limits::SANDBOX_ORDER_BYTES };

/// Failure of a step in building a sandbox.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, thiserror::Error)]
#[error("{step}: {}", std::io::Error::from_raw_os_error(*.errno))]
pub(crate) struct StepError {
    pub(super) step: String,
    pub(super) errno: i32,
}

/// Adds the name of a step to a system error. Messages put "cannot" in front of it.
pub(super) trait Step<T> {
    fn step(self, step: impl Into<String>) -> Result<T, StepError>;
    fn step_at(self, step: &str, path: &str) -> Result<T, StepError>;
}

impl<T, E: Into<std::io::Error>> Step<T> for Result<T, E> {
    fn step(self, step: impl Into<String>) -> Result<T, StepError> {
        self.map_err(|error| StepError {
            step: step.into(),
            errno: error.into().raw_os_error().unwrap_or(Errno::IO.raw_os_error()),
        })
    }

    fn step_at(self, step: &str, path: &str) -> Result<T, StepError> {
        // Formats the text only after a failure, because this runs for every small file.
        match self {
            Ok(value) => Ok(value),
            Err(error) => Err(error).step(format!("{step} {path}")),
        }
    }
}

/// First message of the engine to the launcher. See [`super::SandboxOptions`] for the options.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct LauncherConfig {
    /// Root directory of the store.
    pub(super) store: String,
    /// True if control groups may be used.
    pub(super) control_groups: bool,
    /// Niceness that is added for jobs.
    pub(super) nice: u8,
    /// True if the launcher and its children have the lowest priority.
    pub(super) is_idle: bool,
    /// Maximum memory of all jobs together.
    pub(super) memory_bytes: Option<u64>,
    /// Number of init processes to create ahead.
    pub(super) ready: u32,
    /// Selects the kind of launcher.
    pub(super) isolation: Isolation,
    /// True to build a sandbox before the reply. Some containers refuse only the steps of each job.
    pub(super) is_tried: bool,
    /// Files of devices.
    pub(super) host_files: Vec<std::path::PathBuf>,
}

/// Reply of the launcher to [`LauncherConfig`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum LauncherReply {
    /// The launcher accepts jobs.
    Yes(LauncherFacts),
    /// A step failed, and the launcher ends.
    No(StepError),
}

/// Properties of the sandboxes of a launcher.
#[derive(Clone, Default, Debug, Serialize, Deserialize)]
pub(super) struct LauncherFacts {
    /// Limits that control groups enforce.
    pub(super) control_groups: Vec<String>,
    /// Mounted inputs have another owner than the job.
    pub(super) has_foreign_owner: bool,
}

/// Message of the engine to an init process whose program has started.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) enum Order {
    /// The time is up; or, after outputs, the next ones may follow.
    Proceed,
    /// Stop all processes of the job.
    Freeze,
    /// Let them continue.
    Thaw,
    /// Stop them, and report their usage: the program has [replied](super::warm), and waits for more.
    Rest,
    /// Send the output with this index, which the program has [completed](crate::early).
    Peek(usize),
}

/// Event of one job, sent to the engine.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum SandboxEvent {
    /// The init process exists. The message includes its process descriptor.
    Started,
    /// The init process could not be created, or could not build the sandbox.
    Failed(StepError),
    /// The job does this, which is possible only in a sandbox.
    Declined(String),
    /// The program has ended, and so have all other processes of the job.
    Ended(ProgramExit),
    /// The answer to [`Order::Rest`], with the usage since the start of the program.
    Resting(ProgramExit),
    /// The init process itself was killed for lack of memory.
    Overwhelmed(OomCause),
    /// The outputs are too large, and none will be sent.
    Excess(Excess),
    /// The job has left this file although it may leave only outputs, and none will be sent.
    Undeclared(String),
    /// The job has left this file beside its outputs, which follow.
    Dropped(String),
    /// The answer to [`Order::Peek`]. The message includes the descriptor, if there is such a file.
    Peeked,
    /// Outputs, by index. The message includes their descriptors in the same order.
    Outputs {
        found: Vec<u32>,
        /// True if no more outputs will be sent.
        last: bool,
    },
}

/// End of a program.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct ProgramExit {
    /// Status in the encoding of wait(2).
    pub(super) status: i32,
    /// Whether a process was killed for lack of memory.
    pub(super) out_of_memory: OomCause,
    /// Description of another limit of this machine that the job has exceeded.
    pub(super) limit: Option<String>,
    pub(super) cpu_time: Span,
    pub(super) memory_peak_bytes: u64,
}

/// Reason why a job ran out of memory, if it did.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) enum OomCause {
    /// It did not.
    No,
    /// The job reached the limit of its thunk.
    AtItsBound,
    /// All jobs together reached their limit, or the machine ran out of memory.
    BelowItsBound,
}

/// Treatment of the files that a successful job leaves besides its outputs.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) enum OtherFiles {
    /// The job fails.
    Forbidden,
    /// They are dropped, and a notice names one that is beside an output.
    Named,
    /// They are dropped. The thunk has optional or dynamic outputs, so that its program decides what it returns.
    Ignored,
}

/// Description of a sandbox and its program, for the init process.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct SandboxSpec {
    pub(super) layers: Vec<LayerSpec>,
    pub(super) mounts: Vec<(String, MountSpec)>,
    pub(super) executable: String,
    pub(super) arguments: Vec<String>,
    pub(super) environment: Vec<String>,
    pub(super) working_directory: String,
    pub(super) outputs: Vec<String>,
    pub(super) other_files: OtherFiles,
    /// Standard input of the program: a path in the store.
    pub(super) stdin: Option<String>,
    /// Memory limit of the thunk.
    pub(super) memory_bytes: Option<u64>,
    /// Memory limit that init enforces if no control group does.
    pub(super) watched_bytes: Option<u64>,
    /// Maximum total size of the files in the sandbox, and maximum total length of the outputs, holes included.
    pub(super) files_bytes: u64,
    pub(super) processes: u64,
    /// True if the program runs at idle priority, in the session of the launcher.
    pub(super) is_idle: bool,
    /// Path of the job's root, if the init process stays outside of it.
    #[serde(skip)]
    pub(super) root: String,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct LayerSpec {
    /// Path relative to the new root; empty for the root itself.
    pub(super) at: String,
    /// Directories in the store, upper ones first.
    pub(super) lower: Vec<String>,
    pub(super) entries: Vec<(String, EntrySpec)>,
    pub(super) writable: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum EntrySpec {
    Directory {
        mode: u32,
    },
    /// A copy of a part of the memory file with the small files.
    Packed {
        mode: u32,
        offset: u64,
        length: u64,
    },
    /// A copy of a file in the store.
    Stored {
        mode: u32,
        path: String,
    },
    Symlink(String),
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum MountSpec {
    Overlay(u32),
    Writable,
    /// A file or directory in the store, read-only.
    Bind(String),
    /// One of [`LauncherConfig::host_files`], read-only.
    Host(u32),
    /// The usual devices, and these files of the host by their relative paths.
    Devices(BTreeMap<String, u32>),
    Processes,
    /// The same for a job with a device, whose driver needs more of `/proc`.
    ProcessesAndDrivers,
}

impl SandboxSpec {
    /// Returns the path at which the init process finds a file of the job.
    pub(super) fn place_of(&self, path: &str) -> String {
        format!("{}{path}", self.root)
    }
}

/// Tells the engine that a job could not start.
pub(super) fn report(socket: &OwnedFd, error: StepError) {
    // A send fails only if the engine has cancelled the job.
    let _ = send(socket, &SandboxEvent::Failed(error), &[]);
}

fn invalid<E>(_: E) -> Errno {
    Errno::BADMSG
}

/// Encodes a spec. Returns an error if it is too long.
pub(super) fn encode_spec(spec: &SandboxSpec) -> Result<Vec<u8>, CodecError> {
    codec::encode(SPEC, spec)
}

/// Writes an encoded spec to a new memory file.
pub(super) fn write_spec(spec: &[u8]) -> std::io::Result<OwnedFd> {
    let file = File::from(rustix::fs::memfd_create("mesh-spec", MemfdFlags::CLOEXEC)?);
    file.write_all_at(spec, 0)?;
    Ok(file.into())
}

/// Reads the spec.
pub(super) fn read_spec(file: &mut File) -> Result<SandboxSpec, Errno> {
    let mut bytes = Vec::new();
    // One more byte, so that a longer spec is refused.
    file.take(SPEC.bytes_max + 1).read_to_end(&mut bytes).map_err(invalid)?;
    codec::decode(SPEC, &bytes).map_err(invalid)
}
