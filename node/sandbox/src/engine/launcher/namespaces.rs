//! The environment that all sandboxes of a launcher share: an unprivileged user, a user namespace, and a
//! mount namespace with only the store and the devices of jobs. An error in building a sandbox therefore
//! cannot expose anything else.

use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};

use rustix::fs::{CWD, Gid, Mode, OFlags, Uid};
use rustix::io::Errno;
use rustix::mount::{MountFlags, MountPropagationFlags, MoveMountFlags, UnmountFlags};
use rustix::process::DumpableBehavior;
use rustix::thread::CapabilitySet;

use crate::engine::identity::{HOST_NAME, JOB_ID, NOBODY, become_user};
use crate::engine::ipc::{Step, StepError};
use crate::engine::mounts::{
    DEVICE_NODES, bind_file, fd_path, host_file, kept_flags, mount_devices,
};
use crate::engine::process::{self, SingleThreaded};

/// Candidates for the mount point of the launcher's root while it is built. One of them exists on every
/// machine; covering it hides nothing from other processes.
const ROOT_CANDIDATES: [&str; 4] = ["/tmp", "/mnt", "/var", "/usr"];

/// Becomes `nobody` if this process is root. The working directory stays the same, because the store may be
/// in a directory that `nobody` cannot enter.
pub(super) fn drop_root() -> Result<(), StepError> {
    if !rustix::process::geteuid().is_root() {
        return Ok(());
    }
    become_user(NOBODY)
}

/// Enters the namespaces that all sandboxes share. The working directory is the root of the store; `mapped`
/// is a mount of it whose owner is mapped to the user of jobs.
pub(super) fn enter(
    single: &SingleThreaded,
    mapped: Option<OwnedFd>,
    host_files: &[PathBuf],
) -> Result<(), StepError> {
    let (user, group) = (rustix::process::geteuid(), rustix::process::getegid());
    let counted = counts();
    // At the limit user.max_user_namespaces, the kernel's error would speak of a full disk.
    let made = process::unshare(libc::CLONE_NEWUSER, single);
    made.map_err(|errno| if errno == Errno::NOSPC { Errno::PERM } else { errno })
        .step("make a user namespace")?;
    map(user, group)?;
    bound_counts(&counted);
    process::unshare(libc::CLONE_NEWNS, single).step("make a mount namespace")?;
    // Containers may forbid this. Jobs then see the name of the host, but no more of it than otherwise.
    let _ = name_host(single);
    drop_bounding_set().step("empty the bounding set of capabilities")?;
    let private = MountPropagationFlags::PRIVATE | MountPropagationFlags::REC;
    rustix::mount::mount_change("/", private).step("stop the propagation of mounts")?;
    layout(mapped, host_files)
}

/// Sets the host name, in a namespace of its own.
pub(super) fn name_host(single: &SingleThreaded) -> Result<(), StepError> {
    process::unshare(libc::CLONE_NEWUTS, single).step("make a host name namespace")?;
    rustix::system::sethostname(HOST_NAME).step("set the host name")
}

/// Resources that the kernel counts per user and that a user namespace can limit: `/proc/sys/user`, see
/// namespaces(7).
const COUNTED: [&str; 2] = ["max_inotify_instances", "max_inotify_watches"];

fn counts() -> Vec<(&'static str, Option<u64>)> {
    let read = |name| std::fs::read_to_string(format!("/proc/sys/user/{name}"));
    COUNTED.map(|name| (name, read(name).ok().and_then(|text| text.trim().parse().ok()))).into()
}

/// Limits all jobs together to half of the owner's counts. In containers where `/proc/sys` is read-only, jobs
/// can use them up.
fn bound_counts(counts: &[(&str, Option<u64>)]) {
    for (name, count) in counts {
        if let Some(count) = count {
            let half = (count / 2).to_string();
            let _ = std::fs::write(format!("/proc/sys/user/{name}"), half);
        }
    }
    // Jobs need no namespaces of their own.
    let _ = std::fs::write("/proc/sys/user/max_user_namespaces", "0");
}

/// Empties the bounding set, so that no program that a job executes can gain a capability from its file.
fn drop_bounding_set() -> Result<(), Errno> {
    for number in 0..u64::BITS {
        let capability = CapabilitySet::from_bits_retain(1 << number);
        match rustix::thread::remove_capability_from_bounding_set(capability) {
            // This number is beyond the kernel's last capability.
            Err(Errno::INVAL) => return Ok(()),
            dropped => dropped?,
        }
    }
    Ok(())
}

/// Maps the previous user and group of this process to those of jobs, in its new user namespace.
pub(super) fn map(user: Uid, group: Gid) -> Result<(), StepError> {
    // Since the change of the user, /proc/self belongs to root, and the maps could not be written.
    rustix::process::set_dumpable_behavior(DumpableBehavior::Dumpable)
        .step("become the owner of /proc/self")?;
    write("/proc/self/setgroups", "deny")?;
    write("/proc/self/uid_map", &format!("{JOB_ID} {} 1", user.as_raw()))?;
    write("/proc/self/gid_map", &format!("{JOB_ID} {} 1", group.as_raw()))
}

fn write(path: &str, text: &str) -> Result<(), StepError> {
    std::fs::write(path, text).step_at("write", path)
}

fn layout(mapped: Option<OwnedFd>, host_files: &[PathBuf]) -> Result<(), StepError> {
    let options = c"mode=0755,size=1m";
    let flags = MountFlags::NOSUID | MountFlags::NODEV;
    let store =
        rustix::fs::open(".", OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())
            .step("open the store")?;
    // Before the new root covers a directory that may contain them.
    let open = |path: &Path| rustix::fs::open(path, OFlags::PATH | OFlags::CLOEXEC, Mode::empty());
    let host_files: Vec<_> = host_files.iter().map(|path| open(path)).collect();
    let mut root = Err(Errno::NOENT);
    for path in ROOT_CANDIDATES {
        root = rustix::mount::mount("tmpfs", path, "tmpfs", flags, options).map(|()| path);
        if root.is_ok() {
            break;
        }
    }
    let root = root.step("mount a file system in memory")?;
    rustix::process::chdir(root).step("enter the file system in memory")?;
    for directory in ["store", "host", "proc", "build", "old"] {
        rustix::fs::mkdir(directory, Mode::from_raw_mode(0o755))
            .step_at("create directory", directory)?;
    }
    match mapped {
        Some(mapped) => attach_store(&mapped)?,
        None => bind_store(&store)?,
    }
    mount_devices(&DEVICE_NODES.map(|name| (name, format!("/dev/{name}"))).into())?;
    // A file that the user of jobs cannot reach fails only the jobs that need it.
    for (number, file) in
        (0..).zip(host_files).filter_map(|(number, file)| Some((number, file.ok()?)))
    {
        bind_file(&fd_path(&file), &host_file(number)[1..])?;
    }
    // The kernel allows a new mount of /proc only where a complete one is already visible.
    rustix::mount::mount_bind_recursive("/proc", "proc").step("bind /proc")?;
    rustix::process::pivot_root(".", "old").step("change the root")?;
    rustix::mount::unmount("/old", UnmountFlags::DETACH).step("unmount the old root")?;
    rustix::process::chdir("/").step("enter the new root")
}

fn bind_store(store: impl AsFd) -> Result<(), StepError> {
    rustix::mount::mount_bind_recursive(fd_path(store), "store").step("bind the store")?;
    let flags = MountFlags::RDONLY | MountFlags::NOSUID | MountFlags::NODEV | kept_flags("store")?;
    rustix::mount::mount_remount("store", MountFlags::BIND | flags, c"")
        .step("make the store read-only")
}

/// Mounts the store from a mount that is already read-only.
fn attach_store(mapped: &OwnedFd) -> Result<(), StepError> {
    let flags = MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH;
    rustix::mount::move_mount(mapped, "", CWD, "store", flags).step("mount the store")
}
