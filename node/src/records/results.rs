//! Results of watched commands and tests that the members of a team share.
//!
//! Each member publishes its own as a reduction under a [name for results](mesh_protocol::records::name_of_results).
//! Its outputs are opaque here. Unlike that of a thunk, such a reduction changes, and differs between members. It
//! therefore never enters the memo of another member, who only fetches its objects.

use std::collections::BTreeSet;
use std::future::Future;

use libp2p::futures::future::join_all;
use mesh_protocol::limits;
use mesh_protocol::name::{Digest, ThunkName, ValueName};
use mesh_protocol::peer::PeerId;
use mesh_protocol::records::{KEPT_RESULT, Target, is_name_of_results};
use mesh_protocol::thunk::{OutputObject, Reduction};
use mesh_protocol::time::Span;
use mesh_protocol::wire::admission::Cohort;
use mesh_protocol::wire::records::{Fact, Record, RecordKey, RecordRequest, RecordResponse};

use super::{Acceptance, Known, Records, RecordsState};
use crate::in_place::in_place;
use crate::transfer::Sources;

impl Records {
    /// Fetches the results that other members have published under a name, and returns each after the id, the name and the ticket of
    /// its publisher, the latest first.
    pub(crate) async fn find_results(
        &self,
        name: ThunkName,
        rule: &Acceptance,
    ) -> Vec<(PeerId, String, Option<Cohort>, Digest)> {
        let (key, shared) = (RecordKey::Reduction(name), &self.shared);
        let mut answers = self.look_up_at(key, None).await;
        answers.extend(in_place(|| shared.kept_records(key)).into_iter().map(Known::Record));
        answers.extend(in_place(|| shared.own_copies(name)));
        // A record is signed anew for each answer, so that the result itself has to show its age.
        let age = |it: &Known| (it.reduction().map(|it| it.finished_at_s), it.made_s());
        answers.sort_by_key(|known| std::cmp::Reverse(age(known)));
        let mut publishers = BTreeSet::from([shared.own]);
        let is_new = |known: &&Known| {
            !publishers.contains(&known.signer())
                && shared.accepts(known, rule)
                && publishers.insert(known.signer())
        };
        let latest = Vec::from_iter(answers.iter().filter(is_new).take(limits::PROVIDERS));
        let mut keepers = shared.keepers(key).await;
        let copies = answers.iter().filter(|it| matches!(it, Known::Copy(..)));
        keepers.splice(..0, BTreeSet::from_iter(copies.map(Known::holder)));
        let keepers = &keepers;
        let all = latest.into_iter().flat_map(|known| {
            let objects = known.reduction().map_or_default(|it| results_in(it, ""));
            objects.into_iter().map(move |object| async move {
                let (holder, publisher) = (known.holder(), known.signer());
                let is_source = holder != shared.own && self.is_present(holder).await;
                let hints = keepers.iter().copied().filter(|it| ![holder, shared.own].contains(it));
                let sources =
                    Sources { origin: is_source.then_some(holder), hints: hints.collect() };
                let fetched = shared.transfers.fetch([object].into(), &sources);
                within(limits::RESULTS_TIMEOUT, fetched).await?.ok()?;
                let (member, ticket) = shared
                    .builder_of(known)
                    .map_or_else(|| (publisher.to_string(), None), |it| (it.name, it.ticket));
                Some((publisher, member, ticket, object.digest()))
            })
        });
        join_all(all).await.into_iter().flatten().collect()
    }

    /// Publishes this node's results under a name. With `is_urgent`, waits until other members keep them, so that this
    /// one can leave.
    pub(crate) async fn publish_results(&self, name: ThunkName, is_urgent: bool) {
        let key = RecordKey::Reduction(name);
        self.publish(vec![key]);
        let own = || in_place(|| self.shared.own_record(key));
        let Some(record) = is_urgent.then(own).flatten() else { return };
        let request = RecordRequest::Publish(vec![record]);
        let send = |peer| {
            self.shared.client.ask::<RecordResponse>(peer, &request, limits::RESULTS_TIMEOUT)
        };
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
    match &record.statement.fact {
        Fact::Reduced(reduction) => results_in(reduction, KEPT_RESULT),
        Fact::Provides(_) => Vec::new(),
    }
}

/// Returns the results in a reduction whose tags have this beginning, within the limits.
fn results_in(reduction: &Reduction, start: &str) -> Vec<ValueName> {
    let Reduction { thunk, outputs, .. } = reduction;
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
