//! Version 2 of the roster stream, on which rosters travel as differences.
//! [`mesh_protocol::wire::card`] shows its dialogues.

use std::io;

use mesh_protocol::codec::Message as _;
use mesh_protocol::limits;
use mesh_protocol::overlay::differences::{self, Held};
use mesh_protocol::peer::PeerId;
use mesh_protocol::wire::card::{Card, RosterMessage};
use mesh_protocol::wire::roster::Roster;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::{mpsc, oneshot};

use super::directory::Directory;
use super::member_stream::MemberStream;
use super::roster_exchange::{RosterChanges, RosterEvent, apply_roster};
use crate::frame;

/// First version of the roster stream with cards and differences.
pub(super) const DIFFERENCES: u8 = 2;

/// One roster stream to a member.
pub(super) struct Dialogue {
    pub(super) stream: MemberStream,
    pub(super) peer: PeerId,
    pub(super) directory: Directory,
    pub(super) events: mpsc::Sender<RosterEvent>,
}

/// Returns the messages that carry these entries, revocations first.
pub(super) fn messages(roster: Roster, cards: &[Card]) -> Vec<RosterMessage> {
    let cards = cards.chunks(limits::ROSTER_ENTRIES).map(|it| RosterMessage::Cards(it.to_vec()));
    roster.parts().map(RosterMessage::Entries).chain(cards).collect()
}

impl Dialogue {
    /// Sends messages, and waits until the other end has read them.
    pub(super) async fn push(mut self, messages: Vec<RosterMessage>) -> io::Result<()> {
        for message in &messages {
            self.send(message).await?;
        }
        self.stream.shutdown().await?;
        // The receiver of a farewell may close the whole connection instead of the stream.
        let _ = self.stream.read(&mut [0]).await;
        Ok(())
    }

    /// Fetches the entries that this node lacks.
    pub(super) async fn pull(mut self) -> io::Result<()> {
        self.send(&RosterMessage::Pull).await?;
        let Some(RosterMessage::Buckets(sums)) = self.receive().await? else {
            return Err(out_of_turn());
        };
        let held = Held::new(&self.directory.prints(), &sums);
        self.send(&RosterMessage::Held(held)).await?;
        self.serve().await
    }

    /// Asks the member to release the connection. Returns true if it agrees.
    pub(super) async fn release(mut self) -> io::Result<bool> {
        self.send(&RosterMessage::Release).await?;
        Ok(self.receive().await? == Some(RosterMessage::Agreed))
    }

    /// Handles the member's messages until the stream ends.
    pub(super) async fn serve(mut self) -> io::Result<()> {
        for _ in 0..limits::ROSTER_STREAM_MESSAGES {
            let event = match self.receive().await? {
                None => break,
                Some(RosterMessage::Entries(roster)) => RosterEvent::Changed(apply_roster(
                    self.peer,
                    roster,
                    &self.directory.membership,
                )),
                Some(RosterMessage::Cards(cards)) => RosterEvent::Changed(self.apply_cards(cards)),
                Some(RosterMessage::Verdicts(convictions)) => {
                    let convictions =
                        convictions.iter().filter(|it| self.directory.learn_conviction(it)).count();
                    RosterEvent::Changed(RosterChanges { convictions, ..Default::default() })
                }
                Some(RosterMessage::Total(total)) => RosterEvent::Total(self.peer, total),
                Some(RosterMessage::Pull) => return self.serve_pull().await,
                Some(RosterMessage::Release) => return self.serve_release().await,
                Some(_) => return Err(out_of_turn()),
            };
            // Fails only when the network is shutting down.
            let _ = self.events.send(event).await;
        }
        Ok(())
    }

    fn apply_cards(&self, mut cards: Vec<Card>) -> RosterChanges {
        if self.directory.membership.lock().is_volunteer(self.peer) {
            cards.retain(|card| card.certificate.peer() == self.peer);
        }
        let learn = |card: Card| {
            let peer = card.certificate.peer();
            matches!(self.directory.learn_card(card, peer == self.peer), Ok(true)).then_some(peer)
        };
        RosterChanges {
            members: cards.into_iter().filter_map(learn).collect(),
            ..Default::default()
        }
    }

    async fn serve_pull(mut self) -> io::Result<()> {
        let sums = differences::buckets(&self.directory.prints());
        self.send(&RosterMessage::Buckets(sums)).await?;
        let Some(RosterMessage::Held(held)) = self.receive().await? else {
            return Err(out_of_turn());
        };
        let (roster, cards) = self.directory.missing(&held);
        let convictions = self.directory.missing_convictions(&held);
        let mut all = messages(roster, &cards);
        all.extend(
            convictions
                .chunks(limits::ROSTER_ENTRIES)
                .map(|it| RosterMessage::Verdicts(it.to_vec())),
        );
        self.push(all).await
    }

    async fn serve_release(self) -> io::Result<()> {
        let (reply, answer) = oneshot::channel();
        let _ = self.events.send(RosterEvent::Release(self.peer, reply)).await;
        let agreed = answer.await.is_ok_and(|agrees| agrees).then_some(RosterMessage::Agreed);
        self.push(Vec::from_iter(agreed)).await
    }

    async fn send(&mut self, message: &RosterMessage) -> io::Result<()> {
        let bytes = message.encode().map_err(io::Error::other)?;
        frame::send(&mut self.stream, &bytes, limits::ROSTER_PATIENCE).await
    }

    async fn receive(&mut self) -> io::Result<Option<RosterMessage>> {
        let bytes_max = limits::ROSTER_MESSAGE_BYTES;
        let bytes = frame::read(&mut self.stream, bytes_max, limits::ROSTER_PATIENCE).await?;
        bytes.as_deref().map(RosterMessage::decode).transpose().map_err(io::Error::other)
    }
}

fn out_of_turn() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "a message out of turn")
}
