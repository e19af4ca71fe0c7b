//! Copies of a project at different paths: they share results, and each has the files of its own plain build.

use mesh_tests::{MeshHome, Project, Report, With, binary, finished, skip};

use crate::equivalence::trials::crates;

/// Steps for which the path does not matter.
const FREE: &str = "
FREE = relative.o absolute.o header.o mapped.o cleared.o quiet.o assembled.o lib.a program stripped
relative.o: src/a.c
	$(CC) -O2 -MD -c src/a.c -o $@
absolute.o: src/a.c
	$(CC) -O2 -MD -MP -MT $(CURDIR)/$@ -MF absolute.d -I$(CURDIR)/include -c $(CURDIR)/src/a.c -o $(CURDIR)/$@
header.o: src/unused.c
	$(CC) -I $(CURDIR)/include -c $(CURDIR)/src/unused.c -o $@
mapped.o: src/named.c
	$(CC) -g -ffile-prefix-map=$(CURDIR)=. -c $(CURDIR)/src/named.c -o $@
cleared.o: src/asserts.c
	$(CC) -DNDEBUG -c $(CURDIR)/src/asserts.c -o $@
quiet.o: src/warns.c
	$(CC) -Wall -c $(CURDIR)/src/warns.c -o $@
assembled.o: src/s.S
	$(CC) -c $(CURDIR)/src/s.S -o $@
lib.a: relative.o header.o
	ar rcs $(CURDIR)/lib.a $(CURDIR)/relative.o header.o
program: lib.a src/main.c
	$(CC) $(CURDIR)/src/main.c -L$(CURDIR) -l:lib.a -o $@
stripped: program
	strip program -o $(CURDIR)/stripped
";

/// Steps whose output contains the path, or that would find other files elsewhere.
const BOUND: &str = "
BOUND = debug.o named.o asserted.o string.o outside.o absolute-include.o rpath
debug.o: src/a.c
	$(CC) -g -c src/a.c -o $@
named.o: src/named.c
	$(CC) -c $(CURDIR)/src/named.c -o $@
asserted.o: src/asserts.c
	$(CC) -c $(CURDIR)/src/asserts.c -o $@
string.o: src/string.c
	$(CC) -DPLACE='\"$(CURDIR)\"' -c src/string.c -o $@
outside.o: src/outside.c
	$(CC) -I.. -c src/outside.c -o $@
absolute-include.o: src/a.c
	echo '#include \"$(CURDIR)/include/a.h\"' > generated.c
	$(CC) -c generated.c -o $@
rpath: src/main.c relative.o header.o
	$(CC) src/main.c relative.o header.o -Wl,-rpath,$(CURDIR)/lib -o $@
";

fn copy(place: &'static str) -> Project {
    let makefile = format!("all: everything\n{FREE}{BOUND}\neverything: $(FREE) $(BOUND)\n");
    let project = Project::made([
        ("Makefile", &*makefile),
        ("include/a.h", "#define LOG(x) log(__FILE__, x)\nint a(void);\n"),
        ("src/a.c", "#include \"../include/a.h\"\nint a(void) { return 1; }\n"),
        ("src/unused.c", "#include \"a.h\"\nint unused(void) { return a(); }\n"),
        ("src/named.c", "const char *named(void) { return __FILE__; }\n"),
        ("src/asserts.c", "#include <assert.h>\nvoid asserts(int x) { assert(x); }\n"),
        ("src/warns.c", "void warns(void) { int unused; }\n"),
        ("src/s.S", ".globl s\ns: ret\n"),
        ("src/string.c", "const char place[] = PLACE;\n"),
        ("src/outside.c", "#include <project-header.h>\nint outside = OUTSIDE;\n"),
        ("src/main.c", "int a(void), unused(void);\nint main(void) { return a() - unused(); }\n"),
    ]);
    project.in_place(place)
}

/// Builds two copies, and returns the report of the second build.
fn build_two(compiler: &str, option: Option<&'static str>) -> Report {
    let (mesh, mut last) = (MeshHome::new(), None);
    for place in ["first", "a/second-with-a-longer-path"] {
        let mut project = copy(place);
        // The copies are below the version control of mesh itself.
        project.mesh_option("--root=.");
        option.into_iter().for_each(|option| project.mesh_option(option));
        let header = project.directory().with_file_name("project-header.h");
        std::fs::write(header, "#define OUTSIDE 1\n").unwrap();
        let line = format!("make -j4 CC={compiler}");
        let built = project.build(With::Lazy(&mesh), &line).ok();
        if option.is_none() {
            project.reset();
            let plain = project.build(With::Plain, &line).ok();
            plain.snapshot.differences(&built.snapshot, &[]).assert_none(place);
        }
        last = built.report;
    }
    last.unwrap()
}

fn share(compiler: &str) {
    let names = BOUND.lines().nth(1).unwrap().split_whitespace().skip(2);
    let report = build_two(compiler, None);
    assert_eq!(report.executed, names.count() as u64, "{}", report.json);
    let report = build_two(compiler, Some("--map-paths"));
    // The path is still in a macro, and in the text of a source. One step reads a file outside of the root.
    assert_eq!(report.executed, 3, "{}", report.json);
}

#[test]
fn copies_of_a_project_share_results_of_gcc() {
    share("gcc");
}

#[test]
fn copies_of_a_project_share_results_of_clang() {
    if skip::has_program("clang") {
        share("clang");
    }
}

#[test]
fn copies_share_the_results_of_placeholders() {
    let mesh = MeshHome::new();
    let runs = ["first", "a/second-with-a-longer-path"].map(|place| {
        let project = copy(place);
        let run = |arguments: &[&str]| {
            let mut command = project.command(binary());
            let done =
                finished(command.env("MESH_HOME", mesh.home()).args(arguments).output().unwrap());
            assert_eq!(done.code, Some(0), "{done:?}");
            done
        };
        let files = ["stripped", "debug.o", "named.o"];
        let contents = || files.map(|file| std::fs::read(project.directory().join(file)).unwrap());
        run(&[&["infer", "--root=.", "--", "make", "CC=gcc"][..], &files].concat());
        let said = run(&[&["force"][..], &files].concat()).stderr;
        let forced = contents();
        project.reset();
        project.build(With::Plain, &format!("make CC=gcc {}", files.join(" "))).ok();
        assert!(forced == contents(), "{place}");
        said
    });
    assert!(runs[0].contains(" 7 run, ") && runs[1].contains(" 2 run, "), "{runs:?}");
}

#[test]
fn copies_behind_symbolic_links_share_what_does_not_name_the_link() {
    let mesh = MeshHome::new();
    let script = "ln -sfn $PWD $PWD-link; cd $PWD-link; gcc -c src/a.c; gcc -g -c src/s.S; gcc -c $PWD/src/warns.c";
    for (place, executed) in [("first", 3), ("second", 2)] {
        let mut project = copy(place);
        project.mesh_option("--root=.");
        let [plain, built] = [With::Plain, With::Lazy(&mesh)].map(|with| {
            project.reset();
            std::fs::write(project.directory().join("call.sh"), script).unwrap();
            project.build(with, "sh -e call.sh").ok()
        });
        plain.snapshot.differences(&built.snapshot, &[]).assert_none(place);
        let report = built.report();
        assert_eq!(
            (report.executed, &report.json["local_count"]),
            (executed, &0.into()),
            "{}",
            report.json
        );
    }
}

#[test]
fn copies_share_crates_with_map_paths() {
    let (mesh, mut executed) = (MeshHome::new(), vec![]);
    for place in ["first", "a/second-with-a-longer-path"] {
        let mut project = Project::made(crates::workspace()).in_place(place);
        crates::variables().into_iter().for_each(|(name, value)| project.set(name, value));
        project.mesh_option("--root=.");
        project.mesh_option("--map-paths");
        project.edit(crates::FIX);
        let built = project.build(With::Lazy(&mesh), "cargo build -q --offline").ok();
        let report = built.report();
        let is_query =
            |reason: &str| reason.contains("itself") || reason.contains("standard input");
        assert!(report.local.iter().all(|it| is_query(&it.reason)), "{}", report.reasons());
        executed.push(report.executed);
    }
    // The build script, the macro and the program.
    assert_eq!(executed, [3, 0]);
}

/// Cargo gives the files of such a library no suffix, and rustc writes a number instead of the name `plugin`.
#[test]
fn crates_may_use_a_library_that_is_also_a_cdylib() {
    let package = |name: &str, more: &str| format!("package.name = \"{name}\"\n{more}");
    let mut project = Project::made([
        ("Cargo.toml", package("top", "dependencies.middle.path = \"middle\"\n[workspace]")),
        ("src/main.rs", "extern crate middle; fn main() { print!(\"{}\", middle::N); }".to_owned()),
        ("middle/Cargo.toml", package("middle", "dependencies.plugin.path = \"../plugin\"")),
        ("middle/src/lib.rs", "extern crate plugin; pub const N: u8 = plugin::N + 1;".to_owned()),
        ("plugin/Cargo.toml", package("plugin", "lib.crate-type = [\"cdylib\", \"rlib\"]")),
        ("plugin/src/lib.rs", "pub const N: u8 = 1;".to_owned()),
    ]);
    crates::variables().into_iter().for_each(|(name, value)| project.set(name, value));
    let mesh = MeshHome::new();
    for (edit, printed) in [(":", "2"), ("sed -i s/1/7/ plugin/src/lib.rs", "8")] {
        project.edit(edit);
        let built = project.build(With::Lazy(&mesh), "cargo run -q --offline").ok();
        let report = built.report();
        assert_eq!(
            (&*built.finished.stdout, report.executed),
            (printed, 3),
            "{}",
            report.reasons()
        );
        assert!(!report.reasons().contains("--out-dir"), "{}", report.reasons());
    }
    project.edit("sed -i s/cdylib/dylib/ plugin/Cargo.toml");
    let built = project.build(With::Lazy(&mesh), "cargo build -q --offline").ok();
    assert_eq!(
        built.report().reasons().matches("the type dylib").count(),
        2,
        "{}",
        built.report().json
    );
}

/// Linux tests its linker with such an object.
#[test]
fn a_compile_of_standard_input_to_a_temporary_file_is_shared() {
    let script = "t=$(mktemp); echo 'int a;' | gcc -c -x c - -o $t.o && mv $t.o a.o; rm $t";
    let (mesh, mut executed) = (MeshHome::new(), vec![]);
    for place in ["first", "second"] {
        let mut project = Project::made([("call.sh", script)]).in_place(place);
        project.mesh_option("--root=.");
        let plain = project.build(With::Plain, "sh call.sh");
        project.reset();
        let built = project.build(With::Lazy(&mesh), "sh call.sh").ok();
        plain.snapshot.differences(&built.snapshot, &[]).assert_none(place);
        executed.push(built.report().executed);
    }
    assert_eq!(executed, [1, 0]);
}

#[test]
fn a_rust_program_is_path_bound_if_it_uses_a_variable_with_the_path() {
    let manifest = "[package]\nname = \"x\"\nedition = \"2021\"\n[workspace]\n";
    for (text, is_bound) in [
        (r#"env!("CARGO_MANIFEST_DIR")"#, true),
        (r#"env!("PLACE")"#, true),
        (r#""REPLACE""#, false),
    ] {
        let main = format!("const N: usize = {text}.len();\nfn main() {{ print!(\"{{N}}\") }}\n");
        let mut project = Project::made([("Cargo.toml", manifest), ("src/main.rs", &main)]);
        crates::variables().into_iter().for_each(|(name, value)| project.set(name, value));
        let place = project.directory().to_str().unwrap().to_owned();
        project.set("PLACE", &place);
        project.mesh_option("--root=.");
        let built =
            project.build(With::Lazy(&MeshHome::new()), "cargo run -q --release --offline").ok();
        let length = if is_bound { place.len() } else { "REPLACE".len() };
        assert_eq!(built.finished.stdout, length.to_string(), "{text}");
        let report = built.report();
        assert_eq!(report.executed, 1, "{text}");
        assert_eq!(report.json["path_bound"] != serde_json::json!({}), is_bound, "{text}");
    }
}

#[test]
fn a_build_directory_beside_the_sources_is_shared_with_a_root_above_both() {
    let (mesh, mut executed) = (MeshHome::new(), vec![]);
    for place in ["first", "a/second-with-a-longer-path"] {
        let rules = "project(p C)\nadd_executable(m m.c)\n";
        let files = [("source/CMakeLists.txt", rules), ("source/m.c", "int main(void) {}\n")];
        let mut project = Project::made(files).in_place(place);
        project.mesh_option("--root=.");
        project.edit("cmake -Wno-dev -S source -B build > /dev/null");
        executed.push(project.build(With::Lazy(&mesh), "make -C build").ok().report().executed);
    }
    assert_eq!(executed, [2, 0]);
}

#[test]
fn sources_beside_the_root_bring_a_hint_and_are_shared_by_its_build_directories() {
    let project = Project::made([("source/m.c", "int m;\n"), ("one/.git", ""), ("two/.git", "")]);
    let (mesh, source) = (MeshHome::new(), project.directory().join("source/m.c"));
    let build = |directory: &str| {
        let mut command = mesh.command(["build", "--", "gcc", "-c"]);
        command.current_dir(project.directory().join(directory));
        finished(command.arg(&source).output().unwrap()).stderr
    };
    let (first, second) = (build("one"), build("two"));
    assert!(first.contains("1 run, 0 reused, 1 path-bound (see --root)"), "{first}");
    assert!(second.contains("0 run, 1 reused"), "{second}");
}

#[test]
fn copies_share_debug_information_of_fortran_with_map_paths() {
    if !skip::has_program("gfortran") {
        return;
    }
    let (mesh, mut executed) = (MeshHome::new(), vec![]);
    for place in ["first", "a/second-with-a-longer-path"] {
        let mut project = Project::made([("a.F90", "print *, __FILE__\nend\n")]).in_place(place);
        project.mesh_option("--root=.");
        project.mesh_option("--map-paths");
        let built = project.build(With::Lazy(&mesh), "gfortran -g -Werror -c a.F90").ok();
        assert_eq!(built.report().json["local_count"], 0);
        executed.push(built.report().executed);
    }
    assert_eq!(executed, [1, 0]);
}

/// These assemblers cannot replace paths in debug information.
#[test]
fn copies_share_debug_information_of_assemblers_with_map_paths() {
    let calls = [
        ("nasm", "nasm -f elf64 -g -F dwarf -MD a.d -o a.o a.asm"),
        ("yasm", "yasm -f elf64 -g dwarf2 -o a.o a.asm"),
    ];
    for (_, call) in calls.into_iter().filter(|(assembler, _)| skip::has_program(assembler)) {
        for (option, executed) in [("--map-paths", 0), ("--map-paths=false", 1)] {
            let (mesh, mut last) = (MeshHome::new(), 0);
            for place in ["first", "a/second-with-a-longer-path"] {
                let makefile = format!("a.o: a.asm\n\t{call}\n");
                let project = [("Makefile", makefile.as_str()), ("a.asm", "f: ret\n")];
                let mut project = Project::made(project).in_place(place);
                project.mesh_option("--root=.");
                project.mesh_option(option);
                last = project.build(With::Lazy(&mesh), "make").ok().report().executed;
            }
            assert_eq!(last, executed, "{call}, {option}");
        }
    }
}

#[test]
fn copies_share_link_time_optimisation_with_map_paths() {
    const MAKEFILE: &str = "all:
	$(CC) -O2 -g -flto -Werror -c $(CURDIR)/src/named.c
	$(CC) -O2 -g -flto -Werror -DPLACE='\"$(CURDIR)\"' -c src/string.c
	cd src && $(CC) -O2 -g -flto -Werror -c main.c
	$(CC) -O2 -g -flto -Werror src/main.o named.o -o named && ./named
	$(CC) -O2 -g -flto -Werror src/main.o string.o -o string && ./string
	! grep -l mesh-common-root named
";
    let files = [
        ("Makefile", MAKEFILE),
        ("src/named.c", "const char *text = __FILE__;\n"),
        ("src/string.c", "const char *text = PLACE;\n"),
        (
            "src/main.c",
            "#include <stdio.h>\nextern const char *text;\nint main() { puts(text); }\n",
        ),
    ];
    // No build could write its root into GCC's compressed intermediate code.
    let all = [("gcc", 5), ("clang", 2)];
    for (compiler, bound) in all.into_iter().filter(|it| skip::has_program(it.0)) {
        let mesh = MeshHome::new();
        for (place, executed) in [("first", 5), ("a/second-with-a-longer-path", bound)] {
            let mut project = Project::made(files).in_place(place);
            project.mesh_option("--root=.");
            project.mesh_option("--map-paths");
            let built = project.build(With::Lazy(&mesh), &format!("make -s CC={compiler}")).ok();
            let printed = format!("./src/named.c\n{}\n", project.directory().display());
            assert_eq!(built.finished.stdout, printed);
            assert_eq!(built.report().executed, executed, "{compiler}: {}", built.report().json);
        }
    }
}

/// A program that needs a library, which needs another one.
const LIBRARIES: [(&str, &str); 3] = [
    ("deep/a/a.c", "int a(void) { return 40; }\n"),
    ("b/b.c", "int a(void);\nint b(void) { return a() + 2; }\n"),
    ("main.c", "int b(void);\nint main(void) { return b() != 42; }\n"),
];

/// Runs a script in two copies, and returns the numbers of steps that ran.
fn link_twice(script: &str, option: &'static str) -> [u64; 2] {
    let mesh = MeshHome::new();
    ["first", "a/second-with-a-longer-path"].map(|place| {
        let files = LIBRARIES.into_iter().chain([("link.sh", script)]);
        let mut project = Project::made(files).in_place(place);
        project.mesh_option("--root=.");
        project.mesh_option(option);
        let built = project.build(With::Lazy(&mesh), "sh -e link.sh").ok();
        assert_eq!(built.report().json["local_count"], 0, "{}", built.report().json);
        built.report().executed
    })
}

#[test]
fn copies_share_links_of_libtool_with_map_paths() {
    const SCRIPT: &str = "
        compile='libtool --tag=CC --mode=compile gcc -shared -c' link='libtool --tag=CC --mode=link gcc -shared'
        (cd deep/a; $compile a.c; $link -rpath /opt/lib a.lo -o liba.la)
        (cd b; $compile b.c; $link -rpath /opt/lib b.lo ../deep/a/liba.la -o libb.la)
        $link main.c b/libb.la -o main
        ./main
        $link -no-install main.c b/libb.la -o check
        ./check
        gcc main.c b/.libs/libb.so -Wl,-rpath -Wl,$PWD/b/.libs -o .libs/direct
        (cd /; $OLDPWD/.libs/direct)
        # Only the run path of this link leads to the second library.
        gcc -shared b/.libs/b.o deep/a/.libs/liba.so -o bare.so
        gcc main.c ./bare.so -Wl,-rpath -Wl,$PWD/deep/a/.libs -o .libs/indirect
        mkdir -p stage/opt/lib
        libtool --mode=install cp deep/a/liba.la b/libb.la $PWD/stage/opt/lib
        readelf -d stage/opt/lib/libb.so | grep -F '[/opt/lib]'
    ";
    if skip::has_program("libtool") {
        assert_eq!(link_twice(SCRIPT, "--map-paths")[1], 0);
        assert!(link_twice(SCRIPT, "--map-paths=false")[1] >= 3);
    }
}

#[test]
fn copies_share_links_with_a_library_whose_run_path_is_relative() {
    const SCRIPT: &str = "
        gcc -shared -fPIC deep/a/a.c -o deep/a/liba.so
        gcc -shared -fPIC b/b.c -Ldeep/a -la -Wl,-rpath,'$ORIGIN/../deep/a' -o b/libb.so
        mkdir deep/a/bin
        gcc main.c -L$PWD/b -lb -Wl,-rpath,'$ORIGIN/../../../b' -o deep/a/bin/main
        deep/a/bin/main
    ";
    assert_eq!(link_twice(SCRIPT, "--map-paths=false"), [3, 0]);
}

/// `lib64` and the working directory have a library that lacks the function.
#[test]
fn links_find_the_same_indirect_libraries_as_without_mesh() {
    const SCRIPT: &str = r"
        gcc -shared -fPIC deep/a/a.c -o deep/a/liba.so
        mkdir lib64; gcc -shared -fPIC -Da=other deep/a/a.c -o liba.so; cp liba.so lib64
        link() {
            gcc -shared -fPIC b/b.c -Ldeep/a -la -Wl,-rpath,$1 -o b/libb.so
            gcc main.c -Lb -lb $2 -o main 2> /dev/null; echo $?
        }
        link /nowhere '-Wl,-rpath,$ORIGIN/../deep/a'
        link deep/a '-Wl,-rpath-link,${ORIGIN}/../lib64'
        link '$ORIGIN/../$LIB:deep/a'
        link /nowhere -Wl,-rpath,deep/a,-rpath-link,lib64
        link /nowhere -Wl,-rpath-link,:deep/a
        link :deep/a
    ";
    let project = Project::made(LIBRARIES.into_iter().chain([("link.sh", SCRIPT)]));
    let mesh = MeshHome::new();
    for with in [With::Plain, With::Lazy(&mesh)] {
        project.reset();
        let printed = project.build(with, "sh link.sh").ok().finished;
        assert_eq!(printed.stdout, "0\n1\n1\n1\n1\n1\n");
        assert!(!printed.stderr.contains("succeeded locally"), "{}", printed.stderr);
    }
}

#[test]
fn patterns_of_a_linker_script_matter_only_for_absolute_paths() {
    let files = [
        ("y.c", "int y(void) { return 2; }\n"),
        ("p.ld", "SECTIONS { .first : { */second/*y.o(.text) } .rest : { *(.text) } }\n"),
        ("call.sh", "gcc -c y.c; ld -r -T p.ld y.o -o near.o; ld -r -T p.ld $PWD/y.o -o far.o\n"),
    ];
    let mesh = MeshHome::new();
    for (place, executed) in [("first", 3), ("a/second/copy", 1)] {
        let mut project = Project::made(files).in_place(place);
        project.mesh_option("--root=.");
        let plain = project.build(With::Plain, "sh call.sh");
        project.reset();
        let built = project.build(With::Lazy(&mesh), "sh call.sh").ok();
        plain.snapshot.differences(&built.snapshot, &[]).assert_none(place);
        assert_eq!(built.report().executed, executed, "{}", built.report().json);
    }
}

#[test]
fn a_search_outside_of_the_root_matters_only_if_it_can_find_something() {
    let files = [
        ("own.h", "int own;\n"),
        ("inner/README", ""),
        ("src/deep/own.c", "#include \"../own.h\"\n"),
        (
            "src/deep/system.c",
            "#include <stdio.h>\n#if __has_include(<../usr/include/stdio.h>)\nint found;\n#endif\n",
        ),
        ("call.sh", "for c in src/deep/*; do gcc -I. -Iinner -c $c; done\n"),
    ];
    let mesh = MeshHome::new();
    for (place, beside, executed) in
        [("first", None, 2), ("a/second", None, 1), ("third", Some("int other;\n"), 2)]
    {
        let mut project = Project::made(files).in_place(place);
        project.mesh_option("--root=.");
        if let Some(text) = beside {
            std::fs::write(project.directory().with_file_name("own.h"), text).unwrap();
        }
        let plain = project.build(With::Plain, "sh call.sh");
        project.reset();
        let built = project.build(With::Lazy(&mesh), "sh call.sh").ok();
        plain.snapshot.differences(&built.snapshot, &[]).assert_none(place);
        assert_eq!(built.report().executed, executed, "{place}: {}", built.report().json);
    }
}

#[test]
fn the_headers_of_a_compiler_do_not_bind_a_compile() {
    const SOURCE: &str = "#include <vector>\n#include <algorithm>\nstd::vector<int> numbers;\n";
    for compiler in ["g++", "clang++"].into_iter().filter(|compiler| skip::has_program(compiler)) {
        let mesh = MeshHome::new();
        for (place, executed) in [("first", 1), ("a/second-with-a-longer-path", 0)] {
            let mut project = Project::made([("a.cc", SOURCE)]).in_place(place);
            project.mesh_option("--root=.");
            let line = format!("{compiler} -c {}/a.cc", project.directory().display());
            let built = project.build(With::Lazy(&mesh), &line).ok();
            assert_eq!(built.report().executed, executed, "{line}");
        }
    }
}

/// Calls whose result depends on paths or on the identity of files in a way that is easily missed.
const PITFALLS: &[&str] = &[
    "gcc -MMD -c $PWD/bad.c -o bad.o",
    "gcc -Werror -Wall -MD -c $PWD/warns.c -o warns.o",
    "gcc -DW=__FILE__ -c $PWD/size.c -o size.o",
    "gcc -D W=__BASE_FILE__ -c $PWD/size.c -o size.o",
    "echo '-DW=__FILE__' > words; gcc @words -c $PWD/size.c -o size.o",
    "gcc -c $PWD/pasted.c -o pasted.o",
    "gcc -c $PWD/continued.c -o continued.o",
    "gcc -c $PWD/built-in.c",
    "gcc -P -c $PWD/target.c",
    "gcc -c $PWD/target.c",
    "gcc -fopenmp -c $PWD/threads.c",
    "gcc -fdirectives-only -DW=__FILE__ -c $PWD/size.c",
    "echo 'int n = __builtin_strlen(__builtin_FILE());' > a.i; gcc -c $PWD/a.i",
    "gcc -c y.c && ld -r -T patterns.ld $PWD/y.o -o z.o",
    "cp patterns.ld ../outside.ld; gcc -c y.c && ld -r -T ${PWD%/*}/outside.ld $PWD/y.o -o z.o",
    "echo 'TARGET(binary) OUTPUT_FORMAT(elf64-little)' > b.ld; ld -r -T b.ld $PWD/y.c -o z.o",
    "echo 'OUTPUT_FORMAT(srec)' > s.ld; gcc -c y.c && ld -e y -T s.ld y.o -o $PWD/z.srec",
    "gcc -Wall -c from-grammar.c",
    "gcc -M -MT $PWD/x includes.c",
    "gcc -isystem ././././././././././././././././. -MD -c system.c",
    "gcc -fmessage-length=60 -Wall -c $PWD/warns.c",
    "gcc -finstrument-functions -finstrument-functions-exclude-file-list=rather -c $PWD/y.c",
    "gcc -g -ffile-prefix-map=$PWD=/usr/src/app -c $PWD/y.c",
    "gcc -ffile-prefix-map=${PWD%/*}=. -DW=__FILE__ -c $PWD/size.c",
    "gcc -g -ffile-prefix-map=$PWD=. -ffile-prefix-map=${PWD%/*}=/x -c $PWD/y.c",
    "gcc -g -ffile-prefix-map=/= -ffile-prefix-map=$PWD/y=. -c $PWD/y.c",
    "gcc -ffile-prefix-map=$PWD=$PWD/x -DW=__FILE__ -c $PWD/size.c",
    "mkdir -p $PWD-b; cp y.c $PWD-b; gcc -g -ffile-prefix-map=$PWD=. -c $PWD-b/y.c",
    "echo '#include <size.c>' > a.c; CPATH=$PWD gcc -DW=__FILE__ -c a.c",
    "mkdir include; cp size.c include; echo '#include <size.c>' > a.c; gcc -B$PWD/ -DW=__FILE__ -c a.c",
    r#"printf '.file 1 "%0200d.c"\n.loc 1 1\nnop\n' 0 > a.s; gcc -gz -c a.s; as --compress-debug-sections a.s"#,
    "mkdir -p lib/gcc; echo 'int n = sizeof __FILE__;' > lib/gcc/a.c; gcc -c $PWD/lib/gcc/a.c",
    "printf 'void f(int *a) {\\n#pragma omp target\\n*a = 1; }' > a.c; gcc -fopenmp -frandom-seed=1 -c a.c",
    "gcc -save-temps=obj -c -x c /dev/null -o nothing.o",
    "LC_ALL=C gcc -fanalyzer -c anonymous.cc",
    "gcc -c y.c && ar rcPf y.a $PWD/y.o",
    "gcc -c y.c && objcopy -O srec y.o $PWD/y.srec",
    "printf '.incbin \"y.c\"\\n' > b.s; as --MD b.d b.s -o $PWD/b.o",
];

const CLANG_PITFALLS: &[&str] = &[
    "clang -MD -c $PWD/includes.c -o $PWD/includes.o",
    "clang -MMD -c $PWD/bad.c -o bad.o",
    "clang -DW=__FILE__ -c $PWD/size.c -o size.o",
    "clang++ -O2 -c $PWD/lambda.cc",
    "clang++ -ffile-prefix-map=$PWD=. -c $PWD/lambda.cc",
    "sed s/PRETTY_FUNCTION/FUNCSIG/ lambda.cc > a.cc; clang++ -fms-extensions -c $PWD/a.cc",
    "clang -O2 -c $PWD/unrolled.c",
    "clang -g -gz -grecord-command-line -ffile-prefix-map=$PWD=. -c y.c",
    "clang -fsanitize=undefined -fsanitize-undefined-strip-path-components=2 -c $PWD/sum.c",
    "clang -fsanitize=hwaddress --target=aarch64-linux-gnu -c $PWD/sum.c",
    "clang -emit-llvm -c $PWD/y.c -o y.bc",
    "clang -emit-interface-stubs -c y.c",
    "clang -fembed-bitcode -c y.c",
    "clang -MJ nothing.json -c -x c /dev/null -o /dev/null",
    "clang -frecord-command-line -c -x c /dev/null -o nothing.o",
    "clang -g -grecord-command-line -c y.c",
    "clang -target x86_64-pc-windows-msvc -mno-incremental-linker-compatible -c $PWD/anonymous.cc",
    "clang --target=x86_64-pc-windows-msvc -mno-incremental-linker-compatible -g -c y.c",
    "ln once.h link.h && clang -c twice.c && rm link.h && cp once.h link.h && ! clang -c twice.c",
];

#[test]
fn calls_give_the_results_of_the_real_path() {
    let mut project = Project::made([
        ("bad.c", "int f(void) { return u; }\n"),
        ("warns.c", "int f(void) { int unused_variable; char *p = 3; return 1; }\n"),
        ("size.c", "int n = sizeof(W);\n"),
        ("pasted.c", "#define CAT(a, b) a##b\nint n = sizeof(CAT(__FI, LE__));\n"),
        ("continued.c", "int n = sizeof(__FI\\\nLE__);\n"),
        ("built-in.c", "#define CAT(a, b) a##b\nint n = __builtin_strlen(CAT(__builtin_, FILE)());\n"),
        ("target.c", "#pragma GCC optimize(\"O2\")\n#ifdef __OPTIMIZE__\nint n = sizeof __FILE__;\n#endif\n"),
        ("threads.c", "void f(int *a) {\n_Pragma(\"omp parallel num_threads(sizeof __FILE__)\")\n*a = 1; }\n"),
        ("unrolled.c", "#define N sizeof __FILE__\nvoid f(int *a, int k) {\n#pragma unroll N\nwhile (k--) a[k] *= a[k + 3]; }\n"),
        ("lambda.cc", "template <class T> int f(T) { return sizeof __PRETTY_FUNCTION__; }\nint n = f([] {});\n"),
        ("y.c", "int y(void) { return 2; }\n"),
        ("sum.c", "int g[4];\nint sum(int a) { return a + g[a]; }\n"),
        ("anonymous.cc", "namespace { struct A { virtual void f() {} }; }\nvoid *g() { return new A; }\n"),
        ("once.h", "#pragma once\nint v = 1;\n"),
        ("twice.c", "#include \"once.h\"\n#include \"link.h\"\n"),
        ("patterns.ld", "SECTIONS { .first : { */rather/*y.o(.text) } .rest : { *(.text) } }\n"),
        ("grammar.y", "a\nint f(void) { int unused; return 1; }\n"),
        ("from-grammar.c", "#line 2 \"grammar.y\"\nint f(void) { int unused; return 1; }\n"),
        ("includes.c", "#include \"first-header.h\"\n#include \"second-header.h\"\n"),
        ("system.c", "#include <first-header.h>\n"),
        ("first-header.h", "\n"),
        ("second-header.h", "\n"),
    ])
    .in_place("a/rather/long/place/for/the/copy/of/a/project");
    project.mesh_option("--root=.");
    project.mesh_option("--quiet");
    let mesh = MeshHome::new();
    let clang = if skip::has_program("clang") { CLANG_PITFALLS } else { &[] };
    for line in PITFALLS.iter().chain(clang) {
        let mut results = Vec::new();
        for with in [With::Plain, With::Lazy(&mesh), With::Lazy(&mesh), With::Eager(&mesh)] {
            project.reset();
            std::fs::write(project.directory().join("call.sh"), line).unwrap();
            let built = project.build(with, "sh call.sh");
            results.push((built.finished, built.snapshot));
        }
        let (plain, others) = results.split_first().unwrap();
        for (finished, snapshot) in others {
            plain.1.differences(snapshot, &[]).assert_none(line);
            assert_eq!(plain.0.code, finished.code, "{line}");
            assert_eq!(plain.0.stdout, finished.stdout, "{line}");
            assert_eq!(plain.0.stderr, finished.stderr, "{line}");
        }
    }
}

#[test]
fn locales_without_translations_share_results() {
    let project = Project::made([
        ("Makefile", "all:\n\tgcc -Wall -c a.c\n\tar rcs a.a a.o\n\tgcc a.o -o a\n"),
        ("a.c", "int main(void) { int unused; return 0; }\n"),
    ]);
    let mesh = MeshHome::new();
    for (locale, message, executed) in [
        ("C.UTF-8", "unused variable ‘unused’", 3),
        ("C", "unused variable 'unused'", 0),
        ("xx_XX.UTF-8", "unused variable 'unused'", 0),
    ] {
        project.reset();
        let built = project.build(With::Lazy(&mesh), &format!("env LC_ALL={locale} make")).ok();
        assert!(built.finished.stderr.contains(message), "{locale}: {}", built.finished.stderr);
        assert_eq!(built.report().executed, executed, "{locale}: {}", built.report().json);
    }
}

/// Debian's builders set this variable to the date of a release.
#[test]
fn only_compiles_that_use_the_time_of_the_build_depend_on_it() {
    let project = Project::made([
        ("dated.c", "const char date[] = __DATE__;\n"),
        ("a.c", "int a(void) { return 1; }\n"),
        ("Makefile", "all: dated.o a.o\n"),
    ]);
    let mesh = MeshHome::new();
    for (time, executed) in [("0", 2), ("86400", 1)] {
        project.reset();
        let line = format!("env SOURCE_DATE_EPOCH={time} make");
        let plain = project.build(With::Plain, &line);
        project.reset();
        let built = project.build(With::Eager(&mesh), &line);
        plain.snapshot.differences(&built.snapshot, &[]).assert_none(format_args!("{time}"));
        assert_eq!(built.report().executed, executed, "{time}");
    }
}
