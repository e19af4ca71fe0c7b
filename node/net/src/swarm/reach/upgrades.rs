//! Follows the connections of each member, and replaces relayed ones with direct ones.

use libp2p::Multiaddr;
use libp2p::core::ConnectedPoint;
use libp2p::core::transport::PortUse;
use libp2p::swarm::{ConnectionId, FromSwarm, NetworkBehaviour, NewExternalAddrCandidate};
use mesh_protocol::peer::PeerId;
use mesh_protocol::reach::{Approach, Input};
use mesh_protocol::time::{Span, Time};

use super::super::connections::Connections;
use super::ReachState;
use crate::NetworkEvent;
use crate::identity::{from_libp2p, to_libp2p};
use crate::multiaddrs::{bare, ip_of, parse_all, peer_of, port_of, relay_of, strip};

/// Interval of the checks for relayed connections to close or to replace.
const TICK: Span = Span::from_s(5);

/// Range of the pauses before a new circuit is opened for further punches. DCUtR tries three times
/// on one circuit, with the addresses that were known when it was opened.
const PUNCH_PAUSE: (Span, Span) = (Span::from_s(60), Span::from_s(60 * 60));

/// Number of its own addresses that a node offers for a punch, beside those that others see.
const PUNCH_ADDRESSES: usize = 4;

/// A connection.
pub(super) struct Link {
    pub(super) peer: PeerId,
    /// Address of the other end; for a circuit, that of its relay.
    pub(super) address: Multiaddr,
    pub(super) is_relayed: bool,
    pub(super) relay: Option<PeerId>,
    /// True if this node dialled the address, and the member did nothing to let it through.
    pub(super) is_dialled: bool,
}

/// Schedule of the punches for a member that has only relayed connections.
pub(super) struct Upgrade {
    next: Time,
    pause: Span,
}

impl ReachState {
    /// Returns the address of a new connection if dialling it would work again.
    pub(in crate::swarm) fn dialled_address(
        &self,
        peer: PeerId,
        endpoint: &ConnectedPoint,
    ) -> Option<String> {
        let ConnectedPoint::Dialer { address, port_use, .. } = endpoint else { return None };
        let is_punch =
            *port_use == PortUse::Reuse && self.links_of(peer).any(|(_, it)| it.is_relayed);
        bare(address.clone()).filter(|_| !is_punch && !endpoint.is_relayed())
    }

    pub(in crate::swarm) fn on_route_up(
        &mut self,
        net: &mut Connections,
        peer: PeerId,
        connection: ConnectionId,
        endpoint: &ConnectedPoint,
    ) {
        net.dialler.on_dial_ended(peer);
        let is_relayed = endpoint.is_relayed();
        let address = match endpoint {
            ConnectedPoint::Listener { local_addr, .. } if is_relayed => relay_of(local_addr),
            _ => relay_of(endpoint.get_remote_address()),
        };
        let relay = peer_of(&address).filter(|_| is_relayed).as_ref().and_then(from_libp2p);
        let (address, is_dialled) =
            (strip(address), self.dialled_address(peer, endpoint).is_some());
        let approach = match is_dialled {
            true if self.shared.interfaces.current().is_near(&address) => Approach::Near,
            true => Approach::Far,
            false => Approach::Accepted,
        };
        let is_local = ip_of(&address).is_some_and(|ip| ip.is_loopback());
        self.links.insert(connection, Link { peer, address, is_relayed, relay, is_dialled });
        let has_others = self.links_of(peer).count() > 1;
        if has_others {
            // The older ones may be left from before the member moved or restarted.
            net.on_used(peer);
        } else if is_relayed && endpoint.is_listener() {
            // The dialer may accept connections, which needs no punch.
            net.dialler.dial_again(&mut net.swarm, peer, false);
        }
        self.on_routes_changed(net, peer);
        // A stranger is neither a witness nor a relay.
        if !is_relayed && !is_local && !net.is_volunteer(peer) {
            self.handle_reach(net, Input::Connected(peer, approach));
        }
    }

    pub(in crate::swarm) fn on_route_down(
        &mut self,
        net: &mut Connections,
        connection: ConnectionId,
    ) {
        let Some(Link { peer, .. }) = self.links.remove(&connection) else { return };
        self.on_routes_changed(net, peer);
        if self.direct_link(peer).is_none() {
            if let Some(name) = to_libp2p(peer) {
                self.ledger.lock().remove(name);
            }
            self.forget_reservation(peer);
            self.handle_reach(net, Input::Disconnected(peer));
        }
    }

    fn on_routes_changed(&mut self, net: &mut Connections, peer: PeerId) {
        let now = net.now();
        let has_circuit = self.links_of(peer).any(|(_, it)| it.is_relayed);
        let has_direct = self.direct_link(peer).is_some();
        if let Some(name) = to_libp2p(peer) {
            let mut relayed = self.shared.relayed.lock();
            if has_circuit {
                relayed.insert(name)
            } else {
                relayed.remove(&name)
            };
        }
        if has_circuit {
            self.tick.get_or_insert(now + TICK);
        }
        let is_relayed = has_circuit && !has_direct;
        let (pause, _) = PUNCH_PAUSE;
        let is_news = match is_relayed {
            true => {
                self.upgrades.entry(peer).or_insert(Upgrade { next: now + pause, pause });
                self.reported.insert(peer)
            }
            false => {
                self.upgrades.remove(&peer);
                has_direct && self.reported.remove(&peer)
            }
        };
        if is_news && net.is_connected(peer) {
            net.emit(NetworkEvent::Route { peer, is_relayed });
        }
        self.publish_reach(net);
    }

    /// Closes the relayed connections that are spare, and repeats the punches that are due.
    pub(super) fn on_route_tick(&mut self, net: &mut Connections) {
        let (now, own) = (net.now(), net.own());
        let name = *net.swarm.local_peer_id();
        for connection in net.swarm.behaviour_mut().streams.routes.spare(name, now) {
            tracing::debug!("closing the relayed connection {connection}, which is superseded");
            // The other end may have closed it already.
            let _ = net.swarm.close_connection(connection);
        }
        let mut due = Vec::new();
        for (peer, upgrade) in self.upgrades.iter_mut().filter(|(_, it)| it.next <= now) {
            upgrade.pause = upgrade.pause.saturating_mul(4).min(PUNCH_PAUSE.1);
            upgrade.next = now + upgrade.pause;
            due.push(*peer);
        }
        for peer in due {
            // One new circuit serves both ends. Running work may keep an older one open.
            let is_single = self.links_of(peer).count() == 1;
            net.dialler.dial_again(&mut net.swarm, peer, own < peer && is_single);
        }
        self.tick = self.links.values().any(|it| it.is_relayed).then_some(now + TICK);
    }

    /// Passes the addresses of this node to DCUtR, with the one at which a member sees it.
    pub(super) fn offer_for_punches(&mut self, net: &mut Connections, seen_at: Option<&Multiaddr>) {
        let own: Vec<Multiaddr> = parse_all(&self.direct_addresses(net)).collect();
        // The connection may come from another port than the listener. Most routers keep ports.
        let guess = seen_at.and_then(|seen| {
            let is_ipv4 = ip_of(seen)?.is_ipv4();
            let listener =
                own.iter().rfind(|it| ip_of(it).is_some_and(|it| it.is_ipv4() == is_ipv4))?;
            let port = port_of(listener)?;
            seen.replace(1, |_| Some(libp2p::multiaddr::Protocol::Tcp(port)))
        });
        let punching = &mut net.swarm.behaviour_mut().circuits.punching;
        for addr in own.iter().take(PUNCH_ADDRESSES).chain(&guess).chain(seen_at) {
            let candidate = NewExternalAddrCandidate { addr };
            punching.on_swarm_event(FromSwarm::NewExternalAddrCandidate(candidate));
        }
    }
}
