//! Results for the team: members at other paths and with other names reuse each other's commands and tests.
//!
//! A command runs at its real path, in the [fixed environment](mesh_protocol::disclosure::TeamRule) of its project. Its
//! trace also notes its [host dependencies](crate::HostDependency): the path, the user or the machine. Its observations
//! are published in a portable form, relative to the places that differ between members. Another member compares them
//! with its own files, and turns them into a result of its own memo.
//!
//! ```text
//!   observations, facts ─export─▶ portable part ─▶ reduction under the shared key ─▶ node
//!                                                                                     │
//!   own observations ◀─import─ same host? same files? ◀── parts of all publishers ◀───┘
//! ```
//!
//! Goals: a reused result is the one that the command would have here; nothing private is published; a look-up that
//! finds nothing costs one round trip. Non-goal: proving that a member's result is true.

mod actions;
pub(crate) mod commands;
mod effort;
pub(crate) mod exchange;
mod key;
mod migrate;
mod portable;
pub(crate) mod results;
mod runs;
#[cfg(test)]
mod tests;
mod verdicts;

pub use self::actions::ActionCache;
pub use self::exchange::{Exchange, Published};
pub use self::results::Team;
pub use self::verdicts::{OwnVerdict, TeamVerdict, TeamVerdicts};
