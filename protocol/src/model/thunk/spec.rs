//! The parts of a thunk, as plain data. Fill in a [`ThunkSpec`], then convert it to a thunk.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::demands::{Devices, Isolation};
use crate::limits;
use crate::name::{OutputRef, Tag, ValueName};
use crate::path::AbsPath;

/// The content of a thunk. It is plain data, and checked when it is converted to a
/// [`super::Thunk`].
///
/// Collections are sorted, so that the order in which they were filled does not change the name.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ThunkSpec {
    /// The program and its arguments.
    pub function: Function,
    /// Files and trees that the thunk may read, by path. Other inputs may be *below* the path of a
    /// tree (they are laid over it), but not below a file.
    pub inputs: BTreeMap<AbsPath, Input>,
    /// Symbolic links, by path, with their targets.
    pub symlinks: BTreeMap<AbsPath, String>,
    /// Directories that exist even if they are empty.
    pub directories: BTreeSet<AbsPath>,
    /// Files and directories that the thunk produces, by tag.
    pub outputs: BTreeMap<Tag, Output>,
    /// Standard input; empty if `None`.
    pub stdin: Option<Source>,
    /// Resource limits.
    pub limits: Limits,
}

/// The program to run, and how to call it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Function {
    /// Path of the program, which must be among the inputs.
    pub executable: AbsPath,
    /// `argv`, beginning with the program's own name (`argv[0]`).
    pub arguments: Vec<String>,
    /// The whole environment. Nothing is added to it.
    pub environment: BTreeMap<String, String>,
    /// Initial working directory.
    pub working_directory: AbsPath,
}

/// One readable path.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Input {
    /// Origin of the content.
    pub source: Source,
    /// Type of the path in the sandbox.
    pub mode: InputMode,
}

/// A value, or an output that another thunk will produce.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Source {
    /// A value.
    Value(ValueName),
    /// An output of another thunk.
    Output(OutputRef),
}

/// Type of an input in the sandbox. All inputs are read-only.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum InputMode {
    /// A file, mode 0444.
    File,
    /// An executable file, mode 0555.
    Executable,
    /// A directory: the value is a [`crate::tree::Tree`].
    Tree,
}

/// One file or directory that a thunk produces.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Output {
    /// Path of the output.
    pub path: AbsPath,
    /// True if the thunk fails if the output is missing.
    pub required: bool,
    /// True if the output may be a thunk, which is then evaluated in place of this one. If false,
    /// bytes that look like a thunk are ordinary bytes.
    pub dynamic: bool,
}

/// Resource limits of a job. A job that exceeds them is killed.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(from = "EncodedLimits", into = "EncodedLimits")]
pub struct Limits {
    /// Maximum wall time, in milliseconds.
    pub timeout_ms: u64,
    /// Maximum memory of all processes together, in bytes; unlimited if `None`.
    pub memory_bytes: Option<u64>,
    /// Number of cores that the job keeps busy, and so of slots that it takes.
    pub cpus: u16,
    /// Platform that can run the job.
    pub platform: Platform,
    /// Weakest isolation in which the job may run. `Bare` is no demand: it leaves that to the requester.
    pub isolation: Isolation,
    /// Devices that the job has for itself.
    pub devices: Devices,
    /// True if the job fails when it leaves other files than its outputs in their directories, or in its working directory.
    pub only_outputs: bool,
}

/// Files that a machine may add to a job with [`Limits::only_outputs`], to make it faster: the loader's list of
/// libraries to preload (ld.so(8)), and such a library. The result of a job must not depend on them.
pub const PRELOAD_FILES: [&str; 2] = ["/etc/ld.so.preload", "/etc/mesh-huge-pages.so"];

/// The platform for which a thunk's executable was built.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Hash, Serialize, Deserialize)]
pub enum Platform {
    /// Linux on x86-64.
    #[serde(rename = "x86_64-linux")]
    X86_64Linux,
    /// Linux on 64-bit Arm.
    #[serde(rename = "aarch64-linux")]
    Aarch64Linux,
}

impl Platform {
    /// Returns the platform of this program, if thunks can run on it.
    pub fn host() -> Option<Self> {
        match (std::env::consts::ARCH, std::env::consts::OS) {
            ("x86_64", "linux") => Some(Self::X86_64Linux),
            ("aarch64", "linux") => Some(Self::Aarch64Linux),
            _ => None,
        }
    }
}

impl std::fmt::Display for Platform {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::X86_64Linux => "x86_64-linux",
            Self::Aarch64Linux => "aarch64-linux",
        })
    }
}

impl Limits {
    /// Returns the default limits: one day, one core, unlimited memory.
    pub fn for_platform(platform: Platform) -> Self {
        Self {
            timeout_ms: limits::TIMEOUT_DEFAULT.ms(),
            memory_bytes: None,
            cpus: 1,
            platform,
            isolation: Isolation::Bare,
            devices: Devices::new(),
            only_outputs: false,
        }
    }
}

impl Input {
    /// Returns a file with this content.
    pub fn file(name: ValueName) -> Self {
        Self { source: Source::Value(name), mode: InputMode::File }
    }

    /// Returns an executable file with this content.
    pub fn executable(name: ValueName) -> Self {
        Self { source: Source::Value(name), mode: InputMode::Executable }
    }

    /// Returns a directory.
    pub fn tree(name: ValueName) -> Self {
        Self { source: Source::Value(name), mode: InputMode::Tree }
    }

    /// Returns a file that another thunk produces.
    pub fn output(output: OutputRef) -> Self {
        Self { source: Source::Output(output), mode: InputMode::File }
    }
}

impl Output {
    /// Returns an output that must exist, and whose bytes are final.
    pub fn required(path: AbsPath) -> Self {
        Self { path, required: true, dynamic: false }
    }

    /// Returns an output that may be missing.
    pub fn optional(path: AbsPath) -> Self {
        Self { path, required: false, dynamic: false }
    }
}

/// Encoding of [`Limits`]: time, memory, cores and the machine.
#[derive(Serialize, Deserialize)]
struct EncodedLimits(u64, Option<u64>, u16, Machine);

/// A thunk without demands encodes only its platform, so that its name is the same in every version.
#[derive(Serialize, Deserialize)]
enum Machine {
    X86_64Linux,
    Aarch64Linux,
    WithDemands(Platform, Isolation, Devices),
    OnlyOutputs(Platform, Isolation, Devices),
}

impl From<Limits> for EncodedLimits {
    fn from(limits: Limits) -> Self {
        let Limits { timeout_ms, memory_bytes, cpus, platform, isolation, devices, only_outputs } =
            limits;
        let isolation = isolation.max(Isolation::Bare);
        let machine = match (platform, isolation, devices.len()) {
            _ if only_outputs => Machine::OnlyOutputs(platform, isolation, devices),
            (Platform::X86_64Linux, Isolation::Bare, 0) => Machine::X86_64Linux,
            (Platform::Aarch64Linux, Isolation::Bare, 0) => Machine::Aarch64Linux,
            _ => Machine::WithDemands(platform, isolation, devices),
        };
        Self(timeout_ms, memory_bytes, cpus, machine)
    }
}

impl From<EncodedLimits> for Limits {
    fn from(EncodedLimits(timeout_ms, memory_bytes, cpus, machine): EncodedLimits) -> Self {
        let demands = match machine {
            Machine::X86_64Linux => Self::for_platform(Platform::X86_64Linux),
            Machine::Aarch64Linux => Self::for_platform(Platform::Aarch64Linux),
            Machine::WithDemands(platform, isolation, devices) => {
                Self { isolation, devices, ..Self::for_platform(platform) }
            }
            Machine::OnlyOutputs(platform, isolation, devices) => {
                Self { isolation, devices, only_outputs: true, ..Self::for_platform(platform) }
            }
        };
        Self { timeout_ms, memory_bytes, cpus, ..demands }
    }
}
