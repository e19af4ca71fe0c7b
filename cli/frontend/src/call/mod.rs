//! Parsers for the arguments of tools. They read no file and start no program.

pub(crate) mod archiver;
pub(crate) mod assembler;
pub(crate) mod colours;
pub(crate) mod location;
pub(crate) mod options;
pub(crate) mod outputs;
pub(crate) mod preprocessing;
mod recording;
pub(crate) mod rustc;
pub(crate) mod table;
