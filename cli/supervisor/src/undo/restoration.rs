//! Undoes single records, the last first, and only where a path is as the build left it.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use mesh_frontend::Inode;
use mesh_protocol::name::Digest;

use super::conflicts::{Cause, Conflict, KeptFiles};
use super::guard::Guard;
use super::ledger::{Case, Decision, Freedom, Ledger, Look, Note, Occupant, Origin, decide};
use super::look;
use super::record::{Attributes, Record};
use super::replace::{self, inode_at};
use crate::placeholder_text;

/// Circumstances of an undo.
#[derive(Debug)]
pub(super) struct Setting {
    pub(super) kept: KeptFiles,
    /// Start of the build, if the file system records it.
    pub(super) began: Option<SystemTime>,
    /// The build died an unknown time ago.
    pub(super) is_late: bool,
}

/// The result of an undo.
#[derive(Debug)]
pub(super) struct Restored {
    pub(super) conflicts: Vec<Conflict>,
    /// Paths that a program of the build must not change again.
    closed: BTreeSet<PathBuf>,
    /// Paths that the build and another program have both changed.
    foreign: BTreeSet<PathBuf>,
    kept: KeptFiles,
}

impl Restored {
    /// Returns the conflicts, and the guard for a second run.
    pub(super) fn guarded(mut self) -> (Vec<Conflict>, Guard) {
        // `git status` and `git describe` rewrite the index in every run, and keep what it has.
        for paths in [&mut self.closed, &mut self.foreign] {
            paths.retain(|path| !path.ends_with(".git/index"));
        }
        (self.conflicts, Guard::new(self.closed, self.foreign, self.kept))
    }
}

/// An undo in progress.
pub(super) struct Restoration<'a> {
    records: &'a [Record],
    setting: Setting,
    /// The states that the build or this undo has left.
    ledger: Ledger,
    /// Content that the build left after a record, by its position.
    left: HashMap<usize, Option<Digest>>,
    /// Names and files with a foreign change after the current record.
    foreign: BTreeSet<PathBuf>,
    foreign_files: BTreeSet<Inode>,
    closed: BTreeSet<PathBuf>,
    /// Paths that are not restored, each with the oldest version so far.
    unrestored: BTreeMap<PathBuf, (Cause, Option<&'a Path>)>,
    conflicts: Vec<Conflict>,
    /// Times of directories, which are restored last, because they change with the entries.
    times: BTreeMap<PathBuf, Attributes>,
    /// Directories that the build has created or removed.
    directories: BTreeSet<PathBuf>,
}

impl<'a> Restoration<'a> {
    pub(super) fn new(records: &'a [Record], setting: Setting) -> Self {
        let mut ledger = Ledger::default();
        for record in records {
            if let Record::Note(note) = record {
                ledger.apply(note);
            }
        }
        Self {
            records,
            setting,
            ledger,
            left: contents_left(records),
            foreign: BTreeSet::new(),
            foreign_files: BTreeSet::new(),
            closed: BTreeSet::new(),
            unrestored: BTreeMap::new(),
            conflicts: Vec::new(),
            times: BTreeMap::new(),
            directories: BTreeSet::new(),
        }
    }

    /// Undoes the record at this position. Continues after a failure.
    pub(super) fn undo(&mut self, at: usize) {
        let record = &self.records[at];
        // A directory that existed later has no times that this path should get.
        if let Record::Absent { path, .. }
        | Record::Entry { path, .. }
        | Record::Moved { from: path, .. } = record
        {
            self.times.remove(path);
        }
        let (path, old, done) = match record {
            Record::Absent { path, .. } => (path, None, self.put(path, None, at)),
            Record::Entry { path, inode, .. } if inode_at(path) == Some(*inode) => return,
            Record::Spare { path, inode, copy } if self.is_back(path, *inode, copy) => return,
            Record::Entry { path, backup, .. } => {
                (path, Some(backup), self.put(path, Some(backup), at))
            }
            Record::Spare { path, copy, .. } => (path, Some(copy), Err(cause_at(path))),
            Record::Directory { path, attributes } => {
                self.times.insert(path.clone(), *attributes);
                (path, None, self.make_directory(path, *attributes))
            }
            // The first record of a directory counts, and is undone last.
            Record::Times { path, attributes } => {
                self.times.insert(path.clone(), *attributes);
                return;
            }
            Record::Moved { from, to, inode } => (from, None, self.move_back(from, to, *inode, at)),
            Record::Content { path, copy, attributes } => {
                (path, Some(copy), self.write_back(path, copy, *attributes, at))
            }
            Record::Attributes { path, attributes } => (path, None, self.set(path, *attributes)),
            Record::Note(Note::Foreign(path, inode)) => {
                // The version that followed this change has content of the other program.
                self.report(path);
                self.foreign.insert(path.clone());
                self.foreign_files.extend(*inode);
                return;
            }
            _ => return,
        };
        let Err(cause) = done else { return };
        let is_of_step = matches!(
            record,
            Record::Absent { step: Some(_), .. } | Record::Entry { step: Some(_), .. }
        );
        if matches!(cause, Cause::Changed) && !is_of_step && !path.is_dir() {
            self.closed.insert(path.clone());
        }
        self.foreign.insert(path.clone());
        if let Record::Entry { inode, .. } = record {
            // A link that the build has made may be the last name of the file in the tree.
            self.foreign_files.insert(*inode);
        }
        // The backup of an entry is a link, so it has what the build wrote into the file afterwards.
        if matches!(record, Record::Entry { .. }) && self.has_unrestored_content(path, at) {
            self.report(path);
        }
        let later = self.unrestored.remove(path).and_then(|(_, version)| version);
        let is_absent = matches!(record, Record::Absent { .. });
        let version = old.map(PathBuf::as_path).or(later.filter(|_| !is_absent));
        self.unrestored.insert(path.clone(), (cause, version));
    }

    /// Returns true if a moved file needs its spare copy no more. The build may have changed it under another name and moved
    /// it back, and a conflict at that name prevents the undo of this change.
    fn is_back(&self, path: &Path, inode: Inode, copy: &Path) -> bool {
        let content = |path| look::at(path, |_| true).digest();
        let is_unchanged = || content(path).is_some_and(|now| Some(now) == content(copy));
        inode_at(path) == Some(inode) && (!self.foreign_files.contains(&inode) || is_unchanged())
    }

    /// Returns true if the version to keep of a path is the copy of a write after the record at this position.
    fn has_unrestored_content(&self, path: &Path, at: usize) -> bool {
        let Some((_, Some(version))) = self.unrestored.get(path) else { return false };
        self.records[at..]
            .iter()
            .any(|it| matches!(it, Record::Content { copy, .. } if copy == version))
    }

    /// Removes what `make` had removed when it was interrupted, if that is back. The file belongs to a recipe that
    /// has not ended, and would look complete.
    pub(super) fn clean_up(&mut self, undone: &[Record]) {
        let was_written = |at: &PathBuf| {
            undone.iter().any(|it| matches!(it, Record::Content { path, .. } if path == at))
        };
        for record in undone {
            if let Record::CleanedUp { path, inode } = record
                && inode_at(path) == Some(*inode)
                && !was_written(path)
                && let Err(cause) = self.put(path, None, self.records.len())
            {
                self.unrestored.entry(path.clone()).or_insert((cause, None));
            }
        }
    }

    /// Restores the times of directories in which no other program has made an entry.
    pub(super) fn put_times_back(&mut self) {
        let used = BTreeSet::from_iter(self.foreign.iter().filter_map(|path| path.parent()));
        for (path, attributes) in &self.times {
            if !used.contains(path.as_path()) && self.strangers(path).next().is_none() {
                // Fails if the build created the directory, because it is gone again.
                let _ = replace::times(path, *attributes);
            }
        }
    }

    /// Removes placeholders of other builds that have only a part of their content.
    pub(super) fn remove_half_filled(&mut self) {
        let mut filling = BTreeMap::new();
        for record in self.records {
            match record {
                Record::Filling { path, inode } => drop(filling.insert(*inode, path)),
                Record::Filled { inode } => drop(filling.remove(inode)),
                _ => {}
            }
        }
        for (inode, path) in filling {
            let seen = look::at(path, |_| false);
            if seen.inode() == Some(inode)
                && let Err(cause) =
                    self.displace(path).and_then(|()| self.replace(path, &seen, None))
            {
                self.unrestored.entry(path.clone()).or_insert((cause, None));
            }
        }
    }

    /// Keeps the old versions of all paths that were not restored.
    pub(super) fn finish(mut self) -> Restored {
        // The entries of a directory come first, so that one message stands for a whole tree.
        while let Some(path) = self.unrestored.keys().next_back().cloned() {
            self.report(&path);
        }
        let strangers = Vec::from_iter(self.directories.iter().flat_map(|it| self.strangers(it)));
        self.closed.extend(strangers);
        let Self { conflicts, closed, foreign, setting, .. } = self;
        Restored { conflicts, closed, foreign, kept: setting.kept }
    }

    fn report(&mut self, path: &Path) {
        let Some((mut cause, version)) = self.unrestored.remove(path) else { return };
        let is_told = |it: &Conflict| match cause {
            // Only an entry that stays explains why its directory does.
            Cause::NotEmpty => it.path.starts_with(path) && it.path.symlink_metadata().is_ok(),
            _ => it.path == path,
        };
        if version.is_none() && self.conflicts.iter().any(is_told) {
            return;
        }
        let origin = || self.ledger.origin(path, &look::at(path, |_| true));
        if matches!(cause, Cause::Changed)
            && matches!(origin(), Origin::Unknown | Origin::Unsure(_))
        {
            cause = Cause::Unclear;
        }
        let kept = version.map(|version| self.setting.kept.keep(version, path)).transpose();
        let kept = kept.unwrap_or_else(|error| {
            cause = Cause::Failed(error);
            None
        });
        self.conflicts.push(Conflict { path: path.to_owned(), cause, kept });
    }

    /// Returns the entries of a directory that other programs have created during the build.
    fn strangers(&self, directory: &Path) -> impl Iterator<Item = PathBuf> {
        let is_new = |entry: &fs::DirEntry| {
            let created = entry.metadata().and_then(|found| found.created());
            created.ok().zip(self.setting.began).is_some_and(|(created, began)| created > began)
        };
        let entries = fs::read_dir(directory).into_iter().flatten().flatten();
        entries.filter(move |it| !self.ledger.knows(&it.path()) && is_new(it)).map(|it| it.path())
    }

    /// Looks at a path, and returns the origin of its state.
    fn examine(&self, path: &Path) -> (Look, Origin) {
        let seen = look::at(path, |_| true);
        let is_foreign = self.foreign.contains(path)
            || seen.inode().is_some_and(|inode| self.foreign_files.contains(&inode));
        let has_no_work = || match seen {
            Look::File(_, state) if state.is_regular() && state.length > 0 => {
                placeholder_text::read(path).is_ok_and(|output| output.is_some())
            }
            Look::File(..) => false,
            Look::Nothing | Look::Directory(_) => true,
        };
        let origin = match self.ledger.origin(path, &seen) {
            _ if is_foreign => Origin::Foreign,
            Origin::Unknown | Origin::Unsure(_) if has_no_work() => Origin::Build,
            origin => origin,
        };
        (seen, origin)
    }

    /// Decides about the record at position `at`, whose old content is in the file `old`.
    fn decide(&self, path: &Path, old: Option<&Path>, at: usize) -> (Look, Decision) {
        let (seen, origin) = self.examine(path);
        let is_in_place = matches!(self.records.get(at), Some(Record::Content { .. }));
        let old = old.filter(|_| is_in_place || origin != Origin::Build);
        let case = Case {
            origin,
            is_in_place,
            is_late: self.setting.is_late,
            old: old.and_then(|old| look::at(old, |_| true).digest()),
            left: self.left.get(&at).copied().flatten(),
            now: seen.digest(),
        };
        (seen, decide(case))
    }

    /// Puts a kept file at a path, or with `None` removes what is there.
    fn put(&mut self, path: &Path, backup: Option<&Path>, at: usize) -> Result<(), Cause> {
        match self.decide(path, backup, at) {
            (Look::Nothing, _) if backup.is_none() => Ok(()),
            (_, Decision::Conflict) => Err(cause_at(path)),
            (_, Decision::Leave) => self.leave(path),
            (seen, decision) => {
                if decision == Decision::RestoreAndKeep {
                    self.displace(path)?;
                }
                self.replace(path, &seen, backup)
            }
        }
    }

    fn leave(&mut self, path: &Path) -> Result<(), Cause> {
        self.foreign.insert(path.to_owned());
        Ok(())
    }

    fn replace(&mut self, path: &Path, seen: &Look, backup: Option<&Path>) -> Result<(), Cause> {
        if matches!(seen, Look::Directory(_)) {
            self.directories.insert(path.to_owned());
        }
        match replace::entry(path, seen, backup, |aside| self.keep_newer(aside, path)) {
            Ok(true) => {
                // The ledger has the state of a kept file, so that only the name is new.
                let occupant =
                    backup.map_or(Look::Nothing, |it| look::at(it, |_| false)).occupant();
                self.ledger.apply(&Note::Holds(path.to_owned(), occupant));
                Ok(())
            }
            Ok(false) => Err(cause_at(path)),
            Err(error) if error.kind() == io::ErrorKind::DirectoryNotEmpty => Err(Cause::NotEmpty),
            Err(error) => Err(Cause::Failed(error)),
        }
    }

    /// Keeps a copy of the file at a path, before it is replaced.
    fn displace(&mut self, path: &Path) -> Result<(), Cause> {
        match fs::symlink_metadata(path) {
            Ok(found) if found.len() > 0 => self.keep_newer(path, path).map_err(Cause::Failed),
            _ => Ok(()),
        }
    }

    fn keep_newer(&mut self, source: &Path, path: &Path) -> io::Result<()> {
        let kept = Some(self.setting.kept.copy(source, path)?);
        self.conflicts.push(Conflict { path: path.to_owned(), cause: Cause::Displaced, kept });
        Ok(())
    }

    /// Moves a file back, unless the build was ended before it moved the file. If another program has changed one of the
    /// names, their own records report that.
    fn move_back(&mut self, from: &Path, to: &Path, inode: Inode, at: usize) -> Result<(), Cause> {
        if inode_at(from) == Some(inode) || inode_at(to) != Some(inode) {
            return Ok(());
        }
        let (moved, origin) = self.examine(to);
        if matches!(origin, Origin::Foreign | Origin::Unknown) {
            self.foreign_files.insert(inode);
            return Ok(());
        }
        if let Err(cause) = self.put(from, None, at) {
            // The file stays under its new name.
            self.foreign_files.insert(inode);
            return Err(cause);
        }
        replace::name(to, from).map_err(Cause::Failed)?;
        self.ledger.apply(&Note::Holds(from.to_owned(), moved.occupant()));
        self.ledger.apply(&Note::Holds(to.to_owned(), Look::Nothing.occupant()));
        Ok(())
    }

    fn make_directory(&mut self, path: &Path, attributes: Attributes) -> Result<(), Cause> {
        self.directories.insert(path.to_owned());
        if !path.symlink_metadata().is_ok_and(|found| found.is_dir()) {
            self.put(path, None, self.records.len())?;
            fs::create_dir(path).map_err(Cause::Failed)?;
        } else if self.examine(path).1 != Origin::Build {
            return Ok(());
        }
        // The build may have created another directory with this name. That one may belong to another user.
        let _ = fs::set_permissions(path, Permissions::from_mode(attributes.mode));
        self.record(path, &look::at(path, |_| false));
        Ok(())
    }

    fn write_back(
        &mut self,
        path: &Path,
        copy: &Path,
        attributes: Attributes,
        at: usize,
    ) -> Result<(), Cause> {
        let (seen, decision) = self.decide(path, Some(copy), at);
        match decision {
            Decision::Leave => return self.leave(path),
            Decision::TimesOnly => return self.set_as_seen(path, seen, attributes),
            Decision::Conflict => return Err(cause_at(path)),
            Decision::RestoreAndKeep => self.displace(path)?,
            Decision::Restore => {}
        }
        let written = replace::content(path, &seen, copy, attributes).map_err(Cause::Failed)?;
        let written = written.ok_or_else(|| cause_at(path))?;
        self.record(path, &look::of(&written, look::at(copy, |_| true).digest()));
        Ok(())
    }

    fn set(&mut self, path: &Path, attributes: Attributes) -> Result<(), Cause> {
        match self.examine(path) {
            (Look::Nothing, _) => Ok(()),
            (seen, Origin::Build | Origin::Unsure(_)) => self.set_as_seen(path, seen, attributes),
            (Look::File(_, state), _) if state.mode & 0o7777 != attributes.mode => {
                Err(Cause::Changed)
            }
            // The newer time belongs to the newer content.
            _ => self.leave(path),
        }
    }

    fn set_as_seen(
        &mut self,
        path: &Path,
        seen: Look,
        attributes: Attributes,
    ) -> Result<(), Cause> {
        replace::attributes(path, attributes).map_err(Cause::Failed)?;
        let found = fs::symlink_metadata(path).map_err(Cause::Failed)?;
        // With the digest from before, a write in between remains a foreign one.
        self.record(path, &look::of(&found, seen.digest()));
        Ok(())
    }

    fn record(&mut self, path: &Path, look: &Look) {
        look.notes(path).for_each(|note| self.ledger.apply(&note));
    }
}

fn cause_at(path: &Path) -> Cause {
    if fs::symlink_metadata(path).is_ok() { Cause::Changed } else { Cause::Removed }
}

/// Returns the content that the build left after each record with an old version: the last that the ledger has before the
/// next such record or foreign change of the path. It is unknown while a change is pending.
fn contents_left(records: &[Record]) -> HashMap<usize, Option<Digest>> {
    let mut left = HashMap::new();
    let mut latest: HashMap<&Path, usize> = HashMap::new();
    let mut files: HashMap<Inode, Option<Digest>> = HashMap::new();
    let mut names: HashMap<Inode, &Path> = HashMap::new();
    for (at, record) in records.iter().enumerate() {
        let (path, content) = match record {
            Record::Entry { path, .. } | Record::Content { path, .. } => {
                latest.insert(path, at);
                continue;
            }
            Record::Note(Note::Foreign(path, _)) => {
                latest.remove(path.as_path());
                continue;
            }
            Record::Note(Note::Is(inode, state)) => {
                files.insert(*inode, state.digest);
                (names.get(inode).copied(), state.digest)
            }
            Record::Note(Note::Holds(path, Occupant::File(inode))) => {
                names.insert(*inode, path);
                (Some(path.as_path()), files.get(inode).copied().flatten())
            }
            Record::Note(Note::Holds(path, _) | Note::MayHold(path, _)) => {
                (Some(path.as_path()), None)
            }
            Record::Note(Note::MayChange(inode, Freedom::Content(_))) => {
                (names.get(inode).copied(), None)
            }
            _ => continue,
        };
        left.extend(path.and_then(|path| latest.get(path)).map(|at| (*at, content)));
    }
    left
}
