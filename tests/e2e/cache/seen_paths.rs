//! The paths that programs and debuggers see with `map-paths`, compared with those after a plain build.

use std::fmt::Write as _;

use mesh_tests::{MeshHome, Random, rounds, skip};

use super::Checkouts;
use crate::equivalence::trials::crates;

const PLACES: [&str; 2] = ["builder", "a/colleague-with-a-longer-path"];

/// Runs `build.sh` with and without mesh in two checkouts, and compares what `look` prints. Returns the numbers of steps
/// that the second one ran and reused.
fn compare(mode: &str, files: &[(String, String)], look: &str) -> (u64, u64) {
    let (checkouts, user) = (Checkouts::new(), MeshHome::new());
    let rustup = crates::variables().swap_remove(0).1;
    let start = format!(
        "export R=$PWD CARGO_HOME=$PWD-cargo RUSTUP_HOME={rustup} CARGO_INCREMENTAL=0; rm -rf out; mkdir out; cd out"
    );
    let look = format!("cd out; {look}");
    PLACES.map(|place| {
        checkouts.write(place, files.iter().cloned());
        checkouts.write(place, [(".mesh.toml", format!("build.map-paths = {mode}"))]);
        checkouts.said(&user, place, &format!("{start}; sh -e ../build.sh"));
        let plain = checkouts.said(&user, place, &look);
        // The argument makes mesh offer itself to Cargo.
        let counts = checkouts.counts(
            &user,
            place,
            &format!("{start}; mesh build --report $REPORT -- sh -e ../build.sh cargo"),
        );
        assert_eq!(checkouts.said(&user, place, &look), plain, "{mode}, {place}: {files:#?}");
        std::fs::remove_dir_all(checkouts.path(place)).unwrap();
        counts
    })[1]
}

fn owned(files: &[(&str, &str)]) -> Vec<(String, String)> {
    files.iter().map(|(path, text)| ((*path).to_owned(), (*text).to_owned())).collect()
}

const DEBUG: &str = "'debug'";

/// Runs the program, and prints any path of a sandbox that it has loaded.
const RUN: &str =
    "./p; objcopy -O binary p loaded; grep -ao -e mesh-common-root -e /proc/self/root/ loaded || :";

const HEADER: &str = r#"#include <assert.h>
#include <stdio.h>
#include <stdlib.h>
#define JOIN(a, b) a##b
#define QUOTE(...) #__VA_ARGS__
#define TEXT(...) QUOTE(__VA_ARGS__)
#define CHECK(x) if (!(x)) { fprintf(stderr, "%s", __FILE__); abort(); }
#ifdef __cplusplus
constexpr unsigned hash(const char *s) { return *s ? *s + 31 * hash(s + 1) : 0; }
template <class T> void checked(T, int n) { assert(n); }
#endif
"#;

/// Statements in which `@` stands for one of [`NAMES`]. The first ones are C, and the others C++.
const USES: [&str; 17] = [
    "assert(n);",
    "CHECK(n)",
    "puts(@);",
    "assert(puts(@));",
    "assert(n); printf(\"%zu\\n\", sizeof @);",
    "assert(n); printf(\"%d\\n\", @[3]);",
    "char copy[] = @; copy[n] = 'x'; puts(copy);",
    "printf(\"%ls\\n\", L\"\" @);",
    "puts(TEXT(assert(n)));",
    "fprintf(stderr, \"%s\\n\", @);",
    "printf(\"%zu\\n\", __builtin_strlen(__builtin_FILE()));",
    "\n#include <place.h>\n",
    "constexpr unsigned h = hash(@); printf(\"%u\\n\", h);",
    "checked([] {}, n);",
    "[](auto) { printf(\"%zu\\n\", sizeof __PRETTY_FUNCTION__); }([] {});",
    "struct S { static void f(const char *s = __builtin_FILE()) { puts(s + 5); } }; S::f();",
    "assert(n);\n#if __cpp_lib_source_location\nputs(std::source_location::current().file_name());\n#endif\n",
];
const USES_OF_C: usize = 12;
const NAMES: [&str; 5] = ["__FILE__", "__FILE__", "__BASE_FILE__", "JOIN(__, FILE__)", "PLACE"];

#[test]
fn a_message_that_returns_before_abort_is_no_assertion() {
    let text =
        format!("{HEADER}int main(int n) {{ if (n) return fprintf(stderr, __FILE__); abort(); }}");
    compare(
        DEBUG,
        &owned(&[("p.c", &text), ("build.sh", "gcc -w -g $R/p.c -o p")]),
        "./p 2>&1 || :",
    );
}

fn draw_program(random: &mut Random, compiler: &str) -> Vec<(String, String)> {
    let mut files = owned(&[("include/all.h", HEADER), ("include/place.h", "puts(__FILE__);\n")]);
    let extras = [
        "",
        "",
        "-flto",
        "-flto",
        "-DNDEBUG",
        "-gz",
        "-ffile-prefix-map=$R=/x",
        "-fmacro-prefix-map=${R%/*}=/y",
        "-fsanitize=undefined",
        "--coverage",
    ];
    // The runtimes of clang are a package of their own.
    let extra = random.choose(&extras[..extras.len() - if compiler == "gcc" { 0 } else { 2 }]);
    let call = format!(
        "{compiler} -w {extra} {} {}",
        random.choose(&["-O0", "-O2"]),
        random.choose(&["", "-g", "-g3", "-gdwarf-4"])
    );
    let (mut script, mut calls) = (String::new(), String::new());
    for unit in 0..6 {
        let is_c = *random.choose(&[true, false]);
        let text = random.choose(if is_c { &USES[..USES_OF_C] } else { &USES[USES_OF_C..] });
        let text = text.replace('@', random.choose::<&str>(&NAMES));
        let (name, options, linkage) = match is_c {
            true => (format!("u{unit}.c"), "", ""),
            false => (format!("u{unit}.cc"), "-std=c++20 -fno-exceptions", "extern \"C\""),
        };
        let define = if text.contains("PLACE") { r#"-DPLACE=\"$R/data\""# } else { "" };
        let header = if text.contains("std::") { "#include <source_location>" } else { "" };
        let [headers, sources] = [(); 2].map(|()| *random.choose(&["$R", "$R", ".."]));
        writeln!(script, "{call} {options} {define} -I{headers}/include -c {sources}/{name}")
            .unwrap();
        writeln!(calls, "void u{unit}(int); u{unit}(n);").unwrap();
        files.push((
            name,
            format!("#include <all.h>\n{header}\n{linkage} void u{unit}(int n) {{ {text} }}\n"),
        ));
    }
    let main = format!(
        "int main(int n, char **v) {{ {calls} volatile int overflows = 2147483647 + n; }}\n"
    );
    files.extend(owned(&[
        ("main.c", &main),
        ("build.sh", &format!("{script}{call} -c $R/main.c\n{call} *.o -o p")),
    ]));
    files
}

fn compilers() -> impl Iterator<Item = &'static str> {
    ["gcc", "clang"].into_iter().filter(|it| skip::has_program(it))
}

#[test]
fn drawn_programs_see_the_paths_of_a_plain_build() {
    let mut random = Random::new();
    for compiler in compilers() {
        for _ in 0..rounds(3) {
            compare(DEBUG, &draw_program(&mut random, compiler), &format!("{RUN}; ls"));
        }
    }
}

const ASSERTS: &str = "#include \"all.h\"\nint main(int n, char **v) {\n assert(n); CHECK(n)\n}\n";

/// Prints the source of `main` according to the debug information.
const SOURCE: &str = "realpath -e $(nm p | sed -n 's/ T main$//p' | addr2line -e p | cut -d: -f1)";

#[test]
fn assertions_are_shared_and_any_link_finds_the_sources() {
    // The backslash keeps mesh from seeing an option, as with an assembler that compresses by default.
    const COMPRESSING: &str = "echo '*asm:\n+ \\--compress-debug-sections=zlib' > z.specs";
    for (compiler, options, counts) in [
        ("gcc", "-c $R/a.c", (0, 2)),
        ("gcc", "-specs=$PWD/z.specs -c $R/a.c", (0, 2)),
        ("gcc", "-flto -c $R/a.c", (2, 0)),
        ("gcc", "-flto -c ../a.c", (2, 0)),
        ("clang", "-gdwarf-4 -flto=thin -c $R/a.c", (0, 2)),
    ] {
        if skip::has_program(compiler) {
            // addr2line 2.40 misreads the DWARF 5 of such a link.
            let link =
                if compiler == "gcc" { "gcc -gdwarf-4 a.o -o p" } else { "clang -flto a.o -o p" };
            let script = format!("{COMPRESSING}; {compiler} -g {options}; {link}");
            let files = owned(&[("all.h", HEADER), ("a.c", ASSERTS), ("build.sh", &script)]);
            assert_eq!(
                compare(DEBUG, &files, &format!("{RUN}; {SOURCE}; {link}; {SOURCE}")),
                counts,
                "{script}"
            );
        }
    }
}

#[test]
fn formats_that_cannot_be_rewritten_have_the_real_path() {
    let mut script = "echo '*link:\n+ --compress-debug-sections=zlib' > z.specs
        gcc -g -S $R/a.c; gcc -g -c $R/a.c; gcc -specs=$PWD/z.specs a.o -o p"
        .to_owned();
    if skip::has_program("x86_64-w64-mingw32-gcc") {
        script += "; x86_64-w64-mingw32-gcc -g -c $R/a.c -o windows.o";
    }
    let files = owned(&[("a.c", "int main(void) {}\n"), ("build.sh", &script)]);
    for mode in [DEBUG, "true"] {
        compare(mode, &files, &format!("{SOURCE}; ! grep -l /proc/self/root/ *"));
    }
}

#[test]
fn an_embedded_library_has_the_bytes_of_its_file() {
    let files = owned(&[
        ("a.c", "int a;\n"),
        ("b.s", ".data\n.incbin \"a.so\"\n"),
        ("c.c", r#"__asm__(".data\n.incbin \"a.so\"");"#),
        (
            "build.sh",
            "gcc -g -shared ../a.c -o a.so; as ../b.s -o b.o; gcc -c ../c.c; objcopy -I binary -O ihex a.so hex",
        ),
    ]);
    let look = "for it in b.o c.o '-I ihex hex'; do objcopy -R '.note*' -O binary $it copy; cmp copy a.so; done";
    for mode in [DEBUG, "true"] {
        assert_eq!(compare(mode, &files, look), (0, 1));
    }
}

#[test]
fn the_advice_counts_what_each_value_shares() {
    let (checkouts, user) = (Checkouts::new(), MeshHome::new());
    let build = |mode: &str, place: &str| {
        checkouts.write(
            place,
            [
                ("all.h", HEADER),
                ("a.c", ASSERTS),
                ("b.c", "int b;"),
                ("c.c", "int c = sizeof __FILE__;"),
            ],
        );
        let steps = "for it in $PWD/*.c; do gcc -g -c $it; done; gcc -g -S b.c";
        checkouts.said(&user, place, &format!("mesh build --map-paths={mode} -- sh -c '{steps}'"))
    };
    let further = "map-paths = true, which makes __FILE__ relative, would share 1 more";
    let said = build("false", "own");
    assert!(
        said.contains(&format!(
            "4 path-bound (map-paths = \"debug\" in .mesh.toml would share 2; {further})"
        )),
        "{said}"
    );
    for (mode, wanted) in [
        ("debug", &*format!("2 reused, 2 path-bound ({further})")),
        ("true", "3 reused, 1 path-bound,"),
    ] {
        let [_, said] = PLACES.map(|place| build(mode, &format!("{place}-{mode}")));
        assert!(said.contains(wanted), "{said}");
    }
}

/// Returns a workspace that prints three expressions: of a library, of its generated code, and of a crate in Cargo's home.
fn workspace([own, generated, fetched]: [&str; 3], profile: &str) -> Vec<(String, String)> {
    let package = |name: &str| {
        format!("package = {{ name = '{name}', version = '1.0.0', edition = '2021' }}\n")
    };
    let show = |name: &str, value: &str| {
        format!("pub fn {name}<T>(n: usize) {{ assert!(n > 0); println!(\"{{:?}}\", {value}); }}\n")
    };
    let place =
        "#[track_caller] pub fn place() -> String { std::panic::Location::caller().to_string() }";
    let place = if [own, generated].iter().any(|it| it.contains("used::")) { place } else { "" };
    let script = r#"mkdir -p $CARGO_HOME/sources; cp -r ../used $CARGO_HOME/sources; cp ../made.rs .
        echo "source = { crates-io.replace-with = 'own', own.directory = '$CARGO_HOME/sources' }" > $CARGO_HOME/config.toml
        MADE=$PWD cargo build -q --offline --target-dir .; cp debug/p p"#;
    owned(&[
        (
            "Cargo.toml",
            &format!(
                "{}dependencies.used = '1'\n[workspace]\n[profile.dev]\n{profile}",
                package("p")
            ),
        ),
        (
            "src/main.rs",
            "fn main() { let n = std::env::args().len(); p::own::<u8>(n); p::made::<u8>(n); used::show::<u8>(n) }",
        ),
        ("src/lib.rs", &(show("own", own) + r#"include!(concat!(env!("MADE"), "/made.rs"));"#)),
        ("made.rs", &show("made", generated)),
        ("used/Cargo.toml", &package("used")),
        ("used/.cargo-checksum.json", r#"{"files":{}}"#),
        ("used/src/lib.rs", &(show("show", fetched) + place)),
        ("build.sh", script),
    ])
}

const FOLDED: &str = r#"const { env!("CARGO_MANIFEST_DIR").len() }"#;

#[test]
fn crates_are_shared_unless_they_compute_with_a_path() {
    assert_eq!(compare(DEBUG, &workspace(["file!()", "1", "1"], ""), RUN), (0, 3));
    compare("true", &workspace([FOLDED, "file!()", FOLDED], ""), RUN);
}

#[test]
fn a_crate_that_embeds_generated_data_is_shared_although_it_asks_for_places() {
    let mut files = workspace(["used::place()", "1", "1"], "");
    let included = r#"include!(concat!(env!("MADE"), "/made.rs"));"#;
    let embedded = r#"pub fn made<T>(_: usize) { println!("{:?}", include_bytes!(concat!(env!("MADE"), "/data"))) }"#;
    for (_, text) in &mut files {
        *text =
            text.replace(included, embedded).replace("cp ../made.rs .", r"printf '\377' > data");
    }
    // The crate that asks keeps the path of its packages, so the checkouts need the same ones.
    let (_, script) = files.last_mut().unwrap();
    script.insert_str(0, "above=${R%/builder}; export CARGO_HOME=${above%/a/colleague*}/cargo\n");
    assert_eq!(compare(DEBUG, &files, RUN), (0, 3));
}

#[test]
fn the_users_of_a_fetched_crate_are_shared_although_its_macro_reads_a_file() {
    let mut files = workspace(["1", "1", "reads::manifest!()"], "");
    let manifest =
        "package = { name = 'reads', version = '1.0.0', edition = '2021' }\nlib.proc-macro = true";
    let code = r#"use proc_macro::TokenStream as T; #[proc_macro] pub fn manifest(_: T) -> T {
        let path = std::env::var("CARGO_MANIFEST_DIR").unwrap() + "/Cargo.toml";
        format!("{:?}", std::fs::read_to_string(path).unwrap()).parse().unwrap() }"#;
    for (path, text) in &mut files {
        *text = text.replace("cp -r ../used", "cp -r ../used ../reads");
        text.extend((path == "used/Cargo.toml").then_some("dependencies.reads = '1'"));
    }
    files.extend(owned(&[
        ("reads/Cargo.toml", manifest),
        ("reads/.cargo-checksum.json", r#"{"files":{}}"#),
        ("reads/src/lib.rs", code),
    ]));
    assert_eq!(compare("true", &files, RUN), (0, 3));
}

#[test]
fn drawn_crates_see_the_paths_of_a_plain_build() {
    let mut random = Random::new();
    let values = [
        "file!()",
        "const { file!().len() }",
        "dbg!(1)",
        FOLDED,
        r#"env!("CARGO_MANIFEST_DIR")"#,
        "std::panic::Location::caller()",
        "used::place()",
    ];
    for round in 0..rounds(9) as usize {
        // A second use would bind the crates anyway.
        let (mut drawn, at) = (["1"; 3], round % 3);
        drawn[at] = *random.choose(&values[..values.len() - usize::from(at == 2)]);
        let profile =
            random.choose(&["", "debug = false", "opt-level = 2", "lto = true\ndebug = false"]);
        compare(DEBUG, &workspace(drawn, profile), RUN);
    }
}
