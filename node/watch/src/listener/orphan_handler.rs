//! The orphan handler: a process that answers the system calls of programs that outlive their
//! build.
//!
//! The kernel refuses watched calls that nobody can answer. A build that leaves programs behind
//! therefore starts this process, which lets their calls continue and ends with the last of them.

use std::io;
use std::os::fd::AsFd;
use std::os::unix::process::CommandExt;
use std::process::{Child, ExitCode, Stdio};

use parking_lot::Mutex;

use super::{Channel, Listener, WatchedCalls, inherit_only_streams};
use crate::helper::{self, Environment};

/// Name of the process, in `argv[0]`.
const NAME: &str = "mesh-orphans";

/// Variable with the time at which the command was started.
const SINCE_VARIABLE: &str = "MESH_ORPHANS_SINCE";

/// Stops a channel, and starts an orphan handler for its further calls.
pub fn start(channel: &Channel) -> io::Result<()> {
    /// Handlers that are not reaped yet. `mesh xargs` may start thousands.
    static STARTED: Mutex<Vec<Child>> = Mutex::new(Vec::new());
    channel.stop();
    let mut command = helper::command();
    inherit_only_streams(&mut command)
        .env(SINCE_VARIABLE, channel.since.to_string())
        .current_dir("/")
        .process_group(0)
        .stdin(Stdio::from(channel.descriptor.try_clone()?))
        .stdout(Stdio::null())
        .stderr(Stdio::null());
    let handler = helper::spawn(&mut command, NAME, Environment::Inherited)?;
    let mut started = STARTED.lock();
    started.retain_mut(|child| matches!(child.try_wait(), Ok(None)));
    started.push(handler);
    Ok(())
}

/// Runs as the orphan handler if this process was started as one.
pub fn run_if_asked() -> Option<ExitCode> {
    if std::env::args_os().next().is_none_or(|name| name != NAME) {
        return None;
    }
    Some(match serve() {
        Ok(()) => ExitCode::SUCCESS,
        Err(_) => ExitCode::FAILURE,
    })
}

fn serve() -> io::Result<()> {
    let since = std::env::var(SINCE_VARIABLE).ok().and_then(|it| it.parse().ok()).unwrap_or(0);
    let descriptor = io::stdin().as_fd().try_clone_to_owned()?;
    let listener = Listener::new(descriptor, since, WatchedCalls::Executions)?;
    let channel = listener.channel();
    // Without this thread, the process ends when the last zombie is reaped.
    let _ = std::thread::Builder::new().spawn(move || channel.stop_at_zombies());
    while let Some(notification) = listener.next(|_| false)? {
        listener.allow(&notification)?;
    }
    Ok(())
}
