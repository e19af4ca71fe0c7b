//! Searches for records. A quick search asks the members that should store a record. A thorough one
//! goes on if they do not have it, because they may have joined later, or all be absent.

use std::collections::BTreeSet;

use libp2p::futures::StreamExt as _;
use libp2p::futures::stream::FuturesUnordered;
use mesh_protocol::limits;
use mesh_protocol::name::{Digest, ThunkName};
use mesh_protocol::peer::PeerId;
use mesh_protocol::records::{Target, marker};
use mesh_protocol::wire::records::{Record, RecordKey};
use tokio::sync::oneshot;

use super::event_loop::ask;
use super::{Known, Records, Request};

impl Records {
    /// Returns members that published that they have an object, except those that this node has
    /// lost: at most [`limits::PROVIDERS`]. The search is thorough.
    pub async fn providers(&self, object: Digest) -> Vec<PeerId> {
        let mut lost = BTreeSet::new();
        for name in [object, Digest::of(&marker(object))] {
            let mut found = publishers(&self.look_up(RecordKey::Provider(name)).await);
            lost.extend(found.extract_if(.., |peer| self.shared.is_disconnected(*peer)));
            if !found.is_empty() {
                return found;
            }
        }
        let is_there = |from: PeerId, record: &Record| {
            let publisher = record.statement.publisher;
            publisher == from || !self.shared.is_disconnected(publisher)
        };
        publishers(&self.ask_around(RecordKey::Provider(object), lost, is_there).await)
    }

    /// Returns a member's record of a thunk's result. Its signature has been verified, but not the
    /// result. The search is quick, and takes at most [`limits::LOOKUP_TIMEOUT`].
    pub async fn reduction(&self, thunk: ThunkName) -> Option<Record> {
        self.look_up(RecordKey::Reduction(thunk)).await.into_iter().next()
    }

    /// Like [`Self::reduction`], but the search is thorough.
    pub async fn search_reduction(&self, thunk: ThunkName) -> Option<Record> {
        if let Some(record) = self.reduction(thunk).await {
            return Some(record);
        }
        self.ask_around(RecordKey::Reduction(thunk), BTreeSet::new(), |_, _| true).await.pop()
    }

    pub(super) async fn look_up(&self, key: RecordKey) -> Vec<Record> {
        self.look_up_at(key, None).await.into_iter().filter_map(Known::into_record).collect()
    }

    /// Returns the first answers for a key. With `further`, asks those members too, and returns all answers.
    pub(super) async fn look_up_at(
        &self,
        key: RecordKey,
        further: Option<Vec<PeerId>>,
    ) -> Vec<Known> {
        let (sender, found) = oneshot::channel();
        // If the task has ended, nothing is found.
        let _ = self.requests.send(Request::LookUp(key, further, sender)).await;
        found.await.unwrap_or_default()
    }

    /// Asks all members of a small mesh. In a large one, asks the closest that a walk finds, and the
    /// `lost` ones, whose return this node may not have noticed. Returns the wanted records of the
    /// first member that has any.
    async fn ask_around(
        &self,
        key: RecordKey,
        lost: BTreeSet<PeerId>,
        is_wanted: impl Fn(PeerId, &Record) -> bool,
    ) -> Vec<Record> {
        let closest = self.shared.neighbours.closest(Target::of(&key)).await;
        let peers: BTreeSet<PeerId> = match closest.are_all {
            // The quick search has asked them all.
            true if closest.peers.len() <= limits::RECORD_REPLICAS => return Vec::new(),
            true => closest.peers.into_iter().collect(),
            false => closest.peers.into_iter().take(limits::CLOSEST).chain(lost).collect(),
        };
        let question = |peer| async move { (peer, ask(&self.shared, peer, [key].into()).await) };
        let mut answers: FuturesUnordered<_> = peers.into_iter().map(question).collect();
        while let Some((from, records)) = answers.next().await {
            let records = records.into_iter().filter_map(|(_, known)| known.into_record());
            let wanted: Vec<Record> =
                records.filter(|record| is_wanted(from, record)).take(limits::PROVIDERS).collect();
            if !wanted.is_empty() {
                return wanted;
            }
        }
        Vec::new()
    }
}

/// Returns the publishers of records, each once.
fn publishers(records: &[Record]) -> Vec<PeerId> {
    let publishers: BTreeSet<PeerId> = records.iter().map(|it| it.statement.publisher).collect();
    publishers.into_iter().collect()
}
