//! Streams on which this node uses the caches of other members.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use mesh_node_net::kept_streams::KeptStreams;
use mesh_node_net::{BoxStream, Network, Service, frame};
use mesh_protocol::codec::Message;
use mesh_protocol::limits;
use mesh_protocol::peer::PeerId;
use mesh_protocol::time::Span;
use mesh_protocol::wire::cache::{CacheRequest, CacheResponse};
use parking_lot::Mutex;
use tokio::sync::Semaphore;

/// Maximum number of streams to one peer: half of the number that it serves, because after a
/// reconnection it may still count the old ones.
const STREAMS: usize = limits::RECORDS_SERVED_PER_PEER / 2;

pub(crate) struct CacheClient {
    network: Arc<dyn Network>,
    /// Permits for the streams to each peer.
    permits: Mutex<BTreeMap<PeerId, Arc<Semaphore>>>,
    idle: KeptStreams<PeerId>,
}

impl CacheClient {
    pub(crate) fn new(network: Arc<dyn Network>) -> Self {
        Self { network, permits: Mutex::default(), idle: KeptStreams::new(STREAMS) }
    }

    pub(crate) fn forget(&self, peer: PeerId) {
        self.permits.lock().remove(&peer);
        self.idle.forget(&peer);
    }

    /// Sends a request, and returns the response. Fails after `patience`.
    pub(crate) async fn ask(
        &self,
        peer: PeerId,
        request: &CacheRequest,
        patience: Span,
    ) -> io::Result<CacheResponse> {
        let bytes = request.encode().map_err(io::Error::other)?;
        tokio::time::timeout(patience.into(), self.ask_bytes(peer, &bytes, patience)).await?
    }

    async fn ask_bytes(
        &self,
        peer: PeerId,
        bytes: &[u8],
        patience: Span,
    ) -> io::Result<CacheResponse> {
        let new = || Arc::new(Semaphore::new(STREAMS));
        let permits = Arc::clone(self.permits.lock().entry(peer).or_insert_with(new));
        let _permit = permits.acquire().await.map_err(io::Error::other)?;
        // The peer closes idle streams, so a failure on an old stream does not mean that it is
        // gone.
        while let Some(mut stream) = self.idle.take(&peer) {
            if let Ok(response) = exchange(&mut stream, bytes, patience).await {
                self.idle.keep(peer, stream);
                return Ok(response);
            }
        }
        let mut stream = self.network.open(peer, Service::Cache).await.map_err(io::Error::other)?;
        let response = exchange(&mut stream, bytes, patience).await?;
        self.idle.keep(peer, stream);
        Ok(response)
    }
}

async fn exchange(
    stream: &mut BoxStream,
    bytes: &[u8],
    patience: Span,
) -> io::Result<CacheResponse> {
    frame::send(stream, bytes, patience).await?;
    frame::read_message(stream, patience).await?.ok_or(io::ErrorKind::UnexpectedEof.into())
}

/// Returns the error for a response of the wrong kind or size.
pub(crate) fn unfit() -> io::Error {
    io::Error::other("its answer does not fit the request")
}
