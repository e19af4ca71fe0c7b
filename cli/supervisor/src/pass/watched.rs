//! Calls of tools that no model covers, which the [recorder](mesh_recorder::Recorder) runs.
//!
//! Such a tool is a child of this process, because the system calls of a process can have only one listener. The pass
//! sees each of them first, and each change of a repeated result, so that the tool is part of the transaction and the
//! build stays lazy. Only a call on another member needs all files to be real.

use std::ffi::OsString;
use std::fmt::{self, Debug};
use std::io::{self, Read};
use std::os::fd::{AsFd, BorrowedFd};
use std::path::Path;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use mesh_events::{Event, LocalCause};
use mesh_frontend::{Call, LocalReason, is_linter, path_without};
use mesh_interposer::frame::SOCKET_VARIABLE;
use mesh_recorder::host::{Host, HostedCall, Permit};
use mesh_recorder::{
    BuildError, ErrorKind, RecordOptions, RecordedCommand, RecordedEnd, Role, Use, descriptors_of,
};
use mesh_runner::{Attempts, Caller, Command, Items, Need, Place, Ran};
use mesh_store::privacy::Owners;
use mesh_watch::process::ancestors::{is_timed, status_of};
use mesh_watch::process::state::has_ended;
use mesh_watch::streams::{Stream, metadata_of};
use mesh_watch::{Pid, SystemCall};
use tokio::task::JoinSet;

use super::answer::{Answerer, CallerInfo};
use super::local_calls::cause_of;
use super::{ExecutionMode, Pass};
use crate::interpose::binding::REAL_VARIABLE;
use crate::interpose::protocol::{Done, Streams};
use crate::known_tools as known;

/// Variables that lead to this build or its terminal, and differ in each.
const OF_THE_BUILD: &[&str] = &[SOCKET_VARIABLE, REAL_VARIABLE, "MAKE_TERMOUT", "MAKE_TERMERR"];

/// Interval of the check whether the caller still waits.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// A call while the recorder handles it.
struct WatchedCall {
    pass: Arc<Pass>,
    call: Call,
    caller: Pid,
    streams: Streams,
    is_known: bool,
    is_named: bool,
    owners: Owners,
}

impl Debug for WatchedCall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.call.arguments.fmt(f)
    }
}

impl Host for WatchedCall {
    fn input(&self) -> BorrowedFd<'_> {
        self.streams[0].as_fd()
    }

    fn write(&self, stream: Stream, bytes: &[u8]) -> io::Result<usize> {
        let to = &self.streams[if stream == Stream::Out { 1 } else { 2 }];
        // A write to a pipe may block, which must not delay a rollback.
        let _permit = metadata_of(to)?
            .is_file()
            .then(|| self.pass.writing())
            .transpose()
            .map_err(io::Error::other)?;
        Ok(rustix::io::write(to, bytes)?)
    }

    fn admit(&self, pid: Pid, call: &SystemCall) -> Result<Permit<'_>, BuildError> {
        // A rollback has not seen a process that starts later than it has killed the caller.
        let is_late = matches!(call, SystemCall::Execute { .. }) && has_ended(self.caller);
        match !is_late && self.pass.admit(self.caller, pid, call) {
            true => self.pass.writing(),
            false => Err(is_over()),
        }
    }

    fn owners(&self) -> Owners {
        self.owners.clone()
    }

    fn uncacheable(&self, call: &SystemCall) -> Option<mesh_recorder::Uncacheable> {
        self.is_known.then(|| known::uncacheable(&self.call, call, self.is_named))?
    }
}

/// The process that waits for a watched call.
struct WaitingCaller<'a> {
    pass: &'a Pass,
    pid: Pid,
}

impl Caller for WaitingCaller<'_> {
    async fn attempt(&self, place: Place, mut attempts: Attempts) -> Result<Attempts, BuildError> {
        let end = match place {
            Place::Here => Some(self.record(&attempts).await.map(|end| (end, None))),
            Place::Elsewhere => self.offer(&attempts).await.transpose(),
        };
        end.into_iter().for_each(|end| attempts.conclude(end));
        Ok(attempts)
    }
}

impl WaitingCaller<'_> {
    /// Runs the tool in the slot of its caller, and ends it if the caller is killed.
    async fn record(&self, attempts: &Attempts) -> Result<RecordedEnd, BuildError> {
        let Attempts { recorder, command, options, .. } = attempts;
        let _ = self.pass.slot_manager.request_start(self.pid).await.await;
        let mut run =
            pin!(recorder.run(command.clone(), RecordOptions { is_new: true, ..*options }));
        let end = match while_alive(self.pid, &mut run).await {
            Some(end) => end,
            None => {
                recorder.stop_all();
                run.await.and(Err(is_over()))
            }
        };
        self.pass.slot_manager.process_ended(self.pid).await;
        end
    }

    /// Offers the call. Thunks may use the slot of its caller meanwhile.
    async fn offer(&self, attempts: &Attempts) -> Result<Option<Ran>, BuildError> {
        let offer = async {
            self.pass.quiesce("a watched tool on another member").await;
            // The build works without the mesh.
            attempts.offer().await.map_err(|error| attempts.take_back(&error)).ok()?
        };
        self.pass.slot_manager.begin_wait(self.pid).await;
        let ran = while_alive(self.pid, offer).await;
        self.pass.slot_manager.end_wait(self.pid).await;
        ran.ok_or_else(is_over)
    }
}

fn is_over() -> BuildError {
    BuildError::new(ErrorKind::Internal, "the caller of the tool has ended")
}

impl Answerer<'_> {
    /// Returns true if the user has named the tool of this call.
    fn is_named(&self, call: &Call) -> bool {
        self.pass.context.watched.iter().any(|name| call.program.ends_with(name))
    }

    /// Returns true if the recorder runs a call that has no thunk for this reason.
    pub(super) fn watches(&self, call: &Call, reason: &LocalReason) -> bool {
        match known::is_known(&call.program) {
            _ if self.pass.mode == ExecutionMode::OnUse => false,
            true => {
                (self.pass.context.tools.watches_known || self.is_named(call))
                    && known::is_steady(call, reason)
            }
            false => self.is_named(call),
        }
    }

    /// Runs a call, or repeats its result. Returns the reason if the caller has to run the tool itself.
    pub(super) fn watch(
        &self,
        call: &Call,
        origin: &CallerInfo,
        streams: Streams,
        reason: &LocalReason,
    ) -> Result<Done, String> {
        let (store, caller, is_known) =
            (&self.pass.context.store, origin.pid, known::is_known(&call.program));
        check_caller(caller, call, is_known)?;
        let variant = known::probe_source(call)
            .and_then(|source| store.hash_file(&source).ok())
            .map(|it| it.name.digest());
        let (is_terminal, is_joined) = (origin.streams.is_terminal, origin.streams.is_merged);
        let hosted = HostedCall::new(store, streams[0].as_fd(), is_terminal, is_joined, variant);
        let options = RecordOptions {
            role: Role::Hosted(hosted),
            is_new: self.pass.context.reruns(),
            has_footprint: true,
            ..RecordOptions::default()
        };
        let mut inquiry = store.privacy().inquiry();
        let mut owners = self.pass.owners_of_call(&mut inquiry, call, caller);
        owners.add(&inquiry.of_path(format!("/proc/{caller}/fd/0").as_ref()));
        let may_leave = inquiry.check(&owners, false).is_ok();
        let host = WatchedCall {
            pass: Arc::clone(self.pass),
            call: call.clone(),
            caller,
            streams,
            is_known,
            is_named: self.is_named(call),
            owners,
        };
        let recorder = self.pass.context.recorder.within(Arc::new(host));
        let command = self.command_of(call);
        let _runtime = self.pass.runtime.enter();
        // A placeholder differs from the file that an earlier run has read, so no result holds while an input is one.
        let planning = self.pass.context.events.planning();
        let known = recorder.repeat(&command, options).transpose();
        drop(planning);
        let end = known.unwrap_or_else(|| {
            let mut need = Need::Apart;
            // Other known tools end before a worker could have their files.
            if (self.is_named(call) || is_linter(&call.program)) && may_leave {
                self.pass.session.update(|| 0);
                need = Need::Anywhere;
            }
            let caller = WaitingCaller { pass: self.pass, pid: caller };
            let work =
                Command { items: items_of(&command), command, options, need, recorder, caller };
            let attempts = self.pass.runtime.block_on(self.pass.session.submit(work))?;
            Ok(attempts.end.ok_or_else(is_over)??.0)
        });
        for (path, _) in
            end.iter().flat_map(|it| &it.footprint).flatten().filter(|it| *it.1 == Use::Read)
        {
            self.pass.context.flows.lock().read(caller, path);
        }
        // The tool may have run, so it must not run again.
        Ok(end.and_then(|end| self.done(call, reason, end)).unwrap_or_else(|error| Done {
            stdout: Vec::new(),
            stderr: format!("mesh: {error}\n").into_bytes(),
            status: 1,
        }))
    }

    fn command_of(&self, call: &Call) -> RecordedCommand {
        let mut environment = call.environment.clone();
        environment.retain(|name, _| !OF_THE_BUILD.contains(&name.as_str()));
        for (_, flags) in environment
            .iter_mut()
            .filter(|(name, _)| ["MAKEFLAGS", "MFLAGS"].contains(&name.as_str()))
        {
            *flags = without_jobs(flags);
        }
        if let Some(path) = environment.get_mut("PATH") {
            *path = path_without(path, &self.pass.context.tools.hidden);
        }
        let mut words: Vec<OsString> = call.arguments.iter().map(OsString::from).collect();
        if call.arguments.first().is_some_and(|it| it.contains('/') && !call.spells_program(it)) {
            words[0] = call.program.clone().into();
        }
        let mut environment =
            environment.into_iter().map(|(name, value)| (name.into(), value.into())).collect();
        // Single calls run on this machine, and mesh cannot tell there which variables their build has set.
        if !self.pass.context.is_service {
            self.pass.context.rule.prepare(&mut environment);
        }
        RecordedCommand {
            action: None,
            words,
            directory: call.working_directory.clone(),
            environment,
            listed: Vec::new(),
            input: None,
            repeatable: Vec::new(),
            compares_times: false,
        }
    }

    /// Counts a call, and returns its answer.
    fn done(
        &self,
        call: &Call,
        reason: &LocalReason,
        end: RecordedEnd,
    ) -> Result<Done, BuildError> {
        match &end.uncacheable {
            Some(text) => self.pass.context.local_calls.report(
                None,
                &call.arguments,
                cause_of(call, reason, LocalCause::Uncacheable),
                text,
            ),
            None => {
                let used = end.footprint.into_iter().flatten();
                let written = used.filter(|(_, used)| matches!(used, Use::Written | Use::Changed));
                // Temporary files are gone.
                let outputs = written.map(|(path, _)| path).filter(|path| path.is_file()).collect();
                self.pass.context.events.emit(&Event::WatchedCall {
                    argv: call.arguments.clone(),
                    text: reason.to_string(),
                    reused: end.is_reused.then_some(end.usage),
                    outputs,
                });
            }
        }
        let mut done = Done { stdout: Vec::new(), stderr: Vec::new(), status: end.code };
        for (mut from, to) in
            end.output.into_iter().flatten().zip([&mut done.stdout, &mut done.stderr])
        {
            from.read_to_end(to).map_err(BuildError::io("a temporary file"))?;
        }
        Ok(done)
    }
}

/// Returns the arguments that look like names of files.
fn items_of(command: &RecordedCommand) -> Items {
    let words =
        command.words.iter().skip(1).filter(|word| !word.as_encoded_bytes().starts_with(b"-"));
    words.filter(|word| Path::new(word).extension().is_some()).cloned().collect()
}

/// Waits for `work`, unless the process ends first.
pub(super) async fn while_alive<T>(pid: Pid, work: impl Future<Output = T>) -> Option<T> {
    // Outside of a task, a timer panics when the runtime shuts down.
    let mut end = JoinSet::new();
    end.spawn(async move {
        while !has_ended(pid) {
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    });
    tokio::select! {
        result = work => Some(result),
        _ = end.join_next() => None,
    }
}

/// Removes the jobserver, which a watched tool cannot reach, from the flags of `make`.
fn without_jobs(flags: &str) -> String {
    let (options, variables) = flags.split_at(flags.find(" -- ").unwrap_or(flags.len()));
    let options = options
        .split_whitespace()
        .filter(|word| !word.starts_with("-j") && !word.starts_with("--jobserver"));
    Vec::from_iter(options).join(" ") + variables
}

/// Checks that a child of this process would inherit the same as one of the caller. Known tools use only the open
/// files that their arguments name.
fn check_caller(pid: Pid, call: &Call, is_known: bool) -> Result<(), &'static str> {
    if is_timed(pid) {
        return Err("it has a time limit");
    }
    let pid = pid.to_string();
    if ["Umask", "Uid", "Gid"]
        .iter()
        .any(|field| status_of(&pid, field) != status_of("self", field))
    {
        return Err("its user or its umask differs from that of mesh");
    }
    let makeflags = call.environment.get("MAKEFLAGS").map_or("", String::as_str);
    let file =
        |process: &str, number| std::fs::read_link(format!("/proc/{process}/fd/{number}")).ok();
    match is_known
        || descriptors_of(&pid, makeflags).iter().all(|it| file(&pid, *it) == file("self", *it))
    {
        true => Ok(()),
        false => Err("its caller has opened further files for it"),
    }
}
