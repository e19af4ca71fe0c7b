//! Builds that run ahead again after an action that cannot be undone.

use std::fs;
use std::net::UdpSocket;

use mesh_tests::{Built, MeshHome, Project, With, finished, wait_until};
use rustix::process::{Pid, Signal, kill_process};

use crate::build::ahead::runs_ahead;
use crate::scheduling::leasing::{Cluster, start};

/// A project whose command `./send WORD` sends a datagram to the test.
struct Scene {
    project: Project,
    server: UdpSocket,
}

impl Scene {
    /// `late.c` has an error that only the assembler finds, at the end of a long compile.
    fn new(rules: &str) -> Self {
        let server = UdpSocket::bind("127.0.0.1:0").unwrap();
        server.set_nonblocking(true).unwrap();
        let port = server.local_addr().unwrap().port();
        let function = |it| format!("int f{it}(int x) {{ return x / {it}; }}\n");
        let mut project = Project::made([
            ("Makefile", format!("CFLAGS = -O2 -pipe\n{rules}")),
            (
                "send",
                format!(
                    "#!/bin/bash\nprintf $1 > /dev/udp/127.0.0.1/{port}; echo $1 | tee -a log\n"
                ),
            ),
            ("late.c", String::from_iter((1..1500).map(function)) + "asm(\"nonsense\");\n"),
            ("a.c", "int a;\n".to_owned()),
            ("main.c", "int main(void) { return 0; }\n".to_owned()),
        ]);
        project.mesh_option("--quiet");
        Self { project, server }
    }

    fn received(&self) -> Vec<String> {
        let mut bytes = [0; 64];
        let next = || {
            let length = self.server.recv(&mut bytes).ok()?;
            Some(String::from_utf8_lossy(&bytes[..length]).into_owned())
        };
        std::iter::from_fn(next).collect()
    }

    /// Checks that a build is rolled back, and that it still does exactly what a plain one does.
    #[track_caller]
    fn rolls_back(&self, line: &str, sent: &[&str]) {
        let [plain, lazy] = [With::Plain, With::Lazy(&MeshHome::new())].map(|with| {
            self.project.reset();
            let built = self.project.build(with, line);
            assert_eq!(self.received(), sent, "{:#?}", built.finished);
            built
        });
        let said =
            |it: &Built| (it.finished.code, it.finished.stdout.clone(), it.finished.stderr.clone());
        assert_eq!(said(&lazy), said(&plain));
        lazy.snapshot.differences(&plain.snapshot, &[]).assert_none(line);
        assert!(lazy.report().is_rolled_back);
    }
}

#[test]
fn a_build_runs_ahead_after_each_kind_of_action() {
    let cluster = Cluster::with(1, "worker");
    for action in [
        "./send one",
        "@echo $(shell ./send one)",
        "$(MAKE) inner",
        "echo a > one; ln one other; echo b >> other",
        "mkdir -p .git/refs; touch .git/refs/new",
        &["./send again"; 40].join("\n\t"),
    ] {
        let rules = format!(
            "app: first a.o main.o\n\tcc -o $@ a.o main.o\nfirst:\n\t{action}\ninner:\n\t./send one\n\ttrue\n"
        );
        let report = runs_ahead(&cluster, &Scene::new(&rules).project, "make");
        assert!(report.json["ahead"]["ended_because"].is_null(), "{action}");
    }
}

/// Rules for actions, and for a change that must not happen twice.
const STEPS: &str = "one two three:\n\t./send $@\nnote:\n\techo note | tee -a log\n";

#[test]
fn a_failure_repeats_no_earlier_action_and_prevents_later_ones() {
    for after in ["a.o", "two", "a.o read", "talk", "end"] {
        let rules = format!(
            "all: main.o one note late.o {after}\n{STEPS}read:\n\techo $(file <late.o)\n\
             end:\n\tkill -9 $$PPID\ntalk:\n\t$(foreach n,$(shell seq 50000),$(info $n))\n"
        );
        Scene::new(&rules).rolls_back("make", &["one"]);
    }
}

#[test]
fn a_build_continues_after_failures_that_it_ignores() {
    let rules =
        format!("all: one note x two y a.o three\n{STEPS}x y:\n\t-cc $(CFLAGS) -c late.c\n");
    Scene::new(&rules).rolls_back("make", &["one", "two", "three"]);
    Scene::new(&format!("all: one late.o note two\n{STEPS}"))
        .rolls_back("make -k", &["one", "two"]);
}

#[test]
fn an_inner_make_returns_to_its_own_checkpoint_or_to_that_of_the_outer_one() {
    for inner in [
        "$(MAKE) two note late.o a.o",
        "cd . && $(MAKE) two variables late.o a.o; exit",
        "./send two\n\tcd . && $(MAKE) note late.o a.o",
    ] {
        let rules = format!(
            "all: one\n\t{inner}\n\t./send three\n{STEPS}variables:\n\techo $$LD_PRELOAD\n"
        );
        Scene::new(&rules).rolls_back("make", &["one", "two"]);
    }
}

#[test]
fn make_starts_again_for_a_new_makefile_only_after_its_steps() {
    let rules = format!(
        "all: two\n{STEPS}-include made\nmade:\n\t./send one\n\t-cc $(CFLAGS) -c late.c\n\ttouch $@\n"
    );
    Scene::new(&rules).rolls_back("make", &["one", "two"]);
}

#[test]
fn a_program_in_the_background_is_not_rolled_back() {
    let server = "(until test -e stop; do sleep 0.1; done; touch stopped) &";
    let rules = format!(
        "all:\n\t{server} ./send one\n\t-cc $(CFLAGS) -c late.c\n\
         \ttouch stop; timeout 20 sh -c 'until test -e stopped; do sleep 0.1; done'\n"
    );
    let scene = Scene::new(&rules);
    assert!(
        !scene.project.build(With::Lazy(&MeshHome::new()), "make").ok().report().is_rolled_back
    );
    assert_eq!(scene.received(), ["one"]);
}

#[test]
fn a_signal_undoes_only_the_unfinished_steps_after_a_checkpoint() {
    let (scene, cluster) =
        (Scene::new(&format!("all: one a.o note main.o\n{STEPS}")), Cluster::with(1, "worker"));
    cluster.workers[0].0.ok(["pause"]);
    for signal in [Signal::INT, Signal::TERM, Signal::KILL] {
        let child = start(&scene.project, cluster.home(), &["--slots", "0"], "make");
        let at = |name| scene.project.directory().join(name);
        wait_until("the last step", || at("main.o").exists());
        kill_process(Pid::from_child(&child), signal).unwrap();
        assert_eq!(finished(child.wait_with_output().unwrap()).code, None);
        // This build waits for the cleanup.
        scene.project.build(With::Lazy(cluster.home()), "true").ok();
        assert!(!at("a.o").exists() && !at("main.o").exists(), "{signal:?}");
        assert_eq!(fs::read_to_string(at("log")).unwrap(), "one\n");
    }
}

#[test]
fn a_signal_reaches_a_checkpoint_that_has_continued() {
    let rules = format!(
        "out: one\n\t-cc $(CFLAGS) -c late.c\n\t./send two; touch $@; exec sleep 600\n{STEPS}"
    );
    let (scene, mesh) = (Scene::new(&rules), MeshHome::new());
    for signal in [Signal::INT, Signal::TERM] {
        let (child, out) =
            (start(&scene.project, &mesh, &[], "make"), scene.project.directory().join("out"));
        wait_until("the last recipe", || out.exists());
        kill_process(Pid::from_child(&child), signal).unwrap();
        let ended = finished(child.wait_with_output().unwrap());
        assert!(ended.code.is_none() && ended.stderr.contains("Deleting file 'out'"), "{ended:#?}");
        assert_eq!(scene.received(), ["one", "two"]);
    }
}

#[test]
fn make_does_not_wait_for_its_checkpoint() {
    // Its handler of the signal may wait for a command that it has already reaped.
    let scene = Scene::new(&format!("all: one\n\tkill $$PPID\n{STEPS}"));
    let mesh = MeshHome::new();
    for _ in 0..20 {
        let mut child = start(&scene.project, &mesh, &[], "make");
        wait_until("the end of the build", || child.try_wait().unwrap().is_some());
        assert!(!child.wait().unwrap().success());
    }
}

#[test]
fn a_write_to_an_inherited_file_happens_once_and_not_after_a_failure() {
    let (scene, mesh) = (Scene::new("all: x late.o y\nx y:\n\techo $@ >&3\n"), MeshHome::new());
    let mut shell = scene.project.command("sh");
    shell
        .args(["-c", "\"$0\" make 3>&1 >&2"])
        .arg(mesh_tests::binary())
        .env("MESH_HOME", mesh.home());
    let ended = finished(shell.output().unwrap());
    assert_eq!((ended.code, &*ended.stdout), (Some(2), "x\n"), "{ended:#?}");
}
