//! Finds the libraries of a job in its root, in the order of ld.so(8).
//!
//! The loader cannot search there itself: it would give up each directory that the machine lacks.

use super::objects::{DT_RPATH, DT_RUNPATH, Object};
use super::paths::Job;
use super::programs::is_native;
use super::sys::{AT_FDCWD, Failure, File, Text, number, parent_of};

/// Directories in which the loaders of the usual distributions search last.
const DEFAULTS: &[u8] =
    b"/lib/x86_64-linux-gnu:/usr/lib/x86_64-linux-gnu:/lib64:/usr/lib64:/lib:/usr/lib";

/// Flags of a library for glibc on x86-64 in the cache of ldconfig(8).
const NATIVE: usize = 0x0303;

/// Returns the path on the machine of a library that an object asks for. `search` is the value of `LD_LIBRARY_PATH`.
pub(super) fn find(
    job: &Job,
    name: &[u8],
    user: &'static Object,
    search: &[u8],
) -> Result<Text, Failure> {
    if name.contains(&b'/') {
        return place_of(job, &expand(job, name, user)?);
    }
    let chain = || core::iter::successors(Some(user), |it| it.parent());
    let program = chain().last().unwrap_or(user);
    let inherited = chain().filter(|it| [user, it].iter().all(|it| it.entry(DT_RUNPATH).is_none()));
    let lists = inherited.map(|it| (it.entry(DT_RPATH), it));
    let lists = lists.chain([(Some(search), program), (user.entry(DT_RUNPATH), user)]);
    for (list, owner) in lists {
        if let Some(found) = find_in(job, name, list.unwrap_or_default(), owner)? {
            return Ok(found);
        }
    }
    if let Some(found) = cached(job, name).ok().flatten().filter(is_library) {
        return Ok(found);
    }
    // The loader reports a missing one.
    find_in(job, name, DEFAULTS, user)?.map_or_else(|| Text::of(&[&job.root, b"/proc/", name]), Ok)
}

fn find_in(job: &Job, name: &[u8], list: &[u8], owner: &Object) -> Result<Option<Text>, Failure> {
    for directory in list.split(|it| *it == b':').filter(|_| !list.is_empty()) {
        let directory = expand(job, if directory.is_empty() { b"." } else { directory }, owner)?;
        match place_of(job, &Text::of(&[&directory, b"/", name])?) {
            Ok(path) if is_library(&path) => return Ok(Some(path)),
            Err(Failure::Unmapped(what)) => return Err(Failure::Unmapped(what)),
            _ => {}
        }
    }
    Ok(None)
}

fn place_of(job: &Job, path: &[u8]) -> Result<Text, Failure> {
    job.map(AT_FDCWD, &job.absolute(AT_FDCWD, path)?)
}

fn is_library(path: &Text) -> bool {
    File::open(path).and_then(|file| file.read(0)).is_ok_and(|head| is_native(&head))
}

/// Replaces `$ORIGIN` at the beginning of a path by the directory of an object.
fn expand(job: &Job, path: &[u8], owner: &Object) -> Result<Text, Failure> {
    let rest = path.strip_prefix(b"$ORIGIN").or_else(|| path.strip_prefix(b"${ORIGIN}"));
    let file = if owner.path().is_empty() { &job.program } else { owner.path() };
    match rest {
        _ if rest.unwrap_or(path).contains(&b'$') => {
            Err(Failure::Unmapped("has a variable in the path of a library"))
        }
        Some(rest) => Text::of(&[parent_of(job.inside(file).unwrap_or(file)), rest]),
        None => Text::of(&[path]),
    }
}

/// Looks a library up in the job's `/etc/ld.so.cache`.
fn cached(job: &Job, name: &[u8]) -> Result<Option<Text>, Failure> {
    let file = File::open(&job.map(AT_FDCWD, b"/etc/ld.so.cache")?)?;
    let head = file.read::<24>(0)?;
    let count = if head.starts_with(b"glibc-ld.so.cache1.1") { number(&head[20..]) } else { 0 };
    for at in 0..count.min(1 << 16) {
        let entry = file.read::<24>(48 + 24 * at)?;
        let is_plain = number(&entry[..4]) == NATIVE && number(&entry[16..]) == 0;
        if is_plain && *file.text(number(&entry[4..8]))? == *name {
            return place_of(job, &file.text(number(&entry[8..12]))?).map(Some);
        }
    }
    Ok(None)
}
