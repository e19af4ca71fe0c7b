//! Builds of real projects: Lua and Zstandard from Debian's sources.

use mesh_tests::{BuildMode, Built, MeshHome, Project, With};

/// Compares plain builds with builds under mesh, and checks that a second build runs nothing.
///
/// Afterwards, the project's directory has the files of the last build under mesh.
fn same_bytes_and_nothing_twice(
    project: &Project,
    mesh: &MeshHome,
    mode: BuildMode,
    goals: &[&str],
) {
    let build_all = |with: With<'_>| {
        project.reset();
        let builds = goals.iter().map(|goal| project.build(with, goal).ok());
        builds.collect::<Vec<Built>>()
    };
    let plain = build_all(With::Plain);
    // Some makefiles always make some targets again.
    let settled = nothing_is_done(project, With::Plain, goals, plain.last().unwrap());
    if settled {
        let fresh = MeshHome::new();
        assert!(nothing_is_done(project, mode.with(&fresh), goals, plain.last().unwrap()));
    }

    let first = build_all(mode.with(mesh));
    compare(&plain, &first);
    let thunks: u64 = first.iter().map(|built| built.report().thunks).sum();
    let executed: u64 = first.iter().map(|built| built.report().executed).sum();
    assert!(executed > 0 && executed <= thunks, "{executed} of {thunks}");
    if settled {
        assert!(nothing_is_done(project, With::Plain, goals, first.last().unwrap()));
    }

    // The second round has new copies of the sources at the same path.
    let second = build_all(mode.with(mesh));
    compare(&plain, &second);
    assert_nothing_runs(&second);
}

/// Returns whether another build writes no file and creates no thunk.
fn nothing_is_done(project: &Project, with: With<'_>, goals: &[&str], before: &Built) -> bool {
    goals.iter().all(|goal| {
        let again = project.build(with, goal).ok();
        let touched = before.snapshot.touched(&again.snapshot);
        let thunks = again.report.as_ref().map_or(0, |report| report.thunks);
        eprintln!("again `{goal}`: {thunks} thunks\n{touched}");
        touched.is_empty() && thunks == 0
    })
}

fn compare(plain: &[Built], other: &[Built]) {
    for (plain, other) in plain.iter().zip(other) {
        let differences = plain.snapshot.differences(&other.snapshot, &[]);
        differences.assert_none(format_args!("local:\n{}", other.report().reasons()));
    }
}

fn assert_nothing_runs(builds: &[Built]) {
    for built in builds {
        let report = built.report();
        assert_eq!((report.executed, report.failed), (0, 0), "{}", report.json);
        let said = &built.finished.stderr;
        assert!(!said.contains("rebuilt"), "the previous build did not close the store: {said}");
    }
}

/// Returns the number of tools that `make` would call for targets that are out of date.
fn calls_to_make(project: &Project, goal: &str) -> u64 {
    let planned = project.command("sh").args(["-c", &format!("{goal} -n")]).output().unwrap();
    let planned = String::from_utf8(planned.stdout).unwrap();
    let tools = ["gcc", "ar", "ranlib"];
    let is_call = |line: &&str| tools.contains(&line.split(' ').next().unwrap_or_default());
    planned.lines().filter(is_call).count() as u64
}

const LUA: &str = "make linux";

fn lua(mode: BuildMode) {
    let Some(project) = Project::source("lua5.4") else { return };
    let mesh = MeshHome::new();
    same_bytes_and_nothing_twice(&project, &mesh, mode, &[LUA]);
    let said = project.command("src/lua").args(["-e", "print(6 * 7)"]).output().unwrap();
    assert_eq!(String::from_utf8(said.stdout).unwrap(), "42\n");

    project.edit("make clean");
    assert_nothing_runs(&[project.build(mode.with(&mesh), LUA).ok()]);

    // After a change of code, only dependent steps run, even if make starts from scratch.
    project.edit("sed -i 's/cannot close a %s/will not close a %s/' src/lcorolib.c");
    let expected = calls_to_make(&project, LUA);
    assert!((2..10).contains(&expected), "{expected} calls");
    project.edit("make clean");
    let changed = project.build(mode.with(&mesh), LUA).ok();
    assert_eq!(changed.report().executed, expected, "{}", changed.report().json);

    // After a directive without effect, the compiler makes the same object. The results of the archive, which
    // contains it already, and of the links are therefore in the memo. A comment needs no compile either.
    for (line, steps) in [("#undef NOTHING_NEW", 1), ("/* nothing new */", 0)] {
        project.edit(&format!("echo '{line}' >> src/lcorolib.c"));
        let built = project.build(mode.with(&mesh), LUA).ok();
        assert_eq!(built.report().executed, steps, "{}", built.report().json);
    }
}

#[test]
fn lua_lazy() {
    lua(BuildMode::Lazy);
}

#[test]
fn lua_eager() {
    lua(BuildMode::Eager);
}

/// Builds Zstandard. The goals optimise less than usual, to save time.
fn zstd(mode: BuildMode, goals: &[&str]) {
    let Some(project) = Project::source("libzstd") else { return };
    let mesh = MeshHome::new();
    same_bytes_and_nothing_twice(&project, &mesh, mode, goals);
}

#[test]
fn zstd_library() {
    zstd(BuildMode::Lazy, &["make -C lib -j2 MOREFLAGS=-O0 libzstd.a libzstd"]);
}

#[test]
fn zstd_program() {
    zstd(BuildMode::Lazy, &["make -C programs MOREFLAGS=-O0 zstd"]);
}

#[test]
fn zstd_library_eager() {
    zstd(BuildMode::Eager, &["make -C lib -j2 MOREFLAGS=-O1 libzstd.a"]);
}

#[test]
fn a_library_of_ffmpeg_at_two_paths() {
    let (Some(mut first), Some(second)) = (Project::source("ffmpeg"), Project::source("ffmpeg"))
    else {
        return;
    };
    let (mesh, goal) = (MeshHome::new(), "make -j2 libswresample/libswresample.a");
    first.edit(
        "./configure --disable-everything --disable-autodetect --disable-debug --optflags=-O1",
    );
    let mut second = second.in_place("another/path");
    second.edit(&format!("cp -a '{}/.' .", first.directory().display()));
    [&mut first, &mut second].into_iter().for_each(|project| project.mesh_option("--root=."));
    assert!(first.build(With::Lazy(&mesh), goal).ok().report().executed > 10);
    let reused = [second.build(With::Lazy(&mesh), goal).ok()];
    assert_nothing_runs(&reused);
    second.edit("find libswresample -name '*.[oad]' -delete");
    compare(&[second.build(With::Plain, goal).ok()], &reused);
}
