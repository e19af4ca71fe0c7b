//! Measures all outputs of a job, and then sends them to the engine.
//!
//! The processes of the job have ended, so the outputs do not change meanwhile. Only [`peek`] comes earlier.

use std::fs::Permissions;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;

use mesh_protocol::limits;
use rustix::fs::{CWD, FileType, Mode, OFlags, ResolveFlags};
use rustix::io::Errno;

use crate::Excess;
use crate::engine::ipc::{self, FDS_PER_MESSAGE, SandboxEvent, SandboxSpec};

/// Opens an output. Links are resolved within the sandbox. Those of processes in /proc, which could lead out
/// of it, are not followed.
pub(super) fn open(spec: &SandboxSpec, path: &str, flags: OFlags) -> Option<OwnedFd> {
    // Where paths are mapped, the kernel may lack openat2(2), and the links have been checked.
    if !spec.root.is_empty() {
        return rustix::fs::open(spec.place_of(path), flags | OFlags::CLOEXEC, Mode::empty()).ok();
    }
    let resolve = ResolveFlags::IN_ROOT | ResolveFlags::NO_MAGICLINKS;
    rustix::fs::openat2(CWD, path, flags | OFlags::CLOEXEC, Mode::empty(), resolve).ok()
}

/// Returns the type and the length of an output, or `None` if it does not exist or is in /proc.
fn stat_output(spec: &SandboxSpec, path: &str) -> Option<(FileType, u64)> {
    const PROC_SUPER_MAGIC: i64 = 0x9fa0;
    let seen = open(spec, path, OFlags::PATH)?;
    if rustix::fs::fstatfs(&seen).ok()?.f_type as i64 == PROC_SUPER_MAGIC {
        return None;
    }
    let found = rustix::fs::fstat(&seen).ok()?;
    Some((FileType::from_raw_mode(found.st_mode), found.st_size as u64))
}

fn open_output(spec: &SandboxSpec, path: &str) -> Option<OwnedFd> {
    match stat_output(spec, path)?.0 {
        FileType::RegularFile => open(spec, path, OFlags::RDONLY).or_else(|| {
            // In a container, init has no more rights than the owner.
            let mode = std::fs::metadata(spec.place_of(path)).ok()?.mode() | 0o400;
            std::fs::set_permissions(spec.place_of(path), Permissions::from_mode(mode)).ok()?;
            open(spec, path, OFlags::RDONLY)
        }),
        FileType::Directory => open(spec, path, OFlags::RDONLY | OFlags::DIRECTORY),
        _ => None,
    }
}

/// Total length and number of the outputs' files.
struct Measure {
    bytes: u64,
    bytes_max: u64,
    files: u64,
}

impl Measure {
    /// Adds a file. Holes count in full, because the store writes them as zeros.
    fn add(&mut self, bytes: u64) -> Result<(), Excess> {
        self.files += 1;
        self.bytes = self.bytes.saturating_add(bytes);
        if self.bytes > self.bytes_max {
            return Err(Excess::Bytes { bytes: self.bytes, bytes_max: self.bytes_max });
        }
        if self.files > limits::SANDBOX_FILES {
            return Err(Excess::Files { files_max: limits::SANDBOX_FILES });
        }
        Ok(())
    }

    /// Adds everything in a directory, and makes it readable for its owner, because the engine has no other
    /// rights. The executable bits of files stay the same. Modes that cannot be changed are those of inputs,
    /// which are readable.
    fn add_directory(&mut self, directory: &Path, depth: usize) -> Result<(), Excess> {
        let allow = |path: &Path, mode: u32, wanted: u32| {
            if mode & wanted != wanted {
                let _ = std::fs::set_permissions(path, Permissions::from_mode(mode | wanted));
            }
        };
        let Ok(found) = std::fs::metadata(directory) else { return Ok(()) };
        allow(directory, found.mode(), 0o500);
        let ignored = crate::collect::ignored_in(&directory.to_string_lossy());
        let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
        for entry in entries.filter(|entry| !ignored.iter().any(|name| entry.file_name() == *name))
        {
            let Ok(found) = entry.metadata() else { continue };
            self.add(if found.is_file() { found.len() } else { 0 })?;
            if found.is_file() {
                allow(&entry.path(), found.mode(), 0o400);
            } else if found.is_dir() && depth > 0 {
                self.add_directory(&entry.path(), depth - 1)?;
            }
        }
        Ok(())
    }
}

/// Checks the total size of the outputs. Must run before any of them is stored.
pub(super) fn measure(spec: &SandboxSpec) -> Result<(), Excess> {
    let mut measure = Measure { bytes: 0, bytes_max: spec.files_bytes, files: 0 };
    for path in &spec.outputs {
        match stat_output(spec, path) {
            Some((FileType::RegularFile, bytes)) => measure.add(bytes)?,
            Some((FileType::Directory, _)) => {
                measure.add_directory(Path::new(&spec.place_of(path)), limits::TREE_DEPTH)?;
            }
            _ => {}
        }
    }
    Ok(())
}

/// Sends one output while the job runs, if it is a file within the limit.
pub(super) fn peek(socket: &OwnedFd, spec: &SandboxSpec, index: usize) -> Result<(), Errno> {
    let fits = |path: &&String| matches!(stat_output(spec, path), Some((FileType::RegularFile, bytes)) if bytes <= spec.files_bytes);
    // The job could still put a FIFO in its place.
    let flags = OFlags::RDONLY | OFlags::NONBLOCK;
    let file = spec.outputs.get(index).filter(fits).and_then(|path| open(spec, path, flags));
    ipc::send(socket, &SandboxEvent::Peeked, &Vec::from_iter(file.iter().map(AsFd::as_fd)))
}

/// Sends the outputs to the engine in batches. The engine confirms each batch once it has stored it.
pub(super) fn send_outputs(socket: &OwnedFd, spec: &SandboxSpec) -> Result<(), Errno> {
    let mut batches = spec.outputs.chunks(FDS_PER_MESSAGE).enumerate().peekable();
    while let Some((batch, paths)) = batches.next() {
        let mut found = Vec::new();
        let mut fds = Vec::new();
        for (place, path) in paths.iter().enumerate() {
            if let Some(fd) = open_output(spec, path) {
                found.push((batch * FDS_PER_MESSAGE + place) as u32);
                fds.push(fd);
            }
        }
        let last = batches.peek().is_none();
        let borrowed: Vec<_> = fds.iter().map(AsFd::as_fd).collect();
        ipc::send(socket, &SandboxEvent::Outputs { found, last }, &borrowed)?;
        loop {
            match ipc::receive(socket)? {
                // The job is cancelled.
                None => return Ok(()),
                Some((ipc::Order::Proceed, _)) => break,
                // The engine sent it before it knew of the program's end.
                Some(_) => {}
            }
        }
    }
    Ok(())
}
