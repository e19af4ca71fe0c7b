//! Answers the watched system calls of a build's processes.
//!
//! A program that uses a placeholder waits until it is a file. While steps are pending, the old
//! state of everything that changes is saved, and actions that cannot be undone wait until the
//! steps have finished.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::UNIX_EPOCH;

use mesh_events::LocalCause;
use mesh_frontend::Inode;
use mesh_interposer::frame::SOCKET_QUESTION;
use mesh_interposer::question::CONTINUE;
use mesh_watch::notify::metadata::Original;
use mesh_watch::process::ancestors::{RUN_RECIPES, parent_of, program_of};
use mesh_watch::process::programs;
use mesh_watch::{
    Change, Listener, MetadataChange, Notification, Pid, SystemCall, TerminalRequest,
    read_arguments,
};

use super::copies::{self, FileCopy};
use super::question::{Intention, asks};
use super::requirements::{Opened, Program, Requirements, Rules};
use super::waiters::Waiters;
use super::{CurrentPass, ExecutionMode, Pass, privileged, saving};
use crate::interpose::binding::Binding;
use crate::interpose::by_path::ToolFiles;
use crate::interpose::preload::Starters;
use crate::interpose::unknown::UnknownCompilers;
use crate::interpose::{interposer, launcher};

/// Answers calls until no process of the build is left. Blocks.
pub(crate) fn serve(listener: Listener, current: &CurrentPass) {
    let listener = Arc::new(listener);
    let context = || {
        let pass = Arc::clone(&current.borrow());
        Arc::new(HandlerContext {
            listener: Arc::clone(&listener),
            pass,
            shells: Waiters::default(),
        })
    };
    let mut handler = SyscallHandler {
        shared: context(),
        recipe_runners: BTreeSet::new(),
        tool_files: ToolFiles::default(),
        starters: Starters::default(),
        unknown_compilers: UnknownCompilers::default(),
    };
    handler.shared.pass.watched_through(listener.channel());
    // The sizes and times of placeholders are wrong.
    let stat_matters = |_| !current.borrow().files.placeholders.is_empty();
    // Without a listener, the remaining processes' calls fail, and so does the build.
    while let Ok(Some(notification)) = listener.next(stat_matters) {
        if !Arc::ptr_eq(&handler.shared.pass, &current.borrow()) {
            handler.shared = context();
        }
        handler.on_call(notification);
    }
}

struct SyscallHandler {
    shared: Arc<HandlerContext>,
    /// Processes that run one of [`RUN_RECIPES`].
    recipe_runners: BTreeSet<Pid>,
    tool_files: ToolFiles,
    starters: Starters,
    unknown_compilers: UnknownCompilers,
}

struct HandlerContext {
    listener: Arc<Listener>,
    pass: Arc<Pass>,
    /// Shells with a command that waits for a placeholder. Their other commands wait with it, because
    /// the shell may have started them to run in parallel.
    shells: Waiters,
}

impl SyscallHandler {
    fn on_call(&mut self, notification: Notification) {
        let pid = notification.pid;
        if let SystemCall::Execute { path, .. } = &notification.call
            && let Some(intention) = Intention::of(path)
        {
            return self.on_question(intention, notification);
        }
        if [libc::SYS_mount, libc::SYS_umount2, libc::SYS_move_mount, libc::SYS_setns]
            .contains(&notification.raw.number)
        {
            self.shared.pass.context.has_mounted.store(true, Ordering::Release);
        }
        self.shared.pass.context.flows.lock().call(pid, &notification.call);
        if let Some((compiler, words, reason)) =
            self.unknown_compilers.notice(pid, &notification.call)
        {
            self.shared.pass.context.local_calls.report(
                Some(compiler),
                &words,
                LocalCause::UnknownCompiler,
                reason,
            );
        }
        let mut requirements = match &notification.call {
            SystemCall::Execute { path, arguments } if asks(path, SOCKET_QUESTION) => {
                let socket = self.shared.pass.socket.as_os_str().as_bytes();
                return drop(self.shared.listener.reply_with_bytes(
                    &notification,
                    *arguments,
                    socket,
                ));
            }
            SystemCall::Execute { path, arguments } => {
                let pass = &self.shared.pass;
                let find = || self.starters.replacing(&pass.context.home, path, &notification.raw);
                let starter = (!pass.questions.is_closed()).then(find).flatten();
                let others = self.execute(pid, path, *arguments);
                Requirements { starter: starter.or(others.starter), ..others }
            }
            SystemCall::Stat(path)
                if self.recipe_runners.contains(&pid) || self.only_renames(pid, path) =>
            {
                return drop(self.shared.reply_with_time(&notification, path));
            }
            SystemCall::Terminal(path, TerminalRequest::GetGroup(address))
                if self.shared.pass.output.report_group(pid, path, *address) =>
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

    fn on_question(&mut self, intention: Intention, notification: Notification) {
        // A checkpoint that continues has executed no program.
        self.recipe_runners.insert(notification.pid);
        let shared = Arc::clone(&self.shared);
        if shared.pass.ignores(intention, notification.pid) {
            return drop(shared.listener.reply_with_value(&notification, CONTINUE as i64));
        }
        self.shared.pass.runtime.spawn(async move {
            let answer = shared.pass.answer_question(intention, notification.pid).await;
            // The caller may have been killed.
            let _ = shared.listener.reply_with_value(&notification, answer as i64);
        });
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
            // A rollback kills all other processes. This one has to reach its next question.
            let is_owner = pass.owner == Some(notification.pid);
            tokio::select! {
                () = Arc::clone(&shared).wait(requirements, &notification) => {}
                () = pass.wait_failed(), if is_owner => {}
            }
            if is_owner && pass.has_failed() {
                let _ = shared.listener.reply_with_value(&notification, -i64::from(libc::EIO));
            }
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
        // The interposer executes such a program only if mesh could not start it.
        if programs::changes_user(&metadata)
            && !interposer::is_redirected(pid)
            && privileged::is_unconfined(pid)
        {
            let outside = self.shared.rules().reach_out("a program that runs as another user");
            return Requirements {
                privileged: path.canonicalize().ok(),
                terminal: true,
                ..outside
            };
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
            requirements.copy = copy.filter(|copy| copy.may_defer(pass, pid));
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
        requirements.sibling = self.shared.shells.waiting_parent_of(pid);
        if !is_interposer && !is_original {
            requirements.tool = match pass.context.tools.generators.get(&Inode::of(&metadata)) {
                Some(file) => self.tool_files.starts_generator(file, pid).then(|| file.clone()),
                None => self.tool_files.started_at(&path, pid),
            };
            let words = || read_arguments(pid, arguments);
            requirements.starter = launcher::for_sccache(&path, words).map(Arc::new);
        }
        requirements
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
        self.pass.context.local_calls.report(Some(call.pid), &words, LocalCause::Error, reason);
        false
    }

    /// Makes the caller execute nothing instead of a copy. Returns false if the real program has to run, which then
    /// replaces any placeholder.
    async fn defer(self: &Arc<Self>, copy: FileCopy, notification: &Notification) -> bool {
        let (shared, call) = (Arc::clone(self), notification.raw);
        let defer = move || {
            let nothing = copies::no_operation()?;
            copy.defer(&shared.pass, call.pid)?;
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
        if let Some(starter) = requirements.starter {
            let (listener, call) = (Arc::clone(&self.listener), notification.raw);
            if let Ok(Ok(())) =
                tokio::task::spawn_blocking(move || listener.redirect(&call, &starter)).await
            {
                return;
            }
        }
        if let Some(parent) = requirements.sibling {
            self.shells.wait_for_removal(parent).await;
        }
        if let Some(copy) = requirements.copy
            && self.defer(copy, notification).await
        {
            return;
        }
        let waiting = requirements.shell.map(|shell| self.shells.add_for_now(shell));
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
            let give = move || shared.pass.output.give_terminal(&shared.listener, &call);
            let _ = tokio::task::spawn_blocking(give).await;
        }
        if let Some(program) = requirements.privileged
            && self.interpose(program, notification).await
        {
            return;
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

impl Pass {
    /// Blocks until a process of a watched tool may make a system call. Returns false if it never may.
    pub(super) fn admit(self: &Arc<Self>, caller: Pid, pid: Pid, call: &SystemCall) -> bool {
        if self.refuses(call) {
            return false;
        }
        if let SystemCall::Open { path, .. } | SystemCall::Execute { path, .. } = call {
            // The tool prints to the streams of its caller.
            self.context.flows.lock().read(caller, path);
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
    pub(crate) fn is_watching_changes(&self) -> bool {
        self.transaction.as_ref().is_some_and(|transaction| transaction.is_saving())
    }
}
