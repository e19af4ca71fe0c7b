//! Placeholders that remain after a build: `mesh infer`, `mesh force FILE`, `--targets-only`.

use std::fs;
use std::process::Command;

use mesh_tests::{Finished, MeshHome, Project, With, binary, finished};

fn mesh(project: &Project, mesh: &MeshHome, arguments: &[&str]) -> Finished {
    let mut command: Command = project.command(binary());
    command.env("MESH_HOME", mesh.home()).args(arguments);
    finished(command.output().unwrap())
}

fn is_placeholder(bytes: &[u8]) -> bool {
    bytes.starts_with(b"mesh placeholder ")
}

#[test]
fn force_writes_the_files_of_inferred_thunks() {
    let (project, user) = (Project::own("slow"), MeshHome::new());
    let plain = project.build(With::Plain, "make").ok().snapshot;
    project.reset();
    let inferred = mesh(&project, &user, &["infer", "--", "make"]);
    assert_eq!(inferred.code, Some(0), "{inferred:?}");
    assert!(inferred.stderr.contains("0 run"), "{inferred:?}");
    assert!(inferred.stderr.contains("planned 6 thunks for later"), "{inferred:?}");
    let waiting = project.snapshot();
    let found = waiting.files_that(is_placeholder);
    assert_eq!(found.len(), 6, "five objects and a program: {found:?}");

    let forced = mesh(&project, &user, &["force", "slow"]);
    let name = forced.ok();
    assert!(name.starts_with('V'), "{name}");
    let partly = project.snapshot();
    assert_eq!(partly.file("slow"), plain.file("slow"));
    assert!(is_placeholder(partly.file("main.o")), "force wrote more than its targets");

    let rest = mesh(&project, &user, &["force", "main.o", "1.o", "2.o", "3.o", "4.o"]);
    assert!(rest.stderr.contains(", 0 run, "), "a thunk ran again: {rest:?}");
    plain.differences(&project.snapshot(), &[]).assert_none("force");
    let again = project.build(With::Plain, "make").ok();
    assert!(again.finished.stdout.contains("Nothing to be done"), "{:?}", again.finished);
}

#[test]
fn a_build_with_targets_runs_and_writes_only_those() {
    let (project, user) = (Project::own("slow"), MeshHome::new());
    let line = ["build", "--targets-only", "main.o", "1.o", "--", "make"];
    let built = mesh(&project, &user, &line);
    assert_eq!(built.code, Some(0), "{built:?}");
    assert!(built.stderr.contains(", 2 run, "), "{built:?}");
    let after = project.snapshot();
    assert!(
        after.file("main.o").starts_with(b"\x7fELF") && after.file("1.o").starts_with(b"\x7fELF")
    );
    assert!(is_placeholder(after.file("slow")));
    // A later build accepts the placeholders of an earlier one as inputs.
    fs::remove_file(project.directory().join("slow")).unwrap();
    let whole = project.build(With::Lazy(&user), "make").ok();
    assert!(whole.snapshot.file("slow").starts_with(b"\x7fELF"), "{:?}", whole.finished);
}

#[test]
fn a_program_that_opens_a_placeholder_during_inference_gets_the_file() {
    let (project, user) = (Project::own("corner"), MeshHome::new());
    let plain = project.build(With::Plain, "make generator").ok().snapshot;
    project.reset();
    let inferred = mesh(&project, &user, &["infer", "--", "make", "generator"]);
    assert_eq!(inferred.code, Some(0), "{inferred:?}");
    let after = project.snapshot();
    assert_eq!(after.file("out/generator/table.c"), plain.file("out/generator/table.c"));
    assert!(
        inferred.stderr.contains("0 local") && !inferred.stderr.contains(" 0 run,"),
        "{inferred:?}"
    );
}

#[test]
fn inference_does_not_link_a_program_that_a_recipe_only_names() {
    let recipe = "all:\n\tcc a.c -o a_g\n\techo STRIP a_g; strip -o a a_g\n";
    let project = Project::made([("a.c", "int main() { return 0; }"), ("Makefile", recipe)]);
    let plain = project.build(With::Plain, "make").ok().snapshot;
    project.reset();
    let user = MeshHome::new();
    let inferred = mesh(&project, &user, &["infer", "--", "make"]);
    assert!(inferred.stderr.contains(" 0 run, "), "{inferred:?}");
    mesh(&project, &user, &["force", "a"]).ok();
    assert_eq!(project.snapshot().file("a"), plain.file("a"));
}

#[test]
fn a_placeholder_whose_step_fails_does_not_block_later_builds() {
    let project =
        Project::made([("a.c", "wrong"), ("Makefile", "CFLAGS = -MMD\na.o:\n-include a.d\n")]);
    let user = MeshHome::new();
    for with in [With::Lazy(&user), With::Eager(&user)] {
        project.reset();
        mesh(&project, &user, &["infer", "--", "make"]).ok();
        project.edit("echo 'int a;' > a.c; touch -d yesterday a.o");
        let built = project.build(with, "make").ok();
        assert!(built.snapshot.files_that(is_placeholder).is_empty(), "{:?}", built.finished);
    }
}

#[test]
fn a_compile_error_below_the_home_leaves_no_placeholders_in_any_mode() {
    let user = MeshHome::new();
    let project = user.home().join("project");
    fs::create_dir(&project).unwrap();
    fs::write(project.join("bad.c"), "int f(void) { return 0 }").unwrap();
    fs::write(project.join("Makefile"), "program: bad.o\n\tcc -o $@ $^\n").unwrap();
    for mode in [&["build"][..], &["build", "--targets-only", "program"], &["infer"]] {
        let mut command = user.command([mode, &["--", "make"]].concat());
        let built = finished(command.current_dir(&project).output().unwrap());
        assert!(built.code == Some(2) && built.stderr.contains("bad.c:1:"), "{mode:?}: {built:?}");
        assert_eq!(project.read_dir().unwrap().count(), 2, "{mode:?}");
    }
}
