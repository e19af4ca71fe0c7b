//! Inputs of a link: the arguments of its command line, and the files behind them.

pub(crate) mod crates;
pub(crate) mod intermediate_code;
pub(crate) mod ldargs;
mod ldscript;
pub(crate) mod libraries;
pub(crate) mod thin_archive;
