//! The connection on which a command receives the snapshots of the pool.

use std::io;
use std::path::Path;

use mesh_protocol::time::Span;
use tokio::io::AsyncReadExt;
use tokio::net::UnixStream;

use super::opening::connect;
use super::{AskError, REPLY, Request};
use crate::activity::Snapshots;
use crate::frame;

/// Receiver of [snapshots](crate::activity::Pool). One that reads slowly skips some, and delays nothing.
pub struct Subscription(UnixStream);

impl Subscription {
    /// Subscribes at the node of a home; `None` if none is running.
    pub async fn open(home: &Path) -> Result<Option<Self>, AskError> {
        Ok(connect(home, &Request::Watch).await?.map(Self))
    }

    /// Waits for a snapshot that differs from the last one, and returns it as JSON; `None` if the node has ended.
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
            _ = stream.read_u8() => return Ok(()),
        }
    }
}
