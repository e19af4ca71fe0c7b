//! Calls of the tools that the user has asked mesh to watch. No model knows them, so the [`Recorder`] runs them.
//!
//! Such a tool is a child of this process, because the system calls of a process can have only one listener. It is
//! therefore outside of the transaction, and starts when no step is pending. A known result that only adds files is
//! repeated inside the transaction, so that the build stays lazy.

use std::ffi::OsString;
use std::io::Read;
use std::os::fd::OwnedFd;
use std::path::Path;
use std::time::Duration;

use mesh_frontend::{Call, Inode};
use mesh_interposer::frame::SOCKET_VARIABLE;

use super::answer::CallerInfo;
use super::real_tool::path_without;
use super::transaction::Transaction;
use super::{ExecutionMode, Pass, stdin};
use crate::error::BuildError;
use crate::interpose::binding::REAL_VARIABLE;
use crate::interpose::protocol::Done;
use crate::output::metadata_of;
use crate::process::ancestors::status_of;
use crate::process::state::has_ended;
use crate::recorder::{RecordOptions, RecordedCommand, RecordedEnd, Recorder, descriptors_of};
use crate::slots::Pid;
use crate::step::streams::is_null;

/// Variables that lead to this build, and differ in each.
const OF_THE_BUILD: [&str; 4] = [SOCKET_VARIABLE, REAL_VARIABLE, "MAKEFLAGS", "MFLAGS"];

/// Interval of the check whether the caller still waits.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

impl Pass {
    /// Returns true if the user has asked mesh to watch the tool of this call.
    pub(super) fn watches(&self, call: &Call) -> bool {
        self.context.watched.iter().any(|name| call.program.ends_with(name))
    }

    /// Runs a call, or repeats its result. Returns the reason if the caller has to run the tool itself.
    pub(super) fn watch(
        &self,
        call: &Call,
        origin: &CallerInfo,
        input: &OwnedFd,
    ) -> Result<Done, String> {
        let pid = origin.pid;
        if self.mode == ExecutionMode::OnUse {
            return Err("its inputs may be placeholders".to_owned());
        }
        check_caller(pid, call)?;
        let options = RecordOptions {
            is_new: self.context.reruns(),
            is_one_of_many: true,
            has_input: self.is_own_input(input)?,
            is_joined: origin.streams.is_merged,
            ..RecordOptions::default()
        };
        let (recorder, command) =
            (Recorder::new(self.context.store.clone(), &self.context.home), self.command_of(call));
        // A placeholder differs from the file that an earlier run has read, so no result holds while an input is one.
        let known = self
            .runtime
            .block_on(async { recorder.repeat(&command, options, |path| self.may_create(path)) });
        let end = known.transpose().unwrap_or_else(|| {
            self.waiting(pid, self.quiesce("a call of a watched tool"));
            self.runtime.block_on(self.record(&recorder, command, options, pid))
        });
        // The tool may have run, so it must not run again.
        Ok(end.and_then(|end| self.done(call, end)).unwrap_or_else(|error| Done {
            stdout: Vec::new(),
            stderr: format!("mesh: {error}\n").into_bytes(),
            status: 1,
        }))
    }

    /// Returns true if a path is free in an existing directory, and a rollback would free it again.
    fn may_create(&self, path: &Path) -> bool {
        let is_saved = |it: &Transaction| {
            !it.has_failed() && it.save(|undo| undo.save_entry(path, None)).is_none()
        };
        path.symlink_metadata().is_err()
            && path.parent().is_some_and(Path::is_dir)
            && self.transaction.as_ref().is_none_or(is_saved)
    }

    /// Returns true for the standard input of this process, and false for an empty one.
    fn is_own_input(&self, input: &OwnedFd) -> Result<bool, &'static str> {
        match metadata_of(input) {
            Ok(found) if self.input == Some(Inode::of(&found)) => Ok(true),
            Ok(found)
                if is_null(&found) || stdin::peek(input, None).is_some_and(|it| it.is_empty()) =>
            {
                Ok(false)
            }
            _ => Err("its standard input is redirected"),
        }
    }

    fn command_of(&self, call: &Call) -> RecordedCommand {
        let mut environment = call.environment.clone();
        environment.retain(|name, _| !OF_THE_BUILD.contains(&name.as_str()));
        if let (Some(path), Some(links)) = (environment.get_mut("PATH"), &self.context.links) {
            *path = path_without(path, links);
        }
        let mut words: Vec<OsString> = call.arguments.iter().map(OsString::from).collect();
        if let Some(called) = words.first_mut().filter(|it| Path::new(it).components().count() > 1)
        {
            call.program.as_os_str().clone_into(called);
        }
        RecordedCommand {
            words,
            directory: call.working_directory.clone(),
            environment: environment
                .into_iter()
                .map(|(name, value)| (name.into(), value.into()))
                .collect(),
            compares_times: false,
        }
    }

    /// Runs the tool in the slot of its caller, and ends it if the caller is killed.
    async fn record(
        &self,
        recorder: &Recorder,
        command: RecordedCommand,
        options: RecordOptions,
        pid: Pid,
    ) -> Result<RecordedEnd, BuildError> {
        let _ = self.slot_manager.request_start(pid).await.await;
        let mut run = std::pin::pin!(recorder.run(command, options));
        let end = loop {
            match tokio::time::timeout(CHECK_INTERVAL, &mut run).await {
                Ok(end) => break end,
                Err(_) if has_ended(pid) => recorder.stop_all(),
                Err(_) => {}
            }
        };
        self.slot_manager.process_ended(pid).await;
        end
    }

    /// Counts a call, and returns its answer.
    fn done(&self, call: &Call, end: RecordedEnd) -> Result<Done, BuildError> {
        match &end.doubt {
            Some(doubt) => self.context.console.local_call(&call.arguments, doubt),
            None => self.context.console.watched_call(end.is_reused),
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

/// Checks that a child of this process would inherit the same as one of the caller.
fn check_caller(pid: Pid, call: &Call) -> Result<(), &'static str> {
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
    match descriptors_of(&pid, makeflags).iter().all(|it| file(&pid, *it) == file("self", *it)) {
        true => Ok(()),
        false => Err("its caller has opened further files for it"),
    }
}
