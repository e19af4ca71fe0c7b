//! Stranded members: those whose certificate a revoked admin had only renewed.
//!
//! They need another admin's signature, and no member accepts them until they have it. An admin
//! behind NAT cannot be dialled without a relay, which may be such a member. It therefore dials them
//! itself, tells them of the revocation, and waits for their request.

use super::sponsors::is_origin;
use super::{Book, Member};
use crate::limits;
use crate::peer::PeerId;
use crate::wire::admission::{Certificate, Revocation, Roles};

impl Book {
    /// Returns the members that this admin should dial to renew their certificates.
    pub fn stranded(&self) -> impl ExactSizeIterator<Item = PeerId> + Clone {
        self.annex.stranded.keys().copied()
    }

    /// Returns a stranded member, with the revocation of the admin that had renewed it.
    pub fn stranded_member(&self, peer: PeerId) -> Option<(&Member, &Revocation)> {
        let member = self.annex.stranded.get(&peer)?;
        Some((member, self.state.revocations.get(&member.certificate.signer()?)?))
    }

    /// Remembers a member that has been removed, if this node can renew its certificate.
    pub(super) fn strand(&mut self, member: Member) {
        if self.can_rescue(&member.certificate) && self.annex.stranded.len() < limits::ABSENT_KEPT {
            self.annex.stranded.insert(member.certificate.peer(), member);
            self.changes.annex = true;
        }
    }

    /// Forgets those that are members again, and those that no renewal can help.
    pub(super) fn drop_unstranded(&mut self, now_s: u64) {
        let mut stranded = std::mem::take(&mut self.annex.stranded);
        let before = stranded.len();
        stranded.retain(|peer, Member { certificate, .. }| {
            self.contact(*peer).is_none()
                && self.can_rescue(certificate)
                && now_s < certificate.expires_s()
        });
        self.changes.annex |= stranded.len() != before;
        self.annex.stranded = stranded;
    }

    /// Returns true if this node is an admin, and only its signer speaks against a renewed certificate.
    pub(super) fn can_rescue(&self, certificate: &Certificate) -> bool {
        let is_admin = |own: &Certificate| own.member.grant.roles.include(Roles::ADMIN);
        let others = [Some(certificate.peer()), self.sponsor(certificate)];
        self.certificate().is_some_and(is_admin)
            && certificate.signer().is_some_and(|signer| self.is_revoked(signer))
            && !is_origin(certificate)
            && !others.into_iter().flatten().any(|peer| self.is_revoked(peer))
            && !self.state.has_left(certificate)
            && !self.has_conviction(certificate)
    }
}
