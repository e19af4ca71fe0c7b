//! The files that a command has accessed and changed so far.
//!
//! A path that the command changed itself is its *own*: what it reads there later is no dependency. A call may fail, so a
//! path is only its own once something has really changed there.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::{fs, io};

use mesh_watch::Pid;
use mesh_watch::process::ancestors::is_of_command;
use mesh_watch::walk::Walk;

use super::needs::Needs;
use super::own::Own;
use super::replacing::Replaced;
use super::supply::Supply;
use crate::model::fact::{Fact, Facts};
use crate::model::listing::{DIRECTORY, Entries, FILE, Names, digest_of, entries_of};
use crate::model::observation::{Access, Contents, Observation, Status};
use crate::model::observed::{Observed, Section};
use crate::model::system::{self, Effect};
use crate::model::uncacheable::{SandboxLimit, Uncacheable};
use crate::os::paths::{absolute, is_mount_point, is_writable, process_at};
use crate::programs::profile::{Profile, Times};

/// A step on the way to other paths.
#[derive(Clone, Debug)]
enum Way {
    Directory,
    Link(PathBuf),
    /// Anything else, or nothing.
    End,
}

/// Observations and changes by path, whichever process has made them.
pub(crate) struct FileTrace<S> {
    contents: Box<dyn Contents + Send>,
    /// Source of the files if the command runs in a sandbox, for another machine.
    supplier: Option<S>,
    /// By the bytes of their paths. Each name on each path is looked up here, and `Path` compares slowly.
    ways: BTreeMap<OsString, Way>,
    seen: BTreeMap<PathBuf, Observation>,
    facts: Facts,
    own: BTreeMap<PathBuf, Own>,
    replaced: Replaced,
    /// Files that it opened to append to them, and had not written before.
    appended: BTreeSet<PathBuf>,
    /// Paths that the command tried to change, but may not in this sandbox.
    refused: BTreeSet<PathBuf>,
    needs: Needs,
    /// Parts of the trace of a test; none for other commands.
    sections: Vec<Section>,
    /// The first reason why the result, or that of the current section, cannot be remembered.
    uncacheable: Option<Uncacheable>,
    /// True for an action, to which [fewer reasons apply](Uncacheable::applies_to_actions).
    pub(crate) is_of_action: bool,
}

impl<S: Supply> FileTrace<S> {
    pub(super) fn new(contents: Box<dyn Contents + Send>, supplier: Option<S>) -> Self {
        Self {
            contents,
            supplier,
            ways: BTreeMap::new(),
            seen: BTreeMap::new(),
            facts: Facts::new(),
            own: BTreeMap::new(),
            replaced: Replaced::default(),
            appended: BTreeSet::new(),
            refused: BTreeSet::new(),
            needs: Needs::default(),
            sections: Vec::new(),
            uncacheable: None,
            is_of_action: false,
        }
    }

    pub(crate) fn supplier(&self) -> Option<&S> {
        self.supplier.as_ref()
    }

    pub(crate) fn supplier_mut(&mut self) -> Option<&mut S> {
        self.supplier.as_mut()
    }

    pub(super) fn needs(&mut self) -> &mut Needs {
        &mut self.needs
    }

    /// Notes a reason why the result cannot be remembered.
    pub(crate) fn forbid_reuse(&mut self, reason: impl Into<Uncacheable>) {
        let reason = reason.into();
        if !self.is_of_action || reason.applies_to_actions() {
            self.uncacheable.get_or_insert(reason);
        }
    }

    pub(crate) fn is_cacheable(&self) -> bool {
        self.uncacheable.is_none()
    }

    /// Fails with the first reason why the result cannot be remembered.
    pub(crate) fn require_cacheable(&self) -> Result<(), Uncacheable> {
        self.uncacheable.clone().map_or(Ok(()), Err)
    }

    /// Returns everything on which the result depends.
    pub(crate) fn observed(&self) -> Observed {
        let seen = self.seen.iter().map(|(path, seen)| (path.into(), seen.clone()));
        Observed { seen: seen.collect(), facts: self.facts.clone() }
    }

    /// Returns the paths that the command has read, or may have changed.
    pub(super) fn with_content(&self) -> impl Iterator<Item = &Path> {
        let read = self
            .seen
            .iter()
            .filter(|it| matches!(it.1, Observation::Entry { content: Some(_), .. }));
        read.map(|it| it.0).chain(self.own.keys()).map(PathBuf::as_path)
    }

    /// Returns the paths that the command may have changed.
    pub(crate) fn own(&self) -> &BTreeMap<PathBuf, Own> {
        &self.own
    }

    pub(super) fn add_fact(&mut self, fact: Fact) {
        if let Some(section) = self.sections.last_mut() {
            section.facts.insert(fact.clone());
        }
        self.facts.insert(fact);
    }

    /// Records uses of the code in a source, which only concern the current section.
    pub(super) fn use_code(&mut self, file: &Path, uses: Vec<u64>) {
        if let Some((place, section)) = self.resolve(file, true).zip(self.sections.last_mut()) {
            section.facts.insert(Fact::Code(place, uses));
        }
    }

    /// Records what the tests have left at the paths that they may have changed. Nothing restores that, so they run
    /// again if it is gone.
    fn note_left_files(&mut self) {
        for (path, own) in self.own.iter().filter(|it| !system::is_python_cache(it.0)) {
            let content = match Status::at(path) {
                Some(now) if now.kind == FILE => Some(self.contents.digest(path)),
                None if own.before.is_some() => Some(None),
                _ => None,
            };
            for section in self.sections.iter_mut().filter(|it| it.paths.contains(path.as_os_str()))
            {
                section.facts.extend(content.map(|it| Fact::Left(path.clone(), it)));
                // A source may have been read under another name.
                if own.before.is_some() && (system::is_source(path) || path.is_dir()) {
                    section.facts.insert(Fact::Inspected(path.clone()));
                }
            }
        }
    }

    /// Records that a file is opened in order to append to it.
    pub(super) fn append(&mut self, place: &Path) {
        if !self.is_own(place) {
            self.appended.insert(place.to_owned());
        }
    }

    /// Records that the command is about to set permissions or times, or with `is_owner`, the owner.
    pub(super) fn set_attributes(&mut self, place: &Path, is_owner: bool) {
        self.claim(place.to_owned(), false);
        if let Some(own) = self.own.get_mut(place) {
            own.has_mode = true;
            own.has_owner |= is_owner;
        }
    }

    /// Records the use of the time of the observed file with this inode. Returns false if there is none.
    pub(super) fn use_time(&mut self, inode: u64) -> bool {
        let is_it = |seen: &Observation| match seen {
            Observation::Entry { found, .. } => found.kind == FILE && found.identity().1 == inode,
            _ => false,
        };
        let places =
            self.seen.iter().filter(|(_, seen)| is_it(seen)).map(|(place, _)| place.clone());
        let places = Vec::from_iter(places);
        for place in &places {
            self.observe(place, Access::Metadata, Profile::TIMED);
        }
        self.needs.take_latest();
        !places.is_empty()
    }

    /// Notes that some calls have listed a directory only for these names.
    pub(super) fn explain_listing(&mut self, place: &Path, calls: u32, names: Names) {
        let mut needs = std::mem::take(&mut self.needs);
        needs.explain_listing(place, calls, names, || self.entries_before(place));
        self.needs = needs;
    }

    /// Returns true if the command has set the permissions or times of a path.
    pub(crate) fn has_set_attributes(&self, place: &Path) -> bool {
        self.own.get(place).is_some_and(|own| own.has_mode)
    }

    /// Returns the paths that the command could not change in its sandbox. It may change them elsewhere.
    pub(crate) fn refused(&mut self) -> Vec<OsString> {
        let refused = std::mem::take(&mut self.refused).into_iter();
        refused.filter(|path| !self.is_own(path)).map(OsString::from).collect()
    }

    /// Checks at the end that nobody else has changed what the command saw.
    pub(super) fn check(&mut self) {
        for (place, seen) in &mut self.seen {
            if let Some(narrowing) = self.needs.narrowing(place, seen, 0..=usize::MAX) {
                narrowing.apply(seen);
            }
        }
        for path in std::mem::take(&mut self.appended) {
            if self.is_own(&path) && path.exists() {
                self.forbid_reuse(Uncacheable::Appended(path.into()));
            }
        }
        for (path, mut seen) in std::mem::take(&mut self.seen) {
            if !self.is_own(&path) {
                if let Observation::Entry { found, .. } = &mut seen
                    && self.supplier.is_some()
                {
                    found.links = Status::at(&path).map_or(found.links, |now| now.links);
                }
                let holds = match &seen {
                    // The command may have created entries.
                    Observation::Entry { content, .. } if path.is_dir() => {
                        content.is_none_or(|digest| {
                            self.entries_before(&path).is_some_and(|it| Names::agree(&it, digest))
                        })
                    }
                    seen => seen.holds(&path, &*self.contents),
                };
                if !holds {
                    self.forbid_reuse(Uncacheable::ChangedMeanwhile(path.clone().into()));
                }
            } else if let Some(own) = self.own.get_mut(&path) {
                seen = self.replaced.relax(&path, &seen, own).unwrap_or(seen);
            }
            seen.settle();
            self.seen.insert(path, seen);
        }
    }

    /// Records that a file is created, or loses its content: with `is_entry`, because another file takes its name.
    pub(super) fn overwrite(&mut self, place: PathBuf, is_entry: bool, profile: Profile) {
        let is_first_use = !self.seen.contains_key(&place);
        self.observe(&place, Access::Kind, profile);
        if is_first_use {
            self.replaced.add(&place, profile.replacer);
        }
        if !self.sections.is_empty() && !system::is_python_cache(&place) {
            self.add_fact(Fact::Wrote(place.clone()));
        }
        self.claim(place, is_entry);
    }

    /// Records that a process will read a file, and returns its place.
    pub(super) fn read_for(&mut self, pid: Pid, path: &Path) -> Option<PathBuf> {
        let place =
            self.resolve(&absolute(&Path::new(&format!("/proc/{pid}/cwd")).join(path))?, true)?;
        (system::effect_of(&place) == Effect::Seen)
            .then(|| self.observe(&place, Access::Content, Profile::NONE))?;
        Some(place)
    }

    pub(super) fn move_entry(&mut self, from: &Path, to: &Path, profile: Profile, has_flags: bool) {
        let (Some(from), Some(to)) =
            (self.place(from, false, profile), self.place(to, false, profile))
        else {
            return;
        };
        let is_directory = fs::symlink_metadata(&from).is_ok_and(|found| found.is_dir());
        if is_directory && !self.is_own(&from) {
            return self.forbid_reuse(Uncacheable::MovedDirectory(from.into()));
        }
        self.observe(&from, Access::Content, profile);
        if has_flags || is_directory {
            self.observe(&to, Access::Content, profile);
            self.supply(&to, S::populate);
        }
        self.claim(from, true);
        self.overwrite(to.clone(), true, profile);
        self.own.entry(to).and_modify(|own| own.is_moved |= is_directory);
    }

    /// Returns the place of a change, if it can be repeated.
    pub(super) fn place(
        &mut self,
        path: &Path,
        follows: bool,
        profile: Profile,
    ) -> Option<PathBuf> {
        let place = self.resolve(&absolute(path)?, follows)?;
        self.replaced.confirm(&place, profile.replacer);
        match system::effect_of(&place) {
            Effect::Seen => Some(place),
            Effect::None => None,
            Effect::Volatile => {
                self.forbid_reuse(Uncacheable::VolatileChange(place.into()));
                None
            }
        }
    }

    /// Accepts a lock in a directory that the command has created, which no other program knows.
    pub(super) fn lock(&mut self, path: &Path) {
        let place = absolute(path).unwrap_or_default();
        let is_new = |above: &Path| self.own.get(above).is_some_and(|own| own.before.is_none());
        if !place.ancestors().skip(1).any(is_new) {
            self.forbid_reuse(Uncacheable::Lock);
        }
    }

    /// Follows a path to its end. Records the links on the way, and the step at which it ends too early.
    pub(super) fn resolve(&mut self, path: &Path, follows: bool) -> Option<PathBuf> {
        let mut walk = Walk::new(path);
        self.supply(walk.here(), |supplier, root| supplier.place(root, walk.rest()));
        while walk.advance() {
            if system::effect_of(walk.here()) != Effect::Seen {
                let place = walk.into_path();
                // The usual spellings arrive as paths of their process.
                if system::is_open_file(&place) {
                    self.forbid_reuse(Uncacheable::IndirectDescriptor(place.clone().into()));
                }
                if process_at(&place).is_some_and(|process| !is_of_command(process)) {
                    self.forbid_reuse(Uncacheable::InspectedProcess);
                }
                return Some(place);
            }
            if self.supplier.is_some() && !self.ways.contains_key(walk.here().as_os_str()) {
                self.supply(walk.here(), |supplier, next| supplier.place(next, walk.rest()));
            }
            if walk.is_last() && !follows {
                break;
            }
            match self.way(walk.here()) {
                Way::Link(text) => walk.follow(&text).ok()?,
                Way::End if !walk.is_last() => {
                    self.observe(walk.here(), Access::Kind, Profile::NONE);
                    return None;
                }
                Way::Directory | Way::End => {}
            }
        }
        Some(walk.into_path())
    }

    /// Lets the supplier act on a place, if there is one and the command has not changed the place.
    pub(super) fn supply<T>(
        &mut self,
        place: &Path,
        act: impl FnOnce(&mut S, &Path) -> io::Result<T>,
    ) -> Option<T> {
        if self.supplier.is_none() || self.uncacheable.is_some() || self.is_own(place) {
            return None;
        }
        let done = act(self.supplier.as_mut()?, place);
        done.map_err(|error| {
            self.forbid_reuse(SandboxLimit::NotSupplied(place.into(), error.to_string().into()))
        })
        .ok()
    }

    /// Gives a file of a sandbox its content, which is no change by the command.
    fn fill(&mut self, place: &Path) {
        let is_filled = self.supply(place, S::fill) == Some(true);
        let Some(now) = is_filled.then(|| Status::at(place)).flatten() else { return };
        if let Some(Observation::Entry { found, .. }) = self.seen.get_mut(place) {
            *found = now;
        }
        if let Some(own) = self.own.get_mut(place) {
            own.before = Some(now);
        }
    }

    fn way(&mut self, place: &Path) -> Way {
        if let Some(way) = self.ways.get(place.as_os_str()) {
            return way.clone();
        }
        let kind = fs::symlink_metadata(place).map(|found| found.file_type());
        let way = match kind {
            Ok(kind) if kind.is_dir() => Way::Directory,
            Ok(kind) if kind.is_symlink() => {
                self.observe(place, Access::Kind, Profile::NONE);
                fs::read_link(place).map_or(Way::End, Way::Link)
            }
            _ => return Way::End,
        };
        self.ways.insert(place.into(), way.clone());
        way
    }

    pub(super) fn observe(&mut self, place: &Path, access: Access, profile: Profile) {
        if let Some(section) = self.sections.last_mut() {
            section.paths.insert(place.into());
        }
        if self.is_own(place) {
            return;
        }
        if access == Access::Content {
            self.fill(place);
        }
        let known = self.seen.remove(place);
        match known {
            None if profile.replacer.is_some() => self.replaced.add(place, profile.replacer),
            _ => self.replaced.confirm(place, profile.replacer),
        }
        let mut seen = known.unwrap_or_else(|| Observation::of(place));
        if let Observation::Entry { found, access: closest, uses_times, content, .. } = &mut seen {
            let is_file = place.is_file();
            *closest = access.max(*closest);
            let uses_time = match profile.times {
                Times::Ignored => false,
                Times::Reported => {
                    access == Access::Metadata && is_file && system::is_installed(place)
                }
                Times::OfData | Times::OfNamed => access == Access::Metadata && is_file,
                Times::OfFiles => access >= Access::Metadata && is_file,
                Times::OfAll => access >= Access::Metadata,
            };
            *uses_times |= uses_time;
            if uses_time || access == Access::Content && !is_file {
                self.needs.count(place);
            }
            if access == Access::Content && content.is_none() {
                // If this process cannot read it, the command cannot either.
                *content = match is_file {
                    true => self.contents.digest(place),
                    false => self.entries_before(place).map(|it| digest_of(&it)),
                };
                let has_changed = match Status::at(place) {
                    // Another name of a file of the system does not matter. Nor does one that a worker's store gives
                    // to a large input of a sandbox.
                    Some(now) if system::owns(place) || self.supplier.is_some() => {
                        now.modified != found.modified
                    }
                    now => now != Some(*found),
                };
                if is_file && has_changed {
                    self.forbid_reuse(Uncacheable::ChangedMeanwhile(place.into()));
                }
            }
        }
        self.seen.insert(place.to_owned(), seen);
    }

    /// Returns what a directory held before the command changed it.
    fn entries_before(&self, directory: &Path) -> Option<Entries> {
        if let Some(supplier) = &self.supplier {
            return supplier.entries(directory);
        }
        let mut entries = entries_of(directory).ok()?;
        let below =
            self.own.range(directory.to_owned()..).skip_while(|(path, _)| *path == directory);
        for (path, own) in below.take_while(|(path, _)| path.starts_with(directory)) {
            let Some(name) = path.file_name().filter(|_| path.parent() == Some(directory)) else {
                continue;
            };
            match own.before {
                None => entries.remove(name),
                Some(before) => entries.insert(name.to_owned(), before.kind),
            };
        }
        Some(entries)
    }

    /// Returns true if the command has changed what is at a path.
    pub(crate) fn is_own(&mut self, place: &Path) -> bool {
        if self.own.is_empty() {
            return false;
        }
        if self.own.get_mut(place).is_some_and(|own| own.has_changed(place)) {
            return true;
        }
        place.ancestors().skip(1).any(|above| {
            let own = self.own.get_mut(above).filter(|own| own.is_entry);
            own.is_some_and(|own| own.has_changed(above))
        })
    }

    /// Returns true for a directory that was there before the command, and that it has not touched.
    pub(super) fn is_lasting_directory(&self, place: &Path) -> bool {
        !self.own.contains_key(place) && Status::at(place).is_some_and(|it| it.kind == DIRECTORY)
    }

    /// Records that the command may change a path next.
    pub(super) fn claim(&mut self, place: PathBuf, is_entry: bool) {
        let first = PathBuf::from_iter(&place).into_os_string();
        let later = self.ways.range(first.clone()..).map(|(path, _)| path);
        let similar =
            later.take_while(|path| path.as_encoded_bytes().starts_with(first.as_encoded_bytes()));
        let stale =
            Vec::from_iter(similar.filter(|path| Path::new(path).starts_with(&place)).cloned());
        for path in stale {
            self.ways.remove(&path);
        }
        if let Some((user, _)) = self.supplier.as_ref().map(S::user)
            && (is_entry && is_mount_point(&place) || !is_writable(&place, is_entry))
        {
            if user == 0 && self.is_own(&place) {
                self.forbid_reuse(SandboxLimit::NeedsRoot(place.clone().into()));
            }
            self.refused.insert(place.clone());
        }
        let before = Status::at(&place);
        // The other names keep the change, even if this one is gone in the end.
        if !is_entry && before.is_some_and(|it| it.kind == FILE && it.links > 1) {
            self.forbid_reuse(Uncacheable::HardLink(place.clone().into()));
        }
        if let Some(own) = self.own.get_mut(&place) {
            own.is_entry |= is_entry;
            return;
        }
        if let Some(parent) = place.parent() {
            // Without it, or without the permission to write there, the call would fail.
            self.observe(parent, Access::Kind, Profile::NONE);
        }
        self.own.insert(place, Own::of(before, is_entry));
    }

    /// Ends the current section, if there is one.
    pub(super) fn end_section(&mut self) {
        if let Some(last) = self.sections.last_mut() {
            last.uncacheable = self.uncacheable.take();
        }
    }

    pub(super) fn begin_section(&mut self) {
        // The new section depends on the same links.
        self.ways.clear();
        self.needs.begin_section(self.sections.len());
        self.sections.push(Section::default());
    }

    /// Ends the trace of a test that ran in `directory`, and forgets its temporary files.
    pub(super) fn end_test(&mut self, directory: &Path, tmpdir: Option<&OsString>) -> Vec<Section> {
        let places = system::temporary_directories(tmpdir);
        // A project may itself be below such a directory.
        let is_temporary = |path: &Path| {
            let is_inside =
                |place: &PathBuf| !path.starts_with(directory) || place.starts_with(directory);
            places.iter().any(|place| path.starts_with(place) && is_inside(place))
        };
        let new = self.own.iter().filter(|(path, own)| own.before.is_none() && is_temporary(path));
        let new: BTreeSet<PathBuf> = new.map(|(path, _)| path.clone()).collect();
        let is_kept = |path: &Path| !path.ancestors().any(|above| new.contains(above));
        self.seen.retain(|path, _| is_kept(path));
        self.own.retain(|path, _| is_kept(path));
        self.refused.retain(|path| is_kept(path));
        let lasts =
            |fact: &Fact| !matches!(fact, Fact::Wrote(path) if !is_kept(path) || !path.is_file());
        self.facts.retain(lasts);
        self.sections.iter_mut().for_each(|section| section.facts.retain(lasts));
        self.note_left_files();
        // The files of a test are not repeated.
        self.appended.clear();
        // Each section leaves out what only the others need.
        for (at, section) in self.sections.iter_mut().enumerate() {
            let narrowings = section.paths.iter().filter_map(|path| {
                let place = Path::new(path);
                Some((path.clone(), self.needs.narrowing(place, self.seen.get(place)?, at..=at)?))
            });
            section.narrowings = narrowings.collect();
        }
        self.check();
        if let Some(first) = self.sections.first_mut() {
            first.uncacheable = first.uncacheable.take().or(self.uncacheable.take());
        }
        std::mem::take(&mut self.sections)
    }
}

#[cfg(test)]
mod tests {
    use mesh_store::{Store, StoreOptions};

    use super::*;
    use crate::observe::supply::NoSupplier;

    fn trace_in(directory: &Path) -> FileTrace<NoSupplier> {
        let store = Store::open(StoreOptions::new(directory.join("store"))).unwrap();
        FileTrace::new(Box::new(store), None)
    }

    #[test]
    fn only_a_foreign_change_of_an_input_is_uncacheable() {
        for is_own in [false, true] {
            let directory = tempfile::tempdir().unwrap();
            let file = directory.path().join("a");
            fs::write(&file, "old").unwrap();
            let mut files = trace_in(directory.path());
            files.observe(&file, Access::Content, Profile::NONE);
            if is_own {
                files.claim(file.clone(), false);
            }
            fs::write(&file, "longer").unwrap();
            files.check();
            assert_eq!(
                files.require_cacheable().err(),
                (!is_own).then_some(Uncacheable::ChangedMeanwhile(file.into()))
            );
        }
    }

    /// Stands for a sandbox whose inputs are all mounted.
    struct Mounted;

    impl Supply for Mounted {
        fn user(&self) -> (u32, u32) {
            (0, 0)
        }

        fn place(&mut self, _: &Path, _: &[std::ffi::OsString]) -> std::io::Result<()> {
            Ok(())
        }

        fn fill(&mut self, _: &Path) -> std::io::Result<bool> {
            Ok(false)
        }

        fn populate(&mut self, _: &Path) -> std::io::Result<()> {
            Ok(())
        }

        fn entries(&self, _: &Path) -> Option<Entries> {
            None
        }
    }

    #[test]
    fn the_store_of_a_worker_may_link_an_input_while_it_is_used() {
        let directory = tempfile::tempdir().unwrap();
        let store = Store::open(StoreOptions::new(directory.path().join("store"))).unwrap();
        let (mut files, file) =
            (FileTrace::new(Box::new(store), Some(Mounted)), directory.path().join("a"));
        fs::write(&file, "library").unwrap();
        for (access, link) in [(Access::Metadata, "b"), (Access::Content, "c")] {
            files.observe(&file, access, Profile::NONE);
            fs::hard_link(&file, directory.path().join(link)).unwrap();
        }
        files.check();
        assert_eq!(files.require_cacheable(), Ok(()));
    }

    #[test]
    fn facts_and_reasons_belong_to_their_section() {
        let directory = tempfile::tempdir().unwrap();
        let mut files = trace_in(directory.path());
        files.begin_section();
        files.forbid_reuse(Uncacheable::Lock);
        files.forbid_reuse(Uncacheable::Connection);
        files.end_section();
        files.begin_section();
        files.add_fact(Fact::Python);
        files.end_section();
        let first = Section { uncacheable: Some(Uncacheable::Lock), ..Section::default() };
        let second = Section { facts: [Fact::Python].into(), ..Section::default() };
        assert_eq!(files.end_test(directory.path(), None), [first, second]);
        assert_eq!(files.observed().seen, BTreeMap::new());
    }
}
