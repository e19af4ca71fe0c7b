//! Builds remember the results of calls that no model covers.

use mesh_tests::Exception::{Local, Watched};
use mesh_tests::{BuildMode, MeshHome, Project, Trial, With, binary, finished};

use crate::scheduling::leasing::{Cluster, end, plain, start};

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
        echo 'define(f,x f )f' | sed 's/ f /\\nf()/' | m4 | head -n 1
        perl -e '$$| = 1; print 1; sleep 99' > ready & until test -s ready; do :; done; kill $$!; rm ready
        gcc -c copy.c -o out",
    );
    let exceptions = [Watched, Local("further files"), Local("its umask differs")];
    let trial = trial.mesh_option("--watch=perl").except(&exceptions);
    [BuildMode::Lazy, BuildMode::Eager].into_iter().for_each(|mode| trial.check(mode));
}

#[test]
fn a_watched_tool_keeps_the_build_lazy_and_is_rolled_back() {
    let makefile = "all:\n\tgcc -c -DROUND=$(ROUND) a.c\n\tperl edit.pl\n";
    let source = "#if ROUND % 2\n#error\n#endif\nint round_ = ROUND;\n";
    let script = "mkdir 'd'; open F, '>d/new'; open G, '+<old'; print G 'more'; chmod 0600, 'old'; unlink 'gone'";
    let files =
        [("Makefile", makefile), ("a.c", source), ("edit.pl", script), ("old", "1"), ("gone", "2")];
    let (mut project, mesh) = (Project::made(files), MeshHome::new());
    project.mesh_option("--watch=perl");
    for round in 1..=4 {
        let [plain, built] = [With::Plain, With::Lazy(&mesh)].map(|with| {
            project.reset();
            // A compile that takes longer than calls wait at the start.
            project.edit(&format!("echo ROUND={round} >> Makefile; seq -f 'void f%g() {{}}' 3000 | cat - a.c > b.c; mv b.c a.c"));
            project.build(with, "make")
        });
        let report = &built.report().json;
        assert!(!report["ahead"].to_string().contains("watched"), "{report}");
        plain.snapshot.differences(&built.snapshot, &[]).assert_none("watched changes");
        assert!(round < 4 || report["watched_reused"] == 1, "{report}");
    }
}

fn counts(report: &serde_json::Value) -> [u64; 3] {
    ["watched", "watched_reused", "local_count"].map(|key| report[key].as_u64().unwrap())
}

const GENERATED: [(&str, &str); 6] = [
    ("Makefile", "all: parser.c
	flex -t words.l > words.c
	m4 < a.m4 > a.c
	protoc --python_out=. a.proto
	gcc -fcallgraph-info -c a.c
	ar rc a.a a.o; rm a.o; ar x a.a
	for n in 1 2 3 4 5 6 7 8 9; do echo \"int x$$n;\" > conftest.c; gcc -c conftest.c 5> config.log; cat conftest.o >> probes; done
	umask 077; protoc --cpp_out=. a.proto
parser.c: parser.y /usr/bin/bison
	/usr/bin/bison -o $@ $<
"),
    ("parser.y", "%%\nall: 'a';\n"),
    ("words.l", "%%\na {}\n"),
    ("a.m4", "include(part)\n"),
    ("part", "int a;\n"),
    ("a.proto", "syntax = \"proto3\"; import \"google/protobuf/empty.proto\"; message A { google.protobuf.Empty e = 1; }\n"),
];

#[test]
fn generators_probes_and_gaps_in_models_are_watched_by_default() {
    let (project, mesh) = (Project::made(GENERATED), MeshHome::new());
    for (edit, reused) in [(":", 0), (":", 15), ("echo 'int b;' > part", 12)] {
        let [built, plain] = [With::Lazy(&mesh), With::Plain].map(|with| {
            project.reset();
            project.edit(edit);
            project.build(with, "make").ok()
        });
        plain.snapshot.differences(&built.snapshot, &[]).assert_none("known tools");
        assert_eq!(counts(&built.report().json), [15, reused, 1], "{}", built.report().json);
    }
    // The file of a generator keeps its time.
    project.build(With::Lazy(&MeshHome::new()), "make -q parser.c").ok();
}

#[test]
fn results_that_may_contain_the_time_are_not_remembered() {
    let makefile = "all:\n\tfor z in -uTZ TZ= TZ=CET-1 TZ=:Asia/Tokyo; do env $$z gcc -fcallgraph-info -c a.c; done\n\tm4 a.m4\n";
    let project = Project::made([
        ("Makefile", makefile),
        ("a.c", "char *now = __TIME__;"),
        ("a.m4", "esyscmd(perl -e 'print time')"),
    ]);
    let built = project.build(With::Lazy(&MeshHome::new()), "make").ok();
    assert_eq!(counts(&built.report().json), [0, 0, 5], "{}", built.report().json);
}

#[test]
fn a_watched_compiler_colours_its_messages_only_on_a_terminal() {
    let (project, mesh) = (Project::made([("a.c", "#warning loud\n")]), MeshHome::new());
    let line = format!("{} build -q -- gcc -fcallgraph-info -c a.c", binary().display());
    for (end, is_coloured) in [("", true), ("2>&1 | cat", false), ("", true)] {
        let mut script = project.command("script");
        script.env("MESH_HOME", mesh.home()).env("TERM", "xterm").args([
            "-qec",
            &format!("{line} {end}"),
            "/dev/null",
        ]);
        let text = finished(script.output().unwrap()).stdout;
        assert!(text.contains("loud") && text.contains("\x1b[01;35m") == is_coloured, "{text:?}");
    }
}

#[test]
fn other_members_run_the_tools_that_the_user_names() {
    let makefile =
        "all: 1.txt 2.txt 3.txt\n%.txt:\n\tgcc -c -DN=$* a.c -o $*.o\n\tperl copy.pl $*.o $@\n";
    let script = "open I, shift; open O, '>', shift; print O <I>";
    let project =
        Project::made([("Makefile", makefile), ("a.c", "int n = N;"), ("copy.pl", script)]);
    let (cluster, expected) = (Cluster::with(1, "worker"), plain(&project, "make"));
    for reused in [0, 3] {
        let (said, report) = end(
            &project,
            start(&project, cluster.home(), &["--watch=perl", "--slots=0"], "make -j3"),
        );
        expected.differences(&project.snapshot(), &[]).assert_none("remote tools");
        assert_eq!(counts(&report), [3, reused, 0], "{report}");
        assert_eq!(
            said.stderr.contains("other members ran 3 watched calls"),
            reused == 0,
            "{said:?}"
        );
    }
}

#[test]
fn modules_of_clang_are_remembered() {
    let makefile = "all:\n\tclang++ -std=c++20 --precompile m.cppm\n\tclang++ -std=c++20 -fprebuilt-module-path=. -c a.cc\n";
    let files = [
        ("Makefile", makefile),
        ("m.cppm", "export module m; export int f();"),
        ("a.cc", "import m; int g() { return f(); }"),
    ];
    let (project, mesh) = (Project::made(files), MeshHome::new());
    let expected = plain(&project, "make");
    for is_known in [false, true] {
        let (_, report) = end(&project, start(&project, &mesh, &[], "make"));
        expected.differences(&project.snapshot(), &[]).assert_none("modules");
        assert!(matches!(counts(&report), [2, reused, 0] if (reused > 0) == is_known), "{report}");
    }
}

#[test]
fn a_precompiled_header_with_times_works_for_a_compile_that_denies_them() {
    let makefile = "all:\n\tclang -x c-header all.h -o h.pch\n\tclang -Xclang -fno-pch-timestamp -include-pch h.pch -c a.c\n";
    let files = [
        ("Makefile", makefile),
        ("all.h", "enum { FIRST = __COUNTER__ };\n"),
        ("a.c", "int counter = __COUNTER__;\n"),
    ];
    let (project, mesh) = (Project::made(files), MeshHome::new());
    let expected = plain(&project, "make");
    let (_, report) = end(&project, start(&project, &mesh, &[], "make"));
    expected.differences(&project.snapshot(), &[]).assert_none("the object");
    assert_eq!(report["local_count"], 1, "{report}");
}

#[test]
fn a_compile_waits_for_a_precompiled_header_without_times() {
    let makefile = "C = clang++ -Xclang -fno-pch-timestamp\na.o: h.pch\n\t$C -include-pch h.pch -c a.cc\n\
                    h.pch: all.h\n\t$C -x c++-header all.h -o h.pch\n";
    let files = [
        ("Makefile", makefile),
        ("all.h", "#include <map>\n"),
        ("a.cc", "std::map<int, int> m;\n"),
    ];
    let (project, mesh) = (Project::made(files), MeshHome::new());
    for edit in ["true", "echo 'int added;' >> all.h"] {
        project.edit(edit);
        let report = project.build(With::Lazy(&mesh), "make").ok().report.unwrap();
        assert_eq!((report.executed, report.local.len()), (2, 0), "{}", report.reasons());
    }
}
