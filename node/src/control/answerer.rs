//! The connection on which a command answers the queries of a thunk's jobs.

use std::io;
use std::path::Path;
use std::time::Duration;

use mesh_node_net::frame;
use mesh_protocol::limits;
use mesh_protocol::name::ThunkName;
use mesh_protocol::time::Span;
use tokio::net::UnixStream;
use tokio::sync::Semaphore;

use super::opening::connect;
use super::{AskError, Request};

/// Turns to answer. The first queries of a whole team arrive together, and each answer takes several MiB for a moment.
static TURNS: Semaphore = Semaphore::const_new(2);

/// Time after which a query is answered out of turn. Others may be hashing large files.
const TURN_PATIENCE: Duration = Duration::from_secs(1);

/// Receiver of the queries of one thunk, on whichever members it runs.
pub struct Answerer(UnixStream);

impl Answerer {
    /// Registers with the node of a home.
    pub async fn register(home: &Path, thunk: ThunkName) -> Result<Self, AskError> {
        connect(home, &Request::Answer(thunk)).await?.map(Self).ok_or(AskError::Silent)
    }

    /// Answers queries until the node is gone.
    pub async fn serve(mut self, mut answer: impl FnMut(&[u8]) -> Vec<u8>) -> io::Result<!> {
        while let Some(query) = frame::read(&mut self.0, limits::QUERY_BYTES, Span::MAX).await? {
            let _turn = tokio::time::timeout(TURN_PATIENCE, TURNS.acquire()).await;
            frame::send(&mut self.0, &answer(&query), Span::MAX).await?;
        }
        Err(io::Error::other("this machine's node has stopped"))
    }
}
