//! Replaces the functions of glibc that make a system call about a path, an owner or a process group.
//!
//! Each gets a jump at its beginning. That also reaches the calls that glibc makes for itself, such as those for
//! locales, time zones and `fopen`, which a preloaded library would miss.

use core::sync::atomic::{AtomicUsize, Ordering};

use super::calls::{self, Answer, Arguments, EMPTY_PATH, NOFOLLOW, status_of, write};
use super::numbers::*;
use super::objects::Object;
use super::sys::{AT_FDCWD, EINVAL, Failure, call, text_at};
use super::{decline, job};

/// Any function of up to six integer arguments.
type Function = unsafe extern "C" fn(usize, usize, usize, usize, usize, usize) -> isize;

const PAGE: usize = 4096;
const READ_AND_WRITE: usize = 0x3;
const READ_AND_EXECUTE: usize = 0x5;

const ENOMEM: Failure = Failure::Errno(12);
const EOPNOTSUPP: Failure = Failure::Errno(95);

/// Addresses of `__errno_location` and of `reallocarray` in the program's libc.
static ERRNO: AtomicUsize = AtomicUsize::new(0);
static ALLOCATE: AtomicUsize = AtomicUsize::new(0);

/// Builds the table of replacements from names and either a call with the same arguments, or an expression.
macro_rules! functions {
    ($($names:literal => $number:ident $(($($argument:pat),*) $answer:expr)?;)*) => {
        [$(($names, {
            unsafe extern "C" fn function(a: usize, b: usize, c: usize, d: usize, e: usize, f: usize) -> isize {
                // SAFETY: the program ensures the conditions of the replaced function.
                finish(unsafe { functions!(@answer [a, b, c, d, e, f] $number $(($($argument),*) $answer)?) })
            }
            function as Function
        })),*]
    };
    (@answer $arguments:tt $number:ident) => { answer($number, &$arguments) };
    (@answer $arguments:tt $with:ident ($($argument:pat),*) $answer:expr) => {{
        let [$($argument,)* ..] = $arguments;
        $answer
    }};
}

const FUNCTIONS: &[(&str, Function)] = &functions! {
    "open open64 __open_nocancel __open64_nocancel" => OPEN; "openat openat64" => OPENAT; "creat creat64" => CREAT;
    "openat2" => OPENAT2; "stat stat64" => STAT; "lstat lstat64" => LSTAT; "fstat fstat64" => FSTAT;
    "fstatat fstatat64" => FSTATAT; "statx" => STATX; "statfs statfs64" => STATFS; "access" => ACCESS;
    "readlink" => READLINK; "readlinkat" => READLINKAT; "chdir" => CHDIR; "mkdir" => MKDIR; "mkdirat" => MKDIRAT;
    "mknodat" => MKNODAT; "rmdir" => RMDIR; "unlink" => UNLINK; "unlinkat" => UNLINKAT; "rename" => RENAME;
    "renameat" => RENAMEAT; "link" => LINK; "linkat" => LINKAT; "symlink" => SYMLINK; "symlinkat" => SYMLINKAT;
    "chmod" => CHMOD; "fchmod" => FCHMOD; "chown" => CHOWN; "lchown" => LCHOWN; "fchown" => FCHOWN;
    "fchownat" => FCHOWNAT; "truncate truncate64" => TRUNCATE; "utime" => UTIME; "utimes" => UTIMES;
    "futimesat" => FUTIMESAT; "utimensat" => UTIMENSAT; "getxattr" => GETXATTR; "lgetxattr" => LGETXATTR;
    "listxattr" => LISTXATTR; "llistxattr" => LLISTXATTR; "setxattr" => SETXATTR; "lsetxattr" => LSETXATTR;
    "removexattr" => REMOVEXATTR; "lremovexattr" => LREMOVEXATTR; "inotify_add_watch" => INOTIFY_ADD_WATCH;
    "name_to_handle_at" => NAME_TO_HANDLE_AT; "execve" => EXECVE; "execveat" => EXECVEAT; "socket" => SOCKET;
    "bind" => BIND; "connect" => CONNECT; "getuid" => GETUID; "geteuid" => GETEUID; "getgid" => GETGID;
    "getegid" => GETEGID; "uname" => UNAME; "kill" => KILL; "setpgid" => SETPGID; "setsid" => SETSID;
    "shmget" => SHMGET; "semget" => SEMGET; "msgget" => MSGGET; "mq_open" => MQ_OPEN; "ptrace" => PTRACE;
    "chroot" => CHROOT; "prctl" => PRCTL; "mount" => MOUNT; "unshare" => UNSHARE;
    "__xstat __xstat64" => with(_, path, to) answer(STAT, &[path, to]);
    "__lxstat __lxstat64" => with(_, path, to) answer(LSTAT, &[path, to]);
    "__fxstat __fxstat64" => with(_, file, to) answer(FSTAT, &[file, to]);
    "__fxstatat __fxstatat64" => with(_, at, path, to, flags) answer(FSTATAT, &[at, path, to, flags]);
    "futimens" => with(file, times) answer(UTIMENSAT, &[file, 0, times]);
    "futimes" => with(file, times) answer(FUTIMESAT, &[file, 0, times]);
    "fexecve" => with(file, words, variables) answer(EXECVEAT, &[file, c"".as_ptr() as usize, words, variables, EMPTY_PATH]);
    "renameat2" => with(a, b, c, d, flags) answer(if flags as u32 == 0 { RENAMEAT } else { RENAMEAT2 }, &[a, b, c, d, flags]);
    "faccessat" => with(at, path, mode, flags) unless_link(FACCESSAT, [at, path, mode, flags], Ok(0));
    "fchmodat" => with(at, path, mode, flags) unless_link(FCHMODAT, [at, path, mode, flags], Err(EOPNOTSUPP));
    "getcwd" => with(to, size) Ok(working_directory(to, size).unwrap_or_else(|it| (finish(Err(it)) + 1) as usize));
    "lutimes scandirat scandirat64 __xmknod __xmknodat" => with(_) refuse();
};

unsafe fn answer(number: usize, arguments: &[usize]) -> Answer {
    let arguments: Arguments = core::array::from_fn(|at| arguments.get(at).copied().unwrap_or(0));
    // SAFETY: the caller ensures the conditions.
    unsafe { calls::answer(job(), number, arguments) }
}

unsafe fn refuse() -> Answer {
    Err(Failure::Unmapped("calls a rare function of libc"))
}

/// Makes a call whose flags older kernels lack, or gives the answer for a link that it must not follow.
unsafe fn unless_link(
    number: usize,
    [at, path, mode, flags]: [usize; 4],
    of_link: Answer,
) -> Answer {
    // SAFETY: the caller ensures the conditions.
    unsafe {
        let is_link =
            || Ok(status_of(at, &job().map(at as i32, text_at(path))?, NOFOLLOW)?.is_link());
        if flags & NOFOLLOW != 0 && is_link()? {
            of_link
        } else {
            answer(number, &[at, path, mode])
        }
    }
}

/// Does the work of getcwd(3), which allocates a buffer if it gets none.
unsafe fn working_directory(to: usize, size: usize) -> Answer {
    // SAFETY: the caller ensures the conditions. The address is that of `reallocarray`, which uses the program's allocator.
    unsafe {
        if to != 0 {
            return if size == 0 { Err(EINVAL) } else { answer(GETCWD, &[to, size]).map(|_| to) };
        }
        let allocate: Function = core::mem::transmute(ALLOCATE.load(Ordering::Relaxed));
        let path = job().absolute(AT_FDCWD, b"")?;
        let size = if size == 0 { path.len() + 1 } else { size };
        match allocate(0, size, 1, 0, 0, 0) as usize {
            0 => Err(ENOMEM),
            to => answer(GETCWD, &[to, size]).map(|_| to),
        }
    }
}

/// Replaces syscall(2), whose seventh argument is on the stack.
unsafe extern "C" fn by_number(
    number: usize,
    a: usize,
    b: usize,
    c: usize,
    d: usize,
    e: usize,
    f: usize,
) -> isize {
    // SAFETY: the program ensures the conditions of the call.
    finish(unsafe { calls::answer(job(), number, [a, b, c, d, e, f]) })
}

/// Returns the result of a function of libc, and sets `errno`.
fn finish(answer: Answer) -> isize {
    match answer {
        Ok(result) => result as isize,
        Err(Failure::Unmapped(what)) => decline(what),
        // SAFETY: the address is that of `__errno_location`, which returns the error number of this thread.
        Err(Failure::Errno(number)) => unsafe {
            let locate: extern "C" fn() -> *mut i32 =
                core::mem::transmute(ERRNO.load(Ordering::Relaxed));
            *locate() = number;
            -1
        },
    }
}

/// Replaces the functions of a libc that has not run yet.
pub(super) fn replace(libc: &Object) -> Result<(), Failure> {
    let unknown = Failure::Unmapped("has an unusual libc");
    let address_of = |name| libc.functions(name).next().map(|(address, _)| address).ok_or(unknown);
    address_of("__open_nocancel")?;
    ALLOCATE.store(address_of("reallocarray")?, Ordering::Relaxed);
    if ERRNO.swap(address_of("__errno_location")?, Ordering::Relaxed) != 0 {
        return Err(Failure::Unmapped("loads a second libc"));
    }
    let all = || {
        let named = FUNCTIONS.iter().map(|(names, function)| (*names, *function as usize));
        let named = named.chain([("syscall", by_number as *const () as usize)]);
        named.flat_map(|(names, to)| {
            let versions = names.split(' ').flat_map(|name| libc.functions(name));
            versions.map(move |(from, size)| (from, size, to))
        })
    };
    let (start, end) = all().fold((usize::MAX, 0), |(start, end), (from, size, _)| {
        (start.min(from), end.max(from + size))
    });
    let start = start / PAGE * PAGE;
    // SAFETY: the range is code of libc, which no thread runs yet. Each jump is no longer than its function.
    unsafe {
        call(MPROTECT, &[start, end - start, READ_AND_WRITE]).map_err(|_| unknown)?;
        for (from, size, to) in all() {
            let distance =
                i32::try_from(to.wrapping_sub(from + 5) as isize).ok().filter(|_| size >= 5);
            let [a, b, c, d] = distance.ok_or(unknown)?.to_le_bytes();
            write(from, 5, &[0xe9, a, b, c, d])?;
        }
        call(MPROTECT, &[start, end - start, READ_AND_EXECUTE]).map(drop).map_err(|_| unknown)
    }
}
