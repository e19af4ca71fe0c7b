//! The look-ups of one scan, which are all that it learns from the file system.
//!
//! A scan of the same unit finds the same again if each look-up has the same outcome: the same file with the same content, or
//! none. A later build therefore only repeats the [`Log`]. That also notices a new header which hides an old one.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::rc::Rc;

use foldhash::HashMap;
use mesh_protocol::name::Digest;
use mesh_protocol::thunk::Source;
use serde::{Deserialize, Serialize};

use super::{SearchPath, Unit};
use crate::context::Context;
use crate::lex::SourceSyntax;
use crate::plan::FileSource;
use crate::reason::{LocalReason, PlanResult, check_process_file};
use crate::view::{DirId, ResolvedPath, View};

/// Role of a file in the thunk. Of several, the greatest counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Role {
    Unused,
    /// It may be in a tree with others.
    Header,
    /// It is an input of its own.
    Separate,
    /// It is a precompiled header.
    Precompiled,
}

/// A file that a look-up has found.
#[derive(Debug)]
pub(super) struct Found {
    /// Name that was looked up.
    pub(super) name: Rc<str>,
    pub(super) resolved: ResolvedPath,
    pub(super) file: FileSource,
    /// Position of its directory in the search path, if it comes from there.
    pub(super) position: Option<usize>,
    role: Cell<Role>,
}

impl Found {
    /// Makes the file an input of the thunk.
    pub(super) fn use_as(&self, role: Role) {
        self.role.set(self.role.get().max(role));
    }
}

/// Kind and place of a look-up. Directories have their numbers in [`Finder::directories`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
enum Origin {
    /// A file, from this directory.
    Directory(usize),
    /// A file, in the search path from this position on.
    Path(usize),
    /// The names in a directory, from this directory.
    Listing(usize),
}

struct Lookup {
    origin: Origin,
    name: Rc<str>,
    found: Option<Rc<Found>>,
}

impl Lookup {
    /// Returns a part of the outcome, by which a repetition ends at the first changed file. Later look-ups may be obsolete.
    fn check(&self) -> u16 {
        match self.found.as_ref().map(|found| &found.file.source) {
            Some(Source::Value(name)) => {
                u16::from_le_bytes([name.0.sha256[0], name.0.sha256[1]]) | 1
            }
            _ => 0,
        }
    }
}

/// The look-ups of a finished scan, in their order.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Log {
    /// Names, each with a zero behind it.
    names: String,
    lookups: Vec<(Origin, u16, Role)>,
    outcomes: Digest,
    content_paths: BTreeSet<String>,
    precompiled_path: Option<String>,
}

/// Performs and records look-ups.
pub(super) struct Finder<'s> {
    search: &'s SearchPath,
    /// Those of the call, and then those through which files were found.
    directories: Vec<DirId>,
    numbers: HashMap<DirId, usize>,
    lookups: Vec<Lookup>,
    /// Positions in `lookups`.
    known: HashMap<Origin, HashMap<Rc<str>, usize>>,
    /// Contents by real paths. A scan sees one version of each file.
    contents: HashMap<Rc<str>, FileSource>,
    /// For the first component of a name, the positions in the search path that have it.
    candidates: HashMap<Box<str>, Rc<[usize]>>,
    outcomes: Vec<u8>,
    /// The paths in the texts of files that contain the root of the project.
    content_paths: BTreeSet<String>,
    /// The first such path in a precompiled header.
    precompiled_path: Option<String>,
}

impl<'s> Finder<'s> {
    pub(super) fn new(search: &'s SearchPath, cwd: DirId) -> Self {
        let mut finder = Self {
            search,
            directories: Vec::new(),
            numbers: HashMap::default(),
            lookups: Vec::new(),
            known: HashMap::default(),
            contents: HashMap::default(),
            candidates: HashMap::default(),
            outcomes: Vec::new(),
            content_paths: BTreeSet::new(),
            precompiled_path: None,
        };
        for directory in [&cwd].into_iter().chain(search.lists().into_iter().flatten()) {
            finder.number_of(*directory);
        }
        finder
    }

    /// Forgets the look-ups of an attempt that was given up.
    pub(super) fn restart(&mut self) {
        let old = std::mem::replace(self, Self::new(self.search, self.directories[0]));
        (self.contents, self.candidates) = (old.contents, old.candidates);
    }

    fn number_of(&mut self, directory: DirId) -> usize {
        *self.numbers.entry(directory).or_insert_with(|| {
            self.directories.push(directory);
            self.directories.len() - 1
        })
    }

    /// Notes a path in the text of a file, which would not move with the project.
    pub(super) fn note_content_path(&mut self, view: &View<'_>, path: &str) {
        if view.names_root(path) {
            self.content_paths.insert(path.to_owned());
        }
    }

    /// The same for a path in a precompiled header.
    pub(super) fn note_precompiled_path(&mut self, view: &View<'_>, path: &str) {
        if view.names_root(path) {
            self.precompiled_path.get_or_insert_with(|| path.to_owned());
        }
    }

    /// Searches a header in the directories whose order is known. `from` is that of the including file for `"…"`.
    pub(super) fn header(
        &mut self,
        view: &View<'_>,
        from: Option<DirId>,
        name: &str,
    ) -> PlanResult<Option<Rc<Found>>> {
        check_process_file(name)?;
        let Some(from) = from else { return self.in_path(view, self.search.quote.len(), name) };
        match self.in_directory(view, from, name)? {
            None => self.in_path(view, 0, name),
            found => Ok(found),
        }
    }

    /// Looks up a file from one directory.
    pub(super) fn in_directory(
        &mut self,
        view: &View<'_>,
        directory: DirId,
        name: &str,
    ) -> PlanResult<Option<Rc<Found>>> {
        let origin = Origin::Directory(self.number_of(directory));
        self.find(view, origin, name)
    }

    /// The same for a file that must exist.
    pub(super) fn required(&mut self, view: &View<'_>, path: &str) -> PlanResult<Rc<Found>> {
        check_process_file(path)?;
        let found = self.find(view, Origin::Directory(0), path)?;
        found.ok_or_else(|| LocalReason::Missing(path.to_owned()).into())
    }

    /// Searches a file in the search path, from a position on.
    pub(super) fn in_path(
        &mut self,
        view: &View<'_>,
        start: usize,
        name: &str,
    ) -> PlanResult<Option<Rc<Found>>> {
        self.find(view, Origin::Path(start), name)
    }

    /// Returns the sorted names in a directory, or none if there is no such directory.
    pub(super) fn names_in(&mut self, view: &View<'_>, from: DirId, name: &str) -> Vec<String> {
        let directory = resolve(view, from, name).filter(|found| found.is_directory);
        let entries =
            directory.and_then(|it| std::fs::read_dir(&*it.real).ok()).into_iter().flatten();
        let names = entries.flatten().map(|entry| entry.file_name().to_string_lossy().into_owned());
        let mut names = Vec::from_iter(names);
        names.sort_unstable();
        self.outcomes.extend(names.join("/").bytes().chain([0]));
        let origin = Origin::Listing(self.number_of(from));
        self.lookups.push(Lookup { origin, name: name.into(), found: None });
        names
    }

    fn find(
        &mut self,
        view: &View<'_>,
        origin: Origin,
        name: &str,
    ) -> PlanResult<Option<Rc<Found>>> {
        if let Some(index) = self.known.get(&origin).and_then(|names| names.get(name)) {
            return Ok(self.lookups[*index].found.clone());
        }
        let index = self.lookups.len();
        self.perform(view, origin, name)?;
        let Lookup { name, found, .. } = &self.lookups[index];
        self.known.entry(origin).or_default().insert(Rc::clone(name), index);
        Ok(found.clone())
    }

    /// Appends a look-up with its outcome.
    fn perform(&mut self, view: &View<'_>, origin: Origin, name: &str) -> PlanResult<()> {
        let file_in =
            |directory| resolve(view, directory, name).filter(|found| !found.is_directory);
        let place = match origin {
            Origin::Listing(number) => {
                self.names_in(view, self.directories[number], name);
                return Ok(());
            }
            Origin::Directory(number) => file_in(self.directories[number]).map(|it| (it, None)),
            Origin::Path(start) => {
                let search = self.search;
                let at = |position| Some((file_in(search.at(position))?, Some(position)));
                match name.split_once('/') {
                    None | Some(("" | "." | "..", _)) => (start..search.len()).find_map(at),
                    Some((first, _)) => {
                        let positions = self.candidates(view, first);
                        positions.iter().copied().filter(|it| *it >= start).find_map(at)
                    }
                }
            }
        };
        let (name, mut found) = (Rc::<str>::from(name), None);
        if let Some((resolved, position)) = place {
            let file = self.content(view, &resolved.real)?;
            let includer = self.number_of(resolved.includer);
            self.outcomes.extend_from_slice(resolved.real.as_bytes());
            self.outcomes.push(0);
            for number in [includer, position.unwrap_or_default()] {
                self.outcomes.extend_from_slice(&(number as u32).to_le_bytes());
            }
            // A scan reads no placeholder, so that all of them are alike to it.
            self.outcomes.extend_from_slice(match &file.source {
                Source::Value(content) => &content.0.sha256,
                Source::Output(_) => &[0; 32],
            });
            let (name, role) = (Rc::clone(&name), Cell::new(Role::Unused));
            found = Some(Rc::new(Found { name, resolved, file, position, role }));
        }
        self.outcomes.push(0);
        self.lookups.push(Lookup { origin, name, found });
        Ok(())
    }

    fn candidates(&mut self, view: &View<'_>, first: &str) -> Rc<[usize]> {
        if let Some(known) = self.candidates.get(first) {
            return Rc::clone(known);
        }
        let has = |position: &usize| view.kind(self.search.at(*position), first).is_some();
        let positions = Rc::from_iter((0..self.search.len()).filter(has));
        self.candidates.insert(first.into(), Rc::clone(&positions));
        positions
    }

    fn content(&mut self, view: &View<'_>, real: &Rc<str>) -> PlanResult<FileSource> {
        if let Some(known) = self.contents.get(real) {
            return Ok(known.clone());
        }
        let file = view.source(real)?;
        self.contents.insert(Rc::clone(real), file.clone());
        Ok(file)
    }

    pub(super) fn log(&self) -> Log {
        let role = |it: &Lookup| it.found.as_ref().map_or(Role::Unused, |found| found.role.get());
        Log {
            names: self.lookups.iter().flat_map(|lookup| [&lookup.name, "\0"]).collect(),
            lookups: self.lookups.iter().map(|it| (it.origin, it.check(), role(it))).collect(),
            outcomes: Digest::of(&self.outcomes),
            content_paths: self.content_paths.clone(),
            precompiled_path: self.precompiled_path.clone(),
        }
    }

    /// Repeats the look-ups of an earlier scan, as the first ones of this finder. Returns false if an outcome differs.
    pub(super) fn repeat(&mut self, view: &View<'_>, log: &Log) -> bool {
        self.contents.reserve(log.lookups.len());
        for (name, &(origin, check, role)) in log.names.split('\0').zip(&log.lookups) {
            let is_unknown = matches!(origin, Origin::Directory(number) | Origin::Listing(number)
                if number >= self.directories.len());
            if is_unknown || self.perform(view, origin, name).is_err() {
                return false;
            }
            let Some(lookup) = self.lookups.last().filter(|it| it.check() == check) else {
                return false;
            };
            lookup.found.iter().for_each(|found| found.use_as(role));
        }
        self.content_paths.clone_from(&log.content_paths);
        self.precompiled_path.clone_from(&log.precompiled_path);
        Digest::of(&self.outcomes) == log.outcomes
    }

    /// Adds the used files of a unit to a view.
    pub(super) fn finish(self, context: &mut Context<'_>, unit: &Unit<'_>) -> PlanResult<()> {
        let is_relative =
            |it: &Lookup| it.origin == Origin::Directory(0) && !it.name.starts_with('/');
        context.has_relative_paths |=
            self.lookups.iter().any(|it| it.found.is_some() && is_relative(it));
        let (mut separate, mut precompiled) = (0, BTreeSet::new());
        let found = self.lookups.iter().filter_map(|lookup| lookup.found.as_ref());
        for found in found.filter(|found| found.role.get() != Role::Unused) {
            match found.role.get() {
                Role::Precompiled => _ = precompiled.insert(Rc::clone(&found.resolved.real)),
                Role::Separate => {
                    context.check_embedded(&found.resolved.real)?;
                    separate += 1;
                }
                _ => {}
            }
            context.view.add_known(&found.resolved, &found.file, found.role.get() == Role::Header);
        }
        context.move_precompiled(&precompiled, self.precompiled_path.as_deref());
        // Besides the source, these are files whose bytes count as they are.
        match unit.syntax == SourceSyntax::C && separate == 1 {
            true => context.move_includes(&self.content_paths, &precompiled),
            false => {
                self.content_paths.iter().for_each(|path| context.view.note_content_path(path))
            }
        }
        Ok(())
    }
}

/// Resolves a name. Most directories lack even its first component, which is quickly seen.
fn resolve(view: &View<'_>, directory: DirId, name: &str) -> Option<ResolvedPath> {
    let first = name.split_once('/').map_or(name, |(first, _)| first);
    if !matches!(first, "" | "." | "..") {
        view.kind(directory, first)?;
    }
    view.resolve(directory, name)
}
