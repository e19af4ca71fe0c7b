//! The exclusion of this node: by its own revocation, or by that of the admin that admitted it.
//!
//! Members refuse an excluded node before any roster is exchanged. A node that was off during the revocation therefore
//! learns only that it is refused as revoked, without proof and without the name in the revocation. Its admin may be the
//! revoked one, so it then avoids that admin and the other machines that the admin has admitted.
//!
//! A false claim costs only these connections, and only until its author accepts this node or is revoked itself.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::{Registry, SigningKey};
use crate::limits;
use crate::peer::PeerId;
use crate::wire::admission::{Certificate, Grant, PeerRegistry as _};

/// Source of the information that this node was revoked.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum RevokedBy {
    /// A signed revocation of this node, or of the admin that admitted it.
    Signed,
    /// An unproven claim of this member.
    Word(PeerId),
}

impl<K: SigningKey> Registry<K> {
    /// Returns the grant of the admin that admitted this node; `None` if the key of the mesh did.
    pub fn admitted_by(&self) -> Option<&Grant> {
        Some(&self.origin()?.admin.as_ref()?.grant)
    }

    /// Returns the source of this node's revocation, if it was revoked.
    pub fn revoked_by(&self) -> Option<RevokedBy> {
        let word = || self.credible_refusers().next().map(RevokedBy::Word);
        self.has_signed_exclusion().then_some(RevokedBy::Signed).or_else(word)
    }

    /// Returns true if this node has a revocation of itself, of its ticket, or of the admin that admitted it.
    pub(super) fn has_signed_exclusion(&self) -> bool {
        let ticket = self.certificate().and_then(|own| own.member.grant.known_ticket());
        self.is_revoked(self.own)
            || ticket.is_some_and(|ticket| self.is_revoked(ticket.as_peer()))
            || self.admitted_by().is_some_and(|admin| self.is_revoked(admin.peer))
    }

    /// Returns the members that have refused this node as revoked.
    pub fn refusers(&self) -> &BTreeSet<PeerId> {
        &self.refusers
    }

    /// Records that a member has refused this node as revoked. Returns true if that is new.
    pub fn record_refusal(&mut self, by: PeerId) -> bool {
        // A stranger must not make this node avoid its admin.
        let is_new = !self.is_volunteer(by)
            && self.refusers.len() < limits::MEMBERS_KEPT
            && self.refusers.insert(by);
        self.book.changes.state |= is_new;
        is_new
    }

    /// Records that a member treats this node as a member. Revocations are permanent, so its refusal was false.
    pub fn record_acceptance(&mut self, by: PeerId) {
        self.book.changes.state |= self.refusers.remove(&by);
    }

    /// Returns true if a member may have been revoked together with this node. A refuser is not avoided on its own
    /// word, so that it can take that back.
    pub fn avoids(&self, peer: PeerId) -> bool {
        // Not every member knows the sponsor of a certificate that another admin has renewed.
        if self.has_foreign_signer() && self.has_signed_exclusion() {
            return true;
        }
        let Some(member) = self.member(peer).filter(|_| !self.refusers.is_empty()) else {
            return false;
        };
        self.doubted().any(|admin| member.certificate.rests_on(admin))
            && self.credible_refusers().any(|by| by != peer)
    }

    /// Returns the admins whose revocation would explain a refusal: the sponsor, and the signer of the last renewal.
    fn doubted(&self) -> impl Iterator<Item = PeerId> {
        [self.origin(), self.certificate()].into_iter().flatten().filter_map(Certificate::signer)
    }

    /// Returns the refusers that are not revoked. The admin in doubt cannot clear itself by revoking them.
    fn credible_refusers(&self) -> impl Iterator<Item = PeerId> {
        self.refusers.iter().copied().filter(move |by| {
            self.book.state.revocations.get(by).is_none_or(|revocation| {
                self.doubted().any(|admin| revocation.signer() == Some(admin))
            })
        })
    }
}
