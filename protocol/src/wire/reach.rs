//! Checks of reachability, and introductions of newcomers through relays.
//!
//! Goals: a node learns which members can dial it, and the address at which they see it; the holder
//! of a ticket reaches an inviter that accepts no connections; a stranger reaches no member.
//! Non-goal: carrying traffic of members, which libp2p's circuits do.
//!
//! ```text
//!  asker                        member
//!    | <--  Sighting              |
//!    | Check  -->                 |   optional; the member knocks at the addresses
//!    | <--  Answer                |
//!
//!  holder                       relay                        inviter
//!    | Opening::Introduction -->  |                            |
//!    | Noise, Introduction  -->   | Introduction  -->          |   wrong proof: closed without
//!    | <--  Answer                | <--  Answer                |   a message
//!    | <=============  one admission, forwarded  ============> |
//! ```

use serde::{Deserialize, Serialize};

use super::admission::{
    MeshId, PREAMBLE_BYTES, Secret, TicketId, is_address, is_preamble, preamble,
};
use crate::codec::{self, CodecError, Format, Message};
use crate::limits;
use crate::peer::PeerId;

/// Purpose of a connection that does not become one between members. Each purpose has its own
/// [`preamble`], which only a peer that knows the mesh id can compute.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Opening {
    /// Asks if this member listens at the address.
    Knock(PeerId),
    /// This member answers a knock.
    Echo(PeerId),
    /// The holder of a ticket asks this relay for its inviter.
    Introduction(PeerId),
}

impl Opening {
    /// Returns the first bytes of the connection.
    pub fn preamble(self, mesh: MeshId, nonce: [u8; 8]) -> [u8; PREAMBLE_BYTES] {
        preamble(self.key(mesh), nonce)
    }

    /// Returns true if the bytes are a preamble with this purpose.
    pub fn matches(self, mesh: MeshId, bytes: &[u8; PREAMBLE_BYTES]) -> bool {
        is_preamble(self.key(mesh), bytes)
    }

    fn key(self, mesh: MeshId) -> MeshId {
        let (context, peer) = match self {
            Self::Knock(peer) => ("mesh 1 opening knock", peer),
            Self::Echo(peer) => ("mesh 1 opening echo", peer),
            Self::Introduction(peer) => ("mesh 1 opening introduction", peer),
        };
        MeshId(blake3::derive_key(context, &[mesh.0, peer.0].concat()))
    }
}

/// A member's view of the node that asks it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Sighting {
    /// Address from which the connection of the asker comes.
    pub address: String,
    /// True if the member's owner lets it relay.
    pub relays: bool,
    /// True if the member needs relays itself.
    pub is_hidden: bool,
}

/// Request of a ticket's holder to be connected to its inviter.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Introduction {
    /// Holder of the ticket. The relay compares it with the key that the connection has proved.
    pub holder: PeerId,
    /// Issuer of the ticket.
    pub inviter: PeerId,
    /// Identifies the ticket.
    pub ticket: TicketId,
    /// Proof of the ticket's secret, for this holder at one relay.
    pub proof: [u8; 32],
}

impl Introduction {
    /// Returns the request for one relay.
    pub fn new(mesh: MeshId, secret: Secret, [holder, relay, inviter]: [PeerId; 3]) -> Self {
        let challenge = blake3::derive_key("mesh 1 introduction", &relay.0);
        let proof = secret.prove(mesh, &challenge, holder, inviter);
        Self { holder, inviter, ticket: secret.id(), proof }
    }

    /// Returns true if the holder knows the secret, and made the request for this relay.
    pub fn proves(&self, mesh: MeshId, secret: Secret, relay: PeerId) -> bool {
        let expected = Self::new(mesh, secret, [self.holder, relay, self.inviter]);
        // `blake3::Hash` compares in constant time.
        blake3::Hash::from(expected.proof) == self.proof
    }
}

/// Message of a check or an introduction.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum ReachMessage {
    /// The first message of a check.
    Sighting(Sighting),
    /// Asks the receiver to knock.
    Check {
        /// Member that should answer: the sender, or one that the sender cannot reach.
        peer: PeerId,
        /// Addresses of that member.
        addresses: Vec<String>,
    },
    /// The first message of an introduction.
    Introduction(Introduction),
    /// True if the knock was answered, or if the inviter accepts the introduction.
    Answer(bool),
}

impl Message for ReachMessage {
    const FORMAT: Format = Format { magic: *b"\x89MREACH\x01", bytes_max: limits::ADMISSION_BYTES };

    fn check(&self) -> Result<(), CodecError> {
        let keeps_rules = match self {
            Self::Sighting(sighting) => is_address(&sighting.address),
            Self::Check { addresses, .. } => {
                addresses.len() <= limits::ADDRESSES && addresses.iter().all(|it| is_address(it))
            }
            Self::Introduction(_) | Self::Answer(_) => true,
        };
        codec::require(keeps_rules, "the message has too many addresses, or an invalid one")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MESH: MeshId = MeshId([9; 32]);

    #[test]
    fn an_introduction_is_valid_for_one_secret_holder_relay_and_inviter() {
        let [holder, relay, inviter, other] = [1, 2, 3, 4].map(|byte| PeerId([byte; 32]));
        let secret = Secret([5; 32]);
        let request = Introduction::new(MESH, secret, [holder, relay, inviter]);
        assert!(request.proves(MESH, secret, relay));
        assert!(!request.proves(MESH, secret, other));
        assert!(!request.proves(MESH, Secret([6; 32]), relay));
        assert!(!Introduction { holder: other, ..request }.proves(MESH, secret, relay));
        assert!(!Introduction { inviter: other, ..request }.proves(MESH, secret, relay));
    }

    #[test]
    fn a_preamble_has_one_purpose() {
        let [one, two] = [1, 2].map(|byte| PeerId([byte; 32]));
        let openings =
            [one, two].map(|it| [Opening::Knock(it), Opening::Echo(it), Opening::Introduction(it)]);
        for sent in openings.as_flattened() {
            let bytes = sent.preamble(MESH, [7; 8]);
            assert!(!is_preamble(MESH, &bytes) && !sent.matches(MeshId([8; 32]), &bytes));
            for expected in openings.as_flattened() {
                assert_eq!(expected.matches(MESH, &bytes), expected == sent);
            }
        }
    }
}
