//! Results outlive the members that have built them.

use std::collections::VecDeque;

use mesh_tests::{MeshHome, NodeProcess, TestMesh, wait_until};
use serde_json::Value;

use super::{Checkouts, MAKE, copies_of, idle_members, wait_until_copied};

/// A member whose node takes no work.
struct Member {
    node: NodeProcess,
    home: MeshHome,
}

impl Member {
    fn join(admin: &MeshHome, name: &str, role: &str, options: &[&str]) -> Self {
        let (home, ticket) = (MeshHome::new(), admin.ok(["invite", "--role", role]));
        let mut node = NodeProcess::join(&home, &[&[&ticket, "--name", name], options].concat());
        node.wait_for_line("n0 connected");
        Self { node, home }
    }
}

fn connections(user: &MeshHome) -> usize {
    let peers: Value = serde_json::from_str(&user.ok(["peers", "--json"])).unwrap();
    peers["members"].as_array().unwrap().iter().filter(|it| it["connected"] == true).count()
}

/// Waits until these members see exactly each other, and none has anything to send.
fn settle<'a>(users: impl IntoIterator<Item = &'a MeshHome>) {
    let users = Vec::from_iter(users);
    for user in &users {
        wait_until("the other members", || connections(user) == users.len() - 1);
    }
    // One member's copies are news for another, which may pass them on.
    for user in users.iter().chain(&users) {
        wait_until_copied(user);
    }
}

#[test]
fn a_member_that_stops_hands_over_its_results() {
    let (members, checkouts) = (idle_members(2), Checkouts::new());
    checkouts.units("first", 4);
    assert_eq!(checkouts.counts(members.home(1), "first", &format!("{MAKE}; mesh stop")), (4, 0));
    assert_eq!(checkouts.build_units(members.home(0), "second", 4), (0, 4));
}

#[test]
fn copies_outlast_a_restart_of_their_keeper() {
    let (mut members, checkouts) = (idle_members(2), Checkouts::new());
    checkouts.build_units(members.home(1), "first", 4);
    wait_until_copied(members.home(1));
    members.take(1).kill();
    members.take(0).kill();
    members.start(0);
    assert_eq!(checkouts.build_units(members.home(0), "second", 4), (0, 4));
}

#[test]
fn a_thousand_results_outlive_two_of_twelve_members_and_then_all() {
    const COUNT: usize = 1000;
    let (mut first, checkouts) = (idle_members(1), Checkouts::new());
    let join = |first: &TestMesh, name: String| {
        Member::join(first.home(0), &name, "member", &["--slots", "0"])
    };
    let mut others = VecDeque::from_iter((1..12).map(|at| join(&first, format!("old{at}"))));
    let all = |first: &TestMesh, others: &VecDeque<Member>| {
        settle(others.iter().map(|it| &it.home).chain(first.runs(0).then(|| first.home(0))));
    };
    all(&first, &others);
    assert_eq!(checkouts.build_units(&others[0].home, "first", COUNT), (COUNT as u64, 0));
    all(&first, &others);
    others.make_contiguous()[1..].sort_by_key(|it| std::cmp::Reverse(copies_of(&it.home).0));
    others.drain(..2).for_each(|mut it| it.node.kill());
    assert_eq!(checkouts.build_units(&others[0].home, "second", COUNT), (0, COUNT as u64));

    for at in 0..12 {
        others.push_back(join(&first, format!("new{at}")));
        all(&first, &others);
        match at {
            0..9 => others.pop_front().unwrap().node.kill(),
            11 => first.take(0).kill(),
            _ => {}
        }
        all(&first, &others);
    }
    assert_eq!(checkouts.build_units(&others[11].home, "third", COUNT), (0, COUNT as u64));
}

#[test]
fn a_member_that_keeps_all_has_every_result_and_others_a_share() {
    let (mut members, checkouts) = (idle_members(8), Checkouts::new());
    let server = Member::join(members.home(0), "server", "member", &["--slots", "0", "--keep-all"]);
    let all = |members: &TestMesh| settle((0..8).map(|at| members.home(at)).chain([&server.home]));
    all(&members);
    checkouts.build_units(members.home(1), "first", 40);
    all(&members);
    assert!(copies_of(&server.home).0 >= 40);
    assert!((2..8).any(|at| copies_of(members.home(at)).0 < 40));
    (0..8).for_each(|at| members.take(at).kill());
    assert_eq!(checkouts.build_units(&server.home, "second", 40), (0, 40));
}

#[test]
fn volunteers_and_members_that_only_send_work_get_no_copies() {
    let (members, checkouts) = (idle_members(2), Checkouts::new());
    let volunteer = Member::join(members.home(0), "stranger", "volunteer", &["--volunteer"]);
    let submitter = Member::join(members.home(0), "sender", "submitter", &[]);
    checkouts.units("first", 2);
    checkouts
        .write("first", [("common.h", "#define VALUE 1\nchar mark[] = \"canary\" \"-object\";\n")]);
    checkouts.counts(members.home(0), "first", MAKE);
    wait_until_copied(members.home(0));
    checkouts.build_units(&submitter.home, "second", 1);
    let said = checkouts.said(&submitter.home, "second", "mesh forget u0.o");
    assert!(said.contains("other members keep the result: the role"), "{said}");
    members.home(0).ok(["stop"]);
    let has_mark =
        |user| checkouts.shell(user, ".", "grep -rq -D skip canary-object $MESH_HOME").code;
    assert_eq!(
        [members.home(1), &volunteer.home, &submitter.home].map(has_mark),
        [0, 1, 1].map(Some)
    );
}

#[test]
fn copies_stay_within_the_disk_that_an_owner_lends() {
    let (members, checkouts) = (idle_members(1), Checkouts::new());
    let keeper =
        Member::join(members.home(0), "small", "member", &["--slots", "0", "--disk", "16M"]);
    checkouts.units("first", 24);
    checkouts.write("first", [("common.h", "#define VALUE 1\nchar large[1 << 20] = {1};\n")]);
    checkouts.counts(members.home(0), "first", MAKE);
    wait_until_copied(members.home(0));
    let bytes = checkouts.said(&keeper.home, ".", "du -sb $MESH_HOME/store | cut -f1");
    assert!((4 << 20..17 << 20).contains(&bytes.parse::<u64>().unwrap()), "{bytes}");
}

#[test]
fn a_forgotten_result_goes_from_all_members_also_from_absent_ones() {
    let (mut members, checkouts) = (idle_members(3), Checkouts::new());
    checkouts.build_units(members.home(1), "first", 2);
    settle((0..3).map(|at| members.home(at)));
    assert_eq!(checkouts.build_units(members.home(2), "second", 2), (0, 2));
    members.take(2).kill();
    checkouts.said(members.home(1), "first", "mesh forget u0.o");
    members.start(2);
    members.wait_until_all_connected();
    let predict =
        || checkouts.said(members.home(2), "second", "mesh explain -- cc -c -o u0.o u0.c");
    wait_until("the withdrawal", || predict().contains("The call would run"));
    members.take(1).kill();
    assert_eq!(checkouts.build_units(members.home(0), "third", 2), (1, 1));
}

#[test]
fn the_copies_of_a_revoked_member_count_no_longer() {
    let (members, checkouts) = (idle_members(2), Checkouts::new());
    checkouts.build_units(members.home(1), "first", 2);
    members.home(1).ok(["stop"]);
    assert!(copies_of(members.home(0)).0 >= 2);
    members.home(0).ok(["revoke", "n1"]);
    assert_eq!(checkouts.build_units(members.home(0), "second", 2), (2, 0));
}
