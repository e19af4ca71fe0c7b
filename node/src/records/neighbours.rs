//! Closest members and membership, from the state of the network.

use mesh_protocol::peer::PeerId;
use mesh_protocol::records::Target;
use mesh_protocol::wire::admission::{Roles, Signature, Verifier};
use mesh_protocol::wire::records::MemberRegistry;

use super::{ClosestFuture, Neighbours};
use crate::net::identity::Ed25519;
use crate::net::swarm::SwarmHandle;

/// Returns the connected members if those are all, and otherwise queries Kademlia.
pub struct MembersAndKademlia(pub SwarmHandle);

impl Neighbours for MembersAndKademlia {
    fn closest(&self, target: Target) -> ClosestFuture<'_> {
        Box::pin(self.0.closest(target))
    }

    fn closest_known(&self, target: Target) -> ClosestFuture<'_> {
        Box::pin(self.0.closest_known(target))
    }
}

/// Verifies members by their certificates, and signatures by their keys.
pub struct SwarmRegistry(pub SwarmHandle);

impl Verifier for SwarmRegistry {
    fn verify(&self, key: &[u8; 32], message: &[u8], signature: &Signature) -> bool {
        Ed25519.verify(key, message, signature)
    }
}

impl MemberRegistry for SwarmRegistry {
    fn roles(&self, peer: PeerId) -> Option<Roles> {
        self.0.roles(peer)
    }
}
