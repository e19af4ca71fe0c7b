//! Machines on which sandboxes do not work. `tests/platforms` has real ones; here, the system refuses single features.

use std::fs;
use std::process::Command;

use mesh_tests::{Finished, MeshHome, NodeProcess, Project, Report, With, binary, finished, skip};
use serde_json::Value;

use crate::build::absolute_paths::user_without;
use crate::scheduling::leasing::{Cluster, number};

const HERE: [&str; 3] = ["--no-mdns", "--listen", "/ip4/127.0.0.1/tcp/0"];

/// Runs its arguments as an ordinary user who may create no user namespace.
const WITHOUT_NAMESPACES: &str = r#"echo 0 > /proc/sys/user/max_user_namespaces
exec setpriv --ambient-caps=-all --inh-caps=-all --pdeathsig KILL "$@""#;

/// A machine that cannot isolate, with a project of two compiles and a link.
struct Laptop {
    mesh: MeshHome,
    project: Project,
}

impl Laptop {
    fn new() -> Self {
        let project = Project::made([
            ("Makefile", "app: main.o f.o\n\t$(CC) -o $@ $^\n"),
            ("main.c", "int f(void);\nint main(void) { return f(); }\n"),
            ("f.c", "#include \"f.h\"\nint f(void) { return VALUE; }\n"),
            ("f.h", "#define VALUE 0\n"),
        ]);
        Self { mesh: MeshHome::new(), project }
    }

    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = self.project.command("unshare");
        command.args(["--map-user=1000", "--map-group=1000", "--keep-caps"]);
        command.args(["sh", "-ec", WITHOUT_NAMESPACES, "sh"]).arg(binary()).args(arguments);
        command.env("MESH_HOME", self.mesh.home());
        command
    }

    fn run(&self, arguments: &[&str]) -> Finished {
        finished(self.command(arguments).output().unwrap())
    }

    /// Applies an edit to fresh sources, builds them plainly and with mesh, and compares the results.
    fn build(&self, edit: &str) -> Report {
        let prepare = || {
            self.project.reset();
            assert!(self.project.command("sh").args(["-c", edit]).status().unwrap().success());
        };
        prepare();
        let plain = self.project.build(With::Plain, "make");
        prepare();
        let report = self.project.report_path();
        let built = self.run(&["build", "--report", report.to_str().unwrap(), "--", "make"]);
        assert_eq!(built.code, plain.finished.code, "{built:#?}");
        assert_eq!(built.stdout, plain.finished.stdout, "{built:#?}");
        let (own, others): (Vec<_>, Vec<_>) =
            built.stderr.lines().partition(|line| line.starts_with("mesh: "));
        assert_eq!(others, Vec::from_iter(plain.finished.stderr.lines()));
        let notes = own.iter().filter(|line| line.contains("this machine cannot isolate ("));
        assert_eq!(notes.count(), 1, "{built:#?}");
        self.project.snapshot().differences(&plain.snapshot, &[]).assert_none(&built.stderr);
        Report::read(&report)
    }

    fn join(&self, desk: &mut Cluster) -> NodeProcess {
        let ticket = desk.home().ok(["invite"]);
        let words = [&["join", &ticket, "--name", "laptop"], &HERE[..]].concat();
        let mut node = NodeProcess::start(&mut self.command(&words));
        node.wait_for_line("cannot isolate");
        node.wait_for_line("desk connected");
        desk.requester.1.wait_for_line("laptop connected");
        node
    }
}

/// Returns the numbers of watched calls that ran, and that were repeated.
fn watched(report: &Report) -> (u64, u64) {
    let reused = number(&report.json, "watched_reused");
    (number(&report.json, "watched") - reused, reused)
}

#[test]
fn a_machine_that_cannot_isolate_remembers_its_own_builds() {
    let laptop = Laptop::new();
    assert_eq!(watched(&laptop.build("")), (3, 0));
    assert_eq!(watched(&laptop.build("")), (0, 3));
    assert_eq!(watched(&laptop.build("echo '#define VALUE 7' > f.h")), (2, 1));
    assert_eq!(laptop.build("echo '#error no' > f.h").executed, 0);
}

#[test]
fn a_machine_that_cannot_isolate_sends_its_work_and_keeps_the_results() {
    let (laptop, mut desk) = (Laptop::new(), Cluster::with(0, "worker"));
    let node = laptop.join(&mut desk);
    let first = laptop.build("");
    assert_eq!((first.executed, watched(&first), first.local.len()), (3, (0, 0), 0));
    let peers = first.json["peers"].as_array().unwrap();
    assert!(peers.iter().all(|peer| peer["name"] == "desk"), "{peers:?}");
    assert_eq!(laptop.build("echo '#error no' > f.h").reused, 1);
    assert_eq!(laptop.run(&["run", "-i", "f.c", "--", "wc", "-l", "f.c"]).ok(), "2 f.c");
    drop(node);
    let alone = laptop.build("");
    assert_eq!((alone.reused, watched(&alone)), (3, (0, 0)));
}

#[test]
fn a_machine_that_cannot_isolate_builds_when_no_member_takes_its_work() {
    let (laptop, mut desk) = (Laptop::new(), Cluster::with(0, "worker"));
    desk.home().ok(["pause"]);
    let _node = laptop.join(&mut desk);
    let report = laptop.build("");
    assert_eq!(report.executed, 0, "{}", report.json);
    assert!(watched(&report).0 > 0, "later calls do not wait for members: {}", report.json);
}

#[test]
fn a_machine_that_cannot_isolate_runs_nothing_for_others() {
    let (laptop, mut desk) =
        (Laptop::new(), Cluster::joined(0, "worker", &["--min-isolation", "bare"]));
    let _node = laptop.join(&mut desk);
    laptop.run(&["resume"]).ok();
    let status = laptop.run(&["status"]).ok();
    assert!(status.contains("accepts no steps from others: cannot isolate"), "{status}");
    let report =
        laptop.project.build(With::Elsewhere(desk.home()), "cc -c f.c").ok().report.unwrap();
    let peers = report.json["peers"].as_array().unwrap();
    assert!(report.executed == 1 && peers.iter().all(|it| it["peer"].is_null()), "{peers:?}");
}

#[test]
fn commands_that_need_an_engine_stop_with_the_reason() {
    let (laptop, desk) = (Laptop::new(), Cluster::with(0, "worker"));
    let ticket = desk.home().ok(["invite", "--uses", "3"]);
    let ran = laptop.run(&["run", "-i", "f.c", "--", "true"]);
    assert!(ran.code == Some(69) && ran.stderr.contains("cannot isolate"), "{ran:#?}");
    for option in ["--ephemeral", "--check=10", "--engine=sandbox"] {
        let joined = laptop.run(&[&["join", &ticket, option], &HERE[..]].concat());
        assert_eq!(joined.code, Some(69), "{option}: {joined:#?}");
        assert!(joined.stderr.contains("user namespace"), "{option}: {joined:#?}");
    }
}

/// Returns the checks that `mesh doctor --json` has printed with this status.
fn checks(doctor: &Finished, status: &str) -> Vec<Value> {
    let all = doctor.stdout.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    all.filter(|check| check["status"] == status).collect()
}

fn names(checks: &[Value]) -> Vec<&str> {
    checks.iter().map(|check| check["name"].as_str().unwrap()).collect()
}

#[test]
fn the_doctor_names_cause_and_remedy_and_what_still_works() {
    let doctor = Laptop::new().run(&["doctor", "--json"]);
    let (broken, working) = (checks(&doctor, "broken"), checks(&doctor, "works"));
    assert_eq!(doctor.code, Some(69), "{doctor:#?}");
    assert_eq!(names(&broken), ["user namespaces", "a thunk with limits"]);
    assert!(broken[0]["hint"].as_str().unwrap().contains("max_user_namespaces"), "{broken:?}");
    assert!(names(&working).ends_with(&["the store", "a remembered command", "a repeated build"]));
}

#[test]
fn the_doctor_fails_if_the_store_cannot_be_written() {
    let mesh = MeshHome::new();
    fs::write(mesh.home().join("store"), "").unwrap();
    let doctor = mesh.run(["doctor", "--json"]);
    assert_eq!((doctor.code, names(&checks(&doctor, "broken"))), (Some(69), vec!["the store"]));
}

#[test]
fn the_doctor_fails_if_commands_are_not_remembered() {
    let user = user_without("seccomp");
    let doctor = user.run("! ../refuser ../mesh doctor --json");
    assert!(names(&checks(&doctor, "broken")).contains(&"a remembered command"), "{doctor:#?}");
}

/// The default filter of Docker 20.10 refuses all three calls.
#[test]
fn root_in_a_container_gets_the_container_engine_without_a_setting() {
    if !rustix::process::geteuid().is_root() {
        return skip::unable("only root can use the container engine");
    }
    let user = user_without("unshare");
    for call in ["process_vm_readv", "process_vm_writev"] {
        user.run(&format!("gcc -DREFUSED=SYS_{call} ../refuser.c -o ../{call}"));
    }
    let mesh = "../refuser ../process_vm_readv ../process_vm_writev ../mesh";
    for counts in ["1 run, 0 reused, 0 local", "0 run, 1 reused, 0 local"] {
        let built = user.run(&format!("{mesh} build -- gcc -c one.c"));
        assert!(built.stderr.contains(counts), "{built:#?}");
        assert_eq!(built.stderr.matches("isolation `container`").count(), 1, "{built:#?}");
    }
    let settings = user.run(&format!("{mesh} config check"));
    assert!(settings.stdout.contains(r#"engine = "container""#), "{settings:#?}");
    // The broker has to read the path, and to write the answer.
    let owner = user.run(&format!("{mesh} run -i one.c -- stat -c %u one.c"));
    assert_eq!(owner.stdout, "1000\n");
    user.run(&format!("{mesh} doctor"));
}
