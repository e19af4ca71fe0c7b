//! The closing line and the report show what the mesh gave, and why not more.

use mesh_tests::{MeshHome, Project, TestMesh, With};

/// Returns a project with eight compiles. Its last command makes the build long enough for a hint.
fn project() -> Project {
    let makefile = "all: 1.o 2.o 3.o 4.o 5.o 6.o 7.o 8.o\n\t$(LAST)\n\
                    %.o: unit.c\n\t$(CC) -DNAME=v$* -c -o $@ unit.c\n";
    let mut project = Project::made([("Makefile", makefile), ("unit.c", "int NAME;\n")]);
    project.set("LAST", "sleep 2");
    project
}

#[test]
fn a_build_on_workers_has_their_figures_and_one_hint() {
    let members = TestMesh::on_loopback(2);
    let built = project().build(With::Elsewhere(members.home(0)), "make -s").ok();
    let (json, said) = (&built.report().json, &built.finished.stderr);
    let number = |key: &str| json[key].as_f64().unwrap();
    assert_eq!((number("machines"), number("saved_ms")), (1.0, 0.0), "{json}");
    assert_eq!(json["work_ms"], json["peers"][0]["busy_ms"], "{json}");
    assert!((number("parallelism") - number("work_ms") / number("wall_ms")).abs() < 0.01, "{json}");
    let lines: Vec<&str> = said.lines().filter(|line| !line.starts_with("mesh: [")).collect();
    let [hint, closing] = lines[..] else { panic!("{said}") };
    assert_eq!(hint.strip_prefix("mesh: hint: "), json["idle"]["hint"].as_str(), "{json}");
    let start = "mesh: 8 thunks, 8 run, 8 on 1 peer, 0 reused, 1 machine, parallelism ";
    assert!(closing.starts_with(start) && closing.contains(", saved 0s, 0 local, "), "{closing}");
}

#[test]
fn a_build_without_a_mesh_has_neither() {
    let built = project().build(With::Lazy(&MeshHome::new()), "make -s").ok();
    let (json, said) = (&built.report().json, &built.finished.stderr);
    assert!(json["idle"].is_null() && json["machines"] == 1 && json["saved_ms"] == 0, "{json}");
    assert!(
        said.contains("mesh: 8 thunks, 8 run, 0 reused, 0 local, ") && !said.contains("hint"),
        "{said}"
    );
}
