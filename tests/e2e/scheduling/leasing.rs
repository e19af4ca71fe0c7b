//! Builds whose thunks run on other members: real nodes on loopback, each with its own home.

use std::fs;
use std::io::{BufRead, BufReader};
use std::process::{Child, Stdio};

use mesh_tests::{Finished, MeshHome, NodeProcess, Project, Snapshot, With, binary, finished};
use serde_json::Value;

const LUA: &str = "make linux";

/// A requester and its connected workers.
pub(crate) struct Cluster {
    pub(crate) requester: (MeshHome, NodeProcess),
    pub(crate) workers: Vec<(MeshHome, NodeProcess)>,
    ticket: String,
}

impl Cluster {
    fn new(workers: usize) -> Self {
        Self::with(workers, "worker")
    }

    pub(crate) fn with(workers: usize, role: &str) -> Self {
        Self::joined(workers, role, &[])
    }

    /// Creates a cluster whose requester joins with these options.
    pub(crate) fn joined(workers: usize, role: &str, options: &[&str]) -> Self {
        let mesh = MeshHome::new();
        mesh.ok(["init", "--name", "desk"]);
        let mut node = NodeProcess::join(&mesh, options);
        node.wait_for_line("listening on");
        let ticket = mesh.ok(["invite", "--role", role, "--uses", "16"]);
        let mut cluster = Self { requester: (mesh, node), workers: Vec::new(), ticket };
        (0..workers).for_each(|_| cluster.grow());
        cluster
    }

    /// Adds a worker.
    pub(crate) fn grow(&mut self) {
        let mesh = MeshHome::new();
        let name = format!("worker{}", self.workers.len());
        let mut joined = NodeProcess::join(&mesh, &[&self.ticket, "--name", &name, "--slots", "2"]);
        joined.wait_for_line("desk connected");
        self.requester.1.wait_for_line(&format!("{name} connected"));
        self.workers.push((mesh, joined));
    }

    pub(crate) fn home(&self) -> &MeshHome {
        &self.requester.0
    }

    fn status(&self) -> Value {
        serde_json::from_str(&self.home().ok(["status", "--json"])).unwrap()
    }
}

/// Restores a project, and starts `mesh build` in it with these options.
pub(crate) fn start(project: &Project, mesh: &MeshHome, options: &[&str], line: &str) -> Child {
    project.reset();
    let _ = fs::remove_file(project.report_path());
    let mut command = project.command(binary());
    command.env("MESH_HOME", mesh.home()).args(["build", "--report"]).arg(project.report_path());
    command.args(options).arg("--").args(line.split_whitespace());
    command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
}

pub(crate) fn end(project: &Project, child: Child) -> (Finished, Value) {
    let finished = finished(child.wait_with_output().unwrap());
    assert_eq!(finished.code, Some(0), "{finished:#?}");
    let report = fs::read(project.report_path()).unwrap();
    (finished, serde_json::from_slice(&report).unwrap())
}

/// Returns the files of the plain build.
pub(crate) fn plain(project: &Project, line: &str) -> Snapshot {
    project.reset();
    project.build(With::Plain, line).ok().snapshot
}

pub(crate) fn number(report: &Value, key: &str) -> u64 {
    report[key].as_u64().unwrap_or_else(|| panic!("no {key} in {report}"))
}

/// Returns the number of thunks that other members ran, and the number of these members.
pub(crate) fn elsewhere(report: &Value) -> (u64, usize) {
    let others = report["peers"].as_array().unwrap().iter().filter(|peer| !peer["peer"].is_null());
    let executed: Vec<u64> = others.map(|peer| number(peer, "executed")).collect();
    (executed.iter().sum(), executed.len())
}

#[test]
fn four_workers_run_all_thunks_of_a_requester_without_slots() {
    let Some(project) = Project::source("lua5.4") else { return };
    let expected = plain(&project, LUA);
    let cluster = Cluster::new(4);
    let child = start(&project, cluster.home(), &["--slots", "0"], LUA);
    let (said, report) = end(&project, child);
    project.snapshot().differences(&expected, &[]).assert_none(&said.stderr);
    let executed = number(&report, "executed");
    assert!(executed > 30 && executed == number(&report, "thunks"), "{report}");
    let (runs, peers) = elsewhere(&report);
    assert_eq!((runs, number(&report, "local_count")), (executed, 0), "{report}");
    assert!(peers >= 2, "{report}");
    assert!(said.stderr.contains(&format!("{executed} run, {runs} on {peers} peers")), "{said:?}");
    for peer in report["peers"].as_array().unwrap() {
        assert!(number(peer, "busy_ms") > 0 && number(peer, "bytes_out") > 0, "{peer}");
        let sources = 10_000..5_000_000;
        assert!(sources.contains(&number(peer, "bytes_in")), "it has the compiler: {peer}");
    }
    // The requester now has all results, so nothing runs again.
    let child = start(&project, cluster.home(), &["--slots", "0"], LUA);
    let (said, report) = end(&project, child);
    project.snapshot().differences(&expected, &[]).assert_none(&said.stderr);
    assert_eq!((number(&report, "executed"), number(&report, "reused")), (0, executed));
    let status = cluster.status();
    let succeeded = status["peers"].as_array().unwrap().iter().map(|p| number(p, "succeeded"));
    assert_eq!(succeeded.sum::<u64>(), runs, "{status}");
}

#[test]
fn a_build_succeeds_after_one_of_its_workers_is_killed() {
    let Some(project) = Project::source("lua5.4") else { return };
    let expected = plain(&project, LUA);
    let mut cluster = Cluster::new(1);
    let child = start(&project, cluster.home(), &["--slots", "0"], LUA);
    cluster.workers[0].1.wait_for_line("for desk: ");
    cluster.grow();
    cluster.workers[0].1.kill();
    let (said, report) = end(&project, child);
    project.snapshot().differences(&expected, &[]).assert_none(&said.stderr);
    assert_eq!(elsewhere(&report).0, number(&report, "executed"), "{report}");
    assert!(number(&report, "retried") > 0, "the killed worker had no lease: {report}");
}

#[test]
fn a_worker_that_is_interrupted_hands_back_unstarted_thunks() {
    let Some(project) = Project::source("lua5.4") else { return };
    let expected = plain(&project, LUA);
    let mut cluster = Cluster::new(1);
    let child = start(&project, cluster.home(), &["--slots", "0"], LUA);
    cluster.workers[0].1.wait_for_line("for desk: ");
    cluster.grow();
    let (_home, leaver) = cluster.workers.swap_remove(0);
    leaver.interrupt();
    let (said, report) = end(&project, child);
    project.snapshot().differences(&expected, &[]).assert_none(&said.stderr);
    assert_eq!(elsewhere(&report), (number(&report, "executed"), 2), "{report}");
}

#[test]
fn a_build_continues_after_its_node_is_killed() {
    let Some(project) = Project::source("lua5.4") else { return };
    let expected = plain(&project, LUA);
    let mut cluster = Cluster::new(1);
    let child = start(&project, cluster.home(), &["--slots", "0"], LUA);
    (0..3).for_each(|_| cluster.workers[0].1.wait_for_line("for desk: "));
    cluster.requester.1.kill();
    let (said, report) = end(&project, child);
    project.snapshot().differences(&expected, &[]).assert_none(&said.stderr);
    assert!(
        said.stderr.contains("this machine's node ended; continuing without the mesh"),
        "{said:?}"
    );
    let executed = number(&report, "executed");
    assert!(elsewhere(&report).0 < executed, "{report}");
    assert_eq!(number(&report, "failed"), 0, "{report}");
}

#[test]
fn a_build_runs_locally_on_request_or_without_workers() {
    let project = Project::units(3);
    let cluster = Cluster::new(1);
    let child = start(&project, cluster.home(), &["--local"], "make ROUND=1");
    let (said, report) = end(&project, child);
    assert!(
        number(&report, "executed") > 0 && report["peers"] == serde_json::json!([]),
        "{said:?}"
    );
    // A member with the role of a worker cannot request work.
    let child = start(&project, &cluster.workers[0].0, &[], "make ROUND=1");
    let (_, report) = end(&project, child);
    // Its memo may have the results of thunks that it ran for the requester.
    assert!(number(&report, "thunks") > 0 && elsewhere(&report) == (0, 0), "{report}");
    // A submitter runs no thunks from others.
    let alone = Cluster::with(1, "submitter");
    let child = start(&project, alone.home(), &["--slots", "0"], "make ROUND=1");
    let (said, report) = end(&project, child);
    assert!(said.stderr.contains("no worker claimed it"), "{said:?}");
    assert!(number(&report, "executed") > 0 && elsewhere(&report) == (0, 0), "{report}");
}

#[test]
fn a_build_without_slots_does_not_use_those_of_an_idle_build() {
    let cluster = Cluster::new(1);
    let other = Project::own("jobs");
    other.reset();
    let script = "echo 'int idle;' > idle.c && cc -c idle.c && echo ready && read line; true";
    let mut command = other.command(binary());
    command.env("MESH_HOME", cluster.home().home());
    command.args(["build", "--eager", "--slots", "4", "--", "sh", "-c", script]);
    let mut idle = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(idle.stdout.take().unwrap()).lines();
    assert_eq!(lines.next().unwrap().unwrap(), "ready");

    let project = Project::own("jobs");
    let (_, report) = end(&project, start(&project, cluster.home(), &["--slots", "0"], "make -j4"));
    assert!(idle.try_wait().unwrap().is_none(), "the idle build is still open");
    assert!(idle.wait().unwrap().success());
    let executed = number(&report, "executed");
    assert!(executed > 0 && elsewhere(&report).0 == executed, "{report}");
}

#[test]
fn other_policies_give_the_same_build() {
    let project = Project::own("jobs");
    let expected = plain(&project, "make -j4");
    for (placement, speculation) in [("lifo", "none"), ("random", "clone")] {
        let options = ["--placement", placement, "--speculation", speculation];
        let cluster = Cluster::joined(1, "worker", &options);
        let status = cluster.status();
        assert_eq!(
            (&status["placement"], &status["speculation"]),
            (&placement.into(), &speculation.into())
        );
        let child = start(&project, cluster.home(), &["--slots", "0"], "make -j4");
        let (said, report) = end(&project, child);
        project.snapshot().differences(&expected, &[]).assert_none(&said.stderr);
        let executed = number(&report, "executed");
        assert!(executed > 0 && elsewhere(&report).0 == executed, "{report}");
    }
}

#[test]
fn a_command_that_fails_on_a_worker_fails_as_it_would_locally() {
    let cluster = Cluster::new(1);
    let said =
        cluster.home().run(["run", "-q", "--", "sh", "-c", "echo out; echo err >&2; exit 7"]);
    assert_eq!(
        (said.code, said.stdout.as_str(), said.stderr.as_str()),
        (Some(7), "out\n", "err\n")
    );
}

#[test]
fn output_that_a_worker_cut_off_is_reported() {
    const KEPT: usize = 16 << 20;
    let cluster = Cluster::new(1);
    let config = cluster.home().home().join("config.toml");
    fs::write(config, "[build]\nslots = 0\n").unwrap();
    let script = format!("head -c {} /dev/zero", KEPT + 7);
    let run = |options: &[&str]| {
        let words = ["-i", "/usr/bin/head", "--", "sh", "-c", &script];
        cluster.home().run([&["run"], options, &words].concat())
    };
    let first = run(&[]);
    assert_eq!((first.code, first.stdout.len()), (Some(153), KEPT));
    assert!(first.stderr.contains("1 run, 1 on 1 peer"), "{}", first.stderr);
    let again = run(&["--quiet"]);
    assert_eq!((again.code, again.stdout.len()), (Some(153), KEPT));
    assert!(again.stderr.starts_with("mesh: cut off the last 7 bytes of standard output: "));
    assert!(first.stderr.contains(&again.stderr), "{}", first.stderr);
}

#[test]
fn a_detached_node_starts_in_the_background_and_stops_on_request() {
    let cluster = Cluster::new(0);
    let ticket = cluster.home().ok(["invite", "--uses", "2"]);
    let other = MeshHome::new();
    let detached = ["join", "--detach", "--no-mdns", "--listen", "/ip4/127.0.0.1/tcp/0"];
    let mut command = other.command(detached);
    let said = finished(command.env("MESH_TICKET", &ticket).output().unwrap());
    assert_eq!(said.code, Some(0), "{said:?}");
    assert!(said.stderr.contains("continues in the background"), "{said:?}");
    let status: Value = serde_json::from_str(&other.ok(["status", "--json"])).unwrap();
    assert_eq!(status["running"], Value::Bool(true));
    assert!(other.run(detached).stderr.contains("a node is already running in this home"));
    other.ok(["stop"]);
    assert_eq!(other.run(["status"]).code, Some(69));
    assert_eq!(other.run(["stop"]).code, Some(69));
    // An ephemeral node exits by itself when it is idle.
    let mut passing = NodeProcess::join(
        &other,
        &["--ephemeral", "--idle-exit", "1s", "--name", "passing", &ticket],
    );
    passing.wait_for_line("the state of this node is in");
    passing.wait_for_line("desk connected");
    passing.wait_for_line("nothing to do");
    assert_eq!(passing.wait().code, Some(0));
}

#[test]
fn the_words_of_a_detached_node_show_no_ticket() {
    let cluster = Cluster::new(0);
    let ticket = cluster.home().ok(["invite", "--uses", "4"]);
    let (first, second) = ticket.split_at(20);
    for (typed, variable) in [
        (vec![&*ticket], None),
        (vec![first, second], None),
        (vec![first, "--name", "between", second], None),
        (vec![&*ticket], Some(&ticket)),
    ] {
        let other = MeshHome::new();
        let mut command = other.command(["join"]);
        command.args(typed).args(["--detach", "--no-mdns", "--listen", "127.0.0.1:0"]);
        let said = finished(command.envs(variable.map(|it| ("MESH_TICKET", it))).output().unwrap());
        let pid = said.stderr.split("as process ").nth(1).and_then(|it| it.split(';').next());
        let words = std::fs::read_to_string(format!("/proc/{}/cmdline", pid.expect(&said.stderr)));
        other.ok(["stop"]);
        let words = words.unwrap();
        assert!(words.contains("--detached") && !words.contains(second), "{words}");
    }
}

#[test]
fn pause_and_resume_change_the_slots_for_others() {
    let cluster = Cluster::new(0);
    let gives = |status: Value| {
        let cores = &status["cores"];
        (number(cores, "given"), cores["held"].as_str().unwrap_or("").to_owned())
    };
    let given = || gives(cluster.status());
    let all = given();
    assert!(all.0 > 0 && all.1.is_empty(), "{all:?}");
    cluster.home().ok(["pause"]);
    assert_eq!(given(), (0, "paused by its owner".to_owned()));
    cluster.home().ok(["resume"]);
    assert_eq!(given(), all);
    // At its start, a node does not know yet whether the machine is idle.
    let ticket = cluster.home().ok(["invite"]);
    let idle = MeshHome::new();
    let mut node = NodeProcess::join(&idle, &[&ticket, "--only-when-idle"]);
    node.wait_for_line("member of the mesh");
    let status: Value = serde_json::from_str(&idle.ok(["status", "--json"])).unwrap();
    assert_eq!(gives(status), (0, "in use by its owner".to_owned()));
}

/// Each source includes a large library, and one header of its own beside it.
#[test]
fn a_worker_shares_the_directories_that_selections_of_headers_have_in_common() {
    let rules = "CFLAGS = -Iinclude\nall: $(patsubst %.c,%.o,$(wildcard *.c))\n";
    let mut files = vec![("Makefile".to_owned(), rules.to_owned())];
    files.extend(
        (0..2100).map(|n| (format!("include/all/{}/{n}.h", n % 7), format!("int a{n};\n"))),
    );
    let all = (0..2100).map(|n| format!("#include <all/{}/{n}.h>\n", n % 7));
    files.push(("include/all.h".to_owned(), all.collect()));
    for n in 0..10 {
        files.push((format!("include/own/{n}.h"), format!("int own = {n};\n")));
        files.push((format!("{n}.c"), format!("#include <all.h>\n#include <own/{n}.h>\n")));
    }
    let project = Project::made(files.iter().map(|(path, text)| (&**path, &**text)));
    let (expected, cluster) = (plain(&project, "make"), Cluster::new(1));
    let (said, report) = end(&project, start(&project, cluster.home(), &["--slots", "0"], "make"));
    project.snapshot().differences(&expected, &[]).assert_none(&said.stderr);
    assert_eq!(elsewhere(&report), (10, 1), "{report}");
    let trees = fs::read_dir(cluster.workers[0].0.home().join("store/trees")).unwrap();
    let trees = Vec::from_iter(trees.map(|tree| tree.unwrap().path()));
    let count = |path| trees.iter().filter(|tree| tree.join(path).exists()).count();
    assert_eq!((count("all.h"), count("0/0.h")), (0, 1));
}

#[test]
fn a_worker_takes_rust_from_its_own_home() {
    let manifest = "[package]\nname='a'\nedition='2021'\n[workspace]\n";
    let mut project = Project::made([("Cargo.toml", manifest), ("src/lib.rs", "pub fn a() {}\n")]);
    crate::equivalence::trials::crates::variables()
        .into_iter()
        .for_each(|(name, it)| project.set(name, it));
    let (mut cluster, worker) = (Cluster::new(0), MeshHome::new());
    let install = r#"cd "$(rustc --print sysroot)"; test -e lib/rustlib/multirust-config.toml || exit 9
        own=$0/.rustup/toolchains/own; mkdir -p $own; chmod 700 $0/.rustup; cp -a bin lib $own"#;
    let installed = project.command("sh").args(["-ec", install]).arg(worker.home()).status();
    if installed.unwrap().code() == Some(9) {
        return mesh_tests::skip::unable("Rust was not installed by rustup");
    }
    let words = ["join", "--no-mdns", "--listen", "/ip4/127.0.0.1/tcp/0", "--name", "lab"];
    let mut join = worker.command_with_parent(words);
    join.arg(&cluster.ticket).env("HOME", worker.home()).env_remove("RUSTUP_HOME");
    let _node = NodeProcess::start(&mut join);
    cluster.requester.1.wait_for_line("lab connected");
    let build = start(&project, cluster.home(), &["--slots", "0"], "cargo build --offline");
    let (_, report) = end(&project, build);
    assert_eq!(elsewhere(&report), (1, 1), "{report}");
    assert!(number(&report["peers"][0], "bytes_in") < 1_000_000, "{report}");
}

#[test]
fn a_worker_watches_commands_with_its_own_copy_of_mesh() {
    let (project, cluster) = (Project::made([("a", "text\n")]), Cluster::new(1));
    let mut xargs = project.command(binary());
    xargs.env("MESH_HOME", cluster.home().home()).args(["xargs", "--remote-only", "--report"]);
    xargs.arg(project.report_path()).args(["cat", ":::", "a"]);
    let (_, report) = end(&project, xargs.stdout(Stdio::piped()).spawn().unwrap());
    assert_eq!(elsewhere(&report), (1, 1), "{report}");
    // The libraries of mesh still travel, and are much smaller than the program.
    assert!((1..8_000_000).contains(&number(&report["peers"][0], "bytes_in")), "{report}");
}
