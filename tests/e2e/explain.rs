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
