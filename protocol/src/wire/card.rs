//! Cards: what a member says of itself, and the messages that carry them.
//!
//! Goals: a node can check, admit and dial a member that it has never met, from one message; only
//! the member itself can replace its addresses. Non-goal: showing that it is running.
//!
//! The roster stream has [`RosterMessage`]s, in one of three dialogues:
//!
//! ```text
//!   push      Entries ... [Total]  -->
//!   pull      Pull -->   <-- Buckets   Held -->   <-- Entries ...
//!   release   Release -->   <-- Agreed, or the end of the stream
//! ```

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::admission::{Certificate, Conviction, MeshId, Signature, Verifier};
use super::roster::{Profile, Roster, are_addresses};
use crate::codec::{self, CodecError, Format, Message};
use crate::limits;
use crate::peer::PeerId;

/// Format of the signed part of a card.
const FACE_FORMAT: Format = Format { magic: *b"\x89MCFACE\x01", bytes_max: limits::CARD_BYTES };

/// The part of a card that its member signs.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct CardFace {
    /// Grows with each card of the member.
    pub number: u64,
    /// Multiaddresses, without the peer id.
    pub addresses: Vec<String>,
    /// Description of its node.
    pub profile: Option<Profile>,
    /// Signature of all other fields, of the mesh and of the member's id.
    pub signature: Signature,
}

impl CardFace {
    /// Returns the bytes that the signature covers.
    pub fn signed_bytes(&self, mesh: MeshId, peer: PeerId) -> Result<Vec<u8>, CodecError> {
        codec::encode(FACE_FORMAT, &(mesh, peer, self.number, &self.addresses, &self.profile))
    }

    /// Returns true if this member has signed it.
    pub fn is_signed(&self, mesh: MeshId, peer: PeerId, verifier: &dyn Verifier) -> bool {
        let bytes = self.signed_bytes(mesh, peer);
        bytes.is_ok_and(|bytes| verifier.verify(&peer.0, &bytes, &self.signature))
    }

    pub(crate) fn order(&self) -> (u64, Signature) {
        (self.number, self.signature)
    }
}

/// A member's certificate, with its own word on where it is.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Card {
    /// Certificate of the member.
    pub certificate: Certificate,
    /// Its statement.
    pub face: CardFace,
    /// Last time that a node met the member, as far as the sender knows, in seconds since 1970.
    pub seen_s: u64,
}

impl Card {
    fn check(&self) -> Result<(), CodecError> {
        self.certificate.check()?;
        // Bounds the size, so that every card can be passed on.
        self.face.signed_bytes(self.certificate.member.grant.mesh, self.certificate.peer())?;
        let is_described = self.face.profile.as_ref().is_none_or(Profile::keeps_rules);
        codec::require(is_described && are_addresses(&self.face.addresses), BROKEN)
    }
}

/// Description of a message that breaks a rule.
const BROKEN: &str = "the message breaks the rules of cards and rosters";

/// Gossip of a member about itself.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Announcement {
    /// Card of the author, which proves its membership.
    pub card: Card,
    /// Its encoded [offer](super::offer), if this is one.
    pub offer: Option<Vec<u8>>,
}

impl Message for Announcement {
    const FORMAT: Format =
        Format { magic: *b"\x89MANNOU\x01", bytes_max: limits::ANNOUNCEMENT_BYTES };

    fn check(&self) -> Result<(), CodecError> {
        self.card.check()
    }
}

/// Message on a roster stream of version 2.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum RosterMessage {
    /// Revocations, farewells, members without a card, and a note.
    Entries(Roster),
    /// Cards of members.
    Cards(Vec<Card>),
    /// Sum of the fingerprints of the sender's roster. A receiver with another sum pulls.
    Total(u64),
    /// Request for the entries that the sender lacks.
    Pull,
    /// Sums of the buckets of the sender's roster.
    Buckets(Vec<u64>),
    /// The sender's entries in the buckets that differ.
    Held(Held),
    /// Request to close the connection, which the sender does not need.
    Release,
    /// The sender opens no more streams on the connection.
    Agreed,
    /// Convictions of volunteers.
    Convictions(Vec<Conviction>),
}

impl Message for RosterMessage {
    const FORMAT: Format =
        Format { magic: *b"\x89MROSTD\x01", bytes_max: limits::ROSTER_MESSAGE_BYTES };

    fn check(&self) -> Result<(), CodecError> {
        let are_buckets = |count| (1..=limits::ROSTER_BUCKETS).contains(&count);
        match self {
            Self::Entries(roster) => roster.check(),
            Self::Cards(cards) => {
                codec::require(cards.len() <= limits::ROSTER_ENTRIES, BROKEN)?;
                cards.iter().try_for_each(Card::check)
            }
            Self::Convictions(convictions) => {
                codec::require(convictions.len() <= limits::ROSTER_ENTRIES, BROKEN)?;
                convictions.iter().try_for_each(|it| it.judge.check())
            }
            Self::Buckets(sums) => codec::require(are_buckets(sums.len()), BROKEN),
            Self::Held(held) => codec::require(are_buckets(held.differs.len()), BROKEN),
            Self::Total(_) | Self::Pull | Self::Release | Self::Agreed => Ok(()),
        }
    }
}

/// Short name of one state of an entry. It is cut from keys and signatures, which cost a member
/// 2⁶⁴ attempts to choose, so that nobody can hide the entry of another behind its own.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct Fingerprint(pub u64);

/// The entries that a node has, in the buckets that differ from those of another node.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Held {
    /// True for each bucket that differs.
    pub differs: Vec<bool>,
    /// Fingerprints in those buckets.
    pub prints: BTreeSet<Fingerprint>,
}
