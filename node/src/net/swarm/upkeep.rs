//! Upkeep of the membership while the node runs: its periodic work, and the streams of
//! [`mesh_protocol::wire::upkeep`].

use std::collections::BTreeMap;
use std::io;

use libp2p::swarm::ConnectionId;
use mesh_protocol::codec::Message;
use mesh_protocol::limits;
use mesh_protocol::peer::PeerId;
use mesh_protocol::time::{Span, Time};
use mesh_protocol::wire::admission::Ticket;
use mesh_protocol::wire::upkeep::{Greeting, UpkeepReply, UpkeepRequest};
use tokio::sync::{oneshot, watch};
use tokio::task::JoinSet;

use super::super::identity::{random, to_libp2p};
use super::super::member_stream::MemberStream;
use super::super::membership::{SharedMembership, now_s};
use super::super::served_streams::ServedStreams;
use super::super::streams::{Channel, OpenError, OpenRequest};
use super::SwarmHandle;
use super::absences::Absences;
use super::details::Details;
use super::event_loop::{Command, SwarmLoop};
use super::renewals::{Renewals, RepairReply};
use crate::frame;

/// Maximum duration of a request and its reply.
const PATIENCE: Span = Span::from_s(30);

/// Maximum number of requests served at once, for one member and for all.
const SERVED: (usize, usize) = (8, 256);

/// Number of housekeeping intervals between two checks for clones, and between two dials of absent members.
const TICKS_PER_ROUND: usize = 12;

/// State of the upkeep.
pub(super) struct Upkeep {
    pub(super) renewals: Renewals,
    pub(super) absences: Absences,
    /// Seconds by which the clock of each connected member is ahead of this one.
    pub(super) clock_offsets_s: BTreeMap<PeerId, i64>,
    /// Members that run on two machines, with the time of the last evidence.
    pub(super) clones: BTreeMap<PeerId, Time>,
    pub(super) tasks: JoinSet<UpkeepResult>,
    served: ServedStreams,
    instance: u64,
    ticks: usize,
    /// Wall clock minus the time of the loop, at the last tick. It changes when the clock jumps.
    origin_s: u64,
}

/// Command about the membership.
pub(super) enum UpkeepCommand {
    Details(oneshot::Sender<Details>),
    /// Redeem a ticket, under a new name if there is one.
    Redeem(Box<Ticket>, Option<String>, RepairReply),
}

/// Result of a stream.
pub(super) enum UpkeepResult {
    /// Greetings of a member, one for each connection on which it answered.
    Greeted(PeerId, Vec<Greeting>),
    /// Answer of an admin to the request for a renewal.
    Renewal(PeerId, io::Result<UpkeepReply>),
    Done,
}

impl Upkeep {
    pub(super) fn new(membership: &SharedMembership) -> Self {
        let mut membership = membership.lock();
        let place = membership.place();
        membership.record_place(place);
        Self {
            renewals: Renewals::new(&membership),
            absences: Absences::default(),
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
}

impl SwarmHandle {
    /// Returns the details of this node and of all members that it knows.
    pub async fn details(&self) -> Details {
        let (reply, answer) = oneshot::channel();
        let _ = self.commands.send(Command::Upkeep(UpkeepCommand::Details(reply))).await;
        answer.await.unwrap_or_default()
    }

    /// Returns a receiver of the current problems of the membership, for people.
    pub fn warnings(&self) -> watch::Receiver<Vec<String>> {
        self.warnings.clone()
    }

    /// Redeems another ticket of this mesh, under a new name if there is one. Returns false if the ticket has nothing
    /// new, or the reason why it was not redeemed.
    pub async fn redeem(&self, ticket: Ticket, name: Option<String>) -> Result<bool, String> {
        let (reply, answer) = oneshot::channel();
        let command = UpkeepCommand::Redeem(Box::new(ticket), name, reply);
        let _ = self.commands.send(Command::Upkeep(command)).await;
        answer
            .await
            .unwrap_or_else(|_| Err("the node has stopped, or received another ticket".to_owned()))
    }
}

impl SwarmLoop {
    pub(super) fn on_upkeep_command(&mut self, command: UpkeepCommand) {
        match command {
            UpkeepCommand::Details(reply) => drop(reply.send(self.details())),
            UpkeepCommand::Redeem(ticket, name, reply) => {
                self.redeem(*ticket, name.as_deref(), reply);
            }
        }
    }

    /// Does the periodic work. Absent members must have left the list before.
    pub(super) fn on_upkeep_due(&mut self) {
        let now = self.now();
        let origin_s = now_s().saturating_sub((now - Time::ZERO).s());
        let before_s = std::mem::replace(&mut self.upkeep.origin_s, origin_s);
        let has_jumped = before_s.abs_diff(origin_s) > limits::CLOCK_SKEW.s() / 2;
        let is_round = has_jumped || self.upkeep.ticks.is_multiple_of(TICKS_PER_ROUND);
        self.upkeep.ticks += 1;
        self.upkeep.clock_offsets_s.retain(|peer, _| self.connected.contains_key(peer));
        self.upkeep.clones.retain(|_, seen| now < *seen + limits::CLONE_REPORT_LIFE);
        if is_round {
            let peers = self.connected.keys().copied();
            let peers = peers.filter(|peer| has_jumped || self.links.of(*peer).len() > 1);
            peers.collect::<Vec<_>>().into_iter().for_each(|peer| self.greet(peer));
        }
        self.follow_revocations();
        self.seek_absent(is_round);
        self.tend_certificate();
        self.publish_warnings();
    }

    /// Handles a new connection with a member.
    pub(super) fn on_upkeep_connected(&mut self, peer: PeerId, is_dialer: bool) {
        self.upkeep.absences.clear(peer);
        if is_dialer || self.links.of(peer).len() > 1 {
            self.greet(peer);
        }
        self.tend_certificate_with(peer);
    }

    pub(super) fn on_upkeep_result(&mut self, result: UpkeepResult) {
        match result {
            UpkeepResult::Greeted(peer, greetings) => self.on_greeted(peer, &greetings),
            UpkeepResult::Renewal(admin, reply) => self.on_renewal(admin, reply),
            UpkeepResult::Done => (),
        }
    }

    /// Exchanges greetings on all connections with a member at once. One from before its restart does not answer, so
    /// two different answers come from two machines.
    fn greet(&mut self, peer: PeerId) {
        let request =
            UpkeepRequest::Greet(Greeting { instance: self.upkeep.instance, now_s: now_s() });
        let replies = self.ask_everywhere(peer, &request);
        self.upkeep.tasks.spawn(async move {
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

    fn on_greeted(&mut self, peer: PeerId, greetings: &[Greeting]) {
        let Some(first) = greetings.first() else { return };
        let signed = |time_s| i64::try_from(time_s).unwrap_or(i64::MAX);
        self.upkeep.clock_offsets_s.insert(peer, signed(first.now_s) - signed(now_s()));
        if greetings.iter().any(|other| other.instance != first.instance) {
            self.upkeep.clones.insert(peer, self.now());
            let replies = self.ask_everywhere(peer, &UpkeepRequest::Cloned);
            self.upkeep.tasks.spawn(async move {
                replies.await;
                UpkeepResult::Done
            });
        }
    }

    /// Sends a request on each connection with a member. Returns the replies with the times of their arrival.
    fn ask_everywhere(
        &mut self,
        peer: PeerId,
        request: &UpkeepRequest,
    ) -> impl Future<Output = Vec<(io::Result<UpkeepReply>, u64)>> + use<> {
        let mut replies = Vec::new();
        for connection in self.links.of(peer) {
            let reply = self.ask_over(peer, Some(connection), request.clone());
            replies.push(async move { (reply.await, now_s()) });
        }
        libp2p::futures::future::join_all(replies)
    }

    /// Sends a request to a connected member, over the given connection or any.
    pub(super) fn ask_over(
        &mut self,
        peer: PeerId,
        over: Option<ConnectionId>,
        request: UpkeepRequest,
    ) -> impl Future<Output = io::Result<UpkeepReply>> + use<> {
        let (reply, answer) = oneshot::channel();
        if let Some((name, connected)) = to_libp2p(peer).zip(self.connected.get(&peer)) {
            // A connection that was made for a renewal must not be closed as idle.
            let user = over.is_none().then(|| connected.usage.user());
            let open = OpenRequest { channel: Channel::Upkeep, user, reply };
            self.parts.swarm.behaviour_mut().streams.open(name, over, open);
        }
        within_patience(async move {
            let mut stream = match answer.await {
                Ok(Ok(stream)) => stream,
                Ok(Err(OpenError::Refused)) => return Err(io::ErrorKind::Unsupported.into()),
                _ => return Err(io::ErrorKind::ConnectionAborted.into()),
            };
            send(&mut stream, &request).await?;
            receive(&mut stream).await
        })
    }

    /// Answers the request on a stream that a member opened.
    pub(super) fn on_upkeep_stream(&mut self, peer: PeerId, stream: MemberStream) {
        // A dropped stream is reset.
        let Some(slot) = self.upkeep.served.acquire(peer) else { return };
        let served = serve(stream, peer, self.parts.membership.clone(), self.upkeep.instance);
        self.upkeep.tasks.spawn(async move {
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
