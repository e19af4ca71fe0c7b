//! Describes stored trees to a sandbox as if they were files of this machine: the inputs of an action, and its image.

use std::collections::HashMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use mesh_protocol::name::{Digest, ValueName};
use mesh_protocol::tree::{Tree, TreeEntry};
use mesh_store::privacy::Cleared;
use mesh_store::{BuildError, Store};
use mesh_watch::walk::Walk;

use super::describe::NEIGHBOURS_MAX;
use super::view::{Answer, Entry, INLINE_BYTES, Query, View};
use crate::model::action::{ACTION_ROOT, Action, with_directories, with_entries};
use crate::model::footprint::Use;
use crate::model::listing::{DIRECTORY, FILE, LINK};
use crate::model::observation::Status;
use crate::model::only_here::OnlyHere;
use crate::model::system::{self, Effect};
use crate::trust::sources::Sources;

/// The trees of one action.
#[derive(Debug)]
pub(super) struct Trees {
    store: Store,
    sources: Arc<Sources>,
    /// Tree for `/`. Without an image, it has only the inputs.
    root: ValueName,
    pub(super) has_image: bool,
    /// The directories that were read, by path.
    directories: HashMap<PathBuf, Option<Arc<Tree>>>,
}

impl Trees {
    pub(super) fn of(
        store: &Store,
        action: &Action,
        sources: Arc<Sources>,
    ) -> Result<Self, BuildError> {
        let image =
            action.image.as_ref().map(|it| with_directories(store, Some(it.root), vec!["tmp"]));
        let image = image.transpose()?.map(|it| store.trees().read_tree(it)).transpose()?;
        let inputs = (ACTION_ROOT[1..].to_owned(), TreeEntry::Directory(action.first_tree(store)?));
        let root = with_entries(store, image.as_ref(), [inputs].into())?;
        let (store, has_image) = (store.clone(), image.is_some());
        Ok(Self { store, sources, root, has_image, directories: HashMap::new() })
    }

    /// Returns true if the trees say what is at a path, and not this machine.
    pub(super) fn cover(&self, path: &Path) -> bool {
        self.has_image || path.starts_with(ACTION_ROOT)
    }

    /// Returns the entry at a path without links, with the permissions that an image gives it.
    pub(super) fn at(
        &mut self,
        place: &Path,
    ) -> Result<Option<(TreeEntry, Option<u32>)>, OnlyHere> {
        let Some(parent) = place.parent() else {
            return Ok(Some((TreeEntry::Directory(self.root), None)));
        };
        let (name, tree) = (place.file_name().and_then(|it| it.to_str()), self.directory(parent)?);
        Ok(name.zip(tree).and_then(|(name, tree)| {
            Some((tree.get(name)?.clone(), tree.modes().get(name).copied()))
        }))
    }

    fn directory(&mut self, place: &Path) -> Result<Option<Arc<Tree>>, OnlyHere> {
        if let Some(known) = self.directories.get(place) {
            return Ok(known.clone());
        }
        let tree = match self.at(place)? {
            Some((TreeEntry::Directory(name), _)) => {
                Some(Arc::new(self.store.trees().read_tree(name).map_err(OnlyHere::of_error)?))
            }
            _ => None,
        };
        self.directories.insert(place.to_owned(), tree.clone());
        Ok(tree)
    }

    /// Answers a query for a path that the trees cover.
    pub(super) fn answer(&mut self, query: &Query) -> Result<Answer, OnlyHere> {
        let mut answer = Answer::default();
        let place = self.describe(query.path.as_ref(), query.used, &mut answer.view)?;
        if let Some(directory) =
            place.as_deref().and_then(Path::parent).filter(|_| query.has_neighbours)
        {
            // They only spare later queries.
            let _ = self.add_listing(directory, &mut answer.view);
        }
        for digest in answer.view.contents.values().filter(|it| it.length < INLINE_BYTES) {
            let bytes = self.store.read(**digest, INLINE_BYTES).map_err(OnlyHere::of_error)?;
            answer.inline.insert(**digest, bytes);
        }
        Ok(answer)
    }

    /// Describes a path and the way there, as far as the trees cover it. Returns the place at which it ends in them.
    pub(super) fn describe(
        &mut self,
        path: &Path,
        used: Use,
        view: &mut View,
    ) -> Result<Option<PathBuf>, OnlyHere> {
        let mut walk = Walk::new(path);
        if self.has_image {
            self.add_entry(walk.here(), view)?;
        }
        while walk.advance() {
            if !self.cover(walk.here()) || system::effect_of(walk.here()) != Effect::Seen {
                return Ok(None);
            }
            match self.add_entry(walk.here(), view)? {
                Some(TreeEntry::Symlink(text)) if walk.follow(text.as_ref()).is_err() => {
                    return Ok(None);
                }
                Some(TreeEntry::Symlink(_) | TreeEntry::Directory(_)) => {}
                _ => break,
            }
        }
        let place = walk.here();
        match (self.at(place)?.filter(|_| self.cover(place)), used) {
            (Some((TreeEntry::Directory(_), _)), Use::Listed) => self.add_listing(place, view)?,
            (Some((TreeEntry::File { name, .. }, _)), Use::Read | Use::Changed) => {
                let cleared = self.check(place, Some(name.digest()))?;
                view.contents.insert(place.into(), cleared.with(name.digest()));
            }
            _ => {}
        }
        Ok(Some(place.to_owned()))
    }

    /// Checks that an input may be sent, or the names in a directory if there is no content.
    pub(super) fn check(&self, place: &Path, content: Option<Digest>) -> Result<Cleared, OnlyHere> {
        match place.strip_prefix(ACTION_ROOT) {
            Ok(path) => self.sources.check(path, content),
            Err(_) => self.sources.check_image(),
        }
    }

    fn add_entry(&mut self, place: &Path, view: &mut View) -> Result<Option<TreeEntry>, OnlyHere> {
        let found = self.at(place)?;
        if !view.entries.contains_key(place.as_os_str()) {
            let entry = found.as_ref().map(|(entry, mode)| described(place, entry, *mode));
            view.entries.insert(place.into(), entry);
        }
        Ok(found.map(|(entry, _)| entry))
    }

    fn add_listing(&mut self, place: &Path, view: &mut View) -> Result<(), OnlyHere> {
        let Some(tree) = self.directory(place)?.filter(|_| self.cover(place)) else {
            return Ok(());
        };
        let cleared = self.check(place, None)?;
        let own = [".", ".."].map(|name| (OsString::from(name), DIRECTORY));
        let names = tree.entries().map(|(name, entry)| (name.into(), kind_of(entry)));
        view.listings.insert(place.into(), cleared.with(own.into_iter().chain(names).collect()));
        for (name, _) in tree.entries().filter(|_| tree.entries().len() <= NEIGHBOURS_MAX) {
            self.add_entry(&place.join(name), view)?;
        }
        Ok(())
    }
}

fn kind_of(entry: &TreeEntry) -> u8 {
    match entry {
        TreeEntry::File { .. } => FILE,
        TreeEntry::Directory(_) => DIRECTORY,
        TreeEntry::Symlink(_) => LINK,
    }
}

fn described(place: &Path, entry: &TreeEntry, mode: Option<u32>) -> Entry {
    let (usual, length, target) = match entry {
        TreeEntry::File { name, executable } => {
            (if *executable { 0o755 } else { 0o644 }, name.digest().length, None)
        }
        TreeEntry::Directory(_) => (0o755, 0, None),
        TreeEntry::Symlink(text) => (0o777, text.len() as u64, Some(text.into())),
    };
    let mode = mode.unwrap_or(usual);
    Entry {
        status: Status::of_stored(place, kind_of(entry), mode, length),
        sandbox_mode: mode,
        target,
    }
}
