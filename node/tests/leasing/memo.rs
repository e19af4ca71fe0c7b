//! Members reuse the results of others, and stop runs whose results are known.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use mesh_events::Event;
use mesh_node::leasing::RecallCounts;
use mesh_node::net::memory::MemoryMesh;
use mesh_protocol::limits;
use mesh_protocol::name::OutputRef;
use mesh_protocol::peer::PeerId;
use mesh_protocol::sched::force::ThunkEvent;
use mesh_protocol::thunk::Thunk;
use parking_lot::Mutex;

use crate::world::*;

#[derive(Default)]
struct Counts {
    fetched: Vec<Option<PeerId>>,
    reused: usize,
    executed: usize,
}

fn watch(counts: &Arc<Mutex<Counts>>) -> impl Fn(&Event) + Send + Sync + 'static {
    let counts = Arc::clone(counts);
    move |progress| {
        let mut counts = counts.lock();
        match progress {
            Event::Learned(_, by) => counts.fetched.push(*by),
            Event::Graph(ThunkEvent::Reused(_)) => counts.reused += 1,
            Event::Graph(ThunkEvent::Executed(_)) => counts.executed += 1,
            _ => {}
        }
    }
}

/// Copies the inputs of the thunks to another node.
fn give_inputs(from: &Node, to: &Node, thunks: &[Thunk]) {
    for input in thunks.iter().flat_map(Thunk::values) {
        to.put(&from.store.read(input.digest(), 1000).unwrap());
    }
}

/// Virtual duration of a job. It exceeds that of any look-up, so that the answer arrives before the job ends.
const LONG_MS: u64 = 120_000;

#[tokio::test(start_paused = true)]
async fn a_result_known_to_another_member_stops_the_run() {
    let net = MemoryMesh::new();
    let first = Node::start_with_cache(&net, 1, 2).await;
    let thunks = many(&first, 8, LONG_MS);
    build(&first, &first.driver(2), thunks.clone()).await;
    assert_eq!(first.engine.runs(), 8);
    let second = Node::start_with_cache(&net, 2, 2).await;
    give_inputs(&first, &second, &thunks);
    first.leasing.set_shared_slots(0).await;
    let counts = Arc::new(Mutex::new(Counts::default()));
    let began = tokio::time::Instant::now();
    let driver = second.watched_driver(2, watch(&counts));
    build(&second, &driver, thunks.clone()).await;
    assert!(began.elapsed().as_secs() < 60, "in virtual time");
    until("the runs are stopped", || second.engine.running() == 0).await;
    let counts = counts.lock();
    assert_eq!((counts.executed, counts.reused), (0, 8));
    assert_eq!(counts.fetched, [Some(first.peer); 8], "the results name the member that ran them");
}

#[tokio::test(start_paused = true)]
async fn look_ups_beyond_the_limit_are_answered_later() {
    let net = MemoryMesh::new();
    let first = Node::start_with_cache(&net, 1, 2).await;
    let known = many(&first, 4, LONG_MS);
    build(&first, &first.driver(2), known.clone()).await;
    let second = Node::start_with_cache(&net, 2, 2).await;
    first.leasing.set_shared_slots(0).await;
    give_inputs(&first, &second, &known);
    let unknown = (0..limits::LOOKUPS + 4).map(|i| thunk(LONG_MS, &format!("{i}"), &[], &[]));
    let driver = second.driver(0);
    let mut demands = tokio::task::JoinSet::new();
    for thunk in unknown.chain(known.clone()) {
        let (name, _) = thunk.encode().unwrap();
        driver.add(name, Arc::new(thunk)).await;
        let driver = driver.clone();
        let output = OutputRef { thunk: name, tag: tag() };
        demands.spawn(async move { (name, driver.demand(output).await.is_ok()) });
    }
    let known: BTreeSet<_> = known.iter().map(|thunk| (thunk.encode().unwrap().0, true)).collect();
    let mut answered = BTreeSet::new();
    while answered.len() < known.len() {
        let next = tokio::time::timeout(Duration::from_secs(60), demands.join_next()).await;
        answered.insert(next.expect("an answer within a minute of virtual time").unwrap().unwrap());
    }
    assert_eq!(answered, known);
    assert_eq!(second.leasing.status().await.recalls, RecallCounts::default());
}

#[tokio::test(start_paused = true)]
async fn a_thunk_waits_for_slow_outputs_but_not_forever() {
    for (delay_s, runs) in [(3, 0), (60, 1)] {
        let net = MemoryMesh::new();
        let first = Node::start_with_cache(&net, 1, 2).await;
        let thunks = many(&first, 1, 10);
        build(&first, &first.driver(2), thunks.clone()).await;
        first.leasing.set_shared_slots(0).await;
        first.transfer_delay_s.store(delay_s, SeqCst);
        let second = Node::start_with_cache(&net, 2, 2).await;
        give_inputs(&first, &second, &thunks);
        let began = tokio::time::Instant::now();
        build(&second, &second.driver(2), thunks).await;
        assert_eq!(second.engine.runs(), runs);
        assert!((3..12).contains(&began.elapsed().as_secs()), "in virtual time");
    }
}

#[tokio::test(start_paused = true)]
async fn unanswered_look_ups_delay_no_run() {
    let net = MemoryMesh::new();
    let _silent = net.join(peer(9)).await;
    let node = Node::start_with_cache(&net, 1, 4).await;
    let counts = Arc::new(Mutex::new(Counts::default()));
    let thunks = many(&node, 4, 10);
    let began = tokio::time::Instant::now();
    build(&node, &node.watched_driver(4, watch(&counts)), thunks).await;
    let took = began.elapsed().as_millis();
    assert!(took < 1000, "a run waited for an answer: {took} ms of virtual time");
    assert_eq!((counts.lock().executed, node.engine.runs()), (4, 4));
}

#[tokio::test(start_paused = true)]
async fn a_workers_earlier_result_is_reused_and_not_counted_as_a_run() {
    let net = MemoryMesh::new();
    let worker = Node::start(&net, 1, 2).await;
    let first = Node::start(&net, 2, 0).await;
    let thunks = many(&first, 6, 10);
    build(&first, &first.driver(0), thunks.clone()).await;
    assert_eq!(worker.engine.runs(), 6);
    let second = Node::start(&net, 3, 0).await;
    give_inputs(&first, &second, &thunks);
    let counts = Arc::new(Mutex::new(Counts::default()));
    build(&second, &second.watched_driver(0, watch(&counts)), thunks).await;
    assert_eq!(worker.engine.runs(), 6, "nothing runs twice");
    let counts = counts.lock();
    assert_eq!((counts.executed, counts.reused), (0, 6));
    assert_eq!(counts.fetched, [Some(worker.peer); 6]);
}
