//! Keys and memberships for nodes in one process.

use std::collections::BTreeSet;
use std::sync::Arc;

use libp2p::futures::future::BoxFuture;
use mesh_node::cache::{Members, TeamCache};
use mesh_node::net::NetworkEvent;
use mesh_node::net::membership::now_s;
use mesh_node::net::swarm::MemberInfo;
use mesh_protocol::membership::{Registry, SigningKey};
use mesh_protocol::name::Digest;
use mesh_protocol::peer::PeerId;
use mesh_protocol::records::{Closest, Target};
use mesh_protocol::wire::admission::{Certificate, Grant, Roles, Signature, Verifier};
use parking_lot::Mutex;

/// Signs with a hash of the peer's id and the message. Every peer could forge this, but only some tests do.
#[derive(Clone)]
pub(crate) struct Hashing(pub(crate) PeerId);

impl SigningKey for Hashing {
    fn public(&self) -> [u8; 32] {
        self.0.0
    }

    fn sign(&self, message: &[u8]) -> Signature {
        [Digest::of(&[&self.0.0, message].concat()).sha256; 2]
    }
}

impl Verifier for Hashing {
    fn verify(&self, key: &[u8; 32], message: &[u8], signature: &Signature) -> bool {
        *signature == Self(PeerId(*key)).sign(message)
    }
}

/// Returns the certificate of the member `mNUMBER`. Those from 200 on belong to another mesh.
pub(crate) fn certificate(peer: PeerId) -> Certificate {
    let (mesh, name) = (PeerId([254 + u8::from(peer.0[0] < 200); 32]), format!("m{}", peer.0[0]));
    let founder = Registry::found(Hashing(peer), Hashing(mesh), &name, now_s() - 60).unwrap();
    founder.certificate().unwrap().clone()
}

/// Treats all connected peers as members, and as close to every key.
#[derive(Clone)]
pub(crate) struct Connected(PeerId, pub(crate) Arc<Mutex<BTreeSet<PeerId>>>);

impl Connected {
    pub(crate) fn of(own: PeerId) -> Self {
        Self(own, Arc::default())
    }

    pub(crate) fn update(&self, event: &NetworkEvent, cache: Option<&TeamCache>) {
        let mut all = self.1.lock();
        match *event {
            NetworkEvent::Connected(peer) => {
                all.insert(peer);
                cache.inspect(|it| it.connected(peer, all.len()));
            }
            NetworkEvent::Disconnected(peer) => {
                all.remove(&peer);
                cache.inspect(|it| it.disconnected(peer));
            }
            _ => {}
        }
    }
}

impl Members for Connected {
    fn certificate(&self) -> Option<Certificate> {
        Some(certificate(self.0))
    }

    fn grant_of(&self, peer: PeerId) -> Option<Grant> {
        Some(certificate(peer).member.grant)
    }

    fn is_ephemeral(&self) -> bool {
        false
    }

    fn is_excluded(&self, _: PeerId) -> bool {
        false
    }

    fn excludes(&self, _: &Certificate) -> bool {
        false
    }

    fn peers(&self) -> BoxFuture<'_, Vec<MemberInfo>> {
        let info = |peer: &PeerId| MemberInfo {
            peer: *peer,
            name: certificate(*peer).member.grant.name,
            roles: Roles::MEMBER,
            addresses: Vec::new(),
            is_connected: true,
            round_trip: None,
            met_s: 0,
            seen_s: 0,
            is_ephemeral: false,
            profile: None,
            incompatibility: None,
        };
        Box::pin(std::future::ready(self.1.lock().iter().map(info).collect()))
    }

    fn closest(&self, target: Target, _: bool) -> BoxFuture<'_, Closest> {
        let peers = self.1.lock().iter().copied().collect();
        Box::pin(std::future::ready(Closest { target, peers, are_all: true }))
    }
}
