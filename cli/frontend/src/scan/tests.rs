//! Compares scans with what GCC and clang really do.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::{fs, io};

use mesh_protocol::codec::Message as _;
use mesh_protocol::name::{ThunkName, ValueName};
use mesh_protocol::relocation::Relocation;
use mesh_protocol::thunk::{InputMode, Source, Thunk};
use mesh_protocol::tree::{Tree, TreeEntry};
use mesh_store::{Store, StoreOptions};
use mesh_tests::{Fuzz, Random, skip};

use super::dependencies_in;
use crate::lex::outline::{Line, outline};
use crate::lex::tokens::Symbols;
use crate::{
    Call, FileSource, Files, Frontends, LocalReason, PathDependence, Plan, PlannedThunk, ReadError,
    Settings, StoreFiles,
};

/// A project and a home, which count the files that plans read.
struct World {
    directory: tempfile::TempDir,
    root: PathBuf,
    store: Store,
    files: StoreFiles,
    reads: AtomicUsize,
    variables: Vec<(&'static str, &'static str)>,
}

impl Files for World {
    fn source(&self, path: &Path) -> io::Result<Option<FileSource>> {
        self.files.source(path)
    }

    fn read(&self, path: &Path) -> Result<Arc<[u8]>, ReadError> {
        self.reads.fetch_add(1, Ordering::Relaxed);
        self.files.read(path)
    }

    fn put(&self, bytes: &[u8]) -> io::Result<ValueName> {
        self.files.put(bytes)
    }

    fn thunk(&self, name: ThunkName) -> Option<Thunk> {
        self.files.thunk(name)
    }
}

impl World {
    fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path().canonicalize().unwrap().join("project");
        let store = Store::open(StoreOptions::new(directory.path().join("store"))).unwrap();
        Self {
            directory,
            root,
            files: StoreFiles::new(store.clone()),
            store,
            reads: 0.into(),
            variables: vec![("PATH", "/usr/bin")],
        }
    }

    fn write(&self, name: &str, text: &str) {
        let path = self.root.join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }

    fn shell(&self, line: &str) -> String {
        let output =
            Command::new("sh").args(["-c", line]).current_dir(&self.root).output().unwrap();
        assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    }

    /// Plans a call as a new build does.
    fn plan(&self, line: &str, has_home: bool) -> Plan {
        let root = self.root.to_str().unwrap();
        let arguments = Vec::from_iter(line.split_whitespace().map(|it| it.replace("$PWD", root)));
        let call = Call {
            program: Path::new("/usr/bin").join(&arguments[0]),
            arguments,
            working_directory: self.root.clone(),
            environment: self
                .variables
                .iter()
                .map(|&(name, value)| (name.into(), value.into()))
                .collect(),
            input: None,
        };
        let relocation = Relocation::of(root.parse().unwrap()).map(Arc::new);
        let home = has_home.then(|| self.directory.path().to_owned());
        Frontends::new(Settings { relocation, home, ..Settings::default() }).plan(&call, self)
    }

    fn thunk(&self, line: &str, has_home: bool) -> PlannedThunk {
        match self.plan(line, has_home) {
            Plan::Thunk(planned) => *planned,
            other => panic!("{line}: {other:?}"),
        }
    }

    /// Returns the files of a call's thunk, without its toolchain.
    fn scanned(&self, line: &str) -> BTreeSet<PathBuf> {
        let (mut files, mut trees) = (BTreeSet::new(), Vec::new());
        for (path, input) in self.thunk(line, true).thunk.spec().inputs.iter().skip(1) {
            match (&input.source, input.mode) {
                (Source::Value(name), InputMode::Tree) => {
                    trees.push((PathBuf::from(path.as_str()), *name))
                }
                _ => drop(files.insert(path.as_str().into())),
            }
        }
        while let Some((path, name)) = trees.pop() {
            let tree = Tree::decode(&self.store.read(name.digest(), 1 << 24).unwrap()).unwrap();
            for (name, entry) in tree.entries() {
                match entry {
                    TreeEntry::Directory(inner) => trees.push((path.join(name), *inner)),
                    TreeEntry::File { .. } => drop(files.insert(path.join(name))),
                    TreeEntry::Symlink(_) => {}
                }
            }
        }
        files
    }

    /// Asserts that a thunk has all files that the compiler lists, and no other file of the project.
    fn assert_exact(&self, line: &str) {
        let listed = dependencies_in(&self.shell(&format!("{line} -w -M")));
        let listed = listed.iter().map(|it| self.root.join(it).canonicalize().unwrap()).collect();
        let scanned = self.scanned(line);
        let wrong = scanned.symmetric_difference(&listed);
        let wrong =
            Vec::from_iter(wrong.filter(|it| listed.contains(*it) || it.starts_with(&self.root)));
        assert!(wrong.is_empty(), "{line}: {wrong:?}");
    }

    /// Writes a source with a computed include that depends on each condition.
    fn write_conditions(&self, beginning: &str, conditions: &[impl AsRef<str>]) {
        let mut source = format!("{MACROS}{beginning}\n");
        for (number, condition) in conditions.iter().map(AsRef::as_ref).enumerate() {
            source += &format!(
                "#if {condition}\n#include STR(CAT(y, {number}).h)\n#else\n#include \"n{number}.h\"\n#endif\n"
            );
            ["y", "n"].iter().for_each(|it| self.write(&format!("{it}{number}.h"), ""));
        }
        self.write("a.c", &source);
    }
}

const MACROS: &str = "#define CAT_(a, b) a##b\n#define CAT(a, b) CAT_(a, b)\n#define STR_(a) #a\n#define STR(a) STR_(a)\n";

fn compilers() -> impl Iterator<Item = &'static str> {
    ["gcc", "clang"].into_iter().filter(|compiler| skip::has_program(compiler))
}

#[test]
fn conditions_have_the_values_of_the_compiler() {
    let beginning = r#"
#define THIRD(a, b, c, ...) c
#define COUNT(...) THIRD(__VA_ARGS__, 2, 1)
#define GNU(a, rest...) COUNT(a, ## rest)
#define OPT(...) 1 __VA_OPT__(+ (1))
#define SELF SELF + 1
#define F(a) a * G
#define G(a) F(a)
#define NOTHING()
#define DEFER(m) m NOTHING()
#define SAME(x) x
#define SEVEN() 7
#define KNOWN defined(SELF)
#define HAS(x) __has_include(x)
#define LO\
NG /* a
#define HIDDEN */ 3
const char *raw = R"(
#define HIDDEN
)";
#pragma push_macro("LONG")
#undef LONG
#pragma pop_macro("LONG")
#if 0
don't
#elif 1
#define BRANCH 1
#elif 1 / 0
#else
#undef BRANCH
#endif
#include <next.h>
#include "once.h"
#include "first/../once.h"
"#;
    let conditions = [
        "COUNT(a) == 1 && COUNT((a, b), c) == 2",
        "GNU(a) == 1 && GNU(a, b) == 2",
        "OPT() == 1 && OPT(NOTHING()) == 1 && OPT(x) == 2",
        "SAME(SELF) == 1",
        "F(2)(9) + 1 == 1",
        "SAME(DEFER(SEVEN)()) == 7",
        "CAT_(, 1) + CAT_(2, ) CAT_(, ) == 3",
        "KNOWN && defined SEVEN && !SEVEN",
        "LONG == 3 && BRANCH && !defined HIDDEN",
        "HAS(<stdio.h>) && !HAS(\"none.h\") && __has_include(<linux/limits.h>)",
        "__has_builtin(__builtin_expect) && !__has_builtin(none)",
        "__has_cpp_attribute(nodiscard) > 201000",
        "defined __has_feature",
        "defined __LINE__ && defined(__DATE__)",
        "true and not false",
        "'a' == 0x61 && 010 == 0b1000 && 1'000L",
        "-1 < 0u",
        r"L'\0' - 1 < 0 && '\n' == 10",
        "0 && 1 / 0",
        "__OPTIMIZE__",
        "GIVEN == 2",
        "defined REMOVED",
        "defined TWICE",
    ];
    let world = World::new();
    world.write_conditions(beginning, &conditions);
    world.write("once.h", "#pragma once\n#ifdef ONCE\n#define TWICE\n#endif\n#define ONCE\n");
    world.write("first/next.h", "#include_next <next.h>\n");
    world.write("second/next.h", "");
    world.write("third/next.h", "");
    for compiler in compilers() {
        for options in ["-DREMOVED", "-O2 -g3 -Wp,-DGIVEN=2 -DGIVEN=1 -DREMOVED -U REMOVED"] {
            world.assert_exact(&format!(
                "{compiler} {options} -Ifirst -Isecond -Ithird -x c++ -c a.c"
            ));
        }
    }
}

#[test]
fn random_expressions_have_the_values_of_the_compiler() {
    fn expression(random: &mut Random, depth: u32) -> String {
        if depth == 0 {
            let leaves =
                ["0", "1", "2", "7u", "0xffffffffffffffff", "NONE", "defined STR", "CAT(1, 2)"];
            return (*random.choose(&leaves)).to_owned();
        }
        let [a, b, c] = [(); 3].map(|()| expression(random, depth - 1));
        match random.below(6) {
            0 => format!("{} ({a})", random.choose(&["-", "+", "!", "~"])),
            1 => format!("{a} ? {b} : {c}"),
            2 => format!("(({a}) {} 3)", random.choose(&["/", "%", "<<", ">>"])),
            _ => {
                let operators = ["+", "-", "*", "<", ">=", "==", "!=", "&", "|", "^", "&&", "||"];
                format!("{a} {} {b}", random.choose(&operators))
            }
        }
    }
    let (world, mut random) = (World::new(), Random::new());
    world.write_conditions("", &Vec::from_iter((0..400).map(|it| expression(&mut random, it % 4))));
    world.assert_exact("gcc -c a.c");
    world.assert_exact("g++ -fno-operator-names -fms-extensions -fexec-charset=UTF-8 -c a.c");
}

#[test]
fn the_computed_includes_of_boost_are_resolved() {
    if !Path::new("/usr/include/boost/version.hpp").exists() {
        return skip::missing("the headers of Boost are not installed");
    }
    let world = World::new();
    let names =
        ["function", "variant", "mpl/map", "multi_index_container", "typeof/typeof", "signals2"];
    let includes = names.map(|name| format!("#include <boost/{name}.hpp>\n")).concat();
    world.write_conditions(
        &format!("{includes}#include <stdint.h>\n"),
        &["BOOST_PP_ADD(20, 22) == 42"],
    );
    compilers().for_each(|compiler| world.assert_exact(&format!("{compiler} -x c++ -O2 -c a.c")));
    world.write("b.cc", &format!("#include <version>\n{includes}#define BUILT __DATE__\n"));
    assert_eq!(world.thunk("g++ -c $PWD/b.cc", true).path_dependence, PathDependence::No);
}

#[test]
fn only_an_expansion_binds_a_compile_to_its_path() {
    let world = World::new();
    world.write(
        "../outside/library.h",
        "static const char *own = __FILE__;\n#define PLACE __FILE__\n",
    );
    world.write("../outside/caller.h", "int here(const char *file = __builtin_FILE());\n");
    for (text, is_bound) in [
        ("int a;", false),
        ("#if 1 > 2\nint a = sizeof PLACE;\n#endif", false),
        ("#define NDEBUG\n#include <assert.h>\nvoid f() { assert(PLACE); }", false),
        ("const char *a = STR_(PLACE);", false),
        ("#define NAME __PRETTY_FUNCTION__", false),
        ("int a = sizeof PLACE;", true),
        ("int a = sizeof STR(PLACE);", true),
        ("int a = sizeof CAT(PL, ACE);", true),
        ("int a = sizeof CAT(PL,\n#if 1\nACE\n#endif\n);", true),
        ("#include <assert.h>\nvoid f() { assert(1); }", true),
        ("#define DO(x) _Pragma(#x)\nDO(unroll sizeof PLACE)", true),
        ("#include <caller.h>\nint a = here();", true),
    ] {
        world.write("a.cc", &format!("{MACROS}#include <library.h>\n{text}\n"));
        for compiler in compilers() {
            let line = format!(
                "{compiler} -I{} -c $PWD/a.cc",
                world.root.with_file_name("outside").display()
            );
            let found = world.thunk(&line, true).path_dependence;
            assert_eq!(found != PathDependence::No, is_bound, "{compiler}: {text}: {found:?}");
        }
    }
    world.write("size.c", "int n = sizeof PLACE;\n");
    let defined = world.thunk("gcc -DPLACE=__FILE__ -c $PWD/size.c", true);
    assert_eq!(defined.path_dependence.binding().unwrap().to_string(), "__FILE__");
    assert_eq!(defined.path_remedy(), Some(crate::PathRemedy::MapPaths));
}

#[test]
fn only_an_expansion_of_the_time_keeps_a_compile_local() {
    let world = World::new();
    world.write("a.h", "#define BUILT __DATE__ __TIME__\n#define SAVED __TIMESTAMP__\n");
    for (text, is_local) in [
        ("int a;", false),
        ("#ifndef __STDC__\nchar a[] = BUILT;\n#endif", false),
        ("char a[] = BUILT;", true),
        ("char a[] = CAT(SA, VED);", true),
    ] {
        world.write("a.c", &format!("{MACROS}#include \"a.h\"\n{text}\n"));
        for _ in 0..2 {
            match world.plan("gcc -c a.c", true) {
                Plan::Local(LocalReason::Clock { .. } | LocalReason::Timestamp(_)) if is_local => {}
                Plan::Thunk(_) if !is_local => {}
                other => panic!("{text}: {other:?}"),
            }
        }
    }
}

#[test]
fn a_time_that_is_pasted_from_parts_keeps_a_compile_local() {
    let world = World::new();
    for name in ["__TIME__", "__TIMESTAMP__"] {
        for (left, right) in (1..name.len()).map(|at| name.split_at(at)) {
            world.write("a.c", &format!("{MACROS}char a[] = CAT({left}, {right});\n"));
            assert!(matches!(world.plan("gcc -c a.c", true), Plan::Local(_)), "{left} {right}");
        }
    }
}

#[test]
fn a_fixed_time_counts_only_if_the_compiler_takes_it() {
    let mut world = World::new();
    world.variables.push(("SOURCE_DATE_EPOCH", "1"));
    world.write("a.c", "char a[] = __DATE__;\n");
    for compiler in compilers() {
        let is_taken =
            world.shell(&format!("SOURCE_DATE_EPOCH=1 {compiler} -E a.c")).contains("1970");
        let plan = world.plan(&format!("{compiler} -c a.c"), true);
        assert_eq!(matches!(plan, Plan::Thunk(_)), is_taken, "{compiler}");
    }
}

#[test]
fn a_computed_include_finds_its_precompiled_header() {
    let world = World::new();
    world.write("h.h", "int v;\n");
    world.shell("gcc h.h");
    for name in ["\"h.h\"", "STR(h.h)"] {
        // The pragma prevents an evaluation.
        for end in ["", "#pragma GCC optimize(\"O1\")\n"] {
            world.write("a.c", &format!("{MACROS}#define H {name}\n#include H\n{end}"));
            assert!(
                world.scanned("gcc -c a.c").contains(&world.root.join("h.h.gch")),
                "{name} {end}"
            );
        }
    }
}

#[test]
fn a_later_build_reads_no_file_but_notices_every_change() {
    for include in ["\"sub/a.h\"", "STR(sub/a.h)"] {
        let (world, line) = (World::new(), "gcc -Inew -Ifirst -Isecond -c a.c");
        world.write(
            "a.c",
            &format!("{MACROS}#include {include}\n#if __has_include(<b.h>)\n#endif\n"),
        );
        let mut before = None;
        for change in [
            "mkdir -p first second/sub; touch second/sub/a.h c.h",
            "echo '#include \"../../c.h\"' > second/sub/a.h",
            "mkdir first/sub; cp second/sub/a.h first/sub",
            "touch second/b.h",
            "mkdir new; ln -s ../second/sub new/sub",
            "ln -sfn ../first/sub new/sub",
            "mkdir sub; touch sub/a.h",
            "rm sub/a.h",
            "chmod +x c.h",
        ] {
            world.shell(change);
            let thunk = world.thunk(line, true).thunk;
            assert_eq!(thunk, world.thunk(line, false).thunk, "{change}");
            world.reads.store(0, Ordering::Relaxed);
            assert_eq!(thunk, world.thunk(line, true).thunk, "{change}");
            assert_eq!(world.reads.load(Ordering::Relaxed), 0, "{change}");
            assert_ne!(before.replace(thunk), before, "{change}");
        }
    }
}

#[test]
fn a_directory_of_precompiled_headers_gives_the_one_for_the_language() {
    let (world, line) = (World::new(), "g++ -include app -c a.cc");
    world.write("a.cc", "int g() { return f(); }\n");
    world.write("all.h", "int f(void);\n");
    world.shell("mkdir app.gch; for l in c c++; do gcc -x $l-header all.h -o app.gch/$l; done");
    let scanned = world.scanned(line);
    assert_eq!(
        ["c", "c++"].map(|it| scanned.contains(&world.root.join("app.gch").join(it))),
        [false, true]
    );
    world.shell("cp app.gch/c++ app.gch/other");
    std::assert_matches!(world.plan(line, true), Plan::Local(LocalReason::PrecompiledHeader(_)));
}

#[test]
fn endless_macros_and_includes_end_the_evaluation() {
    let world = World::new();
    let doubled = (1..60).map(|it| format!("#define M{it} M{0} M{0}\n", it - 1));
    for text in [
        format!("#define M0 CAT(a, b)\n{}M59", String::from_iter(doubled)),
        format!("{}CAT(a, b){}", "STR(".repeat(1000), ")".repeat(1000)),
        format!("#if {}1\n#endif", "(".repeat(100_000)),
        "#include \"a.c\"".to_owned(),
    ] {
        world.write("a.c", &format!("{MACROS}#define PLACE __FILE__\n{text}\n"));
        assert_ne!(world.thunk("gcc -c $PWD/a.c", true).path_dependence, PathDependence::No);
    }
}

#[test]
fn damaged_sources_have_outlines() {
    Fuzz::new("source").run(|bytes| outline(bytes, &Symbols::default(), true).len() > 1);
}

#[test]
fn an_outline_has_the_same_directives_with_and_without_its_text() {
    let parts = "\n|\n|\n|\n#define A 1\n|\n#undef B\n|#|%:|%|/*|*/|//|/|\"|'|\\|\\\n|R\"(|)\"|1|a| |?|??=|\u{a0}|é|_Pragma(";
    let parts = Vec::from_iter(parts.split('|'));
    for seed in 0..20_000 {
        let (mut random, symbols) = (Random::of(seed), Symbols::default());
        let text = String::from_iter((0..20).map(|_| *random.choose(&parts)));
        let [without, with] = [false, true].map(|with_text| {
            let lines = outline(text.as_bytes(), &symbols, with_text);
            let directives = lines.iter().filter(|it| !matches!(it, Line::Text(_)));
            format!("{:?}", Vec::from_iter(directives))
        });
        assert_eq!(without, with, "seed {seed}: {text:?}");
    }
}

#[test]
fn the_dependencies_of_a_rule_are_unescaped() {
    let rule = "x.o: a.c b\\ c.h \\\n d$$e.h f\\#g.h\n";
    assert_eq!(dependencies_in(rule), ["a.c", "b c.h", "d$e.h", "f#g.h"]);
    assert!(dependencies_in("").is_empty());
}
