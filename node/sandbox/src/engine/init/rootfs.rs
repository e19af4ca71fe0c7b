//! Builds the file system of a sandbox, in its init process.
//!
//! Layers are filled before anything is mounted over them, so that their paths lead only through directories
//! that were created here. Mount points can be inside trees from others. They are opened without following
//! any symbolic link, because the plan has already resolved them.

use std::collections::{BTreeMap, BTreeSet};
use std::os::fd::{BorrowedFd, OwnedFd};

use rustix::fs::{CWD, Mode, OFlags, ResolveFlags};
use rustix::mount::{MountFlags, UnmountFlags};

use crate::engine::entries::{create, make_directory, make_parents, set_time};
use crate::engine::ipc::{EntrySpec, LayerSpec, MountSpec, SandboxSpec, Step, StepError};
use crate::engine::mounts::{self, fd_path};

/// The new root, relative to the working directory of the init process.
const ROOT: &str = "root";

/// Entries of `/proc` that a job with a device can read, besides its processes. It can learn the last two from
/// `cpuid` and sysinfo(2) anyway, and programs that find them empty would fail.
const SHOWN_TO_DRIVERS: [&str; 4] = ["driver", "devices", "cpuinfo", "meminfo"];

/// Mounts and enters the file system in memory for the files of a job. This step does not depend on the job.
pub(crate) fn begin() -> Result<(), StepError> {
    // No write may fail for lack of space: the init process enforces the limits.
    let options = c"mode=0755,size=1024t,nr_inodes=1g";
    let flags = MountFlags::NOSUID | MountFlags::NODEV;
    rustix::mount::mount("tmpfs", mounts::WORK, "tmpfs", flags, options)
        .step("mount a file system in memory")?;
    rustix::process::chdir(mounts::WORK).step("enter the file system in memory")?;
    make_directory(ROOT, 0o755)?;
    make_directory("shm", 0o1777)?;
    set_time("shm")
}

/// Builds the file system that `spec` describes, and makes it the root.
pub(super) fn build(spec: &SandboxSpec, small_files: BorrowedFd<'_>) -> Result<(), StepError> {
    for (index, layer) in spec.layers.iter().enumerate() {
        fill(index, layer, small_files)?;
    }
    mount_all(spec)?;
    enter()
}

/// Builds a file system with only what every sandbox has: `/dev`, `/proc` and `/tmp`.
pub(crate) fn build_empty() -> Result<(), StepError> {
    for (path, mode) in [("dev", 0o755), ("proc", 0o755), ("tmp", 0o1777)] {
        make_directory(&format!("{ROOT}/{path}"), mode)?;
    }
    rustix::mount::mount_bind(ROOT, ROOT).step("bind the root")?;
    mount_last("dev", &MountSpec::Devices(BTreeMap::new()))?;
    mount_last("proc", &MountSpec::Processes)?;
    enter()
}

/// Returns the directory in which a layer is filled: the new root itself if the layer has no trees below it.
fn directory_of(index: usize, layer: &LayerSpec) -> String {
    if layer.lower.is_empty() { ROOT.to_owned() } else { format!("upper{index}") }
}

fn fill(index: usize, layer: &LayerSpec, small_files: BorrowedFd<'_>) -> Result<(), StepError> {
    let directory = directory_of(index, layer);
    if !layer.lower.is_empty() {
        make_directory(&directory, 0o755)?;
        make_directory(&format!("work{index}"), 0o755)?;
    }
    let mut made = BTreeSet::new();
    for (path, entry) in &layer.entries {
        make_parents(&directory, path, &mut made)?;
        if !matches!(entry, EntrySpec::Directory { .. }) || made.insert(path.as_str()) {
            create(&format!("{directory}/{path}"), entry, small_files, mounts::STORE)?;
        }
    }
    // Only now, because creating an entry changes the time of its directory.
    made.iter().try_for_each(|path| set_time(&format!("{directory}/{path}")))?;
    set_time(&directory)
}

fn mount_all(spec: &SandboxSpec) -> Result<(), StepError> {
    if spec.layers.first().is_some_and(|root| root.lower.is_empty()) {
        rustix::mount::mount_bind(ROOT, ROOT).step("bind the root")?;
    }
    let mut later = Vec::new();
    // Writable directories come first: binding one to itself later would hide the mounts inside it. They keep
    // their order, because outer directories have to precede inner ones.
    for (at, what) in &spec.mounts {
        match what {
            MountSpec::Overlay(index) => overlay(spec, *index as usize)?,
            MountSpec::Writable => {
                let target = open_target(at)?;
                rustix::mount::mount_bind(fd_path(&target), fd_path(&target))
                    .step_at("bind the writable directory", at)?;
            }
            _ => later.push((at, what)),
        }
    }
    for layer in &spec.layers {
        if !layer.writable {
            let flags = MountFlags::RDONLY | MountFlags::NOSUID | MountFlags::NODEV;
            let target = open_target(&layer.at)?;
            rustix::mount::mount_remount(fd_path(&target), MountFlags::BIND | flags, c"")
                .step_at("make read-only", &layer.at)?;
        }
    }
    later.into_iter().try_for_each(|(at, what)| mount_last(at, what))
}

fn mount_last(at: &str, what: &MountSpec) -> Result<(), StepError> {
    let opened = open_target(at)?;
    let target = fd_path(&opened);
    match what {
        MountSpec::Bind(path) => {
            // A bind of the read-only store is read-only.
            let from = format!("{}/{path}", mounts::STORE);
            rustix::mount::mount_bind(&from, &target).step_at("bind", &from)
        }
        MountSpec::Host(file) => rustix::mount::mount_bind(mounts::host_file(*file), &target)
            .step_at("bind the driver's", at),
        MountSpec::Devices(nodes) => {
            let devices = if nodes.is_empty() { mounts::DEVICES } else { own_devices(nodes)? };
            rustix::mount::mount_bind_recursive(devices, &target).step("bind /dev")?;
            let shm = open_target(&format!("{at}/shm"))?;
            rustix::mount::mount_bind("shm", fd_path(&shm)).step("bind /dev/shm")
        }
        MountSpec::Processes => {
            let flags =
                MountFlags::RDONLY | MountFlags::NOSUID | MountFlags::NODEV | MountFlags::NOEXEC;
            // Only processes: the rest of /proc describes the host.
            rustix::mount::mount("proc", &target, "proc", flags, c"subset=pid").step("mount /proc")
        }
        MountSpec::ProcessesAndDrivers => mount_proc_for_drivers(at, &target),
        MountSpec::Overlay(_) | MountSpec::Writable => Ok(()),
    }
}

/// Mounts a `/proc` in which a job can write the files of its processes, and read [`SHOWN_TO_DRIVERS`].
///
/// From version 570 on, NVIDIA's library fails unless it can name its threads there. `subset=pid` would hide
/// `/proc/driver`, so the other entries are covered one by one.
fn mount_proc_for_drivers(at: &str, target: &str) -> Result<(), StepError> {
    let flags = MountFlags::NOSUID | MountFlags::NODEV | MountFlags::NOEXEC;
    let read_only = flags | MountFlags::RDONLY;
    rustix::mount::mount("proc", target, "proc", flags, c"").step("mount /proc")?;
    for entry in std::fs::read_dir(fd_path(&open_target(at)?)).step("list /proc")? {
        let entry = entry.step("list /proc")?;
        let (name, kind) = (entry.file_name(), entry.file_type().step("list /proc")?);
        let name = name.to_string_lossy();
        if kind.is_symlink() || name.parse::<u32>().is_ok() {
            continue;
        }
        let path = format!("{at}/{name}");
        let opened = open_target(&path)?;
        let place = fd_path(&opened);
        let covered = if SHOWN_TO_DRIVERS.contains(&&*name) {
            rustix::mount::mount_bind(&place, &place).step_at("bind", &path)?;
            let bound = open_target(&path)?;
            rustix::mount::mount_remount(fd_path(&bound), MountFlags::BIND | read_only, c"")
        } else if kind.is_dir() {
            rustix::mount::mount("tmpfs", &place, "tmpfs", read_only, c"mode=0555,size=4k")
        } else {
            rustix::mount::mount_bind(format!("{}/null", mounts::DEVICES), &place)
        };
        covered.step_at("cover", &path)?;
    }
    Ok(())
}

/// Creates a directory with the usual devices and these files of the host, and returns its path.
fn own_devices(nodes: &BTreeMap<String, u32>) -> Result<&'static str, StepError> {
    let usual = mounts::DEVICE_NODES.map(|name| (name, format!("{}/{name}", mounts::DEVICES)));
    let nodes = nodes.iter().map(|(name, file)| (name.as_str(), mounts::host_file(*file)));
    mounts::mount_devices(&usual.into_iter().chain(nodes).collect())?;
    Ok("dev")
}

/// Opens a mount point inside the new root. A symbolic link in its path is an error.
fn open_target(path: &str) -> Result<OwnedFd, StepError> {
    let path = if path.is_empty() { "." } else { path };
    let root = rustix::fs::openat(CWD, ROOT, OFlags::PATH | OFlags::CLOEXEC, Mode::empty())
        .step("open the root")?;
    let flags = OFlags::PATH | OFlags::CLOEXEC;
    let resolve = ResolveFlags::IN_ROOT | ResolveFlags::NO_SYMLINKS;
    rustix::fs::openat2(&root, path, flags, Mode::empty(), resolve)
        .step_at("find the mount point", path)
}

fn overlay(spec: &SandboxSpec, index: usize) -> Result<(), StepError> {
    let Some(layer) = spec.layers.get(index) else {
        return Err(rustix::io::Errno::INVAL).step("find the layer");
    };
    let lower: Vec<_> =
        layer.lower.iter().map(|path| escape(&format!("{}/{path}", mounts::STORE))).collect();
    let options = format!(
        "lowerdir={},upperdir={work}/upper{index},workdir={work}/work{index},userxattr",
        lower.join(":"),
        work = mounts::WORK,
    );
    let options = std::ffi::CString::new(options).step("encode the mount options")?;
    let flags = MountFlags::NOSUID | MountFlags::NODEV;
    let opened = open_target(&layer.at)?;
    let target = fd_path(&opened);
    rustix::mount::mount("overlay", &target, "overlay", flags, options.as_c_str())
        .step_at("mount trees at", &format!("/{}", layer.at))
}

/// Escapes the characters that have a meaning in the options of an overlay: `:`, `,` and `\`.
fn escape(path: &str) -> String {
    let mut escaped = String::new();
    for character in path.chars() {
        if matches!(character, ':' | ',' | '\\') {
            escaped.push('\\');
        }
        escaped.push(character);
    }
    escaped
}

/// Changes to the new root, and unmounts the old one.
fn enter() -> Result<(), StepError> {
    rustix::process::chdir(ROOT).step("enter the new root")?;
    rustix::process::pivot_root(".", ".").step("change the root")?;
    rustix::mount::unmount(".", UnmountFlags::DETACH).step("unmount the old root")?;
    rustix::process::chdir("/").step("enter the new root")
}
