//! Synchronises a whole file system with its disk (syncfs(2)), in a child process.
//!
//! On a busy disk, that takes minutes and cannot be interrupted, and a process does not end before
//! all its threads do. So the end of a build would have to wait for data that other programs have
//! written. The child process waits instead. It may outlive this process, and has nothing open but
//! the directory. It shares the memory of this process, because a copy would cost a page fault for
//! each page that is written afterwards, several times a second.
#![allow(unsafe_code)]

use std::fs::File;
use std::io;
use std::mem::MaybeUninit;
use std::os::fd::{AsRawFd, BorrowedFd};
use std::ptr;

use mesh_protocol::limits::SYNC_NAME;
use rustix::process::{Pid, WaitOptions, waitpid};

const STACK_BYTES: usize = 64 * 1024;

/// Returns when all data written to the file system of this directory is on its disk.
pub(crate) fn sync_file_system(directory: &File) -> io::Result<()> {
    let mut stack = Box::new_uninit_slice(STACK_BYTES / size_of::<u128>());
    // SAFETY: the stack is freed only after the child has ended.
    let ended = unsafe { spawn(directory, &mut stack) }.map(|child| {
        loop {
            match waitpid(Some(child), WaitOptions::empty()) {
                Err(rustix::io::Errno::INTR) => {}
                ended => break ended.ok().flatten(),
            }
        }
    });
    match ended.flatten().and_then(|(_, status)| status.exit_status()) {
        Some(0) => Ok(()),
        Some(code) => Err(io::Error::from_raw_os_error(code)),
        // The child could not be created, or was killed.
        None => Ok(rustix::fs::syncfs(directory)?),
    }
}

/// Starts the child process. `stack` has to outlive it.
unsafe fn spawn(directory: &File, stack: &mut [MaybeUninit<u128>]) -> Option<Pid> {
    let top = stack.as_mut_ptr_range().end.cast();
    let descriptor = ptr::without_provenance_mut(directory.as_raw_fd() as usize);
    let flags = libc::CLONE_VM | libc::SIGCHLD;
    let (mut all, mut before) = (MaybeUninit::uninit(), MaybeUninit::uninit());
    // SAFETY: the child has its own stack, and only makes system calls. No signal handler runs in it. It may set the
    // `errno` of this thread, which does not use it while it waits.
    let child = unsafe {
        libc::sigfillset(all.as_mut_ptr());
        libc::pthread_sigmask(libc::SIG_SETMASK, all.as_ptr(), before.as_mut_ptr());
        let child = libc::clone(sync_in_child, top, flags, descriptor);
        libc::pthread_sigmask(libc::SIG_SETMASK, before.as_ptr(), ptr::null_mut());
        child
    };
    Pid::from_raw(child.max(0))
}

/// Returns the number of the error, which becomes the exit status. Linux has numbers up to 133, which fit.
extern "C" fn sync_in_child(directory: *mut libc::c_void) -> libc::c_int {
    let directory = directory.addr() as libc::c_int;
    // SAFETY: the name and the descriptor are valid, and the child has its own table of descriptors.
    unsafe {
        libc::prctl(libc::PR_SET_NAME, SYNC_NAME.as_ptr());
        // Closes the pipes of this process, so that their readers do not wait for the child.
        let is_alone = libc::dup2(directory, 0) == 0
            && libc::syscall(libc::SYS_close_range, 1, libc::c_uint::MAX, 0) == 0;
        let directory = BorrowedFd::borrow_raw(if is_alone { 0 } else { directory });
        rustix::fs::syncfs(directory).err().map_or(0, |error| error.raw_os_error())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sync_reports_its_result() {
        let place = tempfile::tempdir().unwrap();
        sync_file_system(&File::open(place.path()).unwrap()).unwrap();
        // A pipe is on no disk with pending data, which is fine, too.
        let (reader, _writer) = std::io::pipe().unwrap();
        sync_file_system(&File::from(std::os::fd::OwnedFd::from(reader))).unwrap();
    }

    /// Each call returns the status of its own child.
    #[test]
    fn several_threads_can_sync_at_once() {
        let place = tempfile::tempdir().unwrap();
        let directory = &File::open(place.path()).unwrap();
        std::thread::scope(|scope| {
            let threads: Vec<_> =
                (0..8).map(|_| scope.spawn(|| sync_file_system(directory))).collect();
            threads.into_iter().for_each(|thread| thread.join().unwrap().unwrap());
        });
    }
}
