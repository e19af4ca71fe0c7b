//! The cards that a node knows, and the fingerprints of all entries of its roster.

use super::OwnRoster;
use crate::limits;
use crate::membership::{Member, Registry, SigningKey};
use crate::overlay::cards::Cards;
use crate::overlay::differences::{self, Fingerprint, Held};
use crate::peer::PeerId;
use crate::wire::admission::{Conviction, PeerRegistry as _, Revocation};
use crate::wire::card::{Card, CardFace, RosterMessage};
use crate::wire::roster::{Profile, Roster, RosterMember, RosterNote};

/// The part of a roster that the [`Registry`] lacks: the cards, which are not saved.
#[derive(Debug, Default)]
pub struct Directory {
    others: Cards,
    own: Option<Card>,
}

/// Returns the other members that rosters list.
pub fn listed(registry: &Registry<impl SigningKey>) -> impl Iterator<Item = (PeerId, &Member)> {
    registry.members().filter(|(_, member)| !member.is_guest())
}

/// Returns the revocations that other nodes would accept. The rest must not hide their replacements.
fn convincing(registry: &Registry<impl SigningKey>) -> impl Iterator<Item = &Revocation> {
    registry.revocations().filter(|it| registry.has_revocation(it.peer))
}

/// Returns the convictions that other nodes would accept.
fn valid_convictions(registry: &Registry<impl SigningKey>) -> impl Iterator<Item = &Conviction> {
    registry.convictions().filter(|it| !registry.excludes(&it.judge))
}

impl Directory {
    /// Returns the card of this node; `None` if it is no member yet.
    pub fn own_card(&self, now_s: u64) -> Option<Card> {
        self.own.clone().map(|own| Card { seen_s: now_s, ..own })
    }

    /// Signs a new card if the current one is outdated, or if `is_forced`. Returns true if it did.
    pub fn update_own_card(
        &mut self,
        registry: &Registry<impl SigningKey>,
        addresses: Vec<String>,
        profile: Option<Profile>,
        is_forced: bool,
        now_s: u64,
    ) -> bool {
        let Some(certificate) = registry.certificate() else { return false };
        let is_current =
            |own: &Card| own.certificate == *certificate && own.face.addresses == addresses;
        if !is_forced
            && self.own.as_ref().is_some_and(is_current)
            && !self.others.is_own_stale(now_s)
        {
            return false;
        }
        let number = self.others.next_number(now_s);
        let mut face = CardFace { number, addresses, profile, signature: [[0; 32]; 2] };
        let Ok(bytes) = face.signed_bytes(registry.mesh(), registry.own()) else {
            return false;
        };
        face.signature = registry.key().sign(&bytes);
        self.own = Some(Card { certificate: certificate.clone(), face, seen_s: now_s });
        true
    }

    /// Returns the latest card of a member, which may be this node.
    pub fn face(&self, peer: PeerId) -> Option<&CardFace> {
        let own = self.own.as_ref().filter(|own| own.certificate.peer() == peer);
        own.map(|own| &own.face).or_else(|| self.others.of(peer))
    }

    /// Adds a verified card. Returns true if the member or its card is new.
    pub(super) fn learn(
        &mut self,
        registry: &mut Registry<impl SigningKey>,
        card: Card,
        is_direct: bool,
        now_s: u64,
    ) -> bool {
        let Card { certificate, face, seen_s } = card;
        let peer = certificate.peer();
        if peer == registry.own() {
            if self.face(peer) != Some(&face) {
                self.others.learn_own(face.number);
            }
            return false;
        }
        let seen_s = if is_direct { now_s } else { seen_s };
        let is_new = registry.learn_member(certificate, &[], (seen_s, now_s));
        let has_changed = registry.member(peer).is_some() && self.others.learn(peer, &face);
        if has_changed || is_direct {
            registry.set_addresses(peer, &face.addresses);
        }
        if is_direct {
            registry.record_acceptance(peer);
        }
        is_new || has_changed
    }

    /// Drops the cards of former members.
    pub fn forget_former(&mut self, registry: &Registry<impl SigningKey>) {
        self.others.retain(|peer| registry.member(peer).is_some());
    }

    /// Returns the messages that introduce this node: a note, its card and the total of its roster.
    pub fn introduction(
        &self,
        registry: &Registry<impl SigningKey>,
        note: Option<RosterNote>,
        now_s: u64,
    ) -> Vec<RosterMessage> {
        let mut all =
            messages(&Roster { note, ..Roster::default() }, self.own_card(now_s).as_slice());
        all.push(RosterMessage::Total((registry, self).total()));
        all
    }

    /// Returns the fingerprints of all entries.
    pub(super) fn prints(&self, registry: &Registry<impl SigningKey>) -> Vec<Fingerprint> {
        listed(registry)
            .map(|(peer, member)| self.print(peer, member))
            .chain(self.listed_own().map(|(print, _)| print))
            .chain(convincing(registry).map(Fingerprint::of_revocation))
            .chain(registry.farewells().map(Fingerprint::of_farewell))
            .chain(valid_convictions(registry).map(Fingerprint::of_conviction))
            .collect()
    }

    /// Returns the messages with the entries that another node lacks.
    pub(super) fn missing(
        &self,
        registry: &Registry<impl SigningKey>,
        held: &Held,
        now_s: u64,
    ) -> Vec<RosterMessage> {
        let revocations =
            convincing(registry).filter(|it| held.lacks(Fingerprint::of_revocation(it)));
        let farewells = registry.farewells().filter(|it| held.lacks(Fingerprint::of_farewell(it)));
        let mut roster = Roster {
            revocations: revocations.cloned().collect(),
            farewells: farewells.cloned().collect(),
            ..Roster::default()
        };
        let own = self.listed_own().filter(|(print, _)| held.lacks(*print));
        let mut missing = Vec::from_iter(own.map(|(_, own)| Card { seen_s: now_s, ..own.clone() }));
        for (peer, member) in
            listed(registry).filter(|(peer, it)| held.lacks(self.print(*peer, it)))
        {
            let (certificate, seen_s) = (member.certificate.clone(), member.seen_s);
            match self.others.of(peer) {
                Some(face) => missing.push(Card { certificate, face: face.clone(), seen_s }),
                None => {
                    let addresses = member.addresses.clone();
                    roster.members.push(RosterMember { certificate, addresses, seen_s });
                }
            }
        }
        let convictions =
            valid_convictions(registry).filter(|it| held.lacks(Fingerprint::of_conviction(it)));
        let convictions = Vec::from_iter(convictions.cloned());
        let mut all = messages(&roster, &missing);
        all.extend(
            convictions
                .chunks(limits::ROSTER_ENTRIES)
                .map(|it| RosterMessage::Convictions(it.to_vec())),
        );
        all
    }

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

impl<K: SigningKey> OwnRoster for (&Registry<K>, &Directory) {
    fn total(&self) -> u64 {
        differences::total(&self.1.prints(self.0))
    }

    fn has_card(&self, peer: PeerId) -> bool {
        self.1.face(peer).is_some()
    }

    fn is_volunteer(&self, peer: PeerId) -> bool {
        self.0.is_volunteer(peer)
    }
}

/// Returns the messages that carry these entries, revocations first.
pub fn messages(roster: &Roster, cards: &[Card]) -> Vec<RosterMessage> {
    let cards = cards.chunks(limits::ROSTER_ENTRIES).map(|it| RosterMessage::Cards(it.to_vec()));
    roster.parts().map(RosterMessage::Entries).chain(cards).collect()
}
