//! Admission: proves membership on each connection, before any other protocol runs on it.
//!
//! Goals: on an encrypted connection whose ends have proved their keys (Noise), each end learns
//! that the other one is a member of the same mesh, by a [`Certificate`], or a newcomer becomes a
//! member by a [`Ticket`]. A stranger costs a few hashes, and learns only that something listens.
//! Nothing sent on one connection is valid on another one: a certificate names the key of its
//! holder, which the connection has proved, and a proof covers the listener's challenge and both
//! ends. Non-goals: hiding members from each other, and hiding from a former ticket holder that a
//! machine is a node of the mesh, because ticket holders know the mesh id.
//!
//! ```text
//!  dialer                                     listener
//!    | preamble (24 bytes), then Noise  -->  |   not of this mesh: closed without a message
//!    | <--  Challenge: nonce, proof          |   no valid proof: the dialer sends nothing
//!    | Certificate, or Ticket proof     -->  |   not a member: closed without a message
//!    | <--  Welcome: certificate [, granted] |   former member, or ticket expired: Refused
//! ```
//!
//! The listener may run other protocols after it has sent its Welcome, and the dialer after it has
//! checked that Welcome.

mod certificate;
mod conviction;
mod deputies;
mod grant_encoding;
mod handshake;
#[cfg(test)]
mod tests;
mod ticket;

use serde::{Deserialize, Serialize};
use thiserror::Error;

pub use certificate::{
    Certificate, Cohort, Farewell, Grant, MeshId, RenewalRequest, Revocation, Roles, Signature,
    SignedGrant, TicketId, UnknownRole, Verifier, clean_name,
};
pub use conviction::Conviction;
pub(crate) use deputies::SharedTicket;
pub use deputies::{SharedTickets, UsesLeft};
pub use handshake::{Admission, AdmissionContext, Credentials, Input, Output, PeerRegistry};
pub(crate) use ticket::is_address;
pub use ticket::{Secret, Ticket, TicketError};

use crate::codec::{self, CodecError, Format, Message};
use crate::limits;
use crate::peer::PeerId;
use crate::time::Span;

/// Format of the messages of both ends. Nodes with different versions of it refuse each other, and say which one to
/// upgrade.
const ADMISSION_FORMAT: Format =
    Format { magic: *b"\x89MADMIT\x04", bytes_max: limits::ADMISSION_BYTES };

/// Description of a message that breaks a rule.
const BROKEN: &str = "the message breaks the rules of the admission protocol";

/// Size of a [`preamble`], in bytes.
pub const PREAMBLE_BYTES: usize = 24;

/// Returns the first bytes on a connection, which are sent in clear: a nonce of the dialer, and a
/// hash of it that only a peer that knows the mesh id can compute. The preamble keeps out scanners
/// of the internet at the cost of one hash. It proves nothing, because it can be replayed.
pub fn preamble(mesh: MeshId, nonce: [u8; 8]) -> [u8; PREAMBLE_BYTES] {
    let hash = blake3::keyed_hash(&blake3::derive_key("mesh 1 knock", &mesh.0), &nonce);
    let mut bytes = [0; PREAMBLE_BYTES];
    bytes[..8].copy_from_slice(&nonce);
    bytes[8..].copy_from_slice(&hash.as_bytes()[..16]);
    bytes
}

/// Returns true if the bytes are a preamble for this mesh.
pub fn is_preamble(mesh: MeshId, bytes: &[u8; PREAMBLE_BYTES]) -> bool {
    let nonce = std::array::from_fn(|at| bytes[at]);
    preamble(mesh, nonce) == *bytes
}

/// Returns the listener's proof that it knows the mesh id.
pub(super) fn listener_proof(
    mesh: MeshId,
    nonce: &[u8; 32],
    dialer: PeerId,
    listener: PeerId,
) -> blake3::Hash {
    let key = blake3::derive_key("mesh 1 listener", &mesh.0);
    blake3::keyed_hash(&key, &[*nonce, dialer.0, listener.0].concat())
}

/// Reason to refuse a peer. The peer receives it only if [`Refusal::is_told`] returns true.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Error, Serialize, Deserialize,
)]
pub enum Refusal {
    /// The peer is a member of another mesh, or of none.
    #[error("it is not a member of this mesh")]
    WrongMesh,
    /// A signature is wrong, or the signer may not sign.
    #[error("its certificate was not signed by this mesh")]
    Forged,
    /// The certificate names another peer.
    #[error("it showed the certificate of another peer")]
    OfAnother,
    /// The certificate is from the future.
    #[error("its certificate is not valid yet; check the clocks of both machines")]
    NotYet,
    /// The certificate has expired.
    #[error("its certificate has expired")]
    Expired,
    /// The peer was a member.
    #[error("it was revoked")]
    Revoked,
    /// This node did not issue the ticket, or its proof does not match the connection.
    #[error("its ticket was not issued here")]
    UnknownTicket,
    /// The ticket has admitted its maximum number of machines, or was withdrawn.
    #[error("the ticket was withdrawn, or has been used as often as it may be")]
    TicketUsedUp,
    /// The ticket has expired.
    #[error("the ticket has expired")]
    TicketExpired,
    /// The issuer could not sign a certificate.
    #[error("the ticket could not be redeemed now")]
    NotGranted,
    /// The peer sent bytes that are not a message, or a message that breaks its rules.
    #[error("it sent an invalid message")]
    Malformed,
    /// The peer announced a message longer than allowed.
    #[error("it announced a longer message than is allowed")]
    Oversized,
    /// The peer sent a message that does not fit the state of the protocol.
    #[error("it sent a message out of turn")]
    OutOfTurn,
    /// The peer did not answer in time.
    #[error("it did not answer in time")]
    TimedOut,
    /// The peer closed the connection without a message, as nodes do with strangers.
    #[error(
        "it closed the connection without a reason: it does not know this node, is in another mesh, or is overloaded"
    )]
    Closed,
    /// The peer has an earlier version of the protocols.
    #[error("it runs an older version of mesh with another protocol; upgrade mesh there")]
    Older,
    /// The peer has a later version of the protocols.
    #[error("it runs a newer version of mesh with another protocol; upgrade mesh on this machine")]
    Newer,
    /// The listener's certificate depends on a revoked admin. Unlike [`Refusal::Revoked`], it says nothing about the
    /// dialer.
    #[error("the admin that signed its certificate, or admitted it, was revoked")]
    RevokedAdmin,
}

impl Refusal {
    /// Returns true if one of the two nodes has to be upgraded.
    pub fn is_about_version(self) -> bool {
        matches!(self, Self::Older | Self::Newer)
    }

    /// Returns true if the refused peer may receive the reason: only peers that were members, or
    /// could become members.
    pub fn is_told(self) -> bool {
        let told = [Self::Expired, Self::NotYet, Self::Revoked, Self::NotGranted];
        told.contains(&self) || matches!(self, Self::TicketUsedUp | Self::TicketExpired)
    }
}

/// Message from a listener.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum FromListener {
    /// The first message.
    Challenge {
        /// Random number that is used once.
        nonce: [u8; 32],
        /// Proof that the listener knows the mesh id: a keyed BLAKE3 hash of the nonce and both
        /// ends.
        proof: [u8; 32],
    },
    /// The dialer is admitted.
    Welcome {
        /// Certificate of the listener.
        certificate: Box<Certificate>,
        /// New certificate of the dialer, if it had a ticket.
        granted: Option<Box<Certificate>>,
    },
    /// The dialer is refused.
    Refused(Refusal),
}

/// Message from a dialer.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum FromDialer {
    /// Certificate of a member.
    Certificate(Box<Certificate>),
    /// Proof of a newcomer that it has a ticket.
    Ticket {
        /// Identifies the ticket.
        id: TicketId,
        /// Proof that the dialer knows the secret of the ticket: see [`Secret::prove`].
        proof: [u8; 32],
        /// Requested name of the new member.
        name: String,
        /// Time after which an ephemeral member will have left for good; `None` for others.
        lifetime: Option<Span>,
    },
    /// Request of a member whose certificate was last renewed by a revoked admin.
    Renewal(Box<RenewalRequest>),
}

impl Message for FromListener {
    const FORMAT: Format = ADMISSION_FORMAT;

    fn check(&self) -> Result<(), CodecError> {
        match self {
            Self::Challenge { .. } => Ok(()),
            Self::Welcome { certificate, granted } => {
                certificate.check()?;
                granted.as_ref().map_or(Ok(()), |granted| granted.check())
            }
            Self::Refused(refusal) => codec::require(refusal.is_told(), BROKEN),
        }
    }
}

impl Message for FromDialer {
    const FORMAT: Format = ADMISSION_FORMAT;

    fn check(&self) -> Result<(), CodecError> {
        match self {
            Self::Certificate(certificate) => certificate.check(),
            Self::Renewal(request) => request.check(),
            Self::Ticket { name, .. } => codec::require(clean_name(name) == *name, BROKEN),
        }
    }
}
