//! Fetches the reduction of a thunk from other members, and makes it usable for builds.

use std::collections::BTreeSet;
use std::sync::Arc;

use mesh_protocol::name::{Digest, ThunkName, ValueName};
use mesh_protocol::peer::PeerId;
use mesh_protocol::records::copies::window;
use mesh_protocol::records::{Closest, Target};
use mesh_protocol::thunk::Reduction;
use mesh_protocol::wire::admission::Roles;
use mesh_protocol::wire::records::RecordKey;
use mesh_store::{Builder, StoreError};

use super::event_loop::ask;
use super::{Acceptance, Known, Records, RecordsState};
use crate::in_place::in_place;
use crate::leasing::{peer_of, results};
use crate::transfer::{FetchError, Sources};

/// Reduction from another member.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FetchedReduction {
    /// The reduction, which is now in the memo, with its outputs in the store.
    pub reduction: Arc<Reduction>,
    /// Member that published it. The reduction names the member that ran the thunk.
    pub publisher: PeerId,
}

/// A result that a look-up has found, and that a build may use.
pub(crate) struct Accepted {
    pub(crate) reduction: Reduction,
    /// A present member that has its outputs.
    pub(crate) holder: PeerId,
    known: Known,
}

impl Accepted {
    fn of(known: &Known) -> Option<Self> {
        Some(Self {
            reduction: known.reduction()?.clone(),
            holder: known.holder(),
            known: known.clone(),
        })
    }
}

impl RecordsState {
    /// Records the result of another member, after its builder. Blocks.
    fn record_foreign(
        &self,
        Accepted { reduction, known, .. }: &Accepted,
    ) -> Result<(), StoreError> {
        let unlisted = || Builder::named(known.signer(), String::new(), None);
        let builder = self.builder_of(known).unwrap_or_else(unlisted);
        if let Some((copies, copy)) = self.copies.get().zip(known.attestation())
            && builder.is_job
        {
            copies.keep_fetched(&self.store, copy);
        }
        if known.signer() != self.own {
            self.store.copies().set_builder(reduction, &builder)?;
        }
        self.store.record(reduction)
    }
}

impl Records {
    /// Looks a thunk up, fetches its outputs, and records the reduction in the memo. Returns `None`
    /// if no member knows the thunk, or if its outputs cannot be fetched.
    pub async fn fetch_reduction(&self, thunk: ThunkName) -> Option<FetchedReduction> {
        // In this node's memo, the results of another member would count as its own.
        (!mesh_protocol::records::is_name_of_results(thunk)).then_some(())?;
        self.adopt_reduction(self.search_result(thunk).await?).await
    }

    /// Returns the result of a thunk, and a member that has said so. The search is thorough.
    pub(crate) async fn search_result(&self, thunk: ThunkName) -> Option<Accepted> {
        if let Some(found) = self.find_reduction(thunk, None, &Acceptance::default()).await {
            return Some(found);
        }
        let known = Known::Record(self.search_reduction(thunk).await?);
        let is_accepted = self.shared.accepts(&known, &Acceptance::default());
        Accepted::of(&known).filter(|_| is_accepted)
    }

    /// Looks a thunk up, and returns an accepted result with a present member that has its outputs. With `first`, searches
    /// only if that member does not answer with one.
    pub(crate) async fn find_reduction(
        &self,
        thunk: ThunkName,
        first: Option<PeerId>,
        rule: &Acceptance,
    ) -> Option<Accepted> {
        let key = RecordKey::Reduction(thunk);
        let mut answers = in_place(|| self.shared.own_copies(thunk));
        if let Some(peer) = first {
            answers.extend(ask(&self.shared, peer, [key].into()).await.into_iter().map(|it| it.1));
        }
        if let Some(found) = self.first_usable(&answers, rule).await {
            return Some(found);
        }
        if rule.lists().is_none() {
            let answers = self.look_up_at(key, None).await;
            let found = self.first_usable(&answers, rule).await;
            if found.is_some() || answers.is_empty() {
                return found;
            }
        }
        let answers =
            self.look_up_at(key, Some(self.keepers_among_readers(thunk, rule).await)).await;
        self.first_usable(&answers, rule).await
    }

    async fn first_usable(&self, answers: &[Known], rule: &Acceptance) -> Option<Accepted> {
        for known in answers {
            // The keeper of a copy has just answered.
            let is_present =
                matches!(known, Known::Copy(..)) || self.is_present(known.holder()).await;
            if is_present && self.shared.accepts(known, rule) {
                return Accepted::of(known);
            }
        }
        None
    }

    /// Returns false if a fetch from a member would only wait.
    pub(super) async fn is_present(&self, peer: PeerId) -> bool {
        let shared = &self.shared;
        if peer == shared.own || shared.connected.lock().contains(&peer) {
            return !shared.silent.lock().contains(&peer);
        }
        let is_listed = |all: Closest| !all.are_all || all.peers.contains(&peer);
        !shared.is_disconnected(peer)
            && is_listed(shared.neighbours.closest_known(Target(peer.0)).await)
    }

    /// Returns the members that keep the copies of a project which not all may read.
    async fn keepers_among_readers(&self, thunk: ThunkName, rule: &Acceptance) -> Vec<PeerId> {
        let lists = rule.lists().filter(|it| it.has_lists());
        let Some((lists, copies)) = lists.zip(self.shared.copies.get()) else { return Vec::new() };
        let members = copies.swarm().peers().await.into_iter();
        let readers = members.filter(|it| it.is_available() && it.roles != Roles::VOLUNTEER);
        window(thunk, readers.filter(|it| lists.admits(it.peer, &it.name, false)).map(|it| it.peer))
    }

    /// Fetches the outputs of a reduction that was found, and records it in the memo.
    pub(crate) async fn adopt_reduction(&self, found: Accepted) -> Option<FetchedReduction> {
        let (thunk, publisher) = (found.reduction.thunk, found.holder);
        if let Err(error) = self.fetch_outputs(publisher, &found.reduction).await {
            tracing::debug!(%thunk, %publisher, %error, "cannot fetch the outputs of a reduction");
            return None;
        }
        let shared = Arc::clone(&self.shared);
        let written =
            tokio::task::spawn_blocking(move || match shared.store.find_reduction(thunk)? {
                // This machine has recorded a result in the meantime.
                Some(own) => Ok(own),
                None => shared.record_foreign(&found).map(|()| Arc::new(found.reduction)),
            });
        match written.await.ok()? {
            Ok(reduction) => {
                // This node now has the outputs, too.
                self.publish_reduction(&reduction);
                Some(FetchedReduction { reduction, publisher })
            }
            Err(error) => {
                tracing::warn!(%thunk, %error, "cannot record the result of a step");
                None
            }
        }
    }

    /// Fetches the outputs of a reduction from its publisher or its executor, or else from members
    /// that published that they have them.
    async fn fetch_outputs(
        &self,
        publisher: PeerId,
        reduction: &Reduction,
    ) -> Result<(), FetchError> {
        let (files, trees) = results(reduction);
        let mut hints = Vec::new();
        if let Some(peer) = peer_of(&reduction.executor).filter(|it| self.may_query(*it, publisher))
            && self.is_present(peer).await
        {
            hints.push(peer);
        }
        let sources =
            Sources { origin: Some(publisher).filter(|it| *it != self.shared.own), hints };
        let transfers = &self.shared.transfers;
        let first = transfers.fetch_both(files.clone(), trees.clone(), &sources).await;
        let Err(FetchError::Nowhere { name, .. }) = first else { return first };
        let hints = self.providers(name.digest()).await;
        let hints = hints.into_iter().filter(|peer| self.may_query(*peer, publisher)).collect();
        transfers.fetch_both(files, trees, &Sources { origin: None, hints }).await
    }

    fn may_query(&self, peer: PeerId, publisher: PeerId) -> bool {
        let shared = &self.shared;
        peer != publisher && peer != shared.own && shared.registry.roles(peer).is_some()
    }

    /// Fetches an object from members that have it, and returns these members. With `is_tree`,
    /// fetches everything that it reaches, too.
    pub async fn fetch(&self, object: Digest, is_tree: bool) -> Result<Vec<PeerId>, FetchError> {
        let providers = self.providers(object).await;
        let hints: Vec<PeerId> =
            providers.into_iter().filter(|peer| *peer != self.shared.own).collect();
        let sources = Sources { origin: None, hints: hints.clone() };
        let names = BTreeSet::from([ValueName(object)]);
        let transfers = &self.shared.transfers;
        match is_tree {
            true => transfers.fetch_trees(names, &sources).await?,
            false => transfers.fetch(names, &sources).await?,
        }
        Ok(hints)
    }
}
