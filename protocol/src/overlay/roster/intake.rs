//! Verifies the entries that a neighbour sends, and adds them to the roster.

use super::Directory;
use crate::membership::{Registry, SigningKey};
use crate::peer::PeerId;
use crate::wire::admission::{Certificate, Conviction, Farewell, MeshId, Revocation, Verifier};
use crate::wire::card::Card;
use crate::wire::roster::{Roster, RosterMember, RosterNote};

/// Access to a node's roster. No signature is checked during an access, so that a driver may hold a lock.
pub trait RosterAccess {
    /// Key of the node.
    type Key: SigningKey;

    /// Calls a function with both parts of the roster.
    fn with<T>(&mut self, act: impl FnOnce(&mut Registry<Self::Key>, &mut Directory) -> T) -> T;
}

impl<K: SigningKey> RosterAccess for (&mut Registry<K>, &mut Directory) {
    type Key = K;

    fn with<T>(&mut self, act: impl FnOnce(&mut Registry<K>, &mut Directory) -> T) -> T {
        act(self.0, self.1)
    }
}

/// Changes of the membership by one roster.
#[derive(Debug, Default)]
pub struct RosterChanges {
    /// Members that are new or have new addresses.
    pub members: Vec<PeerId>,
    /// New revocations.
    pub revocations: Vec<Revocation>,
    /// New farewells.
    pub farewells: Vec<Farewell>,
    /// Number of new convictions.
    pub convictions: usize,
    /// Note of the sender.
    pub note: Option<(PeerId, RosterNote)>,
}

/// A card whose certificate or signature is not valid.
#[derive(Debug)]
pub struct InvalidCard;

/// Receiver of the entries that one member sends at one time. Most are known, and a look-up costs less than checking a
/// signature.
pub struct Intake<'a, A> {
    access: A,
    verifier: &'a dyn Verifier,
    mesh: MeshId,
    from: PeerId,
    is_from_volunteer: bool,
    now_s: u64,
}

impl<'a, A: RosterAccess> Intake<'a, A> {
    /// Prepares for entries from this member.
    pub fn new(mut access: A, verifier: &'a dyn Verifier, from: PeerId, now_s: u64) -> Self {
        let mesh = access.with(|it, _| it.mesh());
        let is_from_volunteer = access.with(|it, _| it.is_volunteer(from));
        Self { access, verifier, mesh, from, is_from_volunteer, now_s }
    }

    /// Applies the signed statements of a roster, and returns the new ones.
    pub fn entries(&mut self, roster: Roster) -> RosterChanges {
        let Roster { mut members, mut revocations, mut farewells, note } = roster;
        if self.is_from_volunteer {
            // Addresses are not signed, and any new key can sign a farewell.
            members.clear();
            farewells.retain(|farewell| farewell.peer == self.from);
        }
        revocations.retain(|revocation| {
            !self.access.with(|it, _| it.has_revocation(revocation.peer))
                && revocation.verify(self.mesh, self.now_s, self.verifier).is_ok()
                && self.access.with(|it, _| it.learn_revocation(revocation))
        });
        farewells.retain(|farewell| {
            !self.access.with(|it, _| it.state().has_heard(farewell))
                && farewell.verify(self.mesh, self.now_s, self.verifier).is_ok()
                && self.access.with(|it, _| it.learn_farewell(farewell))
        });
        let members = members.into_iter().filter_map(|member| self.member(member)).collect();
        let note = note.map(|note| (self.from, note));
        RosterChanges { members, revocations, farewells, convictions: 0, note }
    }

    /// Applies a card that came by gossip. Returns true if the member or its card is new.
    pub fn announced(&mut self, card: Card) -> Result<bool, InvalidCard> {
        self.card(Card { seen_s: self.now_s, ..card }, false)
    }

    pub(super) fn cards(&mut self, cards: Vec<Card>) -> RosterChanges {
        let mut changes = RosterChanges::default();
        for card in cards {
            let peer = card.certificate.peer();
            let is_direct = peer == self.from;
            if (is_direct || !self.is_from_volunteer)
                && matches!(self.card(card, is_direct), Ok(true))
            {
                changes.members.push(peer);
            }
        }
        changes
    }

    pub(super) fn convictions(&mut self, convictions: &[Conviction]) -> RosterChanges {
        let new = convictions.iter().filter(|conviction| {
            conviction.verify(self.mesh, self.now_s, self.verifier).is_ok()
                && self.access.with(|it, _| it.learn_conviction(conviction))
        });
        RosterChanges { convictions: new.count(), ..RosterChanges::default() }
    }

    /// Applies a card. `is_direct` is true if the member itself has sent it on its connection.
    fn card(&mut self, card: Card, is_direct: bool) -> Result<bool, InvalidCard> {
        let peer = card.certificate.peer();
        let is_signed = self.access.with(|_, it| it.face(peer) == Some(&card.face))
            || card.face.is_signed(self.mesh, peer, self.verifier);
        if !is_signed || !self.is_valid(&card.certificate) {
            return Err(InvalidCard);
        }
        Ok(self.access.with(|registry, it| it.learn(registry, card, is_direct, self.now_s)))
    }

    /// Applies a member without a card, and returns it if it is news.
    fn member(&mut self, member: RosterMember) -> Option<PeerId> {
        let RosterMember { certificate, addresses, seen_s } = member;
        let peer = self.is_valid(&certificate).then(|| certificate.peer())?;
        let seen_s = if peer == self.from { self.now_s } else { seen_s };
        self.access.with(|registry, _| {
            let is_news = registry.learn_member(certificate, &addresses, (seen_s, self.now_s));
            if peer == self.from {
                registry.set_addresses(peer, &addresses);
                registry.record_acceptance(peer);
            }
            is_news.then_some(peer)
        })
    }

    fn is_valid(&mut self, certificate: &Certificate) -> bool {
        let peer = certificate.peer();
        self.access.with(|it, _| it.member(peer).is_some_and(|it| it.certificate == *certificate))
            || certificate.verify(self.mesh, peer, self.now_s, self.verifier).is_ok()
    }
}
