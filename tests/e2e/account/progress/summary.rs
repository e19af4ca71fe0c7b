//! The summary with which commands end on a terminal.

use std::process::Stdio;

use mesh_tests::{MeshHome, Project, TestMesh, binary, skip};

use super::Terminal;

/// Runs mesh on a terminal, and returns its own lines without the elapsed time.
fn shown(project: &Project, home: &MeshHome, line: &str) -> Vec<String> {
    let (mut terminal, slave) = Terminal::new();
    let mut command = project.command(binary());
    command.env("MESH_HOME", home.home()).env("TERM", "dumb").env_remove("SOURCE_DATE_EPOCH");
    command.args(line.split(' ')).stdin(Stdio::null()).stdout(Stdio::null());
    let mut child = command.stderr(slave).spawn().unwrap();
    drop(command);
    terminal.show_until(|_| false);
    child.wait().unwrap();
    let timeless = |line: &str| {
        Some(format!("{}: {}", line.split_once(" in ")?.0, line.split_once(" s: ")?.1))
    };
    let own = terminal.lines.iter().filter_map(|line| line.strip_prefix("mesh: "));
    own.map(|line| timeless(line).unwrap_or_else(|| line.to_owned())).collect()
}

#[track_caller]
fn assert_shown(lines: &[String], wanted: &str) {
    assert!(lines.iter().any(|line| line.starts_with(wanted)), "{wanted}: {lines:#?}");
}

#[test]
fn the_counts_of_each_command_add_up() {
    let recipe = "all:\n\tgcc -c a.c\n\tgcc -c clock.c\n\tgcc -fcallgraph-info -c a.c -o w.o\n\
                  \tgcc -c a.c -o /dev/null\n\
                  unlinked:\n\tgcc -O1 -c a.c\n\tgcc -o p a.o\n\tstrip p\n";
    let project = Project::made([
        ("Makefile", recipe),
        ("a.c", "int a;\n"),
        ("bad.c", "int b = ;\n"),
        ("clock.c", "char *s = __TIME__;\n"),
        ("checks", "true\nfalse\n"),
    ]);
    let home = MeshHome::new();
    for (line, wanted) in [
        ("make", "3 steps: 0 cached, 3 here"),
        ("make", "1 not cacheable (gcc clock.c): uses __TIME__"),
        ("make", "3 steps: 2 cached, 1 here"),
        ("build -- gcc -c bad.c", "1 step: 0 cached, 0 here, 1 failed"),
        ("make unlinked", "2 steps: 0 cached, 1 here, 1 failed"),
        ("build -- gcc -c clock.c -Dchar=1", "1 step: 0 cached, 1 here; the build did not succeed"),
        ("xargs cat ::: a.c none", "2 commands: 0 cached, 2 here; 1 of them failed"),
        ("test lines checks", "2 tests: 0 cached, 2 here; 1 passed, 1 failed"),
        ("run -- cat bad.c", "1 command: ran here"),
        ("run -- cat bad.c", "1 command: cached"),
    ] {
        assert_shown(&shown(&project, &home, line), wanted);
    }
}

#[test]
fn other_machines_are_counted_and_the_origin_of_a_cached_result_is_named() {
    let (members, project) = (TestMesh::on_loopback(2), Project::made([("a.c", "int a;\n")]));
    let lines = shown(&project, members.home(0), "build --remote-only -- gcc -c a.c");
    assert_shown(&lines, "1 step: 0 cached, 0 here, 1 on 1 other machine");
    let late = MeshHome::new();
    let mut node = mesh_tests::NodeProcess::join(&late, &[&members.home(0).ok(["invite"])]);
    node.wait_for_line("n0 connected");
    assert_shown(
        &shown(&project, &late, "build -- gcc -c a.c"),
        "1 step: 1 cached (1 from n1), 0 here",
    );
}

#[test]
fn the_probes_of_cargo_are_not_listed() {
    if skip::has_program("rustc") {
        let mut project =
            Project::made([("probe", "rustc - --crate-name ___ --print=file-names < /dev/null\n")]);
        for (name, value) in crate::equivalence::trials::crates::variables() {
            project.set(name, value);
        }
        assert_eq!(
            shown(&project, &MeshHome::new(), "build -- sh probe"),
            ["0 steps: 0 cached, 0 here"]
        );
    }
}

#[test]
fn the_doctor_gives_a_verdict_and_then_only_problems() {
    let (mesh, (mut terminal, slave)) = (MeshHome::new(), Terminal::new());
    let mut child = mesh.command(["doctor"]).stdout(slave).spawn().unwrap();
    terminal.show_until(|_| false);
    child.wait().unwrap();
    let said = terminal.lines.join("\n");
    assert!(said.starts_with("mesh ") && !said.contains("\nworks "), "{said}");
}
