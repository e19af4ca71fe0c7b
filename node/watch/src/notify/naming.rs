//! The arguments in which system calls name their files, for builds, the recorder and the container engine.

use std::os::fd::RawFd;

use rustix::fs::AtFlags;

use super::Call;

/// Calls that are newer than the table of libc: `fchmodat2` is of Linux 6.6, `setxattrat` and `removexattrat` are of 6.13.
pub(crate) const SYS_FCHMODAT2: i64 = 452;
pub(crate) const SYS_SETXATTRAT: i64 = 463;
pub(crate) const SYS_REMOVEXATTRAT: i64 = 466;

/// Way in which arguments name a file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Naming {
    Path,
    /// A path whose last link is not followed.
    Link,
    Descriptor,
    /// A directory and a path.
    At,
    /// The same with `AT_*` flags in this argument.
    AtWithFlags(usize),
}

fn naming_of(number: i64) -> Option<Naming> {
    Some(match number {
        #[cfg(target_arch = "x86_64")]
        libc::SYS_open
        | libc::SYS_creat
        | libc::SYS_stat
        | libc::SYS_access
        | libc::SYS_readlink
        | libc::SYS_rename
        | libc::SYS_link
        | libc::SYS_unlink
        | libc::SYS_mkdir
        | libc::SYS_rmdir
        | libc::SYS_symlink
        | libc::SYS_mknod
        | libc::SYS_chmod
        | libc::SYS_chown
        | libc::SYS_utime
        | libc::SYS_utimes => Naming::Path,
        #[cfg(target_arch = "x86_64")]
        libc::SYS_lstat | libc::SYS_lchown => Naming::Link,
        #[cfg(target_arch = "x86_64")]
        libc::SYS_futimesat => Naming::At,
        libc::SYS_execve
        | libc::SYS_chdir
        | libc::SYS_truncate
        | libc::SYS_getxattr
        | libc::SYS_setxattr
        | libc::SYS_removexattr => Naming::Path,
        libc::SYS_lsetxattr | libc::SYS_lremovexattr => Naming::Link,
        libc::SYS_fstat
        | libc::SYS_fchmod
        | libc::SYS_fchown
        | libc::SYS_fsetxattr
        | libc::SYS_fremovexattr
        | libc::SYS_ioctl => Naming::Descriptor,
        libc::SYS_openat
        | libc::SYS_openat2
        | libc::SYS_execveat
        | libc::SYS_faccessat
        | libc::SYS_readlinkat
        | libc::SYS_renameat
        | libc::SYS_renameat2
        | libc::SYS_linkat
        | libc::SYS_unlinkat
        | libc::SYS_mkdirat
        | libc::SYS_symlinkat
        | libc::SYS_mknodat
        | libc::SYS_fchmodat => Naming::At,
        libc::SYS_statx | SYS_SETXATTRAT | SYS_REMOVEXATTRAT => Naming::AtWithFlags(2),
        libc::SYS_newfstatat | libc::SYS_faccessat2 | libc::SYS_utimensat | SYS_FCHMODAT2 => {
            Naming::AtWithFlags(3)
        }
        libc::SYS_fchownat => Naming::AtWithFlags(4),
        _ => return None,
    })
}

/// A file as a call names it, in the form that fstatat(2) takes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct NamedFile {
    /// The directory at which a relative path begins.
    pub directory: RawFd,
    /// Address of the path. Zero stands for the directory argument itself.
    pub address: u64,
    /// Flags, among them those that the call implies.
    pub flags: AtFlags,
    /// Position of the next argument.
    pub rest: usize,
}

impl Call {
    /// Returns the first file that the call names.
    pub fn file(&self) -> Option<NamedFile> {
        self.file_from(0)
    }

    /// Returns the file that the call names from this argument on, such as the new name of a move.
    pub fn file_from(&self, at: usize) -> Option<NamedFile> {
        let (first, second) = (self.arguments[at], self.arguments[at + 1]);
        let (directory, address, flags, length) = match naming_of(self.number)? {
            Naming::Path => (libc::AT_FDCWD, first, AtFlags::empty(), 1),
            Naming::Link => (libc::AT_FDCWD, first, AtFlags::SYMLINK_NOFOLLOW, 1),
            Naming::Descriptor => (first as RawFd, 0, AtFlags::EMPTY_PATH, 1),
            Naming::At => (first as RawFd, second, AtFlags::empty(), 2),
            Naming::AtWithFlags(flags) => {
                (first as RawFd, second, AtFlags::from_bits_retain(self.arguments[flags] as u32), 2)
            }
        };
        Some(NamedFile { directory, address, flags, rest: at + length })
    }
}

impl NamedFile {
    /// Returns true unless the call says that it means a symbolic link itself.
    pub fn follows(self) -> bool {
        !self.flags.contains(AtFlags::SYMLINK_NOFOLLOW)
    }
}
