//! The mapper: a library that makes a directory the root of a program, without any help from the kernel.
//!
//! The loader of the job's own glibc starts it as an auditor (rtld-audit(7)), before any code of the program. It then
//! leads the system calls of the loader and of the program through its [`gate`]. All further [`code`] needs such a call
//! to become executable, and gets the same detours. A call passes if it is known to be harmless, and is answered if the
//! mapper knows [how](calls). For any other, the mapper reports the reason, and ends the job.
//!
//! Non-goal: security. A program that wants to leave its root can do so.
#![no_std]
#![no_builtins]
#![allow(unsafe_code)] // System calls, the tables of the loader, and the code of programs.

mod calls;
mod code;
mod gate;
mod identity;
mod lookups;
mod memory;
mod names;
mod numbers;
mod paths;
mod programs;
mod questions;
mod sys;

use core::cell::UnsafeCell;

use names::{CALL_COUNT, CALLS, DECLINED, LOOKUPS, ROOT, STARTED};
use numbers::{ACCESS, EXIT_GROUP, KILL, SYMLINK};
use paths::Job;
use sys::{Failure, File, Text, call, parent_of, text_at};

const ENOSYS: u8 = 38;
const SIGKILL: usize = 9;

/// A value that changes only before the program runs.
struct OfLoader<T>(UnsafeCell<T>);

// SAFETY: see above.
unsafe impl<T> Sync for OfLoader<T> {}

static JOB: OfLoader<Job> =
    OfLoader(UnsafeCell::new(Job { root: Text::EMPTY, program: Text::EMPTY, logs_lookups: false }));

/// Content of [`CALLS`].
static TREATMENTS: OfLoader<[u8; CALL_COUNT]> = OfLoader(UnsafeCell::new([0; CALL_COUNT]));

fn treatment_of(number: usize) -> u8 {
    // SAFETY: only `begin` changes it, before any other function runs.
    unsafe { &*TREATMENTS.0.get() }.get(number).copied().unwrap_or(ENOSYS)
}

fn job() -> &'static Job {
    // SAFETY: only `begin` changes it, before any other function runs.
    unsafe { &*JOB.0.get() }
}

#[panic_handler]
fn panic(_: &core::panic::PanicInfo<'_>) -> ! {
    decline("makes a call that the mapper does not understand")
}

/// Reports why the job has to run elsewhere, and ends all its processes.
fn decline(what: &str) -> ! {
    // A link needs no descriptor, of which the job may have none left.
    if let (Ok(reason), Ok(link)) = (Text::of(&[what.as_bytes()]), job().file(DECLINED)) {
        // SAFETY: both are texts.
        let _ = unsafe { call(SYMLINK, &[reason.address(), link.address()]) };
    }
    loop {
        // SAFETY: the calls take no pointers.
        let _ = unsafe { call(KILL, &[0, SIGKILL]).and(call(EXIT_GROUP, &[1])) };
    }
}

fn or_decline<T>(result: Result<T, Failure>) -> T {
    result.unwrap_or_else(|failure| match failure {
        Failure::Unmapped(what) => decline(what),
        Failure::Errno(_) => decline("starts a program in which the mapper cannot read /proc"),
    })
}

/// glibc calls the functions in this list with the arguments of `main`.
#[used]
#[unsafe(link_section = ".init_array")]
static START: unsafe extern "C" fn(i32, usize, usize) = start;

unsafe extern "C" fn start(_: i32, _: usize, variables: usize) {
    // SAFETY: glibc passes the list of the variables, and nothing else of this library runs yet.
    or_decline(unsafe { begin(variables) });
}

/// Finds the job in the words with which [`programs`] has started the loader.
unsafe fn begin(variables: usize) -> Result<(), Failure> {
    let words = File::open(&Text::of(&[b"/proc/self/cmdline"])?)?;
    let program = words.text(0)?;
    let library = words.text(program.len() + "\0--audit\0".len())?;
    let root = Text::of(&[parent_of(&library), b"/", ROOT.as_bytes()])?;
    // SAFETY: the caller ensures the conditions.
    unsafe {
        let found = Job { root, program, logs_lookups: false };
        let logs_lookups = call(ACCESS, &[found.file(LOOKUPS)?.address(), 0]).is_ok();
        *JOB.0.get() = Job { logs_lookups, ..found };
        let count = programs::list_at(variables).len().saturating_sub(1);
        calls::write(variables + count * size_of::<usize>(), size_of::<usize>(), &[0; 8])?;
        identity::assume(variables + (count + 2) * size_of::<usize>())?;
        job().report(STARTED)?;
        *TREATMENTS.0.get() = File::open(&job().file(CALLS)?)?.read(0)?;
        code::adopt(job())
    }
}

/// Accepts the loader's version of the interface.
#[unsafe(no_mangle)]
pub extern "C" fn la_version(version: u32) -> u32 {
    version
}

/// Gives a library the job's name for its path. `$ORIGIN` of the program is a path of the machine.
///
/// # Safety
///
/// Only the loader may call it.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn la_objopen(object: *const [usize; 2]) -> u32 {
    // SAFETY: the second field of `struct link_map` is the name, which belongs to it, and becomes shorter.
    unsafe {
        let [_, name] = *object;
        if let Some(inside) = job().inside(text_at(name)) {
            let inside = or_decline(Text::of(&[inside, b"\0"]));
            or_decline(calls::write(name, inside.len(), &inside));
        }
    }
    0
}
