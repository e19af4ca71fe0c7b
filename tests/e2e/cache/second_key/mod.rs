//! Compiles that differ only in what cannot reach their outputs.

mod links;
mod random_edits;

use std::fs;

use mesh_tests::{MeshHome, skip};

use super::{Checkouts, MAKE, idle_members, wait_until_copied};

const CMAKE: &str = "cmake_minimum_required(VERSION 3.16)\nproject(p C)\nconfigure_file(in.h made.h)\n\
                     add_library(l OBJECT u0.c u1.c)\ntarget_include_directories(l PRIVATE ${CMAKE_BINARY_DIR})\n";

fn header(revision: &str) -> [(&str, String); 1] {
    [(
        "common.h",
        format!("/* Of {revision}. */\n#define REVISION \"{revision}\"\n#define VALUE 1\n"),
    )]
}

#[test]
fn comments_unused_macros_and_colours_are_no_reason_to_compile() {
    let (user, checkouts) = (MeshHome::new(), Checkouts::new());
    assert_eq!(checkouts.build_units(&user, "p", 2), (2, 0));
    // GCC then gets the tables of the locale as inputs.
    let build = |flags: &str| {
        checkouts.counts(&user, "p", &format!("LANG=C.UTF-8 {MAKE} -B CFLAGS='{flags}'"))
    };
    build("");
    checkouts.write("p", header("1a"));
    let predicted =
        checkouts.said(&user, "p", "LANG=C.UTF-8 mesh explain --json -- cc -c -o u0.o u0.c");
    assert!(predicted.contains("\"outcome\":\"reuse\""), "{predicted}");
    assert_eq!(build("-DUNUSED=1 -fdiagnostics-color=never"), (0, 2));
    checkouts.write("p", [("u0.c", "#include \"common.h\"\nchar *u0 = REVISION;\n")]);
    assert_eq!(build(""), (1, 1));
    checkouts.write("p", header("2b"));
    assert_eq!(build(""), (1, 1));
    // This level describes all macros.
    assert_eq!(build("-g3"), (2, 0));
    checkouts.write("p", header("3c"));
    assert_eq!(build("-g3"), (2, 0));
}

#[test]
fn a_compile_with_warnings_is_shared_between_colours_and_build_directories() {
    let (user, checkouts) = (MeshHome::new(), Checkouts::new());
    checkouts.write("p", [("a.c", "#include \"made.h\"\nint f(void) { int unused; return 0; }\n")]);
    let source = checkouts.path("p").join("a.c");
    for (directory, made, options, wanted) in [
        ("ci", "", "-fno-diagnostics-color", (1, 0)),
        ("ci", "", "-fdiagnostics-color=always", (0, 1)),
        ("out", "", "-fdiagnostics-color=always", (0, 1)),
        ("debug", "", "-fdiagnostics-color -fdiagnostics-color=never", (0, 1)),
        // These messages name the directory.
        ("ci", "#warning made\n", "", (1, 0)),
        ("out", "#warning made\n", "", (1, 0)),
    ] {
        let files = [("build.ninja", ""), ("made.h", made)];
        checkouts.write("p", files.map(|(name, text)| (format!("{directory}/{name}"), text)));
        let call = format!("cd {directory} && gcc -Wall {options} -I$PWD -c {}", source.display());
        let meshed = format!("mesh build --report $REPORT -- sh -c '{call} 2> meshed'");
        assert_eq!(checkouts.counts(&user, "p", &meshed), wanted, "{call}");
        checkouts.said(
            &user,
            "p",
            &format!("{call} 2> plain && test -s plain && cmp plain meshed"),
        );
    }
}

#[test]
fn a_forgotten_result_does_not_return_by_its_second_key() {
    let (user, checkouts) = (MeshHome::new(), Checkouts::new());
    checkouts.build_units(&user, "p", 2);
    checkouts.said(&user, "p", "mesh forget u0.o");
    checkouts.write("p", header("1a"));
    assert_eq!(checkouts.counts(&user, "p", &format!("{MAKE} -B")), (1, 1));
}

#[test]
fn a_colleague_finds_a_result_by_its_second_key_after_its_builder_has_left() {
    let (members, checkouts) = (idle_members(3), Checkouts::new());
    assert_eq!(checkouts.build_units(members.home(1), "first", 3), (3, 0));
    wait_until_copied(members.home(1));
    checkouts.said(members.home(1), "first", "mesh stop");
    checkouts.units("second", 3);
    checkouts.write("second", header("1a"));
    assert_eq!(checkouts.counts(members.home(0), "second", MAKE), (0, 3));
}

#[test]
fn a_member_is_not_the_builder_of_what_it_has_found_by_a_second_key() {
    let (members, checkouts) = (idle_members(3), Checkouts::new());
    assert_eq!(checkouts.build_units(members.home(0), "first", 3), (3, 0));
    for name in ["second", "third"] {
        checkouts.units(name, 4);
        checkouts.write(name, header("1a"));
    }
    assert_eq!(checkouts.counts(members.home(1), "second", MAKE), (1, 3));
    wait_until_copied(members.home(1));
    checkouts.write("third", [(".mesh.toml", "[workers]\nresults-from = [\"n1\"]\n")]);
    assert_eq!(checkouts.counts(members.home(2), "third", MAKE), (3, 1));
}

#[test]
fn the_name_of_a_build_directory_counts_only_where_it_reaches_the_object() {
    if !skip::has_program("cmake") || !skip::has_program("ninja") {
        return;
    }
    let (user, checkouts) = (MeshHome::new(), Checkouts::new());
    let source = |body: &str| format!("#include \"made.h\"\n{body}\n");
    let made = "#define VALUE 1\n#ifdef NAMED\nstatic const char *name = __FILE__;\n#endif\n";
    checkouts
        .write("p", [("CMakeLists.txt", CMAKE), (".mesh.toml", "[build]\nmap-paths = true\n")]);
    checkouts.write("p", [("u0.c", source("int u0 = VALUE;")), ("u1.c", source("int u1;"))]);
    let build = |directory: &str, flags: &str| {
        let line = format!(
            "rm -rf {directory}; cmake -GNinja -B {directory} -DCMAKE_C_FLAGS='{flags}' > /dev/null
             mesh build --report $REPORT -- ninja -C {directory} -d keepdepfile"
        );
        checkouts.counts(&user, "p", &line)
    };
    checkouts.write("p", [("in.h", "#define VALUE 1\n")]);
    assert_eq!((build("build", ""), build("out/of-the-editor", "")), ((2, 0), (0, 2)));
    let rule = fs::read_to_string(checkouts.path("p/out/of-the-editor/CMakeFiles/l.dir/u0.c.o.d"));
    assert!(rule.as_ref().unwrap().contains("/p/out/of-the-editor/made.h"), "{rule:?}");
    assert_eq!((build("build", "-g"), build("other", "-g")), ((2, 0), (0, 2)));
    let strings =
        checkouts.said(&user, "p", "readelf --debug-dump=info other/CMakeFiles/l.dir/u0.c.o");
    assert!(strings.contains(checkouts.path("p/u0.c").to_str().unwrap()), "{strings}");
    // A debugger needs the directory for a relative path, and for a file in it that has code.
    assert_eq!((build("build", "-g -I."), build("other", "-g -I.")), ((2, 0), (2, 0)));
    checkouts.write("p", [("in.h", "#define VALUE 1\n#define NAME \"in.y\"\n#line 1 NAME\n")]);
    assert_eq!((build("build", "-g"), build("other", "-g")), ((2, 0), (2, 0)));
    checkouts.write("p", [("in.h", "enum { VALUE = 1 };\n")]);
    assert_eq!((build("build", "-g"), build("other", "-g")), ((2, 0), (2, 0)));
    checkouts.write("p", [("in.h", made)]);
    assert_eq!((build("build", "-DNAMED"), build("other", "-DNAMED")), ((2, 0), (2, 0)));
}

#[test]
fn another_checkout_reuses_a_unity_build() {
    if !skip::has_program("cmake") || !skip::has_program("ninja") {
        return;
    }
    let (user, checkouts) = (MeshHome::new(), Checkouts::new());
    let build = |name: &str, body: &str| {
        checkouts.write(
            name,
            [("CMakeLists.txt", CMAKE), ("in.h", ""), ("u0.c", body), ("u1.c", "int u1;")],
        );
        let line = "rm -rf b; cmake -GNinja -B b -DCMAKE_UNITY_BUILD=ON > /dev/null
                    ninja -C b -d keepdepfile; cp -r b/CMakeFiles/l.dir plain; ninja -C b -t clean
                    mesh build --report $REPORT -- ninja -C b -d keepdepfile; diff -r plain b/CMakeFiles/l.dir; rm -r plain";
        checkouts.counts(&user, name, line)
    };
    assert_eq!((build("first", "int u0;"), build("the-second", "int u0;")), ((1, 0), (0, 1)));
    let named = "char *u0 = __FILE__;";
    assert_eq!((build("first", named), build("the-second", named)), ((1, 0), (1, 0)));
}

#[test]
fn another_patch_level_of_a_general_library_is_confirmed_and_then_reused() {
    if !rustix::process::geteuid().is_root() {
        return skip::unable("only root can replace a library for one build");
    }
    let (user, checkouts) = (MeshHome::new(), Checkouts::new());
    assert_eq!(checkouts.build_units(&user, "p", 4), (4, 0));
    let with_another = |library: &str| {
        let line = format!(
            "own=$(realpath $(ldd $(gcc -print-prog-name=cc1) | awk '/{library}[.]so/ {{ print $3 }}'))
             cp $own other; echo 'next patch level' >> other
             REPORT=$REPORT unshare --mount --propagation private sh -ec \"mount --bind other $own; {MAKE} -B\""
        );
        checkouts.counts(&user, "p", &line)
    };
    assert_eq!(with_another("libz"), (0, 4));
    let outcomes = fs::read_dir(user.home().join("store/toolchains")).unwrap();
    let outcomes = Vec::from_iter(outcomes.map(|it| it.unwrap().path()));
    assert!(matches!(&outcomes[..], [one] if one.extension().unwrap() == "equal"), "{outcomes:?}");
    // GCC computes constants with it.
    assert_eq!(with_another("libmpfr"), (4, 0));
}
