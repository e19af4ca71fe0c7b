//! The cache's information about the members and about the work of its node.

use libp2p::futures::future::BoxFuture;
use mesh_node_net::swarm::{MemberInfo, SwarmHandle};
use mesh_protocol::peer::PeerId;
use mesh_protocol::records::{Closest, Target};
use mesh_protocol::wire::admission::{Certificate, Grant, Roles};

/// The members of a mesh, as one of them knows them.
pub trait Members: Send + Sync {
    /// Returns the certificate of this node; `None` until it has joined.
    fn certificate(&self) -> Option<Certificate>;

    /// Returns the name and the roles of a member, or of this node; `None` if the peer is not a member.
    fn grant_of(&self, peer: PeerId) -> Option<Grant>;

    /// Returns true if this node will soon leave for good.
    fn is_ephemeral(&self) -> bool;

    /// Returns true if a conviction or a revocation excludes a peer.
    fn is_excluded(&self, peer: PeerId) -> bool;

    /// Returns true if a revocation ends a certificate, or that of its admin.
    fn excludes(&self, certificate: &Certificate) -> bool;

    /// Returns all other known members.
    fn peers(&self) -> BoxFuture<'_, Vec<MemberInfo>>;

    /// Returns the other members that are closest to a target. Without `walks`, it asks nobody, and some may be absent.
    fn closest(&self, target: Target, walks: bool) -> BoxFuture<'_, Closest>;

    /// Returns true if a member may run thunks for others, and so may add and withdraw results.
    fn is_worker(&self, peer: PeerId) -> bool {
        self.grant_of(peer).is_some_and(|it| it.roles.include(Roles::WORKER))
    }

    /// Returns true if a peer is a member, and no volunteer.
    fn is_trusted(&self, peer: PeerId) -> bool {
        self.grant_of(peer).is_some_and(|it| it.roles != Roles::VOLUNTEER)
    }
}

impl Members for SwarmHandle {
    fn certificate(&self) -> Option<Certificate> {
        self.certificate()
    }

    fn grant_of(&self, peer: PeerId) -> Option<Grant> {
        match peer == self.own() {
            true => self.roles(peer).and(self.certificate()).map(|it| it.member.grant),
            false => self.grant_of(peer),
        }
    }

    fn is_ephemeral(&self) -> bool {
        self.is_ephemeral()
    }

    fn is_excluded(&self, peer: PeerId) -> bool {
        self.is_excluded(peer)
    }

    fn excludes(&self, certificate: &Certificate) -> bool {
        self.excludes(certificate)
    }

    fn peers(&self) -> BoxFuture<'_, Vec<MemberInfo>> {
        Box::pin(self.peers())
    }

    fn closest(&self, target: Target, walks: bool) -> BoxFuture<'_, Closest> {
        if walks { Box::pin(self.closest(target)) } else { Box::pin(self.closest_known(target)) }
    }
}

/// The work of a node, to which copying gives way.
pub trait Workload: Send + Sync {
    /// Returns its current state.
    fn load(&self) -> BoxFuture<'_, NodeLoad>;
}

/// State of the work of a node.
#[derive(Clone, Copy, Debug)]
pub struct NodeLoad {
    /// True if it has neither builds nor leases.
    pub is_idle: bool,
    /// True if builds of this machine run, whose results may still come.
    pub has_builds: bool,
}
