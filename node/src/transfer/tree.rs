//! Fetching trees with everything that they reach, level by level. Only missing objects are
//! fetched.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;

use mesh_protocol::limits;
use mesh_protocol::name::ValueName;
use mesh_protocol::tree::TreeEntry;

use super::{FetchError, Route, TransferState, blocking};

/// Paths at which this machine may have the content of objects.
pub(super) type Places = BTreeMap<ValueName, PathBuf>;

/// Objects that the trees of one level name.
#[derive(Default)]
struct TreeChildren {
    directories: BTreeSet<ValueName>,
    files: BTreeSet<ValueName>,
    /// Places of the directories.
    places: Places,
}

impl TransferState {
    pub(super) async fn fetch_trees(
        &self,
        roots: BTreeSet<ValueName>,
        mut places: Places,
        route: Route<'_>,
    ) -> Result<(), FetchError> {
        let mut level = self.incomplete(roots).await?;
        let mut seen = level.clone();
        let (mut objects, mut bytes) = (0, 0);
        // The files of a level are fetched together with the directories of the next.
        let mut wanted = level.clone();
        for _ in 0..=limits::TREE_DEPTH {
            let Some(first) = wanted.first().copied() else { return Ok(()) };
            objects += wanted.len();
            if objects > limits::TRANSFER_TREE_OBJECTS {
                return Err(FetchError::TooMuch(first, "in a tree with too many objects"));
            }
            if let Some(tree) = level.iter().find(|tree| tree.digest().length > limits::TREE_BYTES)
            {
                return Err(FetchError::TooMuch(*tree, "too large for a tree"));
            }
            if route.is_relayed {
                self.caps.count_inputs(&mut bytes, &wanted)?;
            }
            self.fetch(wanted, route).await?;
            let children = self.children(level, places).await?;
            places = children.places;
            level = self.incomplete(children.directories).await?;
            level.retain(|tree| seen.insert(*tree));
            wanted = &children.files | &level;
        }
        match level.first() {
            Some(tree) => Err(FetchError::TooMuch(*tree, "nested too deeply for a tree")),
            None => self.fetch(wanted, route).await,
        }
    }

    async fn incomplete(
        &self,
        trees: BTreeSet<ValueName>,
    ) -> Result<BTreeSet<ValueName>, FetchError> {
        if trees.is_empty() {
            return Ok(trees);
        }
        let store = self.store.clone();
        blocking(move || trees.into_iter().filter(|tree| !store.contains_tree(*tree)).collect())
            .await
    }

    /// Reads the trees of a level, and copies those of their files that are installed here.
    async fn children(
        &self,
        level: BTreeSet<ValueName>,
        places: Places,
    ) -> Result<TreeChildren, FetchError> {
        if level.is_empty() {
            return Ok(TreeChildren::default());
        }
        let (store, installed) = (self.store.clone(), Arc::clone(&self.installed));
        let read = move || {
            let mut children = TreeChildren::default();
            for tree in level {
                for (own, entry) in store.read_tree(tree)?.entries() {
                    let place = places.get(&tree).map(|directory| directory.join(own));
                    let place = place.filter(|path| installed.may_have(path));
                    match entry {
                        TreeEntry::File { name, .. } => {
                            place.iter().for_each(|path| installed.copy(&store, path, *name));
                            children.files.insert(*name);
                        }
                        TreeEntry::Directory(name) => {
                            children.places.extend(place.map(|path| (*name, path)));
                            children.directories.insert(*name);
                        }
                        TreeEntry::Symlink(_) => {}
                    }
                }
            }
            Ok(children)
        };
        blocking(read).await?
    }
}
