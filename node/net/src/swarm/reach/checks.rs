//! Both ends of a check of reachability: see [`mesh_protocol::wire::reach`].

use libp2p::Multiaddr;
use libp2p::swarm::ConnectionId;
use mesh_protocol::limits;
use mesh_protocol::peer::PeerId;
use mesh_protocol::reach::{Finding, Input};
use mesh_protocol::wire::reach::{ReachMessage, Sighting};
use tokio::sync::oneshot;

use super::super::connections::Connections;
use super::{ReachEvent, ReachState};
use crate::identity::to_libp2p;
use crate::multiaddrs::{ip_of, is_circuit, parse_all};
use crate::routes::RoutedStream;
use crate::streams::{Channel, OpenRequest};
use crate::transport::openings::{knock, read, receive_newcomer, write};

impl ReachState {
    /// Asks a member at which address it sees this node, and if it can dial this node.
    pub(super) fn check(&mut self, net: &mut Connections, peer: PeerId) {
        let (own, opening) = (net.own(), self.open_check(net, peer));
        let addresses = self.direct_addresses(net);
        let (interfaces, has_named) = (self.shared.interfaces.current(), !self.external.is_empty());
        let check = async move {
            let (mut stream, Sighting { address, relays, is_hidden }) = opening.await?;
            let ip = ip_of(&address.parse().ok()?)?;
            let seen_at = (!interfaces.has(ip)).then_some(ip).and(address.parse().ok());
            // Behind NAT, a knock would only wait for its time limit.
            let needs_relay = (seen_at.is_some() && !has_named)
                || !ask_to_knock(&mut stream, own, addresses).await?;
            Some((Finding { needs_relay, relays, is_hidden }, seen_at))
        };
        let patience = self.task_patience();
        self.tasks.spawn(async move {
            let (finding, seen_at) =
                tokio::time::timeout(patience, check).await.ok().flatten().unzip();
            ReachEvent::Checked { peer, finding, seen_at: seen_at.flatten() }
        });
    }

    /// Asks a witness to knock at a member that this node could not dial.
    pub(super) fn inquire(&mut self, net: &mut Connections, witness: PeerId, missed: PeerId) {
        let direct = net.dialler.addresses_of(missed).into_iter().filter(|it| !is_circuit(it));
        let addresses: Vec<Multiaddr> = direct.take(limits::ADDRESSES).collect();
        let (opening, mesh) = (self.open_check(net, witness), net.mesh());
        let sockets = self.shared.sockets.clone();
        let inquiry = async move {
            let (mut stream, sighting) = opening.await?;
            let texts = addresses.iter().map(Multiaddr::to_string).collect();
            // The member may have started since the dial.
            let bridges = sighting.relays
                && !sighting.is_hidden
                && ask_to_knock(&mut stream, missed, texts).await?
                && !knock(&sockets, (mesh, missed), addresses).await;
            bridges.then_some(ReachEvent::Input(Input::Bridges { witness, missed }))
        };
        let inquiry = tokio::time::timeout(self.task_patience(), inquiry);
        self.tasks.spawn(async { inquiry.await.ok().flatten().unwrap_or(ReachEvent::Done) });
    }

    fn open_check(
        &mut self,
        net: &mut Connections,
        peer: PeerId,
    ) -> impl Future<Output = Option<(RoutedStream, Sighting)>> + use<> {
        let (reply, answer) = oneshot::channel();
        let over = self.direct_link(peer).map(|(connection, _)| connection);
        if let Some(name) = to_libp2p(peer).filter(|_| over.is_some()) {
            let request = OpenRequest { channel: Channel::Reach, user: None, reply };
            net.swarm.behaviour_mut().streams.open(name, over, request);
        }
        async move {
            let mut stream = answer.await.ok()?.ok()?.into_routed();
            match read(&mut stream).await.ok()? {
                ReachMessage::Sighting(sighting) => Some((stream, sighting)),
                _ => None,
            }
        }
    }

    /// Answers the check of another member.
    pub(in crate::swarm) fn on_check_stream(
        &mut self,
        net: &mut Connections,
        over: ConnectionId,
        mut stream: RoutedStream,
    ) {
        let Some(link) = self.links.get(&over).filter(|it| !it.is_relayed) else { return };
        let sighting = Sighting {
            address: link.address.to_string(),
            relays: self.limits.is_some(),
            is_hidden: self.machine.is_hidden(),
        };
        let (sockets, mesh) = (self.shared.sockets.clone(), net.mesh());
        self.serve(async move {
            write(&mut stream, ReachMessage::Sighting(sighting)).await.ok()?;
            let ReachMessage::Check { peer, addresses } = read(&mut stream).await.ok()? else {
                return None;
            };
            let addresses = parse_all(&addresses).filter(|it| !is_circuit(it)).collect();
            let answers = knock(&sockets, (mesh, peer), addresses).await;
            write(&mut stream, ReachMessage::Answer(answers)).await.ok()?;
            // Dropping the stream before the asker does would reset it.
            read(&mut stream).await.ok().map(drop)
        });
    }

    /// Admits a newcomer that a relay introduces.
    pub(in crate::swarm) fn on_introduction(&mut self, relay: PeerId, stream: RoutedStream) {
        let admission = self.shared.admission.clone();
        self.serve(async move {
            let received = receive_newcomer(admission, relay, Box::new(stream)).await;
            received.inspect_err(|error| tracing::debug!("an introduction failed: {error}")).ok()
        });
    }
}

async fn ask_to_knock(
    stream: &mut RoutedStream,
    peer: PeerId,
    addresses: Vec<String>,
) -> Option<bool> {
    write(stream, ReachMessage::Check { peer, addresses }).await.ok()?;
    match read(stream).await.ok()? {
        ReachMessage::Answer(answers) => Some(answers),
        _ => None,
    }
}
