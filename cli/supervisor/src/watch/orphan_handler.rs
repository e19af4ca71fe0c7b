//! The orphan handler: a process that answers the system calls of programs that outlive their
//! build.
//!
//! The kernel refuses watched calls that nobody can answer. A build that leaves programs behind
//! therefore starts this process, which lets their calls continue and ends with the last of them.

use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::process::CommandExt;
use std::process::{Command, ExitCode, Stdio};

use super::{Listener, inherit_only_streams};

/// Name of the process, in `argv[0]`.
const NAME: &str = "mesh-orphans";

/// Starts an orphan handler for the calls that arrive at this listener.
pub(crate) fn start(listener: &OwnedFd) -> io::Result<()> {
    inherit_only_streams(&mut Command::new("/proc/self/exe"))
        .arg0(NAME)
        .current_dir("/")
        .process_group(0)
        .stdin(Stdio::from(listener.try_clone()?))
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .map(drop)
}

/// Runs as the orphan handler if this process was started as one.
pub(crate) fn run_if_asked() -> Option<ExitCode> {
    if std::env::args_os().next().is_none_or(|name| name != NAME) {
        return None;
    }
    let Ok(listener) = io::stdin().as_fd().try_clone_to_owned() else {
        return Some(ExitCode::FAILURE);
    };
    Some(match serve(&Listener::new(listener)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(_) => ExitCode::FAILURE,
    })
}

fn serve(listener: &Listener) -> io::Result<()> {
    while let Some(notification) = listener.next(|_| false)? {
        listener.allow(&notification)?;
    }
    Ok(())
}
