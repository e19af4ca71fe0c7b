//! Workers, requesters and connections that fail during a build.

use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use mesh_node::net::memory::MemoryMesh;
use mesh_protocol::limits;
use mesh_protocol::sched::lease::LeaseEvent;
use tokio::time::Instant;

use crate::world::{Node, answers, build, many, thunk, until};

#[tokio::test(start_paused = true)]
async fn a_build_survives_the_death_of_a_worker() {
    let net = MemoryMesh::new();
    let requester = Node::start(&net, 1, 0).await;
    let (victim, other) = (Node::start(&net, 2, 4).await, Node::start(&net, 3, 4).await);
    let driver = requester.driver(0);
    let thunks = many(&requester, 100, 100);
    let building = build(&requester, &driver, thunks);
    let killing = async {
        until("the victim has run some thunks", || victim.engine.runs() > 10).await;
        let engine = victim.engine.clone();
        victim.kill(&net).await;
        until("the jobs of the victim have ended", || engine.running() == 0).await;
        engine.runs()
    };
    let ((), runs) = tokio::join!(building, killing);
    assert!(runs < 100 && runs + other.engine.runs() >= 100);
    let events = requester.events.lock();
    assert!(events.iter().any(|event| matches!(event, LeaseEvent::Requeued(..))));
}

/// The connection stays open, but no more messages arrive.
#[tokio::test(start_paused = true)]
async fn a_frozen_worker_loses_its_leases_within_seconds() {
    let net = MemoryMesh::new();
    let requester = Node::start(&net, 1, 0).await;
    let (frozen, other) = (Node::start(&net, 2, 4).await, Node::start(&net, 3, 1).await);
    frozen.engine.never_ends.store(true, SeqCst);
    let driver = requester.driver(0);
    let start = Instant::now();
    let thunks = many(&requester, 20, 100);
    let building = build(&requester, &driver, thunks);
    let freezing = async {
        until("the worker runs its leases", || frozen.engine.running() > 0).await;
        net.silence(requester.peer, frozen.peer);
    };
    tokio::join!(building, freezing);
    let bound = Duration::from(limits::CLAIM_TIMEOUT.saturating_mul(2));
    assert!(start.elapsed() < bound, "{:?}", start.elapsed());
    assert_eq!(other.engine.runs(), 20);
    // The worker stops the jobs of a requester that is silent.
    until("the worker has stopped its jobs", || frozen.engine.running() == 0).await;
    assert_eq!(frozen.leasing.status().await.jobs, (0, 0));
}

/// The thunk's inputs are there, but no worker could use them.
#[tokio::test(start_paused = true)]
async fn a_malformed_input_is_no_failure_of_the_workers() {
    let net = MemoryMesh::new();
    let requester = Node::start(&net, 1, 0).await;
    let workers = [Node::start(&net, 2, 1).await, Node::start(&net, 3, 1).await];
    let file = requester.put(b"no tree");
    let malformed = thunk(10, "malformed", &[], &[file]);
    let driver = requester.driver(0);
    let answer = answers(&driver, &[malformed]).await.remove(0);
    let reason = answer.unwrap_err().reason;
    assert!(reason.contains("does not have the expected format"), "{reason}");
    let status = requester.leasing.status().await;
    assert_eq!(status.counts.requeued, 1, "the second worker confirms it");
    assert!(status.scores.iter().all(|(_, score)| score.failed == 0), "{status:?}");
    assert!(workers.iter().all(|worker| worker.engine.runs() == 0));
}

/// The worker is alive, but its program does not end. A second copy runs on another worker.
#[tokio::test(start_paused = true)]
async fn a_straggler_is_overtaken() {
    let net = MemoryMesh::new();
    let requester = Node::start(&net, 1, 0).await;
    let (slow, fast) = (Node::start(&net, 2, 1).await, Node::start(&net, 3, 1).await);
    let driver = requester.driver(0);
    build(&requester, &driver, many(&requester, 20, 100)).await;
    slow.engine.never_ends.store(true, SeqCst);
    let more = (0..20).map(|i| thunk(100, &format!("more {i}"), &[], &[])).collect();
    build(&requester, &driver, more).await;
    let status = requester.leasing.status().await;
    assert!(status.counts.speculated >= 1, "{status:?}");
    until("the copy is cancelled", || slow.engine.running() == 0).await;
    assert!(fast.engine.runs() > 20);
}

#[tokio::test(start_paused = true)]
async fn a_build_survives_a_partition_of_the_network() {
    let net = MemoryMesh::new();
    let requester = Node::start(&net, 1, 0).await;
    let workers = [Node::start(&net, 2, 2).await, Node::start(&net, 3, 2).await];
    for cuts in [false, true] {
        let driver = requester.driver(0);
        let make = |i: u32| thunk(300, &format!("{cuts} {i}"), &[], &[]);
        let thunks: Vec<_> = (0..60).map(make).collect();
        let before: u64 = workers.iter().map(|worker| worker.engine.runs()).sum();
        let building = build(&requester, &driver, thunks);
        let partition = async {
            until("some thunks have run", || {
                workers.iter().map(|worker| worker.engine.runs()).sum::<u64>() > before + 10
            })
            .await;
            for worker in &workers {
                match cuts {
                    true => net.cut(requester.peer, worker.peer).await,
                    false => net.silence(requester.peer, worker.peer),
                }
            }
            tokio::time::sleep(Duration::from_secs(30)).await;
            for worker in &workers {
                net.heal(requester.peer, worker.peer).await;
            }
        };
        tokio::join!(building, partition);
    }
    let status = requester.leasing.status().await;
    assert!(status.counts.requeued > 0 && status.leases == (0, 0), "{status:?}");
}

#[tokio::test(start_paused = true)]
async fn a_worker_that_joins_during_a_build_gets_work_within_a_second() {
    let net = MemoryMesh::new();
    let requester = Node::start(&net, 1, 0).await;
    let _first = Node::start(&net, 2, 1).await;
    let driver = requester.driver(0);
    let thunks = many(&requester, 40, 500);
    let building = build(&requester, &driver, thunks);
    let joining = async {
        tokio::time::sleep(Duration::from_secs(5)).await;
        let late = Node::start(&net, 3, 4).await;
        let joined = Instant::now();
        until("the new worker has work", || late.engine.runs() > 0).await;
        (joined.elapsed(), late)
    };
    let ((), (took, _late)) = tokio::join!(building, joining);
    assert!(took < Duration::from_secs(1), "{took:?}");
}

#[tokio::test(start_paused = true)]
async fn workers_stop_the_jobs_of_a_dead_requester_and_keep_its_results() {
    let net = MemoryMesh::new();
    let worker = Node::start(&net, 9, 2).await;
    let requester = Node::start(&net, 1, 0).await;
    let driver = requester.driver(0);
    let thunks: Vec<_> = (0..10).map(|i| thunk(100, &format!("{i}"), &[], &[])).collect();
    let demands = {
        let (driver, thunks) = (driver.clone(), thunks.clone());
        tokio::spawn(async move { answers(&driver, &thunks).await })
    };
    until("some thunks have run", || worker.engine.runs() > 4).await;
    demands.abort();
    drop(driver);
    requester.kill(&net).await;
    until("all jobs have stopped", || worker.engine.running() == 0).await;
    assert_eq!(worker.leasing.status().await.jobs.0, 0);
    let done = worker.engine.found.lock().len() as u64;
    let before = worker.engine.runs();
    let again = Node::start(&net, 2, 0).await;
    build(&again, &again.driver(0), thunks).await;
    assert_eq!(worker.engine.runs() - before, 10 - done, "finished thunks do not run again");
}

#[tokio::test(start_paused = true)]
async fn a_cancelled_build_stops_its_jobs_everywhere() {
    let net = MemoryMesh::new();
    let requester = Node::start(&net, 1, 1).await;
    let worker = Node::start(&net, 2, 2).await;
    worker.engine.never_ends.store(true, SeqCst);
    let driver = requester.driver(1);
    let thunks = many(&requester, 10, 60_000);
    let building = answers(&driver, &thunks);
    let cancelling = async {
        until("both nodes run jobs", || {
            worker.engine.running() > 0 && requester.engine.running() > 0
        })
        .await;
        driver.cancel("enough").await;
    };
    let (ends, ()) = tokio::join!(building, cancelling);
    assert!(ends.iter().all(|end| &*end.as_ref().unwrap_err().reason == "enough"));
    until("all jobs have stopped", || worker.engine.running() + requester.engine.running() == 0)
        .await;
    assert_eq!(requester.leasing.status().await.leases, (0, 0));
}

/// The driver is dropped without cancelling its demands.
#[tokio::test(start_paused = true)]
async fn jobs_end_with_the_driver_that_demanded_them() {
    let net = MemoryMesh::new();
    let requester = Node::start(&net, 1, 1).await;
    let worker = Node::start(&net, 2, 1).await;
    let driver = requester.driver(1);
    let thunks = many(&requester, 10, 1_000_000);
    let waiting = driver.clone();
    let demands = tokio::spawn(async move { answers(&waiting, &thunks).await });
    let all = || worker.engine.running() + requester.engine.running();
    until("both nodes run jobs", || all() == 2).await;
    demands.abort();
    drop(driver);
    until("all jobs have stopped", || all() == 0).await;
}

/// A panic is a failure of the machine. The job's slot becomes free again.
#[tokio::test(start_paused = true)]
async fn a_panic_costs_one_run() {
    let net = MemoryMesh::new();
    let requester = Node::start(&net, 1, 0).await;
    let (buggy, other) = (Node::start(&net, 2, 2).await, Node::start(&net, 3, 2).await);
    buggy.engine.panics.store(true, SeqCst);
    build(&requester, &requester.driver(0), many(&requester, 20, 50)).await;
    assert!(buggy.engine.runs() > 0);
    assert_eq!((other.engine.runs(), buggy.leasing.status().await.jobs.0), (20, 0));
}

/// A job that panicked while it was prepared still runs, once.
#[tokio::test(start_paused = true)]
async fn a_panic_during_preparation_costs_nothing() {
    let net = MemoryMesh::new();
    let requester = Node::start(&net, 1, 0).await;
    let buggy = Node::start(&net, 2, 2).await;
    buggy.engine.panics_in_preparation.store(true, SeqCst);
    build(&requester, &requester.driver(0), many(&requester, 10, 1_000)).await;
    assert!(buggy.engine.prepared.load(SeqCst) > 0);
    assert_eq!((buggy.engine.runs(), buggy.engine.running_max.load(SeqCst)), (10, 2));
}
