//! Opens the connections that continue after their request: sessions, subscriptions and answerers.

use std::io;
use std::path::Path;

use mesh_node_net::frame;
use mesh_protocol::codec;
use tokio::net::UnixStream;

use super::{AskError, PATIENCE, REPLY, REQUEST, Reply, Request};

/// Sends a request after which the connection continues. Returns `None` if no node is running.
pub(super) async fn connect(
    home: &Path,
    request: &Request,
) -> Result<Option<UnixStream>, AskError> {
    let mut stream = match UnixStream::connect(super::socket(home)).await {
        Ok(stream) => stream,
        Err(error) if super::is_nobody(&error) => return Ok(None),
        Err(error) => return Err(error.into()),
    };
    let request = codec::encode(REQUEST, request).map_err(io::Error::other)?;
    frame::send(&mut stream, &request, PATIENCE).await?;
    let reply = frame::read(&mut stream, REPLY.bytes_max, PATIENCE).await?;
    match codec::decode(REPLY, &reply.ok_or(AskError::Silent)?)? {
        Reply::Done => Ok(Some(stream)),
        Reply::Failed(text) => Err(io::Error::other(text).into()),
        _ => Err(io::Error::other("unexpected reply").into()),
    }
}
