//! Reasons why the members of a team do not reuse a result.

use std::fmt::Display;
use std::path::PathBuf;

use mesh_protocol::disclosure::Withheld;
use thiserror::Error;

use super::fact::HostDependency;
use super::only_here::OnlyHere;
use super::text::{Text, printable};

/// Reason why a result stays on this machine, or why that of another member does not apply.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Unshared {
    /// The result of this member is not published.
    Unpublished(Unshareable),
    /// The member with this name has a result of the command.
    ResultRefused(String, Refusal),
    /// The member with this name has a verdict of the test.
    VerdictRefused(String, Refusal),
}

impl Display for Unshared {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let sentence = match self {
            Self::Unpublished(reason) => return write!(f, "its result is not shared: {reason}"),
            Self::ResultRefused(member, refusal) => format!("the result of {member} {refusal}"),
            Self::VerdictRefused(member, refusal) => format!("the verdict of {member} {refusal}"),
        };
        f.write_str(&printable(&sentence))
    }
}

/// Reason why a result of another member does not apply here.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Error)]
#[non_exhaustive]
pub enum Refusal {
    /// It depends on a property that differs here.
    #[error("depends on {0}: {1}")]
    Depends(HostDependency, Text),
    /// One of its inputs differs here.
    #[error("is for other files: {0} {1}")]
    Differs(PathBuf, Difference),
    /// It cannot be transferred.
    #[error("cannot be reused: {0}")]
    Unusable(Unshareable),
}

impl Refusal {
    /// Returns true if this one says more than another. A result for other files says least.
    pub(crate) fn is_closer(&self, other: &Self) -> bool {
        matches!(other, Self::Differs(..)) && !matches!(self, Self::Differs(..))
    }
}

impl From<Unshareable> for Refusal {
    fn from(reason: Unshareable) -> Self {
        Self::Unusable(reason)
    }
}

/// Way in which a path of this member differs from that of another one.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Error)]
#[non_exhaustive]
pub enum Difference {
    /// It has another kind, length or content.
    #[error("differs")]
    Content,
    /// The other member had nothing there.
    #[error("exists here")]
    Exists,
    /// This member has nothing there.
    #[error("is missing here")]
    Missing,
    /// Its mode differs.
    #[error("has other permissions")]
    Permissions,
    /// Its modification time differs.
    #[error("has another time, which a program uses")]
    Time,
    /// It is a directory with other names.
    #[error("has other entries")]
    Entries,
    /// It must not be compared.
    #[error("is private here")]
    Private,
    /// The search for it ends in another directory.
    #[error("is another program in PATH")]
    Program,
}

/// Reason why a result cannot pass from one member to another.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Error)]
#[non_exhaustive]
pub enum Unshareable {
    /// The command does not have the environment of its project.
    #[error("its environment is not fixed")]
    UnfixedEnvironment,
    /// Its working directory has no counterpart on other members.
    #[error("it runs outside of the project")]
    OutsideProject,
    /// The command must not leave this machine.
    #[error("{0}")]
    Withheld(Withheld),
    /// Its standard input may come from a private file.
    #[error("its input is a block of --pipe")]
    PipedInput,
    /// Its standard input is one.
    #[error("its input is a private file")]
    PrivateInput,
    /// Its observations would describe such a file.
    #[error("it used a private file, or one outside of the project")]
    PrivateFile,
    /// Its result would contain such a file, or a secret.
    #[error("one of its outputs is private, or outside of the project")]
    PrivateOutput,
    /// Its result exceeds a limit.
    #[error("its outputs are too large")]
    LargeOutputs,
    /// This process has reached its limit of publications.
    #[error("this call has published as many as it may")]
    TooMany,
    /// The store has lost its observations.
    #[error("its inputs were collected")]
    InputsCollected,
    /// An input is no longer the one that it read.
    #[error("{0} has changed since")]
    ChangedSince(PathBuf),
    /// It read below a directory that has no counterpart here.
    #[error("it used a virtual environment or a home")]
    MissingInputPlace,
    /// It wrote below such a directory.
    #[error("it changed a directory that is missing here")]
    MissingOutputPlace,
    /// Its files could not be fetched.
    #[error("its outputs did not arrive")]
    OutputsLost,
    /// This machine does not accept its changes.
    #[error("{0}")]
    Forbidden(OnlyHere),
    /// The store or a codec has returned this error.
    #[error("{0}")]
    Failed(String),
    /// The other member has published only this text.
    #[error("{0}")]
    Reported(Text),
}

impl Unshareable {
    pub(crate) fn of_error(error: impl std::error::Error) -> Self {
        Self::Failed(error.to_string())
    }
}
