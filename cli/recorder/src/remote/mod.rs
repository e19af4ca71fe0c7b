//! Recorded commands on other members of the mesh.
//!
//! Goals: a command runs elsewhere without a list of its inputs, and its result is that of a run on this machine.
//! No member can make this machine send or change a file against the rules of [`crate::trust`].
//!
//! The command becomes a thunk ([`plan`]) whose program is `mesh` itself. That runs the command in an empty sandbox, and
//! follows its system calls ([`inside`]). Before a call continues, it creates the path as this machine has it
//! ([`supply`]). It knows the files of earlier runs from the thunk, and asks for the others ([`describe`]). A wrong
//! prediction costs bytes, and a missing one a round trip.
//!
//! The output of the thunk is a [`report`] of everything that the command saw and changed. It counts only if this
//! machine has the same files. That also makes it safe to reuse one from the memo.
//!
//! ```text
//!   footprints of earlier runs ──▶ prediction ──▶ thunk ──▶ another member ──▶ report
//!                        this machine's files ◀── queries ──────┘                │
//!                           the command runs here ◀── differs ◀── compared ◀─────┘
//!                                                                   └── equal ──▶ the changes are made here
//! ```
//!
//! The recorder there also answers questions that the sandbox would answer differently than this machine: the names
//! in a directory ([`listing`]), and the metadata of files and the user ([`view`]).
//!
//! Non-goal: commands that describe the machine. They always run here.

pub(crate) mod action;
pub(crate) mod command;
mod describe;
pub(crate) mod inside;
mod installation;
pub(crate) mod layout;
mod listing;
mod pauses;
pub(crate) mod plan;
pub(crate) mod prediction;
#[cfg(test)]
mod released_tests;
mod report;
mod requester;
mod secrets;
pub(crate) mod summary;
mod supply;
#[cfg(test)]
mod tests;
mod trees;
mod view;
