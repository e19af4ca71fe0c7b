//! The roster streams of this node. [`mesh_protocol::overlay::roster`] decides.

use std::io;
use std::time::Duration;

use mesh_protocol::limits;
use mesh_protocol::overlay::roster;
use mesh_protocol::overlay::roster::{Dialogue, Exchange};
use mesh_protocol::peer::PeerId;
use mesh_protocol::wire::admission::{Farewell, Revocation};
use mesh_protocol::wire::roster::{Roster, RosterNote};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;

use super::connections::Connections;
use crate::directory::SharedDirectory;
use crate::member_stream::MemberStream;
use crate::membership::now_s;
use crate::roster_dialogues::{RosterEvent, RosterStream};
use crate::streams::{Channel, OpenRequest};

/// Maximum time for a former member to receive its revocation. Its connection is closed afterwards.
const EXCLUSION_PATIENCE: Duration = Duration::from_secs(1);

/// Time for a stranded member to have its certificate renewed. It then needs a new connection.
const RENEWAL_PATIENCE: Duration = Duration::from_secs(4);

/// The exchange of rosters, and the tasks of its streams.
pub(super) struct Rosters {
    exchange: Exchange,
    directory: SharedDirectory,
    tasks: JoinSet<RosterResult>,
    sender: mpsc::Sender<RosterEvent>,
    events: mpsc::Receiver<RosterEvent>,
    /// True if a roster has brought changes that are not on the disk.
    has_unsaved_news: bool,
}

/// Progress of a roster stream.
pub(super) enum RosterResult {
    /// A message has arrived.
    Event(RosterEvent),
    /// The stream has ended, which the exchange must learn.
    Input(roster::Input<'static>),
    Sent,
    /// This former member has received the revocation that excludes it, or has had time to.
    Excluded(PeerId),
    /// A request to release a connection has ended.
    Release {
        peer: PeerId,
        has_agreed: bool,
    },
}

/// Returns the result of an exchange; `None` if it failed or took too long.
async fn in_time<T>(exchange: impl Future<Output = io::Result<T>>) -> Option<T> {
    tokio::time::timeout(limits::ROSTER_PATIENCE.into(), exchange).await.ok()?.ok()
}

impl Rosters {
    pub(super) fn new(directory: SharedDirectory) -> Self {
        let (sender, events) = mpsc::channel(limits::DIALS);
        Self {
            exchange: Exchange::default(),
            directory,
            tasks: JoinSet::new(),
            sender,
            events,
            has_unsaved_news: false,
        }
    }

    pub(super) fn exchange(&self) -> &Exchange {
        &self.exchange
    }

    pub(super) fn handle(&mut self, input: roster::Input<'_>) -> Vec<roster::Effect> {
        let mut effects = Vec::new();
        self.directory
            .locked(|registry, it| self.exchange.handle(input, &(&*registry, &*it), &mut effects));
        effects
    }

    /// Waits for a stream, and saves its news when it ends. Cancel-safe.
    pub(super) async fn next(&mut self) -> Option<RosterResult> {
        let result = tokio::select! {
            event = self.events.recv() => RosterResult::Event(event?),
            Some(Ok(result)) = self.tasks.join_next() => result,
        };
        match &result {
            RosterResult::Event(RosterEvent::Changed(it)) => {
                self.has_unsaved_news |=
                    it.members.len() + it.revocations.len() + it.farewells.len() + it.convictions
                        > 0;
            }
            RosterResult::Event(_) => (),
            _ if std::mem::take(&mut self.has_unsaved_news) => {
                self.directory.membership.save_in_background()
            }
            _ => (),
        }
        Some(result)
    }

    /// Sends a member this node's card and the total of its roster.
    pub(super) fn introduce(
        &mut self,
        net: &mut Connections,
        peer: PeerId,
        note: Option<RosterNote>,
    ) {
        let opened = self.open_dialogue(net, peer);
        let greeting = async move {
            let dialogue = opened.await?;
            let messages =
                dialogue.directory.locked(|registry, it| it.introduction(registry, note, now_s()));
            dialogue.push(messages).await
        };
        self.track_delivery(peer, async move { in_time(greeting).await.is_some() });
    }

    pub(super) fn pull(&mut self, net: &mut Connections, peer: PeerId) {
        let user = net.hold(peer);
        let opened = self.open_dialogue(net, peer);
        self.tasks.spawn(async move {
            if in_time(async { opened.await?.pull().await }).await.is_none() {
                tracing::debug!("cannot pull the roster of {peer}");
            }
            drop(user);
            RosterResult::Input(roster::Input::Pulled)
        });
    }

    /// Serves a stream that a member has opened. A dropped stream is reset.
    pub(super) fn serve(&mut self, peer: PeerId, stream: MemberStream) {
        if !self.exchange.accept(peer) {
            return;
        }
        let directory = self.directory.clone();
        let events = self.sender.clone();
        self.tasks.spawn(async move {
            let served =
                RosterStream { stream, peer, directory, events }.run(Dialogue::serve(peer));
            if in_time(served).await.is_none() {
                tracing::debug!("the roster of {peer} was incomplete or malformed");
            }
            RosterResult::Input(roster::Input::Served(peer))
        });
    }

    /// Asks a member to release its connection.
    pub(super) fn release(&mut self, net: &mut Connections, peer: PeerId) {
        let opened = self.open_dialogue(net, peer);
        self.tasks.spawn(async move {
            let answer = in_time(async { opened.await?.release().await }).await;
            RosterResult::Release { peer, has_agreed: answer == Some(true) }
        });
    }

    /// Sends a former member the revocations that exclude it.
    pub(super) fn exclude(
        &mut self,
        net: &mut Connections,
        peer: PeerId,
        revocations: &[Revocation],
    ) {
        let roster = Roster { revocations: revocations.to_vec(), ..Roster::default() };
        let delivery = self.deliver_roster(net, peer, roster);
        self.tasks.spawn(async move {
            // A machine that misses it is refused as revoked when it dials again.
            let _ = tokio::time::timeout(EXCLUSION_PATIENCE, delivery).await;
            RosterResult::Excluded(peer)
        });
    }

    /// Sends a stranded member the revocation of its renewer, and waits while it asks for another certificate.
    pub(super) fn rescue(&mut self, net: &mut Connections, peer: PeerId, revocation: Revocation) {
        let roster = Roster { revocations: vec![revocation], ..Roster::default() };
        let delivery = self.deliver_roster(net, peer, roster);
        self.tasks.spawn(async move {
            let end = tokio::time::Instant::now() + RENEWAL_PATIENCE;
            let _ = tokio::time::timeout_at(end, delivery).await;
            tokio::time::sleep_until(end).await;
            RosterResult::Excluded(peer)
        });
    }

    pub(super) fn send_roster(&mut self, net: &mut Connections, peer: PeerId, roster: Roster) {
        let delivery = self.deliver_roster(net, peer, roster);
        self.track_delivery(peer, delivery);
    }

    fn track_delivery(
        &mut self,
        peer: PeerId,
        delivery: impl Future<Output = bool> + Send + 'static,
    ) {
        self.tasks.spawn(async move {
            if delivery.await {
                return RosterResult::Sent;
            }
            tracing::debug!("{peer} did not receive the roster of this node");
            RosterResult::Input(roster::Input::Undelivered(peer))
        });
    }

    /// Sends a member a roster. The future returns true if the member received it.
    fn deliver_roster(
        &mut self,
        net: &mut Connections,
        peer: PeerId,
        roster: Roster,
    ) -> impl Future<Output = bool> + use<> {
        let opened = self.open_dialogue(net, peer);
        let delivery = async move { opened.await?.push(roster::messages(&roster, &[])).await };
        async move { in_time(delivery).await.is_some() }
    }

    /// Opens a roster stream.
    fn open_dialogue(
        &mut self,
        net: &mut Connections,
        peer: PeerId,
    ) -> impl Future<Output = io::Result<RosterStream>> + use<> {
        let (reply, answer) = oneshot::channel();
        net.open(peer, OpenRequest { channel: Channel::Roster, user: None, reply });
        let directory = self.directory.clone();
        let events = self.sender.clone();
        async move {
            let stream = answer.await.ok().and_then(Result::ok);
            let stream = stream.ok_or(io::ErrorKind::NotConnected)?;
            Ok(RosterStream { stream, peer, directory, events })
        }
    }

    /// Announces to all connected members that this node leaves, and replies with the number of
    /// members that received it.
    pub(super) fn part(
        &mut self,
        net: &mut Connections,
        farewell: Farewell,
        reply: oneshot::Sender<usize>,
    ) {
        let roster = Roster { farewells: vec![farewell], ..Roster::default() };
        let connected: Vec<PeerId> = net.peers().collect();
        let deliveries: Vec<_> = connected
            .into_iter()
            .map(|peer| self.deliver_roster(net, peer, roster.clone()))
            .collect();
        tokio::spawn(async move {
            let delivered = libp2p::futures::future::join_all(deliveries).await;
            // The caller may have stopped waiting.
            let _ = reply.send(delivered.into_iter().filter(|delivered| *delivered).count());
        });
    }
}
