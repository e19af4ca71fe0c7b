//! Finds the results of observed runs: commands, tests and actions.
//!
//! Each member attests its own as a reduction under a [name for results](mesh_protocol::records::name_of_results). Its
//! files describe runs, and are opaque here; a tree has the outputs of the latest. Unlike that of a thunk, such a reduction
//! changes, and differs between members. It therefore never enters the memo of another member, who only fetches its objects.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use libp2p::futures::future::join_all;
use mesh_node_transfer::Sources;
use mesh_protocol::disclosure::Readers;
use mesh_protocol::limits;
use mesh_protocol::name::{Digest, ThunkName, ValueName};
use mesh_protocol::peer::PeerId;
use mesh_protocol::records::is_name_of_results;
use mesh_protocol::thunk::OutputObject;
use mesh_protocol::wire::admission::Cohort;
use mesh_protocol::wire::copies::Attestation;
use mesh_protocol::wire::records::RecordKey;
use mesh_store::Builder;
use serde::{Deserialize, Serialize};

use crate::TeamCache;
use crate::acceptance::Acceptance;

/// The description of a run on another member.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SharedResult {
    /// That member.
    pub builder: PeerId,
    /// Its name.
    pub name: String,
    /// The ticket that has admitted it, if that is known.
    pub ticket: Option<Cohort>,
    /// The description, which is in the store.
    pub object: Digest,
    /// Present members that may have the outputs of the run.
    pub holders: Vec<PeerId>,
}

impl TeamCache {
    /// Fetches the results that other members have under a name, the latest first. With `proven`, only theirs count.
    pub async fn find_results(
        &self,
        name: ThunkName,
        readers: &Readers,
        proven: Option<BTreeSet<PeerId>>,
    ) -> Vec<SharedResult> {
        let (state, rule) = (&self.state, Acceptance { audience: None, proven });
        let mut answers =
            self.look_up(RecordKey::Reduction(name), self.scope_of(readers).await).await;
        answers.extend(self.own_answers(name));
        let all = answers.iter().filter_map(|it| Some((it.holder, it.result.as_deref()?)));
        let mut all = Vec::from_iter(all.filter(|_| is_name_of_results(name)));
        // Some are signed anew for each answer, so that the result itself has to show its age.
        all.sort_by_key(|(_, it)| Reverse((it.reduction.finished_at_s, it.made_s)));
        let mut builders = BTreeSet::from([state.own]);
        let is_new = |it: &&Attestation| {
            !builders.contains(&it.builder.peer())
                && state.accepts(it, &rule)
                && builders.insert(it.builder.peer())
        };
        let latest =
            Vec::from_iter(all.iter().map(|(_, it)| *it).filter(is_new).take(limits::PROVIDERS));
        let fetches = latest.into_iter().flat_map(|result| {
            let Builder { peer: builder, name, ticket, .. } = Builder::of(&result.builder);
            let holders = all
                .iter()
                .filter(|(holder, it)| *holder != state.own && it.builder.peer() == builder);
            let mut holders = Vec::from_iter(holders.map(|(holder, _)| *holder));
            // Only the builder has the outputs of all runs.
            holders.sort_by_key(|it| *it != builder);
            descriptions(result).map(move |object| SharedResult {
                builder,
                name: name.clone(),
                ticket,
                object,
                holders: holders.clone(),
            })
        });
        let fetches = Vec::from_iter(fetches).into_iter().map(|it| async move {
            let sources = Sources { origin: None, hints: it.holders.clone() };
            let fetched = state.transfers.fetch([ValueName(it.object)].into(), &sources);
            tokio::time::timeout(limits::RESULTS_TIMEOUT.into(), fetched)
                .await
                .ok()?
                .ok()
                .map(|()| it)
        });
        join_all(fetches).await.into_iter().flatten().collect()
    }
}

/// Returns the descriptions of runs in a result, within the limits.
fn descriptions(result: &Attestation) -> impl Iterator<Item = Digest> {
    let files =
        result.reduction.outputs.values().filter(|it| matches!(it, OutputObject::File { .. }));
    let files = files.map(|it| it.object().digest());
    files.filter(|it| it.length <= limits::SHARED_RESULT_BYTES).take(limits::RESULTS_KEPT)
}
