//! Values, tickets and files as people type, paste and save them.

use std::fs;

use mesh_tests::{MeshHome, NodeProcess, finished};
use serde_json::{Value, json};

const SCENARIO: &str =
    "title = 't'\n[[platform.hosts]]\nname = 'a'\n[policy]\nname = 'fifo'\n[workload]\n";

fn parsed(text: &str) -> Value {
    serde_json::from_str(text).unwrap()
}

/// Writes a file into the home, and returns its path.
fn write(mesh: &MeshHome, name: &str, content: impl AsRef<[u8]>) -> String {
    let path = mesh.home().join(name);
    fs::write(&path, content).unwrap();
    path.display().to_string()
}

/// Returns a text as Windows programs save it: with CRLF, in UTF-8 and in UTF-16, with a byte order mark.
fn as_saved(text: &str) -> [Vec<u8>; 2] {
    let text = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    [text.clone().into_bytes(), text.encode_utf16().flat_map(u16::to_le_bytes).collect()]
}

#[test]
fn flags_settings_and_scenarios_read_a_value_alike() {
    let mesh = MeshHome::new();
    let scenario = write(&mesh, "s.toml", format!("{SCENARIO}kind = 'bag'\ntasks = 1\n"));
    for (size, bytes, time, seconds) in [
        ("10G", 10_u64 << 30, "90s", 90),
        ("10GB", 10_000_000_000, "10m", 600),
        ("10 GiB", 10 << 30, "1.5h", 5400),
        ("1.5G", 3 << 29, "1h30m", 5400),
    ] {
        write(&mesh, "config.toml", format!("[join]\nmemory = '{size}'\nidle-exit = '{time}'\n"));
        for flags in [&[][..], &["--", "join", "--memory", size, "--idle-exit", time]] {
            let found = parsed(&mesh.ok(["config", "check", "--json"].iter().chain(flags)));
            assert_eq!(found["settings"]["join.memory"]["value"], bytes);
            assert_eq!(found["settings"]["join.idle-exit"]["value"], format!("{seconds}s"));
        }
        let (input, work) = (format!("workload.input={size}"), format!("workload.work={time}"));
        let found =
            mesh.ok(["sim", "validate", "--json", &scenario, "--set", &input, "--set", &work]);
        let found = parsed(&found);
        assert_eq!(found["work_s"].as_f64(), Some(seconds.into()));
        assert_eq!(found["bytes"].as_f64(), Some(bytes as f64));
    }
}

#[test]
fn an_ambiguous_value_is_refused_with_its_cause_everywhere() {
    let mesh = MeshHome::new();
    let file = write(&mesh, "c.toml", "[store]\nquota = '1,5G'\n");
    let scenario = format!("{SCENARIO}kind = 'bag'\ntasks = 1\nwork = '1,5h'\n");
    let scenario = write(&mesh, "s.toml", scenario);
    for (line, code) in [
        (["gc", "--quota", "1,5G"], 64),
        (["config", "check", &file], 65),
        (["sim", "validate", &scenario], 65),
    ] {
        let refused = mesh.run(line);
        assert_eq!(refused.code, Some(code), "{refused:?}");
        assert!(refused.stderr.contains("the comma in 1,5 may"), "{refused:?}");
    }
}

#[test]
fn a_size_whose_unit_was_forgotten_gets_a_warning() {
    let mesh = MeshHome::new();
    assert_eq!(mesh.run(["config", "check"]).stderr, "");
    write(&mesh, "config.toml", "[store]\nquota = 20\n");
    let checked = mesh.run(["config", "check", "--", "join", "--memory", "8"]);
    assert!(checked.stderr.contains("store.quota (line 2) is only 20 B"), "{checked:?}");
    assert!(checked.stderr.contains("join.memory (flag) is only 8 B"), "{checked:?}");
    checked.ok();
    let collected = mesh.run(["gc", "--quota", "30"]);
    assert!(collected.stderr.contains("store.quota (flag) is only 30 B"), "{collected:?}");
    let zero = mesh.run(["config", "check", "--", "join", "--idle-exit", "0"]);
    assert!(zero.stderr.contains("a time is more than 0"), "{zero:?}");
}

#[test]
fn files_and_streams_from_windows_mean_the_same() {
    let mesh = MeshHome::new();
    let thunk = json!({
        "function": {"executable": "/e", "arguments": ["e"]},
        "inputs": {"/e": {"source": {"text": "x"}, "mode": "executable"}},
        "outputs": {"o": "/o"},
    });
    let name = mesh.run_with(["thunk", "create"], thunk.to_string().as_bytes()).ok();
    for saved in as_saved(&format!("{thunk}\n")) {
        assert_eq!(mesh.run_with(["thunk", "create"], &saved).ok(), name);
        assert_eq!(parsed(&mesh.run_with(["force", "-"], &saved).stdout)["thunk"], name);
    }
    for saved in as_saved("[join]\nslots = 3\n") {
        let found = mesh.ok(["config", "check", "--json", &write(&mesh, "c.toml", saved)]);
        assert_eq!(parsed(&found)["settings"]["join.slots"]["value"], 3);
    }
    for saved in as_saved("a\nb\n") {
        let list = write(&mesh, "items", &saved);
        assert_eq!(mesh.ok(["xargs", "-k", "-a", &list, "printf", "[%s]"]), "[a][b]");
        assert_eq!(mesh.ok(["xargs", "-k", "printf", "[%s]", "::::", &list]), "[a][b]");
    }
    for saved in as_saved("true\n") {
        let found = parsed(&mesh.ok(["test", "--json", "lines", &write(&mesh, "list", saved)]));
        assert_eq!([&found["name"], &found["verdict"]], ["true", "passed"]);
    }
    let scenario =
        write(&mesh, "s.toml", format!("{SCENARIO}kind = 'workflow'\nfile = 'w.json'\n"));
    let tasks = json!([{"name": "a", "runtimeInSeconds": 5}]);
    for saved in
        as_saved(&json!({"schemaVersion": "1.4", "workflow": {"tasks": tasks}}).to_string())
    {
        write(&mesh, "w.json", saved);
        assert_eq!(parsed(&mesh.ok(["sim", "validate", "--json", &scenario]))["work_s"], 5.0);
    }
}

#[test]
fn a_pasted_ticket_admits_a_machine_from_each_source() {
    let desk = MeshHome::new();
    desk.ok(["init"]);
    let mut node = NodeProcess::join(&desk, &[]);
    node.wait_for_line("listening");
    let ticket = desk.ok(["invite", "--uses", "9"]);
    let lines = ticket.as_bytes().chunks(72).map(|line| str::from_utf8(line).unwrap());
    let words = Vec::from_iter(lines);
    let mail = format!("Hello,\n\n> `{}`.\n> Regards\n", words.join("\n> "));
    let files = as_saved(&mail);
    for source in 0..5 {
        let mesh = MeshHome::new();
        let mut join =
            mesh.command_with_parent(["join", "--no-mdns", "--listen", "/ip4/127.0.0.1/tcp/0"]);
        match source {
            0 => join.arg(&mail),
            1 => join.args(&words),
            2 => join.env("MESH_TICKET", &mail),
            _ => {
                join.arg("-").stdin(fs::File::open(write(&mesh, "t", &files[source - 3])).unwrap())
            }
        };
        NodeProcess::start(&mut join).wait_for_line("member of the mesh");
    }
    assert_eq!(parsed(&desk.ok(["tickets", "--json"]))[0]["uses_left"], 4);

    let two = format!("{ticket} or {}", desk.ok(["invite"]));
    let refused = MeshHome::new().run(["join", &two]);
    assert_eq!(refused.code, Some(65));
    assert!(refused.stderr.contains("more than one ticket"), "{refused:?}");
    finished(desk.command(["withdraw"]).args(&words).output().unwrap()).ok();
    assert_eq!(parsed(&desk.ok(["tickets", "--json"])).as_array().unwrap().len(), 1);
}

#[test]
fn items_from_a_pipe_keep_their_carriage_returns() {
    let mesh = MeshHome::new();
    assert_eq!(mesh.run_with(["xargs", "printf", "<%s>"], b"Icon\r\n").ok(), "<Icon\r>");
}
