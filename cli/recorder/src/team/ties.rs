//! Ties: signs in the system calls of a command that its result depends on more than the files that it reads.
//!
//! They become *marks*: observations of absent paths below [`MARKS`]. Marks always hold, and travel with the other
//! observations, also in the report of another member. A program can make one itself, by looking at its path.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::{OsStr, OsString};
use std::fmt::Display;
use std::os::unix::ffi::OsStrExt;
use std::path::{Component, Path, PathBuf};

use mesh_frontend::{Tool, libraries_of, uses_origin};
use mesh_protocol::disclosure::{Environment, ROOT_VARIABLE};
use mesh_watch::process::ancestors::{ancestors, process_of};
use mesh_watch::process::interpreter;
use mesh_watch::{Change, Pid, SystemCall, read_arguments};
use serde::{Deserialize, Serialize};

use super::content::Loaded;
use super::places::Places;
use super::signs;
use crate::chance::source_of;
use crate::generators::is_generator;
use crate::observation::{DIRECTORY, LINK, Status};
use crate::paths::absolute;
use crate::scripts::{self, Language};
use crate::system::{self, Habits, Times};

/// Beginning of the path of a mark. Three lines follow: its kind, the test function to which it applies (or nothing),
/// and its text.
const MARKS: &str = "/.mesh/team/";

/// Programs that treat their arguments as text, so that a path among them counts by its letters.
const TEXT_TOOLS: &[&str] =
    &["[", "dirname", "echo", "expr", "printf", "readlink", "realpath", "test"];

/// Characters at which a path ends inside of a word.
const SEPARATORS: &[u8] = b" \t\n'\"<>|;&()=,:";

/// Property that a member must have in common with the one that ran a command.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub(super) enum Tie {
    Path,
    Home,
    User,
    /// Being root, or not.
    Root,
    Machine,
    /// The text of `PATH`.
    Search,
    /// The modification times of the files. They are compared one by one.
    Times,
}

impl Tie {
    const ALL: [(Self, &str, &str); 7] = [
        (Self::Path, "path", "the path of the project"),
        (Self::Home, "home", "the home directory"),
        (Self::User, "user", "the user"),
        (Self::Root, "root", "the rights of root"),
        (Self::Machine, "machine", "the machine"),
        (Self::Search, "search", "the variable PATH"),
        (Self::Times, "times", "the times of files"),
    ];

    /// Returns the words for it in a message.
    pub(super) fn subject(self) -> &'static str {
        Self::ALL[self as usize].2
    }
}

/// A fact about a command that no observation of a file has.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Mark {
    /// A tie, the test function to which it applies (empty for all), and the reason.
    Tie(Tie, String, String),
    /// A file was executed, or loaded as a library.
    Loaded(PathBuf),
    /// A file was opened in another way.
    Read(PathBuf),
    /// A path in the home or in `PATH` was looked up. An observation has only the first step that is missing.
    Wanted(PathBuf),
    /// A program has this path of the project in an argument.
    Word(PathBuf),
    /// Python has run.
    Python,
}

/// Returns true for the path of a mark.
pub(crate) fn is_mark(path: &Path) -> bool {
    path.as_os_str().as_bytes().starts_with(MARKS.as_bytes())
}

impl Mark {
    fn path(&self) -> PathBuf {
        let (kind, scope, text): (&str, &str, &OsStr) = match self {
            Self::Tie(tie, scope, reason) => (Tie::ALL[*tie as usize].1, scope, reason.as_ref()),
            Self::Loaded(path) => ("loaded", "", path.as_ref()),
            Self::Read(path) => ("read", "", path.as_ref()),
            Self::Wanted(path) => ("wanted", "", path.as_ref()),
            Self::Word(path) => ("word", "", path.as_ref()),
            Self::Python => ("python", "", "".as_ref()),
        };
        let mut path = OsString::from(format!("{MARKS}{kind}\n{scope}\n"));
        path.push(text);
        path.into()
    }

    /// Returns the mark with this path.
    pub(super) fn at(path: &OsStr) -> Option<Self> {
        let mut lines =
            path.as_bytes().strip_prefix(MARKS.as_bytes())?.splitn(3, |it| *it == b'\n');
        let (kind, scope, text) = (lines.next()?, lines.next()?, lines.next()?);
        let path = || PathBuf::from(OsStr::from_bytes(text));
        let string = |bytes| String::from_utf8_lossy(bytes).into_owned();
        Some(match kind {
            b"loaded" => Self::Loaded(path()),
            b"read" => Self::Read(path()),
            b"wanted" => Self::Wanted(path()),
            b"word" => Self::Word(path()),
            b"python" => Self::Python,
            _ => {
                let (tie, ..) = Tie::ALL.iter().find(|it| it.1.as_bytes() == kind)?;
                Self::Tie(*tie, string(scope), string(text))
            }
        })
    }
}

/// State of one process.
#[derive(Clone, Debug, Default)]
struct Process {
    /// Name of its program.
    name: String,
    language: Option<Language>,
    /// Names of files that its command line may run as scripts.
    scripts: Vec<OsString>,
    /// Its program belongs to the project, or the command has made it.
    is_own: bool,
    /// Its script makes marks itself.
    reports_itself: bool,
    /// Its command line has the path of the project.
    knows_path: bool,
    /// Number of times that it may ask for its path or directory, as its loader and its runtime do in every start.
    allowance: u8,
    /// Names of the libraries that it needs.
    libraries: BTreeSet<String>,
}

/// Finds the marks of one command.
#[derive(Debug)]
pub(crate) struct Ties {
    places: Places,
    /// Names of the variables whose values contain a place, and the tie of each.
    variables: Vec<String>,
    of_variables: Vec<Tie>,
    is_test: bool,
    processes: BTreeMap<Pid, Process>,
    threads: BTreeMap<Pid, Pid>,
    /// Path whose permissions each thread has changed in its last call.
    changed: BTreeMap<Pid, PathBuf>,
    marks: Vec<Mark>,
}

impl Ties {
    /// Returns the finder for a command, if its environment is fixed.
    pub(crate) fn of(environment: &Environment, is_test: bool) -> Option<Self> {
        let places = Places::of(environment)?;
        // Programs pass lists of directories on, and search them.
        let variables = environment.iter().filter(|(name, _)| !name.as_bytes().ends_with(b"PATH"));
        let variables = variables.filter_map(|(name, value)| {
            Some((name.to_str()?.to_owned(), *places.named_in(value.as_bytes()).first()?))
        });
        let (variables, of_variables) = variables.unzip();
        let (processes, threads, changed, marks) = Default::default();
        Some(Self { places, variables, of_variables, is_test, processes, threads, changed, marks })
    }

    /// Returns the paths of the marks for a call that a thread is about to make.
    pub(crate) fn call(&mut self, thread: Pid, call: &SystemCall) -> Vec<PathBuf> {
        if let Some(path) = self.changed.remove(&thread) {
            self.check_permissions(&path);
        }
        match call {
            SystemCall::Stat(path) if is_mark(path) => self.marks.extend(Mark::at(path.as_ref())),
            SystemCall::Stat(path) => self.look(thread, path),
            SystemCall::Open { path, flags } => {
                self.look(thread, path);
                self.open(thread, path, *flags);
            }
            SystemCall::Execute { path, arguments } => {
                self.look(thread, path);
                self.execute(thread, path, *arguments);
            }
            SystemCall::Locate => self.ask_for_path(thread, "the working directory"),
            SystemCall::Identify => {
                let Process { name, language, is_own, .. } = self.process(thread).clone();
                // The tools of the system only choose which errors to expect.
                if language.map_or(is_own, |language| !signs::hides(language, Tie::User)) {
                    self.tie(Tie::User, format_args!("{name} asked for the user"));
                }
            }
            // They only pass on the owner of a file that they replace or copy.
            SystemCall::Change(Change::Owner(..))
                if !["cp", "mv", "sed"].contains(&&*self.process(thread).name) =>
            {
                self.tie(Tie::User, "it set the owner of a file");
            }
            SystemCall::Change(Change::Attributes(path, _)) => {
                self.changed.extend(absolute(path).map(|path| (thread, path)));
            }
            SystemCall::Change(Change::Make(path) | Change::Remove(path)) => self.write(path),
            _ => {}
        }
        self.marks.drain(..).map(|mark| mark.path()).collect()
    }

    /// Notes that Python has reported the use of a file's time.
    pub(crate) fn use_time(&mut self) {
        self.tie(Tie::Times, "it used the time of a file");
    }

    fn tie(&mut self, tie: Tie, reason: impl Display) {
        self.marks.push(Mark::Tie(tie, String::new(), reason.to_string()));
    }

    /// Returns a path as a message to another member has it.
    fn shown<'p>(&self, path: &'p Path) -> std::path::Display<'p> {
        path.strip_prefix(self.places.root()).unwrap_or(path).display()
    }

    /// Returns true for a file that a package manager has installed.
    fn is_installed(&self, file: &Path) -> bool {
        let is_temporary = || {
            ["/tmp", "/var/tmp"].iter().any(|it| file.starts_with(it))
                && self.places.around(file).is_none()
        };
        is_package(file) || !file.starts_with(self.places.root()) && !is_temporary()
    }

    fn look(&mut self, thread: Pid, spelled: &Path) {
        let of_process = spelled.strip_prefix("/proc").ok().filter(|it| it.iter().count() == 2);
        match of_process.and_then(Path::file_name).and_then(OsStr::to_str) {
            Some("exe") if self.process(thread).is_own => self.ask_for_path(thread, "its own path"),
            Some("cwd") if spelled.as_os_str().as_bytes().ends_with(b"/cwd") => {
                self.tie(Tie::Path, "it read /proc/self/cwd");
            }
            Some("environ") => self.tie_to_environment("it read /proc/self/environ"),
            _ => {}
        }
        if spelled.components().any(|step| step == Component::ParentDir)
            && absolute(spelled).is_some_and(|path| leaves(self.places.root(), &path))
        {
            self.tie(Tie::Path, "it looked at a directory above the project");
        }
        let is_searched = self.places.programs.iter().any(|it| spelled.parent() == Some(it));
        if is_searched || self.places.around(spelled) == Some(Tie::Home) {
            self.marks.push(Mark::Wanted(spelled.to_owned()));
        }
    }

    fn ask_for_path(&mut self, thread: Pid, what: &str) {
        let process = self.process(thread);
        let name = process.name.clone();
        // These tools resolve the names of their files. If they write such a path, it is found in their output.
        let is_harmless = match process.language {
            Some(language) => signs::hides(language, Tie::Path),
            None => !process.is_own && is_build_tool(&name),
        };
        if process.allowance > 0 {
            process.allowance -= 1;
        } else if !is_harmless {
            self.tie(Tie::Path, format_args!("{name} asked for {what}"));
        }
    }

    fn tie_to_environment(&mut self, reason: &str) {
        [Tie::Path, Tie::Home, Tie::Search].into_iter().for_each(|tie| self.tie(tie, reason));
    }

    /// Notes a file that keeps its owner from something. Root is not kept from it.
    fn check_permissions(&mut self, path: &Path) {
        let is_restricted = Status::at(path).is_some_and(|Status { kind, mode, .. }| {
            let usual = if kind == DIRECTORY { 0o700 } else { 0o600 };
            kind != LINK && mode & usual != usual
        });
        if is_restricted {
            self.tie(Tie::Root, "it used a file with restricted permissions");
        }
    }

    fn write(&mut self, spelled: &Path) {
        let Some(path) = absolute(spelled) else { return };
        if system::is_python_cache(&path) || system::effect_of(&path) != system::Effect::Seen {
            return;
        }
        if self.is_installed(&path) && self.places.around(&path).is_none() {
            self.tie(Tie::Root, format_args!("it tried to change {}", path.display()));
        }
        path.ancestors().take(2).for_each(|it| self.check_permissions(it));
    }

    fn open(&mut self, thread: Pid, spelled: &Path, flags: u64) {
        if flags & libc::O_ACCMODE as u64 != libc::O_RDONLY as u64 {
            return self.write(spelled);
        }
        if ["/etc/passwd", "/etc/group"].iter().any(|it| spelled == *it) {
            return self.tie(Tie::User, format_args!("it read {}", spelled.display()));
        }
        let process = self.process(thread);
        if system::is_about_machine(spelled) || spelled.starts_with("/proc/sys/kernel/hostname") {
            if !system::is_runtime_setting(spelled, || process.name.clone()) {
                self.tie(Tie::Machine, format_args!("it read {}", spelled.display()));
            }
            return;
        }
        let name = spelled.file_name().unwrap_or_default();
        let is_library = name.to_str().is_some_and(|name| process.libraries.contains(name))
            || process.language.is_some() && spelled.extension().is_some_and(|it| it == "so");
        if is_library && name.as_bytes().starts_with(b"libgtest.") && spelled.exists() {
            process.allowance += 1;
        }
        let is_named = process.scripts.iter().any(|script| script == name);
        let language = process.language.filter(|_| !process.reports_itself);
        let file = absolute(spelled).filter(|it| !self.is_installed(it));
        let Some(file) = file.and_then(|it| it.canonicalize().ok()).filter(|it| it.is_file())
        else {
            return;
        };
        if is_library {
            return self.load(thread, &file);
        }
        if !self.is_test {
            self.marks.push(Mark::Read(file.clone()));
        }
        let source = source_of(&file).unwrap_or(file);
        if let Some(language) = language.filter(|it| is_named || it.is_source(&source)) {
            let (text, what) = (scripts::text_of(&source), self.shown(&source).to_string());
            // In a sandbox, a file has no content until it is opened.
            if language == Language::Python
                && text.is_empty()
                && source.metadata().is_ok_and(|it| it.len() > 0)
            {
                self.tie_to_environment(&format!("{what} was not searched"));
            }
            self.search(thread, language, &String::from_utf8_lossy(&text), &what);
        }
    }

    /// Notes a program or a library of the project.
    fn load(&mut self, thread: Pid, file: &Path) {
        let what = self.shown(file).to_string();
        let Some(loaded) = Loaded::of(file, &self.places, &self.variables) else {
            return self.tie_to_environment(&format!("{what} has an unknown format"));
        };
        for tie in &loaded.places {
            self.tie(*tie, format_args!("{what} contains it"));
        }
        if let Some(function) = loaded.asks_machine {
            self.tie(Tie::Machine, format_args!("{what} calls {function}"));
        }
        self.search_variables(|name| loaded.words.iter().any(|word| word == name), &what);
        self.marks.push(Mark::Loaded(file.to_owned()));
        let process = self.process(thread);
        process.libraries.extend(libraries_of(file));
        process.allowance = process.allowance.saturating_add(loaded.is_google_test.into());
    }

    fn search(&mut self, thread: Pid, language: Language, text: &str, what: &str) {
        for (tie, word) in signs::of(language, text, self.process(thread).knows_path) {
            self.tie(tie, format_args!("{what} uses {word}"));
        }
        self.search_variables(|name| signs::has_word(text, name), what);
    }

    fn search_variables(&mut self, is_used: impl Fn(&str) -> bool, what: &str) {
        let used = self.variables.iter().zip(&self.of_variables).filter(|(name, _)| is_used(name));
        let marks =
            used.map(|(name, tie)| Mark::Tie(*tie, String::new(), format!("{what} uses {name}")));
        self.marks.extend(marks);
    }

    fn execute(&mut self, pid: Pid, spelled: &Path, arguments: u64) {
        let Some(path) = absolute(spelled) else { return };
        let Some(file) = path.canonicalize().ok().filter(|it| it.is_file()) else { return };
        let arguments = read_arguments(pid, arguments);
        let words = arguments.get(1..).unwrap_or_default();
        let interpreter = interpreter::named_by(&file);
        let name = interpreter.as_deref().unwrap_or(&path).file_name().unwrap_or_default();
        let name = name.to_string_lossy().into_owned();
        let (language, root) = (Language::of(&name), self.places.root().to_owned());
        let script = interpreter.is_some().then_some(spelled.as_os_str());
        let named = || words.iter().map(OsString::as_os_str).chain(script);
        let has = |word: &OsStr, part: &[u8]| memchr::memmem::find(word.as_bytes(), part).is_some();
        let process = Process {
            name: name.clone(),
            language,
            scripts: named().filter_map(|it| Some(Path::new(it).file_name()?.to_owned())).collect(),
            is_own: interpreter.is_none() && language.is_none() && !self.is_installed(&file),
            reports_itself: words
                .iter()
                .any(|word| has(word, ROOT_VARIABLE.as_bytes()) && has(word, MARKS.as_bytes())),
            knows_path: named().any(|word| has(word, root.as_os_str().as_bytes())),
            ..Process::default()
        };
        let Process { is_own, reports_itself, .. } = process;
        self.threads.insert(pid, pid);
        self.processes.insert(pid, process);
        if language == Some(Language::Python) {
            self.marks.push(Mark::Python);
        }
        // The tools of `cmake -E` only resolve the names of their files.
        if name == "cmake" && words.first().is_some_and(|it| it == "-E") {
            self.process(pid).allowance = u8::MAX;
        }
        if is_own {
            self.process(pid).allowance = uses_origin(&file).into();
            self.load(pid, &file);
        }
        if reports_itself {
            return;
        }
        if let Some(language) = language.filter(|_| interpreter.is_none()) {
            for word in words.iter().filter(|word| !Path::new(word).is_absolute()) {
                self.search(
                    pid,
                    language,
                    &word.to_string_lossy(),
                    &format!("the script of {name}"),
                );
            }
        }
        self.check_words(&name, words);
        // `#!/usr/bin/env` starts the real interpreter next.
        if interpreter.is_none() || name != "env" {
            self.check_program(&name, language, words);
        }
    }

    /// Notes the paths of the project in the arguments of a program.
    fn check_words(&mut self, name: &str, words: &[OsString]) {
        let root = self.places.root().to_owned();
        // The definitions of CTest are checked when their commands start, except for their variables.
        let is_definition = |word: &[u8]| {
            word.starts_with(b"add_test(")
                || word.starts_with(b"set_tests_properties(")
                    && memchr::memmem::find(word, b"ENVIRONMENT").is_none()
        };
        for word in words.iter().map(|word| word.as_bytes()).filter(|word| !is_definition(word)) {
            for at in memchr::memmem::find_iter(word, root.as_os_str().as_bytes()) {
                let rest = word[at + root.as_os_str().len()..].iter();
                let length = rest.take_while(|byte| !SEPARATORS.contains(byte)).count();
                let path =
                    Path::new(OsStr::from_bytes(&word[at..][..root.as_os_str().len() + length]));
                let whole = Path::new(OsStr::from_bytes(&word[at..]));
                if is_build_tool(name) {
                    continue;
                }
                match path == root || TEXT_TOOLS.contains(&name) {
                    true => self.tie(Tie::Path, format_args!("{name} has it in an argument")),
                    false => self
                        .marks
                        .push(Mark::Word(if whole.exists() { whole } else { path }.to_owned())),
                }
            }
        }
    }

    /// Notes what a program is known to use.
    fn check_program(&mut self, name: &str, language: Option<Language>, words: &[OsString]) {
        if name == "printenv"
            || name == "env" && words.iter().all(|it| it.as_bytes().starts_with(b"-"))
        {
            self.tie_to_environment(&format!("{name} prints the environment"));
        }
        if system::describes_machine(name) || system::looks_closely(name, words.first()) {
            let reason = format!("it ran {name}");
            [Tie::User, Tie::Machine].into_iter().for_each(|tie| self.tie(tie, &reason));
        }
        if system::looks_closely(name, words.first()) {
            self.tie(Tie::Path, format_args!("it ran {name}"));
        }
        let words = Vec::from_iter(words.iter().map(|word| word.as_bytes()));
        let uses_times = match Habits::of(name, &words, 0).times {
            Times::Ignored => false,
            Times::OfFiles | Times::OfAll => true,
            _ => !self.is_test && language.is_none_or(|it| !signs::hides(it, Tie::Times)),
        };
        if uses_times {
            self.tie(Tie::Times, format_args!("it ran {name}"));
        }
    }

    /// Returns the process of a thread. It has the program of its parent until it executes another one.
    fn process(&mut self, thread: Pid) -> &mut Process {
        let pid = *self.threads.entry(thread).or_insert_with(|| process_of(thread));
        if !self.processes.contains_key(&pid) {
            let parent = ancestors(pid).find_map(|parent| self.processes.get(&parent)).cloned();
            let orphan =
                || Process { name: "a program".to_owned(), is_own: true, ..Process::default() };
            self.processes.insert(pid, Process { allowance: 0, ..parent.unwrap_or_else(orphan) });
        }
        self.processes.entry(pid).or_default()
    }
}

/// Returns true for a file of a package of Python or Node.js, which may be inside of a project.
pub(super) fn is_package(file: &Path) -> bool {
    file.iter().any(|step| ["site-packages", "node_modules"].iter().any(|it| step == *it))
}

/// Returns true for a program whose outputs show whether it has used a path.
fn is_build_tool(name: &str) -> bool {
    Tool::of(name).is_some_and(|_| !name.starts_with("rust"))
        || is_generator(name.as_ref())
        || system::is_compiler_proper(name)
        || ["collect2", "ctest"].contains(&name)
}

/// Returns true if a path with `..` enters a directory, and then leaves it.
pub(super) fn leaves(root: &Path, path: &Path) -> bool {
    let mut here = PathBuf::new();
    path.components().any(|step| match step {
        Component::ParentDir if here == root => true,
        Component::ParentDir => {
            here.pop();
            false
        }
        step => {
            here.push(step);
            false
        }
    })
}
