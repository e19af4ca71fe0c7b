//! Jobs that are members for one command.

use std::os::unix::fs::chown;

use mesh_tests::{MeshHome, NodeProcess, Report, binary, finished, skip, wait_until};

use super::{Checkouts, MAKE, ON_LOOPBACK, idle_members, on_loopback, wait_until_copied};

/// Builds a new checkout in a new home with a ticket, and returns the numbers of steps that ran and were reused.
fn job(checkouts: &Checkouts, ticket: &str, name: &str, count: usize) -> (u64, u64) {
    checkouts.units(name, count);
    checkouts.counts(&on_loopback(), name, &format!("MESH_TICKET={ticket} {MAKE}"))
}

#[test]
fn one_command_joins_builds_hands_over_and_leaves() {
    let (mut members, checkouts, runner) = (idle_members(1), Checkouts::new(), on_loopback());
    let ticket = members.home(0).ok(["invite"]);
    checkouts.units("first", 3);
    let line = format!(
        "MESH_TICKET={ticket} mesh build -- sh -c 'make -s; echo \"[$MESH_TICKET]\"; exit 7'"
    );
    let done = checkouts.shell(&runner, "first", &line);
    assert_eq!((done.code, &*done.stdout), (Some(7), "[]\n"), "{done:?}");
    assert!(done.stderr.contains("handed over 3 results"), "{done:?}");
    assert_eq!(runner.run(["status"]).code, Some(69));
    members.wait_until(0, "the end of the member", |it| it.seen_by(0).is_empty());
    assert_eq!(checkouts.build_units(members.home(0), "second", 3), (0, 3));
}

#[test]
fn a_job_passes_its_command_line_on_as_it_is() {
    let (members, checkouts) = (idle_members(1), Checkouts::new());
    let ticket = members.home(0).ok(["invite"]);
    let line = format!("MESH_TICKET={ticket} mesh -C . cmake -E echo --with-parent");
    if skip::has_program("cmake") {
        assert_eq!(checkouts.shell(&on_loopback(), ".", &line).ok(), "--with-parent");
    }
}

#[test]
fn a_job_that_reaches_no_member_builds_alone_and_a_wrong_ticket_is_an_error() {
    let (mut members, checkouts) = (idle_members(1), Checkouts::new());
    let ticket = members.home(0).ok(["invite"]);
    members.take(0).kill();
    checkouts.units("first", 2);
    let said =
        checkouts.said(&on_loopback(), "first", &format!("MESH_TICKET={ticket} mesh make -s"));
    assert!(said.contains("so this runs alone") && said.contains("2 run"), "{said}");
    let cut = format!("MESH_TICKET={} mesh make -s", &ticket[..40]);
    assert_eq!(checkouts.shell(&on_loopback(), "first", &cut).code, Some(65));
}

#[test]
fn a_job_of_a_stranger_reads_without_writing() {
    let (members, checkouts) = (idle_members(1), Checkouts::new());
    checkouts.build_units(members.home(0), "first", 2);
    let ticket = members.home(0).ok(["invite", "--role", "submitter"]);
    assert_eq!(job(&checkouts, &ticket, "second", 3), (1, 2));
    assert_eq!(checkouts.build_units(members.home(0), "third", 3), (1, 2));
}

#[test]
fn a_project_accepts_results_only_from_the_members_and_tickets_that_it_names() {
    let (members, checkouts) = (idle_members(3), Checkouts::new());
    let (admin, user) = (members.home(0), members.home(2));
    let named = admin.ok(["invite", "--uses", "9"]);
    let id = checkouts.said(
        admin,
        ".",
        "mesh tickets --json | jq -r '.[] | select(.uses_left == 9) | .ticket'",
    );
    assert_eq!(job(&checkouts, &named, "first", 1), (1, 0));
    assert_eq!(job(&checkouts, &admin.ok(["invite"]), "second", 2), (1, 1));
    assert_eq!(checkouts.build_units(members.home(1), "third", 3), (1, 2));
    assert_eq!(checkouts.build_units(admin, "fourth", 4), (1, 3));
    checkouts
        .write("own", [(".mesh.toml", format!("[workers]\nresults-from = [\"{id}\", \"n1\"]\n"))]);
    assert_eq!(checkouts.build_units(user, "own", 4), (2, 2));
    let said = checkouts.said(user, "own", "mesh explain u3.o");
    assert!(said.contains("n0 has built the same, but is not in workers.results-from"), "{said}");

    // The list also applies to what the own cache has.
    std::thread::sleep(std::time::Duration::from_secs(1));
    checkouts.write("own", [(".mesh.toml", "[workers]\nresults-from = [\"n1\"]\n")]);
    checkouts.said(user, "own", "rm *.o");
    assert_eq!(checkouts.build_units(user, "own", 4), (1, 3));
}

#[test]
fn another_user_debugs_what_a_destroyed_container_has_built() {
    let (Some(runner), Some(user)) = (MeshHome::contained(), MeshHome::ordinary()) else { return };
    if !skip::has_program("gdb") {
        return;
    }
    let (members, checkouts) = (idle_members(1), Checkouts::new());
    for name in ["job", "of/a/colleague"] {
        checkouts.write(name, super::debugging::PACKAGE);
    }
    let line = format!(
        "cd {}; cmake -B out -DCMAKE_BUILD_TYPE=Debug; MESH_TICKET={} {} build -- cmake --build out",
        checkouts.path("job").display(),
        members.home(0).ok(["invite"]),
        binary().display()
    );
    std::fs::write(runner.home().join("config.toml"), ON_LOOPBACK).unwrap();
    finished(runner.shell_in_container(&line).output().unwrap()).ok();
    drop(runner);
    std::fs::remove_dir_all(checkouts.path("job")).unwrap();

    let mut node = NodeProcess::join(&user, &[&members.home(0).ok(["invite"]), "--name", "user"]);
    node.wait_for_line("n0 connected");
    let own = checkouts.path("of/a/colleague");
    checkouts.said(&user, ".", "chmod 755 .");
    chown(&own, Some(65534), Some(65534)).unwrap();
    let run = |line: &str| {
        let mut command =
            user.command(["build", "--quiet", "--report", "report", "--", "sh", "-ec", line]);
        finished(command.current_dir(&own).output().unwrap()).ok()
    };
    checkouts.said(
        &user,
        "of/a/colleague",
        "setpriv --reuid 65534 --regid 65534 --clear-groups cmake -B out -DCMAKE_BUILD_TYPE=Debug",
    );
    run("cmake --build out");
    let report = Report::read(&own.join("report"));
    assert_eq!((report.executed, report.reused, report.local.len()), (0, 4, 0), "{}", report.json);
    let shown = checkouts.said(
        &user,
        ".",
        &format!("cd /; {} {}/out/program", super::debugging::GDB, own.display()),
    );
    assert!(shown.contains("return *place + 1;"), "{shown}");
}

#[test]
fn each_recipe_hands_over_and_builds_alone_with_an_empty_secret() {
    let (members, checkouts) = (idle_members(1), Checkouts::new());
    let ticket = members.home(0).ok(["invite", "--uses", "unlimited"]);
    let recipes = [
        "mesh join --ephemeral --detach; mesh make -s; mesh stop",
        "make -s CC='mesh cc'; mesh stop",
    ];
    for (recipe, count) in recipes.into_iter().zip(1..) {
        for secret in ["", &ticket] {
            let (runner, name) = (on_loopback(), format!("job{count}-{}", secret.len()));
            checkouts.units(&name, count);
            let done = checkouts.shell(
                &runner,
                &name,
                &format!("set -e; export MESH_TICKET={secret}; {recipe}"),
            );
            mesh_tests::end_env_processes(&format!("MESH_HOME={}", runner.home().display()));
            let wanted =
                if secret.is_empty() { "is empty, so this runs alone" } else { "handed over" };
            assert!(done.code == Some(0) && done.stderr.contains(wanted), "{done:?}");
            assert!(!secret.is_empty() || done.stderr.matches(wanted).count() > 1, "{done:?}");
        }
        assert_eq!(
            checkouts.build_units(members.home(0), &format!("own{count}"), count),
            (0, count as u64)
        );
    }
    let lasting = MeshHome::new().run(["join", "--no-mdns", "--listen", "127.0.0.1:0", &ticket]);
    assert_ne!(lasting.code, Some(0), "{lasting:?}");
}

#[test]
fn jobs_of_one_runner_share_the_node_until_the_last_has_ended() {
    let (members, checkouts, runner) = (idle_members(1), Checkouts::new(), on_loopback());
    let ticket = members.home(0).ok(["invite"]);
    checkouts.units("first", 3);
    let line = format!(
        "set -e; export MESH_TICKET={ticket}; mkfifo begun ended; mkdir ../other
        mesh join --ephemeral --detach
        mesh build -- sh -c 'echo > begun; read line < ended; make -s' &
        read line < begun; mesh -C ../other build -- true; mesh stop; echo > ended; wait $!"
    );
    let done = checkouts.shell(&runner, "first", &line);
    assert!(done.code == Some(0) && done.stderr.contains("handed over 3 results"), "{done:?}");
    assert_eq!(runner.run(["status"]).code, Some(69));
    assert_eq!(checkouts.build_units(members.home(0), "second", 3), (0, 3));
}

#[test]
fn a_job_with_another_ticket_or_none_does_not_use_the_node_that_runs() {
    let (members, checkouts, runner) = (idle_members(1), Checkouts::new(), on_loopback());
    let admin = members.home(0);
    let (trusted, stranger) = (admin.ok(["invite"]), admin.ok(["invite", "--role", "submitter"]));
    checkouts.build_units(admin, "first", 1);
    let run = |ticket: &str, line: &str| {
        checkouts.said(&runner, ".", &format!("MESH_TICKET={ticket} mesh {line}"))
    };
    let build = |ticket: &str, name: &str, count: usize| {
        checkouts.units(name, count);
        checkouts.counts(&runner, name, &format!("MESH_TICKET={ticket} {MAKE}"))
    };
    run(&trusted, "join --ephemeral --detach");
    run(&stranger, "join --ephemeral --detach");
    assert_eq!(build(&stranger, "second", 2), (1, 1));
    assert_eq!(build("", "third", 3), (3, 0));
    run("", "stop");
    run(&stranger, "stop");
    assert_eq!(runner.run(["status"]).code, Some(0));
    run(&trusted, "stop");
    assert_eq!(runner.run(["status"]).code, Some(69));
    assert_eq!(checkouts.build_units(admin, "fourth", 3), (2, 1));
}

#[test]
fn jobs_that_follow_each_other_in_one_home_share_results_only_by_their_ticket() {
    let (members, checkouts, runner) = (idle_members(1), Checkouts::new(), on_loopback());
    let invite = |role| members.home(0).ok(["invite", "--uses", "9", "--role", role]);
    let (trusted, stranger) = (invite("member"), invite("submitter"));
    let jobs = [("", 2), (&stranger, 2), (&stranger, 0), ("", 0), (&trusted, 2)];
    for (number, (ticket, ran)) in jobs.into_iter().enumerate() {
        let name = format!("job{number}");
        checkouts.units(&name, 2);
        let counts = checkouts.counts(&runner, &name, &format!("MESH_TICKET={ticket} {MAKE}"));
        assert_eq!(counts, (ran, 2 - ran), "{name}");
    }
}

#[test]
fn a_job_that_ends_waits_for_a_member_that_restarts() {
    let (admin, checkouts, runner) = (on_loopback(), Checkouts::new(), on_loopback());
    let free = std::net::TcpListener::bind("127.0.0.1:0").and_then(|it| it.local_addr());
    let address = free.unwrap().to_string();
    let start = || admin.ok(["join", "--detach", "--slots", "0", "--listen", &address]);
    admin.ok(["init"]);
    start();
    let secret = format!("export MESH_TICKET={}", admin.ok(["invite"]));
    checkouts.said(&runner, ".", &format!("{secret}; mesh join --ephemeral --detach"));
    admin.ok(["stop"]);
    checkouts.units("first", 2);
    std::thread::scope(|scope| {
        let line = format!("{secret}; mesh make -s; mesh stop 2> ../log");
        let (checkouts, runner) = (&checkouts, &runner);
        scope.spawn(move || checkouts.said(runner, "first", &line));
        let log = || std::fs::read_to_string(checkouts.path("log")).unwrap_or_default();
        wait_until("the end of the job", || log().contains("waiting up to"));
        start();
    });
    assert_eq!(checkouts.build_units(&admin, "second", 2), (0, 2));
    admin.ok(["stop"]);
}

#[test]
fn neither_its_runner_nor_an_archive_keeps_the_results_of_a_revoked_ticket() {
    let (members, checkouts, runner) = (idle_members(2), Checkouts::new(), on_loopback());
    let (admin, user, saver) = (members.home(0), members.home(1), on_loopback());
    let invite = || admin.ok(["invite", "--uses", "unlimited"]);
    let (leaked, next) = (invite(), invite());
    let build = |home: &MeshHome, ticket: &str, name: &str| {
        checkouts.units(name, 2);
        checkouts.counts(home, name, &format!("MESH_TICKET={ticket} {MAKE}"))
    };
    assert_eq!(build(&runner, &leaked, "first"), (2, 0));
    assert_eq!(build(&saver, &next, "second"), (0, 2));
    checkouts.said(&saver, ".", "mesh store save results");
    admin.ok(["revoke", &leaked]);
    let said = checkouts.said(admin, ".", "mesh store restore results");
    assert!(said.contains("left out 2 results") && said.contains("restored 0"), "{said}");
    checkouts.said(&saver, ".", &format!("MESH_TICKET={next} mesh join --ephemeral --detach"));
    let predict = |home| checkouts.said(home, "second", "mesh explain -- cc -c -o u0.o u0.c");
    wait_until("the revocation", || predict(&saver).contains("The call would run"));
    saver.ok(["stop"]);
    assert_eq!(checkouts.build_units(user, "third", 2), (2, 0));
}

#[test]
fn the_revocation_of_a_ticket_reaches_jobs_and_members_that_have_named_themselves() {
    let (members, checkouts) = (idle_members(1), Checkouts::new());
    let (admin, runner, lasting) = (members.home(0), on_loopback(), on_loopback());
    let ticket = admin.ok(["invite", "--uses", "3"]);
    let mut node = NodeProcess::join(&lasting, &[&ticket, "--name", "lab", "--slots", "0"]);
    node.wait_for_line("n0 connected");
    checkouts.units("job", 2);
    let join = format!("MESH_TICKET={ticket} mesh join --ephemeral --detach --name runner7");
    checkouts.said(&runner, ".", &join);
    assert_eq!(checkouts.counts(&runner, "job", MAKE), (2, 0));
    runner.ok(["stop"]);
    assert_eq!(checkouts.build_units(admin, "own", 2), (0, 2));

    let said = admin.run(["revoke", &ticket]).stderr;
    assert!(said.contains("mesh: revoked lab (") && !said.contains("stays a member"), "{said}");
    let predict = || checkouts.said(admin, "own", "mesh explain -- cc -c -o u0.o u0.c");
    wait_until("the revocation", || predict().contains("The call would run"));
    wait_until("the notification", || lasting.run(["status"]).stdout.contains("revoked"));
}

#[test]
fn the_node_of_a_job_ends_when_its_home_is_removed() {
    let (members, checkouts, runner) = (idle_members(1), Checkouts::new(), on_loopback());
    let (ticket, home) = (members.home(0).ok(["invite"]), checkouts.path("job"));
    let variable = format!("MESH_HOME={}", home.display());
    let join = format!("{variable} MESH_TICKET={ticket} mesh join --ephemeral --detach");
    let line = format!("mkdir job; cp $MESH_HOME/config.toml job; {join}");
    let said = checkouts.said(&runner, ".", &line);
    assert!(said.contains("member of the mesh"), "{said}");
    std::fs::rename(&home, checkouts.path("old")).unwrap();
    std::fs::remove_dir_all(checkouts.path("old")).unwrap();
    mesh_tests::wait_env_processes(&variable);
}

#[test]
fn the_node_of_a_killed_job_ends() {
    let (members, checkouts, runner) = (idle_members(1), Checkouts::new(), on_loopback());
    let ticket = members.home(0).ok(["invite"]);
    let line = format!(
        "mkfifo begun; MESH_TICKET={ticket} mesh build -- sh -c 'echo > begun; sleep 99' > log 2>&1 &
        read line < begun; kill -9 $!"
    );
    checkouts.shell(&runner, ".", &line).ok();
    wait_until("the end of the node", || runner.run(["status"]).code == Some(69));
}

#[test]
fn any_admin_admits_the_jobs_of_a_ticket_and_its_revocation_removes_their_results() {
    let (mut members, checkouts, server) = (idle_members(1), Checkouts::new(), MeshHome::new());
    let invitation = members.home(0).ok(["invite", "--role", "admin"]);
    let mut node = NodeProcess::join(&server, &[&invitation, "--name", "server", "--slots", "0"]);
    node.wait_for_line("n0 connected");
    let invite = || members.home(0).ok(["invite", "--uses", "unlimited"]);
    wait_until("the address of the second admin", || {
        invite().parse::<mesh_protocol::wire::admission::Ticket>().unwrap().at_each_admin().len()
            == 2
    });
    let (ticket, withdrawn) = (invite(), invite());
    members.home(0).ok(["withdraw", &withdrawn]);
    assert_eq!(job(&checkouts, &ticket, "first", 2), (2, 0));
    wait_until_copied(members.home(0));
    members.take(0).kill();
    assert_eq!(job(&checkouts, &ticket, "second", 2), (0, 2));
    assert_eq!(job(&checkouts, &withdrawn, "third", 2), (2, 0));

    assert_eq!(checkouts.build_units(&server, "own", 2), (0, 2));
    server.ok(["revoke", &ticket]);
    let predict = || checkouts.said(&server, "own", "mesh explain -- cc -c -o u0.o u0.c");
    wait_until("the revocation", || predict().contains("The call would run"));
    assert_eq!(job(&checkouts, &ticket, "fourth", 2), (2, 0));
}

#[test]
fn a_list_of_builders_that_matches_nobody_is_named() {
    let (members, checkouts) = (idle_members(1), Checkouts::new());
    for entry in ["sever", "0123abcd"] {
        checkouts.units(entry, 1);
        checkouts
            .write(entry, [(".mesh.toml", format!("[workers]\nresults-from = [\"{entry}\"]\n"))]);
        let said = checkouts.said(members.home(0), entry, "mesh make -s");
        assert!(said.contains(&format!("names \"{entry}\", but no member")), "{said}");
    }
}
