//! Checks the wording, the dependencies and the layout of the source tree. These tests start no process.

mod imports;
mod shape;
mod source;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use self::imports::Imports;

/// Maximum length of a source file, in lines.
const LINES_MAX: usize = 800;

/// Entries that the root of the source tree may have, in addition to dotfiles.
const TOP_LEVEL: &[&str] = &[
    "CHANGELOG.md",
    "CITATION.cff",
    "CONTRIBUTING.md",
    "Cargo.lock",
    "Cargo.toml",
    "LICENSE",
    "LICENSE-APACHE",
    "LICENSE-MIT",
    "README.md",
    "cli",
    "clippy.toml",
    "deny.toml",
    "docs",
    "node",
    "protocol",
    "rustfmt.toml",
    "simulations",
    "store",
    "tests",
];

/// Files and directories whose text is not ours, or copies that of the code; and this list itself.
const OTHER_TEXT: &[&str] = &["corpus", "projects", "snapshots", "tidy.rs"];

/// Phrases to avoid in code and text, each with what to write instead.
const PHRASES: &[(&str, &str)] = &[
    ("so many", "the number, or what it counts"),
    ("for so long", "the duration, or what it is for"),
    ("for ever", "forever, or permanently"),
    ("whoever", "the role: a user, a member, a worker"),
    ("somebody", "the role: a user, a member, a worker"),
    ("what is told", "the message"),
    ("come to nothing", "fail"),
    ("cannot be had", "is missing, or is not available"),
    ("are meant by", "match"),
    ("lets go of", "releases, or removes"),
    ("workshop", "executor"),
    ("bookkeeper", "table, or registry"),
    ("notary", "registry"),
    ("shelf", "cache, or store"),
    ("usher", "orphan handler"),
    ("guardian", "cleanup process"),
];

#[test]
fn texts_use_plain_words() {
    let mut found = Vec::new();
    for path in files() {
        let is_other = path.iter().any(|part| OTHER_TEXT.iter().any(|other| part == *other));
        // Files that are not text have no words.
        let Some(text) = read(&path).filter(|_| !is_other) else { continue };
        for (line, phrase, better) in unwanted(&text) {
            found.push(format!("{}:{line}: \"{phrase}\": write {better}", path.display()));
        }
    }
    assert!(found.is_empty(), "\n{}", found.join("\n"));
}

#[test]
fn phrases_are_found_in_names_and_across_lines() {
    let text =
        "/// Waits\n/// so\n/// many seconds.\nfn ask_Somebody() {}\nlet bookshelf = so + 1;";
    let found: Vec<_> =
        unwanted(text).into_iter().map(|(line, phrase, _)| (line, phrase)).collect();
    assert_eq!(found, [(2, "so many"), (4, "somebody")]);
}

/// A crate may use each crate that the arrows of the picture lead to, directly or not.
#[test]
fn crates_depend_on_each_other_as_drawn_in_the_architecture() {
    let text = read("docs/internals/architecture.md").unwrap();
    let picture = text.split("```mermaid\n").nth(1).unwrap().split("```").next().unwrap();
    let mut arrows: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    let mut solid = Vec::new();
    for line in picture.lines().skip(1) {
        let [from, arrow, to] = line.split_whitespace().collect::<Vec<_>>()[..] else {
            panic!("not an arrow between two crates: {line}");
        };
        arrows.entry(from).or_default().push(to);
        arrows.entry(to).or_default();
        solid.extend((arrow == "-->").then_some((from, to)));
    }

    let mut crates = Vec::new();
    for member in members() {
        let manifest = read(Path::new(&member).join("Cargo.toml")).unwrap();
        let name = manifest.split('"').nth(1).unwrap();
        assert!(arrows.contains_key(name), "docs/internals/architecture.md does not draw {name}");
        let mut reached = vec![name];
        let mut next = 0;
        while let Some(at) = reached.get(next) {
            let further: Vec<_> = arrows[at].iter().filter(|to| !reached.contains(to)).collect();
            reached.extend(further);
            next += 1;
        }
        for (section, used) in dependencies(&manifest) {
            let is_harness = section == "dev-dependencies" && used == "mesh-tests";
            assert!(
                is_harness || reached.contains(&used),
                "{name} uses {used}, but docs/internals/architecture.md has no such arrow"
            );
            solid.retain(|arrow| *arrow != (name, used));
        }
        crates.push(name.to_owned());
    }
    crates.sort();
    assert_eq!(solid, [], "docs/internals/architecture.md has arrows without a dependency");
    assert_eq!(crates, arrows.into_keys().collect::<Vec<_>>(), "crates, and those drawn");
}

/// The documentation of the crate has the layers in a table, the lowest first.
#[test]
fn the_recorder_has_layers_and_no_ring() {
    let sources = sources_of("cli/recorder", &files());
    let rows =
        sources["lib"].lines().filter_map(|line| line.strip_prefix("//! | `")?.split_once("` |"));
    let layers = Vec::from_iter(rows.map(|(names, _)| Vec::from_iter(names.split("`, `"))));
    assert_eq!(layers[0], ["model"]);

    let imports = Imports::of(&sources);
    assert_eq!(imports.against(&layers), [""; 0], "see the layers in cli/recorder/src/lib.rs");
    assert_eq!(imports.ring(), None, "move what these modules share into one of its own");
}

#[test]
fn no_modules_import_each_other_and_no_type_is_large() {
    let files = files();
    let of_member = |member: &String| shape::faults(member, &sources_of(member, &files));
    let found = Vec::from_iter(members().iter().flat_map(of_member)).join("\n");
    assert!(
        found.is_empty(),
        "move what the modules of a cycle share into one of its own, and split a large type:\n{found}"
    );
}

#[test]
fn only_migrations_name_a_release() {
    let is_source = |path: &&PathBuf| {
        let text = path.to_string_lossy();
        text.ends_with(".rs") && !text.contains("migrate") && !text.contains("tests")
    };
    for path in files().iter().filter(is_source) {
        let text = read(path).unwrap_or_default();
        let code =
            text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default().to_lowercase();
        for release in ["0.1.0", "0.2.0", "0.3.0", "0.4.0"] {
            let named = code.match_indices(release).find(|(at, _)| code[..*at].ends_with(' '));
            assert_eq!(named, None, "{}: convert old data in a module `migrate`", path.display());
        }
    }
}

#[test]
fn commands_hand_over_work_only_through_a_session() {
    let detours = ["Driver::open", ".demand("];
    let mut found = Vec::new();
    for path in files()
        .into_iter()
        .filter(|it| it.starts_with("cli") && it.extension() == Some("rs".as_ref()))
    {
        let text = read(&path).unwrap_or_default();
        let is_interface = path.ends_with("lib.rs");
        if !is_interface && detours.iter().any(|it| text.contains(it)) {
            found.push(path);
        }
    }
    assert_eq!(found, [Path::new("cli/runner/src/session/mod.rs")]);
}

#[test]
fn source_files_are_short() {
    for path in files() {
        let is_source = path.extension().is_some_and(|it| it == "rs" || it == "py" || it == "sh");
        if is_source {
            let lines = read(&path).unwrap().lines().count();
            assert!(lines <= LINES_MAX, "{} has {lines} lines: split it", path.display());
        }
    }
}

/// `cargo install --git` looks at every manifest, also outside of the workspace, and refuses to choose.
#[test]
fn only_one_package_has_a_program() {
    let manifests = files().into_iter().filter(|it| it.ends_with("Cargo.toml"));
    let has_program = |manifest: &PathBuf| {
        read(manifest).unwrap().contains("[[bin]]")
            || ["src/main.rs", "src/bin"]
                .iter()
                .any(|it| root().join(manifest).with_file_name(it).exists())
    };
    assert_eq!(Vec::from_iter(manifests.filter(has_program)), [Path::new("cli/Cargo.toml")]);
}

#[test]
fn the_root_has_only_known_entries() {
    let entries = fs::read_dir(root()).unwrap().map(|entry| entry.unwrap().file_name());
    let unknown: Vec<_> = entries
        .filter(|name| !name.to_string_lossy().starts_with('.') && name != "target")
        .filter(|name| !TOP_LEVEL.iter().any(|known| name == known))
        .collect();
    assert!(unknown.is_empty(), "{unknown:?}: move them into a directory, or delete them");
}

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

/// Returns the text of a file below the root, or nothing if it is not text.
fn read(path: impl AsRef<Path>) -> Option<String> {
    let path = root().join(path);
    let bytes = fs::read(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    String::from_utf8(bytes).ok()
}

/// Returns the paths of all files below the root, except those that builds and Git create.
fn files() -> Vec<PathBuf> {
    let (mut files, mut directories) = (Vec::new(), vec![PathBuf::new()]);
    while let Some(directory) = directories.pop() {
        for entry in fs::read_dir(root().join(&directory)).unwrap() {
            let entry = entry.unwrap();
            let path = directory.join(entry.file_name());
            let kind = entry.file_type().unwrap();
            if kind.is_dir() && path != Path::new("target") && path != Path::new(".git") {
                directories.push(path);
            } else if kind.is_file() {
                files.push(path);
            }
        }
    }
    files
}

/// Returns the directories of the workspace's crates.
fn members() -> Vec<String> {
    let workspace = read("Cargo.toml").unwrap();
    let members = workspace.split("members = [").nth(1).unwrap().split(']').next().unwrap();
    members.split('"').skip(1).step_by(2).map(str::to_owned).collect()
}

/// Returns the texts of a crate's sources among these files, by their paths below `src` without the extension.
fn sources_of(member: &str, files: &[PathBuf]) -> BTreeMap<String, String> {
    let directory = Path::new(member).join("src");
    let sources = files.iter().filter_map(|path| {
        let name = path.strip_prefix(&directory).ok()?.to_str()?.strip_suffix(".rs")?;
        Some((name.to_owned(), read(path)?))
    });
    sources.collect()
}

/// Returns the unwanted phrases in a text: line, phrase and what to write instead.
///
/// Only letters and digits count, so that a phrase is also found in a name, and in a comment of several lines.
fn unwanted(text: &str) -> Vec<(usize, &'static str, &'static str)> {
    // The words of the text, each between two spaces, and the position at which each line starts.
    let (mut words, mut starts) = (" ".to_owned(), Vec::new());
    for line in text.lines() {
        starts.push(words.len());
        for word in line.split(|c: char| !c.is_alphanumeric()).filter(|word| !word.is_empty()) {
            words.extend([word, " "]);
        }
    }
    words.make_ascii_lowercase();
    let mut found = Vec::new();
    for (phrase, better) in PHRASES {
        for (space, _) in words.match_indices(&format!(" {phrase} ")) {
            let line = starts.partition_point(|start| *start <= space + 1);
            found.push((line, *phrase, *better));
        }
    }
    found
}

/// Returns the crates of the workspace that a manifest names as dependencies, each with its section.
fn dependencies(manifest: &str) -> Vec<(&str, &str)> {
    let mut section = "";
    let mut found = Vec::new();
    for line in manifest.lines() {
        if let Some(header) = line.strip_prefix('[') {
            section = header.trim_end_matches(']');
        } else if section.ends_with("dependencies") && line.starts_with("mesh-") {
            found.extend(line.split(['.', ' ']).next().map(|name| (section, name)));
        }
    }
    found
}
