//! Errors of a membership.

use std::path::{Path, PathBuf};

use mesh_protocol::codec::CodecError;
use mesh_protocol::limits;
use mesh_protocol::membership::Denied;
use mesh_protocol::wire::admission::{MeshId, Refusal};
use thiserror::Error;

use super::super::identity::IdentityError;

/// Error of an operation on a membership.
#[derive(Debug, Error)]
pub enum MembershipError {
    /// A key, or the file of the membership, cannot be read or written.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The file is damaged or of another version.
    #[error("the membership in {} is invalid: {source}", path.display())]
    Damaged {
        /// The file.
        path: PathBuf,
        /// Error of decoding it.
        source: CodecError,
    },
    /// The key of this node is not the one of its certificate.
    #[error("{} is damaged or replaced: this node joined with another key", .0.display())]
    WrongKey(PathBuf),
    /// This node is already a member of a mesh.
    #[error("this node is already a member of mesh {0:?}")]
    Already(MeshId),
    /// Only admins may admit and revoke members.
    #[error("only admins can do that, and this node is not an admin")]
    NotAdmin,
    /// The number of machines for a ticket is out of range.
    #[error("a ticket admits 1 to {max} machines", max = limits::TICKET_USES)]
    Uses,
    /// The node keeps its maximum number of tickets.
    #[error("this node has issued its maximum number of tickets; wait until one expires")]
    Tickets,
    /// This node did not issue the ticket.
    #[error("this node did not issue that ticket; `mesh tickets` lists the valid ones")]
    UnknownTicket,
    /// This node does not know the member.
    #[error("this node does not know that member; `mesh peers` lists the members")]
    UnknownMember,
    /// This admin has signed its maximum number of revocations.
    #[error(
        "this admin has revoked its maximum number of members; run the command on another admin"
    )]
    Revocations,
    /// The ticket is for this other mesh.
    #[error(
        "the ticket is for mesh {0:?}, but this node is already a member of another mesh; run `mesh leave` first"
    )]
    OtherMesh(MeshId),
    /// The certificate of this node has expired, as the text describes.
    #[error("{0}")]
    Expired(String),
    /// The node stopped meanwhile.
    #[error("the node stopped before the change was complete")]
    Interrupted,
}

impl MembershipError {
    /// Returns true if the disk is full.
    pub fn is_full(&self) -> bool {
        let Self::Identity(IdentityError::Io { source, .. }) = self else { return false };
        mesh_store::is_disk_full(source)
    }

    /// Returns the error for a decision about the membership in this file.
    pub(super) fn denied(path: &Path) -> impl Fn(Denied) -> Self {
        move |denied| match denied {
            Denied::NotAdmin => Self::NotAdmin,
            Denied::Uses => Self::Uses,
            Denied::Tickets => Self::Tickets,
            Denied::UnknownTicket => Self::UnknownTicket,
            Denied::UnknownMember => Self::UnknownMember,
            Denied::Revocations => Self::Revocations,
            Denied::OtherMesh(mesh) => Self::OtherMesh(mesh),
            Denied::Codec(source) => Self::damaged(path)(source),
        }
    }

    /// Returns the error for a file that cannot be encoded or decoded.
    pub(super) fn damaged(path: &Path) -> impl Fn(CodecError) -> Self {
        move |source| Self::Damaged { path: path.to_owned(), source }
    }
}

/// Error of a node that was admitted, but could not save its certificate.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
#[error("this node was admitted, but could not save its certificate: {reason}")]
pub struct Unsaved {
    reason: String,
    /// True if the disk is full.
    pub is_full: bool,
}

impl Unsaved {
    pub(crate) fn new(error: &MembershipError) -> Self {
        Self { reason: error.to_string(), is_full: error.is_full() }
    }
}

impl From<MembershipError> for Refusal {
    fn from(error: MembershipError) -> Self {
        tracing::error!("cannot redeem a ticket: {error}");
        Self::NotGranted
    }
}
