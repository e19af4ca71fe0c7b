//! Exchanges whole rosters on version 1 of their stream, as release 0.1.0 does.

use std::io;

use mesh_protocol::codec::Message as _;
use mesh_protocol::limits;
use mesh_protocol::overlay::roster::RosterChanges;
use mesh_protocol::peer::PeerId;
use mesh_protocol::time::Span;
use mesh_protocol::wire::roster::Roster;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::{mpsc, oneshot};

use super::directory::SharedDirectory;
use crate::frame;

/// Message from a roster stream to the event loop.
pub(super) enum RosterEvent {
    Changed(RosterChanges),
    /// Sum of the fingerprints of a member's roster.
    Total(PeerId, u64),
    /// A member asks to release its connection. The reply is true to agree.
    Release(PeerId, oneshot::Sender<bool>),
}

/// Sends a roster of any length, in as many messages as needed, and waits until the other end has read it. A node that
/// ended earlier would lose its farewell.
pub(super) async fn send_roster(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    roster: Roster,
) -> io::Result<()> {
    for roster in roster.split() {
        let bytes = roster.encode().map_err(io::Error::other)?;
        frame::send(&mut stream, &bytes, Span::MAX).await?;
    }
    stream.shutdown().await?;
    // The receiver of a farewell may close the whole connection instead of the stream.
    let _ = stream.read(&mut [0]).await;
    Ok(())
}

/// Receives the rosters of `from`, and sends what they change to `changes`, message by message.
pub(super) async fn receive_roster(
    mut stream: impl AsyncRead + Unpin,
    from: PeerId,
    directory: &SharedDirectory,
    changes: &mpsc::Sender<RosterEvent>,
) -> io::Result<()> {
    for _ in 0..limits::ROSTER_MESSAGES {
        let Some(bytes) = frame::read(&mut stream, limits::ROSTER_BYTES, Span::MAX).await? else {
            break;
        };
        let roster = Roster::decode(&bytes).map_err(io::Error::other)?;
        let applied = directory.intake(from).entries(roster);
        // Fails only when the network is shutting down.
        let _ = changes.send(RosterEvent::Changed(applied)).await;
    }
    Ok(())
}
