//! The pump: a process that copies the output of programs that outlive their build.

use std::os::fd::AsFd;
use std::process::{ExitCode, Stdio};

use crate::helper::{self, Environment};
use crate::streams::Stream;

/// Name of the process, in `argv[0]`.
const NAME: &str = "mesh-relay";

/// Starts a pump. If that fails, the programs find their output closed.
pub fn start(source: &impl AsFd, to: Stream) {
    let start = || {
        let input = source.as_fd().try_clone_to_owned()?;
        rustix::fs::fcntl_setfl(&input, rustix::fs::OFlags::empty())?;
        let output = match to {
            Stream::Out => std::io::stdout().as_fd().try_clone_to_owned()?,
            Stream::Err => std::io::stderr().as_fd().try_clone_to_owned()?,
        };
        let mut command = helper::command();
        crate::inherit_only_streams(&mut command)
            .current_dir("/")
            .stdin(Stdio::from(input))
            .stdout(Stdio::from(output))
            .stderr(Stdio::null());
        helper::spawn(&mut command, NAME, Environment::Inherited)
    };
    let _ = start();
}

/// Runs as the pump if this process was started as one.
pub fn run_if_asked() -> Option<ExitCode> {
    if std::env::args_os().next().is_none_or(|name| name != NAME) {
        return None;
    }
    // Ends with the last writer, or when nobody reads any more.
    let _ = std::io::copy(&mut std::io::stdin(), &mut std::io::stdout());
    Some(ExitCode::SUCCESS)
}
