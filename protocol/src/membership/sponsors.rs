//! Sponsors: the admins that admitted the members.
//!
//! Revoking an admin excludes the machines that it admitted. A certificate names only its signer, which after a renewal
//! may be another admin. A renewal therefore keeps the `issued_s` of the admission, and nodes remember the sponsor of
//! each admission whose first certificate they have seen. An admin always sees it before it renews.

use serde::{Deserialize, Serialize};

use super::Book;
use crate::limits;
use crate::peer::PeerId;
use crate::wire::admission::Certificate;

/// The admin that admitted a member. The key of the mesh is no sponsor, because it cannot be revoked.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Sponsor {
    pub(super) admin: PeerId,
    /// True if the member has a certificate that does not name the sponsor.
    pub(super) is_hidden: bool,
    /// Latest known expiry of the member's certificates.
    pub(super) expires_s: u64,
}

/// Returns true for a certificate that a ticket gave to a member other than an admin. A renewed one is longer.
pub(super) fn is_origin(certificate: &Certificate) -> bool {
    let grant = &certificate.member.grant;
    grant.expires_s.saturating_sub(grant.issued_s) <= limits::CERTIFICATE_LIFE.s()
}

/// Returns the member and the time of its admission.
pub(super) fn admission(certificate: &Certificate) -> (PeerId, u64) {
    (certificate.peer(), certificate.member.grant.issued_s)
}

impl Book {
    /// Returns the admin that admitted the holder of a certificate, if this node knows it.
    pub(super) fn sponsor(&self, certificate: &Certificate) -> Option<PeerId> {
        if is_origin(certificate) {
            return certificate.signer();
        }
        self.annex.sponsors.get(&admission(certificate)).map(|sponsor| sponsor.admin)
    }

    /// Records what a verified certificate shows about its sponsor. Returns false if there is no space.
    pub(super) fn trace(&mut self, certificate: &Certificate) -> bool {
        let (grant, sponsors) = (&certificate.member.grant, &mut self.annex.sponsors);
        let has_room = sponsors.len() < limits::SPONSORS_KEPT;
        match (sponsors.get_mut(&admission(certificate)), certificate.signer()) {
            (Some(known), signer) if !is_origin(certificate) => {
                let hides = !known.is_hidden && signer != Some(known.admin);
                self.has_consequences |= hides;
                self.changes.annex |= hides || known.expires_s < grant.expires_s;
                known.is_hidden |= hides;
                known.expires_s = known.expires_s.max(grant.expires_s);
            }
            (None, Some(admin)) if is_origin(certificate) && !grant.is_ephemeral() => {
                if !has_room {
                    return false;
                }
                let sponsor = Sponsor { admin, is_hidden: false, expires_s: grant.expires_s };
                sponsors.insert(admission(certificate), sponsor);
                self.changes.annex = true;
                // The renewed certificate may have arrived first.
                let known = self.contact(certificate.peer()).map(|it| it.certificate.clone());
                if let Some(known) = known.filter(|known| !is_origin(known)) {
                    self.trace(&known);
                }
            }
            _ => (),
        }
        true
    }
}
