//! Processes, descriptors and paths of this machine.

pub(crate) mod attributes;
pub mod child;
pub(crate) mod cpu_time;
pub(crate) mod descriptors;
pub mod own_program;
pub(crate) mod paths;
pub(crate) mod project;
pub(crate) mod timer;
