//! Passes the `stat` preload on to each `make` that a `make` starts directly, as those of Kbuild and CMake do.
//!
//! No other program may get the library. The path of the new program must therefore be the one by which this process was
//! started. GNU make has used posix_spawn(3), with the result of its own search in `PATH`, since version 4.3.

use core::ffi::{c_char, c_int, c_ulong, c_void};
use core::ptr::{null_mut, without_provenance_mut};
use core::sync::atomic::{AtomicPtr, Ordering};

use crate::{PRELOAD, is_preload};

pub(crate) type Texts = *const *const c_char;
type Spawn = unsafe extern "C" fn(*mut c_int, *const c_char, Opaque, Opaque, Texts, Texts) -> c_int;
type Opaque = *const c_void;

const AT_EXECFN: c_ulong = 31;
const R_OK: c_int = 4;
const RTLD_NEXT: *mut c_void = without_provenance_mut(usize::MAX);

/// The variable that loaded this library, if it names no other one.
pub(crate) static VARIABLE: AtomicPtr<c_char> = AtomicPtr::new(null_mut());

// Before glibc 2.34, only programs with libdl have dlsym(3). Stable Rust has no weak references.
core::arch::global_asm!(
    ".weak dlsym",
    ".pushsection .data.rel.ro, \"aw\"",
    ".balign 8",
    ".globl DLSYM",
    ".hidden DLSYM",
    "DLSYM: .quad dlsym",
    ".popsection",
);

unsafe extern "C" {
    static DLSYM: Option<unsafe extern "C" fn(*mut c_void, *const c_char) -> Option<Spawn>>;
    fn access(path: *const c_char, mode: c_int) -> c_int;
    fn calloc(count: usize, size: usize) -> *mut *const c_char;
    fn free(memory: *mut *const c_char);
    fn getauxval(kind: c_ulong) -> *const c_char;
    fn posix_spawnp(
        _: *mut c_int,
        _: *const c_char,
        _: Opaque,
        _: Opaque,
        _: Texts,
        _: Texts,
    ) -> c_int;
    fn strcmp(left: *const c_char, right: *const c_char) -> c_int;
}

/// # Safety
///
/// The conditions of posix_spawn(3) apply.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn posix_spawn(
    pid: *mut c_int,
    path: *const c_char,
    actions: Opaque,
    attributes: Opaque,
    arguments: Texts,
    environment: Texts,
) -> c_int {
    crate::checkpoint::before_start();
    // SAFETY: the caller ensures the conditions, and both functions have the type `Spawn`.
    unsafe {
        let next = DLSYM.and_then(|dlsym| dlsym(RTLD_NEXT, c"posix_spawn".as_ptr()));
        // The paths of make and ninja contain a slash, so that the other function does not search either.
        let spawn = next.unwrap_or(posix_spawnp);
        let extended = if is_this_program(path) { with_library(environment) } else { null_mut() };
        let environment = if extended.is_null() { environment } else { extended };
        let result = spawn(pid, path, actions, attributes, arguments, environment);
        free(extended);
        result
    }
}

/// # Safety
///
/// `path` is a zero-terminated text.
unsafe fn is_this_program(path: *const c_char) -> bool {
    // SAFETY: the kernel's path is such a text, too.
    unsafe {
        let own = getauxval(AT_EXECFN);
        !own.is_null() && *own == b'/' as c_char && strcmp(own, path) == 0
    }
}

/// Returns an allocated copy of an environment, with [`VARIABLE`] at its end. Returns null if the makefile has set that
/// variable, or if the loader would not find the library any more.
///
/// # Safety
///
/// `environment` is null, or an array of pointers to zero-terminated texts that ends with a null pointer.
unsafe fn with_library(environment: Texts) -> *mut *const c_char {
    let variable = VARIABLE.load(Ordering::Relaxed);
    // SAFETY: no pointer after the null is used. The copy has room for the variable and a null pointer.
    unsafe {
        if variable.is_null()
            || environment.is_null()
            || access(variable.add(PRELOAD.len()), R_OK) != 0
        {
            return null_mut();
        }
        let mut count = 0;
        while !(*environment.add(count)).is_null() {
            if is_preload((*environment.add(count)).cast()) {
                return null_mut();
            }
            count += 1;
        }
        let copy = calloc(count + 2, size_of::<*const c_char>());
        if !copy.is_null() {
            copy.copy_from_nonoverlapping(environment, count);
            *copy.add(count) = variable;
        }
        copy
    }
}
