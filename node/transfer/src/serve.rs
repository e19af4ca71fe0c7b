//! Serves objects to other members: as their only source, as an origin that refers them to forwarders,
//! or as a forwarder.

use std::collections::BTreeSet;
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use mesh_node_net::frame;
use mesh_node_net::served_streams::ServedStreams;
use mesh_node_net::{BoxStream, Service};
use mesh_protocol::codec::Message;
use mesh_protocol::limits;
use mesh_protocol::name::{Digest, ValueName};
use mesh_protocol::outboard::{self, Outboard};
use mesh_protocol::peer::PeerId;
use mesh_protocol::sched::forwarding::{Delivery, Referrals};
use mesh_protocol::time::Time;
use mesh_protocol::wire::forwarding::{Ask, Notice, Referral, Role};
use mesh_protocol::wire::transfer::{Answer, Encoding, Want, WantedRange};
use mesh_store::Store;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::compression::{Pace, Packer, Packing};
use super::grants::Grants;
use super::in_flight::InFlightFetches;
use super::outboards::Outboards;
use super::room::Room;
use super::suspects::Suspects;
use super::traffic::Ledger;

pub(super) struct Server {
    served: Arc<ServedStore>,
    traffic: Arc<Ledger>,
    suspects: Arc<Suspects>,
    streams: ServedStreams,
    forwarding_streams: ServedStreams,
    /// Dropping this stops the tasks that serve streams.
    alive: watch::Sender<()>,
}

impl Server {
    pub(super) fn new(
        store: Store,
        room: Arc<Room>,
        in_flight: Arc<InFlightFetches>,
        traffic: Arc<Ledger>,
        suspects: Arc<Suspects>,
    ) -> Self {
        let (outboards, packer) = (Outboards::new(), Packer::new());
        let (referrals, start) = (Mutex::default(), Instant::now());
        let served =
            Arc::new(ServedStore { store, room, outboards, packer, in_flight, referrals, start });
        let [streams, forwarding_streams] = [(); 2].map(|()| {
            ServedStreams::new(limits::TRANSFER_SERVED_PER_PEER, limits::TRANSFER_SERVED)
        });
        Self { served, traffic, suspects, streams, forwarding_streams, alive: watch::channel(()).0 }
    }

    /// Returns those of the objects that a lease should carry to a worker, which gets the others
    /// from forwarders.
    pub(super) fn to_inline(&self, worker: PeerId, names: Vec<ValueName>) -> Vec<ValueName> {
        let ranges: Vec<_> = names.iter().copied().map(WantedRange::whole).collect();
        let referrals = self.served.route(worker, &ranges, &BTreeSet::new(), Delivery::Inlined);
        names.into_iter().zip(referrals).filter(|(_, it)| it.is_none()).map(|it| it.0).collect()
    }

    /// Stops naming a member as a forwarder.
    pub(super) fn forget(&self, peer: PeerId) {
        self.served.referrals.lock().forget(peer);
    }

    /// Caches the hash tree of an object that was just fetched: others may request it next.
    pub(super) fn keep(&self, digest: Digest, outboard: Outboard) {
        self.served.outboards.keep(digest, outboard);
    }

    pub(super) fn accept(
        &self,
        peer: PeerId,
        service: Service,
        stream: BoxStream,
        grants: Option<Arc<Grants>>,
    ) {
        let streams =
            if service == Service::Relay { &self.forwarding_streams } else { &self.streams };
        let Some(slot) = streams.acquire(peer) else {
            return tracing::debug!(%peer, "refusing a transfer stream: the peer has too many");
        };
        let mut alive = self.alive.subscribe();
        let (served, traffic) = (Arc::clone(&self.served), Arc::clone(&self.traffic));
        let suspects = Arc::clone(&self.suspects);
        let mut serving = Serving { peer, grants, stream, served, traffic, pace: Pace::default() };
        tokio::spawn(async move {
            let _slot = slot;
            tokio::select! {
                _ = alive.changed() => {}
                end = serving.serve(service) => if let Err(error) = end {
                    suspects.record_stream_error(peer, &error);
                    tracing::debug!(%peer, %error, "a transfer stream failed");
                },
            }
        });
    }
}

/// Store that is served, with caches of data derived from its objects.
struct ServedStore {
    store: Store,
    room: Arc<Room>,
    outboards: Outboards,
    packer: Packer,
    in_flight: Arc<InFlightFetches>,
    referrals: Mutex<Referrals>,
    start: Instant,
}

impl ServedStore {
    fn route(
        &self,
        asker: PeerId,
        ranges: &[WantedRange],
        avoid: &BTreeSet<PeerId>,
        delivery: Delivery,
    ) -> Vec<Option<Referral>> {
        let now = Time::ZERO + self.start.elapsed().into();
        self.referrals.lock().route(now, asker, ranges, avoid, delivery)
    }
}

struct Serving {
    peer: PeerId,
    /// Set if the peer is a volunteer.
    grants: Option<Arc<Grants>>,
    stream: BoxStream,
    served: Arc<ServedStore>,
    traffic: Arc<Ledger>,
    pace: Pace,
}

impl Serving {
    async fn serve(&mut self, service: Service) -> io::Result<()> {
        let is_forwarded = service == Service::Relay;
        let bytes_max = if is_forwarded { Ask::FORMAT } else { Want::FORMAT }.bytes_max;
        while let Some(bytes) =
            frame::read(&mut self.stream, bytes_max, limits::TRANSFER_IDLE).await?
        {
            let cursor = match is_forwarded {
                true => self.cursor_of(Ask::decode(&bytes).map_err(io::Error::other)?),
                false => RequestCursor::new(Want::decode(&bytes).map_err(io::Error::other)?),
            };
            self.answer(cursor).await?;
        }
        Ok(())
    }

    fn cursor_of(&mut self, Ask { want, role }: Ask) -> RequestCursor {
        let mut cursor = RequestCursor::new(want);
        match role {
            Role::Origin { avoid, bytes_per_s } => {
                self.pace.expect(bytes_per_s);
                cursor.referrals =
                    self.served.route(self.peer, &cursor.items, &avoid, Delivery::Asked);
            }
            Role::Relay { is_announced } => {
                self.pace.expect(None);
                let grace = limits::FORWARDING_ANNOUNCED.saturating_mul(is_announced.into());
                cursor.expected_until = Some(Instant::now() + grace.into());
            }
        }
        cursor
    }

    /// Answers a request. Reads the next pieces while it writes the previous ones.
    async fn answer(&mut self, cursor: RequestCursor) -> io::Result<()> {
        let mut changes = self.served.in_flight.arrivals.changes();
        let volunteer = self.grants.clone().map(|grants| (self.peer, grants));
        let mut reader = Reader { served: Arc::clone(&self.served), cursor, volunteer };
        let mut reading = read_next(reader);
        let mut notice_at = Instant::now() + limits::FORWARDING_NOTICE.into();
        loop {
            let pieces;
            (reader, pieces) = reading.await.map_err(io::Error::other)?;
            if pieces.is_empty() && reader.cursor.is_complete() {
                return Ok(());
            }
            if pieces.is_empty()
                && (notice_at <= Instant::now()
                    || tokio::time::timeout_at(notice_at, changes.changed()).await.is_err())
            {
                let notice = Notice::Waiting.encode().map_err(io::Error::other)?;
                frame::send(&mut self.stream, &notice, limits::TRANSFER_SILENCE).await?;
                notice_at = Instant::now() + limits::FORWARDING_NOTICE.into();
            }
            reading = read_next(reader);
            if !pieces.is_empty() {
                self.write(pieces).await?;
            }
        }
    }

    async fn write(&mut self, pieces: Vec<Piece>) -> io::Result<()> {
        let (served, packing) = (Arc::clone(&self.served), self.pace.packing());
        let parts: Vec<_> = pieces.iter().filter_map(Piece::part).collect();
        let plain: u64 = parts.iter().map(|(_, bytes)| bytes).sum();
        let join = move || join(pieces, &served.packer, packing);
        let joined = match packing {
            Packing::Level(_) => tokio::task::spawn_blocking(join).await,
            Packing::Never | Packing::IfDone => Ok(join()),
        };
        let buffer = joined.map_err(io::Error::other)??;
        let start = Instant::now();
        frame::write(&mut self.stream, &buffer, limits::TRANSFER_SILENCE).await?;
        parts.into_iter().for_each(|(object, bytes)| self.served.room.note_sent(object, bytes));
        self.pace.note(buffer.len(), start.elapsed());
        self.traffic.sent(self.peer, plain, buffer.len() as u64);
        Ok(())
    }
}

/// The next part of the answer for an item.
struct Piece {
    item: u32,
    content: Content,
}

enum Content {
    Found(Found),
    Missing,
    Referred(Referral, Option<outboard::Root>),
}

struct Found {
    /// Object, and position of the bytes in it.
    position: (Digest, u64),
    bytes: Vec<u8>,
    proof: Vec<outboard::NodeHash>,
    /// False for a piece of an object that is still arriving, which must not enter the cache.
    is_checked: bool,
}

impl Piece {
    /// Returns the object of which it has bytes, and their number.
    fn part(&self) -> Option<(Digest, u64)> {
        match &self.content {
            Content::Found(found) => Some((found.position.0, found.bytes.len() as u64)),
            Content::Missing | Content::Referred(..) => None,
        }
    }
}

/// Encodes pieces for the stream. Blocks if it has to compress them.
fn join(pieces: Vec<Piece>, packer: &Packer, packing: Packing) -> io::Result<Vec<u8>> {
    let mut buffer = Vec::new();
    for Piece { item, content } in pieces {
        let Found { position, bytes, proof, is_checked } = match content {
            Content::Found(found) => found,
            Content::Missing => {
                let missing = Answer::Missing { item }.encode().map_err(io::Error::other)?;
                frame::append(&mut buffer, &missing);
                continue;
            }
            Content::Referred(referral, root) => {
                let notice = Notice::Referred { item, referral, root: root.map(Into::into) };
                frame::append(&mut buffer, &notice.encode().map_err(io::Error::other)?);
                continue;
            }
        };
        let packed = match is_checked {
            true => packer.pack(position, &bytes, packing),
            false => packing.pack(&bytes),
        };
        let size = |bytes: &[u8]| u32::try_from(bytes.len()).map_err(io::Error::other);
        let encoding = match &packed {
            Some(packed) => Encoding::Zstd(size(packed)?),
            None => Encoding::Plain,
        };
        let header = Answer::Piece { item, length: size(&bytes)?, encoding, proof };
        frame::append(&mut buffer, &header.encode().map_err(io::Error::other)?);
        frame::append(&mut buffer, packed.as_deref().unwrap_or(&bytes));
    }
    Ok(buffer)
}

/// Progress of the answer to a request.
struct RequestCursor {
    items: Vec<WantedRange>,
    item: usize,
    done: u64,
    /// Forwarders of the items, if this node is their origin.
    referrals: Vec<Option<Referral>>,
    /// Set if this node is a forwarder: the time until which it waits for objects that it is not fetching.
    expected_until: Option<Instant>,
}

impl RequestCursor {
    fn new(want: Want) -> Self {
        Self { items: want.items, item: 0, done: 0, referrals: Vec::new(), expected_until: None }
    }

    fn is_complete(&self) -> bool {
        self.item >= self.items.len()
    }
}

struct Reader {
    served: Arc<ServedStore>,
    cursor: RequestCursor,
    volunteer: Option<(PeerId, Arc<Grants>)>,
}

fn read_next(mut reader: Reader) -> JoinHandle<(Reader, Vec<Piece>)> {
    tokio::task::spawn_blocking(move || {
        let pieces = reader.next();
        (reader, pieces)
    })
}

impl Reader {
    /// Returns the next pieces, with a total size of about one maximum piece. Returns none at
    /// the end, and while the next one has not arrived.
    fn next(&mut self) -> Vec<Piece> {
        let (mut pieces, mut bytes) = (Vec::new(), 0);
        while bytes < u64::from(limits::TRANSFER_PIECE_BYTES)
            && let Some(wanted) = self.cursor.items.get(self.cursor.item).copied()
        {
            let start = wanted.start + self.cursor.done;
            let left = wanted.length - self.cursor.done;
            let length = left.min(limits::TRANSFER_PIECE_BYTES.into());
            let item = self.cursor.item as u32;
            let Some(content) = self.content(wanted, start, length) else { break };
            bytes += length;
            if !matches!(content, Content::Found(_)) || length == left {
                (self.cursor.item, self.cursor.done) = (self.cursor.item + 1, 0);
            } else {
                self.cursor.done += length;
            }
            pieces.push(Piece { item, content });
        }
        pieces
    }

    /// Returns the answer for the next bytes of an item; `None` if they are still to arrive.
    fn content(&self, wanted: WantedRange, start: u64, length: u64) -> Option<Content> {
        if self.volunteer.as_ref().is_some_and(|(peer, grants)| !grants.allows(*peer, wanted.name))
        {
            return Some(Content::Missing);
        }
        if let Some(referral) = self.cursor.referrals.get(self.cursor.item).copied().flatten() {
            let root = wanted.is_proven().then(|| self.root(wanted, start, length));
            return Some(match root {
                Some(None) => Content::Missing,
                root => Content::Referred(referral, root.flatten()),
            });
        }
        let in_flight = &self.served.in_flight;
        // Comes before the reads, because a fetch stores its object before it ends.
        let is_expected = self
            .cursor
            .expected_until
            .is_some_and(|until| in_flight.contains(wanted.name) || Instant::now() < until);
        let arrived = || {
            self.cursor.expected_until?;
            let (bytes, proof) = in_flight.arrivals.read(wanted.name, start, length)?;
            Some(Found { position: (wanted.name.digest(), start), bytes, proof, is_checked: false })
        };
        match arrived().or_else(|| self.read(wanted, start, length)) {
            Some(found) => Some(Content::Found(found)),
            None => (!is_expected).then_some(Content::Missing),
        }
    }

    /// Returns the root of a large object's hash tree.
    fn root(&self, wanted: WantedRange, start: u64, length: u64) -> Option<outboard::Root> {
        let Found { bytes, proof, .. } = self.read(wanted, start, length)?;
        let piece = outboard::piece(start, &bytes);
        outboard::root(wanted.name.digest().length, start, piece, &proof)
    }

    /// Reads bytes of an object after the store has verified it. An object that rotted on this disk
    /// goes to quarantine and counts as missing; otherwise, its receiver would take this node for a
    /// liar.
    fn read(&self, wanted: WantedRange, start: u64, length: u64) -> Option<Found> {
        let digest = wanted.name.digest();
        self.served.store.checked_blob(digest).ok()?;
        let file = self.served.store.open_blob(digest).ok()?;
        let proof = match wanted.is_proven() {
            true => self.served.outboards.proof(&self.served.store, digest, start)?,
            false => Vec::new(),
        };
        let mut bytes = vec![0; usize::try_from(length).ok()?];
        file.read_exact_at(&mut bytes, start).ok()?;
        Some(Found { position: (digest, start), bytes, proof, is_checked: true })
    }
}
