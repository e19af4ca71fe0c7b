//! Fetching trees with everything that they reach. Each round requests all missing objects that the directories in the
//! store name. A lease usually carries the new directories, so that one round is enough.

use std::collections::{BTreeSet, VecDeque};
use std::path::PathBuf;
use std::sync::Arc;

use mesh_protocol::limits;
use mesh_protocol::name::ValueName;
use mesh_protocol::tree::TreeEntry;
use mesh_store::Store;

use super::installed::{Installed, Places};
use super::{FetchError, Route, TransferState, blocking};

/// A directory that has not been read yet.
struct Directory {
    name: ValueName,
    place: Option<PathBuf>,
    depth: usize,
}

/// A walk through trees, which pauses at missing directories.
struct Walk {
    open: VecDeque<Directory>,
    seen: BTreeSet<ValueName>,
    objects: usize,
    /// True if the open directories have been fetched.
    is_fetched: bool,
}

/// Objects that one round of a walk has found.
#[derive(Default)]
struct Round {
    /// Directories that are not in the store.
    directories: BTreeSet<ValueName>,
    /// Files of incomplete directories.
    files: BTreeSet<ValueName>,
    /// Places of the files.
    places: Places,
}

impl TransferState {
    pub(super) async fn fetch_trees(
        &self,
        roots: BTreeSet<ValueName>,
        mut places: Places,
        route: Route<'_>,
    ) -> Result<(), FetchError> {
        let root = |&name| Directory { name, place: places.remove(&name), depth: 0 };
        let open = roots.iter().map(root).collect();
        let mut walk = Walk { open, seen: roots, objects: 0, is_fetched: false };
        let mut bytes = 0;
        while !walk.open.is_empty() {
            let (store, installed) = (self.store.clone(), Arc::clone(&self.installed));
            let round;
            (round, walk) = blocking(move || (walk.advance(&store, &installed), walk)).await?;
            let Round { directories, mut files, places } = round?;
            let mut _reserved = None;
            if route.is_forwarded {
                self.caps.count_inputs(&mut bytes, files.union(&directories))?;
                _reserved = self.room.reserve(files.union(&directories)).await?;
                files = self.copy_installed(files, places).await?;
            }
            files.extend(directories);
            self.fetch(files, route).await?;
            walk.is_fetched = true;
        }
        Ok(())
    }
}

impl Walk {
    /// Reads all directories that are in the store. The others stay open.
    fn advance(&mut self, store: &Store, installed: &Installed) -> Result<Round, FetchError> {
        let (mut round, mut todo) = (Round::default(), std::mem::take(&mut self.open));
        // One of these that has vanished again causes an error, so that each round makes progress.
        let mut fetched = 0..if self.is_fetched { todo.len() } else { 0 };
        while let Some(directory) = todo.pop_front() {
            let name = directory.name;
            if name.digest().length > limits::TREE_BYTES {
                return Err(FetchError::TooMuch(name, "too large for a tree"));
            }
            if directory.depth > limits::TREE_DEPTH {
                return Err(FetchError::TooMuch(name, "nested too deeply for a tree"));
            }
            if fetched.next().is_none() && !store.contains(name.digest()) {
                round.directories.insert(name);
                self.open.push_back(directory);
                continue;
            }
            if store.closures().contains_tree(name) {
                continue;
            }
            for (own, entry) in store.trees().read_tree(name)?.entries() {
                let place = directory.place.as_ref().map(|it| it.join(own));
                let place = place.filter(|path| installed.may_have(path));
                match *entry {
                    TreeEntry::File { name, .. } => {
                        self.objects += usize::from(round.files.insert(name));
                        round.places.extend(place.map(|path| (name, path)));
                    }
                    TreeEntry::Directory(name) if self.seen.insert(name) => {
                        self.objects += 1;
                        todo.push_back(Directory { name, place, depth: directory.depth + 1 });
                    }
                    TreeEntry::Directory(_) | TreeEntry::Symlink(_) => {}
                }
            }
            if self.objects > limits::TRANSFER_TREE_OBJECTS {
                return Err(FetchError::TooMuch(name, "in a tree with too many objects"));
            }
        }
        Ok(round)
    }
}

#[cfg(test)]
mod tests {
    use mesh_protocol::tree::Tree;
    use mesh_store::StoreOptions;

    use super::*;

    #[test]
    fn one_round_finds_the_missing_objects_of_all_levels() {
        let home = tempfile::tempdir().unwrap();
        let store = Store::open(StoreOptions::new(home.path())).unwrap();
        let (absent, files) =
            (ValueName::of(b"tree"), [b"a", b"b", b"c"].map(|it| ValueName::of(it)));
        let name = files.iter().fold(absent, |inner, &name| {
            let file = ("file".to_owned(), TreeEntry::File { name, executable: false });
            let tree = Tree::new([file, ("inner".to_owned(), TreeEntry::Directory(inner))].into());
            store.trees().put_tree_value(&tree.unwrap()).unwrap()
        });
        let open = [Directory { name, place: None, depth: 0 }].into();
        let mut walk = Walk { open, seen: BTreeSet::new(), objects: 0, is_fetched: false };
        let round = walk.advance(&store, &Installed::of_system(None)).unwrap();
        assert_eq!((round.directories, round.files), ([absent].into(), files.into()));
    }
}
