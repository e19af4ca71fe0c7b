//! Undoes random changes of a small tree, which must restore the previous state.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use proptest::prelude::*;
use rustix::fs::FlockOperation;

use super::*;

/// State of a path: kind and content, permissions, modification time, and inode.
pub(super) type Entry = (String, u32, (i64, i64), u64);

pub(super) fn look(root: &Path) -> BTreeMap<PathBuf, Entry> {
    let mut all = BTreeMap::new();
    let mut next = vec![root.to_owned()];
    while let Some(path) = next.pop() {
        let found = fs::symlink_metadata(&path).unwrap();
        let what = if found.is_dir() {
            next.extend(fs::read_dir(&path).unwrap().map(|entry| entry.unwrap().path()));
            "directory".to_owned()
        } else if found.is_symlink() {
            format!("link to {}", fs::read_link(&path).unwrap().display())
        } else {
            fs::read_to_string(&path).unwrap()
        };
        // Removed directories are created again, with another inode.
        let inode = if found.is_dir() { 0 } else { found.ino() };
        let entry = (what, found.mode(), (found.mtime(), found.mtime_nsec()), inode);
        all.insert(path, entry);
    }
    all
}

/// The thread that makes the changes of the build.
pub(super) static THREAD: LazyLock<Pid> = LazyLock::new(std::process::id);

pub(super) const NAMES: &[&str] = &["a", "b", "c", "d/a", "d/b", "e/a", "link"];

#[derive(Clone, Debug)]
pub(super) enum Action {
    Write(usize, String),
    Append(usize, String),
    Remove(usize),
    Move(usize, usize),
    Link(usize, usize),
    Symlink(usize, usize),
    Mode(usize, u32),
    Touch(usize),
    MakeDirectory,
    RemoveDirectory,
    /// Moves `d` to `e`, or back.
    MoveDirectory(bool),
    /// Moves a file between two writes through one descriptor.
    MoveOpen(usize, usize),
    Step(usize, String),
    /// Finishes the first or the second of the unfinished steps.
    Finish(usize),
}

pub(super) fn action() -> impl Strategy<Value = Action> {
    let name = || 0..NAMES.len();
    let text = || "[xyz]{0,3}";
    prop_oneof![
        (name(), text()).prop_map(|(a, b)| Action::Write(a, b)),
        (name(), text()).prop_map(|(a, b)| Action::Append(a, b)),
        name().prop_map(Action::Remove),
        (name(), name()).prop_map(|(a, b)| Action::Move(a, b)),
        (name(), name()).prop_map(|(a, b)| Action::Link(a, b)),
        (name(), name()).prop_map(|(a, b)| Action::Symlink(a, b)),
        (name(), 0_u32..8).prop_map(|(a, b)| Action::Mode(a, 0o600 | b)),
        name().prop_map(Action::Touch),
        Just(Action::MakeDirectory),
        Just(Action::RemoveDirectory),
        any::<bool>().prop_map(Action::MoveDirectory),
        (name(), name()).prop_map(|(a, b)| Action::MoveOpen(a, b)),
        (name(), text()).prop_map(|(a, b)| Action::Step(a, b)),
        (0_usize..2).prop_map(Action::Finish),
    ]
}

/// A build that saves before each change, as the system call handler does. Its calls may fail.
pub(super) struct Build {
    pub(super) root: PathBuf,
    pub(super) undo: UndoLog,
    /// Latest steps of recipes that continue.
    open: BTreeSet<StepNumber>,
    pending: Vec<(StepNumber, BTreeMap<PathBuf, Entry>)>,
    finished: Vec<StepNumber>,
}

impl Build {
    pub(super) fn act(&mut self, action: &Action) {
        let (at, undo) = (|name: &usize| self.root.join(NAMES[*name]), &self.undo);
        let write = |path: &Path| {
            let intent = Intent::Open(libc::O_WRONLY | libc::O_CREAT);
            undo.change(*THREAD, (path, true), intent, || undo.save_content(path)).is_ok()
        };
        let entry = |path: &Path, intent| {
            undo.change(*THREAD, (path, false), intent, || undo.save_entry(path, None)).unwrap();
        };
        let attributes = |path: &Path| {
            let save = || undo.save_attributes(path, true);
            undo.change(*THREAD, (path, true), Intent::Attributes, save).unwrap();
        };
        let rename = |from: PathBuf, to: PathBuf| {
            let save = || undo.save_move(&from, &to);
            if undo.change(*THREAD, (&from, false), Intent::Move(to.clone()), save).is_ok() {
                drop(fs::rename(from, to));
            }
        };
        match action {
            Action::Write(name, text) => {
                if write(&at(name)) {
                    drop(fs::write(at(name), text));
                }
            }
            Action::Append(name, text) => {
                if write(&at(name))
                    && let Ok(mut file) = File::options().append(true).create(true).open(at(name))
                {
                    file.write_all(text.as_bytes()).unwrap();
                }
            }
            Action::Remove(name) => {
                entry(&at(name), Intent::Remove);
                drop(fs::remove_file(at(name)));
            }
            Action::Move(from, to) => rename(at(from), at(to)),
            Action::MoveDirectory(is_back) => {
                let [from, to] = if *is_back { ["e", "d"] } else { ["d", "e"] };
                undo.set_idle(true);
                rename(self.root.join(from), self.root.join(to));
                undo.set_idle(false);
            }
            Action::MoveOpen(from, to) => {
                if write(&at(from))
                    && let Ok(mut file) = File::options().append(true).create(true).open(at(from))
                {
                    file.write_all(b"v").unwrap();
                    rename(at(from), at(to));
                    file.write_all(b"w").unwrap();
                }
            }
            Action::Link(from, to) => {
                let save = || undo.save_link(&at(from), &at(to));
                undo.change(*THREAD, (&at(to), false), Intent::Link(at(from)), save).unwrap();
                drop(fs::hard_link(at(from), at(to)));
            }
            Action::Symlink(to, name) => {
                entry(&at(name), Intent::Make);
                drop(symlink(at(to), at(name)));
            }
            Action::Mode(name, mode) => {
                attributes(&at(name));
                drop(fs::set_permissions(at(name), fs::Permissions::from_mode(*mode)));
            }
            Action::Touch(name) => {
                attributes(&at(name));
                if let Ok(file) = File::open(at(name)) {
                    drop(file.set_modified(std::time::UNIX_EPOCH));
                }
            }
            Action::MakeDirectory => {
                entry(&self.root.join("e"), Intent::Make);
                drop(fs::create_dir(self.root.join("e")));
            }
            Action::RemoveDirectory => {
                let path = self.root.join("d");
                let save = || undo.save_directory(&path);
                undo.change(*THREAD, (&path, false), Intent::Remove, save).unwrap();
                drop(fs::remove_dir(path));
            }
            Action::Step(name, text) => {
                // mesh has a thread of its own, so that its `settle` never covers the changes of programs.
                undo.tracker.settle_programs().unwrap();
                let path = at(name);
                let step = self
                    .undo
                    .savepoint(|_| self.open.iter().map(|step| (*step, 0)).collect())
                    .unwrap();
                self.pending.push((step, look(&self.root)));
                let save = || undo.save_entry(&path, Some(step));
                undo.change(*THREAD, (&path, false), Intent::Output, save).unwrap();
                drop(fs::remove_file(&path));
                drop(fs::write(&path, text));
                undo.settle(*THREAD);
            }
            Action::Finish(at) => {
                if *at < self.pending.len() {
                    let (step, _) = self.pending.remove(*at);
                    self.undo.finished(step).unwrap();
                    self.finished.push(step);
                }
            }
        }
    }
}

pub(super) fn start(place: &Path) -> Build {
    let root = place.canonicalize().unwrap().join("tree");
    fs::create_dir_all(root.join("d")).unwrap();
    for name in ["a", "b", "d/a"] {
        fs::write(root.join(name), name).unwrap();
    }
    fs::hard_link(root.join("a"), root.join("c")).unwrap();
    symlink("b", root.join("link")).unwrap();
    let journal =
        Arc::new(Journal::create(Journal::new_path(&place.join("builds")).unwrap()).unwrap());
    Build {
        root,
        undo: UndoLog::new(journal, Vec::new()),
        open: BTreeSet::new(),
        pending: Vec::new(),
        finished: Vec::new(),
    }
}

fn assert_same(before: &BTreeMap<PathBuf, Entry>, root: &Path) {
    let after = look(root);
    for (path, entry) in before {
        assert_eq!(Some(entry), after.get(path), "{}", path.display());
    }
    assert_eq!(before.len(), after.len(), "{:?}", after.keys());
}

proptest! {
    #[test]
    fn every_change_is_undone(actions in prop::collection::vec(action(), 0..24)) {
        let place = tempfile::tempdir().unwrap();
        let mut build = start(place.path());
        let before = look(&build.root);
        actions.iter().for_each(|action| build.act(action));
        let (conflicts, _) = build.undo.undo().unwrap();
        prop_assert!(conflicts.is_empty(), "{conflicts:?}");
        assert_same(&before, &build.root);
        let left = fs::read_dir(place.path().join("builds")).unwrap().count();
        prop_assert_eq!(left, 1, "only the empty journal is left");
    }

    /// A killed build leaves the state before its first unfinished step.
    #[test]
    fn a_killed_build_keeps_only_finished_steps(actions in prop::collection::vec(action(), 0..24)) {
        let place = tempfile::tempdir().unwrap();
        let mut build = start(place.path());
        actions.iter().for_each(|action| build.act(action));
        let end = look(&build.root);
        let (first, expected) = build.pending.first().cloned().unwrap_or((StepNumber::MAX, end));
        let is_in_order = build.finished.iter().all(|step| *step < first);
        let journal = build.undo.journal.path().to_owned();
        let root = build.root.clone();
        // The tracker's thread does this within milliseconds.
        build.undo.tracker.settle_programs().unwrap();
        drop(build);
        journal::clean(&journal, FlockOperation::LockExclusive, None).unwrap();
        if is_in_order {
            assert_same(&expected, &root);
        }
        prop_assert_eq!(fs::read_dir(place.path().join("builds")).unwrap().count(), 0);
    }
}

/// The outputs of later steps stay, unless the build has made other changes in between.
#[test]
fn a_killed_build_keeps_the_outputs_of_later_steps() {
    for (between, stays) in [(None, true), (Some(Action::Write(4, "x".into())), false)] {
        let place = tempfile::tempdir().unwrap();
        let mut build = start(place.path());
        build.act(&Action::Step(0, "first".into()));
        build.act(&Action::Step(1, "second".into()));
        between.iter().for_each(|action| build.act(action));
        build.act(&Action::Finish(1));
        build.undo.undo_unfinished(&BTreeSet::new(), &Spared::new()).unwrap();
        let read = |name: &str| fs::read_to_string(build.root.join(name)).unwrap();
        assert_eq!(read("a"), "a");
        assert_eq!(read("b"), if stays { "second" } else { "b" });
    }
}

/// The output of a recipe's first command does not stay without that of the second.
#[test]
fn an_unfinished_recipe_leaves_no_outputs() {
    let moves = || [Action::Move(2, 3)];
    for (open, is_killed) in [(true, true), (true, false), (false, true), (false, false)] {
        let place = tempfile::tempdir().unwrap();
        let mut build = start(place.path());
        build.act(&Action::Step(0, "first".into()));
        build.act(&Action::Finish(0));
        build.open.extend(open.then_some(1));
        build.act(&Action::Step(1, "second".into()));
        moves().iter().for_each(|action| build.act(action));
        let (root, running) = (build.root.clone(), build.open.clone());
        if is_killed {
            let journal = build.undo.journal.path().to_owned();
            drop(build);
            journal::clean(&journal, FlockOperation::LockExclusive, None).unwrap();
        } else {
            build.undo.undo_unfinished(&running, &Spared::new()).unwrap();
        }
        let read = |name: &str| fs::read_to_string(root.join(name)).unwrap();
        assert_eq!(read("a"), if open { "a" } else { "first" });
        assert_eq!((read("b"), read("c")), ("b".to_owned(), "a".to_owned()));
    }
}

/// If mesh is killed while the last command of a recipe runs, `make` must run the whole recipe
/// again.
#[test]
fn a_recipe_that_runs_when_the_build_is_killed_leaves_no_outputs() {
    let place = tempfile::tempdir().unwrap();
    let mut build = start(place.path());
    build.open.insert(1);
    build.act(&Action::Step(0, "first".into()));
    build.act(&Action::Finish(0));
    let (root, journal) = (build.root.clone(), build.undo.journal.path().to_owned());
    drop(build);
    let running = Some(&BTreeSet::from([1]));
    journal::clean(&journal, FlockOperation::LockExclusive, running).unwrap();
    assert_eq!(fs::read_to_string(root.join("a")).unwrap(), "a");
}

#[test]
fn a_file_keeps_its_times_if_a_directory_took_its_name() {
    let place = tempfile::tempdir().unwrap();
    let build = start(place.path());
    let path = build.root.join("a");
    let before = fs::metadata(&path).unwrap().modified().unwrap();
    let undo = &build.undo;
    undo.change(*THREAD, (&path, false), Intent::Remove, || undo.save_entry(&path, None)).unwrap();
    fs::remove_file(&path).unwrap();
    undo.change(*THREAD, (&path, false), Intent::Make, || undo.save_entry(&path, None)).unwrap();
    fs::create_dir(&path).unwrap();
    undo.change(*THREAD, (&path, false), Intent::Remove, || undo.save_directory(&path)).unwrap();
    fs::remove_dir(&path).unwrap();
    build.undo.undo().unwrap();
    assert_eq!(fs::metadata(&path).unwrap().modified().unwrap(), before);
}

#[test]
fn changes_of_large_files_and_moves_of_directories_wait_until_the_log_is_idle() {
    let place = tempfile::tempdir().unwrap();
    let build = start(place.path());
    let large = build.root.join("large");
    File::create(&large).unwrap().set_len(COPY_BYTES_MAX + 1).unwrap();
    // Where blocks can be shared, the size does not matter.
    if let Err(CannotUndo(reason)) = build.undo.save_content(&large) {
        assert!(reason.starts_with("a change of a large file: "), "{reason}");
    }
    assert!(build.undo.save_move(&build.root.join("d"), &build.root.join("e")).is_err());
    let open = |name| {
        let path = build.root.join(name);
        build.undo.change(*THREAD, (&path, true), Intent::Open(libc::O_WRONLY), || Ok(()))
    };
    assert!(open("a").is_err(), "it has another name");
    open("b").unwrap();
    let _writer = File::options().append(true).open(build.root.join("b")).unwrap();
    let linked = Intent::Link(build.root.join("b"));
    assert!(build.undo.change(*THREAD, (&build.root.join("e"), false), linked, || Ok(())).is_err());
    build.undo.set_idle(true);
    build.undo.save_content(&large).unwrap();
    build.undo.save_move(&build.root.join("d"), &build.root.join("e")).unwrap();
    build.undo.commit().unwrap();
    build.undo.save_content(&large).unwrap();
}

#[test]
fn leftovers_of_dead_builds_are_removed_and_other_files_stay() {
    let place = tempfile::tempdir().unwrap();
    let builds = place.path().join("builds");
    let living = Journal::create(Journal::new_path(&builds).unwrap()).unwrap();
    let name = living.path().file_name().unwrap().to_str().unwrap().to_owned();
    let kept = [format!("{name}.undo"), "mesh-build-1".to_owned(), name];
    fs::create_dir(builds.join(&kept[0])).unwrap();
    fs::create_dir(builds.join(&kept[1])).unwrap();
    fs::create_dir_all(builds.join("1.0.undo").join("file")).unwrap();
    fs::write(builds.join("2.0"), "").unwrap();
    journal::clean_all(&builds).unwrap();
    let mut left: Vec<_> =
        fs::read_dir(&builds).unwrap().map(|it| it.unwrap().file_name()).collect();
    left.sort();
    let mut kept = kept.map(std::ffi::OsString::from);
    kept.sort();
    assert_eq!(left, kept);
}
