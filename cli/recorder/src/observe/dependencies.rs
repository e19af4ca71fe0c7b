//! Finds the [facts](Fact) about a command in its system calls: above all, that its result depends on its host.
//!
//! A test driver can also [send](crate::formats::marks) facts itself.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;
use std::path::{Component, Path, PathBuf};

use mesh_frontend::{libraries_of, uses_origin};
use mesh_protocol::disclosure::{Environment, ROOT_VARIABLE};
use mesh_watch::process::ancestors::{ancestors, process_of};
use mesh_watch::process::interpreter;
use mesh_watch::{Change, Pid, SystemCall, read_arguments};

use crate::formats::marks::{decode_fact, is_fact, sends_facts};
use crate::model::fact::{Evidence, Fact, HostDependency};
use crate::model::listing::{DIRECTORY, LINK};
use crate::model::nondeterminism::Code;
use crate::model::observation::Status;
use crate::model::places::{Places, leaves};
use crate::model::system::{self, is_package, source_of};
use crate::model::text::has_word;
use crate::os::paths::absolute;
use crate::programs::content::Loaded;
use crate::programs::heuristics;
use crate::programs::kinds::{self, is_build_tool};
use crate::programs::profile::{Profile, Times};
use crate::programs::scripts::{self, Language};

/// Programs that treat their arguments as text, so that a path among them counts by its letters.
const TEXT_TOOLS: &[&str] =
    &["[", "dirname", "echo", "expr", "printf", "readlink", "realpath", "test"];

/// Characters at which a path ends inside of a word.
const SEPARATORS: &[u8] = b" \t\n'\"<>|;&()=,:";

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
    /// Its script sends facts itself.
    reports_itself: bool,
    /// Its command line has the path of the project.
    knows_path: bool,
    /// Number of times that it may ask for its path or directory, as its loader and its runtime do in every start.
    allowance: u8,
    /// Names of the libraries that it needs.
    libraries: BTreeSet<String>,
}

/// Finds the facts of one command.
#[derive(Debug)]
pub(crate) struct DependencyFinder {
    places: Places,
    /// Names of the variables whose values contain a place, and the host dependency of each.
    variables: Vec<String>,
    of_variables: Vec<HostDependency>,
    is_test: bool,
    processes: BTreeMap<Pid, Process>,
    threads: BTreeMap<Pid, Pid>,
    /// Path whose permissions each thread has changed in its last call.
    changed: BTreeMap<Pid, PathBuf>,
    facts: Vec<Fact>,
}

impl DependencyFinder {
    /// Returns the finder for a command, if its environment is fixed.
    pub(crate) fn of(environment: &Environment, is_test: bool) -> Option<Self> {
        let places = Places::of(environment)?;
        // Programs pass lists of directories on, and search them.
        let variables = environment.iter().filter(|(name, _)| !name.as_bytes().ends_with(b"PATH"));
        let variables = variables.filter_map(|(name, value)| {
            Some((name.to_str()?.to_owned(), *places.named_in(value.as_bytes()).first()?))
        });
        let (variables, of_variables) = variables.unzip();
        let (processes, threads, changed, facts) = Default::default();
        Some(Self { places, variables, of_variables, is_test, processes, threads, changed, facts })
    }

    /// Returns the facts that follow from a call that a thread is about to make.
    pub(crate) fn call(&mut self, thread: Pid, call: &SystemCall) -> Vec<Fact> {
        if let Some(path) = self.changed.remove(&thread) {
            self.check_permissions(&path);
        }
        match call {
            SystemCall::Stat(path) if is_fact(path.as_ref()) => {
                let fact = decode_fact(path.as_ref());
                self.facts.extend(fact.filter(|it| !matches!(it, Fact::Code(..))))
            }
            SystemCall::Stat(path) => self.access(thread, path),
            SystemCall::Open { path, flags } => {
                self.access(thread, path);
                self.open(thread, path, *flags);
            }
            SystemCall::Execute { path, arguments } => {
                self.access(thread, path);
                self.execute(thread, path, *arguments);
            }
            SystemCall::Locate => self.ask_for_path(thread, Evidence::AskedForDirectory),
            SystemCall::Identify => {
                let Process { name, language, is_own, .. } = self.process(thread).clone();
                // The tools of the system only choose which errors to expect.
                if language
                    .map_or(is_own, |language| !heuristics::hides(language, HostDependency::User))
                {
                    self.depend_on(HostDependency::User, Evidence::AskedForUser(name));
                }
            }
            // They only pass on the owner of a file that they replace or copy.
            SystemCall::Change(Change::Owner(..))
                if !["cp", "mv", "sed"].contains(&&*self.process(thread).name) =>
            {
                self.depend_on(HostDependency::User, Evidence::SetOwner);
            }
            SystemCall::Change(Change::Attributes(path, _)) => {
                self.changed.extend(absolute(path).map(|path| (thread, path)));
            }
            SystemCall::Change(Change::Make(path) | Change::Remove(path)) => self.write(path),
            _ => {}
        }
        std::mem::take(&mut self.facts)
    }

    /// Notes that Python has reported the use of a file's time.
    pub(crate) fn use_time(&mut self) {
        self.depend_on(HostDependency::Times, Evidence::UsedTime);
    }

    fn depend_on(&mut self, dependency: HostDependency, evidence: Evidence) {
        self.facts.push(Fact::Depends(dependency, evidence.into()));
    }

    /// Returns a path as a message to another member has it.
    fn shown(&self, path: &Path) -> PathBuf {
        path.trim_prefix(self.places.root()).into()
    }

    /// Returns true for a file that a package manager has installed.
    fn is_installed(&self, file: &Path) -> bool {
        let is_temporary = || {
            ["/tmp", "/var/tmp"].iter().any(|it| file.starts_with(it))
                && self.places.around(file).is_none()
        };
        is_package(file) || !file.starts_with(self.places.root()) && !is_temporary()
    }

    fn access(&mut self, thread: Pid, spelled: &Path) {
        let of_process = spelled.strip_prefix("/proc").ok().filter(|it| it.iter().count() == 2);
        match of_process.and_then(Path::file_name).and_then(OsStr::to_str) {
            Some("exe") if self.process(thread).is_own => {
                self.ask_for_path(thread, Evidence::AskedForOwnPath)
            }
            Some("cwd") if spelled.as_os_str().as_bytes().ends_with(b"/cwd") => {
                self.depend_on(HostDependency::Path, Evidence::Read("/proc/self/cwd".into()));
            }
            Some("environ") => {
                self.depend_on_environment(&Evidence::Read("/proc/self/environ".into()))
            }
            _ => {}
        }
        if spelled.components().any(|step| step == Component::ParentDir)
            && absolute(spelled).is_some_and(|path| leaves(self.places.root(), &path))
        {
            self.depend_on(HostDependency::Path, Evidence::AboveProject);
        }
        let is_searched = self.places.programs.iter().any(|it| spelled.parent() == Some(it));
        if is_searched || self.places.around(spelled) == Some(HostDependency::Home) {
            self.facts.push(Fact::Wanted(spelled.to_owned()));
        }
    }

    fn ask_for_path(&mut self, thread: Pid, evidence: fn(String) -> Evidence) {
        let process = self.process(thread);
        let name = process.name.clone();
        // These tools resolve the names of their files. If they write such a path, it is found in their output.
        let is_harmless = match process.language {
            Some(language) => heuristics::hides(language, HostDependency::Path),
            None => !process.is_own && is_build_tool(&name),
        };
        if process.allowance > 0 {
            process.allowance -= 1;
        } else if !is_harmless {
            self.depend_on(HostDependency::Path, evidence(name));
        }
    }

    fn depend_on_environment(&mut self, evidence: &Evidence) {
        for dependency in [HostDependency::Path, HostDependency::Home, HostDependency::Search] {
            self.depend_on(dependency, evidence.clone());
        }
    }

    /// Notes a file that keeps its owner from something. Root is not kept from it.
    fn check_permissions(&mut self, path: &Path) {
        let is_restricted = Status::at(path).is_some_and(|Status { kind, mode, .. }| {
            let usual = if kind == DIRECTORY { 0o700 } else { 0o600 };
            kind != LINK && mode & usual != usual
        });
        if is_restricted {
            self.depend_on(HostDependency::Root, Evidence::RestrictedFile);
        }
    }

    fn write(&mut self, spelled: &Path) {
        let Some(path) = absolute(spelled) else { return };
        if system::is_python_cache(&path) || system::effect_of(&path) != system::Effect::Seen {
            return;
        }
        if self.is_installed(&path) && self.places.around(&path).is_none() {
            self.depend_on(HostDependency::Root, Evidence::TriedToChange(path.clone()));
        }
        path.ancestors().take(2).for_each(|it| self.check_permissions(it));
    }

    fn open(&mut self, thread: Pid, spelled: &Path, flags: u64) {
        if flags & libc::O_ACCMODE as u64 != libc::O_RDONLY as u64 {
            return self.write(spelled);
        }
        if ["/etc/passwd", "/etc/group"].iter().any(|it| spelled == *it) {
            return self.depend_on(HostDependency::User, Evidence::Read(spelled.into()));
        }
        let process = self.process(thread);
        if system::is_about_machine(spelled) || spelled.starts_with("/proc/sys/kernel/hostname") {
            if !kinds::is_runtime_setting(spelled, || process.name.clone()) {
                self.depend_on(HostDependency::Machine, Evidence::Read(spelled.into()));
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
            self.facts.push(Fact::Read(file.clone()));
        }
        let source = source_of(&file).unwrap_or(file);
        if let Some(language) = language.filter(|it| is_named || it.is_source(&source)) {
            let text = scripts::text_of(&source);
            let shown = self.shown(&source);
            // In a sandbox, a file has no content until it is opened.
            if language == Language::Python
                && text.is_empty()
                && source.metadata().is_ok_and(|it| it.len() > 0)
            {
                self.depend_on_environment(&Evidence::NotSearched(shown.clone()));
            }
            self.search(
                thread,
                language,
                &String::from_utf8_lossy(&text),
                &Code::File(shown.into()),
            );
        }
    }

    /// Notes a program or a library of the project.
    fn load(&mut self, thread: Pid, file: &Path) {
        let shown = self.shown(file);
        let Some(loaded) = Loaded::of(file, &self.places, &self.variables) else {
            return self.depend_on_environment(&Evidence::UnknownFormat(shown));
        };
        for dependency in &loaded.places {
            self.depend_on(*dependency, Evidence::InFile(shown.clone()));
        }
        if let Some(function) = loaded.asks_machine {
            self.depend_on(HostDependency::Machine, Evidence::Calls(shown.clone(), function));
        }
        self.search_variables(
            |name| loaded.words.iter().any(|word| word == name),
            &Code::File(shown.into()),
        );
        self.facts.push(Fact::Loaded(file.to_owned()));
        let process = self.process(thread);
        process.libraries.extend(libraries_of(file));
        process.allowance = process.allowance.saturating_add(loaded.is_google_test.into());
    }

    fn search(&mut self, thread: Pid, language: Language, text: &str, code: &Code) {
        for (dependency, word) in
            heuristics::dependencies_in(language, text, self.process(thread).knows_path)
        {
            self.depend_on(dependency, Evidence::Uses(code.clone(), word.into()));
        }
        self.search_variables(|name| has_word(text, name), code);
    }

    fn search_variables(&mut self, is_used: impl Fn(&str) -> bool, code: &Code) {
        let used = self.variables.iter().zip(&self.of_variables).filter(|(name, _)| is_used(name));
        let facts = used.map(|(name, dependency)| {
            Fact::Depends(*dependency, Evidence::Uses(code.clone(), name.clone()).into())
        });
        self.facts.extend(facts);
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
                .any(|word| has(word, ROOT_VARIABLE.as_bytes()) && sends_facts(word)),
            knows_path: named().any(|word| has(word, root.as_os_str().as_bytes())),
            ..Process::default()
        };
        let Process { is_own, reports_itself, .. } = process;
        self.threads.insert(pid, pid);
        self.processes.insert(pid, process);
        if language == Some(Language::Python) {
            self.facts.push(Fact::Python);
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
                    &Code::Argument(name.clone().into()),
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
                    true => self.depend_on(HostDependency::Path, Evidence::InArgument(name.into())),
                    false => self
                        .facts
                        .push(Fact::Word(if whole.exists() { whole } else { path }.to_owned())),
                }
            }
        }
    }

    /// Notes what a program is known to use.
    fn check_program(&mut self, name: &str, language: Option<Language>, words: &[OsString]) {
        if name == "printenv"
            || name == "env" && words.iter().all(|it| it.as_bytes().starts_with(b"-"))
        {
            self.depend_on_environment(&Evidence::PrintsEnvironment(name.into()));
        }
        if kinds::describes_machine(name) || kinds::reads_inode_details(name, words.first()) {
            self.depend_on(HostDependency::User, Evidence::Ran(name.into()));
            self.depend_on(HostDependency::Machine, Evidence::Ran(name.into()));
        }
        if kinds::reads_inode_details(name, words.first()) {
            self.depend_on(HostDependency::Path, Evidence::Ran(name.into()));
        }
        let words = Vec::from_iter(words.iter().map(|word| word.as_bytes()));
        let uses_times = match Profile::of(name, &words, 0).times {
            Times::Ignored => false,
            Times::OfFiles | Times::OfAll => true,
            _ => {
                !self.is_test
                    && language.is_none_or(|it| !heuristics::hides(it, HostDependency::Times))
            }
        };
        if uses_times {
            self.depend_on(HostDependency::Times, Evidence::Ran(name.into()));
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
