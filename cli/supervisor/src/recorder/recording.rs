//! A command that runs on this machine, with its trace and its output.

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Read, Seek};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, mpsc};

use mesh_protocol::limits;
use mesh_store::Store;
use rustix::process::{Resource, getrlimit};

use super::copier::Copier;
use super::trace::Trace;
use super::{END, Input, Kept, RecordedCommand, Sink};
use crate::error::{BuildError, ErrorKind};
use crate::output::Stream;
use crate::watch as watcher;
use crate::watch::{Listener, SpawnOptions, WatchedCalls, orphan_handler};

/// State that the thread of the listener shares with the others.
#[derive(Default)]
struct Shared {
    descriptor: OnceLock<Arc<OwnedFd>>,
    /// The command has ended, and another process answers for those that it left.
    is_left: AtomicBool,
}

/// Connections of a command to its surroundings.
#[derive(Clone, Copy, Debug)]
pub(super) struct RecordingPlan {
    pub(super) input: Input,
    pub(super) sinks: [Sink; 2],
    /// Standard output and standard error are the same file.
    pub(super) is_joined: bool,
    pub(super) is_many: bool,
    /// It gets no input, and a process group of its own.
    pub(super) is_detached: bool,
    pub(super) is_test: bool,
    pub(super) is_watched: bool,
}

/// A command that runs and is watched.
pub(super) struct Recording {
    shared: Arc<Shared>,
    trace: mpsc::Receiver<Trace>,
    streams: [Option<Copier>; 2],
    /// Positions in output files at the start.
    starts: [u64; 2],
    plan: RecordingPlan,
}

impl Recording {
    pub(super) fn start(
        store: &Store,
        recorded: &RecordedCommand,
        plan: RecordingPlan,
        foreign: Vec<u32>,
    ) -> Result<(Self, Child), BuildError> {
        let mut command = Command::new(&recorded.words[0]);
        command
            .args(&recorded.words[1..])
            .current_dir(&recorded.directory)
            .env_clear()
            .envs(&recorded.environment);
        if plan.is_detached {
            command.stdin(Stdio::null()).process_group(0);
            watcher::end_with_this_thread(&mut command);
        }
        if plan.is_test {
            watcher::inherit_only_streams(&mut command);
        }
        let failed = || BuildError::io("a pipe");
        let mut pipes = [None, None];
        if plan.sinks[0] == Sink::Pipe {
            let (out, theirs) = io::pipe().map_err(failed())?;
            pipes[0] = Some((OwnedFd::from(out), Stream::Out));
            if plan.is_joined {
                command.stderr(theirs.try_clone().map_err(failed())?);
            }
            command.stdout(theirs);
        }
        if plan.sinks[1] == Sink::Pipe && !plan.is_joined {
            let (err, theirs) = io::pipe().map_err(failed())?;
            pipes[1] = Some((err.into(), Stream::Err));
            command.stderr(theirs);
        }
        let starts = [position(&io::stdout()), position(&io::stderr())];
        let open_files = getrlimit(Resource::Nofile);
        let (sender, trace) = mpsc::channel();
        let shared = Arc::new(Shared::default());
        let mut own = Trace::new(Box::new(store.clone()), recorded.compares_times, &foreign);
        if plan.is_test {
            own.begin_section();
        }
        let listening = Arc::clone(&shared);
        let serve = move |listener: Listener| {
            if let Some(trace) = listen(&listener, &listening, own) {
                let _ = sender.send(trace);
            }
        };
        let options = SpawnOptions { inherited: Vec::new(), foreign, mounts: None, open_files };
        let child = match (plan.is_watched, plan.input) {
            (false, _) => watcher::spawn_unwatched(&mut command, options),
            (true, Input::Stream) => {
                watcher::spawn(&mut command, WatchedCalls::AllAndInput, options, serve)
            }
            (true, _) => watcher::spawn(&mut command, WatchedCalls::All, options, serve),
        };
        let child = child.map_err(|error| cannot_start(&recorded.words[0], &error))?;
        // The pipes end with the last process that has them.
        drop(command);
        let copier = |pipe: Option<(OwnedFd, Stream)>| {
            pipe.map(|(pipe, to)| Copier::start(pipe, to, !plan.is_many)).transpose()
        };
        let [out, err] = pipes.map(copier);
        let failed = || BuildError::io("a thread");
        let streams = [out.map_err(failed())?, err.map_err(failed())?];
        Ok((Self { shared, trace, streams, starts, plan }, child))
    }

    /// Collects the trace and both streams, or the reason why there is no trace.
    #[allow(clippy::type_complexity)] // the two parts are taken apart at once
    pub(super) fn finish(self) -> Result<(Result<Trace, String>, [Option<Kept>; 2]), BuildError> {
        let trace = match self.plan.is_watched {
            true => self.trace.recv_timeout(END).map_err(|_| {
                self.shared.is_left.store(true, Ordering::SeqCst);
                if let Some(listener) = self.shared.descriptor.get() {
                    // If this fails, the system calls of the remaining processes fail.
                    let _ = orphan_handler::start(listener);
                }
                "it left programs running".to_owned()
            }),
            false => Err(String::new()),
        };
        let is_over = trace.is_ok() || !self.plan.is_watched;
        let [out, err] = self.streams;
        let collect = |copier: Option<Copier>, sink, start, stream: &dyn Fn() -> u64, path| match (
            copier, sink,
        ) {
            (Some(copier), _) => copier.finish(is_over),
            (None, Sink::File) => Ok(region(path, start, stream())),
            (None, _) => Ok(Some(Kept::default())),
        };
        let [out_sink, err_sink] = self.plan.sinks;
        let [out_start, err_start] = self.starts;
        let out =
            collect(out, out_sink, out_start, &|| position(&io::stdout()), "/proc/self/fd/1")?;
        let err = match self.plan.is_joined {
            true => Some(Kept::default()),
            false => {
                collect(err, err_sink, err_start, &|| position(&io::stderr()), "/proc/self/fd/2")?
            }
        };
        Ok((trace, [out, err]))
    }
}

/// Returns the position in a file that is an output stream.
fn position(stream: &impl AsFd) -> u64 {
    rustix::fs::tell(stream).unwrap_or(0)
}

/// Reads what a command has written to a file.
fn region(path: &str, start: u64, end: u64) -> Option<Kept> {
    let mut file = File::open(path).ok()?;
    let length = end.checked_sub(start).filter(|length| *length <= limits::STREAM_BYTES)?;
    file.seek(io::SeekFrom::Start(start)).ok()?;
    let mut kept = Kept::default();
    let copied = io::copy(&mut file.take(length), &mut kept.0).ok()?;
    kept.0.rewind().ok()?;
    (copied == length).then_some(kept)
}

fn cannot_start(program: &OsString, error: &io::Error) -> BuildError {
    let kind = match error.kind() {
        io::ErrorKind::NotFound => ErrorKind::NoCommand,
        _ => ErrorKind::NotExecutable,
    };
    BuildError::new(kind, format_args!("{}: {error}", program.display()))
}

/// Answers system calls until no process is left. Returns nothing if another process goes on with that.
fn listen(listener: &Listener, shared: &Shared, mut trace: Trace) -> Option<Trace> {
    let _ = shared.descriptor.set(listener.descriptor());
    while let Ok(Some(notification)) = listener.next(|_| true) {
        let is_left = shared.is_left.load(Ordering::SeqCst);
        if !is_left {
            trace.call(notification.pid, &notification.call);
        }
        // The caller may have died.
        let _ = listener.allow(&notification);
        if is_left {
            return None;
        }
    }
    Some(trace)
}
