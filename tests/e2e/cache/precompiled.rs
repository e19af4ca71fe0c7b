//! Compiles with a precompiled header in several checkouts.

use mesh_tests::{MeshHome, skip};

use super::Checkouts;

const CMAKE: &str = "cmake_minimum_required(VERSION 3.16)\nproject(p CXX)\nadd_library(l OBJECT u0.cc u1.cc u2.cc)\n\
                     target_precompile_headers(l PRIVATE <limits.h> all.h)\n";

/// Builds plainly and with mesh, compares what `show` prints for the objects, and all other results, and returns the counts.
fn build(checkouts: &Checkouts, user: &MeshHome, name: &str, kind: &str, show: &str) -> (u64, u64) {
    let results = format!("cd b/CMakeFiles/l.dir; cat *.d; for it in *.o; do {show} $it; done");
    let line = format!(
        "rm -rf b; cmake -GNinja -B b -DCMAKE_BUILD_TYPE={kind} > /dev/null; export NINJA_STATUS=
         ninja -C b -d keepdepfile | sort > plain; ({results}) >> plain; ninja -C b -t clean
         mesh build -q --report $REPORT -- ninja -C b -d keepdepfile | sort > meshed; ({results}) >> meshed; diff plain meshed"
    );
    checkouts.counts(user, name, &line)
}

fn write(checkouts: &Checkouts, name: &str, header: &str) {
    let unit = |at| {
        (
            format!("u{at}.cc"),
            format!("#include \"all.h\"\nint u{at}() {{ return puts(TEXT) + twice({at}); }}\n"),
        )
    };
    checkouts.write(name, (0..3).map(unit));
    let header = format!(
        "#pragma once\nint puts(const char *);\ninline int twice(int a) {{ return 2 * a; }}\n{header}\n"
    );
    checkouts.write(name, [("CMakeLists.txt", CMAKE), ("all.h", &header)]);
}

#[test]
fn another_checkout_makes_only_its_precompiled_header_again() {
    if !["cmake", "ninja", "g++"].into_iter().all(skip::has_program) {
        return;
    }
    let (user, checkouts) = (MeshHome::new(), Checkouts::new());
    let both = |header: &str, kind: &str, show: &str| {
        ["first", "of/the-second"].map(|name| {
            write(&checkouts, name, header);
            build(&checkouts, &user, name, kind, show)
        })
    };
    assert_eq!(both("#define TEXT \"a\"", "Release", "cksum"), [(4, 0), (1, 3)]);
    assert_eq!(both("#define TEXT \"b\"", "Release", "cksum"), [(4, 0), (1, 3)]);
    // The path reaches these objects.
    assert_eq!(both("#define TEXT \"b\"", "Debug", "cksum"), [(4, 0); 2]);
    assert_eq!(both("#define TEXT (\"\" + 0 * sizeof __FILE__)", "Release", "cksum"), [(4, 0); 2]);
    assert_eq!(both("static const char *TEXT = __FILE__;", "Release", "cksum"), [(4, 0); 2]);

    for name in ["first", "of/the-second"] {
        checkouts.write(name, [(".mesh.toml", "[build]\nmap-paths = true\n")]);
    }
    let places = "places() { objdump -dlr $1 | sed 's|/\\(\\./\\)*/*|/|g'; }; places";
    assert_eq!(both("#include <vector>\n#define TEXT \"c\"", "Debug", places), [(4, 0), (1, 3)]);
}

#[test]
fn a_precompiled_header_that_is_older_than_its_sources_counts_as_it_is() {
    if !skip::has_program("g++") {
        return;
    }
    let (user, checkouts) = (MeshHome::new(), Checkouts::new());
    let compile = "mesh build -- g++ -I$PWD -c $PWD/u0.cc; mv u0.o meshed.o; g++ -I$PWD -c $PWD/u0.cc; cmp u0.o meshed.o";
    let precompile = "g++ -x c++-header -include cstdio $PWD/all.h -o all.h.gch";
    write(&checkouts, "p", "#define TEXT \"a\"");
    checkouts.said(&user, "p", &format!("mesh build -- {precompile}; {compile}"));
    write(&checkouts, "p", "#define TEXT \"b\"");
    checkouts.said(&user, "p", &format!("{compile}; {precompile}; {compile}"));
    // Only the file differs from what mesh has last made.
    write(&checkouts, "p", "#define TEXT \"a\"");
    checkouts.said(&user, "p", compile);
}
