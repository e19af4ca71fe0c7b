//! The mapper: a library that makes a directory the root of a program, without any help from the kernel.
//!
//! The loader of the job's own glibc starts it as an auditor (rtld-audit(7)), before any code of the program. It then
//! finds the [`libraries`] in the root, and replaces the [`functions`] of libc that take a path. The program sees only
//! its own variables. What it cannot map, it reports, and ends the job.
//!
//! Non-goal: security. A program that wants to leave its root can do so.
#![no_std]
#![no_builtins]
#![allow(unsafe_code)] // System calls, the tables of the loader, and the code of libc.

mod calls;
mod functions;
mod libraries;
mod memory;
mod names;
mod numbers;
mod objects;
mod paths;
mod programs;
mod sys;

use core::cell::UnsafeCell;

use names::{DECLINED, ROOT, STARTED};
use numbers::{EXIT_GROUP, KILL, SYMLINK};
use objects::Object;
use paths::Job;
use sys::{Failure, File, Text, call, parent_of, text_at};

/// Flag with which the loader asks for a library before it has searched any directory.
const LA_SER_ORIG: u32 = 1;
const SIGKILL: usize = 9;

/// A value that changes only before the program runs, or under the lock of the loader.
struct OfLoader<T>(UnsafeCell<T>);

// SAFETY: see above.
unsafe impl<T> Sync for OfLoader<T> {}

static JOB: OfLoader<Job> =
    OfLoader(UnsafeCell::new(Job { root: Text::EMPTY, program: Text::EMPTY }));

/// Value of `LD_LIBRARY_PATH` at the start.
static SEARCH: OfLoader<&[u8]> = OfLoader(UnsafeCell::new(b""));

/// Path of the last library that was found.
static FOUND: OfLoader<Text> = OfLoader(UnsafeCell::new(Text::EMPTY));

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
        *JOB.0.get() = Job { root, program };
        let count = programs::list_at(variables).len().saturating_sub(1);
        calls::write(variables + count * size_of::<usize>(), size_of::<usize>(), &[0; 8])?;
        let mut values = programs::list_at(variables).iter().map(|it| text_at(*it));
        let search = values.find_map(|it| it.strip_prefix(b"LD_LIBRARY_PATH="));
        *SEARCH.0.get() = search.unwrap_or_default();
    }
    job().report(STARTED.as_bytes())
}

/// Accepts the loader's version of the interface.
#[unsafe(no_mangle)]
pub extern "C" fn la_version(version: u32) -> u32 {
    version
}

/// Returns the path of a library that an object asks for.
///
/// # Safety
///
/// Only the loader may call it.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn la_objsearch(name: usize, user: *const usize, flag: u32) -> usize {
    if flag != LA_SER_ORIG {
        return name;
    }
    // SAFETY: the loader passes a text and the cookie of an object, which is its address. It has copied the last result.
    unsafe {
        let (user, found) = (&*core::ptr::with_exposed_provenance(*user), &mut *FOUND.0.get());
        *found = match libraries::find(job(), text_at(name), user, *SEARCH.0.get()) {
            Err(Failure::Errno(_)) => or_decline(Text::of(&[&job().root, b"/proc/missing"])),
            other => or_decline(other),
        };
        found.address()
    }
}

/// Reports a library that was mapped, and gives it the job's name for its path.
///
/// # Safety
///
/// Only the loader may call it.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn la_objopen(object: usize) -> u32 {
    // SAFETY: the loader passes an object.
    let object: &Object = unsafe { &*core::ptr::with_exposed_provenance(object) };
    let path = or_decline(Text::of(&[object.path()]));
    let Some(inside) = job().inside(&path) else {
        // The loader itself, the program, and the library of the kernel.
        let is_first = path.is_empty() || path.ends_with(programs::LOADER.as_bytes());
        return if is_first || !path.contains(&b'/') {
            0
        } else {
            decline("loads a library through /proc")
        };
    };
    or_decline(job().report(&path));
    if inside.ends_with(b"/libc.so.6") {
        or_decline(functions::replace(object));
    }
    // SAFETY: the name belongs to the object, and becomes shorter.
    or_decline(unsafe {
        calls::write(object.name, path.len(), &or_decline(Text::of(&[inside, b"\0"])))
    });
    0
}
