//! Series of random edits and options, after each of which a compile under mesh must equal the plain one.

use std::fs;

use mesh_tests::{MeshHome, Random, rounds, skip};

use crate::cache::Checkouts;

/// Lines of the header and of the source. Each `@` takes one of [`COMMENTS`], and each `%` one of [`DEFINITIONS`].
const HEADER: &str = "@\n#ifndef COMMON\n#define COMMON\n%\n#define JOIN(a, b) a##b\n#define DECLARE(a) int a(int x) { return x + 1; }\n@\n%\n\
                      #ifndef USED\n#define USED 0\n#endif\n#ifndef PASTED\n#define PASTED 0\n#endif\n\
                      static inline int twice(int x) { @\n  return 2 * x; }\n#endif\n@\n";
const SOURCE: &str = "#include \"common.h\" @\n#include \"made.h\"\nint g(int);\nDECLARE(h)\nint f(int x) {\n\
                      \x20 switch (x) {\n  case 1: g(1); @\n  case 2: g(USED);\n  }\n  if (x)\n    g(2);\n@\n  g(3);\n\
                      \x20 return twice(JOIN(PAS, TED)) + __LINE__ + MADE;\n}\n@\n";

/// Most are ordinary, so that many edits are hits.
const COMMENTS: &[&str] = &[
    "/* fall through */",
    "/* fall through */",
    "// FALLTHRU",
    "/* one */",
    "/* three */",
    "/* © */",
    "",
    "",
    "// two",
    "    /* one */",
    "/* two\n */",
    "/* /* */",
    "// \\",
    "/* \u{202e} */",
    "/* ??/ */",
    "/** \\param y z */",
];
const DEFINITIONS: &[&str] = &[
    "",
    "#define SPARE 1",
    "#define SPARE 2",
    "#define OTHER \"a\"",
    "#define OTHER(x) x\n#define THIRD OTHER(1)",
    "#define MORE 1 /* c */",
    "#define USED 1",
    "#define USED SPARE + 1",
    "#define PASTED 3",
    "#define OTHER(x, x)",
    "#define OTHER '",
    "#define OTHER and",
    "#define linux 2",
    "#define __OTHER 1",
];
const OPTIONS: &[&str] = &[
    "",
    "-O2",
    "-O2 -g",
    "-g",
    "-g3",
    "-Wall -Wextra",
    "-Wall -Werror",
    "-std=gnu89 -pedantic",
    "-Wc++-compat",
    "-Wimplicit-fallthrough=1",
    "-Wunused-macros",
    "-fsanitize=undefined",
    "-x c++ -g",
];
const EXTRAS: &[&str] = &[
    "",
    "",
    "-DSPARE=1",
    "-D FLAG",
    "-DFLAG=2",
    "-DUSED=4",
    "-fdiagnostics-color=always",
    "-fno-diagnostics-color",
    "-Wmissing-prototypes",
    "-Wmissing-include-dirs -I$PWD/none",
];
const DIRECTORIES: &[&str] = &["build", "out", "build-of-another-length/debug"];

/// Returns a text with the choices at its marks.
fn filled(template: &str, choices: &mut impl Iterator<Item = usize>) -> String {
    let mut choose = |from: &[&str]| from[choices.next().unwrap() % from.len()].to_owned();
    let part = |it| match it {
        '@' => choose(COMMENTS),
        '%' => choose(DEFINITIONS),
        other => other.to_string(),
    };
    template.chars().map(part).collect()
}

fn equals_plain(compiler: &str, more_options: &[&str]) {
    let (user, checkouts, mut random) = (MeshHome::new(), Checkouts::new(), Random::new());
    let marks = [HEADER, SOURCE].concat().matches(['@', '%']).count();
    let (mut hits, mut steps) = (0, 0);
    for round in 0..rounds(6) {
        let debug = if round % 3 == 0 { "-g " } else { "" };
        let options = format!("{debug}{}", random.choose(&[OPTIONS, more_options].concat()));
        let (mut choices, mut extra, mut directory) = (vec![0; marks], "", DIRECTORIES[0]);
        for _ in 0..8 {
            let mut edited = choices.clone();
            match random.below(6) {
                0 => extra = *random.choose(EXTRAS),
                1 => directory = *random.choose(DIRECTORIES),
                _ => edited[random.below(marks as u64) as usize] = random.below(1000) as usize,
            }
            let mut rest = edited.iter().copied();
            let texts = [("common.h", HEADER), ("a.c", SOURCE)]
                .map(|(path, it)| (path, filled(it, &mut rest)));
            checkouts.write("p", texts.clone());
            // Each round has steps of its own, so that only a second key can make a hit.
            let made = format!("#define MADE {round}\n");
            checkouts.write(
                "p",
                [(format!("{directory}/build.ninja"), ""), (format!("{directory}/made.h"), &made)],
            );
            let (root, report) = (checkouts.path("p"), checkouts.path("report"));
            let call = format!("{compiler} {options} {extra} -I$PWD -MD -c {}/a.c", root.display());
            let outcome = |launcher: &str| {
                let line = format!("cd {directory}; rm -f a.o a.d; {launcher} {call} 2> messages");
                let code = checkouts.shell(&user, "p", &line).code;
                (
                    code,
                    ["a.o", "a.d", "messages"]
                        .map(|it| fs::read(root.join(directory).join(it)).ok()),
                )
            };
            // With mapped paths, the bytes of a real run are not those of the plain tool.
            let (mesh, real) = match round % 3 {
                0 => (
                    "mesh build -q --map-paths",
                    "MESH_HOME=$HOME/real mesh build -q --map-paths --no-cache --",
                ),
                _ => ("mesh build -q", ""),
            };
            let (plain, meshed) =
                (outcome(real), outcome(&format!("{mesh} --report {} --", report.display())));
            let messages =
                |it: &Option<Vec<u8>>| String::from_utf8_lossy(it.as_ref().unwrap()).into_owned();
            let context = format!("{call} in {directory}\n{}\n{}", texts[0].1, texts[1].1);
            assert_eq!(plain.0, meshed.0, "{context}");
            if plain.0 == Some(0) {
                assert_eq!(messages(&plain.1[2]), messages(&meshed.1[2]), "{context}");
                assert!(plain == meshed, "{context}");
                (hits, steps) = (hits + mesh_tests::Report::read(&report).reused, steps + 1);
            }
            // Only silent compiles are shared, so the series goes on from one.
            if plain.1[2].as_ref().is_some_and(Vec::is_empty) {
                choices = edited;
            }
        }
    }
    eprintln!("{hits} hits in {steps} compiles");
    assert!(hits * 8 >= steps, "only {hits} hits in {steps} compiles");
}

#[test]
fn with_gcc() {
    equals_plain("gcc", &["-Wtraditional", "-Wc90-c99-compat", "-fprofile-arcs -frandom-seed=1"]);
}

#[test]
fn with_clang() {
    if skip::has_program("clang") {
        equals_plain(
            "clang",
            &["-Wdocumentation", "-g -gdwarf-5", "-fprofile-instr-generate -fcoverage-mapping"],
        );
    }
}
