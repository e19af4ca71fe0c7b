//! The owner of mounted inputs, as jobs see it.
//!
//! All jobs run as one user, who owns the inputs that are copied into a sandbox. The store of an ordinary
//! user belongs to that user as well. The store of root belongs to root, who has no id in the sandbox, so
//! that files of up to 64 KiB would have one owner and larger ones another. Root therefore mounts its store
//! once more, with the store's owner mapped to the user of jobs (mount_setattr(2), `MOUNT_ATTR_IDMAP`).
//! Nothing changes on the disk, and the mount is read-only.
//!
//! This needs Linux 5.19 (for overlays of such mounts), a file system that supports it, and the right to
//! mount. Elsewhere, root's jobs see another owner for mounted inputs, so plans copy more of them.
//!
//! Unsafe for one system call, which no safe crate offers.
#![allow(unsafe_code)]

use std::fs::File;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};

use libc::{MOUNT_ATTR_IDMAP, MOUNT_ATTR_NODEV, MOUNT_ATTR_NOSUID, MOUNT_ATTR_RDONLY};
use rustix::fs::CWD;
use rustix::io::Errno;
use rustix::mount::OpenTreeFlags;
use rustix::pipe::PipeFlags;

use crate::engine::identity::NOBODY;
use crate::engine::process::{self, Cloned, SingleThreaded};

/// First Linux version with overlays over ID-mapped mounts.
const KERNEL_MIN: (u32, u32) = (5, 19);

/// Directory of the objects in the store.
const BLOBS: &str = "blobs";

/// Creates a detached mount of the working directory, which is the store's root, for jobs of root. Returns
/// `None` for ordinary users, who need none, and if the machine does not support it.
pub(super) fn mapped_store(single: &SingleThreaded) -> Option<OwnedFd> {
    if !rustix::process::geteuid().is_root() || !is_new_enough() {
        return None;
    }
    map_store(single).ok()
}

fn is_new_enough() -> bool {
    let name = rustix::system::uname();
    let mut numbers = name.release().to_str().unwrap_or_default().split(['.', '-']);
    let mut next = || numbers.next().and_then(|text| text.parse::<u32>().ok()).unwrap_or(0);
    (next(), next()) >= KERNEL_MIN
}

fn map_store(single: &SingleThreaded) -> Result<OwnedFd, Errno> {
    // Not the root of the store: its group is one that may enter it, and differs from that of the objects.
    let owner = rustix::fs::stat(BLOBS)?;
    let users = user_namespace(owner.st_uid, owner.st_gid, single)?;
    let flags = OpenTreeFlags::OPEN_TREE_CLONE
        | OpenTreeFlags::OPEN_TREE_CLOEXEC
        | OpenTreeFlags::AT_RECURSIVE;
    let mount = rustix::mount::open_tree(CWD, ".", flags)?;
    map_owners(mount.as_fd(), users.as_fd())?;
    Ok(mount)
}

/// Creates a user namespace that maps the owner of the store to the user that jobs have on the host. The
/// namespace exists as long as a descriptor or a mount refers to it.
fn user_namespace(user: u32, group: u32, single: &SingleThreaded) -> Result<OwnedFd, Errno> {
    let (until, end) = rustix::pipe::pipe_with(PipeFlags::CLOEXEC)?;
    let pid = match process::clone(libc::CLONE_NEWUSER, single)? {
        Cloned::Child => {
            drop(end);
            // Nothing is ever written. The read returns when the parent closes its end.
            let _ = rustix::io::read(&until, &mut [0_u8; 1]);
            process::exit(0);
        }
        Cloned::Parent { pid, .. } => pid,
    };
    let errno = |error: std::io::Error| Errno::from_io_error(&error).unwrap_or(Errno::IO);
    let write = |file: &str, id: u32| {
        std::fs::write(format!("/proc/{pid}/{file}"), format!("{id} {NOBODY} 1")).map_err(errno)
    };
    let users = write("uid_map", user)
        .and_then(|()| write("gid_map", group))
        .and_then(|()| File::open(format!("/proc/{pid}/ns/user")).map_err(errno));
    drop(end);
    process::reap(true)?;
    Ok(users?.into())
}

fn map_owners(mount: BorrowedFd<'_>, users: BorrowedFd<'_>) -> Result<(), Errno> {
    let attributes = libc::mount_attr {
        attr_set: MOUNT_ATTR_IDMAP | MOUNT_ATTR_RDONLY | MOUNT_ATTR_NOSUID | MOUNT_ATTR_NODEV,
        attr_clr: 0,
        propagation: 0,
        userns_fd: users.as_raw_fd() as u64,
    };
    let flags = libc::AT_EMPTY_PATH | libc::AT_RECURSIVE;
    // SAFETY: the path is an empty string with its zero byte, and the kernel reads as many bytes of
    // the attributes as they are said to have; both live until the call returns.
    let result = unsafe {
        libc::syscall(
            libc::SYS_mount_setattr,
            mount.as_raw_fd(),
            c"".as_ptr(),
            flags,
            &raw const attributes,
            size_of_val(&attributes),
        )
    };
    if result < 0 {
        let error = std::io::Error::last_os_error();
        return Err(Errno::from_io_error(&error).unwrap_or(Errno::IO));
    }
    Ok(())
}
