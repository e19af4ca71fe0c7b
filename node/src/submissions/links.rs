//! Streams for messages about jobs: one to each member, and one for each request.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use mesh_protocol::codec::Message;
use mesh_protocol::limits;
use mesh_protocol::peer::PeerId;
use mesh_protocol::wire::submission::{KeeperMessage, KeeperNote};
use parking_lot::Mutex;
use tokio::sync::mpsc;

use crate::frame;
use crate::net::{BoxStream, Network, Service};

/// Maximum number of queued messages for one member or one job. Further ones are dropped.
pub(super) const QUEUE_MAX: usize = 1024;

/// Queues to other members; clones share them.
#[derive(Clone)]
pub(super) struct Links {
    network: Arc<dyn Network>,
    queues: Arc<Mutex<BTreeMap<PeerId, mpsc::Sender<KeeperMessage>>>>,
}

impl Links {
    pub(super) fn new(network: Arc<dyn Network>) -> Self {
        Self { network, queues: Arc::default() }
    }

    /// Sends a message without a guarantee.
    pub(super) fn send(&self, peer: PeerId, message: KeeperMessage) {
        let mut queues = self.queues.lock();
        queues.retain(|_, queue| !queue.is_closed());
        let queue = queues.entry(peer).or_insert_with(|| {
            let (queue, mut messages) = mpsc::channel(QUEUE_MAX);
            let network = Arc::clone(&self.network);
            tokio::spawn(async move {
                if let Err(error) = forward(&*network, peer, &mut messages).await {
                    tracing::debug!(%peer, %error, "cannot send messages about jobs");
                    // However many jobs there are, the member is dialled at most once per heartbeat.
                    tokio::time::sleep(limits::KEEPER_HEARTBEAT.into()).await;
                }
            });
            queue
        });
        let _ = queue.try_send(message);
    }

    /// Sends a request, and returns the reason if it was not fulfilled.
    pub(super) async fn ask(&self, peer: PeerId, request: KeeperMessage) -> Result<(), String> {
        let answer = async {
            let mut stream = open(&*self.network, peer).await?;
            write(&mut stream, &request).await?;
            read(&mut stream).await
        };
        match answer.await.map_err(|error| error.to_string())? {
            Some(KeeperMessage(_, KeeperNote::Answer(answer))) => {
                answer.map_err(|reason| reason.replace(char::is_control, " "))
            }
            _ => Err("it did not answer".to_owned()),
        }
    }
}

/// Writes messages to a member until none has come for a while.
async fn forward(
    network: &dyn Network,
    peer: PeerId,
    messages: &mut mpsc::Receiver<KeeperMessage>,
) -> io::Result<()> {
    let mut stream = open(network, peer).await?;
    while let Ok(Some(message)) =
        tokio::time::timeout(limits::LINK_USED.into(), messages.recv()).await
    {
        write(&mut stream, &message).await?;
    }
    Ok(())
}

async fn open(network: &dyn Network, peer: PeerId) -> io::Result<BoxStream> {
    network.open(peer, Service::Submissions).await.map_err(io::Error::other)
}

pub(super) async fn write(stream: &mut BoxStream, message: &KeeperMessage) -> io::Result<()> {
    frame::send(stream, &message.encode().map_err(io::Error::other)?, limits::LINK_PATIENCE).await
}

/// Reads a message; `None` at the end of the stream.
pub(super) async fn read(stream: &mut BoxStream) -> io::Result<Option<KeeperMessage>> {
    let bytes = frame::read(stream, limits::KEEPER_MESSAGE_BYTES, limits::FETCH_TIMEOUT).await?;
    let message = bytes.as_deref().map(KeeperMessage::decode).transpose();
    message.map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
}
