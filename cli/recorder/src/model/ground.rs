//! Grounds on which a result is reused.
//!
//! System calls show the files of a command, but not its use of the clock and of generators of random numbers. Equal
//! files are therefore not enough.

use thiserror::Error;

/// Reason to believe that a command has the same result whenever its inputs are the same.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Error)]
#[non_exhaustive]
pub enum Ground {
    /// All its programs are in the table of repeatable tools, or in the settings.
    #[error("all its programs are repeatable tools")]
    Tools,
    /// The probe has watched its Python code, and its other programs are repeatable tools.
    #[error("its Python code used neither randomness nor the clock")]
    Observed,
    /// The user has said so.
    #[error("you have declared it repeatable")]
    Declared,
    /// It has run twice with the same inputs.
    #[error("a second run gave the same outputs")]
    SecondRun,
    /// Other commands of its batch have.
    #[error("second runs of a sample of its batch gave the same outputs")]
    Sample,
    /// Another member has published it, and had a ground for that.
    #[error("a member of the team has published it")]
    Team,
}

impl Ground {
    /// Returns its name in JSON and in stored results.
    pub fn name(self) -> &'static str {
        match self {
            Self::Tools => "tools",
            Self::Observed => "observed",
            Self::Declared => "declared",
            Self::SecondRun => "second-run",
            Self::Sample => "sample",
            Self::Team => "team",
        }
    }
}

/// Conclusion about a result that its programs do not show. This machine draws it; no report of a member has one.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Finding {
    /// It had this ground when it was stored.
    Has(Ground),
    /// Runs with these inputs have had different outputs.
    Varies,
    /// It was seen to depend on chance or on the time. Only `--repeatable` reuses it.
    Nondeterministic,
}

impl Finding {
    pub(crate) const ALL: [Self; 6] = [
        Self::Has(Ground::Declared),
        Self::Has(Ground::SecondRun),
        Self::Has(Ground::Sample),
        Self::Has(Ground::Team),
        Self::Varies,
        Self::Nondeterministic,
    ];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Has(ground) => ground.name(),
            Self::Varies => "varies",
            Self::Nondeterministic => "nondeterministic",
        }
    }
}
