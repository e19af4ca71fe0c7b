//! Fetching a large object: parts come from several peers at once, and are verified and written on
//! arrival.
//!
//! Peers whose pieces have the same root have the same bytes, and fill one file. A peer with
//! another root fills another file: one of the two lies, and neither can delay the other.
//!
//! A fetch that fails or is dropped leaves its file for a while, and the next one continues it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use mesh_protocol::codec::CodecError;
use mesh_protocol::limits;
use mesh_protocol::name::ValueName;
use mesh_protocol::outboard::{self, Outboard};
use mesh_protocol::peer::PeerId;
use mesh_protocol::wire::forwarding::Referral;
use mesh_protocol::wire::transfer::{Want, WantedRange};
use mesh_store::{Incoming, ReceiveResult, Store, StoreError};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::InFlightFetches;
use crate::LACKS;
use crate::arriving::Arriving;
use crate::client::{AskError, ReceivedPart, Request, TimeLimit};
use crate::peer_futures::PeerFutures;
use crate::{FetchError, Route, TransferState, blocking};

/// An object that is being fetched.
struct LargeFetch {
    name: ValueName,
    store: Store,
    in_flight: Arc<InFlightFetches>,
    /// Origin that may refer this node to forwarders.
    referrer: Option<PeerId>,
    /// Selects the first part, so that workers ask an origin for different parts.
    first_part: u64,
    /// One file per root, up to [`limits::TRANSFER_SOURCES`].
    files: Mutex<Vec<Arc<PartialFile>>>,
}

/// Files that no fetch is filling, with the times at which they are removed.
#[derive(Default)]
pub(crate) struct Interrupted(Mutex<BTreeMap<ValueName, (Instant, Arc<PartialFile>)>>);

/// A file that is being filled, and may become the object.
struct PartialFile {
    name: ValueName,
    incoming: Incoming,
    /// Passes the pieces on to other members.
    arriving: Option<Arc<Arriving>>,
    state: Mutex<PartialState>,
}

struct PartialState {
    /// Parts that are not assigned to a peer.
    left: VecDeque<Part>,
    written_bytes: u64,
    /// Offsets of the pieces that are written, or being written.
    offsets: BTreeSet<u64>,
    /// Root of the hash tree, from the proof of the first piece.
    root: Option<outboard::Root>,
    /// Peers whose pieces have this root.
    senders: BTreeSet<PeerId>,
    /// Hashes of the pieces that arrived.
    pieces: Vec<outboard::NodeHash>,
}

#[derive(Clone, Copy)]
struct Part {
    start: u64,
    length: u64,
}

/// Result of adding a piece to a file.
enum PieceResult {
    Written,
    /// The piece has another root, and so belongs to another file.
    Dissents(outboard::Root),
    /// The piece has no valid proof, or another root than earlier ones of its sender.
    False,
}

/// Reason why a peer sends no more parts.
enum StopReason {
    /// All parts are assigned.
    Idle,
    /// The peer does not have the object.
    Lacks,
    /// The peer's pieces have another root than the file.
    Dissents(outboard::Root),
    /// The peer exceeded the brief time limit, so other peers send the rest.
    IsSlow,
    /// The origin named a forwarder for the part, and the root of its pieces.
    Referred(Referral, outboard::Root),
    Failed(AskError),
    Store(FetchError),
}

/// Peer that is asked for a part.
#[derive(Clone, Copy)]
enum Sender {
    /// The peer answers for its pieces.
    Direct(PeerId),
    /// The forwarder passes on pieces of the origin, which answers for those with this root. The forwarder
    /// cannot know yet whether they are right.
    Forwarded { forwarder: PeerId, origin: PeerId, root: outboard::Root },
}

impl TransferState {
    /// Fetches all parts from several peers at once, the best first.
    pub(crate) async fn fetch_large(
        &self,
        name: ValueName,
        route: Route<'_>,
    ) -> Result<(), FetchError> {
        let hints = route.sources.hints.iter().chain(&route.sources.origin).copied();
        // Peers that failed or were slow lately are asked last, because others cannot send a part
        // while it is assigned to one of them.
        let (good, mut doubtful) = self.suspects.sort(hints);
        let (asked, mut last) = (good.len() + doubtful.len(), None);
        let mut waiting = VecDeque::from(good);
        let (mut slow, mut written_before) = (BTreeSet::new(), BTreeMap::new());
        // Peers whose root has no file, because there are too many roots.
        let mut dissenters = Vec::new();
        let ([a, b, ..], referrer) = (self.client.own().0, route.referrer());
        let fetch = LargeFetch {
            name,
            store: self.store.clone(),
            in_flight: Arc::clone(&self.in_flight),
            referrer,
            first_part: referrer.map_or(0, |_| u16::from_le_bytes([a, b]).into()),
            files: Mutex::new(self.in_flight.interrupted.take(name).into_iter().collect()),
        };
        let shared = &fetch;
        let mut running = PeerFutures::default();
        loop {
            while running.len() < limits::TRANSFER_SOURCES
                && let Some((peer, file)) = fetch.next_to_ask(&mut waiting).await?
            {
                let is_last = running.len() == 0 && waiting.is_empty() && doubtful.is_empty();
                let time_limit = if is_last || slow.contains(&peer) {
                    TimeLimit::Patient
                } else {
                    TimeLimit::Brief
                };
                let parts = self.fetch_parts(shared, file, peer, time_limit);
                written_before.insert(peer, fetch.written_bytes());
                let parts = async move { (peer, parts.await) };
                running.push(Box::pin(parts));
            }
            let Some((peer, stopped)) = running.next().await else {
                if !doubtful.is_empty() {
                    waiting.extend(doubtful.drain(..));
                    continue;
                }
                if dissenters.is_empty() {
                    return Err(FetchError::Nowhere { name, asked, last });
                }
                // No peer is left that could complete one of the files.
                fetch.files.lock().clear();
                waiting.extend(dissenters.drain(..));
                continue;
            };
            match stopped {
                // If another peer fails, this one can send its parts.
                StopReason::Idle => waiting.push_front(peer),
                StopReason::Lacks | StopReason::Referred(..) => {
                    last = Some(LACKS.to_owned());
                }
                StopReason::Dissents(_) => dissenters.push(peer),
                StopReason::IsSlow => {
                    self.suspects.was_slow(peer);
                    slow.insert(peer);
                    doubtful.push(peer);
                }
                StopReason::Failed(error) => {
                    self.blame(peer, &error);
                    last = Some(error.to_string());
                    // A stream may break although its peer is still there.
                    let has_advanced = written_before.get(&peer) < Some(&fetch.written_bytes());
                    if has_advanced && !self.suspects.is_liar(peer) {
                        doubtful.push(peer);
                    }
                }
                StopReason::Store(error) => {
                    fetch.files.lock().clear();
                    return Err(error);
                }
            }
            let Some(filled) = fetch.take_filled() else { continue };
            let senders = filled.state.lock().senders.clone();
            match self.finish(filled).await? {
                ReceiveResult::Stored => {
                    let others = std::mem::take(&mut *fetch.files.lock());
                    let others = others.iter().flat_map(|it| it.state.lock().senders.clone());
                    let liars = others.chain(dissenters);
                    liars.for_each(|liar| self.lied(liar, name));
                    return Ok(());
                }
                ReceiveResult::Refused => {
                    last = Some("it sent false bytes".to_owned());
                    waiting.retain(|peer| !senders.contains(peer));
                    doubtful.retain(|peer| !senders.contains(peer));
                    waiting.extend(dissenters.drain(..));
                    senders.into_iter().for_each(|liar| self.lied(liar, name));
                }
            }
        }
    }

    fn lied(&self, peer: PeerId, name: ValueName) {
        self.suspects.lied(peer, format!("it sent false bytes for {name}"));
    }

    /// Requests one part after another from a peer, for the file that it can fill.
    async fn fetch_parts(
        &self,
        fetch: &LargeFetch,
        mut file: Arc<PartialFile>,
        peer: PeerId,
        time_limit: TimeLimit,
    ) -> StopReason {
        let mut failed_forwarders = BTreeSet::new();
        loop {
            let Some(part) = file.next_part() else { return StopReason::Idle };
            let mut assigned = AssignedPart { file: &file, part, length: 0 };
            let fetched = match fetch.referrer == Some(peer) {
                true => {
                    self.fetch_from_origin(&mut assigned, peer, time_limit, &mut failed_forwarders)
                        .await
                }
                false => {
                    let request = Request::plain(time_limit);
                    self.fetch_part(&mut assigned, Sender::Direct(peer), request, u64::MAX).await
                }
            };
            match fetched {
                Ok(()) => self.suspects.worked(peer),
                Err(StopReason::Failed(AskError::TooSlow)) if time_limit == TimeLimit::Brief => {
                    return StopReason::IsSlow;
                }
                Err(StopReason::Dissents(root)) => {
                    drop(assigned);
                    match fetch.of_root(root, peer).await {
                        Ok(Some(other)) => file = other,
                        Ok(None) => return StopReason::Dissents(root),
                        Err(error) => return StopReason::Store(error),
                    }
                }
                Err(stopped) => return stopped,
            }
        }
    }

    /// Fetches a part from the origin, or from the forwarders that it names.
    async fn fetch_from_origin(
        &self,
        assigned: &mut AssignedPart<'_>,
        origin: PeerId,
        time_limit: TimeLimit,
        failed: &mut BTreeSet<PeerId>,
    ) -> Result<(), StopReason> {
        let direct = Sender::Direct(origin);
        if self.client.needs_sample(origin) {
            let piece = limits::TRANSFER_PIECE_BYTES.into();
            self.fetch_part(assigned, direct, Request::plain(time_limit), piece).await?;
        }
        let mut may_refer = true;
        while assigned.left() > 0 {
            let role = self.client.role_of(origin, failed).filter(|_| may_refer);
            let asked = self.fetch_part(assigned, direct, Request { role, time_limit }, u64::MAX);
            let (forwarder, root) = match asked.await {
                Err(StopReason::Referred(referral, root)) => (referral.relay, root),
                other => return other,
            };
            if !self.suspects.is_liar(forwarder) {
                let request = self.forwarder_request(origin, assigned.left(), false);
                let sender = Sender::Forwarded { forwarder, origin, root };
                match self.fetch_part(assigned, sender, request, u64::MAX).await {
                    Ok(()) => {
                        self.client.record_forwarder(forwarder, None);
                        break;
                    }
                    Err(StopReason::Failed(error)) => {
                        self.client.record_forwarder(forwarder, Some(&error))
                    }
                    Err(stop @ (StopReason::Dissents(_) | StopReason::Store(_))) => {
                        return Err(stop);
                    }
                    Err(_) => {}
                }
            }
            may_refer = failed.insert(forwarder);
        }
        Ok(())
    }

    /// Fetches the rest of a part, but at most `bytes_max`.
    async fn fetch_part(
        &self,
        assigned: &mut AssignedPart<'_>,
        sender: Sender,
        request: Request,
        bytes_max: u64,
    ) -> Result<(), StopReason> {
        let name = assigned.file.name;
        let (start, length) =
            (assigned.part.start + assigned.length, assigned.left().min(bytes_max));
        let want = Want { items: vec![WantedRange { name, start, length }] };
        let (Sender::Direct(peer) | Sender::Forwarded { forwarder: peer, .. }) = sender;
        let mut answer = self.client.ask(peer, want, request).await.map_err(StopReason::Failed)?;
        let mut next = answer.next().await;
        while let Some(part) = next.map_err(StopReason::Failed)? {
            let ReceivedPart::Bytes { start, bytes, proof, .. } = part else {
                answer.end();
                return Err(match part {
                    ReceivedPart::Referred { referral, root: Some(root), .. } => {
                        StopReason::Referred(referral, root)
                    }
                    _ => StopReason::Lacks,
                });
            };
            let file = Arc::clone(assigned.file);
            let length = bytes.len() as u64;
            let write = blocking(move || file.write_piece(sender, start, &bytes, &proof));
            // Receives the next piece while this one is hashed and written.
            let written;
            (written, next) = tokio::join!(write, answer.next());
            let written = written.and_then(|written| Ok(written?));
            match written.map_err(StopReason::Store)? {
                PieceResult::Written => assigned.length += length,
                PieceResult::Dissents(root) => return Err(StopReason::Dissents(root)),
                PieceResult::False => {
                    let what = format!("a false piece of {name}");
                    return Err(StopReason::Failed(CodecError::Malformed(what).into()));
                }
            }
        }
        answer.end();
        Ok(())
    }

    async fn finish(&self, filled: PartialFile) -> Result<ReceiveResult, FetchError> {
        let PartialFile { name, incoming, state, arriving: _served } = filled;
        let result = blocking(move || incoming.finish()).await??;
        if result == ReceiveResult::Stored {
            let state = state.into_inner();
            self.server.keep(name.digest(), Outboard::new(state.pieces));
        }
        Ok(result)
    }
}

impl Interrupted {
    fn take(&self, name: ValueName) -> Option<Arc<PartialFile>> {
        self.0.lock().remove(&name).map(|(_, file)| file)
    }

    fn keep(self: &Arc<Self>, file: Arc<PartialFile>) {
        // Without a runtime, the node is ending.
        let Ok(runtime) = tokio::runtime::Handle::try_current() else { return };
        let until = Instant::now() + limits::TRANSFER_RESUME.into();
        let mut files = self.0.lock();
        files.insert(file.name, (until, file));
        if files.len() > limits::TRANSFER_RESUMABLE
            && let Some(least) =
                files.iter().min_by_key(|(_, it)| it.1.written_bytes()).map(|it| *it.0)
        {
            files.remove(&least);
        }
        let interrupted = Arc::downgrade(self);
        runtime.spawn(async move {
            tokio::time::sleep_until(until).await;
            if let Some(interrupted) = interrupted.upgrade() {
                interrupted.0.lock().retain(|_, (end, _)| *end > until);
            }
        });
    }
}

impl Drop for LargeFetch {
    fn drop(&mut self) {
        let files = self.files.get_mut().drain(..);
        let begun = files.filter(|file| file.has_left() && file.written_bytes() > 0);
        if let Some(fullest) = begun.max_by_key(|file| file.written_bytes()) {
            self.in_flight.interrupted.keep(fullest);
        }
    }
}

impl LargeFetch {
    fn written_bytes(&self) -> u64 {
        self.files.lock().iter().map(|file| file.written_bytes()).sum()
    }

    /// Removes and returns the next peer that can send a part, with the file to fill.
    async fn next_to_ask(
        &self,
        waiting: &mut VecDeque<PeerId>,
    ) -> Result<Option<(PeerId, Arc<PartialFile>)>, FetchError> {
        if !waiting.is_empty() && self.files.lock().is_empty() {
            let new = self.begin(None).await?;
            self.files.lock().push(new);
        }
        let files = self.files.lock();
        let of = |peer: &PeerId| {
            let own = files.iter().find(|file| file.state.lock().senders.contains(peer));
            let open = || files.iter().find(|file| file.has_left());
            own.map_or_else(open, |own| Some(own).filter(|own| own.has_left())).map(Arc::clone)
        };
        let found = waiting.iter().enumerate().find_map(|(at, peer)| Some((at, of(peer)?)));
        Ok(found.and_then(|(at, file)| Some((waiting.remove(at)?, file))))
    }

    /// Returns the file for a peer whose pieces have this root, or `None` if there are too many
    /// files.
    async fn of_root(
        &self,
        root: outboard::Root,
        peer: PeerId,
    ) -> Result<Option<Arc<PartialFile>>, FetchError> {
        let find = || {
            let files = self.files.lock();
            let of_root = |file: &&Arc<PartialFile>| file.state.lock().root == Some(root);
            (files.iter().find(of_root).map(Arc::clone), files.len())
        };
        let found = match find() {
            (Some(found), _) => found,
            (None, limits::TRANSFER_SOURCES..) => return Ok(None),
            // Another peer with this root may have added a file while this one was created.
            (None, _) => {
                let new = self.begin(Some(root)).await?;
                find().0.unwrap_or_else(|| {
                    self.files.lock().push(Arc::clone(&new));
                    new
                })
            }
        };
        found.state.lock().senders.insert(peer);
        Ok(Some(found))
    }

    async fn begin(&self, root: Option<outboard::Root>) -> Result<Arc<PartialFile>, FetchError> {
        let (store, name) = (self.store.clone(), self.name);
        let is_passed_on =
            self.referrer.is_some() && name.digest().length <= limits::FORWARDING_OBJECT_BYTES;
        let receive = move || {
            let incoming = store.receive(name.digest())?;
            let file = is_passed_on.then(|| incoming.open_unchecked()).transpose()?;
            Ok::<_, StoreError>((incoming, file))
        };
        let (incoming, file) = blocking(receive).await??;
        let arriving = file.and_then(|file| self.in_flight.arrivals.begin(name, file));
        let mut left = VecDeque::new();
        let mut start = 0;
        // A complete list is short enough: the largest object has 16,384 parts.
        while start < name.digest().length {
            let length = limits::TRANSFER_PART_BYTES.min(name.digest().length - start);
            left.push_back(Part { start, length });
            start += length;
        }
        left.rotate_left(self.first_part as usize % left.len().max(1));
        let (offsets, senders, pieces) = Default::default();
        let state = PartialState { left, written_bytes: 0, offsets, root, senders, pieces };
        let state = Mutex::new(state);
        Ok(Arc::new(PartialFile { name, incoming, arriving, state }))
    }

    /// Removes and returns a complete file that no peer is filling any more.
    fn take_filled(&self) -> Option<PartialFile> {
        let mut files = self.files.lock();
        let is_filled = |file: &Arc<PartialFile>| {
            let complete = file.written_bytes() == self.name.digest().length;
            complete && Arc::strong_count(file) == 1
        };
        let at = files.iter().position(is_filled)?;
        Arc::into_inner(files.remove(at))
    }
}

impl PartialFile {
    /// Writes a piece if it has the same root as the others. Blocks.
    fn write_piece(
        &self,
        sender: Sender,
        start: u64,
        bytes: &[u8],
        proof: &[outboard::NodeHash],
    ) -> Result<PieceResult, StoreError> {
        let piece = outboard::piece(start, bytes);
        let root = outboard::root(self.name.digest().length, start, piece, proof);
        let Some(root) = root else { return Ok(PieceResult::False) };
        let peer = match sender {
            Sender::Direct(peer) => peer,
            Sender::Forwarded { origin, root: named, .. } if named == root => origin,
            Sender::Forwarded { .. } => return Ok(PieceResult::False),
        };
        {
            let mut state = self.state.lock();
            if *state.root.get_or_insert(root) != root {
                let has_sent = state.senders.contains(&peer);
                return Ok(if has_sent { PieceResult::False } else { PieceResult::Dissents(root) });
            }
            state.senders.insert(peer);
            // A fetch that was dropped has not seen the end of its last write.
            if !state.offsets.insert(start) {
                return Ok(PieceResult::Written);
            }
            let index = (start / u64::from(limits::TRANSFER_PIECE_BYTES)) as usize;
            if state.pieces.len() <= index {
                state.pieces.resize(index + 1, outboard::NodeHash::default());
            }
            if let Some(slot) = state.pieces.get_mut(index) {
                *slot = piece;
            }
        }
        self.incoming.write_at(start, bytes)?;
        self.arriving.iter().for_each(|arriving| arriving.add(start, proof));
        self.state.lock().written_bytes += bytes.len() as u64;
        Ok(PieceResult::Written)
    }

    fn written_bytes(&self) -> u64 {
        self.state.lock().written_bytes
    }

    fn next_part(&self) -> Option<Part> {
        self.state.lock().left.pop_front()
    }

    fn has_left(&self) -> bool {
        !self.state.lock().left.is_empty()
    }
}

/// A part assigned to a peer. Dropping it leaves the missing rest to other peers.
struct AssignedPart<'a> {
    file: &'a Arc<PartialFile>,
    part: Part,
    length: u64,
}

impl AssignedPart<'_> {
    /// Returns the number of bytes that have not arrived.
    fn left(&self) -> u64 {
        self.part.length - self.length
    }
}

impl Drop for AssignedPart<'_> {
    fn drop(&mut self) {
        let Part { start, length } = self.part;
        if self.length < length {
            let rest = Part { start: start + self.length, length: length - self.length };
            self.file.state.lock().left.push_front(rest);
        }
    }
}
