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
    fn find(&self, name: ThunkName) -> Vec<Published> {
        let Ok(Some(Reply::Results(all))) = ask(&self.0, &Request::FindResults(name)) else {
            return Vec::new();
        };
        let accepted = all.into_iter().filter(|(peer, name, ticket, _)| {
            self.1.audience.accepts_results_of(*peer, name, *ticket)
        });
        accepted.map(|(peer, member, _, object)| Published { peer, member, object }).collect()
    }

    fn fetch(&self, result: &Published, objects: &[Digest]) -> bool {
        objects.chunks(limits::STORED_NAMES).all(|some| {
            let request = Request::FetchFrom(result.peer, some.to_vec());
            matches!(ask(&self.0, &request), Ok(Some(Reply::Done)))
        })
    }

    fn withdraw(&self, store: &Store, marks: &[RunMark]) -> Result<(), StoreError> {
        withdraw(&self.0, store, marks).map(drop)
    }

    fn announce(&self, name: ThunkName, is_urgent: bool) {
        // A node that starts later finds the results in the store.
        let _ = ask(&self.0, &Request::PublishResults { name, is_urgent });
        if is_urgent {
            let _ = ask(&self.0, &Request::ShareResults(name, self.1.audience.readers()));
        }
    }
}
