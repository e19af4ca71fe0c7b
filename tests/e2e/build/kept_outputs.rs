//! Builds with `--targets-only` and `mesh force FILE`, whose intermediates stay on workers.

use std::fs;
use std::process::Stdio;

use mesh_tests::{Finished, Project, binary, finished};
use serde_json::Value;

use crate::scheduling::leasing::{Cluster, end, number, plain, start};

const MAKEFILE: &str = "app: main.o libab.a\n\tcc -o $@ $^\nlibab.a: a.o b.o\n\tar rcD $@ $^\n";

const TARGET: [&str; 4] = ["--slots", "0", "--targets-only", "app"];

fn project() -> Project {
    Project::made([
        ("Makefile", MAKEFILE),
        ("main.c", "extern char a[], b[];\nint main(void) { return a[0] + b[0] - 3; }\n"),
        ("a.c", "char a[100000] = {1};\n"),
        ("b.c", "char b[100000] = {2};\n"),
    ])
}

fn mesh(project: &Project, cluster: &Cluster, arguments: &[&str]) -> Finished {
    let mut command = project.command(binary());
    command.env("MESH_HOME", cluster.home().home()).args(arguments).stdin(Stdio::null());
    let done = finished(command.output().unwrap());
    assert_eq!(done.code, Some(0), "{done:#?}");
    done
}

fn received(cluster: &Cluster) -> u64 {
    let status: Value = serde_json::from_str(&cluster.home().ok(["status", "--json"])).unwrap();
    status["peers"].as_array().unwrap().iter().map(|peer| number(peer, "received_bytes")).sum()
}

fn app(project: &Project) -> Vec<u8> {
    fs::read(project.directory().join("app")).unwrap()
}

#[test]
fn only_the_target_comes_down_and_the_other_files_follow_on_demand() {
    let (project, cluster) = (project(), Cluster::with(2, "worker"));
    let expected = plain(&project, "make");
    let (_, report) = end(&project, start(&project, cluster.home(), &TARGET, "make"));
    assert_eq!(number(&report, "executed"), 5, "{report}");
    assert!(app(&project) == expected.file("app"));
    assert_eq!(received(&cluster), app(&project).len() as u64);
    cluster.home().ok(["store", "verify"]);

    let rest = mesh(&project, &cluster, &["force", "main.o", "a.o", "b.o", "libab.a"]);
    assert!(rest.stderr.contains(", 0 run"), "{rest:?}");
    project.snapshot().differences(&expected, &[]).assert_none(&rest.stderr);
}

#[test]
fn intermediates_are_made_again_after_their_worker_is_killed() {
    let (project, mut cluster) = (project(), Cluster::with(1, "worker"));
    let expected = plain(&project, "make");
    project.reset();
    // The build makes the archive, waits for the test, and only then needs the object in it.
    let script = "make app && cat libab.a > /dev/null && echo made >&2 && read -r _";
    let mut command = project.command(binary());
    command.env("MESH_HOME", cluster.home().home()).arg("build").args(TARGET);
    command.args(["a.o", "--", "sh", "-c", script]).stdin(Stdio::piped());
    let mut build = command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
    let mut lines = std::io::BufRead::lines(std::io::BufReader::new(build.stderr.take().unwrap()));
    assert!(lines.any(|line| line.unwrap() == "made"));
    cluster.grow();
    cluster.workers[0].1.kill();
    std::io::Write::write_all(&mut build.stdin.take().unwrap(), b"\n").unwrap();
    let said: Vec<String> = lines.map(Result::unwrap).collect();
    assert!(build.wait().unwrap().success(), "{said:?}");
    let after = project.snapshot();
    assert!(["app", "a.o"].iter().all(|it| after.file(it) == expected.file(it)), "{said:?}");
    cluster.workers[1].1.wait_for_line("a.c");
}
