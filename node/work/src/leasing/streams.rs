//! Claim streams. Each has one task, which reads, verifies and writes messages. The leasing task
//! has the sending end of its queue.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use mesh_node_net::frame;
use mesh_node_net::identity::NodeKey;
use mesh_node_net::{BoxStream, Network, Service};
use mesh_node_transfer::{Readable, Transfers};
use mesh_protocol::codec::{CodecError, Message as _};
use mesh_protocol::limits;
use mesh_protocol::name::ValueName;
use mesh_protocol::peer::{PeerId, StreamId};
use mesh_protocol::sched::force::FailureClass;
use mesh_protocol::wire::claim::{
    FromRequester, FromWorker, InlineObject, LeaseFailure, LeaseId, Open,
};
use mesh_store::Store;
use parking_lot::Mutex;
use tokio::io::{AsyncWriteExt, ReadHalf, WriteHalf};
use tokio::sync::mpsc;

use super::compose::{Composer, LeaseDraft};
use super::{LeasingMessage, sign};

/// Maximum number of queued messages: granting, with terms, and cancelling all leases at once, and a reserve. A
/// queued message is small, because leases are composed when they are sent.
pub(super) const QUEUE_MAX: usize = 3 * limits::CLAIM_LEASES + 64;

/// Approximate maximum size of a worker's messages that are written together, in bytes.
const TOGETHER_BYTES: usize = 64 << 10;

/// The leasing task's end of a stream to a worker. Dropping it closes the stream after the queued
/// messages.
pub(super) type ToWorker = mpsc::Sender<Outgoing>;

/// The leasing task's end of a stream to a requester, likewise.
pub(super) type ToRequester = mpsc::Sender<FromWorker>;

/// Message to a worker.
pub(super) enum Outgoing {
    Message(FromRequester),
    Lease(LeaseDraft),
}

/// Components that the tasks of streams need.
#[derive(Clone)]
pub(super) struct ClaimStreams {
    pub(super) store: Store,
    pub(super) network: Arc<dyn Network>,
    pub(super) key: Arc<NodeKey>,
    /// Counts inlined bytes, and records peers that break rules.
    pub(super) transfers: Transfers,
    pub(super) inbox: mpsc::WeakSender<LeasingMessage>,
}

impl ClaimStreams {
    /// Serves a stream that a worker opened. The leases of a volunteer add to the objects that it may read.
    pub(super) fn serve(
        &self,
        id: StreamId,
        (peer, readable): (PeerId, Option<Readable>),
        stream: BoxStream,
    ) -> ToWorker {
        let (sender, queue) = mpsc::channel(QUEUE_MAX);
        let streams = self.clone();
        tokio::spawn(async move {
            let (read, write) = tokio::io::split(stream);
            let open = OpenLeases::default();
            let ended = tokio::select! {
                ended = streams.read_worker(id, peer, &open, read) => ended,
                ended = streams.write_worker((peer, readable), &open, queue, write) => ended,
            };
            if let Err(error) = ended {
                streams.transfers.record_stream_error(peer, &error);
                tracing::debug!(%peer, %error, "a worker's claim stream failed");
            }
            streams.send_to_task(LeasingMessage::ServedClosed(id)).await;
        });
        sender
    }

    /// Opens a stream to a requester.
    pub(super) fn claim(&self, id: StreamId, peer: PeerId, open: Open) -> ToRequester {
        let (sender, queue) = mpsc::channel(QUEUE_MAX);
        let streams = self.clone();
        tokio::spawn(async move {
            if let Err(error) = streams.claim_stream(id, peer, open, queue).await {
                streams.transfers.record_stream_error(peer, &error);
                tracing::debug!(%peer, %error, "a claim stream to a requester failed");
            }
            streams.send_to_task(LeasingMessage::ClaimClosed(id)).await;
        });
        sender
    }

    async fn claim_stream(
        &self,
        id: StreamId,
        peer: PeerId,
        open: Open,
        queue: mpsc::Receiver<FromWorker>,
    ) -> io::Result<()> {
        let opening = tokio::time::timeout(
            limits::CLAIM_TIMEOUT.into(),
            self.network.open(peer, Service::Claim),
        );
        let stream = opening.await?.map_err(io::Error::other)?;
        let (read, mut write) = tokio::io::split(stream);
        send(&mut write, FromWorker::Open(open).encode()).await?;
        tokio::select! {
            ended = self.read_requester(id, peer, read) => ended,
            ended = self.write_requester(peer, queue, write) => ended,
        }
    }

    async fn read_worker(
        &self,
        id: StreamId,
        peer: PeerId,
        open_leases: &OpenLeases,
        mut read: ReadHalf<BoxStream>,
    ) -> io::Result<()> {
        let first = frame::read(&mut read, limits::CLAIM_BYTES, limits::CLAIM_TIMEOUT);
        let Some(first) = tokio::time::timeout(limits::CLAIM_TIMEOUT.into(), first).await?? else {
            return Ok(());
        };
        let FromWorker::Open(open) = FromWorker::decode(&first).map_err(io::Error::other)? else {
            let what = "the first message of a claim is not Open";
            return Err(io::Error::other(CodecError::Malformed(what.to_owned())));
        };
        self.send_to_task(LeasingMessage::Opened(id, peer, open)).await;
        // The lease machine has the shorter timeout, and requeues the leases.
        while let Some(bytes) =
            frame::read(&mut read, limits::CLAIM_BYTES, limits::CLAIM_TIMEOUT.saturating_mul(2))
                .await?
        {
            let mut message = FromWorker::decode(&bytes).map_err(io::Error::other)?;
            drop(bytes);
            if let FromWorker::HandBack(leases) = &message {
                open_leases.end(leases);
            }
            if let FromWorker::Receipt(receipt) = &mut message {
                let mut objects = std::mem::take(&mut receipt.objects);
                if !open_leases.end([&receipt.lease]) {
                    // Only receipts for open leases may add objects to the store, or a peer could
                    // fill the disk.
                    objects.clear();
                }
                self.transfers.note(peer, bytes_of(&objects), 0);
                let checked = match &receipt.end {
                    Ok(signed) if sign::is_of(&*self.key, peer, signed) => {
                        self.keep_objects(objects, Some(signed.reduction.values().collect())).await
                    }
                    Ok(_) => Err("its signature is invalid".to_owned()),
                    Err(_) => Ok(()),
                };
                if let Err(reason) = checked {
                    self.transfers.lied(peer, reason.clone());
                    let class = FailureClass::Machine;
                    receipt.end = Err(LeaseFailure { class, reason });
                }
            }
            self.send_to_task(LeasingMessage::FromWorker(id, message)).await;
        }
        Ok(())
    }

    async fn read_requester(
        &self,
        id: StreamId,
        peer: PeerId,
        mut read: ReadHalf<BoxStream>,
    ) -> io::Result<()> {
        while let Some(bytes) =
            frame::read(&mut read, limits::CLAIM_BYTES, limits::CLAIM_TIMEOUT.saturating_mul(2))
                .await?
        {
            let mut message = FromRequester::decode(&bytes).map_err(io::Error::other)?;
            drop(bytes);
            if let FromRequester::Lease(lease) = &mut message {
                // Stores the objects before the lease starts, because later leases rely on them.
                let objects = std::mem::take(&mut lease.objects);
                self.transfers.note(peer, bytes_of(&objects), 0);
                let kept = self.keep_objects(objects, None).await;
                self.transfers.note_arrival();
                kept.map_err(|reason| io::Error::other(CodecError::Malformed(reason)))?;
            }
            self.send_to_task(LeasingMessage::FromRequester(id, message)).await;
        }
        Ok(())
    }

    /// Stores inlined objects, except those that are not in `named`. Fails if one does not match
    /// its name. Objects that cannot be stored are fetched later.
    async fn keep_objects(
        &self,
        objects: Vec<InlineObject>,
        named: Option<BTreeSet<ValueName>>,
    ) -> Result<(), String> {
        if objects.is_empty() {
            return Ok(());
        }
        let store = self.store.clone();
        let keep = move || {
            for InlineObject { name, bytes } in objects {
                if named.as_ref().is_some_and(|named| !named.contains(&name)) {
                    continue;
                }
                if ValueName::of(&bytes) != name {
                    return Err(format!("it sent false bytes for {name}"));
                }
                if let Err(error) = store.put_bytes(&bytes) {
                    tracing::warn!(%name, %error, "cannot store an inlined object; fetching it later");
                }
            }
            Ok(())
        };
        // An error means that this node is shutting down, which is not the sender's fault.
        tokio::task::spawn_blocking(keep).await.unwrap_or(Ok(()))
    }

    async fn write_worker(
        &self,
        (peer, readable): (PeerId, Option<Readable>),
        open_leases: &OpenLeases,
        mut queue: mpsc::Receiver<Outgoing>,
        mut write: WriteHalf<BoxStream>,
    ) -> io::Result<()> {
        let mut composer =
            Composer::new(self.store.clone(), self.transfers.clone(), peer, readable);
        while let Some(outgoing) = queue.recv().await {
            let message = match outgoing {
                Outgoing::Message(message) => {
                    match &message {
                        FromRequester::Cancel(leases) => drop(open_leases.end(leases)),
                        FromRequester::Terms(terms) => composer.set_terms(terms),
                        _ => {}
                    }
                    message
                }
                Outgoing::Lease(draft) => {
                    let composed;
                    (composer, composed) =
                        composer.compose(draft).await.map_err(io::Error::other)?;
                    self.transfers.note(peer, 0, bytes_of(&composed.objects));
                    open_leases.begin(composed.lease);
                    FromRequester::Lease(composed)
                }
            };
            send(&mut write, message.encode()).await?;
        }
        close(write).await
    }

    async fn write_requester(
        &self,
        peer: PeerId,
        mut queue: mpsc::Receiver<FromWorker>,
        mut write: WriteHalf<BoxStream>,
    ) -> io::Result<()> {
        while let Some(first) = queue.recv().await {
            let (mut next, mut together) = (Some(first), Vec::new());
            while let Some(message) = next {
                if let FromWorker::Receipt(receipt) = &message {
                    self.transfers.note(peer, 0, bytes_of(&receipt.objects));
                }
                append(&mut together, message.encode())?;
                next = if together.len() < TOGETHER_BYTES { queue.try_recv().ok() } else { None };
            }
            frame::write(&mut write, &together, limits::CLAIM_TIMEOUT).await?;
        }
        close(write).await
    }

    async fn send_to_task(&self, message: LeasingMessage) {
        if let Some(inbox) = self.inbox.upgrade() {
            let _ = inbox.send(message).await;
        }
    }
}

/// Open leases of one worker: only their receipts may have inlined objects. The lease machine
/// bounds their number.
#[derive(Default)]
struct OpenLeases(Mutex<BTreeSet<LeaseId>>);

impl OpenLeases {
    fn begin(&self, lease: LeaseId) {
        self.0.lock().insert(lease);
    }

    /// Removes leases. Returns false if none of them was open.
    fn end<'a>(&self, leases: impl IntoIterator<Item = &'a LeaseId>) -> bool {
        let mut open = self.0.lock();
        leases.into_iter().filter(|lease| open.remove(lease)).count() > 0
    }
}

fn bytes_of(objects: &[InlineObject]) -> u64 {
    objects.iter().map(|object| object.bytes.len() as u64).sum()
}

async fn close(mut write: WriteHalf<BoxStream>) -> io::Result<()> {
    tokio::time::timeout(limits::CLAIM_TIMEOUT.into(), write.shutdown()).await?
}

async fn send(
    write: &mut WriteHalf<BoxStream>,
    message: Result<Vec<u8>, CodecError>,
) -> io::Result<()> {
    let mut alone = Vec::new();
    append(&mut alone, message)?;
    frame::write(write, &alone, limits::CLAIM_TIMEOUT).await
}

fn append(together: &mut Vec<u8>, message: Result<Vec<u8>, CodecError>) -> io::Result<()> {
    frame::append(together, &message.map_err(io::Error::other)?);
    Ok(())
}
