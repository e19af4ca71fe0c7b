//! Finds the programs of a command, and signs that its result depends on random numbers or on the clock.
//!
//! A sign forbids reuse. The lack of one permits nothing: that needs a [ground](crate::model::ground), which follows from
//! the programs. Nearly every process draws random bytes when it starts, so that such calls are no sign.
//!
//! A nondeterministic result is valid, also if another member has computed it. It must only not be repeated.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use mesh_watch::Pid;
use mesh_watch::process::ancestors::{ancestors, process_of};

use crate::formats::marks::Verdict;
use crate::model::fact::{Fact, Facts};
use crate::model::nondeterminism::{Code, Nondeterminism};
use crate::model::system::{is_installed, source_of};
use crate::programs::scripts::{self, Language};
use crate::programs::{randomness, table};

/// Files of the kernel that give other bytes at each read, or after each boot.
const RANDOM_FILES: [&str; 2] = ["/proc/sys/kernel/random/uuid", "/proc/sys/kernel/random/boot_id"];

/// State of one process.
#[derive(Clone, Debug, Default)]
struct Process {
    /// Name of its program, or of the interpreter of its script.
    program: String,
    /// File name of the script that its command line names.
    script: Option<OsString>,
    /// The file that it has executed. Not set for a copy of another process.
    file: Option<PathBuf>,
    /// Its script names env(1), which starts the real interpreter next.
    awaits_interpreter: bool,
    /// The first sign in the text of its scripts. The probe of Python knows better.
    suspicion: Option<Nondeterminism>,
}

/// Finds nondeterminism in a command. The verdict of a test holds despite any.
#[derive(Debug, Default)]
pub(crate) struct NondeterminismFinder {
    processes: BTreeMap<Pid, Process>,
    /// Process of each thread.
    threads: BTreeMap<Pid, Pid>,
    facts: Facts,
    has_unknown_program: bool,
    key_maker: Option<String>,
    reason: Option<Nondeterminism>,
}

impl NondeterminismFinder {
    /// Returns true if another call of the command must not get this result unless it has a ground.
    pub(crate) fn is_in_doubt(&self) -> bool {
        self.reason.is_some() || self.has_unknown_program
    }

    /// Returns the name of a program that has drawn bytes for a key.
    pub(crate) fn key_maker(&self) -> Option<String> {
        self.key_maker.clone()
    }

    /// Returns the facts about the programs of a command that has ended.
    pub(super) fn take_facts(&mut self) -> Facts {
        std::mem::take(&mut self.processes).into_values().for_each(|it| self.close(it));
        std::mem::take(&mut self.facts)
    }

    /// Returns the reason why the result of a command is nondeterministic, after its facts were taken.
    pub(crate) fn finish(&mut self) -> Option<Nondeterminism> {
        self.reason.take()
    }

    fn close(&mut self, process: Process) {
        self.facts.extend(process.file.map(Fact::Ran));
        process.suspicion.into_iter().for_each(|reason| self.note(reason));
    }

    /// Notes that a process executes a file with these arguments, through this interpreter if it is a script. `file` is
    /// the place of `spelled`.
    pub(super) fn execute(
        &mut self,
        pid: Pid,
        (spelled, file): (&Path, &Path),
        interpreter: Option<&Path>,
        words: &[&[u8]],
    ) {
        let name_of = |path: &Path| path.file_name().map(OsStr::to_owned);
        let program = name_of(interpreter.unwrap_or(spelled)).unwrap_or_default();
        let program = program.to_string_lossy().into_owned();
        let first = words.iter().find(|word| !word.starts_with(b"-"));
        let first = first.map(|word| Path::new(OsStr::from_bytes(word)));
        let script = if interpreter.is_some() { Some(spelled) } else { first }.and_then(name_of);
        if randomness::asks_for_noise(&program, words) {
            self.note(Nondeterminism::Noise(program.clone()));
        }
        let mut before = self.processes.remove(&pid).unwrap_or_default();
        let file =
            before.file.take_if(|_| before.awaits_interpreter).unwrap_or_else(|| file.to_owned());
        self.close(before);
        self.has_unknown_program = self.has_unknown_program || !table::is_repeatable(&file, &[]);
        let code = Code::Argument(program.clone());
        let language = Language::of(&program).filter(|_| interpreter.is_none());
        let suspicion =
            language.and_then(|it| words.iter().find_map(|word| sign_in(it, word, &code)));
        let awaits_interpreter = interpreter.is_some() && program == "env";
        self.threads.insert(pid, pid);
        self.processes.insert(
            pid,
            Process { program, script, file: Some(file), awaits_interpreter, suspicion },
        );
    }

    /// Notes a request for random bytes.
    pub(super) fn draw(&mut self, thread: Pid, bytes: u64) {
        let program = &self.process(thread).program;
        if randomness::makes_keys(program, bytes) {
            let program = program.clone();
            self.note(Nondeterminism::Draw(program.clone()));
            self.key_maker = Some(program);
        }
    }

    /// Notes the open of a file of the kernel.
    pub(super) fn open_device(&mut self, thread: Pid, place: &Path) {
        if place == "/dev/urandom" || place == "/dev/random" {
            self.draw(thread, u64::MAX);
            let program = self.process(thread).program.clone();
            if !randomness::opens_device_at_start(&program) {
                self.note(Nondeterminism::Draw(program));
            }
        } else if RANDOM_FILES.iter().any(|file| place == *file) {
            self.note(Nondeterminism::RandomFile(place.into()));
        }
    }

    /// Notes what the probe of a process has seen.
    pub(super) fn conclude(&mut self, thread: Pid, verdict: Verdict) {
        let process = self.process(thread);
        let program = process.program.clone();
        match verdict {
            Verdict::Neither => {
                (process.file, process.suspicion) = (None, None);
                self.facts.insert(Fact::Probed);
            }
            Verdict::Drawn => self.note(Nondeterminism::Draw(program)),
            Verdict::Clock => self.note(Nondeterminism::Clock(Code::Argument(program))),
        }
    }

    /// Returns the source of a compiled Python module, if that has to be searched.
    pub(super) fn source_of(compiled: &Path) -> Option<PathBuf> {
        source_of(compiled).filter(|it| !is_installed(it))
    }

    /// Notes that a thread reads a regular file.
    pub(super) fn read(&mut self, thread: Pid, file: &Path) {
        if is_installed(file) {
            return;
        }
        let process = self.process(thread);
        let is_named = process.script.is_some() && process.script.as_deref() == file.file_name();
        let language = Language::of(&process.program).filter(|it| is_named || it.is_source(file));
        let Some(language) = language else { return };
        if process.suspicion.is_none() {
            process.suspicion =
                sign_in(language, &scripts::text_of(file), &Code::File(file.into()));
        }
        // A shell also opens the data of its programs.
        if is_named || language != Language::Shell {
            self.facts.insert(Fact::Script(file.to_owned()));
        }
    }

    fn note(&mut self, reason: Nondeterminism) {
        self.reason.get_or_insert(reason);
    }

    /// Returns the process of a thread. It has the program of its parent until it executes another one.
    fn process(&mut self, thread: Pid) -> &mut Process {
        let pid = *self.threads.entry(thread).or_insert_with(|| process_of(thread));
        if !self.processes.contains_key(&pid) {
            let mut above = ancestors(pid).take_while(|it| *it != std::process::id());
            let parent = above.find_map(|parent| self.processes.get(&parent));
            let program = parent.map_or("a program", |it| &it.program).to_owned();
            let script = parent.and_then(|it| it.script.clone());
            self.processes.insert(pid, Process { program, script, ..Process::default() });
        }
        self.processes.entry(pid).or_default()
    }
}

/// Returns the sign of a generator or of the clock in a script.
fn sign_in(language: Language, text: &[u8], code: &Code) -> Option<Nondeterminism> {
    let matches = language.search(&String::from_utf8_lossy(text));
    let generator = matches.is_random.then(|| Nondeterminism::Generator(code.clone()));
    generator.or_else(|| matches.has_clock.then(|| Nondeterminism::Clock(code.clone())))
}
