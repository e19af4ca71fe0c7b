//! A store that stays at its quota, and whose writers are killed.

use std::io::{BufRead, BufReader};

use mesh_protocol::random::Random;

use super::*;

const QUOTA: u64 = 32 << 20;

fn content(number: u64) -> Vec<u8> {
    number.to_le_bytes().repeat(100 + number as usize % 16 * 500)
}

fn thunk(number: u64) -> ThunkName {
    ThunkName::of(&number.to_le_bytes())
}

fn record(store: &Store, number: u64) {
    let output = ValueName(store.put_bytes(&content(number)).unwrap());
    store
        .record(&Reduction { thunk: thunk(number), stdout: output, ..reduction(store, "any") })
        .unwrap();
}

#[test]
fn a_store_at_its_quota_keeps_what_is_used_daily_and_counts_its_index() {
    let home = tempfile::tempdir().unwrap();
    let (mut number, mut written) = (0, 0);
    while written < 10 * QUOTA {
        let store = Store::open(StoreOptions::new(home.path()).quota_bytes(QUOTA)).unwrap();
        assert!((0..number.min(100)).all(|it| store.find_reduction(thunk(it)).unwrap().is_some()));
        for _ in 0..250 {
            record(&store, number);
            (written, number) = (written + content(number).len() as u64, number + 1);
        }
        // Objects of the last second count as in use.
        std::thread::sleep(Duration::from_millis(500));
        store.close().unwrap();
        let du =
            Command::new("du").args(["-s", "--block-size=1"]).arg(home.path()).output().unwrap();
        let bytes: u64 =
            String::from_utf8_lossy(&du.stdout).split('\t').next().unwrap().parse().unwrap();
        assert!(bytes <= QUOTA / 10 * 11, "{bytes} bytes after {number} results");
    }
}

/// Writes, pins, collects and compacts until it is killed. This is not a test of its own.
#[test]
fn busy_process() {
    let Ok(root) = std::env::var("MESH_TEST_STORE") else { return };
    let store = open(Path::new(&root));
    for number in std::env::var("MESH_TEST_FIRST").unwrap().parse::<u64>().unwrap()..u64::MAX {
        record(&store, number);
        if number % 20 == 0 {
            store.pin(Digest::of(&content(number)), "").unwrap();
            store.forget(thunk(number)).unwrap();
            store.flush().unwrap();
            println!("\nconfirmed {number}");
        }
        match number % 60 {
            7 => {
                store.space().gc(&GcOptions { quota_bytes: 1 << 20, dry_run: false }).unwrap();
            }
            27 => drop(store.space().clear_memo(false).unwrap()),
            47 => (0..2000).for_each(|it| store.unpin(thunk(it).digest()).unwrap()),
            _ => {}
        }
    }
}

#[test]
fn a_hundred_kills_lose_nothing_that_was_confirmed_and_give_no_wrong_result() {
    let home = tempfile::tempdir().unwrap();
    let (mut random, mut confirmed) = (Random::new(100), Vec::new());
    for round in 0..100 {
        let first = round * 10_000 + random.below(3) * 20;
        let mut child = Command::new(std::env::current_exe().unwrap())
            .args(["year::busy_process", "--exact", "--nocapture", "--test-threads=1"])
            .env("MESH_TEST_STORE", home.path())
            .env("MESH_TEST_FIRST", first.to_string())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let lines = BufReader::new(child.stdout.take().unwrap()).lines().map_while(Result::ok);
        let mut numbers = lines.filter_map(|it| it.strip_prefix("confirmed ")?.parse::<u64>().ok());
        confirmed.push(numbers.next().expect("the child confirms a pin"));
        // In every second round, the child is killed while it answers another process.
        let beside = (round % 2 == 0).then(|| open(home.path()));
        beside.iter().for_each(|it| drop(it.pins().unwrap()));
        std::thread::sleep(Duration::from_micros(random.below(100_000)));
        child.kill().unwrap();
        child.wait().unwrap();
        confirmed.extend(numbers);
        let store = beside.unwrap_or_else(|| open(home.path()));
        let pins = store.pins().unwrap();
        for number in &confirmed {
            let name = Digest::of(&content(*number));
            assert!(pins.contains_key(&name) && store.contains(name), "round {round}: {number}");
            assert!(store.is_forgotten(thunk(*number)).unwrap(), "round {round}: {number}");
        }
        for number in first..first + 200 {
            if let Some(found) = store.find_reduction(thunk(number)).unwrap() {
                assert_eq!(store.read(found.stdout.digest(), 1 << 20).unwrap(), content(number));
            }
        }
    }
}
