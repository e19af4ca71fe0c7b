//! Workers whose platform is the only wall: functions, gVisor, and containers without root or capabilities.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use mesh_tests::{MeshHome, NodeProcess, Project, binary, skip, target, wait_until};

use super::containers::Podman;
use super::functions::emulator;
use super::{Desk, free_port, is_root_with, json_of, run, script, wait_for_port, with_parent};
use crate::scheduling::leasing::{self, Cluster};

/// Options of podman for a container like a restricted pod.
const RESTRICTED: [&str; 4] =
    ["--user=993", "--cap-drop=ALL", "--read-only", "--security-opt=no-new-privileges"];

/// Builds the sample of GoogleTest with its library.
const GOOGLETEST: &str = "SOURCE = /usr/src/googletest/googletest\nVPATH = $(SOURCE)/src $(SOURCE)/samples\n\
    CPPFLAGS = -I$(SOURCE) -I$(SOURCE)/include\nPARTS = $(filter-out gtest-all.cc,$(notdir $(wildcard $(SOURCE)/src/*.cc)))\n\
    sample: sample1.o sample1_unittest.o $(PARTS:.cc=.o)\n\t$(CXX) $^ -o $@\n";

/// Returns a requester that accepts mapped paths.
fn accepting() -> Option<Desk> {
    if cfg!(not(target_arch = "x86_64")) {
        skip::unable("paths are mapped only on x86-64");
        return None;
    }
    Some(Desk(Cluster::joined(0, "worker", &["--min-isolation", "mapped"])))
}

/// Builds the program that takes namespaces, filters, prctl and netlink from a command.
fn confiner(directory: &Path) -> PathBuf {
    let (source, program) = (
        concat!(env!("CARGO_MANIFEST_DIR"), "/e2e/elastic/confined.c"),
        directory.join("confined"),
    );
    run(Command::new("gcc").args(["-static", source, "-o"]).arg(&program)).ok();
    program
}

/// Starts a worker with only that program around it, in a network with only the loopback of the test.
fn confined_worker(desk: &Desk, home: &MeshHome, options: &[&str]) -> NodeProcess {
    let mut command = with_parent("TERM", confiner(home.home()));
    command.arg(binary()).args([
        "join",
        "--ephemeral",
        "--name=walled",
        "--listen=/ip4/127.0.0.1/tcp/0",
    ]);
    command.args(options).env("MESH_HOME", home.home()).env("MESH_TICKET", desk.ticket());
    NodeProcess::start(&mut command)
}

impl Desk {
    /// Checks that workers build a project with the bytes of the plain build, and that no step runs here.
    #[track_caller]
    fn assert_builds(&self, project: &Project, line: &str) {
        let expected = leasing::plain(project, line);
        let build = leasing::start(project, self.home(), &["--slots", "0"], line);
        let (said, report) = leasing::end(project, build);
        project.snapshot().differences(&expected, &[]).assert_none(&said.stderr);
        let (elsewhere, _) = leasing::elsewhere(&report);
        assert!(elsewhere > 0 && elsewhere == leasing::number(&report, "executed"), "{said:?}");
    }

    /// Checks that workers run Python functions, one of which starts a thread and writes a file.
    #[track_caller]
    fn assert_maps(&self) {
        let code = "import mesh, numpy, os, tempfile\n\
            def call(n):\n    with tempfile.TemporaryDirectory() as it: return int(numpy.ones(n) @ numpy.full(n, n)), os.getpgrp() > 1 and os.path.isdir(it)\n\
            print(list(mesh.map(call, range(3))))";
        let before = self.succeeded();
        let python = target().join("python/bin/python3");
        let mut command =
            script(self.home(), self.home().home(), &format!("{} -c \"$0\"", python.display()));
        command.arg(code).env("PYTHONPATH", concat!(env!("CARGO_MANIFEST_DIR"), "/../cli/python"));
        fs::write(self.home().home().join("config.toml"), "build.slots = 0").unwrap();
        assert_eq!(run(&mut command).ok(), "[(0, True), (1, True), (4, True)]");
        assert!(self.succeeded() > before);
    }

    /// Returns the number of results that the known workers have delivered.
    fn succeeded(&self) -> u64 {
        let status = json_of(&self.home().ok(["status", "--json"]));
        status["peers"].as_array().unwrap().iter().map(|it| leasing::number(it, "succeeded")).sum()
    }

    /// Checks that the workers of a burst build Lua and a package in C++, and run Python functions.
    #[track_caller]
    fn assert_bursts(&self, arguments: &[&str], environment: &[(&str, &str)]) {
        let Some(lua) = Project::source("lua5.4") else { return };
        let burst = self
            .burst(&[&["--max=1", "--slots=2", "--idle-exit=5m"], arguments].concat(), environment);
        // Work for which a start pays.
        let mut demand = self.start_thunks();
        wait_until("a worker", || {
            self.members().iter().any(|it| it["profile"]["isolation"] == "mapped")
        });
        assert!(demand.wait().unwrap().success());
        self.assert_builds(&lua, "make -j4 -C src all CFLAGS=-g");
        self.assert_builds(&Project::made([("Makefile", GOOGLETEST)]), "make -j4");
        self.assert_maps();
        burst.interrupt();
    }

    fn start_thunks(&self) -> std::process::Child {
        let line =
            "for n in $(seq 8); do mesh run -q --remote-only -i /bin/sh -- sleep 1.$n & done; wait";
        script(self.home(), self.home().home(), line).spawn().unwrap()
    }
}

#[test]
fn a_confined_worker_builds_only_for_those_who_accept_it() {
    let Some(mut desk) = accepting() else { return };
    let home = MeshHome::new();
    let refused = confined_worker(&desk, &home, &[]).wait();
    assert!(refused.code == Some(69) && refused.stderr.contains("do not work"), "{refused:?}");
    let mut worker = confined_worker(&desk, &home, &["--engine=any"]);
    worker.wait_for_line("with --min-isolation mapped");
    desk.node().wait_for_line("walled connected");
    desk.assert_builds(&Project::units(2), "make -j2 ROUND=1");
    assert_eq!(desk.members()[0]["profile"]["isolation"], "mapped");
    worker.interrupt();

    let (strict, start) = (Desk::new(), home.home().join("start"));
    let line =
        "exec \"${0%/*}/confined\" \"$MESH\" \"$@\" --engine=any --listen=/ip4/127.0.0.1/tcp/0";
    run(script(&home, home.home(), "printf '#!/bin/sh\\n%s\\n' \"$0\" > start; chmod +x start")
        .arg(line))
    .ok();
    let target = format!("exec:{}", start.display());
    let mut burst = strict.burst(&[&target, "--max=1"], &[("MESH", binary().to_str().unwrap())]);
    let _demand = strict.demand();
    burst.wait_for_line("`mesh join --min-isolation mapped`");
    assert_eq!(strict.succeeded(), 0);
}

#[test]
fn paths_are_not_mapped_on_a_machine_that_lasts() {
    let home = MeshHome::new();
    home.ok(["init"]);
    let joined = NodeProcess::join(&home, &["--engine", "mapped"]).wait();
    assert!(joined.code == Some(69) && joined.stderr.contains("protects nothing"), "{joined:?}");
}

#[test]
fn a_node_starts_and_runs_commands_without_netlink_or_prctl() {
    if !is_root_with(&["unshare", "ip"]) {
        return;
    }
    let home = MeshHome::new();
    confiner(home.home());
    let steps = "mesh init > /dev/null; mesh join --detach; mesh invite > /dev/null; mesh xargs echo ::: a; mesh stop";
    let line = format!(
        "exec unshare --net sh -ec 'ip link set lo up; exec ./confined sh -ec \"{steps}\"'"
    );
    assert_eq!(run(&mut script(&home, home.home(), &line)).ok(), "a");
}

#[test]
fn a_worker_that_cannot_execute_says_so_before_it_joins() {
    if !is_root_with(&["unshare", "mount"]) {
        return;
    }
    let (desk, home) = (Desk::new(), MeshHome::new());
    let line = "mkdir tmp; exec unshare --mount sh -ec 'mount -t tmpfs -o noexec tmpfs tmp
        TMPDIR=$PWD/tmp exec mesh join --ephemeral --engine any --listen /ip4/127.0.0.1/tcp/0'";
    let ended = run(script(&home, home.home(), line).env("MESH_TICKET", desk.ticket()));
    assert!(ended.code == Some(69) && ended.stderr.contains("mounted with noexec"), "{ended:?}");
    assert!(desk.members().is_empty());
}

#[test]
fn clang_rustc_ffmpeg_and_python_run_with_mapped_paths() {
    let Some(mut desk) =
        accepting().filter(|_| ["clang", "ffmpeg"].into_iter().all(skip::has_program))
    else {
        return;
    };
    let home = MeshHome::new();
    let _worker = confined_worker(&desk, &home, &["--engine=mapped"]);
    desk.node().wait_for_line("walled connected");
    let rules = "all: app\n\tstrip -o small app\napp: a.o\n\tclang++ -fuse-ld=lld a.o -o app\na.o: a.cc\n\tclang++ -g -c a.cc\n";
    let source = "#include <iostream>\nint main() { std::cout << 1; }\n";
    desk.assert_builds(&Project::made([("Makefile", rules), ("a.cc", source)]), "make");
    let manifest = "[package]\nname = 'a'\nversion = '1.0.0'\nedition = '2021'\n[workspace]\n";
    let mut package = Project::made([
        ("Cargo.toml", manifest),
        ("src/main.rs", "fn main() { println!(\"a\"); }\n"),
    ]);
    ["target/.rustc_info.json", "target/release/build/*/*/fingerprint"]
        .into_iter()
        .for_each(|it| package.ignore(it));
    crate::equivalence::trials::crates::variables()
        .into_iter()
        .for_each(|(name, it)| package.set(name, it));
    desk.assert_builds(&package, "cargo build --release --offline");
    let before = desk.succeeded();
    let line = "encode='ffmpeg -v error -i in.mkv -threads 1 -c:v libx264 -bitexact'
        ffmpeg -v error -f lavfi -i testsrc=d=1 -c:v ffv1 in.mkv; $encode plain.mp4
        mesh run -q --remote-only -i in.mkv -o out.mp4 -- $encode out.mp4; cmp plain.mp4 out.mp4";
    run(&mut script(desk.home(), home.home(), line)).ok();
    assert_eq!(desk.succeeded(), before + 1);
    desk.assert_maps();
}

#[test]
fn workers_build_in_a_container_without_root_capabilities_or_a_writable_root() {
    let (Some(podman), Some(desk)) = (Podman::new(), accepting()) else { return };
    desk.assert_bursts(&[&["podman", "--"], &RESTRICTED[..]].concat(), &podman.environment());
}

#[test]
fn workers_build_under_gvisor() {
    let (Some(podman), Some(desk)) = (Podman::new(), accepting()) else { return };
    if skip::has_program("runsc") {
        let runtime =
            ["--runtime=runsc", "--runtime-flag=network=host", "--runtime-flag=ignore-cgroups"];
        desk.assert_bursts(&[&["podman", "--"], &runtime[..]].concat(), &podman.environment());
    }
}

/// Starts the image with its own command in the emulator of AWS, and returns the target of a burst.
fn lambda(podman: &Podman, tools: &Path, timeout_s: u32) -> Option<(NodeProcess, String)> {
    fs::copy(emulator("aws-lambda-rie")?, tools.join("emulator")).unwrap();
    confiner(tools);
    run(Command::new("chmod").arg("755").arg(tools)).ok();
    let (port, api) = (free_port(), format!("127.0.0.1:{}", free_port()));
    let line = format!(
        "exec podman run --rm {} --volume={}:/tools:ro --env=AWS_LAMBDA_FUNCTION_TIMEOUT={timeout_s} \
         --env=AWS_LAMBDA_RUNTIME_API={api} --entrypoint=/tools/confined localhost/mesh /tools/emulator \
         --runtime-interface-emulator-address 127.0.0.1:{port} --runtime-api-address {api} /usr/bin/mesh join --ephemeral",
        RESTRICTED.join(" "),
        tools.display()
    );
    let emulator = NodeProcess::start(&mut podman.script(&line));
    wait_for_port(port);
    Some((
        emulator,
        format!("lambda:http://127.0.0.1:{port}/2015-03-31/functions/function/invocations"),
    ))
}

#[test]
fn workers_build_under_the_restrictions_of_lambda() {
    let (Some(podman), Some(desk), tools) =
        (Podman::new(), accepting(), tempfile::tempdir().unwrap())
    else {
        return;
    };
    let Some((_emulator, target)) = lambda(&podman, tools.path(), 900) else { return };
    desk.assert_bursts(&[&target], &[]);
}

#[test]
fn a_function_that_reaches_its_time_limit_loses_only_time() {
    let (Some(podman), Some(desk), tools) =
        (Podman::new(), accepting(), tempfile::tempdir().unwrap())
    else {
        return;
    };
    let Some((_emulator, target)) = lambda(&podman, tools.path(), 8) else { return };
    let (project, line) = (Project::made([("Makefile", GOOGLETEST)]), "make -j4 CXXFLAGS=-O1");
    let expected = leasing::plain(&project, line);
    let burst = desk.burst(&[&target, "--max=1", "--slots=2"], &[]);
    let (said, report) =
        leasing::end(&project, leasing::start(&project, desk.home(), &["--slots", "0"], line));
    project.snapshot().differences(&expected, &[]).assert_none(&said.stderr);
    assert!(
        leasing::elsewhere(&report).0 > 0 && leasing::number(&report, "failed") == 0,
        "{said:?}"
    );
    burst.ask_to_end();
    let ended = burst.wait();
    assert!(ended.stderr.matches("starting 1 worker").count() > 1, "{ended:?}");
}
