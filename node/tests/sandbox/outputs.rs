//! Outputs of a job, and attempts to pass other files off as outputs.

use std::path::Path;
use std::process::Command;

use mesh_protocol::thunk::{Input, Output, OutputObject, Thunk};
use mesh_protocol::time::Span;
use mesh_protocol::tree::TreeEntry;

use super::Case;
use super::world::{World, path, tag};
use mesh_sandbox::{Excess, Exit};

pub(crate) const CASES: &[Case] = &[
    ("outputs::files_with_their_execute_bit", files),
    ("outputs::required_and_optional", required_and_optional),
    ("outputs::directories", directories),
    ("outputs::other_files_may_be_forbidden", only_outputs),
    ("outputs::links_do_not_lead_out_of_the_sandbox", links_do_not_lead_out_of_the_sandbox),
    ("outputs::unreadable_files_are_stored", unreadable),
    ("outputs::pipes_count_as_missing", special_files),
    ("outputs::more_than_fit_into_one_message", many),
    ("outputs::thunks", thunks),
    ("outputs::streams", streams),
    ("outputs::streams_are_cut_with_a_notice", streams_are_cut),
    ("outputs::gcc_writes_the_same_bytes", gcc),
];

fn files() {
    let world = World::new();
    let script = "echo a > out; echo b > x; chmod 700 x";
    let mut spec = world.script(script, &["chmod"]);
    spec.outputs.insert(tag("x"), Output::required(path("/out/x")));
    let outcome = world.run(spec);
    assert!(outcome.is_success());
    assert_eq!(world.file(&outcome, "out"), (b"a\n".to_vec(), false));
    assert_eq!(world.file(&outcome, "x"), (b"b\n".to_vec(), true));
}

fn required_and_optional() {
    let world = World::new();
    let mut spec = world.script("exit 3", &[]);
    spec.outputs.insert(tag("must"), Output::required(path("/else/where")));
    let outcome = world.run(spec);
    assert_eq!(outcome.exit, Exit::Code(3));
    assert_eq!(outcome.missing, [tag("must")]);
    assert!(outcome.outputs.is_empty());
}

fn only_outputs() {
    let world = World::new();
    let run = |script: &str, only_outputs| {
        let mut spec = world.script(&format!("echo a > out; {script}"), &["mkdir", "ln", "rm"]);
        spec.inputs.insert(path("/out/input"), Input::file(world.put("small")));
        spec.inputs.insert(path("/out/a/b/input"), Input::file(world.put(vec![7; 1 << 20])));
        spec.outputs.insert(tag("d"), Output::optional(path("/out/a/d")));
        spec.limits.only_outputs = only_outputs;
        world.run(spec)
    };
    for script in [":", ": > /tmp/x", ": > a/b/x; rm a/b/x", "mkdir a/d; : > a/d/x"] {
        assert!(run(script, true).is_success(), "{script}");
    }
    for (script, left) in [(": > x", "x"), (": > a/b/x", "a/b/x"), ("mkdir n; ln -s / n/x", "n/x")]
    {
        let outcome = run(script, true);
        assert_eq!(outcome.exit, Exit::TooLarge(Excess::Undeclared), "{script}");
        assert_eq!(world.text(outcome.stderr), format!("mesh: /out/{left} is no output\n"));
        assert!(run(script, false).is_success(), "{script}");
    }
    assert_eq!(run(": > x; exit 1", true).exit, Exit::Code(1));
    let mut spec = world.script("true > x; true", &[]);
    spec.function.working_directory = path("/else/where");
    spec.limits.only_outputs = true;
    assert_eq!(world.text(world.run(spec).stderr), "mesh: /else/where/x is no output\n");
}

fn directories() {
    let world = World::new();
    let script = "mkdir -p d/e; echo a > d/a; ln -s ../a d/e/l; echo x > d/e/x; chmod 555 d/e/x";
    let mut spec = world.script(script, &["mkdir", "ln", "chmod"]);
    spec.outputs.insert(tag("d"), Output::required(path("/out/d")));
    let outcome = world.run(spec);
    let file = |text: &str, executable| TreeEntry::File { name: world.put(text), executable };
    let inner =
        world.tree(&[("l", TreeEntry::Symlink("../a".to_owned())), ("x", file("x\n", true))]);
    let wanted = world.tree(&[("a", file("a\n", false)), ("e", TreeEntry::Directory(inner))]);
    assert_eq!(outcome.outputs[&tag("d")], OutputObject::Tree(wanted));
}

/// The outputs are links to files of the host and of other processes. Only the job's own file is stored.
fn links_do_not_lead_out_of_the_sandbox() {
    let world = World::new();
    let secret = world.directory.path().join("secret");
    std::fs::write(&secret, "host").unwrap();
    let targets = [
        secret.to_str().unwrap(),
        "../../../../../../../../../../etc/passwd",
        "/etc/passwd",
        "/proc/1/environ",
        "/proc/1/root/etc/passwd",
        "/proc/self/exe",
        "/proc/self/cwd/out",
        "/proc/self/fd/0",
        "/dev/zero",
    ];
    let mut script = "echo own > own; ln -s own out; ln -s /nowhere loop; ln -s / root;".to_owned();
    for (number, target) in targets.iter().enumerate() {
        script.push_str(&format!("ln -s {target} l{number};"));
    }
    let mut spec = world.script(&script, &["ln"]);
    for number in 0..targets.len() {
        let at = path(&format!("/out/l{number}"));
        spec.outputs.insert(tag(&format!("l{number}")), Output::required(at));
    }
    let at = path("/out/root");
    spec.inputs.clear();
    world.add_program(&mut spec, "/bin/sh");
    world.add_program(&mut spec, "/bin/ln");
    spec.outputs.insert(tag("passwd"), Output::required(at.join("etc/passwd").unwrap()));
    let mut spec_with_dir = spec.clone();
    // The parent directories of outputs exist before the job starts, so the link has to replace one.
    spec_with_dir.function.arguments[2] =
        "rm -r /out/root; ln -s /proc/1/root /out/root".to_owned();
    world.add_program(&mut spec_with_dir, "/bin/rm");
    spec.outputs.remove(&tag("passwd"));
    let outcome = world.run(spec);
    assert_eq!(world.file(&outcome, "out").0, b"own\n");
    assert_eq!(outcome.outputs.len(), 1, "{:?}", outcome.outputs);
    assert_eq!(outcome.missing.len(), targets.len());
    let outcome = world.run(spec_with_dir);
    assert!(outcome.outputs.is_empty(), "{:?}", outcome.outputs);
}

fn unreadable() {
    let world = World::new();
    let script = "echo a > out; chmod 0 out; mkdir d; echo b > d/b; chmod 0 d/b d";
    let mut spec = world.script(script, &["chmod", "mkdir"]);
    spec.outputs.insert(tag("d"), Output::required(path("/out/d")));
    let outcome = world.run(spec);
    assert_eq!(world.file(&outcome, "out").0, b"a\n");
    let file = TreeEntry::File { name: world.put("b\n"), executable: false };
    assert_eq!(outcome.outputs[&tag("d")], OutputObject::Tree(world.tree(&[("b", file)])));
}

fn special_files() {
    let world = World::new();
    let mut spec = world.script("mkfifo out; mkdir d; mkfifo d/f", &["mkdir"]);
    world.add_program(&mut spec, "/usr/bin/mkfifo");
    spec.function.environment.insert("PATH".to_owned(), "/bin:/usr/bin".to_owned());
    spec.outputs.insert(tag("out"), Output::required(path("/out/out")));
    spec.outputs.insert(tag("d"), Output::required(path("/out/d")));
    let outcome = world.run(spec);
    assert_eq!(outcome.exit, Exit::Code(0));
    assert_eq!(outcome.missing, [tag("d"), tag("out")]);
}

fn many() {
    let world = World::new();
    let script = "i=0; while [ $i -lt 300 ]; do echo $i > $i; i=$((i+1)); done";
    let mut spec = world.script(script, &[]);
    for number in 0..300 {
        let at = path(&format!("/out/{number}"));
        spec.outputs.insert(tag(&format!("t{number}")), Output::required(at));
    }
    let outcome = world.run(spec);
    assert!(outcome.is_success());
    for number in 0..300 {
        let (bytes, _) = world.file(&outcome, &format!("t{number}"));
        assert_eq!(bytes, format!("{number}\n").into_bytes());
    }
}

fn thunks() {
    let world = World::new();
    let inner = Thunk::try_from(world.script("echo inner > out", &[])).unwrap();
    let (name, canonical) = inner.encode().unwrap();
    for (form, dynamic) in [
        (canonical.clone(), true),
        (inner.to_json(true).unwrap().into_bytes(), true),
        (canonical.clone(), false),
        (b"{ \"not\": \"a thunk\" }".to_vec(), true),
    ] {
        let mut spec = world.script("cat /form > out", &["cat"]);
        spec.inputs.insert(path("/form"), Input::file(world.put(&form)));
        let output = Output { path: path("/out/out"), required: true, dynamic };
        spec.outputs.insert(tag("out"), output);
        let outcome = world.run(spec);
        let left = &outcome.outputs[&tag("out")];
        if dynamic && !form.ends_with(b"\"a thunk\" }") {
            assert_eq!(*left, OutputObject::Thunk(name));
            assert_eq!(world.store.read(name.digest(), 1 << 20).unwrap(), canonical);
        } else {
            assert_eq!(world.file(&outcome, "out").0, form);
        }
    }
}

fn streams() {
    let world = World::new();
    let outcome = world.run(world.script("echo out; echo err >&2", &[]));
    assert_eq!(world.text(outcome.stdout), "out\n");
    assert_eq!(world.text(outcome.stderr), "err\n");
    assert!(outcome.usage.wall_time > Span::ZERO && outcome.usage.memory_peak_bytes > 100_000);
}

fn streams_are_cut() {
    let world = World::new();
    let most = mesh_protocol::limits::STREAM_BYTES as usize;
    let script = format!("head -c {} /dev/zero", most + 1000);
    let mut spec = world.script(&script, &[]);
    world.add_program(&mut spec, "/usr/bin/head");
    spec.function.environment.insert("PATH".to_owned(), "/usr/bin".to_owned());
    let outcome = world.run(spec);
    assert!(outcome.is_success());
    let bytes = world.bytes(outcome.stdout);
    assert!(bytes[..most].iter().all(|byte| *byte == 0));
    let notice = String::from_utf8_lossy(&bytes[most..]).into_owned();
    assert_eq!(notice, "\nmesh: 1000 more bytes were cut off here\n");
}

pub(crate) fn said(program: &str, arguments: &[&str]) -> String {
    let output = Command::new(program).args(arguments).output().unwrap();
    String::from_utf8(output.stdout).unwrap().trim().to_owned()
}

/// A compile in the sandbox creates the same bytes as one outside, including the debug information.
fn gcc() {
    let world = World::new();
    let source = "#include <stdio.h>\nint main(void) { puts(\"hello\"); return 0; }\n";
    let outside = world.directory.path().join("src");
    std::fs::create_dir(&outside).unwrap();
    std::fs::write(outside.join("hello.c"), source).unwrap();
    let arguments = ["gcc", "-g", "-O2", "-c", "hello.c", "-o", "hello.o"];
    let status = Command::new("gcc").args(&arguments[1..]).current_dir(&outside).status().unwrap();
    assert!(status.success());
    let mut spec = world.script("", &[]);
    let driver = std::fs::canonicalize("/usr/bin/gcc").unwrap();
    let driver = driver.to_str().unwrap();
    world.add_program(&mut spec, driver);
    for tool in ["cc1", "as"] {
        let found = said("gcc", &[&format!("-print-prog-name={tool}")]);
        let found =
            if Path::new(&found).is_absolute() { found } else { format!("/usr/bin/{found}") };
        world.add_program(&mut spec, &found);
    }
    let listed = said("gcc", &["-O2", "-M", outside.join("hello.c").to_str().unwrap()]);
    for header in listed.split_whitespace().filter(|word| word.ends_with(".h")) {
        let place = path("/").join(header).unwrap();
        spec.inputs.insert(place, Input::file(world.put_file(Path::new(header))));
    }
    let at = path(outside.to_str().unwrap());
    spec.inputs.insert(at.join("hello.c").unwrap(), Input::file(world.put(source)));
    spec.function.executable = path(driver);
    spec.function.arguments = arguments.map(str::to_owned).into();
    spec.function.arguments[0] = driver.to_owned();
    spec.function.environment.insert("PATH".to_owned(), "/usr/bin".to_owned());
    spec.function.working_directory = at.clone();
    spec.outputs.insert(tag("o"), Output::required(at.join("hello.o").unwrap()));
    let outcome = world.run(spec);
    let inside = world.file(&outcome, "o").0;
    assert!(inside == std::fs::read(outside.join("hello.o")).unwrap());
}
