//! Streams on which this node sends records, copies and queries to other members.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use mesh_protocol::codec::Message;
use mesh_protocol::limits;
use mesh_protocol::peer::PeerId;
use mesh_protocol::time::Span;
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use crate::frame;
use crate::net::kept_streams::KeptStreams;
use crate::net::{BoxStream, Network, NetworkError, Service};

/// Maximum number of streams to one peer: half of the number that it serves, because after a
/// reconnection it may still count the old ones.
const STREAMS: usize = limits::RECORDS_SERVED_PER_PEER / 2;

pub(super) struct RecordsClient {
    network: Arc<dyn Network>,
    service: Service,
    /// Members whose release lacks the service.
    refusers: Mutex<BTreeSet<PeerId>>,
    /// Permits for the streams to each peer.
    permits: Mutex<BTreeMap<PeerId, Arc<Semaphore>>>,
    idle: KeptStreams<PeerId>,
}

impl RecordsClient {
    pub(super) fn new(network: Arc<dyn Network>, service: Service) -> Self {
        let (refusers, permits) = Default::default();
        Self { network, service, refusers, permits, idle: KeptStreams::new(STREAMS) }
    }

    pub(super) fn forget(&self, peer: PeerId) {
        self.permits.lock().remove(&peer);
        self.refusers.lock().remove(&peer);
        self.idle.forget(&peer);
    }

    /// Returns true if a member has turned out to lack the service.
    pub(super) fn is_refused_by(&self, peer: PeerId) -> bool {
        self.refusers.lock().contains(&peer)
    }

    fn permits_of(&self, peer: PeerId) -> Arc<Semaphore> {
        let mut permits = self.permits.lock();
        Arc::clone(permits.entry(peer).or_insert_with(|| Arc::new(Semaphore::new(STREAMS))))
    }

    /// Sends a request, and returns the response. Fails after `patience`.
    pub(super) async fn ask<Response: Message>(
        &self,
        peer: PeerId,
        request: &impl Message,
        patience: Span,
    ) -> io::Result<Response> {
        let bytes = request.encode().map_err(io::Error::other)?;
        let mut buffer = Vec::with_capacity(bytes.len() + 4);
        frame::append(&mut buffer, &bytes);
        let response = self.ask_bytes(peer, &buffer, patience);
        let response = tokio::time::timeout(patience.into(), response).await;
        response.unwrap_or(Err(io::ErrorKind::TimedOut.into()))
    }

    async fn ask_bytes<Response: Message>(
        &self,
        peer: PeerId,
        bytes: &[u8],
        patience: Span,
    ) -> io::Result<Response> {
        let _permit = self.permits_of(peer).acquire_owned().await.map_err(io::Error::other)?;
        // The peer closes idle streams, so a failure on an old stream does not mean that it is
        // gone.
        while let Some(mut stream) = self.idle.take(&peer) {
            if let Ok(response) = exchange(&mut stream, bytes, patience).await {
                self.idle.keep(peer, stream);
                return Ok(response);
            }
        }
        let opened = self.network.open(peer, self.service).await;
        if matches!(opened, Err(NetworkError::Refused(..))) {
            self.refusers.lock().insert(peer);
        }
        let mut stream = opened.map_err(io::Error::other)?;
        let response = exchange(&mut stream, bytes, patience).await?;
        self.idle.keep(peer, stream);
        Ok(response)
    }
}

async fn exchange<Response: Message>(
    stream: &mut BoxStream,
    bytes: &[u8],
    patience: Span,
) -> io::Result<Response> {
    frame::write(stream, bytes, patience).await?;
    let response = frame::read(stream, Response::FORMAT.bytes_max, patience).await?;
    let response = response.ok_or(io::ErrorKind::UnexpectedEof)?;
    Response::decode(&response).map_err(io::Error::other)
}
