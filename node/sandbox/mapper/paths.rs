//! Turns the paths of a job into those of the machine.
//!
//! The directory of a job has its `root`, this library, and the files through which it reports. An absolute link in the
//! root begins with the path of the root, so that the kernel follows it correctly. Only `..` has to be resolved here.

use super::names::STARTS;
use super::numbers::{ACCESS, GETCWD, GETPID};
use super::sys::{AT_FDCWD, EINVAL, Failure, File, Text, call, parent_of, read_link};

pub(super) const ENOENT: Failure = Failure::Errno(2);
const ELOOP: Failure = Failure::Errno(40);

/// Maximum number of links in one path, as in the kernel.
const LINKS_MAX: usize = 40;

/// Entries of a process in `/proc` that say nothing about the machine.
const OF_PROCESS: [&[u8]; 7] = [b"", b"auxv", b"fd", b"maps", b"stat", b"statm", b"status"];

/// Those that runtimes look at for their limits, and can do without.
const OF_LIMITS: [&[u8]; 4] = [b"cgroup", b"limits", b"mountinfo", b"mounts"];

/// The job of a process.
pub(crate) struct Job {
    /// Path of its root on the machine, without links.
    pub(crate) root: Text,
    /// Path of the program of this process on the machine.
    pub(crate) program: Text,
    /// True if it asks for the log of its lookups.
    pub(crate) logs_lookups: bool,
}

impl Job {
    /// Returns the path of a file beside the root.
    pub(crate) fn file(&self, name: &str) -> Result<Text, Failure> {
        Text::of(&[parent_of(&self.root), b"/", name.as_bytes()])
    }

    /// Adds a byte to [`STARTS`].
    pub(crate) fn report(&self, mark: u8) -> Result<(), Failure> {
        let appended = File::append(&self.file(STARTS)?, &Text::of(&[&[mark]])?);
        appended.map_err(|_| Failure::Unmapped("leaves no descriptor or space for its report"))
    }

    /// Returns the job's name for a path of the machine, if that is in the root.
    pub(crate) fn inside<'a>(&self, path: &'a [u8]) -> Option<&'a [u8]> {
        match path.strip_prefix(&*self.root)? {
            [] => Some(b"/"),
            rest => rest.starts_with(b"/").then_some(rest),
        }
    }

    /// Returns the path with which the kernel finds a file of the job, from the same directory.
    pub(crate) fn map(&self, directory: i32, path: &[u8]) -> Result<Text, Failure> {
        let path = self.inside(path).unwrap_or(path);
        let mut ends = steps(path).filter(|(step, _)| *step == b"..").map(|(_, end)| end);
        let Some(end) = ends.by_ref().last() else {
            return match path.first() {
                Some(b'/') => self.map_absolute(path),
                _ => Text::of(&[path]),
            };
        };
        let above = self.resolve(&self.absolute(directory, &path[..end])?)?;
        self.map_absolute(&Text::of(&[self.inside(&above).unwrap_or_default(), &path[end..]])?)
    }

    fn map_absolute(&self, path: &[u8]) -> Result<Text, Failure> {
        let mut names = steps(path).filter(|(step, _)| !matches!(*step, b"" | b"."));
        let Some((process, end)) = names.next().filter(|it| it.0 == b"proc").and(names.next())
        else {
            return Text::of(&[&self.root, path]);
        };
        // SAFETY: the call has no arguments.
        let is_own = || unsafe { call(GETPID, &[]) }.is_ok_and(|it| *process == *decimal(it));
        let is_own = matches!(process, b"self" | b"thread-self") || is_own();
        match names.next().unwrap_or_default() {
            _ if !is_own && !process.iter().all(u8::is_ascii_digit) => Err(ENOENT),
            (b"exe", _) if is_own => Ok(self.program.clone()),
            (name, _) if is_own && OF_LIMITS.contains(&name) => Err(ENOENT),
            (name, _) if is_own && OF_PROCESS.contains(&name) => {
                Text::of(&[b"/proc/", process, &path[end..]])
            }
            _ => Err(Failure::Unmapped("looks at a process in /proc")),
        }
    }

    /// Returns the job's absolute name for a path that may be relative to an open directory.
    pub(crate) fn absolute(&self, directory: i32, path: &[u8]) -> Result<Text, Failure> {
        if path.starts_with(b"/") {
            return Text::of(&[path]);
        }
        let start = match directory {
            // SAFETY: the buffer has this size.
            AT_FDCWD => Text::filled(|to, size| Ok(unsafe { call(GETCWD, &[to, size]) }? - 1))?,
            _ => read_link(AT_FDCWD, &path_of_descriptor(directory)?)?,
        };
        let start = self.inside(&start).ok_or(Failure::Unmapped("enters /proc"))?;
        let is_joined = path.is_empty() || start.ends_with(b"/");
        Text::of(&[start, if is_joined { b"" } else { b"/" }, path])
    }

    /// Returns the path on the machine, without links, of an absolute path of the job.
    pub(crate) fn resolve(&self, path: &[u8]) -> Result<Text, Failure> {
        let (mut here, mut rest) = (self.root.clone(), Text::of(&[path])?);
        for _ in 0..LINKS_MAX {
            match self.walk(&mut here, &rest)? {
                Some(next) => rest = next,
                None => return Ok(here),
            }
        }
        Err(ELOOP)
    }

    /// Moves along a path up to its first link. Returns the rest of the way.
    fn walk(&self, here: &mut Text, path: &[u8]) -> Result<Option<Text>, Failure> {
        for (step, end) in steps(path).filter(|(step, _)| !matches!(*step, b"" | b".")) {
            let before = here.len();
            if step == b".." {
                // Only a directory that the job may search has a way up.
                here.push(b"/.")?;
                // SAFETY: the path is a text.
                unsafe { call(ACCESS, &[here.address(), 0]) }?;
                here.truncate(before);
                here.truncate(parent_of(here).len().max(self.root.len()));
                continue;
            }
            if before == self.root.len() && step == b"proc" {
                return Err(Failure::Unmapped("follows a path through /proc"));
            }
            here.push(b"/").and_then(|()| here.push(step))?;
            let target = match read_link(AT_FDCWD, here) {
                Err(EINVAL) => continue,
                other => other?,
            };
            here.truncate(if target.starts_with(b"/") { self.root.len() } else { before });
            let inside = self.inside(&target).or((!target.starts_with(b"/")).then_some(&target));
            let inside = inside.ok_or(Failure::Unmapped("follows a path through /dev"))?;
            return Text::of(&[inside, &path[end..]]).map(Some);
        }
        Ok(None)
    }
}

/// Returns the components of a path, each with the position of its end.
pub(crate) fn steps(path: &[u8]) -> impl Iterator<Item = (&[u8], usize)> {
    path.split(|it| *it == b'/').scan(0, |start, step| {
        *start += step.len() + 1;
        Some((step, *start - 1))
    })
}

/// Returns the components of a path that lead somewhere.
pub(crate) fn names_in(path: &[u8]) -> impl Iterator<Item = &[u8]> {
    steps(path).map(|(step, _)| step).filter(|it| !matches!(*it, b"" | b"."))
}

pub(crate) fn path_of_descriptor(number: i32) -> Result<Text, Failure> {
    Text::of(&[b"/proc/self/fd/", &decimal(number as usize)])
}

fn decimal(number: usize) -> Text {
    let mut text = Text::EMPTY;
    for power in (0..=number.checked_ilog10().unwrap_or(0)).rev() {
        // Twenty digits always fit.
        let _ = text.push(&[b'0' + (number / 10_usize.pow(power) % 10) as u8]);
    }
    text
}
