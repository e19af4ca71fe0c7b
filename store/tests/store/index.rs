//! Processes that share one index.

use mesh_protocol::random::Random;
use mesh_store::Topic;

use super::*;

fn thunk(number: u64) -> ThunkName {
    ThunkName::of(&number.to_le_bytes())
}

/// Records results without objects of their own, and returns one of them.
fn fill(store: &Store, count: u64) -> Reduction {
    // As large as a result with its attestation.
    let mut result = reduction(store, "any");
    let output = result.outputs.values().next().unwrap().clone();
    result.outputs.extend((0..20).map(|it| (format!("out{it}").parse().unwrap(), output.clone())));
    for number in 0..count {
        store.record(&Reduction { thunk: thunk(number), ..result.clone() }).unwrap();
    }
    result
}

/// Returns the number of bytes that this thread has read.
fn read_bytes() -> u64 {
    let text = fs::read_to_string("/proc/thread-self/io").unwrap();
    text.lines().find_map(|it| it.strip_prefix("rchar: ")).unwrap().parse().unwrap()
}

#[test]
fn neither_the_next_owner_nor_another_process_reads_the_log() {
    let home = tempfile::tempdir().unwrap();
    let owner = open(home.path());
    let result = fill(&owner, 20_000);
    let log_bytes = owner.health().stats().unwrap().log_bytes;
    let cost = || {
        let (before, store) = (read_bytes(), open(home.path()));
        assert!(store.find_reduction(thunk(7)).unwrap().is_some());
        assert!(store.find_reduction(thunk(20_000)).unwrap().is_none());
        store.record(&result).unwrap();
        assert!(Topic::Output("/p/a.o").thunks_in(&store).unwrap().is_empty());
        read_bytes() - before
    };
    assert!(cost() < log_bytes / 100);
    drop(owner);
    // The first one after many writes lets sled make its snapshot.
    cost();
    assert!(cost() < log_bytes / 4);
}

#[test]
fn handles_that_come_and_go_agree_with_a_map() {
    let home = tempfile::tempdir().unwrap();
    let mut handles = Vec::from_iter((0..3).map(|_| open(home.path())));
    let result = fill(&handles[0], 3000);
    let mut model = BTreeMap::from_iter((0..3000).map(|number| (number, 0)));
    let mut random = Random::new(84);
    for step in 1..6000 {
        let (at, number) = (random.below(3) as usize, random.below(3500));
        match random.below(1000) {
            0..8 => handles[at] = open(home.path()),
            8 => {
                handles[at].space().clear_memo(false).unwrap();
                model.clear();
            }
            9..100 => {
                handles[at].forget(thunk(number)).unwrap();
                model.remove(&number);
            }
            100..600 => {
                let new = Reduction { thunk: thunk(number), finished_at_s: step, ..result.clone() };
                handles[at].record(&new).unwrap();
                model.insert(number, step);
            }
            _ => {
                let found = handles[at].find_recorded(thunk(number)).unwrap();
                let wanted =
                    model.get(&number).map(|it| if *it == 0 { result.finished_at_s } else { *it });
                assert_eq!(found.map(|it| it.finished_at_s), wanted, "step {step}");
            }
        }
    }
    assert_eq!(handles[1].reduced_thunks().unwrap().len(), model.len());
    assert!(handles.iter().all(|it| it.notice().is_none()));
}

#[test]
fn an_owner_that_does_not_answer_blocks_nobody() {
    let home = tempfile::tempdir().unwrap();
    fill(&open(home.path()), 2000);
    // As a suspended process does, it has the lock, and its socket takes connections.
    let lock = File::open(home.path().join("index/lock")).unwrap();
    lock.lock().unwrap();
    let _socket = std::os::unix::net::UnixListener::bind(home.path().join("index/socket")).unwrap();
    let store = open(home.path());
    store.forget(thunk(1)).unwrap();
    assert_eq!([1, 2].map(|it| store.find_reduction(thunk(it)).unwrap().is_some()), [false, true]);
    assert_eq!(store.health().stats().unwrap().index, "memory");
}

#[test]
fn the_index_of_a_node_outlasts_a_restart_of_the_machine() {
    for is_node in [true, false] {
        let home = tempfile::tempdir().unwrap();
        let store = open(home.path());
        if is_node {
            store.space().mark_session_renewable().unwrap();
        }
        fill(&store, 2000);
        drop(store);
        let mut options = StoreOptions::new(home.path());
        options.boot_id = Some("another boot".to_owned());
        let store = Store::open(options).unwrap();
        assert_eq!(store.reduced_thunks().unwrap().len(), 2000);
        let is_rebuilt =
            store.take_notices().iter().any(|it| matches!(it, mesh_store::Notice::IndexRebuilt(_)));
        assert_eq!(is_rebuilt, !is_node);
    }
}
