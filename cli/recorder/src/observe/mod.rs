//! Runs a command, and turns its system calls into observations, facts and changes.

pub(crate) mod changes;
mod copier;
mod dates;
mod dependencies;
mod files;
pub mod flows;
pub mod host;
mod kernel;
mod needs;
mod nondeterminism;
mod npm;
pub(crate) mod options;
pub(crate) mod output;
pub(crate) mod overlap;
mod own;
pub(crate) mod probe;
mod profiles;
mod python;
pub(crate) mod recording;
mod replacing;
pub(crate) mod secrets;
mod strangers;
pub(crate) mod supply;
pub(crate) mod trace;
mod variables;
pub(crate) mod waiting;
