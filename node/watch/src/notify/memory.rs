//! Reads the arguments of another process's call from its memory, and writes results there.
//!
//! Some container runtimes refuse process_vm_readv(2) and process_vm_writev(2), as Docker 20.10 does. `/proc/PID/mem`
//! serves then. It needs the same permission, but takes three system calls, and ignores the protection of pages.
#![allow(unsafe_code)] // process_vm_readv(2) and process_vm_writev(2): no crate of ours has them.

use std::fs::File;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::fs::FileExt;
use std::sync::OnceLock;

use rustix::fs::{Mode, OFlags};
use rustix::io::Errno;
use rustix::process::{Pid, test_kill_process};

/// `/proc`, if this process does not find it by its path.
static PROC: OnceLock<OwnedFd> = OnceLock::new();

/// Maximum number of words to read, which is more than a recipe's command line needs.
const WORDS_MAX: usize = 64;

/// Maximum length of a word, in bytes.
const WORD_BYTES_MAX: usize = 64 * 1024;

/// Keeps a descriptor of `/proc` for the rest of this process, which is about to change its root.
pub fn keep_proc(directory: OwnedFd) {
    // An earlier one is as good.
    let _ = PROC.set(directory);
}

/// Returns true if the system does not let this process read the memory of that one.
pub(crate) fn is_hidden(pid: u32) -> bool {
    let has_ended =
        || Pid::from_raw(pid.cast_signed()).map(test_kill_process) == Some(Err(Errno::SRCH));
    is_refused(&read_directly(pid, 0, &mut [0]))
        && open(pid, OFlags::RDONLY).is_none()
        && !has_ended()
}

/// Reads exactly `N` bytes.
pub fn read<const N: usize>(pid: u32, address: u64) -> Option<[u8; N]> {
    let mut bytes = [0; N];
    (read_some(pid, address, &mut bytes)? == N).then_some(bytes)
}

/// Reads exactly `count` bytes.
pub(crate) fn bytes(pid: u32, address: u64, count: usize) -> Option<Vec<u8>> {
    let mut bytes = vec![0; count];
    (read_some(pid, address, &mut bytes)? == count).then_some(bytes)
}

/// Reads a zero-terminated path of at most `PATH_MAX` bytes.
pub fn path(pid: u32, address: u64) -> Option<Vec<u8>> {
    text(pid, address, libc::PATH_MAX as usize).filter(|path| path.len() < libc::PATH_MAX as usize)
}

/// Reads an `argv`, cut after [`WORDS_MAX`] words.
pub(crate) fn words(pid: u32, address: u64) -> Vec<Vec<u8>> {
    let mut words = Vec::new();
    for at in 0..WORDS_MAX as u64 {
        let Some(pointer) = address.checked_add(at * 8).and_then(|at| read(pid, at)) else { break };
        let pointer = u64::from_ne_bytes(pointer);
        if pointer == 0 {
            break;
        }
        match text(pid, pointer, WORD_BYTES_MAX) {
            Some(word) => words.push(word),
            None => break,
        }
    }
    words
}

/// Reads a zero-terminated text page by page, and cuts it at the first page boundary after `limit`
/// bytes.
fn text(pid: u32, address: u64, limit: usize) -> Option<Vec<u8>> {
    const PAGE: u64 = 4096;
    let mut text = Vec::new();
    while text.len() < limit {
        let from = address.checked_add(text.len() as u64)?;
        let mut chunk = [0; PAGE as usize];
        let within = (PAGE - from % PAGE) as usize;
        let count = read_some(pid, from, &mut chunk[..within])?;
        let read = chunk.get(..count).filter(|read| !read.is_empty())?;
        if let Some(end) = read.iter().position(|byte| *byte == 0) {
            text.extend_from_slice(&read[..end]);
            return Some(text);
        }
        text.extend_from_slice(read);
    }
    Some(text)
}

fn read_some(pid: u32, address: u64, into: &mut [u8]) -> Option<usize> {
    match read_directly(pid, address, into) {
        read if is_refused(&read) => open(pid, OFlags::RDONLY)?.read_at(into, address).ok(),
        read => read.ok(),
    }
}

fn read_directly(pid: u32, address: u64, into: &mut [u8]) -> io::Result<usize> {
    let local = libc::iovec { iov_base: into.as_mut_ptr().cast(), iov_len: into.len() };
    let remote = libc::iovec { iov_base: address as *mut _, iov_len: into.len() };
    // SAFETY: `local` is our buffer with its length. Only the kernel reads the remote address, and
    // it reports what it cannot reach.
    count_of(unsafe { libc::process_vm_readv(pid as i32, &local, 1, &remote, 1, 0) })
}

/// Writes all bytes. Returns false if the process has no such memory.
pub fn write(pid: u32, address: u64, bytes: &[u8]) -> bool {
    let local = libc::iovec { iov_base: bytes.as_ptr().cast_mut().cast(), iov_len: bytes.len() };
    let remote = libc::iovec { iov_base: address as *mut _, iov_len: bytes.len() };
    // SAFETY: the kernel only reads our buffer, and reports a remote address that it cannot reach.
    match count_of(unsafe { libc::process_vm_writev(pid as i32, &local, 1, &remote, 1, 0) }) {
        written if is_refused(&written) => {
            open(pid, OFlags::WRONLY).is_some_and(|file| file.write_all_at(bytes, address).is_ok())
        }
        written => written.is_ok_and(|count| count == bytes.len()),
    }
}

fn count_of(returned: isize) -> io::Result<usize> {
    usize::try_from(returned).map_err(|_| io::Error::last_os_error())
}

/// Returns true for an error that is due neither to the address nor to the end of the process.
fn is_refused(result: &io::Result<usize>) -> bool {
    result
        .as_ref()
        .is_err_and(|error| !matches!(error.raw_os_error(), Some(libc::EFAULT | libc::ESRCH)))
}

/// Opens the memory of a process. The file is not kept, because it belongs to one execution of one program.
fn open(pid: u32, access: OFlags) -> Option<File> {
    let flags = access | OFlags::CLOEXEC;
    let file = match PROC.get() {
        Some(proc) => rustix::fs::openat(proc, format!("{pid}/mem"), flags, Mode::empty()),
        None => rustix::fs::open(format!("/proc/{pid}/mem"), flags, Mode::empty()),
    };
    file.ok().map(File::from)
}
