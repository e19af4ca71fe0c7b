//! The vocabulary of the recorder: observations, facts, changes and reasons. It imports no other layer.

pub(crate) mod action;
pub(crate) mod age;
pub(crate) mod block;
pub(crate) mod change;
pub(crate) mod code;
pub(crate) mod command;
pub(crate) mod fact;
pub(crate) mod footprint;
pub(crate) mod listing;
pub(crate) mod manifest;
pub(crate) mod nondeterminism;
pub(crate) mod observation;
pub(crate) mod observed;
pub(crate) mod only_here;
pub(crate) mod path_bytes;
pub(crate) mod places;
pub(crate) mod report;
pub(crate) mod reuse_reason;
pub(crate) mod system;
pub(crate) mod text;
pub(crate) mod uncacheable;
pub(crate) mod unshared;
