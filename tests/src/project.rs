//! A project that is built repeatedly at the same absolute path, plainly and with `mesh`.
//!
//! The path matters because `-g` and `__FILE__` write it into objects. Both builds therefore use one
//! directory, which is emptied and filled again in between, with the same times on the sources.

use std::fs::{self, File, FileTimes, Permissions};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, SystemTime};

use crate::load::{self, Load};
use crate::{Finished, MeshHome, Report, Snapshot, binary, finished, skip};

/// Modification time of the sources of [`Project::made`]: a day in 2004. With the time that files have in a sandbox, tests
/// would miss what depends on it.
const SOURCE_TIME: Duration = Duration::from_secs(1_100_000_000);

/// The sources of a project, and the directory in which they are built.
pub struct Project {
    place: tempfile::TempDir,
    /// Path of the directory below `place` in which builds run.
    name: &'static str,
    pristine: PathBuf,
    environment: Vec<(String, String)>,
    ignored: Vec<&'static str>,
    mesh_options: Vec<&'static str>,
}

/// The way in which a build command runs.
#[derive(Clone, Copy)]
pub enum With<'a> {
    /// Without mesh.
    Plain,
    /// `mesh build`.
    Lazy(&'a MeshHome),
    /// `mesh build --eager`.
    Eager(&'a MeshHome),
    /// `mesh build --slots 0`: on other members, if there are any.
    Elsewhere(&'a MeshHome),
}

/// The result of one build command.
#[derive(Debug)]
pub struct Built {
    /// Its status and output.
    pub finished: Finished,
    /// The files in the project's directory after it.
    pub snapshot: Snapshot,
    /// The report of mesh, if mesh ran the command.
    pub report: Option<Report>,
}

impl Project {
    /// Returns the project of that name in `tests/projects`.
    pub fn own(name: &str) -> Self {
        Self::of(Path::new(env!("CARGO_MANIFEST_DIR")).join("projects").join(name))
    }

    /// Returns a Debian source package that `tests/prepare/sources` has fetched.
    ///
    /// Skips the test and returns `None` if the package is missing.
    #[track_caller]
    pub fn source(package: &str) -> Option<Self> {
        let sources = target().join("sources");
        let found = sources.join(package);
        if found.is_dir() {
            return Some(Self::of(found));
        }
        let why = fs::read_to_string(sources.join(format!("{package}.missing")))
            .unwrap_or_else(|_| "run tests/prepare/sources".to_owned());
        skip::missing(format_args!("the source of {package} is missing: {}", why.trim()));
        None
    }

    /// Creates a project of these files (path and text), all with the same old time. Files that begin with
    /// `#!` are executable.
    pub fn made<P: AsRef<str>, T: AsRef<str>>(files: impl IntoIterator<Item = (P, T)>) -> Self {
        let place = new_place();
        let pristine = place.path().join("pristine");
        fs::create_dir(&pristine).expect("a directory can be made");
        for (path, text) in files {
            write_source(&pristine.join(path.as_ref()), text.as_ref());
        }
        Self::at(place, pristine)
    }

    /// Creates a project of this many similar compiles. A different `ROUND`, as in `make ROUND=7`, gives
    /// different thunks.
    pub fn units(count: usize) -> Self {
        let unit = |at| (format!("unit{at}.c"), format!("int unit{at} = ROUND;\n"));
        let objects: Vec<String> = (0..count).map(|at| format!("unit{at}.o")).collect();
        let rule = "%.o: %.c\n\tgcc -DROUND=$(ROUND) -c $<\n";
        let makefile = format!("all: {}\n{rule}", objects.join(" "));
        Self::made((0..count).map(unit).chain([("Makefile".to_owned(), makefile)]))
    }

    /// Returns the project in this directory, which is copied and never changed.
    pub fn of(pristine: PathBuf) -> Self {
        Self::at(new_place(), pristine)
    }

    fn at(place: tempfile::TempDir, pristine: PathBuf) -> Self {
        fs::create_dir(place.path().join("home")).expect("a home can be made");
        let (environment, ignored, mesh_options) = Default::default();
        let name = "project";
        let project = Self { place, name, pristine, environment, ignored, mesh_options };
        project.reset();
        project
    }

    /// Returns the directory in which builds run.
    pub fn directory(&self) -> PathBuf {
        self.place.path().join(self.name)
    }

    /// Moves the directory in which builds run to another name, which may have several components.
    pub fn in_place(mut self, name: &'static str) -> Self {
        fs::remove_dir_all(self.directory()).expect("a directory can be removed");
        self.name = name;
        self.reset();
        self
    }

    /// Sets a variable for the build commands.
    pub fn set(&mut self, key: &str, value: impl Into<String>) {
        self.environment.push((key.to_owned(), value.into()));
    }

    /// Leaves a relative path out of the snapshots.
    pub fn ignore(&mut self, path: &'static str) {
        self.ignored.push(path);
    }

    /// Adds an option of mesh to every build.
    pub fn mesh_option(&mut self, option: &'static str) {
        self.mesh_options.push(option);
    }

    /// Returns the parent of the directory in which builds run.
    pub fn outside(&self) -> &Path {
        self.place.path()
    }

    /// Restores the directory to the sources alone, with their times.
    pub fn reset(&self) {
        let directory = self.directory();
        if directory.exists() {
            fs::remove_dir_all(&directory).expect("a directory can be removed");
        }
        copy_tree(&self.pristine, &directory);
    }

    /// Runs a line of shell in the sources. [`Project::reset`] restores its result from now on.
    #[must_use]
    pub fn configured(mut self, line: &str) -> Self {
        self.reset();
        self.pristine = self.place.path().join("configured");
        self.edit(&format!("{line}\ncp -a . '{}'", self.pristine.display()));
        self
    }

    /// Returns a snapshot of the directory.
    pub fn snapshot(&self) -> Snapshot {
        Snapshot::take(&self.directory(), &self.ignored)
    }

    /// Returns a command that runs in the directory with a fixed environment.
    pub fn command(&self, program: impl AsRef<std::ffi::OsStr>) -> Command {
        let mut command = Command::new(program);
        let path = std::env::var_os("PATH").unwrap_or_default();
        command.current_dir(self.directory()).stdin(Stdio::null()).env_clear();
        command
            .env("PATH", path)
            .env("LANG", "C.UTF-8")
            .env(load::VARIABLE, Load::Idle.path())
            .env("HOME", self.place.path().join("home"));
        command.envs(self.environment.iter().cloned());
        command
    }

    /// Returns the build command `line` (words between spaces) as `with` runs it.
    pub fn build_command(&self, with: With<'_>, line: &str) -> Command {
        let words = line.split_whitespace();
        let (mesh, options): (_, &[&str]) = match with {
            With::Plain => {
                let mut words = words;
                let mut command = self.command(words.next().expect("a command has a word"));
                command.args(words);
                return command;
            }
            With::Lazy(mesh) => (mesh, &[]),
            With::Eager(mesh) => (mesh, &["--eager"]),
            With::Elsewhere(mesh) => (mesh, &["--slots", "0"]),
        };
        let mut command = self.command(binary());
        command.env("MESH_HOME", mesh.home()).args(["build", "--report"]).arg(self.report_path());
        command.args(options).args(&self.mesh_options).arg("--").args(words);
        command
    }

    /// Returns the path to which builds write their report.
    pub fn report_path(&self) -> PathBuf {
        self.place.path().join("report.json")
    }

    /// Runs a build command and waits for it.
    pub fn build(&self, with: With<'_>, line: &str) -> Built {
        let mut command = self.ready(with, line);
        self.built(with, finished(command.output().expect("a build command starts")))
    }

    /// Prepares a build command that the caller starts at once. [`Project::built`] takes its result.
    pub fn ready(&self, with: With<'_>, line: &str) -> Command {
        let _ = fs::remove_file(self.report_path());
        self.wait_for_a_later_time();
        self.build_command(with, line)
    }

    /// Returns the result of a build command that has ended.
    pub fn built(&self, with: With<'_>, finished: Finished) -> Built {
        let report = match with {
            With::Plain => None,
            _ if self.report_path().exists() => Some(Report::read(&self.report_path())),
            _ => panic!("mesh wrote no report: {finished:#?}"),
        };
        Built { finished, snapshot: self.snapshot(), report }
    }

    /// Edits the sources as a user does: runs a line of shell in the directory, which must succeed.
    #[track_caller]
    pub fn edit(&self, line: &str) {
        self.wait_for_a_later_time();
        finished(self.command("sh").args(["-ec", line]).output().expect("sh starts")).ok();
    }

    /// Waits until new files get a later time than existing ones, even where the clock of the file system
    /// ticks slowly. `make` compares these times.
    fn wait_for_a_later_time(&self) {
        let probe = self.place.path().join("clock");
        let now = || {
            fs::write(&probe, "tick").expect("a file can be written");
            fs::metadata(&probe).and_then(|found| found.modified()).expect("files have times here")
        };
        let before = now();
        while now() <= before {}
    }
}

impl Built {
    /// Fails the test unless the build succeeded.
    #[track_caller]
    pub fn ok(self) -> Self {
        assert_eq!(self.finished.code, Some(0), "{:#?}", self.finished);
        self
    }

    /// Returns the report of mesh, which must have run the build.
    #[track_caller]
    pub fn report(&self) -> &Report {
        self.report.as_ref().expect("mesh ran this build")
    }
}

/// Returns the directory `target` of this build.
pub fn target() -> PathBuf {
    let profile = binary();
    let target = profile.ancestors().nth(2).expect("the binary is in target/PROFILE");
    target.to_owned()
}

fn new_place() -> tempfile::TempDir {
    let temporary = target().join("tmp");
    fs::create_dir_all(&temporary).expect("target/tmp can be made");
    // Keeps the settings of this checkout away from the projects, which run with the defaults.
    let settings = temporary.join(".mesh.toml");
    File::options().append(true).create(true).open(settings).expect("a file can be made");
    // The checkout around them ignores them, which would make their files private.
    let tag = "Signature: 8a477f597d28d172789f06886806bc55\n";
    fs::write(temporary.join("CACHEDIR.TAG"), tag).expect("a file can be made");
    // Not below /tmp, because mesh treats sources there as probes.
    let place = tempfile::Builder::new().prefix("project").tempdir_in(temporary);
    place.expect("a temporary directory can be made")
}

fn write_source(path: &Path, text: &str) {
    fs::create_dir_all(path.parent().expect("a source is in a directory"))
        .expect("a directory can be made");
    fs::write(path, text).expect("a source can be written");
    let mode = if text.starts_with("#!") { 0o755 } else { 0o644 };
    fs::set_permissions(path, Permissions::from_mode(mode)).expect("a mode can be set");
    let file = File::options().append(true).open(path).expect("a source can be opened");
    let modified = SystemTime::UNIX_EPOCH + SOURCE_TIME;
    file.set_times(FileTimes::new().set_modified(modified)).expect("times can be set");
}

fn copy_tree(from: &Path, to: &Path) {
    fs::create_dir_all(to).expect("a directory can be made");
    for entry in fs::read_dir(from).expect("a directory can be read") {
        let entry = entry.expect("an entry can be read");
        let (source, copy) = (entry.path(), to.join(entry.file_name()));
        let metadata = fs::symlink_metadata(&source).expect("what is listed is there");
        if metadata.is_dir() {
            copy_tree(&source, &copy);
        } else if metadata.is_symlink() {
            let target = fs::read_link(&source).expect("a link can be read");
            symlink(target, &copy).expect("a link can be made");
        } else {
            fs::copy(&source, &copy).expect("a file can be copied");
            let modified = metadata.modified().expect("files have times here");
            let times = FileTimes::new().set_modified(modified);
            let file = File::options().append(true).open(&copy).expect("a copy can be opened");
            file.set_times(times).expect("times can be set");
        }
    }
}
