use mesh_tests::Fuzz;

use super::*;
use super::{has_include_macros, macros};

fn quote(name: &str) -> (Directive, Operand) {
    (Directive::Include, Operand::Quote(name.into()))
}

fn angle(name: &str) -> (Directive, Operand) {
    (Directive::Include, Operand::Angle(name.into()))
}

fn includes(source: &str) -> Vec<(Directive, Operand)> {
    let found = directives(source.as_bytes(), SourceSyntax::C).includes;
    let mut found = Vec::from_iter(found.into_iter().map(|it| (it.directive, it.operand)));
    // Several readings may have the same include.
    found.dedup();
    found
}

fn assembler(source: &str, syntax: SourceSyntax) -> Vec<AsmFile> {
    directives(source.as_bytes(), syntax).assembler
}

#[test]
fn includes_are_found_in_every_spelling() {
    let source = "#include <a.h>\n  #  include \"b.h\" // x\n#include/**/<c/d.h>\n#import <e.h>\n";
    assert_eq!(includes(source), [angle("a.h"), quote("b.h"), angle("c/d.h"), angle("e.h")]);
    assert_eq!(
        includes("#include_next <x.h>"),
        [(Directive::IncludeNext, Operand::Angle("x.h".into()))]
    );
    assert_eq!(includes("%: include <a.h>"), [angle("a.h")]);
    assert_eq!(includes("\u{feff}#include <a.h>"), [angle("a.h")]);
    assert_eq!(includes("#include <a.h>\r\n#include <b.h>\r\n"), [angle("a.h"), angle("b.h")]);
}

#[test]
fn includes_in_all_branches_are_found() {
    let source = "#if 0\n#include <a.h>\n#else\n#include <b.h>\n#endif\n";
    assert_eq!(includes(source), [angle("a.h"), angle("b.h")]);
}

#[test]
fn aliases_and_pasted_operators_have_unknown_operands() {
    assert_eq!(includes("#if JOIN(__has_, include)(<a.h>)"), [(Directive::Has, Operand::Opaque)]);
    assert_eq!(includes("#define TRAIT(name) struct __has_##name"), []);
    let alias = "#pragma include_alias(<a.h>, <b.h>)";
    assert_eq!(includes(alias), [(Directive::Include, Operand::Opaque)]);
}

#[test]
fn lines_may_be_continued() {
    assert_eq!(includes("#inc\\\nlude <a.h>\n"), [angle("a.h")]);
    assert_eq!(includes("#include \\\n <a.h>\n"), [angle("a.h")]);
    assert_eq!(includes("# \\\r\n include \"a.h\"\n"), [quote("a.h")]);
    assert_eq!(includes("// x \\\n#include <no.h>\n#include <a.h>"), [angle("a.h")]);
    assert_eq!(includes("#define X \\\n#include <no.h>\n#include <a.h>"), [angle("a.h")]);
}

#[test]
fn comments_and_strings_hide_directives() {
    assert_eq!(includes("/* \n#include <no.h>\n*/ #include <a.h>\n"), [angle("a.h")]);
    assert_eq!(includes("char *s = \"/*\";\n#include <a.h>\n/* \" */"), [angle("a.h")]);
    assert_eq!(includes("int c = '\"';\n#include <a.h>\nint d = '\"';"), [angle("a.h")]);
    assert_eq!(includes("int c = '\\'';\n#include <a.h>"), [angle("a.h")]);
    assert_eq!(includes("s = R\"x(\n#include <no.h>\n)\" )x\";\n#include <a.h>"), [angle("a.h")]);
    assert_eq!(includes("s = \"a\\\n#include <no.h>\";\n#include <a.h>"), [angle("a.h")]);
    assert_eq!(includes("int x; #include <no.h>\n"), []);
}

#[test]
fn unbalanced_quotes_hide_no_directives() {
    let source =
        "#if 0\nit's \"fine\n#endif\n#include <a.h>\n#error don't /* x\n*/\n#include <b.h>\n";
    assert_eq!(includes(source), [angle("a.h"), angle("b.h")]);
    assert_eq!(includes("int x = 1'000'000;\n#include <a.h>"), [angle("a.h")]);
    assert_eq!(includes("#warning it's\n#include <a.h>"), [angle("a.h")]);
    for cut in
        ["#include", "#include \"", "#include <a", "\"", "'", "/*", "R\"(", "#", "\\", "\"\\"]
    {
        directives(cut.as_bytes(), SourceSyntax::C);
        directives(cut.as_bytes(), SourceSyntax::Assembler);
    }
}

#[test]
fn a_computed_operand_is_a_macro_or_opaque() {
    let macro_named = |name: &str| (Directive::Include, Operand::Macro(name.into()));
    assert_eq!(includes("#include HEADER\n"), [macro_named("HEADER")]);
    assert_eq!(includes("#include STR(x.h)\n"), [(Directive::Include, Operand::Opaque)]);
    assert_eq!(includes("#include\n"), [(Directive::Include, Operand::Opaque)]);
}

#[test]
fn the_operand_of_has_include_is_found() {
    let has = |operand| (Directive::Has, operand);
    let source = "#if defined __has_include && __has_include(<a.h>) || __has_include ( \"b.h\" )\n";
    assert_eq!(
        includes(source),
        [has(Operand::Angle("a.h".into())), has(Operand::Quote("b.h".into()))]
    );
    assert_eq!(includes("#ifdef __has_include\n#if defined(__has_include)\n"), []);
    assert_eq!(includes("#if __has_include(X)\n"), [has(Operand::Macro("X".into()))]);
    assert_eq!(includes("#elif __has_embed(<a>)\n"), [has(Operand::Angle("a".into()))]);
}

#[test]
fn definitions_with_has_include_are_recorded() {
    let found = |source: &str| {
        let found = directives(source.as_bytes(), SourceSyntax::C);
        let names: Vec<String> = found.has_include_macros.iter().map(ToString::to_string).collect();
        (found.tested_files, names, includes(source))
    };
    let angle = Operand::Angle("a.h".into());
    assert_eq!(found("#define HAVE __has_include(<a.h>)"), (vec![angle], vec![], vec![]));
    let names_of = |names: &[&str]| names.iter().map(ToString::to_string).collect::<Vec<_>>();
    let parameter = Operand::Macro("x".into());
    let with_parameter = (vec![parameter], names_of(&["HAVE"]), vec![]);
    assert_eq!(found("#define HAVE(x) 1 && __has_include(x)"), with_parameter);
    assert_eq!(found("#define HAVE __has_include\n"), (vec![], names_of(&["HAVE"]), vec![]));
    let opaque = (vec![], vec![], vec![(Directive::Has, Operand::Opaque)]);
    for unclear in
        ["HAVE(x) __has_include(#x)", "HAVE(x) __has_include(<x/a.h>)", "H __has_embed(<DIR/a>)"]
    {
        assert_eq!(found(&format!("#define {unclear}\n")), opaque, "{unclear}");
    }
    assert_eq!(found("#define __has_include(x) 0\n"), (vec![], vec![], vec![]));
}

#[test]
fn embed_names_a_file() {
    let found = includes("char x[] = {\n#embed \"blob.bin\" limit(4)\n};");
    assert_eq!(found, [(Directive::Embed, Operand::Quote("blob.bin".into()))]);
}

#[test]
fn the_clock_counts_outside_comments_and_strings() {
    let clock = |source: &str| directives(source.as_bytes(), SourceSyntax::C).clock;
    assert_eq!(clock("char *d = __DATE__ \" x\";"), Some("__DATE__"));
    assert_eq!(clock("#define BUILT __TIME__\n"), Some("__TIME__"));
    assert_eq!(clock("// __DATE__\n/* __TIME__ */ \"__DATE__\" x__DATE__ __DATE__x"), None);
    assert!(directives(b"#define DAY __DA ## TE__\n", SourceSyntax::C).names_clock);
    assert!(!directives(b"// __DATE__\n__FILE__ __LINE__", SourceSyntax::C).names_clock);
    assert!(directives(b"__TIMESTAMP__", SourceSyntax::C).timestamp);
    assert!(!directives(b"__DATE__", SourceSyntax::C).timestamp);
}

#[test]
fn files_that_are_included_once_are_recognised() {
    let found = |source: &str| {
        let found = directives(source.as_bytes(), SourceSyntax::C);
        (found.once, found.once_elsewhere)
    };
    assert_eq!(found("#pragma once\n"), (true, false));
    assert_eq!(found(" # /**/ pragma \\\n once // x\n"), (true, false));
    assert_eq!(found("#pragma onces\n#pragma GCC once\n// #pragma once\n"), (false, false));
    assert_eq!(found("#import \"a.h\"\n"), (false, true));
    assert_eq!(found("_Pragma (\"once\")"), (false, true));
    assert_eq!(found("#define ONCE _Pragma(\"once\")\n"), (false, true));
    assert_eq!(found("#define PRAGMA(x) _Pragma(#x)\n"), (false, false));
    assert_eq!(found("_Pragma(\"GCC poison once\") my_Pragma(x)"), (false, false));
}

#[test]
fn pragmas_of_macros_may_be_once_if_a_file_has_that_word() {
    let found = |source: &str| {
        let found = directives(source.as_bytes(), SourceSyntax::C);
        (found.computed_pragma, found.names_once)
    };
    assert_eq!(found("#define PRAGMA(x) _Pragma(#x)\nPRAGMA(omp simd)\n"), (true, false));
    for word in ["PRAGMA(once)", "PRAGMA(onc ## e)", "TEXT(\" once\")", "TEXT(R\"x(once)x\")"] {
        assert_eq!(found(word), (false, true), "{word}");
    }
    assert_eq!(found("#pragma once\n// once\ncall_once(\"only once\");"), (false, false));
}

#[test]
fn files_of_assembler_directives_are_found() {
    let binary = |name: &str| AsmFile::Binary(name.into());
    let text = |name: &str| AsmFile::Text(name.into());
    let inline = "__asm__(\".incbin \\\"a.bin\\\"\\n\");";
    assert_eq!(assembler(inline, SourceSyntax::C), [binary("a.bin")]);
    assert_eq!(assembler("asm(R\"(.incbin \"a.bin\")\");", SourceSyntax::C), [binary("a.bin")]);
    assert_eq!(assembler("x.include = 1; // .incbin \"x\"\n", SourceSyntax::C), []);
    let source = "\t.include \"m.inc\"\nl: .incbin \"b.bin\", 0, 4 # .incbin\n";
    assert_eq!(
        assembler(source, SourceSyntax::PreprocessedAssembler),
        [text("m.inc"), binary("b.bin"), AsmFile::Opaque]
    );
    assert_eq!(
        assembler("\t.incbin FILE\n", SourceSyntax::PreprocessedAssembler),
        [AsmFile::Opaque]
    );
    assert_eq!(
        assembler("asm(\".incbin \\\"\" FILE \"\\\"\");", SourceSyntax::C),
        [AsmFile::Opaque]
    );
    // A directive without a name is only assembler if its name may follow.
    for (source, found) in [
        ("if (!strncmp(word, \".include\", 8)) {}", &[][..]),
        ("#define INCLUDE \".incbin\"\n", &[AsmFile::Opaque]),
        ("asm(\".incbin\" FILE);", &[AsmFile::Opaque]),
    ] {
        assert_eq!(assembler(source, SourceSyntax::C), found, "{source}");
    }
    let plain = directives(b"#include <x.h>\n .include \"y\"\n", SourceSyntax::Assembler);
    assert_eq!((plain.includes, plain.assembler), (vec![], vec![text("y")]));
}

#[test]
fn adjacent_strings_are_joined() {
    let text = "asm(\".incbin \\\"\" \"blob.bin\"\n \"\\\"\" : :); char c = '\"', *d = \"x\\\\\", e[] = \"\";";
    let joined =
        "asm(\".incbin \\\"blob.bin\\\"\" : :); char c = '\"', *d = \"x\\\\\", e[] = \"\";";
    assert_eq!(join_strings(text), joined);
    assert_eq!(assembler(joined, SourceSyntax::C), [AsmFile::Binary("blob.bin".into())]);
}

/// Runs all scanners on the file, in each language.
#[test]
fn damaged_sources() {
    let unclosed = format!("#if {}\n", "a(<".repeat(30_000));
    Fuzz::new("source").with([unclosed.into_bytes(), vec![b' '; 100_000]]).memory(256).run(
        |bytes| {
            for syntax in
                [SourceSyntax::C, SourceSyntax::PreprocessedAssembler, SourceSyntax::Assembler]
            {
                directives(bytes, syntax);
                join_strings(&String::from_utf8_lossy(bytes));
            }
            let (macros, uses) = (macros::macros(bytes), has_include_macros::uses(bytes));
            let names = directives(bytes, SourceSyntax::C).has_include_macros.into_iter().collect();
            has_include_macros::arguments(&[&uses], &names);
            for name in macros.keys().take(16) {
                macros::macro_value(&[&macros], name);
            }
            !macros.is_empty()
        },
    );
}
