//! The closing line and the report show what the mesh gave, and why not more.

use mesh_tests::{MeshHome, Project, TestMesh, With};

/// Returns a project with eight compiles, and then this command. `sh linger` takes three quarters of the build's time,
/// however busy the machine is. A call must take three fifths to get the hint, because it occupies one of two slots.
fn project(last: &str) -> Project {
    let makefile = "export BEGAN := $(shell date +%s)\nall: 1.o 2.o 3.o 4.o 5.o 6.o 7.o 8.o\n\
                    \tcat $^ > /dev/null; $(CC) -c unit.c -o /dev/null\n\t$(LAST)\n\
                    %.o: unit.c\n\t$(CC) -DNAME=v$* -c -o $@ unit.c\n";
    let linger = "sleep $((3 * ($(date +%s) - BEGAN + 1)))\n";
    let mut project =
        Project::made([("Makefile", makefile), ("unit.c", "int NAME;\n"), ("linger", linger)]);
    project.set("LAST", last);
    project
}

#[test]
fn a_build_on_workers_has_their_figures_and_one_hint() {
    let members = TestMesh::on_loopback(2);
    let built = project("sh linger").build(With::Elsewhere(members.home(0)), "make -s").ok();
    let (json, said) = (&built.report().json, &built.finished.stderr);
    let number = |key: &str| json[key].as_f64().unwrap();
    assert!(json["machines"] == 1 && json["idle"]["cause"] == "commands", "{json}");
    assert_eq!(number("saved_ms"), number("alone_ms") - number("wall_ms"), "{json}");
    assert_eq!(json["work_ms"], json["peers"][0]["busy_ms"], "{json}");
    assert!((number("parallelism") - number("work_ms") / number("wall_ms")).abs() < 0.01, "{json}");
    let lines: Vec<&str> = said.lines().filter(|line| !line.starts_with("mesh: [")).collect();
    let [hint, closing] = lines[..] else { panic!("{said}") };
    assert_eq!(hint.strip_prefix("mesh: hint: "), json["idle"]["hint"].as_str(), "{json}");
    let start = "mesh: 8 thunks, 8 run, 8 on 1 peer, 0 reused, ";
    assert!(
        closing.starts_with(start)
            && closing.contains(", 1 machine, parallelism ")
            && closing.contains(", saved "),
        "{closing}"
    );
}

#[test]
fn a_build_without_a_mesh_has_neither() {
    let built = project("sh linger").build(With::Lazy(&MeshHome::new()), "make -s").ok();
    let (json, said) = (&built.report().json, &built.finished.stderr);
    assert!(
        json["idle"].is_null() && json["machines"] == 1 && json["saved_ms"].as_i64() <= Some(0),
        "{json}"
    );
    assert!(
        said.contains("mesh: 8 thunks, 8 run, 0 reused, 1 local, ")
            && ["hint", "saved", "local:"].iter().all(|it| !said.contains(it)),
        "{said}"
    );
}

#[test]
fn a_long_call_that_is_no_thunk_gets_its_hint() {
    let members = TestMesh::on_loopback(2);
    let built = project("cc -wrapper sh,linger -S unit.c")
        .build(With::Elsewhere(members.home(0)), "make -s")
        .ok();
    assert_eq!(built.report().json["idle"]["cause"], "no-thunks", "{}", built.report().json);
}
