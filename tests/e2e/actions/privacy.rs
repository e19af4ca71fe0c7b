//! Private files, and what a client makes from them, do not reach the worker.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use mesh_tests::{MeshHome, Random, TestMesh, name, rounds};

use super::team::{WORKER, team, worker_of};
use super::{Client, Script, files, workspace};

/// Returns the files of the worker that contain a text.
pub(super) fn stored(members: &TestMesh, text: &str) -> String {
    stored_in(members.home(WORKER), text)
}

fn stored_in(member: &MeshHome, text: &str) -> String {
    let mut search = std::process::Command::new("grep");
    let found = search.args(["-rl", text]).arg(member.home()).output();
    String::from_utf8_lossy(&found.unwrap().stdout).into_owned()
}

#[test]
fn private_inputs_stay_here_with_what_is_made_from_them_and_so_does_a_restricted_workspace() {
    let (Some(members), workspace) = (team(), workspace()) else { return };
    let start = || Client::start(members.home(0), workspace.path(), &["--remote-only"]);
    let client = start();
    for (path, text) in [(".env", "canary of a name"), ("made", "canary of a name, again\n")] {
        let line = format!("echo \"$(cat {path}), again\" > out");
        let response = client.execute(&Script::new(&line, files([(path, text)]), &["out"]));
        assert_eq!((&*worker_of(&response), response.message.is_empty()), ("", false), "{path}");
        assert_eq!(
            client.outputs(&response.result.unwrap())["out"],
            format!("{}, again\n", text.trim_end())
        );
    }
    let unread = client.execute(&Script::new("true", files([(".env", "canary of a name")]), &[]));
    assert_eq!(worker_of(&unread), name(WORKER));
    let passed = Script::new("true", files([("a/.env", "canary of a name")]), &["a"]);
    let outputs = client.outputs(&client.execute(&passed).result.unwrap());
    assert_eq!(outputs["a/.env"], "canary of a name");
    let (colleague, other) = (members.home(2), super::workspace());
    assert!(Client::start(colleague, other.path(), &[]).cached(&passed).is_none());
    drop(client);
    fs::create_dir(workspace.path().join("closed")).unwrap();
    fs::write(workspace.path().join("closed/.mesh.toml"), "[send]\nlocal = true\n").unwrap();
    // Bazel expands templates itself.
    let expanded = Script::new("cat expanded", files([("expanded", "canary of a project")]), &[]);
    let client = start();
    assert_eq!(worker_of(&client.execute(&expanded)), "");
    assert!(client.cached(&expanded).is_some());
    assert_eq!(stored(&members, "canary of"), "");
    assert!(Client::start(colleague, other.path(), &[]).cached(&expanded).is_none());
}

#[test]
fn what_a_plain_run_has_made_stays_here_whatever_has_kept_it_from_a_sandbox() {
    let (Some(members), workspace, other) = (team(), workspace(), workspace()) else { return };
    fs::write(other.path().join(".mesh.toml"), "[send]\nlocal = true\n").unwrap();
    fs::write(other.path().join("plans"), "canary of a project").unwrap();
    let client = Client::start(members.home(0), workspace.path(), &["--remote-only"]);
    let (start, end) = other.path().to_str().unwrap().split_at(6);
    for (number, line) in [
        format!("cat {start}{end}/plans"),
        format!("a={start}; cat $a'{end}'/plans"),
        format!("cat /proc/loadavg > /dev/null; a={start}; cat $a'{end}'/plans"),
    ]
    .into_iter()
    .enumerate()
    {
        let line = format!("(echo {number}; {line}) > out");
        let first = client.execute(&Script::new(&line, files([]), &["out"]));
        let made = client.outputs(first.result.as_ref().unwrap());
        assert_eq!(made["out"], format!("{number}\ncanary of a project"));
        let second = client.execute(&Script::new("cat out", made, &[]));
        assert_eq!([worker_of(&first), worker_of(&second)], ["", ""], "{line}");
    }
    assert_eq!(stored(&members, "canary of"), "");
}

#[test]
fn the_names_that_a_plain_run_has_chosen_stay_here_wherever_a_client_puts_them() {
    let (Some(members), workspace) = (team(), workspace()) else { return };
    let client = Client::start(members.home(0), workspace.path(), &["--remote-only"]);
    let mut random = Random::new();
    for round in 0..rounds(24) {
        let is_private = round % 2 == 0;
        let (source, mark) = if is_private { (".env", "canary") } else { ("open", "public") };
        let (text, output) = (format!("{mark}{round}"), format!("made{round}"));
        let (line, path, content) = *random.choose(&[
            ("mkdir -p OUT; touch OUT/NAME", "OUT/NAME", ""),
            ("mkdir -p OUT/NAME; touch OUT/NAME/file", "OUT/NAME/file", ""),
            ("mkdir -p OUT/lib/deep; touch OUT/lib/deep/NAME", "OUT/lib/deep/NAME", ""),
            ("mkdir -p OUT; ln -s NAME OUT/link", "OUT/link", "->NAME"),
            ("rm -rf OUT; ln -s NAME OUT", "OUT", "->NAME"),
        ]);
        let (made, old) = (format!("bin/{output}"), format!("bin/{output}/lib/old"));
        let line = line.replace("OUT", &made).replace("NAME", &format!("$(cat {source})"));
        let mut inputs = files([(source, &text)]);
        let has_old = random.below(2) == 0;
        inputs.extend(has_old.then(|| (old.clone(), String::new())));
        let first = client.execute(&Script::new(&line, inputs, &[&made]));
        assert_eq!(first.result.unwrap().exit_code, 0, "{line}");
        let moved = format!("{}{output}", random.choose(&["bin/", "", "test.runfiles/main/"]));
        let [path, content] =
            [path, content].map(|it| it.replace("OUT", &moved).replace("NAME", &text));
        let second = client.execute(&Script::new("ls -lR", [(path, content)].into(), &[]));
        let worker = if is_private { String::new() } else { name(WORKER) };
        assert_eq!(worker_of(&second), worker, "{line}, as {moved}: {}", second.message);
        if has_old {
            let again = Script::new("ls -R", [(old, String::new())].into(), &[]);
            assert_eq!(worker_of(&client.execute(&again)), name(WORKER), "{line}");
        }
    }
    assert_eq!(stored(&members, "canary"), "");
}

#[test]
fn the_output_of_a_plain_run_stays_here_if_a_client_brings_it_back_after_its_eviction() {
    let (Some(members), workspace) = (team(), workspace()) else { return };
    let home = members.home(0);
    let start = || Client::start(home, workspace.path(), &["--remote-only"]);
    let client = start();
    let encode = Script::new("base64 .env > out", files([(".env", "canary of a name")]), &["out"]);
    let made = client.outputs(&client.execute(&encode).result.unwrap());
    let encoded = made["out"].trim().to_owned();
    drop(client);
    assert_ne!(stored_in(home, &encoded), "");
    let mut age = std::process::Command::new("find");
    age.current_dir(home.home().join("store"));
    age.args("blobs owners -exec touch -ch -d 2020-01-01 {} +".split(' '));
    assert!(age.status().unwrap().success());
    home.ok(["gc", "--clear"]);
    assert_eq!(stored_in(home, &encoded), "");
    assert_eq!(worker_of(&start().execute(&Script::new("cat out", made, &[]))), "");
    assert_eq!(stored(&members, &encoded), "");
}

#[test]
fn what_a_client_has_made_from_a_private_file_stays_here() {
    let (Some(members), workspace) = (team(), workspace()) else { return };
    let client = Client::start(members.home(0), workspace.path(), &["--remote-only"]);
    let write = |path: &str, text: &str, mode| {
        let path = workspace.path().join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(&path, text).unwrap();
        fs::set_permissions(path, PermissionsExt::from_mode(mode)).unwrap();
    };
    // After the start, as beside an executor that runs for days.
    write("a/.env", "PORT=8000\nHOST=localhost\nDB_PASSWORD='canary-41'\n", 0o644);
    write("plans.in", "canary of @WHO@\ncanary, second line\ncanary, third line\n", 0o600);
    write(".secrets/inner/word", "canary-word", 0o644);
    write("credentials.json", "{\"user\": \"a-user\", \"key\": \"ghp_canary\"}", 0o644);
    write("one.in", "canary! hello @X@ there", 0o600);
    write(".netrc", "machine example.org login a-user password canary-9", 0o644);
    let across_pieces = "x".repeat((1 << 20) - 4) + "canary-41";
    for (line, made, source) in [
        ("cat made", "PORT=8000\nHOST=localhost\nDB_PASSWORD='canary-41'\n", ".env"),
        ("cat made", "const char *word = \"canary-41\";", ".env"),
        ("wc made", &across_pieces, ".env"),
        ("echo canary-41", "", ".env"),
        ("cat made", "canary of us\ncanary, second line\ncanary, third line\n", "plans.in"),
        ("cat made", "canary! hello val there", "one.in"),
        ("cat made", "canary-9", ".netrc"),
        ("cat made", "canary-word", "word"),
        ("cat made", "key: ghp_canary", "credentials.json"),
    ] {
        let response = client.execute(&Script::new(line, files([("made", made)]), &[]));
        assert_eq!(worker_of(&response), "", "{line} with {source}");
        assert!(response.message.contains(source), "{}", response.message);
        assert_eq!(response.result.unwrap().exit_code, 0);
    }
    assert_eq!(stored(&members, "canary"), "");
    let free = Script::new("cat made", files([("made", "HOST=localhost\n")]), &[]);
    assert_eq!(worker_of(&client.execute(&free)), name(WORKER));
    drop(client);
    let client =
        Client::start(members.home(0), workspace.path(), &["--remote-only", "--share", "a/.env"]);
    let released = Script::new("cat made", files([("made", "canary-41")]), &[]);
    let response = client.execute(&released);
    assert_eq!(worker_of(&response), name(WORKER), "{}", response.message);
}

#[test]
fn only_a_source_with_the_same_content_frees_what_looks_private() {
    let (Some(members), workspace) = (team(), workspace()) else { return };
    let (outside, root) = (tempfile::tempdir().unwrap(), workspace.path());
    let example = "APPLICATION=shop\nDATABASE_HOST=localhost\nLOG_LEVEL=debug\nPASSWORD=";
    let (private, header) = (format!("{example}canary-41\n"), "int f(void);\n");
    fs::write(root.join(".env"), &private).unwrap();
    fs::write(root.join("api.h"), header).unwrap();
    fs::write(outside.path().join("example"), example).unwrap();
    std::os::unix::fs::symlink(outside.path(), root.join("linked")).unwrap();
    let client = Client::start(members.home(0), root, &["--remote-only"]);
    let inputs = files([(".env", &*private), ("api.h", header)]);
    let pack = Script::new("cp api.h copy; tr a-z A-Z < .env > upper", inputs, &["copy", "upper"]);
    assert_eq!(worker_of(&client.execute(&pack)), "");
    for (path, content, fault) in [
        ("api.h", header, ""),
        ("linked/example", example, ""),
        ("api.h", &private.to_uppercase(), "api.h may have been made from something private"),
        ("api.h", &private, "api.h has text of the private file"),
    ] {
        let script = Script::new(&format!("wc {path}"), files([(path, content)]), &[]);
        let response = client.execute(&script);
        let worker = if fault.is_empty() { name(WORKER) } else { String::new() };
        assert_eq!(worker_of(&response), worker, "{path}: {}", response.message);
        assert!(response.message.contains(fault), "{}", response.message);
    }
}

#[test]
fn each_invocation_knows_the_private_files_at_its_start_or_keeps_its_actions_here() {
    let (Some(members), workspace) = (team(), workspace()) else { return };
    let client = Client::start(members.home(0), workspace.path(), &["--remote-only"]);
    let run = |invocation: &str, made: &str| {
        let script = Script::new(&format!("wc made # {invocation}"), files([("made", made)]), &[]);
        client.execute(&Script { invocation: invocation.to_owned(), ..script })
    };
    for (invocation, secret) in [("first", "canary-41"), ("second", "canary-42")] {
        fs::write(workspace.path().join(".env"), format!("PASSWORD={secret}\n")).unwrap();
        assert_eq!(worker_of(&run(invocation, "free")), name(WORKER));
        assert_eq!(worker_of(&run(invocation, secret)), "");
    }
    fs::create_dir(workspace.path().join("inner")).unwrap();
    let outside = tempfile::tempdir().unwrap();
    std::os::unix::fs::symlink(outside.path(), workspace.path().join("linked")).unwrap();
    // A command that mentions a project would have its restrictions anyway.
    for (number, place) in ["inner", "linked"].into_iter().enumerate() {
        let settings = workspace.path().join(place).join(".mesh.toml");
        assert_eq!(worker_of(&run(&format!("open {number}"), "free")), name(WORKER));
        fs::write(&settings, "[send]\nlocal = true\n").unwrap();
        assert_eq!(worker_of(&run(&format!("restricted {number}"), "free")), "", "{place}");
        fs::remove_file(settings).unwrap();
    }
    fs::create_dir(workspace.path().join(".secrets")).unwrap();
    for number in 0..300 {
        fs::write(workspace.path().join(format!(".secrets/{number}")), [b'x'; 16 << 10]).unwrap();
    }
    let response = run("third", "free");
    assert!(response.message.contains("too many private files"), "{}", response.message);
    assert_eq!((&*worker_of(&response), response.result.unwrap().exit_code), ("", 0));
}

#[test]
fn a_random_input_travels_unless_its_origin_is_private() {
    let (Some(members), workspace) = (team(), workspace()) else { return };
    let (outside, mut random) = (tempfile::tempdir().unwrap(), Random::new());
    let client = Client::start(members.home(0), workspace.path(), &["--remote-only"]);
    let set_mode = |path: &_, mode| fs::set_permissions(path, PermissionsExt::from_mode(mode));
    for round in 0..rounds(60) {
        // One step of the way to the file is behind a link, or none.
        let (steps, linked) = (1 + random.below(3), random.below(5));
        let (mut path, mut is_private) = (format!("package{round}"), false);
        let mut place = workspace.path().join(&path);
        for step in 1..=steps {
            fs::create_dir(&place).unwrap();
            let (has_secret_name, is_closed) = (random.below(8) == 0, random.below(8) == 0);
            let secret = if step == steps { ".env" } else { ".secrets" };
            let entry = if has_secret_name { secret } else { "entry" };
            if is_closed {
                set_mode(&place, 0o700).unwrap();
                is_private = true;
            }
            (path, place) = (format!("{path}/{entry}"), place.join(entry));
            if step == linked {
                let target = outside.path().join(round.to_string());
                std::os::unix::fs::symlink(&target, &place).unwrap();
                place = target;
            }
            is_private |= has_secret_name;
        }
        let mode = *random.choose(&[0o644, 0o644, 0o444, 0o755, 0o600]);
        is_private |= mode == 0o600;
        let (mark, lines) = (if is_private { "canary" } else { "public" }, 1 + random.below(4));
        let line =
            |_| format!("{mark}{:016x} @NAME@ {:016x}\n", random.below(!0), random.below(!0));
        let text = String::from_iter((0..lines).map(line));
        fs::write(&place, &text).unwrap();
        set_mode(&place, mode).unwrap();
        let forms = [
            (&*path, text.clone()),
            ("bazel-out/copy", text.clone()),
            ("bazel-out/expanded", text.replace("@NAME@", "a value")),
            ("bazel-out/joined", format!("// a heading\n{text}// the end\n")),
        ];
        let (input, content) = random.choose(&forms);
        let script = Script::new(&format!("cat {input}"), files([(input, content)]), &[]);
        let response = client.execute(&Script { invocation: round.to_string(), ..script });
        let worker = if is_private { String::new() } else { name(WORKER) };
        let case = format!("{input} of {path}, mode {mode:o}, link at step {linked}");
        assert_eq!(worker_of(&response), worker, "{case}: {}", response.message);
        assert_eq!(client.text(&response.result.unwrap().stdout_digest), *content);
    }
    assert_eq!(stored(&members, "canary"), "");
}
