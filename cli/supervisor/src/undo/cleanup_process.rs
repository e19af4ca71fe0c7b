//! The cleanup process, which cleans up after a build that was killed.
//!
//! `kill -9` of a build's process group leaves no process that could undo unfinished steps and
//! remove the directory of the build's socket. The build therefore starts this process before it
//! creates either, in a process group of its own. The process waits until its standard input
//! closes, which is the end of the build. If the build was killed, it kills the build's programs.
//! Then it removes the directory, and undoes what is unfinished according to the journal.

use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{ChildStdin, ExitCode, Stdio};

use mesh_watch::helper::{self, Environment};
use mesh_watch::process::processes::kill_processes_of;

use super::journal;

/// Name of the process, in `argv[0]`.
const NAME: &str = "mesh-cleanup";

/// A running cleanup process. It reads the journal when this is dropped, or when the build dies.
/// Nobody waits for it, because it may need the lock on the journal, which the build has.
#[derive(Debug)]
pub(crate) struct CleanupProcess {
    _end: Option<ChildStdin>,
}

impl CleanupProcess {
    /// Starts the cleanup process of a build that will create this journal and the directory
    /// `place`. It keeps `lock` open until it has finished.
    pub(crate) fn start(journal: &Path, place: &Path, lock: Option<File>) -> io::Result<Self> {
        let mut command = helper::command();
        command
            .args([journal, place])
            .current_dir("/")
            .process_group(0)
            .stdin(Stdio::piped())
            .stdout(lock.map_or_else(Stdio::null, Stdio::from))
            .stderr(Stdio::null());
        let mut child = helper::spawn(&mut command, NAME, Environment::Inherited)?;
        Ok(Self { _end: child.stdin.take() })
    }
}

/// Runs as the cleanup process if this process was started as one.
pub(crate) fn run_if_asked() -> Option<ExitCode> {
    let mut arguments = std::env::args_os();
    let is_asked = arguments.next().is_some_and(|name| name == NAME);
    let journal = arguments.next().filter(|_| is_asked)?;
    // Nothing is ever written. This returns when the build's end of the pipe closes.
    let _ = io::copy(&mut io::stdin(), &mut io::sink());
    let (journal, place) = (Path::new(&journal), arguments.next().map(PathBuf::from));
    let mut running = BTreeSet::new();
    if journal.exists() {
        // The build was killed. Its programs can no longer open files, and would only fail.
        running = journal::running_recipes(journal);
        place.iter().for_each(|place| kill_processes_of(place));
    }
    // A build that ended by itself has already removed it.
    let _ = place.map(std::fs::remove_dir_all);
    let lock = rustix::fs::FlockOperation::LockExclusive;
    let cleaned = journal::clean(journal, lock, Some(&running));
    Some(if cleaned.is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
