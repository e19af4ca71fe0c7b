//! The builds of one store that run thunks in their own processes. They run each thunk once, and share the cores.
//!
//! A run has a *mark* in `running/`: a symbolic link with the name of its thunk, whose text identifies the build. That
//! build renews the time of the link. One that is dead or suspended does not, so its marks soon count for nothing. A lock
//! would outlast a suspension.
//!
//! No result depends on the marks. After an error or a race, a thunk runs twice at worst.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, RandomState};
use std::io::ErrorKind;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use mesh_protocol::name::ThunkName;
use rustix::fs::{AtFlags, CWD, Timespec, Timestamps, UTIME_NOW};

const DIRECTORY: &str = "running";

/// Time between two renewals of a mark.
pub(super) const RENEWAL: Duration = Duration::from_millis(250);

/// Age at which a mark is void. Some file systems have whole seconds only.
const LIFETIME: Duration = Duration::from_secs(2);

pub(super) struct Neighbours {
    directory: PathBuf,
    /// Text of this build's marks.
    own: PathBuf,
    marks: BTreeSet<PathBuf>,
    /// Marks for which this build waits, with their builds.
    awaited: BTreeMap<PathBuf, PathBuf>,
    renewed: Instant,
    /// Number of runs that all builds share.
    cores: usize,
}

impl Neighbours {
    pub(super) fn of(store: &Path) -> Self {
        Self {
            directory: store.join(DIRECTORY),
            own: format!("{:016x}", RandomState::new().hash_one(std::process::id())).into(),
            marks: BTreeSet::new(),
            awaited: BTreeMap::new(),
            renewed: Instant::now(),
            cores: std::thread::available_parallelism().map_or(1, usize::from),
        }
    }

    /// Raises the number of runs that all builds share.
    pub(super) fn allow(&mut self, cores: usize) {
        self.cores = self.cores.max(cores);
    }

    /// Marks the first thunk that no other build runs, if this one has a core for it. Returns its position.
    pub(super) fn mark_first(
        &mut self,
        mut names: impl ExactSizeIterator<Item = ThunkName>,
    ) -> Option<usize> {
        if names.len() == 0 || !has_room(self.cores, self.marks.len(), &self.others()) {
            return None;
        }
        names.position(|name| {
            let path = self.path_of(name);
            let mut made = symlink(&self.own, &path);
            if made.as_ref().is_err_and(|it| it.kind() == ErrorKind::NotFound) {
                let created = mesh_store::files::create_private_directory(&self.directory);
                made = created.and_then(|()| symlink(&self.own, &path));
            }
            let is_taken = made.is_err_and(|it| it.kind() == ErrorKind::AlreadyExists);
            // A void mark that cannot be removed must not hold up the build.
            !(is_taken && is_valid(&path) && self.waits_for(&path)) && self.marks.insert(path)
        })
    }

    /// Returns true for the mark of the first build that has had a thunk. If that has failed, the others must not
    /// repeat the failure one after another.
    fn waits_for(&mut self, mark: &Path) -> bool {
        let is_first = |build: PathBuf| {
            *self.awaited.entry(mark.to_owned()).or_insert_with(|| build.clone()) == build
        };
        mark.read_link().is_ok_and(is_first)
    }

    pub(super) fn unmark(&mut self, name: ThunkName) {
        self.awaited.remove(&self.path_of(name));
        self.marks.take(&self.path_of(name)).iter().for_each(|path| self.remove_own(path));
    }

    /// Renews the marks of this build, if that is due.
    pub(super) fn renew(&mut self) {
        if self.renewed.elapsed() < RENEWAL {
            return;
        }
        self.renewed = Instant::now();
        let now = Timespec { tv_sec: 0, tv_nsec: UTIME_NOW };
        let times = Timestamps { last_access: now, last_modification: now };
        for path in self.marks.iter().filter(|path| self.is_own(path)) {
            let _ = rustix::fs::utimensat(CWD, path, &times, AtFlags::SYMLINK_NOFOLLOW);
        }
    }

    /// Returns the number of runs of each other build, and removes void marks.
    fn others(&self) -> Vec<usize> {
        let mut counts = BTreeMap::<PathBuf, usize>::new();
        let paths = self.directory.read_dir().into_iter().flatten().flatten().map(|it| it.path());
        for path in paths.filter(|path| !self.marks.contains(path)) {
            match path.read_link() {
                Ok(build) if is_valid(&path) => *counts.entry(build).or_default() += 1,
                Ok(_) => drop(std::fs::remove_file(path)),
                Err(_) => {}
            }
        }
        counts.into_values().collect()
    }

    fn path_of(&self, name: ThunkName) -> PathBuf {
        self.directory.join(name.digest().hex())
    }

    /// Returns false for a mark that another build has replaced while this one was suspended.
    fn is_own(&self, path: &Path) -> bool {
        path.read_link().is_ok_and(|build| build == self.own)
    }

    fn remove_own(&self, path: &Path) {
        if self.is_own(path) {
            let _ = std::fs::remove_file(path);
        }
    }
}

impl Drop for Neighbours {
    fn drop(&mut self) {
        self.marks.iter().for_each(|path| self.remove_own(path));
    }
}

/// Returns true if a mark exists, and was renewed in time. The clock may have been set back since.
fn is_valid(mark: &Path) -> bool {
    let renewed = mark.symlink_metadata().and_then(|found| found.modified());
    renewed.is_ok_and(|time| time.elapsed().unwrap_or_else(|early| early.duration()) < LIFETIME)
}

/// Returns true if a build may start a further run: on an idle core, or within its equal share. The others then start
/// none until they are within theirs.
fn has_room(cores: usize, own: usize, others: &[usize]) -> bool {
    let share = (cores / (others.len() + 1)).max(1);
    others.is_empty() || own < share || own + others.iter().sum::<usize>() < cores
}

#[cfg(test)]
mod tests {
    use mesh_protocol::name::Digest;
    use mesh_protocol::random::Random;

    use super::*;

    #[test]
    fn busy_builds_fill_the_cores_and_get_equal_shares_in_any_order() {
        for seed in 0..200 {
            let mut random = Random::new(seed);
            let builds = 2 + random.below(4) as usize;
            let cores = builds + random.below(30) as usize;
            // One build has all cores when the others come.
            let mut runs = vec![1; builds];
            runs[0] = cores;
            for _ in 0..100 * builds {
                let ended = random.below(builds as u64) as usize;
                runs[ended] -= 1;
                for at in (0..builds).map(|it| (it + ended) % builds) {
                    let others = [&runs[..at], &runs[at + 1..]].concat();
                    while has_room(cores, runs[at], &others) {
                        runs[at] += 1;
                    }
                }
            }
            assert_eq!(runs.iter().sum::<usize>(), cores, "seed {seed}: {runs:?}");
            assert!(runs.iter().all(|it| *it >= cores / builds), "seed {seed}: {runs:?}");
        }
    }

    #[test]
    fn a_build_waits_for_only_one_run_of_a_thunk() {
        let store = tempfile::tempdir().unwrap();
        let mut builds = [(); 3].map(|()| Neighbours::of(store.path()));
        let name = ThunkName(Digest::of(b"fails"));
        let mark = |build: &mut Neighbours| build.mark_first([name].into_iter()).is_some();
        assert_eq!(builds.each_mut().map(mark), [true, false, false]);
        builds[0].unmark(name);
        assert!(builds[1..].iter_mut().all(mark));
    }

    #[test]
    fn a_mark_counts_until_its_build_removes_it_or_fails_to_renew_it() {
        let store = tempfile::tempdir().unwrap();
        let [mut one, mut other] = [(); 2].map(|()| Neighbours::of(store.path()));
        other.allow(8);
        let [a, b] = [b"a", b"b"].map(|it| ThunkName(Digest::of(it)));
        assert_eq!(one.mark_first([a, b].into_iter()), Some(0));
        assert_eq!(other.mark_first([a, b].into_iter()), Some(1));
        assert_eq!(other.mark_first([a].into_iter()), None);

        let past = Timespec { tv_sec: 1, tv_nsec: 0 };
        let times = Timestamps { last_access: past, last_modification: past };
        rustix::fs::utimensat(CWD, one.path_of(a), &times, AtFlags::SYMLINK_NOFOLLOW).unwrap();
        assert_eq!(other.mark_first([a].into_iter()), Some(0));
        drop(one);
        assert!(other.is_own(&other.path_of(a)));
        drop(other);
        assert_eq!(store.path().join(DIRECTORY).read_dir().unwrap().count(), 0);
    }
}
