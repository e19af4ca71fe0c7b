//! Requests for objects and reductions in the mesh.

use mesh_node_net::in_place::in_place;
use mesh_protocol::codec::Message;
use mesh_protocol::disclosure::Audience;
use mesh_protocol::limits;
use mesh_protocol::name::{Digest, ThunkName};
use mesh_protocol::peer::PeerId;
use mesh_protocol::tree::Tree;
use mesh_protocol::wire::records::RecordKey;

use super::ObjectLocations;
use crate::cache::Acceptance;
use crate::node::Node;

/// Finds the members that have an object, and the reduction of a thunk.
pub(super) async fn find(node: &Node, key: RecordKey) -> ObjectLocations {
    let digest = key.digest();
    let reduction = async {
        match key {
            RecordKey::Reduction(thunk) => node
                .cache()
                .search_result(thunk)
                .await
                .map(|it| (it.result.reduction.clone(), it.holder)),
            RecordKey::Provider(_) => None,
        }
    };
    let (providers, reduction) = tokio::join!(node.cache().providers(digest), reduction);
    let own = node.swarm().own();
    let named = |peer: PeerId| (peer, node.swarm().name_of(peer).unwrap_or_default());
    ObjectLocations {
        is_here: in_place(|| node.store().contains(digest)),
        providers: providers.into_iter().filter(|peer| *peer != own).map(named).collect(),
        reduction: reduction.map(|(reduction, holder)| (Box::new(reduction), holder)),
    }
}

/// Finds the result that a build with this audience would get.
pub(super) async fn step(node: &Node, thunk: ThunkName, audience: Audience) -> ObjectLocations {
    let rule =
        Acceptance { audience: Some(audience.into()), proven: node.leasing().trusted().await };
    let found = node.cache().find_reduction(thunk, None, &rule).await;
    let reduction = found.map(|it| (Box::new(it.result.reduction.clone()), it.holder));
    ObjectLocations { is_here: false, providers: Vec::new(), reduction }
}

/// Fetches an object into the store, a tree with everything in it.
pub(super) async fn fetch_to_store(node: &Node, key: RecordKey) -> Result<(), String> {
    if let RecordKey::Reduction(thunk) = key {
        let fetched = node.cache().fetch_reduction(thunk).await;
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
    let fetched = node.cache().fetch(digest, is_tree).await;
    fetched.map_err(|error| mesh_protocol::typed::text::error_chain(&error))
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
