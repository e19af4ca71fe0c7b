//! The exclusion of this node: by its own revocation, or by that of the admin that admitted it.
//!
//! Members refuse an excluded node before any roster is exchanged. A node that was off during the revocation therefore
//! learns only that it is refused as revoked, without proof and without the name in the revocation. Its admin may be the
//! revoked one, so it then avoids that admin and the other machines that the admin has admitted.
//!
//! A false claim costs only these connections, and only until its author accepts this node or is revoked itself.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

use mesh_protocol::codec::{self, Format};
use mesh_protocol::limits;
use mesh_protocol::peer::PeerId;
use mesh_protocol::wire::admission::{Grant, PeerRegistry as _};
use mesh_store::files;
use serde::{Deserialize, Serialize};

use super::super::identity::{IdentityError, Replace, write_private};
use super::{Membership, MembershipError};

/// Format of the file with the members that refuse this node.
const REFUSERS_FORMAT: Format =
    Format { magic: *b"\x89MREFUS\x01", bytes_max: 64 * (limits::MEMBERS_KEPT as u64 + 1) };

/// Source of the information that this node was revoked.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum RevokedBy {
    /// A signed revocation of this node, or of the admin that admitted it.
    Signed,
    /// An unproven claim of this member.
    Word(PeerId),
}

/// Returns the path of the file with the members that refuse this node, beside that of the membership.
fn refusers_path(membership: &Path) -> PathBuf {
    membership.with_file_name("refusers")
}

/// Reads the members that refuse this node.
pub(super) fn read_refusers(membership: &Path) -> Result<BTreeSet<PeerId>, MembershipError> {
    let path = refusers_path(membership);
    match files::read(&path, REFUSERS_FORMAT.bytes_max) {
        Ok(bytes) => {
            codec::decode(REFUSERS_FORMAT, &bytes).map_err(MembershipError::damaged(&path))
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(BTreeSet::new()),
        Err(error) => Err(IdentityError::io("read", &path)(error).into()),
    }
}

impl Membership {
    /// Returns the grant of the admin that admitted this node; `None` if the key of the mesh did.
    pub fn admitted_by(&self) -> Option<&Grant> {
        Some(&self.file.own.as_ref()?.admin.as_ref()?.grant)
    }

    /// Returns the source of this node's revocation, if it was revoked.
    pub fn revoked_by(&self) -> Option<RevokedBy> {
        let is_signed = self.is_revoked(self.own())
            || self.admitted_by().is_some_and(|admin| self.is_revoked(admin.peer));
        let word = || self.credible_refusers().next().map(RevokedBy::Word);
        is_signed.then_some(RevokedBy::Signed).or_else(word)
    }

    /// Records that a member has refused this node as revoked. Returns true if that is new.
    pub(in crate::net) fn record_refusal(&mut self, by: PeerId) -> bool {
        let is_new = self.refusers.len() < limits::MEMBERS_KEPT && self.refusers.insert(by);
        self.is_dirty |= is_new;
        is_new
    }

    /// Records that a member treats this node as a member. Revocations are permanent, so its refusal was false.
    pub(in crate::net) fn record_acceptance(&mut self, by: PeerId) {
        self.is_dirty |= self.refusers.remove(&by);
    }

    /// Returns true if a member may have been revoked together with this node. A refuser is not avoided on its own
    /// word, so that it can take that back.
    pub(in crate::net) fn avoids(&self, peer: PeerId) -> bool {
        let Some((admin, member)) = self.admitted_by().zip(self.member(peer)) else { return false };
        member.certificate.rests_on(admin.peer) && self.credible_refusers().any(|by| by != peer)
    }

    /// Returns the refusers that are not revoked. The admin in doubt cannot clear itself by revoking them.
    fn credible_refusers(&self) -> impl Iterator<Item = PeerId> {
        let doubted = self.admitted_by().map(|admin| admin.peer);
        self.refusers.iter().copied().filter(move |by| {
            self.file.revocations.get(by).is_none_or(|revocation| {
                revocation.admin.as_ref().is_some_and(|signer| Some(signer.grant.peer) == doubted)
            })
        })
    }

    /// Writes the members that refuse this node. Without any, there is no file.
    pub(super) fn write_refusers(&self) -> Result<(), MembershipError> {
        let path = refusers_path(&self.path);
        let written = if self.refusers.is_empty() {
            match std::fs::remove_file(&path) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
                removed => removed,
            }
        } else {
            let bytes = codec::encode(REFUSERS_FORMAT, &self.refusers)
                .map_err(MembershipError::damaged(&path))?;
            write_private(&path, &bytes, Replace::Always)
        };
        Ok(written.map_err(IdentityError::io("write", &path))?)
    }
}
