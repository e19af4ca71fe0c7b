//! Durability: results survive a power cut, and a store that saw one is checked when it is opened.

pub(crate) mod commit;
pub(crate) mod mark;
pub(crate) mod recovery;
mod sync;
