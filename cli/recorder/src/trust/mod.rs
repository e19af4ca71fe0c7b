//! The files of this machine that other members may read and change.

pub(crate) mod changes;
pub(crate) mod chosen_names;
pub(crate) mod client;
mod permissions;
mod places;
pub mod private_files;
pub(crate) mod sharing;
pub(crate) mod sources;
mod traces;
