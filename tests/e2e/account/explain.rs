//! `mesh explain` and `mesh stats` after builds.

use mesh_tests::{MeshHome, Project, With, finished};
use serde_json::Value;

fn explain(project: &Project, mesh: &MeshHome, file: &str) -> Value {
    let mut command = project.command(mesh_tests::binary());
    command.env("MESH_HOME", mesh.home()).args(["explain", "--json", file]);
    serde_json::from_str(&finished(command.output().unwrap()).ok()).unwrap()
}

#[test]
fn a_step_is_explained_by_its_differences_from_the_previous_one() {
    let mut project = Project::made([
        ("Makefile", "all: a.o b.o\n%.o: %.c x.h\n\tgcc $(FLAGS) -c $<\n"),
        ("a.c", "#include \"x.h\"\nint a = X;\n"),
        ("b.c", "int b;\n"),
        ("x.h", "#define X 1\n"),
    ]);
    project.mesh_option("--root=.");
    let mesh = MeshHome::new();
    project.build(With::Lazy(&mesh), "make").ok();
    let first = explain(&project, &mesh, "a.o");
    assert_eq!((&first["previous"], &first["reused"]), (&Value::Null, &Value::Bool(false)));

    project.edit("echo '#define X 2' > x.h");
    project.build(With::Lazy(&mesh), "make FLAGS=-g").ok();
    let second = explain(&project, &mesh, "a.o");
    assert_eq!(second["previous"], first["thunk"]);
    assert_eq!(second["path_bound"], "-g");
    let header = project.directory().join("x.h").canonicalize().unwrap();
    let wanted = ["new argument: -g".to_owned(), format!("{} has changed", header.display())];
    assert_eq!(second["differences"], serde_json::json!(wanted));

    project.edit("rm a.o");
    project.build(With::Lazy(&mesh), "make FLAGS=-g").ok();
    assert_eq!(explain(&project, &mesh, "a.o")["reused"], true);

    project.build(With::Lazy(&mesh), "gcc -fcallgraph-info -c b.c -o local.o").ok();
    let local = explain(&project, &mesh, "local.o");
    assert_eq!(local["watched"]["reason"], "option -fcallgraph-info is not modelled");

    let stats: Value = serde_json::from_str(&mesh.ok(["stats", "--json"])).unwrap();
    let counts =
        ["builds", "thunks", "executed", "reused", "local_count"].map(|key| stats[key].clone());
    assert_eq!(counts, [4, 5, 4, 1, 0].map(Value::from), "{stats}");
    mesh.ok(["stats", "--zero"]);
    assert_eq!(mesh.ok(["stats"]).lines().next(), Some("builds                     0"));
    let missing = mesh.run(["explain", "/nowhere/a.o"]);
    assert_ne!(missing.code, Some(0));
}

#[test]
fn an_input_with_the_same_bytes_has_not_changed() {
    let rules = "l.a: a.o\n\tar rcs $@ $^\na.o: a.c\n\tgcc -c a.c\n";
    let mut project = Project::made([("Makefile", rules), ("a.c", "int a;\n")]);
    // The archive then gets a placeholder as its input.
    project.mesh_option("--targets-only=l.a");
    let mesh = MeshHome::new();
    project.build(With::Lazy(&mesh), "make").ok();
    let object = project.directory().canonicalize().unwrap().join("a.o");
    let changed = format!("{} has changed", object.display());
    for (line, wanted) in [("/* A comment. */", vec![]), ("int b;", vec![changed])] {
        project.edit(&format!("echo '{line}' >> a.c; rm a.o l.a"));
        project.build(With::Lazy(&mesh), "make").ok();
        assert_eq!(explain(&project, &mesh, "l.a")["differences"], serde_json::json!(wanted));
    }
}

#[test]
fn watched_calls_appear_with_their_reasons_and_outputs() {
    const REASON: &str = "option -fcallgraph-info is not modelled";
    let mut project = Project::made([("a.c", "int a;\n"), ("b.c", "int b;\n")]);
    project.mesh_option("--root=.");
    let mesh = MeshHome::new();
    project.build(With::Lazy(&mesh), "gcc -c a.c").ok();
    for source in ["a.c", "b.c"] {
        let built = project.build(With::Lazy(&mesh), &format!("gcc -fcallgraph-info -c {source}"));
        assert_eq!(built.ok().report().json["watched_calls"][0]["reason"], REASON);
    }
    for file in ["a.o", "a.ci", "b.o"] {
        assert_eq!(explain(&project, &mesh, file)["watched"]["reason"], REASON, "{file}");
    }
    let stats: Value = serde_json::from_str(&mesh.ok(["stats", "--json"])).unwrap();
    assert_eq!(stats["watched"], serde_json::json!({ REASON: 2 }));
    assert!(mesh.ok(["stats"]).contains(REASON));

    project.build(With::Lazy(&mesh), "gcc -O1 -c a.c").ok();
    assert!(explain(&project, &mesh, "a.o")["thunk"].is_string());
}

#[test]
fn control_characters_in_a_name_stay_text() {
    let (name, mesh) = ("d\x1b[42m.c", MeshHome::new());
    // The closing lines would cut a longer path.
    let project = tempfile::tempdir_in("/tmp").unwrap();
    std::fs::write(project.path().join(name), "char *s = __TIME__;\n").unwrap();
    let build = ["build", "--", "cc", "-c", name, "-o", "d.o"];
    for words in [&build[..], &["explain", "d.o"], &["stats"], &["put", &format!("no/{name}")]] {
        let output = mesh
            .command(words)
            .current_dir(&project)
            .env_remove("SOURCE_DATE_EPOCH")
            .output()
            .unwrap();
        let said = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(said.contains("[42m.c") && !said.contains('\x1b'), "{words:?}: {said:?}");
    }
}

#[test]
fn each_of_the_steps_that_write_one_file_is_compared_with_its_like() {
    let rules = "p: l.a\n\tgcc -o p l.a $(X)\n\tstrip p\nl.a: a.o\n\tar qc $@ $^\n\tranlib $@\n";
    let project = Project::made([("Makefile", rules), ("a.c", "int main() {}\n")]);
    let mesh = MeshHome::new();
    let root = project.directory().canonicalize().unwrap();
    let changed = |name| format!("{} has changed", root.join(name).display());
    project.build(With::Lazy(&mesh), "make").ok();
    assert_eq!(explain(&project, &mesh, "l.a")["previous"], Value::Null);
    for name in ["b", "c"] {
        project.edit(&format!("echo 'int {name} = 1;' >> a.c; rm a.o l.a p"));
        project.build(With::Lazy(&mesh), "make").ok();
        for (file, input) in [("l.a", "a.o"), ("p", "l.a")] {
            assert_eq!(
                explain(&project, &mesh, file)["differences"],
                serde_json::json!([changed(input)])
            );
        }
    }
    project.edit("rm p");
    project.build(With::Lazy(&mesh), "make X=-Wl,-z,now").ok();
    let last: Value = serde_json::from_str(&mesh.ok(["explain", "--json"])).unwrap();
    let wanted = [("it reads the output of a step that ran", 1), ("new argument: -Wl,-z,now", 1)];
    assert_eq!(last["reasons"], serde_json::json!(wanted));
}

#[test]
fn the_last_build_and_its_sources_are_explained() {
    let rules =
        "all:\n\tmkdir -p out; cd out; gcc -MD -c ../src/a.c -o x.o\n\tgcc -c b.c\n\tgcc -c t.c\n";
    let project = Project::made([
        ("Makefile", rules),
        ("src/a.c", "#include \"a.h\"\n"),
        ("src/a.h", "int a;\n"),
        ("b.c", "int b;\n"),
        ("t.c", "char *t = __TIMESTAMP__;\n"),
    ]);
    let mesh = MeshHome::new();
    let none = mesh.run(["explain"]);
    assert!(none.code != Some(0) && none.stderr.contains("`mesh make`"), "{none:?}");
    project.build(With::Lazy(&mesh), "make").ok();
    project.edit("echo 'int c;' >> src/a.h");
    project.build(With::Lazy(&mesh), "make").ok();
    let said = mesh.ok(["explain"]);
    for part in [
        "make (succeeded)",
        " s: 1 cached, 2 here",
        "1 not cacheable (gcc t.c): uses __TIMESTAMP__",
        "1 step: src/a.h has changed\n    cc ../src/a.c",
    ] {
        assert!(said.contains(part), "{part}: {said}");
    }
    for source in ["src/a.c", "src/a.h"] {
        assert_eq!(explain(&project, &mesh, source), explain(&project, &mesh, "out/x.o"));
    }
    assert!(explain(&project, &mesh, "t.c")["local"].is_object());

    let beside = project.outside().join("b.o").display().to_string();
    project.build(With::Lazy(&mesh), &format!("gcc -c b.c -o {beside}")).ok();
    assert!(explain(&project, &mesh, &beside)["thunk"].is_string());
}
