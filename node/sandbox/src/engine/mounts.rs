//! The paths in the launcher's root, and the mounts that both it and the root of a sandbox have.

use std::collections::{BTreeMap, BTreeSet};
use std::os::fd::{AsFd, AsRawFd};

use rustix::fs::{Mode, OFlags, StatVfsMountFlags};
use rustix::mount::MountFlags;

use super::entries::{make_parents, set_time};
use super::ipc::{Step, StepError};

/// Mount point of the store in the launcher's root.
pub(super) const STORE: &str = "/store";

/// Directory with the devices that are bound into each sandbox.
pub(super) const DEVICES: &str = "/dev";

/// Directory in which a sandbox is built.
pub(super) const WORK: &str = "/build";

pub(super) const DEVICE_NODES: [&str; 5] = ["null", "zero", "full", "random", "urandom"];

pub(super) const LINKS: [(&str, &str); 4] = [
    ("fd", "/proc/self/fd"),
    ("stdin", "/proc/self/fd/0"),
    ("stdout", "/proc/self/fd/1"),
    ("stderr", "/proc/self/fd/2"),
];

/// Returns the path of a device's file in the launcher's root.
pub(super) fn host_file(number: u32) -> String {
    format!("/host/{number}")
}

/// Returns a path that leads to the file of a descriptor.
pub(super) fn fd_path(fd: impl AsFd) -> String {
    format!("/proc/self/fd/{}", fd.as_fd().as_raw_fd())
}

/// Returns the flags of a mount that a remount in this user namespace must keep.
pub(super) fn kept_flags(path: &str) -> Result<MountFlags, StepError> {
    let now = rustix::fs::statvfs(path).step_at("read the mount flags of", path)?.f_flag;
    let pairs = [
        (StatVfsMountFlags::RDONLY, MountFlags::RDONLY),
        (StatVfsMountFlags::NOSUID, MountFlags::NOSUID),
        (StatVfsMountFlags::NODEV, MountFlags::NODEV),
        (StatVfsMountFlags::NOEXEC, MountFlags::NOEXEC),
        (StatVfsMountFlags::NOATIME, MountFlags::NOATIME),
        (StatVfsMountFlags::NODIRATIME, MountFlags::NODIRATIME),
        (StatVfsMountFlags::RELATIME, MountFlags::RELATIME),
    ];
    let set = pairs.iter().filter(|(flag, _)| now.contains(*flag));
    Ok(set.fold(MountFlags::empty(), |flags, (_, flag)| flags | *flag))
}

/// Binds a file at a new path, read-only. A device can still be written to; only its node cannot be changed.
pub(super) fn bind_file(source: &str, path: &str) -> Result<(), StepError> {
    let create = OFlags::CREATE | OFlags::EXCL | OFlags::WRONLY | OFlags::CLOEXEC;
    rustix::fs::open(path, create, Mode::from_raw_mode(0o444)).step_at("create", path)?;
    rustix::mount::mount_bind(source, path).step_at("bind device", path)?;
    let read_only = MountFlags::BIND | MountFlags::RDONLY | kept_flags(path)?;
    rustix::mount::mount_remount(path, read_only, c"").step_at("make read-only", path)
}

/// Creates `dev` in the working directory, with these devices by their relative paths.
pub(super) fn mount_devices(devices: &BTreeMap<&str, String>) -> Result<(), StepError> {
    rustix::fs::mkdir("dev", Mode::from_raw_mode(0o755)).step("create /dev")?;
    let flags = MountFlags::NOSUID | MountFlags::NOEXEC;
    rustix::mount::mount("tmpfs", "dev", "tmpfs", flags, c"mode=0755,size=64k")
        .step("mount /dev")?;
    let mut made = BTreeSet::new();
    for (name, source) in devices {
        make_parents("dev", name, &mut made)?;
        bind_file(source, &format!("dev/{name}"))?;
    }
    for (name, target) in LINKS {
        rustix::fs::symlink(target, format!("dev/{name}")).step_at("create link", name)?;
    }
    rustix::fs::mkdir("dev/shm", Mode::from_raw_mode(0o755)).step("create /dev/shm")?;
    LINKS.iter().try_for_each(|(name, _)| set_time(&format!("dev/{name}")))?;
    set_time("dev")?;
    let read_only = MountFlags::BIND | MountFlags::RDONLY | flags;
    rustix::mount::mount_remount("dev", read_only, c"").step("make /dev read-only")
}
