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
    // The quota is about blocks, and is checked after each 32nd of it. The table of checksums is sparse.
    let bytes = checkouts.said(&keeper.home, ".", "du -sB1 $MESH_HOME/store | cut -f1");
    assert!((4 << 20..33 << 19).contains(&bytes.parse::<u64>().unwrap()), "{bytes}");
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

#[test]
fn a_revocation_removes_fetched_results_and_what_was_made_from_them() {
    let (members, checkouts) = (idle_members(3), Checkouts::new());
    let link = format!("echo 'all.a: u0.o u1.o; ar rcD $@ $^' >> Makefile; {MAKE} all.a");
    checkouts.build_units(members.home(1), "first", 2);
    checkouts.units("second", 2);
    assert_eq!(checkouts.counts(members.home(2), "second", &link), (1, 2));
    members.home(0).ok(["revoke", "n1"]);
    let predict =
        || checkouts.said(members.home(2), "second", "mesh explain -- cc -c -o u0.o u0.c");
    wait_until("the revocation", || predict().contains("The call would run"));
    let (ran, _) =
        checkouts.counts(members.home(2), "second", &format!("rm *.o *.a; {MAKE} all.a"));
    assert!(ran >= 2, "{ran}");
}

#[test]
fn results_of_builds_without_a_node_get_their_copies_later() {
    let (mut members, checkouts) = (idle_members(2), Checkouts::new());
    members.take(1).kill();
    assert_eq!(checkouts.build_units(members.home(1), "first", 3), (3, 0));
    members.start(1);
    wait_until("the copies", || copies_of(members.home(0)).0 == 3);
    members.take(1).kill();
    assert_eq!(checkouts.build_units(members.home(0), "second", 3), (0, 3));
}

#[test]
fn a_member_that_stops_replaces_collected_copies_and_names_what_stays() {
    let (members, checkouts) = (idle_members(2), Checkouts::new());
    checkouts.build_units(members.home(1), "first", 3);
    settle((0..2).map(|at| members.home(at)));
    wait_until("the collection", || {
        members.home(0).ok(["gc", "--quota", "1K"]);
        copies_of(members.home(0)).0 == 0
    });
    assert_eq!(members.home(1).run(["stop"]).stderr, "");
    assert_eq!(checkouts.build_units(members.home(0), "second", 3), (0, 3));
    let said = members.home(0).run(["stop"]).stderr;
    assert!(said.contains("no running member has taken, and that stay here: 3"), "{said}");
}

#[test]
fn restarts_of_one_member_after_the_other_add_no_copies() {
    let (mut members, checkouts) = (idle_members(6), Checkouts::new());
    let total = |members: &TestMesh| {
        settle((0..6).map(|at| members.home(at)));
        (0..6).map(|at| copies_of(members.home(at)).0).sum::<u64>()
    };
    checkouts.build_units(members.home(0), "first", 20);
    let before = total(&members);
    for at in 1..6 {
        members.take(at).kill();
        settle((0..6).filter(|it| *it != at).map(|at| members.home(at)));
        members.start(at);
        assert_eq!(total(&members), before);
    }
}

#[test]
fn a_large_output_of_a_short_step_is_fetched_and_not_copied() {
    let (members, checkouts) = (idle_members(2), Checkouts::new());
    for name in ["first", "second"] {
        checkouts.units(name, 1);
        checkouts.write(name, [("common.h", "#define VALUE 1\nchar large[30 << 20] = {1};\n")]);
    }
    assert_eq!(checkouts.counts(members.home(1), "first", MAKE), (1, 0));
    settle((0..2).map(|at| members.home(at)));
    assert_eq!(copies_of(members.home(0)).0, 0);
    assert_eq!(checkouts.counts(members.home(0), "second", MAKE), (0, 1));
}

#[test]
fn a_full_keeper_makes_room_for_new_results() {
    let (members, checkouts) = (idle_members(1), Checkouts::new());
    let keeper =
        Member::join(members.home(0), "small", "member", &["--slots", "0", "--disk", "16M"]);
    for (name, value) in [("a", 1), ("b", 2), ("c", 3), ("reader", 3)] {
        checkouts.units(name, 7);
        let header = format!("#define VALUE 1\nchar large[1 << 20] = {{{value}}};\n");
        checkouts.write(name, [("common.h", header)]);
    }
    for name in ["a", "b", "c"] {
        checkouts.counts(members.home(0), name, MAKE);
        wait_until_copied(members.home(0));
    }
    let reader = Member::join(members.home(0), "reader", "submitter", &[]);
    settle([members.home(0), &keeper.home, &reader.home]);
    members.home(0).ok(["stop"]);
    assert_eq!(checkouts.counts(&reader.home, "reader", MAKE), (0, 7));
}

#[test]
fn each_member_has_the_figures_of_the_team() {
    let (members, checkouts) = (idle_members(3), Checkouts::new());
    checkouts.build_units(members.home(0), "first", 4);
    settle((0..3).map(|at| members.home(at)));
    assert_eq!(checkouts.build_units(members.home(1), "second", 4), (0, 4));
    let said = checkouts.said(members.home(1), "second", "mesh explain u0.o");
    assert!(said.contains("It has come from the member n"), "{said}");
    let stats: Value = serde_json::from_str(&members.home(2).ok(["stats", "--json"])).unwrap();
    let figures = ["members", "reused", "executed"].map(|key| stats["team"][key].as_u64());
    assert_eq!(figures, [3, 4, 4].map(Some), "{stats}");
    assert!(stats["team"]["oldest_copy_days"].as_u64().is_some_and(|it| it <= 1), "{stats}");
    let text = members.home(2).ok(["stats"]);
    let words = Vec::from_iter(text.split_whitespace()).join(" ");
    assert!(
        words.contains("steps from cache 4 50 % steps run 4 50 % 4 100 % no other member"),
        "{text}"
    );
}
