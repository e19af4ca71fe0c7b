//! Paths that several commands of this process change at the same time.
//!
//! The result of a command contains its files as they are at its end. If another command has written to one of them
//! meanwhile, that would be repeated too.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

/// The claims of all commands that run, or whose results are being repeated.
static RUNNING: Mutex<Vec<Weak<Mutex<Paths>>>> = Mutex::new(Vec::new());

#[derive(Default)]
struct Paths {
    claimed: BTreeSet<PathBuf>,
    /// Those that another command has claimed too.
    contested: BTreeSet<PathBuf>,
}

/// Paths that one command tries to change. They count until this is dropped.
pub(super) struct Claims(Arc<Mutex<Paths>>);

impl Claims {
    pub(super) fn new() -> Self {
        let (paths, mut running) = (Arc::default(), lock(&RUNNING));
        running.retain(|other| other.strong_count() > 0);
        running.push(Arc::downgrade(&paths));
        Self(paths)
    }

    /// Adds a path, before the command changes it.
    pub(super) fn add(&self, path: &Path) {
        let running = lock(&RUNNING);
        let others =
            running.iter().filter_map(Weak::upgrade).filter(|it| !Arc::ptr_eq(it, &self.0));
        let mut own = lock(&self.0);
        for other in others {
            let mut other = lock(&other);
            if other.claimed.contains(path) {
                other.contested.insert(path.to_owned());
                own.contested.insert(path.to_owned());
            }
        }
        own.claimed.insert(path.to_owned());
    }

    /// Returns the paths that another command has claimed at the same time.
    pub(super) fn contested(&self) -> BTreeSet<PathBuf> {
        lock(&self.0).contested.clone()
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_is_contested_only_while_both_commands_run() {
        let [shared, other] = ["/overlap/shared", "/overlap/other"].map(PathBuf::from);
        let [first, second] = [Claims::new(), Claims::new()];
        for path in [&shared, &other, &other] {
            first.add(path);
        }
        second.add(&shared);
        assert_eq!(first.contested(), BTreeSet::from([shared.clone()]));
        drop(first);
        second.add(&other);
        assert_eq!(second.contested(), BTreeSet::from([shared]));
    }
}
