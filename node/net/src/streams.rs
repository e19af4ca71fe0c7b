//! Streams between members, each with one purpose.
//!
//! Goals: all streams opened in parallel arrive (`libp2p-stream` drops some); every request for a
//! stream is answered; and nothing is kept for a peer that is gone. If incoming streams are not
//! processed, the connection is no longer read, and TCP slows down the other end.

use std::collections::VecDeque;
use std::fmt;
use std::future::{Ready, ready};
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use libp2p::core::transport::PortUse;
use libp2p::core::upgrade::{InboundUpgrade, OutboundUpgrade, UpgradeInfo};
use libp2p::core::{Endpoint, Multiaddr};
use libp2p::swarm::handler::{ConnectionEvent, FullyNegotiatedInbound, FullyNegotiatedOutbound};
use libp2p::swarm::{
    ConnectionDenied, ConnectionHandler, ConnectionHandlerEvent, ConnectionId, FromSwarm,
    NetworkBehaviour, NotifyHandler, StreamUpgradeError, SubstreamProtocol, ToSwarm,
};
use libp2p::{PeerId, Stream, StreamProtocol};
use mesh_protocol::limits;
use mesh_protocol::time::Span;
use mesh_protocol::wire::admission::MeshId;
use tokio::sync::oneshot;

use super::Service;
use super::member_stream::{MemberStream, UsageGuard};
use super::routes::{RoutedStream, Routes, Tenancy, Tenant};

/// Purpose of a stream, including those that are internal to the network.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Channel {
    /// A stream for the node.
    Service(Service),
    /// [`mesh_protocol::wire::roster`].
    Roster,
    /// [`super::probing`].
    Probe,
    /// Checks of [`mesh_protocol::wire::reach`].
    Reach,
    /// Introductions of [`mesh_protocol::wire::reach`].
    Introduction,
    /// [`mesh_protocol::wire::upkeep`].
    Upkeep,
}

impl Channel {
    /// Returns true if such a stream marks its connection as used.
    pub(super) fn is_use(self) -> bool {
        matches!(self, Self::Service(_))
    }

    /// Returns the way in which the end that opened such a stream uses its connection.
    fn tenancy(self) -> Tenancy {
        match self {
            Self::Service(Service::Transfer | Service::Relay | Service::Cache) => Tenancy::Pooled,
            Self::Probe => Tenancy::Watching,
            _ => Tenancy::Lasting,
        }
    }
}

const CHANNELS: [(Channel, &str); 15] = [
    (Channel::Service(Service::Claim), "claim"),
    (Channel::Service(Service::Transfer), "transfer"),
    (Channel::Service(Service::Cache), "cache"),
    (Channel::Service(Service::Submissions), "submissions"),
    (Channel::Service(Service::Queries), "queries"),
    (Channel::Service(Service::Variables), "variables"),
    (Channel::Service(Service::Relay), "relay"),
    (Channel::Service(Service::Activity), "activity"),
    (Channel::Service(Service::Reputation), "standing"),
    (Channel::Service(Service::Tickets), "tickets"),
    (Channel::Roster, "roster"),
    (Channel::Probe, "probe"),
    (Channel::Reach, "reach"),
    (Channel::Introduction, "introduction"),
    (Channel::Upkeep, "upkeep"),
];

/// A channel with its protocol name.
#[derive(Clone, Debug)]
pub(super) struct NamedChannel {
    channel: Channel,
    protocol: StreamProtocol,
}

impl AsRef<str> for NamedChannel {
    fn as_ref(&self) -> &str {
        self.protocol.as_ref()
    }
}

/// The names of all channels of a mesh.
type Names = Arc<[NamedChannel]>;

fn names(mesh: MeshId) -> Names {
    let named = |(channel, name)| {
        let protocol = StreamProtocol::try_from_owned(format!("/mesh/{mesh}/{name}/1"));
        protocol.ok().map(|protocol| NamedChannel { channel, protocol })
    };
    CHANNELS.into_iter().filter_map(named).collect()
}

/// A stream with its channel.
type Negotiated = (Channel, Stream);

/// Negotiates one of these names. That is all that a new stream needs.
#[derive(Clone, Debug)]
pub(super) struct Upgrade(Names);

impl UpgradeInfo for Upgrade {
    type Info = NamedChannel;
    type InfoIter = Vec<NamedChannel>;

    fn protocol_info(&self) -> Vec<NamedChannel> {
        self.0.to_vec()
    }
}

impl InboundUpgrade<Stream> for Upgrade {
    type Output = Negotiated;
    type Error = !;
    type Future = Ready<Result<Self::Output, !>>;

    fn upgrade_inbound(self, stream: Stream, name: NamedChannel) -> Self::Future {
        ready(Ok((name.channel, stream)))
    }
}

impl OutboundUpgrade<Stream> for Upgrade {
    type Output = Negotiated;
    type Error = !;
    type Future = Ready<Result<Self::Output, !>>;

    fn upgrade_outbound(self, stream: Stream, name: NamedChannel) -> Self::Future {
        ready(Ok((name.channel, stream)))
    }
}

/// Error of opening a stream.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum OpenError {
    TimedOut,
    Refused,
    Gone,
}

/// Receives the answer. Dropped without one if the connection ended.
pub(super) type Reply = oneshot::Sender<Result<MemberStream, OpenError>>;

/// Request to open a stream.
pub(super) struct OpenRequest {
    pub(super) channel: Channel,
    /// Marks the connection as used.
    pub(super) user: Option<UsageGuard>,
    pub(super) reply: Reply,
}

/// A request, with its share of the connection that was chosen for it.
type RoutedRequest = (OpenRequest, Option<Tenant>);

/// Caller that waits for a stream.
pub(super) struct PendingOpen {
    tenant: Option<Tenant>,
    user: Option<UsageGuard>,
    reply: Reply,
}

impl fmt::Debug for OpenRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "OpenRequest({:?})", self.channel)
    }
}

/// A stream that a member opened.
#[derive(Debug)]
pub(super) struct IncomingStream {
    pub(super) peer: PeerId,
    pub(super) connection: ConnectionId,
    pub(super) channel: Channel,
    pub(super) stream: RoutedStream,
}

/// Behaviour that passes on requests for streams, and incoming streams.
pub(super) struct Streams {
    names: Names,
    patience: Span,
    pub(super) routes: Routes,
    queue: VecDeque<ToSwarm<IncomingStream, RoutedRequest>>,
}

impl Streams {
    pub(super) fn new(mesh: MeshId, patience: Span) -> Self {
        Self { names: names(mesh), patience, routes: Routes::default(), queue: VecDeque::new() }
    }

    /// Opens a stream to a connected peer, over the given connection or the best one. The caller must poll
    /// the swarm afterwards.
    pub(super) fn open(
        &mut self,
        peer_id: PeerId,
        over: Option<ConnectionId>,
        request: OpenRequest,
    ) {
        let over = over.or_else(|| self.routes.best(peer_id));
        let tenancy = request.channel.tenancy();
        let tenant = over.and_then(|over| self.routes.tenant(peer_id, over, tenancy));
        let handler = over.map_or(NotifyHandler::Any, NotifyHandler::One);
        self.queue.push_back(ToSwarm::NotifyHandler { peer_id, handler, event: (request, tenant) });
    }

    fn handler(&self) -> Handler {
        let (names, patience) = (self.names.clone(), self.patience);
        Handler {
            names,
            patience,
            requests: VecDeque::new(),
            incoming: VecDeque::new(),
            waker: None,
        }
    }
}

impl NetworkBehaviour for Streams {
    type ConnectionHandler = Handler;
    type ToSwarm = IncomingStream;

    fn handle_established_inbound_connection(
        &mut self,
        _: ConnectionId,
        _: PeerId,
        _: &Multiaddr,
        _: &Multiaddr,
    ) -> Result<Handler, ConnectionDenied> {
        Ok(self.handler())
    }

    fn handle_established_outbound_connection(
        &mut self,
        _: ConnectionId,
        _: PeerId,
        _: &Multiaddr,
        _: Endpoint,
        _: PortUse,
    ) -> Result<Handler, ConnectionDenied> {
        Ok(self.handler())
    }

    fn on_swarm_event(&mut self, event: FromSwarm<'_>) {
        match event {
            FromSwarm::ConnectionEstablished(it) => {
                self.routes.add(it.peer_id, it.connection_id, it.endpoint.is_relayed());
            }
            FromSwarm::ConnectionClosed(it) => self.routes.remove(it.peer_id, it.connection_id),
            _ => (),
        }
    }

    fn on_connection_handler_event(
        &mut self,
        peer: PeerId,
        connection: ConnectionId,
        (channel, stream): Negotiated,
    ) {
        let tenancy = match channel.tenancy() {
            // The end that serves a stream drops it when it has been idle.
            Tenancy::Pooled => Tenancy::Lasting,
            other => other,
        };
        let stream = RoutedStream::new(stream, self.routes.tenant(peer, connection, tenancy));
        let incoming = IncomingStream { peer, connection, channel, stream };
        self.queue.push_back(ToSwarm::GenerateEvent(incoming));
    }

    fn poll(&mut self, _: &mut Context<'_>) -> Poll<ToSwarm<IncomingStream, RoutedRequest>> {
        self.queue.pop_front().map_or(Poll::Pending, Poll::Ready)
    }
}

/// Handler of one connection.
pub(super) struct Handler {
    names: Names,
    patience: Span,
    requests: VecDeque<RoutedRequest>,
    incoming: VecDeque<Negotiated>,
    waker: Option<Waker>,
}

impl Handler {
    fn wake(&mut self) {
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }
}

impl ConnectionHandler for Handler {
    type FromBehaviour = RoutedRequest;
    type ToBehaviour = Negotiated;
    type InboundProtocol = Upgrade;
    type OutboundProtocol = Upgrade;
    type InboundOpenInfo = ();
    type OutboundOpenInfo = PendingOpen;

    fn listen_protocol(&self) -> SubstreamProtocol<Upgrade> {
        SubstreamProtocol::new(Upgrade(self.names.clone()), ()).with_timeout(self.patience.into())
    }

    /// Members stay connected, because a claim that waits for work has no other stream.
    fn connection_keep_alive(&self) -> bool {
        true
    }

    fn poll(
        &mut self,
        context: &mut Context<'_>,
    ) -> Poll<ConnectionHandlerEvent<Upgrade, PendingOpen, Negotiated>> {
        if let Some(incoming) = self.incoming.pop_front() {
            return Poll::Ready(ConnectionHandlerEvent::NotifyBehaviour(incoming));
        }
        if let Some((OpenRequest { channel, user, reply }, tenant)) = self.requests.pop_front() {
            let named = self.names.iter().filter(|named| named.channel == channel).cloned();
            let upgrade = Upgrade(named.collect());
            let patience = match channel {
                // Equal to the time after which an unanswered probe closes the connection.
                Channel::Probe => limits::LINK_PATIENCE,
                _ => self.patience,
            };
            let pending = PendingOpen { tenant, user, reply };
            let protocol = SubstreamProtocol::new(upgrade, pending).with_timeout(patience.into());
            return Poll::Ready(ConnectionHandlerEvent::OutboundSubstreamRequest { protocol });
        }
        self.waker = Some(context.waker().clone());
        Poll::Pending
    }

    fn on_behaviour_event(&mut self, request: RoutedRequest) {
        self.requests.push_back(request);
        self.wake();
    }

    fn on_connection_event(
        &mut self,
        event: ConnectionEvent<'_, Upgrade, Upgrade, (), PendingOpen>,
    ) {
        match event {
            ConnectionEvent::FullyNegotiatedInbound(FullyNegotiatedInbound {
                protocol, ..
            }) => {
                self.incoming.push_back(protocol);
                self.wake();
            }
            ConnectionEvent::FullyNegotiatedOutbound(FullyNegotiatedOutbound {
                protocol: (_, stream),
                info: PendingOpen { tenant, user, reply },
            }) => {
                // The caller may have stopped waiting.
                let _ = reply.send(Ok(MemberStream::new(RoutedStream::new(stream, tenant), user)));
            }
            ConnectionEvent::DialUpgradeError(failed) => {
                let error = match failed.error {
                    StreamUpgradeError::Timeout => OpenError::TimedOut,
                    StreamUpgradeError::NegotiationFailed => OpenError::Refused,
                    StreamUpgradeError::Io(_) => OpenError::Gone,
                    StreamUpgradeError::Apply(never) => match never {},
                };
                let _ = failed.info.reply.send(Err(error));
            }
            _ => (),
        }
    }
}
