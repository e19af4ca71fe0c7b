//! Admitted members that send only well-formed messages, and use them to delay or mislead others.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::Duration;

use libp2p::futures::future::join_all;
use mesh_node::net::{BoxStream, NetworkEvent, Service, Topic};
use mesh_protocol::codec::Message;
use mesh_protocol::limits;
use mesh_protocol::name::{Digest, Tag, ThunkName, ValueName};
use mesh_protocol::outboard::{self, Outboard};
use mesh_protocol::thunk::{InputMode, OutputObject, Platform, Reduction, Source, Thunk, Usage};
use mesh_protocol::wire::cache::CacheRequest;
use mesh_protocol::wire::claim::{
    Capabilities, FromRequester, FromWorker, InlineObject, Lease, LeaseId, Open, Receipt,
    SignedReduction, Timeline, Window,
};
use mesh_protocol::wire::offer::{Offer, ResourceClass};
use mesh_protocol::wire::records::RecordKey;
use mesh_protocol::wire::transfer::{Answer, Encoding, Want, WantedRange};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::mpsc;

use super::liar::{Entered, hear, say, say_bytes};

/// Behaviour of a saboteur.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Way {
    /// Sends the messages of a claim in the wrong order, and then opens the claim again.
    Disorder,
    /// Answers each lease twice.
    Twice,
    /// Sends garbage in the middle of a claim.
    Garbage,
    /// Sends large messages about unknown leases without end.
    Flood,
    /// Sends receipts of the largest size for leases that it never received.
    Huge,
    /// Reports that its leases run and that it is alive, and never sends a receipt.
    Withhold,
    /// Reports that it is alive and has its leases, and never starts them.
    NeverBegin,
    /// Claims leases and hands them back.
    HandBack,
    /// Announces large outputs whose pieces do not match the hash tree.
    FalseOutboard,
    /// Announces large outputs, and sends a piece that differs from the announced one.
    FalsePiece,
    /// Announces large outputs and requests large objects, and transfers both byte by byte.
    Trickle,
    /// Publishes as many records as it can.
    Records,
    /// Offers work that does not exist.
    Offers,
}

impl Way {
    pub(crate) const ALL: [Self; 13] = [
        Self::Disorder,
        Self::Twice,
        Self::Garbage,
        Self::Flood,
        Self::Huge,
        Self::Withhold,
        Self::NeverBegin,
        Self::HandBack,
        Self::FalseOutboard,
        Self::FalsePiece,
        Self::Trickle,
        Self::Records,
        Self::Offers,
    ];

    /// Returns the name of the member that behaves so.
    pub(crate) fn name(self) -> String {
        format!("saboteur-{self:?}")
    }

    /// Returns whether no honest member behaves so, however slow, busy or broken it is.
    pub(crate) fn is_provable(self) -> bool {
        use Way::*;
        matches!(self, Disorder | Twice | Garbage | FalseOutboard | FalsePiece)
    }

    /// Returns whether it accepts leases.
    pub(crate) fn takes_leases(self) -> bool {
        !matches!(self, Self::Records | Self::Offers | Self::Flood | Self::Huge)
    }
}

/// Length of a large output, in pieces.
const PIECES: usize = 12;

/// Pause between messages of a flood, which leaves some megabytes, or ten thousand records, a second. Without
/// it, creating the messages would occupy the cores that the build needs.
const PAUSE: Duration = Duration::from_millis(100);

/// Number of leases that it claims.
const WINDOW: Window = Window { slots: 3, prefetch: 0 };

pub(crate) struct Saboteur {
    entered: Entered,
    way: Way,
    /// Gets an entry for each act that counts.
    done: mpsc::Sender<()>,
}

impl Saboteur {
    pub(crate) async fn join(ticket: &str, way: Way, done: mpsc::Sender<()>) -> Self {
        let (entered, events) = Entered::join(ticket, &way.name()).await;
        tokio::spawn(answer_others(events, way, done.clone()));
        Self { entered, way, done }
    }

    /// Works until it is stopped, and opens a new stream when one is refused or closed.
    pub(crate) async fn work(self) {
        loop {
            let _ = match self.way {
                Way::Records => self.publish().await,
                Way::Offers => self.offer().await,
                _ => self.claim().await,
            };
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    async fn open(&self, service: Service) -> io::Result<BoxStream> {
        let opened = self.entered.network.open(self.entered.requester, service).await;
        opened.map_err(io::Error::other)
    }

    async fn claim(&self) -> io::Result<()> {
        let mut stream = self.open(Service::Claim).await?;
        let is_asking = !matches!(self.way, Way::Flood | Way::Huge);
        say(&mut stream, &open(if is_asking { WINDOW } else { Window::default() })).await?;
        let (mut read, mut write) = tokio::io::split(stream);
        // A separate task reads, so that unread messages do not block the writer.
        let (sender, mut receiver) = mpsc::channel(4096);
        let hearing = async move {
            loop {
                let bytes = hear(&mut read).await?;
                let message = FromRequester::decode(&bytes).map_err(io::Error::other)?;
                let _ = sender.try_send(message);
            }
        };
        let doing = async {
            let mut held = BTreeSet::new();
            loop {
                let message =
                    if is_asking { receiver.recv().await } else { receiver.try_recv().ok() };
                let messages = match message {
                    Some(FromRequester::Lease(lease)) => {
                        let _ = self.done.try_send(());
                        held.insert(lease.lease);
                        if self.way == Way::Trickle {
                            tokio::spawn(read_slowly(
                                self.open(Service::Transfer).await?,
                                lease.clone(),
                            ));
                        }
                        self.on_lease(&lease, &held)
                    }
                    Some(FromRequester::Cancel(leases)) => {
                        held.retain(|lease| !leases.contains(lease));
                        Vec::new()
                    }
                    _ => self.on_nothing(&held),
                };
                for message in messages {
                    say(&mut write, &message).await?;
                }
                if !is_asking {
                    let _ = self.done.try_send(());
                    tokio::time::sleep(PAUSE).await;
                }
                if self.way == Way::Garbage && !held.is_empty() {
                    say_bytes(&mut write, &[&FromWorker::FORMAT.magic[..], b" and so on"].concat())
                        .await?;
                }
            }
        };
        tokio::select! {
            ended = hearing => ended,
            ended = doing => ended,
        }
    }

    /// Returns its answer to a lease.
    fn on_lease(&self, lease: &Lease, held: &BTreeSet<LeaseId>) -> Vec<FromWorker> {
        let (id, foreign) = (lease.lease, LeaseId(u64::MAX));
        let started = FromWorker::Started(id);
        let back = |lease| FromWorker::HandBack(BTreeSet::from([lease]));
        let receipt = |lease: &Lease| FromWorker::Receipt(Box::new(self.receipt(lease)));
        match self.way {
            Way::Disorder => vec![
                receipt(&Lease { lease: foreign, ..lease.clone() }),
                FromWorker::Started(foreign),
                back(foreign),
                FromWorker::Heartbeat(BTreeSet::from([foreign])),
                FromWorker::Window(Window { slots: 0, prefetch: 1 }),
                receipt(lease),
                started,
                open(WINDOW),
            ],
            Way::Twice => vec![started, receipt(lease), receipt(lease)],
            Way::Garbage | Way::Withhold => vec![started, FromWorker::Heartbeat(held.clone())],
            Way::NeverBegin => vec![FromWorker::Heartbeat(held.clone())],
            Way::HandBack => vec![back(id), FromWorker::Window(WINDOW)],
            _ => vec![started, receipt(lease)],
        }
    }

    /// Returns its answer to any other message, or its messages without a request.
    fn on_nothing(&self, held: &BTreeSet<LeaseId>) -> Vec<FromWorker> {
        let many = || (0..limits::CLAIM_LEASES as u64).map(|at| LeaseId(u64::MAX - at)).collect();
        match self.way {
            Way::Flood => vec![
                FromWorker::Window(Window { slots: 0, prefetch: 0 }),
                FromWorker::Heartbeat(many()),
                FromWorker::HandBack(many()),
            ],
            Way::Huge => {
                let (bytes, lease) = (vec![7; limits::CLAIM_INLINE_BYTES], LeaseId(u64::MAX));
                let name = ValueName::of(&bytes);
                let signed = self.reduced(ThunkName::of(b"none"), BTreeMap::new(), name);
                let (end, timeline) = (Ok(signed), Timeline::default());
                let objects = vec![InlineObject { name, bytes }];
                vec![FromWorker::Receipt(Box::new(Receipt { lease, end, objects, timeline }))]
            }
            _ => vec![FromWorker::Heartbeat(held.clone())],
        }
    }

    /// Returns a receipt as if the thunk had left large outputs.
    fn receipt(&self, lease: &Lease) -> Receipt {
        let thunk = lease.bytes.as_ref().map(|bytes| Thunk::decode(bytes).unwrap());
        let tags = thunk.iter().flat_map(|thunk| thunk.spec().outputs.keys().cloned());
        let name = ValueName::of(&large());
        let outputs = tags.map(|tag| (tag, OutputObject::File { name, executable: false }));
        let signed = self.reduced(lease.thunk, outputs.collect(), name);
        let (end, timeline) = (Ok(signed), Timeline::default());
        Receipt { lease: lease.lease, end, objects: Vec::new(), timeline }
    }

    fn reduced(
        &self,
        thunk: ThunkName,
        outputs: BTreeMap<Tag, OutputObject>,
        streams: ValueName,
    ) -> SignedReduction {
        let reduction = Reduction {
            thunk,
            outputs,
            stdout: streams,
            stderr: streams,
            usage: Usage::default(),
            executor: self.entered.network.own().to_string(),
            finished_at_s: 0,
        };
        let signature = self.entered.key.sign(&reduction.encode().unwrap());
        SignedReduction { reduction, signature, remembered: false }
    }

    /// Publishes records on the maximum number of streams.
    async fn publish(&self) -> io::Result<()> {
        let streams = (0..limits::RECORDS_SERVED_PER_PEER as u64).map(async |number| {
            let mut stream = self.open(Service::Cache).await?;
            for batch in 0_u64.. {
                let record = |at: u64| {
                    let digest = Digest::of(&[number, batch, at].map(u64::to_le_bytes).concat());
                    RecordKey::Provider(digest).marker()
                };
                let records = (0..limits::RECORDS_BATCH as u64).map(record).collect();
                say_bytes(&mut stream, &CacheRequest::Provide(records).encode().unwrap()).await?;
                hear(&mut stream).await?;
                let _ = self.done.try_send(());
                tokio::time::sleep(PAUSE).await;
            }
            Ok::<_, io::Error>(())
        });
        join_all(streams).await.into_iter().collect()
    }

    /// Offers the maximum amount of work again and again.
    async fn offer(&self) -> io::Result<()> {
        let platform = Platform::host().unwrap();
        let class = ResourceClass::for_platform(platform);
        for number in 1..u64::MAX {
            let ready = BTreeMap::from([(class, u32::MAX)]);
            let offer = Offer { number, ready, trees: BTreeSet::new() };
            self.entered.network.publish(Topic::Offers, offer.encode().unwrap());
            tokio::time::sleep(PAUSE).await;
        }
        Ok(())
    }
}

fn open(window: Window) -> FromWorker {
    let platform = Platform::host().unwrap();
    let capabilities = Capabilities::new(platform, 64, 1 << 20).with_speed(10_000);
    FromWorker::Open(Open { capabilities, window, holds: BTreeSet::new() })
}

/// Returns the bytes of each output that it announces.
fn large() -> Vec<u8> {
    vec![b'!'; PIECES * limits::TRANSFER_PIECE_BYTES as usize]
}

async fn answer_others(mut events: mpsc::Receiver<NetworkEvent>, way: Way, done: mpsc::Sender<()>) {
    // These streams stay open without an answer.
    let mut silent = Vec::new();
    while let Some(event) = events.recv().await {
        let NetworkEvent::Incoming { service, stream, .. } = event else { continue };
        match (service, way) {
            (Service::Transfer, Way::FalseOutboard | Way::FalsePiece | Way::Trickle) => {
                tokio::spawn(give(stream, way));
            }
            (Service::Claim, Way::Offers) => {
                tokio::spawn(lease_nothing(stream, done.clone()));
            }
            (Service::Transfer, Way::Offers) => silent.push(stream),
            _ => drop(stream),
        }
    }
}

/// Serves pieces of the announced outputs, all in a harmful way.
async fn give(mut stream: BoxStream, way: Way) -> io::Result<()> {
    const PIECE: u64 = limits::TRANSFER_PIECE_BYTES as u64;
    let bytes = large();
    let pieces = bytes.chunks(PIECE as usize).zip((0..).step_by(PIECE as usize));
    let tree = Outboard::new(pieces.map(|(bytes, start)| outboard::piece(start, bytes)).collect());
    loop {
        let want = Want::decode(&hear(&mut stream).await?).map_err(io::Error::other)?;
        for (item, wanted) in (0..).zip(want.items) {
            for start in (wanted.start..wanted.start + wanted.length).step_by(PIECE as usize) {
                let mut proof = tree.proof(start);
                if way == Way::FalseOutboard && start > 0 {
                    proof[0][0] ^= 1;
                }
                let byte = if way == Way::FalsePiece && start > 0 { b'?' } else { b'!' };
                let (length, encoding) = (PIECE as u32, Encoding::Plain);
                let header = Answer::Piece { item, length, encoding, proof };
                say_bytes(&mut stream, &header.encode().unwrap()).await?;
                stream.write_all(&length.to_le_bytes()).await?;
                if way == Way::Trickle {
                    return trickle(&mut stream, byte).await;
                }
                stream.write_all(&vec![byte; length as usize]).await?;
                stream.flush().await?;
            }
        }
    }
}

/// Sends this byte five times a second until the receiver closes the stream.
async fn trickle(stream: &mut BoxStream, byte: u8) -> io::Result<()> {
    loop {
        stream.write_all(&[byte]).await?;
        stream.flush().await?;
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

/// Requests the largest input of a lease repeatedly, and reads a byte now and then.
async fn read_slowly(mut stream: BoxStream, lease: Lease) -> io::Result<()> {
    let thunk = Thunk::decode(lease.bytes.as_ref().unwrap()).unwrap();
    let inputs = thunk.spec().inputs.values().filter_map(|input| match &input.source {
        Source::Value(name) if input.mode != InputMode::Tree => Some(*name),
        _ => None,
    });
    let largest = inputs.max_by_key(|name| name.digest().length).unwrap();
    let length = largest.digest().length.min(limits::TRANSFER_WANTED_BYTES);
    let want = Want { items: vec![WantedRange { name: largest, start: 0, length }] };
    let want = want.encode().unwrap();
    loop {
        say_bytes(&mut stream, &want).await?;
        stream.read_u8().await?;
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

/// Acts as a requester, and leases thunks that do not exist.
async fn lease_nothing(mut stream: BoxStream, done: mpsc::Sender<()>) -> io::Result<()> {
    hear(&mut stream).await?;
    for number in 0_u64.. {
        let _ = done.try_send(());
        let thunk = ThunkName::of(&number.to_le_bytes());
        let (bytes, sources, objects) = (None, Vec::new(), Vec::new());
        let lease = Lease { lease: LeaseId(number), thunk, bytes, sources, objects, rerun: true };
        for message in [FromRequester::Lease(lease), FromRequester::Alive] {
            say_bytes(&mut stream, &message.encode().unwrap()).await?;
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    Ok(())
}
