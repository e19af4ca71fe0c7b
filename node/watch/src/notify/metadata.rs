//! Answers to stat(2) and related calls.
#![allow(unsafe_code)] // fstatat(2) and statx(2) with the exact structures that the caller expects.

use std::ffi::CString;
use std::mem::MaybeUninit;
use std::os::fd::{AsRawFd, BorrowedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use rustix::fs::AtFlags;
use rustix::io::Errno;

use super::Call;
use crate::errno::check;

/// Bits of a mode that are permissions.
const PERMISSIONS: u32 = 0o7777;

/// Metadata that replace those of the file system.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct MetadataChange {
    /// User and group.
    pub owner: (u32, u32),
    /// The rest, if the file stands for another one.
    pub original: Option<Original>,
}

/// Metadata of a file on another machine.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Original {
    /// Permissions.
    pub mode: u32,
    /// Number of links.
    pub links: u64,
    /// Size, in bytes.
    pub length: u64,
    /// Modification time, in seconds and nanoseconds.
    pub modified: (i64, i64),
    /// Time of the last change of the metadata.
    pub changed: (i64, i64),
}

/// Returns the number of blocks of 512 bytes that a file without holes takes on common file systems.
fn blocks_of(length: u64) -> u64 {
    length.div_ceil(4096) * 8
}

/// Returns true if a call asks for the permission to write to a file.
pub fn writes_asked(&Call { number, arguments, .. }: &Call) -> bool {
    let mode = match number {
        #[cfg(target_arch = "x86_64")]
        libc::SYS_access => arguments[1],
        libc::SYS_faccessat | libc::SYS_faccessat2 => arguments[2],
        _ => 0,
    };
    mode & libc::W_OK as u64 != 0
}

/// Returns the user and the group in a call of the chown(2) family.
pub fn owner_asked(&Call { number, arguments, .. }: &Call) -> Option<(u32, u32)> {
    let at = match number {
        #[cfg(target_arch = "x86_64")]
        libc::SYS_chown | libc::SYS_lchown => 1,
        libc::SYS_fchown => 1,
        libc::SYS_fchownat => 2,
        _ => return None,
    };
    Some((arguments[at] as u32, arguments[at + 1] as u32))
}

/// Returns true if a call sets or removes an access control list, which is how cp(1) sets permissions.
pub fn is_about_access_list(call: &Call) -> bool {
    [libc::SYS_setxattr, libc::SYS_fsetxattr, libc::SYS_removexattr, libc::SYS_fremovexattr]
        .contains(&call.number)
        && super::memory::path(call.pid, call.arguments[1])
            .is_some_and(|name| name.starts_with(b"system.posix_acl_"))
}

/// Returns the address at which a caller expects metadata, and whether it asks about a link itself. Returns nothing
/// for other calls.
pub(crate) fn request(call: &Call) -> Option<(u64, bool)> {
    let file = call.file()?;
    let at = match call.number {
        #[cfg(target_arch = "x86_64")]
        libc::SYS_stat | libc::SYS_lstat => file.rest,
        libc::SYS_fstat | libc::SYS_newfstatat => file.rest,
        libc::SYS_statx => 4,
        _ => return None,
    };
    Some((call.arguments[at], !file.follows()))
}

/// Returns the answer to a call for the file at a directory, a path and flags, with the address for it.
pub fn read(
    call: &Call,
    (directory, path, flags): (BorrowedFd<'_>, &Path, AtFlags),
    change: &MetadataChange,
) -> Result<(u64, Vec<u8>), Errno> {
    let (address, _) = request(call).ok_or(Errno::NOSYS)?;
    let path = CString::new(path.as_os_str().as_bytes()).map_err(|_| Errno::INVAL)?;
    let at = (directory.as_raw_fd(), &path, flags.bits() as i32);
    match call.number {
        libc::SYS_statx => Ok((address, extended(at, call.arguments[3] as u32, change)?)),
        _ => Ok((address, plain(at, change)?)),
    }
}

/// A directory, a path and flags, as the C library takes them.
type At<'a> = (i32, &'a CString, i32);

fn plain((directory, path, flags): At<'_>, change: &MetadataChange) -> Result<Vec<u8>, Errno> {
    let mut found = MaybeUninit::<libc::stat>::zeroed();
    // SAFETY: the path ends with a zero byte, and the kernel fills the structure.
    check(unsafe { libc::fstatat(directory, path.as_ptr(), found.as_mut_ptr(), flags) })?;
    // SAFETY: all-zero is valid, and so is everything that the kernel writes.
    let mut found = unsafe { found.assume_init() };
    (found.st_uid, found.st_gid) = change.owner;
    if let Some(Original { mode, links, length, modified, changed }) = change.original {
        found.st_mode = found.st_mode & !PERMISSIONS | mode;
        (found.st_nlink, found.st_size, found.st_blocks) =
            (links as _, length as _, blocks_of(length) as _);
        ((found.st_mtime, found.st_mtime_nsec), (found.st_ctime, found.st_ctime_nsec)) =
            (modified, changed);
    }
    Ok(bytes_of(&found))
}

fn extended(
    (directory, path, flags): At<'_>,
    mask: u32,
    change: &MetadataChange,
) -> Result<Vec<u8>, Errno> {
    let mut found = MaybeUninit::<libc::statx>::zeroed();
    // SAFETY: as for fstatat(2).
    check(unsafe { libc::statx(directory, path.as_ptr(), flags, mask, found.as_mut_ptr()) })?;
    // SAFETY: as above.
    let mut found = unsafe { found.assume_init() };
    (found.stx_uid, found.stx_gid) = change.owner;
    if let Some(Original { mode, links, length, modified, changed }) = change.original {
        found.stx_mode = found.stx_mode & !(PERMISSIONS as u16) | mode as u16;
        (found.stx_nlink, found.stx_size, found.stx_blocks) =
            (links as u32, length, blocks_of(length));
        for (time, (seconds, nanoseconds)) in
            [(&mut found.stx_mtime, modified), (&mut found.stx_ctime, changed)]
        {
            (time.tv_sec, time.tv_nsec) = (seconds, nanoseconds as u32);
        }
    }
    Ok(bytes_of(&found))
}

/// Returns the bytes of a structure of the kernel. It was zeroed before, so its padding has a value.
fn bytes_of<T: Copy>(value: &T) -> Vec<u8> {
    // SAFETY: the structure is initialised, including its padding, and lives longer than the slice.
    unsafe { std::slice::from_raw_parts(std::ptr::from_ref(value).cast::<u8>(), size_of::<T>()) }
        .to_vec()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chosen_metadata_replace_those_of_the_file() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let original =
            Original { mode: 0o640, links: 3, length: 0, modified: (1000, 5), changed: (1000, 5) };
        let change = MetadataChange { owner: (7, 8), original: Some(original) };
        let mut arguments = [0; 6];
        (arguments[2], arguments[4]) = (64, 64);
        let answer = |number| {
            let call = Call { id: 0, pid: 0, architecture: 0, number, arguments };
            read(&call, (rustix::fs::CWD, file.path(), AtFlags::empty()), &change).ok()
        };
        let (address, bytes) = answer(libc::SYS_newfstatat).unwrap();
        assert_eq!((address, bytes.len()), (64, size_of::<libc::stat>()));
        // SAFETY: these are the bytes of such a structure.
        let found: libc::stat = unsafe { std::ptr::read_unaligned(bytes.as_ptr().cast()) };
        assert_eq!((found.st_mode, found.st_uid, found.st_nlink), (0o100_640, 7, 3));
        assert_eq!((found.st_mtime, found.st_mtime_nsec), (1000, 5));
        let (_, bytes) = answer(libc::SYS_statx).unwrap();
        assert_eq!(bytes.len(), size_of::<libc::statx>());
        assert!(answer(libc::SYS_openat).is_none());
    }
}
