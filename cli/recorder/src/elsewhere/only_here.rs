//! Reasons why a command has to run on this machine.

use std::fmt::{self, Display};

use crate::trace::CONNECTED;

/// Maximum length of a reason in a report, in characters.
const DOUBT_CHARS_MAX: usize = 500;

/// Reason with which a command stops if its result depends on chance or time, and a memo may know its thunk.
pub(super) const NEEDS_OWN_RUN: &str = "it depends on chance or on the time";

/// Reason why a command has to run on this machine.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum OnlyHere {
    /// It depends on chance or on the time. Another member can run it as a [new one](crate::RecordOptions::is_new).
    NeedsOwnRun,
    /// It connected to another program; the text says how.
    Connected(String),
    /// Several commands of one run change the same file.
    SharedOutput,
    /// The store has lost the result of the other member.
    ResultLost,
    /// A submitted job has the result of another command.
    OtherCommand,
    /// No member has returned a result; the text is the mesh's explanation.
    NoResult(String),
    /// Anything else, which only people need to understand.
    Other(String),
}

impl OnlyHere {
    /// Reads the reason in a report, whose released format has only text.
    pub(super) fn of_report(doubt: &str) -> Self {
        match printable(doubt) {
            text if text == NEEDS_OWN_RUN => Self::NeedsOwnRun,
            text if text.starts_with(CONNECTED) => Self::Connected(text),
            text => Self::Other(text),
        }
    }
}

impl Display for OnlyHere {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NeedsOwnRun => NEEDS_OWN_RUN,
            Self::SharedOutput => "they change the same file",
            Self::ResultLost => "its result disappeared from the store",
            Self::OtherCommand => "the job has run another command",
            Self::Connected(text) | Self::NoResult(text) | Self::Other(text) => text,
        })
    }
}

pub(super) fn only_here(error: impl Display) -> OnlyHere {
    OnlyHere::Other(error.to_string())
}

/// Makes the text of another member safe for a terminal.
pub(crate) fn printable(text: &str) -> String {
    text.chars().filter(|it| !it.is_control()).take(DOUBT_CHARS_MAX).collect()
}
