//! Answers one call of a tool. The diagram in [`crate::pass`] shows the possible ways.

use std::fmt::Display;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use mesh_events::{Event, LocalCause};
use mesh_frontend::manual_links::Links;
use mesh_frontend::{
    Call, Files, Frontends, Inode, KeyParts, LocalReason, Plan, PlannedOutput, PlannedThunk,
    is_executable, plain_path,
};
use mesh_interposer::frame::SOCKET_VARIABLE;
use mesh_node::driver::find_result;
use mesh_protocol::graph::FailureCause;
use mesh_protocol::name::{Digest, ThunkName};
use mesh_protocol::sched::force::ThunkEvent;
use mesh_recorder::{BuildError, ErrorKind};
use mesh_watch::Pid;
use mesh_watch::process::ancestors::launcher_above;
use mesh_watch::process::programs::changes_user;
use mesh_watch::process::state::{ResourceLimits, has_ended};

use super::local_calls::cause_of;
use super::notes::TeamFiles;
use super::owners::note_copied_secret;
use super::pipelining::{Library, notices_of, without_notice};
use super::saving::this_thread;
use super::{ExecutionMode, Pass, Reduced, stdin};
use crate::interpose::interposer;
use crate::interpose::protocol::{Done, Request, Streams};
use crate::output::presenter::FinishedStep;
use crate::project;
use crate::step::streams::{CallerStreams, Destination, OutputRules};
use crate::step::{CallKey, Step, StepEnd};

/// Maximum number of attempts to plan one call. Each may find that it needs the content of more
/// placeholders.
const PLANS_MAX: usize = 64;

/// Permissions without which the parts of a compiler cannot read each other's files, unless root
/// runs them.
const OWNER_ACCESS: u32 = 0o600;

/// Instruction for the caller of a tool.
#[derive(Debug)]
pub(crate) enum CallReply {
    /// The call is complete.
    Done(Done),
    /// The caller becomes the tool at this path, with these further arguments.
    Local(String, Vec<String>),
    /// The caller runs the tool at this path, and reports its exit status, because the sandbox
    /// failed.
    Report { program: String, reason: String },
    /// None, because the build is being ended, and the caller with it.
    Never,
}

/// Answer to a call that was killed, or whose build is being rolled back.
const DOOMED: CallReply = CallReply::Done(Done { stdout: vec![], stderr: vec![], status: 1 });

/// The side of a pass that faces the calls of tools. It runs on the thread of a call, and blocks.
pub(super) struct Answerer<'a> {
    pub(super) pass: &'a Arc<Pass>,
}

impl Answerer<'_> {
    /// Answers one call. Blocks while the caller has to wait.
    pub(super) fn answer(&self, request: Request, streams: Streams, pid: Pid) -> CallReply {
        if let Some(file) = request
            .file
            .as_ref()
            .filter(|it| std::fs::metadata(it).is_ok_and(|it| changes_user(&it)))
        {
            return self.run_privileged(file, &request, streams, pid);
        }
        let reply = self.find_answer(request, streams, pid);
        if let Some(transaction) = &self.pass.transaction {
            transaction.undo.settle(this_thread());
        }
        reply
    }

    fn find_answer(&self, request: Request, streams: Streams, pid: Pid) -> CallReply {
        let Request { arguments, file, working_directory, mut environment, umask } = request;
        // Queries to the tool get these variables. Inside another build, that one may start an interposer for a query,
        // which must not call this build.
        environment.entry(SOCKET_VARIABLE.to_owned()).and_modify(String::clear);
        let directory = PathBuf::from(&working_directory);
        let path = environment.get("PATH").map_or("", String::as_str);
        let called = arguments.first().map_or("", String::as_str);
        let found = self.find_tool(called, path, &directory);
        if let Some(file) = file {
            let leads_there = |found: &PathBuf| found.canonicalize().is_ok_and(|it| it == file);
            if !found.as_ref().is_some_and(leads_there) {
                let reason = "its name leads to another file";
                self.pass.context.local_calls.report(
                    Some(pid),
                    &arguments,
                    LocalCause::Caller,
                    reason,
                );
                return CallReply::Local(file, Vec::new());
            }
        }
        let Some(program) = found else {
            let text = format!("mesh: {called}: not found in PATH\n");
            let stderr = text.into_bytes();
            return CallReply::Done(Done { stdout: vec![], stderr, status: 127 });
        };
        let key = self.next_key(&working_directory, &arguments);
        let call =
            Call { program, arguments, working_directory: directory, environment, input: None };
        if let Some(reason) = self.needs_real_tool(&call, umask, pid) {
            return self.local(&call, pid, LocalCause::Caller, reason);
        }
        let origin = CallerInfo {
            streams: CallerStreams::of(&streams, &self.pass.output),
            notices: notices_of(&call, &streams),
            umask,
            pid,
        };
        if let Some(reason) = self.pass.context.failure_reason(&key) {
            return self.answer_failed(&call, &origin, reason);
        }
        let plan = |call: &Call| {
            let (planned, parts) = self.plan_with(call, pid, Frontends::plan_keyed)?;
            Ok((self.require_executor(planned)?, parts))
        };
        let planned = plan(&call);
        if let Err(Refusal::Local(reason)) = &planned {
            note_copied_secret(&self.pass.context.store, reason);
        }
        if matches!(planned, Err(Refusal::Local(LocalReason::StandardInput)))
            && let Some(text) = stdin::peek(&streams[0], self.pass.input)
        {
            let call = Call { input: Some(text), ..call };
            let planned = plan(&call);
            let reply = self.answer_planned(&call, key, planned, origin);
            if matches!(reply, CallReply::Done(_)) {
                stdin::consume(&streams[0]);
            }
            return reply;
        }
        if let Err(Refusal::Local(reason)) = &planned
            && self.watches(&call, reason)
        {
            return match self.watch(&call, &origin, streams, reason) {
                Ok(done) => CallReply::Done(done),
                Err(text) => {
                    self.local(&call, pid, cause_of(&call, reason, LocalCause::Caller), text)
                }
            };
        }
        self.answer_planned(&call, key, planned, origin)
    }

    fn next_key(&self, directory: &str, arguments: &[String]) -> CallKey {
        let command = Digest::of([directory, &arguments.join("\0")].join("\0").as_bytes());
        let mut state = self.pass.state.lock();
        let occurrence = state.occurrences.entry(command).or_default();
        *occurrence += 1;
        CallKey { command, occurrence: *occurrence }
    }

    /// Counts a local call, and lets the real tool take over.
    fn local(&self, call: &Call, pid: Pid, cause: LocalCause, reason: impl Display) -> CallReply {
        self.pass.own_local_call(call, pid);
        self.pass.context.local_calls.report(Some(pid), &call.arguments, cause, reason);
        CallReply::Local(text(&call.program), Vec::new())
    }

    fn answer_planned(
        &self,
        call: &Call,
        key: CallKey,
        planned: Result<(PlannedThunk, KeyParts), Refusal>,
        origin: CallerInfo,
    ) -> CallReply {
        let planned = planned.and_then(|(it, parts)| Ok((check_faked_outputs(call, it)?, parts)));
        match planned {
            Ok((planned, parts)) => self.step(call, Asked { key, planned, parts, origin }),
            Err(Refusal::Local(reason)) => {
                let (pid, cause) = (origin.pid, cause_of(call, &reason, LocalCause::Unmodelled));
                let mut reply = self.local(call, pid, cause, &reason);
                if let CallReply::Local(_, further) = &mut reply {
                    let files = TeamFiles { pass: self.pass, call, pid };
                    *further = self.pass.context.frontends.local_options(call, &reason, &files);
                }
                let error = match reason {
                    LocalReason::Failed(problem) => Some((ErrorKind::Io, problem)),
                    LocalReason::DiskFull(problem) => Some((ErrorKind::Full, problem)),
                    _ => None,
                };
                if let Some((kind, problem)) = error {
                    self.pass.context.report_error(&BuildError::new(kind, problem));
                }
                reply
            }
            Err(Refusal::Doomed) => DOOMED,
        }
    }

    /// Returns the reason if a thunk would not behave like a tool in the caller's process.
    fn needs_real_tool(&self, call: &Call, umask: u32, pid: Pid) -> Option<String> {
        if !call.environment.contains_key("PATH") {
            return Some("it has no PATH".to_owned());
        }
        if umask & OWNER_ACCESS != 0 {
            return Some("the umask denies new files to their owner".to_owned());
        }
        if ResourceLimits::of(pid) != self.pass.limits {
            let reason = match has_ended(pid) {
                true => "its caller is gone",
                false => "its resource limits differ from those of mesh",
            };
            return Some(reason.to_owned());
        }
        if self.pass.context.has_mounted.load(Ordering::Acquire)
            && Inode::at(format!("/proc/{pid}/ns/mnt")) != Inode::at("/proc/self/ns/mnt")
        {
            return Some("the build has mounts that mesh cannot see".to_owned());
        }
        launcher_above(pid)
            .map(|name| format!("called by {name}, which handles compiler calls itself; turn it off, or remove it from the command"))
    }

    /// Returns the tool that the first argument of a call means: the file at that path, or else the first program of that
    /// name in `PATH`. Our own links do not count.
    fn find_tool(&self, called: &str, path: &str, directory: &Path) -> Option<PathBuf> {
        let name = Path::new(called).file_name()?;
        let given = called.contains('/').then(|| directory.join(called));
        let by_name = path.split(':').map(|place| directory.join(place).join(name));
        plain_path(&given.into_iter().chain(by_name).find(|it| self.is_real_tool(it))?)
    }

    /// Returns true for a program that is neither an interposer nor mesh itself, to which
    /// `mesh install-links` creates links.
    fn is_real_tool(&self, candidate: &Path) -> bool {
        std::fs::metadata(candidate).is_ok_and(|found| {
            let is_interposer = self.pass.context.tools.interposer.is(&found);
            let is_mesh = || self.pass.context.tools.own == Some(Inode::of(&found));
            is_executable(&found)
                && !is_interposer
                && !is_mesh()
                && !interposer::is_any(candidate, &found)
        })
    }

    /// Answers a call whose sandbox has failed.
    fn answer_failed(&self, call: &Call, origin: &CallerInfo, reason: String) -> CallReply {
        self.replay_failure(call, origin).unwrap_or_else(|| {
            self.pass.context.local_calls.report(
                Some(origin.pid),
                &call.arguments,
                LocalCause::SandboxFailed,
                &reason,
            );
            CallReply::Report { program: text(&call.program), reason }
        })
    }

    /// Plans a thunk for a call, in one of the ways of the frontends.
    pub(super) fn plan(
        &self,
        call: &Call,
        pid: Pid,
        way: fn(&Frontends, &Call, &dyn Files) -> Plan,
    ) -> Result<PlannedThunk, Refusal> {
        Ok(self.plan_with(call, pid, |frontends, call, files| (way(frontends, call, files), ()))?.0)
    }

    /// The same in a way that has a further result.
    fn plan_with<T>(
        &self,
        call: &Call,
        pid: Pid,
        way: impl Fn(&Frontends, &Call, &dyn Files) -> (Plan, T),
    ) -> Result<(PlannedThunk, T), Refusal> {
        for _ in 0..PLANS_MAX {
            let ((plan, further), took) = self.pass.on_own_core(|| {
                let _planning = self.pass.context.events.planning();
                let started = Instant::now();
                (
                    way(
                        &self.pass.context.frontends,
                        call,
                        &TeamFiles { pass: self.pass, call, pid },
                    ),
                    started.elapsed(),
                )
            });
            match plan {
                Plan::Thunk(planned) => {
                    self.pass.context.planned(&planned.thunk, took);
                    // The tool writes into these files, so that they must not be filled at the same
                    // time.
                    for output in
                        planned.outputs.iter().filter(|it| self.pass.results().keeps_file(it))
                    {
                        self.make_real(&output.path, pid)?;
                    }
                    return Ok((*planned, further));
                }
                Plan::Local(reason) => return Err(Refusal::Local(reason)),
                Plan::NeedsContent(paths) => {
                    for path in paths {
                        self.make_real(&path, pid)?;
                    }
                }
            }
        }
        Err(Refusal::Local(LocalReason::Unclear("it needs the content of too many placeholders")))
    }

    /// Waits until the placeholder at `path` is a file.
    fn make_real(&self, path: &Path, pid: Pid) -> Result<(), Refusal> {
        let failed = |error: std::io::Error| {
            Refusal::Local(LocalReason::Failed(format!("{}: {error}", path.display())))
        };
        let metadata = std::fs::metadata(path).map_err(failed)?;
        let Some(output) = self.pass.files.output_at(path, &metadata).map_err(failed)? else {
            return Ok(());
        };
        match self.pass.waiting(pid, self.pass.materialise(path, Inode::of(&metadata), output)) {
            StepEnd::Done => Ok(()),
            StepEnd::Failed => Err(Refusal::Doomed),
        }
    }

    fn step(&self, call: &Call, mut asked: Asked) -> CallReply {
        let pid = asked.origin.pid;
        let note = asked.parts.take_note().and_then(|(key, bytes)| {
            Some((asked.planned.thunk.encode().ok()?.0, key, self.pass.files.put(&bytes).ok()?))
        });
        match self.try_step(call, asked) {
            Ok(reply) => {
                if let Some((step, key, note)) = note {
                    self.pass
                        .runtime
                        .block_on(self.pass.session.driver().file_note(step, key, note));
                }
                reply
            }
            // The pass has ended while the call was planned.
            Err(_) if self.pass.has_failed() => DOOMED,
            Err(error) => {
                // The store or the disk has failed. The real tool may still work, and reports the
                // error if not.
                let reply = self.local(call, pid, LocalCause::Error, &error);
                // Output that cannot be repeated faithfully is no problem that a user could solve.
                if error.kind() != ErrorKind::Data {
                    self.pass.context.report_error(&error);
                }
                reply
            }
        }
    }

    fn try_step(&self, call: &Call, asked: Asked) -> Result<CallReply, BuildError> {
        let Asked { key, planned, parts, origin } = asked;
        let CallerInfo { streams, umask, pid, .. } = &origin;
        let (umask, pid) = (*umask, *pid);
        let events = &self.pass.context.events;
        let planning = events.planning();
        let (name, bytes) =
            planned.thunk.encode().map_err(|error| BuildError::new(ErrorKind::Internal, error))?;
        self.pass.own_step(call, pid, name, &planned);
        events.emit(&Event::Planned(name, planned.description.clone()));
        let rules = origin.output_rules(call, &planned);
        self.pass.context.revoke_earlier_result(name)?;
        let relocation = self.pass.context.relocation_of(&planned);
        if self.pass.mode != ExecutionMode::OnUse
            && let Some(reduction) =
                find_result(&self.pass.context.store, relocation.as_deref(), name, &planned.thunk)?
        {
            if !self.pass.context.store.contains(name.digest()) {
                // `mesh explain` compares it with later steps, and links in its messages may need it.
                self.pass.context.store.put_bytes(&bytes)?;
            }
            match self.pass.results().result(&planned.outputs, &reduction, umask, rules) {
                Ok(result) => {
                    let executor = reduction.executor.clone();
                    events.emit(&Event::Found { thunk: name, usage: reduction.usage, executor });
                    events.emit(&Event::Graph(ThunkEvent::Reused(name)));
                    self.pass
                        .context
                        .record_step(FinishedStep { reused: true, ..finished(&planned, name) });
                    return self.pass.results().write_outputs(result, pid);
                }
                // The damaged object was removed, so the step runs as if the memo did not have it.
                Err(error) if error.is_missing() => {
                    self.pass.context.console.note(&error);
                }
                Err(error) => return Err(error),
            }
        }
        self.pass.context.store.put_bytes(&bytes)?;
        let path_bound = project::path_bound(self.pass.context.relocation.is_some(), &planned);
        if let Some(reason) = &path_bound {
            let advice = self.pass.context.path_advice(&planned);
            events.emit(&Event::PathBound { reason: reason.clone(), advice });
        }
        self.pass.context.record_step(FinishedStep {
            path_bound,
            relocation: relocation.clone().filter(|_| self.pass.mode == ExecutionMode::OnUse),
            ..finished(&planned, name)
        });
        let PlannedThunk { thunk, outputs, description, .. } = planned;
        let thunk = Arc::new(thunk);
        let Pass { context, files, mode, .. } = &**self.pass;
        let second_key = (*mode != ExecutionMode::OnUse)
            .then(|| self.pass.on_own_core(|| context.frontends.second_key(&thunk, &parts, files)));
        self.pass.runtime.block_on(async {
            if let Some(second_key) = second_key.flatten() {
                self.pass.session.driver().set_second_key(name, second_key).await;
            }
            if self.pass.context.is_service {
                self.pass.session.driver().reopen(name).await;
            }
            if let Some(relocation) = relocation.clone() {
                self.pass.session.driver().relocate(name, relocation).await;
            }
            self.pass.session.driver().add(name, Arc::clone(&thunk)).await;
        });
        let destination = match self.pass.mode {
            ExecutionMode::OnUse => Destination::OWN,
            _ => streams.destination,
        };
        let unfinished = self.pass.context.pace.step();
        let mut step = Step::new(name, key, description, outputs, rules, destination, unfinished);
        step.printer = thunk.primary_output().map(|tag| step.output(tag));
        let step = Arc::new(step);
        self.pass.state.lock().names.insert(name);
        drop(planning);
        if self.may_be_early(&step, &origin) {
            if let Some(reduced) = self.reduce_cautiously(&step, pid) {
                return self.answer_reduced(call, (&step, &step.outputs), &origin, reduced);
            }
            self.pass.allow_prediction(&step, call);
            if self.answer_early(&step, umask, pid)? {
                return Ok(CallReply::Done(Done { stdout: vec![], stderr: vec![], status: 0 }));
            }
        }
        if let Some(notices) = &origin.notices
            && mesh_sandbox::early::position(&thunk).is_some()
        {
            let (pass, relocation) = (&**self.pass, relocation.as_deref());
            let library =
                Library { pass, call, step: &step, thunk: &thunk, relocation, notices, umask, pid };
            return self.answer_library(&library, &origin);
        }
        let reduced = self.pass.waiting(pid, self.pass.reduce(&step));
        self.answer_reduced(call, (&step, &step.outputs), &origin, reduced)
    }

    fn answer_library(
        &self,
        library: &Library<'_>,
        origin: &CallerInfo,
    ) -> Result<CallReply, BuildError> {
        let Library { call, step, .. } = *library;
        let (reduced, announced) = library.reduce();
        let Some(announced) = announced else {
            return self.answer_reduced(call, (step, &step.outputs), origin, reduced);
        };
        let rest = match library.rest(&reduced, announced) {
            Ok(rest) => rest,
            Err(done) => return Ok(CallReply::Done(done)),
        };
        let done = match self.answer_reduced(call, (step, &rest), origin, reduced) {
            Ok(CallReply::Done(done)) => done,
            Ok(CallReply::Report { reason, .. }) => library.run_here(announced, &reason),
            Err(error) if !self.pass.has_failed() => {
                self.local(call, origin.pid, LocalCause::Error, &error);
                library.run_here(announced, &error.to_string())
            }
            other => return other,
        };
        Ok(CallReply::Done(without_notice(done)))
    }

    /// Answers a call whose tool has ended, and writes these outputs.
    fn answer_reduced(
        &self,
        call: &Call,
        (step, outputs): (&Step, &[PlannedOutput]),
        origin: &CallerInfo,
        reduced: Reduced,
    ) -> Result<CallReply, BuildError> {
        step.begin();
        step.finish(if reduced.is_ok() { StepEnd::Done } else { StepEnd::Failed });
        match reduced {
            // Like a tool, a caller that was killed writes nothing more.
            _ if has_ended(origin.pid) => Ok(DOOMED),
            Ok(_) => {
                let reduction = self.pass.results().reduction(step)?;
                let result = self.pass.results().result(
                    outputs,
                    &reduction,
                    origin.umask,
                    step.output_rules,
                )?;
                self.pass.results().write_outputs(result, origin.pid)
            }
            // The real tool must not run, because it would leave an incomplete file when it is
            // killed.
            Err(error) if error.cause == FailureCause::Stopped => Ok(CallReply::Never),
            Err(_) if self.pass.has_failed() => Ok(DOOMED),
            Err(error) => Ok(self.answer_failed(call, origin, self.pass.failed_reason(&error))),
        }
    }
}

/// Returns the entry of a step in the history of the project.
fn finished(planned: &PlannedThunk, thunk: ThunkName) -> FinishedStep {
    let outputs = planned.outputs.iter().map(|output| output.path.clone()).collect();
    FinishedStep { outputs, thunk, reused: false, path_bound: None, relocation: None }
}

/// Refuses a call under fakeroot that changes an existing file. Only the tool can keep the owner and the permissions that
/// fakeroot has noted for it.
fn check_faked_outputs(call: &Call, planned: PlannedThunk) -> Result<PlannedThunk, Refusal> {
    let is_faked = call.environment.contains_key("FAKEROOTKEY");
    match planned.outputs.iter().find(|output| is_faked && output.path.exists()) {
        Some(output) => {
            let reason = LocalReason::PresentOutput(text(&output.path), "fakeroot may know it");
            Err(Refusal::Local(reason))
        }
        None => Ok(planned),
    }
}

/// A planned call with its origin.
struct Asked {
    key: CallKey,
    planned: PlannedThunk,
    parts: KeyParts,
    origin: CallerInfo,
}

/// Relevant properties of the process that called a tool.
pub(super) struct CallerInfo {
    pub(super) streams: CallerStreams,
    /// Its standard error, if it expects notices of files there.
    pub(super) notices: Option<File>,
    pub(super) umask: u32,
    pub(super) pid: Pid,
}

impl CallerInfo {
    /// Returns the rules for passing on what the tool prints.
    pub(super) fn output_rules(&self, call: &Call, planned: &PlannedThunk) -> OutputRules {
        let wants_colour = wants_colour(call, &self.streams);
        let strip_colour = planned.strip_colour_unless_tty && !wants_colour;
        let has_plain_quotes = planned.has_plain_quotes;
        let arguments = &planned.thunk.spec().function.arguments;
        let links = planned
            .has_manual_links
            .then(|| Links::of(arguments, &call.environment, self.streams.is_terminal));
        let (width, is_merged) = (planned.omitted_width, self.streams.is_merged);
        OutputRules { strip_colour, links, has_plain_quotes, width, is_merged }
    }
}

/// Reason why a call does not become a step.
pub(super) enum Refusal {
    /// It runs locally.
    Local(LocalReason),
    /// It needs a step that has failed, and the pass will be repeated.
    Doomed,
}

fn text(program: &Path) -> String {
    program.to_string_lossy().into_owned()
}

/// Returns true if the compiler itself would have coloured its output (GCC manual,
/// "-fdiagnostics-color").
fn wants_colour(call: &Call, streams: &CallerStreams) -> bool {
    let variable = |name: &str| call.environment.get(name).map(String::as_str);
    let terminal = variable("TERM").is_some_and(|term| term != "dumb");
    streams.is_terminal
        && terminal
        && variable("GCC_COLORS") != Some("")
        && !mesh_frontend::refuses_colours(&call.arguments)
}
