//! Volunteers, and the convictions that exclude them. A node never drops a conviction.

use super::{Book, Denied, Registry, SigningKey};
use crate::limits;
use crate::peer::PeerId;
use crate::wire::admission::{Certificate, Conviction, Roles, TicketId};

impl Book {
    /// Returns true if the peer, which may be this node, has the certificate of a volunteer.
    pub fn is_volunteer(&self, peer: PeerId) -> bool {
        let certificate = match peer == self.own {
            true => self.certificate(),
            false => self.contact(peer).map(|member| &member.certificate),
        };
        certificate.is_some_and(|it| it.member.grant.roles == Roles::VOLUNTEER)
    }

    /// Returns all known convictions.
    pub fn convictions(&self) -> impl Iterator<Item = &Conviction> {
        self.convictions.values()
    }

    /// Returns true if there is a conviction of the peer.
    pub fn is_convicted(&self, peer: PeerId) -> bool {
        self.convictions.contains_key(&peer)
    }

    /// Returns the open tickets of this node with volunteers that were convicted recently, and the names of those.
    pub fn abused_tickets(&self, now_s: u64) -> Vec<(TicketId, Vec<&str>)> {
        let is_recent =
            |it: &&Conviction| now_s.saturating_sub(it.at_s) < limits::WITHDRAWAL_WARNING.s();
        let open = self
            .state
            .issued
            .iter()
            .filter(|(_, it)| it.roles == Roles::VOLUNTEER && it.is_open(now_s));
        let all = open.map(|(ticket, issued)| {
            let liars =
                self.convictions().filter(is_recent).filter_map(|it| issued.redeemed.get(&it.peer));
            (*ticket, Vec::from_iter(liars.map(|it| it.member.grant.name.as_str())))
        });
        all.filter(|(_, names)| !names.is_empty()).collect()
    }

    /// Returns true if a conviction applies to the holder of this certificate.
    pub(super) fn has_conviction(&self, certificate: &Certificate) -> bool {
        certificate.member.grant.roles == Roles::VOLUNTEER && self.is_convicted(certificate.peer())
    }

    /// Applies a verified conviction. Returns true if it is new.
    pub fn learn_conviction(&mut self, conviction: &Conviction) -> bool {
        let Conviction { peer, judge, .. } = conviction;
        // Each judge has its own allowance, so that none can fill the list against the others.
        let of_judge = || self.convictions().filter(|it| it.judge.peer() == judge.peer()).count();
        if self.is_convicted(*peer)
            || self.excludes(judge)
            || self.convictions.len() >= limits::CONVICTIONS_KEPT
            || of_judge() >= limits::CONVICTIONS_PER_JUDGE
        {
            return false;
        }
        self.convictions.insert(*peer, conviction.clone());
        self.remove_excluded();
        (self.changes.state, self.changes.annex) = (true, true);
        true
    }
}

impl<K: SigningKey> Registry<K> {
    /// Signs and applies a conviction of a volunteer.
    pub fn convict(&mut self, peer: PeerId, now_s: u64) -> Result<Conviction, Denied> {
        let judge = self.certificate().ok_or(Denied::UnknownMember)?.clone();
        let mut conviction = Conviction { peer, judge, at_s: now_s, signature: [[0; 32]; 2] };
        conviction.signature = self.node.sign(&conviction.signed_bytes()?);
        match self.learn_conviction(&conviction) || self.is_convicted(peer) {
            true => Ok(conviction),
            false => Err(Denied::Revocations),
        }
    }

    /// Continues with saved convictions.
    pub fn with_convictions(mut self, convictions: Vec<Conviction>) -> Self {
        self.convictions = convictions.into_iter().map(|it| (it.peer, it)).collect();
        self.remove_excluded();
        self
    }
}
