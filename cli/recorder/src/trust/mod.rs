//! The files of this machine that other members may read and change.

pub(crate) mod changes;
mod permissions;
pub mod private_files;
pub(crate) mod sharing;
pub(crate) mod traces;
