//! The tests of a CMake build directory, with CMake 3.20 or newer.
//!
//! CTest itself decides each verdict. It gets the definitions of the tests of one shard in a new directory, so that a
//! verdict depends on no other definition and on no log. Tests that are connected by fixtures or by `DEPENDS` are one
//! shard: the files and the servers of a fixture then belong to its command.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::time::Duration;

use mesh_protocol::disclosure::Environment;
use serde::Deserialize;
use serde_json::Value;

use super::{Case, Kind, Seat, Suite, Test, Transcript, Verdict, followed_by};
use crate::test::TestOptions;

/// File with the tests of a build directory.
pub(super) const TEST_FILE: &str = "CTestTestfile.cmake";

/// Maximum depth to which files of tests include each other.
const FILES_DEPTH_MAX: usize = 32;

/// Exit status after a failure.
const FAILED: u8 = 8;

/// Script whose arguments are the number of cores, a time limit, a configuration, and the definitions.
const SCRIPT: &str = r#"cores=$1 limit=$2 config=$3; shift 3; place=$(mktemp -d) || exit
printf '%s\n' "$@" > "$place/CTestTestfile.cmake"
for file in CTestCustom.cmake CTestCustom.ctest; do [ ! -f $file ] || cat $file > "$place/$file"; done
ctest --test-dir "$place" --output-on-failure --parallel "$cores" ${limit:+--timeout "$limit"} ${config:+-C "$config"}
status=$?; rm -r "$place"; exit $status"#;

/// Options with a value that only select tests, which the listing does.
const SELECTING: &str = "-C --build-config -R --tests-regex -E --exclude-regex -L --label-regex -LE --label-exclude \
    -I --tests-information -FA --fixture-exclude-any -FS --fixture-exclude-setup -FC --fixture-exclude-cleanup";

/// Options without an effect on verdicts.
const IDLE: &str =
    "-V -VV --verbose --extra-verbose -Q --quiet --progress --output-on-failure --schedule-random";

/// Properties that concern only dashboards and the order of tests. Some of them name the sources.
const UNUSED: [&str; 4] = ["COST", "DEF_SOURCE_LINE", "LABELS", "MEASUREMENT"];

#[derive(Default, Deserialize)]
struct Listing {
    tests: Vec<Listed>,
}

#[derive(Deserialize)]
struct Listed {
    name: String,
    /// Missing if CTest cannot find the program.
    command: Option<Vec<String>>,
    #[serde(default)]
    properties: Vec<Property>,
}

#[derive(Deserialize)]
struct Property {
    name: String,
    value: Value,
}

impl Listing {
    fn of(output: &str) -> Option<Self> {
        // Warnings may precede it.
        let start = if output.starts_with('{') { 0 } else { output.find("\n{")? };
        Self::deserialize(&mut serde_json::Deserializer::from_str(&output[start..])).ok()
    }
}

impl Listed {
    fn get(&self, name: &str) -> &Value {
        self.properties.iter().find(|it| it.name == name).map_or(&Value::Null, |it| &it.value)
    }

    fn names(&self, property: &str) -> impl Iterator<Item = &str> {
        self.get(property).as_array().into_iter().flatten().filter_map(Value::as_str)
    }

    /// Returns its definition as two lines of CMake, or the reason why the listing does not suffice for that.
    fn definition(&self, directory: &Path, time_limit: Option<&str>) -> Result<String, String> {
        let never_run = (self.get("DISABLED") == true).then(|| vec!["true".to_owned()]);
        let command = self.command.clone().or(never_run);
        let command = command.ok_or_else(|| format!("the program of {} is missing", self.name))?;
        let command = Vec::from_iter(command.iter().map(|word| quoted(word))).join(" ");
        let mut properties = BTreeMap::from_iter(time_limit.map(|it| ("TIMEOUT", quoted(it))));
        for Property { name, value } in
            self.properties.iter().filter(|it| !UNUSED.contains(&&*it.name))
        {
            let text = text_of(value).filter(|_| !name.contains("RESOURCE_SPEC"));
            let text = text.ok_or_else(|| format!("{} has the property {name}", self.name))?;
            // CTest starts in the build directory.
            let text = if name == "WORKING_DIRECTORY" {
                directory.join(text).display().to_string()
            } else {
                text
            };
            properties.insert(name, quoted(&text));
        }
        let properties = properties.iter().map(|(name, text)| format!(" {} {text}", quoted(name)));
        let (name, properties) = (quoted(&self.name), String::from_iter(properties));
        Ok(format!(
            "add_test({name} {command})\nset_tests_properties({name} PROPERTIES{properties})"
        ))
    }
}

/// Returns the value of a property as CMake spells it, unless it has a structure.
fn text_of(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Bool(_) | Value::Number(_) => Some(value.to_string()),
        Value::Array(all) => {
            // CTest does not split a list inside of square brackets.
            let escaped = |text: &str| {
                let mut depth = 0_i32;
                let parts = text.chars().flat_map(|it| {
                    depth += i32::from(it == '[') - i32::from(it == ']');
                    (it == ';' && depth == 0).then_some('\\').into_iter().chain([it])
                });
                String::from_iter(parts)
            };
            let all = all.iter().map(|it| it.as_str().map(escaped)).collect::<Option<Vec<_>>>()?;
            let is_ambiguous = all.iter().rev().skip(1).any(|it| it.ends_with('\\'));
            (!is_ambiguous).then(|| all.join(";"))
        }
        Value::Null | Value::Object(_) => None,
    }
}

/// Returns a quoted argument of CMake that has no line break.
fn quoted(text: &str) -> String {
    let escapes =
        [('\\', r"\\"), ('"', r#"\""#), ('$', r"\$"), ('@', r"\@"), ('\n', r"\n"), ('\r', r"\r")];
    let text = escapes.iter().fold(text.to_owned(), |text, (from, to)| text.replace(*from, to));
    format!("\"{text}\"")
}

/// A build directory, and the arguments of the user.
#[derive(Default)]
struct Ctest {
    directory: PathBuf,
    /// CTest with the arguments that matter.
    words: Vec<OsString>,
    time_limit: OsString,
    configuration: OsString,
    jobs: Option<OsString>,
    fails_fast: bool,
    needs_tests: bool,
    /// The first argument that concerns the whole run, or that mesh does not know.
    foreign: Option<String>,
}

/// Returns the suite of a build directory.
pub(super) fn suite(name: &Path, directory: &Path, arguments: &[OsString]) -> Suite {
    let mut ctest =
        Ctest { directory: directory.to_owned(), words: vec!["ctest".into()], ..Ctest::default() };
    let is_in = |list: &str, option: &str| list.split(' ').any(|it| it == option);
    let mut rest = arguments.iter().peekable();
    while let Some(word) = rest.next() {
        let text = word.to_string_lossy();
        let (option, own) = match text.split_once('=') {
            Some((option, value)) => (option, Some(value)),
            None if text.len() > 2 && (text.starts_with("-j") || text.starts_with("-C")) => {
                (&text[..2], Some(&text[2..]))
            }
            None => (&*text, None),
        };
        let is_jobs = matches!(option, "-j" | "--parallel");
        let has_value = is_jobs || option == "--timeout" || is_in(SELECTING, option);
        let next = rest.next_if(|next| {
            has_value && own.is_none() && !(is_jobs && next.as_encoded_bytes().starts_with(b"-"))
        });
        let value = next.cloned().or(own.map(OsString::from));
        match option {
            _ if is_in(IDLE, option) => continue,
            _ if is_jobs => ctest.jobs = value,
            "--timeout" => ctest.time_limit = value.unwrap_or_default(),
            "--stop-on-failure" => ctest.fails_fast = true,
            "-C" | "--build-config" => ctest.configuration = value.unwrap_or_default(),
            "--no-tests" => ctest.needs_tests = own == Some("error"),
            _ if has_value => {}
            _ => drop(ctest.foreign.get_or_insert_with(|| option.to_owned())),
        }
        ctest.words.extend([word].into_iter().chain(next).cloned());
    }
    Suite::new(name, ctest, directory)
}

impl Ctest {
    /// Returns the first of these files that the build directory has. The listing has read it, too.
    fn settings(&self, names: [&str; 2]) -> String {
        names
            .iter()
            .find_map(|it| std::fs::read_to_string(self.directory.join(it)).ok())
            .unwrap_or_default()
    }

    /// Returns the definition of each test, with the time limit of the project.
    fn definitions(&self, listing: &Listing) -> Vec<Result<String, String>> {
        let settings = self.settings(["CTestConfiguration.ini", "DartConfiguration.tcl"]);
        let limit = settings.lines().find_map(|line| line.strip_prefix("TimeOut:")).map(str::trim);
        let limit = limit.filter(|it| !it.is_empty() && self.time_limit.is_empty());
        listing.tests.iter().map(|test| test.definition(&self.directory, limit)).collect()
    }
}

/// Returns a file that sets a variable, among a file of tests and those that it includes. No listing shows that.
fn setting_variables(file: &Path, depth: usize) -> Option<PathBuf> {
    let (text, depth) = (std::fs::read_to_string(file).ok()?, depth.checked_sub(1)?);
    text.lines().map(str::trim).find_map(|line| {
        let (command, rest) = line.split_once('(')?;
        let path =
            || file.with_file_name("").join(rest.trim_end_matches(')').trim().trim_matches('"'));
        match &*command.trim().to_lowercase() {
            "set" | "unset" => rest.trim_start().starts_with("ENV{").then(|| file.to_owned()),
            "include" => setting_variables(&path(), depth),
            "subdirs" | "add_subdirectory" => setting_variables(&path().join(TEST_FILE), depth),
            _ => None,
        }
    })
}

/// Returns the nodes that can be reached from one, in ascending order.
fn reachable(edges: &[Vec<usize>], from: usize) -> BTreeSet<usize> {
    let (mut found, mut left) = (BTreeSet::new(), vec![from]);
    while let Some(at) = left.pop() {
        if found.insert(at) {
            left.extend(&edges[at]);
        }
    }
    found
}

impl Kind for Ctest {
    fn list(&self) -> Vec<OsString> {
        followed_by(&self.words, ["--show-only=json-v1"])
    }

    fn tests(&self, output: &str) -> Vec<Test> {
        let listing = Listing::of(output).unwrap_or_default();
        let (all, definitions) = (&listing.tests, self.definitions(&listing));
        let by_name = BTreeMap::from_iter(all.iter().map(|it| it.name.as_str()).zip(0..));
        let mut fixtures = BTreeMap::<&str, Vec<usize>>::new();
        for (at, test) in all.iter().enumerate() {
            for name in test.names("FIXTURES_SETUP").chain(test.names("FIXTURES_CLEANUP")) {
                fixtures.entry(name).or_default().push(at);
            }
        }
        // CTest has added the order that the fixtures need.
        let earlier = |test: &Listed| {
            Vec::from_iter(test.names("DEPENDS").filter_map(|it| by_name.get(it).copied()))
        };
        let earlier = Vec::from_iter(all.iter().map(earlier));
        let mut connected = earlier.clone();
        for (at, others) in earlier.iter().enumerate() {
            others.iter().for_each(|other| connected[*other].push(at));
        }
        let (mut tests, mut placed) = (Vec::new(), BTreeSet::<usize>::new());
        for first in 0..all.len() {
            if placed.contains(&first) {
                continue;
            }
            let group = reachable(&connected, first);
            let users = group
                .iter()
                .filter(|at| all[**at].names("FIXTURES_REQUIRED").next().is_some())
                .count();
            tests.extend(group.iter().map(|&at| {
                let test = &all[at];
                // Its verdict also depends on the definitions of the tests before it.
                let others = reachable(&earlier, at).into_iter().filter(|other| *other != at);
                let lines =
                    [at].into_iter().chain(others).filter_map(|it| definitions[it].as_deref().ok());
                let needs =
                    test.names("FIXTURES_REQUIRED").filter_map(|it| fixtures.get(it)).flatten();
                Test {
                    name: test.name.clone(),
                    file: Some(Vec::from_iter(lines).join("\n")),
                    is_tied: at != first,
                    needs: needs.map(|other| all[*other].name.clone()).collect(),
                    locks: test.names("RESOURCE_LOCK").map(str::to_owned).collect(),
                    cores: users.max(test.get("PROCESSORS").as_u64().unwrap_or_default() as usize),
                    is_alone: test.get("RUN_SERIAL") == true,
                    ..Test::default()
                }
            }));
            placed.extend(group);
        }
        tests
    }

    fn run(&self, tests: &[&Test]) -> Vec<OsString> {
        self.run_at(tests, Seat::default())
    }

    fn run_at(&self, tests: &[&Test], seat: Seat) -> Vec<OsString> {
        let start = ["sh", "-c", SCRIPT, "sh", &seat.cores.max(1).to_string()].map(OsString::from);
        let own = tests.iter().flat_map(|test| test.file.iter().flat_map(|it| it.lines().take(2)));
        followed_by(&followed_by(&start, [&self.time_limit, &self.configuration]), own)
    }

    fn is_progress(&self, line: &str) -> bool {
        let plain = mesh_node::ansi::strip_ansi(line.as_bytes());
        let line = String::from_utf8_lossy(&plain);
        start_in(&line).is_some() || end_in(&line).is_some()
    }

    fn transcript(&self, _: &[&Test], output: &str, code: Option<u8>) -> Transcript {
        let (mut cases, mut numbers) = (Vec::<Case>::new(), BTreeMap::new());
        // Position of the case to which further lines belong.
        let mut current = None::<usize>;
        let plain = mesh_node::ansi::strip_ansi(output.as_bytes());
        for line in String::from_utf8_lossy(&plain).split_inclusive('\n') {
            if let Some((number, name)) = start_in(line) {
                // With --repeat, the last run counts.
                let at = *numbers.entry(number).or_insert(cases.len());
                cases.resize_with(cases.len().max(at + 1), Case::default);
                if cases[at].name.is_empty() || cases[at].name == name {
                    (cases[at], current) =
                        (Case { name: name.to_owned(), ..Case::default() }, Some(at));
                    continue;
                }
            }
            let end = end_in(line).and_then(|(number, rest)| {
                let at = *numbers.get(&number).filter(|at| cases[**at].verdict.is_none())?;
                Some((at, rest.strip_prefix(&cases[at].name)?.trim_start_matches([' ', '.'])))
            });
            match (end, current) {
                (Some((at, status)), _) => {
                    current = Some(at).inspect(|at| conclude(&mut cases[*at], status))
                }
                _ if line.contains("% tests passed") => current = None,
                (None, Some(at)) => cases[at].output.push_str(line),
                (None, None) => {}
            }
        }
        let is_explained = cases.iter().any(|it| it.verdict.is_none_or(|it| it == Verdict::Failed));
        Transcript { cases, has_stray_failure: code != Some(0) && !is_explained }
    }

    fn reason_for_one_piece(&self, listing: &str) -> Option<String> {
        let custom = self.settings(["CTestCustom.cmake", "CTestCustom.ctest"]);
        let Some(listing) = Listing::of(listing) else {
            return Some("CTest has printed no list".to_owned());
        };
        let mut names = BTreeSet::new();
        if let Some(option) = &self.foreign {
            Some(format!("only CTest itself knows {option}"))
        } else if ["PRE_TEST", "POST_TEST"].iter().any(|it| custom.contains(it)) {
            Some("CTestCustom has commands before or after all tests".to_owned())
        } else if ["include(", "CMAKE_CURRENT_", "file(", "execute_process("]
            .iter()
            .any(|it| custom.contains(it))
        {
            Some("CTestCustom may depend on its directory".to_owned())
        } else if let Some(file) =
            setting_variables(&self.directory.join(TEST_FILE), FILES_DEPTH_MAX)
        {
            Some(format!("{} sets a variable for the tests", file.display()))
        } else if let Some(twice) = listing.tests.iter().find(|it| !names.insert(&it.name)) {
            Some(format!("several tests are named {}", twice.name))
        } else {
            self.definitions(&listing).into_iter().find_map(Result::err)
        }
    }

    fn run_in_one_piece(
        &self,
        tests: &[&Test],
        is_complete: bool,
        _: &TestOptions,
    ) -> Vec<OsString> {
        let words = followed_by(&self.words, ["--output-on-failure"]);
        if is_complete {
            return words;
        }
        let escape = |it: char| it.is_ascii_punctuation().then_some('\\').into_iter().chain([it]);
        let names = tests.iter().map(|test| String::from_iter(test.name.chars().flat_map(escape)));
        followed_by(&words, ["-R".to_owned(), format!("^({})$", Vec::from_iter(names).join("|"))])
    }

    fn limit(&self, environment: &Environment) -> Option<usize> {
        let jobs = self.jobs.as_ref().or(environment.get(&OsString::from("CTEST_PARALLEL_LEVEL")));
        jobs.is_some_and(|it| it == "1").then_some(1)
    }

    fn runs_several(&self) -> bool {
        false
    }

    fn fails_fast(&self) -> bool {
        self.fails_fast
    }

    fn failure_code(&self) -> u8 {
        FAILED
    }

    fn empty_code(&self) -> u8 {
        if self.needs_tests { FAILED } else { 0 }
    }
}

/// Returns the number and the name in `    Start 12: NAME`.
fn start_in(line: &str) -> Option<(u32, &str)> {
    let (number, name) = line.trim_start().strip_prefix("Start ")?.split_once(": ")?;
    Some((number.trim().parse().ok()?, name.strip_suffix('\n')?))
}

/// Returns the number and the rest of `3/20 Test #12: NAME ....   Passed    0.01 sec`.
fn end_in(line: &str) -> Option<(u32, &str)> {
    let (_, rest) = line.split_once("Test ")?;
    let (number, rest) = rest.trim_start().strip_prefix('#')?.split_once(": ")?;
    Some((number.parse().ok()?, rest))
}

/// Sets the verdict and the duration of a case from the end of its line.
fn conclude(case: &mut Case, status: &str) {
    case.verdict = Some(match status {
        _ if status.starts_with("Passed") => Verdict::Passed,
        _ if ["***Skipped", "***Not Run (Disabled)"].iter().any(|it| status.starts_with(it)) => {
            Verdict::Skipped
        }
        _ => Verdict::Failed,
    });
    let seconds = status.strip_suffix(" sec\n").and_then(|it| it.rsplit(' ').next()?.parse().ok());
    case.time = seconds.and_then(|it| Duration::try_from_secs_f64(it).ok());
    case.output.push_str(status.trim_start_matches('*'));
}
