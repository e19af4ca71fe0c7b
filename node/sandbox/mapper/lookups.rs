//! Logs the paths that a job misses, and the directories that it opens, as the other engines do.

use super::calls::{Arguments, HERE, NOFOLLOW, O_CREAT, given, status_of};
use super::names::{DIRECTORY, LOOKUPS, MISSING, NEW};
use super::numbers::*;
use super::paths::{ENOENT, Job};
use super::sys::{Failure, File, Text};

/// Logs the lookups of a call in its form with a directory, before it is made.
///
/// # Safety
///
/// The conditions of that call apply.
#[inline(never)]
pub(super) unsafe fn record(job: &Job, number: usize, arguments: Arguments) -> Result<(), Failure> {
    let [a, b, c, d, ..] = arguments;
    // SAFETY: the caller ensures that the arguments are paths.
    let look = |directory, path, flags, mark| match unsafe { given(path) } {
        Ok(path) if !path.is_empty() => look(job, (directory, path, flags), mark, number == OPENAT),
        _ => Ok(()),
    };
    match number {
        OPENAT if c & O_CREAT != 0 => look(a, b, 0, NEW),
        MKDIRAT | MKNODAT => look(a, b, 0, NEW),
        SYMLINKAT => look(b, c, 0, NEW).and_then(|()| {
            // SAFETY: the caller ensures that both are texts.
            let (target, link) = unsafe { (given(a)?, given(c)?) };
            let name_at = link.iter().rposition(|it| *it == b'/').map_or(0, |at| at + 1);
            let start = if target.starts_with(b"/") { &[] } else { &link[..name_at] };
            // Later calls name only the link.
            self::look(job, (b, &Text::of(&[start, target])?, 0), MISSING, false)
        }),
        RENAMEAT | RENAMEAT2 | LINKAT => look(a, b, 0, MISSING).and_then(|()| look(c, d, 0, NEW)),
        FSTATAT | FACCESSAT2 | UTIMENSAT | FCHMODAT2 => look(a, b, d & NOFOLLOW, MISSING),
        STATX => look(a, b, c & NOFOLLOW, MISSING),
        OPENAT | EXECVEAT | FACCESSAT | READLINKAT | UNLINKAT | FCHMODAT | FCHOWNAT | FUTIMESAT => {
            look(a, b, 0, MISSING)
        }
        CHDIR | TRUNCATE | UTIME | STATFS | GETXATTR | SETXATTR | REMOVEXATTR => {
            look(HERE, a, 0, MISSING)
        }
        _ => Ok(()),
    }
}

fn look(
    job: &Job,
    (directory, path, flags): (usize, &[u8], usize),
    mark: u8,
    opens: bool,
) -> Result<(), Failure> {
    let mark = match job.map(directory as i32, path).and_then(|it| status_of(directory, &it, flags))
    {
        Err(ENOENT) => mark,
        // The mapper never enters `/proc`, whose directories say nothing about the machine of a caller either.
        Ok(found) if opens && found.is_directory() && !path.starts_with(b"/proc") => DIRECTORY,
        _ => return Ok(()),
    };
    let append = || {
        let path = job.absolute(directory as i32, job.inside(path).unwrap_or(path))?;
        File::append(&job.file(LOOKUPS)?, &Text::of(&[&[mark], &path, b"\0"])?)
    };
    append().map_err(|_| Failure::Unmapped("leaves no descriptor or space for its lookups"))
}
