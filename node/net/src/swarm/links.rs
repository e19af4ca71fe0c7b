//! All connections, and the probes that find dead ones. [`mesh_protocol::link_probe`] decides when to
//! probe, and [`super::super::probing`] does it.

use std::collections::BTreeMap;
use std::time::Duration;

use libp2p::Swarm;
use libp2p::swarm::ConnectionId;
use mesh_protocol::limits;
use mesh_protocol::link_probe::{Effect, Input, Probes};
use mesh_protocol::peer::PeerId;
use mesh_protocol::time::{Span, Time};
use tokio::sync::oneshot;
use tokio::task::JoinSet;

use super::behaviour::Behaviour;
use super::clock::Clock;
use crate::identity::to_libp2p;
use crate::member_stream::MemberStream;
use crate::probing;
use crate::routes::RoutedStream;
use crate::streams::{Channel, OpenRequest};

/// All connections. A peer may have several.
pub(super) struct Links {
    probes: Probes<ConnectionId>,
    clock: Clock,
    links: BTreeMap<ConnectionId, ProbedConnection>,
    under_way: JoinSet<Probed>,
}

struct ProbedConnection {
    peer: PeerId,
    /// Stream for this node's next probe.
    stream: Option<MemberStream>,
    /// Number of streams on which the other end may probe.
    askers: usize,
}

/// Result of a probe.
pub(super) enum Probed {
    /// The other end answered a probe.
    Answered { over: ConnectionId, stream: MemberStream, round_trip: Duration },
    /// A probe failed. `was_kept` is true if its stream was an old one.
    Failed { over: ConnectionId, was_kept: bool },
    /// This node answered a probe.
    Asked { over: ConnectionId, stream: MemberStream },
    /// The other end closed a stream on which it probed.
    Ended { over: ConnectionId },
}

impl Links {
    pub(super) fn new(clock: Clock, seed: u64) -> Self {
        Self { clock, probes: Probes::new(seed), links: BTreeMap::new(), under_way: JoinSet::new() }
    }

    pub(super) fn next_deadline(&self) -> Option<Time> {
        self.probes.next_deadline()
    }

    /// Returns the next result; `None` if no probe is running. Cancel-safe.
    pub(super) async fn next(&mut self) -> Option<Probed> {
        // A probe that panicked counts as not answered.
        self.under_way.join_next().await.and_then(Result::ok)
    }

    pub(super) fn of(&self, peer: PeerId) -> Vec<ConnectionId> {
        let of = self.links.iter().filter(|(_, link)| link.peer == peer);
        of.map(|(connection, _)| *connection).collect()
    }

    /// Waits for the next probe of the other end, and answers it.
    fn listen(&mut self, over: ConnectionId, mut stream: MemberStream) {
        self.under_way.spawn(async move {
            match probing::answer(&mut stream).await {
                Ok(()) => Probed::Asked { over, stream },
                Err(_) => Probed::Ended { over },
            }
        });
    }

    pub(super) fn on_link_up(
        &mut self,
        swarm: &mut Swarm<Behaviour>,
        connection: ConnectionId,
        peer: PeerId,
    ) {
        self.links.insert(connection, ProbedConnection { peer, stream: None, askers: 0 });
        self.handle_probe_input(swarm, Input::Up(connection));
    }

    pub(super) fn on_link_down(&mut self, swarm: &mut Swarm<Behaviour>, connection: ConnectionId) {
        self.links.remove(&connection);
        self.handle_probe_input(swarm, Input::Down(connection));
    }

    /// Marks the connections to a peer as used.
    pub(super) fn on_used(&mut self, swarm: &mut Swarm<Behaviour>, peer: PeerId) {
        for connection in self.of(peer) {
            self.handle_probe_input(swarm, Input::Used(connection));
        }
    }

    /// Answers probes on a stream that the other end opened.
    pub(super) fn on_probe_stream(&mut self, over: ConnectionId, stream: RoutedStream) {
        let Some(link) = self.links.get_mut(&over) else { return };
        // A dropped stream is reset.
        if link.askers < limits::LINK_ASKERS {
            link.askers += 1;
            self.listen(over, MemberStream::new(stream, None));
        }
    }

    /// Handles the result of a probe, and passes a new round-trip time to `measured`.
    pub(super) fn on_probed(
        &mut self,
        swarm: &mut Swarm<Behaviour>,
        probed: Probed,
        measured: impl FnOnce(PeerId, Span),
    ) {
        match probed {
            Probed::Answered { over, stream, round_trip } => {
                let Some(link) = self.links.get_mut(&over) else { return };
                link.stream = Some(stream);
                measured(link.peer, round_trip.into());
                self.handle_probe_input(swarm, Input::Answered(over));
            }
            // The other end may have closed the stream for any reason. A new one shows whether it
            // responds.
            Probed::Failed { over, was_kept: true } => self.ask(swarm, over),
            // The state machine declares the connection dead if no answer follows.
            Probed::Failed { was_kept: false, .. } => (),
            Probed::Asked { over, stream } => {
                if self.links.contains_key(&over) {
                    self.listen(over, stream);
                    self.handle_probe_input(swarm, Input::Asked(over));
                }
            }
            Probed::Ended { over } => {
                if let Some(link) = self.links.get_mut(&over) {
                    link.askers -= 1;
                }
            }
        }
    }

    /// Sends all probes that are due.
    pub(super) fn probe_due(
        &mut self,
        swarm: &mut Swarm<Behaviour>,
        is_used: impl Fn(PeerId) -> bool,
    ) {
        let now = self.clock.now();
        if self.next_deadline().is_none_or(|due| now < due) {
            return;
        }
        let links = self.links.iter().filter(|(_, link)| is_used(link.peer));
        let used: Vec<ConnectionId> = links.map(|(connection, _)| *connection).collect();
        used.into_iter()
            .for_each(|connection| self.handle_probe_input(swarm, Input::Used(connection)));
        let mut effects = Vec::new();
        self.probes.handle_timeout(now, &mut effects);
        effects.into_iter().for_each(|effect| self.perform_probe(swarm, effect));
    }

    fn handle_probe_input(&mut self, swarm: &mut Swarm<Behaviour>, input: Input<ConnectionId>) {
        let now = self.clock.now();
        let mut effects = Vec::new();
        self.probes.handle(now, input, &mut effects);
        effects.into_iter().for_each(|effect| self.perform_probe(swarm, effect));
    }

    fn perform_probe(&mut self, swarm: &mut Swarm<Behaviour>, effect: Effect<ConnectionId>) {
        match effect {
            Effect::Ask(connection) => self.ask(swarm, connection),
            Effect::Dead(connection) => {
                tracing::debug!("connection {connection} is dead: the other end does not answer");
                // The connection may be closed already.
                let _ = swarm.close_connection(connection);
            }
        }
    }

    /// Sends a probe on the existing stream, or on a new one.
    fn ask(&mut self, swarm: &mut Swarm<Behaviour>, over: ConnectionId) {
        let Some(link) = self.links.get_mut(&over) else { return };
        if let Some(mut stream) = link.stream.take() {
            self.under_way.spawn(async move {
                match probing::ask(&mut stream).await {
                    Ok(round_trip) => Probed::Answered { over, stream, round_trip },
                    Err(_) => Probed::Failed { over, was_kept: true },
                }
            });
            return;
        }
        let Some(name) = to_libp2p(link.peer) else { return };
        let (reply, answer) = oneshot::channel();
        let request = OpenRequest { channel: Channel::Probe, user: None, reply };
        swarm.behaviour_mut().streams.open(name, Some(over), request);
        self.under_way.spawn(async move {
            if let Ok(Ok(mut stream)) = answer.await
                && let Ok(round_trip) = probing::ask(&mut stream).await
            {
                return Probed::Answered { over, stream, round_trip };
            }
            Probed::Failed { over, was_kept: false }
        });
    }
}
