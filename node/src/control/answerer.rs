//! The connection on which a command answers the queries of a thunk's jobs.

use std::convert::Infallible;
use std::io;
use std::path::Path;

use mesh_protocol::limits;
use mesh_protocol::name::ThunkName;
use mesh_protocol::time::Span;
use tokio::net::UnixStream;

use super::session::connect;
use super::{AskError, Request};
use crate::frame;

/// Receiver of the queries of one thunk, on whichever members it runs.
pub struct Answerer(UnixStream);

impl Answerer {
    /// Registers with the node of a home.
    pub async fn register(home: &Path, thunk: ThunkName) -> Result<Self, AskError> {
        connect(home, &Request::Answer(thunk)).await?.map(Self).ok_or(AskError::Silent)
    }

    /// Answers queries until the node is gone.
    pub async fn serve(
        mut self,
        mut answer: impl FnMut(&[u8]) -> Vec<u8>,
    ) -> io::Result<Infallible> {
        while let Some(query) = frame::read(&mut self.0, limits::QUERY_BYTES, Span::MAX).await? {
            frame::send(&mut self.0, &answer(&query), Span::MAX).await?;
        }
        Err(io::Error::other("this machine's node has stopped"))
    }
}
