//! Finds the owners of paths, and their restrictions.

use std::collections::HashMap;
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use mesh_protocol::disclosure::Restriction;

use super::cargo::{package_of, profiles_at, roots_around};
use super::consent::{Named, Naming};
use super::marks::Marks;
use super::owners::Owners;
use super::place::Place;
use super::projects::other_project;
use super::secrecy::Consent;
use super::{Privacy, process};

/// Directories of the system's packages and of the kernel. They contain no project, and most inputs.
const OF_SYSTEM: &[&str] = &[
    "/usr/include",
    "/usr/lib",
    "/usr/lib64",
    "/usr/libexec",
    "/usr/bin",
    "/lib",
    "/lib64",
    "/sys",
];

/// Maximum number of symbolic links that Linux follows in one path.
const LINKS_MAX: usize = 40;

/// Returns true for a path that has no owner.
pub fn is_of_system(path: &Path) -> bool {
    let bytes = path.as_os_str().as_bytes();
    let is_in = |it: &&str| matches!(bytes.strip_prefix(it.as_bytes()), Some([] | [b'/', ..]));
    OF_SYSTEM.iter().any(is_in) && !bytes.windows(3).any(|it| it == b"/..")
}

/// Facts about a directory without links in its path.
#[derive(Clone, Debug, Default)]
pub(super) struct Directory {
    /// The innermost project around it. The restriction of that includes those of the outer ones.
    project: Owners,
    /// Owners by marks, and by being a build directory.
    others: Owners,
    /// True if there are marks for paths below it.
    has_marks: bool,
    /// Place of the marks that follow it, if there are any.
    following: Option<PathBuf>,
    /// In a build directory, the directory of the sources that it mirrors.
    sources: Option<PathBuf>,
    /// The [profiles of Cargo](super::cargo) whose sources its files may contain.
    profiles: Vec<PathBuf>,
    place: Arc<Place>,
}

impl Directory {
    /// Returns true if its files may have further owners, or be private.
    pub(super) fn has_owned_files(&self) -> bool {
        self.has_marked_files() || !self.place.is_installed && !self.place.is_of_mesh
    }

    fn has_marked_files(&self) -> bool {
        self.has_marks || self.following.is_some() || !self.profiles.is_empty()
    }

    fn marked(&self, marks: &Marks, entry: &Path) -> Owners {
        let by_path = self.has_marks.then(|| marks.of_file(entry));
        let by_place = self.following.as_ref().map(|it| Marks::of_file_in(it, entry));
        let mut owners = Owners::default();
        by_path.iter().chain(&by_place).for_each(|it| _ = owners.add(&marks.read(it)));
        owners
    }
}

/// A series of questions about files. It looks at each directory once, so a later step needs a new one.
#[derive(Debug)]
pub struct Inquiry {
    pub(super) privacy: Privacy,
    generation: u64,
    directories: HashMap<OsString, Arc<Directory>>,
    /// The sum of the restrictions at and above each directory, and whether it has settings itself.
    settings: HashMap<OsString, (Arc<Restriction>, bool)>,
    /// Directory of the work that the questions are about; empty if that is unknown.
    work: PathBuf,
    /// Possible roots of the workspace of each profile, for that work.
    roots: HashMap<PathBuf, Arc<[PathBuf]>>,
    /// True while the questions are about the sources of a profile.
    is_in_list: bool,
    /// The same for the records of a configured directory.
    pub(super) is_in_record: bool,
    /// Paths that the user has named for this work, besides those for all work of this process.
    pub(super) named: Named,
}

impl Inquiry {
    pub(super) fn new(privacy: Privacy) -> Self {
        let (directories, settings, work, roots, named) = Default::default();
        let (generation, is_in_list, is_in_record) = Default::default();
        Self {
            privacy,
            generation,
            directories,
            settings,
            work,
            roots,
            is_in_list,
            is_in_record,
            named,
        }
    }

    /// Forgets what it knows about directories, which have changed.
    pub fn renew(&mut self) {
        *self = Self { named: std::mem::take(&mut self.named), ..Self::new(self.privacy.clone()) };
    }

    /// Records that the user has named a path for the work that the questions are about.
    pub fn name(&mut self, path: &Path, naming: Naming) {
        self.named.add(path, naming);
    }

    pub(super) fn place(&mut self, directory: &Path) -> Arc<Place> {
        Arc::clone(&self.directory(directory).place)
    }

    pub(super) fn set_work(&mut self, directory: &Path) {
        self.work = directory.to_owned();
        self.roots.clear();
    }

    pub(super) fn settings(&mut self, directory: &Path) -> (Arc<Restriction>, bool) {
        if let Some(known) = self.settings.get(directory.as_os_str()) {
            return known.clone();
        }
        let mut sum = directory.parent().map_or_default(|it| self.settings(it).0);
        let own = self.privacy.0.projects.settings_in(directory);
        if let Some(own) = own.as_ref().filter(|it| !it.is_empty()) {
            Arc::make_mut(&mut sum).add(own);
            // Only the marks from before the restriction need this one.
            let marks = &self.privacy.0.marks;
            let _ = marks.update(&marks.of_project(directory), |it| it.add_directory(directory));
        }
        self.settings.entry(directory.into()).or_insert((sum, own.is_some())).clone()
    }

    fn project_at(&mut self, directory: &Path) -> Option<Owners> {
        let (restriction, has_settings) = self.settings(directory);
        let is_root = has_settings || self.privacy.0.projects.is_checkout(directory);
        is_root.then(|| Owners::project(directory, !restriction.is_empty()))
    }

    fn project_around(&mut self, directory: &Path) -> Owners {
        directory.ancestors().find_map(|it| self.project_at(it)).unwrap_or_default()
    }

    fn directory(&mut self, path: &Path) -> Arc<Directory> {
        let generation = self.privacy.0.generation.load(Ordering::Acquire);
        if std::mem::replace(&mut self.generation, generation) != generation {
            self.directories.clear();
        }
        if let Some(known) = self.directories.get(path.as_os_str()) {
            return Arc::clone(known);
        }
        let top = || Arc::new(Directory { has_marks: true, ..Directory::default() });
        let above = path.parent().map_or_else(top, |it| self.directory(it));
        let (marks, projects) = (&self.privacy.0.marks, &self.privacy.0.projects);
        let mut found = Directory::clone(&above);
        found.others.add(&above.marked(marks, path));
        found.has_marks = above.has_marks && marks.below(path).exists();
        found.following = marks.following(path).filter(|it| it.exists());
        found.profiles.extend(profiles_at(path));
        found.place = Place::below(&above.place, path);
        // Levels that the sources lack, such as CMakeFiles, are passed over.
        let mirrored = || above.sources.as_ref()?.join(path.file_name()?).canonicalize().ok();
        if let Some(sources) = projects.sources_of_part(path).or_else(mirrored) {
            found.others.add(&self.project_around(&sources));
            found.sources = Some(sources);
        }
        if let Some(project) = self.project_at(path) {
            found.project = project;
        }
        let found = Arc::new(found);
        self.directories.insert(path.into(), Arc::clone(&found));
        found
    }

    /// Adds the owners of a directory without links in its path.
    pub(super) fn add_directory(&mut self, path: &Path, owners: &mut Owners) -> Arc<Directory> {
        if is_of_system(path) {
            return Arc::new(Directory { place: Place::of_system(), ..Directory::default() });
        }
        let found = self.directory(path);
        owners.add(&found.project);
        owners.add(&found.others);
        found
    }

    /// Adds the owners of a file or link in such a directory.
    pub(super) fn add_file(&mut self, path: &Path, owners: &mut Owners) {
        let mut found = Owners::default();
        let around = self.add_directory(path.parent().unwrap_or(path), &mut found);
        found.add(&around.marked(&self.privacy.0.marks, path));
        self.add_profiles(&around, path, &mut found);
        if let Some(package) = package_of(path) {
            found.add(&self.of_listed(&package.join("Cargo.toml")));
            let profiles = package.ancestors().map(|it| profiles_at(&it.join("target/release")));
            let profiles = profiles.into_iter().find(|it| !it.is_empty()).unwrap_or_default();
            self.add_profiles(&Directory { profiles, ..Directory::default() }, path, &mut found);
        }
        self.apply_consent(&around.place, path, &mut found);
        owners.add(&found);
        if !is_of_system(path) {
            self.add_origin(&around.place, path, owners);
        }
    }

    /// Adds the owners that a step gets from the place of an output.
    pub(super) fn add_output(&mut self, path: &Path, owners: &mut Owners) {
        let path = self.real(path);
        let around = self.add_directory(path.parent().unwrap_or(&path), &mut Owners::default());
        // An earlier file at that path does not matter.
        self.add_profiles(&around, Path::new(""), owners);
    }

    fn add_profiles(&mut self, around: &Directory, file: &Path, owners: &mut Owners) {
        // A list also names generated sources, which are among the products.
        if !std::mem::replace(&mut self.is_in_list, true) {
            around.profiles.iter().for_each(|it| _ = owners.add(&self.of_product(it, file)));
            self.is_in_list = false;
        }
    }

    fn of_product(&mut self, profile: &Path, file: &Path) -> Owners {
        let roots = Arc::clone(self.roots.entry(profile.to_owned()).or_insert_with(|| {
            let absorbed = process::ABSORBED.lock();
            let known = absorbed.iter().map(PathBuf::as_path);
            roots_around(known.chain([profile, &self.work])).into()
        }));
        let privacy = self.privacy.clone();
        // The answer also serves other work.
        let named = std::mem::take(&mut self.named);
        let owners = privacy.0.profiles.owners((profile, file), &roots, |it| self.of_listed(it));
        self.named = named;
        owners
    }

    /// Returns the owners of a source that may be gone, also with its project.
    pub(super) fn of_listed(&mut self, source: &Path) -> Owners {
        let (mut owners, source) = (self.of_path(source), self.real(source));
        let gone = source.ancestors().skip(1).take_while(|it| !it.exists());
        let is_known = |it: &&Path| self.privacy.0.marks.of_project(it).is_symlink();
        gone.filter(is_known).for_each(|it| owners.add_directory(it));
        if !source.exists() {
            self.add_removed(&source, &mut owners);
        }
        owners
    }

    /// Returns the path without links, which need not exist. Adds the owners of the links on the way.
    fn resolve(&mut self, path: &Path, owners: &mut Owners, links_left: &mut usize) -> PathBuf {
        if self.directories.contains_key(path.as_os_str()) {
            return path.to_owned();
        }
        let mut parts = path.components();
        let last = match parts.next_back() {
            None | Some(Component::CurDir) => return std::env::current_dir().unwrap_or_default(),
            Some(Component::RootDir) => return "/".into(),
            Some(last) => last,
        };
        let mut place = self.resolve(parts.as_path(), owners, links_left);
        if last == Component::ParentDir {
            place.pop();
            return place;
        }
        place.push(last);
        let Some(target) = place.read_link().ok().filter(|_| *links_left > 0) else { return place };
        *links_left -= 1;
        if !place.starts_with("/proc") {
            self.add_file(&place, owners);
        }
        self.resolve(&place.with_file_name(target), owners, links_left)
    }

    fn real(&mut self, path: &Path) -> PathBuf {
        self.resolve(path, &mut Owners::default(), &mut { LINKS_MAX })
    }

    /// Returns the owners of a file or directory, and those of the links that lead there.
    pub fn of_path(&mut self, path: &Path) -> Owners {
        let mut owners = Owners::default();
        if !is_of_system(path) {
            match self.resolve(path, &mut owners, &mut { LINKS_MAX }) {
                place if place.starts_with("/proc") => {}
                place if place.is_dir() => drop(self.add_directory(&place, &mut owners)),
                place => self.add_file(&place, &mut owners),
            }
        }
        owners
    }

    /// Returns the projects of a link and of its target, and the link itself if it is private. Its directory has no links.
    pub fn of_link(&mut self, link: &Path) -> Owners {
        let mut owners = self.of_path(link).projects();
        self.add_file(link, &mut owners);
        owners
    }

    /// Returns the owners of a path, and of everything below it.
    pub fn of_all_at(&mut self, path: &Path) -> Owners {
        self.of_tree(path, Directory::has_owned_files)
    }

    /// Returns the projects among these, without a look at every file.
    pub fn projects_at(&mut self, path: &Path) -> Owners {
        self.of_tree(path, Directory::has_marked_files).projects()
    }

    fn of_tree(&mut self, path: &Path, is_searched: fn(&Directory) -> bool) -> Owners {
        let (mut owners, place) = (self.of_path(path), self.real(path));
        let mut left = Vec::from_iter(place.is_dir().then_some(place));
        while let Some(directory) = left.pop() {
            let has_owned_files = is_searched(&self.add_directory(&directory, &mut owners));
            for entry in directory.read_dir().into_iter().flatten().flatten() {
                if entry.file_type().is_ok_and(|it| it.is_dir()) {
                    left.push(entry.path());
                } else if has_owned_files {
                    self.add_file(&entry.path(), &mut owners);
                }
            }
        }
        owners
    }

    /// Returns the owners of any work in a directory, which a shell may know by another path (`PWD`).
    pub fn of_work_in(&mut self, directory: &Path, spelled: Option<&OsStr>) -> Owners {
        self.set_work(directory);
        let mut owners = self.of_process();
        let spelled = spelled.map(Path::new).filter(|it| *it != directory);
        let spelled = spelled.filter(|it| self.real(it) == self.real(directory));
        for path in spelled.into_iter().chain([directory]) {
            owners.add(&self.of_path(path));
        }
        owners
    }

    /// Returns the owners of all work of this process.
    pub fn of_process(&mut self) -> Owners {
        let privacy = self.privacy.clone();
        let (known, owners) = &mut *privacy.0.absorbed.lock();
        let new = process::ABSORBED.lock()[*known..].to_vec();
        for path in &new {
            let found = self.of_path(path);
            owners.add(&self.restricted(found));
            *known += 1;
        }
        owners.clone()
    }

    pub(super) fn restriction_at(&mut self, root: &Path, was_restricted: bool) -> Arc<Restriction> {
        let (restriction, has_settings) = self.settings(root);
        // To move or remove a project does not release what was made from it.
        let is_known = |it| self.privacy.0.marks.of_project(it).is_symlink();
        match !has_settings && !root.is_dir() && (was_restricted || root.ancestors().any(is_known))
        {
            true => Arc::new(Restriction::local(root)),
            false => restriction,
        }
    }

    /// Returns the sum of the restrictions that owners have now.
    pub fn restriction(&mut self, owners: &Owners) -> Restriction {
        let mut sum = Restriction::default();
        owners.0.iter().for_each(|(root, was)| sum.add(&self.restriction_at(root, *was)));
        sum
    }

    /// Returns those of some owners that have a restriction, or that volunteers of this process must not learn of, and
    /// the private files.
    pub fn restricted(&mut self, mut owners: Owners) -> Owners {
        owners.0.retain(|root, was_restricted| {
            *was_restricted = !self.restriction_at(root, *was_restricted).is_empty();
            *was_restricted || hidden_from_volunteers(root).is_some()
        });
        owners.apply_settings();
        owners
    }

    /// Records that a file is about to get data of these owners. A new file loses those of an earlier one at its path.
    pub fn mark(&mut self, file: &Path, owners: &Owners) {
        let (file, mut implied) = (self.real(file), Owners::default());
        let Some(parent) = file.parent() else { return };
        let around = self.add_directory(parent, &mut implied);
        for profile in &around.profiles {
            self.privacy.0.profiles.announce_write((profile, &file), owners);
        }
        let place = &around.place;
        self.privacy
            .0
            .made
            .announce(&file, || place.configuration.is_some() || place.ignores_file(&file));
        let mut added = owners.clone();
        added.1.values_mut().for_each(|it| it.consent = it.consent.max(Consent::Earlier));
        added.0.retain(|root, _| !implied.0.contains_key(root));
        if added.is_empty() && !around.has_marked_files() {
            return;
        }
        let is_new = !file.exists();
        let mut has_changed =
            self.privacy.write(&self.privacy.0.marks.of_file(&file), &added, is_new);
        if let Some(place) = self.privacy.0.marks.following(parent) {
            let restricted = self.restricted(added);
            has_changed |=
                self.privacy.write(&Marks::of_file_in(&place, &file), &restricted, is_new);
        }
        if has_changed {
            self.privacy.0.generation.fetch_add(1, Ordering::Release);
        }
    }

    /// Records that a file or directory is about to get another name, from a process with data of `mover`.
    pub fn mark_moved(&mut self, from: &Path, to: &Path, mover: &Owners) {
        let mut owners = self.of_path(from);
        owners.add(mover);
        let (owners, from) = (self.restricted(owners), self.real(from));
        self.mark(to, &owners);
        let privacy = self.privacy.clone();
        let marks = &privacy.0.marks;
        for file in marks.files_below(&from) {
            let below = file.trim_prefix(&from);
            self.mark(&to.join(below), &marks.read(&marks.of_file(&file)));
        }
        for file in privacy.0.made.below(&from).iter().filter(|it| **it != from) {
            if file.symlink_metadata().is_ok_and(|it| privacy.0.made.contains(file, &it)) {
                privacy.0.made.announce(&self.real(&to.join(file.trim_prefix(&from))), || true);
            }
        }
    }
}

pub(super) fn hidden_from_volunteers(root: &Path) -> Option<&Path> {
    let (_, audience) = process::OBEYED.get().filter(|it| it.1.has_volunteers)?;
    other_project(root, &audience.project)
}
