//! Kinds of suites: how each lists its tests, runs some of them, and reports their verdicts.

mod cargo;
mod ctest;
mod doctests;
mod gtest;
mod libtest;
mod lines;
mod others;
mod pytest;

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

pub use mesh_events::Verdict;
use mesh_protocol::disclosure::Environment;
use mesh_recorder::{BuildError, ErrorKind, Outlines, RecordedCommand};
use serde::{Deserialize, Serialize};

pub use self::lines::SKIPPED;
pub(super) use self::pytest::EVENT;
use super::{TestError, TestOptions};
use crate::SessionOptions;

/// Exit status of a run without a failure.
pub(super) const SUCCESS: u8 = 0;

/// One test.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Test {
    pub(super) name: String,
    /// The file that has to be loaded for it, or its definition. Tests of one file stay in their order.
    pub(super) file: Option<String>,
    /// It may share a state with the previous test, so that they only run together.
    pub(super) is_tied: bool,
    /// Number of the tests in its file, if it is the first one.
    pub(super) count: usize,
    /// Its marks skip it on this machine, or allow it to fail.
    pub(super) is_marked: bool,
    /// Names of the tests that run whenever it does. They set up and clean up its fixtures.
    pub(super) needs: Vec<String>,
    /// Names of things that only one command may use at a time.
    pub(super) locks: Vec<String>,
    /// Number of cores that its command uses, if there are several.
    pub(super) cores: usize,
    /// No other command may run beside it.
    pub(super) is_alone: bool,
}

impl Test {
    pub(super) fn named(name: impl Into<String>) -> Self {
        Self { name: name.into(), ..Self::default() }
    }

    /// Returns the only test of a program that lists none. Its exit status is the verdict.
    fn whole() -> Self {
        Self::named("(whole program)")
    }
}

fn is_whole(tests: &[&Test]) -> bool {
    tests == [&Test::whole()]
}

/// A test that has begun, according to the output of its runner.
#[derive(Clone, PartialEq, Debug, Default)]
pub(super) struct Case {
    pub(super) name: String,
    /// None if the runner ended first.
    pub(super) verdict: Option<Verdict>,
    pub(super) time: Option<Duration>,
    pub(super) output: String,
    /// Its section of the trace.
    pub(super) section: usize,
    pub(super) remarks: Remarks,
    /// It is no test of the list, but a file that could not be loaded.
    pub(super) is_outside: bool,
    /// Contribution of its process to the [reports](super::reports) of the runner.
    pub(super) part: Option<Arc<str>>,
}

/// The remarks about one test, or about the listing.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub(super) struct Remarks {
    pub(super) printed: String,
    pub(super) warnings: Vec<String>,
}

/// Output of a runner.
#[derive(Clone, PartialEq, Debug, Default)]
pub(super) struct Transcript {
    pub(super) cases: Vec<Case>,
    /// Something has failed outside of all tests, such as a shared fixture.
    pub(super) has_stray_failure: bool,
}

impl Transcript {
    fn of_whole(output: &str, code: Option<u8>) -> Self {
        let verdict = code.map(|code| if code == 0 { Verdict::Passed } else { Verdict::Failed });
        Self::of_one(&Test::whole(), verdict, output)
    }

    /// Returns the transcript of a command that is one test.
    fn of_one(test: &Test, verdict: Option<Verdict>, output: &str) -> Self {
        let case =
            Case { name: test.name.clone(), verdict, output: output.to_owned(), ..Case::default() };
        Self { cases: vec![case], has_stray_failure: false }
    }
}

/// Facts that a command learns about its place among the others. Those of a submitted job get the default.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Seat {
    /// A number that no other running command has.
    pub(super) number: usize,
    /// Number of commands that can run at the same time.
    pub(super) width: usize,
    /// Number of cores that it may use.
    pub(super) cores: usize,
    /// A random number that all commands of the run have in common.
    pub(super) run: u64,
    /// Time after which it should leave its other files to further commands.
    pub(super) patience: Option<Duration>,
    /// Time limit of each of its tests.
    pub(super) timeout: Option<Duration>,
}

/// A kind of test suite. Its commands print everything to one stream.
pub(super) trait Kind {
    /// Returns the command that lists the tests.
    fn list(&self) -> Vec<OsString>;

    /// Parses the output of that command.
    fn tests(&self, output: &str) -> Vec<Test>;

    /// Returns the command that runs these tests, one after the other.
    fn run(&self, tests: &[&Test]) -> Vec<OsString>;

    /// Returns the same for a command that knows its place among the others.
    fn run_at(&self, tests: &[&Test], _: Seat) -> Vec<OsString> {
        self.run(tests)
    }

    /// Returns true if that command applies the time limit of its seat to each test.
    fn limits_time(&self) -> bool {
        false
    }

    /// Parses the output of a command that runs tests. `code` is its exit status, unless a signal ended it.
    fn transcript(&self, tests: &[&Test], output: &str, code: Option<u8>) -> Transcript;

    /// Returns true for a line without which that transcript could have other verdicts.
    fn is_progress(&self, _line: &str) -> bool {
        false
    }

    /// Returns the remarks in the output of the listing.
    fn remarks(&self, _listing: &str) -> Remarks {
        Remarks::default()
    }

    /// Returns the command for [`Outlines`], if the runner reports the code that tests use.
    fn outline(&self) -> Option<Vec<OsString>> {
        None
    }

    /// Returns the reason why one command has to run all tests, such as a report that it writes. `listing` is the
    /// output of the command that lists them.
    fn reason_for_one_piece(&self, _listing: &str) -> Option<String> {
        None
    }

    /// Returns the number of failures that end the run, if the listing has one.
    fn failures_max(&self, _listing: &str) -> Option<usize> {
        None
    }

    /// Returns true if the only such reason is a report that [`Kind::merge`] can write.
    fn is_mergeable(&self, _listing: &str) -> bool {
        false
    }

    /// Returns the command that writes the reports for the [parts](super::reports) in a file.
    fn merge(&self, _parts: &Path) -> Vec<OsString> {
        self.list()
    }

    /// Returns the command that runs all tests in one piece. With `is_complete`, these tests are all that were listed.
    fn run_in_one_piece(
        &self,
        tests: &[&Test],
        _is_complete: bool,
        _: &TestOptions,
    ) -> Vec<OsString> {
        self.run(tests)
    }

    /// Returns the part of its output that has reports for people.
    fn summary(&self, _output: &str) -> String {
        String::new()
    }

    /// Returns true if a test can look at its surroundings, and then skip itself.
    fn skips_at_run_time(&self) -> bool {
        true
    }

    /// Returns false if each command runs all tests, whichever it is asked for.
    fn is_divisible(&self) -> bool {
        true
    }

    /// Returns the test that stands for all if the listing fails; none if that is an error.
    fn without_list(&self) -> Option<Test> {
        None
    }

    /// Returns the number of tests that may run at the same time, if the user has set it.
    fn limit(&self, _: &Environment) -> Option<usize> {
        None
    }

    /// Returns true if one command can run several tests that are not tied.
    fn runs_several(&self) -> bool {
        true
    }

    /// Returns true if the arguments of the user ask to stop at the first failure.
    fn fails_fast(&self) -> bool {
        false
    }

    /// Returns the exit status of a run in which a test has failed.
    fn failure_code(&self) -> u8 {
        1
    }

    /// Returns the exit status of a run without tests.
    fn empty_code(&self) -> u8 {
        SUCCESS
    }
}

/// The tests of one program.
pub(super) struct Suite {
    pub(super) name: String,
    pub(super) kind: Box<dyn Kind>,
    /// The command that lists the tests. Those that run them have the same directory and environment.
    pub(super) listing: RecordedCommand,
    /// Further variables of these commands, which are new in each call. No verdict depends on them.
    pub(super) seeds: Environment,
}

impl Suite {
    pub(super) fn outlines(&self) -> Option<Outlines> {
        Some(Outlines::of(RecordedCommand { words: self.kind.outline()?, ..self.listing.clone() }))
    }

    fn new(name: &Path, kind: impl Kind + 'static, directory: &Path) -> Self {
        let listing = RecordedCommand::new(kind.list(), directory.to_owned());
        Self {
            name: name.display().to_string(),
            kind: Box::new(kind),
            listing,
            seeds: Environment::new(),
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Named {
    Ctest,
    Gtest,
    Libtest,
    Pytest,
    Lines,
}

const KINDS: [(&str, Named); 5] = [
    ("ctest", Named::Ctest),
    ("gtest", Named::Gtest),
    ("libtest", Named::Libtest),
    ("pytest", Named::Pytest),
    ("lines", Named::Lines),
];

/// The suites that a command line means.
pub(super) struct Selection {
    paths: Vec<(PathBuf, Named)>,
    /// Number of those that it has as words.
    given: usize,
}

impl Selection {
    pub(super) fn of(options: &TestOptions) -> Result<Self, BuildError> {
        let named =
            KINDS.iter().find(|(name, _)| options.paths.first().is_some_and(|it| it == *name));
        let given = &options.paths[usize::from(named.is_some())..];
        let may_be_ctest = given.is_empty() && named.is_none_or(|(_, kind)| *kind == Named::Ctest);
        let build = if may_be_ctest { build_directory(named.is_some())? } else { None };
        let here = [build.unwrap_or_else(|| PathBuf::from("."))];
        let mut paths = Vec::new();
        for path in if given.is_empty() { &here } else { given } {
            paths.push((path.clone(), named.map_or_else(|| kind_of(path), |(_, kind)| Ok(*kind))?));
        }
        Ok(Self { paths, given: given.len() })
    }

    /// Returns the other runners of the project with their commands, unless the command line has chosen the tests.
    pub(super) fn left_out(&self, options: &TestOptions) -> Vec<(&'static str, &'static str)> {
        let is_chosen = self.given < options.paths.len();
        let mut all =
            Vec::from_iter(self.paths.iter().filter(|_| !is_chosen).flat_map(|(path, kind)| {
                others::runners_in(if self.given == 0 { Path::new(".") } else { path }, Some(*kind))
            }));
        all.dedup();
        all
    }
}

impl TestOptions {
    /// Adds options for the program that would run the first suite without mesh: Cargo, pytest, CTest or a test program.
    pub fn with_runner_options(mut self, words: &[OsString]) -> Result<Self, BuildError> {
        let Some(first) = words.first() else { return Ok(self) };
        let suites = Selection::of(&self)?.paths;
        // These would ignore a misspelled option of mesh.
        let unknown = suites.iter().find_map(|(_, kind)| match kind {
            Named::Lines => Some(first),
            Named::Gtest => words.iter().find(|it| !it.as_encoded_bytes().starts_with(b"--gtest_")),
            Named::Ctest | Named::Libtest | Named::Pytest => None,
        });
        if let Some(word) = unknown {
            return Err(BuildError::new(
                ErrorKind::Usage,
                format!("unknown option {}", word.display()),
            )
            .hint("`mesh help test` lists the options; those for the test programs follow --"));
        }
        match suites.first() {
            Some((path, Named::Libtest)) if path.is_dir() => self.cargo.extend_from_slice(words),
            _ => self.arguments = [words, &self.arguments].concat(),
        }
        Ok(self)
    }
}

/// Returns the suites that the command line names. Cargo builds those of a package.
pub(super) fn suites(
    selection: &Selection,
    options: &TestOptions,
    builder: &[OsString],
    places: &SessionOptions,
) -> Result<Vec<Suite>, TestError> {
    let directory = &places.directory;
    let (mut suites, mut of_pytest) = (Vec::new(), Vec::new());
    for (path, kind) in &selection.paths {
        let (file, arguments) = (directory.join(path), &options.arguments[..]);
        match kind {
            Named::Pytest => of_pytest.push(path.into()),
            Named::Libtest if path.is_dir() => {
                suites.extend(cargo::suites(path, &places.home, options, builder)?)
            }
            Named::Ctest => {
                let listed = path.join(ctest::TEST_FILE);
                listed.metadata().map_err(BuildError::io(&listed))?;
                suites.push(ctest::suite(
                    path,
                    &file.canonicalize().map_err(BuildError::io(path))?,
                    arguments,
                ));
            }
            _ if path.metadata().map_err(BuildError::io(path))?.is_dir() => {
                let text = format!("{} is a directory", path.display());
                return Err(BuildError::new(ErrorKind::Usage, text)
                    .hint("name a file with tests")
                    .into());
            }
            Named::Libtest => {
                suites.push(Suite::new(path, libtest::Libtest::new(file, arguments), directory))
            }
            Named::Gtest => {
                let mut suite = Suite::new(path, gtest::Gtest::new(file, arguments)?, directory);
                let hides = |name: &OsString| gtest::HIDING_VARIABLES.iter().any(|it| name == it);
                suite.listing.environment.retain(|name, _| !hides(name));
                suites.push(suite);
            }
            Named::Lines => {
                suites.push(Suite::new(path, lines::Lines::new(file, arguments), directory))
            }
        }
    }
    if !of_pytest.is_empty() {
        // Without paths, the configuration of pytest selects them.
        of_pytest.truncate(selection.given);
        suites.push(pytest::suite([&of_pytest[..], &options.arguments].concat(), directory));
    }
    Ok(suites)
}

/// Returns the build directory in this one, if this is a project of CMake, and no other suite is meant.
fn build_directory(is_named: bool) -> Result<Option<PathBuf>, BuildError> {
    let here = Path::new(".");
    let has_other = here.join("Cargo.toml").exists() || pytest::is_in(here);
    let is_source = here.join("CMakeLists.txt").exists() && !here.join(ctest::TEST_FILE).exists();
    if !is_source || has_other && !is_named {
        return Ok(None);
    }
    let below = here.read_dir().map_err(BuildError::io(here))?.flatten();
    let mut builds = below
        .map(|it| PathBuf::from(it.file_name()))
        .filter(|it| it.join(ctest::TEST_FILE).exists());
    match (builds.next(), builds.next()) {
        (Some(_), Some(_)) => {
            Err(BuildError::new(ErrorKind::Usage, "there are several build directories")
                .hint("name one: mesh test DIRECTORY"))
        }
        (only, _) => Ok(only),
    }
}

/// Advice for a path that is no suite.
const SUITES: &str = "`mesh test` takes a suite, not a command, and --filter TEXT selects tests
without arguments it finds the suite; or name its kind: mesh test ctest|gtest|libtest|pytest PATH
for other tests: `mesh make test`, `mesh run -- COMMAND`, or `mesh test lines FILE` with one command in each line";

/// Recognises a suite without running it: a program that is none may do anything.
fn kind_of(path: &Path) -> Result<Named, BuildError> {
    let text = path.to_string_lossy();
    let kind = if text.ends_with(".py") || text.contains(".py::") {
        Some(Named::Pytest)
    } else if path.join(ctest::TEST_FILE).exists() {
        Some(Named::Ctest)
    } else if path.is_dir() {
        let path = path.canonicalize().map_err(BuildError::io(path))?;
        // The nearest project is meant, also if mesh cannot run its tests.
        let nearest = path.ancestors().find(|it| others::is_project(it));
        nearest.and_then(|directory| {
            let is_package = directory.join("Cargo.toml").exists();
            is_package
                .then_some(Named::Libtest)
                .or(pytest::is_in(directory).then_some(Named::Pytest))
        })
    } else if matches!(path.try_exists(), Ok(false)) {
        let error =
            BuildError::new(ErrorKind::NotFound, format!("{text}: No such file or directory"));
        return Err(error.hint(SUITES));
    } else {
        let program = std::fs::read(path).map_err(BuildError::io(path))?;
        let marks = [
            ("gtest_", Named::Gtest),
            ("_ZN7testing4Test", Named::Gtest),
            (libtest::MARK, Named::Libtest),
        ];
        let is_marked =
            |(mark, _): &(&str, Named)| memchr::memmem::find(&program, mark.as_bytes()).is_some();
        marks
            .into_iter()
            .rfind(is_marked)
            .map(|(_, kind)| kind)
            .filter(|_| program.starts_with(b"\x7fELF"))
    };
    kind.ok_or_else(|| {
        let known = others::runners_in(path, None).into_iter();
        let known = known.map(|(runner, command)| format!("; for {runner}, use `{command}`"));
        let text = format!("cannot recognise a test suite in {text}{}", String::from_iter(known));
        BuildError::new(ErrorKind::Usage, text).hint(SUITES)
    })
}

/// Returns true if a program contains a text; nothing if it is not compiled, or cannot be read.
fn has_mark(program: &Path, mark: &str) -> Option<bool> {
    let bytes = std::fs::read(program).ok().filter(|bytes| bytes.starts_with(b"\x7fELF"))?;
    Some(memchr::memmem::find(&bytes, mark.as_bytes()).is_some())
}

/// Returns a reason for one piece if each process of a program writes a profile, as it does for `llvm-cov`.
fn writes_profile(program: &Path) -> Option<String> {
    let is_wanted = has_mark(program, "__llvm_prf_cnts")
        .unwrap_or_else(|| std::env::var_os("LLVM_PROFILE_FILE").is_some());
    is_wanted.then(|| "it measures coverage".to_owned())
}

/// Returns the words of a command, followed by more.
fn followed_by<T: Into<OsString>>(
    words: &[OsString],
    more: impl IntoIterator<Item = T>,
) -> Vec<OsString> {
    words.iter().cloned().chain(more.into_iter().map(Into::into)).collect()
}

/// Returns the output of a runner without the lines that are meant for mesh.
pub(super) fn for_people(output: &str) -> String {
    output.split_inclusive('\n').map(|line| pytest::split(line).0).collect()
}
