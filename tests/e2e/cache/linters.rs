//! Calls of clang-tidy, compared with plain ones.

use mesh_tests::{MeshHome, Report, TestMesh, skip};

use super::Checkouts;

const CMAKE: &str = "cmake_minimum_required(VERSION 3.16)\nproject(p C CXX)\nadd_library(l OBJECT src/a.cc src/b.c)\n\
                     target_include_directories(l PRIVATE inc)\n";

const CHECKS: &str =
    "Checks: '-*,readability-braces-around-statements,readability-identifier-naming";

fn write(checkouts: &Checkouts, name: &str) {
    checkouts.write(
        name,
        [
            ("CMakeLists.txt", CMAKE),
            ("inc/h.h", "static inline int in_header(int a) { if (a) return 1; return 0; }\n"),
            ("src/a.cc", "#include <initializer_list>\n#include \"h.h\"\n// TODO: less\nint a(std::initializer_list<int> v) { if (v.size()) return 2; return 0; }\n"),
            ("src/b.c", "#include <limits.h>\n#ifdef __clang_analyzer__\n#include <h.h>\n#endif\nint b;\n"),
        ],
    );
}

/// Builds plainly and with mesh, compares the messages and the status, and returns how many lints ran and were reused.
fn lint(checkouts: &Checkouts, user: &MeshHome, name: &str) -> (u64, u64) {
    let line = format!(
        "export NINJA_STATUS= USER={name}; rm -rf b; cmake -GNinja -B b > /dev/null; mesh build -q -- ninja -C b; rm -r b
         tidy=$(command -v clang-tidy); cmake -GNinja -B b -DCMAKE_C_CLANG_TIDY=$tidy -DCMAKE_CXX_CLANG_TIDY=$tidy > /dev/null
         each() {{ for it in a.cc b.c; do $1 ninja -C b CMakeFiles/l.dir/src/$it.o || echo failed; done; }}
         each > plain; ninja -C b -t clean; mesh build -q --report $REPORT -- ninja -k0 -C b || true; ninja -C b -t clean
         each 'mesh build -q --' > meshed; diff plain meshed"
    );
    let (executed, reused) = checkouts.counts(user, name, &line);
    (executed, reused.saturating_sub(2))
}

fn has_tools() -> bool {
    ["cmake", "ninja", "g++", "clang-tidy"].into_iter().all(skip::has_program)
}

#[test]
fn another_checkout_reuses_the_lints_of_cmake_unless_its_configuration_sees_the_path() {
    if !has_tools() {
        return;
    }
    let (user, checkouts) = (MeshHome::new(), Checkouts::new());
    let both = |path: &str, configuration: &str| {
        ["first", "the-second"].map(|name| {
            write(&checkouts, name);
            checkouts.write(name, [(path, configuration)]);
            lint(&checkouts, &user, name)
        })
    };
    let (shared, separate) = ([(2, 0), (0, 2)], [(2, 0); 2]);
    assert_eq!(both(".clang-tidy", &format!("{CHECKS}'\nHeaderFilterRegex: '.*'\n")), shared);
    let of_header = "InheritParentConfig: true\nCheckOptions:\n  - { key: readability-identifier-naming.FunctionCase, value: CamelCase }\n";
    assert_eq!(both("inc/.clang-tidy", of_header), shared);
    assert!(checkouts.said(&user, "the-second", "cat meshed").contains("InHeader"));
    assert_eq!(
        both(".clang-tidy", &format!("{CHECKS}'\nHeaderFilterRegex: 'second/inc'\n")),
        separate
    );
    assert_eq!(
        both(".clang-tidy", &format!("{CHECKS},llvm-header-guard'\nHeaderFilterRegex: '.*'\n")),
        separate
    );
    assert_eq!(both(".clang-tidy", &format!("{CHECKS},google-readability-todo'\n")), separate);
    both(".clang-tidy", &format!("{CHECKS}'\nWarningsAsErrors: '*'\n"));
    assert!(checkouts.said(&user, "the-second", "cat meshed").contains("failed"));
}

#[test]
fn a_lint_sees_the_real_path_in_the_name_of_its_file() {
    if !has_tools() {
        return;
    }
    let (user, checkouts) = (MeshHome::new(), Checkouts::new());
    for name in ["first", "the-second"] {
        checkouts
            .write(name, [("a.cc", "char q[sizeof __FILE__];\nchar f() { return q[999]; }\n")]);
        let tidy = "clang-tidy $PWD/a.cc --";
        let line = format!(
            "{tidy} > plain; mesh build --report $REPORT -- {tidy} > meshed; grep 999 plain; diff plain meshed"
        );
        assert_eq!(checkouts.counts(&user, name, &line), (1, 0));
    }
}

#[test]
fn a_lint_with_a_database_is_watched_and_one_that_fixes_is_not() {
    if !has_tools() {
        return;
    }
    let (members, checkouts) = (TestMesh::on_loopback(2), Checkouts::new());
    write(&checkouts, "p");
    checkouts.write("p", [(".clang-tidy", format!("{CHECKS}'\n"))]);
    let said = |line: &str| checkouts.said(members.home(0), "p", line);
    said("cmake -GNinja -B b -DCMAKE_EXPORT_COMPILE_COMMANDS=ON");
    let watched = |arguments: &str| {
        said(&format!(
            "clang-tidy -p b src/a.cc > plain; mesh build --report report -- clang-tidy {arguments} -p b src/a.cc > meshed"
        ));
        let report = Report::read(&checkouts.path("p/report"));
        (
            report.watched,
            report.watched_reused,
            said("cmp -s plain meshed || echo other").is_empty(),
        )
    };
    assert_eq!([watched(""), watched("")], [(1, 0, true), (1, 1, true)]);
    checkouts.write("p", [("src/.clang-tidy", "Checks: '-*,google-readability-todo'\n")]);
    assert_eq!(watched(""), (1, 0, true));
    assert_eq!(watched("--fix").0, 0);
    assert!(said("cat src/a.cc").contains("TODO("));
}
