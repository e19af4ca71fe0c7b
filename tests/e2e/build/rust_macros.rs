//! Rust crates whose macros and build scripts read files and variables.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use mesh_tests::{Built, MeshHome, Project, Report, TestMesh, With, finished};

use crate::equivalence::trials::crates;

const BUILD: &str = "cargo build -q --offline";

/// A macro that expands to a text. Its argument selects the source of the text.
const MACROS: &str = r#"use std::{collections::HashSet, env, fs, path::Path, process::Command};
#[proc_macro]
pub fn text(what: proc_macro::TokenStream) -> proc_macro::TokenStream {
    let package = || env::var("CARGO_MANIFEST_DIR").unwrap();
    // As each error of syn does.
    let _ = std::thread::current();
    let text = match &*what.to_string() {
        "pure" => format!("{:?}", HashSet::from([7])),
        "variable" => env::var(["SHOP", "MODE"].join("_")).unwrap_or_default(),
        "variables" => env::vars().filter(|it| it.0.starts_with("SHOP_")).count().to_string(),
        "optional" => fs::read_to_string(Path::new(&package()).join("../app.conf")).unwrap_or_default(),
        "time" => format!("{}", std::os::unix::fs::MetadataExt::mtime(&fs::metadata("src/bin/time.rs").unwrap())),
        "listing" => fs::read_dir("assets").map_or(0, Iterator::count).to_string(),
        "program" => Command::new("cat").arg("assets/a").output().map_or(0, |it| it.stdout.len()).to_string(),
        other => panic!("{other}"),
    };
    format!("{:?}", text.trim()).parse().unwrap()
}
"#;

fn package(name: &str, more: &str) -> String {
    format!("[package]\nname = \"{name}\"\nedition = \"2021\"\n{more}")
}

pub(crate) fn with_cargo(mut project: Project) -> Project {
    crates::variables().into_iter().for_each(|(name, value)| project.set(name, value));
    project.mesh_option("--root=.");
    project.ignore("target");
    project
}

/// Returns a package with one program for each name, which prints the expression.
fn programs(expressions: &[(&str, &str)], files: &[(&str, &str)]) -> Project {
    let manifest = package("app", "[workspace]\n[dependencies]\nmacros.path = \"macros\"\n");
    let mut all = BTreeMap::from([
        ("Cargo.toml".to_owned(), manifest),
        ("macros/Cargo.toml".to_owned(), package("macros", "[lib]\nproc-macro = true\n")),
        ("macros/src/lib.rs".to_owned(), MACROS.to_owned()),
    ]);
    all.extend(expressions.iter().map(|(name, text)| {
        (format!("src/bin/{name}.rs"), format!("fn main() {{ print!(\"{{}}\", {text}) }}\n"))
    }));
    all.extend(files.iter().map(|(path, text)| ((*path).to_owned(), (*text).to_owned())));
    with_cargo(Project::made(all))
}

/// Builds without the outputs of earlier builds.
fn build_anew(project: &Project, with: With<'_>) -> Built {
    project.edit("rm -rf target");
    project.build(with, BUILD).ok()
}

fn printed_by(project: &Project, name: &str) -> String {
    let program = project.directory().join("target/debug").join(name);
    finished(project.command(program).output().unwrap()).ok()
}

/// Returns the reasons of the crates that were compiled locally, by their names.
pub(super) fn local_crates(report: &Report) -> BTreeMap<&str, &str> {
    let compiles =
        report.local.iter().filter(|it| it.argv.iter().any(|it| it == "--error-format=json"));
    let named = compiles.filter_map(|call| {
        let name = call.argv.iter().skip_while(|word| *word != "--crate-name").nth(1)?;
        Some((name.as_str(), call.reason.as_str()))
    });
    named.collect()
}

#[test]
fn a_crate_depends_on_the_files_and_variables_that_it_reads_and_on_no_others() {
    let expressions = [
        ("composed", r#"option_env!(concat!("SHOP_", "URL")).unwrap_or("unset")"#),
        ("included", r#"include_str!(concat!("../../", "a text"))"#),
        ("pure", "macros::text!(pure)"),
        ("variable", "macros::text!(variable)"),
    ];
    let files = [("a text", "first"), ("LICENSE", "TERMS")];
    let (mut project, mesh) = (programs(&expressions, &files), MeshHome::new());
    let check = |project: &Project, wanted: [&str; 4], executed: u64| {
        let built = build_anew(project, With::Lazy(&mesh));
        assert_eq!(expressions.map(|(name, _)| printed_by(project, name)), wanted);
        let report = built.report();
        assert_eq!((report.executed, report.reused), (executed, 5 - executed), "{}", report.json);
    };
    project.set("SHOP_MODE", "day");
    project.set("TERM", "xterm");
    check(&project, ["unset", "first", "{7}", "day"], 5);

    project.set("TERM", "screen");
    project.edit("echo other > LICENSE; echo new > src/unused.rs");
    check(&project, ["unset", "first", "{7}", "day"], 0);

    project.set("SHOP_URL", "example");
    project.set("SHOP_MODE", "night");
    project.edit("printf second > 'a text'");
    check(&project, ["example", "second", "{7}", "night"], 3);
}

#[test]
fn a_macro_that_looks_around_finds_what_it_finds_in_a_plain_build() {
    let names = ["listing", "optional", "program", "time", "variables"];
    let calls = names.map(|name| format!("macros::text!({name})"));
    let expressions = Vec::from_iter(names.into_iter().zip(calls.iter().map(String::as_str)));
    let (mut project, mesh) = (programs(&expressions, &[("assets/a", "x")]), MeshHome::new());
    let check = |project: &Project, wanted: [&str; 5]| {
        let built = build_anew(project, With::Lazy(&mesh));
        assert_eq!(names.map(|name| printed_by(project, name)), wanted);
        let local = local_crates(built.report());
        assert!(local.keys().eq(&names), "{local:?}");
        assert!(local.values().all(|reason| reason.contains("a macro uses")), "{local:?}");
    };
    check(&project, ["1", "", "1", "1100000000", "0"]);
    project.set("SHOP_MODE", "day");
    project.edit(
        "echo set > ../app.conf; echo xyz | tee assets/a > assets/b; touch -d @7 src/bin/time.rs",
    );
    check(&project, ["2", "set", "4", "7", "1"]);
}

#[test]
fn a_macro_that_asks_for_the_number_of_its_thread_runs_locally() {
    let source = r#"extern "C" { fn gettid() -> i32; }
        #[proc_macro]
        pub fn text(_: proc_macro::TokenStream) -> proc_macro::TokenStream { unsafe { gettid() }.to_string().parse().unwrap() }"#;
    let project = programs(&[("thread", "macros::text!()")], &[("macros/src/lib.rs", source)]);
    let built = build_anew(&project, With::Lazy(&MeshHome::new()));
    assert!(local_crates(built.report())["thread"].contains("(gettid)"));
}

/// The reads of the first build are no longer those of the crate, although none of them has changed.
#[test]
fn a_second_file_for_a_module_is_an_error() {
    let files = [
        ("Cargo.toml", package("app", "[workspace]")),
        ("src/lib.rs", "pub mod part;".to_owned()),
        ("src/part.rs", String::new()),
    ];
    let (project, mesh) = (with_cargo(Project::made(files)), MeshHome::new());
    assert_eq!(build_anew(&project, With::Lazy(&mesh)).report().executed, 1);
    project.edit("rm -r target; mkdir src/part; : > src/part/mod.rs");
    let built = project.build(With::Lazy(&mesh), BUILD);
    assert!(built.finished.stderr.contains("E0761"), "{:#?}", built.finished);
}

#[test]
fn a_macro_that_makes_its_own_system_calls_or_has_a_constructor_is_noticed() {
    #[cfg(target_arch = "x86_64")]
    const GETPID: &str = r#""syscall", inout("rax") 39 => _, out("rcx") _, out("r11") _"#;
    #[cfg(target_arch = "aarch64")]
    const GETPID: &str = r#""svc 0", in("x8") 172, out("x0") _"#;
    let function = |body: &str| {
        format!(
            "use proc_macro::TokenStream as T; #[proc_macro] pub fn text(t: T) -> T {{ {body} t }}"
        )
    };
    let constructor = "extern \"C\" fn start() {}
        #[used] #[link_section = \".init_array\"] static START: extern \"C\" fn() = start;";
    for (body, reason) in [
        (&*format!("unsafe {{ std::arch::asm!({GETPID}) }};"), "a system call"),
        (constructor, "a constructor"),
    ] {
        let project =
            programs(&[("app", "macros::text!(1)")], &[("macros/src/lib.rs", &function(body))]);
        let built = build_anew(&project, With::Lazy(&MeshHome::new()));
        assert!(local_crates(built.report())["app"].contains(reason), "{}", built.report().json);
    }
}

/// Returns true if a file below this directory contains the text.
fn has_text(directory: &Path, text: &str) -> bool {
    let mut grep = std::process::Command::new("grep");
    grep.args(["-rqsF", "-D", "skip", text]).arg(directory).status().unwrap().success()
}

#[test]
fn other_members_receive_only_the_sources_of_a_crate() {
    let script =
        r#"fn main() { println!("cargo::rustc-link-search={}", env!("CARGO_MANIFEST_DIR")) }"#;
    let files = [
        ("build.rs", script),
        ("text", "marked-source"),
        (".env", "A=marked-unread"),
        ("notes.txt", "marked-unread"),
        ("src/unused.rs", "// marked-unread"),
    ];
    let expression = r#"[macros::text!(pure), include_str!("../../text")].concat()"#;
    let mut project = programs(&[("app", expression)], &files);
    project.set("text", "marked-unread");
    let members = TestMesh::on_loopback(2);
    let built = build_anew(&project, With::Elsewhere(members.home(0)));
    assert_eq!(printed_by(&project, "app"), "{7}marked-source");
    assert_eq!(built.report().executed, 3, "{}", built.report().json);
    assert!(has_text(members.home(1).home(), "marked-source"));
    assert!(!has_text(members.home(1).home(), "marked-unread"));
}

#[test]
fn a_secret_stays_here_with_the_crates_that_contain_it() {
    let manifest = package("app", "[workspace]\n[dependencies]\nkeys.path = \"keys\"\n");
    let script = r#"fn main() {
        let line = std::fs::read_to_string("../.env").unwrap();
        let made = format!("{:?}", line.split_once('=').unwrap().1);
        std::fs::write(std::env::var("OUT_DIR").unwrap() + "/made.rs", made).unwrap()
    }"#;
    let members = TestMesh::on_loopback(2);
    for (key, printed) in [
        (r#"env!("SHOP_PASSWORD")"#, "marked-secret-1"),
        (r#"include!(concat!(env!("OUT_DIR"), "/made.rs"))"#, "marked-secret-2"),
    ] {
        let mut project = with_cargo(Project::made([
            ("Cargo.toml", &*manifest),
            (".env", "API_TOKEN=marked-secret-2"),
            ("src/main.rs", "fn main() { print!(\"{}\", keys::key()) }"),
            ("keys/Cargo.toml", &package("keys", "")),
            ("keys/build.rs", script),
            ("keys/src/lib.rs", &format!("pub fn key() -> &'static str {{ {key} }}")),
        ]));
        project.set("SHOP_PASSWORD", "marked-secret-1");
        let built = build_anew(&project, With::Elsewhere(members.home(0)));
        assert_eq!(printed_by(&project, "app"), printed);
        let local = local_crates(built.report());
        assert!(local.keys().eq(&["app", "keys"]), "{local:?}");
        assert!(local.values().all(|reason| reason.contains("may be a secret")), "{local:?}");
        assert!(!has_text(members.home(1).home(), "marked-secret"));
    }
}

/// Each program of the project uses one crate, and prints what that has read.
#[test]
fn real_crates_give_the_programs_of_a_plain_build() {
    let Some(project) = Project::source("macro-crates") else { return };
    let (mut project, mesh) = (with_cargo(project), MeshHome::new());
    project.ignore("vendor");
    let sources = fs::read_dir(project.directory().join("src/bin")).unwrap();
    let names = sources.map(|it| it.unwrap().path().file_stem().unwrap().display().to_string());
    let names = Vec::from_iter(names);
    assert!(names.len() > 10, "{names:?}");
    let results = |project: &Project| {
        BTreeMap::from_iter(names.iter().map(|name| {
            // This crate also embeds the times at which its files were last read.
            let is_repeatable = name != "with_include_dir";
            let file = project.directory().join("target/debug").join(name);
            (name, (printed_by(project, name), is_repeatable.then(|| fs::read(file).unwrap())))
        }))
    };
    // Plain builds keep their dependencies, and compile the project itself again.
    let plain = |project: &Project| {
        project
            .edit("rm -rf target; mkdir -p ../plain; mv ../plain target; touch build.rs src/bin/*");
        project.build(With::Plain, BUILD).ok();
        let found = results(project);
        project.edit("mv target ../plain");
        found
    };
    let check = |project: &Project, wanted: &BTreeMap<_, (String, _)>, round: &str| {
        let built = build_anew(project, With::Lazy(&mesh));
        for (name, found) in results(project) {
            assert_eq!(found.0, wanted[name].0, "{name}, {round}");
            assert!(found.1 == wanted[name].1, "the file of {name} differs, {round}");
        }
        let local = local_crates(built.report());
        eprintln!("{round}: {} {local:#?}", built.report().counts());
        let is_own = |name: &&str| name.starts_with("with_") && *name != "with_derives";
        assert!(local.keys().all(is_own), "{local:?}");
        built.report().executed
    };
    let commit = "git add Cargo.toml; git -c user.name=a -c user.email=a@example.org commit -qm a";
    project.edit(&format!("git init -q; {commit}; git tag first; echo GREETING=first > .env"));
    project.set("SHOP_SIZE", "1");
    let first = plain(&project);
    assert!(check(&project, &first, "cold") > 30);
    project.set("TERM", "screen");
    assert_eq!(check(&project, &first, "warm"), 0);

    project.edit(&format!(
        "sed -i 's/first/second/' .env assets/* Cargo.toml; echo new > assets/new
        printf '[app]\\nname = \"given\"\\n' > cfg.toml; {commit}; git tag second"
    ));
    project.set("SHOP_SIZE", "2");
    project.set("TRAVIS", "true");
    let second = plain(&project);
    for name in names.iter().filter(|name| *name != "with_derives") {
        assert_ne!(first[name].0, second[name].0, "the change does not reach {name}");
    }
    check(&project, &second, "changed");
}
