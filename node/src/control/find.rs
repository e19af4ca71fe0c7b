//! Requests for objects and reductions in the mesh.

use mesh_protocol::codec::Message;
use mesh_protocol::limits;
use mesh_protocol::name::{Digest, ThunkName};
use mesh_protocol::peer::PeerId;
use mesh_protocol::tree::Tree;
use mesh_protocol::wire::admission::Cohort;
use mesh_protocol::wire::records::RecordKey;

use super::ObjectLocations;
use crate::in_place::in_place;
use crate::node::Node;
use crate::outcome;
use crate::records::Acceptance;

/// Finds the members that have an object, and the reduction of a thunk.
pub(super) async fn find(node: &Node, key: RecordKey) -> ObjectLocations {
    let digest = key.digest();
    let reduction = async {
        match key {
            RecordKey::Reduction(thunk) => {
                node.records().search_result(thunk).await.map(|it| (it.reduction, it.holder))
            }
            RecordKey::Provider(_) => None,
        }
    };
    let (providers, reduction) = tokio::join!(node.records().providers(digest), reduction);
    let own = node.swarm().own();
    let named = |peer: PeerId| (peer, node.swarm().name_of(peer).unwrap_or_default());
    ObjectLocations {
        is_here: in_place(|| node.store().contains(digest)),
        providers: providers.into_iter().filter(|peer| *peer != own).map(named).collect(),
        reduction: reduction.map(|(reduction, holder)| (Box::new(reduction), holder)),
    }
}

/// Fetches the results that trusted members share under a name.
pub(super) async fn results(
    node: &Node,
    name: ThunkName,
) -> Vec<(PeerId, String, Option<Cohort>, Digest)> {
    let rule = Acceptance { audience: None, proven: node.leasing().trusted().await };
    node.records().find_results(name, &rule).await
}

/// Fetches an object into the store, a tree with everything in it.
pub(super) async fn fetch_to_store(node: &Node, key: RecordKey) -> Result<(), String> {
    if let RecordKey::Reduction(thunk) = key {
        let fetched = node.records().fetch_reduction(thunk).await;
        return match fetched {
            Some(_) => Ok(()),
            None => Err(format!("no reachable member has the result of {thunk}")),
        };
    }
    let digest = key.digest();
    fetch(node, digest, false).await?;
    match is_tree(node, digest).await {
        true => fetch(node, digest, true).await,
        false => Ok(()),
    }
}

async fn fetch(node: &Node, digest: Digest, is_tree: bool) -> Result<(), String> {
    let fetched = node.records().fetch(digest, is_tree).await;
    fetched.map(drop).map_err(|error| outcome::chain(&error))
}

async fn is_tree(node: &Node, digest: Digest) -> bool {
    if digest.length > limits::TREE_BYTES {
        return false;
    }
    let store = node.store().clone();
    let first = tokio::task::spawn_blocking(move || {
        let mut first = [0; 8];
        let mut file = store.open_blob(digest).ok()?;
        std::io::Read::read_exact(&mut file, &mut first).ok()?;
        Some(first)
    });
    first.await.ok().flatten() == Some(Tree::FORMAT.magic)
}
