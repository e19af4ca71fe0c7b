//! Codecs of released formats. Only they know invented paths, and read the text of a reason.

pub(crate) mod marks;
pub(crate) mod objects;
mod reasons;
pub(crate) mod report;
