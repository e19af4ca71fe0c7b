//! The log of the paths that a job misses, and of the directories that it opens.
//!
//! A thunk asks for it by setting [`VARIABLE`], and the engine replaces the value with a descriptor.
//! `docs/reference/thunk.md` has the format. With mapped paths, the mapper writes the log.

use std::fs::File;
use std::io::Write;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::os::unix::ffi::OsStringExt;

use mesh_watch::notify::lookups::{self, Lookup};
use mesh_watch::notify::{self, Answer, Call};
use rustix::fs::{MemfdFlags, OFlags};
use rustix::io::{Errno, FdFlags};

use super::processes::JobProcesses;
use crate::engine::ipc::{SandboxSpec, Step, StepError};
use crate::engine::mapper_names::{DIRECTORY, MISSING, NEW};

const VARIABLE: &str = "MESH_LOOKUPS";

/// Record that stands for any lookup.
const UNKNOWN: u8 = b'!';

/// Returns true if a job asks for the log.
pub(in crate::engine) fn is_wanted(spec: &SandboxSpec) -> bool {
    spec.environment.iter().any(|it| it.split('=').next() == Some(VARIABLE))
}

/// Lets the program of a job inherit the file of its log, and names that in its environment.
pub(in crate::engine) fn pass_on(log: &File, spec: &mut SandboxSpec) -> Result<(), StepError> {
    spec.environment.retain(|it| it.split('=').next() != Some(VARIABLE));
    spec.environment.push(format!("{VARIABLE}={}", log.as_raw_fd()));
    rustix::io::fcntl_setfd(log, FdFlags::empty()).step("pass on the log of lookups")
}

/// The log of a job whose calls this process receives.
pub(in crate::engine) struct LookupLog {
    pub(in crate::engine) file: File,
    processes: JobProcesses,
    /// The kernel numbers the calls of a filter in a row.
    next_id: Option<u64>,
    /// True once the job has emptied the log. An interpreter makes hundreds of calls before.
    has_begun: bool,
}

impl LookupLog {
    pub(in crate::engine) fn create(processes: JobProcesses) -> Result<Self, StepError> {
        let create = || {
            let file = rustix::fs::memfd_create("lookups", MemfdFlags::CLOEXEC)?;
            // The job empties it from time to time.
            rustix::fs::fcntl_setfl(&file, OFlags::APPEND)?;
            rustix::io::write(&file, &[UNKNOWN, 0])?;
            Ok::<_, Errno>(File::from(file))
        };
        let file = create().step("create the log of lookups")?;
        Ok(Self { file, processes, next_id: None, has_begun: false })
    }

    /// Adds the lookups of a call. It has to get all calls of its listener, and fails with the reason to decline the job.
    pub(in crate::engine) fn record(&mut self, call: &Call) -> Result<(), String> {
        self.has_begun =
            self.has_begun || !rustix::fs::fstat(&self.file).is_ok_and(|it| it.st_size > 0);
        if !self.has_begun {
            return Ok(());
        }
        let mut found = lookups::of(call, self.processes.as_fd());
        // A signal has interrupted a call before it arrived here. The job may take its `EINTR` for a missing file.
        if self.next_id.replace(call.id.wrapping_add(1)).is_some_and(|id| id != call.id) {
            found.push(Lookup::Unknown);
        }
        found.into_iter().try_for_each(|lookup| {
            let (mark, path) = match lookup {
                Lookup::Missing(path) => (MISSING, path),
                Lookup::New(path) => (NEW, path),
                Lookup::Directory(path) => (DIRECTORY, path),
                _ => (UNKNOWN, "".into()),
            };
            let record = [vec![mark], path.into_os_string().into_vec(), vec![0]].concat();
            self.file.write_all(&record).map_err(|_| "leaves no space for its lookups".to_owned())
        })
    }

    /// Records the next call of a listener, and lets it proceed.
    pub(super) fn serve(&mut self, listener: &OwnedFd) -> Result<(), String> {
        let Ok(Some(call)) = notify::receive(listener) else { return Ok(()) };
        self.record(&call)?;
        notify::answer(listener, call.id, Answer::Proceed).map_err(|error| error.to_string())
    }
}
