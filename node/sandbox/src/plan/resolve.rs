//! Looks up paths in the trees of a thunk, and resolves symbolic links.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::sync::Arc;

use mesh_protocol::name::ValueName;
use mesh_protocol::path::AbsPath;
use mesh_protocol::thunk::{InputMode, Source, ThunkSpec};
use mesh_protocol::tree::{Tree, TreeEntry};

use super::{PlanError, Trees};
use mesh_watch::walk::LINKS_MAX;

/// The trees of a thunk at their resolved paths.
pub(super) struct PathResolver<'a> {
    trees: &'a dyn Trees,
    /// Trees by resolved path.
    pub(super) at: BTreeMap<AbsPath, ValueName>,
    links: BTreeMap<AbsPath, String>,
    /// Number of look-ups left.
    pub(super) lookups_left: Cell<u64>,
}

/// Maximum number of look-ups for one thunk, which take about a second. A path costs one for each pair of
/// nested directories on it, so that 100,000 paths of ten directories need half of the maximum.
const LOOKUPS_MAX: u64 = 10_000_000;

impl<'a> PathResolver<'a> {
    pub(super) fn new(spec: &ThunkSpec, trees: &'a dyn Trees) -> Result<Self, PlanError> {
        let (at, links) = (BTreeMap::new(), BTreeMap::new());
        let mut resolver = Self { trees, at, links, lookups_left: Cell::new(LOOKUPS_MAX) };
        // Sorted by path: a tree is added before the trees inside it, whose paths may use its links.
        for (path, input) in &spec.inputs {
            if input.mode != InputMode::Tree {
                continue;
            }
            let (name, place) = (value(&input.source)?, resolver.directory(path)?);
            match resolver.at.insert(place.clone(), name) {
                Some(other) if other != name => return Err(PlanError::Conflict(place)),
                _ => {}
            }
        }
        for (path, target) in &spec.symlinks {
            let place = resolver.entry(path)?;
            resolver.links.insert(place, target.clone());
        }
        Ok(resolver)
    }

    pub(super) fn is_reused(&self, name: ValueName) -> bool {
        self.trees.is_reused(name)
    }

    pub(super) fn room_for_owned_copies(&self) -> u64 {
        self.trees.room_for_owned_copies()
    }

    pub(super) fn record_copy(&self, name: ValueName, percent: usize) {
        self.trees.record_copy(name, percent);
    }

    pub(super) fn tree(&self, name: ValueName) -> Result<Arc<Tree>, PlanError> {
        self.trees.tree(name).map_err(|source| PlanError::Tree { name, source })
    }

    /// Resolves `path` as a directory: follows all links.
    pub(super) fn directory(&self, path: &AbsPath) -> Result<AbsPath, PlanError> {
        let mut todo: Vec<String> = reversed(path.as_str());
        let mut here = AbsPath::root();
        let mut links = 0;
        while let Some(component) = todo.pop() {
            if component == ".." {
                here = here.parent().unwrap_or_else(AbsPath::root);
                continue;
            }
            let next = here.join(&component).map_err(|_| PlanError::Links(path.clone()))?;
            let Some(target) = self.link(&next)? else {
                here = next;
                continue;
            };
            links += 1;
            if links > LINKS_MAX {
                return Err(PlanError::Links(path.clone()));
            }
            if target.starts_with('/') {
                here = AbsPath::root();
            }
            todo.extend(reversed(&target));
        }
        Ok(here)
    }

    /// Resolves `path` as an entry of a directory: follows the links in its parent only.
    pub(super) fn entry(&self, path: &AbsPath) -> Result<AbsPath, PlanError> {
        match (path.parent(), path.file_name()) {
            (Some(parent), Some(name)) => {
                self.directory(&parent)?.join(name).map_err(|_| PlanError::Links(path.clone()))
            }
            _ => Ok(path.clone()),
        }
    }

    fn link(&self, place: &AbsPath) -> Result<Option<String>, PlanError> {
        if let Some(target) = self.links.get(place) {
            return Ok(Some(target.clone()));
        }
        match self.lookup(place, |_| true)? {
            Some((_, TreeEntry::Symlink(target))) => Ok(Some(target)),
            _ => Ok(None),
        }
    }

    /// Returns the entry at a resolved path, and the path of the tree that has it. Inner trees take precedence. Only
    /// the trees at paths that `includes` accepts count.
    pub(super) fn lookup(
        &self,
        place: &AbsPath,
        includes: impl Fn(&AbsPath) -> bool,
    ) -> Result<Option<(&AbsPath, TreeEntry)>, PlanError> {
        for outer in place.ancestors().take_while(|_| !self.at.is_empty()) {
            let left = self.lookups_left.get().checked_sub(1);
            self.lookups_left.set(left.ok_or_else(|| PlanError::Depth(place.clone()))?);
            if let Some((at, &name)) = self.at.get_key_value(outer)
                && includes(at)
                && let Some(entry) = self.lookup_in(name, at, place)?
            {
                return Ok(Some((at, entry)));
            }
        }
        Ok(None)
    }

    /// Returns the entry that one tree, which is at `at`, has at a path at or below it.
    pub(super) fn lookup_in(
        &self,
        tree: ValueName,
        at: &AbsPath,
        place: &AbsPath,
    ) -> Result<Option<TreeEntry>, PlanError> {
        let mut entry = TreeEntry::Directory(tree);
        for component in relative(place, at).split('/').filter(|c| !c.is_empty()) {
            let TreeEntry::Directory(name) = entry else { return Ok(None) };
            match self.tree(name)?.get(component) {
                Some(found) => entry = found.clone(),
                None => return Ok(None),
            }
        }
        Ok(Some(entry))
    }
}

/// Returns `place` relative to `at`, a directory around it.
pub(super) fn relative<'p>(place: &'p AbsPath, at: &AbsPath) -> &'p str {
    let skip = if at.is_root() { 0 } else { at.as_str().len() };
    place.as_str().get(skip..).unwrap_or_default().trim_start_matches('/')
}

/// Returns the components of a path, the last one first.
fn reversed(path: &str) -> Vec<String> {
    let components = path.split('/').filter(|c| !c.is_empty() && *c != ".");
    components.rev().map(str::to_owned).collect()
}

/// Returns the value of a source, or an error if it is an output that does not exist yet.
pub(super) fn value(source: &Source) -> Result<ValueName, PlanError> {
    match source {
        Source::Value(name) => Ok(*name),
        Source::Output(output) => Err(PlanError::NotAValue(output.to_string())),
    }
}
