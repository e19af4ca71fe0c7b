//! Finds nondeterminism: the result of a command depends on random numbers, or on a clock that its script reads.
//!
//! Nearly every process draws random bytes when it starts, for its allocator and its hash tables. Each process therefore
//! has an allowance of draws, by size and flags, to which its [program](randomness) and its libraries add. Any other draw
//! counts, unless it becomes the name of a temporary file that is gone in the end. Some interpreters seed their generators
//! in every start. Only the user's [scripts] show whether these are used.
//!
//! Such a result is valid, also if another member has computed it. It must only not be repeated.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use mesh_watch::process::ancestors::{ancestors, process_of};
use mesh_watch::{Change, Pid, SystemCall};

use crate::model::nondeterminism::{Code, Nondeterminism};
use crate::model::system::{self, is_installed, source_of};
use crate::os::paths::absolute;
use crate::programs::randomness::{self, Draw, OF_PROCESS, PYTHON_SEED, UUID};
use crate::programs::scripts::{self, Language};

/// Files of the kernel that give other bytes at each read, or after each boot.
const RANDOM_FILES: [&str; 2] = ["/proc/sys/kernel/random/uuid", "/proc/sys/kernel/random/boot_id"];

/// State of one process.
#[derive(Clone, Debug, Default)]
struct Process {
    /// Name of its program, or of the interpreter of its script.
    program: String,
    /// File name of the script that its command line names.
    script: Option<OsString>,
    /// Draws that it may still make once, and those that it may always make.
    allowance: Vec<Draw>,
    unlimited: BTreeSet<Draw>,
}

/// Finds nondeterminism in a command, or in the current section of a test.
#[derive(Debug, Default)]
pub(crate) struct NondeterminismFinder {
    processes: BTreeMap<Pid, Process>,
    /// Process of each thread.
    threads: BTreeMap<Pid, Pid>,
    /// Draws of each thread that its next call may show to be for the name of a file.
    pending: BTreeMap<Pid, BTreeSet<Draw>>,
    /// Files with such names.
    named: BTreeSet<PathBuf>,
    /// A script seeds one of Python's generators, and the kernel has seeded a further one.
    has_own_seed: bool,
    has_further_seed: bool,
    is_test: bool,
    key_maker: Option<String>,
    reason: Option<Nondeterminism>,
}

impl NondeterminismFinder {
    /// Returns true if the result is nondeterministic, whatever the command does from now on.
    pub(crate) fn is_known(&self) -> bool {
        self.reason.is_some()
    }

    /// Returns the name of a program that has drawn bytes for a key.
    pub(crate) fn key_maker(&self) -> Option<String> {
        self.key_maker.clone()
    }

    /// Returns the reason why the result of a command that has ended is nondeterministic.
    pub(crate) fn finish(&mut self) -> Option<Nondeterminism> {
        for (thread, draws) in std::mem::take(&mut self.pending) {
            draws.into_iter().for_each(|draw| self.count(thread, draw));
        }
        // The files of a test are not repeated.
        let mut named = std::mem::take(&mut self.named).into_iter().filter(|_| !self.is_test);
        if let Some(file) = named.find(|file| file.symlink_metadata().is_ok()) {
            self.note(Nondeterminism::RandomName(file));
        }
        (self.has_own_seed, self.has_further_seed) = (false, false);
        self.reason.take()
    }

    /// Returns the same for a section of a test. The first call precedes the test.
    pub(crate) fn end_section(&mut self) -> Option<Nondeterminism> {
        self.is_test = true;
        self.finish()
    }

    /// Notes a call that a thread is about to make.
    pub(crate) fn call(&mut self, thread: Pid, call: &SystemCall) {
        let is_new_only = |flags: u64| flags & libc::O_EXCL as u64 != 0;
        let name = match call {
            SystemCall::Random(bytes, flags) => {
                return self.draw(thread, Draw::Call(*bytes, *flags));
            }
            // mktemp(3) first looks whether its name is free.
            SystemCall::Stat(_) | SystemCall::Identify | SystemCall::Locate => return,
            SystemCall::Open { path, flags } if is_new_only(*flags) => Some(path),
            SystemCall::Change(Change::Make(path) | Change::Move(_, path)) => Some(path),
            _ => None,
        };
        let Some(draws) = self.pending.remove(&thread) else { return };
        let is_move = matches!(call, SystemCall::Change(Change::Move(..)));
        for draw in draws {
            // pytest renames an old temporary directory before it removes it. No other UUID is known to be a name.
            let is_name = |path: &&PathBuf| match draw {
                UUID => path.file_name().is_some_and(|it| it.as_bytes().starts_with(b"garbage-")),
                _ => !is_move,
            };
            match name.filter(is_name).and_then(|path| absolute(path)) {
                Some(path) if system::is_python_cache(&path) => {}
                Some(path) => drop(self.named.insert(path)),
                None => self.count(thread, draw),
            }
        }
    }

    /// Notes that a process executes a file with these arguments, through this interpreter if it is a script.
    pub(crate) fn execute(
        &mut self,
        pid: Pid,
        file: &Path,
        interpreter: Option<&Path>,
        words: &[&[u8]],
    ) {
        let name_of = |path: &Path| path.file_name().map(OsStr::to_owned);
        let program = name_of(interpreter.unwrap_or(file)).unwrap_or_default();
        let program = program.to_string_lossy().into_owned();
        let first = words.iter().find(|word| !word.starts_with(b"-"));
        let first = first.map(|word| Path::new(OsStr::from_bytes(word)));
        let script = if interpreter.is_some() { Some(file) } else { first }.and_then(name_of);
        if randomness::asks_for_noise(&program, words) {
            self.note(Nondeterminism::Noise(program.clone()));
        }
        if let Some(language) = Language::of(&program).filter(|_| interpreter.is_none()) {
            let code = Code::Argument(program.clone());
            words.iter().for_each(|word| self.search(language, word, &code));
        }
        let allowance = [&OF_PROCESS[..], randomness::draws_at_start(&program, words)].concat();
        self.threads.insert(pid, pid);
        self.processes.insert(pid, Process { program, script, allowance, ..Process::default() });
    }

    /// Notes the open of a file of the kernel.
    pub(crate) fn open_device(&mut self, thread: Pid, place: &Path) {
        if place == "/dev/urandom" || place == "/dev/random" {
            self.draw(thread, Draw::Device);
        } else if RANDOM_FILES.iter().any(|file| place == *file) {
            self.note(Nondeterminism::RandomFile(place.into()));
        }
    }

    /// Returns the source of a compiled Python module, if that has to be searched.
    pub(crate) fn source_of(&self, compiled: &Path) -> Option<PathBuf> {
        source_of(compiled).filter(|it| self.is_searched(it))
    }

    /// Notes that a thread reads a regular file.
    pub(crate) fn read(&mut self, thread: Pid, file: &Path) {
        if let Some((draw, is_repeated)) = randomness::draw_of_library(file) {
            let process = self.process(thread);
            if is_repeated {
                process.unlimited.insert(draw);
            } else if !process.allowance.contains(&draw) {
                process.allowance.push(draw);
            }
        }
        if self.is_known() || !self.is_searched(file) {
            return;
        }
        let process = self.process(thread);
        let is_named = process.script.is_some() && process.script.as_deref() == file.file_name();
        if let Some(language) =
            Language::of(&process.program).filter(|it| is_named || it.is_source(file))
        {
            self.search(language, &scripts::text_of(file), &Code::File(file.into()));
        }
    }

    /// Returns true for a file of the user. A test imports all of its project, and uses little of it, so that only the
    /// files of the tests themselves count.
    fn is_searched(&self, file: &Path) -> bool {
        let is_of_test =
            || file.file_name().is_some_and(|it| it.to_string_lossy().contains("test"));
        !is_installed(file) && (!self.is_test || is_of_test())
    }

    fn search(&mut self, language: Language, text: &[u8], code: &Code) {
        let matches = language.search(&String::from_utf8_lossy(text));
        self.has_own_seed |= matches.has_seed;
        if matches.is_random || self.has_own_seed && self.has_further_seed {
            self.note(Nondeterminism::Generator(code.clone()));
        } else if matches.has_clock && !self.is_test {
            // Tests read the clock for their deadlines, and have only a verdict.
            self.note(Nondeterminism::Clock(code.clone()));
        }
    }

    fn draw(&mut self, thread: Pid, draw: Draw) {
        let process = self.process(thread);
        if randomness::is_idle(&process.program, draw) || process.unlimited.contains(&draw) {
            return;
        }
        if let Some(at) = process.allowance.iter().position(|allowed| *allowed == draw) {
            process.allowance.swap_remove(at);
        } else if randomness::may_be_name(&process.program, draw) {
            self.pending.entry(thread).or_default().insert(draw);
        } else {
            self.count(thread, draw);
        }
    }

    /// Counts a draw that neither a start nor a name explains.
    fn count(&mut self, thread: Pid, draw: Draw) {
        // Libraries create generators that they may never use. A script that uses one names it.
        self.has_further_seed |= draw == PYTHON_SEED;
        if draw == PYTHON_SEED && !self.has_own_seed {
            return;
        }
        let program = self.process(thread).program.clone();
        self.note(Nondeterminism::Draw(program.clone()));
        if randomness::makes_keys(&program) {
            self.key_maker = Some(program);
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
            let orphan = || Process { program: "a program".to_owned(), ..Process::default() };
            let parent = parent.cloned().unwrap_or_else(orphan);
            self.processes.insert(pid, Process { allowance: OF_PROCESS.to_vec(), ..parent });
        }
        self.processes.entry(pid).or_default()
    }
}
