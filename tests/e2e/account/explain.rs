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
