//! The latest cards of the other members, and the numbers of this node's own.

use std::collections::BTreeMap;

use crate::limits;
use crate::peer::PeerId;
use crate::wire::card::CardFace;

/// Cards of other members, without the certificates, which the membership has.
#[derive(Debug, Default)]
pub struct Cards {
    others: BTreeMap<PeerId, CardFace>,
    /// Highest number on a card of this node, and the time when this node last took one.
    own_number: u64,
    numbered_s: u64,
    /// True if others have a card of this node that would hide its current one.
    is_outbid: bool,
}

impl Cards {
    /// Returns the latest card of a member.
    pub fn of(&self, peer: PeerId) -> Option<&CardFace> {
        self.others.get(&peer)
    }

    /// Returns true if this card replaces the known one. Signatures decide between equal numbers,
    /// so that all nodes keep the same card.
    pub fn is_news(&self, peer: PeerId, face: &CardFace) -> bool {
        self.of(peer).is_none_or(|known| known.order() < face.order())
    }

    /// Keeps a verified card if it is the latest. Returns true in that case.
    pub fn learn(&mut self, peer: PeerId, face: &CardFace) -> bool {
        let is_news = self.is_news(peer, face);
        if is_news {
            self.others.insert(peer, face.clone());
        }
        is_news
    }

    /// Drops the cards of all peers for which `is_member` returns false.
    pub fn retain(&mut self, is_member: impl Fn(PeerId) -> bool) {
        self.others.retain(|peer, _| is_member(*peer));
    }

    /// Returns the number for a new card of this node. It follows the clock, so that it also grows
    /// across restarts.
    pub fn next_number(&mut self, now_s: u64) -> u64 {
        self.own_number = self.own_number.saturating_add(1).max(now_s);
        (self.numbered_s, self.is_outbid) = (now_s, false);
        self.own_number
    }

    /// Records a verified card of this node, other than its current one, that another node has: one
    /// from before a restart, or from a time when the clock was ahead.
    pub fn learn_own(&mut self, number: u64) {
        self.is_outbid |= number >= self.own_number;
        self.own_number = self.own_number.max(number);
    }

    /// Returns true if this node must sign a new card, even with the same content.
    pub fn is_own_stale(&self, now_s: u64) -> bool {
        self.is_outbid || now_s.abs_diff(self.numbered_s) >= limits::CARD_RENEWAL.s()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PEER: PeerId = PeerId([1; 32]);
    const NOW_S: u64 = 1_700_000_000;

    fn face(number: u64, signature: u8) -> CardFace {
        CardFace { number, addresses: vec![], profile: None, signature: [[signature; 32]; 2] }
    }

    #[test]
    fn nodes_keep_the_same_card_in_any_order() {
        let faces = [face(1, 9), face(2, 3), face(2, 4)];
        for order in [[0, 1, 2], [2, 1, 0], [1, 2, 0]] {
            let mut cards = Cards::default();
            for at in order {
                cards.learn(PEER, &faces[at]);
            }
            assert_eq!(cards.of(PEER), Some(&faces[2]));
            assert!(!cards.learn(PEER, &faces[2]));
        }
    }

    #[test]
    fn a_card_from_a_clock_that_was_ahead_is_outbid() {
        let mut cards = Cards::default();
        assert_eq!(cards.next_number(NOW_S), NOW_S);
        cards.learn_own(NOW_S - 1);
        assert!(!cards.is_own_stale(NOW_S));
        cards.learn_own(2 * NOW_S);
        assert!(cards.is_own_stale(NOW_S));
        assert_eq!(cards.next_number(NOW_S), 2 * NOW_S + 1);
        assert!(!cards.is_own_stale(NOW_S));
        assert!(cards.is_own_stale(NOW_S + limits::CARD_RENEWAL.s()));
    }
}
