//! Builds without failures: the distribution of thunks, transfers, and the sharing of slots.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;

use mesh_events::Event;
use mesh_node::net::memory::MemoryMesh;
use mesh_protocol::random::Random;
use mesh_protocol::thunk::Input;
use mesh_protocol::time::Span;
use mesh_protocol::tree::{Tree, TreeEntry};
use parking_lot::Mutex;

use crate::world::{Node, answers, build, many, path, thunk, until};

fn noise(seed: u64, length: usize) -> Vec<u8> {
    let mut random = Random::new(seed);
    (0..length / 8).flat_map(|_| random.bits().to_le_bytes()).collect()
}

#[tokio::test(start_paused = true)]
async fn without_own_slots_workers_run_everything_and_progress_is_reported() {
    let net = MemoryMesh::new();
    let requester = Node::start(&net, 1, 0).await;
    let workers = [Node::start(&net, 2, 4).await, Node::start(&net, 3, 4).await];
    let counts = Arc::new(Mutex::new((0, 0)));
    let counted = Arc::clone(&counts);
    let driver = requester.watched_driver(0, move |progress| match progress {
        Event::Started(..) => counted.lock().0 += 1,
        Event::Ended(_, Ok(outcome)) if outcome.usage.wall_time == Span::from_ms(50) => {
            counted.lock().1 += 1;
        }
        _ => {}
    });
    build(&requester, &driver, many(&requester, 200, 50)).await;
    let runs: Vec<u64> = workers.iter().map(|worker| worker.engine.runs()).collect();
    assert_eq!((requester.engine.runs(), runs.iter().sum::<u64>()), (0, 200));
    assert!(runs.iter().all(|runs| *runs > 50), "{runs:?}");
    assert_eq!(*counts.lock(), (200, 200));
    // Small inputs and outputs are part of the messages.
    assert!(workers.iter().all(|worker| worker.received_from(requester.peer) == 0));
    assert_eq!(requester.received_from(workers[0].peer), 0);
    let status = requester.leasing.status().await;
    assert_eq!(
        (status.counts.leased, status.counts.unexpected_receipts, status.leases),
        (200, 0, (0, 0))
    );
}

#[tokio::test(start_paused = true)]
async fn jobs_are_prepared_during_a_long_wait_for_a_slot() {
    for (ms, prepared) in [(1_000, 9), (10, 0)] {
        let net = MemoryMesh::new();
        let requester = Node::start(&net, 1, 0).await;
        let worker = Node::start(&net, 2, 1).await;
        build(&requester, &requester.driver(0), many(&requester, 10, ms)).await;
        let engine = &worker.engine;
        assert_eq!((engine.runs(), engine.running_max.load(SeqCst)), (10, 1));
        assert_eq!(engine.prepared.load(SeqCst), prepared, "with jobs of {ms} ms");
    }
}

#[tokio::test(start_paused = true)]
async fn own_slots_run_thunks_with_and_without_workers() {
    let net = MemoryMesh::new();
    let alone = Node::start(&net, 1, 2).await;
    let driver = alone.driver(2);
    build(&alone, &driver, many(&alone, 20, 50)).await;
    assert_eq!((alone.engine.runs(), alone.engine.running_max.load(SeqCst)), (20, 2));
    let worker = Node::start(&net, 2, 2).await;
    let more = (0..40).map(|i| thunk(50, &format!("more {i}"), &[], &[])).collect();
    build(&alone, &driver, more).await;
    assert!(alone.engine.runs() > 25 && worker.engine.runs() > 5);
    // Thunks with a known reduction do not run again.
    let before = alone.engine.runs() + worker.engine.runs();
    build(&alone, &alone.driver(2), many(&alone, 20, 50)).await;
    assert_eq!(alone.engine.runs() + worker.engine.runs(), before);
}

#[tokio::test(start_paused = true)]
async fn dependencies_and_failures_are_the_same_on_workers() {
    let net = MemoryMesh::new();
    let requester = Node::start(&net, 1, 0).await;
    let _worker = Node::start(&net, 2, 4).await;
    let driver = requester.driver(0);
    let first = thunk(10, "first", &[], &[]);
    let mut second: mesh_protocol::thunk::ThunkSpec = thunk(10, "second", &[], &[]).into();
    let output = mesh_protocol::name::OutputRef {
        thunk: first.encode().unwrap().0,
        tag: crate::world::tag(),
    };
    let input = mesh_protocol::thunk::Input::output(output);
    second.inputs.insert(crate::world::path("/in/000"), input);
    let second = mesh_protocol::thunk::Thunk::try_from(second).unwrap();
    let fails = thunk(10, "fail", &[], &[]);
    let all = answers(&driver, &[second, first, fails]).await;
    let wanted = mesh_protocol::name::ValueName::of(b"secondfirst");
    std::assert_matches!(&all[0], Ok(object)
        if *object == mesh_protocol::thunk::OutputObject::File { name: wanted, executable: false });
    assert!(all[1].is_ok());
    assert_eq!(&*all[2].as_ref().unwrap_err().reason, "exit status 1");
}

#[tokio::test(start_paused = true)]
async fn each_worker_receives_a_toolchain_once_and_partly_from_other_workers() {
    let net = MemoryMesh::new();
    let requester = Node::start(&net, 1, 0).await;
    let file = |i| TreeEntry::File { name: requester.put(&noise(i, 2_000_000)), executable: true };
    let entries: BTreeMap<String, TreeEntry> = (0..3).map(|i| (format!("{i}"), file(i))).collect();
    let tree = requester.store.trees().put_tree_value(&Tree::new(entries).unwrap()).unwrap();
    let bytes = 3 * 2_000_000 + tree.digest().length;
    let compile = |i: usize| {
        let mut spec = thunk(200, &format!("{i}"), &[], &[]).spec().clone();
        spec.inputs.insert(path("/"), Input::tree(tree));
        spec.try_into().unwrap()
    };
    let use_tree = |from: usize| (from..from + 100).map(compile).collect();
    let first = Node::start(&net, 2, 8).await;
    let driver = requester.driver(0);
    build(&requester, &driver, use_tree(0)).await;
    assert_eq!(first.received_from(requester.peer), bytes);
    let second = Node::start(&net, 3, 8).await;
    build(&requester, &driver, use_tree(100)).await;
    assert!(second.engine.runs() > 10, "the second worker ran thunks");
    let from_both = second.received_from(requester.peer) + second.received_from(first.peer);
    assert_eq!(from_both, bytes);
    assert!(second.received_from(first.peer) > 1_000_000, "the first worker sent a part");
    assert_eq!(first.received_from(requester.peer), bytes, "the first worker received it once");
}

#[tokio::test(start_paused = true)]
async fn inputs_of_the_next_job_are_fetched_while_another_runs() {
    let net = MemoryMesh::new();
    let requester = Node::start(&net, 1, 0).await;
    let worker = Node::start(&net, 2, 1).await;
    let inputs = [requester.put(&noise(1, 200_000)), requester.put(&noise(2, 200_000))];
    *worker.engine.looks_for.lock() = inputs.into();
    let driver = requester.driver(0);
    let thunks = inputs.iter().map(|input| thunk(500, "x", &[*input], &[])).collect();
    build(&requester, &driver, thunks).await;
    assert_eq!(*worker.engine.found.lock(), [2, 2], "at the end of each run");
    assert_eq!(worker.engine.running_max.load(SeqCst), 1);
}

#[tokio::test(start_paused = true)]
async fn requesters_share_workers_and_work_for_each_other() {
    let net = MemoryMesh::new();
    let nodes = [
        Node::start(&net, 1, 2).await,
        Node::start(&net, 2, 2).await,
        Node::start(&net, 3, 4).await,
    ];
    let drivers = [nodes[0].driver(2), nodes[1].driver(2)];
    let thunks = [many(&nodes[0], 100, 40), many(&nodes[1], 100, 40)];
    let [one, two] = thunks;
    tokio::join!(build(&nodes[0], &drivers[0], one), build(&nodes[1], &drivers[1], two));
    let runs: Vec<u64> = nodes.iter().map(|node| node.engine.runs()).collect();
    assert_eq!(runs.iter().sum::<u64>(), 200);
    for (node, slots) in nodes.iter().zip([2, 2, 4]) {
        assert!(
            node.engine.running_max.load(SeqCst) <= slots,
            "own and others' jobs share the slots"
        );
    }
    let served: Vec<u64> = {
        let by = |i: usize| nodes[i].events.lock().len() as u64;
        vec![by(0), by(1)]
    };
    assert!(served.iter().all(|events| *events >= 100), "{served:?}");
}

#[tokio::test(start_paused = true)]
async fn a_draining_worker_finishes_its_jobs_and_others_run_the_rest() {
    let net = MemoryMesh::new();
    let requester = Node::start(&net, 1, 0).await;
    let (drains, stays) = (Node::start(&net, 2, 2).await, Node::start(&net, 3, 2).await);
    let driver = requester.driver(0);
    let thunks = many(&requester, 60, 100);
    let building = build(&requester, &driver, thunks);
    let draining = async {
        until("the worker runs a job", || drains.engine.running() > 0).await;
        drains.leasing.drain(mesh_protocol::limits::DRAIN_TIMEOUT).await;
        drains.engine.runs()
    };
    let ((), runs) = tokio::join!(building, draining);
    assert_eq!(drains.engine.runs(), runs, "no job started after the worker had drained");
    assert_eq!(runs + stays.engine.runs(), 60, "no job ran twice");
}
