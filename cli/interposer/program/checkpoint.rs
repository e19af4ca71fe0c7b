//! Checkpoints of `make`: copies of its process that sleep until a rollback needs them.
//!
//! The supervisor decides when a copy is made, and when it continues. The original then only waits for the copy, and
//! ends like it, so that its parent notices nothing.

use core::ffi::{CStr, c_char, c_int};
use core::ptr::null_mut;
use core::sync::atomic::{AtomicI32, Ordering};

use crate::question::{CHECKPOINT, CHECKPOINT_NAME, DESCRIPTORS, ENDS, RESUME, STARTS};
use crate::recursion::Texts;
use crate::syscall::call_six;

/// `sigset_t` of glibc.
type Signals = [u64; 16];

const CLONE: usize = if cfg!(target_arch = "x86_64") { 56 } else { 220 };
const EXECVE: usize = if cfg!(target_arch = "x86_64") { 59 } else { 221 };

const SIGHUP: c_int = 1;
const SIGINT: c_int = 2;
const SIGQUIT: c_int = 3;
const SIGKILL: c_int = 9;
const SIGPIPE: c_int = 13;
const SIGTERM: c_int = 15;
/// The real-time signal that wakes a copy.
const WAKE: c_int = 60;

const SIG_DFL: usize = 0;
const SIG_IGN: usize = 1;
const SIG_SETMASK: c_int = 2;
const PR_SET_PDEATHSIG: c_int = 1;
const PR_SET_NAME: c_int = 15;
const PR_GET_NAME: c_int = 16;
const F_GETFL: c_int = 3;
const O_ACCMODE: c_int = 3;
const SEEK_SET: c_int = 0;
const SEEK_CUR: c_int = 1;
const WALL: c_int = 0x4000_0000;
const EINTR: c_int = 4;

/// Exit code of a `make` that has failed.
const FAILED: c_int = 2;

/// The process of the copy, or 0.
static COPY: AtomicI32 = AtomicI32::new(0);

/// glibc calls the functions in this list at the end of exit(3).
#[used]
#[unsafe(link_section = ".fini_array")]
static END: extern "C" fn() = before_end;

unsafe extern "C" {
    static environ: Texts;
    safe fn _exit(code: c_int) -> !;
    safe fn getpid() -> c_int;
    safe fn getppid() -> c_int;
    safe fn kill(pid: c_int, signal: c_int) -> c_int;
    safe fn lseek(descriptor: c_int, offset: i64, whence: c_int) -> i64;
    safe fn sigprocmask(how: c_int, new: &Signals, old: Option<&mut Signals>) -> c_int;
    safe fn waitpid(pid: c_int, status: &mut c_int, options: c_int) -> c_int;
    fn execvpe(file: *const c_char, arguments: Texts, environment: Texts) -> c_int;
    fn fcntl(descriptor: c_int, command: c_int, ...) -> c_int;
    fn prctl(option: c_int, ...) -> c_int;
    fn signal(signal: c_int, handler: usize) -> usize;
    fn sigwaitinfo(signals: &Signals, about: *mut u8) -> c_int;
}

/// Follows the supervisor's answer before a command starts.
pub(crate) fn before_start() {
    // A copy that continues needs a copy of its own for the next rollback.
    while ask(STARTS) == CHECKPOINT && copy() {}
}

/// Waits until no rollback can need the copy.
extern "C" fn before_end() {
    if COPY.load(Ordering::Relaxed) > 0 {
        ask(ENDS);
        discard();
    }
}

/// `make` calls this function to start again after it has made a makefile.
///
/// # Safety
///
/// The conditions of execvp(3) apply.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn execvp(file: *const c_char, arguments: Texts) -> c_int {
    before_end();
    // SAFETY: the caller ensures the conditions.
    unsafe { execvpe(file, arguments, environ) }
}

/// Returns the answer, unless the copy has to continue.
fn ask(question: &CStr) -> isize {
    loop {
        // SAFETY: the kernel reads only the path.
        match unsafe { call_six(EXECVE, [question.as_ptr().addr(), 0, 0, 0, 0, 0]) } {
            RESUME => resume(),
            error if error == -EINTR as isize => {}
            answer => return answer,
        }
    }
}

/// Replaces the copy. Returns true in the new copy, once that has to continue.
fn copy() -> bool {
    discard();
    // Both processes share the positions in their makefiles and directories.
    let mut positions = [-1; DESCRIPTORS];
    for (position, descriptor) in positions.iter_mut().zip(0..) {
        // SAFETY: this command takes no argument.
        if unsafe { fcntl(descriptor, F_GETFL) } & O_ACCMODE == 0 {
            *position = lseek(descriptor, 0, SEEK_CUR);
        }
    }
    let (mut blocked, mut name, original) = ([0; 16], [0_u8; 16], getpid());
    sigprocmask(SIG_SETMASK, &[!0; 16], Some(&mut blocked));
    // SAFETY: names have at most 16 bytes. The supervisor has checked that this process has a single thread.
    let copy = unsafe {
        prctl(PR_GET_NAME, name.as_mut_ptr());
        prctl(PR_SET_NAME, CHECKPOINT_NAME.as_ptr());
        // Unlike fork(2), this hides the child from wait(2). After a signal, `make` may wait until it has no child.
        let copy = call_six(CLONE, [0; 6]) as c_int;
        if copy == 0 {
            sleep(original);
        }
        prctl(PR_SET_NAME, name.as_ptr());
        copy
    };
    sigprocmask(SIG_SETMASK, &blocked, None);
    match copy {
        0 => positions
            .iter()
            .zip(0..)
            .for_each(|(at, descriptor)| _ = lseek(descriptor, *at, SEEK_SET)),
        1.. => COPY.store(copy, Ordering::Relaxed),
        _ => _ = ask(ENDS),
    }
    copy == 0
}

/// Waits for [`WAKE`]. This process ends with the original.
fn sleep(original: c_int) {
    let mut wake = [0; 16];
    wake[0] = 1 << (WAKE - 1);
    // SAFETY: the first call takes a number, and the second accepts a null pointer.
    unsafe {
        if prctl(PR_SET_PDEATHSIG, SIGKILL as usize) != 0 || getppid() != original {
            _exit(FAILED);
        }
        while sigwaitinfo(&wake, null_mut()) != WAKE {}
    }
}

fn discard() {
    let copy = COPY.swap(0, Ordering::Relaxed);
    if copy > 0 {
        kill(copy, SIGKILL);
        waitpid(copy, &mut 0, WALL);
    }
}

extern "C" fn forward(number: c_int) {
    kill(COPY.load(Ordering::Relaxed), number);
}

/// Wakes the copy, and ends as it does.
fn resume() -> ! {
    let (copy, mut status) = (COPY.load(Ordering::Relaxed), FAILED << 8);
    if copy <= 0 {
        _exit(FAILED);
    }
    // SAFETY: the handler only sends a signal.
    unsafe {
        // The first three go to the whole process group.
        [SIGHUP, SIGINT, SIGQUIT].iter().for_each(|it| _ = signal(*it, SIG_IGN));
        [SIGPIPE, SIGTERM].iter().for_each(|it| _ = signal(*it, forward as *const () as usize));
    }
    sigprocmask(SIG_SETMASK, &[0; 16], None);
    kill(copy, WAKE);
    // SAFETY: libc returns a valid pointer to the error number of this thread.
    while waitpid(copy, &mut status, WALL) < 0 && unsafe { *crate::__errno_location() } == EINTR {}
    if let number @ 1.. = status & 0x7f {
        // SAFETY: this installs no function.
        unsafe { signal(number, SIG_DFL) };
        kill(getpid(), number);
        _exit(FAILED);
    }
    _exit(status >> 8)
}
