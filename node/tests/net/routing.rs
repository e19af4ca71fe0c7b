//! Finds the members closest to a key in a mesh where no member is connected to all others.

use std::collections::BTreeSet;

use mesh_node::net::NetworkEvent;
use mesh_node::net::membership::Membership;
use mesh_node::net::swarm::{JoinState, SwarmConfig};
use mesh_protocol::peer::PeerId;
use mesh_protocol::records::Target;

use crate::world::*;

/// Configuration of members that only dial the member that admitted them.
fn shy() -> SwarmConfig {
    SwarmConfig { peers_wanted: 1, ..config() }
}

async fn join(ticket: &mesh_protocol::wire::admission::Ticket, name: &str) -> Node {
    let home = tempfile::tempdir().unwrap();
    let membership = Membership::invited(home.path(), ticket.clone(), name, None).unwrap();
    let node = Node::start(home, membership, shy());
    node.handle().joined(|state| *state == JoinState::Joined).await;
    node
}

/// Repeats the look-up until it returns all other members. Routes become known gradually.
async fn wait_until_found(node: &Node, target: Target, all: &BTreeSet<PeerId>) {
    let others: BTreeSet<PeerId> = all.iter().copied().filter(|peer| *peer != node.own()).collect();
    loop {
        let closest = node.handle().closest(target).await;
        let found: BTreeSet<PeerId> = closest.peers.iter().copied().collect();
        assert!(!found.contains(&node.own()));
        // A node that knows no more members than it wants connections assumes that these are all.
        if found == others && !closest.are_all {
            return;
        }
        tokio::task::yield_now().await;
    }
}

#[test]
fn kademlia_finds_members_without_a_connection() {
    run(async {
        let mut founder = Node::found(shy()).await;
        let ticket = founder.ticket(5).await;
        let mut nodes = Vec::new();
        for name in ["b", "c", "d", "e", "f"] {
            let node = join(&ticket, name).await;
            founder.connected(node.own()).await;
            nodes.push(node);
        }
        let mut all: BTreeSet<PeerId> = nodes.iter().map(Node::own).collect();
        all.insert(founder.own());
        for node in &nodes {
            wait_until_found(node, Target([7; 32]), &all).await;
        }
        // A member that has left is no longer returned.
        let left = nodes.remove(2);
        let gone = left.own();
        left.handle().stop().await;
        left.started.task.await.unwrap();
        all.remove(&gone);
        founder
            .wait_for(|event| matches!(event, NetworkEvent::Disconnected(who) if *who == gone))
            .await;
        for node in &nodes {
            wait_until_found(node, Target([8; 32]), &all).await;
        }
    });
}
