//! Commands that read and write the store.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use mesh_tests::{MeshHome, Project, binary, skip, wait_until};
use serde_json::Value;

fn json(text: &str) -> Value {
    serde_json::from_str(text).unwrap()
}

#[test]
fn the_name_of_an_object_contains_its_sha256() {
    let mesh = MeshHome::new();
    let name = mesh.run_with(["put", "-"], b"hello\n").ok();
    assert_eq!(name, "V5891b5b522d5df086d0ff0b110fbd9d21bb4fc7163af34d08286a2e846f6be03-6");
    assert_eq!(mesh.run(["cat", &name]).stdout, "hello\n");
    let stats = json(&mesh.ok(["store", "stats", "--json"]));
    assert_eq!(stats["blobs"], 1);
}

#[test]
fn put_and_get_preserve_a_directory() {
    let mesh = MeshHome::new();
    let place = tempfile::tempdir().unwrap();
    let from = place.path().join("from");
    fs::create_dir_all(from.join("bin")).unwrap();
    fs::write(from.join("bin/tool"), "#!/bin/sh\n").unwrap();
    fs::set_permissions(from.join("bin/tool"), fs::Permissions::from_mode(0o755)).unwrap();
    fs::write(from.join("readme"), "text").unwrap();
    let name = mesh.ok(["put".as_ref(), from.as_os_str()]);
    let listed = mesh.ok(["ls", "-r", &name]);
    let paths: Vec<&str> =
        listed.lines().map(|line| line.split(' ').next_back().unwrap()).collect();
    assert_eq!(paths, ["bin/", "bin/tool", "readme"]);
    let to = place.path().join("to");
    mesh.ok(["get".as_ref(), name.as_ref(), to.as_os_str()]);
    assert_eq!(mesh.ok(["put".as_ref(), to.as_os_str()]), name);
    let again = mesh.run(["get".as_ref(), name.as_ref(), to.as_os_str()]);
    assert_eq!(again.code, Some(74), "a directory is never overwritten: {again:?}");
}

#[test]
fn get_writes_to_files_links_and_pipes_but_not_to_directories() {
    let mesh = MeshHome::new();
    let place = tempfile::tempdir().unwrap();
    let at = |name: &str| place.path().join(name).to_str().unwrap().to_owned();
    let name = mesh.run_with(["put", "-"], b"hello\n").ok();
    assert_eq!(mesh.run(["get", &name, "-"]).stdout, "hello\n");
    assert!(!std::path::Path::new("-").exists());
    // A link remains, and its target is replaced.
    fs::write(at("file"), "old").unwrap();
    std::os::unix::fs::symlink("file", at("link")).unwrap();
    mesh.ok(["get", &name, &at("link")]);
    assert_eq!(fs::read_link(at("link")).unwrap().to_str(), Some("file"));
    assert_eq!(fs::read_to_string(at("file")).unwrap(), "hello\n");
    // A pipe remains and receives the bytes.
    rustix::fs::mknodat(rustix::fs::CWD, at("pipe"), rustix::fs::FileType::Fifo, 0o600.into(), 0)
        .unwrap();
    let pipe = at("pipe");
    let reader = std::thread::spawn(move || fs::read_to_string(pipe).unwrap());
    mesh.ok(["get", &name, &at("pipe")]);
    assert_eq!(reader.join().unwrap(), "hello\n");
    fs::create_dir(at("directory")).unwrap();
    let refused = mesh.run(["get", &name, &at("directory")]);
    assert_eq!(refused.code, Some(64), "{refused:?}");
    assert!(refused.stderr.contains("is a directory\nhint: "), "{refused:?}");
    let nowhere = mesh.run(["get", &name, &at("no/such/place")]);
    assert_eq!(nowhere.code, Some(66));
    assert!(nowhere.stderr.contains("No such file or directory"), "{nowhere:?}");
    let tree = mesh.ok(["put", &at("directory")]);
    assert_eq!(mesh.run(["get", &tree, "-"]).code, Some(64));
}

#[test]
fn the_graph_of_an_unknown_thunk_is_an_error() {
    let mesh = MeshHome::new();
    let nothing = format!("T{}-5", "0".repeat(64));
    let drawn = mesh.run(["thunk", "graph", &nothing]);
    assert_eq!(drawn.code, Some(66), "{drawn:?}");
    assert!(drawn.stderr.contains("is not in the store"), "{drawn:?}");
}

#[test]
fn verify_names_and_removes_corrupt_objects() {
    let mesh = MeshHome::new();
    let name = mesh.run_with(["put", "-"], b"precious").ok();
    let blob = mesh.home().join("store/blobs").join(&name[1..3]).join(&name[3..]);
    fs::set_permissions(&blob, fs::Permissions::from_mode(0o644)).unwrap();
    fs::write(&blob, "preciouS").unwrap();
    let found = mesh.run(["store", "verify", "--json"]);
    assert_eq!(found.code, Some(1));
    assert_eq!(json(&found.stdout)["corrupt"], serde_json::json!([&name[1..]]));
    assert_eq!(mesh.run(["cat", &name]).code, Some(66), "a corrupt object must be gone");
    assert_eq!(mesh.run(["store", "verify"]).code, Some(0));
}

#[test]
fn thunk_creates_shows_and_draws_thunks() {
    let mesh = MeshHome::new();
    let form = r#"{"function": {"executable": "/t", "arguments": ["t", "a \"quoted\" one"]},
                   "outputs": {"out": "/out"}}"#;
    let first = mesh.run_with(["thunk", "create"], form.as_bytes()).ok();
    let second = form
        .replace("\"outputs\"", &format!("\"inputs\": {{\"/in\": \"{first}#out\"}}, \"outputs\""));
    let second = mesh.run_with(["thunk", "create"], second.as_bytes()).ok();
    let shown = mesh.ok(["thunk", "show", &first]);
    let again = mesh.run_with(["thunk", "create"], shown.as_bytes()).ok();
    assert_eq!(again, first, "the output of show must create the same thunk");
    let graph = mesh.ok(["thunk", "graph", &second]);
    let edge = format!("\"{}\" -> \"{}\"", &first[1..65], &second[1..65]);
    assert!(graph.starts_with("digraph") && graph.contains(&edge), "{graph}");
}

#[test]
fn each_kind_of_error_has_its_own_exit_code() {
    let mesh = MeshHome::new();
    let absent = format!("V{}-3", "0".repeat(64));
    let cases: [(&[&str], i32, &str); 6] = [
        (&["frobnicate"], 64, "Usage"),
        (&["cat", "nonsense"], 65, "does not begin with"),
        (&["cat", &absent], 66, "is not in the store"),
        (&["put", "/does/not/exist"], 66, "/does/not/exist"),
        (&["gc", "--quota", "much"], 64, "a size is a number"),
        (&["thunk", "create", "/dev/null"], 65, "hint:"),
    ];
    for (arguments, code, text) in cases {
        let found = mesh.run(arguments);
        assert_eq!(found.code, Some(code), "{arguments:?}: {found:?}");
        assert!(found.stderr.contains(text), "{arguments:?}: {found:?}");
        assert_eq!(found.stdout, "", "{arguments:?}");
    }
}

#[test]
fn gc_keeps_pinned_objects() {
    let mesh = MeshHome::new();
    let kept = mesh.home().join("kept");
    fs::write(&kept, "kept").unwrap();
    let kept = mesh.ok(["put".as_ref(), "--pin".as_ref(), kept.as_os_str()]);
    let lost = mesh.run_with(["put", "-"], b"lost").ok();
    // Objects that were used recently count as in use.
    for name in [&kept, &lost] {
        let blob = mesh.home().join("store/blobs").join(&name[1..3]).join(&name[3..]);
        let long_ago = fs::FileTimes::new().set_accessed(std::time::SystemTime::UNIX_EPOCH);
        fs::File::open(blob).unwrap().set_times(long_ago).unwrap();
    }
    let planned = json(&mesh.ok(["gc", "--quota", "0", "--dry-run", "--json"]));
    assert_eq!((&planned["removed"], &planned["kept"]), (&1.into(), &1.into()));
    mesh.ok(["gc", "--quota", "0"]);
    assert_eq!(mesh.ok(["cat", &kept]), "kept");
    assert_eq!(mesh.run(["cat", &lost]).code, Some(66));
}

#[test]
fn the_quota_counts_the_blocks_of_small_objects() {
    let mesh = MeshHome::new();
    let files = mesh.home().join("files");
    fs::create_dir(&files).unwrap();
    (0..2000).for_each(|at| fs::write(files.join(at.to_string()), at.to_string()).unwrap());
    mesh.ok(["put".as_ref(), files.as_os_str()]);
    mesh.ok(["gc", "--quota", "1M"]);
    let mut find = std::process::Command::new("find");
    find.arg(mesh.home().join("store")).args(["-type", "f", "-printf", "%k\\n"]);
    let sizes = mesh_tests::finished(find.output().unwrap()).ok();
    let kibibytes: u64 = sizes.lines().map(|size| size.parse::<u64>().unwrap()).sum();
    // The index takes half a mebibyte.
    assert!(kibibytes <= 2048, "{kibibytes} KiB");
}

#[test]
fn standard_input_may_be_a_socket_or_the_rest_of_a_file() {
    use std::io::{Seek, SeekFrom, Write};
    use std::os::fd::OwnedFd;

    let mesh = MeshHome::new();
    let run = |line: &[&str], stdin: OwnedFd| {
        mesh_tests::finished(mesh.command(line).stdin(stdin).output().unwrap()).ok()
    };
    let socket = |text: &str| {
        let (mut ours, theirs) = std::os::unix::net::UnixStream::pair().unwrap();
        ours.write_all(text.as_bytes()).unwrap();
        OwnedFd::from(theirs)
    };
    let name = mesh.run_with(["put", "-"], b"rest").ok();
    assert_eq!(run(&["put", "-"], socket("rest")), name);
    assert_eq!(run(&["put", "/dev/stdin"], socket("rest")), name);
    assert_eq!(
        run(&["run", "--stdin", "-", "-i", "/bin/cat", "--", "cat"], socket("rest")),
        "rest"
    );
    assert_eq!(run(&["xargs", "-a", "/dev/stdin", "echo"], socket("rest")), "rest");
    let thunk = format!(
        r#"{{"function": {{"executable": "/e", "arguments": ["e"]}}, "outputs": {{"o": "/o"}},
            "inputs": {{"/e": {{"source": {{"value": "{name}"}}, "mode": "executable"}}}}}}"#
    );
    assert!(run(&["thunk", "create"], socket(&thunk)).starts_with('T'));

    let mut file = tempfile::tempfile().unwrap();
    file.write_all(b"the rest").unwrap();
    file.seek(SeekFrom::Start(4)).unwrap();
    assert_eq!(run(&["put", "-"], file.into()), name);
}

#[test]
fn standard_output_may_be_a_socket_with_its_path_as_an_option() {
    let mesh = MeshHome::new();
    let name = mesh.run_with(["put", "-"], b"text").ok();
    for (line, start) in [
        (&["get", &name, "/dev/stdout"][..], "text"),
        (&["build", "--report", "/dev/stdout", "--", "true"], "{"),
        (&["xargs", "--joblog", "/dev/stdout", "true", ":::", "a"], "Seq\t"),
    ] {
        let (ours, theirs) = std::os::unix::net::UnixStream::pair().unwrap();
        let ran = mesh.command(line).stdout(std::os::fd::OwnedFd::from(theirs)).output();
        mesh_tests::finished(ran.unwrap()).ok();
        let printed = std::io::read_to_string(ours).unwrap();
        assert!(printed.starts_with(start), "{line:?}: {printed}");
    }
}

/// strace plays a disk that is an hour behind. The second build ends while its commit in the background is stuck.
#[test]
fn the_end_of_a_command_waits_for_no_data_of_other_programs() {
    if !skip::has_program("strace") {
        return;
    }
    let rules = "late: b.o ; until grep -q syncfs calls; do sleep 0.1; done\n";
    let project = Project::made([("a.c", "int a;\n"), ("b.c", "int b;\n"), ("Makefile", rules)]);
    let mesh = MeshHome::new();
    let script = "$0 make a.o && $0 make late && $0 run -- sort a.c -o sorted; echo $? > status";
    let mut strace = project.command("strace");
    strace.args(["-fo", "calls", "-e", "trace=syncfs", "-e", "inject=syncfs:delay_enter=3600s"]);
    strace.args(["sh", "-c", script]).arg(binary()).env("MESH_HOME", mesh.home());
    let mut strace = strace.spawn().unwrap();
    let status = || fs::read_to_string(project.directory().join("status")).unwrap_or_default();
    wait_until("the commands end", || !status().is_empty());
    strace.kill().unwrap();
    strace.wait().unwrap();
    assert_eq!(status(), "0\n");
}
