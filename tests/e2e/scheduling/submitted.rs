//! Jobs that outlive the member that submitted them.

use mesh_tests::{Finished, MeshHome, Project, TestMesh, With, binary, finished, wait_until};
use serde_json::{Value, json};

/// Runs a line of shell in which `mesh` has this home.
pub(super) fn shell(project: &Project, mesh: &MeshHome, line: &str) -> Finished {
    let mut command = project.command("sh");
    command
        .env("MESH_HOME", mesh.home())
        .arg("-c")
        .arg(format!("mesh() {{ \"$0\" \"$@\"; }}; {line}"));
    finished(command.arg(binary()).output().unwrap())
}

pub(super) fn jobs(mesh: &MeshHome) -> Value {
    serde_json::from_str(&mesh.ok(["jobs", "--json"])).unwrap()
}

pub(super) fn number(name: &Value) -> usize {
    name.as_str().unwrap()[1..].parse().unwrap()
}

/// Stores thunks that each add a random line to the output of the previous one. Returns their names.
fn chain(project: &Project, mesh: &MeshHome, length: usize) -> Vec<String> {
    let run = "mesh run --json --repeatable -i in -o out -- \
               bash -c 'read -t 0.5 <> <(:); echo \"$(< in)\n$SRANDOM\" > out'";
    let first: Value = serde_json::from_str(&shell(project, mesh, run).ok()).unwrap();
    let shown = mesh.ok(["thunk", "show", first["thunk"].as_str().unwrap()]);
    let mut thunk: Value = serde_json::from_str(&shown).unwrap();
    thunk["function"]["environment"]["HAS_RUN"] = json!("no");
    let tag = thunk["outputs"].as_object().unwrap().keys().next().unwrap().clone();
    let next = |_| {
        std::fs::write(project.directory().join("thunk.json"), thunk.to_string()).unwrap();
        let name = shell(project, mesh, "mesh thunk create thunk.json").ok().trim().to_owned();
        thunk["inputs"][project.directory().join("in").to_str().unwrap()] =
            json!(format!("{name}#{tag}"));
        name
    };
    (0..length).map(next).collect()
}

#[test]
fn a_job_survives_its_owner_and_its_leader_and_repeats_nothing() {
    let (project, mut members) = (Project::made([("in", "")]), TestMesh::on_loopback(5));
    let names = chain(&project, members.home(0), 28);
    members.home(0).ok(["submit", &names[27]]);
    assert_eq!(members.home(0).run(["result"]).code, Some(75));
    let keepers: Vec<usize> =
        jobs(members.home(0))[0]["keepers"].as_array().unwrap().iter().map(number).collect();
    members.take(0).kill();
    let (successor, follower) = (keepers[1], keepers[2]);
    let finished = |members: &TestMesh, at| jobs(members.home(at))[0]["finished"].as_u64();
    wait_until("the start", || finished(&members, follower) > Some(0));
    // The next leader misses some results, which only the follower copies.
    members.take(successor).kill();
    wait_until("progress", || finished(&members, follower) > Some(5));
    members.start(successor);
    wait_until("its return", || finished(&members, successor) > Some(6));
    let early = members.home(keepers[0]).ok(["force", "--local", &names[4]]);
    let early = members.home(keepers[0]).ok(["cat", early.trim()]);
    // It keeps its connections, and later wakes up as the leader of an old term.
    members.node(keepers[0]).freeze();
    assert_eq!(jobs(members.home(follower))[0]["state"], "running");
    wait_until("the end", || jobs(members.home(follower))[0]["state"] == "succeeded");
    members.node(keepers[0]).thaw();
    let job = jobs(members.home(follower))[0]["job"].as_str().unwrap().to_owned();
    assert_eq!(members.home(follower).run(["result", &job]).code, Some(64));
    members.start(0);
    let value = members.home(0).ok(["attach", &job[..4]]);
    let lines = members.home(0).ok(["cat", value.trim()]);
    assert!(lines.starts_with(&early) && lines.split_whitespace().count() == 28, "{early} {lines}");
    // The owner and the successor both have new ports, and may not find each other for a minute.
    let reached = || (0..5).filter(|at| *at != successor);
    wait_until("no jobs", || reached().all(|at| jobs(members.home(at)) == json!([])));
}

#[test]
fn a_member_that_accepts_weaker_isolation_keeps_no_job() {
    let project = Project::made([("in", "")]);
    let mut members =
        TestMesh::of(vec![MeshHome::new(), MeshHome::new()], &["--min-isolation=sandbox"]);
    members.pass(&[]);
    members.admit_another();
    members.wait_until_all_connected();
    let submitted = shell(&project, members.home(0), "mesh submit -- sh -c 'echo done'");
    assert!(submitted.stderr.contains("not kept by n2: its engine or its --min-isolation"));
    assert_eq!(jobs(members.home(0))[0]["keepers"], json!(["n1"]));
    assert_eq!(members.home(0).ok(["attach"]), "done");
}

#[test]
fn a_submitted_build_survives_restarts_and_equals_the_plain_one() {
    let (project, mut members) = (Project::units(6), TestMesh::on_loopback(2));
    project.build(With::Plain, "make ROUND=1").ok();
    let plain = project.snapshot();
    project.reset();
    shell(&project, members.home(0), "mesh infer -- make ROUND=1 && mesh submit .").ok();
    // After a restart of both, neither would know the port of the other.
    members.node(0).freeze();
    for _ in 0..2 {
        members.take(1).kill();
        members.home(1).ok(["gc", "--clear"]);
        members.start(1);
        wait_until("the end", || jobs(members.home(1))[0]["state"] == "succeeded");
    }
    members.node(0).thaw();
    members.home(0).ok(["attach", "--keep"]);
    plain.differences(&project.snapshot(), &[]).assert_none("a plain and a submitted build");
    project.edit("for object in *.o; do echo edited > $object; done");
    let edited = project.snapshot();
    assert!(members.home(0).run(["result"]).stderr.contains("has changed since the submission"));
    edited.differences(&project.snapshot(), &[]).assert_none("edited files and their results");

    project.reset();
    project.edit("echo wrong > unit1.c; echo '#warning careful' >> unit2.c");
    let failed = shell(
        &project,
        members.home(0),
        "mesh infer -- make ROUND=1 && mesh submit . && mesh attach",
    );
    assert!(
        failed.code == Some(1) && failed.stderr.contains("warning: #warning careful"),
        "{failed:?}"
    );
    project.edit("test ! -e unit1.o && grep -q ELF unit2.o");

    members.take(0).kill();
    std::fs::write(members.home(0).home().join("jobs/damaged"), "").unwrap();
    let start = members.home(0).run(["join", "--no-mdns", "--listen", "/ip4/127.0.0.1/tcp/0"]);
    assert!(start.stderr.contains("restore this file"), "{start:?}");
}

#[test]
fn submitted_commands_succeed_fail_expire_and_are_cancelled() {
    let (project, members) = (Project::made([("in", "b\na\n")]), TestMesh::on_loopback(3));
    let shell = |line: &str| shell(&project, members.home(0), line);
    let attach = |line: &str| shell(&format!("mesh attach $(mesh submit {line})"));
    attach("-i in -o out -- sort -o out in").ok();
    assert_eq!(attach("-i out -- cat out").stdout, "a\nb\n");
    let failed = attach("-o left -- sh -c ': > left; echo said; echo why >&2; exit 3'");
    assert_eq!((failed.code, &*failed.stdout), (Some(3), "said\n"), "{failed:?}");
    assert!(project.snapshot().contains("left"));
    assert!(attach("-o never -- true").stderr.contains("did not write"));
    assert_eq!(attach("-o new/ -- touch new/file; mkdir new; echo edit > new/file").code, Some(1));
    assert_eq!(shell("cat new/file; mesh result --overwrite && cat new/file").ok(), "edit");
    assert_eq!(shell("mesh submit in").code, Some(65));
    assert_eq!(shell("mesh submit --expires 31d -- true").code, Some(64));
    assert_eq!(attach("--expires 1s -- sleep 3600").code, Some(66));

    let job = shell("mesh submit -- sleep 3601").ok();
    let busy = |at: usize| {
        let status: Value =
            serde_json::from_str(&members.home(at).ok(["status", "--json"])).unwrap();
        status["builds"] != 0
    };
    wait_until("the start", || (0..3).any(busy));
    members.home(0).ok(["cancel", job.trim()]);
    wait_until("the end", || (0..3).all(|at| jobs(members.home(at)) == json!([]) && !busy(at)));

    for at in [1, 2] {
        members.home(at).ok(["pause"]);
    }
    let alone = attach("-- echo alone");
    assert!(
        alone.stdout == "alone\n" && alone.stderr.contains("not kept by n1: it does not share")
    );
}

#[test]
fn items_and_tests_run_while_their_owner_is_away() {
    let (project, mut members) = (Project::made([("in", "")]), TestMesh::on_loopback(2));
    project.edit("mkdir items; for n in 1 2 3 4 5; do echo $n > items/$n; echo \"grep -q [1-4] data # $n\" >> suite; done; echo 1 > data; echo 'grep -q 2 data' >> suite");
    members.home(0).ok(["pause"]);
    let line = "seq 6 | WORD=then mesh submit -- mesh xargs -C items 'sed -i s/^/$WORD/ {} && cat {}' && mesh submit -- mesh test --json lines suite";
    let said = shell(&project, members.home(0), line).ok();
    assert_eq!(said.lines().count(), 2, "only the ids: {said}");
    members.node(0).freeze();
    wait_until("the end", || {
        jobs(members.home(1)).as_array().unwrap().iter().all(|job| job["state"] != "running")
    });
    members.node(0).thaw();
    members.home(1).ok(["pause"]);
    project.edit("echo edited > items/3");
    let tested = members.home(0).run(["attach"]);
    assert_eq!(
        (tested.code, tested.stdout.matches(r#""worker":"submitted""#).count()),
        (Some(1), 5),
        "{tested:?}"
    );
    assert!(tested.stderr.contains("1 failed, 5 run"), "{tested:?}");
    let done = members.home(0).run(["attach"]);
    assert_eq!(
        (done.code, &*done.stdout),
        (Some(1), "then1\nthen2\nthenedited\nthen4\nthen5\n"),
        "{done:?}"
    );
    assert!(done.stderr.contains("3 by other members, 1 failed"), "{done:?}");
    project.edit("grep -qx then5 items/5");
}

/// Waits until the only job has ended, and returns its description.
pub(super) fn ended_job(mesh: &MeshHome) -> Value {
    wait_until("the end", || {
        ["succeeded", "failed"].iter().any(|it| jobs(mesh)[0]["state"] == *it)
    });
    jobs(mesh)[0].clone()
}

#[test]
fn a_job_has_succeeded_only_if_all_its_commands_have_done_their_work() {
    let (project, members) = (Project::made([("in", "")]), TestMesh::on_loopback(2));
    let mesh = members.home(0);
    project.edit("mkdir a b; echo 1 > a/x.csv; echo 2 > b/y.csv; echo 3 > extra; printf '%s\\n' false true > red; printf '%s\\n' true false > last");
    for (line, failure, code, output) in [
        ("xargs 'cat {}/*.csv | cat' ::: a b", "1 of 1 command left", 0, "1\n2"),
        ("xargs 'test {} = a || cat ex\"\"tra | cat' ::: a b", "1 of 1 command left", 0, "3"),
        ("test -q lines red", "tests failed", 1, "false"),
        ("test -q lines last", "tests failed", 1, "false"),
    ] {
        shell(&project, mesh, &format!("mesh submit -- mesh {line}")).ok();
        let job = ended_job(mesh);
        assert!(job["state"] == "failed" && job["failure"].to_string().contains(failure), "{job}");
        let done = mesh.run(["result"]);
        assert!(done.code == Some(code) && done.stdout.contains(output), "{done:?}");
    }
}

#[test]
fn the_result_of_items_replaces_no_later_edit() {
    let (project, members) = (Project::made([("in", "")]), TestMesh::on_loopback(2));
    let shell = |line: &str| shell(&project, members.home(0), line);
    project.edit("for n in 1 2 3; do echo $n > $n.txt; done");
    shell("mesh submit -- mesh xargs sort -o {.}.out {} ::: 1.txt 2.txt 3.txt").ok();
    assert_eq!(ended_job(members.home(0))["state"], "succeeded");
    let refused = shell("echo mine > 3.out; mesh result");
    assert!(refused.code == Some(1) && refused.stderr.contains("3.out has changed"), "{refused:?}");
    assert_eq!(shell("cat *.out").ok(), "1\nmine");
    assert_eq!(shell("mesh result --keep --overwrite && mesh result && cat *.out").ok(), "1\n2\n3");
}

#[test]
fn equal_items_of_a_job_have_executions_of_their_own() {
    let (project, members) = (Project::made([("in", "")]), TestMesh::on_loopback(2));
    let (mesh, line) =
        (members.home(0), "mesh xargs perl -MTime::HiRes=time -le 'print time' ::: a a a");
    shell(&project, mesh, &format!("mesh submit -- {line}")).ok();
    assert_eq!(ended_job(mesh)["state"], "succeeded");
    let done = mesh.run(["result"]);
    let times = std::collections::BTreeSet::from_iter(done.stdout.lines());
    assert!(times.len() == 3 && done.stderr.contains("2 by other members"), "{done:?}");
}
