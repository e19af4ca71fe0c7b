//! `mesh sim`: its output and files, which depend only on the scenario and the seeds.

use std::fs;
use std::path::{Path, PathBuf};

use mesh_tests::{Finished, MeshHome, Project, binary, finished};
use serde_json::Value;

/// Twelve tasks of one second on four cores, which take three seconds with any seed.
const SCENARIO: &str = r#"title = "Twelve seconds of work"
seeds = 3

[platform]
control = "0 ms"

[[platform.hosts]]
name = "worker"
count = 2
cores = 2
memory = "1 GB"

[workload]
kind = "bag"
tasks = 12
work = 1

[policy]
name = "fifo"
"#;

struct Place {
    mesh: MeshHome,
    directory: tempfile::TempDir,
}

impl Place {
    fn new() -> Self {
        Self { mesh: MeshHome::new(), directory: tempfile::tempdir().unwrap() }
    }

    fn scenario(&self, text: &str) -> PathBuf {
        let path = self.directory.path().join("scenario.toml");
        fs::write(&path, text).unwrap();
        path
    }

    fn sim(&self, command: &str, scenario: &Path, more: &[&str]) -> Finished {
        let path = scenario.to_str().unwrap();
        self.mesh.run(["sim", command, path].iter().chain(more))
    }

    /// Returns the files that a run with this number of threads writes.
    fn written(&self, scenario: &Path, threads: &str) -> [Vec<u8>; 4] {
        let out = self.directory.path().join(format!("out-{threads}"));
        let arguments = ["sim".as_ref(), "run".as_ref(), scenario.as_os_str(), "--out".as_ref()];
        let mut command = self.mesh.command(arguments.into_iter().chain([out.as_os_str()]));
        finished(command.env("RAYON_NUM_THREADS", threads).output().unwrap()).ok();
        ["summary.csv", "tasks.csv", "trace.json", "report.html"]
            .map(|name| fs::read(out.join(name)).unwrap())
    }
}

#[test]
fn a_simple_run_has_the_expected_makespan() {
    let place = Place::new();
    let run = place.sim("run", &place.scenario(SCENARIO), &["--json"]).ok();
    let run: Value = serde_json::from_str(&run).unwrap();
    assert_eq!(run["seeds"], 3);
    let makespan = run["columns"]["makespan_s"]["mean"].as_f64().unwrap();
    assert!((makespan - 3.0).abs() < 1e-9, "{run}");
}

#[test]
fn a_mix_reports_the_slowdown_of_each_user() {
    let place = Place::new();
    let late =
        "[[workload]]\nname = 'late'\nkind = 'bag'\nwork = 1\narrivals = { count = 1, start = 1 }";
    let scenario = place.scenario(&(SCENARIO.replace("[workload]", "[[workload]]") + late));
    let out = place.directory.path().join("out");
    let run = place.sim("run", &scenario, &["--json", "--out", out.to_str().unwrap()]).ok();
    let user = &serde_json::from_str::<Value>(&run).unwrap()["users"][1];
    assert_eq!((&user["user"], &user["workload"]), (&1.into(), &"late".into()));
    assert_eq!(user["slowdown_mean"]["mean"], 3.0);
    assert_eq!(fs::read_to_string(out.join("users.csv")).unwrap().lines().count(), 1 + 3 * 2);
    let shown = place.sim("run", &scenario, &[]).stderr;
    assert!(shown.lines().any(|it| it.contains(" 3.00000 ") && it.ends_with("late")), "{shown}");
}

#[test]
fn the_number_of_threads_does_not_change_the_files() {
    let place = Place::new();
    let random =
        SCENARIO.replace("work = 1\n", "work = { distribution = \"exponential\", mean = 1 }\n");
    let scenario = place.scenario(&random);
    let written = place.written(&scenario, "1");
    assert!(written == place.written(&scenario, "2"), "a second thread changed a file");
    let [summary, tasks, trace, report] = written;
    let trace: Value = serde_json::from_slice(&trace).unwrap();
    assert_eq!(trace["otherData"]["simulated"]["seed"], 1);
    assert!(String::from_utf8(report).unwrap().contains("Twelve seconds of work</title>"));
    let summary = String::from_utf8(summary).unwrap();
    assert_eq!(
        summary.lines().count(),
        1 + 3,
        "expected a header and a row for each seed: {summary}"
    );
    assert_eq!(String::from_utf8(tasks).unwrap().lines().count(), 1 + 12);
}

#[test]
fn a_sweep_writes_a_table_and_a_report() {
    let place = Place::new();
    let out = place.directory.path().join("sweep");
    let more = ["--over", "platform.hosts.0.count=1,2", "--out", out.to_str().unwrap()];
    let said = place.sim("sweep", &place.scenario(SCENARIO), &more).ok();
    assert_eq!(Path::new(said.trim_end()), out.join("summary.csv"));
    let report = fs::read_to_string(out.join("report.html")).unwrap();
    assert!(report.contains("2 combinations, 3 seeds each"), "{report}");
}

#[test]
fn a_run_that_reaches_its_horizon_writes_its_results_and_fails() {
    let place = Place::new();
    let out = place.directory.path().join("out");
    let more =
        ["--set", "horizon=1.5", "--set", "policy.estimates=blind", "--out", out.to_str().unwrap()];
    let said = place.sim("run", &place.scenario(SCENARIO), &more);
    assert_eq!(said.code, Some(1), "{said:?}");
    for part in
        ["8 tasks are not done at the horizon of 1.5 s", "warning: policy.estimates has no effect"]
    {
        assert!(said.stderr.contains(part), "{part:?} in {said:?}");
    }
    let run: Value = serde_json::from_slice(&fs::read(out.join("run.json")).unwrap()).unwrap();
    assert_eq!(run["columns"]["unfinished_tasks"]["mean"], 8.0);
    assert_eq!(run["provenance"]["seeds"], serde_json::json!([1, 2, 3]));
    assert_eq!(run["provenance"]["version"], env!("CARGO_PKG_VERSION"));
}

#[test]
fn a_simulation_that_does_not_fit_into_memory_is_refused() {
    let place = Place::new();
    let script =
        "ulimit -v 1500000 && exec \"$0\" sim run \"$1\" --seeds 1 --set workload.tasks=7000000";
    let mut command = std::process::Command::new("sh");
    command.args(["-c", script]).arg(binary()).arg(place.scenario(SCENARIO));
    let said = finished(
        command.env("MESH_HOME", place.mesh.home()).env("RAYON_NUM_THREADS", "1").output().unwrap(),
    );
    assert!(matches!(said.code, Some(1 | 65)) && said.stderr.contains("memory"), "{said:?}");
}

#[test]
fn validate_counts_hosts_and_tasks() {
    let place = Place::new();
    let found = place.sim("validate", &place.scenario(SCENARIO), &["--json"]).ok();
    let found: Value = serde_json::from_str(&found).unwrap();
    assert_eq!(found["hosts"], 2);
    assert_eq!(found["cores"], 4);
    assert_eq!(found["tasks"], 12);
    assert_eq!(found["work_s"], 12.0);
    assert_eq!(found["critical_path_s"], 1.0);
}

#[test]
fn an_error_in_a_scenario_names_the_line_and_the_allowed_values() {
    let place = Place::new();
    let scenario = place.scenario(&SCENARIO.replace("\"fifo\"", "\"fastest\""));
    let line = SCENARIO.lines().position(|line| line.contains("fifo")).unwrap() + 1;
    for command in ["run", "validate"] {
        let said = place.sim(command, &scenario, &[]);
        assert_eq!(said.code, Some(65), "{said:?}");
        for part in [format!("scenario.toml:{line}: policy.name: "), "critical-path".to_owned()] {
            assert!(said.stderr.contains(&part), "{part:?} in {said:?}");
        }
    }
}

#[test]
fn validate_refuses_a_task_that_fits_no_host() {
    let place = Place::new();
    let scenario = place.scenario(&SCENARIO.replace("work = 1\n", "work = 1\nmemory = \"2 GB\"\n"));
    let said = place.sim("validate", &scenario, &[]);
    assert_eq!(said.code, Some(65), "{said:?}");
    assert!(said.stderr.contains("12 tasks need more memory than any host has"), "{said:?}");
}

#[test]
fn only_the_protocol_fidelity_simulates_messages() {
    let place = Place::new();
    let scenario = place.scenario(SCENARIO);
    let column = |fidelity: &str, column: &str| {
        let run = place.sim("run", &scenario, &["--json", "--set", fidelity]).ok();
        let run: Value = serde_json::from_str(&run).unwrap();
        run["columns"][column]["mean"].as_f64().unwrap_or_else(|| panic!("no {column} in {run}"))
    };
    assert_eq!(column("fidelity=fast", "messages"), 0.0);
    assert!(column("fidelity=protocol", "messages") > 12.0);
    let asked = column("fidelity=protocol", "makespan_s");
    assert!((3.0..4.0).contains(&asked), "{asked}");
}

#[test]
fn replay_simulates_a_recorded_build() {
    let (project, mesh) = (Project::own("slow"), MeshHome::new());
    let mut command = project.command(binary());
    command.env("MESH_HOME", mesh.home()).args(["build", "--local", "--trace", "trace.json", "--"]);
    finished(command.arg("make").output().unwrap()).ok();
    let trace = project.directory().join("trace.json");
    let trace = trace.to_str().unwrap();
    let replay = |more: &[&str]| {
        let said = mesh.run(["sim", "replay", trace, "--json"].iter().chain(more)).ok();
        serde_json::from_str::<Value>(&said).unwrap()
    };
    let column = |run: &Value, column: &str| run["columns"][column]["mean"].as_f64().unwrap();
    let alone = replay(&["--hosts", "0", "--set", "platform.hosts.0.cores=1"]);
    assert_eq!(alone["recorded"]["runs"], 6, "five compiles and a link");
    assert_eq!(alone["notes"], serde_json::json!([]), "the recording is incomplete");
    assert_eq!((column(&alone, "tasks"), column(&alone, "bytes_moved")), (6.0, 0.0));
    let common = ["--hosts", "3", "--set", "platform.hosts.1.cache=common"];
    let helped = replay(&[&common[..], &["--set", "platform.hosts.0.cores=1"]].concat());
    assert!(column(&helped, "makespan_s") < column(&alone, "makespan_s"), "{helped} {alone}");
    // The tools, which every step needs, are larger than the sources.
    let cold = replay(&["--hosts", "3", "--set", "platform.hosts.0.cores=1"]);
    assert!(column(&cold, "bytes_moved") > 1e7, "{cold}");
}

#[test]
fn replay_refuses_a_file_that_is_not_a_trace() {
    let place = Place::new();
    let said = place.sim("replay", &place.scenario("{\"traceEvents\": []}"), &[]);
    assert_eq!(said.code, Some(65), "{said:?}");
    assert!(said.stderr.contains("not a trace of mesh build"), "{said:?}");
    let said = place.mesh.run(["sim", "replay", "nowhere.json"]);
    assert_eq!(said.code, Some(66), "{said:?}");
}

#[test]
fn calibrate_needs_a_recording_of_thunks_that_do_nothing() {
    let place = Place::new();
    let traces = Path::new(env!("CARGO_MANIFEST_DIR")).join("../simulations/scenarios/traces");
    let calibrate = |name: &str| {
        let trace = traces.join(name);
        place.mesh.run([
            "sim",
            "calibrate",
            trace.to_str().unwrap(),
            "--cores",
            "2",
            "--lease",
            "0.7",
        ])
    };
    let machine = calibrate("nothing.json").ok();
    assert!(machine.contains("lease = \"0.700 ms\"\nsandbox = \"6.8"), "{machine}");
    let scenario = format!("fidelity = \"protocol\"\n{SCENARIO}\n{machine}");
    let counted = place.sim("validate", &place.scenario(&scenario), &[]).ok();
    assert!(counted.contains("12 tasks"), "{counted}");
    let said = calibrate("sleeps.json");
    assert_eq!(said.code, Some(65), "{said:?}");
    assert!(said.stderr.contains("record programs that do nothing"), "{said:?}");
}
