//! Compiles that fail in different phases. Each must print and leave the same as without mesh, and run once.

use mesh_tests::{BuildMode, MeshHome, Project, Trial, With};

use super::trials;

/// A source with a warning that needs optimisation. With `-Werror`, this is an error in a late phase.
const UNINITIALISED: &str = "int g(int);\n\
    int f(int x)\n{\n    int u;\n    if (x > 3)\n        u = g(x);\n    g(1);\n    return x > 2 ? u : 0;\n}\n";

const INLINE: &str = "int f(void)\n{\n    __asm__(\"no_such %eax\");\n    return 0;\n}\n";

/// Makes two objects with dependency files from `first.c` and `second.c`.
const MAKEFILE: &str = "
CFLAGS = -O2 -Wall -MD -MP
out: first.o second.o
    touch out
-include first.d second.d
";

/// Builds two good sources, breaks something with `edit`, and builds again.
fn broken_by(edit: &str) -> Trial {
    Trial::makefile(MAKEFILE)
        .file("first.c", "#include \"a.h\"\nint first = A;\n")
        .file("second.c", "#include \"a.h\"\nint second = A;\n")
        .file("a.h", "#define A 1\n")
        .file("late.txt", UNINITIALISED)
        .file("inline.txt", INLINE)
        .builds(&["make", "make -k", "make -i"])
        .fix(edit)
}

/// Compiles a source that fails with these options, also where an old object and dependency file exist.
fn fails(options: &str, source: &str) -> Trial {
    Trial::makefile(&format!(
        "x.o: x.c\n    gcc {options} -MD -MP -c x.c\nother.o: ok.c\n    gcc -c ok.c -o other.o\n"
    ))
    .file("x.c", source)
    .file("x.h", "int h;\n")
    .builds(&["make x.o", "make -k x.o other.o", "make -i x.o other.o"])
    .fix("echo old > x.o; echo old > x.d; touch -d 2001-01-01 x.o x.d")
}

trials! {
    syntax: fails("-O2", "#include \"x.h\"\nint a(\n");
    directive: fails("-O2", "#include \"x.h\"\n#error no\nint a;\n");
    warning: fails("-Wall -Werror", "static int unused;\nint a;\n");
    warning_of_optimiser: fails("-O2 -Wall -Werror=maybe-uninitialized", UNINITIALISED);
    warnings_before: fails("-Wall", "static int unused;\nint f(void) { int u; }\nint a(\n");
    first_is_fatal: fails("-Wfatal-errors", "int a = b;\nint c = d;\n");
    assembler: fails("-O2", INLINE);
    assembler_outside: fails("-O2", "__asm__(\" no_such\");\n");
    header: fails("-O2", "#include \"x.h\"\n#include \"nowhere.h\"\n");
    asked_for: fails("-O2", "#if __has_include(\"nowhere.h\")\nint a;\n#else\n#error none\n#endif\n");
    template: fails("-x c++ -O2", "template <class T> T f() { return T::x; }\nint a = f<int>();\n");
    by_clang: Trial::recipe("clang -MD -c bad.c -o x.o; clang -c ok.c -o x.o; clang -MD -c bad.c -o x.o")
        .needs("clang");
    second_source: broken_by("cp late.txt second.c; sed -i 's/-Wall/-Wall -Werror/' Makefile");
    second_inline: broken_by("cp inline.txt second.c");
    header_breaks_both: broken_by("echo '#define A (' > a.h");
}

/// The compiler runs in the sandbox, and not again locally.
#[test]
fn a_compile_that_fails_runs_once() {
    for source in ["int a(\n", "#error no\n", INLINE] {
        for mode in [BuildMode::Lazy, BuildMode::Eager] {
            let makefile = "x.o: x.c ok.o\n\tgcc -MD -c x.c\nok.o: ok.c\n\tgcc -c ok.c\n";
            let files = [("Makefile", makefile), ("x.c", source), ("ok.c", "int ok;\n")];
            let mesh = MeshHome::new();
            let built = Project::made(files).build(mode.with(&mesh), "make");
            assert_eq!(built.finished.code, Some(2), "{}", built.finished.stderr);
            let report = built.report.unwrap();
            assert_eq!((report.failed, report.local.len()), (1, 0), "{}", report.json);
        }
    }
}

#[test]
fn a_failure_does_not_count_for_an_earlier_call_with_the_same_words() {
    // Calls wait for their tools at the start of a build, which the loop outlasts.
    const SCRIPT: &str = "
        gcc -c good.c bad.c
        for n in $(seq 30); do gcc -c good.c -o $n.o; done
        for object in good.o bad.o; do cp $object p.o; gcc p.o -o p; done";
    let files = [("good.c", "int main() {}"), ("bad.c", "int other;"), ("links.sh", SCRIPT)];
    let (project, mesh) = (Project::made(files), MeshHome::new());
    let built = project.build(With::Lazy(&mesh), "sh links.sh");
    assert_eq!(built.finished.code, Some(1));
    assert_eq!(built.report().json["local_count"], 1, "{}", built.report().json);
}
