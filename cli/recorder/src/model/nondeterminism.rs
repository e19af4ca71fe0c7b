//! Sources of results that differ from run to run.

use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::text::Text;

/// Way in which a result depends on random numbers or on the clock.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Error, Serialize, Deserialize)]
pub enum Nondeterminism {
    /// This program asked the kernel for more random bytes than its start explains.
    #[error("{0} drew random numbers")]
    Draw(Text),
    /// The kernel gives this file a random content, or the current state of the machine.
    #[error("it read {0}")]
    RandomFile(Text),
    /// The arguments ask this program for noise.
    #[error("{0} makes random noise")]
    Noise(Text),
    /// The probe has seen a script ask for the date.
    #[error("{0} reads the clock")]
    Clock(Code),
    /// This program writes down the time at which the command has written a file.
    #[error("{0} shows the time of a new file")]
    NewTime(Text),
    /// A migrated report has only this text.
    #[error("{0}")]
    Reported(Text),
}

/// Code in which a heuristic has matched.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Error, Serialize, Deserialize)]
pub enum Code {
    /// A script, a program or a library.
    #[error("{0}")]
    File(Text),
    /// A script on the command line of this interpreter.
    #[error("the script of {0}")]
    Argument(Text),
}
