//! Knowledge about programs: their profiles, and heuristics for what no system call shows.

pub(crate) mod content;
pub mod generators;
pub(crate) mod heuristics;
pub(crate) mod kinds;
mod outputs;
pub(crate) mod profile;
pub(crate) mod randomness;
pub(crate) mod sandboxed;
pub(crate) mod scripts;
pub(crate) mod table;
