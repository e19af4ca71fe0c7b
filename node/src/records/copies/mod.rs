//! Copies: hands the results of this machine's builds to other members, and keeps theirs.
//!
//! Goals: a result outlives its builder; a copy never enters the memo before a build has judged its builder; a withdrawn
//! result, and one of a revoked member, counts nowhere. Non-goal: deciding who gets what, which the
//! [replicator](mesh_protocol::records::copies) does.
//!
//! ```text
//!   a build starts a thunk ─▶ expected ─▶ attested ─▶ store ─▶ sender ─▶ other keepers
//!                 offers of other members ─▶ keeper ─▶ ┘  ├─▶ sweeps ─▶ ┘
//!                                                         └─▶ look-ups of builds
//! ```

mod cache_use;
mod deputies;
mod keeper;
mod migrate;
mod sender;
mod sweeps;
mod withdrawals;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use hashlink::LruCache;
use mesh_protocol::disclosure::Readers;
use mesh_protocol::limits;
use mesh_protocol::name::ThunkName;
use mesh_protocol::peer::PeerId;
use mesh_protocol::records::copies::is_worth_copying;
use mesh_protocol::thunk::Reduction;
use mesh_protocol::time::Span;
use mesh_protocol::wire::admission::Roles;
use mesh_protocol::wire::copies::{Attestation, CopyId, Greeting, Room, RunMark, Terms};
use mesh_protocol::wire::records::RecordKey;
use mesh_protocol::wire::summaries::Summary;
use mesh_store::{Builder, Store, StoreError, StoreOptions, Withdrawals};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

pub use self::cache_use::{STATISTICS_BYTES, STATISTICS_FILE};
pub(crate) use self::sender::serve;
pub use self::withdrawals::{Imports, forget_with_users};
use super::client::RecordsClient;
use super::own_records::has;
use super::{Acceptance, Known, Records, RecordsState};
use crate::in_place::in_place;
use crate::leasing::peer_of;
use crate::net::identity::Ed25519;
use crate::net::membership::now_s;
use crate::net::served_streams::ServedStreams;
use crate::net::swarm::SwarmHandle;
use crate::net::{Network, Service};

/// File in a home with attestations that a node has yet to move into the store.
pub const COPIES_FILE: &str = "copies";

/// Time in which a member has to say which results it has. It bounds the delay of `mesh stop` by a suspended member.
const CHECK_PATIENCE: Span = Span::from_s(4);

/// Returns true if the store of a home, whose node is not running, may have results that it keeps for other members.
pub fn has_copies_of_others(home: &Path, own: PeerId) -> bool {
    let in_store = || {
        let store = Store::open(StoreOptions::new(home.join("store")))?;
        let (mut next, mut is_found) = (Some(0), false);
        while let Some(first) = next.filter(|_| !is_found) {
            next = store.copies().read_page(
                first,
                |_| true,
                |it| is_found |= it.builder.peer() != own,
            )?;
        }
        Ok::<_, StoreError>(is_found)
    };
    migrate::has_other_builder(&home.join(COPIES_FILE), own) || in_store().unwrap_or(true)
}

/// Returns the summary of the copies that have not expired. Blocks.
fn summary_of(store: &Store) -> Summary {
    let summary = store
        .copies()
        .summary()
        .inspect_err(|error| tracing::warn!(%error, "cannot count the copies"));
    summary.unwrap_or_default().unexpired(now_s())
}

/// State of the copies of a node.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct CopyCounts {
    /// Results that the node has built or keeps for the mesh.
    pub kept: usize,
    /// Results whose copies have yet to travel.
    pub waiting: usize,
    /// Results that no other member has taken, once the node leaves.
    pub alone: Option<usize>,
}

/// Components that the keeper, the sender and the look-ups share.
pub(super) struct Copies {
    swarm: SwarmHandle,
    client: RecordsClient,
    served_streams: ServedStreams,
    withdrawals: Mutex<Withdrawals>,
    /// False while the store has had no copy.
    has_any: AtomicBool,
    /// Fingerprints of the latest copies that this node has taken for others.
    taken: Mutex<LruCache<u64, ()>>,
    keeps_all: bool,
    started: Instant,
    is_leaving: AtomicBool,
    /// Terms of the members that have named them since they connected.
    terms: Mutex<BTreeMap<PeerId, Terms>>,
    news: Mutex<News>,
    has_news: Notify,
    has_arrival: Notify,
    counts: watch::Sender<CopyCounts>,
}

/// Work for the sender.
#[derive(Default)]
struct News {
    /// Thunks that builds have started, with their readers.
    expected: BTreeMap<ThunkName, Readers>,
    /// Thunks of other members whose outputs are only here, with those members.
    parting: VecDeque<(ThunkName, PeerId)>,
    /// New copies in the store.
    held: Vec<(CopyId, u64, Readers)>,
    /// True if there were more of them than the replicator takes.
    has_overflowed: bool,
    /// True if a command waits for a handover that has not begun.
    wants_hand_over: bool,
    /// Members that have connected.
    newcomers: BTreeSet<PeerId>,
    have_members_changed: bool,
    has_withdrawals: bool,
}

impl Copies {
    fn tell(&self, change: impl FnOnce(&mut News)) {
        change(&mut self.news.lock());
        self.has_news.notify_one();
    }

    fn room(&self) -> Room {
        let stays = !self.swarm.is_ephemeral() && !self.is_leaving.load(Ordering::Relaxed);
        // A member that runs no work of others has no business with their outputs.
        match stays && self.swarm.has_roles(self.swarm.own(), Roles::WORKER) {
            false => Room::None,
            true if self.keeps_all => Room::All,
            true => Room::Share,
        }
    }

    fn greeting(&self) -> Greeting {
        let room = self.room();
        let steadiness = crate::steadiness::since(self.started);
        Greeting { terms: Terms { room, steadiness }, withdrawn: self.withdrawals.lock().all() }
    }

    /// Applies the greeting of a member. Blocks.
    fn on_greeting(&self, store: &Store, peer: PeerId, greeting: Greeting) {
        if self.terms.lock().insert(peer, greeting.terms) != Some(greeting.terms) {
            self.tell(|news| news.have_members_changed = true);
        }
        // A member that may not add a result may not remove one.
        if self.swarm.has_roles(peer, Roles::WORKER)
            && let Err(error) = self.withdraw(store, greeting.withdrawn)
        {
            tracing::warn!(%error, "cannot remove withdrawn results");
        }
    }

    /// Applies the withdrawals that are new, and passes them on. Blocks.
    fn withdraw(&self, store: &Store, mut runs: Vec<(RunMark, u64)>) -> Result<(), StoreError> {
        runs.retain(|(run, at_s)| self.withdrawals.lock().is_news(*run, *at_s));
        if runs.is_empty() {
            return Ok(());
        }
        store.copies().add_withdrawals(runs)?;
        self.on_withdrawals(store)
    }

    /// Passes on the withdrawals that the store has got. Blocks.
    fn on_withdrawals(&self, store: &Store) -> Result<(), StoreError> {
        // Under the lock, so that an older state cannot replace a newer one.
        let mut known = self.withdrawals.lock();
        *known = store.copies().withdrawals()?;
        drop(known);
        self.tell(|news| news.has_withdrawals = true);
        Ok(())
    }

    /// Returns false if a result was withdrawn, or if a revoked member has run it.
    pub(super) fn is_standing(&self, reduction: &Reduction) -> bool {
        !self.withdrawals.lock().has(reduction)
            && peer_of(&reduction.executor).is_none_or(|peer| !self.swarm.is_excluded(peer))
    }

    /// Returns true if an attestation is genuine, and still counts.
    pub(super) fn is_valid(&self, copy: &Attestation) -> bool {
        self.counts(copy) && copy.verify(self.swarm.mesh(), now_s(), &Ed25519).is_ok()
    }

    fn counts(&self, copy: &Attestation) -> bool {
        copy.expires_s() > now_s()
            && self.is_standing(&copy.reduction)
            && !self.swarm.excludes(&copy.builder)
    }

    /// Returns the attestations of a thunk whose outputs are here, and removes the others. Blocks.
    pub(super) fn find(&self, store: &Store, thunk: ThunkName) -> Vec<Attestation> {
        let all = store
            .copies()
            .of(thunk)
            .inspect_err(|error| tracing::warn!(%error, "cannot read a copy"));
        let mut all = all.unwrap_or_default();
        let is_here = |it: &Attestation| it.reduction.values().all(|it| has(store, it.digest()));
        // The project may have got a restriction since this node built the result.
        let is_free = |it: &Attestation| {
            it.builder.peer() != self.swarm.own()
                || store.readers_of(&it.reduction).is_some_and(|now| it.readers.are_among(&now))
        };
        for void in all.extract_if(.., |it| !is_here(it) || !self.counts(it) || !is_free(it)) {
            // After a failure, the next look-up finds it void again.
            let _ = store.copies().remove(void.id());
        }
        all
    }

    /// Adds a result whose outputs are here. Blocks.
    fn hold(&self, store: &Store, copy: &Attestation) {
        if let Err(error) = store.copies().insert(copy) {
            return tracing::warn!(%error, "cannot save a copy");
        }
        self.has_any.store(true, Ordering::Relaxed);
        self.tell(|news| match news.held.len() < limits::COPIES_KEPT / 2 {
            true => news.held.push((copy.id(), copy.bytes, copy.readers.clone())),
            false => news.has_overflowed = true,
        });
    }

    /// Keeps the attestation of a result that a build has fetched, if this node may. Blocks.
    pub(super) fn keep_fetched(&self, store: &Store, copy: &Attestation) {
        if self.room() != Room::None
            && copy.readers.admits(self.swarm.own(), &self.swarm.name())
            && !self.has(store, copy.id())
        {
            self.hold(store, copy);
        }
    }

    /// Returns true if this node has a result, or a later one of the same builder. Blocks.
    fn has(&self, store: &Store, id: CopyId) -> bool {
        self.find(store, id.thunk)
            .iter()
            .any(|it| it.builder.peer() == id.builder && it.made_s >= id.made_s)
    }

    pub(super) fn swarm(&self) -> &SwarmHandle {
        &self.swarm
    }

    pub(super) fn client(&self) -> &RecordsClient {
        &self.client
    }

    pub(super) fn on_connected(&self, peer: PeerId) {
        self.has_arrival.notify_one();
        self.tell(|news| {
            news.newcomers.insert(peer);
            news.have_members_changed = true;
        });
    }

    pub(super) fn on_disconnected(&self, peer: PeerId) {
        self.client.forget(peer);
        self.terms.lock().remove(&peer);
        self.tell(|news| {
            news.newcomers.remove(&peer);
            news.have_members_changed = true;
        });
    }
}

impl RecordsState {
    /// Attests the result that the memo has for a thunk, unless another member has built it. Returns false if there is
    /// none yet. Blocks.
    fn attest(&self, copies: &Copies, thunk: ThunkName, readers: Readers, is_owed: bool) -> bool {
        let Some(reduction) = self.own_reduction(thunk) else { return false };
        let noted = self.store.copies().builder_of(&reduction);
        let is_own = noted.is_ok_and(|it| it.is_none_or(|it| it.peer == self.own));
        let Some(builder) = copies.swarm.certificate().filter(|_| is_own) else { return true };
        // The store outlives this identity, and a later job in it must drop the result if the ticket is revoked.
        if copies.swarm.is_ephemeral()
            && let Err(error) = self.store.copies().set_builder(&reduction, &Builder::of(&builder))
        {
            tracing::warn!(%error, "cannot note the builder of a result");
        }
        let roots = reduction.values().map(|it| it.digest()).collect();
        let bytes = self.store.reachable_bytes(roots).unwrap_or(0);
        if !is_owed && !is_worth_copying(reduction.usage, bytes) {
            return true;
        }
        let earlier = self.store.copies().of(thunk).into_iter().flatten();
        let earlier = earlier.filter(|it| it.builder.peer() == self.own).map(|it| it.made_s + 1);
        let (made_s, signature) = (earlier.fold(now_s(), u64::max), [[0; 32]; 2]);
        let mut copy = Attestation { builder, reduction, readers, bytes, made_s, signature };
        if let Ok(signed) = copy.signed_bytes() {
            copy.signature = self.signer.sign(&signed);
            copies.hold(&self.store, &copy);
        }
        true
    }
}

impl Records {
    /// From now on, the node of this home keeps and finds copies, and [`serve`] sends them.
    pub(crate) fn keep_copies(
        &self,
        home: &Path,
        swarm: SwarmHandle,
        network: Arc<dyn Network>,
        keeps_all: bool,
    ) -> Result<(), StoreError> {
        let store = &self.shared.store;
        migrate::migrate(&home.join(COPIES_FILE), store)?;
        // A later job in the same home has another identity.
        if !swarm.is_ephemeral() {
            store.copies().begin_membership()?;
        }
        let withdrawals = Mutex::new(store.copies().withdrawals()?);
        self.shared.copies.get_or_init(|| {
            Arc::new(Copies {
                swarm,
                client: RecordsClient::new(network, Service::Copies),
                served_streams: ServedStreams::new(
                    limits::RECORDS_SERVED_PER_PEER,
                    limits::RECORDS_SERVED,
                ),
                withdrawals,
                has_any: summary_of(store).days().next().is_some().into(),
                taken: Mutex::new(LruCache::new(limits::COPIES_KEPT)),
                keeps_all,
                started: Instant::now(),
                is_leaving: AtomicBool::new(false),
                terms: Mutex::default(),
                news: Mutex::default(),
                has_news: Notify::new(),
                has_arrival: Notify::new(),
                counts: watch::Sender::default(),
            })
        });
        Ok(())
    }

    /// Notes that a build of this machine starts a thunk, whose result these members may get.
    pub(crate) fn expect(&self, thunk: ThunkName, readers: Readers) {
        if let Some(copies) = self.shared.copies.get() {
            let expected = &mut copies.news.lock().expected;
            if expected.is_empty() {
                copies.has_news.notify_one();
            }
            if expected.len() < limits::COPIES_KEPT {
                expected.entry(thunk).or_insert(readers);
            }
        }
    }

    /// Notes that outputs of another member's thunk stay here. That member gets them when this node leaves.
    pub(crate) fn hold_for(&self, thunk: ThunkName, requester: PeerId) {
        if let Some(copies) = self.shared.copies.get() {
            let parting = &mut copies.news.lock().parting;
            parting.drain(..(parting.len() + 1).saturating_sub(limits::COPIES_KEPT));
            parting.push_back((thunk, requester));
        }
    }

    /// Withdraws what has these marks from all members. Blocks.
    pub(crate) fn withdraw(&self, marks: &[RunMark]) -> Result<(), StoreError> {
        self.shared.store.copies().withdraw(marks)?;
        self.shared.copies.get().map_or(Ok(()), |it| it.on_withdrawals(&self.shared.store))
    }

    /// Withdraws the results of a thunk that members know, except those that agree with the one in the memo.
    pub(crate) async fn withdraw_others(self, thunk: ThunkName) {
        let mut all = in_place(|| self.shared.own_copies(thunk));
        let connected =
            self.shared.connected.lock().iter().copied().take(limits::PROVIDERS).collect();
        all.extend(self.look_up_at(RecordKey::Reduction(thunk), Some(connected)).await);
        let withdrawn = in_place(|| {
            let own = self.shared.store.find_recorded(thunk)?;
            let all = all.iter().filter(|it| self.shared.accepts(it, &Acceptance::default()));
            let others = all.filter_map(Known::reduction);
            let others = others.filter(|it| own.as_ref().is_none_or(|own| !own.agrees_with(it)));
            let runs = Vec::from_iter(others.filter_map(RunMark::of));
            if runs.is_empty() { Ok(()) } else { self.withdraw(&runs) }
        });
        if let Err(error) = withdrawn {
            tracing::warn!(%thunk, %error, "cannot withdraw the earlier results of a step");
        }
    }

    /// Returns true if a look-up may find something although no member is connected.
    pub(crate) fn has_copies(&self) -> bool {
        self.shared.copies.get().is_some_and(|copies| copies.has_any.load(Ordering::Relaxed))
    }

    /// Returns the state of the copies.
    pub(crate) fn copy_counts(&self) -> CopyCounts {
        let Some(copies) = self.shared.copies.get() else { return CopyCounts::default() };
        let kept = in_place(|| summary_of(&self.shared.store)).steps() as usize;
        let news = copies.news.lock();
        let counts = *copies.counts.borrow();
        let new = news.expected.len() + news.held.len();
        CopyCounts { kept, waiting: counts.waiting + new, ..counts }
    }

    /// Hands the results that only this node has to other members, and takes no more. The caller limits the time.
    pub(crate) async fn hand_over(&self) {
        let Some(copies) = self.shared.copies.get() else { return };
        copies.is_leaving.store(true, Ordering::Relaxed);
        let mut counts = copies.counts.subscribe();
        // Results may have arrived since an earlier call.
        copies.tell(|news| {
            news.wants_hand_over = true;
            copies.counts.send_modify(|it| it.alone = None);
        });
        // The sender cannot close the channel, which this handle keeps open.
        let _ = counts.wait_for(|it| it.alone.is_some()).await;
    }
}
