//! Claim protocols.

use std::collections::BTreeSet;
use std::path::Path;

use mesh_simulations::experiment::Scenario;
use mesh_simulations::simulation::{Outcome, Summary};

use crate::common;

const WAYS: [&str; 4] = ["pull", "broadcast", "central", "probing"];

/// Creates hosts with two cores each and 10 ms between them. The first one belongs to the user and
/// has one core.
fn scenario(policy: &str, hosts: &str, workload: &str) -> Result<Scenario, String> {
    let text = format!(
        "title = 'a test'\nfidelity = 'protocol'\n[policy]\nname = 'fifo'\n{policy}\n\
         [workload]\n{workload}\n[platform]\ncontrol = '10 ms'\n[[platform.hosts]]\nname = 'user'\n\
         [[platform.hosts]]\nname = 'worker'\ncores = 2\n{hosts}\n"
    );
    common::scenario(&text, &[], Path::new(""))
}

fn run(policy: &str, hosts: &str, workload: &str, seed: u64) -> Outcome {
    scenario(policy, hosts, workload).unwrap().run(seed).unwrap()
}

/// Simulates a small bag on `workers` workers.
fn small_bag(policy: &str, workers: u64) -> Summary {
    let bag = "kind = 'bag'\ntasks = 20\nwork = '2 s'";
    run(&format!("claims = {policy}"), &format!("count = {workers}"), bag, 7).summary
}

#[test]
fn each_protocol_sends_the_documented_number_of_offers() {
    for workers in [100, 400] {
        let others = workers;
        let [pull, broadcast, central] =
            ["'pull'", "'broadcast'", "'central'"].map(|way| small_bag(way, workers));
        // A requester sends gossip to six peers, whatever the size of the mesh, and each peer
        // forwards it.
        let offers = pull.offers_sent / 6;
        assert!((1..10).contains(&offers), "{pull:?}");
        assert_eq!((pull.offers_sent, pull.offer_messages), (6 * offers, 3 * others * offers));
        // With broadcast the requester sends every copy itself.
        let all = others * offers;
        assert_eq!((broadcast.offers_sent, broadcast.offer_messages), (all, all));
        assert_eq!((central.offers_sent, central.offer_messages), (0, 0));
        // The requester offers once, all tasks that its own core does not take; workers then claim
        // all of them.
        for probes in [1, 2, 3] {
            let probing = small_bag(&format!("'probing'\nprobes = {probes}"), workers);
            assert_eq!((probing.offers_sent, probing.offer_messages), (19 * probes, 19 * probes));
        }
    }
}

#[test]
fn only_probed_hosts_claim() {
    let bag = "kind = 'bag'\ntasks = 4\nwork = '1 s'";
    let helpers = |seed: u64| -> BTreeSet<_> {
        let outcome = run("claims = 'probing'\nprobes = 1", "count = 200", bag, seed);
        outcome.tasks.iter().map(|task| task.host).collect()
    };
    let drawn: BTreeSet<_> = (0..5).map(helpers).collect();
    assert!(
        drawn.iter().all(|hosts| hosts.len() <= 4),
        "three probed hosts and the user's: {drawn:?}"
    );
    assert_eq!(drawn.len(), 5, "the seed determines which of 200 hosts are probed: {drawn:?}");
}

#[test]
fn central_has_the_shortest_makespan() {
    for workload in [
        "kind = 'bag'\ntasks = 300\nwork = '2 s'",
        "kind = 'fan'\nstages = 10\nwidth = 80\nwork = 2\nsplit = 0.1\njoin = 0.1",
        "kind = 'make'\nunits = 300\nlibraries = 5\ncompile = 1\nlink = 2\narchive = 0.5",
    ] {
        for seed in 0..3 {
            let [pull, broadcast, central, probing] = WAYS.map(|way| {
                run(&format!("claims = '{way}'"), "count = 50", workload, seed).summary.makespan_s
            });
            let all = (pull, broadcast, central, probing);
            assert!(central < pull.min(broadcast).min(probing), "{all:?}");
            // Gossip takes several hops.
            assert!(broadcast <= pull, "{all:?}");
        }
    }
}

#[test]
fn central_equals_the_oracle_for_a_small_bag() {
    let text = "title = 'a test'\n[policy]\nname = 'fifo'\n[platform]\ncontrol = '10 ms'\n\
                [[platform.hosts]]\nname = 'user'\n[[platform.hosts]]\nname = 'worker'\n\
                cores = 2\ncount = 100\n[workload]\nkind = 'bag'\ntasks = 20\nwork = '2 s'\n";
    let fast = common::scenario(text, &[], Path::new("")).unwrap().run(7).unwrap().summary;
    assert_eq!(small_bag("'central'", 100).makespan_s, fast.makespan_s);
}

#[test]
fn every_protocol_completes_and_repeats_under_churn() {
    let hosts = "count = 30\nchurn = { up = { distribution = 'exponential', mean = '60 s' }, down = '20 s' }";
    let bag = "kind = 'bag'\ntasks = 400\nwork = '3 s'";
    for way in WAYS {
        let [one, two] = [(), ()].map(|()| run(&format!("claims = '{way}'"), hosts, bag, 5));
        assert!(one.summary.departures > 0, "{way}");
        assert!(one.tasks.iter().all(|task| task.received > task.ready), "{way}");
        assert_eq!(one.summary, two.summary, "{way}");
    }
}

#[test]
fn pull_is_the_default() {
    let bag = "kind = 'bag'\ntasks = 100\nwork = '1 s'";
    let summary = run("claims = 'pull'", "count = 20", bag, 2).summary;
    assert_eq!(run("", "count = 20", bag, 2).summary, summary);
}

#[test]
fn invalid_settings_are_rejected_with_the_allowed_values() {
    let bag = "kind = 'bag'\ntasks = 1\nwork = 1";
    let error = |policy: &str| scenario(policy, "count = 2", bag).unwrap_err();
    assert_eq!(
        error("claims = 'push'"),
        "test.toml:5: policy.claims: \"push\" is unknown; allowed: pull, broadcast, central, probing"
    );
    for policy in ["probes = 2", "claims = 'pull'\nprobes = 2"] {
        assert!(error(policy).contains("policy.probes: "), "{}", error(policy));
    }
    let range = error("claims = 'probing'\nprobes = 65");
    assert!(range.ends_with("allowed: a whole number from 1 to 64"), "{range}");
    let text = "title = 'a test'\n[policy]\nname = 'fifo'\nclaims = 'pull'\n[platform]\n\
                [[platform.hosts]]\nname = 'user'\n[workload]\nkind = 'bag'\ntasks = 1\nwork = 1\n";
    let error = common::scenario(text, &[], Path::new("")).unwrap_err();
    assert!(error.ends_with("only with fidelity = \"protocol\""), "{error}");
}
