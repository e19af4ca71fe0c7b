//! Habits of users of ccache, distcc and icecream: where a build starts and runs, what runs again, totals,
//! explanations, and compilers that only one machine has.

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

use mesh_tests::{Finished, MeshHome, Project, binary, finished, skip, wait_until};
use serde_json::{Value, json};

use crate::scheduling::leasing::{Cluster, number};

const MAKEFILE: &str =
    "prog: a.o b.o\n\t$(CC) a.o b.o -o prog\n%.o: %.c x.h\n\t$(CC) $(FLAGS) -c $<\n";

fn project() -> Project {
    Project::made([
        ("sub/Makefile", MAKEFILE),
        ("sub/a.c", "#include \"x.h\"\nint b(void);\nint main(void) { return b() - X; }\n"),
        ("sub/b.c", "#include \"x.h\"\nint b(void) { return X; }\n"),
        ("sub/x.h", "#define X 1\n"),
    ])
}

fn mesh(project: &Project, home: &MeshHome, words: &str) -> Command {
    let mut command = project.command(binary());
    command.env("MESH_HOME", home.home()).args(words.split_whitespace());
    command
}

fn run(mut command: Command) -> Finished {
    finished(command.output().unwrap())
}

fn json_of(command: Command) -> Value {
    serde_json::from_str(&run(command).ok()).unwrap()
}

/// Returns the report of a build that starts in the directory `sub`.
fn report(project: &Project, home: &MeshHome, variables: &[(&str, &str)], options: &str) -> Value {
    project.edit("rm -f sub/*.o sub/prog");
    let line = format!("build -C sub --report ../../report.json {options} -- make");
    let mut command = mesh(project, home, &line);
    command.envs(variables.iter().copied());
    run(command).ok();
    serde_json::from_slice(&fs::read(project.report_path()).unwrap()).unwrap()
}

#[test]
fn calls_through_sccache_are_steps_and_only_its_own_commands_reach_it() {
    // The real one would leave a server behind. This one prints its arguments, and compiles nothing.
    let project = project().configured("mkdir bin; cp /bin/echo bin/sccache");
    let sccache = project.directory().join("bin/sccache").display().to_string();
    for (compiler, options) in [("cc", ""), ("/usr/bin/cc", "--no-bind"), ("gcc", "--eager")] {
        let (home, call) = (MeshHome::new(), format!("{sccache} {compiler}"));
        for counts in [[3, 0, 0], [0, 3, 0]] {
            let report = report(&project, &home, &[("CC", &call)], options);
            let found = ["executed", "reused", "local_count"].map(|it| number(&report, it));
            assert_eq!(found, counts, "{call}: {report}");
            run(project.command(project.directory().join("sub/prog"))).ok();
        }
    }
    project.edit(
        "printf 'all:\\n\\t@bin/sccache --version cc\\n\\t@bin/sccache nvcc a.cu\\n' > Makefile",
    );
    assert_eq!(run(mesh(&project, &MeshHome::new(), "make")).ok(), "--version cc\nnvcc a.cu");
}

/// Returns the number of thunks that a member ran.
fn runs_of(report: &Value, name: &str) -> u64 {
    let peers = report["peers"].as_array().unwrap();
    peers.iter().filter(|peer| peer["name"] == name).map(|peer| number(peer, "executed")).sum()
}

#[test]
fn a_member_can_be_preferred_and_everything_can_run_again_elsewhere() {
    let (project, cluster) = (project(), Cluster::with(2, "worker"));
    // One call at a time, so that this machine would run all of them. The first one waits for the member's claim,
    // but only for a second.
    let first = report(&project, cluster.home(), &[], "--eager --prefer worker1");
    assert_eq!(number(&first, "executed"), 3, "{first}");
    assert!(runs_of(&first, "worker1") >= 2, "{first}");
    let known = report(&project, cluster.home(), &[], "");
    assert_eq!((number(&known, "executed"), number(&known, "reused")), (0, 3), "{known}");
    // The workers remember the results, but run the thunks again.
    let again = [("MESH_RECACHE", "1"), ("MESH_REMOTE_ONLY", "1"), ("MESH_PREFER", "worker1")];
    let again = report(&project, cluster.home(), &again, "--eager");
    assert_eq!(number(&again, "executed"), 3, "{again}");
    assert!(runs_of(&again, "worker1") >= 2, "{again}");
    assert_eq!(report(&project, cluster.home(), &[], "")["executed"], 0);

    assert_eq!(report(&project, cluster.home(), &[], "--prefer desk")["reused"], 3);
    let unknown = run(mesh(&project, cluster.home(), "build --prefer lab -- make -C sub"));
    assert_eq!(unknown.code, Some(66), "{unknown:?}");
    let plain = run(mesh(&project, cluster.home(), "make -C sub --no-print-directory -s"));
    assert_eq!((plain.code, plain.stdout.as_str()), (Some(0), ""), "{plain:?}");
    let missing = run(mesh(&project, cluster.home(), "-C missing make"));
    assert_eq!(missing.code, Some(66), "{missing:?}");
}

/// Copies the C compiler of Debian to another directory, as an unpacked toolchain would be.
fn copied_compiler(place: &Path) -> Option<String> {
    let said = |argument: &str| {
        let output = Command::new("gcc").arg(argument).output().ok()?;
        Some(String::from_utf8(output.stdout).ok()?.trim().to_owned())
    };
    let parts = said("-print-prog-name=cc1")?;
    let parts = Path::new(&parts).parent()?.strip_prefix("/usr").ok()?.to_owned();
    let script = format!(
        "mkdir -p bin {0} && cp -L /usr/bin/gcc bin/gcc && cp -rL /usr/{0}/. {0}",
        parts.display()
    );
    let copied = Command::new("sh").args(["-ec", &script]).current_dir(place).status().ok()?;
    copied.success().then(|| place.join("bin/gcc").display().to_string())
}

#[test]
fn a_compiler_that_only_the_requester_has_runs_on_workers_and_can_be_exported() {
    let (project, cluster) = (project(), Cluster::with(1, "worker"));
    let place = project.outside().join("odd place").join("gcc");
    fs::create_dir_all(&place).unwrap();
    let Some(compiler) = copied_compiler(&place) else {
        return skip::missing("gcc cannot be copied");
    };
    let line = "build -C sub --report r.json --slots 0 -- make CC=gcc a.o b.o";
    let mut command = mesh(&project, cluster.home(), line);
    let path = std::env::var("PATH").unwrap();
    command.env("PATH", format!("{}/bin:{path}", place.display()));
    run(command).ok();
    let read = fs::read(project.directory().join("sub/r.json")).unwrap();
    let report: Value = serde_json::from_slice(&read).unwrap();
    assert_eq!((number(&report, "local_count"), runs_of(&report, "worker0")), (0, 2), "{report}");

    let list = |home: &MeshHome| json_of(mesh(&project, home, "toolchain list --json"));
    let is_copy = |toolchain: &&Value| {
        let programs = toolchain["programs"].as_array().unwrap();
        programs.contains(&json!(compiler))
    };
    let mut members = Value::Null;
    wait_until("the worker publishes the compiler", || {
        let all = list(cluster.home());
        let copy = all.as_array().unwrap().iter().find(is_copy).cloned().unwrap();
        assert!(copy["version"].as_str().unwrap().contains("gcc"), "{copy}");
        members = copy["members"].clone();
        members == json!(["worker0"])
    });
    let name =
        list(cluster.home()).as_array().unwrap().iter().find(is_copy).unwrap()["name"].clone();
    let name = name.as_str().unwrap();
    run(mesh(&project, cluster.home(), &format!("toolchain export {name} gcc.tar.zst"))).ok();
    // Now only the stores have the compiler.
    fs::remove_dir_all(&place).unwrap();
    let step = json_of(mesh(&project, cluster.home(), "-C sub explain --json a.o"));
    let thunk = step["thunk"].as_str().unwrap();
    run(mesh(&project, cluster.home(), &format!("forget {thunk}"))).ok();
    let forced = run(mesh(&project, cluster.home(), &format!("force --slots 0 {thunk}")));
    assert!(forced.stderr.contains("1 run, 1 on 1 peer"), "{forced:?}");

    let other = MeshHome::new();
    let imported = run(mesh(&project, &other, "toolchain import gcc.tar.zst")).ok();
    assert_eq!(imported.trim(), name, "it is the same toolchain");
    assert!(list(&other).as_array().unwrap().iter().any(|toolchain| toolchain["name"] == name));
    let listed = run(mesh(&project, &other, "toolchain list")).ok();
    assert!(listed.contains(" MiB  gcc, as\n"), "{listed}");
    let wrong = run(mesh(&project, &other, "toolchain import sub/a.c"));
    assert_eq!(wrong.code, Some(65), "{wrong:?}");
}

#[test]
fn all_toolchains_of_a_compiler_are_exported_together() {
    let (project, home, other) = (project(), MeshHome::new(), MeshHome::new());
    run(mesh(&project, &home, "make -C sub CC=gcc")).ok();
    let names = |home| {
        let all = json_of(mesh(&project, home, "toolchain list --json"));
        Vec::from_iter(all.as_array().unwrap().iter().map(|toolchain| toolchain["name"].clone()))
    };
    assert_eq!(names(&home).len(), 2, "one compiles, and one links");
    let mut export = mesh(&project, &home, "toolchain export gcc -");
    let mut exporting = export.stdout(Stdio::piped()).spawn().unwrap();
    let mut import = mesh(&project, &other, "toolchain import -");
    let imported = import.stdin(exporting.stdout.take().unwrap()).output().unwrap();
    assert!(exporting.wait().unwrap().success() && imported.status.success(), "{imported:?}");
    assert_eq!(names(&other), names(&home));

    project.edit("ln -s target link; mkdir -p deep/$(seq -s / 200); tar --zstd -cf deep.zst deep");
    run(mesh(&project, &home, "toolchain export gcc link")).ok();
    assert!(project.directory().join("link").is_symlink());
    project.edit("head -c 100000 target > cut; tar --zstd -cf other.zst sub");
    for file in ["cut", "deep.zst", "other.zst"] {
        let refused = run(mesh(&project, &other, &format!("toolchain import {file}")));
        assert_eq!(refused.code, Some(65), "{file}: {refused:?}");
    }
}

#[test]
fn a_step_can_be_predicted_and_forgotten_and_the_memo_emptied() {
    let (project, home) = (project(), MeshHome::new());
    let make = "make -C sub";
    run(mesh(&project, &home, make)).ok();
    let explain =
        |line: &str| json_of(mesh(&project, &home, &format!("-C sub explain --json {line}")));
    assert_eq!(explain("-- cc -c a.c")["outcome"], "reuse");
    let other = explain("-- cc -O2 -c a.c");
    assert_eq!(other["outcome"], "run");
    assert_eq!(other["differences"], json!(["new argument: -O2"]));
    let local = explain("-- cc -fdump-tree-all -c a.c");
    assert_eq!(local["reason"], "option -fdump-tree-all is not modelled");

    let forgotten = run(mesh(&project, &home, "forget sub/a.o"));
    assert!(forgotten.stderr.contains("the next build or call makes it again"), "{forgotten:?}");
    let said = run(mesh(&project, &home, make));
    assert!(said.stdout.contains("cc  -c a.c\n") && !said.stdout.contains("b.c"), "{said:?}");
    assert!(!said.stderr.contains(" 0 run,"), "{said:?}");
    assert!(
        run(mesh(&project, &home, "explain sub/a.o")).ok().contains("again with the same inputs")
    );
    project.edit("rm sub/*.o");
    let said = run(mesh(&project, &home, make));
    assert!(said.stderr.contains("mesh: 3 thunks, 0 run, 3 reused"), "{said:?}");
    let nothing = run(mesh(&project, &home, "forget sub/a.c"));
    assert_eq!(nothing.code, Some(69), "{nothing:?}");

    let stats = json_of(mesh(&project, &home, "stats --json"));
    assert_eq!(stats["tools"]["cc"], json!({"run": 3, "reused": 2, "local": 0}), "{stats}");
    assert_eq!(stats["store"]["quota_bytes"], 20_u64 << 30);
    let cleared = json_of(mesh(&project, &home, "gc --clear --json"));
    assert!(number(&cleared, "removed_results") >= 3, "{cleared}");
    assert_eq!(explain("-- cc -c a.c")["outcome"], "run");
}
