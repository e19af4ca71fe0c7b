//! Reasons for which a result is reused.
//!
//! System calls show the files of a command, but not its use of the clock and of generators of random numbers. Equal
//! files are therefore not enough.

use thiserror::Error;

/// Reason to know that a command has the same result whenever its inputs are the same.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Error)]
#[non_exhaustive]
pub enum ReuseReason {
    /// All its programs are in the table of repeatable tools, or in the settings.
    #[error("all its programs are repeatable tools")]
    Tools,
    /// The probe has watched its Python code, and its other programs are repeatable tools.
    #[error("its Python code used neither randomness nor the clock")]
    Observed,
    /// The user has said so.
    #[error("you have declared it repeatable")]
    Declared,
}

impl ReuseReason {
    /// Returns its name in JSON.
    pub fn name(self) -> &'static str {
        match self {
            Self::Tools => "tools",
            Self::Observed => "observed",
            Self::Declared => "declared",
        }
    }
}
