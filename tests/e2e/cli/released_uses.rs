//! The examples of the released manuals, and other uses of earlier releases, work with this program.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;

use mesh_tests::{MeshHome, Network, NodeProcess, Project, binary, finished};
use serde_json::{Value, json};

use super::examples::CLEANUP;
use super::released::{RELEASED, VERSIONS, json_of};

const SIMULATIONS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../simulations");

/// Returns the different examples of all releases that have this key.
fn examples(key: &str) -> Vec<Value> {
    let texts =
        VERSIONS.map(|it| fs::read_to_string(format!("{RELEASED}/examples/{it}.jsonl")).unwrap());
    assert!(texts.iter().all(|text| text.contains(&format!("{{\"{key}\":"))));
    let lines = BTreeSet::from_iter(texts.iter().flat_map(|text| text.lines()));
    let all = lines.into_iter().map(|line| serde_json::from_str::<Value>(line).unwrap());
    all.filter(|example| example.get(key).is_some()).collect()
}

#[test]
fn the_command_lines_of_the_manuals_parse() {
    let mesh = MeshHome::new();
    for example in examples("words") {
        let words = example["words"].as_array().unwrap().iter().map(|it| it.as_str().unwrap());
        let done = mesh.run(["config", "check", "--"].into_iter().chain(words));
        assert!(
            done.code == Some(0) || done.stderr.contains("uses no settings"),
            "{example}: {done:?}"
        );
    }
}

#[test]
fn the_settings_and_scenarios_of_the_manuals_open() {
    for example in examples("file") {
        let [file, text, line] =
            ["file", "text", "command"].map(|key| example[key].as_str().unwrap());
        let mesh = MeshHome::new();
        fs::write(mesh.home().join(file), text).unwrap();
        symlink(Path::new(SIMULATIONS).join("scenarios/traces"), mesh.home().join("traces"))
            .unwrap();
        let done =
            finished(mesh.command(line.split(' ')).current_dir(mesh.home()).output().unwrap());
        assert_eq!(done.code, Some(0), "{example}: {done:?}");
    }
}

#[test]
fn the_scripts_of_the_manuals_run() {
    // Some of their nodes listen on all interfaces.
    let Some(network) = Network::new(1) else { return };
    let path =
        format!("{}:{}", binary().parent().unwrap().display(), std::env::var("PATH").unwrap());
    for example in examples("shell") {
        let (script, mesh) = (example["shell"].as_str().unwrap(), MeshHome::new());
        let project = Project::made([
            ("Makefile", "main: main.o\nclean:\n\trm -f main main.o\n"),
            ("main.c", "int main(void) { return 0; }\n"),
        ]);
        symlink(SIMULATIONS, project.directory().join("simulations")).unwrap();
        let mut shell = network.host(0).command("env");
        shell.env_clear().envs(mesh.variables()).env("PATH", &path).env("HOME", project.outside());
        shell.arg("-C").arg(project.directory()).args([
            "sh",
            "-euxc",
            &format!("{CLEANUP}\n{script}"),
        ]);
        let done = finished(shell.output().unwrap());
        assert_eq!(done.code, Some(0), "{script}\n{}", done.stderr);
    }
}

#[test]
fn an_idle_exit_holds_for_one_start() {
    let mesh = MeshHome::new();
    mesh.ok(["init"]);
    let setting = || json_of(&mesh, "config check")["settings"]["join.idle-exit"].clone();
    let mut node = NodeProcess::join(&mesh, &["--idle-exit", "1h"]);
    node.wait_for_line("listening on");
    assert_eq!(setting(), json!({"from": "default", "value": "never", "running": "3600s"}));
    node.interrupt();
    // A time that 0.3.0 has saved counts until a flag replaces it.
    fs::write(mesh.home().join("owner/choices.toml"), "join.idle-exit = '60s'\n").unwrap();
    assert_eq!(setting()["value"], "60s");
    let ended = NodeProcess::join(&mesh, &["--idle-exit", "2s"]).wait();
    assert!(ended.code == Some(0) && !ended.stderr.contains("restart"), "{ended:?}");
    assert_eq!(setting()["value"], "never");
}

#[test]
fn a_node_starts_with_hours_of_several_meanings_and_names_its_choice() {
    let mesh = MeshHome::new();
    mesh.ok(["init"]);
    fs::write(mesh.home().join("config.toml"), "join.hours = '18:00-08:00, sat-sun'").unwrap();
    for (flags, meaning) in [
        (&[][..], "18:00-08:00; sat-sun"),
        (&["--hours", "mon-fri 1-6"], "mon-fri 01:00-06:00"),
        (&[], "mon-fri 01:00-06:00"),
    ] {
        let mut node = NodeProcess::join(&mesh, flags);
        node.wait_for_line(&format!("is read as \"{meaning}\""));
        node.wait_for_line("listening on");
        node.interrupt();
    }
}

#[test]
fn braces_that_name_no_column_reach_the_command() {
    for (words, printed) in [
        ("{name} {file} ::: file a", "{name} a"),
        ("{name} ::: filename a", "{name} a"),
        ("{name} ::: names a", "{name} a"),
        ("{name} {Name} ::: Name a", "{name} a"),
        ("{id} ::: id a ::: id b", "a"),
    ] {
        let done = MeshHome::new().run(format!("xargs --header : echo {words}").split(' '));
        assert!(done.stderr.starts_with("mesh: warning: {"), "{done:?}");
        assert_eq!(done.ok(), printed);
    }
}

#[test]
fn a_cached_failure_is_repeated_until_no_cache_replaces_it() {
    let (mesh, project) = (MeshHome::new(), Project::made([("fail", "echo $$; exit 1")]));
    for (command, items) in [("run", ""), ("xargs", " ::: a")] {
        let [first, second, third] = ["", "", " --no-cache"].map(|flag| {
            let line = format!("{command} --repeatable --cache-failures{flag} -- sh fail{items}");
            let mut run = project.command(binary());
            run.envs(mesh.variables()).args(line.split(' ')).output().unwrap().stdout
        });
        assert!(first == second && second != third && !third.is_empty(), "{command}");
    }
}

#[test]
fn scripts_get_the_documented_summary() {
    let mesh = MeshHome::new();
    let mut build = mesh.command(["build", "--", "true"]);
    let done = finished(build.env("MESH_HOME", "/proc/none").output().unwrap());
    assert!(done.stderr.contains("mesh: 0 thunks, 0 run, 0 reused"), "{done:?}");
}
