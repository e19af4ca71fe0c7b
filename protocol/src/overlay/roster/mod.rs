//! The exchange of rosters between neighbours.
//!
//! Goals: every signed statement reaches every running member, although gossip and streams fail; equal rosters cost one
//! message a minute; a volunteer adds no member but itself. Non-goal: an order among the statements.
//!
//! ```text
//!   Exchange -- Introduce, Pull --> Dialogue <~~ stream ~~> the neighbour's Dialogue
//!      ^                               | entries
//!      `------- Total, Changes ----- Intake --> Registry, Directory
//! ```
//!
//! [`Exchange`] decides when a node sends or pulls, and with whom. A [`Dialogue`] answers the messages of one stream.
//! [`Intake`] verifies the entries that arrive, and the [`Directory`] lists those that a neighbour lacks.

mod dialogue;
mod directory;
mod exchange;
mod intake;
#[cfg(test)]
mod tests;

pub use self::dialogue::{Dialogue, OutOfTurn, Step};
pub use self::directory::messages;
pub use self::directory::{Directory, listed};
pub use self::exchange::{Effect, Exchange, Input, OwnRoster};
pub use self::intake::{Intake, InvalidCard, RosterAccess, RosterChanges};
