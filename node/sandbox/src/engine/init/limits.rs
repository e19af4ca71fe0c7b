//! Finds out whether a job has exceeded the limits of this machine on files and processes.
//!
//! A program may ignore a failed `write` or `fork`, clean up, and exit with 0. The kernel reports such a failure only
//! where a control group has caused it. So it does not enforce the other limits: the init process measures, and kills
//! the job. A job that exceeds one only between two measurements has the result that it has on any machine.

use mesh_protocol::limits;
use rustix::process::Resource;

use super::processes::JobProcesses;
use super::program::PROCESSES_HEADROOM;
use crate::engine::cgroup::JobCgroup;
use crate::engine::ipc::SandboxSpec;

/// A directory of the file system in memory that every sandbox has.
const FILES: &str = "/tmp";

/// Free space below which a write to the disk may have failed. A store leaves 2 % of its file system free.
const FREE_BYTES_MIN: u64 = 64 << 20;
const FREE_PARTS: u64 = 100;

/// Returns the size and the number of the files in a sandbox.
pub(super) fn files_in_memory() -> (u64, u64) {
    rustix::fs::statvfs(FILES).map_or_default(|it| {
        let blocks = it.f_blocks.saturating_sub(it.f_bfree);
        (blocks * it.f_frsize, it.f_files.saturating_sub(it.f_ffree))
    })
}

/// Describes the limit that the files in a sandbox exceed.
pub(super) fn of_sandbox(spec: &SandboxSpec) -> Option<String> {
    let (bytes, count) = files_in_memory();
    let count_max = limits::SANDBOX_FILES;
    of_bytes(spec, bytes).or_else(|| (count > count_max).then(|| format!("{count_max} files")))
}

/// Does the same for files on the disk, whose total size is unknown.
pub(super) fn of_directory(spec: &SandboxSpec, processes: &JobProcesses) -> Option<String> {
    let is_full = rustix::fs::statvfs(spec.place_of(FILES)).is_ok_and(|it| {
        it.f_bavail * it.f_frsize < FREE_BYTES_MIN.min(it.f_blocks / FREE_PARTS * it.f_frsize)
    });
    of_bytes(spec, processes.largest_written_bytes())
        .or_else(|| is_full.then(|| "the free space of the disk".to_owned()))
}

fn of_bytes(spec: &SandboxSpec, bytes: u64) -> Option<String> {
    let bytes_max = spec.files_bytes;
    (bytes > bytes_max).then(|| format!("{bytes_max} bytes of files (the setting `files`)"))
}

/// Describes the limit that the processes of a job exceed, or have met.
pub(super) fn of_processes(
    spec: &SandboxSpec,
    group: &JobCgroup,
    processes: &JobProcesses,
) -> Option<String> {
    let mut count_max = spec.processes;
    let is_met = if group.bounds_processes() {
        group.has_refused_process()
    } else {
        let inherited = rustix::process::getrlimit(Resource::Nproc).maximum.unwrap_or(u64::MAX);
        count_max = count_max.min(inherited / PROCESSES_HEADROOM);
        processes.threads() > count_max
    };
    is_met.then(|| format!("{count_max} processes"))
}
