//! The members that may get the files of a project.

use serde::{Deserialize, Serialize};

use crate::limits;
use crate::peer::PeerId;

/// The trusted members that may get the inputs and outputs of a project. The default admits all.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
pub struct Readers {
    /// Names or ids of the only ones; `None` for all.
    pub allowed: Option<Vec<String>>,
    /// Names or ids of those that get nothing.
    pub denied: Vec<String>,
}

impl Readers {
    /// Returns the readers that are only this member.
    pub fn only(peer: PeerId) -> Self {
        Self { allowed: Some(vec![peer.to_string()]), denied: Vec::new() }
    }

    /// Returns true if a trusted member is one of them.
    pub fn admits(&self, peer: PeerId, name: &str) -> bool {
        !is_in(&self.denied, peer, name)
            && self.allowed.as_ref().is_none_or(|it| is_in(it, peer, name))
    }
}

pub(crate) fn is_in(list: &[String], peer: PeerId, name: &str) -> bool {
    list.iter().any(|it| names_member(it, peer, name))
}

/// Returns true if a text is the name of a member, or the beginning of its id.
pub fn names_member(text: &str, peer: PeerId, name: &str) -> bool {
    text == name || text.len() >= limits::ID_DIGITS_MIN && peer.to_string().starts_with(text)
}
