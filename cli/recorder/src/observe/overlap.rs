//! Paths that several commands of this process change at the same time.
//!
//! The result of a command contains its files as they are at its end. If another command has written to one of them
//! meanwhile, that would be repeated too.

use std::collections::BTreeSet;
use std::ops::Bound;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

use mesh_watch::{Change, SystemCall};
use parking_lot::Mutex;

use super::strangers::Strangers;
use crate::model::system::{Effect, effect_of, is_python_cache};
use crate::model::uncacheable::Uncacheable;
use crate::os::paths::absolute;

/// The claims of all commands that run, or whose results are being repeated.
static RUNNING: Mutex<Vec<Weak<Mutex<Paths>>>> = Mutex::new(Vec::new());

/// Way in which a command tries to change a path.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Attempt {
    /// It changes content or attributes, and may create a file for that.
    Write,
    /// It creates an entry, unless there is one.
    Create,
    Remove,
    /// It moves something from there or to there, with everything below it.
    Move,
}

impl Attempt {
    /// Returns the path without links that it affects, unless that is a device or belongs to the kernel.
    fn place_of(self, path: &Path) -> Option<PathBuf> {
        let path = absolute(path)?;
        let entry = || Some(path.parent()?.canonicalize().ok()?.join(path.file_name()?));
        let followed = (self == Self::Write).then(|| path.canonicalize().ok()).flatten();
        followed.or_else(entry).filter(|place| effect_of(place) == Effect::Seen)
    }

    /// Returns false if any number of commands can do this without consequences, as with `mkdir -p` and `rm -f`.
    fn matters_at(self, path: &Path) -> bool {
        let found = path.symlink_metadata();
        match self {
            Self::Write => !found.is_ok_and(|it| it.is_dir()),
            Self::Create => found.is_err(),
            Self::Remove => found.is_ok(),
            Self::Move => true,
        }
    }
}

#[derive(Default)]
struct Paths {
    claimed: BTreeSet<PathBuf>,
    /// First path that another command has changed too.
    contested: Option<PathBuf>,
}

impl Paths {
    fn contest(&mut self, path: &Path) {
        self.contested.get_or_insert_with(|| path.to_owned());
    }

    fn has_any_below(&self, path: &Path) -> bool {
        let mut later = self.claimed.range::<Path, _>((Bound::Included(path), Bound::Unbounded));
        later.next().is_some_and(|next| next.starts_with(path))
    }
}

/// Paths that one command changes. They count until this is dropped.
pub(crate) struct Claims(Arc<Mutex<Paths>>, Option<Strangers>);

impl Claims {
    pub(crate) fn new() -> Self {
        let (paths, mut running) = (Arc::default(), RUNNING.lock());
        running.retain(|other| other.strong_count() > 0);
        running.push(Arc::downgrade(&paths));
        Self(paths, None)
    }

    /// From now on, also finds the changes of other programs to these paths.
    pub(super) fn watch_strangers(&mut self) {
        self.1 = Some(Strangers::default());
    }

    /// Adds the paths that a system call is about to change.
    pub(crate) fn add_call(&self, call: &SystemCall) {
        const WRITING: u64 = (libc::O_ACCMODE | libc::O_CREAT | libc::O_TRUNC) as u64;
        // Returns the number of events that are still due at the path, such as the close of an open file.
        let add = |path: &Path, attempt, events| {
            let Some(place) = Attempt::place_of(attempt, path) else { return 0 };
            let is_watched = self.add(&place, attempt);
            self.1.as_ref().filter(|_| is_watched).map_or(0, |it| it.expect(&place, events))
        };
        match call {
            SystemCall::Open { path, flags } if flags & WRITING != 0 => {
                add(path, Attempt::Write, (flags & libc::O_ACCMODE as u64 != 0).into())
            }
            SystemCall::Change(change) => match change {
                Change::Make(path) | Change::Link(_, path) => add(path, Attempt::Create, 0),
                Change::Remove(path) | Change::RemoveDirectory(path) => {
                    add(path, Attempt::Remove, 1)
                }
                Change::Move(from, to) => add(to, Attempt::Move, 1 + add(from, Attempt::Move, 1)),
                // An exchange is two moves.
                Change::MoveWithFlags(from, to) => {
                    let due = add(to, Attempt::Move, 2 + add(from, Attempt::Move, 2));
                    add(from, Attempt::Move, due)
                }
                Change::Truncate(path) | Change::Attributes(path, _) | Change::Owner(path, _) => {
                    add(path, Attempt::Write, 0)
                }
            },
            _ => 0,
        };
    }

    /// Adds a path without links, before the command changes it. Returns false if the attempt does not matter.
    pub(crate) fn add(&self, path: &Path, attempt: Attempt) -> bool {
        if is_python_cache(path) || !attempt.matters_at(path) {
            return false;
        }
        let running = RUNNING.lock();
        let others = running.iter().filter_map(Weak::upgrade);
        let mut own = self.0.lock();
        for other in others.filter(|other| !Arc::ptr_eq(other, &self.0)) {
            let mut other = other.lock();
            if other.claimed.contains(path) || attempt == Attempt::Move && other.has_any_below(path)
            {
                other.contest(path);
                own.contest(path);
            } else if path.ancestors().any(|above| other.claimed.contains(above)) {
                // The content of a new directory belongs to the result of its creator.
                other.contest(path);
            }
        }
        own.claimed.insert(path.to_owned());
        true
    }

    /// Returns the reason why the files of the command may contain the work of another one.
    pub(crate) fn uncacheable(&self) -> Option<Uncacheable> {
        let contested =
            self.0.lock().contested.as_ref().map(|it| Uncacheable::Contested(it.into()));
        contested.or_else(|| self.1.as_ref()?.uncacheable())
    }
}

#[cfg(test)]
mod tests {
    use super::Attempt::{Create, Move, Remove, Write};
    use super::*;

    #[test]
    fn commands_that_change_the_same_paths_are_uncacheable() {
        for (first, second, expected) in [
            (("f", Write), ("f", Write), [true, true]),
            (("f", Write), ("f", Move), [true, true]),
            (("old/f", Write), ("old", Move), [true, true]),
            (("new", Create), ("new/f", Write), [true, false]),
            (("old/f", Write), ("old/g", Write), [false, false]),
            (("old.f", Write), ("old", Move), [false, false]),
            (("old", Create), ("old", Create), [false, false]),
            (("old", Write), ("old/f", Write), [false, false]),
            (("f", Remove), ("f", Remove), [false, false]),
        ] {
            let place = tempfile::tempdir().unwrap();
            std::fs::create_dir(place.path().join("old")).unwrap();
            let run = |(path, attempt): (&str, Attempt)| {
                let claims = Claims::new();
                claims.add(&place.path().join(path), attempt);
                claims
            };
            let contested = [first, second].map(run).map(|claims| claims.uncacheable().is_some());
            assert_eq!(contested, expected, "{first:?}, {second:?}");
            assert_eq!(run(first).uncacheable(), None, "the others have ended");
        }
    }
}
