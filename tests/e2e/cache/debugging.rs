//! Debug builds with `map-paths`: copies of a project share them, and tools find the sources of each.

use mesh_tests::{MeshHome, skip};

use super::{Checkouts, MAKE};
use crate::equivalence::trials::crates;

const SETTING: (&str, &str) = (".mesh.toml", "[build]\nmap-paths = true\n");

/// A program with a shared library, which reads beyond an array if it gets an argument.
pub(super) const PACKAGE: [(&str, &str); 4] = [
    SETTING,
    (
        "CMakeLists.txt",
        "cmake_minimum_required(VERSION 3.16)\nproject(p C)\nadd_library(part SHARED src/part.c)\n\
         add_executable(program src/main.c)\ntarget_link_libraries(program part)\n\
         set_target_properties(program PROPERTIES INSTALL_RPATH /opt/lib)\ninstall(TARGETS program)\n",
    ),
    ("src/part.c", "int next(int *place) {\n  return *place + 1;\n}\n"),
    (
        "src/main.c",
        "int next(int *), one[1] = {-1};\nint main(int n, char **v) { return next(one + n - 1); }\n",
    ),
];

pub(super) const GDB: &str =
    "gdb -nx -batch -ex 'set breakpoint pending on' -ex 'break next' -ex run";

const SECOND: &str = "a/second";

/// Builds two copies, and removes the first. Returns the numbers of steps that the second one ran and reused.
fn build_twice(checkouts: &Checkouts, user: &MeshHome, second: &str, line: &str) -> (u64, u64) {
    checkouts.write("first", PACKAGE);
    checkouts.counts(user, "first", line);
    std::fs::remove_dir_all(checkouts.path("first")).unwrap();
    checkouts.write(second, PACKAGE);
    checkouts.counts(user, second, line)
}

#[test]
fn debuggers_find_the_sources_of_a_shared_build_from_any_directory() {
    let (checkouts, user) = (Checkouts::new(), MeshHome::new());
    let line = "mesh build --report $REPORT -- sh -c 'cd src; cc -g -c main.c; cc -g -c \"$PWD/part.c\"; cc *.o -o ../program'";
    assert_eq!(build_twice(&checkouts, &user, SECOND, line), (0, 3));
    let elsewhere = |line: &str| {
        checkouts.said(
            &user,
            ".",
            &format!("cd /; p='{}/program'; {line}", checkouts.path(SECOND).display()),
        )
    };
    let found = elsewhere("nm \"$p\" | sed -n 's/ T \\(next\\|main\\)//p' | addr2line -e \"$p\"");
    let own = checkouts.path(SECOND).display().to_string();
    assert_eq!(found, format!("{own}/src/main.c:2\n{own}/src/part.c:1"));
    if skip::has_program("gdb") {
        let shown = elsewhere(&format!("{GDB} \"$p\""));
        assert!(shown.contains("return *place + 1;"), "{shown}");
    }
}

#[test]
fn compressed_debug_information_has_the_real_path() {
    let (checkouts, user) = (Checkouts::new(), MeshHome::new());
    checkouts.write("own", PACKAGE);
    let steps =
        "cc -g -gz -c src/main.c; cc -g -c src/part.c; cc *.o -Wl,--compress-debug-sections=zlib";
    let line = format!(
        "mesh build -- sh -ec '{steps}'; nm a.out | sed -n 's/ T \\(next\\|main\\)//p' | addr2line"
    );
    let own = checkouts.path("own").display().to_string();
    assert_eq!(
        checkouts.shell(&user, "own", &line).ok(),
        format!("{own}/src/main.c:2\n{own}/src/part.c:1")
    );
}

#[test]
fn sanitizers_and_coverage_name_the_sources_of_each_copy() {
    let (checkouts, user) = (Checkouts::new(), MeshHome::new());
    let own = checkouts.path("second").display().to_string();
    let build = |options: &str| {
        let steps = format!(
            "cc {options} -c src/main.c; cc {options} -c $PWD/src/part.c; cc {options} *.o -o program"
        );
        build_twice(
            &checkouts,
            &user,
            "second",
            &format!("mesh build --report $REPORT -- sh -c '{steps}'"),
        )
    };
    // Sanitizers may keep an absolute name of a source, whatever the maps say.
    assert_eq!(build("-g -fsanitize=address"), (1, 2));
    let said = checkouts.said(&user, ".", "! second/program beyond");
    assert!(said.contains(&format!("in next {own}/src/part.c:2")), "{said}");
    build("-g --coverage");
    let said = checkouts.said(&user, ".", "second/program; gcov -t second/part.o");
    assert!(said.contains("1:    2:  return *place + 1;"), "{said}");
}

#[test]
fn build_directories_in_and_beside_the_sources_share_programs_that_run_and_install() {
    if !skip::has_program("cmake") {
        return;
    }
    for out in ["out", "../out"] {
        let (checkouts, user) = (Checkouts::new(), MeshHome::new());
        let line = format!(
            "cmake -B {out} -DCMAKE_BUILD_TYPE=Debug; cd {out}; mesh build --report $REPORT -- make
             (cd /; $OLDPWD/program); cmake --install . --prefix stage; readelf -d stage/bin/program | grep -F '[/opt/lib]'"
        );
        let counts = ["first/source", "a/second/source"].map(|name| {
            checkouts.write(name, PACKAGE);
            checkouts.counts(&user, name, &line)
        });
        assert_eq!(counts, [(4, 0), (0, 4)], "{out}");
    }
}

#[test]
fn without_the_setting_the_closing_line_says_what_it_would_share() {
    let (checkouts, user) = (Checkouts::new(), MeshHome::new());
    checkouts.units("first", 2);
    let said = checkouts.said(
        &user,
        "first",
        "mesh make -s CFLAGS=-g; mv u0.o kept; make -s CFLAGS=-g; cmp u0.o kept",
    );
    assert!(
        said.contains("2 path-bound (map-paths = \"debug\" in .mesh.toml would share 2)"),
        "{said}"
    );
    checkouts.write("first", [(".mesh.toml", "[build]\nslots = 1\n")]);
    let refused = checkouts.shell(&user, "first", &format!("REPORT=-; {MAKE}"));
    assert!(refused.stderr.contains(":2: build.slots is no setting of a project"), "{refused:?}");
}

#[test]
fn users_share_a_crate_of_a_registry_with_the_c_inside_it() {
    let (checkouts, user) = (Checkouts::new(), MeshHome::new());
    let script = r#"use std::process::Command;
        fn main() {
            let out = std::env::var("OUT_DIR").unwrap();
            let source = std::env::current_dir().unwrap().join("z.c");
            let run = |command: &mut Command| assert!(command.current_dir(&out).status().unwrap().success());
            run(Command::new("cc").args(["-g", "-fPIC", "-c"]).arg(source));
            run(Command::new("ar").args(["crs", "libz1.a", "z.o"]));
            println!("cargo:rustc-link-search={out}\ncargo:rustc-link-lib=static=z1");
        }"#;
    let counts = ["first", "a/second"].map(|name| {
        let (home, own) = (format!("{name}-cargo"), checkouts.path(&format!("{name}-cargo")));
        let source = format!("source.crates-io.replace-with = 'own'\nsource.own.directory = '{}/registry/src'\n", own.display());
        checkouts.write(&home, [
            ("config.toml", &*source),
            ("registry/src/z-sys/Cargo.toml", "package = { name = 'z-sys', version = '1.0.0', edition = '2021' }"),
            ("registry/src/z-sys/.cargo-checksum.json", r#"{"files":{}}"#),
            ("registry/src/z-sys/build.rs", script),
            ("registry/src/z-sys/z.c", "#include <assert.h>\nint z(int n) { assert(n); return 7; }\n"),
            ("registry/src/z-sys/src/lib.rs", "extern \"C\" { pub fn z(n: i32) -> i32; }"),
        ]);
        checkouts.write(name, [
            SETTING,
            ("Cargo.toml", "package = { name = 'top', edition = '2021' }\ndependencies.z-sys = '1'\n[workspace]"),
            ("src/main.rs", "fn main() { assert_eq!(unsafe { z_sys::z(1) }, 7) }"),
        ]);
        let rustup = crates::variables().swap_remove(0).1;
        let line = format!("CARGO_INCREMENTAL=0 RUSTUP_HOME={rustup} CARGO_HOME={} mesh build --report $REPORT -- cargo run -q --offline", own.display());
        let counts = checkouts.counts(&user, name, &line);
        assert_eq!(checkouts.said(&user, ".", "jq -c .path_bound report"), "{}");
        counts
    });
    assert_eq!(counts, [(5, 0), (0, 5)]);
}
