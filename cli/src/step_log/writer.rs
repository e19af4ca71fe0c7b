//! Writes the log of a build.

use std::collections::HashMap;
use std::ffi::OsString;
use std::fs::{self, File, OpenOptions};
use std::io::{self, BufWriter, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use mesh_protocol::name::{ThunkName, ValueName};
use mesh_protocol::peer::PeerId;
use mesh_protocol::thunk::Thunk;
use mesh_protocol::time::Span;
use mesh_recorder::RecordedEnd;
use mesh_sandbox::Outcome;
use parking_lot::Mutex;

use super::{
    ALL_LOGS_BYTES, Cause, DIRECTORY, End, LOGS_MAX, Line, Redaction, STEPS_MAX, Start, Step, files,
};

/// Minimum interval between two writes that a reader of a running build sees.
const FLUSH_EVERY: Duration = Duration::from_secs(1);

/// Log of one build. Clones share it. Its file begins with the first step.
#[derive(Clone)]
pub(crate) struct StepLog(Arc<Mutex<Writer>>);

struct Writer {
    /// The home, until the file is created.
    home: Option<PathBuf>,
    /// The file, until a write fails.
    file: Option<BufWriter<File>>,
    start: Start,
    began: Instant,
    flushed: Instant,
    redaction: Redaction,
    machines: HashMap<String, usize>,
    open: HashMap<ThunkName, OpenRun>,
    /// The step that has made each output.
    makers: HashMap<ValueName, Chain>,
    /// Numbers of the steps by the names under which they were planned.
    planned: HashMap<ThunkName, u32>,
    run: u64,
    elsewhere: u64,
}

struct OpenRun {
    planned: ThunkName,
    text: Arc<str>,
    since: Instant,
    member: Option<PeerId>,
    after: Option<Chain>,
}

/// Steps that read each other's outputs: their total time, and the number of the last.
type Chain = (Duration, u32);

impl StepLog {
    /// Begins the log of this process's command.
    pub(crate) fn new(home: PathBuf) -> Self {
        let words = std::env::args_os().skip(1);
        let command = line_of(&Vec::from_iter(std::iter::once("mesh".into()).chain(words)));
        Self::of(home, &command, Redaction::of_environment())
    }

    pub(super) fn of(home: PathBuf, command: &str, redaction: Redaction) -> Self {
        let start = Start {
            command: redaction.apply(command),
            directory: redaction
                .apply(&std::env::current_dir().unwrap_or_default().to_string_lossy()),
            at_ms: Span::from(SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default())
                .ms(),
        };
        let now = Instant::now();
        Self(Arc::new(Mutex::new(Writer {
            home: Some(home),
            file: None,
            start,
            began: now,
            flushed: now,
            redaction,
            machines: HashMap::new(),
            open: HashMap::new(),
            makers: HashMap::new(),
            planned: HashMap::new(),
            run: 0,
            elsewhere: 0,
        })))
    }

    /// Records the start of a thunk, which was planned under the second name.
    pub(crate) fn started(
        &self,
        now: Instant,
        (name, planned): (ThunkName, ThunkName),
        (thunk, text): (&Thunk, Arc<str>),
        member: Option<PeerId>,
    ) {
        let mut log = self.0.lock();
        let after = thunk.values().iter().filter_map(|input| log.makers.get(input)).max().copied();
        log.open.insert(name, OpenRun { planned, text, since: now, member, after });
        log.create();
        log.flush_if_due(now);
    }

    /// Records the end of a thunk's run.
    pub(crate) fn ended(&self, now: Instant, name: ThunkName, end: Result<&Outcome, &str>) {
        let mut log = self.0.lock();
        let Some(OpenRun { planned, text, since, member, after }) = log.open.remove(&name) else {
            return;
        };
        let failure = match end {
            Ok(outcome) => (!outcome.is_success()).then(|| "the program failed".to_owned()),
            Err(reason) => Some(log.redaction.apply(reason)),
        };
        let member = member.map(|it| it.to_string());
        let step = Step {
            failure,
            after: after.map(|it| it.1),
            ..log.step(&text, since, now, member.as_deref())
        };
        let Some(number) = log.add(now, step) else { return };
        log.planned.insert(planned, number);
        let chain = (after.unwrap_or_default().0 + now.saturating_duration_since(since), number);
        let outputs = end.into_iter().flat_map(|it| it.outputs.values()).map(|it| it.object());
        // Unrelated steps write and read empty files.
        log.makers.extend(outputs.filter(|it| it.digest().length > 0).map(|it| (it, chain)));
    }

    /// Records a watched command that has run for this time.
    pub(crate) fn command(
        &self,
        time: Duration,
        (words, end): (&[OsString], &RecordedEnd),
        member: Option<&str>,
    ) {
        let (mut log, now) = (self.0.lock(), Instant::now());
        let failure = (end.code != 0).then(|| format!("exit status {}", end.code));
        let doubt = end.doubt.as_ref().map(|it| log.redaction.apply(it));
        // The time of the caller includes transfers, and the wait in the member's queue.
        let time = if member.is_some() { end.remote_time.min(time) } else { time };
        let since = now.checked_sub(time).unwrap_or(now);
        let step = Step { failure, doubt, ..log.step(&line_of(words), since, now, member) };
        log.add(now, step);
    }

    /// Records planned thunks, each with the one that made its file before.
    pub(crate) fn add_causes(&self, causes: &[(ThunkName, ThunkName)]) {
        let mut log = self.0.lock();
        for &(thunk, previous) in causes {
            if let Some(step) = log.planned.remove(&thunk) {
                log.write(&Line::Cause(Cause { step, thunk, previous }));
            }
        }
    }

    /// Ends the log. A build that had nothing to do leaves none.
    pub(crate) fn finish(&self, code: Option<u8>, (reused, local): (u64, u64), notes: &[String]) {
        let mut log = self.0.lock();
        if reused + local > 0 {
            log.create();
        }
        let notes = notes.iter().map(|it| log.redaction.apply(it)).collect();
        let (elapsed_ms, run, elsewhere) =
            (Span::from(log.began.elapsed()).ms(), log.run, log.elsewhere);
        log.write(&Line::End(End { elapsed_ms, code, run, elsewhere, reused, local, notes }));
        log.file = None;
    }
}

impl Writer {
    /// Returns a step that has succeeded, and counts its machine.
    fn step(&mut self, text: &str, since: Instant, now: Instant, member: Option<&str>) -> Step {
        self.create();
        let machine = member.map_or(0, |member| {
            if !self.machines.contains_key(member) {
                self.machines.insert(member.to_owned(), self.machines.len() + 1);
                self.write(&Line::Machine(member.to_owned()));
            }
            self.machines[member]
        });
        let [begin, end] =
            [since, now].map(|at| Span::from(at.saturating_duration_since(self.began)).us());
        Step {
            text: self.redaction.apply(text),
            begin,
            end,
            machine,
            failure: None,
            after: None,
            doubt: None,
        }
    }

    /// Counts a step. Returns its number if the log has room for it.
    fn add(&mut self, now: Instant, step: Step) -> Option<u32> {
        let number = u32::try_from(self.run).ok().filter(|it| *it < STEPS_MAX);
        self.run += 1;
        self.elsewhere += u64::from(step.machine > 0);
        if number.is_some() {
            self.write(&Line::Step(step));
            self.flush_if_due(now);
        }
        number
    }

    fn create(&mut self) {
        if let Some(home) = self.home.take() {
            self.file = create(&home, self.start.at_ms).ok().map(BufWriter::new);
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

    fn flush_if_due(&mut self, now: Instant) {
        if now.saturating_duration_since(self.flushed) >= FLUSH_EVERY {
            self.flushed = now;
            self.flush();
        }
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
    let path = directory.join(format!("{at_ms:014}-{}", std::process::id()));
    let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?;
    // Without locks, a running build looks like one that was killed.
    let _ = file.try_lock();
    Ok(file)
}

fn line_of(words: &[OsString]) -> String {
    crate::ui::command_line(words.iter().map(|word| word.to_string_lossy()))
}
