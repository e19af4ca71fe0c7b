//! Tools that are parallel by default run as many jobs as the mesh can use.

use mesh_tests::{ProcessCounter, Project, With, descendants_named, skip, target, wait_until};

use crate::build::rust_macros::with_cargo;
use crate::scheduling::leasing::{Cluster, end, plain, start};

/// Number of compiles. The build tools start fewer, because [`one_core`] hides all cores but one from them.
const COUNT: usize = 8;

fn sources() -> impl Iterator<Item = (String, String)> {
    (0..COUNT).map(|number| (format!("{number}.c"), format!("int a{number};\n")))
}

fn ninja_project(command: &str) -> Project {
    let steps =
        String::from_iter((0..COUNT).map(|number| format!("build {number}.o: make {number}.c\n")));
    let rules = format!("rule make\n  command = {command}\n  description = step\n{steps}");
    let mut project = Project::made(sources().chain([("build.ninja".to_owned(), rules)]));
    project.ignore(".ninja_log");
    project
}

/// Restricts this test and its children to one core.
fn one_core() {
    let mut cores = rustix::thread::CpuSet::new();
    cores.set(rustix::thread::sched_getcpu());
    rustix::thread::sched_setaffinity(None, &cores).unwrap();
}

/// Builds on a worker that begins only when all steps wait at once. Returns the standard output.
fn build_at_once(cluster: &Cluster, project: &Project, line: &str, program: &str) -> String {
    let worker = &cluster.workers[0].0;
    worker.ok(["pause"]);
    let child = start(project, cluster.home(), &["--slots", "0"], line);
    wait_until("all calls", || descendants_named(child.id(), program) >= COUNT);
    worker.ok(["resume"]);
    end(project, child).0.stdout
}

fn ninjas() -> Vec<String> {
    let newest = target().join("python/bin/ninja");
    let found = [
        skip::has_program("ninja").then(|| "ninja".to_owned()),
        newest.exists().then(|| newest.display().to_string()),
    ];
    if found[1].is_none() {
        skip::missing("ninja 1.13: run tests/prepare/python");
    }
    found.into_iter().flatten().collect()
}

#[test]
fn every_ninja_gets_the_width_of_the_mesh_and_prints_the_same() {
    one_core();
    for ninja in ninjas() {
        let mut project = ninja_project("gcc -c $in");
        project.set("NINJA_STATUS", "%f ");
        let expected = plain(&project, &ninja);
        let printed = build_at_once(&Cluster::with(1, "worker"), &project, &ninja, "gcc");
        project.snapshot().differences(&expected, &[]).assert_none(&ninja);
        assert_eq!(printed, String::from_iter((1..=COUNT).map(|it| format!("{it} step\n"))));
    }
}

#[test]
fn cmake_and_meson_pass_the_width_on() {
    let names = Vec::from_iter(sources().map(|(name, _)| name));
    let lists = format!(
        "cmake_minimum_required(VERSION 3.16)\nproject(p C)\nadd_library(a {})\n",
        names.join(" ")
    );
    let meson = format!("project('p', 'c')\nstatic_library('a', '{}')\n", names.join("', '"));
    one_core();
    for (file, text, configure, line) in [
        ("CMakeLists.txt", lists, "CC=gcc cmake -G Ninja -B b", "cmake --build b"),
        ("meson.build", meson, "CC=gcc meson setup b", "meson compile -C b"),
    ] {
        if !skip::has_program("ninja") || !line.split(' ').take(1).all(skip::has_program) {
            continue;
        }
        let project =
            Project::made(sources().chain([(file.to_owned(), text)])).configured(configure);
        build_at_once(&Cluster::with(1, "worker"), &project, line, "gcc");
        assert!(project.directory().join("b/liba.a").exists());
    }
}

#[test]
fn cargo_gets_the_width_of_the_mesh() {
    let crates = (0..COUNT).flat_map(|number| {
        let manifest = format!("[package]\nname = 'c{number}'\nedition = '2021'\n");
        [
            (format!("c{number}/Cargo.toml"), manifest),
            (format!("c{number}/src/lib.rs"), String::new()),
        ]
    });
    let workspace =
        ("Cargo.toml".to_owned(), "[workspace]\nresolver = '2'\nmembers = ['c*']\n".to_owned());
    let project = with_cargo(Project::made(crates.chain([workspace])));
    let cluster = Cluster::with(1, "worker");
    one_core();
    cluster.workers[0].0.ok(["pause"]);
    let mut child = start(&project, cluster.home(), &["--slots", "0"], "cargo build -q --offline");
    let status = || {
        serde_json::from_str::<serde_json::Value>(&cluster.home().ok(["status", "--json"])).unwrap()
    };
    wait_until("all crates", || status()["wanted"] == COUNT);
    child.kill().unwrap();
    child.wait().unwrap();
}

#[test]
fn a_number_of_jobs_of_the_user_wins() {
    let cluster = Cluster::with(1, "worker");
    for ninja in ninjas() {
        let project = ninja_project("gcc -c $in");
        let mut child = start(&project, cluster.home(), &[], &format!("{ninja} -j1"));
        assert!(ProcessCounter::new(&child, &["sh"]).until_end(&mut child) <= 1);
        end(&project, child);
    }
}

#[test]
fn local_commands_of_a_wide_build_take_turns() {
    let cluster = Cluster::with(1, "worker");
    for ninja in ninjas() {
        let project = ninja_project("perl -e '1 while (times)[0] < 0.1' | perl -ne 1 > $out");
        let mut child = start(&project, cluster.home(), &["--slots", "2"], &ninja);
        let most = ProcessCounter::new(&child, &["perl"]).until_end(&mut child);
        end(&project, child);
        assert!((2..=4).contains(&most), "two pipelines, but {most} programs");
    }
}

#[test]
fn a_make_in_a_recipe_of_ninja_stays_serial() {
    let cluster = Cluster::with(1, "worker");
    for ninja in ninjas() {
        let rules = "rule make\n  command = make\nbuild flags: make\n";
        let makefile = "flags: ; @echo '$(filter -j%,$(MFLAGS))' > $@\n";
        let project = Project::made([("build.ninja", rules), ("Makefile", makefile)]);
        project.reset();
        assert_eq!(
            project.build(With::Lazy(cluster.home()), &ninja).ok().snapshot.file("flags"),
            b"\n"
        );
    }
}
