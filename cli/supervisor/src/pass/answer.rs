//! Answers one call of a tool. The diagram in [`crate::pass`] shows the possible ways.

use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Instant;

use mesh_events::{Event, LocalCause};
use mesh_frontend::manual_links::{self, Links};
use mesh_frontend::{
    Call, Files, Frontends, Inode, LocalReason, OverwriteMode, Plan, PlannedOutput, PlannedThunk,
    is_executable, plain_path,
};
use mesh_interposer::frame::SOCKET_VARIABLE;
use mesh_node::ansi::strip_ansi;
use mesh_node::driver::find_result;
use mesh_protocol::graph::FailureCause;
use mesh_protocol::limits;
use mesh_protocol::name::{Digest, ThunkName, ValueName};
use mesh_protocol::sched::force::ThunkEvent;
use mesh_protocol::thunk::{Reduction, is_cut};
use mesh_recorder::{BuildError, ErrorKind};
use mesh_store::{ObjectReader, Store};
use mesh_watch::Pid;
use mesh_watch::process::ancestors::launcher_above;
use mesh_watch::process::programs::changes_user;
use mesh_watch::process::state::{ResourceLimits, has_ended};

use super::local_calls::cause_of;
use super::saving::this_thread;
use super::transaction::Transaction;
use super::{ExecutionMode, Pass, Reduced, file_of, stdin};
use crate::interpose::interposer;
use crate::interpose::protocol::{Done, Request, Streams};
use crate::placeholder::materialise::{self, OutputFile};
use crate::project;
use crate::step::streams::{CallerStreams, Destination, OutputRules, with_plain_quotes};
use crate::step::{CallKey, Step, StepEnd};
use crate::supervisor::FinishedStep;
use crate::undo::Intent;
use crate::undo::journal::StepNumber;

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
    /// The caller becomes the tool at this path.
    Local(String),
    /// The caller runs the tool at this path, and reports its exit status, because the sandbox
    /// failed.
    Report { program: String, reason: String },
    /// None, because the build is being ended, and the caller with it.
    Never,
}

/// Answer to a call that was killed, or whose build is being rolled back.
const DOOMED: CallReply = CallReply::Done(Done { stdout: vec![], stderr: vec![], status: 1 });

impl Pass {
    /// Answers one call. Blocks while the caller has to wait.
    pub(crate) fn answer(
        self: &Arc<Self>,
        request: Request,
        streams: Streams,
        pid: Pid,
    ) -> CallReply {
        if let Some(file) = request
            .file
            .as_ref()
            .filter(|it| std::fs::metadata(it).is_ok_and(|it| changes_user(&it)))
        {
            return self.run_privileged(file, &request, streams, pid);
        }
        let reply = self.find_answer(request, streams, pid);
        if let Some(transaction) = &self.transaction {
            transaction.undo.settle(this_thread());
        }
        reply
    }

    fn find_answer(self: &Arc<Self>, request: Request, streams: Streams, pid: Pid) -> CallReply {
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
                self.context.local_calls.report(Some(pid), &arguments, LocalCause::Caller, reason);
                return CallReply::Local(file);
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
        let origin = CallerInfo { streams: CallerStreams::of(&streams, &self.output), umask, pid };
        if let Some(reason) = self.context.failure_reason(&key) {
            return self.answer_failed(&call, &origin, reason);
        }
        let plan = |call: &Call| self.require_executor(self.plan(call, pid, Frontends::plan)?);
        let planned = plan(&call);
        if matches!(planned, Err(Refusal::Local(LocalReason::StandardInput)))
            && let Some(text) = stdin::peek(&streams[0], self.input)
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
                Err(text) => self.local(&call, pid, cause_of(reason, LocalCause::Caller), text),
            };
        }
        self.answer_planned(&call, key, planned, origin)
    }

    fn next_key(&self, directory: &str, arguments: &[String]) -> CallKey {
        let command = Digest::of([directory, &arguments.join("\0")].join("\0").as_bytes());
        let mut state = self.state.lock();
        let occurrence = state.occurrences.entry(command).or_default();
        *occurrence += 1;
        CallKey { command, occurrence: *occurrence }
    }

    /// Counts a local call, and lets the real tool take over.
    fn local(&self, call: &Call, pid: Pid, cause: LocalCause, reason: impl Display) -> CallReply {
        self.context.local_calls.report(Some(pid), &call.arguments, cause, reason);
        CallReply::Local(text(&call.program))
    }

    fn answer_planned(
        self: &Arc<Self>,
        call: &Call,
        key: CallKey,
        planned: Result<PlannedThunk, Refusal>,
        origin: CallerInfo,
    ) -> CallReply {
        let planned = planned.and_then(|planned| check_faked_outputs(call, planned));
        match planned {
            Ok(planned) => self.step(call, Asked { key, planned, origin }),
            Err(Refusal::Local(reason)) => {
                let reply = self.local(
                    call,
                    origin.pid,
                    cause_of(&reason, LocalCause::Unmodelled),
                    &reason,
                );
                let error = match reason {
                    LocalReason::Failed(problem) => Some((ErrorKind::Io, problem)),
                    LocalReason::DiskFull(problem) => Some((ErrorKind::Full, problem)),
                    _ => None,
                };
                if let Some((kind, problem)) = error {
                    self.context.report_error(&BuildError::new(kind, problem));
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
        if ResourceLimits::of(pid) != self.limits {
            let reason = match has_ended(pid) {
                true => "its caller is gone",
                false => "its resource limits differ from those of mesh",
            };
            return Some(reason.to_owned());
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
            let is_interposer = self.context.tools.interposer.is(&found);
            let is_mesh = || self.context.tools.own == Some(Inode::of(&found));
            is_executable(&found)
                && !is_interposer
                && !is_mesh()
                && !interposer::is_any(candidate, &found)
        })
    }

    /// Answers a call whose sandbox has failed.
    fn answer_failed(
        self: &Arc<Self>,
        call: &Call,
        origin: &CallerInfo,
        reason: String,
    ) -> CallReply {
        self.replay_failure(call, origin).unwrap_or_else(|| {
            self.context.local_calls.report(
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
        self: &Arc<Self>,
        call: &Call,
        pid: Pid,
        way: fn(&Frontends, &Call, &dyn Files) -> Plan,
    ) -> Result<PlannedThunk, Refusal> {
        for _ in 0..PLANS_MAX {
            let (plan, took) = self.on_own_core(|| {
                let _planning = self.context.events.planning();
                let started = Instant::now();
                (way(&self.context.frontends, call, &self.files), started.elapsed())
            });
            match plan {
                Plan::Thunk(planned) => {
                    self.context.planned(&planned.thunk, took);
                    // The tool writes into these files, so that they must not be filled at the same
                    // time.
                    for output in planned.outputs.iter().filter(|it| self.keeps_file(it)) {
                        self.make_real(&output.path, pid)?;
                    }
                    return Ok(*planned);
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
    fn make_real(self: &Arc<Self>, path: &Path, pid: Pid) -> Result<(), Refusal> {
        let failed = |error: std::io::Error| {
            Refusal::Local(LocalReason::Failed(format!("{}: {error}", path.display())))
        };
        let metadata = std::fs::metadata(path).map_err(failed)?;
        let Some(output) = self.files.output_at(path, &metadata).map_err(failed)? else {
            return Ok(());
        };
        match self.waiting(pid, self.materialise(path, Inode::of(&metadata), output)) {
            StepEnd::Done => Ok(()),
            StepEnd::Failed => Err(Refusal::Doomed),
        }
    }

    /// Does work that may run a preprocessor. A wide build has more calls at once than this machine has cores.
    pub(super) fn on_own_core<T>(&self, work: impl FnOnce() -> T) -> T {
        let _core = self.runtime.block_on(self.cores.acquire());
        work()
    }

    /// Blocks until `what` completes. Thunks may use the caller's slot meanwhile.
    pub(super) fn waiting<T>(&self, pid: Pid, what: impl Future<Output = T>) -> T {
        self.runtime.block_on(async {
            self.slot_manager.begin_wait(pid).await;
            let got = what.await;
            self.slot_manager.end_wait(pid).await;
            got
        })
    }

    fn step(self: &Arc<Self>, call: &Call, asked: Asked) -> CallReply {
        let pid = asked.origin.pid;
        match self.try_step(call, asked) {
            Ok(reply) => reply,
            // The pass has ended while the call was planned.
            Err(_) if self.has_failed() => DOOMED,
            Err(error) => {
                // The store or the disk has failed. The real tool may still work, and reports the
                // error if not.
                let reply = self.local(call, pid, LocalCause::Error, &error);
                // Output that cannot be repeated faithfully is no problem that a user could solve.
                if error.kind() != ErrorKind::Data {
                    self.context.report_error(&error);
                }
                reply
            }
        }
    }

    fn try_step(self: &Arc<Self>, call: &Call, asked: Asked) -> Result<CallReply, BuildError> {
        let Asked { key, planned, origin } = asked;
        let CallerInfo { streams, umask, pid } = &origin;
        let (umask, pid) = (*umask, *pid);
        let events = &self.context.events;
        let planning = events.planning();
        let (name, bytes) =
            planned.thunk.encode().map_err(|error| BuildError::new(ErrorKind::Internal, error))?;
        events.emit(&Event::Planned(name, planned.description.clone()));
        let rules = origin.output_rules(call, &planned);
        self.context.revoke_earlier_result(name)?;
        let relocation = self.context.relocation_of(&planned);
        if self.mode != ExecutionMode::OnUse
            && let Some(reduction) =
                find_result(&self.context.store, relocation.as_deref(), name, &planned.thunk)?
        {
            if !self.context.store.contains(name.digest()) {
                // `mesh explain` compares it with later steps, and links in its messages may need it.
                self.context.store.put_bytes(&bytes)?;
            }
            match self.result(&planned.outputs, &reduction, umask, rules) {
                Ok(result) => {
                    let executor = reduction.executor.clone();
                    events.emit(&Event::Found { thunk: name, usage: reduction.usage, executor });
                    events.emit(&Event::Graph(ThunkEvent::Reused(name)));
                    self.context
                        .record_step(FinishedStep { reused: true, ..finished(&planned, name) });
                    return self.write_outputs(result, pid);
                }
                // The damaged object was removed, so the step runs as if the memo did not have it.
                Err(error) if error.is_missing() => {
                    self.context.console.note(&error);
                }
                Err(error) => return Err(error),
            }
        }
        self.context.store.put_bytes(&bytes)?;
        let path_bound = self.context.path_dependence(&planned);
        let path_bound = path_bound.or_else(|| project::other_obstacle(&planned));
        if let Some(reason) = &path_bound {
            let remedy = planned.path_remedy().filter(|_| self.context.relocation.is_some());
            let advice = remedy.map(|it| it.to_string());
            events.emit(&Event::PathBound { reason: reason.clone(), advice });
        }
        self.context.record_step(FinishedStep {
            path_bound,
            relocation: relocation.clone().filter(|_| self.mode == ExecutionMode::OnUse),
            ..finished(&planned, name)
        });
        let PlannedThunk { thunk, outputs, description, .. } = planned;
        let thunk = Arc::new(thunk);
        self.runtime.block_on(async {
            if self.context.is_service {
                self.session.driver().reopen(name).await;
            }
            if let Some(relocation) = relocation {
                self.session.driver().relocate(name, relocation).await;
            }
            self.session.driver().add(name, Arc::clone(&thunk)).await;
        });
        let destination = match self.mode {
            ExecutionMode::OnUse => Destination::OWN,
            _ => streams.destination,
        };
        let unfinished = self.context.pace.step();
        let mut step = Step::new(name, key, description, outputs, rules, destination, unfinished);
        step.printer = thunk.primary_output().map(|tag| step.output(tag));
        let step = Arc::new(step);
        self.state.lock().names.insert(name);
        drop(planning);
        if self.may_be_early(&step, &origin) {
            if let Some(reduced) = self.reduce_cautiously(&step, pid) {
                return self.answer_reduced(call, &step, &origin, reduced);
            }
            self.allow_prediction(&step, call);
            if self.answer_early(&step, umask, pid)? {
                return Ok(CallReply::Done(Done { stdout: vec![], stderr: vec![], status: 0 }));
            }
        }
        let reduced = self.waiting(pid, self.reduce(&step));
        self.answer_reduced(call, &step, &origin, reduced)
    }

    /// Answers a call whose tool has ended.
    fn answer_reduced(
        self: &Arc<Self>,
        call: &Call,
        step: &Arc<Step>,
        origin: &CallerInfo,
        reduced: Reduced,
    ) -> Result<CallReply, BuildError> {
        step.begin();
        step.finish(if reduced.is_ok() { StepEnd::Done } else { StepEnd::Failed });
        match reduced {
            // Like a tool, a caller that was killed writes nothing more.
            _ if has_ended(origin.pid) => Ok(DOOMED),
            Ok(_) => {
                let reduction = self.reduction(step)?;
                let result =
                    self.result(&step.outputs, &reduction, origin.umask, step.output_rules)?;
                self.write_outputs(result, origin.pid)
            }
            // The real tool must not run, because it would leave an incomplete file when it is
            // killed.
            Err(error) if error.cause == FailureCause::Stopped => Ok(CallReply::Never),
            Err(_) if self.transaction.as_ref().is_some_and(|it| it.has_failed()) => Ok(DOOMED),
            Err(error) => Ok(self.answer_failed(call, origin, self.failed_reason(&error))),
        }
    }

    /// Returns the result of a finished step's thunk.
    pub(crate) fn reduction(&self, step: &Step) -> Result<Arc<Reduction>, BuildError> {
        let found = self.context.store.find_reduction(step.name)?;
        found.ok_or_else(|| {
            let text = format!("{}: its result is missing in the store", step.description);
            BuildError::new(ErrorKind::NotFound, text)
        })
    }

    /// Opens and checks the whole result of a step, before any of it is written.
    pub(super) fn result(
        &self,
        outputs: &[PlannedOutput],
        reduction: &Reduction,
        umask: u32,
        rules: OutputRules,
    ) -> Result<StepResult, BuildError> {
        let mut files = Vec::new();
        for output in outputs {
            let Some(object) = reduction.outputs.get(&output.tag) else { continue };
            let (name, executable) = file_of(object)?;
            let is_there =
                || self.context.store.hash_file(&output.path).is_ok_and(|it| it.name == name);
            if may_stay(output) && is_there() {
                continue;
            }
            let bytes = self.context.store.open_checked(name.digest())?;
            // Decided before the old file is saved, which creates another link to it.
            let mode = materialise::mode_for(output, executable, umask);
            let (path, overwrite) = (output.path.clone(), self.overwrite_mode(output));
            files.push(ResultFile {
                file: OutputFile { path, name, mode, overwrite },
                executable,
                bytes,
            });
        }
        let (stdout, stderr) = self.tool_output(reduction, rules)?;
        Ok(StepResult { files, removed: vec![], done: Done { stdout, stderr, status: 0 } })
    }

    /// Writes a step's files. The reply contains its output.
    pub(super) fn write_outputs(
        &self,
        result: StepResult,
        pid: Pid,
    ) -> Result<CallReply, BuildError> {
        let saving = self.transaction.as_ref().filter(|transaction| transaction.is_saving());
        let number = saving.and_then(|transaction| {
            transaction.undo.savepoint(|number| self.recipes.step(pid, number)).ok()
        });
        if let Some(reason) = self.save(&result, number) {
            self.runtime.block_on(self.quiesce(&reason));
        }
        let _writing = self.writing()?;
        for PlannedOutput { path, .. } in &result.removed {
            std::fs::remove_file(path).map_err(BuildError::io(path))?;
        }
        for ResultFile { file, executable, mut bytes } in result.files {
            let written = materialise::write(&file, &mut bytes)?;
            if let Some(transaction) = saving {
                let noted = transaction.undo.wrote(&file.path, &written, file.name.digest());
                noted.map_err(BuildError::io("the undo log"))?;
            }
            self.files.stored.record(&written, file.name);
            self.context.record_written(file.name.digest().length);
            if executable {
                Store::wait_until_executable(&file.path)?;
            }
        }
        if let Some((transaction, number)) = saving.zip(number) {
            // Without this record, more than necessary is undone if the build is interrupted.
            let _ = transaction.undo.finished(number);
        }
        Ok(CallReply::Done(result.done))
    }

    /// Saves the files that will be replaced or removed. Returns the reason if that is not
    /// possible.
    fn save(&self, result: &StepResult, number: Option<StepNumber>) -> Option<String> {
        let transaction = self.transaction.as_ref()?;
        let save = |path: &Path, is_into: bool| {
            transaction.save(|undo| {
                undo.change(this_thread(), (path, false), Intent::Output, || match is_into {
                    true => undo.save_content(path),
                    false => undo.save_entry(path, number),
                })
            })
        };
        let removed = result.removed.iter().filter_map(|output| save(&output.path, false));
        let unsaved = result.files.iter().filter_map(|ResultFile { file, .. }| {
            save(&file.path, materialise::is_written_into(&file.path, file.overwrite))
        });
        removed.chain(unsaved).last()
    }

    /// Returns how an output is written. A placeholder is always replaced, because its step may be
    /// about to fill it. While changes are saved, a file is also replaced where the difference is
    /// not visible, because saving the old one then needs no copy.
    fn overwrite_mode(&self, output: &PlannedOutput) -> OverwriteMode {
        let is_saving = self.transaction.as_ref().is_some_and(Transaction::is_saving);
        match self.is_placeholder(&output.path) || is_saving && !self.keeps_file(output) {
            true => OverwriteMode::Replace,
            false => output.overwrite,
        }
    }

    /// Returns true if an output is written into a file that a placeholder cannot replace, or that
    /// another process has open and may continue to read or write.
    pub(super) fn keeps_file(&self, output: &PlannedOutput) -> bool {
        let is_open = || {
            materialise::is_written_into(&output.path, output.overwrite)
                && !self.is_placeholder(&output.path)
                && mesh_store::is_open_elsewhere(&output.path)
        };
        materialise::keeps_file(output) || is_open()
    }

    fn is_placeholder(&self, path: &Path) -> bool {
        let existing = std::fs::symlink_metadata(path);
        existing.is_ok_and(|metadata| {
            self.files.output_at(path, &metadata).is_ok_and(|found| found.is_some())
        })
    }

    pub(crate) fn tool_output(
        &self,
        reduction: &Reduction,
        rules: OutputRules,
    ) -> Result<(Vec<u8>, Vec<u8>), BuildError> {
        let read = |name: ValueName| match name.digest().length {
            0 => Ok(Vec::new()),
            // A build has to see the whole output of its tools, so this call runs as if mesh were
            // absent.
            _ if is_cut(name) => {
                Err(BuildError::new(ErrorKind::Data, "its output is larger than mesh stores"))
            }
            _ => Ok(self.context.store.read(name.digest(), limits::STREAM_BYTES)?),
        };
        let (stdout, stderr) = (read(reduction.stdout)?, read(reduction.stderr)?);
        let stderr = self.at_width(reduction.thunk, stderr, rules.width)?;
        if rules.is_merged && !stdout.is_empty() && !stderr.is_empty() {
            let text = "it prints to both streams, whose order is not recorded";
            return Err(BuildError::new(ErrorKind::Data, text));
        }
        let text = |text: &[u8]| if rules.strip_colour { strip_ansi(text) } else { text.to_vec() };
        let stderr = match rules.links {
            Some(links) => {
                let linked = links
                    .are_missing_in(&stderr)
                    .then(|| self.with_links(reduction.thunk, &stderr));
                manual_links::convert(&linked.flatten().unwrap_or(stderr), links.end, text)
            }
            None => text(&stderr),
        };
        if !rules.has_plain_quotes || stderr.is_ascii() {
            return Ok((stdout, stderr));
        }
        let stderr = with_plain_quotes(&stderr).ok_or_else(|| {
            let text = "its messages have characters that the C locale prints differently";
            BuildError::new(ErrorKind::Data, text)
        })?;
        Ok((stdout, stderr))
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

/// Returns true if the tool may leave an existing file as it is. No placeholder can stand for that.
pub(super) fn may_stay(output: &PlannedOutput) -> bool {
    output.overwrite == OverwriteMode::ReplaceIfChanged
}

/// Files and output of a step, all checked.
pub(super) struct StepResult {
    files: Vec<ResultFile>,
    /// Older files to remove.
    pub(super) removed: Vec<PlannedOutput>,
    pub(super) done: Done,
}

struct ResultFile {
    file: OutputFile,
    executable: bool,
    bytes: ObjectReader,
}

/// A planned call with its origin.
struct Asked {
    key: CallKey,
    planned: PlannedThunk,
    origin: CallerInfo,
}

/// Relevant properties of the process that called a tool.
pub(super) struct CallerInfo {
    pub(super) streams: CallerStreams,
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
    streams.is_terminal && terminal && variable("GCC_COLORS") != Some("")
}
