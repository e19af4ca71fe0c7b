//! Transfer: fetches objects from other members into the store, and serves the store's objects.
//!
//! Goals: an object is fetched only once, however many callers need it at the same time; a large
//! one is fetched from several members at once, and others continue when one fails; only objects
//! that match their names enter the store; a member that sends false bytes is named and not asked
//! again; every wait has a deadline. Non-goals: finding members that have an object (the caller
//! names sources), and access control among trusted members (they may read everything whose name
//! they know, and names cannot be guessed). A volunteer may read only the inputs of its leases.
//!
//! ```text
//!   fetch ── in the store? ──────────────────────────────────────▶ done
//!     └─▶ being fetched already? ── wait, then check again
//!     └─▶ small: in batches, from one source after another ──┬─▶ hashed ─▶ stored
//!     └─▶ large: in parts, from several sources at once, ────┘      └─▶ wrong: find the liar
//!         each piece verified on arrival
//! ```
//!
//! **Inputs** are [forwarded](mesh_protocol::wire::forwarding): their origin sends each range once, and
//! refers other workers to its receiver, which passes the pieces on as they arrive.
//!
//! **Liars among the sources of a large object.** The proof of the first piece determines the root
//! of the object's [BLAKE3 tree](mesh_protocol::outboard). If a peer's later piece has another root
//! than its earlier ones, the peer lied, and the piece is not written. A peer whose first piece has
//! another root fills a separate file: one of the two peers lies, and cannot delay the other. A
//! complete file is checked against the name, a SHA-256. If it matches, all peers with other roots
//! lied; otherwise, all peers that contributed to the file did. A peer that sends the right bytes
//! is never taken for a liar.

mod arriving;
mod cache;
mod caps;
mod client;
mod compression;
mod fetch;
mod forwarded;
#[cfg(test)]
mod forwarding_tests;
mod grants;
mod in_flight;
mod installed;
mod outboards;
mod peer_futures;
mod room;
mod serve;
mod suspects;
#[cfg(test)]
mod tests;
mod traffic;
mod tree;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use mesh_node_net::{BoxStream, Network, Service};
use mesh_protocol::limits;
use mesh_protocol::name::ValueName;
use mesh_protocol::peer::PeerId;
use mesh_protocol::thunk::{Source, Thunk};
use mesh_store::{Store, StoreError};
use thiserror::Error;
use tokio::sync::{Semaphore, oneshot};

pub use caps::CapOptions;
pub use caps::Caps;
pub use grants::Readable;
pub use installed::OwnProgram;
pub use room::Room;
pub use suspects::Suspicion;
pub use traffic::Traffic;

/// Members that may have the wanted objects, the best first.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Sources {
    /// Member that certainly has all of them, such as the requester of a lease.
    pub origin: Option<PeerId>,
    /// Members that probably have the large ones.
    pub hints: Vec<PeerId>,
}

impl Sources {
    /// Returns sources with one member.
    pub fn only(peer: PeerId) -> Self {
        Self { origin: Some(peer), hints: Vec::new() }
    }
}

/// Sources of one fetch.
#[derive(Clone, Copy)]
struct Route<'a> {
    sources: &'a Sources,
    /// True for inputs, which other members need too.
    is_forwarded: bool,
}

impl<'a> Route<'a> {
    fn plain(sources: &'a Sources) -> Self {
        Self { sources, is_forwarded: false }
    }

    fn forwarded(sources: &'a Sources) -> Self {
        Self { sources, is_forwarded: true }
    }

    /// Returns the origin, if it may refer this node to forwarders.
    fn referrer(self) -> Option<PeerId> {
        self.sources.origin.filter(|_| self.is_forwarded)
    }
}

/// Reason why an object was not fetched.
#[derive(Debug, Error)]
pub enum FetchError {
    /// No member sent it.
    #[error("cannot fetch {name} (members asked: {asked}{})", last.as_ref().map_or_default(|text| format!("; last error: {text}")))]
    Nowhere {
        /// One of the missing objects.
        name: ValueName,
        /// Number of members asked.
        asked: usize,
        /// Error of the last one.
        last: Option<String>,
    },
    /// The object or tree exceeds a limit.
    #[error("{0} is {1}")]
    TooMuch(ValueName, &'static str),
    /// The inputs of a lease exceed the size that the owner allows.
    #[error("its inputs exceed the {0} bytes of disk that the owner of the machine allows")]
    OverDiskCap(u64),
    /// The store failed.
    #[error("the store: {0}")]
    Store(#[from] StoreError),
    /// The node is shutting down.
    #[error("the node is shutting down")]
    Closed,
}

impl FetchError {
    /// Returns true if the object itself is not what was expected, so that every machine would
    /// report the same error.
    pub fn is_about_content(&self) -> bool {
        match self {
            Self::TooMuch(..) => true,
            Self::Store(error) => error.is_about_content(),
            Self::Nowhere { .. } | Self::OverDiskCap(_) | Self::Closed => false,
        }
    }
}

/// Handle for transfers; clones share everything. Dropping the last one stops serving.
#[derive(Clone)]
pub struct Transfers(Arc<TransferState>);

struct TransferState {
    store: Store,
    client: client::TransferClient,
    in_flight: Arc<in_flight::InFlightFetches>,
    installed: Arc<installed::Installed>,
    suspects: Arc<suspects::Suspects>,
    traffic: Arc<traffic::Ledger>,
    server: serve::Server,
    grants: Arc<grants::Grants>,
    /// Bounds the fetches of trees that continue for cancelled leases.
    lingering: Semaphore,
    caps: Caps,
    room: Arc<Room>,
}

impl Transfers {
    /// Returns a handle without any transfers.
    pub fn new(store: Store, network: Arc<dyn Network>) -> Self {
        Self::of_node(store, network, Caps::default(), None)
    }

    /// Like [`Transfers::new`], for a network that has these caps.
    pub fn of_node(
        store: Store,
        network: Arc<dyn Network>,
        caps: Caps,
        own_program: Option<OwnProgram>,
    ) -> Self {
        let traffic = Arc::new(traffic::Ledger::default());
        let suspects = Arc::new(suspects::Suspects::default());
        let in_flight = Arc::default();
        let room = Arc::new(Room::new(store.clone(), caps.disk_bytes()));
        let server = serve::Server::new(
            store.clone(),
            Arc::clone(&room),
            Arc::clone(&in_flight),
            Arc::clone(&traffic),
            Arc::clone(&suspects),
        );
        Self(Arc::new(TransferState {
            client: client::TransferClient::new(network, Arc::clone(&traffic)),
            in_flight,
            lingering: Semaphore::new(limits::TREES_LINGERING),
            installed: Arc::new(installed::Installed::of_system(own_program)),
            suspects,
            server,
            grants: Arc::default(),
            traffic,
            store,
            caps,
            room,
        }))
    }

    /// Returns the caps that the owner has set.
    pub fn caps(&self) -> &Caps {
        &self.0.caps
    }

    /// Returns the room in the store for the work of other members.
    pub fn room(&self) -> &Arc<Room> {
        &self.0.room
    }

    /// Serves a member's requests on this stream. Closes streams in excess of
    /// [`TRANSFER_SERVED_PER_PEER`](mesh_protocol::limits::TRANSFER_SERVED_PER_PEER).
    pub fn serve(&self, peer: PeerId, stream: BoxStream) {
        self.0.server.accept(peer, Service::Transfer, stream, None);
    }

    /// Like [`Transfers::serve`], for a volunteer: all objects but its [readable](Self::readable_by) ones are missing.
    pub fn serve_volunteer(&self, peer: PeerId, stream: BoxStream) {
        self.0.server.accept(peer, Service::Transfer, stream, Some(Arc::clone(&self.0.grants)));
    }

    /// Returns the objects that a volunteer may fetch.
    pub fn readable_by(&self, volunteer: PeerId) -> Readable {
        self.0.grants.of(volunteer)
    }

    /// Like [`Transfers::serve`], for a stream of [`Service::Relay`].
    pub fn serve_forwarded(&self, peer: PeerId, stream: BoxStream) {
        self.0.server.accept(peer, Service::Relay, stream, None);
    }

    /// Fetches these objects into the store. Dropping the future stops its transfers.
    pub async fn fetch(
        &self,
        names: BTreeSet<ValueName>,
        sources: &Sources,
    ) -> Result<(), FetchError> {
        self.0.fetch(names, Route::plain(sources)).await
    }

    /// Like [`Transfers::fetch`], for objects that other workers of the origin may need too.
    pub async fn fetch_forwarded(
        &self,
        names: BTreeSet<ValueName>,
        sources: &Sources,
    ) -> Result<(), FetchError> {
        self.fetch_files(names, installed::Places::new(), sources).await
    }

    async fn fetch_files(
        &self,
        names: BTreeSet<ValueName>,
        places: installed::Places,
        sources: &Sources,
    ) -> Result<(), FetchError> {
        self.0.caps.count_inputs(&mut 0, &names)?;
        let _reserved = self.0.room.reserve(&names).await?;
        let names = self.0.copy_installed(names, places).await?;
        self.0.fetch(names, Route::forwarded(sources)).await
    }

    /// Fetches these trees into the store, with everything that they reach.
    pub async fn fetch_trees(
        &self,
        roots: BTreeSet<ValueName>,
        sources: &Sources,
    ) -> Result<(), FetchError> {
        self.0.fetch_trees(roots, installed::Places::new(), Route::plain(sources)).await
    }

    /// Fetches objects and trees at the same time.
    pub async fn fetch_both(
        &self,
        files: BTreeSet<ValueName>,
        trees: BTreeSet<ValueName>,
        sources: &Sources,
    ) -> Result<(), FetchError> {
        tokio::try_join!(self.fetch(files, sources), self.fetch_trees(trees, sources))?;
        Ok(())
    }

    /// Gets the values that a thunk reads into the store. Copies those that are [installed] on this machine,
    /// and fetches the others.
    pub async fn fetch_inputs(&self, thunk: &Thunk, sources: &Sources) -> Result<(), FetchError> {
        let state = &*self.0;
        let (files, trees) = thunk.files_and_trees();
        state.caps.count_inputs(&mut 0, &files)?;
        let places = thunk.spec().inputs.iter().filter_map(|(path, input)| {
            let Source::Value(name) = input.source else { return None };
            let path = PathBuf::from(path.as_str());
            state.installed.may_have(&path).then_some((name, path))
        });
        let (of_trees, of_files): (installed::Places, installed::Places) =
            places.partition(|(name, _)| trees.contains(name));
        let trees = self.fetch_lingering(trees, of_trees, sources);
        tokio::try_join!(self.fetch_files(files, of_files, sources), trees)?;
        Ok(())
    }

    /// Fetches objects from the workers that have them, from all at once. The caller asks the
    /// requester for those that do not arrive.
    pub async fn fetch_from_holders(&self, places: BTreeMap<PeerId, BTreeSet<ValueName>>) {
        let mut fetches = peer_futures::PeerFutures::default();
        for (holder, names) in places.into_iter().take(limits::CLAIMANTS) {
            if holder != self.0.client.own() && self.0.suspects.is_good(holder) {
                let fetch = async move {
                    self.0.caps.count_inputs(&mut 0, &names)?;
                    let _reserved = self.0.room.reserve(&names).await?;
                    self.fetch(names, &Sources::only(holder)).await
                };
                fetches.push(Box::pin(async move { (holder, fetch.await) }));
            }
        }
        while let Some((holder, fetched)) = fetches.next().await {
            if let Err(error) = fetched {
                tracing::debug!(peer = %holder, %error, "cannot fetch an input from its worker");
            }
        }
    }

    /// Fetches trees in a task that outlives this future by [`limits::TREES_LINGER`].
    async fn fetch_lingering(
        &self,
        trees: BTreeSet<ValueName>,
        places: installed::Places,
        sources: &Sources,
    ) -> Result<(), FetchError> {
        let (state, sources) = (Arc::clone(&self.0), sources.clone());
        let (mut sender, fetched) = oneshot::channel();
        tokio::spawn(async move {
            let linger = async {
                sender.closed().await;
                if let Ok(_permit) = state.lingering.try_acquire() {
                    tokio::time::sleep(limits::TREES_LINGER.into()).await;
                }
            };
            let end = tokio::select! {
                end = state.fetch_trees(trees, places, Route::forwarded(&sources)) => end,
                () = linger => return,
            };
            // The lease may have been cancelled.
            let _ = sender.send(end);
        });
        fetched.await.map_err(|_| FetchError::Closed)?
    }

    /// Returns those of the objects that a lease should carry to a worker, which gets the others
    /// from forwarders.
    pub fn to_inline(&self, worker: PeerId, names: Vec<ValueName>) -> Vec<ValueName> {
        self.0.server.to_inline(worker, names)
    }

    /// Wakes the requests that wait for objects, after a lease has carried some.
    pub fn note_arrival(&self) {
        self.0.in_flight.arrivals.notify();
    }

    /// Stops referring members to one that has disconnected.
    pub fn forget(&self, peer: PeerId) {
        self.0.server.forget(peer);
    }

    /// Returns the peers that are not asked, or asked last, with the reasons.
    pub fn suspicions(&self) -> Vec<(PeerId, Suspicion)> {
        self.0.suspects.list()
    }

    /// Records that a peer lied in another protocol, so that it is not asked for objects.
    pub fn lied(&self, peer: PeerId, what: String) {
        self.0.suspects.lied(peer, what);
    }

    /// Records a peer as a liar if its stream failed because it broke a rule of the protocol.
    pub fn record_stream_error(&self, peer: PeerId, error: &io::Error) {
        self.0.suspects.record_stream_error(peer, error);
    }

    /// Counts bytes of objects inlined in leases and receipts.
    pub fn note(&self, peer: PeerId, received: u64, sent: u64) {
        if received + sent > 0 {
            self.0.traffic.inline(peer, received, sent);
        }
    }

    /// Returns the traffic with each peer, including inlined objects.
    pub fn traffic(&self) -> Vec<(PeerId, Traffic)> {
        self.0.traffic.list()
    }
}

/// Runs work that may block on the disk.
async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, FetchError> {
    // Such work does not panic, so an error means that the runtime is shutting down.
    tokio::task::spawn_blocking(work).await.map_err(|_| FetchError::Closed)
}

/// Error of a peer that has answered without the object.
const LACKS: &str = "it does not have the object";
