//! Inputs cross the requester's line once, and outputs stay on workers if a build wishes so.

use std::sync::Arc;

use mesh_node::driver::{Driver, OutputPolicy};
use mesh_node::net::memory::MemoryMesh;
use mesh_protocol::name::{OutputRef, ValueName};
use mesh_protocol::random::Random;
use mesh_protocol::thunk::{Input, Thunk};
use mesh_protocol::tree::{Tree, TreeEntry};

use crate::world::*;

fn noise(seed: u64, length: usize) -> Vec<u8> {
    let mut random = Random::new(seed);
    std::iter::repeat_with(|| random.bits().to_le_bytes()).flatten().take(length).collect()
}

async fn start_workers(net: &MemoryMesh, numbers: std::ops::Range<u8>) -> Vec<Node> {
    let mut workers = Vec::new();
    for number in numbers {
        workers.push(Node::start_with_cache(net, number, 1).await);
    }
    workers
}

fn sent_by(node: &Node) -> u64 {
    node.transfers.traffic().iter().map(|(_, it)| it.sent_bytes + it.inline_sent_bytes).sum()
}

fn received_by(node: &Node) -> u64 {
    node.transfers
        .traffic()
        .iter()
        .map(|(_, it)| it.received_bytes + it.inline_received_bytes)
        .sum()
}

/// Adds a compile of each source and a link that reads all of them, and returns the output of the link.
async fn add_program(driver: &Driver, sources: &[ValueName], link_ms: u64) -> OutputRef {
    let mut link = thunk(link_ms, "link", &[], &[]).spec().clone();
    let add = async |thunk: Thunk| {
        let (name, _) = thunk.encode().unwrap();
        driver.add(name, Arc::new(thunk)).await;
        OutputRef { thunk: name, tag: tag() }
    };
    for (at, source) in sources.iter().enumerate() {
        let object = add(thunk(100, "compile", &[*source], &[])).await;
        link.inputs.insert(path(&format!("/objects/{at}")), Input::output(object));
    }
    add(Thunk::try_from(link).unwrap()).await
}

fn sources_of(node: &Node, seeds: std::ops::Range<u64>) -> Vec<ValueName> {
    seeds.map(|seed| node.put(&noise(seed, 20_000))).collect()
}

async fn keeping_driver(node: &Node) -> Driver {
    let driver = node.driver(0);
    driver.set_output_policy(OutputPolicy::Keep).await;
    driver
}

#[tokio::test(start_paused = true)]
async fn headers_and_the_small_files_of_a_tree_go_up_once() {
    let net = MemoryMesh::new();
    let requester = Node::start(&net, 1, 0).await;
    let mut workers = start_workers(&net, 2..8).await;
    let file =
        |seed| TreeEntry::File { name: requester.put(&noise(seed, 9_000)), executable: false };
    let tree = Tree::new((0..60).map(|seed| (seed.to_string(), file(seed))).collect()).unwrap();
    let tree = requester.store.trees().put_tree_value(&tree).unwrap();
    let headers = sources_of(&requester, 100..110);
    let bytes = 60 * 9_000 + 10 * 20_000;
    let compiles = |round| {
        (0..14).map(|it| thunk(1000, &format!("{round} {it}"), &headers, &[tree])).collect()
    };
    build(&requester, &requester.driver(0), compiles(0)).await;
    // The worker that got the bytes first may be gone, and a late one joins.
    workers.remove(0).kill(&net).await;
    workers.extend(start_workers(&net, 8..9).await);
    tokio::time::sleep(mesh_protocol::limits::FORWARDING_SETTLED.into()).await;
    build(&requester, &requester.driver(0), compiles(1)).await;
    assert!(workers.iter().all(|worker| worker.engine.runs() > 0));
    assert!(sent_by(&requester) < bytes * 11 / 10, "{} of {bytes}", sent_by(&requester));
}

#[tokio::test(start_paused = true)]
async fn only_the_target_comes_down_and_a_later_build_reuses_what_workers_keep() {
    let net = MemoryMesh::new();
    let requester = Node::start_with_cache(&net, 1, 0).await;
    let workers = start_workers(&net, 2..5).await;
    let runs = || workers.iter().map(|worker| worker.engine.runs()).sum::<u64>();
    let mut targets = 0;
    for (seeds, runs_so_far) in [(0..6, 7), (1..7, 9)] {
        let driver = keeping_driver(&requester).await;
        let program = add_program(&driver, &sources_of(&requester, seeds), 100).await;
        let made = driver.demand(program.clone()).await.unwrap().object();
        targets += made.digest().length;
        assert!(requester.store.find_reduction(program.thunk).unwrap().is_some());
        assert_eq!((received_by(&requester), runs()), (targets, runs_so_far));
    }
    // The memo does not pretend to have an object. A build that wants it gets it.
    let compile = thunk(100, "compile", &sources_of(&requester, 0..1), &[]);
    assert_eq!(requester.store.find_reduction(compile.encode().unwrap().0).unwrap(), None);
    build(&requester, &requester.driver(0), vec![compile]).await;
    assert_eq!(runs(), 9);
}

#[tokio::test(start_paused = true)]
async fn outputs_are_made_again_after_their_worker_is_killed() {
    let net = MemoryMesh::new();
    let requester = Node::start_with_cache(&net, 1, 0).await;
    let first = Node::start_with_cache(&net, 2, 1).await;
    first.engine.varies.store(true, std::sync::atomic::Ordering::SeqCst);
    let driver = keeping_driver(&requester).await;
    let program = add_program(&driver, &sources_of(&requester, 0..4), 5000).await;
    let made = tokio::spawn(async move { driver.demand(program).await });
    until("the link runs", || first.engine.runs() == 5).await;
    let second = Node::start_with_cache(&net, 3, 1).await;
    first.kill(&net).await;
    let made = made.await.unwrap().unwrap().object();
    let objects = (0..4).flat_map(|seed| [b"compile".to_vec(), noise(seed, 20_000)]);
    let expected: Vec<u8> = [b"link".to_vec()].into_iter().chain(objects).flatten().collect();
    assert_eq!(requester.store.read(made.digest(), u64::MAX).unwrap(), expected);
    assert_eq!((second.engine.runs(), received_by(&requester)), (5, made.digest().length));
}

#[tokio::test(start_paused = true)]
async fn workers_that_cannot_reach_each_other_get_everything_from_the_requester() {
    let net = MemoryMesh::new();
    let requester = Node::start(&net, 1, 0).await;
    let workers = start_workers(&net, 2..4).await;
    net.cut(workers[0].peer, workers[1].peer).await;
    let shared = requester.put(&noise(9, 3_000_000));
    let compiles = (0..2).map(|it| thunk(1000, &it.to_string(), &[shared], &[])).collect();
    build(&requester, &requester.driver(0), compiles).await;
    let driver = keeping_driver(&requester).await;
    let program = add_program(&driver, &sources_of(&requester, 0..4), 100).await;
    let made = driver.demand(program).await.unwrap().object();
    assert!(requester.store.contains(made.digest()));
    assert!(workers.iter().all(|worker| worker.engine.runs() > 1));
    assert_eq!(workers.iter().map(|worker| worker.engine.runs()).sum::<u64>(), 7);
}

#[tokio::test(start_paused = true)]
async fn a_lease_carries_the_new_directories_of_its_trees() {
    let net = MemoryMesh::new();
    let (requester, worker) = (Node::start(&net, 1, 0).await, Node::start(&net, 2, 1).await);
    let file = |seed| TreeEntry::File { name: requester.put(&noise(seed, 100)), executable: false };
    let mut directories = std::collections::BTreeSet::new();
    let mut put = |inner, seed| {
        let tree = Tree::new([("a".to_owned(), inner), ("b".to_owned(), file(seed))].into());
        let name = requester.store.trees().put_tree_value(&tree.unwrap()).unwrap();
        directories.insert(name);
        name
    };
    let shared = (1..5).fold(file(0), |inner, seed| TreeEntry::Directory(put(inner, seed)));
    let compiles = (5..8).map(|seed| thunk(1000, "compile", &[], &[put(shared.clone(), seed)]));
    build(&requester, &requester.driver(0), compiles.collect()).await;
    let traffic = &worker.transfers.traffic()[0].1;
    let carried: u64 = directories.iter().map(|name| name.digest().length).sum();
    assert_eq!((traffic.inline_received_bytes, traffic.received_bytes), (carried, 8 * 100));
}
