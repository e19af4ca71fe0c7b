//! Current toolchains: calls that are prepared for modules of C++20, specs that add directories, and installations in
//! the homes of users.

use std::fs;

use mesh_tests::{MeshHome, Project, Report, TestMesh, With, finished, skip};

use crate::equivalence::trials::crates;

const BUILD: &str = "sh build";

/// Paths of two copies of a project.
const PLACES: [&str; 2] = ["first", "a/second-with-a-longer-path"];

fn project(place: &'static str, script: &str, files: &[(&str, &str)]) -> Project {
    let script = format!("set -e\n{script}\n");
    let all = files.iter().copied().chain([("build", &*script)]);
    let mut project = Project::made(all).in_place(place);
    project.mesh_option("--root=.");
    project
}

/// Builds with mesh, checks the files and messages against those of a plain build, and returns the report.
fn as_plain(project: &Project, with: With<'_>) -> Report {
    project.reset();
    let plain = project.build(With::Plain, BUILD).ok();
    project.reset();
    let built = project.build(with, BUILD).ok();
    plain.snapshot.differences(&built.snapshot, &[]).assert_none(&built.report().json);
    assert_eq!(plain.finished.stdout, built.finished.stdout);
    built.report().clone()
}

/// Returns the numbers of thunks that ran and that were reused. All calls must be thunks.
#[track_caller]
fn counts(report: &Report) -> (u64, u64) {
    assert!(report.local.is_empty() && report.watched == 0, "{}", report.json);
    (report.executed, report.reused)
}

/// The preprocessed source is as large as the outputs that workers keep.
const SOURCES: &[(&str, &str)] = &[
    ("a.cc", "#include <vector>\n#include \"a.h\"\nint a() { return A; }\n"),
    ("include/a.h", "#define A 1\n"),
    ("a.o.modmap", "$root .\n"),
    ("empty.modmap", ""),
];

/// Runs a scan and a compile on another member, and reuses both in another copy.
fn scans_and_compiles_travel(script: &str) {
    let members = TestMesh::on_loopback(2);
    let [first, second] = PLACES.map(|place| project(place, script, SOURCES));
    let report = as_plain(&first, With::Elsewhere(members.home(0)));
    assert_eq!(counts(&report), (2, 0));
    assert_eq!(report.json["sent"][0]["leases"], 2, "{}", report.json);
    assert_eq!(counts(&as_plain(&second, With::Lazy(members.home(0)))), (0, 2));
}

/// The calls are those of CMake. GCC lists modules since version 14.
#[test]
fn scans_and_compiles_of_gcc_without_modules_travel() {
    let version = finished(std::process::Command::new("g++").arg("-dumpversion").output().unwrap());
    let major: u32 = version.ok().split(['.', '\n']).next().unwrap().parse().unwrap();
    let [format, list] = match major {
        14.. => ["-fdeps-format=p1689r5", "-fdeps-file=a.o.ddi -fdeps-target=a.o"],
        _ => ["", ""],
    };
    scans_and_compiles_travel(&format!(
        "g++ -I$PWD/include -std=gnu++20 -E -x c++ $PWD/a.cc -MT a.o.ddi -MD -MF a.o.ddi.d \
             -fmodules-ts {list} {format} -o a.o.ddi.i
         g++ -I$PWD/include -std=gnu++20 -MD -MT a.o -MF a.o.d -fmodules-ts \
             -fmodule-mapper=a.o.modmap {format} -x c++ -o a.o -c $PWD/a.cc"
    ));
}

#[test]
fn scans_and_compiles_of_clang_without_modules_travel() {
    if skip::has_program("clang-scan-deps-16") {
        scans_and_compiles_travel(
            "clang-scan-deps-16 -format=p1689 -- /usr/bin/clang++-16 -I$PWD/include -std=gnu++20 \
                 -x c++ $PWD/a.cc -c -o a.o -resource-dir /usr/lib/llvm-16/lib/clang/16 \
                 -MT a.o.ddi -MD -MF a.o.ddi.d > a.o.ddi
             clang++-16 -I$PWD/include -std=gnu++20 -MD -MF a.o.d @empty.modmap -o a.o -c $PWD/a.cc",
        );
    }
}

#[test]
fn compiles_that_use_modules_are_no_thunks() {
    let files = [
        ("m.cc", "export module m;\nexport int m() { return 4; }\n"),
        ("main.cc", "import m;\nint main() { return m(); }\n"),
        ("h.h", "#define H 30\n"),
        ("h.cc", "#include \"h.h\"\nint h() { return H; }\n"),
        ("m.map", "$root .\nm m.gcm\n"),
        ("h.map", "$root units\n"),
    ];
    // The compiler imports the unit of the header, which has another value than its text.
    let script = "c='g++ -std=c++20 -fmodules-ts'
        $c -fmodule-mapper=m.map -c m.cc; $c -fmodule-mapper=m.map -c main.cc
        $c -x c++-header h.h; mv gcm.cache units; sed -i s/30/1/ h.h
        $c -fmodule-mapper=h.map -c h.cc
        $c -c m.cc -o default.o; test -f gcm.cache/m.gcm";
    let project = project(PLACES[0], script, &files);
    let built = project.build(With::Lazy(&MeshHome::new()), BUILD).ok();
    let report = built.report();
    assert_eq!(report.thunks, 0, "{}", report.json);
    let reasons = report.json["watched_calls"].to_string() + &report.reasons();
    assert!(reasons.contains("it provides or imports a module of C++20"), "{reasons}");
    assert!(built.snapshot.contains("m.gcm"));
    let objects = || ["main.o", "h.o"].map(|it| fs::read(project.directory().join(it)).unwrap());
    let found = objects();
    project.reset();
    project.build(With::Plain, BUILD).ok();
    assert_eq!(found, objects());
}

/// Specs put their directories before those of the call or behind them, and may do so only for some options.
#[test]
fn specs_that_add_directories_give_thunks() {
    let script = "for name in early late optimised; do
            gcc -specs=$SDK/$name.specs -O2 -isystem own -MD -c a.c -o $name.o
        done
        gcc -specs=$SDK/late.specs -c a.c -o alone.o";
    let files = [
        ("a.c", "#if __has_include(<extra.h>)\nint extra;\n#endif\n#include <x.h>\nint a = X;\n"),
        ("own/x.h", "#define X 1\n"),
    ];
    let (mesh, sdk) = (MeshHome::new(), Project::made([("include/x.h", "#define X 2\n")]));
    sdk.edit(
        r"printf '*cpp:\n+ -isystem %s\n\n' $PWD/include > early.specs
          printf '*cc1_options:\n+ -isystem %s\n\n' $PWD/include > late.specs
          printf '*cc1_options:\n+ %%{O2:-I%s}\n\n' $PWD/include > optimised.specs",
    );
    let [first, second] = PLACES.map(|place| {
        let mut project = project(place, script, &files);
        project.set("SDK", sdk.directory().display().to_string());
        project
    });
    assert_eq!(counts(&as_plain(&first, With::Lazy(&mesh))), (4, 0));
    assert_eq!(counts(&as_plain(&second, With::Lazy(&mesh))), (0, 4));
    sdk.edit(": > include/extra.h");
    assert_eq!(counts(&as_plain(&second, With::Lazy(&mesh))), (4, 0));
}

/// Installs a compiler whose specs name its own directory of headers, and a link to it.
const INSTALL: &str = r#"
    cd "$HOME"; own=sdk/lib/gcc/$(gcc -dumpmachine)/$(gcc -dumpversion)
    mkdir -p bin sdk/bin sdk/include $own
    cp -L /usr/bin/gcc sdk/bin; ln -s "$(gcc -print-prog-name=cc1)" $own; ln -s ../sdk/bin/gcc bin/cc
    gcc -dumpspecs | sed "/^\*cc1_options:/{n;s|\$| -isystem $HOME/sdk/include|}" > $own/specs
    echo 'static const char *where(void) { return __FILE__; }' > sdk/include/where.h
    printf '#include "%s"\n' $HOME/sdk/include/where.h > sdk/include/fixed.h
"#;

#[test]
fn a_compiler_in_another_home_is_the_same_if_paths_are_mapped() {
    let script = "$HOME/sdk/bin/gcc -g -MD -c a.c; $HOME/bin/cc -c a.c -o linked.o
        $HOME/sdk/bin/gcc -c fixed.c";
    let files = [
        ("a.c", "#include <where.h>\nconst char *a(void) { return where(); }\n"),
        ("fixed.c", "#include <fixed.h>\nint fixed;\n"),
    ];
    let mesh = MeshHome::new();
    let users = [(3, 0), (1, 2)].map(|wanted| {
        let mut project = project(PLACES[0], script, &files);
        project.edit(INSTALL);
        // The objects have the paths of the headers.
        assert_eq!(counts(&as_plain(&project, With::Lazy(&mesh))), (3, 0));
        let read = |project: &Project, name| fs::read(project.directory().join(name)).unwrap();
        let dependencies = read(&project, "a.d");
        project.mesh_option("--map-paths");
        project.reset();
        let built = project.build(With::Lazy(&mesh), BUILD).ok();
        // A header that names the installation keeps it at its path.
        assert_eq!(counts(built.report()), wanted, "{}", built.report().json);
        assert_eq!(read(&project, "a.d"), dependencies);
        read(&project, "a.o")
    });
    assert!(memchr::memmem::find(&users[1], b"/toolchain/include/where.h").is_some());
}

/// Returns a program whose dependency comes from a registry, in the home of a user of its own.
fn with_registry(dependency: &str) -> Project {
    let manifest =
        |name: &str| format!("[package]\nname='{name}'\nversion='1.0.0'\nedition='2021'\n");
    let mut project = Project::made([
        ("Cargo.toml", manifest("app") + "[workspace]\n[dependencies]\nused = '1'\n"),
        ("src/main.rs", "fn main() { print!(\"{}\", used::place()) }".to_owned()),
        ("used-1.0.0/Cargo.toml", manifest("used")),
        ("used-1.0.0/src/lib.rs", dependency.to_owned()),
        ("used-1.0.0/.cargo-checksum.json", r#"{"files":{}}"#.to_owned()),
    ]);
    crates::variables().into_iter().for_each(|(name, value)| project.set(name, value));
    project.set("CARGO_HOME", project.outside().join("home/.cargo").display().to_string());
    project.mesh_option("--root=.");
    project.ignore("target");
    project.edit(
        r#"mkdir -p $HOME/.cargo/sources; mv used-1.0.0 $HOME/.cargo/sources
        printf '[source]\ncrates-io.replace-with="own"\nown.directory="%s"\n' $HOME/.cargo/sources \
            > $HOME/.cargo/config.toml"#,
    );
    project
}

/// Builds without earlier outputs. Returns the number of crates that were compiled, and what the program prints.
fn build_program(project: &Project, mesh: &MeshHome) -> (u64, String) {
    project.edit("rm -rf target");
    let built = project.build(With::Lazy(mesh), "cargo build -q --offline").ok();
    assert_eq!((built.report().thunks, built.report().failed), (2, 0), "{}", built.report().json);
    let program = project.directory().join("target/debug/app");
    (built.report().executed, finished(project.command(program).output().unwrap()).ok())
}

const PRINTS_PLACE: &str = "pub fn place() -> &'static str { file!() }";

#[test]
fn packages_in_another_home_are_the_same_if_paths_are_mapped() {
    let mesh = MeshHome::new();
    for executed in [2, 0] {
        let mut project = with_registry(PRINTS_PLACE);
        let own = project.outside().join("home/.cargo/sources/used-1.0.0/src/lib.rs");
        assert_eq!(build_program(&project, &mesh), (2, own.display().to_string()));
        project.mesh_option("--map-paths");
        let mapped = "/cargo/sources/used-1.0.0/src/lib.rs".to_owned();
        assert_eq!(build_program(&project, &mesh), (executed, mapped));
    }
}

#[test]
fn a_dependency_does_not_depend_on_the_terminal_or_on_modules_that_are_off() {
    let source =
        format!("#[cfg(test)] mod tests;\n#[cfg(feature = \"off\")] mod off;\n{PRINTS_PLACE}");
    let (mut project, mesh) = (with_registry(&source), MeshHome::new());
    for (width, executed) in [("80", 2), ("200", 1)] {
        project.edit(&format!(
            "cd $HOME/.cargo/sources/*/src; echo // {width} | tee tests.rs > off.rs"
        ));
        // Cargo then behaves as in a terminal of this width.
        project.set("__CARGO_TEST_TTY_WIDTH_DO_NOT_USE_THIS", width);
        project.set("SOURCE_DATE_EPOCH", width);
        assert_eq!(build_program(&project, &mesh).0, executed);
    }
}

#[test]
fn the_messages_of_a_dependency_have_the_width_of_the_terminal() {
    let source = format!("{PRINTS_PLACE}{}fn unused() {{}}", " /* long */ ".repeat(20));
    let (mut project, mesh) = (with_registry(&source), MeshHome::new());
    project.set("RUSTFLAGS", "--force-warn=dead-code");
    project.set("__CARGO_TEST_TTY_WIDTH_DO_NOT_USE_THIS", "60");
    let [plain, found] = [With::Plain, With::Lazy(&mesh)].map(|with| {
        project.edit("rm -rf target");
        let built = project.build(with, "cargo build -q --offline").ok();
        let lines = built.finished.stderr.lines().filter(|line| line.contains("fn unused"));
        (Vec::from_iter(lines.map(str::to_owned)), built.report.map(|report| report.executed))
    });
    assert!(plain.0.iter().any(|line| line.len() <= 60), "{plain:?}");
    assert_eq!(found, (plain.0, Some(3)));
}
