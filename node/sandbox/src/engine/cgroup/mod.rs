//! Control groups of version 1 and 2: limits on the memory and processes of a job, and its peak memory.
//!
//! Non-goal: making control groups available. Where none are writable, the init process of each sandbox
//! measures its memory, and the number of processes is limited per user.
//!
//! Each launcher has a directory `mesh-<pid>` inside the group of mesh ([`own`]). It creates the directory while it still has the rights of the
//! user who started it, and transfers it to the user that it becomes. Inside is one group for each job that
//! runs at the same time. Creating and removing a group takes a lock of the whole kernel, for which sandboxes
//! that start together would wait. Groups are therefore reused by later jobs where all their counts can be
//! reset.

pub(super) mod own;

use std::fs;
use std::os::fd::OwnedFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use mesh_watch::process::state::has_ended;
use rustix::fs::{AtFlags, Mode, OFlags};
use rustix::io::Errno;

use super::identity::NOBODY;
use super::ipc::OomCause;

const DIRECTORY: OFlags =
    OFlags::PATH.union(OFlags::DIRECTORY).union(OFlags::NOFOLLOW).union(OFlags::CLOEXEC);
const LOCKABLE: OFlags =
    OFlags::RDONLY.union(OFlags::DIRECTORY).union(OFlags::NOFOLLOW).union(OFlags::CLOEXEC);

/// Maximum memory that an earlier job may leave charged to a group that is reused, such as cached pages of a
/// file that the earlier job was the first to read.
const RESIDUE_MAX_BYTES: u64 = 4 << 20;

/// Maximum memory that the kernel charges to a group in one step: a huge page.
const CHARGED_AT_ONCE_BYTES: u64 = 2 << 20;

/// Name of the group of the launcher itself, in version 2.
const LEAF: &str = "launcher";

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Kind {
    /// Version 1, controller `memory`.
    MemoryV1,
    /// Version 1, controller `pids`.
    PidsV1,
    /// Version 2, both.
    UnifiedV2,
}

impl Kind {
    fn memory_file(self) -> Option<&'static str> {
        match self {
            Self::MemoryV1 => Some("memory.limit_in_bytes"),
            Self::UnifiedV2 => Some("memory.max"),
            Self::PidsV1 => None,
        }
    }

    fn peak_file(self) -> Option<&'static str> {
        match self {
            Self::MemoryV1 => Some("memory.max_usage_in_bytes"),
            Self::UnifiedV2 => Some("memory.peak"),
            Self::PidsV1 => None,
        }
    }

    /// Returns the file through which a process with one thread joins. In version 1, `cgroup.procs` takes a
    /// lock of the whole machine, with a wait of some 10 ms every other time. A thread that moves itself
    /// through `tasks` needs no lock (`cgroup_attach_lock` in the kernel's `kernel/cgroup/cgroup.c`).
    fn join_file(self) -> &'static str {
        match self {
            Self::MemoryV1 | Self::PidsV1 => "tasks",
            Self::UnifiedV2 => "cgroup.procs",
        }
    }

    fn kills_file(self) -> Option<&'static str> {
        match self {
            Self::MemoryV1 => Some("memory.oom_control"),
            Self::UnifiedV2 => Some("memory.events"),
            Self::PidsV1 => None,
        }
    }
}

/// A hierarchy in which this process can create groups.
struct Hierarchy {
    kind: Kind,
    directory: OwnedFd,
}

/// The launcher's groups, one per hierarchy.
pub(super) struct LauncherCgroups(Vec<Hierarchy>);

/// The groups of one job, one per hierarchy.
pub(super) struct JobCgroup {
    name: String,
    parts: Vec<(Kind, OwnedFd)>,
    /// True if the limits of an earlier job are still set.
    is_used: bool,
    /// Memory charged to the group before its job starts.
    residue_bytes: u64,
}

/// Returns the name and directory of every hierarchy that limits memory or processes, and whether groups can
/// be created in it. For `mesh doctor`.
pub fn cgroup_hierarchies() -> Vec<(String, PathBuf, bool)> {
    let found = own::groups().into_iter().map(|(kind, group)| {
        let name = match kind {
            Kind::MemoryV1 => "control groups 1: memory",
            Kind::PidsV1 => "control groups 1: pids",
            Kind::UnifiedV2 => "control groups 2: memory and pids",
        };
        let parent = own::parent_of_launchers(kind, &group);
        (name.to_owned(), parent.to_owned(), own::is_usable(kind, parent, std::process::id()))
    });
    found.collect()
}

impl LauncherCgroups {
    /// Creates no groups.
    pub(super) fn none() -> Self {
        Self(Vec::new())
    }

    /// Creates the launcher's groups in all hierarchies that allow it, with a limit on the memory of all jobs
    /// together. Must run before the launcher gives up the rights of root.
    pub(super) fn prepare(memory_bytes: Option<u64>) -> Self {
        let made = own::groups().into_iter().filter_map(|(kind, group)| prepare(kind, &group));
        let mut made: Vec<Hierarchy> = made.collect();
        if let Some(bytes) = memory_bytes {
            made.retain(|Hierarchy { kind, directory }| {
                bound_memory(*kind, directory, bytes).is_ok()
            });
        }
        Self(made)
    }

    /// Returns the names of the resources that the groups limit, for messages.
    pub(super) fn names(&self) -> Vec<String> {
        let name = |hierarchy: &Hierarchy| match hierarchy.kind {
            Kind::MemoryV1 => "memory (version 1)".to_owned(),
            Kind::PidsV1 => "pids (version 1)".to_owned(),
            Kind::UnifiedV2 => "memory and pids (version 2)".to_owned(),
        };
        self.0.iter().map(name).collect()
    }

    /// Creates the groups of one job.
    pub(super) fn job(&self, number: u64) -> JobCgroup {
        let name = format!("job-{number}");
        let make = |hierarchy: &Hierarchy| {
            let directory = &hierarchy.directory;
            rustix::fs::mkdirat(directory, &name, Mode::from_raw_mode(0o755)).ok()?;
            let fd = rustix::fs::openat(directory, &name, DIRECTORY, Mode::empty()).ok()?;
            Some((hierarchy.kind, fd))
        };
        let parts = self.0.iter().filter_map(make).collect();
        JobCgroup { name, parts, is_used: false, residue_bytes: 0 }
    }

    /// Resets the groups of a job for reuse. Returns false if they have to be removed instead.
    pub(super) fn reset(&self, group: &mut JobCgroup) -> bool {
        // Some groups may be missing, because their creation failed.
        group.parts.len() == self.0.len() && group.reset()
    }

    /// Removes the groups of a job. Returns false if one of them still contains a process that is ending.
    pub(super) fn remove(&self, group: &JobCgroup) -> bool {
        self.0.iter().all(|hierarchy| {
            let done = rustix::fs::unlinkat(&hierarchy.directory, &group.name, AtFlags::REMOVEDIR);
            !matches!(done, Err(Errno::BUSY))
        })
    }
}

fn prepare(kind: Kind, group: &Path) -> Option<Hierarchy> {
    let parent = own::parent_of_launchers(kind, group);
    let engine = std::os::unix::process::parent_id();
    own::is_usable(kind, parent, engine).then_some(())?;
    if kind == Kind::UnifiedV2 {
        own::enable_controllers(parent)?;
    }
    sweep(parent);
    let directory = parent.join(format!("mesh-{}", std::process::id()));
    fs::create_dir(&directory).ok()?;
    let fd = prepare_in(kind, &directory);
    if fd.is_none() {
        remove_group(&directory);
    }
    Some(Hierarchy { kind, directory: fd? })
}

fn prepare_in(kind: Kind, directory: &Path) -> Option<OwnedFd> {
    if kind == Kind::UnifiedV2 {
        let leaf = directory.join(LEAF);
        fs::create_dir(&leaf).ok()?;
        fs::write(leaf.join("cgroup.procs"), "0").ok()?;
        fs::write(directory.join("cgroup.subtree_control"), "+memory +pids").ok()?;
    }
    if fs::metadata(directory).ok()?.uid() == 0 {
        let give = |path: &Path| std::os::unix::fs::chown(path, Some(NOBODY), Some(NOBODY)).ok();
        give(directory)?;
        give(&directory.join("cgroup.procs"))?;
    }
    let lock = lock_directory(directory)?;
    // Another launcher's sweep may have removed it just before it was locked.
    directory.is_dir().then_some(lock)
}

/// Opens and locks a launcher's directory. The lock lasts as long as the descriptor. Returns `None` if
/// another process has the lock.
fn lock_directory(directory: &Path) -> Option<OwnedFd> {
    let lock = fs::File::from(rustix::fs::open(directory, LOCKABLE, Mode::empty()).ok()?);
    lock.try_lock().is_ok().then(|| lock.into())
}

/// Removes the groups of launchers that were killed. The ids of launchers in other pid namespaces mean
/// nothing here; their locks show that they are alive.
fn sweep(parent: &Path) {
    let Ok(entries) = fs::read_dir(parent) else { return };
    for entry in entries.flatten() {
        let name = entry.file_name();
        let pid = name.to_str().and_then(|name| name.strip_prefix("mesh-")?.parse::<u32>().ok());
        // An init process may take seconds to reap a launcher, and its id may have passed to this one since.
        let is_gone = pid.is_some_and(|pid| pid == std::process::id() || has_ended(pid));
        if is_gone && let Some(_lock) = lock_directory(&entry.path()) {
            remove_group(&entry.path());
        }
    }
}

/// Removes the groups of every launcher that has ended.
pub(super) fn sweep_all() {
    for (kind, group) in own::groups() {
        sweep(own::parent_of_launchers(kind, &group));
    }
}

fn remove_group(directory: &Path) {
    let inner = fs::read_dir(directory).into_iter().flatten().flatten();
    for entry in inner.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir())) {
        // A group that still contains a process remains for the next sweep.
        let _ = fs::remove_dir(entry.path());
    }
    let _ = fs::remove_dir(directory);
}

impl JobCgroup {
    /// Resets the counts after the end of a job. Returns false if the group has to be removed instead.
    fn reset(&mut self) -> bool {
        self.is_used = true;
        (0..self.parts.len()).all(|part| self.reset_part(part))
    }

    fn reset_part(&mut self, part: usize) -> bool {
        let (kind, directory) = &self.parts[part];
        if read(directory, "cgroup.procs").is_none_or(|processes| !processes.is_empty()) {
            return false;
        }
        match kind {
            Kind::PidsV1 => !self.has_refused_process(),
            // The peak cannot be reset before Linux 6.12.
            Kind::UnifiedV2 => false,
            Kind::MemoryV1 => {
                let residue = read_number(directory, "memory.usage_in_bytes");
                let Some(residue) = residue.filter(|bytes| *bytes <= RESIDUE_MAX_BYTES) else {
                    return false;
                };
                let is_reset = write(directory, "memory.max_usage_in_bytes", "0").is_ok();
                self.residue_bytes = residue;
                is_reset && self.out_of_memory() == OomCause::No
            }
        }
    }

    /// Returns whether the group limits memory.
    pub(super) fn bounds_memory(&self) -> bool {
        self.parts.iter().any(|(kind, _)| kind.memory_file().is_some())
    }

    /// Returns whether the group limits the number of processes.
    pub(super) fn bounds_processes(&self) -> bool {
        self.parts.iter().any(|(kind, _)| *kind != Kind::MemoryV1)
    }

    /// Returns whether the limit on processes has made a `fork` fail. The count cannot be reset.
    pub(super) fn has_refused_process(&self) -> bool {
        let mut parts = self.parts.iter().filter(|(kind, _)| *kind != Kind::MemoryV1);
        parts.any(|(_, directory)| read_count(directory, "pids.events", "max ") > 0)
    }

    /// Moves this process, which has one thread, into the group.
    pub(super) fn join(&self) -> Result<(), Errno> {
        let mut parts = self.parts.iter();
        parts.try_for_each(|(kind, directory)| write(directory, kind.join_file(), "0"))
    }

    /// Sets the limits of a job. The init process is added to `processes`.
    pub(super) fn bound(&self, memory_bytes: Option<u64>, processes: u64) -> Result<(), Errno> {
        for (kind, directory) in &self.parts {
            if self.is_used && *kind == Kind::MemoryV1 {
                // The limit on memory may never exceed the limit on memory and swap, so the latter has to be
                // removed first.
                let _ = write(directory, "memory.memsw.limit_in_bytes", "-1");
                write(directory, "memory.limit_in_bytes", "-1")?;
            }
            if let Some(bytes) = memory_bytes {
                bound_memory(*kind, directory, bytes)?;
            }
            if *kind != Kind::MemoryV1 {
                write(directory, "pids.max", &(processes + 1).to_string())?;
            }
        }
        Ok(())
    }

    /// Returns the peak memory of the job, if the kernel counts it.
    pub(super) fn memory_peak_bytes(&self) -> Option<u64> {
        let (kind, directory) = self.parts.iter().find(|(kind, _)| kind.peak_file().is_some())?;
        let peak = read_number(directory, kind.peak_file()?)?;
        Some(peak.saturating_sub(self.residue_bytes))
    }

    /// Returns whether a process was killed for lack of memory, and whether the limit of this group was the
    /// cause.
    pub(super) fn out_of_memory(&self) -> OomCause {
        for (kind, directory) in &self.parts {
            let Some(file) = kind.kills_file() else { continue };
            if read_count(directory, file, "oom_kill ") > 0 {
                return match has_met_its_bound(*kind, directory) {
                    true => OomCause::AtItsBound,
                    false => OomCause::BelowItsBound,
                };
            }
        }
        OomCause::No
    }
}

/// Returns whether the group reached its own limit. The count that version 1 has of this stays zero if the
/// limit is on memory and swap together (Linux 6.18), so that the peak is compared instead.
fn has_met_its_bound(kind: Kind, directory: &OwnedFd) -> bool {
    match kind {
        Kind::UnifiedV2 => read_count(directory, "memory.events", "oom ") > 0,
        _ => {
            let bound = read_number(directory, "memory.limit_in_bytes");
            let peak = read_number(directory, "memory.max_usage_in_bytes");
            bound.zip(peak).is_some_and(|(bound, peak)| peak + CHARGED_AT_ONCE_BYTES >= bound)
        }
    }
}

/// Limits the memory of a group and its children, if its hierarchy counts memory.
fn bound_memory(kind: Kind, directory: &OwnedFd, bytes: u64) -> Result<(), Errno> {
    let Some(file) = kind.memory_file() else { return Ok(()) };
    write(directory, file, &bytes.to_string())?;
    // The limit includes swap. Kernels without swap accounting lack these files.
    let _ = match kind {
        Kind::MemoryV1 => write(directory, "memory.memsw.limit_in_bytes", &bytes.to_string()),
        _ => write(directory, "memory.swap.max", "0"),
    };
    Ok(())
}

fn write(directory: &OwnedFd, file: &str, text: &str) -> Result<(), Errno> {
    let flags = OFlags::WRONLY | OFlags::CLOEXEC;
    let fd = rustix::fs::openat(directory, file, flags, Mode::empty())?;
    rustix::io::write(fd, text.as_bytes()).map(drop)
}

/// Returns the number that follows `word` at the start of a line, or zero.
fn read_count(directory: &OwnedFd, file: &str, word: &str) -> u64 {
    let text = read(directory, file).unwrap_or_default();
    let number = text.lines().find_map(|line| line.strip_prefix(word)?.parse().ok());
    number.unwrap_or_default()
}

fn read_number(directory: &OwnedFd, file: &str) -> Option<u64> {
    read(directory, file)?.trim().parse().ok()
}

fn read(directory: &OwnedFd, file: &str) -> Option<String> {
    let flags = OFlags::RDONLY | OFlags::CLOEXEC;
    let fd = rustix::fs::openat(directory, file, flags, Mode::empty()).ok()?;
    let mut bytes = vec![0; 4096];
    let length = rustix::io::read(fd, &mut bytes).ok()?;
    String::from_utf8(bytes[..length].to_vec()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// No process has this id: the maximum is 2^22, see proc_sys_kernel(5).
    const NOBODYS: &str = "mesh-4194305";

    #[test]
    fn groups_of_a_launcher_in_another_pid_namespace_are_kept() {
        let parent = tempfile::tempdir().unwrap();
        let directory = parent.path().join(NOBODYS);
        fs::create_dir_all(directory.join("job")).unwrap();
        let lock = lock_directory(&directory).unwrap();
        sweep(parent.path());
        assert!(directory.join("job").is_dir(), "its launcher is alive, under another id");
        drop(lock);
        sweep(parent.path());
        assert!(!directory.exists());
    }

    #[test]
    fn groups_of_a_launcher_that_nobody_has_reaped_are_removed() {
        let mut launcher = std::process::Command::new("sleep").arg("600").spawn().unwrap();
        let parent = tempfile::tempdir().unwrap();
        let [its, own] = [launcher.id(), std::process::id()]
            .map(|pid| parent.path().join(format!("mesh-{pid}")));
        [&its, &own].into_iter().for_each(|it| fs::create_dir(it).unwrap());
        sweep(parent.path());
        assert_eq!((its.exists(), own.exists()), (true, false));
        launcher.kill().unwrap();
        while !has_ended(launcher.id()) {
            std::thread::yield_now();
        }
        sweep(parent.path());
        assert!(!its.exists());
        launcher.wait().unwrap();
    }
}
