//! Builds that find all their steps before the first one has run.

use mesh_tests::{
    BuildMode, MeshHome, ProcessCounter, Project, Report, Trial, With, is_placeholder, skip,
    wait_until,
};

use crate::scheduling::leasing::{Cluster, end, plain, start};

const SOURCES: [(&str, &str); 5] = [
    ("a.c", "#include \"a.h\"\n#include <stddef.h>\nint a;\n"),
    ("a.h", "extern int a;\n"),
    ("b.c", "int b;\n"),
    ("main.c", "int main(void) { return 0; }\n"),
    ("late.c", "#if __has_include(\"late.h\")\n#include \"late.h\"\n#endif\nint late;\n"),
];

fn project_with(file: &str, text: &str) -> Project {
    Project::made(SOURCES.into_iter().chain([(file, text)]))
}

/// Returns a project whose objects are made by this recipe.
fn project_of(objects: &str, recipe: &str) -> Project {
    project_with(
        "Makefile",
        &format!("app: {objects} main.o\n\tcc -o $@ $^\n%.o: %.c\n\t{recipe}\n"),
    )
}

/// Lets no step run until the build has reached its last one, `app`. Compares the files with those of a plain build.
pub(crate) fn runs_ahead(cluster: &Cluster, project: &Project, line: &str) -> Report {
    let expected = plain(project, line);
    let worker = &cluster.workers[0].0;
    worker.ok(["pause"]);
    // Results of earlier builds would need no worker.
    cluster.home().ok(["gc", "--clear"]);
    worker.ok(["gc", "--clear"]);
    let child = start(project, cluster.home(), &["--slots", "0"], line);
    let app = project.directory().join("app");
    wait_until("the last step", || app.exists());
    let was_early = is_placeholder(&app);
    worker.ok(["resume"]);
    let (said, report) = end(project, child);
    // A step for which the build waits runs here in the end.
    let mut peers = report["peers"].as_array().unwrap().iter();
    let ran_here = peers.any(|it| it["peer"].is_null() && it["executed"] != 0);
    assert!(was_early && !ran_here, "{line}: {said:#?}");
    project.snapshot().differences(&expected, &[]).assert_none(&said.stderr);
    Report::read(&project.report_path())
}

#[test]
fn a_build_resumes_after_a_slow_generator() {
    let generator = "perl -e 'select undef, undef, undef, 0.8' > $@";
    let rules =
        format!("app: a.o b.o main.o\n\tcc -o $@ $^\nb.o: version.h\nversion.h:\n\t{generator}\n");
    let report = runs_ahead(&Cluster::with(1, "worker"), &project_with("Makefile", &rules), "make");
    assert!(report.json["ahead"]["ended_because"].is_null());
}

#[test]
fn no_placeholder_appears_where_other_programs_would_not_wait_for_it() {
    // As NFS does.
    let refusal = "#define _GNU_SOURCE\n#include <errno.h>\n#include <sys/syscall.h>\n#include <unistd.h>\n\
        int fcntl(int fd, int command, long it) {\n\
            return command == 1024 ? errno = EINVAL, -1 : syscall(SYS_fcntl, fd, command, it); }";
    let project = project_of("a.o b.o", "cc -c $<");
    let library = project.outside().join("no-leases.so");
    std::fs::write(library.with_extension("c"), refusal).unwrap();
    project.edit(&format!(
        "cc -shared -fPIC -o {0} {1}",
        library.display(),
        library.with_extension("c").display()
    ));
    let mesh = MeshHome::new();
    let mut command = project.ready(With::Lazy(&mesh), "make");
    let done = mesh_tests::finished(command.env("LD_PRELOAD", library).output().unwrap());
    let built = project.built(With::Lazy(&mesh), done).ok();
    assert!(
        built.report().json["ahead"].to_string().contains("without leases"),
        "{:?}",
        built.report().json
    );
}

#[test]
fn cmake_passes_through_a_chain_of_libraries() {
    let lists = "cmake_minimum_required(VERSION 3.16)\nproject(p C)\n\
        add_library(a STATIC a.c)\nset_target_properties(a PROPERTIES POSITION_INDEPENDENT_CODE ON)\n\
        add_library(b SHARED b.c)\nset_target_properties(b PROPERTIES VERSION 1.2 SOVERSION 1)\n\
        target_link_libraries(b a)\nadd_executable(app main.c)\ntarget_link_libraries(app b)\n";
    if !skip::has_program("cmake") {
        return;
    }
    let project = project_with("CMakeLists.txt", lists).configured("cmake .");
    let cluster = Cluster::with(1, "worker");
    for line in ["make", "make -j"] {
        runs_ahead(&cluster, &project, line);
    }
}

#[test]
fn recipes_that_move_or_read_the_dependency_file_do_not_wait() {
    let cluster = Cluster::with(1, "worker");
    for recipe in [
        "gcc -Wp,-MMD,$@.d -c -o ./$@ $<; sed 's/^/# /' $@.d > $@.cmd; rm -f $@.d",
        "gcc -MD -MP -c -o ./$@ $<; cat $*.d $*.d > $*.P",
        "gcc -MMD -MT x -MQ '$$y' -MF $@.d -c $<; cp $@.d $@.P",
        "touch $*.Po; gcc -MT $@ -MD -MP -MF $*.Tpo -c $<; mv -f $*.Tpo $*.Po",
        "gcc -fPIC -c -o $*.lo $<; gcc -c $< > /dev/null 2>&1",
    ] {
        let report = runs_ahead(&cluster, &project_of("a.o", recipe), "make");
        assert!(!report.is_rolled_back, "{recipe}");
    }
}

#[test]
fn copies_of_a_program_do_not_wait_for_it() {
    let rules = "app: tool a.o\n\tcc -o $@ main.o a.o\n\
        tool: main.o b.o\n\tcc -o $@ $^\n\
        \tmkdir bin; echo old > kept; chmod 600 kept; echo old > replaced\n\
        \techo copying; install $@ replaced\n\
        \tinstall -c -m 644 $@ bin\n\
        \tumask 27; cp $@ new && cp -f new kept\n\
        \tinstall b.o bin/object; cp bin/object again\n\
        \tcc -shared -o b.so b.o; cp b.so c.so\n";
    if cfg!(target_arch = "x86_64") {
        runs_ahead(&Cluster::with(1, "worker"), &project_with("Makefile", rules), "make");
    }
}

#[test]
fn copies_give_the_files_of_a_plain_build_also_after_a_failure() {
    let recipe = "echo old > linked; ln -f linked other; ln -sf other soft
        cc -c ok.c; sleep 0.2; cc -c bad.c
        install bad.o installed; cp ok.o copied
        -cp bad.o bad.o; cp bad.o missing/; install bad.o missing/file
        cp bad.o soft; cp ok.o linked; touch out";
    Trial::recipe(recipe).check(BuildMode::Lazy);
}

#[test]
fn the_dependency_files_of_clang_are_predicted() {
    if skip::has_program("clang") {
        let project = project_of("a.o", "clang -Wp,-MD,$@.d -c -o ./$@ $<; cp $@.d $@.P");
        assert!(!runs_ahead(&Cluster::with(1, "worker"), &project, "make").is_rolled_back);
    }
}

#[test]
fn a_wrong_prediction_of_a_dependency_file_is_rolled_back() {
    let project = project_of("late.o", "gcc -MMD -c $<; touch late.h; cat $*.d > $*.P");
    assert!(runs_ahead(&Cluster::with(1, "worker"), &project, "make").is_rolled_back);
}

#[test]
fn a_build_runs_ahead_again_after_a_failure_that_it_ignores() {
    let (mut project, mesh) = (Project::own("slow"), MeshHome::new());
    project.mesh_option("--slots=2");
    project.reset();
    // Only the assembler finds the error, at the end of a long compile.
    project.edit(
        "cp many.c bad.c; echo 'asm(\"nonsense\");' >> bad.c\n\
         printf 'main.o: | probe\\nprobe:\\n\\t-gcc -O2 -DPART=9 -c bad.c\\n\\t-cat bad.o\\n' >> Makefile",
    );
    let mut child = project.ready(With::Lazy(&mesh), "make").spawn().unwrap();
    let most = ProcessCounter::new(&child, &["cc1"]).until_end(&mut child);
    assert!(child.wait().unwrap().success());
    assert!(Report::read(&project.report_path()).is_rolled_back);
    assert_eq!(most, 2);
}

#[test]
fn a_target_that_cannot_be_made_has_the_errors_and_the_status_of_a_plain_build() {
    for source in
        ["int main(void) { return 1 }\n", "int f(void);\nint main(void) { return f(); }\n"]
    {
        let mut project =
            Project::made([("main.c", source), ("Makefile", "app: main.o\n\tcc -o $@ $^\n")]);
        project.mesh_option("--quiet");
        project.mesh_option("--targets-only=app");
        let [plain, lazy] = [With::Plain, With::Lazy(&MeshHome::new())].map(|with| {
            project.reset();
            let finished = project.build(with, "make").finished;
            // All recipes have been printed before the first step runs.
            assert_eq!(finished.stdout.matches("main.c").count(), 1);
            (finished.code, finished.stderr)
        });
        assert_eq!(lazy, plain);
    }
}

#[test]
fn ninja_leaves_the_objects_of_a_target_as_placeholders_and_shows_their_warnings() {
    let rules = "rule cc\n  command = gcc -Wall -MD -MF $out.d -c $in\n  deps = gcc\n  depfile = $out.d\n\
        rule link\n  command = gcc -o $out $in\n\
        build main.o: cc main.c\nbuild app: link main.o\n";
    if !skip::has_program("ninja") {
        return;
    }
    let source = "int main(void) { int unused; return 0; }\n";
    let mut project = Project::made([("build.ninja", rules), ("main.c", source)]);
    project.mesh_option("--targets-only=app");
    project.reset();
    let built = project.build(With::Elsewhere(Cluster::with(1, "worker").home()), "ninja").ok();
    assert!(built.snapshot.file("main.o").starts_with(b"mesh placeholder"));
    assert!(built.snapshot.file("app").starts_with(b"\x7fELF"));
    assert_eq!(
        built.finished.stderr.matches("-Wunused-variable").count(),
        1,
        "{:#?}",
        built.finished
    );
}

/// Changes that are expensive or difficult to save. None gives the same files if it runs twice.
const AWKWARD_CHANGES: [&str; 5] = [
    "(echo a; mv open d/moved; echo b) >> open",
    "echo more >> large; mv large larger",
    "head -c 2000000 /dev/zero >> new; cc -c b.c; echo more >> new",
    "cp a.o d/sub; mv d e; echo more >> e/sub/file; ln -s e d",
    "mkdir new; cp a.o new; mv new open d",
];

fn project_around(change: &str, last: &str) -> Project {
    let rules = format!("app:\n\tcc -c late.c; sleep 0.3\n\tcc -c a.c\n\t{change}\n\t{last}\n");
    let large = "x".repeat(2 << 20);
    let files =
        [("Makefile", &*rules), ("large", &large), ("open", "old\n"), ("d/sub/file", "old\n")];
    Project::made(SOURCES.into_iter().chain(files))
}

#[test]
fn a_build_runs_ahead_after_awkward_changes_and_makes_them_once() {
    // The link fails after a long time, and after it was answered.
    let last = "perl -e 'print qq(int f$$_(int x) { return x / $$_; }\\n) for 1..1500' > long.c\n\
        \tcc -O2 -c long.c\n\tcc -o app long.o\n\ttouch too-far";
    for change in AWKWARD_CHANGES {
        let project = project_around(change, last);
        let expected = project.build(With::Plain, "make");
        project.reset();
        let built = project.build(With::Lazy(&MeshHome::new()), "make");
        let said = &built.finished.stderr;
        assert!(built.report().is_rolled_back && !said.contains("kept"), "{change}: {said}");
        assert!(built.report().json["ahead"]["ended_because"].is_null(), "{change}");
        assert_eq!(built.finished.code, expected.finished.code);
        built.snapshot.differences(&expected.snapshot, &[]).assert_none(change);
    }
}
