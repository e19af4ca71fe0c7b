//! Reports what a build's processes do to files before they do it (seccomp user notification).
//!
//! Goals: an unmodelled program that uses a placeholder waits for the real file; the old state of a
//! file is saved before a change; actions that cannot be undone wait until nothing can fail any
//! more. The build command gets a [`filter`] that sends the watched [`system_calls`] to a listener
//! in this process. Each call continues after our answer, which takes some 10 us. Child processes
//! inherit the filter. No preloaded library is needed, so that static programs are watched too.
//!
//! Non-goals: security. A program may change a path between our check and the kernel's. Only its
//! own build is wrong then.
//!
//! See seccomp_unotify(2).

mod channel;
mod directory_entry;
mod filter;
mod interruptions;
mod io_uring;
pub mod orphan_handler;
mod randomness;
mod redirect;
pub mod shield;
mod signals;
mod system_calls;
mod terminal;

use std::fs::File;
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Instant;

pub use channel::{Channel, PATIENCE};
pub use directory_entry::DirectoryEntry;
pub use filter::{
    SpawnOptions, can_listen, end_with_this_thread, inherit_only_streams, is_available,
    is_inherited, set_umask, spawn, spawn_unwatched,
};
use interruptions::{Interruptions, Running, Sight};
use parking_lot::Mutex;
use randomness::FastPath;
pub use redirect::can_redirect;
use rustix::fs::{AtFlags, CWD};
use signals::SignalCall;
pub use system_calls::{Change, INPUT_AND_SAVED, Peer, SystemCall, read_arguments};
pub use terminal::TerminalRequest;

use crate::calls::Watched;
pub use crate::notify::metadata::MetadataChange;
use crate::notify::{self, Answer, Call, memory, metadata, proxy, restart};
use crate::proc::Ticks;
use crate::process::ancestors::program_of;

/// Description of a call of a process whose memory mesh may not read.
const HIDDEN: &str = "a system call that mesh may not inspect";

/// Set of calls that a build's filter reports.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum WatchedCalls {
    /// Executions, opens, reads of file metadata, and all changes: for builds with early answers.
    Changes,
    /// The same, and reads of standard input.
    ChangesAndInput,
    /// Everything that a command looks at or changes: to learn what its result depends on.
    All,
    /// The same, and questions about the user and the working directory.
    AllWithIdentity,
    /// The same, and other calls that have another answer in a sandbox.
    AllInSandbox,
    /// Executions, opens, and new names of files.
    Opens,
    /// Only executions.
    Executions,
}

impl WatchedCalls {
    fn is_of_recorder(self) -> bool {
        matches!(self, Self::All | Self::AllWithIdentity | Self::AllInSandbox)
    }
}

/// A system call that waits for an answer.
#[derive(Debug)]
pub struct Notification {
    /// Id of the calling thread, which is also that of the process if it has only one.
    pub pid: u32,
    /// The call that waits.
    pub call: SystemCall,
    /// Its number and arguments.
    pub raw: Call,
}

impl Notification {
    /// Returns true for a look at the metadata of an open file.
    pub fn is_about_open_file(&self) -> bool {
        let is_open =
            |path: &Path| path.parent() == Some(format!("/proc/{}/fd", self.pid).as_ref());
        matches!(&self.call, SystemCall::Stat(path) if is_open(path))
    }

    /// Returns true for a look at metadata that does not follow a link at the end of its path.
    pub fn is_about_link(&self) -> bool {
        metadata::request(&self.raw).is_some_and(|(_, is_itself)| is_itself)
            && !self.is_about_open_file()
    }
}

/// Returns the value of [`proxy::CALLS_VARIABLE`] for a recorder.
pub fn proxied_calls() -> String {
    let calls = system_calls::watched_by(WatchedCalls::AllInSandbox);
    Vec::from_iter(calls.iter().map(|call| call.number.to_string())).join(",")
}

/// Receiver of the build's system calls.
#[derive(Debug)]
pub struct Listener {
    channel: Arc<Channel>,
    /// Some process may have another root directory than this one.
    has_roots: AtomicBool,
    sight: Sight,
    interruptions: Mutex<Interruptions>,
    fast_path: Mutex<FastPath>,
    /// The thread that got the last answer.
    last_caller: AtomicU32,
    /// The watched calls, if the descriptor is a proxy of the container engine.
    proxied: Option<Vec<&'static Watched>>,
}

impl Listener {
    /// Returns a listener for a command that was started at `since`.
    fn new(descriptor: OwnedFd, since: Ticks, watch: WatchedCalls) -> io::Result<Self> {
        notify::hand_over_processor(&descriptor);
        let sight = match watch {
            WatchedCalls::All | WatchedCalls::AllWithIdentity => Sight::Recorder,
            WatchedCalls::AllInSandbox => Sight::Sandbox,
            _ => Sight::Build,
        };
        Ok(Self::of(Channel::new(descriptor, since)?, sight, None))
    }

    /// Returns a listener for the calls of [`proxied_calls`].
    pub fn of_proxy(descriptor: OwnedFd) -> io::Result<Self> {
        let watched = system_calls::watched_by(WatchedCalls::AllInSandbox);
        Ok(Self::of(Channel::new(descriptor, 0)?, Sight::Proxy, Some(watched)))
    }

    fn of(channel: Channel, sight: Sight, proxied: Option<Vec<&'static Watched>>) -> Self {
        Self {
            channel: Arc::new(channel),
            has_roots: AtomicBool::new(false),
            sight,
            interruptions: Mutex::new(Interruptions::new(sight)),
            fast_path: Mutex::default(),
            last_caller: AtomicU32::new(0),
            proxied,
        }
    }

    /// Returns the channel, for the thread that waits for the command.
    pub fn channel(&self) -> Arc<Channel> {
        Arc::clone(&self.channel)
    }

    /// Waits for the next call. Reads of file metadata continue at once, unless `stat_matters`
    /// returns true for the calling thread. Returns `None` when no process of the build is left,
    /// or when the channel is stopped.
    pub fn next(&self, stat_matters: impl Fn(u32) -> bool) -> io::Result<Option<Notification>> {
        loop {
            let Some(raw) = self.receive()? else {
                self.interruptions.lock().note_end(Instant::now());
                return Ok(None);
            };
            let is_native = !system_calls::is_foreign(&raw);
            let is_handler = is_native && restart::adjust(&raw, || program_of(raw.pid));
            let signal = is_native.then(|| SignalCall::of(&raw)).flatten();
            if let Some(SignalCall::Debug(thread)) = signal {
                shield::lower(thread);
            }
            self.interruptions.lock().note((raw.id, raw.pid), signal, Instant::now(), &Running);
            if is_native && self.fast_path.lock().refuses(&raw) {
                self.answer(&raw, Answer::Value((-libc::ENOSYS).into()))?;
                continue;
            }
            // A build that has nothing to do makes some thousands of `stat` calls, so not even the
            // path is read.
            let is_irrelevant = system_calls::is_stat(&raw) && !stat_matters(raw.pid)
                // Only a sandbox has other answers about open files.
                || matches!(self.sight, Sight::Build | Sight::Recorder)
                    && system_calls::is_stat_of_descriptor(&raw);
            if is_handler || is_irrelevant || self.channel.is_stopped() {
                self.answer(&raw, Answer::Proceed)?;
                continue;
            }
            let caller = system_calls::CallingProcess {
                pid: raw.pid,
                has_own_root: self.has_roots.load(Ordering::Relaxed),
            };
            // Nobody knows which files such a call concerns.
            let hidden = || memory::is_hidden(raw.pid).then_some(SystemCall::Final(HIDDEN));
            match system_calls::decode(&raw, &caller).or_else(hidden) {
                Some(call) => {
                    if matches!(call, SystemCall::ChangeRoot) {
                        self.has_roots.store(true, Ordering::Relaxed);
                    }
                    return Ok(Some(Notification { pid: raw.pid, call, raw }));
                }
                None => self.answer(&raw, Answer::Proceed)?,
            }
        }
    }

    /// Returns true if a call may have failed only because it was watched, since the last question.
    pub fn take_interruption(&self) -> bool {
        self.interruptions.lock().take_doubt()
    }

    /// Lets the call continue.
    pub fn allow(&self, notification: &Notification) -> io::Result<()> {
        self.answer(&notification.raw, Answer::Proceed)
    }

    /// Answers an open for reading with this file, whatever is at its path.
    pub fn reply_with_file(&self, notification: &Notification, file: &File) -> io::Result<()> {
        let SystemCall::Open { flags, .. } = notification.call else {
            return self.allow(notification);
        };
        let has = |flag: i32| flags & flag as u64 != 0;
        // The caller asks about the path, not about the content of the file.
        if has(libc::O_PATH | libc::O_DIRECTORY | libc::O_NOFOLLOW) {
            return self.allow(notification);
        }
        let send = |file: File| {
            self.answer(&notification.raw, Answer::File(file.into(), has(libc::O_CLOEXEC)))
        };
        match file.try_clone().and_then(send) {
            // The caller has too many open files.
            Err(_) => self.allow(notification),
            Ok(()) => Ok(()),
        }
    }

    /// Makes an open descriptor of the caller lead to another file. The call still waits for its answer.
    pub fn replace_file(&self, call: &Call, number: u32, file: &impl AsRawFd) -> io::Result<()> {
        let about = std::fs::read_to_string(format!("/proc/{}/fdinfo/{number}", call.pid))?;
        let flags = about.lines().find_map(|line| line.strip_prefix("flags:"));
        let flags = flags.and_then(|flags| i32::from_str_radix(flags.trim(), 8).ok()).unwrap_or(0);
        let close_on_exec = flags & libc::O_CLOEXEC != 0;
        notify::replace_file(&self.channel.descriptor, call.id, file, number, close_on_exec)
    }

    /// Answers a listing of a directory with these entries.
    pub fn reply_with_entries(
        &self,
        notification: &Notification,
        address: u64,
        entries: &[DirectoryEntry],
    ) -> io::Result<()> {
        self.reply_with_bytes(notification, address, &directory_entry::encode(entries))
    }

    /// Writes these bytes to the caller's memory, and answers with their number.
    pub fn reply_with_bytes(
        &self,
        notification: &Notification,
        address: u64,
        bytes: &[u8],
    ) -> io::Result<()> {
        match memory::write(notification.pid, address, bytes) {
            true => self.reply_with_value(notification, bytes.len() as i64),
            // The kernel reports the error.
            false => self.allow(notification),
        }
    }

    /// Answers a call with a number: its value, or a negative error.
    pub fn reply_with_value(&self, notification: &Notification, value: i64) -> io::Result<()> {
        self.answer(&notification.raw, Answer::Value(value))
    }

    /// Answers a look at a file with its metadata, of which `change` replaces some.
    pub fn reply_with_metadata(
        &self,
        notification: &Notification,
        path: &Path,
        change: &MetadataChange,
    ) -> io::Result<()> {
        let flags =
            if notification.is_about_link() { AtFlags::SYMLINK_NOFOLLOW } else { AtFlags::empty() };
        let answer = metadata::read(&notification.raw, (CWD, path, flags), change).ok();
        match answer.is_some_and(|(at, bytes)| memory::write(notification.pid, at, &bytes)) {
            true => self.reply_with_value(notification, 0),
            false => self.allow(notification),
        }
    }

    fn receive(&self) -> io::Result<Option<Call>> {
        let Some(watched) = &self.proxied else { return self.channel.receive() };
        loop {
            match proxy::receive(&self.channel.descriptor)? {
                Some(call)
                    if !watched.iter().any(|it| it.matches(call.number, &call.arguments)) =>
                {
                    self.answer(&call, Answer::Proceed)?;
                }
                call => return Ok(call),
            }
        }
    }

    fn answer(&self, call: &Call, answer: Answer) -> io::Result<()> {
        let has_called_last = self.last_caller.swap(call.pid, Ordering::Relaxed) == call.pid;
        let descriptor = &self.channel.descriptor;
        match self.proxied {
            Some(_) => proxy::answer(descriptor, call.id, answer),
            None if notify::interrupts_received_calls() => {
                if !notify::deliver(descriptor, call.id, answer)? {
                    self.interruptions.lock().note_gap(&Running);
                }
                Ok(())
            }
            None if has_called_last => notify::answer(descriptor, call.id, answer),
            // Parallel jobs would otherwise gather on the processor of this thread, and leave others idle.
            None => notify::answer_on_any_processor(descriptor, call.id, answer),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;
    use std::sync::mpsc;

    use rustix::process::{Resource, getrlimit};

    use super::*;

    /// Returns the changes that a line of shell makes, with relative paths.
    fn changes_of(line: &str) -> Vec<String> {
        let place = tempfile::tempdir().unwrap();
        let (sender, receiver) = mpsc::channel();
        let serve = move |listener: Listener| {
            while let Ok(Some(notification)) = listener.next(|_| true) {
                sender.send(format!("{:?}", notification.call)).unwrap();
                listener.allow(&notification).unwrap();
            }
        };
        let open_files = getrlimit(Resource::Nofile);
        let options =
            SpawnOptions { inherited: Vec::new(), foreign: Vec::new(), mounts: None, open_files };
        let mut command = Command::new("sh");
        command.args(["-ec", line]).current_dir(&place);
        let mut child = spawn(&mut command, WatchedCalls::Changes, options, serve).unwrap();
        assert!(child.wait().unwrap().success());
        let is_change = |call: &String| call.starts_with("Change") || call.starts_with("Affect");
        let calls = receiver.into_iter().filter(is_change);
        calls
            .map(|call| {
                let words = call.split('"').map(|word| match word.rsplit_once("/cwd/") {
                    Some((_, path)) => path.to_owned(),
                    None => word.to_owned(),
                });
                words.collect::<Vec<_>>().join("\"")
            })
            .collect()
    }

    #[test]
    fn changes_are_reported_before_they_are_made() {
        if !can_listen() {
            return mesh_tests::skip::unable("the kernel does not let mesh watch a build");
        }
        let reported = |line: &str, expected: &str| {
            let changes = changes_of(line);
            assert!(changes.iter().any(|change| change == expected), "{line}: {changes:?}");
        };
        reported("mkdir d", r#"Change(Make("d"))"#);
        reported("mkdir d; rmdir d", r#"Change(RemoveDirectory("d"))"#);
        // mv(1) first tries not to replace anything.
        reported(": > a; mv a b", r#"Change(MoveWithFlags("a", "b"))"#);
        reported(": > a; : > b; mv -f a b", r#"Change(Move("a", "b"))"#);
        reported(": > a; ln a b", r#"Change(Link("a", "b"))"#);
        reported("ln -s a b", r#"Change(Make("b"))"#);
        reported("mkfifo p", r#"Change(Make("p"))"#);
        reported(": > a; rm a", r#"Change(Remove("a"))"#);
        reported(": > a; chmod 600 a", r#"Change(Attributes("a", true))"#);
        let signalled = changes_of("kill -CONT $$");
        assert!(signalled[0].starts_with("Affect("), "{signalled:?}");
        assert_eq!(changes_of("test -e a || kill -0 $$"), Vec::<String>::new());
    }
}
