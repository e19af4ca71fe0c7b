//! Errors and limits that affect a build before its command runs.

use std::fs;

use mesh_tests::{Finished, MeshHome, Project, finished, skip};

fn project() -> Project {
    let makefile = "out: ok.c\n\tgcc -c ok.c\n\tgcc -S ok.c -o out\n";
    let files = [("Makefile", makefile), ("ok.c", "int ok;\n"), ("data", "")];
    Project::made(files.map(|(name, text)| (name.to_owned(), text.to_owned())))
}

/// Runs a command under a limit (prlimit(1)), plainly and with `mesh build`, and compares the files.
fn limited(mesh: &MeshHome, project: &Project, limit: &str, words: &[&str]) -> [Finished; 2] {
    project.reset();
    let mut plain = project.command("prlimit");
    let plain = plain.arg(limit).args(words).output().unwrap();
    let expected = project.snapshot();
    project.reset();
    let mut command = project.command("prlimit");
    command.arg(limit).arg(mesh_tests::binary()).args(["build", "--"]).args(words);
    let built = finished(command.env("MESH_HOME", mesh.home()).output().unwrap());
    expected.differences(&project.snapshot(), &[]).assert_none(&built.stderr);
    [finished(plain), built]
}

#[test]
fn a_build_with_small_file_limits_ends_as_without_mesh() {
    let (mesh, project) = (MeshHome::new(), project());
    for limit in ["--fsize=20480", "--fsize=1024", "--nofile=40", "--nofile=255", "--nofile=300"] {
        for _ in ["cold", "warm"] {
            let [plain, built] = limited(&mesh, &project, limit, &["make", "-s"]);
            assert_eq!(
                (built.code, built.signal),
                (plain.code, plain.signal),
                "{limit} {built:#?}"
            );
        }
    }
    let [_, built] = limited(&mesh, &project, "--nofile=40", &["make"]);
    let why =
        "mesh: only 40 files can be open, and mesh needs 256; building as if mesh were absent";
    assert!(built.stderr.contains(why), "{built:#?}");
    // The limits did not damage the store.
    mesh.ok(["store", "verify"]);
}

#[test]
fn a_command_that_cannot_run_has_the_exit_code_of_a_shell() {
    let (mesh, project) = (MeshHome::new(), project());
    project.reset();
    for (command, code) in
        [("./missing", 127), ("no-such-command", 127), ("./data", 126), ("./", 126)]
    {
        for mode in ["--eager", "--quiet"] {
            let mut build = project.command(mesh_tests::binary());
            build.args(["build", mode, "--", command]).env("MESH_HOME", mesh.home());
            let built = finished(build.output().unwrap());
            assert_eq!(built.code, Some(code), "{command}: {built:#?}");
        }
    }
}

#[test]
fn a_report_that_cannot_be_written_is_refused_before_the_build() {
    let (mesh, project) = (MeshHome::new(), project());
    project.reset();
    for (option, place, code) in [
        ("--report", "nowhere/r.json", 66),
        ("--trace", "nowhere/t.json", 66),
        ("--report", ".", 64),
    ] {
        let mut build = project.command(mesh_tests::binary());
        build.args(["build", option, place, "--", "touch", "ran"]).env("MESH_HOME", mesh.home());
        let built = finished(build.output().unwrap());
        assert_eq!(built.code, Some(code), "{built:#?}");
        assert!(!fs::exists(project.directory().join("ran")).unwrap());
    }
}

fn typed(mesh: &MeshHome, project: &Project, line: &str) -> Finished {
    let mut command = project.command(mesh_tests::binary());
    finished(command.args(line.split(' ')).env("MESH_HOME", mesh.home()).output().unwrap())
}

#[test]
fn the_name_of_a_build_tool_is_a_command() {
    let project = Project::made([
        ("a.c", "int main(void) { return 0; }\n"),
        ("CMakeLists.txt", "project(p C)\nadd_executable(a a.c)\n"),
        ("meson.build", "project('p', 'c')\nexecutable('a', 'a.c')\n"),
    ]);
    for (setup, line) in [
        ("cmake -B b", "cmake --build b -- -s"),
        ("cmake -B b -G Ninja", "-C b ninja -v"),
        ("CC=gcc meson setup b", "meson compile -C b"),
    ] {
        if ["cmake", "ninja", "meson"].into_iter().all(skip::has_program) {
            project.reset();
            project.edit(setup);
            let built = typed(&MeshHome::new(), &project, line);
            assert!(
                built.code == Some(0)
                    && built.stderr.contains(" 0 local")
                    && !built.stderr.contains(" 0 run,"),
                "{built:#?}"
            );
        }
    }
}

#[test]
fn a_misplaced_program_or_option_gets_the_right_spelling() {
    let (mesh, project) = (MeshHome::new(), project());
    for (line, right) in [
        ("sh -c a;b", Some("mesh build -- sh -c 'a;b'")),
        ("-C . /bin/sh x", Some("mesh -C . build -- /bin/sh x")),
        ("build --eager make -j2", Some("mesh build --eager -- make -j2")),
        ("--slots 1 cargo build", Some("mesh build --slots 1 -- cargo build")),
        ("-q build -- make", Some("mesh build -q -- make")),
        (
            "make -k --slots 1 out --map-paths",
            Some("mesh build --slots 1 --map-paths -- make -k out"),
        ),
        ("make --quiet --trace missing", None),
        ("test --nonsense", None),
        ("no-such-program", Some("mesh --help")),
    ] {
        let ended = typed(&mesh, &project, line);
        let hint =
            ended.stderr.lines().last().and_then(|it| it.strip_prefix("hint: ")?.split('`').nth(1));
        assert!(ended.code != Some(0) && hint == right, "{line}: {ended:#?}");
    }
}
