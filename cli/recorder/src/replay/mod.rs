//! Remembers results, decides whether they still hold, and repeats them.

pub(crate) mod changes;
pub(crate) mod check;
pub(crate) mod declarations;
pub(crate) mod end;
pub(crate) mod inputs;
pub(crate) mod key;
pub(crate) mod maker;
mod manifest;
pub(crate) mod memo;
mod migrate;
pub(crate) mod outlines;
pub(crate) mod variables;
