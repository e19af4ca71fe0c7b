//! The names that an action has chosen: those in its output directories, and the texts of its links. Like its contents, they
//! can tell what it has read.
//!
//! A client moves outputs, as into the runfiles of a test, so a mark has only the last two parts of a path. It belongs to
//! one workspace, because such pairs are common.

use std::collections::HashSet;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use mesh_protocol::name::{Digest, ValueName};
use mesh_protocol::thunk::Usage;
use mesh_protocol::tree::TreeEntry;
use mesh_store::{BuildError, Store};
use parking_lot::Mutex;

use super::sharing::Sharing;
use crate::model::action::{Action, ActionEnd, ActionOutput};
use crate::model::only_here::OnlyHere;

/// Maximum number of free directories that are remembered.
const FREE_MAX: usize = 1 << 17;

/// Returns the name of the mark for an entry of a directory, or for the text of a link.
fn mark_of(workspace: &Path, outer: &str, inner: &str) -> Digest {
    let outer = outer.rsplit('/').next().unwrap_or(outer);
    Digest::of(&[workspace.as_os_str().as_bytes(), outer.as_bytes(), inner.as_bytes()].join(&0))
}

/// Returns the names of the marks for what an action has chosen.
pub(crate) fn chosen_names(
    store: &Store,
    workspace: &Path,
    action: &Action,
    end: &ActionEnd,
) -> Vec<Digest> {
    let declared = HashSet::<&str>::from_iter(action.outputs.values().map(String::as_str));
    let mut old = ActionEnd::new(0, end.streams, Usage::default());
    for path in &declared {
        if let Some(ActionOutput::Directory | ActionOutput::Link(_)) = end.outputs.get(*path) {
            // After an error, more names count as chosen.
            let _ = add_inputs(store, action.inputs, path, &mut old);
        }
    }
    let mut marks = Vec::new();
    for (path, output) in end.outputs.iter().filter(|it| old.outputs.get(it.0) != Some(it.1)) {
        let (parent, name) = path.rsplit_once('/').unwrap_or(("", path));
        let has_known_name = declared.contains(&**path) || old.outputs.contains_key(path);
        match output {
            ActionOutput::Link(text) if has_known_name => {
                marks.push(mark_of(workspace, name, text));
            }
            _ if has_known_name => {}
            // The mark of a new directory covers all that is in it.
            _ if declared.contains(parent) || old.outputs.contains_key(parent) => {
                marks.push(mark_of(workspace, parent, name));
            }
            _ => {}
        }
    }
    marks
}

/// Adds what a tree has at a path to an end.
fn add_inputs(
    store: &Store,
    root: ValueName,
    path: &str,
    end: &mut ActionEnd,
) -> Result<(), BuildError> {
    let mut entry = TreeEntry::Directory(root);
    for name in path.split('/').filter(|it| !it.is_empty()) {
        let TreeEntry::Directory(tree) = entry else { return Ok(()) };
        let Some(inner) = store.trees().read_tree(tree)?.get(name).cloned() else { return Ok(()) };
        entry = inner;
    }
    end.add(store, path, &entry)
}

/// Searches the inputs of actions for names that have to stay here.
#[derive(Debug)]
pub(super) struct NameSearch {
    store: Store,
    workspace: PathBuf,
    /// Directories without any, with their own names. The actions of a build share most of them.
    free: Mutex<HashSet<(String, ValueName)>>,
}

impl NameSearch {
    pub(super) fn new(store: &Store, workspace: &Path) -> Self {
        Self { store: store.clone(), workspace: workspace.into(), free: Mutex::default() }
    }

    /// Checks a directory and all that is in it.
    pub(super) fn check(
        &self,
        sharing: &Sharing,
        name: &str,
        tree: ValueName,
    ) -> Result<(), OnlyHere> {
        let key = (name.to_owned(), tree);
        if self.free.lock().contains(&key) {
            return Ok(());
        }
        let check_pair = |outer: &str, inner: &str| {
            let refusal = || format!("{outer:?} has a name that may come from something private");
            let is_free = sharing.check_object(mark_of(&self.workspace, outer, inner)).is_ok();
            is_free.ok_or_else(|| OnlyHere::of_text(&refusal()))
        };
        for (inner, entry) in
            self.store.trees().read_tree(tree).map_err(OnlyHere::of_error)?.entries()
        {
            check_pair(name, inner)?;
            match entry {
                TreeEntry::File { .. } => {}
                TreeEntry::Symlink(text) => check_pair(inner, text)?,
                TreeEntry::Directory(tree) => self.check(sharing, inner, *tree)?,
            }
        }
        let mut free = self.free.lock();
        if free.len() >= FREE_MAX {
            free.clear();
        }
        free.insert(key);
        Ok(())
    }
}
