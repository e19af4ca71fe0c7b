//! Members on a network with faults.

use serde_json::Value;

use mesh_tests::{Network, Project, TestMesh, With, name, wait_until};

/// Creates a mesh on links that lose and delay frames from the start.
fn on_bad_links(count: usize, lost_percent: u32, delay_ms: u32) -> Option<TestMesh> {
    let mut network = Network::new(count)?;
    for host in 0..count {
        network.lose(host, lost_percent);
        if !network.delay(host, delay_ms) {
            return None;
        }
    }
    let mut members = TestMesh::on(network, count);
    members.found();
    (1..count).for_each(|number| members.admit(number));
    members.wait_until_all_connected();
    Some(members)
}

#[test]
fn nodes_join_over_slow_and_lossy_links() {
    let Some(members) = on_bad_links(4, 5, 50) else { return };
    let round_trips = || -> Option<Vec<u64>> {
        members.seen_by(3).iter().map(|seen| seen.json["round_trip_us"].as_u64()).collect()
    };
    wait_until("round trips to be known", || round_trips().is_some());
    // Two links of 50 ms, in both directions.
    let round_trips = round_trips().unwrap();
    assert!(
        round_trips.len() == 3 && round_trips.iter().all(|us| *us >= 200_000),
        "not slow: {round_trips:?}"
    );
}

#[test]
fn objects_are_compressed_on_a_slow_link() {
    let Some(mut network) = Network::new(2) else { return };
    network.limit_rate(1, 20);
    let mut members = TestMesh::on(network, 2);
    members.found();
    members.admit(1);
    members.wait_until_all_connected();
    let text: String = (0..600_000).map(|number| format!("line {number}\n")).collect();
    let object = members.home(0).run_with(["put", "-"], text.as_bytes()).ok();
    assert_eq!(members.home(1).ok(["cat", &object]), text.trim_end());
    let status: Value = serde_json::from_str(&members.home(0).ok(["status", "--json"])).unwrap();
    let sent = |what: &str| status["peers"][0][what].as_u64().unwrap();
    assert_eq!(sent("sent_bytes"), text.len() as u64);
    assert!(sent("sent_wire_bytes") < sent("sent_bytes") / 2, "{status}");
}

#[test]
fn members_reconnect_after_a_partition() {
    let Some(network) = Network::new(5) else { return };
    let mut members = TestMesh::on(network, 5);
    members.found();
    (1..4).for_each(|number| members.admit(number));
    members.wait_until_all_connected();
    members.network().partition(&[2, 3]);
    members.wait_until_connected(0, &[1]);
    members.wait_until_connected(1, &[0]);
    members.wait_until_connected(2, &[3]);
    members.wait_until_connected(3, &[2]);
    // A member that joins on one side becomes known on the other.
    members.admit(4);
    members.network().heal();
    members.wait_until_all_connected();
}

#[test]
fn a_revocation_reaches_all_members_over_lossy_links() {
    let Some(mut members) = on_bad_links(5, 5, 0) else { return };
    let out = name(4);
    members.home(0).ok(["revoke", &out]);
    for number in 0..4 {
        members.wait_until(number, "its revocation to be known", |members| {
            members.seen_by(number).iter().all(|seen| seen.name != out)
        });
    }
    members.wait_until_connected(4, &[]);
}

#[test]
fn a_member_that_was_frozen_killed_or_unplugged_reconnects() {
    let Some(mut members) = TestMesh::networked(4) else { return };
    members.node(1).freeze();
    members.take(2).kill();
    members.network().unplug(3);
    members.wait_until_connected(0, &[]);
    members.wait_until_connected(3, &[]);
    members.node(1).thaw();
    members.start(2);
    members.network().plug(3);
    members.wait_until_all_connected();
}

/// The links lose a fifth of all frames in each direction, and a round trip takes 400 ms.
#[test]
fn a_build_succeeds_with_workers_on_slow_and_lossy_links() {
    let Some(mut members) = TestMesh::networked(3) else { return };
    let project = Project::units(12);
    let build = |members: &TestMesh, round: u32| {
        let line = format!("make ROUND={round}");
        project.reset();
        let plain = project.build(With::Plain, &line).ok();
        project.reset();
        let built = project.build(With::Elsewhere(members.home(0)), &line).ok();
        eprintln!("{}\n{}", built.finished.stderr, built.report().json);
        plain.snapshot.differences(&built.snapshot, &[]).assert_none(round);
        built
    };
    // The first build sends the compiler to the workers.
    build(&members, 0);
    for worker in [1, 2] {
        members.network().lose(worker, 20);
        if !members.network().delay(worker, 200) {
            return;
        }
    }
    let built = build(&members, 1);
    assert_eq!(built.report().json["local_count"], 0, "{}", built.report().json);
}
