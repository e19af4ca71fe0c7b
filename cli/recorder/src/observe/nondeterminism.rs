//! Finds the programs of a command, and signs that its result depends on random numbers or on the clock.
//!
//! A sign forbids reuse. The lack of one permits nothing: that needs a [reason](crate::model::reuse_reason), which follows from
//! the programs. Nearly every process draws random bytes when it starts, so that such calls are no sign.
//!
//! A nondeterministic result is valid, also if another member has computed it. It must only not be repeated.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use mesh_watch::Pid;
use mesh_watch::process::ancestors::{ancestors, process_of};

use crate::formats::marks::Verdict;
use crate::model::fact::{Fact, Facts};
use crate::model::nondeterminism::{Code, Nondeterminism};
use crate::model::system;
use crate::programs::{kinds, randomness, table};

/// Files of the kernel that give other bytes at each read, or after each boot.
const RANDOM_FILES: [&str; 2] = ["/proc/sys/kernel/random/uuid", "/proc/sys/kernel/random/boot_id"];

/// State of one process.
#[derive(Clone, Debug, Default)]
struct Process {
    /// Name of its program, or of the interpreter of its script.
    program: String,
    /// It runs a tool of the table.
    is_tool: bool,
    /// It is a shell, or its arguments name a file of the kernel. It does not read such a file just to adapt itself.
    is_asked: bool,
    /// It writes down the times of files.
    shows_times: bool,
    /// The file that it has executed. Not set for a copy of another process.
    file: Option<PathBuf>,
    /// Its script names env(1), which starts the real interpreter next.
    awaits_interpreter: bool,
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
    /// Returns true if another call of the command must not get this result unless it has a reason for reuse.
    pub(crate) fn is_in_doubt(&self) -> bool {
        self.reason.is_some() || self.has_unknown_program
    }

    /// Returns the name of a program that has drawn bytes for a key.
    pub(crate) fn key_maker(&self) -> Option<String> {
        self.key_maker.clone()
    }

    /// Returns the facts about the programs of a command that has ended.
    pub(super) fn take_facts(&mut self) -> Facts {
        let files = std::mem::take(&mut self.processes).into_values().filter_map(|it| it.file);
        self.facts.extend(files.map(Fact::Ran));
        std::mem::take(&mut self.facts)
    }

    /// Returns the reason why the result of a command is nondeterministic, after its facts were taken.
    pub(crate) fn finish(&mut self) -> Option<Nondeterminism> {
        self.reason.take()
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
        let program = interpreter.unwrap_or(spelled).file_name().unwrap_or_default();
        let program = program.to_string_lossy().into_owned();
        if randomness::asks_for_noise(&program, words) {
            self.note(Nondeterminism::Noise(program.clone().into()));
        }
        let mut before = self.processes.remove(&pid).unwrap_or_default();
        let file =
            before.file.take_if(|_| before.awaits_interpreter).unwrap_or_else(|| file.to_owned());
        self.facts.extend(before.file.map(Fact::Ran));
        let is_tool = table::is_repeatable(&file, &[]);
        self.has_unknown_program |= !is_tool;
        let is_asked =
            kinds::is_shell(&program) || words.iter().any(|it| randomness::names_kernel_file(it));
        let awaits_interpreter = interpreter.is_some() && program == "env";
        self.threads.insert(pid, pid);
        let shows_times = randomness::shows_times(&program, words);
        let process = Process {
            program,
            is_tool,
            is_asked,
            shows_times,
            file: Some(file),
            awaits_interpreter,
        };
        self.processes.insert(pid, process);
    }

    /// Notes that a thread gets the time of a file that the command has just written, and so the time of the clock.
    pub(super) fn use_new_time(&mut self, thread: Pid) {
        let Process { program, shows_times, .. } = self.process(thread).clone();
        if shows_times {
            self.note(Nondeterminism::NewTime(program.into()));
        }
    }

    /// Notes a request for random bytes.
    pub(super) fn draw(&mut self, thread: Pid, bytes: u64) {
        let program = &self.process(thread).program;
        if randomness::makes_keys(program, bytes) {
            let program = program.clone();
            self.note(Nondeterminism::Draw(program.clone().into()));
            self.key_maker = Some(program);
        }
    }

    /// Notes the open of a file of the kernel. `is_literal` says that the program has used its whole path, as libraries
    /// do, and `is_setting` that it is known to adapt itself by this file.
    pub(super) fn open_device(
        &mut self,
        thread: Pid,
        place: &Path,
        is_literal: bool,
        is_setting: bool,
    ) {
        if place == "/dev/urandom" || place == "/dev/random" {
            self.draw(thread, u64::MAX);
            let program = self.process(thread).program.clone();
            if !randomness::opens_device_at_start(&program) {
                self.note(Nondeterminism::Draw(program.into()));
            }
        } else if RANDOM_FILES.iter().any(|file| place == *file) {
            self.note(Nondeterminism::RandomFile(place.into()));
        } else if system::shows_state(place) {
            // Other programs need a declaration in any case, or have the probe.
            let Process { is_tool, is_asked, .. } = *self.process(thread);
            if !is_literal || is_tool && (is_asked || place == "/proc/meminfo" && !is_setting) {
                self.note(Nondeterminism::RandomFile(place.into()));
            }
        }
    }

    /// Notes what the probe of a process has seen.
    pub(super) fn conclude(&mut self, thread: Pid, verdict: Verdict) {
        let process = self.process(thread);
        let program = process.program.clone();
        match verdict {
            Verdict::Neither => {
                process.file = None;
                self.facts.insert(Fact::Probed);
            }
            Verdict::Drawn => self.note(Nondeterminism::Draw(program.into())),
            Verdict::Clock => self.note(Nondeterminism::Clock(Code::Argument(program.into()))),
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
            let unknown = || Process { program: "a program".to_owned(), ..Process::default() };
            let copy = parent.cloned().unwrap_or_else(unknown);
            self.processes.insert(pid, Process { file: None, awaits_interpreter: false, ..copy });
        }
        self.processes.entry(pid).or_default()
    }
}
