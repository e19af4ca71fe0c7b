//! Builds under faults that a seed draws. Outages last up to minutes of virtual time, so that every timer fires.

use std::time::Duration;

use mesh_node::net::memory::MemoryMesh;
use mesh_tests::{Random, rounds};
use tokio::time::sleep;

use crate::world::{Node, build, many, until};

const WORKERS: u8 = 3;
const FAULTS: u8 = 6;

/// Lengths of an outage, in seconds: from less than a heartbeat to more than a lease lasts.
const OUTAGES_S: [u64; 4] = [1, 8, 30, 150];

/// Applies one fault after the other, and ends each.
async fn disturb(net: &MemoryMesh, requester: &Node, workers: &mut Vec<Node>, random: &mut Random) {
    for fault in 0..FAULTS {
        sleep(Duration::from_millis(random.below(5_000))).await;
        let victim = workers.swap_remove(random.below(workers.len() as u64) as usize);
        let outage = sleep(Duration::from_secs(*random.choose(&OUTAGES_S)));
        match random.below(3) {
            0 => net.cut(requester.peer, victim.peer).await,
            1 => net.silence(requester.peer, victim.peer),
            _ => {
                victim.kill(net).await;
                outage.await;
                workers.push(Node::start(net, 2 + WORKERS + fault, 2).await);
                continue;
            }
        }
        outage.await;
        net.heal(requester.peer, victim.peer).await;
        workers.push(victim);
    }
}

#[tokio::test(start_paused = true)]
async fn builds_are_right_while_workers_die_stall_and_lose_their_links() {
    let first = Random::new().seed();
    for seed in first..first + rounds(4) {
        let (net, mut random) = (MemoryMesh::new(), Random::of(seed));
        let requester = Node::start(&net, 1, 0).await;
        let mut workers = Vec::new();
        for number in 0..WORKERS {
            workers.push(Node::start(&net, 2 + number, 2).await);
        }
        let driver = requester.driver(0);
        tokio::join!(
            build(&requester, &driver, many(&requester, 60, 20_000)),
            disturb(&net, &requester, &mut workers, &mut random),
        );
        assert_eq!(requester.leasing.status().await.leases, (0, 0));
        until("all jobs have ended", || workers.iter().all(|it| it.engine.running() == 0)).await;
        for node in workers.into_iter().chain([requester]) {
            node.kill(&net).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_long_step_outlasts_an_outage_of_its_requester() {
    let net = MemoryMesh::new();
    let (requester, worker) = (Node::start(&net, 1, 0).await, Node::start(&net, 2, 1).await);
    let driver = requester.driver(0);
    let outage = async {
        sleep(Duration::from_secs(60)).await;
        assert_eq!(worker.engine.running(), 1);
        net.silence(requester.peer, worker.peer);
        sleep(Duration::from_secs(20)).await;
        net.cut(requester.peer, worker.peer).await;
        net.heal(requester.peer, worker.peer).await;
    };
    tokio::join!(build(&requester, &driver, many(&requester, 1, 200_000)), outage);
    assert_eq!(worker.engine.runs(), 1);
}
