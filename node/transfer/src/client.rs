//! One request and its answer. Streams are reused for later requests.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use mesh_node_net::frame;
use mesh_node_net::kept_streams::KeptStreams;
use mesh_node_net::{BoxStream, Network, NetworkError, Service};
use mesh_protocol::codec::{CodecError, Message};
use mesh_protocol::limits;
use mesh_protocol::outboard;
use mesh_protocol::peer::PeerId;
use mesh_protocol::sched::forwarding::{ForwarderEnd, NetworkLinks};
use mesh_protocol::time::{Span, Time};
use mesh_protocol::wire::forwarding::{Ask, Notice, Referral, Role};
use mesh_protocol::wire::transfer::{Answer, AnswerPart, AnswerTracker, Encoding, Want};
use parking_lot::Mutex;
use thiserror::Error;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};
use tokio::time::Instant;

use super::compression;
use super::traffic::Ledger;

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
    Referred { item: usize, referral: Referral, root: Option<outboard::Root> },
}

/// Time limit for an answer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum TimeLimit {
    /// Short: other peers may have the object, too.
    Brief,
    /// Long, and renewed with each piece: no other peer has the object.
    Patient,
    /// For a forwarder, whose bytes the origin has too.
    Forwarder(Span),
}

/// Manner of a request.
#[derive(Clone, Debug)]
pub(super) struct Request {
    /// Role of the peer in a forwarded transfer; `None` for a plain one.
    pub(super) role: Option<Role>,
    pub(super) time_limit: TimeLimit,
}

impl Request {
    pub(super) fn plain(time_limit: TimeLimit) -> Self {
        Self { role: None, time_limit }
    }
}

impl TimeLimit {
    fn span(self) -> Span {
        match self {
            Self::Brief => limits::TRANSFER_BRIEF,
            Self::Patient => limits::TRANSFER_ANSWER,
            Self::Forwarder(span) => span,
        }
    }
}

pub(super) struct TransferClient {
    network: Arc<dyn Network>,
    traffic: Arc<Ledger>,
    idle: KeptStreams<Target>,
    links: Mutex<NetworkLinks>,
    start: Instant,
    permits: Semaphore,
    /// Permits of each peer with running requests.
    of_peers: Mutex<BTreeMap<PeerId, Arc<Semaphore>>>,
}

/// A peer, and the service of a stream to it.
type Target = (PeerId, Service);

/// Permission for one request to one peer.
type Permit<'a> = (OwnedSemaphorePermit, SemaphorePermit<'a>);

/// An answer that is arriving.
pub(super) struct PendingAnswer<'a> {
    client: &'a TransferClient,
    target: Target,
    stream: BoxStream,
    expected: AnswerTracker,
    first: Option<ReceivedPart>,
    time_limit: TimeLimit,
    deadline: Instant,
    /// Time of the request, and the time from then until the first frame of the answer.
    times: (Instant, Option<Span>),
    received_bytes: u64,
    permit: Permit<'a>,
}

impl TransferClient {
    pub(super) fn new(network: Arc<dyn Network>, traffic: Arc<Ledger>) -> Self {
        let permits = Semaphore::new(limits::TRANSFER_STREAMS);
        let idle = KeptStreams::new(limits::TRANSFER_KEPT);
        let (links, of_peers) = Default::default();
        Self { network, traffic, idle, links, start: Instant::now(), permits, of_peers }
    }

    pub(super) fn own(&self) -> PeerId {
        self.network.own()
    }

    fn now(&self) -> Time {
        Time::ZERO + self.start.elapsed().into()
    }

    /// See [`NetworkLinks::role_of`].
    pub(super) fn role_of(&self, origin: PeerId, failed: &BTreeSet<PeerId>) -> Option<Role> {
        self.links.lock().role_of(self.now(), origin, failed)
    }

    /// See [`NetworkLinks::needs_sample`].
    pub(super) fn needs_sample(&self, origin: PeerId) -> bool {
        self.links.lock().needs_sample(origin)
    }

    /// See [`NetworkLinks::patience`].
    pub(super) fn patience(&self, origin: PeerId, bytes: u64) -> Span {
        self.links.lock().patience(origin, bytes)
    }

    /// Records the end of a request to a forwarder.
    pub(super) fn record_forwarder(&self, forwarder: PeerId, error: Option<&AskError>) {
        let end = match error {
            None => ForwarderEnd::Answered,
            Some(AskError::Network(_)) => ForwarderEnd::Unreachable,
            Some(_) => ForwarderEnd::Failed,
        };
        self.links.lock().record_forwarder(self.now(), forwarder, end);
    }

    /// Sends a request, and waits for the beginning of the answer.
    pub(super) async fn ask(
        &self,
        peer: PeerId,
        want: Want,
        Request { role, time_limit }: Request,
    ) -> Result<PendingAnswer<'_>, AskError> {
        if let Some(role) = role {
            let ask = Ask { want: want.clone(), role };
            match self.send((peer, Service::Relay), &ask.encode()?, ask.want, time_limit).await {
                // One side is a volunteer, which has only plain transfers.
                Err(AskError::Network(NetworkError::Refused(..))) => {}
                // The peer has closed the stream without an answer.
                Err(AskError::Broken(error)) if error.kind() != io::ErrorKind::TimedOut => {}
                asked => return asked,
            }
        }
        self.send((peer, Service::Transfer), &want.encode()?, want, time_limit).await
    }

    async fn send(
        &self,
        target: Target,
        encoded: &[u8],
        want: Want,
        time_limit: TimeLimit,
    ) -> Result<PendingAnswer<'_>, AskError> {
        let mut permit = self.permit(target.0).await?;
        let deadline = Instant::now() + time_limit.span().into();
        let mut request = Vec::new();
        frame::append(&mut request, encoded);
        let pending = |stream, permit| PendingAnswer {
            client: self,
            target,
            stream,
            expected: AnswerTracker::new(want.clone()),
            first: None,
            time_limit,
            deadline,
            times: (Instant::now(), None),
            received_bytes: 0,
            permit,
        };
        if let Some(stream) = self.idle.take(&target) {
            // The peer may have closed the stream, or reconnected.
            match pending(stream, permit).begin(&request).await {
                Err((AskError::Broken(_), returned)) => permit = returned,
                result => return result.map_err(|(error, _)| error),
            }
        }
        let (peer, service) = target;
        let silence = limits::TRANSFER_SILENCE.min(time_limit.span());
        let opened = tokio::time::timeout(silence.into(), self.network.open(peer, service)).await;
        let stream = opened.unwrap_or(Err(NetworkError::TimedOut(peer)))?;
        pending(stream, permit).begin(&request).await.map_err(|(error, _)| error)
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

    /// Records the speed, and keeps the stream for later requests, if the answer is complete.
    pub(super) fn end(self) {
        if let (true, (asked, Some(first))) = (self.expected.is_complete(), self.times) {
            let (peer, whole) = (self.target.0, asked.elapsed().into());
            self.client.links.lock().record_answer(peer, self.received_bytes, first, whole);
            self.client.idle.keep(self.target, self.stream);
        }
    }

    async fn read(&mut self) -> Result<ReceivedPart, AskError> {
        let left = self.deadline.saturating_duration_since(Instant::now());
        // A slow answer never triggers the timeout for silence, so it needs a deadline.
        let next = tokio::time::timeout(left, self.read_next());
        next.await.unwrap_or(Err(AskError::TooSlow))
    }

    async fn read_next(&mut self) -> Result<ReceivedPart, AskError> {
        let answer = loop {
            let header = self.frame(limits::TRANSFER_HEADER_BYTES).await?;
            self.times.1.get_or_insert(self.times.0.elapsed().into());
            if self.target.1 != Service::Relay || !header.starts_with(&Notice::FORMAT.magic) {
                break Answer::decode(&header)?;
            }
            if let Notice::Referred { item, referral, root } = Notice::decode(&header)? {
                self.expected.accept(&Answer::Missing { item })?;
                let root = root.map(outboard::Root::from_bytes);
                return Ok(ReceivedPart::Referred { item: item as usize, referral, root });
            }
        };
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
        let pieces = |bytes: u64| bytes / u64::from(limits::TRANSFER_PIECE_BYTES);
        let before = pieces(self.received_bytes);
        self.received_bytes += bytes.len() as u64;
        if self.time_limit == TimeLimit::Patient && pieces(self.received_bytes) > before {
            self.deadline = Instant::now() + self.time_limit.span().into();
        }
        self.client.traffic.received(self.target.0, bytes.len() as u64);
        Ok(ReceivedPart::Bytes { item, start, bytes, last, proof })
    }

    async fn frame(&mut self, max: u64) -> Result<Vec<u8>, AskError> {
        let read = frame::read(&mut self.stream, max, limits::TRANSFER_SILENCE).await?;
        Ok(read.ok_or(io::Error::from(io::ErrorKind::UnexpectedEof))?)
    }
}
