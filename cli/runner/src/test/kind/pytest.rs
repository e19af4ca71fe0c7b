//! Suites of pytest 7 or newer. `pytest.py` runs it, and reports events.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs;
use std::path::Path;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use mesh_recorder::{SECTION_MARK, VARIABLE_PROBE};
use serde::Deserialize;

use super::{Case, Kind, Lanes, Seat, Suite, Test, Transcript, Verdict, followed_by, for_people};
use crate::test::TestOptions;

/// The program for `python3 -c`. The probe and `ties.py` get namespaces of their own.
static DRIVER: LazyLock<String> = LazyLock::new(|| {
    let parts = [
        include_str!("pytest_inputs.py"),
        "exec(r'''",
        VARIABLE_PROBE,
        "\nreport_to_recorder()''', {})\n",
        "if b'MESH_PROJECT_ROOT' in sys.modules['os'].environ._data: exec(r'''",
        include_str!("ties.py"),
        "''', {})\n",
        include_str!("pytest_start.py"),
        include_str!("pytest_changes.py"),
        include_str!("pytest_neighbours.py"),
        include_str!("pytest_reports.py"),
        include_str!("pytest.py"),
    ];
    parts.concat()
});

/// Position of the first argument of the driver in its command.
const MARK_AT: usize = 3;

/// Character before each event.
pub(super) const EVENT: char = '\x1e';

/// Exit status of pytest without tests.
const NO_TESTS: u8 = 5;

#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
enum Event {
    Test(Test),
    /// Reason why one process has to run all tests.
    OnePiece(String),
    /// That reason is a report which can also be merged from parts.
    Mergeable,
    /// The part of the current file.
    Part(String),
    /// Name of a file that could not be loaded, and the error.
    Broken(String, String),
    /// The output of the lane at this position follows.
    Lane(usize),
    /// The tests of another file follow.
    File,
    /// The tests of this file begin again.
    Again,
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
        .filter_map(|it| it.ok()?.file_name().into_string().ok());
    ["pyproject.toml", "setup.cfg", "tox.ini"].iter().any(names_it)
        || names.any(|name| {
            matches!(&*name, "pytest.ini" | "conftest.py")
                || name.starts_with("test_") && name.ends_with(".py")
        })
}

/// Returns the suite that these paths and arguments select.
pub(super) fn suite(arguments: Vec<OsString>, directory: &Path) -> Suite {
    let mut suite = Suite::new("pytest".as_ref(), Pytest(arguments), directory);
    // Tests may be numbered in the order of a set. A name has to mean the same test in every process.
    let seed =
        std::env::var("PYTHONHASHSEED").ok().and_then(|it| it.parse::<u32>().ok()).unwrap_or(0);
    suite.listing.environment.insert("PYTHONHASHSEED".into(), seed.to_string().into());
    suite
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
        self.run_all(&[(tests.to_vec(), seat)])
    }

    fn lanes(&self) -> Option<&dyn Lanes> {
        Some(self)
    }

    fn transcript(&self, _: &[&Test], output: &str, _: Option<u8>) -> Transcript {
        let (mut cases, mut section) = (Vec::<Case>::new(), 0);
        for line in output.split_inclusive('\n') {
            match (event_in(line), cases.last_mut().filter(|case| case.verdict.is_none())) {
                (Some(Event::File), _) => section += 1,
                (Some(Event::Again), _) => cases.retain(|case| case.section < section),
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
                }
                (None, Some(case)) => case.output.push_str(line),
                _ => {}
            }
        }
        Transcript { cases, has_stray_failure: false }
    }

    fn reason_for_one_piece(&self, listing: &str) -> Option<String> {
        let mut events = listing.lines().filter_map(event_in);
        events
            .find_map(|event| if let Event::OnePiece(reason) = event { Some(reason) } else { None })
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

    fn fails_fast(&self) -> bool {
        self.0.iter().filter_map(|word| word.to_str()?.strip_prefix('-')).any(|option| {
            matches!(option, "-exitfirst" | "-maxfail=1")
                || option.contains('x') && option.chars().all(|letter| "lqsvx".contains(letter))
        })
    }

    fn empty_code(&self) -> u8 {
        NO_TESTS
    }
}

impl Lanes for Pytest {
    fn run_all(&self, shards: &[(Vec<&Test>, Seat)]) -> Vec<OsString> {
        let Seat { width, run, patience, .. } = shards[0].1;
        let numbers = Vec::from_iter(shards.iter().map(|(_, seat)| seat.number.to_string()));
        let seconds = patience.map_or(f64::INFINITY, |it| it.as_secs_f64());
        let seat = format!("{} {} {run:032x} {seconds}", numbers.join(","), width.max(1));
        let mut pairs = Vec::new();
        for (lane, (tests, _)) in shards.iter().enumerate() {
            for (at, test) in tests.iter().enumerate() {
                let file = match at > 0 && tests[at - 1].file == test.file {
                    true if test.is_tied => "+",
                    true => "",
                    false if lane > 0 => "|",
                    false => test.file.as_deref().unwrap_or_default(),
                };
                pairs.extend([file, &test.name]);
            }
        }
        let start = ["python3", "-c", &DRIVER, SECTION_MARK, &seat, &(pairs.len() / 2).to_string()];
        followed_by(&followed_by(&start.map(OsString::from), pairs), &self.0)
    }

    fn outputs(&self, output: &str) -> BTreeMap<usize, String> {
        let (mut outputs, mut lane) = (BTreeMap::<_, String>::new(), None);
        for line in output.split_inclusive('\n') {
            if let Some(Event::Lane(next)) = event_in(line) {
                lane = Some(next);
            } else if let Some(lane) = lane {
                outputs.entry(lane).or_default().push_str(line);
            }
        }
        outputs
    }
}

fn event_in(line: &str) -> Option<Event> {
    serde_json::from_str(line.rsplit_once(EVENT)?.1).ok()
}
