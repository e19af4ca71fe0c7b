//! Answers the watched system calls of a build's processes.
//!
//! A program that uses a placeholder waits until it is a file. While steps are pending, the old
//! state of everything that changes is saved, and actions that cannot be undone wait until the
//! steps have finished.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs::{File, Metadata};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::UNIX_EPOCH;

use mesh_frontend::Inode;
use mesh_interposer::frame::SOCKET_QUESTION;
use mesh_protocol::name::OutputRef;
use mesh_watch::notify::metadata::Original;
use mesh_watch::process::ancestors::{RUN_RECIPES, parent_of, process_of, program_of};
use mesh_watch::process::{interpreter, programs};
use mesh_watch::{
    Change, Listener, MetadataChange, Notification, Peer, Pid, SystemCall, TerminalRequest,
    read_arguments,
};

use super::copies::{self, FileCopy};
use super::saving::{self, Save};
use super::siblings::Siblings;
use super::{ExecutionMode, Pass};
use crate::interpose::binding::Binding;
use crate::interpose::by_path::ToolFiles;
use crate::interpose::interposer;
use crate::interpose::unknown::UnknownCompilers;
use crate::output::terminal::OWN_TERMINAL;
use crate::step::StepEnd;

/// Maximum number of words in a command that may name programs.
const NAMES_MAX: usize = 4096;

/// Character devices without side effects: major and minor numbers (Linux, `devices.txt`).
const MEMORY_DEVICES: u32 = 1;
const HARMLESS_MEMORY_DEVICES: &[u32] = &[3, 5, 7, 8, 9];

/// Answers calls until no process of the build is left. Blocks.
pub(crate) fn serve(listener: Listener, pass: &Arc<Pass>) {
    let mut handler = SyscallHandler {
        shared: Arc::new(HandlerContext {
            listener,
            pass: Arc::clone(pass),
            siblings: Siblings::default(),
        }),
        recipe_runners: BTreeSet::new(),
        tool_files: ToolFiles::default(),
        unknown_compilers: UnknownCompilers::default(),
    };
    pass.watched_through(handler.shared.listener.channel());
    // Without a listener, the remaining processes' calls fail, and so does the build.
    while let Ok(Some(notification)) = handler.next() {
        handler.on_call(notification);
    }
}

struct SyscallHandler {
    shared: Arc<HandlerContext>,
    /// Processes that run one of [`RUN_RECIPES`].
    recipe_runners: BTreeSet<Pid>,
    tool_files: ToolFiles,
    unknown_compilers: UnknownCompilers,
}

struct HandlerContext {
    listener: Listener,
    pass: Arc<Pass>,
    siblings: Siblings,
}

/// Conditions under which a call may continue.
#[derive(Default)]
struct Requirements {
    /// Placeholders that have to become files.
    materialise: Vec<(PathBuf, Inode, OutputRef)>,
    /// Saves the old state before a change.
    save: Option<Save>,
    /// Reason why nothing may be pending.
    quiesce: Option<String>,
    /// Kind of program that the call starts.
    starts: Option<Program>,
    /// The shell that starts it, if not `make` itself.
    shell: Option<Pid>,
    /// The shell that starts it, if another of its commands waits.
    sibling: Option<Pid>,
    /// Tool that the call starts, although the interposer should take its place.
    tool: Option<PathBuf>,
    /// Copy of a placeholder that the call starts.
    copy: Option<FileCopy>,
    /// The caller needs the real terminal.
    terminal: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Program {
    Command,
    /// A program that needs no slot.
    Coordinator,
}

impl SyscallHandler {
    /// Returns the next call. Reads of metadata matter while there are placeholders, whose sizes
    /// and times are wrong.
    fn next(&self) -> io::Result<Option<Notification>> {
        let placeholders = &self.shared.pass.files.placeholders;
        self.shared.listener.next(|_| !placeholders.is_empty())
    }

    fn on_call(&mut self, notification: Notification) {
        let pid = notification.pid;
        if let Some((words, reason)) = self.unknown_compilers.notice(pid, &notification.call) {
            self.shared.pass.context.console.local_call(&words, &reason);
        }
        let mut requirements = match &notification.call {
            SystemCall::Execute { path, arguments } if asks_for_socket(path) => {
                let socket = self.shared.pass.socket.as_os_str().as_bytes();
                return drop(self.shared.listener.reply_with_bytes(
                    &notification,
                    *arguments,
                    socket,
                ));
            }
            SystemCall::Execute { path, arguments } => self.execute(pid, path, *arguments),
            SystemCall::Stat(path)
                if self.recipe_runners.contains(&pid) || self.only_renames(pid, path) =>
            {
                return drop(self.shared.reply_with_time(&notification, path));
            }
            SystemCall::Terminal(path, TerminalRequest::GetGroup(address))
                if self.shared.pass.report_group(pid, path, *address) =>
            {
                return drop(self.shared.listener.reply_with_value(&notification, 0));
            }
            _ if saving::only_probes_directory(&notification) => Requirements::default(),
            call if self.shared.pass.refuses(call) => {
                let error = -i64::from(libc::EBUSY);
                return drop(self.shared.listener.reply_with_value(&notification, error));
            }
            call => match self.shared.rules().requirements(
                pid,
                call,
                self.recipe_runners.contains(&pid),
            ) {
                Opened::Needs(requirements) => requirements,
                Opened::Tool(file) => {
                    return drop(self.shared.listener.reply_with_file(&notification, &file));
                }
            },
        };
        if let SystemCall::Change(Change::Attributes(path, _)) = &notification.call
            && saving::sets_times(notification.raw.number)
        {
            // With another time, a placeholder would look finished to programs outside of the build.
            requirements.materialise.extend(self.shared.rules().stat(path).materialise);
        }
        self.meet(requirements, notification);
    }

    /// Returns true if a program looks at a placeholder to move, link or remove it.
    fn only_renames(&self, pid: Pid, path: &Path) -> bool {
        !self.shared.rules().stat(path).materialise.is_empty()
            && program_of(pid).is_some_and(|name| programs::ignores_sizes(&name))
    }

    /// Lets the call continue, at once if it need not wait.
    fn meet(&self, mut requirements: Requirements, notification: Notification) {
        let shared = &self.shared;
        shared.rules().meet_at_once(&mut requirements);
        if requirements.is_met() && shared.start_at_once(requirements.starts, notification.pid) {
            // The caller may have been killed.
            let _ = shared.listener.allow(&notification);
            return;
        }
        let shared = Arc::clone(shared);
        shared.pass.waiting_calls.add(notification.pid);
        self.shared.pass.runtime.spawn(async move {
            let pass = Arc::clone(&shared.pass);
            shared.wait(requirements, &notification).await;
            pass.waiting_calls.remove(notification.pid);
        });
    }

    fn execute(&mut self, pid: Pid, path: &Path, arguments: u64) -> Requirements {
        let pass = &self.shared.pass;
        let (path, is_original) = pass.context.original_of(path);
        let Ok(metadata) = std::fs::metadata(&path) else { return Requirements::default() };
        if !metadata.is_file() {
            return Requirements::default();
        }
        // A redirected process executes a descriptor.
        let is_descriptor =
            path.starts_with("/proc") && path.parent().is_some_and(|it| it.ends_with("fd"));
        let file = is_descriptor.then(|| std::fs::read_link(&path).ok()).flatten();
        let name =
            file.as_ref().unwrap_or(&path).file_name().and_then(OsStr::to_str).unwrap_or_default();
        match RUN_RECIPES.contains(&name) {
            true => self.recipe_runners.insert(pid),
            false => self.recipe_runners.remove(&pid),
        };
        let is_bound = |binding: &Binding| !is_original && binding.covers(&metadata);
        let is_interposer = pass.context.tools.interposer.is(&metadata)
            || pass.context.tools.binding.as_ref().is_some_and(is_bound)
            || interposer::is_any(&path, &metadata);
        let mut requirements =
            Requirements { terminal: pass.output.has_yielded(), ..Requirements::default() };
        requirements.materialise.extend(self.shared.rules().placeholder(&path, &metadata));
        let is_free =
            is_interposer || programs::needs_no_slot(name, || read_arguments(pid, arguments));
        requirements.starts = Some(match is_free {
            true => Program::Coordinator,
            false => Program::Command,
        });
        if !pass.files.placeholders.is_empty() {
            let copy = FileCopy::of(&path, || read_arguments(pid, arguments));
            requirements.copy = copy.filter(|copy| pass.may_defer(copy, pid));
        }
        if pass.files.placeholders.has_programs() && !is_interposer {
            requirements.materialise.extend(self.shared.rules().interpreter(pid, &path));
            // Inference runs only what is used. `strip program` in a recipe would run the whole build.
            let may_start_others = !RUN_RECIPES.contains(&name) && !programs::starts_nothing(name);
            if may_start_others && pass.mode != ExecutionMode::OnUse {
                requirements.materialise.extend(self.shared.rules().named(pid, arguments));
            }
        }
        if !requirements.materialise.is_empty() {
            requirements.shell =
                parent_of(pid).filter(|parent| !self.recipe_runners.contains(parent));
        }
        requirements.sibling = self.shared.siblings.waiting_parent_of(pid);
        if !is_interposer && !is_original {
            requirements.tool = match pass.context.tools.generators.get(&Inode::of(&metadata)) {
                Some(file) => self.tool_files.starts_generator(file, pid).then(|| file.clone()),
                None => self.tool_files.started_at(&path, pid),
            };
        }
        requirements
    }
}

/// Returns true for [`SOCKET_QUESTION`], in which the id of the caller has replaced `self`.
fn asks_for_socket(path: &Path) -> bool {
    let question = Path::new(OsStr::from_bytes(SOCKET_QUESTION.to_bytes()));
    path.starts_with("/proc") && path.file_name() == question.file_name()
}

enum Opened {
    Needs(Requirements),
    /// The caller gets this file.
    Tool(File),
}

/// Finds the requirements of system calls.
#[derive(Clone, Copy)]
struct Rules<'a> {
    pass: &'a Arc<Pass>,
}

impl Rules<'_> {
    /// `is_runner`: the process is `make` or `ninja` itself.
    fn requirements(&self, pid: Pid, call: &SystemCall, is_runner: bool) -> Opened {
        Opened::Needs(match call {
            SystemCall::Open { path, flags } => return self.open(pid, path, *flags),
            SystemCall::Execute { path, .. } => {
                let mut requirements = self.stat(path);
                requirements
                    .materialise
                    .extend(path.is_file().then(|| self.interpreter(pid, path)).flatten());
                requirements
            }
            SystemCall::Stat(path) => self.stat(path),
            SystemCall::List { .. }
            | SystemCall::Identify
            | SystemCall::Locate
            | SystemCall::Random(..)
            | SystemCall::Lock(_) => Requirements::default(),
            SystemCall::Change(change) => self.change(pid, change, is_runner),
            SystemCall::Connect(peer) => self.connect(peer),
            SystemCall::Affect(whom) => self.affect(pid, *whom),
            SystemCall::Use(files) => self.read_input(files),
            SystemCall::Terminal(path, request) if self.pass.needs_terminal(path, *request) => {
                self.interact()
            }
            SystemCall::Terminal(..) => Requirements::default(),
            SystemCall::ChangeRoot => {
                Requirements::after_quiesce("a change of the root directory or of a namespace")
            }
            SystemCall::Final(what) => self.reach_out(what),
        })
    }

    /// Returns the requirements of a call after which the build may wait for a program outside of it.
    fn reach_out(&self, reason: &str) -> Requirements {
        self.pass.reaches_out.notify_one();
        Requirements::after_quiesce(reason)
    }

    /// Returns the requirements of a call with which a program turns to the user.
    fn interact(&self) -> Requirements {
        Requirements { terminal: true, ..self.reach_out("a program that uses the terminal") }
    }

    fn stat(&self, path: &Path) -> Requirements {
        let placeholders = &self.pass.files.placeholders;
        if placeholders.is_empty() {
            return Requirements::default();
        }
        let Ok(metadata) = std::fs::metadata(path) else { return Requirements::default() };
        let inode = Inode::of(&metadata);
        let output = placeholders.output(inode);
        let materialise =
            output.map(|output| (path.to_owned(), inode, output)).into_iter().collect();
        Requirements { materialise, ..Requirements::default() }
    }

    fn open(&self, pid: Pid, path: &Path, flags: u64) -> Opened {
        let pass = &self.pass;
        let has = |flag: i32| flags & flag as u64 == flag as u64;
        if has(libc::O_PATH) {
            // The caller may use the descriptor to read the size.
            return Opened::Needs(self.stat(path));
        }
        let is_reader = flags & libc::O_ACCMODE as u64 == libc::O_RDONLY as u64;
        let is_change = !is_reader || has(libc::O_TRUNC) || has(libc::O_CREAT);
        let (path, is_original) = pass.context.original_of(path);
        let found = std::fs::metadata(&path).ok();
        if !is_change
            && !is_original
            && let Some(file) = found.as_ref().and_then(|found| self.tool(&path, found))
        {
            return Opened::Tool(file);
        }
        let mut requirements = Requirements::default();
        match &found {
            Some(found) if found.is_file() => {
                requirements.materialise.extend(self.placeholder(&path, found));
                if !is_reader || has(libc::O_TRUNC) {
                    pass.files.stored.forget(found);
                }
            }
            Some(found) if found.is_dir() => return Opened::Needs(requirements),
            Some(found) if tests_terminal(pid, flags, found) => {}
            // `> /dev/stderr` is ordinary output.
            Some(_) if (is_reader || !path.starts_with("/proc")) && pass.is_terminal(&path) => {
                requirements = self.interact()
            }
            Some(found) => requirements.quiesce = device(&path, found),
            None => {}
        }
        if is_change && is_of_system(&path) {
            requirements.quiesce = Some(format!("a change of {}", path.display()));
        }
        let is_new = found.is_none();
        if pass.is_watching_changes()
            && (!is_reader || has(libc::O_TRUNC) || is_new && has(libc::O_CREAT))
        {
            requirements.save = Some(saving::before_open(pid, path.to_path_buf(), flags));
        }
        Opened::Needs(requirements)
    }

    /// Returns the real tool if a program opens the interposer that is bound over it. Programs that
    /// copy or hash tools need their real content.
    fn tool(&self, path: &Path, found: &Metadata) -> Option<File> {
        let binding = self.pass.context.tools.binding.as_ref()?;
        if !self.pass.context.tools.interposer.is(found) && !binding.covers(found) {
            return None;
        }
        // The path may lead through the caller's directory to what the caller sees. The canonical
        // path does not.
        let file = File::open(path.canonicalize().ok()?).ok()?;
        let found = file.metadata().ok()?;
        // This process may have more permissions than the caller.
        (binding.covers(&found) && found.mode() & 0o004 != 0).then_some(file)
    }

    fn change(&self, pid: Pid, change: &Change, is_runner: bool) -> Requirements {
        if !self.pass.is_watching_changes() {
            return Requirements::default();
        }
        let mut requirements = Requirements::default();
        if let Change::Truncate(path) = change
            && let Ok(found) = std::fs::metadata(path)
        {
            requirements.materialise.extend(self.placeholder(path, &found));
            self.pass.files.stored.forget(&found);
        }
        requirements.save = Some(saving::before_change(pid, change, is_runner));
        requirements
    }

    fn connect(&self, peer: &Peer) -> Requirements {
        let is_harmless = match peer {
            Peer::Path(path) => {
                *path == self.pass.socket
                    || peer.is_name_service()
                    || !path.exists()
                    || self.pass.is_born(path)
            }
            Peer::Loopback(_) | Peer::Other => false,
        };
        match is_harmless {
            true => Requirements::default(),
            false => self.reach_out("a connection to another program"),
        }
    }

    fn affect(&self, caller: Pid, whom: i32) -> Requirements {
        // Most programs send signals only to their own threads.
        let is_own = || Path::new(&format!("/proc/{caller}/task/{whom}")).exists();
        let is_of_build =
            || Pid::try_from(whom).is_ok_and(|pid| self.pass.has_process(process_of(pid)));
        match is_own() || is_of_build() {
            true => Requirements::default(),
            false => Requirements::after_quiesce("a change of another process, or a signal to it"),
        }
    }

    /// Input from a terminal or a pipe cannot be read again.
    fn read_input(&self, files: &[PathBuf]) -> Requirements {
        let is_ours = |file| {
            std::fs::metadata(file).is_ok_and(|found| self.pass.input == Some(Inode::of(&found)))
        };
        match files.iter().any(is_ours) {
            _ if files.iter().any(|file| self.pass.is_terminal(file)) => self.interact(),
            true => self.reach_out("a read of the build's input"),
            false => Requirements::default(),
        }
    }

    /// Returns the placeholder to which a path leads, if there is one.
    fn placeholder(&self, path: &Path, found: &Metadata) -> Option<(PathBuf, Inode, OutputRef)> {
        let output = self.pass.files.output_at(path, found).ok().flatten()?;
        Some((path.to_owned(), Inode::of(found), output))
    }

    /// Returns the placeholder that runs a script, directly or as the interpreter of its
    /// interpreter (execve(2), "Interpreter scripts").
    fn interpreter(&self, pid: Pid, script: &Path) -> Option<(PathBuf, Inode, OutputRef)> {
        let mut path = script.to_owned();
        for _ in 0..interpreter::DEPTH_MAX {
            path = Path::new(&format!("/proc/{pid}/cwd")).join(interpreter::named_by(&path)?);
            let found = std::fs::metadata(&path).ok()?;
            if let Some(placeholder) = self.placeholder(&path, &found) {
                return Some(placeholder);
            }
        }
        None
    }

    /// Returns the placeholders of programs that a command names, also in the text of a shell. The
    /// command waits for them, so that its time limits and parallel commands start together with
    /// them.
    fn named(&self, pid: Pid, arguments: u64) -> Vec<(PathBuf, Inode, OutputRef)> {
        const SEPARATORS: &[u8] = b" \t\n;&|<>()`${}\"'=,:";
        let directory = PathBuf::from(format!("/proc/{pid}/cwd"));
        let words = read_arguments(pid, arguments);
        let commands = words
            .iter()
            .skip(1)
            .flat_map(|word| word.as_bytes().split(|byte| b"\n;&|(`".contains(byte)));
        let names =
            commands.filter(|command| !programs::only_handles_files(command)).flat_map(|command| {
                command.split(|byte| SEPARATORS.contains(byte)).filter(|name| !name.is_empty())
            });
        let names: BTreeSet<&[u8]> = names.take(NAMES_MAX).collect();
        let placeholders = &self.pass.files.placeholders;
        names
            .into_iter()
            .filter_map(|name| {
                let path = directory.join(OsStr::from_bytes(name));
                let inode = Inode::of(&std::fs::metadata(&path).ok()?);
                Some((path, inode, placeholders.program(inode)?))
            })
            .collect()
    }

    fn save(&self, save: &Save) -> Option<String> {
        self.pass.transaction.as_ref()?.save(save)
    }

    /// Meets the requirements for which nobody has to wait.
    fn meet_at_once(&self, requirements: &mut Requirements) {
        if requirements.materialise.is_empty() {
            requirements.save.take_if(|save| self.save(save).is_none());
            if let Some(reason) = &requirements.quiesce {
                // First, so that no step becomes pending after the check.
                self.pass.stop_early_answers(reason);
                requirements.quiesce.take_if(|_| !self.pass.must_quiesce());
            }
        }
    }

    /// Waits until placeholders are files, and lends the slot of `pid` meanwhile. Returns false if one remains.
    async fn materialise(&self, placeholders: Vec<(PathBuf, Inode, OutputRef)>, pid: Pid) -> bool {
        let (pass, mut remains) = (self.pass, false);
        if placeholders.is_empty() {
            return true;
        }
        pass.slot_manager.begin_wait(pid).await;
        pass.waiting_for_steps.add(pid);
        for (path, inode, output) in placeholders {
            // A failed placeholder of an earlier build is removed, if that is possible.
            remains = remains
                || pass.materialise(&path, inode, output).await == StepEnd::Failed
                    && (pass.has_failed() || path.exists());
        }
        pass.slot_manager.end_wait(pid).await;
        if !remains || !pass.has_failed() {
            pass.waiting_for_steps.remove(pid);
        }
        !remains
    }

    /// Saves the old state, if necessary after a pause. If that fails too, ends the transaction.
    async fn secure(&self, save: Option<Save>, mut quiesce: Option<String>, pid: Pid) {
        let (pass, unsaved) = (self.pass, save.filter(|save| self.save(save).is_some()));
        if unsaved.is_none() && quiesce.is_none() {
            return;
        }
        pass.slot_manager.begin_wait(pid).await;
        pass.waiting_for_steps.add(pid);
        if let Some(save) = unsaved {
            let _pause = pass.pause().await;
            quiesce = self.save(&save).or(quiesce);
        }
        if let Some(reason) = quiesce {
            pass.stop_early_answers(&reason);
            pass.quiesce(&reason).await;
        }
        pass.waiting_for_steps.remove(pid);
        pass.slot_manager.end_wait(pid).await;
    }
}

impl HandlerContext {
    fn rules(&self) -> Rules<'_> {
        Rules { pass: &self.pass }
    }

    /// Answers a look of `make` at a file. A placeholder gets the time of its step, and `make` does not wait for it.
    fn reply_with_time(&self, notification: &Notification, path: &Path) -> io::Result<()> {
        let found = match notification.is_about_link() {
            true => std::fs::symlink_metadata(path),
            false => std::fs::metadata(path),
        };
        let change = found.ok().and_then(|found| {
            let time = self.pass.files.placeholders.time_for_build(&found)?;
            let time = time.duration_since(UNIX_EPOCH).ok()?;
            let original = Original {
                mode: found.mode() & 0o7777,
                links: found.nlink(),
                length: found.len(),
                modified: (time.as_secs().cast_signed(), time.subsec_nanos().into()),
                changed: (found.ctime(), found.ctime_nsec()),
            };
            Some(MetadataChange { owner: (found.uid(), found.gid()), original: Some(original) })
        });
        match change {
            Some(change) => self.listener.reply_with_metadata(notification, path, &change),
            None => self.listener.allow(notification),
        }
    }

    /// Records the start of a program, unless that needs to wait. Saves two switches between threads.
    fn start_at_once(&self, program: Option<Program>, pid: Pid) -> bool {
        let Pass { slot_manager, exits, .. } = &*self.pass;
        match program {
            None => true,
            Some(Program::Coordinator) => !exits.contains(pid),
            Some(Program::Command) => slot_manager.try_start(pid) && exits.add(pid),
        }
    }

    /// Makes the caller execute the interposer instead of a tool. Returns false if the system forbids that, and counts a
    /// local call.
    async fn interpose(self: &Arc<Self>, tool: PathBuf, notification: &Notification) -> bool {
        let SystemCall::Execute { arguments, .. } = notification.call else { return false };
        let (shared, call) = (Arc::clone(self), notification.raw);
        let redirect = move || shared.listener.redirect(&call, &interposer::for_tool(&tool)?);
        let Ok(Err(error)) = tokio::task::spawn_blocking(redirect).await else { return true };
        let words = read_arguments(call.pid, arguments);
        let words = Vec::from_iter(words.iter().map(|word| word.display().to_string()));
        let reason = format!("mesh cannot intercept its start ({})", error.kind());
        self.pass.context.console.local_call(&words, &reason);
        false
    }

    /// Makes the caller execute nothing instead of a copy. Returns false if the real program has to run, which then
    /// replaces any placeholder.
    async fn defer(self: &Arc<Self>, copy: FileCopy, notification: &Notification) -> bool {
        let (shared, call) = (Arc::clone(self), notification.raw);
        let defer = move || {
            let nothing = copies::no_operation()?;
            shared.pass.defer(&copy, call.pid)?;
            shared.listener.redirect(&call, &nothing).ok()
        };
        matches!(tokio::task::spawn_blocking(defer).await, Ok(Some(())))
    }

    async fn wait(self: Arc<Self>, requirements: Requirements, notification: &Notification) {
        let (pass, pid) = (&self.pass, notification.pid);
        if let Some(tool) = requirements.tool
            && self.interpose(tool, notification).await
        {
            return;
        }
        if let Some(parent) = requirements.sibling {
            self.siblings.wait(parent).await;
        }
        if let Some(copy) = requirements.copy
            && self.defer(copy, notification).await
        {
            return;
        }
        let waiting = requirements.shell.map(|shell| self.siblings.waits(shell));
        if !self.rules().materialise(requirements.materialise, pid).await {
            // Otherwise the build is rolled back, which ends this process.
            if !pass.has_failed() {
                let _ = self.listener.reply_with_value(notification, -i64::from(libc::EIO));
            }
            return;
        }
        drop(waiting);
        self.rules().secure(requirements.save, requirements.quiesce, pid).await;
        if requirements.terminal {
            let (shared, call) = (Arc::clone(&self), notification.raw);
            let give = move || shared.pass.give_terminal(&shared.listener, &call);
            let _ = tokio::task::spawn_blocking(give).await;
        }
        match requirements.starts {
            None => {}
            Some(Program::Coordinator) => pass.slot_manager.process_ended(pid).await,
            Some(Program::Command) => {
                let may_go = pass.slot_manager.request_start(pid).await;
                if !pass.exits.add(pid) {
                    pass.slot_manager.process_ended(pid).await;
                }
                let _ = may_go.await;
            }
        }
        // The caller may have been killed.
        drop(self.listener.allow(notification));
    }
}

impl Requirements {
    fn after_quiesce(reason: impl Into<String>) -> Self {
        Self { quiesce: Some(reason.into()), ..Self::default() }
    }

    /// Returns true if the call needs nothing, except perhaps a slot for the program that it starts.
    fn is_met(&self) -> bool {
        self.materialise.is_empty()
            && self.save.is_none()
            && self.quiesce.is_none()
            && self.sibling.is_none()
            && self.tool.is_none()
            && self.copy.is_none()
            && !self.terminal
    }
}

/// Returns true for a setting of the system or of a process, but not for a file that a process has
/// open or reaches through its directory.
fn is_of_system(path: &Path) -> bool {
    let Ok(rest) = path.strip_prefix("/proc") else { return path.starts_with("/sys") };
    let mut parts = rest.components().skip(1);
    let part = parts.next().map(|part| part.as_os_str());
    !part.is_some_and(|part| ["fd", "cwd", "root"].iter().any(|name| part == *name))
}

/// Returns the reason why a device may only be opened when nothing is pending.
fn device(path: &Path, found: &Metadata) -> Option<String> {
    let (major, minor) = (libc::major(found.rdev()), libc::minor(found.rdev()));
    let kind = found.file_type();
    let is_harmless = kind.is_char_device()
        && major == MEMORY_DEVICES
        && HARMLESS_MEMORY_DEVICES.contains(&minor);
    // The build opens its own terminal through its descriptors.
    let is_device = kind.is_char_device() || kind.is_block_device();
    let is_own = path.starts_with("/proc");
    (is_device && !is_harmless && !is_own).then(|| format!("the device {}", path.display()))
}

/// Returns true if a shell opens its terminal only to see whether it has one. bash does this at
/// every start, and closes the terminal at once.
fn tests_terminal(pid: Pid, flags: u64, found: &Metadata) -> bool {
    let kind = libc::O_ACCMODE | libc::O_NONBLOCK | libc::O_CREAT;
    found.file_type().is_char_device()
        && found.rdev() == OWN_TERMINAL
        && flags & kind as u64 == (libc::O_RDWR | libc::O_NONBLOCK) as u64
        && program_of(pid).is_some_and(|program| program == "bash")
}

impl Pass {
    /// Blocks until a process of a watched tool may make a system call. Returns false if it never may.
    pub(super) fn admit(self: &Arc<Self>, caller: Pid, pid: Pid, call: &SystemCall) -> bool {
        if self.refuses(call) {
            return false;
        }
        let rules = Rules { pass: self };
        // No interposer hides tools from this process.
        let Opened::Needs(mut requirements) = rules.requirements(pid, call, false) else {
            return true;
        };
        if let SystemCall::Change(
            Change::Move(path, _)
            | Change::MoveWithFlags(path, _)
            | Change::Link(path, _)
            | Change::Attributes(path, _),
        ) = call
        {
            // The recorder stores the content of what the tool has changed.
            requirements.materialise.extend(rules.stat(path).materialise);
        }
        rules.meet_at_once(&mut requirements);
        if requirements.is_met() {
            return true;
        }
        let (pass, (answer, answered)) = (Arc::clone(self), std::sync::mpsc::channel());
        self.runtime.spawn(async move {
            let rules = Rules { pass: &pass };
            if rules.materialise(requirements.materialise, caller).await {
                tokio::select! {
                    () = rules.secure(requirements.save, requirements.quiesce, caller) => drop(answer.send(())),
                    () = pass.wait_failed() => {}
                }
            }
        });
        answered.recv().is_ok()
    }

    fn refuses(&self, call: &SystemCall) -> bool {
        self.guards.iter().any(|guard| saving::is_refused(guard, call))
    }

    /// Returns true if a step has failed that was answered early.
    pub(crate) fn has_failed(&self) -> bool {
        self.transaction.as_ref().is_some_and(|transaction| transaction.has_failed())
    }

    /// Returns true if changes have to be saved, because calls may be answered early.
    fn is_watching_changes(&self) -> bool {
        self.transaction.as_ref().is_some_and(|transaction| transaction.is_saving())
    }

    /// Returns true if steps are pending for which an action that cannot be undone has to wait.
    fn must_quiesce(&self) -> bool {
        self.mode == ExecutionMode::Lazy
            && self.transaction.as_ref().is_some_and(|transaction| transaction.is_pending())
    }

    fn is_born(&self, path: &Path) -> bool {
        self.transaction.as_ref().is_some_and(|transaction| transaction.undo.is_born(path))
    }
}
