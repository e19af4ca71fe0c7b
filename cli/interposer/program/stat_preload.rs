//! The `stat` preload: a library that `mesh` preloads into the `make` or `ninja` that it starts.
//!
//! The filter of a build reports each `stat` call, because a call for a placeholder must wait.
//! `make` checks some ten thousand files and never has to wait, but each report costs 10 us. A
//! filter does not know the caller, but it sees all six argument registers, of which such a call
//! uses four. This library therefore replaces libc's `stat` functions. Its versions make the same
//! call with [`mark::MARK`] in an unused register, and the filter lets that pass. They repeat it without the
//! mark if the file may be a placeholder, whose time only the supervisor knows.
//!
//! The child processes of `make` must not do this, nor see the library. It therefore removes itself
//! from the environment before `main`, and marks nothing if that fails. Only another `make` gets it too
//! ([`recursion`]).
//!
//! The library also makes the [`checkpoint`]s of a build.
#![no_std]
#![no_builtins]
#![allow(unsafe_code)] // Functions of libc, the initial environment, and a system call.

mod checkpoint;
mod mark;
mod question;
mod recursion;
mod syscall;

use core::ffi::{c_char, c_int, c_void};
use core::sync::atomic::{AtomicBool, Ordering};

#[cfg(target_arch = "x86_64")]
const NEWFSTATAT: usize = 262;
#[cfg(target_arch = "aarch64")]
const NEWFSTATAT: usize = 79;

const AT_FDCWD: usize = -100_isize as usize;
const AT_SYMLINK_NOFOLLOW: usize = 0x100;
const EINVAL: c_int = 22;

/// Versions of `struct stat` that `__xstat` accepts. On these architectures, they have the same
/// layout.
const VERSIONS: core::ops::RangeInclusive<c_int> = 0..=1;

/// Positions of `st_size` and `st_mtime` in `struct stat`, in words of 8 bytes, on both architectures.
const SIZE_AT: usize = 6;
const MODIFIED_AT: usize = 11;

const PRELOAD: &[u8] = b"LD_PRELOAD=";

/// True if this library has removed itself from the environment.
static IS_ALONE: AtomicBool = AtomicBool::new(false);

unsafe extern "C" {
    /// Function of the program's libc: `errno` belongs to the thread.
    fn __errno_location() -> *mut c_int;
}

#[panic_handler]
fn panic(_: &core::panic::PanicInfo<'_>) -> ! {
    loop {}
}

/// glibc calls the functions in this list before `main`, with the arguments of `main`.
#[used]
#[unsafe(link_section = ".init_array")]
static START: unsafe extern "C" fn(c_int, *mut *mut u8, *mut *mut u8) = start;

/// # Safety
///
/// The arguments are those of `main`, or arbitrary, because other libcs pass none.
unsafe extern "C" fn start(count: c_int, arguments: *mut *mut u8, environment: *mut *mut u8) {
    // This is the kernel's layout (System V ABI, "process initialization").
    let is_start = usize::try_from(count)
        .is_ok_and(|count| count > 0 && arguments.wrapping_add(count + 1) == environment);
    // SAFETY: this is the environment of a process that still has a single thread.
    if is_start && unsafe { leave(environment) } {
        IS_ALONE.store(true, Ordering::Relaxed);
    }
}

/// Removes this library, which is the last one, from `LD_PRELOAD`. Returns false if the variable is
/// not set.
///
/// # Safety
///
/// `variable` points to an array of pointers to zero-terminated texts, which ends with a null
/// pointer. Nothing else uses them.
unsafe fn leave(mut variable: *mut *mut u8) -> bool {
    // SAFETY: no pointer after the null is used, and no text is read past its end.
    unsafe {
        while !(*variable).is_null() {
            let text = *variable;
            if !is_preload(text) {
                variable = variable.add(1);
                continue;
            }
            let (mut at, mut last) = (text, None);
            while *at != 0 {
                if *at == b':' {
                    last = Some(at);
                }
                at = at.add(1);
            }
            match last {
                // Keep the libraries that the user preloads.
                Some(end) => *end = 0,
                None => {
                    recursion::VARIABLE.store(text.cast(), Ordering::Relaxed);
                    remove(variable);
                }
            }
            return true;
        }
    }
    false
}

/// # Safety
///
/// `text` ends with a zero.
unsafe fn is_preload(text: *const u8) -> bool {
    // SAFETY: the comparison ends at that zero.
    PRELOAD.iter().enumerate().all(|(i, byte)| unsafe { *text.add(i) } == *byte)
}

/// # Safety
///
/// The conditions of [`leave`] apply, and the variable is not the null pointer.
unsafe fn remove(mut variable: *mut *mut u8) {
    // SAFETY: see [`leave`].
    unsafe {
        while !(*variable).is_null() {
            *variable = *variable.add(1);
            variable = variable.add(1);
        }
    }
}

/// # Safety
///
/// The conditions of stat(2) apply. The kernel writes libc's layout, which is the same on both
/// architectures.
unsafe fn stat_at(path: *const c_char, found: *mut c_void, flags: usize) -> c_int {
    let mut arguments = [AT_FDCWD, path.addr(), found.expose_provenance(), flags, 0, 0];
    if IS_ALONE.load(Ordering::Relaxed) {
        arguments[mark::ARGUMENT] = mark::MARK as usize;
    }
    // SAFETY: the caller ensures the conditions.
    let mut result = unsafe { syscall::call_six(NEWFSTATAT, arguments) };
    // SAFETY: the kernel has filled the structure if the call has succeeded.
    let word = |at: usize| unsafe { *found.cast::<u64>().add(at) };
    if result == 0
        && word(MODIFIED_AT) < mark::BACKDATED_BEFORE_S
        && word(SIZE_AT) <= mark::PLACEHOLDER_BYTES_MAX
    {
        arguments[mark::ARGUMENT] = 0;
        // SAFETY: as above.
        result = unsafe { syscall::call_six(NEWFSTATAT, arguments) };
    }
    if result < 0 { fail(-result as c_int) } else { 0 }
}

fn fail(error: c_int) -> c_int {
    // SAFETY: libc returns a valid pointer to the error number of this thread.
    unsafe { *__errno_location() = error };
    -1
}

/// Defines functions like stat(3), and their equivalents for programs linked with a glibc before
/// 2.33.
macro_rules! stat_functions {
    ($($name:ident, $old:ident: $flags:expr;)*) => {$(
        /// # Safety
        ///
        /// The conditions of stat(2) apply.
        #[unsafe(no_mangle)]
        pub unsafe extern "C" fn $name(path: *const c_char, found: *mut c_void) -> c_int {
            // SAFETY: the caller ensures the conditions.
            unsafe { stat_at(path, found, $flags) }
        }

        /// # Safety
        ///
        /// The conditions of stat(2) apply.
        #[unsafe(no_mangle)]
        pub unsafe extern "C" fn $old(
            version: c_int,
            path: *const c_char,
            found: *mut c_void,
        ) -> c_int {
            if !VERSIONS.contains(&version) {
                return fail(EINVAL);
            }
            // SAFETY: the caller ensures the conditions.
            unsafe { stat_at(path, found, $flags) }
        }
    )*};
}

stat_functions! {
    stat, __xstat: 0;
    stat64, __xstat64: 0;
    lstat, __lxstat: AT_SYMLINK_NOFOLLOW;
    lstat64, __lxstat64: AT_SYMLINK_NOFOLLOW;
}
