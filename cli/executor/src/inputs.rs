//! Translates the directories of a client into trees of the store.

use std::collections::{BTreeSet, HashMap};

use mesh_protocol::name::{Digest, ValueName};
use mesh_protocol::tree::{Entries, Tree, TreeEntry};
use parking_lot::Mutex;
use tonic::Status;

use crate::blobs::Blobs;
use crate::{api, digest, failure, limits};

/// Maximum number of translations that are remembered.
const KNOWN_MAX: usize = 1 << 17;

/// A directory as a tree.
#[derive(Clone, Copy)]
struct Translated {
    tree: ValueName,
    /// Number of its levels, and of all entries in them.
    depth: usize,
    entries: u64,
}

/// Translates directories. The actions of a build share most of them.
pub(crate) struct Inputs {
    blobs: Blobs,
    /// Those whose blobs are all in the store.
    known: Mutex<HashMap<Digest, Translated>>,
}

/// One walk through a tree.
#[derive(Default)]
struct Walk {
    missing: BTreeSet<Digest>,
    /// The directories that lack something, so that a repeated one is read once.
    incomplete: BTreeSet<Digest>,
}

impl Inputs {
    pub(crate) fn new(blobs: Blobs) -> Self {
        Self { blobs, known: Mutex::default() }
    }

    /// Makes the next translations look at the store again.
    pub(crate) fn forget(&self) {
        self.known.lock().clear();
    }

    /// Returns the tree of a directory, or an error with the blobs that it lacks.
    pub(crate) fn tree(&self, root: Digest) -> Result<ValueName, Status> {
        let mut walk = Walk::default();
        let translated = self.translate(root, limits::DEPTH, &mut walk)?;
        translated.map(|it| it.tree).ok_or_else(|| failure::missing(walk.missing))
    }

    /// Returns nothing for a directory that lacks something. It may have this number of levels.
    fn translate(
        &self,
        name: Digest,
        levels: usize,
        walk: &mut Walk,
    ) -> Result<Option<Translated>, Status> {
        let known = self.known.lock().get(&name).copied();
        if known.map_or(1, |it| it.depth) > levels {
            return Err(Status::invalid_argument(format!(
                "the inputs have more than {} levels",
                limits::DEPTH
            )));
        }
        if known.is_some() || walk.incomplete.contains(&name) {
            return Ok(known);
        }
        if !self.blobs.has(name) {
            walk.missing.insert(name);
            return Ok(None);
        }
        let api::Directory { files, directories, symlinks, .. } = self.blobs.message(name)?;
        let count = files.len() + directories.len() + symlinks.len();
        let (mut entries, mut depth, mut total, mut is_complete) =
            (Entries::new(), 1, count as u64, true);
        for file in files {
            let content = digest::parse(file.digest.as_ref())?;
            if !self.blobs.has(content) {
                walk.missing.insert(content);
                is_complete = false;
            }
            entries.insert(
                file.name,
                TreeEntry::File { name: ValueName(content), executable: file.is_executable },
            );
        }
        entries.extend(symlinks.into_iter().map(|it| (it.name, TreeEntry::Symlink(it.target))));
        for directory in directories {
            let inner =
                self.translate(digest::parse(directory.digest.as_ref())?, levels - 1, walk)?;
            is_complete &= inner.is_some();
            let Some(inner) = inner else { continue };
            (depth, total) = (depth.max(inner.depth + 1), total + inner.entries);
            if total > limits::ENTRIES {
                return Err(Status::invalid_argument(format!(
                    "the inputs have more than {} entries",
                    limits::ENTRIES
                )));
            }
            entries.insert(directory.name, TreeEntry::Directory(inner.tree));
        }
        if !is_complete {
            walk.incomplete.insert(name);
            return Ok(None);
        }
        let wrong = |text: &str| Status::invalid_argument(format!("the directory {name}: {text}"));
        (entries.len() == count).ok_or_else(|| wrong("it has a name twice"))?;
        let tree = Tree::new(entries).map_err(|it| wrong(&it.to_string()))?;
        let translated = Translated {
            tree: self.blobs.0.trees().put_tree_value(&tree).map_err(failure::of)?,
            depth,
            entries: total,
        };
        let mut known = self.known.lock();
        if known.len() >= KNOWN_MAX {
            known.clear();
        }
        known.insert(name, translated);
        Ok(Some(translated))
    }
}
