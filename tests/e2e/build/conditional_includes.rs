//! Includes in branches that the preprocessor does not take.

use std::fmt::Write;

use mesh_tests::{MeshHome, Project, Random, With, skip};

const SOURCE: &str = r#"#include "config.h"
#if defined(_WIN32) || USE_OTHER
#include "other.h"
#else
#define VALUE 1
#endif
int value = VALUE;
"#;

#[test]
fn a_header_is_an_input_only_if_a_definition_can_select_it() {
    let project = Project::made([
        ("a.c", SOURCE),
        ("config.h", "#ifndef USE_OTHER\n#define USE_OTHER 0\n#endif\n"),
        ("other.h", "#define VALUE 2\n"),
    ]);
    let home = MeshHome::new();
    let executed = |options: &str| {
        let line = format!("gcc {options} -c a.c");
        let plain = project.build(With::Plain, &line).ok();
        let built = project.build(With::Lazy(&home), &line).ok();
        plain.snapshot.differences(&built.snapshot, &[]).assert_none(&line);
        assert_eq!(built.report().json["local_count"], 0, "{}", built.report().reasons());
        built.report().executed
    };
    let ways = ["", "-DUSE_OTHER", "-Wp,-D_WIN32"];
    assert_eq!(ways.map(executed), [1, 1, 1]);
    project.edit("echo '#define VALUE 3' > other.h");
    assert_eq!(ways.map(executed), [0, 1, 1]);
    project.edit("echo '#define USE_OTHER 0 + 1' > config.h");
    assert_eq!(executed(""), 1);
}

/// Enough headers for a tree, which sandboxes mount from its fourth use on.
#[test]
fn equal_headers_stay_different_files_for_clang() {
    if !skip::has_program("clang") {
        return;
    }
    let rule = "%.o:\n\tclang -DN=$* -MD -c a.c -o $@\n";
    let project = Project::made([("Makefile", rule), ("start.h", "#pragma once\n+ 1\n")]);
    project.edit(
        "for i in 1 2 3 4 5 6 7 8 9; do cp start.h $i.h; echo \"#include \\\"$i.h\\\"\"; done > all.h
         printf 'int nine = 0\\n#include \"all.h\"\\n;\\n' > a.c",
    );
    let line = "make -rB 1.o 2.o 3.o 4.o 5.o 6.o";
    let plain = project.build(With::Plain, line).ok();
    let built = project.build(With::Eager(&MeshHome::new()), line).ok();
    plain.snapshot.differences(&built.snapshot, &[]).assert_none(line);
    assert_eq!(built.report().executed, 6, "{}", built.report().json);
}

#[test]
fn equal_headers_are_one_file_for_gcc_only_while_their_times_are_equal() {
    let source = "int n = 0\n#include \"a.h\"\n#include \"b.h\"\n;\n";
    let header = "#pragma once\n+ 1\n";
    let mesh = MeshHome::new();
    for other in [header, &format!("\u{feff}{header}")] {
        let project = Project::made([("n.c", source), ("a.h", header), ("b.h", other)]);
        for (year, executed) in [(2021, 0), (2020, 1), (2021, 0)] {
            project.edit(&format!("touch -d 2020-01-01 a.h; touch -d {year}-01-01 b.h"));
            let plain = project.build(With::Plain, "gcc -c n.c").ok();
            let built = project.build(With::Lazy(&mesh), "gcc -c n.c").ok();
            plain.snapshot.differences(&built.snapshot, &[]).assert_none(year);
            assert_eq!(built.report().executed, executed, "{}", built.report().json);
        }
    }
}

#[test]
fn a_source_does_not_find_the_files_that_sandboxes_add() {
    let mesh = MeshHome::new();
    for name in ["\"/etc/ld.so.preload\"", "<mesh-huge-pages.so>", "<../etc/ld.so.preload>"] {
        let source = format!("#if __has_include({name})\nint found;\n#endif\n");
        let project = Project::made([("a.c", &*source)]);
        let plain = project.build(With::Plain, "gcc -I/etc -c a.c").ok();
        let built = project.build(With::Lazy(&mesh), "gcc -I/etc -c a.c").ok();
        plain.snapshot.differences(&built.snapshot, &[]).assert_none(name);
        assert!(built.report().reasons().contains("sandboxes may add"), "{}", built.report().json);
    }
}

/// Names that are predefined, depend on options, are given as options, or are defined by headers.
const MACROS: &[&str] = &[
    "__cplusplus",
    "__OPTIMIZE__",
    "__clang__",
    "_WIN32",
    "linux",
    "true",
    "GIVEN",
    "NONE",
    "A",
    "B",
    "C",
    "D",
];

fn expression(random: &mut Random) -> String {
    let mut text = String::new();
    for term in 0..=random.below(3) {
        let operator = if term == 0 { "" } else { random.choose(&["&&", "||", "||", "&&", "=="]) };
        let (not, name) = (random.choose(&["", "", "", "!"]), *random.choose(MACROS));
        let forms = [
            format!("defined {name}"),
            format!("defined({name})"),
            name.to_owned(),
            "0".to_owned(),
        ];
        write!(text, " {operator} {not}{}", random.choose(&forms)).unwrap();
    }
    text
}

/// Returns the files of a unit with random conditions. Each branch includes a header, which may define a macro.
fn unit(random: &mut Random, name: &str) -> Vec<(String, String)> {
    let (mut source, mut files, mut depth) = (String::new(), Vec::new(), 0);
    for number in 0..40 {
        let directive = match random.below(if depth == 0 { 3 } else { 8 }) {
            0 => format!("if{} {}", random.choose(&["def", "def", "ndef"]), random.choose(MACROS)),
            1 | 2 => format!("if{}", expression(random)),
            3 => format!("elif{}", expression(random)),
            _ => "endif".to_owned(),
        };
        depth += i32::from(directive.starts_with("if")) - i32::from(directive == "endif");
        writeln!(source, "#{directive}\n#include \"{name}{number}.h\"").unwrap();
        let (defined, value) =
            (random.choose(&["A", "B", "C", "D"]), random.choose(&["0", "1", "0 || 1", "GIVEN"]));
        let definition = format!("#undef {defined}\n#define {defined} {value}\n");
        let definition = if random.below(8) == 0 { definition.as_str() } else { "" };
        files.push((format!("{name}{number}.h"), format!("{definition}int v{number} = 1;\n")));
    }
    (0..depth).for_each(|_| source.push_str("#endif\n"));
    files.push((format!("{name}.c"), source));
    files
}

/// A header that the scan has missed would make its compile a local call.
#[test]
fn random_conditions_hide_no_header_that_the_compiler_reads() {
    let mut random = Random::new();
    let script = "for u in *.c; do gcc -c $u -o $u.1.o && gcc -x c++ -O -DGIVEN -c $u -o $u.2.o || exit; done";
    let units = (0..12).flat_map(|it| unit(&mut random, &format!("u{it}_")));
    let project = Project::made(units.chain([("build".to_owned(), script.to_owned())]));
    let line = "sh build";
    let plain = project.build(With::Plain, line).ok();
    let built = project.build(With::Eager(&MeshHome::new()), line).ok();
    plain.snapshot.differences(&built.snapshot, &[]).assert_none(line);
    assert_eq!(built.report().executed, 24, "{}", built.report().reasons());
    assert_eq!(built.report().json["local_count"], 0, "{}", built.report().reasons());
}
