//! Revocations of members. A node never drops one.

use super::{Book, Denied, Registry, SigningKey};
use crate::limits;
use crate::peer::PeerId;
use crate::wire::admission::{Cohort, PeerRegistry as _, Revocation, Roles};

impl Book {
    /// Returns all known revocations.
    pub fn revocations(&self) -> impl Iterator<Item = &Revocation> {
        self.state.revocations.values()
    }

    /// Returns true if this node has a revocation of the peer that would convince a newcomer.
    pub fn has_revocation(&self, peer: PeerId) -> bool {
        self.state.revocations.get(&peer).is_some_and(|known| !self.is_void(known))
    }

    fn is_void(&self, revocation: &Revocation) -> bool {
        revocation.signer().is_some_and(|signer| self.is_revoked(signer))
    }

    /// Applies a verified revocation. Returns true if it is new, or replaces one whose signer is revoked.
    pub fn learn_revocation(&mut self, revocation: &Revocation) -> bool {
        let peer = revocation.peer;
        if self.is_void(revocation) || self.has_revocation(peer) {
            return false;
        }
        // Each admin has its own allowance, so that none can fill the list against the others.
        if let Some(signer) = revocation.signer() {
            let count = self.revocation_counts.entry(signer).or_default();
            if *count >= limits::REVOCATIONS_KEPT {
                return false;
            }
            *count += 1;
        }
        let replaced = self.state.revocations.insert(peer, revocation.clone());
        if let Some(signer) = replaced.and_then(|replaced| replaced.signer()) {
            self.revocation_counts.entry(signer).and_modify(|count| *count -= 1);
        }
        self.remove_excluded();
        // Otherwise its owner could return by the same ticket with another key. Anybody may have that of a volunteer.
        for (ticket, issued) in &mut self.state.issued {
            if issued.roles != Roles::VOLUNTEER && issued.redeemed.contains_key(&peer)
                || [Cohort::of_ticket(*ticket).as_peer(), ticket.as_closing()].contains(&peer)
            {
                issued.uses_left = 0;
            }
        }
        (self.changes.state, self.has_consequences) = (true, true);
        true
    }

    /// Removes the listed and absent members that are excluded or have left.
    pub(super) fn remove_excluded(&mut self) {
        let all = self.members().chain(self.absent());
        let out = all.filter(|(_, it)| {
            self.excludes(&it.certificate) || self.state.has_left(&it.certificate)
        });
        let out: Vec<PeerId> = out.map(|(peer, _)| peer).collect();
        for peer in out {
            self.remove(peer).into_iter().for_each(|member| self.strand(member));
        }
    }
}

impl<K: SigningKey> Registry<K> {
    /// Revokes a member.
    pub fn revoke(&mut self, peer: PeerId, now_s: u64) -> Result<Revocation, Denied> {
        if !self.is_admin(now_s) {
            return Err(Denied::NotAdmin);
        }
        let (key, admin) = self.authority();
        let (mesh, signature) = (self.state.mesh, [[0; 32]; 2]);
        let mut revocation = Revocation { mesh, peer, at_s: now_s, admin, signature };
        revocation.signature = key.sign(&revocation.signed_bytes()?);
        match self.learn_revocation(&revocation) || self.is_revoked(peer) {
            true => Ok(revocation),
            false => Err(Denied::Revocations),
        }
    }

    /// Signs the revocations that follow from that of an admin, if this node is one, and returns them.
    ///
    /// A newcomer would reject what the revoked admin had signed, and would not know the sponsor of a machine whose
    /// certificate another admin has renewed. Both kinds of machines would return through it.
    pub fn follow_revocations(&mut self, now_s: u64) -> Vec<Revocation> {
        if !self.is_admin(now_s) || !std::mem::take(&mut self.has_consequences) {
            return Vec::new();
        }
        let void = self.state.revocations.values().filter(|known| self.is_void(known));
        let hidden = self.annex.sponsors.iter().filter(|((peer, issued_s), sponsor)| {
            let known = self.contact(*peer).map(|it| &it.certificate.member.grant);
            let is_readmitted = known.is_some_and(|grant| grant.issued_s > *issued_s);
            sponsor.is_hidden && self.is_revoked(sponsor.admin) && !is_readmitted
        });
        let peers = void.map(|known| known.peer).chain(hidden.map(|((peer, _), _)| *peer));
        let peers: Vec<PeerId> = peers.filter(|peer| *peer != self.own).collect();
        let mut signed = Vec::new();
        for peer in peers {
            if !self.has_revocation(peer) {
                signed.extend(self.revoke(peer, now_s).ok().filter(|_| self.has_revocation(peer)));
            }
        }
        signed
    }
}
