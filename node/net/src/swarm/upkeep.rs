//! The streams of [`mesh_protocol::wire::upkeep`], and the wrong clocks and clones that their greetings reveal.

use std::collections::BTreeMap;
use std::io;

use libp2p::swarm::ConnectionId;
use mesh_protocol::codec::Message;
use mesh_protocol::limits;
use mesh_protocol::membership::renewals::Cause;
use mesh_protocol::peer::PeerId;
use mesh_protocol::time::{Span, Time};
use mesh_protocol::wire::admission::Certificate;
use mesh_protocol::wire::upkeep::{Greeting, RenewalRequest, UpkeepReply, UpkeepRequest};
use tokio::sync::oneshot;
use tokio::task::JoinSet;

use super::connections::Connections;
use crate::frame;
use crate::identity::{random, to_libp2p};
use crate::member_stream::MemberStream;
use crate::membership::{SharedMembership, now_s};
use crate::served_streams::ServedStreams;
use crate::streams::{Channel, OpenRequest};

/// Maximum duration of a request and its reply.
const PATIENCE: Span = Span::from_s(30);

/// Maximum number of requests served at once, for one member and for all.
const SERVED: (usize, usize) = (8, 256);

/// Number of housekeeping intervals between two checks for clones, and between two dials of absent members.
const TICKS_PER_ROUND: usize = 12;

/// State of the upkeep.
pub(super) struct Upkeep {
    membership: SharedMembership,
    /// Seconds by which the clock of each connected member is ahead of this one.
    clock_offsets_s: BTreeMap<PeerId, i64>,
    /// Members that run on two machines, with the time of the last evidence.
    clones: BTreeMap<PeerId, Time>,
    tasks: JoinSet<UpkeepResult>,
    served: ServedStreams,
    instance: u64,
    ticks: usize,
    /// Wall clock minus the time of the loop, at the last tick. It changes when the clock jumps.
    origin_s: u64,
}

/// Result of a stream.
pub(super) enum UpkeepResult {
    /// Greetings of a member, one for each connection on which it answered.
    Greeted(PeerId, Vec<Greeting>),
    /// Answer of an admin to the request for a renewal.
    Renewal(PeerId, Result<Box<Certificate>, Cause>),
    Done,
}

impl Upkeep {
    pub(super) fn new(shared: &SharedMembership) -> Self {
        let mut membership = shared.lock();
        let place = membership.place();
        membership.record_place(place);
        Self {
            membership: shared.clone(),
            clock_offsets_s: BTreeMap::new(),
            clones: BTreeMap::new(),
            tasks: JoinSet::new(),
            served: ServedStreams::new(SERVED.0, SERVED.1),
            // The network has not started without random numbers.
            instance: random().map_or(0, u64::from_le_bytes),
            ticks: 0,
            origin_s: now_s(),
        }
    }

    /// Returns the next result; `None` if no stream is open. Cancel-safe.
    pub(super) async fn next(&mut self) -> Option<UpkeepResult> {
        self.tasks.join_next().await?.ok()
    }

    /// Returns the seconds by which the clock of each greeted member is ahead of this one.
    pub(super) fn clock_offsets_s(&self) -> &BTreeMap<PeerId, i64> {
        &self.clock_offsets_s
    }

    /// Returns the members that run on two machines.
    pub(super) fn clones(&self) -> impl Iterator<Item = PeerId> {
        self.clones.keys().copied()
    }

    /// Greets the members that may be clones, or all after a jump of the clock. Returns true if a round begins.
    pub(super) fn on_tick(&mut self, net: &mut Connections) -> bool {
        let now = net.now();
        let origin_s = now_s().saturating_sub((now - Time::ZERO).s());
        let before_s = std::mem::replace(&mut self.origin_s, origin_s);
        let has_jumped = before_s.abs_diff(origin_s) > limits::CLOCK_SKEW.s() / 2;
        let is_round = has_jumped || self.ticks.is_multiple_of(TICKS_PER_ROUND);
        self.ticks += 1;
        self.clock_offsets_s.retain(|peer, _| net.is_connected(*peer));
        self.clones.retain(|_, seen| now < *seen + limits::CLONE_REPORT_LIFE);
        if is_round {
            let peers = net.peers();
            let peers = peers.filter(|peer| has_jumped || net.links_of(*peer).len() > 1);
            peers.collect::<Vec<_>>().into_iter().for_each(|peer| self.greet(net, peer));
        }
        is_round
    }

    /// Handles a new connection with a member.
    pub(super) fn on_connected(&mut self, net: &mut Connections, peer: PeerId, is_dialer: bool) {
        if is_dialer || net.links_of(peer).len() > 1 {
            self.greet(net, peer);
        }
    }

    pub(super) fn ask_for_renewal(
        &mut self,
        net: &mut Connections,
        admin: PeerId,
        request: Box<RenewalRequest>,
    ) {
        let reply = self.ask_over(net, admin, None, UpkeepRequest::Renew(request));
        self.tasks.spawn(async move {
            let answer = match reply.await {
                Ok(UpkeepReply::Renewed(renewed)) => Ok(renewed),
                Ok(UpkeepReply::Declined(declined)) => Err(Cause::Declined(declined)),
                Ok(UpkeepReply::Greeting(_)) => Err(Cause::Invalid),
                Err(error) => Err(Cause::Silent(error.to_string())),
            };
            UpkeepResult::Renewal(admin, answer)
        });
    }

    /// Exchanges greetings on all connections with a member at once. One from before its restart does not answer, so
    /// two different answers come from two machines.
    fn greet(&mut self, net: &mut Connections, peer: PeerId) {
        let request = UpkeepRequest::Greet(Greeting { instance: self.instance, now_s: now_s() });
        let replies = self.ask_everywhere(net, peer, &request);
        self.tasks.spawn(async move {
            let greetings = replies.await.into_iter().filter_map(|reply| match reply {
                // An answer may have waited for that of another connection.
                (Ok(UpkeepReply::Greeting(it)), at_s) => {
                    let waited_s = now_s().saturating_sub(at_s);
                    Some(Greeting { now_s: it.now_s.saturating_add(waited_s), ..it })
                }
                _ => None,
            });
            UpkeepResult::Greeted(peer, greetings.collect())
        });
    }

    pub(super) fn on_greeted(
        &mut self,
        net: &mut Connections,
        peer: PeerId,
        greetings: &[Greeting],
    ) {
        let Some(first) = greetings.first() else { return };
        let signed = |time_s| i64::try_from(time_s).unwrap_or(i64::MAX);
        self.clock_offsets_s.insert(peer, signed(first.now_s) - signed(now_s()));
        if greetings.iter().any(|other| other.instance != first.instance) {
            self.clones.insert(peer, net.now());
            let replies = self.ask_everywhere(net, peer, &UpkeepRequest::Cloned);
            self.tasks.spawn(async move {
                replies.await;
                UpkeepResult::Done
            });
        }
    }

    /// Sends a request on each connection with a member. Returns the replies with the times of their arrival.
    fn ask_everywhere(
        &mut self,
        net: &mut Connections,
        peer: PeerId,
        request: &UpkeepRequest,
    ) -> impl Future<Output = Vec<(io::Result<UpkeepReply>, u64)>> + use<> {
        let mut replies = Vec::new();
        for connection in net.links_of(peer) {
            let reply = self.ask_over(net, peer, Some(connection), request.clone());
            replies.push(async move { (reply.await, now_s()) });
        }
        libp2p::futures::future::join_all(replies)
    }

    /// Sends a request to a connected member, over the given connection or any.
    fn ask_over(
        &mut self,
        net: &mut Connections,
        peer: PeerId,
        over: Option<ConnectionId>,
        request: UpkeepRequest,
    ) -> impl Future<Output = io::Result<UpkeepReply>> + use<> {
        let (reply, answer) = oneshot::channel();
        if let Some((name, user)) = to_libp2p(peer).zip(net.hold(peer)) {
            // A connection that was made for a renewal must not be closed as idle.
            let user = over.is_none().then_some(user);
            let open = OpenRequest { channel: Channel::Upkeep, user, reply };
            net.swarm.behaviour_mut().streams.open(name, over, open);
        }
        within_patience(async move {
            let mut stream = match answer.await {
                Ok(Ok(stream)) => stream,
                _ => return Err(io::ErrorKind::ConnectionAborted.into()),
            };
            send(&mut stream, &request).await?;
            receive(&mut stream).await
        })
    }

    /// Answers the request on a stream that a member opened.
    pub(super) fn on_stream(&mut self, peer: PeerId, stream: MemberStream) {
        // A dropped stream is reset.
        let Some(slot) = self.served.acquire(peer) else { return };
        let served = serve(stream, peer, self.membership.clone(), self.instance);
        self.tasks.spawn(async move {
            let greeting = within_patience(served).await.unwrap_or_default();
            drop(slot);
            UpkeepResult::Greeted(peer, Vec::from_iter(greeting))
        });
    }
}

/// Answers one request. Returns the greeting of the peer, if it sent one.
async fn serve(
    mut stream: MemberStream,
    peer: PeerId,
    membership: SharedMembership,
    instance: u64,
) -> io::Result<Option<Greeting>> {
    let request = receive(&mut stream).await?;
    let own = UpkeepReply::Greeting(Greeting { instance, now_s: now_s() });
    let (reply, theirs) = match request {
        UpkeepRequest::Greet(theirs) => (own, Some(theirs)),
        UpkeepRequest::Cloned => {
            membership.lock().record_clone(now_s());
            (own, None)
        }
        UpkeepRequest::Renew(request) => {
            let answer = membership.lock().renew(peer, &request, now_s());
            let answer = membership.after_saving(&request, answer).await.map(Box::new);
            (answer.map_or_else(UpkeepReply::Declined, UpkeepReply::Renewed), None)
        }
    };
    send(&mut stream, &reply).await?;
    // A stream that is dropped before the other end has read it may lose the reply.
    let _ = frame::read(&mut stream, 0, PATIENCE).await;
    Ok(theirs)
}

async fn within_patience<T>(exchange: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    tokio::time::timeout(PATIENCE.into(), exchange).await?
}

async fn send(stream: &mut MemberStream, message: &impl Message) -> io::Result<()> {
    let bytes = message.encode().map_err(io::Error::other)?;
    frame::send(stream, &bytes, PATIENCE).await
}

async fn receive<M: Message>(stream: &mut MemberStream) -> io::Result<M> {
    let bytes = frame::read(stream, M::FORMAT.bytes_max, PATIENCE).await?;
    M::decode(&bytes.ok_or(io::ErrorKind::UnexpectedEof)?).map_err(io::Error::other)
}
