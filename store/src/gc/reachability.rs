//! Reachability: the entries of a tree, the inputs of a thunk, the values of its reduction, and so
//! on.

use std::collections::HashSet;
use std::fs;
use std::io::{ErrorKind, Read};
use std::time::SystemTime;

use mesh_protocol::codec::Message;
use mesh_protocol::limits;
use mesh_protocol::name::{Digest, ThunkName, ValueName};
use mesh_protocol::thunk::{OutputObject, Reduction, Thunk};
use mesh_protocol::tree::{Tree, TreeEntry};
use parking_lot::Mutex;

use crate::Store;
use crate::blob::FileForm;
use crate::error::{Context, StoreError};
use crate::sys::files;

/// Type of an object, judged by its first bytes.
#[derive(PartialEq, Eq)]
enum ObjectType {
    Tree,
    Thunk,
    Plain,
}

/// The objects that trees, thunks and results reach.
#[derive(Clone, Copy, Debug)]
pub struct Closures<'a>(pub(crate) &'a Store);

impl Closures<'_> {
    /// Returns true if the tree and everything reachable from it are in the store, and marks it all
    /// as used.
    pub fn contains_tree(self, name: mesh_protocol::name::ValueName) -> bool {
        self.is_complete_tree(name, 0)
    }

    /// Returns all objects in the store that are reachable from `roots`, including these. Bytes
    /// that only look like a tree or thunk may add too many objects, but never too few.
    pub(crate) fn reachable(self, roots: Vec<Digest>) -> Result<HashSet<Digest>, StoreError> {
        let mut reached = HashSet::new();
        let mut queue = roots;
        while let Some(digest) = queue.pop() {
            if !reached.insert(digest) {
                continue;
            }
            match self.type_of(digest)? {
                ObjectType::Tree => queue.extend(self.entries_of(digest)),
                ObjectType::Thunk => queue.extend(self.inputs_of(digest)),
                ObjectType::Plain => {}
            }
            if let Some(reduction) = self.0.inner().memo.reduction(ThunkName(digest))? {
                queue.extend(reduction.values().map(Digest::from));
            }
        }
        Ok(reached)
    }

    /// Returns the size of these objects and of all that are reachable from them, in bytes.
    pub fn reachable_bytes(self, roots: Vec<Digest>) -> Result<u64, StoreError> {
        Ok(self.reachable(roots)?.iter().fold(0, |sum, object| object.length.saturating_add(sum)))
    }

    /// Returns these objects and all that are reachable from them.
    pub fn reachable_objects(self, roots: Vec<Digest>) -> Result<Vec<Digest>, StoreError> {
        Ok(self.reachable(roots)?.into_iter().collect())
    }

    /// Marks these objects and all that are reachable from them as used in the current epoch, with their executable twins
    /// and materialised trees. They then outlast the next [renewal](Store::renew).
    pub fn mark_used(self, roots: Vec<Digest>) -> Result<(), StoreError> {
        for digest in self.reachable(roots)? {
            for form in [FileForm::Blob, FileForm::Executable, FileForm::Tree] {
                self.0.inner().blobs.touch(form, digest);
            }
        }
        Ok(())
    }

    /// Returns the type of an object, without marking it as used.
    fn type_of(self, digest: Digest) -> Result<ObjectType, StoreError> {
        let path = self.0.inner().layout.blob(digest);
        let file = match files::open(&path, fs::OpenOptions::new().read(true)) {
            Ok(file) => file,
            // A missing object, or something else in its place, has no references.
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::InvalidInput) => {
                return Ok(ObjectType::Plain);
            }
            Err(error) => return Err(StoreError::io("open", &path, error)),
        };
        let mut magic = Vec::new();
        file.take(8).read_to_end(&mut magic).with_path("read", &path)?;
        Ok(if magic == Tree::FORMAT.magic {
            ObjectType::Tree
        } else if magic == Thunk::FORMAT.magic {
            ObjectType::Thunk
        } else {
            ObjectType::Plain
        })
    }

    fn entries_of(self, digest: Digest) -> Vec<Digest> {
        let bytes = self.0.inner().blobs.read(digest, limits::TREE_BYTES).unwrap_or_default();
        let Ok(tree) = Tree::decode(&bytes) else { return Vec::new() };
        tree.entries().filter_map(|(_, entry)| value_of(entry)).map(Digest::from).collect()
    }

    fn inputs_of(self, digest: Digest) -> Vec<Digest> {
        let bytes = self.0.inner().blobs.read(digest, limits::THUNK_BYTES).unwrap_or_default();
        let Ok(thunk) = Thunk::decode(&bytes) else { return Vec::new() };
        let dependencies = thunk.dependencies().into_iter().map(|output| output.thunk.digest());
        let values = thunk.values().into_iter().map(Digest::from);
        dependencies.chain(values).collect()
    }

    /// Returns true if all values of the reduction are in the store, and marks them as used.
    pub fn is_complete(self, reduction: &Reduction) -> bool {
        if !reduction.values().all(|value| self.0.contains(value.digest())) {
            return false;
        }
        reduction.outputs.values().all(|output| match output {
            OutputObject::Tree(name) => self.is_complete_tree(*name, 0),
            OutputObject::File { .. } | OutputObject::Thunk(_) => true,
        })
    }

    pub(crate) fn is_complete_tree(self, name: ValueName, depth: usize) -> bool {
        let inner = self.0.inner();
        let quarantine = inner.layout.path("quarantine");
        // An object that a session marked as used leaves the store through quarantine, which
        // changes this time, or is lost.
        let seal = fs::metadata(&quarantine).and_then(|metadata| metadata.modified()).ok();
        // Those marks are valid for one epoch.
        let seal = (seal, inner.blobs.epoch().number, inner.blobs.losses());
        if inner.complete_trees.has(name, seal) {
            return true;
        }
        let Ok(tree) = self.0.trees().read_tree(name) else { return false };
        let complete = depth <= limits::TREE_DEPTH
            && tree.entries().all(|(_, entry)| match entry {
                TreeEntry::File { name, .. } => self.0.contains(name.digest()),
                TreeEntry::Directory(name) => self.is_complete_tree(*name, depth + 1),
                TreeEntry::Symlink(_) => true,
            });
        if complete {
            inner.complete_trees.add(name, seal);
        }
        complete
    }
}

fn value_of(entry: &TreeEntry) -> Option<ValueName> {
    match entry {
        TreeEntry::File { name, .. } | TreeEntry::Directory(name) => Some(*name),
        TreeEntry::Symlink(_) => None,
    }
}

/// Trees that were found complete. Valid until an object goes to quarantine or is lost, or the epoch ends.
#[derive(Default, Debug)]
pub(crate) struct CompleteTrees(Mutex<(Seal, HashSet<ValueName>)>);

/// Time of the last change of the quarantine, number of the epoch, and number of losses.
type Seal = (Option<SystemTime>, u64, u64);

impl CompleteTrees {
    fn has(&self, name: ValueName, seal: Seal) -> bool {
        let known = self.0.lock();
        seal.0.is_some() && known.0 == seal && known.1.contains(&name)
    }

    fn add(&self, name: ValueName, seal: Seal) {
        let mut known = self.0.lock();
        if known.0 != seal {
            *known = (seal, HashSet::new());
        }
        known.1.insert(name);
    }
}
