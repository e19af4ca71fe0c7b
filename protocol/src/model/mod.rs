//! The data model: names, paths, trees, thunks, and the graph that reduces them.
//!
//! Read [`name`] and [`thunk`] first. The crate root re-exports every module here.

pub mod graph;
pub mod name;
pub mod outcome;
pub mod path;
pub mod peer;
pub(crate) mod readers;
mod reduction;
pub mod relocation;
pub mod thunk;
pub mod tree;
