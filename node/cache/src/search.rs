//! Searches. A quick one asks the members that should know. A thorough one goes on if they do not, because they may have
//! joined later, or all be absent.

use std::collections::BTreeSet;
use std::sync::Arc;

use libp2p::futures::StreamExt as _;
use libp2p::futures::stream::FuturesUnordered;
use mesh_node_net::in_place::in_place;
use mesh_protocol::disclosure::Readers;
use mesh_protocol::limits;
use mesh_protocol::name::{Digest, ThunkName};
use mesh_protocol::peer::PeerId;
use mesh_protocol::records::Target;
use mesh_protocol::records::lookup::Scope;
use mesh_protocol::wire::admission::Roles;
use mesh_protocol::wire::records::RecordKey;
use tokio::sync::oneshot;

use crate::routing::ask;
use crate::{Answer, Request, TeamCache};

impl TeamCache {
    /// Returns members that published that they have an object, except those that this node has
    /// lost: at most [`limits::PROVIDERS`]. The search is thorough.
    pub async fn providers(&self, object: Digest) -> Vec<PeerId> {
        let key = RecordKey::Provider(object);
        let holders = |all: Vec<Answer>| BTreeSet::from_iter(all.into_iter().map(|it| it.holder));
        let mut found = holders(self.look_up(key, Scope::First).await);
        let lost = found.extract_if(.., |peer| self.state.is_disconnected(*peer)).collect();
        if found.is_empty() {
            let is_there =
                |from, it: &Answer| it.holder == from || !self.state.is_disconnected(it.holder);
            found = holders(self.ask_around(key, lost, is_there).await);
        }
        found.into_iter().collect()
    }

    /// Returns the answers of a quick search, which takes at most [`limits::LOOKUP_TIMEOUT`].
    pub(crate) async fn look_up(&self, key: RecordKey, scope: Scope) -> Vec<Answer> {
        let (sender, found) = oneshot::channel();
        // If the task has ended, nothing is found.
        let _ = self.requests.send(Request::LookUp(key, scope, sender)).await;
        found.await.unwrap_or_default()
    }

    /// Returns the copies under a name that this node has itself.
    pub(crate) fn own_answers(&self, name: ThunkName) -> Vec<Answer> {
        let all = in_place(|| self.state.copies_of(name)).into_iter();
        all.map(|it| Answer { holder: self.state.own, result: Some(Arc::new(it)) }).collect()
    }

    /// Returns the scope of a search that waits for all answers, in a project with these readers.
    pub(crate) async fn scope_of(&self, readers: &Readers) -> Scope {
        if *readers == Readers::default() {
            return Scope::Further(Vec::new());
        }
        let members = self.state.members.peers().await.into_iter();
        let trusted = members.filter(|it| it.is_available() && it.roles != Roles::VOLUNTEER);
        Scope::Among(
            trusted.filter(|it| readers.admits(it.peer, &it.name)).map(|it| it.peer).collect(),
        )
    }

    /// Asks all members of a small mesh. In a large one, asks the closest that a walk finds, and the
    /// `lost` ones, whose return this node may not have noticed. Returns the wanted answers of the
    /// first member that has any.
    pub(crate) async fn ask_around(
        &self,
        key: RecordKey,
        lost: BTreeSet<PeerId>,
        is_wanted: impl Fn(PeerId, &Answer) -> bool,
    ) -> Vec<Answer> {
        let closest = self.state.members.closest(Target::of(&key), true).await;
        let peers: BTreeSet<PeerId> = match closest.are_all {
            // The quick search has asked them all.
            true if closest.peers.len() <= limits::RECORD_REPLICAS => return Vec::new(),
            true => closest.peers.into_iter().collect(),
            false => closest.peers.into_iter().take(limits::CLOSEST).chain(lost).collect(),
        };
        let question = |peer| async move { (peer, ask(&self.state, peer, [key].into()).await) };
        let mut answers: FuturesUnordered<_> = peers.into_iter().map(question).collect();
        while let Some((from, all)) = answers.next().await {
            let wanted = all.into_iter().map(|(_, it)| it).filter(|it| is_wanted(from, it));
            let wanted = Vec::from_iter(wanted.take(limits::PROVIDERS));
            if !wanted.is_empty() {
                return wanted;
            }
        }
        Vec::new()
    }
}
