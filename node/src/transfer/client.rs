//! One request and its answer. Streams are reused for later requests.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use mesh_protocol::codec::{CodecError, Message};
use mesh_protocol::limits;
use mesh_protocol::outboard;
use mesh_protocol::peer::PeerId;
use mesh_protocol::time::Span;
use mesh_protocol::wire::transfer::{Answer, AnswerPart, AnswerTracker, Encoding, Want};
use parking_lot::Mutex;
use thiserror::Error;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};
use tokio::time::Instant;

use super::compression;
use super::traffic::Ledger;
use crate::frame;
use crate::net::{BoxStream, Network, NetworkError, Service};

/// Reason why there is no complete answer.
#[derive(Debug, Error)]
pub(super) enum AskError {
    #[error("{0}")]
    Network(#[from] NetworkError),
    #[error("its stream broke: {0}")]
    Broken(#[from] io::Error),
    #[error("it broke the rules of the transfer protocol: {0}")]
    Rules(#[from] CodecError),
    #[error("its answer took too long")]
    TooSlow,
}

/// Part of an answer.
pub(super) enum ReceivedPart {
    Bytes { item: usize, start: u64, bytes: Vec<u8>, last: bool, proof: Vec<outboard::NodeHash> },
    Missing,
}

/// Time limit for an answer, however steadily it arrives.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum TimeLimit {
    /// Short: other peers may have the object, too.
    Brief,
    /// Long: no other peer has the object.
    Patient,
}

impl TimeLimit {
    fn span(self) -> Span {
        match self {
            Self::Brief => limits::TRANSFER_BRIEF,
            Self::Patient => limits::TRANSFER_ANSWER,
        }
    }
}

pub(super) struct TransferClient {
    network: Arc<dyn Network>,
    traffic: Arc<Ledger>,
    idle: Mutex<BTreeMap<PeerId, Vec<(BoxStream, Instant)>>>,
    permits: Semaphore,
    /// Permits of each peer with running requests.
    of_peers: Mutex<BTreeMap<PeerId, Arc<Semaphore>>>,
}

/// Permission for one request to one peer.
type Permit<'a> = (OwnedSemaphorePermit, SemaphorePermit<'a>);

/// An answer that is arriving.
pub(super) struct PendingAnswer<'a> {
    client: &'a TransferClient,
    peer: PeerId,
    stream: BoxStream,
    expected: AnswerTracker,
    first: Option<ReceivedPart>,
    deadline: Instant,
    permit: Permit<'a>,
}

impl TransferClient {
    pub(super) fn new(network: Arc<dyn Network>, traffic: Arc<Ledger>) -> Self {
        let permits = Semaphore::new(limits::TRANSFER_STREAMS);
        Self { network, traffic, idle: Mutex::default(), permits, of_peers: Mutex::default() }
    }

    /// Sends a request, and waits for the beginning of the answer.
    pub(super) async fn ask(
        &self,
        peer: PeerId,
        want: Want,
        time_limit: TimeLimit,
    ) -> Result<PendingAnswer<'_>, AskError> {
        let permit = self.permit(peer).await?;
        let deadline = Instant::now() + time_limit.span().into();
        let mut request = Vec::new();
        frame::append(&mut request, &want.encode()?);
        let expected = AnswerTracker::new(want);
        if let Some(stream) = self.take(peer) {
            let pending = PendingAnswer {
                client: self,
                peer,
                stream,
                expected: expected.clone(),
                first: None,
                deadline,
                permit,
            };
            // The peer may have closed the stream, or reconnected.
            match pending.begin(&request).await {
                Err((AskError::Broken(_), permit)) => {
                    self.ask_on_new_stream(peer, expected, deadline, permit, &request).await
                }
                result => result.map_err(|(error, _)| error),
            }
        } else {
            self.ask_on_new_stream(peer, expected, deadline, permit, &request).await
        }
    }

    /// Acquires the peer's permit before the common one, so that requests waiting for a slow peer
    /// do not block requests to others.
    async fn permit(&self, peer: PeerId) -> Result<Permit<'_>, NetworkError> {
        let of_peer = {
            let mut of_peers = self.of_peers.lock();
            of_peers.retain(|_, semaphore| Arc::strong_count(semaphore) > 1);
            let new = || Arc::new(Semaphore::new(limits::TRANSFER_PER_PEER));
            Arc::clone(of_peers.entry(peer).or_insert_with(new))
        };
        // The semaphores are never closed.
        let of_peer = of_peer.acquire_owned().await.map_err(|_| NetworkError::Closed)?;
        let of_all = self.permits.acquire().await.map_err(|_| NetworkError::Closed)?;
        Ok((of_peer, of_all))
    }

    async fn ask_on_new_stream<'a>(
        &'a self,
        peer: PeerId,
        expected: AnswerTracker,
        deadline: Instant,
        permit: Permit<'a>,
        request: &[u8],
    ) -> Result<PendingAnswer<'a>, AskError> {
        let open = self.network.open(peer, Service::Transfer);
        let opened = tokio::time::timeout(limits::TRANSFER_SILENCE.into(), open).await;
        let stream = opened.unwrap_or(Err(NetworkError::TimedOut(peer)))?;
        let pending =
            PendingAnswer { client: self, peer, stream, expected, first: None, deadline, permit };
        pending.begin(request).await.map_err(|(error, _)| error)
    }

    fn take(&self, peer: PeerId) -> Option<BoxStream> {
        let mut idle = self.idle.lock();
        let streams = idle.get_mut(&peer)?;
        let (stream, since) = streams.pop()?;
        // The peer closes streams that idle for too long. The other streams are older.
        if since.elapsed() < (limits::TRANSFER_IDLE / 2).into() {
            return Some(stream);
        }
        idle.remove(&peer);
        None
    }

    fn keep(&self, peer: PeerId, stream: BoxStream) {
        let mut idle = self.idle.lock();
        if idle.len() >= limits::SCORES_KEPT {
            idle.clear();
        }
        let streams = idle.entry(peer).or_default();
        if streams.len() < limits::TRANSFER_KEPT {
            streams.push((stream, Instant::now()));
        }
    }
}

impl<'a> PendingAnswer<'a> {
    async fn begin(mut self, request: &[u8]) -> Result<Self, (AskError, Permit<'a>)> {
        let begun = match frame::write(&mut self.stream, request, limits::TRANSFER_SILENCE).await {
            Ok(()) => self.read().await,
            Err(error) => Err(error.into()),
        };
        match begun {
            Ok(first) => {
                self.first = Some(first);
                Ok(self)
            }
            Err(error) => Err((error, self.permit)),
        }
    }

    /// Returns the next part of the answer, or `None` if it is complete.
    pub(super) async fn next(&mut self) -> Result<Option<ReceivedPart>, AskError> {
        if let Some(first) = self.first.take() {
            return Ok(Some(first));
        }
        match self.expected.is_complete() {
            true => Ok(None),
            false => self.read().await.map(Some),
        }
    }

    /// Keeps the stream for later requests if the answer is complete.
    pub(super) fn end(self) {
        if self.expected.is_complete() {
            self.client.keep(self.peer, self.stream);
        }
    }

    async fn read(&mut self) -> Result<ReceivedPart, AskError> {
        let left = self.deadline.saturating_duration_since(Instant::now());
        // A slow answer never triggers the timeout for silence, so it needs a deadline.
        let next = tokio::time::timeout(left, self.read_next());
        next.await.unwrap_or(Err(AskError::TooSlow))
    }

    async fn read_next(&mut self) -> Result<ReceivedPart, AskError> {
        let answer = self.frame(limits::TRANSFER_HEADER_BYTES).await?;
        let answer = Answer::decode(&answer)?;
        let part = self.expected.accept(&answer)?;
        let (
            AnswerPart::Bytes { item, start, last },
            Answer::Piece { length, encoding, proof, .. },
        ) = (part, answer)
        else {
            return Ok(ReceivedPart::Missing);
        };
        let malformed = |error: io::Error| CodecError::Malformed(error.to_string());
        let bytes = match encoding {
            Encoding::Plain => self.frame(length.into()).await?,
            Encoding::Zstd(written) => {
                let packed = self.frame(written.into()).await?;
                compression::unpack(&packed, length as usize).map_err(malformed)?
            }
        };
        if bytes.len() != length as usize {
            return Err(malformed(io::Error::other("a piece has the wrong length")).into());
        }
        self.client.traffic.received(self.peer, bytes.len() as u64);
        Ok(ReceivedPart::Bytes { item, start, bytes, last, proof })
    }

    async fn frame(&mut self, max: u64) -> Result<Vec<u8>, AskError> {
        let read = frame::read(&mut self.stream, max, limits::TRANSFER_SILENCE).await?;
        Ok(read.ok_or(io::Error::from(io::ErrorKind::UnexpectedEof))?)
    }
}
