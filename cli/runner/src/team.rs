//! The exchange of shared results through the node of this machine.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use mesh_node::control::{Reply, Request, ask, withdraw};
use mesh_protocol::disclosure::Rule;
use mesh_protocol::limits;
use mesh_protocol::name::{Digest, ThunkName};
use mesh_protocol::wire::copies::RunMark;
use mesh_recorder::Recorder;
use mesh_recorder::team::{Exchange, Published};
use mesh_store::privacy::Cleared;
use mesh_store::{Store, StoreError};

/// Returns a recorder that shares results with the team, if the rule allows it.
pub fn recorder(store: &Store, home: &Path, rule: &Arc<Rule>) -> Recorder {
    Recorder::new(store.clone(), home)
        .sharing(rule, Box::new(ThroughNode(home.to_owned(), Arc::clone(rule))))
}

/// The node of a home. Without one, nothing is found.
#[derive(Debug)]
pub(crate) struct ThroughNode(pub(crate) PathBuf, pub(crate) Arc<Rule>);

impl Exchange for ThroughNode {
    fn find(&self, name: Cleared<ThunkName>) -> Vec<Published> {
        let audience = &self.1.audience;
        let Ok(Some(Reply::Results(all))) =
            ask(&self.0, &Request::FindResults(name, audience.readers()))
        else {
            return Vec::new();
        };
        let accepted = all
            .into_iter()
            .filter(|it| audience.accepts_results_of(it.builder, &it.name, it.ticket));
        accepted
            .map(|it| Published { holders: it.holders, member: it.name, object: it.object })
            .collect()
    }

    fn fetch(&self, result: &Published, objects: &[Digest]) -> bool {
        objects.chunks(limits::STORED_NAMES).all(|some| {
            let request = Request::FetchFrom(result.holders.clone(), some.to_vec());
            matches!(ask(&self.0, &request), Ok(Some(Reply::Done)))
        })
    }

    fn withdraw(&self, store: &Store, marks: &[RunMark]) -> Result<(), StoreError> {
        withdraw(&self.0, store, marks).map(drop)
    }

    fn announce(&self, store: &Store, name: Cleared<ThunkName>) {
        let readers = self.1.audience.readers();
        if !matches!(
            ask(&self.0, &Request::ShareResults(name, readers.clone())),
            Ok(Some(Reply::Done))
        ) {
            // Without this note, the next node only answers for them, and sends no copies.
            let _ = store.copies().note_unattested(*name, &readers);
        }
    }
}
