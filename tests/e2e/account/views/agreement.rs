//! The five commands take the same options, and all views of one call have the same counts.

use std::fs;
use std::os::unix::process::ExitStatusExt;

use mesh_tests::{MeshHome, Project, TestMesh, binary, finished, wait_until};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

use super::dashboard::Dashboard;
use super::{pool, project};

/// Runs mesh in a project, and returns its messages.
fn mesh(project: &Project, home: &MeshHome, line: &str) -> String {
    let mut command = project.command(binary());
    let done =
        finished(command.env("MESH_HOME", home.home()).args(line.split(' ')).output().unwrap());
    assert_eq!(done.code, Some(0), "{line}: {done:?}");
    done.stderr
}

fn counts(totals: &Value) -> Value {
    json!([totals["run"], totals["elsewhere"], totals["reused"], totals["saved_ms"]])
}

/// Returns the counts of `mesh stats`, over all kinds of steps.
fn statistics(home: &MeshHome) -> Value {
    let all: Value = serde_json::from_str(&home.ok(["stats", "--json"])).unwrap();
    let sum = |key: &str| {
        [&all, &all["commands"], &all["tests"]]
            .iter()
            .filter_map(|it| it[key].as_u64())
            .sum::<u64>()
    };
    let run = sum("executed") + sum("here") + sum("elsewhere") - all["elsewhere"].as_u64().unwrap();
    json!([run, sum("elsewhere"), sum("reused"), all["saved_ms"]])
}

#[test]
fn all_views_of_each_command_agree() {
    let members = TestMesh::on_loopback(2);
    let home = members.home(0);
    let project = project(2);
    let dashboard = Dashboard::start(home);
    project.edit("printf 'true 1\\ntrue 2\\n' > checks");
    mesh(&project, home, "infer -- gcc -O1 -c main.c -o later.o");
    let files = ["report", "trace"].map(|name| project.outside().join(name));
    for (command, rest, [run, elsewhere, reused], line) in [
        ("build --remote-only", "-- make -s", [5, 5, 0], "5 run, 5 on 1 peer, 0 reused"),
        ("build --slots 1", "-- make -sB main.o", [0, 0, 1], "0 run, 1 reused"),
        ("force --remote-only", "later.o", [1, 1, 0], "1 run, 1 on 1 peer, 0 reused"),
        ("xargs --slots 0", "echo ::: a b", [2, 2, 0], "2 run, 0 reused, 2 by other members"),
        ("xargs --local", "echo ::: a c", [1, 0, 1], "1 run, 1 reused"),
        ("test --slots 0", "lines checks", [2, 2, 0], "2 run, 2 by other members, 0 cached"),
        ("test --slots 1", "lines checks", [0, 0, 2], "0 run, 2 cached"),
        ("run --slots 0", "-- echo d", [1, 1, 0], "1 run by n1, 0 reused"),
        ("run --local", "--sandbox -- echo e", [1, 0, 0], "1 run, 0 reused"),
    ] {
        home.ok(["stats", "--zero"]);
        let [report, trace] = files.each_ref().map(|it| it.display());
        let said =
            mesh(&project, home, &format!("{command} --report {report} --trace {trace} {rest}"));
        assert!(said.contains(line), "{command}: {said}");
        let [mut report, trace] = files
            .each_ref()
            .map(|it| serde_json::from_slice::<Value>(&fs::read(it).unwrap()).unwrap());
        report["run"] = report["executed"].clone();
        let mut views =
            vec![counts(&report), counts(&trace["otherData"]["totals"]), statistics(home)];
        if !command.starts_with("run") {
            views.push(counts(&dashboard.get(&format!("builds/{}", report["id"].as_str().unwrap()))["build"]["end"]));
            views.push(counts(&pool(home)["builds"][0]["totals"]));
        }
        assert!(
            views.iter().all(|it| *it == json!([run, elsewhere, reused, report["saved_ms"]])),
            "{command}: {views:?}"
        );
        let drawn = trace["traceEvents"]
            .as_array()
            .unwrap()
            .iter()
            .filter(|it| it["ph"] == "X" && it["pid"] != 1);
        let by_peers =
            report["peers"].as_array().unwrap().iter().filter_map(|it| it["executed"].as_u64());
        assert_eq!([drawn.count() as u64, by_peers.sum()], [elsewhere; 2], "{command}: {report}");
        let parts = report["time_ms"].as_object().unwrap().values().filter_map(Value::as_u64);
        assert_eq!(report["wall_ms"], parts.sum::<u64>(), "{command}: {report}");
    }
}

#[test]
fn single_calls_are_listed_as_a_build() {
    let home = MeshHome::new();
    let project = project(1);
    let dashboard = Dashboard::start(&home);
    for source in ["main.c", "unit0.c", "main.c"] {
        mesh(&project, &home, &format!("gcc -c {source}"));
    }
    wait_until("the last call is listed", || dashboard.get("builds")[0]["end"]["reused"] == 1);
    let builds = dashboard.get("builds");
    let sum = |key: &str| {
        builds.as_array().unwrap().iter().filter_map(|it| it["end"][key].as_i64()).sum::<i64>()
    };
    assert_eq!(builds[0]["command"], "single calls");
    assert_eq!((statistics(&home), sum("run")), (json!([2, 0, 1, sum("saved_ms")]), 2));
}

#[test]
fn an_interrupted_force_leaves_its_report_and_its_totals() {
    let home = MeshHome::new();
    let project = project(1);
    let dashboard = Dashboard::start(&home);
    mesh(&project, &home, "infer -- make HOLD=1 unit0.o");
    let mut force = home
        .command(["force", "--report", "report", "unit0.o"])
        .current_dir(project.directory())
        .spawn()
        .unwrap();
    wait_until("the thunk runs", || dashboard.get("builds")[0]["state"] == "running");
    kill_process(Pid::from_child(&force), Signal::TERM).unwrap();
    assert_eq!(force.wait().unwrap().signal(), Some(Signal::TERM.as_raw()));
    let report: Value =
        serde_json::from_slice(&fs::read(project.directory().join("report")).unwrap()).unwrap();
    let build = &dashboard.get("builds")[0];
    assert_eq!(
        json!([build["state"], build["end"]["elapsed_ms"]]),
        json!(["interrupted", report["wall_ms"]])
    );
}

#[test]
fn control_characters_in_tests_and_reasons_stay_text() {
    let home = MeshHome::new();
    let project = Project::made([("checks", "false \x1b[31m\n"), ("a.c", "")]);
    let run = |words: &[&str]| {
        finished(home.command(words).current_dir(project.directory()).output().unwrap())
    };
    let failure = run(&["test", "lines", "checks"]).stdout;
    assert!(failure.contains("[31m") && !failure.contains('\x1b'), "{failure:?}");
    run(&["build", "--", "gcc", "--a\nforged", "-c", "a.c"]);
    assert!(home.ok(["stats"]).contains("--a\\nforged"));
}
