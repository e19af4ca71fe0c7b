//! Inputs of a link: the arguments of its command line, and the files behind them.

pub(crate) mod crates;
pub(crate) mod intermediate_code;
pub(crate) mod ldargs;
mod ldscript;
pub(crate) mod libraries;
pub(crate) mod thin_archive;

use std::io::Read as _;

/// Reads the first bytes of a file, and returns their number.
fn read_head(path: &str, head: &mut [u8; 8]) -> usize {
    std::fs::File::open(path).and_then(|mut file| file.read(head)).unwrap_or(0)
}
