//! Streams for messages about jobs: one to each member, and one for each request.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use mesh_node_net::frame;
use mesh_protocol::codec::Message;
use mesh_protocol::limits;
use mesh_protocol::peer::PeerId;
use mesh_protocol::time::Span;
use mesh_protocol::wire::submission::KeeperRequest;
use parking_lot::Mutex;
use tokio::sync::mpsc;

use crate::net::{BoxStream, Network, NetworkError, Service};

/// Maximum number of queued messages for one member or one job. Further ones are dropped.
pub(super) const QUEUE_MAX: usize = 1024;

/// Encoded messages that wait for their streams.
type Queues = BTreeMap<PeerId, mpsc::Sender<Vec<u8>>>;

/// Queues to other members; clones share them.
#[derive(Clone)]
pub(super) struct Links {
    network: Arc<dyn Network>,
    queues: Arc<Mutex<Queues>>,
}

impl Links {
    pub(super) fn new(network: Arc<dyn Network>) -> Self {
        Self { network, queues: Arc::default() }
    }

    /// Sends a message without a guarantee.
    pub(super) fn send(&self, peer: PeerId, message: KeeperRequest) {
        let mut queues = self.queues.lock();
        queues.retain(|_, queue| !queue.is_closed());
        let queue = queues.entry(peer).or_insert_with(|| {
            let (queue, mut messages) = mpsc::channel(QUEUE_MAX);
            let network = Arc::clone(&self.network);
            tokio::spawn(async move {
                let opened = network.open(peer, Service::Submissions).await;
                if let Err(error) = forward(opened, &mut messages).await {
                    tracing::debug!(%peer, %error, "cannot send messages about jobs");
                    // However many jobs there are, the member is dialled at most once per heartbeat.
                    tokio::time::sleep(limits::KEEPER_HEARTBEAT.into()).await;
                }
            });
            queue
        });
        match message.encode() {
            Ok(bytes) => drop(queue.try_send(bytes)),
            Err(error) => tracing::warn!(%peer, %error, "cannot encode a message about a job"),
        }
    }
}

/// Writes messages to a member until none has come for a while.
async fn forward(
    opened: Result<BoxStream, NetworkError>,
    messages: &mut mpsc::Receiver<Vec<u8>>,
) -> io::Result<()> {
    let mut stream = opened.map_err(io::Error::other)?;
    while let Ok(Some(bytes)) =
        tokio::time::timeout(limits::LINK_USED.into(), messages.recv()).await
    {
        frame::send(&mut stream, &bytes, limits::LINK_PATIENCE).await?;
    }
    Ok(())
}

pub(super) async fn write(stream: &mut BoxStream, message: &impl Message) -> io::Result<()> {
    frame::send(stream, &message.encode().map_err(io::Error::other)?, limits::LINK_PATIENCE).await
}

/// Reads a message; `None` at the end of the stream. Fails if nothing arrives for `silence`.
pub(super) async fn read<M: Message>(
    stream: &mut BoxStream,
    silence: Span,
) -> io::Result<Option<M>> {
    let bytes = frame::read(stream, M::FORMAT.bytes_max, silence).await?;
    bytes.as_deref().map(decode).transpose()
}

pub(super) fn decode<M: Message>(bytes: &[u8]) -> io::Result<M> {
    M::decode(bytes).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
}
