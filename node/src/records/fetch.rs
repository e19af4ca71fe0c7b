//! Fetches the reduction of a thunk from other members, and makes it usable for builds.

use std::collections::BTreeSet;
use std::sync::Arc;

use mesh_protocol::name::{Digest, ThunkName, ValueName};
use mesh_protocol::peer::PeerId;
use mesh_protocol::thunk::Reduction;
use mesh_protocol::wire::records::{Fact, RecordKey};

use super::Records;
use super::event_loop::ask;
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

impl Records {
    /// Looks a thunk up, fetches its outputs, and records the reduction in the memo. Returns `None`
    /// if no member knows the thunk, or if its outputs cannot be fetched.
    pub async fn fetch_reduction(&self, thunk: ThunkName) -> Option<FetchedReduction> {
        // In this node's memo, the results of another member would count as its own.
        (!mesh_protocol::records::is_name_of_results(thunk)).then_some(())?;
        let statement = self.search_reduction(thunk).await?.statement;
        let Fact::Reduced(reduction) = statement.fact else { return None };
        self.adopt_reduction(*reduction, statement.publisher).await
    }

    /// Looks a thunk up, and returns its reduction with the publisher. With `first`, searches only if that member does
    /// not answer with one. With `from`, accepts only reductions that these peers ran and published.
    pub(crate) async fn find_reduction(
        &self,
        thunk: ThunkName,
        first: Option<PeerId>,
        from: Option<&BTreeSet<PeerId>>,
    ) -> Option<(Reduction, PeerId)> {
        let mut answer = Vec::new();
        if let Some(peer) = first {
            answer = ask(&self.shared, peer, [RecordKey::Reduction(thunk)].into()).await;
        }
        let record = match answer.pop() {
            Some((_, record)) => record,
            None => self.reduction(thunk).await?,
        };
        let publisher = record.statement.publisher;
        let Fact::Reduced(reduction) = record.statement.fact else { return None };
        let is_of = |peer: &PeerId| from.is_none_or(|peers| peers.contains(peer));
        let is_accepted =
            is_of(&publisher) && peer_of(&reduction.executor).is_none_or(|peer| is_of(&peer));
        is_accepted.then_some((*reduction, publisher))
    }

    /// Fetches the outputs of a reduction that was found, and records it in the memo.
    pub(crate) async fn adopt_reduction(
        &self,
        reduction: Reduction,
        publisher: PeerId,
    ) -> Option<FetchedReduction> {
        let thunk = reduction.thunk;
        if let Err(error) = self.fetch_outputs(publisher, &reduction).await {
            tracing::debug!(%thunk, %publisher, %error, "cannot fetch the outputs of a reduction");
            return None;
        }
        let store = self.shared.store.clone();
        let written = tokio::task::spawn_blocking(move || match store.find_reduction(thunk)? {
            // This machine has recorded a result in the meantime.
            Some(own) => Ok(own),
            None => store.record(&reduction).map(|()| Arc::new(reduction)),
        });
        match written.await.ok()? {
            Ok(reduction) => {
                // This node now has the outputs, too.
                self.publish_reduction(&reduction);
                Some(FetchedReduction { reduction, publisher })
            }
            Err(error) => {
                tracing::warn!(%thunk, %error, "cannot record the result of a thunk");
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
        let hints = peer_of(&reduction.executor).filter(|peer| self.may_query(*peer, publisher));
        let sources = Sources { origin: Some(publisher), hints: hints.into_iter().collect() };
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
