//! A command that runs on this machine, with its trace and its output.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::{self, Read, Seek};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::MetadataExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, OnceLock, mpsc};

use mesh_protocol::limits;
use mesh_store::{BuildError, ErrorKind, Store};
use mesh_watch::packet::has_socket_pairs;
use mesh_watch::streams::{Stream, is_null, metadata_of};
use mesh_watch::{Channel, INPUT_AND_SAVED, Listener, SpawnOptions, WatchedCalls, orphan_handler};
use rustix::fs::{Access, access};
use rustix::process::{Pid, Resource, Signal, getrlimit, kill_process};

use super::copier::Copier;
use super::flows::Flows;
use super::host::{Host, input_of};
use super::options::RecordingPlan;
use super::output::Kept;
use super::probe::Probe;
use super::trace::Trace;
use crate::model::command::RecordedCommand;
use crate::model::uncacheable::Uncacheable;
use crate::os::descriptors::{Input, Sink, pipe_from};

/// A command that runs and is watched.
pub(crate) struct Recording {
    /// Set before the command executes, if it is watched.
    channel: Arc<OnceLock<Arc<Channel>>>,
    trace: mpsc::Receiver<Trace>,
    streams: [Option<Copier>; 2],
    /// Positions in output files at the start.
    starts: [u64; 2],
    plan: RecordingPlan,
}

impl Recording {
    pub(crate) fn start(
        store: &Store,
        host: Option<&Arc<dyn Host>>,
        recorded: &RecordedCommand,
        (plan, probe, flows): (RecordingPlan, Option<Probe>, Flows),
        mut foreign: Vec<u32>,
    ) -> Result<(Self, Child), BuildError> {
        let mut command = command_of(recorded, plan);
        probe.iter().for_each(|it| it.add_to(&mut command, &recorded.environment));
        let failed = || BuildError::io("a pipe");
        if let Some(host) = host {
            command.stdin(host.input().try_clone_to_owned().map_err(failed())?);
        }
        if let Some(block) = &recorded.input {
            command.stdin(pipe_from(block.reader()).map_err(failed())?);
        }
        let mut pipes = [None, None];
        if let Some((out, theirs)) = plan.sinks[0].open().map_err(failed())? {
            pipes[0] = Some((out, Stream::Out));
            if plan.is_joined {
                command.stderr(theirs.try_clone().map_err(failed())?);
            }
            command.stdout(theirs);
        }
        if !plan.is_joined
            && let Some((err, theirs)) = plan.sinks[1].open().map_err(failed())?
        {
            pipes[1] = Some((err, Stream::Err));
            command.stderr(theirs);
        }
        let starts = [position(&io::stdout()), position(&io::stderr())];
        let open_files = getrlimit(Resource::Nofile);
        let (sender, trace) = mpsc::sync_channel(1);
        let channel = Arc::new(OnceLock::new());
        let contents = Box::new(store.clone());
        let mut own = Trace::new(
            contents,
            None,
            &recorded.environment,
            recorded.compares_times,
            plan.is_test,
        );
        let calls = if own.finds_dependencies() {
            WatchedCalls::AllWithIdentity
        } else {
            WatchedCalls::All
        };
        let files = foreign
            .iter()
            .filter_map(|number| std::fs::metadata(format!("/proc/self/fd/{number}")).ok());
        let files =
            files.filter(|found| !is_null(found)).map(|found| (found, Uncacheable::InheritedFile));
        let input = metadata_of(&input_of(host.map(Arc::as_ref)))
            .ok()
            .filter(|_| plan.input == Input::Stream);
        let files = files.chain(input.map(|found| (found, Uncacheable::StreamInput)));
        let files =
            BTreeMap::from_iter(files.map(|(found, reason)| ((found.dev(), found.ino()), reason)));
        if !files.is_empty() {
            foreign.extend(INPUT_AND_SAVED);
        }
        own.inherit(files);
        // The files of a test are no part of its result.
        if !plan.is_test {
            own.claims.watch_strangers();
        }
        own.set_probe(probe);
        let listening = Arc::clone(&channel);
        let build = host.cloned();
        let serve = move |listener: Listener| {
            let _ = listening.set(listener.channel());
            let _ = sender.send(listen(&listener, build.as_deref(), own, flows));
        };
        let options = SpawnOptions { inherited: Vec::new(), foreign, mounts: None, open_files };
        let child = match plan.is_watched {
            true => mesh_watch::spawn(&mut command, calls, options, serve),
            false => command.spawn(),
        };
        let child = child.map_err(|error| cannot_start(&recorded.words[0], &error))?;
        // The pipes end with the last process that has them.
        drop(command);
        let copier = |pipe: Option<(OwnedFd, Stream)>| {
            pipe.map(|(pipe, to)| Copier::start(pipe, to, !plan.is_many, host.cloned())).transpose()
        };
        let [out, err] = pipes.map(copier);
        let failed = || BuildError::io("a thread");
        let streams = [out.map_err(failed())?, err.map_err(failed())?];
        Ok((Self { channel, trace, streams, starts, plan }, child))
    }

    /// Collects the trace and both streams, or the reason why there is no trace.
    #[allow(clippy::type_complexity)] // the two parts are taken apart at once
    pub(crate) fn finish(
        self,
    ) -> Result<(Result<Trace, Uncacheable>, [Option<Kept>; 2]), BuildError> {
        let trace = match self.channel.get() {
            Some(channel) => channel.finish(&self.trace).ok_or_else(|| {
                // If this fails, the system calls of the remaining processes fail.
                let _ = orphan_handler::start(channel);
                Uncacheable::LeftRunning
            }),
            None => Err(Uncacheable::Untraced),
        };
        let is_over = trace.is_ok() || !self.plan.is_watched;
        let [out, err] = self.streams;
        let collect = |copier: Option<Copier>, sink, start, stream: &dyn Fn() -> u64, path| match (
            copier, sink,
        ) {
            (Some(copier), _) => copier.finish(is_over, self.plan.is_test),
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

/// Returns the process to start, without its output streams.
fn command_of(recorded: &RecordedCommand, plan: RecordingPlan) -> Command {
    let mut command = Command::new(&recorded.words[0]);
    if has_socket_pairs() {
        if let Some(mask) = recorded.umask() {
            mesh_watch::set_umask(&mut command, mask);
        }
        mesh_watch::end_with_this_thread(&mut command);
        if plan.is_test {
            mesh_watch::inherit_only_streams(&mut command);
        }
    } else {
        // posix_spawn(3) runs no code before the program, and does not search the command's own PATH.
        command = Command::new(path_of_program(recorded));
        command.arg0(&recorded.words[0]);
    }
    command.args(&recorded.words[1..]).current_dir(&recorded.directory);
    command.env_clear().envs(&recorded.environment);
    if plan.is_detached {
        command.stdin(Stdio::null());
    }
    if plan.has_group {
        command.process_group(0);
    }
    command
}

/// Searches the program of a command as execvp(3) does. The path of one that is missing does not exist.
fn path_of_program(
    RecordedCommand { words, directory, environment, .. }: &RecordedCommand,
) -> PathBuf {
    if words[0].as_encoded_bytes().contains(&b'/') {
        return PathBuf::from(&words[0]);
    }
    let path = environment.get(OsStr::new("PATH")).map_or(OsStr::new("/bin:/usr/bin"), |it| it);
    let mut all = std::env::split_paths(path).map(|it| directory.join(it).join(&words[0]));
    let found = all.find(|it| it.is_file() && access(it, Access::EXEC_OK).is_ok());
    found.unwrap_or_else(|| Path::new("/nonexistent").join(&words[0]))
}

/// Returns the position in a file that is an output stream.
fn position(stream: &impl AsFd) -> u64 {
    rustix::fs::tell(stream).unwrap_or(0)
}

/// Returns the reason why the output of a command that has ended is missing.
pub(crate) fn why_not_kept() -> Uncacheable {
    let is_closed = |path: &&str| Path::new(path).is_file() && File::open(path).is_err();
    if ["/proc/self/fd/1", "/proc/self/fd/2"].iter().any(is_closed) {
        Uncacheable::UnreadableOutput
    } else {
        Uncacheable::LongOutput
    }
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

/// Answers system calls until no process is left, or until another process goes on with that.
fn listen(
    listener: &Listener,
    host: Option<&dyn Host>,
    mut trace: Trace,
    mut flows: Flows,
) -> Trace {
    while let Ok(Some(notification)) = listener.next(|_| true) {
        // Before the call, which may begin another section.
        trace.note_interruption(listener.take_interruption());
        if let Some(host) = host {
            if let Err(error) = host.admit(notification.pid, &notification.call) {
                trace.files.forbid_reuse(Uncacheable::Failed(error.to_string().into()));
                let _ = Pid::from_raw(notification.pid.cast_signed())
                    .map(|pid| kill_process(pid, Signal::KILL));
                continue;
            }
            if trace.files.is_cacheable()
                && let Some(reason) = host.uncacheable(&notification.call)
            {
                trace.files.forbid_reuse(reason);
            }
        }
        flows.call(notification.pid, &notification.call);
        trace.call(notification.pid, &notification.call);
        // The caller may have died.
        let _ = listener.allow(&notification);
    }
    trace.note_interruption(listener.take_interruption());
    flows.finish();
    trace
}
