//! Reasons why a command has to run on this machine.

use std::path::{Path, PathBuf};

use mesh_protocol::disclosure::Withheld;
use thiserror::Error;

use super::text::printable;
use super::uncacheable::{SandboxLimit, Uncacheable};

/// Reason why a command has to run on this machine.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Error)]
pub enum OnlyHere {
    /// It is nondeterministic. Another member can run it as a [new one](crate::RecordOptions::is_new).
    #[error("{}", SandboxLimit::NeedsOwnRun)]
    NeedsOwnRun,
    /// It connected to another program; the text says how.
    #[error("{0}")]
    Connected(String),
    /// Its run on another member cannot be repeated here.
    #[error("{0}")]
    Uncacheable(Uncacheable),
    /// One of its variables must not leave this machine.
    #[error(transparent)]
    Withheld(#[from] Withheld),
    /// One of its files must not leave this machine.
    #[error("it asked for {}, which mesh does not send to other members (--share with this path allows it)", shown(.0))]
    PrivateFile(PathBuf),
    /// It missed a file for which it could not ask.
    #[error("{} was not sent", shown(.0))]
    NotSent(PathBuf),
    /// It saw something else than this machine has.
    #[error("{} has changed, or was not sent", shown(.0))]
    OtherInput(PathBuf),
    /// The sandbox has prevented a change that this machine allows.
    #[error("it tried to change {}", shown(.0))]
    BlockedChange(PathBuf),
    /// This machine does not accept one of its changes.
    #[error("it changed {}, which other members may not change in this way", shown(.0))]
    ForbiddenChange(PathBuf),
    /// A thunk cannot name this path.
    #[error("{0} is not UTF-8")]
    NotUtf8(PathBuf),
    /// A thunk cannot name the platform of this machine.
    #[error("steps cannot run on this platform")]
    NoPlatform,
    /// The result of the other member is incomplete.
    #[error("there is no report")]
    NoReport,
    /// The report exceeds a limit.
    #[error("its report has too many sections")]
    TooManySections,
    /// Several commands of one run change the same file.
    #[error("they change the same file")]
    SharedOutput,
    /// The store has lost the result of the other member.
    #[error("its result disappeared from the store")]
    ResultLost,
    /// A submitted job has the result of another command.
    #[error("the job has run another command")]
    OtherCommand,
    /// No member has returned a result; the text is the mesh's explanation.
    #[error("{0}")]
    NoResult(String),
    /// The system, the store or a codec has returned this error.
    #[error("{0}")]
    Other(String),
}

impl OnlyHere {
    pub(crate) fn of_error(error: impl std::error::Error) -> Self {
        Self::Other(error.to_string())
    }

    /// Returns a reason whose text may have paths from a client.
    pub(crate) fn of_text(text: &str) -> Self {
        Self::Other(super::text::printable(text))
    }
}

impl From<Uncacheable> for OnlyHere {
    fn from(reason: Uncacheable) -> Self {
        match reason {
            Uncacheable::Sandbox(SandboxLimit::NeedsOwnRun) => Self::NeedsOwnRun,
            Uncacheable::Connection | Uncacheable::ConnectionTo(_) => {
                Self::Connected(reason.to_string())
            }
            reason => Self::Uncacheable(reason),
        }
    }
}

/// Returns a path that another member may have chosen.
fn shown(path: &Path) -> String {
    printable(&path.to_string_lossy())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_from_another_member_cannot_control_a_terminal() {
        assert_eq!(OnlyHere::NotSent("/a\x1b[2J\n".into()).to_string(), "/a[2J was not sent");
    }
}
