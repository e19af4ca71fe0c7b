//! The conditions under which a watched system call may continue, and the ways to meet them.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs::{File, Metadata};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use mesh_frontend::Inode;
use mesh_protocol::name::OutputRef;
use mesh_watch::process::ancestors::{process_of, program_of};
use mesh_watch::process::{interpreter, programs};
use mesh_watch::{Change, Peer, Pid, SystemCall, read_arguments};

use super::copies::FileCopy;
use super::saving::{self, Save};
use super::{ExecutionMode, Pass};
use crate::output::terminal::OWN_TERMINAL;
use crate::step::StepEnd;

/// Maximum number of words in a command that may name programs.
const NAMES_MAX: usize = 4096;

/// Character devices without side effects: major and minor numbers (Linux, `devices.txt`).
const MEMORY_DEVICES: u32 = 1;
const HARMLESS_MEMORY_DEVICES: &[u32] = &[3, 5, 7, 8, 9];

/// Conditions under which a call may continue.
#[derive(Default)]
pub(super) struct Requirements {
    /// Placeholders that have to become files.
    pub(super) materialise: Vec<(PathBuf, Inode, OutputRef)>,
    /// Saves the old state before a change.
    pub(super) save: Option<Save>,
    /// Reason why nothing may be pending.
    pub(super) quiesce: Option<String>,
    /// Kind of program that the call starts.
    pub(super) starts: Option<Program>,
    /// The shell that starts it, if not `make` itself.
    pub(super) shell: Option<Pid>,
    /// The shell that starts it, if another of its commands waits.
    pub(super) sibling: Option<Pid>,
    /// Tool that the call starts, although the interposer should take its place.
    pub(super) tool: Option<PathBuf>,
    /// Program that the call starts, although [mesh has to run it](super::privileged).
    pub(super) privileged: Option<PathBuf>,
    /// Program that starts a `make` with the library of mesh, or a tool without sccache.
    pub(super) starter: Option<Arc<File>>,
    /// Copy of a placeholder that the call starts.
    pub(super) copy: Option<FileCopy>,
    /// The caller needs the real terminal.
    pub(super) terminal: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Program {
    Command,
    /// A program that needs no slot.
    Coordinator,
}

pub(super) enum Opened {
    Needs(Requirements),
    /// The caller gets this file.
    Tool(File),
}

/// Finds the requirements of system calls.
#[derive(Clone, Copy)]
pub(super) struct Rules<'a> {
    pub(super) pass: &'a Arc<Pass>,
}

impl Rules<'_> {
    /// `is_runner`: the process is `make` or `ninja` itself.
    pub(super) fn requirements(&self, pid: Pid, call: &SystemCall, is_runner: bool) -> Opened {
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
            SystemCall::Use(files) => self.use_files(files),
            SystemCall::Terminal(path, request)
                if self.pass.output.needs_terminal(path, *request) =>
            {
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
    pub(super) fn reach_out(&self, reason: &str) -> Requirements {
        self.pass.reaches_out.send_replace(true);
        Requirements::after_quiesce(reason)
    }

    /// Returns the requirements of a call with which a program turns to the user.
    fn interact(&self) -> Requirements {
        Requirements { terminal: true, ..self.reach_out("a program that uses the terminal") }
    }

    pub(super) fn stat(&self, path: &Path) -> Requirements {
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
            Some(_)
                if (is_reader || !path.starts_with("/proc")) && pass.output.is_terminal(&path) =>
            {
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
            || Pid::try_from(whom).is_ok_and(|pid| self.pass.may_affect(caller, process_of(pid)));
        match is_own() || is_of_build() {
            true => Requirements::default(),
            false => Requirements::after_quiesce("a change of another process, or a signal to it"),
        }
    }

    /// Input from a terminal or a pipe cannot be read again, and a write to an inherited file cannot be undone.
    fn use_files(&self, files: &[PathBuf]) -> Requirements {
        let is_ours = |file| {
            std::fs::metadata(file).is_ok_and(|found| self.pass.input == Some(Inode::of(&found)))
        };
        let is_inherited = |file| {
            Inode::at(file)
                .is_some_and(|it| self.pass.context.inherited.values().any(|file| *file == it))
        };
        match files.iter().any(is_ours) {
            _ if files.iter().any(|file| self.pass.output.is_terminal(file)) => self.interact(),
            true => self.reach_out("a read of the build's input"),
            false if files.iter().any(is_inherited) => {
                self.reach_out("a file that was open before the build")
            }
            false => Requirements::default(),
        }
    }

    /// Returns the placeholder to which a path leads, if there is one.
    pub(super) fn placeholder(
        &self,
        path: &Path,
        found: &Metadata,
    ) -> Option<(PathBuf, Inode, OutputRef)> {
        let output = self.pass.files.output_at(path, found).ok().flatten()?;
        Some((path.to_owned(), Inode::of(found), output))
    }

    /// Returns the placeholder that runs a script, directly or as the interpreter of its
    /// interpreter (execve(2), "Interpreter scripts").
    pub(super) fn interpreter(
        &self,
        pid: Pid,
        script: &Path,
    ) -> Option<(PathBuf, Inode, OutputRef)> {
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
    pub(super) fn named(&self, pid: Pid, arguments: u64) -> Vec<(PathBuf, Inode, OutputRef)> {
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
    pub(super) fn meet_at_once(&self, requirements: &mut Requirements) {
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
    pub(super) async fn materialise(
        &self,
        placeholders: Vec<(PathBuf, Inode, OutputRef)>,
        pid: Pid,
    ) -> bool {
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
    pub(super) async fn secure(&self, save: Option<Save>, mut quiesce: Option<String>, pid: Pid) {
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

impl Requirements {
    fn after_quiesce(reason: impl Into<String>) -> Self {
        Self { quiesce: Some(reason.into()), ..Self::default() }
    }

    /// Returns true if the call needs nothing, except perhaps a slot for the program that it starts.
    pub(super) fn is_met(&self) -> bool {
        self.materialise.is_empty()
            && self.save.is_none()
            && self.quiesce.is_none()
            && self.sibling.is_none()
            && self.tool.is_none()
            && self.privileged.is_none()
            && self.starter.is_none()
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
    /// Returns true if steps are pending for which an action that cannot be undone has to wait.
    fn must_quiesce(&self) -> bool {
        self.mode == ExecutionMode::Lazy
            && self.transaction.as_ref().is_some_and(|transaction| transaction.is_pending())
    }

    fn is_born(&self, path: &Path) -> bool {
        self.transaction.as_ref().is_some_and(|transaction| transaction.undo.is_born(path))
    }
}
