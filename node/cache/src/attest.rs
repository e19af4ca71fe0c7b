//! Signs the results of this node.

use mesh_node_net::membership::now_s;
use mesh_protocol::disclosure::Readers;
use mesh_protocol::limits;
use mesh_protocol::name::ThunkName;
use mesh_protocol::peer::PeerId;
use mesh_protocol::records::copies::is_worth_copying;
use mesh_protocol::records::is_name_of_results;
use mesh_protocol::thunk::Reduction;
use mesh_protocol::wire::copies::Attestation;
use mesh_protocol::wire::records::RecordKey;
use mesh_store::Builder;
use mesh_store::privacy::Cleared;

use crate::{Request, State, TeamCache};

impl TeamCache {
    /// Notes that work of this machine has or will have a result under a name, which these members may get.
    pub fn expect(&self, name: ThunkName, readers: Readers) {
        let expected = &mut self.state.news.lock().expected;
        if expected.is_empty() {
            self.state.has_news.notify_one();
        }
        if expected.len() < limits::COPIES_KEPT {
            expected.entry(name).or_insert((readers, 0)).1 += 1;
        }
        // The result of a thunk is published when it is recorded.
        if is_name_of_results(name) {
            self.state.tell_routing(Request::Publish(vec![RecordKey::Reduction(name)]));
        }
    }

    /// Notes that outputs of another member's thunk stay here. That member gets them when this node leaves.
    pub fn hold_for(&self, thunk: ThunkName, requester: PeerId) {
        let parting = &mut self.state.news.lock().parting;
        parting.drain(..(parting.len() + 1).saturating_sub(limits::COPIES_KEPT));
        parting.push_back((thunk, requester));
    }
}

impl State {
    /// Returns the result that the memo has under a name, as other members may see it, with those that may.
    pub(crate) fn shared_result(&self, name: ThunkName) -> Option<(Cleared<Reduction>, Readers)> {
        let mut result = (*self.store.find_reduction(name).ok()??).clone();
        let readers = self.store.steps().readers_of(&result)?;
        if result.executor == Reduction::LOCAL {
            // The thunk ran before this node was a member, or in another process.
            result.executor = self.own.to_string();
        }
        Some((readers.with(result), readers.into_inner()))
    }

    /// Returns the attestation of a result, unless another member has built it, or this one may add none.
    fn sign(
        &self,
        (result, bytes): (Cleared<Reduction>, u64),
        readers: Readers,
    ) -> Option<Attestation> {
        let result = (result.into_inner(), bytes);
        let copies = self.store.copies();
        copies.builder_of(&result.0).ok()?.is_none_or(|it| it.peer == self.own).then_some(())?;
        let builder = self.members.certificate().filter(|_| self.members.is_worker(self.own))?;
        let earlier = copies.of(result.0.thunk).into_iter().flatten();
        let earlier = earlier.filter(|it| it.builder.peer() == self.own).map(|it| it.made_s + 1);
        let (made_s, sign) = (earlier.fold(now_s(), u64::max), |bytes: &[u8]| self.key.sign(bytes));
        Attestation::sign(sign, builder, result, readers, made_s).ok()
    }

    /// Adds a copy of the result that the memo has under a name. Returns false if there is none yet. Blocks.
    pub(crate) fn attest(&self, name: ThunkName, readers: Readers, is_owed: bool) -> bool {
        let Some((result, _)) = self.shared_result(name) else { return false };
        let roots = result.values().map(|it| it.digest()).collect();
        let bytes = self.store.closures().reachable_bytes(roots).unwrap_or(0);
        let Some(copy) = self.sign((result, bytes), readers) else { return true };
        // The store outlives this identity, and a later job in it must drop the result if the ticket is revoked.
        if self.members.is_ephemeral()
            && let Err(error) =
                self.store.copies().set_builder(&copy.reduction, &Builder::of(&copy.builder))
        {
            tracing::warn!(%error, "cannot note the builder of a result");
        }
        if is_owed || is_worth_copying(copy.reduction.usage, bytes) {
            self.hold(&copy);
        }
        true
    }

    /// Attests an expected result if it exists. It stays expected if it does not, and `may_follow`. Blocks.
    pub(crate) fn attest_expected(&self, name: ThunkName, may_follow: bool) {
        let Some(expected) = self.news.lock().expected.get(&name).cloned() else { return };
        if self.attest(name, expected.0.clone(), false) || !may_follow {
            // The results of a command may have changed meanwhile.
            let all = &mut self.news.lock().expected;
            if all.get(&name) == Some(&expected) {
                all.remove(&name);
            }
        }
    }

    /// Returns the results under a name that a member may get, and whose outputs are here. Blocks.
    pub(crate) fn results_for(
        &self,
        name: ThunkName,
        (peer, peer_name): (PeerId, &str),
    ) -> Vec<Attestation> {
        self.attest_expected(name, true);
        let mut all = self.copies_of(name);
        let has_own = all.iter().any(|it| it.builder.peer() == self.own);
        // It was too large to copy, or ran here for another member, whose readers this node does not know. The
        // attestation therefore lets nobody pass it on.
        if (all.is_empty() || is_name_of_results(name) && !has_own)
            && let Some((result, readers)) = self.shared_result(name)
            && readers.admits(peer, peer_name)
        {
            all.extend(self.sign((result, 0), Readers::only(peer)).filter(|it| self.counts(it)));
        }
        all.retain(|it| it.readers.admits(peer, peer_name));
        all
    }
}
