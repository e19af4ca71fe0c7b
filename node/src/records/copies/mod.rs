//! Copies: hands the results of this machine's builds to other members, and keeps theirs.
//!
//! Goals: a result outlives its builder; a copy never enters the memo before a build has judged its builder; a withdrawn
//! result, and one of a revoked member, counts nowhere. Non-goal: deciding who gets what, which the
//! [replicator](mesh_protocol::records::copies) does.
//!
//! ```text
//!   a build starts a thunk ─▶ expected ─▶ attested ─▶ ledger ─▶ sender ─▶ other keepers
//!                 offers of other members ─▶ keeper ─▶ ─┘  └─▶ look-ups of builds
//! ```

mod keeper;
mod ledger;
mod sender;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use mesh_protocol::disclosure::Readers;
use mesh_protocol::limits;
use mesh_protocol::name::ThunkName;
use mesh_protocol::peer::PeerId;
use mesh_protocol::thunk::Reduction;
use mesh_protocol::wire::admission::Roles;
use mesh_protocol::wire::copies::{Attestation, CopyId, Greeting, Room, RunMark, Terms};
use mesh_store::{Store, StoreError};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use self::ledger::Ledger;
pub(crate) use self::sender::serve;
use super::client::RecordsClient;
use super::own_records::has;
use super::{Records, RecordsState};
use crate::leasing::peer_of;
use crate::net::identity::Ed25519;
use crate::net::membership::now_s;
use crate::net::served_streams::ServedStreams;
use crate::net::swarm::SwarmHandle;
use crate::net::{Network, Service};

/// File in a home with the attestations of the results that its node has built or keeps.
pub const COPIES_FILE: &str = "copies";

/// Returns true if the store of a home, whose node is not running, may have results that it keeps for other members.
pub fn has_copies_of_others(home: &Path, own: PeerId) -> bool {
    let path = home.join(COPIES_FILE);
    path.exists() && Ledger::open(&path).map_or(true, |ledger| ledger.has_other_builder(own))
}

/// State of the copies of a node.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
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
    ledger: Mutex<Ledger>,
    keeps_all: bool,
    started: Instant,
    is_leaving: AtomicBool,
    /// Terms of the members that have named them since they connected.
    terms: Mutex<BTreeMap<PeerId, Terms>>,
    news: Mutex<News>,
    has_news: Notify,
    counts: watch::Sender<CopyCounts>,
}

/// Work for the sender.
#[derive(Default)]
struct News {
    /// Thunks that builds have started, with their readers; `None` if the result has come from another member.
    expected: BTreeMap<ThunkName, Option<Arc<Readers>>>,
    /// Thunks of other members whose outputs are only here, with those members.
    parting: VecDeque<(ThunkName, PeerId)>,
    /// New entries of the ledger.
    held: Vec<(CopyId, u64, Readers)>,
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

    fn greeting(&self) -> Greeting {
        let stays = !self.swarm.is_ephemeral() && !self.is_leaving.load(Ordering::Relaxed);
        // A member that runs no work of others has no business with their outputs.
        let room = match stays && self.swarm.has_roles(self.swarm.own(), Roles::WORKER) {
            false => Room::None,
            true if self.keeps_all => Room::All,
            true => Room::Share,
        };
        let steadiness = crate::steadiness::since(self.started);
        Greeting { terms: Terms { room, steadiness }, withdrawn: self.ledger.lock().withdrawn() }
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

    /// Removes the results of these runs from the memo and the ledger, and passes new withdrawals on. Blocks.
    fn withdraw(&self, store: &Store, mut runs: Vec<(RunMark, u64)>) -> Result<(), StoreError> {
        runs.retain(|(run, at_s)| self.ledger.lock().is_news(*run, *at_s));
        if runs.is_empty() {
            return Ok(());
        }
        forget_runs(store, &runs.iter().map(|(run, _)| *run).collect())?;
        // Last, so that the next greeting repeats what has failed.
        runs.into_iter().try_for_each(|(run, at_s)| self.ledger.lock().withdraw(run, at_s))?;
        self.tell(|news| news.has_withdrawals = true);
        Ok(())
    }

    /// Returns false if a result was withdrawn, or if a revoked member has run it.
    pub(super) fn is_standing(&self, reduction: &Reduction) -> bool {
        !self.ledger.lock().is_withdrawn(reduction)
            && peer_of(&reduction.executor).is_none_or(|peer| !self.swarm.is_excluded(peer))
    }

    /// Returns true if an attestation is genuine, and still counts.
    pub(super) fn is_valid(&self, copy: &Attestation) -> bool {
        self.counts(copy) && copy.verify(self.swarm.mesh(), now_s(), &Ed25519).is_ok()
    }

    fn counts(&self, copy: &Attestation) -> bool {
        self.is_standing(&copy.reduction) && !self.swarm.excludes(&copy.builder)
    }

    /// Returns the attestations of a thunk whose outputs are here, and removes the others. Blocks.
    pub(super) fn find(&self, store: &Store, thunk: ThunkName) -> Vec<Attestation> {
        let mut all = self.ledger.lock().get(thunk);
        let is_here = |it: &Attestation| it.reduction.values().all(|it| has(store, it.digest()));
        // The project may have got a restriction since this node built the result.
        let is_free = |it: &Attestation| {
            it.builder.peer() != self.swarm.own()
                || store.readers_of(&it.reduction).is_some_and(|now| it.readers.are_among(&now))
        };
        for void in all.extract_if(.., |it| !is_here(it) || !self.counts(it) || !is_free(it)) {
            self.ledger.lock().remove(void.id());
        }
        all
    }

    /// Adds a result whose outputs are here. Blocks.
    fn hold(&self, copy: &Attestation) -> bool {
        let added = self.ledger.lock().put(copy);
        let added = added.inspect_err(|error| tracing::warn!(%error, "cannot save a copy"));
        let is_added = added.unwrap_or(false);
        if is_added {
            self.tell(|news| news.held.push((copy.id(), copy.bytes, copy.readers.clone())));
        }
        is_added
    }

    pub(super) fn swarm(&self) -> &SwarmHandle {
        &self.swarm
    }

    pub(super) fn client(&self) -> &RecordsClient {
        &self.client
    }

    pub(super) fn on_connected(&self, peer: PeerId) {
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

    /// Notes that the result of a thunk is that of another member, which this node must not attest.
    pub(super) fn on_adopted(&self, thunk: ThunkName) {
        self.expect(thunk, |expected| drop(expected.insert(thunk, None)));
    }

    fn expect(
        &self,
        thunk: ThunkName,
        change: impl FnOnce(&mut BTreeMap<ThunkName, Option<Arc<Readers>>>),
    ) {
        let expected = &mut self.news.lock().expected;
        if expected.is_empty() {
            self.has_news.notify_one();
        }
        if expected.len() < limits::COPIES_KEPT || expected.contains_key(&thunk) {
            change(expected);
        }
    }
}

/// Revokes the results of these runs in a memo, under all their names.
pub fn forget_runs(store: &Store, runs: &BTreeSet<RunMark>) -> Result<(), StoreError> {
    let mut thunks = Vec::new();
    store.for_each_reduction(&mut |it| {
        thunks.extend(RunMark::of(&it).filter(|run| runs.contains(run)).map(|_| it.thunk));
    })?;
    thunks.into_iter().try_for_each(|thunk| store.forget(thunk))
}

impl RecordsState {
    /// Attests the result that the memo has for a thunk. Returns false if it has none yet. Blocks.
    fn attest(&self, copies: &Copies, thunk: ThunkName, readers: Readers) -> bool {
        let Some(reduction) = self.own_reduction(thunk) else { return false };
        let Some(builder) = copies.swarm.certificate() else { return true };
        let roots = reduction.values().map(|it| it.digest()).collect();
        let bytes = self.store.reachable_bytes(roots).unwrap_or(0);
        let earlier = copies.ledger.lock().get(thunk).into_iter();
        let earlier = earlier.filter(|it| it.builder.peer() == self.own).map(|it| it.made_s + 1);
        let (made_s, signature) = (earlier.fold(now_s(), u64::max), [[0; 32]; 2]);
        let mut copy = Attestation { builder, reduction, readers, bytes, made_s, signature };
        if let Ok(signed) = copy.signed_bytes() {
            copy.signature = self.signer.sign(&signed);
            copies.hold(&copy);
        }
        true
    }
}

impl Records {
    /// Opens the ledger in a home. From now on, the node keeps and finds copies, and [`serve`] sends them.
    pub(crate) fn keep_copies(
        &self,
        home: &Path,
        swarm: SwarmHandle,
        network: Arc<dyn Network>,
        keeps_all: bool,
    ) -> Result<(), StoreError> {
        let ledger = Ledger::open(&home.join(COPIES_FILE))?;
        self.shared.copies.get_or_init(|| {
            Arc::new(Copies {
                swarm,
                client: RecordsClient::new(network, Service::Copies),
                served_streams: ServedStreams::new(
                    limits::RECORDS_SERVED_PER_PEER,
                    limits::RECORDS_SERVED,
                ),
                ledger: Mutex::new(ledger),
                keeps_all,
                started: Instant::now(),
                is_leaving: AtomicBool::new(false),
                terms: Mutex::default(),
                news: Mutex::default(),
                has_news: Notify::new(),
                counts: watch::Sender::default(),
            })
        });
        Ok(())
    }

    /// Notes that a build of this machine starts a thunk, whose result these members may get.
    pub(crate) fn expect(&self, thunk: ThunkName, readers: Readers) {
        if let Some(copies) = self.shared.copies.get() {
            let readers = || Some(Arc::new(readers));
            copies.expect(thunk, |all| _ = all.entry(thunk).or_insert_with(readers));
        }
    }

    /// Notes whether a build will record the result of another member as that of this thunk, which is then not attested.
    pub(crate) fn expect_foreign(&self, thunk: ThunkName, is_foreign: bool) {
        let Some(copies) = self.shared.copies.get() else { return };
        if is_foreign {
            return copies.on_adopted(thunk);
        }
        let expected = &mut copies.news.lock().expected;
        if matches!(expected.get(&thunk), Some(None)) {
            expected.remove(&thunk);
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

    /// Withdraws the results of these runs from all members. Blocks.
    pub(crate) fn withdraw(&self, runs: &[RunMark]) -> Result<(), StoreError> {
        let runs = runs.iter().map(|run| (*run, now_s())).collect();
        self.shared.copies.get().map_or(Ok(()), |it| it.withdraw(&self.shared.store, runs))
    }

    /// Returns true if a look-up may find something although no member is connected.
    pub(crate) fn has_copies(&self) -> bool {
        self.shared.copies.get().is_some_and(|copies| copies.ledger.lock().len() > 0)
    }

    /// Returns the state of the copies.
    pub(crate) fn copy_counts(&self) -> CopyCounts {
        let Some(copies) = self.shared.copies.get() else { return CopyCounts::default() };
        let kept = copies.ledger.lock().steps();
        let news = copies.news.lock();
        let counts = *copies.counts.borrow();
        let new = news.expected.values().flatten().count() + news.held.len();
        CopyCounts { kept, waiting: counts.waiting + new, ..counts }
    }

    /// Hands the results that only this node has to other members, and takes no more. The caller limits the time.
    pub(crate) async fn hand_over(&self) {
        let Some(copies) = self.shared.copies.get() else { return };
        copies.is_leaving.store(true, Ordering::Relaxed);
        let mut counts = copies.counts.subscribe();
        // Results may have arrived since an earlier call.
        copies.counts.send_modify(|it| it.alone = None);
        copies.has_news.notify_one();
        // The sender cannot close the channel, which this handle keeps open.
        let _ = counts.wait_for(|it| it.alone.is_some()).await;
    }
}
