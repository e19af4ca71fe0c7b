//! Version 2 of the roster stream, on which rosters travel as differences. A [`Dialogue`] answers its messages.

use std::io;

use mesh_protocol::codec::Message as _;
use mesh_protocol::limits;
use mesh_protocol::overlay::roster::{Dialogue, Step};
use mesh_protocol::peer::PeerId;
use mesh_protocol::wire::card::RosterMessage;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::{mpsc, oneshot};

use super::directory::SharedDirectory;
use super::identity::Ed25519;
use super::member_stream::MemberStream;
use super::membership::now_s;
use crate::frame;

/// Message from a roster stream to the event loop.
pub(super) enum RosterEvent {
    Changed(mesh_protocol::overlay::roster::RosterChanges),
    /// Sum of the fingerprints of a member's roster.
    Total(PeerId, u64),
    /// A member asks to release its connection. The reply is true to agree.
    Release(PeerId, oneshot::Sender<bool>),
}

/// One roster stream to a member.
pub(super) struct RosterStream {
    pub(super) stream: MemberStream,
    pub(super) peer: PeerId,
    pub(super) directory: SharedDirectory,
    pub(super) events: mpsc::Sender<RosterEvent>,
}

impl RosterStream {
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

    /// Asks the member to release the connection. Returns true if it agrees.
    pub(super) async fn release(mut self) -> io::Result<bool> {
        self.send(&RosterMessage::Release).await?;
        Ok(self.receive().await? == Some(RosterMessage::Agreed))
    }

    /// Fetches the entries that this node lacks.
    pub(super) async fn pull(mut self) -> io::Result<()> {
        let (dialogue, first) = Dialogue::pull(self.peer);
        self.send(&first).await?;
        self.run(dialogue).await
    }

    /// Handles the member's messages until the stream ends.
    pub(super) async fn run(mut self, mut dialogue: Dialogue) -> io::Result<()> {
        // The buckets of a pull come before the entries.
        for _ in 0..=limits::ROSTER_STREAM_MESSAGES {
            let Some(message) = self.receive().await? else { break };
            let step = dialogue.handle(now_s(), message, &self.directory, &Ed25519);
            // Sending an event fails only when the network is shutting down.
            match step.map_err(io::Error::other)? {
                Step::Changed(changes) => {
                    drop(self.events.send(RosterEvent::Changed(changes)).await)
                }
                Step::Total(total) => {
                    drop(self.events.send(RosterEvent::Total(self.peer, total)).await)
                }
                Step::Reply(message) => self.send(&message).await?,
                Step::Finish(messages) => return self.push(messages).await,
                Step::Release => return self.serve_release().await,
            }
        }
        dialogue.end().map_err(io::Error::other)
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
