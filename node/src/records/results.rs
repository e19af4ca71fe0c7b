//! Results of watched commands and tests that the members of a team share.
//!
//! Each member publishes its own as a reduction under a [name for results](mesh_protocol::records::name_of_results).
//! Its outputs are opaque here. Unlike that of a thunk, such a reduction changes, and differs between members. It
//! therefore never enters the memo of another member, who only fetches its objects.

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;

use libp2p::futures::future::join_all;
use mesh_protocol::limits;
use mesh_protocol::name::{Digest, ThunkName, ValueName};
use mesh_protocol::peer::PeerId;
use mesh_protocol::records::{KEPT_RESULT, Target, is_name_of_results};
use mesh_protocol::thunk::{OutputObject, Reduction};
use mesh_protocol::time::Span;
use mesh_protocol::wire::records::{Fact, Record, RecordKey, RecordRequest};

use super::{Records, RecordsState};
use crate::transfer::Sources;

impl Records {
    /// Fetches the results that other members have published under a name, and returns them with their publishers, the
    /// latest first. With `from`, accepts only those of these members.
    pub(crate) async fn find_results(
        &self,
        name: ThunkName,
        from: Option<&BTreeSet<PeerId>>,
    ) -> Vec<(PeerId, Digest)> {
        let key = RecordKey::Reduction(name);
        let mut records = self.look_up(key).await;
        records.extend(crate::in_place::in_place(|| self.shared.kept_records(key)));
        records.sort_by_key(|record| std::cmp::Reverse(record.statement.made_s));
        let mut latest = BTreeMap::new();
        for (rank, record) in records.iter().enumerate() {
            let publisher = record.statement.publisher;
            if publisher != self.shared.own && from.is_none_or(|peers| peers.contains(&publisher)) {
                latest.entry(publisher).or_insert((rank, results_in(record, "")));
            }
        }
        let mut latest = Vec::from_iter(latest);
        latest.sort_by_key(|(_, (rank, _))| *rank);
        latest.truncate(limits::PROVIDERS);
        let keepers = &self.shared.keepers(key).await;
        let all = latest.into_iter().flat_map(|(publisher, (_, objects))| {
            objects.into_iter().map(move |object| async move {
                let origin = Some(publisher).filter(|peer| !self.shared.is_disconnected(*peer));
                let hints = keepers.iter().copied().filter(|peer| *peer != publisher).collect();
                let (names, sources) = ([object].into(), Sources { origin, hints });
                let fetched = self.shared.transfers.fetch(names, &sources);
                within(limits::RESULTS_TIMEOUT, fetched).await?.ok()?;
                Some((publisher, object.digest()))
            })
        });
        join_all(all).await.into_iter().flatten().collect()
    }

    /// Publishes this node's results under a name. With `is_urgent`, waits until other members keep them, so that this
    /// one can leave.
    pub(crate) async fn publish_results(&self, name: ThunkName, is_urgent: bool) {
        let key = RecordKey::Reduction(name);
        self.publish(vec![key]);
        let own = || crate::in_place::in_place(|| self.shared.own_record(key));
        let Some(record) = is_urgent.then(own).flatten() else { return };
        let request = RecordRequest::Publish(vec![record]);
        let send = |peer| self.shared.client.ask(peer, &request, limits::RESULTS_TIMEOUT);
        // The usual rounds repeat it for a member that has not answered.
        join_all(self.shared.keepers(key).await.into_iter().map(send)).await;
    }
}

impl RecordsState {
    /// Returns the members that keep the records of a key.
    async fn keepers(&self, key: RecordKey) -> Vec<PeerId> {
        self.neighbours.closest_known(Target::of(&key)).await.keepers()
    }

    /// Fetches the objects that have to outlive their publisher.
    pub(super) async fn copy_results(&self, publisher: PeerId, mut objects: Vec<ValueName>) {
        let mut bytes = 0;
        objects.retain(|object| {
            bytes += object.digest().length;
            bytes <= limits::SHARED_RESULT_BYTES
        });
        if !objects.is_empty() {
            let sources = Sources::only(publisher);
            let fetched = self.transfers.fetch(objects.into_iter().collect(), &sources);
            // Without a copy, the results are available as long as their publisher is.
            within(limits::RESULTS_TIMEOUT, fetched).await;
        }
    }
}

/// Returns the objects of which the keeper of a record makes a copy.
pub(super) fn to_copy(record: &Record) -> Vec<ValueName> {
    results_in(record, KEPT_RESULT)
}

/// Returns the results in a record whose tags have this beginning, within the limits.
fn results_in(record: &Record, start: &str) -> Vec<ValueName> {
    let Fact::Reduced(reduction) = &record.statement.fact else { return Vec::new() };
    let Reduction { thunk, outputs, .. } = &**reduction;
    let objects = outputs.iter().filter_map(|(tag, output)| match output {
        OutputObject::File { name, .. } if tag.as_str().starts_with(start) => Some(*name),
        _ => None,
    });
    let fits = |object: &ValueName| {
        is_name_of_results(*thunk) && object.digest().length <= limits::SHARED_RESULT_BYTES
    };
    objects.filter(fits).take(limits::RESULTS_KEPT).collect()
}

async fn within<T>(patience: Span, work: impl Future<Output = T>) -> Option<T> {
    tokio::time::timeout(patience.into(), work).await.ok()
}
