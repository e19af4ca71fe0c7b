//! The copies in the store of this node, and the withdrawals that end them.

use std::cmp::Reverse;
use std::path::Path;
use std::sync::atomic::Ordering;

use mesh_node_net::in_place::in_place;
use mesh_node_net::membership::now_s;
use mesh_protocol::limits;
use mesh_protocol::name::{Digest, ThunkName};
use mesh_protocol::peer::PeerId;
use mesh_protocol::wire::admission::Certificate;
use mesh_protocol::wire::copies::{Attestation, CopyId, Greeting, Room, RunMark, Terms};
use mesh_protocol::wire::summaries::Summary;
use mesh_store::{Store, StoreError, StoreOptions};

use crate::{CopyCounts, State, TeamCache, migrate, steadiness};

/// Maximum number of builders whose copies are kept under one name. Each job of CI is a new one, and attests the verdicts of
/// the same suites.
const BUILDERS_MAX: usize = 32;

/// Returns true if the store of a home, whose node is not running, may have results that it keeps for other members.
pub fn has_copies_of_others(home: &Path, own: PeerId) -> bool {
    let search = || {
        let store = Store::open(StoreOptions::new(home.join("store")))?;
        migrate::migrate(home, &store)?;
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
    search().unwrap_or(true)
}

/// Returns true if the store has the object. Unlike [`Store::contains`], this does not count as a
/// use, because queries of other members are no reason to retain an object.
pub(crate) fn has(store: &Store, digest: Digest) -> bool {
    let path = store.root().join(mesh_store::relative_blob_path(digest));
    std::fs::metadata(path).is_ok_and(|metadata| metadata.len() == digest.length)
}

/// Returns the summary of the copies that have not expired. Blocks.
pub(crate) fn summary_of(store: &Store) -> Summary {
    let summary = store
        .copies()
        .summary()
        .inspect_err(|error| tracing::warn!(%error, "cannot count the copies"));
    summary.unwrap_or_default().unexpired(now_s())
}

impl State {
    pub(crate) fn own_name(&self) -> String {
        self.members.certificate().map_or_default(|it| it.member.grant.name)
    }

    pub(crate) fn room(&self) -> Room {
        let stays = !self.members.is_ephemeral() && !self.is_leaving.load(Ordering::Relaxed);
        // A member that runs no work of others has no business with their outputs.
        match stays && self.members.is_worker(self.own) {
            false => Room::None,
            true if self.keeps_all => Room::All,
            true => Room::Share,
        }
    }

    pub(crate) fn greeting(&self) -> Greeting {
        let terms = Terms { room: self.room(), steadiness: steadiness::since(self.started) };
        Greeting { terms, withdrawn: self.withdrawals.lock().all() }
    }

    /// Applies the greeting of a member, and passes its new withdrawals on. Blocks.
    pub(crate) fn on_greeting(&self, peer: PeerId, Greeting { terms, mut withdrawn }: Greeting) {
        if self.terms.lock().insert(peer, terms) != Some(terms) {
            self.tell_sender(|news| news.have_members_changed = true);
        }
        withdrawn.retain(|(run, at_s)| self.withdrawals.lock().is_news(*run, *at_s));
        // A member that may not add a result may not remove one.
        if !withdrawn.is_empty()
            && self.members.is_worker(peer)
            && let Err(error) =
                self.store.copies().add_withdrawals(withdrawn).and_then(|()| self.on_withdrawals())
        {
            tracing::warn!(%error, "cannot remove withdrawn results");
        }
    }

    /// Passes on the withdrawals that the store has got. Blocks.
    fn on_withdrawals(&self) -> Result<(), StoreError> {
        // Under the lock, so that an older state cannot replace a newer one.
        let mut known = self.withdrawals.lock();
        *known = self.store.copies().withdrawals()?;
        drop(known);
        self.tell_sender(|news| news.has_withdrawals = true);
        Ok(())
    }

    /// Returns true if an attestation is genuine, and still counts.
    pub(crate) fn is_valid(&self, copy: &Attestation) -> bool {
        let verify =
            |own: Certificate| copy.verify(own.member.grant.mesh, now_s(), &*self.key).is_ok();
        self.counts(copy) && self.members.certificate().is_some_and(verify)
    }

    /// Returns false if a result has expired or was withdrawn, or if a revoked member has built or run it.
    pub(crate) fn counts(&self, copy: &Attestation) -> bool {
        copy.expires_s() > now_s()
            && !self.withdrawals.lock().has(&copy.reduction)
            && copy.reduction.worker().is_none_or(|peer| !self.members.is_excluded(peer))
            && !self.members.excludes(&copy.builder)
    }

    /// Returns the latest copies under a name whose outputs are here, and removes the others. Blocks.
    pub(crate) fn copies_of(&self, name: ThunkName) -> Vec<Attestation> {
        let store = &self.store;
        let all = store
            .copies()
            .of(name)
            .inspect_err(|error| tracing::warn!(%error, "cannot read a copy"));
        let mut all = all.unwrap_or_default();
        let is_here = |it: &Attestation| it.reduction.values().all(|it| has(store, it.digest()));
        // The project may have got a restriction since this node built the result.
        let is_free = |it: &Attestation| {
            it.builder.peer() != self.own
                || store
                    .steps()
                    .readers_of(&it.reduction)
                    .is_some_and(|now| it.readers.are_among(&now))
        };
        let mut void = Vec::from_iter(
            all.extract_if(.., |it| !is_here(it) || !self.counts(it) || !is_free(it)),
        );
        all.sort_by_key(|it| Reverse(it.id()));
        void.extend(all.drain(all.len().min(BUILDERS_MAX)..));
        for void in void {
            // After a failure, the next look-up finds it void again.
            let _ = store.copies().remove(void.id());
        }
        all
    }

    /// Returns true if this node has a result, or a later one of the same builder. Blocks.
    pub(crate) fn has_copy(&self, id: CopyId) -> bool {
        self.copies_of(id.thunk)
            .iter()
            .any(|it| it.builder.peer() == id.builder && it.made_s >= id.made_s)
    }

    /// Adds a result whose outputs are here. Blocks.
    pub(crate) fn hold(&self, copy: &Attestation) {
        if let Err(error) = self.store.copies().insert(copy) {
            return tracing::warn!(%error, "cannot save a copy");
        }
        self.has_any.store(true, Ordering::Relaxed);
        self.tell_sender(|news| match news.held.len() < limits::COPIES_KEPT / 2 {
            true => news.held.push((copy.id(), copy.bytes, copy.readers.clone())),
            false => news.has_overflowed = true,
        });
    }
}

impl TeamCache {
    /// Withdraws what has these marks from all members. Blocks.
    pub fn withdraw(&self, marks: &[RunMark]) -> Result<(), StoreError> {
        self.state.store.copies().withdraw(marks)?;
        self.state.on_withdrawals()
    }

    /// Returns true if a look-up may find something although no member is connected.
    pub fn has_copies(&self) -> bool {
        self.state.has_any.load(Ordering::Relaxed)
    }

    /// Returns the state of the copies.
    pub fn copy_counts(&self) -> CopyCounts {
        let kept = in_place(|| summary_of(&self.state.store)).steps() as usize;
        let news = self.state.news.lock();
        let counts = *self.state.counts.borrow();
        let new = news.expected.len() + news.held.len();
        CopyCounts { kept, waiting: counts.waiting + new, ..counts }
    }

    /// Hands the results that only this node has to other members, and takes no more. The caller limits the time.
    pub async fn hand_over(&self) {
        let state = &self.state;
        state.is_leaving.store(true, Ordering::Relaxed);
        let mut counts = state.counts.subscribe();
        // Results may have arrived since an earlier call.
        state.tell_sender(|news| {
            news.wants_hand_over = true;
            state.counts.send_modify(|it| it.alone = None);
        });
        // The sender cannot close the channel, which this handle keeps open.
        let _ = counts.wait_for(|it| it.alone.is_some()).await;
    }
}
