//! The corner cases of `tests/projects/corner`, each lazy and eager: mesh must leave the same files and print
//! the same output as plain make, and reuse its results when the case is repeated.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

use mesh_tests::Exception::{self, *};
use mesh_tests::{BuildMode, BuildScenario, Built, MeshHome, Project, With, check_reuse, skip};

/// One case.
struct Case {
    scenario: BuildScenario,
    /// Command that is run again afterwards, with nothing to do.
    goal: String,
    environment: Vec<(&'static str, String)>,
    /// Program without which the case cannot be built.
    needs: Option<&'static str>,
    exceptions: Vec<Exception>,
}

impl Case {
    /// Creates a case of `make TARGET` alone.
    fn of(target: &str) -> Self {
        let goal = format!("make {target}");
        let scenario = BuildScenario::new([goal.clone()]);
        Self { scenario, goal, environment: Vec::new(), needs: None, exceptions: Vec::new() }
    }

    /// Replaces the scenario with these lines.
    fn lines(mut self, lines: &[&str]) -> Self {
        self.scenario = BuildScenario::new(lines.iter().copied());
        self
    }

    fn goal(mut self, goal: &str) -> Self {
        goal.clone_into(&mut self.goal);
        self.scenario = BuildScenario::new([goal]);
        self
    }

    fn stamped(mut self, paths: &[&'static str]) -> Self {
        self.scenario = self.scenario.stamped(paths);
        self
    }

    fn in_any_order(mut self) -> Self {
        self.scenario = self.scenario.in_any_order();
        self
    }

    fn needs(mut self, program: &'static str) -> Self {
        self.needs = Some(program);
        self
    }

    fn set(mut self, key: &'static str, value: &str) -> Self {
        self.environment.push((key, value.to_owned()));
        self
    }

    fn except(mut self, exceptions: &[Exception]) -> Self {
        self.exceptions.extend(exceptions);
        self
    }

    fn project(&self) -> Project {
        let mut project = Project::own("corner");
        project.ignore(".ccache");
        for (key, value) in &self.environment {
            project.set(key, value);
        }
        project
    }

    fn check(&self, mode: BuildMode) {
        if !self.needs.is_none_or(skip::has_program) {
            return;
        }
        let (project, mesh) = (self.project(), MeshHome::new());
        let plain = self.scenario.run(&project, With::Plain);
        let done = plain.last().is_some_and(|last| last.finished.code == Some(0));
        if done {
            let nothing = project.build(mode.with(&MeshHome::new()), &self.goal).ok();
            assert_nothing_done(plain.last().unwrap(), &nothing, "mesh after plain make");
        }
        let plain_again = project.build(With::Plain, &self.goal);

        let other = self.scenario.run(&project, mode.with(&mesh));
        self.scenario.compare(&plain, &other);
        let other_again = project.build(With::Plain, &self.goal);
        if done {
            assert_nothing_done(other.last().unwrap(), &other_again, "plain make after mesh");
        } else {
            assert_eq!(plain_again.finished.code, other_again.finished.code);
            let differences = plain_again.snapshot.differences(&other_again.snapshot, &[]);
            differences.assert_none("plain make after a failure");
        }

        let repeated = self.scenario.run(&project, mode.with(&mesh));
        self.scenario.compare(&plain, &repeated);
        check_reuse(&Vec::from_iter(&other), &Vec::from_iter(&repeated), &self.exceptions)
            .unwrap_or_else(|broken| panic!("{broken}"));
    }
}

fn assert_nothing_done(before: &Built, after: &Built, who: &str) {
    before.snapshot.touched(&after.snapshot).assert_none(who);
    if let Some(report) = &after.report {
        assert_eq!((report.thunks, report.local.len()), (0, 0), "{who}: {}", report.json);
    }
}

/// Defines the tests `NAME::lazy` and `NAME::eager` for each case, and the list of their targets.
macro_rules! cases {
    ($($name:ident $(. $method:ident($($argument:expr),*))*;)*) => {
        $(mod $name {
            use super::*;

            fn case() -> Case {
                Case::of(&stringify!($name).replace('_', "-"))$(.$method($($argument),*))*
            }

            #[test]
            fn lazy() {
                case().check(BuildMode::Lazy);
            }

            #[test]
            fn eager() {
                case().check(BuildMode::Eager);
            }
        })*

        fn tested() -> BTreeSet<String> {
            [$(stringify!($name)),*].into_iter().map(|name| name.replace('_', "-")).collect()
        }
    };
}

cases! {
    // Inputs of compilers.
    plain;
    search_order.lines(&[
        "make search-order",
        "cp search/spare/config.h search/early/config.h; rm -r out",
        "make search-order",
        "rm search/early/config.h; rm -r out",
        "make search-order",
    ]);
    include_option;
    option_tests;
    spaces;
    response.lines(&[
        "make response",
        "echo -O2 > more.rsp",
        "make response",
    ]);
    macro_include;
    has_include.lines(&[
        "make has-include",
        "echo '#define MAYBE 3' > maybe.h; rm -r out",
        "make has-include",
    ]);
    incbin.lines(&[
        "make incbin",
        "echo other > blob.bin; echo later > search/late/late.bin",
        "make incbin",
    ]);
    include_next;
    environment.except(&[Local("it appended to")]);
    native;
    embedded_paths;
    generated_header;
    rewritten_header;
    removed_source;
    odd_language.except(&[Local("configure probe")]);
    once.except(&[Local("have the same content")]);
    symlinks.except(&[Local("is not a regular file")]);
    unicode;
    cxx;
    launcher_script;
    compiler_link.except(&[Local("not a modelled tool")]);
    other_names;
    clang.needs("clang++");
    clang_twins.needs("clang");
    clang_assembler.needs("clang");
    clang_split.needs("clang");
    ccache_in_recipe.needs("ccache");
    fortran.needs("gfortran").lines(&[
        "make fortran",
        "echo '! the same module' >> fortran/shapes.f90",
        "make fortran",
        "sed -i s/4/5/ fortran/sides.inc",
        "make fortran",
    ]);
    nasm.needs("nasm").lines(&[
        "make nasm",
        "echo '%define TABLE_BYTES 3' > search/late/table.inc",
        "make nasm",
        "echo 'other bytes' > blob.bin",
        "make nasm",
    ]);
    yasm.needs("yasm").lines(&[
        "make yasm",
        "echo '%define TABLE_BYTES 3' > search/late/table.inc",
        "make yasm",
    ]);

    // Outputs of compilers.
    dependencies.except(&[Watched]);
    debug;
    split_dwarf;
    coverage;
    coverage_random.stamped(COVERAGE_STAMPS);
    several_sources;
    no_output_name;
    preprocess;
    assembly;
    save_temps;
    standard_input;
    symbols;
    watched.except(&[NoThunks, Watched]);
    versions.except(&[Watched]);
    date_fixed;
    date.stamped(&["out/date/when", "out/date/when.o"])
        .except(&[NewInputs, Local("uses __TIME__")]);
    timestamp.lines(&[
        "make timestamp",
        "touch -d '2020-01-02 03:04:05' stamp.c; rm -r out",
        "make timestamp",
    ]).except(&[NoThunks, Local("uses __TIMESTAMP__")]);
    pch.stamped(&["out/pch/all.h.gch"]);
    umask.except(&[Local("umask denies")]);
    same_path_twice;
    moved.lines(&[
        "make moved",
        "echo '/* changed */' >> greet.h",
        "make moved",
    ]);
    stack_usage.except(&[Watched]);
    install;
    syntax.except(&[Local("configure probe")]);
    written_over;
    clang_written_over.needs("clang");
    lto_random.stamped(&["out/lto-random/main.o", "out/lto-random/greet.o"]);

    // Archives and links.
    archive;
    archive_update;
    thin_archive;
    thin_archives;
    archive_script.except(&[Local("cannot be read again")]);
    shared;
    static_link.stamped(&[STATIC_MAP]);
    linker;
    linkers;
    assembler_only.except(&[Local("reads standard input"), Local("result to standard output")]);
    strip;
    lto;
    lto_implied;
    lto_partition;
    lto_thin.needs("ld.lld");
    linker_script;
    relocatable;
    response_link;
    names_only;
    libtool.needs("libtool");

    // Builds that inspect their own outputs.
    generator;
    grep_object;
    objcopy_object;
    extract.except(&[Watched]);
    recursive;
    probe;
    sums;
    touched;
    removed;
    stat_size;
    test_flags;
    tar;
    redirect;
    background.in_any_order();

    // Failures and warnings.
    fails.except(&[OnlyFailures]);
    fails_at_link;
    fails_late.lines(&[
        "make fails-late",
        "sed -i s/undeclared/1/ broken.c",
        "make fails-late",
    ]);
    fails_deep.except(&[OnlyFailures]);
    fails_in_archive.except(&[Local("does not exist")]);
    warns;
    werror.except(&[OnlyFailures]);
    missing_header.except(&[OnlyFailures]);
    missing_source.except(&[NoThunks, Local("does not exist")]);
    bad_option.except(&[NoThunks, WatchedWithoutReuse]);
    ignored;
    keep_going.goal("make -k keep-going");
    deleted_header.lines(&[
        "make deleted-header",
        "rm gone.h; touch dependent.c",
        "make deleted-header",
    ]);
    deleted_and_dropped.lines(&[
        "make deleted-and-dropped",
        "rm gone.h; sed -i /gone.h/d dependent.c",
        "make deleted-and-dropped",
    ]);
}

/// Files that depend on a random number.
const COVERAGE_STAMPS: &[&str] = &[
    "out/coverage-random/greet",
    "out/coverage-random/greet-main.gcno",
    "out/coverage-random/greet-greet.gcno",
    "out/coverage-random/greet-main.gcda",
    "out/coverage-random/greet-greet.gcda",
    "out/coverage-random/report",
];

/// A link map, which contains names of temporary files.
const STATIC_MAP: &str = "out/static-link/map";

/// Targets of the Makefile that have their own tests below.
const ELSEWHERE: &[&str] = &["embed"];

#[test]
fn every_target_has_a_test() {
    let project = Project::own("corner");
    let list = "$(info cases: $(COMPILE) $(OUTPUTS) $(LINK) $(LOOKS) $(TROUBLE) $(SPECIAL))";
    let command = format!("printf '%s\\n' 'include Makefile' '{list}' | make -nf - clean");
    let listed = project.command("sh").args(["-c", &command]).output().unwrap();
    let listed = String::from_utf8(listed.stdout).unwrap();
    let listed = listed.lines().find_map(|line| line.strip_prefix("cases: ")).unwrap();
    let listed: BTreeSet<String> = listed.split_whitespace().map(str::to_owned).collect();
    let mut tested = tested();
    tested.extend(ELSEWHERE.iter().map(|&name| name.to_owned()));
    assert_eq!(listed, tested);
}

/// Returns the first installed compiler that supports `#embed`.
fn embedding_compiler() -> Option<&'static str> {
    const NAMES: &[&str] =
        &["gcc", "gcc-15", "gcc-16", "clang", "clang-19", "clang-20", "clang-21"];
    NAMES.iter().copied().find(|name| {
        let asked =
            Command::new(name).args(["-std=c23", "-dM", "-E", "-x", "c", "/dev/null"]).output();
        asked.is_ok_and(|asked| {
            String::from_utf8_lossy(&asked.stdout).contains("__STDC_EMBED_FOUND__")
        })
    })
}

#[test]
fn embed() {
    let Some(compiler) = embedding_compiler() else {
        return skip::unable("no installed compiler supports #embed");
    };
    let lines = [
        format!("make embed EMBED_CC={compiler}"),
        "echo other > blob.bin; rm -r out".to_owned(),
        format!("make embed EMBED_CC={compiler}"),
    ];
    let mut case = Case::of(&format!("embed EMBED_CC={compiler}"));
    case.scenario = BuildScenario::new(lines);
    case.check(BuildMode::Lazy);
    case.check(BuildMode::Eager);
}

/// Builds with a directory of links to ccache, such as `gcc -> ccache`, first in `PATH`.
fn with_ccache_first(mode: BuildMode) {
    if !Path::new("/usr/bin/ccache").exists() {
        return skip::missing("ccache is not installed");
    }
    let links = tempfile::tempdir().unwrap();
    for name in ["gcc", "g++"] {
        std::os::unix::fs::symlink("/usr/bin/ccache", links.path().join(name)).unwrap();
    }
    let path = format!("{}:{}", links.path().display(), std::env::var("PATH").unwrap());
    let place = links.path().join("cache");
    for switch in ["CCACHE_DIRECT", "CCACHE_NODISABLE"] {
        let case = Case::of("plain cxx archive")
            .set("PATH", &path)
            .set("CCACHE_DIR", place.to_str().unwrap())
            .set(switch, "1");
        case.check(mode);
    }
}

#[test]
fn ccache_first_in_path_lazy() {
    with_ccache_first(BuildMode::Lazy);
}

#[test]
fn ccache_first_in_path_eager() {
    with_ccache_first(BuildMode::Eager);
}

/// Builds with a `TMPDIR` that does not exist, which compilers ignore.
fn without_temporary_directory(mode: BuildMode) {
    Case::of("plain archive lto").set("TMPDIR", "/nowhere/at/all").check(mode);
}

#[test]
fn without_temporary_directory_lazy() {
    without_temporary_directory(BuildMode::Lazy);
}

#[test]
fn without_temporary_directory_eager() {
    without_temporary_directory(BuildMode::Eager);
}

/// Builds all targets that can succeed in one build, with several commands at once.
fn everything_at_once(mode: BuildMode) {
    let case = Case::of("-j2").in_any_order().stamped(&[STATIC_MAP]);
    let reasons = [
        "cannot be read again",
        "configure probe",
        "have the same content",
        "is not a regular file",
        "it appended to",
        "not a modelled tool",
        "reads standard input",
        "result to standard output",
        "umask denies",
    ];
    case.except(&[Watched]).except(&reasons.map(Local)).check(mode);
}

#[test]
fn everything_at_once_lazy() {
    everything_at_once(BuildMode::Lazy);
}

#[test]
fn everything_at_once_eager() {
    everything_at_once(BuildMode::Eager);
}
