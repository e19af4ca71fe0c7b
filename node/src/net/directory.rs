//! The roster with the cards of its members: signs this node's card, checks those of others, and
//! lists the entries by their fingerprints.

use std::sync::Arc;

use mesh_protocol::overlay::cards::Cards;
use mesh_protocol::overlay::differences::{Fingerprint, Held};
use mesh_protocol::peer::PeerId;
use mesh_protocol::wire::admission::{Conviction, PeerRegistry as _, Revocation};
use mesh_protocol::wire::card::{Card, CardFace};
use mesh_protocol::wire::roster::{Profile, Roster, RosterMember};
use parking_lot::Mutex;

use super::identity::Ed25519;
use super::membership::{Member, Membership, SharedMembership, now_s};

/// Time for which a member without a card is taken to be running, in seconds. Its entry is renewed
/// daily.
const CARDLESS_SEEN_S: u64 = 2 * 24 * 60 * 60;

/// The membership and the cards; clones share them. The membership is locked first.
#[derive(Clone)]
pub(super) struct Directory {
    pub(super) membership: SharedMembership,
    cards: Arc<Mutex<KnownCards>>,
}

#[derive(Default)]
struct KnownCards {
    others: Cards,
    own: Option<Card>,
}

/// A card whose certificate or signature is not valid.
#[derive(Debug)]
pub(super) struct InvalidCard;

impl KnownCards {
    fn print(&self, peer: PeerId, member: &Member) -> Fingerprint {
        match self.others.of(peer) {
            Some(face) => Fingerprint::of_card(&member.certificate, &face.signature),
            None => Fingerprint::of_member(&member.certificate, member.seen_s),
        }
    }

    /// Returns the card of this node, if others list it.
    fn listed_own(&self) -> Option<(Fingerprint, &Card)> {
        let own = self.own.as_ref().filter(|own| !own.certificate.member.grant.is_guest())?;
        Some((Fingerprint::of_card(&own.certificate, &own.face.signature), own))
    }
}

/// Returns the other members that rosters list.
pub(super) fn listed(membership: &Membership) -> impl Iterator<Item = (PeerId, &Member)> {
    membership.members().filter(|(_, member)| !member.is_guest())
}

/// Returns the revocations that other nodes would accept. The rest must not hide their replacements.
fn convincing(membership: &Membership) -> impl Iterator<Item = &Revocation> {
    membership.revocations().filter(|it| membership.has_revocation(it.peer))
}

/// Returns the convictions that other nodes would accept.
fn valid_convictions(membership: &Membership) -> impl Iterator<Item = &Conviction> {
    membership.convictions().filter(|it| !membership.excludes(&it.judge))
}

impl Directory {
    pub(super) fn new(membership: SharedMembership) -> Self {
        Self { membership, cards: Arc::default() }
    }

    /// Returns the card of this node; `None` if it is no member yet.
    pub(super) fn own_card(&self) -> Option<Card> {
        self.cards.lock().own.clone().map(|own| Card { seen_s: now_s(), ..own })
    }

    /// Signs a new card if the current one is outdated, or if `is_forced`. Returns true if it did.
    pub(super) fn update_own_card(
        &self,
        addresses: Vec<String>,
        profile: Option<Profile>,
        is_forced: bool,
    ) -> bool {
        let (membership, seen_s) = (self.membership.lock(), now_s());
        let Some(certificate) = membership.certificate() else { return false };
        let mut cards = self.cards.lock();
        let is_current =
            |own: &Card| own.certificate == *certificate && own.face.addresses == addresses;
        if !is_forced
            && cards.own.as_ref().is_some_and(is_current)
            && !cards.others.is_own_stale(seen_s)
        {
            return false;
        }
        let number = cards.others.next_number(seen_s);
        let mut face = CardFace { number, addresses, profile, signature: [[0; 32]; 2] };
        let Ok(bytes) = face.signed_bytes(membership.mesh(), membership.own()) else {
            return false;
        };
        face.signature = membership.key().sign(&bytes);
        cards.own = Some(Card { certificate: certificate.clone(), face, seen_s });
        true
    }

    /// Checks a card, and adds it to the roster. Returns true if the member or its card is new.
    /// `is_direct` is true if the member itself has sent it on its connection.
    pub(super) fn learn_card(&self, card: Card, is_direct: bool) -> Result<bool, InvalidCard> {
        let Card { certificate, face, seen_s } = card;
        let (peer, now_s) = (certificate.peer(), now_s());
        let (mesh, own, has_certificate, has_face) = {
            let (membership, cards) = (self.membership.lock(), self.cards.lock());
            let own_face =
                cards.own.as_ref().map(|own| &own.face).filter(|_| peer == membership.own());
            let known = membership.member(peer);
            let has_certificate = known.is_some_and(|known| known.certificate == certificate);
            let has_face = cards.others.of(peer).or(own_face) == Some(&face);
            (membership.mesh(), membership.own(), has_certificate, has_face)
        };
        // Most are known, and a comparison costs less than checking a signature.
        let is_valid = (has_face || face.is_signed(mesh, peer, &Ed25519))
            && (has_certificate || certificate.verify(mesh, peer, now_s, &Ed25519).is_ok());
        if !is_valid {
            return Err(InvalidCard);
        }
        let (mut membership, mut cards) = (self.membership.lock(), self.cards.lock());
        if peer == own {
            if !has_face {
                cards.others.learn_own(face.number);
            }
            return Ok(false);
        }
        let seen_s = if is_direct { now_s } else { seen_s };
        let is_new = membership.learn_member(certificate, &[], (seen_s, now_s));
        let has_changed = membership.member(peer).is_some() && cards.others.learn(peer, &face);
        if has_changed || is_direct {
            membership.set_addresses(peer, &face.addresses);
        }
        if is_direct {
            membership.record_acceptance(peer);
        }
        Ok(is_new || has_changed)
    }

    /// Drops the cards of former members.
    pub(super) fn forget_former(&self) {
        let membership = self.membership.lock();
        self.cards.lock().others.retain(|peer| membership.member(peer).is_some());
    }

    pub(super) fn has_card(&self, peer: PeerId) -> bool {
        self.cards.lock().others.of(peer).is_some()
    }

    /// Returns the description on a member's card.
    pub(super) fn profile(&self, peer: PeerId) -> Option<Profile> {
        self.cards.lock().others.of(peer)?.profile.clone()
    }

    /// Returns true if a member without a card may be running: a node of release 0.1.0.
    pub(super) fn has_cardless_member(&self) -> bool {
        let (membership, cards, now_s) = (self.membership.lock(), self.cards.lock(), now_s());
        let is_recent = |member: &Member| now_s.saturating_sub(member.seen_s) < CARDLESS_SEEN_S;
        membership
            .members()
            .any(|(peer, member)| is_recent(member) && cards.others.of(peer).is_none())
    }

    /// Returns the fingerprints of all entries.
    pub(super) fn prints(&self) -> Vec<Fingerprint> {
        let (membership, cards) = (self.membership.lock(), self.cards.lock());
        listed(&membership)
            .map(|(peer, member)| cards.print(peer, member))
            .chain(cards.listed_own().map(|(print, _)| print))
            .chain(convincing(&membership).map(Fingerprint::of_revocation))
            .chain(membership.farewells().map(Fingerprint::of_farewell))
            .chain(valid_convictions(&membership).map(Fingerprint::of_conviction))
            .collect()
    }

    /// Returns the convictions that another node lacks.
    pub(super) fn missing_convictions(&self, held: &Held) -> Vec<Conviction> {
        valid_convictions(&self.membership.lock())
            .filter(|it| held.lacks(Fingerprint::of_conviction(it)))
            .cloned()
            .collect()
    }

    /// Checks a conviction, and applies it. Returns true if it is new.
    pub(super) fn learn_conviction(&self, conviction: &Conviction) -> bool {
        let mesh = self.membership.lock().mesh();
        conviction.verify(mesh, now_s(), &Ed25519).is_ok()
            && self.membership.lock().learn_conviction(conviction)
    }

    /// Returns the other entries that another node lacks.
    pub(super) fn missing(&self, held: &Held) -> (Roster, Vec<Card>) {
        let (membership, cards) = (self.membership.lock(), self.cards.lock());
        let revocations =
            convincing(&membership).filter(|it| held.lacks(Fingerprint::of_revocation(it)));
        let farewells =
            membership.farewells().filter(|it| held.lacks(Fingerprint::of_farewell(it)));
        let mut roster = Roster {
            revocations: revocations.cloned().collect(),
            farewells: farewells.cloned().collect(),
            ..Roster::default()
        };
        let own = cards.listed_own().filter(|(print, _)| held.lacks(*print));
        let mut missing =
            Vec::from_iter(own.map(|(_, own)| Card { seen_s: now_s(), ..own.clone() }));
        for (peer, member) in
            listed(&membership).filter(|(peer, it)| held.lacks(cards.print(*peer, it)))
        {
            let (certificate, seen_s) = (member.certificate.clone(), member.seen_s);
            match cards.others.of(peer) {
                Some(face) => missing.push(Card { certificate, face: face.clone(), seen_s }),
                None => {
                    let addresses = member.addresses.clone();
                    roster.members.push(RosterMember { certificate, addresses, seen_s });
                }
            }
        }
        (roster, missing)
    }
}
