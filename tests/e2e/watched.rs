//! `mesh build --watch TOOL` remembers the results of tools that have no model.

use mesh_tests::{BuildMode, MeshHome, Project, Trial, With};

use crate::leasing::{end, plain, start};

#[test]
fn a_watched_tool_runs_once_and_leaves_the_files_of_a_plain_build() {
    let (project, mesh) = (Project::own("corner"), MeshHome::new());
    let expected = plain(&project, "make watched");
    for reused in [0, 3] {
        let (_, report) = end(
            &project,
            start(&project, &mesh, &["--watch", "awk,gcc,absent"], "make -j2 watched"),
        );
        expected.differences(&project.snapshot(), &[]).assert_none("watched tools");
        let counts =
            ["watched", "watched_reused", "local_count"].map(|key| report[key].as_u64().unwrap());
        assert_eq!(counts, [3, reused, 1], "{report}");
    }
}

#[test]
fn watched_tools_see_edits_failures_and_what_their_callers_give_them() {
    let trial = Trial::recipe(
        "gcc -c ok.c
        perl -e 'print -s q(ok.o), qq(\\n); warn qq(warned\\n)'
        perl -pe1 bad.c > copy.c
        perl -pe1 /dev/fd/7 7< bad.c
        umask 077; perl -e 'open F, q(>private)'
        perl -e 'exit 3' || echo $$?
        gcc -c copy.c -o out",
    );
    let trial = trial.mesh_option("--watch=perl");
    [BuildMode::Lazy, BuildMode::Eager].into_iter().for_each(|mode| trial.check(mode));
}

#[test]
fn a_known_result_keeps_the_build_lazy_and_is_rolled_back() {
    let makefile = "all:\n\tgcc -c -DROUND=$(ROUND) a.c\n\tawk 'BEGIN { print > \"made\" }'\n";
    let source = "#if ROUND == 3\n#error\n#endif\nint round_ = ROUND;\n";
    let (mut project, mesh) =
        (Project::made([("Makefile", makefile), ("a.c", source)]), MeshHome::new());
    project.mesh_option("--watch=awk");
    for round in 1..=3 {
        project.reset();
        project.edit(&format!("echo ROUND={round} >> Makefile"));
        let built = project.build(With::Lazy(&mesh), "make");
        let report = built.report().json.to_string();
        assert_eq!(report.contains("a call of a watched tool"), round == 1, "{report}");
        assert_eq!(project.directory().join("made").exists(), round < 3, "{report}");
    }
}
