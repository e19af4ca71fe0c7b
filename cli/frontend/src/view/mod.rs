//! The part of the file system that one call may see, collected during planning.
//!
//! The kernel resolves a path of a command line or an `#include` component by component, through
//! symbolic links and real parents. [`View::resolve`] does the same, and [`View::add`] records the
//! links that it followed, and each file at its real path. The same path then leads to the same
//! file in the sandbox.

mod build_directory;
pub(crate) mod listing;
pub(crate) mod store_files;
pub(crate) mod trees;

use std::borrow::Cow;
use std::cell::{Cell, OnceCell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;

use foldhash::HashMap;
use mesh_protocol::name::ValueName;
use mesh_protocol::relocation::{Installations, Relocation, common_root};
use mesh_protocol::thunk::{PRELOAD_FILES, Source};
use object::read::ReadCache;

use crate::path_binding::PathBinding;
use crate::plan::{FileSource, Files, ReadError};
use crate::reason::{FrontendError, LocalReason, PlanResult};
use build_directory::BuildDirectory;
use listing::{DirectoryCache, EntryKind, Listing};

/// Maximum number of symbolic links that Linux follows in one path.
const LINKS_MAX: usize = 40;

/// Number of a real directory in one plan.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct DirId(u32);

/// Result of resolving a path.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ResolvedPath {
    /// Directory that contains the last component of the *text*, after following the links before
    /// it.
    pub(crate) includer: DirId,
    /// Real path.
    pub(crate) real: Rc<str>,
    /// True for a directory, false for a regular file.
    pub(crate) is_directory: bool,
    traversed: TraversedPath,
}

/// Links and directories that a path traverses, except for the real parents of its target.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
struct TraversedPath {
    links: Vec<(Rc<str>, Rc<str>)>,
    /// Directories that the path leaves with `..`.
    directories: Vec<DirId>,
}

/// File of a view.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ViewFile {
    pub(crate) file: FileSource,
    /// True if the file was found by scanning, and may be grouped into a tree with others.
    pub(crate) groupable: bool,
}

struct Directory {
    path: Rc<str>,
    listing: Option<Arc<Listing>>,
    /// Entries that were looked up one by one, if there is no listing.
    asked: HashMap<Box<str>, Option<EntryKind>>,
    children: HashMap<Box<str>, DirId>,
}

#[derive(Default)]
struct Interned {
    directories: Vec<Directory>,
    by_path: HashMap<Rc<str>, DirId>,
    links: HashMap<Rc<str>, Option<Rc<str>>>,
}

/// Files, links and directories that one call may see. Each plan has its own view.
pub(crate) struct View<'a> {
    pub(crate) files: &'a dyn Files,
    cache: &'a DirectoryCache,
    interned: RefCell<Interned>,
    /// Files by their real paths.
    pub(crate) regular_files: BTreeMap<Rc<str>, ViewFile>,
    /// Targets of links by the real paths of the links.
    pub(crate) links: BTreeMap<Rc<str>, Rc<str>>,
    /// Directories that must exist even without files in them.
    pub(crate) directories: BTreeSet<Rc<str>>,
    /// Trees of whole directories by their real paths.
    pub(crate) trees: BTreeMap<Rc<str>, ValueName>,
    root: Option<ProjectRoot<'a>>,
    build: Option<BuildDirectory>,
    installations: Installations,
    /// Directories of the installations, each before those in it.
    installed: Vec<DirId>,
    /// True if the installations have to stay at their paths.
    is_pinned: Cell<bool>,
    /// The first of [`PRELOAD_FILES`] that was looked up.
    pub(crate) preload_file: OnceCell<&'static str>,
    /// The first path whose look-up fails for another reason than a missing file. Tools report that, whereas a sandbox would
    /// only lack the file.
    pub(crate) inaccessible: OnceCell<Rc<str>>,
}

/// Root directory of the call's project, if the project can be relocated.
struct ProjectRoot<'a> {
    relocation: &'a Relocation,
    id: DirId,
    /// The first kind of path that would lead elsewhere in the relocated project.
    obstacle: OnceCell<PathBinding>,
}

impl<'a> View<'a> {
    pub(crate) fn new(files: &'a dyn Files, cache: &'a DirectoryCache) -> Self {
        let view = Self {
            files,
            cache,
            interned: RefCell::default(),
            regular_files: BTreeMap::new(),
            links: BTreeMap::new(),
            directories: BTreeSet::new(),
            trees: BTreeMap::new(),
            root: None,
            build: None,
            installations: Installations::default(),
            installed: Vec::new(),
            is_pinned: Cell::new(false),
            preload_file: OnceCell::new(),
            inaccessible: OnceCell::new(),
        };
        view.intern("/".into());
        view
    }

    /// Notices from now on whether all paths would lead to the same files in the relocated project.
    pub(crate) fn relocate(&mut self, relocation: &'a Relocation) {
        let id = self.intern(relocation.root().as_str().into());
        self.root = Some(ProjectRoot { relocation, id, obstacle: OnceCell::new() });
    }

    /// Notices from now on whether all paths would lead to the same files if these directories moved.
    pub(crate) fn install(&mut self, installations: Installations) {
        self.installed =
            installations.directories().map(|(it, _)| self.intern(it.into())).collect();
        self.installations = installations;
    }

    /// Returns the directories outside of the project that should move.
    pub(crate) fn installations(&self) -> &Installations {
        &self.installations
    }

    /// Keeps the installations at their paths if a condition is true.
    pub(crate) fn pin_if(&self, condition: bool) {
        self.is_pinned.set(self.is_pinned.get() || condition);
    }

    /// Returns true if the installations have to stay at their paths.
    pub(crate) fn is_pinned(&self) -> bool {
        self.is_pinned.get()
    }

    /// Returns the root directory of the project, if it is known.
    pub(crate) fn root(&self) -> Option<&str> {
        self.root.as_ref().map(|root| root.relocation.root().as_str())
    }

    /// Returns true if a text contains a path in the project.
    pub(crate) fn names_root(&self, text: &str) -> bool {
        self.root.as_ref().is_some_and(|root| root.relocation.is_in(text))
    }

    /// Returns true if a real path is outside of the project and of what moves with it, but a root other than `/` would contain both.
    pub(crate) fn is_beside_root(&self, path: &str) -> bool {
        let top = |path| Path::new(path).iter().nth(1);
        let moves = self.installations().directories().any(|(it, _)| is_below(path, it));
        !moves && self.root().is_some_and(|root| !is_below(path, root) && top(root) == top(path))
    }

    /// Returns the relocation of the project, if all paths so far allow it.
    pub(crate) fn relocation(&self) -> Option<&'a Relocation> {
        self.root.as_ref().filter(|_| self.obstacle().is_none()).map(|root| root.relocation)
    }

    /// Returns the kind of path that prevents the relocation of the project.
    pub(crate) fn obstacle(&self) -> Option<&PathBinding> {
        self.root.as_ref()?.obstacle.get()
    }

    /// Notes a path that is part of a file's content. Only paths in the call itself are relocated.
    pub(crate) fn note_content_path(&self, path: &str) {
        self.note_fixed_path(path, PathBinding::PathInFile);
    }

    /// Notes a path of this kind, which is not relocated.
    pub(crate) fn note_fixed_path(&self, path: &str, kind: PathBinding) {
        if let Some(root) = &self.root
            && root.relocation.is_in(path)
        {
            root.obstacle.get_or_init(|| kind);
        }
    }

    /// Notes that a path enters or leaves the project by the name of its root directory. The path
    /// of the root may also be a part of other paths ([`Relocation`]).
    fn note_crossing(&self, id: DirId) {
        let Some(root) = &self.root else { return };
        if root.id == id || self.path_of(id).ends_with(root.relocation.root().as_str()) {
            root.obstacle.get_or_init(|| PathBinding::CrossesRoot);
        }
    }

    /// Returns the directory where the resolution of an absolute path begins, and the rest of the
    /// path. A relocated path begins at the root of the project, or at an installation.
    fn start_of<'t>(&self, text: &'t str) -> (DirId, &'t str) {
        let own = self.build.iter().map(|it| &it.id).chain(self.root.iter().map(|it| &it.id));
        let mut moved = own.chain(self.installed.iter().rev());
        let rest = moved.find_map(|id| {
            let rest = text.strip_prefix(&*self.path_of(*id))?;
            (rest.is_empty() || rest.starts_with('/')).then_some((*id, rest))
        });
        rest.unwrap_or((Self::ROOT, text))
    }

    pub(crate) const ROOT: DirId = DirId(0);

    /// Returns the real path of a directory.
    pub(crate) fn path_of(&self, id: DirId) -> Rc<str> {
        Rc::clone(&self.interned.borrow().directories[id.0 as usize].path)
    }

    fn intern(&self, path: Rc<str>) -> DirId {
        if let Some(id) = self.interned.borrow().by_path.get(&path) {
            return *id;
        }
        let listing = self.cache.listing(Path::new(&*path));
        if listing.is_none() && listing::is_closed(Path::new(&*path)) {
            self.inaccessible.get_or_init(|| Rc::clone(&path));
        }
        let mut interned = self.interned.borrow_mut();
        let id = DirId(interned.directories.len() as u32);
        interned.directories.push(Directory {
            path: Rc::clone(&path),
            listing,
            asked: HashMap::default(),
            children: HashMap::default(),
        });
        interned.by_path.insert(path, id);
        id
    }

    fn child(&self, parent: DirId, name: &str) -> DirId {
        let known = {
            let interned = self.interned.borrow();
            interned.directories[parent.0 as usize].children.get(name).copied()
        };
        known.unwrap_or_else(|| {
            let id = self.intern(join(&self.path_of(parent), name));
            let mut interned = self.interned.borrow_mut();
            interned.directories[parent.0 as usize].children.insert(name.into(), id);
            id
        })
    }

    fn parent(&self, id: DirId) -> DirId {
        let path = self.path_of(id);
        match path.rfind('/') {
            Some(0) | None => Self::ROOT,
            Some(at) => self.intern(path[..at].into()),
        }
    }

    /// Returns the type of the entry `name` in a directory. Links are not followed.
    pub(crate) fn kind(&self, id: DirId, name: &str) -> Option<EntryKind> {
        let mut interned = self.interned.borrow_mut();
        let directory = &mut interned.directories[id.0 as usize];
        let is_this = |file: &&str| file.rsplit_once('/') == Some((&directory.path, name));
        if let Some(file) =
            PRELOAD_FILES.into_iter().filter(|file| file.ends_with(name)).find(is_this)
        {
            self.preload_file.get_or_init(|| file);
        }
        if let Some(listing) = &directory.listing {
            return listing.get(name);
        }
        if let Some(kind) = directory.asked.get(name) {
            return *kind;
        }
        let kind = EntryKind::at(Path::new(&*join(&directory.path, name)));
        directory.asked.insert(name.into(), kind);
        kind
    }

    fn link_target(&self, path: &Rc<str>) -> Option<Rc<str>> {
        if let Some(known) = self.interned.borrow().links.get(path) {
            return known.clone();
        }
        let target = std::fs::read_link(&**path).ok();
        let target = target.and_then(|t| t.into_os_string().into_string().ok()).map(Rc::from);
        self.interned.borrow_mut().links.insert(Rc::clone(path), target.clone());
        target
    }

    /// Resolves a path, which is relative to `base` unless it is absolute. Returns `None` if there
    /// is no file or directory.
    pub(crate) fn resolve(&self, base: DirId, text: &str) -> Option<ResolvedPath> {
        Walk::new(self, base, text).run()
    }

    /// Resolves the path of a directory.
    pub(crate) fn directory(&self, base: DirId, text: &str) -> Option<(DirId, ResolvedPath)> {
        let resolved = self.resolve(base, text)?;
        resolved.is_directory.then(|| (self.intern(Rc::clone(&resolved.real)), resolved))
    }

    /// Adds the links and directories that a path traverses, and its target if that is a directory.
    pub(crate) fn add_traversed(&mut self, resolved: &ResolvedPath) {
        for (path, target) in &resolved.traversed.links {
            self.links.insert(Rc::clone(path), Rc::clone(target));
        }
        for id in &resolved.traversed.directories {
            let path = self.path_of(*id);
            self.directories.insert(path);
        }
        if resolved.is_directory {
            self.directories.insert(Rc::clone(&resolved.real));
        }
    }

    /// Adds the file at a resolved path, and returns its content.
    pub(crate) fn add(
        &mut self,
        resolved: &ResolvedPath,
        groupable: bool,
    ) -> PlanResult<FileSource> {
        let file = match self.regular_files.get(&resolved.real) {
            Some(known) => known.file.clone(),
            None => self.source(&resolved.real)?,
        };
        self.add_known(resolved, &file, groupable);
        Ok(file)
    }

    /// Adds a file whose content [`View::source`] has returned.
    pub(crate) fn add_known(
        &mut self,
        resolved: &ResolvedPath,
        file: &FileSource,
        groupable: bool,
    ) {
        self.add_traversed(resolved);
        let entry = self.regular_files.entry(Rc::clone(&resolved.real));
        entry.or_insert_with(|| ViewFile { file: file.clone(), groupable }).groupable &= groupable;
    }

    /// Makes a file of the view an input of its own.
    pub(crate) fn keep_separate(&mut self, real: &str) {
        if let Some(file) = self.regular_files.get_mut(real) {
            file.groupable = false;
        }
    }

    /// Returns the content of a file without adding it.
    pub(crate) fn source(&self, real: &str) -> PlanResult<FileSource> {
        match self.files.source(Path::new(real)) {
            Ok(Some(file)) => Ok(file),
            Ok(None) => Err(LocalReason::Missing(real.to_owned()).into()),
            Err(error) => Err(LocalReason::of_io(real, &error).into()),
        }
    }

    /// Reads a file. Planning stops at a placeholder until it has been forced.
    pub(crate) fn read(&self, real: &str) -> PlanResult<Arc<[u8]>> {
        self.files.read(Path::new(real)).map_err(|error| match error {
            ReadError::Placeholder => FrontendError::NeedsContent(vec![real.into()]),
            ReadError::Missing => LocalReason::Missing(real.to_owned()).into(),
            ReadError::Io(error) => LocalReason::of_io(real, &error).into(),
        })
    }

    /// The same for a file that may be large, of which only parts are needed.
    pub(crate) fn read_parts(&self, real: &str) -> PlanResult<ReadCache<File>> {
        if Self::is_placeholder(&self.source(real)?) {
            return Err(FrontendError::NeedsContent(vec![real.into()]));
        }
        Ok(ReadCache::new(File::open(real).map_err(|error| LocalReason::of_io(real, &error))?))
    }

    /// Returns true if this path is in a directory that was added as a whole.
    pub(crate) fn is_in_tree(&self, path: &str) -> bool {
        self.trees.keys().any(|tree| is_below(path, tree))
    }

    /// Returns true if the view has anything at this real path or below it.
    pub(crate) fn contains(&self, path: &str) -> bool {
        let mut paths = self.regular_files.keys().chain(&self.directories).chain(self.trees.keys());
        path.len() == 1
            || self.is_in_tree(path)
            || paths.any(|known| &**known == path || is_below(known, path))
    }

    /// Returns true for a placeholder.
    pub(crate) fn is_placeholder(file: &FileSource) -> bool {
        matches!(file.source, Source::Output(_))
    }
}

/// Returns true if `path` is strictly inside `directory`, which is not the root.
pub(crate) fn is_below(path: &str, directory: &str) -> bool {
    path.strip_prefix(directory).is_some_and(|rest| rest.starts_with('/'))
}

pub(crate) fn join(directory: &str, name: &str) -> Rc<str> {
    let directory = if directory.len() == 1 { "" } else { directory };
    [directory, "/", name].concat().into()
}

/// Resolution of one path, as done by the kernel.
struct Walk<'v, 'a> {
    view: &'v View<'a>,
    /// Remaining components in reverse order. The flag is true for components of the text, and
    /// false for those of a link's target.
    rest: Vec<(Cow<'v, str>, bool)>,
    at: DirId,
    includer: DirId,
    links: usize,
    /// True if the text contains the path of the project's root, which is relocated.
    names_root: bool,
    traversed: TraversedPath,
}

impl<'v, 'a> Walk<'v, 'a> {
    fn new(view: &'v View<'a>, base: DirId, text: &'v str) -> Self {
        let (at, text) = if text.starts_with('/') { view.start_of(text) } else { (base, text) };
        let names_root = view.names_root(text);
        let rest = components(text).map(|name| (name.into(), true)).collect();
        let traversed = TraversedPath::default();
        Self { view, rest, at, includer: at, links: 0, names_root, traversed }
    }

    fn run(mut self) -> Option<ResolvedPath> {
        while let Some((name, of_text)) = self.rest.pop() {
            if of_text {
                self.includer = self.at;
            }
            match &*name {
                "." => {}
                ".." if self.leaves_root_in_vain() => return None,
                ".." => {
                    self.traversed.directories.push(self.at);
                    self.view.note_crossing(self.at);
                    self.view.pin_if(self.view.installed.contains(&self.at));
                    self.at_build().inspect(|it| it.is_left.set(true));
                    self.at = self.view.parent(self.at);
                }
                name => match self.view.kind(self.at, name)? {
                    EntryKind::Directory => {
                        self.at = self.view.child(self.at, name);
                        self.view.pin_if(self.view.installed.contains(&self.at));
                        self.at_build().inspect(|it| it.is_entered.set(true));
                        if !self.names_root {
                            self.view.note_crossing(self.at);
                        }
                    }
                    EntryKind::Link => self.follow(name)?,
                    EntryKind::File if self.rest.is_empty() => {
                        let real = join(&self.view.path_of(self.at), name);
                        return Some(self.end(real, false));
                    }
                    EntryKind::File | EntryKind::Other => return None,
                },
            }
        }
        let real = self.view.path_of(self.at);
        Some(self.end(real, true))
    }

    fn at_build(&self) -> Option<&BuildDirectory> {
        self.view.build.as_ref().filter(|it| it.id == self.at)
    }

    /// Returns true if `..` leaves the project for a name that exists neither there nor in `/`, the parent of the
    /// relocated project. The search for `#include "../a.h"` with `-I.` does that.
    fn leaves_root_in_vain(&self) -> bool {
        let view = self.view;
        if view.root.as_ref().is_none_or(|root| root.id != self.at) {
            return false;
        }
        let mut outside = view.parent(self.at);
        for (name, _) in self.rest.iter().rev() {
            match &**name {
                "." => {}
                ".." => outside = view.parent(outside),
                name => {
                    let is_missing = |at| view.kind(at, name).is_none();
                    return *name != common_root()[1..]
                        && is_missing(outside)
                        && is_missing(View::ROOT);
                }
            }
        }
        false
    }

    fn follow(&mut self, name: &str) -> Option<()> {
        self.links += 1;
        let path = join(&self.view.path_of(self.at), name);
        if self.links > LINKS_MAX {
            self.view.inaccessible.get_or_init(|| path);
            return None;
        }
        let target = self.view.link_target(&path)?;
        let mut text = &*target;
        if target.starts_with('/') {
            (self.at, text) = self.view.start_of(&target);
        }
        self.rest.extend(components(text).map(|name| (name.to_owned().into(), false)));
        self.traversed.links.push((path, target));
        Some(())
    }

    fn end(self, real: Rc<str>, is_directory: bool) -> ResolvedPath {
        ResolvedPath { includer: self.includer, real, is_directory, traversed: self.traversed }
    }
}

/// Returns the components of a path in reverse order.
fn components(text: &str) -> impl Iterator<Item = &str> {
    // A trailing slash requires a directory. An additional `.` has the same effect.
    let end = text.ends_with('/').then_some(".");
    end.into_iter().chain(text.rsplit('/').filter(|component| !component.is_empty()))
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;

    use super::*;
    use crate::view::store_files::StoreFiles;

    fn files(directory: &Path) -> StoreFiles {
        let options = mesh_store::StoreOptions::new(directory.join("store"));
        StoreFiles::new(mesh_store::Store::open(options).unwrap())
    }

    #[test]
    fn links_and_parents_are_resolved_like_in_the_kernel() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().canonicalize().unwrap();
        fs::create_dir_all(root.join("real/deep")).unwrap();
        fs::create_dir_all(root.join("a")).unwrap();
        fs::write(root.join("real/x.h"), "x").unwrap();
        fs::write(root.join("a/y.h"), "y").unwrap();
        symlink("../real/deep", root.join("a/link")).unwrap();
        symlink("../real/x.h", root.join("a/x.h")).unwrap();
        let (files, cache) = (files(dir.path()), DirectoryCache::default());
        let mut view = View::new(&files, &cache);
        let base = view.directory(View::ROOT, root.to_str().unwrap()).unwrap().0;
        let text = |path: &str| root.join(path).to_str().unwrap().to_owned();

        // `..` after a link is the real parent of its target, not of the link.
        let resolved = view.resolve(base, "a/link/../x.h").unwrap();
        assert_eq!(*resolved.real, text("real/x.h"));
        assert!(view.resolve(base, "a/link/../y.h").is_none());
        view.add(&resolved, false).unwrap();
        assert_eq!(view.links[text("a/link").as_str()], "../real/deep".into());
        assert!(view.directories.contains(text("real/deep").as_str()));

        // The includer of a linked file is the directory of the link.
        let resolved = view.resolve(base, "a/x.h").unwrap();
        assert_eq!(*resolved.real, text("real/x.h"));
        assert_eq!(*view.path_of(resolved.includer), text("a"));

        assert!(view.resolve(base, "a/y.h/").is_none());
        assert!(view.resolve(base, "a/y.h/z").is_none());
        assert!(view.resolve(base, "./a//").unwrap().is_directory);
        assert!(view.resolve(base, "nothing/../a/y.h").is_none());
    }

    #[test]
    fn a_cycle_of_links_has_no_target() {
        let dir = tempfile::tempdir().unwrap();
        symlink("loop", dir.path().join("loop")).unwrap();
        let (files, cache) = (files(dir.path()), DirectoryCache::default());
        let view = View::new(&files, &cache);
        let text = dir.path().join("loop");
        assert!(view.resolve(View::ROOT, text.to_str().unwrap()).is_none());
    }
}
