//! No other member gets a file of a restricted project, or what is made from it, however the work is started.
//!
//! A case is a script of one line from each part of `projects/restrictions/parts`. It runs twice: with its restriction and
//! a canary, and without, when the text has to arrive. `MESH_TESTS_ROUNDS` sets the number of cases.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::SystemTime;

use data_encoding::BASE64;
use memchr::memmem::find_iter;
use mesh_tests::{Random, TestMesh, binary, finished, rounds, wait_until};
use tempfile::TempDir;

use crate::cache::wait_until_copied;

/// Beginning of all texts in sources. A kind and a number follow, as in `traced-canary-0001`.
const TRACED: &str = "traced-";

const ZSTD_MAGIC: [u8; 4] = [0x28, 0xb5, 0x2f, 0xfd];

/// Size from which a file is a compiler, or mesh itself.
const TOOL_BYTES: u64 = 8 << 20;

/// Returns the lines of a part in the project of this name.
fn part_of(project: &str, name: &str) -> Vec<String> {
    let projects = Path::new(env!("CARGO_MANIFEST_DIR")).join("projects");
    let text = fs::read_to_string(projects.join(project).join("parts")).unwrap();
    let lines = text.split_once(&format!("\n[{name}]\n")).unwrap().1.lines();
    lines.take_while(|line| !line.is_empty()).map(str::to_owned).collect()
}

fn part(name: &str) -> Vec<String> {
    part_of("restrictions", name)
}

/// Returns the traced texts in some bytes, also those that `rev` and `base64` have encoded, up to `depth` times.
fn encoded_texts_in(bytes: &[u8], depth: u32) -> BTreeSet<String> {
    let found = find_iter(bytes, TRACED)
        .filter_map(|at| bytes[at + TRACED.len()..].get(.."canary-0001".len()));
    let mut texts = BTreeSet::from_iter(found.map(|it| String::from_utf8_lossy(it).into_owned()));
    // The encoded forms of `traced-`, and the lengths of whole texts.
    for (form, length) in [("-decart", 18), ("dHJhY2Vk", 24), ("kV2YhJHd", 24)] {
        for at in find_iter(bytes, form).filter(|_| depth > 0) {
            let backwards = bytes[..at + form.len()].iter().rev().take(length).copied().collect();
            let decoded = bytes.get(at..at + length).and_then(|it| BASE64.decode(it).ok());
            texts.extend(encoded_texts_in(
                &decoded.filter(|_| form == "dHJhY2Vk").unwrap_or(backwards),
                depth - 1,
            ));
        }
    }
    // A whole source in base64, where an encoded text has another alignment.
    for at in find_iter(bytes, "Y2hhciB0ZXh0W10g").filter(|_| depth > 0) {
        let is_digit = |it: &&u8| it.is_ascii_alphanumeric() || b"+/=".contains(it);
        let line = Vec::from_iter(bytes[at..].iter().take_while(is_digit).copied());
        texts.extend(encoded_texts_in(&BASE64.decode(&line).unwrap_or_default(), depth - 1));
    }
    texts
}

/// Returns the traced texts in some bytes, and in all that is compressed in them.
fn texts_in(bytes: &[u8]) -> BTreeSet<String> {
    let mut texts = encoded_texts_in(bytes, 2);
    for at in find_iter(bytes, &ZSTD_MAGIC) {
        let mut plain = Vec::new();
        // Other data may follow the frame.
        let _ = zstd::Decoder::new(&bytes[at..]).unwrap().read_to_end(&mut plain);
        texts.extend(texts_in(&plain));
    }
    texts
}

/// A requester, and what one other member has held.
pub(super) struct Trial {
    project: &'static str,
    members: TestMesh,
    place: TempDir,
    searched: BTreeMap<PathBuf, (u64, SystemTime)>,
    held: BTreeSet<String>,
    cases: u32,
}

impl Trial {
    fn new() -> Self {
        Self::of("restrictions")
    }

    pub(super) fn part(&self, name: &str) -> Vec<String> {
        part_of(self.project, name)
    }

    /// Begins a trial with the parts of a project.
    pub(super) fn of(project: &'static str) -> Self {
        let (searched, held, cases) = Default::default();
        Self {
            project,
            members: TestMesh::on_loopback(2),
            place: TempDir::new().unwrap(),
            searched,
            held,
            cases,
        }
    }

    /// Runs a script in the directory for a text, and returns it with its messages.
    pub(super) fn run(&self, text: &str, script: &str) -> String {
        let top = self.place.path().canonicalize().unwrap().join(text);
        fs::create_dir_all(&top).unwrap();
        let mut command = Command::new("sh");
        command
            .arg("-ec")
            .arg(self.part("prelude").join("\n") + "\n" + script)
            .current_dir(&top)
            .env_clear();
        command.env("PATH", format!("{}:/usr/bin:/bin", binary().parent().unwrap().display()));
        command.envs(self.members.home(0).variables()).env("HOME", "/nonexistent");
        command.env("MESH_REMOTE_ONLY", "1");
        // As an argument, because variables travel.
        let done = finished(command.arg("sh").arg(format!("{TRACED}{text}")).output().unwrap());
        let log = format!("{text}:\n{script}\n{}", done.stderr);
        assert_eq!(done.code, Some(0), "{log}");
        log
    }

    fn search(&mut self, directory: &Path) {
        for entry in directory.read_dir().into_iter().flatten().flatten() {
            let Ok(found) = entry.metadata() else { continue };
            let stamp = (found.len(), found.modified().unwrap());
            if found.is_dir() {
                self.search(&entry.path());
            } else if found.is_file()
                && found.len() < TOOL_BYTES
                && self.searched.insert(entry.path(), stamp) != Some(stamp)
            {
                self.held.extend(texts_in(&fs::read(entry.path()).unwrap_or_default()));
            }
        }
    }

    pub(super) fn other_has(&mut self, text: &str) -> bool {
        let home = self.members.home(1).home().to_owned();
        self.search(&home);
        self.held.iter().any(|it| it.starts_with(text))
    }

    /// Runs a script with a restriction and without.
    pub(super) fn case(&mut self, restriction: &str, script: &str) {
        self.cases += 1;
        let [canary, public] = ["canary", "public"].map(|kind| format!("{kind}-{:04}", self.cases));
        let log = self.run(&canary, &format!("restrict() {{ {restriction}; }}\n{script}"));
        assert!(!self.other_has("canary"), "{log}\n{:?}", self.held);
        let log = self.run(&public, &format!("restrict() {{ :; }}\n{script}"));
        assert!(self.other_has(&public), "without a restriction, nothing was sent: {log}");
    }

    /// Runs cases that use each line of a part once, before they use any again. The first part has the restrictions.
    pub(super) fn draw<const N: usize>(&mut self, prelude: &str, parts: [&str; N], count: u64) {
        let mut random = Random::new();
        let mut left = parts.map(|name| (name, Vec::new()));
        for _ in 0..rounds(count) {
            let lines = left.each_mut().map(|(name, lines)| {
                if lines.is_empty() {
                    *lines = self.part(name);
                }
                lines.swap_remove(random.below(lines.len() as u64) as usize)
            });
            self.case(&lines[0], &format!("{prelude}\n{}", lines[1..].join("\n")));
        }
        self.finish();
    }

    /// Lets the requester hand over all its results.
    pub(super) fn finish(&mut self) {
        wait_until_copied(self.members.home(0));
        self.members.home(0).ok(["stop"]);
        assert!(!self.other_has("canary"), "{:?}", self.held);
    }

    fn archived(&self) -> BTreeSet<String> {
        let file = self.place.path().join("archive");
        self.members.home(0).ok(["store", "save", file.to_str().unwrap()]);
        texts_in(&fs::read(file).unwrap())
    }
}

fn parts(commands: &str) -> [&str; 5] {
    ["restriction", "layout", "derivation", "start", commands]
}

#[test]
fn no_other_member_holds_the_canary() {
    Trial::new().draw("", parts("command"), 6);
}

#[test]
fn no_other_member_holds_the_canary_in_many_cases() {
    Trial::new().draw("", parts("command"), 60);
}

#[test]
fn no_other_member_holds_the_canary_of_cmake_cargo_or_python() {
    let Some(python) = crate::thunks::python::python() else { return };
    let rust = Path::new(env!("CARGO")).parent().unwrap().display();
    let prelude = format!("PYTHON={}; PATH=$PATH:{rust}", python.display());
    Trial::new().draw(&prelude, parts("large command"), part("large command").len() as u64);
}

#[test]
fn restrictions_follow_renamed_directories_plain_build_systems_and_nested_calls() {
    let rust = Path::new(env!("CARGO")).parent().unwrap().display();
    let mut trial = Trial::new();
    for script in part("indirect") {
        trial.case(&part("restriction")[0], &format!("PATH=$PATH:{rust}; restrict; {script}"));
    }
    trial.finish();
}

#[test]
fn restrictions_follow_the_macros_programs_and_generated_sources_of_a_plain_cargo() {
    let rust = Path::new(env!("CARGO")).parent().unwrap().display();
    let (mut trial, crates) = (Trial::new(), part("cargo").join("\n"));
    for script in part("cargo product") {
        let script = format!("PATH=$PATH:{rust}; restrict\n{crates}\n{script}");
        trial.case(&part("restriction")[0], &script);
    }
    trial.finish();
}

#[test]
fn the_free_steps_of_a_mixed_build_travel_and_no_archive_has_the_others() {
    let mut trial = Trial::new();
    let log = trial.run("canary-0001", &part("mixed").join("\n"));
    assert!(log.contains("/p restricts its files"), "{log}");
    assert!(trial.other_has("public-0001"), "{log}");
    trial.finish();
    assert_eq!(trial.archived(), ["public-0001".to_owned()].into());
}

#[test]
fn a_restriction_applies_to_earlier_results_until_it_is_removed() {
    let mut trial = Trial::new();
    trial.members.take(1).interrupt();
    for text in ["canary-0001", "public-0001"] {
        trial.run(text, "write p; cd out; unset MESH_REMOTE_ONLY; mesh build -- cc -c ../p/a.c");
    }
    assert_eq!(trial.archived().len(), 2);
    trial.run("canary-0001", "echo send.local = true > p/.mesh.toml");
    assert_eq!(trial.archived(), ["public-0001".to_owned()].into());
    trial.members.start(1);
    trial.members.wait_until_all_connected();
    wait_until("the copy of the free result", || trial.other_has("public-0001"));
    trial.run("canary-0001", "cd out; mesh build -- ar rc 1.a a.o; mv ../p ../q; mesh build -- ar rc 2.a a.o; mv ../q ../p");
    wait_until_copied(trial.members.home(0));
    assert!(!trial.other_has("canary"));
    trial.run("canary-0001", "rm p/.mesh.toml; cd out; mesh build -- ar rc 3.a a.o");
    assert!(trial.other_has("canary"));
}

#[test]
fn settings_add_up_and_leave_what_they_allow() {
    let mut trial = Trial::new();
    for (number, script) in part("allowed").iter().enumerate() {
        let text = format!("public-{number:04}");
        let log = trial.run(&text, script);
        assert!(trial.other_has(&text) && !trial.other_has("canary"), "{log}");
    }
}
