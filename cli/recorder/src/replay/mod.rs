//! Remembers results, decides whether they still hold, and repeats them.

pub(crate) mod changes;
pub(crate) mod end;
pub(crate) mod grounds;
pub(crate) mod inputs;
mod key;
pub(crate) mod maker;
mod manifest;
pub(crate) mod memo;
