//! Keeps a protocol of libp2p off all connections that have a volunteer at either end.
//!
//! Gossip carries offers, and Kademlia the names of thunks. Neither can filter by peer, so neither learns that such a
//! connection exists.

use std::collections::{HashMap, HashSet};
use std::ops::{Deref, DerefMut};
use std::task::{Context, Poll, ready};

use libp2p::PeerId;
use libp2p::core::transport::PortUse;
use libp2p::core::{Endpoint, Multiaddr};
use libp2p::swarm::derive_prelude::Either;
use libp2p::swarm::{
    ConnectionDenied, ConnectionId, FromSwarm, NetworkBehaviour, THandler, THandlerInEvent,
    THandlerOutEvent, ToSwarm, dummy,
};

use crate::identity::from_libp2p;
use crate::membership::SharedMembership;

/// A behaviour that runs only between trusted members.
pub(super) struct TrustedOnly<B> {
    inner: B,
    membership: SharedMembership,
    /// The connections of each peer, with true if the behaviour runs on them. It expects to run on all or on none.
    peers: HashMap<PeerId, (bool, HashSet<ConnectionId>)>,
}

impl<B: NetworkBehaviour> TrustedOnly<B> {
    pub(super) fn new(inner: B, membership: &SharedMembership) -> Self {
        Self { inner, membership: membership.clone(), peers: HashMap::new() }
    }

    /// Returns the peers that need new connections, because one end has another role now.
    pub(super) fn outdated(&self) -> Vec<PeerId> {
        let changed =
            self.peers.iter().filter(|(peer, (runs, _))| self.may_run(peer) == Some(!runs));
        changed.map(|(peer, _)| *peer).collect()
    }

    /// Returns true if both ends are trusted; `None` if the peer is no member.
    fn may_run(&self, peer: &PeerId) -> Option<bool> {
        let (membership, peer) = (self.membership.lock(), from_libp2p(peer)?);
        let member =
            membership.contact(peer).or_else(|| Some(membership.stranded_member(peer)?.0))?;
        Some(
            member.certificate.member.grant.cohort().is_none()
                && !membership.is_volunteer(membership.own()),
        )
    }

    fn is_hidden(&self, peer: &PeerId) -> bool {
        self.peers.get(peer).is_some_and(|(runs, _)| !runs)
    }

    fn handler(
        &mut self,
        (peer, connection): (PeerId, ConnectionId),
        inner: impl FnOnce(&mut B) -> Result<THandler<B>, ConnectionDenied>,
    ) -> Result<THandler<Self>, ConnectionDenied> {
        let may_run = self.may_run(&peer).unwrap_or(false);
        let (runs, connections) =
            self.peers.entry(peer).or_insert_with(|| (may_run, HashSet::new()));
        if *runs != may_run {
            return Err(ConnectionDenied::new("it still has a connection in its former role"));
        }
        connections.insert(connection);
        match may_run {
            true => inner(&mut self.inner).map(Either::Left),
            false => Ok(Either::Right(dummy::ConnectionHandler)),
        }
    }

    fn remove(&mut self, peer: PeerId, connection: ConnectionId) {
        if let Some((_, connections)) = self.peers.get_mut(&peer)
            && connections.remove(&connection)
            && connections.is_empty()
        {
            self.peers.remove(&peer);
        }
    }
}

impl<B: NetworkBehaviour> NetworkBehaviour for TrustedOnly<B> {
    type ConnectionHandler = Either<THandler<B>, dummy::ConnectionHandler>;
    type ToSwarm = B::ToSwarm;

    fn handle_pending_outbound_connection(
        &mut self,
        connection: ConnectionId,
        peer: Option<PeerId>,
        addresses: &[Multiaddr],
        role: Endpoint,
    ) -> Result<Vec<Multiaddr>, ConnectionDenied> {
        self.inner.handle_pending_outbound_connection(connection, peer, addresses, role)
    }

    fn handle_established_inbound_connection(
        &mut self,
        connection: ConnectionId,
        peer: PeerId,
        local: &Multiaddr,
        remote: &Multiaddr,
    ) -> Result<THandler<Self>, ConnectionDenied> {
        self.handler((peer, connection), |it| {
            it.handle_established_inbound_connection(connection, peer, local, remote)
        })
    }

    fn handle_established_outbound_connection(
        &mut self,
        connection: ConnectionId,
        peer: PeerId,
        address: &Multiaddr,
        role: Endpoint,
        port: PortUse,
    ) -> Result<THandler<Self>, ConnectionDenied> {
        self.handler((peer, connection), |it| {
            it.handle_established_outbound_connection(connection, peer, address, role, port)
        })
    }

    fn on_swarm_event(&mut self, event: FromSwarm<'_>) {
        let (peer, ended) = match event {
            FromSwarm::ConnectionEstablished(it) => (Some(it.peer_id), None),
            FromSwarm::AddressChange(it) => (Some(it.peer_id), None),
            FromSwarm::ConnectionClosed(it) => (Some(it.peer_id), Some(it.connection_id)),
            FromSwarm::DialFailure(it) => (it.peer_id, Some(it.connection_id)),
            FromSwarm::ListenFailure(it) => (it.peer_id, Some(it.connection_id)),
            _ => (None, None),
        };
        if !peer.is_some_and(|peer| self.is_hidden(&peer)) {
            self.inner.on_swarm_event(event);
        }
        if let Some((peer, connection)) = peer.zip(ended) {
            self.remove(peer, connection);
        }
    }

    fn on_connection_handler_event(
        &mut self,
        peer: PeerId,
        connection: ConnectionId,
        event: THandlerOutEvent<Self>,
    ) {
        let Either::Left(event) = event;
        self.inner.on_connection_handler_event(peer, connection, event);
    }

    fn poll(
        &mut self,
        context: &mut Context<'_>,
    ) -> Poll<ToSwarm<B::ToSwarm, THandlerInEvent<Self>>> {
        loop {
            match ready!(self.inner.poll(context)) {
                // It was meant for a connection in the peer's former role.
                ToSwarm::NotifyHandler { peer_id, .. } if self.is_hidden(&peer_id) => {}
                event => return Poll::Ready(event.map_in(Either::Left)),
            }
        }
    }
}

impl<B> Deref for TrustedOnly<B> {
    type Target = B;

    fn deref(&self) -> &B {
        &self.inner
    }
}

impl<B> DerefMut for TrustedOnly<B> {
    fn deref_mut(&mut self) -> &mut B {
        &mut self.inner
    }
}
