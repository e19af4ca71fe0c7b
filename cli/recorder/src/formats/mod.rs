//! Stored formats, and the messages of test drivers.

pub(crate) mod marks;
mod migrate;
pub(crate) mod objects;
pub(crate) mod report;
