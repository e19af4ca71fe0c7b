//! Writes the log of a build.

use std::collections::HashMap;
use std::fs::{self, File, OpenOptions};
use std::io::{self, BufWriter, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::Instant;

use mesh_protocol::name::{ThunkName, ValueName};
use mesh_protocol::time::Span;

use super::{
    ALL_LOGS_BYTES, Cause, DIRECTORY, End, LOGS_MAX, Line, Redaction, STEPS_MAX, Start, Step,
    Totals, files,
};
use crate::environment;
use crate::journal::runs::{Run, RunEnd, Subject};
use crate::text::command_line;

/// Maximum number of running steps that are named. They have to fit into the end of a log.
const HERE_MAX: usize = 8;

/// Log of one build. Its file begins with the first step.
pub(crate) struct TimelineWriter {
    home: PathBuf,
    is_created: bool,
    /// The file, until a write fails.
    file: Option<BufWriter<File>>,
    start: Start,
    began: Instant,
    redaction: Redaction,
    machines: HashMap<String, usize>,
    /// The step that has made each output.
    makers: HashMap<ValueName, Chain>,
    /// Numbers of the steps by the names under which they were planned.
    planned: HashMap<ThunkName, u32>,
    steps: u32,
    cached: u32,
    /// Totals at the last end.
    totals: Totals,
}

/// Steps that read each other's outputs: their total time, and the number of the last.
type Chain = (Span, u32);

impl TimelineWriter {
    pub(crate) fn of_this_command(home: PathBuf, began: Instant) -> Self {
        let words = std::env::args_os().skip(1).map(|word| word.to_string_lossy().into_owned());
        let command = command_line(std::iter::once("mesh".to_owned()).chain(words));
        Self::new(home, &command, &std::env::current_dir().unwrap_or_default(), began)
    }

    pub(crate) fn new(home: PathBuf, command: &str, directory: &Path, began: Instant) -> Self {
        let redaction = Redaction::of_environment();
        let start = Start {
            command: redaction.apply(command),
            directory: redaction.apply(&directory.to_string_lossy()),
            at_ms: Span::from(environment::now()).ms(),
        };
        let (machines, makers, planned, totals) = Default::default();
        Self {
            home,
            is_created: false,
            file: None,
            start,
            began,
            redaction,
            machines,
            makers,
            planned,
            steps: 0,
            cached: 0,
            totals,
        }
    }

    /// Ends this log, and begins another one for the same command.
    pub(crate) fn next(self, began: Instant) -> Self {
        Self::new(self.home, &self.start.command, Path::new(&self.start.directory), began)
    }

    pub(crate) fn home(&self) -> &Path {
        &self.home
    }

    /// Returns the name of the file, if there is one.
    pub(crate) fn id(&self) -> Option<String> {
        self.file.as_ref().map(|_| id_at(self.start.at_ms))
    }

    pub(crate) fn add(&mut self, run: &Run) {
        if self.steps >= STEPS_MAX {
            return;
        }
        self.create();
        let mut step = self.step(run);
        match (&run.end, &run.subject) {
            (RunEnd::Abandoned, _) => return self.write(&Line::Abandoned(step)),
            (RunEnd::Lost(reason), _) => {
                step.failure = Some(self.redaction.apply(reason));
                return self.write(&Line::Abandoned(step));
            }
            (RunEnd::Finished { failure, .. }, Subject::Command(end)) => {
                step.failure = failure.clone();
                step.uncacheable = end.uncacheable.as_ref().map(|it| self.redaction.apply(it));
            }
            (RunEnd::Finished { failure, outputs, .. }, Subject::Thunk { planned, thunk, .. }) => {
                let after =
                    thunk.values().iter().filter_map(|input| self.makers.get(input)).max().copied();
                step.after = after.map(|(_, number)| number);
                step.failure = failure.clone();
                self.planned.insert(*planned, self.steps);
                let chain = (after.unwrap_or_default().0 + run.length(), self.steps);
                // Unrelated steps write and read empty files.
                let made = outputs.iter().map(|it| it.object()).filter(|it| it.digest().length > 0);
                self.makers.extend(made.map(|it| (it, chain)));
            }
        }
        self.steps += 1;
        self.write(&Line::Step(step));
    }

    /// Names a step whose result came from the cache.
    pub(crate) fn add_cached(&mut self, text: &str) {
        if self.cached < STEPS_MAX {
            self.cached += 1;
            self.create();
            self.write(&Line::Cached(self.redacted(text)));
        }
    }

    /// Lets readers see the counts so far, and some of the steps that run in this process.
    pub(crate) fn show_progress<'a>(
        &mut self,
        totals: Totals,
        here: impl Iterator<Item = &'a str>,
    ) {
        if self.steps < STEPS_MAX {
            let elapsed_ms = Span::from(self.began.elapsed()).ms();
            let totals = Totals { elapsed_ms, saved_ms: None, ..self.totals.and(totals) };
            self.write(&Line::Progress(totals));
            self.write(&Line::Here(here.take(HERE_MAX).map(|it| self.redacted(it)).collect()));
            self.flush();
        }
    }

    /// Returns a text without the secrets of this process.
    pub(crate) fn redacted(&self, text: &str) -> String {
        self.redaction.apply(text)
    }

    /// Records planned thunks, each with the one that made its file before.
    pub(crate) fn add_causes(&mut self, causes: &[(ThunkName, ThunkName)]) {
        for &(thunk, previous) in causes {
            if let Some(step) = self.planned.remove(&thunk) {
                self.write(&Line::Cause(Cause { step, thunk, previous }));
            }
        }
    }

    /// Writes the end, with the totals since the last one. A build that had nothing to do leaves no log.
    pub(crate) fn finish(&mut self, code: Option<u8>, totals: Totals, notes: &[String]) {
        if totals.reused + totals.local + totals.watched > 0 {
            self.create();
        }
        self.totals = self.totals.and(totals);
        let notes = notes.iter().map(|it| self.redaction.apply(it)).collect();
        self.write(&Line::End(End { code, totals: self.totals, notes }));
        self.flush();
    }

    /// Returns a run as a step that has succeeded, and counts its machine.
    fn step(&mut self, run: &Run) -> Step {
        let machine = run.member().map_or(0, |member| {
            if !self.machines.contains_key(&member) {
                self.machines.insert(member.clone(), self.machines.len() + 1);
                self.write(&Line::Machine(member.clone()));
            }
            self.machines[&member]
        });
        let [begin, end] = [run.time.start, run.time.end]
            .map(|at| Span::from(at.saturating_duration_since(self.began)).us());
        Step {
            text: self.redaction.apply(&run.description),
            begin,
            end,
            machine,
            failure: None,
            after: None,
            uncacheable: None,
        }
    }

    /// Lets readers see that the build runs.
    pub(crate) fn create(&mut self) {
        if !std::mem::replace(&mut self.is_created, true) {
            self.file = create(&self.home, self.start.at_ms).ok().map(BufWriter::new);
            self.write(&Line::Start(self.start.clone()));
            self.flush();
        }
    }

    fn write(&mut self, line: &Line) {
        let write = |file: &mut BufWriter<File>| {
            serde_json::to_writer(&mut *file, line).is_ok() && file.write_all(b"\n").is_ok()
        };
        // After a lost line, the numbers of steps would be wrong.
        self.file.take_if(|file| !write(file));
    }

    fn flush(&mut self) {
        self.file.take_if(|file| file.flush().is_err());
    }
}

/// Removes old logs, and creates a locked one.
fn create(home: &Path, at_ms: u64) -> io::Result<File> {
    let mut bytes = 0;
    for (older, path) in files(home).into_iter().enumerate() {
        bytes += path.metadata().map_or(0, |it| it.len());
        if older + 1 >= LOGS_MAX || bytes > ALL_LOGS_BYTES {
            // Another build may be doing the same.
            let _ = fs::remove_file(path);
        }
    }
    let directory = home.join(DIRECTORY);
    mesh_store::files::create_private_directory(&directory)?;
    let path = directory.join(id_at(at_ms));
    let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?;
    // Without locks, a running build looks like one that was killed.
    let _ = file.try_lock();
    Ok(file)
}

fn id_at(at_ms: u64) -> String {
    format!("{at_ms:014}-{}", std::process::id())
}
