//! Serves other members: keeps the results that they offer, and answers their look-ups.

use std::collections::BTreeSet;
use std::io;
use std::sync::{Arc, Weak};

use mesh_protocol::codec::Message;
use mesh_protocol::limits;
use mesh_protocol::peer::PeerId;
use mesh_protocol::wire::admission::{Roles, SharedTickets};
use mesh_protocol::wire::copies::{Attestation, CopyId, CopyRequest, CopyResponse, Room};
use mesh_protocol::wire::records::RecordKey;
use mesh_protocol::wire::summaries::{SummaryRequest, SummaryResponse};
use mesh_store::Store;
use mesh_store::gc::RELEASE_TIMEOUT;

use super::Copies;
use crate::frame;
use crate::leasing::{Leasing, results};
use crate::net::BoxStream;
use crate::net::membership::now_s;
use crate::records::{Records, RecordsState};
use crate::transfer::Sources;

/// Share of the quota up to which a store takes results that are not [fresh](limits::COPY_FRESH), in percent.
const ROOMY_PERCENT: u64 = 80;

/// Number of parts of the quota of which one result may take one.
const PARTS: u64 = 8;

impl Records {
    /// Serves a trusted member's stream of [`Service::Copies`](crate::net::Service::Copies).
    pub(crate) fn serve_copies(&self, peer: PeerId, stream: BoxStream, leasing: Leasing) {
        let slot = self.shared.copies.get().and_then(|it| it.served_streams.acquire(peer));
        let Some(slot) = slot else { return };
        // Serving must not keep the node alive.
        let shared = Arc::downgrade(&self.shared);
        tokio::spawn(async move {
            let _slot = slot;
            if let Err(error) = serve(&shared, peer, stream, &leasing).await {
                shared
                    .upgrade()
                    .iter()
                    .for_each(|it| it.transfers.record_stream_error(peer, &error));
                tracing::debug!(%peer, %error, "a stream for copies failed");
            }
        });
    }
}

async fn serve(
    shared: &Weak<RecordsState>,
    peer: PeerId,
    mut stream: BoxStream,
    leasing: &Leasing,
) -> io::Result<()> {
    while let Some(bytes) =
        frame::read(&mut stream, limits::COPIES_MESSAGE_BYTES, limits::RECORDS_IDLE).await?
    {
        let Some(shared) = shared.upgrade() else { return Ok(()) };
        let Some(copies) = shared.copies.get().cloned() else { return Ok(()) };
        let keeper = Keeper { shared, copies, peer };
        let response = if bytes.starts_with(&SummaryRequest::FORMAT.magic) {
            let request = SummaryRequest::decode(&bytes).map_err(io::Error::other)?;
            keeper.blocking(move |it| it.compare(&request)).await??
        } else if bytes.starts_with(&SharedTickets::FORMAT.magic) {
            keeper.copies.deputise(peer, &bytes)?
        } else {
            let request = CopyRequest::decode(&bytes).map_err(io::Error::other)?;
            keeper.answer(request, leasing).await?.encode().map_err(io::Error::other)?
        };
        drop(keeper);
        frame::send(&mut stream, &response, limits::RECORDS_IDLE).await?;
    }
    Ok(())
}

/// The server of one request.
#[derive(Clone)]
struct Keeper {
    shared: Arc<RecordsState>,
    copies: Arc<Copies>,
    peer: PeerId,
}

impl Keeper {
    async fn answer(&self, request: CopyRequest, leasing: &Leasing) -> io::Result<CopyResponse> {
        Ok(match request {
            CopyRequest::Greet(greeting) => {
                let greet = move |Keeper { shared, copies, peer }: &Keeper| {
                    copies.on_greeting(&shared.store, *peer, greeting);
                    CopyResponse::Greeting(copies.greeting())
                };
                self.blocking(greet).await?
            }
            CopyRequest::Check(ids) => {
                let check = move |it: &Keeper| ids.into_iter().map(|id| it.has(id)).collect();
                CopyResponse::Kept(self.blocking(check).await?)
            }
            CopyRequest::Offer(_, false) if !leasing.status().await.is_idle() => {
                CopyResponse::Later
            }
            CopyRequest::Offer(all, _) => CopyResponse::Kept(self.keep(all).await?),
            CopyRequest::Ask(keys) => self.blocking(move |it| it.find(&keys)).await?,
        })
    }

    async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Self) -> T + Send + 'static,
    ) -> io::Result<T> {
        let keeper = self.clone();
        tokio::task::spawn_blocking(move || work(&keeper)).await.map_err(io::Error::other)
    }

    fn has(&self, id: CopyId) -> bool {
        self.copies.has(&self.shared.store, id)
    }

    /// Returns the encoded answer.
    fn compare(&self, request: &SummaryRequest) -> io::Result<Vec<u8>> {
        let store = &self.shared.store;
        let response = match request {
            SummaryRequest::Have(ids) => {
                let answers: Result<Vec<_>, _> =
                    ids.iter().map(|id| store.copies().has(*id)).collect();
                SummaryResponse::had(&answers.map_err(io::Error::other)?)
            }
            SummaryRequest::Use => SummaryResponse::Use(super::cache_use::own(store)),
            _ => SummaryResponse::Summary(super::summary_of(store).at(now_s())),
        };
        response.encode().map_err(io::Error::other)
    }

    fn find(&self, keys: &BTreeSet<RecordKey>) -> CopyResponse {
        self.shared.note_question(self.peer, keys);
        let mut space = limits::COPIES_BATCH as u64 * limits::RECORD_BYTES;
        let thunks = keys.iter().filter_map(|key| match key {
            RecordKey::Reduction(thunk) => Some(*thunk),
            RecordKey::Provider(_) => None,
        });
        let all = thunks.flat_map(|thunk| self.copies.find(&self.shared.store, thunk));
        let fitting = all.take_while(|copy| {
            let length = copy.encode().map_or(u64::MAX, |bytes| bytes.len() as u64);
            space = space.saturating_sub(length);
            space > 0
        });
        let copies = fitting.collect();
        CopyResponse::Found(self.shared.find(keys), copies)
    }

    /// Fetches the outputs of the acceptable results, and returns for each whether it is here now.
    async fn keep(&self, all: Vec<Attestation>) -> io::Result<Vec<bool>> {
        let ids = Vec::from_iter(all.iter().map(Attestation::id));
        let wanted = self.blocking(|it| it.select(all)).await?;
        let (mut files, mut trees) = (BTreeSet::new(), BTreeSet::new());
        for (more_files, more_trees) in wanted.iter().map(|it| results(&it.reduction)) {
            files.extend(more_files);
            trees.extend(more_trees);
        }
        let sources = Sources::only(self.peer);
        let fetched = self.shared.transfers.fetch_both(files, trees, &sources).await;
        if let Err(error) = fetched {
            tracing::debug!(peer = %self.peer, %error, "cannot fetch the outputs of a copy");
        }
        self.blocking(move |keeper| {
            let store = &keeper.shared.store;
            for copy in wanted.iter().filter(|it| store.is_complete(&it.reduction)) {
                if !keeper.has(copy.id()) {
                    keeper.copies.hold(store, copy);
                    keeper.copies.taken.lock().insert(copy.id().fingerprint(), ());
                }
            }
            ids.into_iter().map(|id| keeper.has(id)).collect()
        })
        .await
    }

    /// Returns the results that this node may keep and has room for.
    fn select(&self, mut all: Vec<Attestation>) -> Vec<Attestation> {
        let (store, swarm) = (&self.shared.store, &self.copies.swarm);
        let is_open = self.copies.room() != Room::None && swarm.has_roles(self.peer, Roles::WORKER);
        let (own, name) = (swarm.own(), swarm.name());
        all.retain(|copy| {
            is_open
                && copy.readers.admits(own, &name)
                && bytes_of(copy) <= store.quota_bytes() / PARTS
                && self.copies.is_valid(copy)
        });
        let room = store.room_in(store.quota_bytes());
        let fits = |all: &[Attestation], percent| {
            let bytes = all.iter().map(bytes_of).sum::<u64>();
            let used = store.used_bytes().ok().flatten();
            used.is_some_and(|used| used + bytes <= room / 100 * percent)
        };
        if all.is_empty() || count(store) && fits(&all, ROOMY_PERCENT) {
            return all;
        }
        // One that had to go would now displace the newer ones for which it went.
        let was_here =
            |it: &Attestation| self.copies.taken.lock().contains_key(&it.id().fingerprint());
        all.retain(|it| {
            now_s().saturating_sub(it.made_s) < limits::COPY_FRESH.s() && !was_here(it)
        });
        let left = room.checked_sub(all.iter().map(bytes_of).sum());
        let reduce = || left.is_some_and(|left| store.reduce_to(left).unwrap_or(false));
        // The session of this node protects the copies of the last hours, until it is asked for their space.
        let make_room =
            || reduce() || store.wait_for_space(RELEASE_TIMEOUT).unwrap_or(false) && reduce();
        if all.is_empty() || fits(&all, 100) || make_room() { all } else { Vec::new() }
    }
}

/// Lists a store whose size is unknown. Returns false if that fails.
fn count(store: &Store) -> bool {
    store.used_bytes().is_ok_and(|used| used.is_some())
        || store.reduce_to(store.quota_bytes()).is_ok()
}

/// Returns the size of the outputs, whatever the builder says of it.
fn bytes_of(copy: &Attestation) -> u64 {
    let lengths = copy.reduction.values().map(|it| it.digest().length);
    lengths.fold(0, u64::saturating_add).max(copy.bytes)
}
