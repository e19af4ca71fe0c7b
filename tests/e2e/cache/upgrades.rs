//! Copies of release 0.3.0: its ledger.

#[path = "../../src/fill/results.rs"]
mod results;

use std::process::Stdio;
use std::time::Duration;

use mesh_node::net::membership::Membership;
use mesh_protocol::codec::Message as _;
use mesh_store::{Store, StoreOptions};
use mesh_tests::{NodeProcess, Random};

use super::{copies_of, on_loopback};

#[test]
fn a_migration_that_is_killed_again_and_again_loses_no_copy() {
    const COUNT: u64 = 100;
    let (user, mut random) = (on_loopback(), Random::new());
    user.ok(["init"]);
    let builder = Membership::open(user.home()).unwrap().unwrap();
    let [ledger, store, log] = ["copies", "store", "store/log"].map(|it| user.home().join(it));
    let (mut made, mut interrupted) = (0, 0);
    while interrupted < mesh_tests::rounds(20) {
        if !ledger.exists() {
            assert!(made < 100 * COUNT, "only {interrupted} kills have met a migration");
            let stores = [Store::open(StoreOptions::new(&store)).unwrap()];
            let mut file = mesh_node::cache::migrate::MAGIC.to_vec();
            for number in made..made + COUNT {
                let copy = results::attested(&builder, number, &stores).unwrap();
                let (key, bytes) = (copy.reduction.thunk.digest().sha256, copy.encode().unwrap());
                let (expiry, length) =
                    (copy.expires_s().to_le_bytes(), (bytes.len() as u32).to_le_bytes());
                let entry = [&key[..], &builder.own().0, &expiry, &length, &bytes].concat();
                file.extend(crc32fast::hash(&entry).to_le_bytes().into_iter().chain(entry));
            }
            std::fs::write(&ledger, file).unwrap();
            made += COUNT;
        }
        let length = || log.metadata().unwrap().len();
        let before = length();
        let mut join = user.command_with_parent(["join", "--slots", "0"]);
        let mut node = join.stderr(Stdio::null()).spawn().unwrap();
        while length() == before && ledger.exists() {
            assert_eq!(node.try_wait().unwrap(), None);
            std::thread::sleep(Duration::from_micros(200));
        }
        std::thread::sleep(Duration::from_micros(random.below(5000)));
        node.kill().unwrap();
        node.wait().unwrap();
        interrupted += u64::from(ledger.exists());
    }
    let mut node = NodeProcess::join(&user, &["--slots", "0"]);
    node.wait_for_line("listening on");
    assert_eq!(copies_of(&user).0, made);
    assert!(!ledger.exists());
}
