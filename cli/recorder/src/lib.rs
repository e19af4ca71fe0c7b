//! The recorder: runs a command whose inputs no model knows, and remembers its result.
//!
//! The command runs as without mesh, on the user's own files. Meanwhile, a [`trace`] collects what it looks at
//! and what it changes, from its system calls. Both together are a [`manifest`]. When the command is called
//! again and would see the same, its changes and its output are repeated instead.
//!
//! ```text
//!   command ─▶ does an earlier manifest hold? ─yes─▶ repeat its changes and output
//!                          │ no
//!                          ▼
//!              run, with a trace ─▶ any doubt? ─no─▶ new manifest
//! ```
//!
//! Goals: a repeated result is the one that the command would have now, and an unknown command behaves exactly as
//! without mesh. Non-goals: commands that depend on the time, on [`chance`] or on extended attributes without
//! a sign of it in their system calls or their scripts.

mod chance;
mod changes;
pub mod child;
mod copier;
mod elsewhere;
mod error;
pub mod generators;
pub mod host;
mod inputs;
mod manifest;
mod observation;
mod overlap;
mod own;
pub mod own_program;
mod paths;
pub mod private_files;
mod project;
mod recording;
mod replacing;
mod scripts;
mod system;
mod trace;

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::fs::{File, Metadata};
use std::io::{self, IsTerminal, Read, Seek, Write};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd};
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::process::{Child, ExitStatus};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, SystemTime};

use mesh_protocol::codec::{self, Format};
use mesh_protocol::name::Digest;
use mesh_protocol::{disclosure, limits};
use mesh_store::Store;
use mesh_watch::process::ancestors::statuses_of;
use mesh_watch::process::processes::signal_descendants;
use mesh_watch::streams::{is_null, is_same, metadata_of};
use rustix::fs::OFlags;
use rustix::process::{Signal, getpgrp};
use rustix::termios::tcgetpgrp;
use serde::Serialize;
use tempfile::SpooledTempFile;
use tokio::sync::watch;
use tokio::time::Instant;

pub use self::chance::names_chance;
pub use self::elsewhere::{
    Footprint, OnlyHere, Prediction, RemoteCommand, RemotePlanner, RemoteResult, Use, command_of,
    occurrence_of, run_if_asked,
};
pub use self::error::{BuildError, ErrorKind};
use self::host::{Host, HostedCall};
pub use self::inputs::{InputChecker, Inputs, SECTION_MARK, SectionInputs};
use self::manifest::{Manifest, Manifests};
pub use self::project::root_of;
use self::recording::{Recording, RecordingPlan};
pub use self::system::is_time_zone;
use self::trace::Trace;
use crate::child::{RunningCommand, Signals, code_of, signal_of};

/// Encoding of a command. Its version rises when a rule becomes stricter, so that results under the old rule are not found.
const KEY: Format = Format { magic: *b"\x89MCMD\0\0\x06", bytes_max: 64 << 20 };

/// Reason why a result is not remembered.
const LEFT_RUNNING: &str = "it left programs running";

/// Maximum number of open files from the caller whose use can be watched.
const FOREIGN_MAX: usize = 100;

/// Time between the two signals that end a command.
const GRACE: Duration = Duration::from_secs(1);

/// First exit status by which timeout(1) and shells report that a program did not end by itself.
const NOT_ITS_OWN: u8 = 124;

/// Reason why a result is not remembered.
const TOO_LONG: &str = "it printed more than mesh keeps";

/// Reason why a result is not remembered.
const INTERRUPTED: &str = "a signal may have interrupted one of its system calls";

/// Maximum size of output that is kept in memory.
const MEMORY_BYTES: usize = 64 << 10;

/// Variables that no command gets: the books of the caller's shell, and the secrets of mesh.
const DROPPED_VARIABLES: &[&str] = &["_", "MESH_FUNCTION_TOKEN", "MESH_TICKET", "OLDPWD", "SHLVL"];

/// Variables that describe a terminal, a login or a desktop. Only tests get them, which would skip themselves
/// otherwise. A name that ends in `*` stands for all that begin with it.
const SESSION_VARIABLES: &[&str] = &[
    "COLUMNS",
    "DBUS_SESSION_BUS_ADDRESS",
    "DISPLAY",
    "INVOCATION_ID",
    "JOURNAL_STREAM",
    "LINES",
    "SSH_*",
    "STY",
    "TERM_PROGRAM*",
    "TERM_SESSION_ID",
    "TMUX*",
    "VTE_VERSION",
    "WAYLAND_DISPLAY",
    "WINDOWID",
    "XAUTHORITY",
    "XDG_SESSION_*",
];

/// A command as the user gave it.
#[derive(Clone, Debug, Serialize)]
pub struct RecordedCommand {
    /// The program and its arguments.
    pub words: Vec<OsString>,
    /// Its working directory; `.` if that was removed.
    pub directory: PathBuf,
    /// Its environment.
    pub environment: BTreeMap<OsString, OsString>,
    /// True if the result depends on modification times.
    pub compares_times: bool,
    /// Parts of its words that come from a list, such as the output of `find`. They release no private file.
    #[serde(skip)]
    pub listed: Vec<OsString>,
}

/// Options for one run of a command.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct RecordOptions {
    /// It runs even if its result is known.
    pub is_new: bool,
    /// It is one of many: it gets no input and a process group of its own, and its output is returned instead of
    /// printed.
    pub is_one_of_many: bool,
    /// It is one of many, but has the standard input and the process group of this process.
    pub has_input: bool,
    /// It is one of many, and its standard error goes to standard output.
    pub is_joined: bool,
    /// Time after which it is ended.
    pub timeout: Option<Duration>,
    /// The paths that it used are returned.
    pub has_footprint: bool,
    /// Its result is also remembered and repeated if it exits with an error.
    pub remembers_failure: bool,
    /// It is one of many, and runs tests. It always runs, standard error goes to standard output, and a failure on
    /// another member is a result. Its caller gets the [`Inputs`], and remembers the verdicts itself.
    pub is_test: bool,
    /// It uses the network, so it always runs, and nobody follows its system calls.
    pub has_network: bool,
    /// Number of equal commands before it in the same run. Each has a result of its own.
    pub occurrence: u64,
    /// Nobody follows its system calls, because that may have disturbed its last run.
    pub is_unwatched: bool,
    /// It is one of many, and a call of a build.
    pub hosted: Option<HostedCall>,
}

/// End of a recorded command.
#[derive(Debug, Default)]
pub struct RecordedEnd {
    /// Exit status, as a shell reports it.
    pub code: u8,
    /// Signal that ended it.
    pub signal: Option<i32>,
    /// True if mesh ended it at its time limit.
    pub is_timed_out: bool,
    /// True if an earlier result was repeated.
    pub is_reused: bool,
    /// True if a system call may have failed only because it was watched.
    pub is_disturbed: bool,
    /// Number of times that it asked this machine for files, if it ran on another one.
    pub queries: u32,
    /// Time for which it ran there, as that member reports it.
    pub remote_time: Duration,
    /// Reason why the result will not be repeated.
    pub doubt: Option<String>,
    /// Standard output and standard error, from their beginning, if the command is one of many and they are not
    /// printed yet.
    pub output: Option<[SpooledTempFile; 2]>,
    /// Paths that it used, if all are known.
    pub footprint: Option<Footprint>,
    /// Inputs of a test; empty if there is a doubt.
    pub inputs: SectionInputs,
}

impl RecordedEnd {
    /// Describes how the command ended.
    pub fn status(&self) -> String {
        match self.signal {
            _ if self.is_timed_out => "timed out".to_owned(),
            Some(signal) => format!("ended by signal {signal}"),
            None => format!("exit status {}", self.code),
        }
    }

    fn of(status: ExitStatus) -> Self {
        let signal = signal_of(status).map(Signal::as_raw);
        Self { code: code_of(status), signal, ..Self::default() }
    }
}

/// Standard input of a command.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
enum Input {
    /// Always the same, such as `/dev/null`.
    Constant,
    /// A file with this content, from this position on. The digest of its path follows, because the trace records
    /// there whether its time matters.
    File(Digest, u64, Digest),
    /// Anything else, which cannot be read again.
    Stream,
}

impl Input {
    fn of(stdin: BorrowedFd<'_>, store: &Store) -> Self {
        let Ok(found) = metadata_of(&stdin) else { return Self::Constant };
        if found.is_file() {
            let link = PathBuf::from(format!("/proc/self/fd/{}", stdin.as_raw_fd()));
            return match (store.hash_file(&link), rustix::fs::tell(stdin), link.read_link()) {
                (Ok(named), Ok(position), Ok(path)) => Self::File(
                    named.name.digest(),
                    position,
                    Digest::of(path.as_os_str().as_encoded_bytes()),
                ),
                _ => Self::Stream,
            };
        }
        if is_null(&found) { Self::Constant } else { Self::Stream }
    }
}

/// An output stream of a command.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
enum Sink {
    /// The command writes to a pipe, whose content mesh prints.
    Pipe,
    /// The same with a pseudoterminal, so that compilers colour their messages.
    Terminal,
    /// The command writes to this file itself, so that it can tell whether it reads the same one.
    File,
    /// The same for a device, such as `/dev/full`, whose answers only the command understands.
    Device(u64),
}

impl Sink {
    fn of(stream: &impl AsFd) -> Self {
        match metadata_of(stream) {
            Ok(found) if found.is_file() => Self::File,
            Ok(found) if found.file_type().is_char_device() && !stream.as_fd().is_terminal() => {
                Self::Device(found.rdev())
            }
            _ => Self::Pipe,
        }
    }
}

/// Returns the reason why nothing about a command can be remembered, whatever it does.
fn doubt_about_descriptors() -> Option<&'static str> {
    let flags = |fd: BorrowedFd<'_>| rustix::fs::fcntl_getfl(fd).unwrap_or(OFlags::empty());
    let is_appended = |fd: BorrowedFd<'_>| {
        metadata_of(&fd).is_ok_and(|found| found.is_file()) && flags(fd).contains(OFlags::APPEND)
    };
    if is_appended(io::stdout().as_fd()) || is_appended(io::stderr().as_fd()) {
        return Some("its output is appended to a file");
    }
    let is_written = |found: Metadata| found.is_file() || found.file_type().is_fifo();
    if metadata_of(&io::stdin()).is_ok_and(is_written)
        && flags(io::stdin().as_fd()).intersects(OFlags::RDWR | OFlags::WRONLY)
    {
        return Some("it can write to its standard input");
    }
    None
}

/// Returns the open files that a command gets from the caller of mesh, besides the standard streams and the
/// jobserver of `make`.
fn foreign_descriptors() -> Vec<u32> {
    static OPEN: OnceLock<Vec<u32>> = OnceLock::new();
    OPEN.get_or_init(|| descriptors_of("self", &std::env::var("MAKEFLAGS").unwrap_or_default()))
        .clone()
}

/// Returns the same for a child of any process.
pub fn descriptors_of(process: &str, makeflags: &str) -> Vec<u32> {
    let jobserver = makeflags.split_once("--jobserver-auth=").map_or("", |(_, pipe)| pipe);
    let jobserver: Vec<&str> = jobserver.split([' ', ',']).take(2).collect();
    let open = std::fs::read_dir(format!("/proc/{process}/fd")).into_iter().flatten().flatten();
    let names = open.filter_map(|entry| entry.file_name().into_string().ok());
    let is_passed_on = |number: &u32| {
        if process == "self" {
            return mesh_watch::is_inherited(*number);
        }
        let info = std::fs::read_to_string(format!("/proc/{process}/fdinfo/{number}"));
        let info = info.unwrap_or_default();
        let flags = info.lines().find_map(|line| line.strip_prefix("flags:"));
        let flags = flags.and_then(|flags| i32::from_str_radix(flags.trim(), 8).ok());
        flags.is_some_and(|flags| flags & libc::O_CLOEXEC == 0)
    };
    let numbers = names.filter(|name| !jobserver.contains(&name.as_str()));
    numbers.filter_map(|name| name.parse().ok()).filter(|at| *at > 2).filter(is_passed_on).collect()
}

impl RecordOptions {
    /// Returns these options for one of many commands that has the standard streams of this process. A terminal does
    /// not count as input.
    pub fn with_own_streams(self) -> Self {
        let has_input = !io::stdin().is_terminal()
            && metadata_of(&io::stdin()).is_ok_and(|found| !is_null(&found));
        Self { has_input, is_joined: is_same(&io::stdout(), &io::stderr()), ..self }
    }

    fn plan(self, store: &Store) -> RecordingPlan {
        let is_many = self.is_one_of_many;
        let is_detached = is_many && !self.has_input;
        let input = match self.hosted {
            Some(call) => call.input,
            None if is_detached => Input::Constant,
            None => Input::of(io::stdin().as_fd(), store),
        };
        let is_test = self.is_test;
        let is_joined =
            is_test || self.is_joined || !is_many && is_same(&io::stdout(), &io::stderr());
        let sinks = match is_many {
            true if self.hosted.is_some_and(|call| call.is_terminal) => {
                [if is_joined { Sink::Terminal } else { Sink::Pipe }, Sink::Terminal]
            }
            true => [Sink::Pipe; 2],
            false => [Sink::of(&io::stdout()), Sink::of(&io::stderr())],
        };
        let occurrence = (self.occurrence > 0).then(|| Digest::of(&self.occurrence.to_le_bytes()));
        let variant = self.hosted.and_then(|call| call.variant).or(occurrence);
        let is_watched = !self.has_network && !self.is_unwatched;
        RecordingPlan {
            input,
            sinks,
            is_joined,
            is_many,
            is_detached,
            is_test,
            is_watched,
            variant,
        }
    }
}

impl RecordedCommand {
    /// Returns a command with the environment of this process.
    pub fn new(words: Vec<OsString>, directory: PathBuf) -> Self {
        let environment = std::env::vars_os().collect();
        Self { words, directory, environment, compares_times: false, listed: Vec::new() }
    }

    /// Removes the variables that the command does not get.
    pub fn without_dropped_variables(mut self, is_test: bool) -> Self {
        let of_session = if is_test { &[] } else { SESSION_VARIABLES };
        self.environment.retain(|name, _| {
            let name = name.to_string_lossy();
            !DROPPED_VARIABLES.iter().chain(of_session).any(|it| disclosure::matches(it, &name))
        });
        self
    }

    /// Returns the digest of a command that is one of many, with everything that it inherits from this process.
    pub fn key_of_many(&self, store: &Store, options: RecordOptions) -> Result<Digest, BuildError> {
        let plan = RecordOptions { is_one_of_many: true, ..options }.plan(store);
        self.clone().without_dropped_variables(options.is_test).key(&plan, &foreign_descriptors())
    }

    fn key(&self, plan: &RecordingPlan, foreign: &[u32]) -> Result<Digest, BuildError> {
        let RecordingPlan { input, sinks, is_joined, variant, .. } = plan;
        // What a process inherits besides its environment. Reading it costs as much as repeating a small result.
        static INHERITED: OnceLock<([Option<String>; 5], String)> = OnceLock::new();
        let (inherited, limits) = INHERITED.get_or_init(|| {
            let fields = ["Umask", "Uid", "Gid", "Groups", "Cpus_allowed"];
            (
                statuses_of("self", fields),
                std::fs::read_to_string("/proc/self/limits").unwrap_or_default(),
            )
        });
        let nice = rustix::process::getpriority_process(None).unwrap_or_default();
        let bytes = codec::encode(
            KEY,
            &(self, inherited, limits, nice, input, sinks, is_joined, variant, foreign),
        );
        bytes
            .map(|bytes| Digest::of(&bytes))
            .map_err(|error| BuildError::new(ErrorKind::Data, error))
    }
}

/// Runs commands on this machine, and repeats the results that they would have again.
#[derive(Clone, Debug)]
pub struct Recorder {
    store: Store,
    manifests: Manifests,
    /// True once all commands have to end.
    is_stopped: Arc<watch::Sender<bool>>,
    host: Option<Arc<dyn Host>>,
}

impl Recorder {
    /// Creates a recorder. `home` is where mesh keeps its files.
    pub fn new(store: Store, home: &Path) -> Self {
        Self { store, manifests: Manifests::new(home), is_stopped: Arc::default(), host: None }
    }

    /// Returns a recorder for one call of a build.
    pub fn within(self, host: Arc<dyn Host>) -> Self {
        Self { host: Some(host), ..self }
    }

    fn input(&self) -> BorrowedFd<'_> {
        self.host.as_ref().map_or(rustix::stdio::stdin(), |host| host.input())
    }

    /// Ends all commands that run.
    pub fn stop_all(&self) {
        self.is_stopped.send_replace(true);
    }

    /// Runs a command, or repeats its result.
    pub async fn run(
        &self,
        command: RecordedCommand,
        options: RecordOptions,
    ) -> Result<RecordedEnd, BuildError> {
        // ssh needs its agent.
        let command = if options.has_network {
            command
        } else {
            command.without_dropped_variables(options.is_test)
        };
        let plan = options.plan(&self.store);
        let RecordingPlan { input, is_many, is_test, .. } = plan;
        let mut foreign = if is_test { Vec::new() } else { foreign_descriptors() };
        let key = command.key(&plan, &foreign)?;
        let mut doubt = if is_many { None } else { doubt_about_descriptors() };
        if command.directory.is_relative() {
            doubt = Some("its working directory was removed");
        }
        if doubt.is_none()
            && let Some(end) = self.recall(key, options)?
        {
            return Ok(end);
        }
        let is_watched = plan.is_watched && mesh_watch::is_available();
        if options.has_network {
            doubt = Some("it may use the network (--network)");
        } else if options.is_unwatched {
            doubt = Some(INTERRUPTED);
        } else if !is_watched {
            doubt = Some("another program already follows its system calls");
        }
        if foreign.len() > FOREIGN_MAX {
            doubt = Some("its caller has left too many files open");
            foreign.truncate(FOREIGN_MAX);
        }
        let (started, begin) = (SystemTime::now(), Instant::now());
        let plan = RecordingPlan { is_watched, ..plan };
        let signals = Signals::listen()?;
        let (recording, child) = Recording::start(self, &command, plan, foreign)?;
        let stopped = self.is_stopped.subscribe();
        let (status, was_signalled) = run_until(child, signals, options, plan, stopped).await?;
        if was_signalled {
            doubt = Some("it received a signal");
        }
        let (trace, mut output) = recording.finish()?;
        let is_timed_out = was_signalled && options.timeout.is_some_and(|it| begin.elapsed() >= it);
        let is_disturbed = !was_signalled && trace.as_ref().is_ok_and(|it| it.is_disturbed);
        let mut end = RecordedEnd { is_timed_out, is_disturbed, ..RecordedEnd::of(status) };
        let is_result = end.code == 0 || options.remembers_failure && end.code < NOT_ITS_OWN;
        match (trace, doubt) {
            _ if !is_result && !is_test => end.doubt = is_disturbed.then(|| INTERRUPTED.to_owned()),
            (_, Some(doubt)) => end.doubt = Some(doubt.to_owned()),
            (Err(doubt), _) => end.doubt = Some(doubt),
            (Ok(mut trace), None) if is_test => {
                let sections = trace
                    .end_test(&command.directory, command.environment.get(OsStr::new("TMPDIR")));
                end.inputs = Inputs::of_sections(&self.store, &trace.seen, sections)?;
            }
            (Ok(trace), None) => {
                let input_end = matches!(input, Input::File(..))
                    .then(|| rustix::fs::tell(self.input()).ok())
                    .flatten();
                // The command has done its work, whatever happens to the store.
                let remembered =
                    self.remember(key, trace, started, &mut output, (input_end, end.code));
                match remembered.unwrap_or_else(|error| Err(error.to_string())) {
                    Ok((manifest, chance)) => {
                        end.doubt = chance;
                        end.footprint =
                            options.has_footprint.then(|| manifest.footprint(&self.store));
                    }
                    Err(doubt) => end.doubt = Some(doubt),
                }
            }
        }
        end.output = (is_many && self.host.is_none())
            .then(|| output.map(|stream| stream.unwrap_or_default().0));
        Ok(end)
    }

    /// Returns the paths that a command, which is one of many, used when it last ran.
    pub fn last_footprint(
        &self,
        command: &RecordedCommand,
        options: RecordOptions,
    ) -> Option<Footprint> {
        let last = self
            .manifests
            .all(&self.store, command.key_of_many(&self.store, options).ok()?)
            .next()?;
        Some(last.footprint(&self.store))
    }

    /// Repeats the result of a command that is one of many, if it is known.
    pub fn repeat(
        &self,
        command: &RecordedCommand,
        options: RecordOptions,
    ) -> Result<Option<RecordedEnd>, BuildError> {
        self.recall(command.key_of_many(&self.store, options)?, options)
    }

    fn recall(
        &self,
        key: Digest,
        options: RecordOptions,
    ) -> Result<Option<RecordedEnd>, BuildError> {
        if options.is_new || options.is_test || options.has_network {
            return Ok(None);
        }
        let found = self.manifests.find(&self.store, key);
        let found = found.filter(|manifest| manifest.code == 0 || options.remembers_failure);
        let Some(manifest) = found else { return Ok(None) };
        // From now on, a signal does not end this process in the middle of a file.
        let _signals = Signals::listen()?;
        // If that is impossible, the command itself shows why.
        if changes::repeat(&manifest.changes, &self.store, self.host.as_deref()).is_err() {
            return Ok(None);
        }
        if let Some(end) = manifest.input_end {
            rustix::fs::seek(self.input(), rustix::fs::SeekFrom::Start(end))
                .map_err(|error| BuildError::io("standard input")(error.into()))?;
        }
        let output = self.print(&manifest, options.is_one_of_many)?;
        let footprint = options.has_footprint.then(|| manifest.footprint(&self.store));
        let code = manifest.code;
        Ok(Some(RecordedEnd { code, is_reused: true, output, footprint, ..RecordedEnd::default() }))
    }

    /// Stores the result of a command, or returns the reason why that is impossible. A result that depends on chance is
    /// only returned, with that reason.
    fn remember(
        &self,
        key: Digest,
        mut trace: Trace,
        started: SystemTime,
        output: &mut [Option<Kept>; 2],
        ending: (Option<u64>, u8),
    ) -> Result<Result<(Manifest, Option<String>), String>, BuildError> {
        trace.check();
        if let Some(doubt) = trace.doubt {
            return Ok(Err(doubt));
        }
        let [Some(stdout), Some(stderr)] = output else {
            return Ok(Err(recording::why_not_kept().to_owned()));
        };
        let changes = match changes::collect(&trace, &self.store, started) {
            Ok(changes) => changes,
            Err(doubt) => return Ok(Err(doubt)),
        };
        if let Some(doubt) = trace.claims.doubt() {
            return Ok(Err(doubt));
        }
        let streams = [stdout.put(&self.store)?, stderr.put(&self.store)?];
        let [Some(stdout), Some(stderr)] = streams else { return Ok(Err(TOO_LONG.to_owned())) };
        let streams = [stdout, stderr];
        let manifest = Manifest::new(&self.store, trace.seen, changes, streams, ending)?;
        let chance = trace.chance.finish();
        if chance.is_none() {
            self.manifests.add(&self.store, key, &manifest)?;
        }
        Ok(Ok((manifest, chance)))
    }

    /// Returns stored output in the form of that of a run.
    fn output(&self, [stdout, stderr]: [Digest; 2]) -> Result<[SpooledTempFile; 2], BuildError> {
        let kept = |name| {
            let (bytes, Kept(mut file)) =
                (self.store.read(name, limits::STREAM_BYTES)?, Kept::default());
            let written = file.write_all(&bytes).and_then(|()| file.rewind());
            written.map(|()| file).map_err(BuildError::io("a temporary file"))
        };
        Ok([kept(stdout)?, kept(stderr)?])
    }

    /// Prints the output of an earlier run, or returns it for a command that is one of many.
    fn print(
        &self,
        manifest: &Manifest,
        is_many: bool,
    ) -> Result<Option<[SpooledTempFile; 2]>, BuildError> {
        if is_many {
            return self.output([manifest.stdout, manifest.stderr]).map(Some);
        }
        let read = |name: Digest| self.store.read(name, limits::STREAM_BYTES);
        let [stdout, stderr] = [read(manifest.stdout)?, read(manifest.stderr)?];
        print(&mut io::stdout(), &stdout).map_err(BuildError::io("standard output"))?;
        print(&mut io::stderr(), &stderr).map_err(BuildError::io("standard error"))?;
        Ok(None)
    }
}

/// Waits for the end of a command, and forwards signals. Ends it when its time is up. Of a test that was
/// signalled, no process remains.
async fn run_until(
    child: Child,
    mut signals: Signals,
    RecordOptions { timeout, is_test, .. }: RecordOptions,
    RecordingPlan { is_detached: has_group, is_watched, .. }: RecordingPlan,
    mut stopped: watch::Receiver<bool>,
) -> Result<(ExitStatus, bool), BuildError> {
    let mut was_signalled = false;
    let mut running = RunningCommand::new(child);
    let send = |running: &RunningCommand, signal: Signal| {
        if is_watched {
            mesh_watch::shield::raise_for(running.pid(), signal.as_raw());
        }
        match has_group {
            true => running.signal_group(signal),
            false => running.signal(signal),
        }
    };
    let mut is_asked = false;
    let mut due = timeout.map(|timeout| (Instant::now() + timeout, Signal::TERM));
    loop {
        if is_test && was_signalled && !matches!(due, Some((_, Signal::KILL))) {
            due = Some((Instant::now() + GRACE, Signal::KILL));
        }
        let time_is_up = async {
            match due {
                Some((at, _)) => tokio::time::sleep_until(at).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            status = running.ended() => {
                if is_test && was_signalled {
                    send(&running, Signal::KILL);
                }
                return Ok((status?, was_signalled));
            }
            signal = signals.next() => {
                was_signalled = true;
                let is_of_terminal = [Signal::INT, Signal::QUIT].contains(&signal);
                if has_group || !is_of_terminal || !is_in_foreground() {
                    send(&running, signal);
                }
            }
            Ok(_) = stopped.wait_for(|is_stopped| *is_stopped), if !is_asked => {
                (is_asked, was_signalled) = (true, true);
                send(&running, Signal::TERM);
            }
            () = time_is_up => {
                let Some((_, signal)) = due.take() else { continue };
                was_signalled = true;
                // A shell would start its next command if it saw the end of the previous one.
                let first = || send(&running, signal);
                if has_group { first() } else { signal_descendants(running.pid(), signal, first) }
                if signal == Signal::TERM {
                    due = Some((Instant::now() + GRACE, Signal::KILL));
                }
            }
        }
    }
}

/// Returns true if a terminal sends its signals to this process, and then to all of its group.
fn is_in_foreground() -> bool {
    let group = File::open("/dev/tty").and_then(|terminal| Ok(tcgetpgrp(terminal)?));
    group.is_ok_and(|group| group == getpgrp())
}

fn print(stream: &mut impl Write, bytes: &[u8]) -> io::Result<()> {
    stream.write_all(bytes).and_then(|()| stream.flush())
}

/// Output of a command. It is in memory as long as it is short.
struct Kept(SpooledTempFile);

impl Default for Kept {
    fn default() -> Self {
        Self(SpooledTempFile::new(MEMORY_BYTES))
    }
}

impl Kept {
    /// Stores the output, unless it is too long.
    fn put(&mut self, store: &Store) -> Result<Option<Digest>, BuildError> {
        let failed = || BuildError::io("a temporary file");
        let mut bytes = Vec::new();
        let read = (&mut self.0).take(limits::STREAM_BYTES + 1).read_to_end(&mut bytes);
        let read = read.map_err(failed())?;
        self.0.rewind().map_err(failed())?;
        match read as u64 > limits::STREAM_BYTES {
            true => Ok(None),
            false => Ok(Some(store.put_bytes(&bytes)?)),
        }
    }
}
