//! Identities of nodes and of their claim streams.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A node, by its ed25519 public key. A libp2p peer id of that type has the same key.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct PeerId(pub [u8; 32]);

impl PeerId {
    /// Returns the first 16 digits, for display.
    pub fn short(self) -> String {
        self.to_string().chars().take(16).collect()
    }
}

/// Formats the key in hexadecimal.
impl std::fmt::Display for PeerId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl fmt::Debug for PeerId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "P{:02x}{:02x}{:02x}{:02x}", self.0[0], self.0[1], self.0[2], self.0[3])
    }
}

/// A claim stream, by a number that one of its ends chose and never reuses. Each end numbers
/// streams on its own, and a node numbers the streams that it opened separately from those that
/// others opened.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct StreamId(pub u64);
