//! The config file: its settings take effect, and its errors are reported.

use std::fs::{self, File};
use std::path::Path;
use std::process::Command;

use mesh_tests::{MeshHome, NodeProcess};
use serde_json::{Value, json};

fn check(mesh: &MeshHome, arguments: &[&str]) -> Value {
    let all = ["config", "check", "--json"].iter().chain(arguments);
    serde_json::from_str(&mesh.ok(all)).unwrap()
}

#[test]
fn a_check_prints_each_setting_in_effect_and_its_source() {
    let mesh = MeshHome::new();
    let none = check(&mesh, &[]);
    assert_eq!(none["file"], Value::Null);
    assert_eq!(none["settings"]["join.slots"]["from"], "default");
    assert_eq!(none["settings"]["engine"], json!({"from": "default", "value": "sandbox"}));
    assert_eq!(none["settings"]["store.quota"], json!({"from": "default", "value": 20_u64 << 30}));

    let file = mesh.home().join("config.toml");
    let text = "name = 'attic'\n[join]\nslots = 3\nmemory = '8G'\nidle-exit = '10m'\n\
                [build]\nlocal = true\n[store]\nquota = 1048576\n";
    fs::write(&file, text).unwrap();
    let join = ["--", "join", "--slots", "1", "--idle-exit", "never", "--only-when-idle"];
    let known = check(&mesh, &join);
    assert_eq!(known["file"], json!(file));
    for (key, expected) in [
        ("name", json!({"from": "file", "line": 1, "value": "attic"})),
        ("join.slots", json!({"from": "flag", "value": 1})),
        ("join.memory", json!({"from": "file", "line": 4, "value": 8_u64 << 30})),
        ("join.idle-exit", json!({"from": "flag", "value": "never"})),
        ("join.only-when-idle", json!({"from": "flag", "value": true})),
        ("build.local", json!({"from": "file", "line": 7, "value": true})),
        ("store.quota", json!({"from": "file", "line": 9, "value": 1 << 20})),
    ] {
        assert_eq!(known["settings"][key], expected, "{key}");
    }
    let taken_back = check(&mesh, &["--", "build", "--local=false", "-q", "--", "make"]);
    for (key, value) in [("build.local", false), ("build.quiet", true)] {
        assert_eq!(taken_back["settings"][key], json!({"from": "flag", "value": value}), "{key}");
    }
    let going = check(&mesh, &["--", "force", "-k", "-"]);
    assert_eq!(going["settings"]["build.keep-going"], json!({"from": "flag", "value": true}));
    // The output for people is itself a valid config file.
    let copy = mesh.home().join("copy.toml");
    fs::write(&copy, mesh.ok(["config", "check"])).unwrap();
    let copied = check(&mesh, &[copy.to_str().unwrap()]);
    let values = |all: &Value| -> Vec<(String, Value)> {
        let settings = all["settings"].as_object().unwrap().iter();
        settings.map(|(key, setting)| (key.clone(), setting["value"].clone())).collect()
    };
    assert_eq!(values(&copied), values(&check(&mesh, &[])));
}

#[test]
fn each_command_that_reads_a_bad_config_file_names_the_line() {
    let mesh = MeshHome::new();
    let file = mesh.home().join("config.toml");
    for (line, message) in [
        (
            "slots = 2000",
            "join.slots: 2000 is out of range; allowed: a whole number from 0 to 1024",
        ),
        ("slots = 'all'", "join.slots: text; allowed: a whole number from 0 to 1024"),
        ("slot = 2", "join.slot: unknown key; allowed: listen, mdns, view, slots, memory, "),
        ("memory = '8 XB'", "join.memory: \"8 XB\"; allowed: bytes, or text such as \"8G\""),
        ("metrics = '0.0.0.0:9474'", "join.metrics: \"0.0.0.0:9474\"; allowed: \"off\", or a loop"),
        (
            "listen = ['tcp']",
            "join.listen: \"tcp\" is not an address; allowed: an array of multiaddr",
        ),
        (
            "placement = 'heft'",
            "join.placement: \"heft\" is unknown; allowed: fifo, lifo, random, critical-path, b-level, locality",
        ),
        ("speculation = true", "join.speculation: true or false; allowed: none, ours, late, clone"),
        ("slots = = 1", ""),
    ] {
        fs::write(&file, format!("[join]\n\n{line}\n")).unwrap();
        let expected = format!("mesh: {}:3: {message}", file.display());
        for command in ["config check", "join", "make", "gc", "init", "run -- true"] {
            let refused = mesh.run(command.split(' '));
            assert_eq!(refused.code, Some(65), "{command}: {refused:?}");
            assert!(refused.stderr.starts_with(&expected), "{command}: {refused:?}");
        }
    }
    assert_eq!(mesh.run(["config", "check", "missing.toml"]).code, Some(66));
    fs::write(&file, "").unwrap();
    assert_eq!(mesh.run(["config", "check", "--", "status"]).code, Some(64));
    let refused = mesh.run(["join", "--metrics", "192.0.2.1:9474"]);
    assert_eq!(refused.code, Some(64));
    assert!(refused.stderr.contains("use a loopback address"), "{refused:?}");
    let refused = mesh.run(["join", "--placement", "heft"]);
    assert_eq!(refused.code, Some(64));
    assert!(refused.stderr.contains("fifo, lifo, random, critical-path"), "{refused:?}");
}

/// Creates a file that cannot be read; the exit code, and a part of the message.
type BadFile = (fn(&Path), i32, &'static str);

#[test]
fn a_config_file_that_cannot_be_read_ends_each_command() {
    let mesh = MeshHome::new();
    let file = mesh.home().join("config.toml");
    let make: [BadFile; 4] = [
        (
            |file| assert!(Command::new("mkfifo").arg(file).status().unwrap().success()),
            74,
            "it is a named pipe, not a regular file; move it away",
        ),
        (|file| fs::write(file, [0xff]).unwrap(), 65, "did not contain valid UTF-8"),
        (|file| File::create(file).unwrap().set_len(1 << 40).unwrap(), 65, "larger than 1 MiB"),
        (|file| fs::create_dir(file).unwrap(), 74, "it is a directory"),
    ];
    for (make, code, reason) in make {
        make(&file);
        for command in ["config check", "join", "make", "gc"] {
            let refused = mesh.run(command.split(' '));
            assert_eq!(refused.code, Some(code), "{command}: {refused:?}");
            assert!(refused.stderr.contains(reason), "{command}: {refused:?}");
        }
        let _ = fs::remove_file(&file);
    }
}

#[test]
fn a_node_uses_the_config_file_and_flags_override_it() {
    let mesh = MeshHome::new();
    let file = mesh.home().join("config.toml");
    let text = "name = 'attic'\n[join]\nslots = 1\nplacement = 'fifo'\nspeculation = 'late'\n\
                [build]\nquiet = true\n";
    fs::write(&file, text).unwrap();
    mesh.ok(["init"]);
    let status = || -> Value { serde_json::from_str(&mesh.ok(["status", "--json"])).unwrap() };
    let mut node = NodeProcess::join(&mesh, &[]);
    node.wait_for_line("listening on");
    assert_eq!((&status()["name"], &status()["cores"]["given"]), (&json!("attic"), &json!(1)));
    let policies = "policies: placement fifo, speculation late";
    assert!(mesh.ok(["status"]).contains(policies));
    node.interrupt();
    let ours = ["--placement", "critical-path", "--speculation", "ours"];
    let mut node = NodeProcess::join(&mesh, &[&["--slots", "0"][..], &ours].concat());
    node.wait_for_line("listening on");
    let known = status();
    assert_eq!(known["cores"]["given"], 0);
    assert_eq!(
        (&known["placement"], &known["speculation"]),
        (&json!("critical-path"), &json!("ours"))
    );
    assert!(!mesh.ok(["status"]).contains("policies"));
    node.interrupt();
    let says = |arguments: &[&str]| mesh.run(arguments).stderr;
    assert_eq!(says(&["build", "--", "true"]), "");
    assert!(says(&["build", "--quiet=false", "--", "true"]).starts_with("mesh: 0 thunks"));
}

#[test]
fn keep_going_builds_what_does_not_depend_on_a_failure() {
    for (setting, flags, continues) in [
        (false, &[][..], false),
        (false, &["-k"], true),
        (true, &[], false),
        (true, &["-k=false"], false),
    ] {
        let (mesh, project) = (MeshHome::new(), tempfile::tempdir().unwrap());
        fs::write(mesh.home().join("config.toml"), format!("build.keep-going = {setting}"))
            .unwrap();
        let files =
            [("Makefile", "all: bad.o good.o\n"), ("bad.c", "int\n"), ("good.c", "int i;\n")];
        files.iter().for_each(|(name, text)| fs::write(project.path().join(name), text).unwrap());
        let mut build = mesh.command(["build"].iter().chain(flags).chain(&["--", "make"]));
        let built = mesh_tests::finished(build.current_dir(&project).output().unwrap());
        assert_eq!(built.code, Some(2), "{built:?}");
        let good = fs::read(project.path().join("good.o")).unwrap_or_default();
        assert_eq!(good.starts_with(b"\x7fELF"), continues, "{setting} {flags:?}: {built:?}");
    }
}

#[test]
fn compilers_get_the_library_for_huge_pages_only_on_request() {
    let modes = fs::read_to_string("/sys/kernel/mm/transparent_hugepage/enabled");
    if !modes.is_ok_and(|modes| !modes.contains("[never]")) {
        return mesh_tests::skip::unable("this kernel gives no transparent huge pages");
    }
    // A step of a build whose program has the name of a compiler, and looks for the library.
    let project = mesh_tests::Project::made([("in", "")]);
    let script = r#"
        cp /bin/dash cc
        ran=$("$0" run --json --local -i in -- ./cc -c 'test -e /etc/ld.so.preload; echo $? >&2')
        "$0" thunk show "$(echo "$ran" | jq -r .thunk)" | jq -c '.limits.only_outputs = true' >step
        "$0" force --contents 1K - <step | jq -r '.contents[.stderr]' | base64 -d"#;
    for (setting, has_node, expected) in [
        ("", false, "1"),
        ("", true, "1"),
        ("huge-pages = true", false, "0"),
        ("huge-pages = true", true, "0"),
    ] {
        let mesh = MeshHome::new();
        fs::write(mesh.home().join("config.toml"), setting).unwrap();
        let _node = has_node.then(|| {
            mesh.ok(["init"]);
            let mut node = NodeProcess::join(&mesh, &[]);
            node.wait_for_line("listening on");
            node
        });
        let mut shell = project.command("sh");
        shell.env("MESH_HOME", mesh.home()).args(["-ec", script]).arg(mesh_tests::binary());
        assert_eq!(mesh_tests::finished(shell.output().unwrap()).ok(), expected, "{setting}");
    }
}
