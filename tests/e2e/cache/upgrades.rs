//! Copies of release 0.3.0: its ledger, and its nodes as builders and keepers.

#[path = "../../src/fill/results.rs"]
mod results;

use std::process::Stdio;
use std::time::Duration;

use mesh_node::net::membership::Membership;
use mesh_protocol::codec::Message as _;
use mesh_store::record_store::{RecordLimits, RecordStore};
use mesh_store::{Store, StoreOptions};
use mesh_tests::{NodeProcess, Random, skip};

use super::{Checkouts, MAKE, copies_of, idle_members, on_loopback, wait_until_copied};

#[test]
fn a_migration_that_is_killed_again_and_again_loses_no_copy() {
    const COUNT: u64 = 100;
    const LIMITS: RecordLimits = RecordLimits {
        records: 1000,
        bytes: 1 << 24,
        publisher_records: 1000,
        publisher_bytes: 1 << 24,
        key_publishers: 1,
        record_bytes: 1 << 16,
    };
    let (user, mut random) = (on_loopback(), Random::new());
    user.ok(["init"]);
    let builder = Membership::open(user.home()).unwrap().unwrap();
    let [ledger, store, log] = ["copies", "store", "store/log"].map(|it| user.home().join(it));
    let (mut made, mut interrupted) = (0, 0);
    while interrupted < mesh_tests::rounds(20) {
        if !ledger.exists() {
            assert!(made < 100 * COUNT, "only {interrupted} kills have met a migration");
            let stores = [Store::open(StoreOptions::new(&store)).unwrap()];
            let mut file = RecordStore::open(&ledger, LIMITS, 0).unwrap();
            for number in made..made + COUNT {
                let copy = results::attested(&builder, number, &stores).unwrap();
                let (key, bytes) = (copy.reduction.thunk.digest().sha256, copy.encode().unwrap());
                file.put(0, key, builder.own().0, copy.expires_s(), &bytes).unwrap();
            }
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

#[test]
fn nodes_of_release_0_3_0_keep_copies_for_new_ones_and_the_reverse() {
    let old = mesh_tests::target().join("released/0.3.0");
    if !old.join("mesh").exists() {
        return skip::missing("an earlier release is not built: run tests/prepare/released");
    }
    let (mut members, checkouts, of_old) = (idle_members(1), Checkouts::new(), on_loopback());
    let as_old = |line: &str| format!("PATH={}:$PATH; {line}", old.display());
    let ticket = members.home(0).ok(["invite"]);
    checkouts.units("old", 3);
    let join = as_old(&format!("exec mesh --with-parent join {ticket} --name old --slots 0"));
    let mut node = NodeProcess::start(&mut checkouts.command(&of_old, "old", &join));
    node.wait_for_line("n0 connected");
    let kept = || {
        let status = checkouts.said(&of_old, "old", &as_old("mesh status --json"));
        serde_json::from_str::<serde_json::Value>(&status).unwrap()["copies"]["kept"].as_u64()
    };
    assert_eq!(checkouts.counts(&of_old, "old", &as_old(MAKE)), (3, 0));
    mesh_tests::wait_until("the copies of the old node", || copies_of(members.home(0)).0 >= 3);
    checkouts.units("new", 4);
    checkouts.write("new", [("common.h", "#define VALUE 2\n")]);
    assert_eq!(checkouts.counts(members.home(0), "new", MAKE), (4, 0));
    wait_until_copied(members.home(0));
    assert!(kept() >= Some(7));
    // It has asked the old node for each copy.
    assert_eq!(members.home(0).run(["stop"]).stderr, "");
    members.take(0).wait();
    checkouts.units("reader", 4);
    checkouts.write("reader", [("common.h", "#define VALUE 2\n")]);
    assert_eq!(checkouts.counts(&of_old, "reader", &as_old(MAKE)), (0, 4));
}
