//! Starts the first program of a job with the code with which the mapper starts all others.
#![allow(unsafe_code)] // System calls.

use std::ffi::{CStr, CString};
use std::path::Path;

use rustix::io::Errno;

use crate::engine::ipc::{Step, StepError};

/// The parts of the mapper that its engine needs too.
#[cfg(target_arch = "x86_64")]
#[path = "../../../mapper"]
#[allow(dead_code)] // The library uses the rest.
mod mapper {
    use super::super::names;

    mod numbers;
    pub(super) mod paths;
    pub(super) mod programs;
    pub(super) mod sys;
}

/// Executes a program of the job with this root. Returns only after a failure.
#[cfg(target_arch = "x86_64")]
pub(super) fn exec(root: &str, path: &CStr, words: &[CString], variables: &[CString]) -> Errno {
    use mapper::sys::{Failure, Text};
    let Ok(text) = Text::of(&[root.as_bytes()]) else { return Errno::NAMETOOLONG };
    let job = mapper::paths::Job { root: text, program: Text::EMPTY, logs_lookups: false };
    let lists = [words, variables].map(crate::engine::process::pointers);
    let [words, variables] = lists.each_ref().map(|it| it.as_ptr().expose_provenance());
    // SAFETY: both lists have texts, end with a null pointer, and live until the call returns.
    let Err(failure) =
        unsafe { mapper::programs::execute(&job, path.to_bytes(), words, variables) };
    match failure {
        Failure::Errno(number) => Errno::from_raw_os_error(number),
        Failure::Unmapped(what) => {
            let link = Path::new(root).with_file_name(super::names::DECLINED);
            // If that fails, the job fails, and its requester runs it again.
            let _ = std::os::unix::fs::symlink(what, link);
            Errno::NOEXEC
        }
    }
}

#[cfg(not(target_arch = "x86_64"))]
pub(super) fn exec(_: &str, _: &CStr, _: &[CString], _: &[CString]) -> Errno {
    Errno::NOEXEC
}

/// Tries what the mapper does with the code of libc: it changes a private copy, and makes that executable.
pub(super) fn check(library: &Path) -> Result<(), StepError> {
    use rustix::mm::{MapFlags, MprotectFlags, ProtFlags, mmap, mprotect, munmap};
    if cfg!(not(target_arch = "x86_64")) {
        return Err(Errno::NOEXEC).step("map paths on another processor than x86-64");
    }
    let file = std::fs::File::open(library).step("open the mapper")?;
    let writable = ProtFlags::READ | ProtFlags::WRITE;
    // SAFETY: the mapping is new and private, and nothing else uses it.
    let changed = unsafe {
        mmap(std::ptr::null_mut(), 1, writable, MapFlags::PRIVATE, file, 0).and_then(|start| {
            start.cast::<u8>().write_volatile(0);
            mprotect(start, 1, MprotectFlags::READ | MprotectFlags::EXEC).and(munmap(start, 1))
        })
    };
    changed.step("change the code of a library in memory")
}
