//! The connection on which a command receives the snapshots of the pool.

use std::io;
use std::path::Path;

use mesh_node_net::frame;
use mesh_protocol::time::Span;
use tokio::io::AsyncReadExt;
use tokio::net::UnixStream;

use super::opening::connect;
use super::{AskError, REPLY, Request};
use crate::watchers::Snapshots;

/// Interval at which a node repeats a snapshot that has not changed, so that its silence means something.
const REPEAT: Span = Span::from_s(2);

/// Receiver of [snapshots](crate::activity::Pool). One that reads slowly skips some, and delays nothing.
pub struct Subscription(UnixStream);

impl Subscription {
    /// Time without a snapshot after which the last one is out of date.
    pub const PATIENCE: Span = REPEAT.saturating_mul(4);

    /// Subscribes at the node of a home; `None` if none is running.
    pub async fn open(home: &Path) -> Result<Option<Self>, AskError> {
        Ok(connect(home, &Request::Watch).await?.map(Self))
    }

    /// Waits for the next snapshot, and returns it as JSON; `None` if the node has ended.
    pub async fn next(&mut self) -> Option<String> {
        String::from_utf8(frame::read(&mut self.0, REPLY.bytes_max, Span::MAX).await.ok()??).ok()
    }
}

/// Sends snapshots until the command is gone.
pub(super) async fn serve(mut stream: UnixStream, mut snapshots: Snapshots) -> io::Result<()> {
    loop {
        if let Some(json) = snapshots.latest() {
            frame::send(&mut stream, json.as_bytes(), Span::MAX).await?;
        }
        tokio::select! {
            changed = snapshots.changed() => changed.map_err(io::Error::other)?,
            () = tokio::time::sleep(REPEAT.into()) => {}
            _ = stream.read_u8() => return Ok(()),
        }
    }
}
