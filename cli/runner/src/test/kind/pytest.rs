//! Suites of pytest 7 or newer. The package `mesh_pytest` runs it, and reports events.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ffi::OsString;
use std::fs;
use std::hash::{BuildHasher, RandomState};
use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use mesh_recorder::{SECTION_MARK, VARIABLE_PROBE};
use serde::Deserialize;

use super::{Case, Kind, Remarks, Seat, Suite, Test, Transcript, Verdict, followed_by, for_people};
use crate::test::TestOptions;

macro_rules! modules {
    ($($name:ident)*) => {
        [$((stringify!($name), include_str!(concat!("../../../mesh_pytest/", stringify!($name), ".py")))),*]
    };
}

/// The program for `python3 -c`: the loader of the package, and a call with its sources.
static DRIVER: LazyLock<String> = LazyLock::new(|| {
    let mut sources = BTreeMap::from(modules!(
        boot choice copies dates entries events hypothesis inputs inspection limit listing one_piece outline parts
        reach session shard start ties whole
    ));
    sources.insert("variables", VARIABLE_PROBE);
    let boot = sources.remove("boot").unwrap_or_default();
    format!("{boot}boot({})\n", serde_json::json!(sources))
});

/// Position of the first argument of the driver in its command.
const MARK_AT: usize = 3;

/// Character before each event.
pub(in crate::test) const EVENT: char = '\x1e';

const HASH_SEED: &str = "PYTHONHASHSEED";

/// Exit status of pytest without tests.
const NO_TESTS: u8 = 5;

#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Event {
    Test(Test),
    /// Reason why one process has to run all tests.
    OnePiece(String),
    /// That reason is a report which can also be merged from parts.
    Mergeable,
    /// The part of the current file.
    Part(String),
    /// Name of a file that could not be loaded, and the error.
    Broken(String, String),
    /// Number of failures that end the run.
    FailuresMax(Option<usize>),
    /// The tests of another file follow.
    File,
    /// The process of that file has not ended regularly.
    Aborted,
    /// A warning or the reason for a skip: of the last test, or of the collection.
    Note(String),
    Begin(String),
    /// Verdict, seconds and output.
    End(Verdict, f64, String),
}

/// Returns true if a directory has the configuration of pytest, or tests for it.
pub(super) fn is_in(directory: &Path) -> bool {
    let names_it = |name: &&str| {
        fs::read_to_string(directory.join(name)).is_ok_and(|it| it.contains("pytest"))
    };
    let entries = [".", "test", "tests"].map(|name| fs::read_dir(directory.join(name)));
    let mut names = entries
        .into_iter()
        .flatten()
        .flatten()
        .filter_map(|it| Some(it.ok()?.file_name().to_string_lossy().into_owned()));
    ["pyproject.toml", "setup.cfg", "tox.ini"].iter().any(names_it)
        || names.any(|name| {
            matches!(&*name, "pytest.ini" | ".pytest.ini" | "pytest.toml" | "conftest.py")
                || name.ends_with("_test.py")
                || name.starts_with("test_") && name.ends_with(".py")
        })
}

/// Returns the suite that these paths and arguments select.
pub(super) fn suite(arguments: Vec<OsString>, directory: &Path) -> Suite {
    let mut suite = Suite::new("pytest".as_ref(), Pytest(arguments), directory);
    // All processes of a call have the same seed, so that a failure on another member recurs here.
    if !std::env::var(HASH_SEED).is_ok_and(|it| it.parse::<u32>().is_ok()) {
        let seed = RandomState::new().hash_one(()) as u32;
        suite.seeds.insert(HASH_SEED.into(), seed.to_string().into());
    }
    if let Some(own) = environment_of(directory) {
        let path = suite.listing.environment.entry("PATH".into()).or_default();
        *path = [own.join("bin").as_os_str(), ":".as_ref(), path].into_iter().collect();
        suite.listing.environment.insert("VIRTUAL_ENV".into(), own.into());
    }
    suite
}

/// Returns the virtual environment of the project, if that has pytest, and the user has not chosen another one.
fn environment_of(directory: &Path) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let first = std::env::split_paths(&path).find(|it| it.join("python3").exists());
    // Shells activate the base environment of conda by themselves.
    let is_chosen = first.is_some_and(|it| it.with_file_name("pyvenv.cfg").exists())
        || std::env::var_os("CONDA_DEFAULT_ENV").is_some_and(|it| it != "base");
    let root = mesh_recorder::root_of(directory);
    let above = directory.ancestors().take_while(|it| !is_chosen && it.starts_with(&root));
    let mut all = above.flat_map(|it| [it.join(".venv"), it.join("venv")]);
    all.find(|it| ["bin/python3", "bin/pytest"].iter().all(|file| it.join(file).exists()))
}

/// Paths and arguments of the user.
struct Pytest(Vec<OsString>);

impl Kind for Pytest {
    fn list(&self) -> Vec<OsString> {
        self.run(&[])
    }

    fn tests(&self, output: &str) -> Vec<Test> {
        let mut tests = Vec::<Test>::new();
        for event in output.lines().filter_map(event_in) {
            if let Event::Test(test) = event {
                // Only the first test of a file names it.
                let file = test.file.or_else(|| tests.last()?.file.clone());
                tests.push(Test { file, ..test });
            }
        }
        tests
    }

    fn run(&self, tests: &[&Test]) -> Vec<OsString> {
        self.run_at(tests, Seat::default())
    }

    fn run_at(&self, tests: &[&Test], seat: Seat) -> Vec<OsString> {
        let Seat { number, width, run, patience, timeout, .. } = seat;
        let patience = patience.map_or(f64::INFINITY, |it| it.as_secs_f64());
        let timeout = timeout.unwrap_or_default().as_secs_f64();
        let seat = format!("{number} {} {run:032x} {patience} {timeout}", width.max(1));
        let mut pairs = Vec::new();
        for own in tests.chunk_by(|one, next| one.file == next.file) {
            let mut file = own[0].file.as_deref().unwrap_or_default();
            match own[0].count == own.len() {
                true => pairs.extend([file, ""]),
                false => {
                    pairs.extend(own.iter().flat_map(|it| [std::mem::take(&mut file), &it.name]))
                }
            }
        }
        let start = ["python3", "-c", &DRIVER, SECTION_MARK, &seat, &(pairs.len() / 2).to_string()];
        followed_by(&followed_by(&start.map(OsString::from), pairs), &self.0)
    }

    fn limits_time(&self) -> bool {
        true
    }

    fn is_progress(&self, line: &str) -> bool {
        event_in(line).is_some()
    }

    fn remarks(&self, listing: &str) -> Remarks {
        let mut remarks = Remarks::default();
        let mut has_begun = false;
        for (text, event) in listing.split_inclusive('\n').map(split) {
            // After the tests, only pytest itself prints.
            if !has_begun {
                remarks.printed.push_str(text);
            }
            match event {
                Some(Event::Note(text)) => remarks.warnings.push(text),
                Some(_) => has_begun = true,
                None => {}
            }
        }
        remarks
    }

    fn outline(&self) -> Option<Vec<OsString>> {
        let mut words = self.run(&[]);
        words[MARK_AT] = "--outline".into();
        Some(words)
    }

    fn transcript(&self, tests: &[&Test], output: &str, _: Option<u8>) -> Transcript {
        let (mut cases, mut section) = (Vec::<Case>::new(), 0);
        let mut has_stray_failure = false;
        for (text, event) in output.split_inclusive('\n').map(split) {
            let mut open = cases.last_mut().filter(|case| case.verdict.is_none());
            if let Some(case) = &mut open {
                case.output.push_str(text);
            }
            match (event, open) {
                (Some(Event::Aborted), None) => {
                    let is_red =
                        |it: &Case| it.section == section && it.verdict == Some(Verdict::Failed);
                    has_stray_failure = !cases.iter().any(is_red);
                }
                (Some(Event::Note(text)), _) => {
                    if let Some(case) = cases.last_mut() {
                        case.remarks.warnings.push(text);
                    }
                }
                (Some(Event::File), _) => section += 1,
                (Some(Event::Part(text)), _) => {
                    let part = Arc::<str>::from(text);
                    let own = cases.iter_mut().filter(|case| case.section == section);
                    own.for_each(|case| case.part = Some(Arc::clone(&part)));
                }
                (Some(Event::Broken(name, output)), _) => {
                    let verdict = Some(Verdict::Failed);
                    cases.push(Case { name, verdict, output, is_outside: true, ..Case::default() });
                }
                (Some(Event::Begin(name)), _) => {
                    cases.push(Case { name, section, ..Case::default() })
                }
                (Some(Event::End(verdict, seconds, output)), Some(case)) => {
                    (case.verdict, case.time) =
                        (Some(verdict), Duration::try_from_secs_f64(seconds).ok());
                    case.output.push_str(&output);
                    if verdict != Verdict::Failed {
                        case.remarks.printed = std::mem::take(&mut case.output);
                    }
                }
                _ => {}
            }
        }
        // Only a shard has sections. A session in one piece decides itself which tests there are.
        has_stray_failure |= section > 0 && !match_names(tests, &mut cases);
        Transcript { cases, has_stray_failure }
    }

    fn reason_for_one_piece(&self, listing: &str) -> Option<String> {
        let mut events = listing.lines().filter_map(event_in);
        events
            .find_map(|event| if let Event::OnePiece(reason) = event { Some(reason) } else { None })
    }

    fn failures_max(&self, listing: &str) -> Option<usize> {
        let mut events = listing.lines().filter_map(event_in);
        events.find_map(|event| if let Event::FailuresMax(count) = event { count } else { None })
    }

    fn is_mergeable(&self, listing: &str) -> bool {
        listing.lines().filter_map(event_in).any(|event| matches!(event, Event::Mergeable))
    }

    fn merge(&self, parts: &Path) -> Vec<OsString> {
        let mut words = self.run(&[]);
        words[MARK_AT] = "--merge=".into();
        words[MARK_AT].push(parts);
        words
    }

    fn run_in_one_piece(
        &self,
        tests: &[&Test],
        is_complete: bool,
        options: &TestOptions,
    ) -> Vec<OsString> {
        let mut words = self.run(if is_complete { &[] } else { tests });
        let seconds = options.timeout.map_or(0.0, |limit| limit.as_secs_f64());
        words[MARK_AT] = format!("--one-piece={seconds}").into();
        followed_by(&words, options.fail_fast.then_some("--exitfirst"))
    }

    fn summary(&self, output: &str) -> String {
        for_people(output)
    }

    fn empty_code(&self) -> u8 {
        NO_TESTS
    }
}

/// Gives each case that was not listed the name of a missing case of its function. The id of a parameter may depend on
/// the time or on the hash seed. Returns false if a failure is left without a name.
fn match_names(tests: &[&Test], cases: &mut [Case]) -> bool {
    let function_of = |name: &str| {
        let (file, rest) = name.split_once("::").unwrap_or((name, ""));
        (file.to_owned(), rest.split('[').next().unwrap_or(rest).to_owned())
    };
    let found = BTreeSet::from_iter(cases.iter().map(|it| &it.name));
    let mut missing = BTreeMap::<_, VecDeque<_>>::new();
    for test in tests.iter().filter(|it| !found.contains(&it.name)) {
        missing.entry(function_of(&test.name)).or_default().push_back(&test.name);
    }
    let listed = BTreeSet::from_iter(tests.iter().map(|it| &it.name));
    let is_green = |case: &Case| case.verdict.is_some_and(|it| it != Verdict::Failed);
    let mut unlisted = Vec::from_iter(cases.iter_mut().filter(|it| !listed.contains(&it.name)));
    unlisted.sort_by_key(|case| is_green(case));
    unlisted.into_iter().all(|case| {
        let name = missing.get_mut(&function_of(&case.name)).and_then(VecDeque::pop_front);
        name.map(|name| case.name.clone_from(name)).is_some() || is_green(case)
    })
}

/// Returns what a test has printed before the event in a line, and that event.
pub(super) fn split(line: &str) -> (&str, Option<Event>) {
    let found = line.rsplit_once(EVENT);
    let found = found.and_then(|(text, event)| Some((text, serde_json::from_str(event).ok()?)));
    found.map_or((line, None), |(text, event)| (text, Some(event)))
}

fn event_in(line: &str) -> Option<Event> {
    split(line).1
}
