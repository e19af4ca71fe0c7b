//! Finds the result of a thunk, and brings it into the memo.

use std::collections::BTreeSet;
use std::sync::Arc;

use mesh_node_net::in_place::in_place;
use mesh_node_transfer::{FetchError, Sources};
use mesh_protocol::disclosure::Readers;
use mesh_protocol::limits;
use mesh_protocol::name::{Digest, ThunkName, ValueName};
use mesh_protocol::peer::PeerId;
use mesh_protocol::records::is_name_of_results;
use mesh_protocol::records::lookup::Scope;
use mesh_protocol::thunk::Reduction;
use mesh_protocol::wire::copies::{Attestation, Room, RunMark};
use mesh_protocol::wire::records::RecordKey;
use mesh_store::{Builder, StoreError};

use crate::acceptance::Acceptance;
use crate::routing::ask;
use crate::{Answer, State, TeamCache};

/// A result that a look-up has found, and that a build may use.
pub struct Accepted {
    /// The result.
    pub result: Arc<Attestation>,
    /// The member that has answered with it, and has its outputs.
    pub holder: PeerId,
}

impl State {
    fn first_accepted(&self, answers: &[Answer], rule: &Acceptance) -> Option<Accepted> {
        answers.iter().find_map(|Answer { holder, result }| {
            let result = result.as_ref().filter(|it| self.accepts(it, rule))?;
            Some(Accepted { result: Arc::clone(result), holder: *holder })
        })
    }

    /// Records a result whose outputs are here, after its builder, and returns the one that the memo has then. Blocks.
    fn record(&self, result: &Attestation) -> Result<Arc<Reduction>, StoreError> {
        // This machine may have recorded one in the meantime.
        if let Some(own) = self.store.find_reduction(result.reduction.thunk)? {
            return Ok(own);
        }
        if result.builder.peer() != self.own {
            self.store.copies().set_builder(&result.reduction, &Builder::of(&result.builder))?;
        }
        self.store.record(&result.reduction)?;
        // With it, this node can answer for the result when the builder has gone.
        if self.room() != Room::None
            && result.readers != Readers::only(self.own)
            && result.readers.admits(self.own, &self.own_name())
            && !self.has_copy(result.id())
        {
            self.hold(result);
        }
        Ok(Arc::new(result.reduction.clone()))
    }
}

impl TeamCache {
    /// Looks a thunk up, fetches its outputs, and records the reduction in the memo. Returns `None`
    /// if no member knows the thunk, or if its outputs cannot be fetched.
    pub async fn fetch_reduction(&self, thunk: ThunkName) -> Option<Arc<Reduction>> {
        // In this node's memo, the results of another member would count as its own.
        (!is_name_of_results(thunk)).then_some(())?;
        self.adopt_reduction(self.search_result(thunk).await?).await
    }

    /// Returns the result of a thunk by any builder. The search is thorough.
    pub async fn search_result(&self, thunk: ThunkName) -> Option<Accepted> {
        let all = Acceptance::default();
        if let Some(found) = self.find_reduction(thunk, None, &all).await {
            return Some(found);
        }
        if let Some(own) =
            in_place(|| self.state.results_for(thunk, (self.state.own, &self.state.own_name())))
                .pop()
        {
            return Some(Accepted { result: Arc::new(own), holder: self.state.own });
        }
        let has_result = |_, it: &Answer| it.result.is_some();
        let answers =
            self.ask_around(RecordKey::Reduction(thunk), BTreeSet::new(), has_result).await;
        self.state.first_accepted(&answers, &all)
    }

    /// Looks a thunk up. With `first`, searches only if that member does not answer with an accepted result.
    pub async fn find_reduction(
        &self,
        thunk: ThunkName,
        first: Option<PeerId>,
        rule: &Acceptance,
    ) -> Option<Accepted> {
        let (key, state) = (RecordKey::Reduction(thunk), &self.state);
        let mut answers = self.own_answers(thunk);
        if let Some(peer) = first {
            answers.extend(ask(state, peer, [key].into()).await.into_iter().map(|it| it.1));
        }
        if let Some(found) = state.first_accepted(&answers, rule) {
            return Some(found);
        }
        if rule.lists().is_none() {
            let answers = self.look_up(key, Scope::First).await;
            let found = state.first_accepted(&answers, rule);
            if found.is_some() || answers.is_empty() {
                return found;
            }
        }
        let scope = self.scope_of(&rule.lists().map_or_default(|it| it.readers())).await;
        state.first_accepted(&self.look_up(key, scope).await, rule)
    }

    /// Fetches the outputs of a result that was found, and records it in the memo.
    pub async fn adopt_reduction(
        &self,
        Accepted { result, holder }: Accepted,
    ) -> Option<Arc<Reduction>> {
        let (state, thunk) = (Arc::clone(&self.state), result.reduction.thunk);
        let is_present = |it: &PeerId| {
            *it != holder
                && state.connections.lock().get(it) == Some(&true)
                && !state.silent.lock().contains(it)
        };
        let others = BTreeSet::from_iter(
            result.reduction.worker().into_iter().chain([result.builder.peer()]),
        );
        let hints = others.into_iter().filter(is_present).collect();
        let sources = Sources { origin: Some(holder).filter(|it| *it != state.own), hints };
        let (files, trees) = result.reduction.files_and_trees();
        if let Err(error) = state.transfers.fetch_both(files, trees, &sources).await {
            tracing::debug!(%thunk, %holder, %error, "cannot fetch the outputs of a result");
            return None;
        }
        let recorded = tokio::task::spawn_blocking(move || state.record(&result)).await.ok()?;
        let recorded = recorded.inspect_err(
            |error| tracing::warn!(%thunk, %error, "cannot record the result of a step"),
        );
        // This node now has the outputs, too.
        recorded.ok().inspect(|it| self.publish_reduction(it))
    }

    /// Withdraws the results of a thunk that members know, except those that agree with the one in the memo.
    pub async fn withdraw_others(self, thunk: ThunkName) {
        let (state, mut all) = (&self.state, self.own_answers(thunk));
        let own = match in_place(|| state.store.find_recorded(thunk)) {
            Ok(own) => own,
            Err(error) => {
                return tracing::warn!(%thunk, %error, "cannot read the new result of a step");
            }
        };
        let privacy = state.store.privacy();
        let readers =
            in_place(|| privacy.inquiry().restriction(&privacy.of_object(thunk.digest())).readers);
        let scope = match self.scope_of(&readers).await {
            Scope::Further(_) => {
                let connections = state.connections.lock();
                let connected = connections.iter().filter(|(_, is_connected)| **is_connected);
                Scope::Further(connected.map(|(peer, _)| *peer).take(limits::PROVIDERS).collect())
            }
            restricted => restricted,
        };
        all.extend(self.look_up(RecordKey::Reduction(thunk), scope).await);
        let withdrawn = in_place(|| {
            let all =
                all.iter().filter_map(|it| it.result.as_deref()).filter(|it| state.is_valid(it));
            let others =
                all.filter(|it| own.as_ref().is_none_or(|own| !own.agrees_with(&it.reduction)));
            let runs = Vec::from_iter(others.filter_map(|it| RunMark::of(&it.reduction)));
            if runs.is_empty() { Ok(()) } else { self.withdraw(&runs) }
        });
        if let Err(error) = withdrawn {
            tracing::warn!(%thunk, %error, "cannot withdraw the earlier results of a step");
        }
    }

    /// Fetches an object from members that have it. With `is_tree`, fetches everything that it reaches, too.
    pub async fn fetch(&self, object: Digest, is_tree: bool) -> Result<(), FetchError> {
        let mut hints = self.providers(object).await;
        hints.retain(|peer| *peer != self.state.own);
        let (names, sources) = ([ValueName(object)].into(), Sources { origin: None, hints });
        match is_tree {
            true => self.state.transfers.fetch_trees(names, &sources).await,
            false => self.state.transfers.fetch(names, &sources).await,
        }
    }
}
