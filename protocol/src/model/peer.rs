//! Identities of nodes and of their claim streams.

use std::fmt;

use std::cmp::Ordering;

use serde::{Deserialize, Serialize};

/// A node, by its ed25519 public key. A libp2p peer id of that type has the same key.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct PeerId(pub [u8; 32]);

/// The order of the bytes. The first four decide most comparisons, and spare the many maps of peers a call of `memcmp`.
impl Ord for PeerId {
    #[inline]
    fn cmp(&self, other: &Self) -> Ordering {
        let head = |&Self([a, b, c, d, ..]): &Self| u32::from_be_bytes([a, b, c, d]);
        head(self).cmp(&head(other)).then_with(|| self.0.cmp(&other.0))
    }
}

impl PartialOrd for PeerId {
    #[inline]
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PeerId {
    /// Returns the peer that is displayed as this text, if any.
    pub fn from_hex(text: &str) -> Option<Self> {
        data_encoding::HEXLOWER.decode(text.as_bytes()).ok()?.try_into().ok().map(Self)
    }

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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::random::Random;

    #[test]
    fn only_the_text_of_a_peer_is_one() {
        let (peer, text) = (PeerId([0xab; 32]), "ab".repeat(32));
        assert_eq!((peer.to_string(), PeerId::from_hex(&text)), (text.clone(), Some(peer)));
        for wrong in ["local", "", &text[2..], &"é".repeat(32), &"+a".repeat(32)] {
            assert_eq!(PeerId::from_hex(wrong), None, "{wrong}");
        }
    }

    /// Stored and signed maps of peers are in this order.
    #[test]
    fn peers_are_in_the_order_of_their_bytes() {
        let mut random = Random::new(1);
        for _ in 0..2000 {
            let [a, b] = [(); 2].map(|()| {
                PeerId(std::array::from_fn(|_| {
                    if random.below(8) == 0 { random.bits() as u8 } else { 0 }
                }))
            });
            assert_eq!(a.cmp(&b), a.0.cmp(&b.0));
        }
    }
}
