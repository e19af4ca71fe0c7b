//! The validity of this node's certificate, and signs that another machine has its key.

use super::{Annex, Book, Registry, SigningKey};
use crate::limits;
use crate::wire::admission::PeerRegistry as _;

/// Validity of a node's own certificate. Times are in seconds since 1970.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Validity {
    /// The node has not redeemed its ticket yet.
    Joining,
    /// The certificate is valid, and far from its expiry.
    Valid,
    /// The certificate should have been renewed long ago. It expires at this time.
    Expiring(u64),
    /// The certificate expired at this time, unless the clock is ahead.
    Expired(u64),
    /// The certificate begins at this time: the clock is behind, or that of its signer was ahead.
    NotYetValid(u64),
    /// The admin that last renewed the certificate is revoked. Any other admin replaces it.
    Void,
    /// A copy of this machine has left the mesh.
    Left,
    /// The node is revoked, or the admin that admitted it.
    Revoked,
}

impl Validity {
    /// Returns true if other members accept the certificate.
    pub fn is_good(self) -> bool {
        matches!(self, Self::Valid | Self::Expiring(_))
    }
}

impl Book {
    /// Records a report that another machine uses this node's key.
    pub fn record_clone(&mut self, now_s: u64) {
        self.changes.annex |= !self.annex.is_cloned(now_s);
        self.annex.cloned_s = Some(now_s);
    }

    /// Records the fingerprint of the place where this identity runs, unless it has run before.
    pub fn record_place(&mut self, place: [u8; 32]) {
        self.changes.annex |= self.annex.place.is_none();
        self.annex.place.get_or_insert(place);
    }
}

impl Annex {
    /// Returns true if a member has recently reported that another machine uses this node's key.
    pub fn is_cloned(&self, now_s: u64) -> bool {
        self.cloned_s.is_some_and(|at_s| at_s.abs_diff(now_s) < limits::CLONE_REPORT_LIFE.s())
    }

    /// Returns true if another machine may have this node's key: a member said so, or the identity has moved.
    pub fn may_be_shared(&self, place: [u8; 32]) -> bool {
        self.cloned_s.is_some() || self.place.is_some_and(|first| first != place)
    }
}

impl<K: SigningKey> Registry<K> {
    /// Returns the validity of this node's certificate.
    pub fn validity(&self, now_s: u64) -> Validity {
        let Some(own) = self.certificate() else { return Validity::Joining };
        let (grant, expires_s) = (&own.member.grant, own.expires_s());
        if self.has_signed_exclusion() {
            Validity::Revoked
        } else if self.annex.left_s.is_some_and(|left_s| grant.issued_s <= left_s) {
            Validity::Left
        } else if expires_s <= now_s {
            Validity::Expired(expires_s)
        } else if !own.is_current(now_s) {
            Validity::NotYetValid(grant.issued_s)
        } else if own.signer().is_some_and(|signer| self.is_revoked(signer)) {
            Validity::Void
        } else if own.is_expiring(now_s) {
            Validity::Expiring(expires_s)
        } else {
            Validity::Valid
        }
    }
}
