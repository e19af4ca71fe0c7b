//! Facts about a run that no observation of a file has. They decide whether another member may reuse its result.

use std::collections::BTreeSet;
use std::ffi::{OsStr, OsString};
use std::path::PathBuf;

use mesh_protocol::name::Digest;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::nondeterminism::Code;
use super::path_bytes;
use super::text::Text;

/// Property that a member must have in common with the one that ran a command. The order is part of released formats.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Error, Serialize, Deserialize)]
#[non_exhaustive]
pub enum HostDependency {
    /// The path of the project, and of its virtual environment.
    #[error("the path of the project")]
    Path,
    /// The paths of the home, and of the toolchains in it.
    #[error("the home directory")]
    Home,
    /// The name, the number and the group of the user.
    #[error("the user")]
    User,
    /// Being root, or not.
    #[error("the rights of root")]
    Root,
    /// The identity, the kernel and the number of processors.
    #[error("the machine")]
    Machine,
    /// The text of `PATH`.
    #[error("the variable PATH")]
    Search,
    /// The modification times of the files. They are compared one by one.
    #[error("the times of files")]
    Times,
}

/// Reason to assume a [`HostDependency`]. Paths in the project are relative.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Error)]
#[non_exhaustive]
pub enum Evidence {
    /// This program asked for a user or group id.
    #[error("{0} asked for the user")]
    AskedForUser(String),
    /// This program called getcwd(2).
    #[error("{0} asked for the working directory")]
    AskedForDirectory(String),
    /// This program accessed `/proc/self/exe`.
    #[error("{0} asked for its own path")]
    AskedForOwnPath(String),
    /// This program is known to use the property.
    #[error("it ran {0}")]
    Ran(String),
    /// This program prints all variables.
    #[error("{0} prints the environment")]
    PrintsEnvironment(String),
    /// This program may treat a path as text.
    #[error("{0} has it in an argument")]
    InArgument(String),
    /// An argument has this path, which no program accessed.
    #[error("it got {0} as text")]
    AsText(PathBuf),
    /// This file describes the property.
    #[error("it read {0}")]
    Read(PathBuf),
    /// Another user might read this file.
    #[error("it may not read {0}")]
    Unreadable(PathBuf),
    /// Only root may change this path.
    #[error("it tried to change {0}")]
    TriedToChange(PathBuf),
    /// Root ignores such permissions.
    #[error("it used a file with restricted permissions")]
    RestrictedFile,
    /// It called chown(2).
    #[error("it set the owner of a file")]
    SetOwner,
    /// An output has another time than the current one.
    #[error("it set the time of a file")]
    SetTime,
    /// Python has reported that.
    #[error("it used the time of a file")]
    UsedTime,
    /// A path leaves the project through `..`.
    #[error("it looked at a directory above the project")]
    AboveProject,
    /// This link leaves the project.
    #[error("{0} leads out of it")]
    LinkOut(PathBuf),
    /// This file has the path in its bytes.
    #[error("{0} contains it")]
    InFile(PathBuf),
    /// An output stream has the path in its bytes.
    #[error("its output contains it")]
    InOutput,
    /// Some code has this word, or the name of this variable.
    #[error("{0} uses {1}")]
    Uses(Code, String),
    /// A program imports this function.
    #[error("{0} calls {1}")]
    Calls(PathBuf, &'static str),
    /// The text of this script was not available.
    #[error("{0} was not searched")]
    NotSearched(PathBuf),
    /// This program could not be searched.
    #[error("{0} has an unknown format")]
    UnknownFormat(PathBuf),
    /// No file shows why a test was skipped.
    #[error("it was skipped")]
    Skipped,
}

impl From<Evidence> for Text {
    fn from(evidence: Evidence) -> Self {
        evidence.to_string().into()
    }
}

/// A fact about a command that no observation of a file has. The order of the variants is part of stored formats.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub(crate) enum Fact {
    /// A host dependency, and the evidence.
    Depends(HostDependency, Text),
    /// A file was executed, or loaded as a library.
    Loaded(#[serde(with = "path_bytes")] PathBuf),
    /// A file was opened in another way.
    Read(#[serde(with = "path_bytes")] PathBuf),
    /// A path in the home or in `PATH` was looked up. An observation has only the first step that is missing.
    Wanted(#[serde(with = "path_bytes")] PathBuf),
    /// A program has this path of the project in an argument.
    Word(#[serde(with = "path_bytes")] PathBuf),
    /// Python has run.
    Python,
    /// A program or a script was executed, and nobody has watched its use of randomness and time.
    Ran(#[serde(with = "path_bytes")] PathBuf),
    /// The probe has watched a process of Python to its end, and has seen neither.
    Probed,
    /// Python or a shell has looked for this variable, or with `*`, Python at all variables.
    Variable(String),
    /// The first program is a tool that names its variables, or Python with the probe.
    VariablesSeen,
    /// A program may have read any variable.
    AnyVariable,
    /// Key of the command without its environment, and the stored fingerprints of that environment.
    Environment(Digest, Digest),
    /// A test has created or replaced this file.
    Wrote(#[serde(with = "path_bytes")] PathBuf),
    /// The run gave no sign of randomness, of the clock or of the state of the machine. A stored result without this fact
    /// may rest on equal runs, which prove nothing.
    Steady,
    /// The call that made the result had declared it repeatable.
    Declared,
    /// A test has left a file with this content, or has removed it.
    Left(#[serde(with = "path_bytes")] PathBuf, Option<Digest>),
    /// A test driver has seen uses of the code with these fingerprints in a source.
    Code(#[serde(with = "path_bytes")] PathBuf, Vec<u64>),
    /// It has reported all such uses of its section.
    Followed,
    /// The sources at or below this path were used in other ways too.
    Inspected(#[serde(with = "path_bytes")] PathBuf),
    /// The code with this description has asked for the date in a test, or may have done so.
    Date(String),
}

/// The facts about one run, or about a section of it.
pub(crate) type Facts = BTreeSet<Fact>;

impl Fact {
    /// Returns a fact with other paths, unless it concerns only the machine that has found it, or a path has no counterpart.
    pub(crate) fn relocated(&self, to: impl Fn(&OsStr) -> Option<OsString>) -> Option<Self> {
        let path = |it: &PathBuf| to(it.as_os_str()).map(PathBuf::from);
        Some(match self {
            Self::Variable(_) | Self::Followed | Self::Probed => self.clone(),
            Self::Ran(file) => Self::Ran(path(file)?),
            Self::Code(file, uses) => Self::Code(path(file)?, uses.clone()),
            Self::Inspected(file) => Self::Inspected(path(file)?),
            Self::Left(file, content) => Self::Left(path(file)?, *content),
            Self::Date(code) => Self::Date(to(code.as_ref())?.to_string_lossy().into_owned()),
            _ => return None,
        })
    }
}
