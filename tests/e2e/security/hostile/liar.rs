//! Members that claim thunks, run none of them, and return false results.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use mesh_node::net::identity::Key;
use mesh_node::net::membership::Membership;
use mesh_node::net::swarm::{JoinState, Started, SwarmConfig, start};
use mesh_node::net::{BoxStream, Network, NetworkEvent, Service};
use mesh_protocol::codec::Message;
use mesh_protocol::limits::TRANSFER_PIECE_BYTES;
use mesh_protocol::name::ValueName;
use mesh_protocol::peer::PeerId;
use mesh_protocol::thunk::{OutputObject, Platform, Reduction, Thunk, Usage};
use mesh_protocol::wire::admission::Ticket;
use mesh_protocol::wire::claim::{
    Capabilities, FromRequester, FromWorker, InlineObject, Lease, Open, Receipt, SignedReduction,
    Timeline, Window,
};
use mesh_protocol::wire::transfer::{Answer, Encoding, Want};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::mpsc;

/// The false part of a result.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Lie {
    /// The signature.
    Signature,
    /// The bytes of outputs in the receipt.
    InlineBytes,
    /// The bytes of outputs that the requester fetches.
    FetchedBytes,
    /// The existence of outputs: no member has them.
    Nothing,
    /// The outputs themselves: they exist, but the thunk does not make them.
    Outputs,
}

impl Lie {
    /// The lies that a requester detects without running the thunk again.
    pub(crate) const PLAIN: [Self; 4] =
        [Self::Signature, Self::InlineBytes, Self::FetchedBytes, Self::Nothing];

    /// Returns the name of the member that tells this lie.
    pub(crate) fn name(self) -> String {
        format!("liar-{self:?}")
    }
}

/// A member that the test controls, on the network of real nodes. It stops on drop.
pub(crate) struct Entered {
    pub(crate) network: Arc<dyn Network>,
    pub(crate) key: Key,
    /// The member that admitted it.
    pub(crate) requester: PeerId,
    _home: tempfile::TempDir,
}

impl Entered {
    /// Joins with a ticket. The receiver gets the streams and messages of others.
    pub(crate) async fn join(ticket: &str, name: &str) -> (Self, mpsc::Receiver<NetworkEvent>) {
        let home = tempfile::tempdir().unwrap();
        let ticket: Ticket = ticket.parse().unwrap();
        let requester = ticket.issuer;
        let membership = Membership::invited(home.path(), ticket, name, None).unwrap();
        let key = membership.key().clone();
        let listen = vec!["/ip4/127.0.0.1/tcp/0".to_owned()];
        let config = SwarmConfig { listen, mdns: false, ..SwarmConfig::default() };
        let Started { network, events, handle, .. } = start(membership, config).unwrap();
        handle.joined(|state| *state == JoinState::Joined).await.unwrap();
        (Self { network, key, requester, _home: home }, events)
    }
}

/// A worker that lies. It stops on drop.
pub(crate) struct Liar {
    pub(crate) entered: Entered,
    lie: Lie,
    /// Gets an entry for each lease that it receives.
    leased: mpsc::Sender<Lie>,
}

const TRUTH: &[u8] = b"what an output might be";
const FALSEHOOD: &[u8] = b"what is sent in place of";

impl Liar {
    /// Joins with a ticket.
    pub(crate) async fn join(ticket: &str, lie: Lie, leased: mpsc::Sender<Lie>) -> Self {
        let (entered, events) = Entered::join(ticket, &lie.name()).await;
        tokio::spawn(serve(events, lie));
        Self { entered, lie, leased }
    }

    /// Claims thunks from the member that admitted it, and opens a new claim when one is closed.
    pub(crate) async fn work(self) {
        // The requester may refuse streams, which other tests check.
        for _ in 0..10 {
            let Entered { network, requester, .. } = &self.entered;
            let Ok(stream) = network.open(*requester, Service::Claim).await else { continue };
            let _ = self.claim(stream).await;
        }
    }

    async fn claim(&self, mut stream: BoxStream) -> io::Result<()> {
        let platform = Platform::host().unwrap();
        let capabilities = Capabilities::new(platform, 4, 1 << 16);
        let window = Window { slots: 2, prefetch: 0 };
        let open = Open { capabilities, window, holds: BTreeSet::new() };
        say(&mut stream, &FromWorker::Open(open)).await?;
        loop {
            let bytes = hear(&mut stream).await?;
            let message = FromRequester::decode(&bytes).map_err(io::Error::other)?;
            match message {
                FromRequester::Lease(lease) => {
                    let _ = self.leased.try_send(self.lie);
                    say(&mut stream, &FromWorker::Started(lease.lease)).await?;
                    let receipt = Box::new(self.receipt(&lease));
                    say(&mut stream, &FromWorker::Receipt(receipt)).await?;
                }
                FromRequester::Alive => {
                    say(&mut stream, &FromWorker::Heartbeat(BTreeSet::new())).await?;
                }
                _ => {}
            }
        }
    }

    /// Returns a receipt as if it had run the thunk, with the same object for every output.
    fn receipt(&self, lease: &Lease) -> Receipt {
        // A new name each time, because a requester does not fetch an object that it has.
        let unheard_of = format!("output of {} by {:?}", lease.thunk, self.lie);
        let name = match self.lie {
            Lie::Signature | Lie::InlineBytes | Lie::Outputs => ValueName::of(TRUTH),
            Lie::FetchedBytes | Lie::Nothing => ValueName::of(unheard_of.as_bytes()),
        };
        let thunk = lease.bytes.as_ref().map(|bytes| Thunk::decode(bytes).unwrap());
        let tags = thunk.iter().flat_map(|thunk| thunk.spec().outputs.keys().cloned());
        let object = || OutputObject::File { name, executable: false };
        let reduction = Reduction {
            thunk: lease.thunk,
            outputs: tags.map(|tag| (tag, object())).collect(),
            stdout: name,
            stderr: name,
            usage: Usage::default(),
            executor: self.entered.network.own().to_string(),
            finished_at_s: 0,
        };
        let mut signature = self.entered.key.sign(&reduction.encode().unwrap());
        if self.lie == Lie::Signature {
            signature[1][5] ^= 4;
        }
        let inline = |bytes: &[u8]| vec![InlineObject { name, bytes: bytes.to_vec() }];
        let objects = match self.lie {
            Lie::Signature | Lie::Outputs => inline(TRUTH),
            Lie::InlineBytes => inline(FALSEHOOD),
            Lie::FetchedBytes | Lie::Nothing => Vec::new(),
        };
        let end = Ok(SignedReduction { reduction, signature, remembered: false });
        Receipt { lease: lease.lease, end, objects, timeline: Timeline::default() }
    }
}

/// Answers requests for objects with false bytes of the right length if `lie` says so, and closes others.
async fn serve(mut events: mpsc::Receiver<NetworkEvent>, lie: Lie) {
    while let Some(event) = events.recv().await {
        if let NetworkEvent::Incoming { service: Service::Transfer, stream, .. } = event
            && lie == Lie::FetchedBytes
        {
            tokio::spawn(give_false_bytes(stream));
        }
    }
}

async fn give_false_bytes(mut stream: BoxStream) -> io::Result<()> {
    loop {
        let want = Want::decode(&hear(&mut stream).await?).map_err(io::Error::other)?;
        for (item, range) in (0..).zip(want.items) {
            let mut left = range.length;
            while left > 0 {
                let length = left.min(TRANSFER_PIECE_BYTES.into()) as u32;
                left -= u64::from(length);
                let piece =
                    Answer::Piece { item, length, encoding: Encoding::Plain, proof: Vec::new() };
                say_bytes(&mut stream, &piece.encode().unwrap()).await?;
                say_bytes(&mut stream, &vec![b'?'; length as usize]).await?;
            }
        }
    }
}

pub(crate) async fn say(
    stream: &mut (impl AsyncWrite + Unpin),
    message: &FromWorker,
) -> io::Result<()> {
    say_bytes(stream, &message.encode().unwrap()).await
}

pub(crate) async fn say_bytes(
    stream: &mut (impl AsyncWrite + Unpin),
    bytes: &[u8],
) -> io::Result<()> {
    stream.write_all(&(bytes.len() as u32).to_le_bytes()).await?;
    stream.write_all(bytes).await?;
    stream.flush().await
}

pub(crate) async fn hear(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; stream.read_u32_le().await? as usize];
    stream.read_exact(&mut bytes).await?;
    Ok(bytes)
}
