//! Files of the sandbox in which a command runs elsewhere.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::{self, File};
use std::hash::{BuildHasher, RandomState};
use std::os::unix::ffi::OsStringExt;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use mesh_protocol::codec;
use mesh_protocol::name::ValueName;
use mesh_protocol::path::AbsPath;
use mesh_protocol::thunk::{Input, ThunkSpec};
use mesh_protocol::tree::{self, Tree};
use mesh_store::Store;
use rustix::fs::Dir;
use rustix::process::{getegid, geteuid};

use super::sharing::Sharing;
use super::view::{FileView, VIEW, View};
use super::{Footprint, OWN, OnlyHere, PathUse, Use, only_here};
use crate::recorder::changes::has_attributes;
use crate::recorder::observation::Provided;
use crate::recorder::system;
use crate::recorder::trace::steps;

/// Maximum number of files, links and directories.
const LEAVES_MAX: usize = 100_000;

/// Maximum number of symbolic links on a path, as in Linux.
const LINKS_MAX: usize = 40;

/// Permissions of files that a sandbox can reproduce if a command changes them in place.
const ORDINARY_MODES: [u32; 2] = [0o644, 0o755];

/// Directories that belong to the sandbox.
const RESERVED: &[&str] = &["/dev", "/proc", "/sys"];

/// Something at a path that contains no links.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Leaf {
    File { name: ValueName, executable: bool },
    Link(String),
    Directory,
}

/// Files, links and directories, by path.
#[derive(Clone, Debug, Default)]
pub(super) struct Layout {
    leaves: BTreeMap<String, Leaf>,
    view: View,
    /// The command uses modification times, perhaps also those of open files.
    has_times: bool,
    /// Files that the command has in common with others.
    base: Option<Arc<Layout>>,
}

impl Layout {
    /// Creates a layout of everything that a command has besides `base`.
    pub(super) fn above(base: Arc<Self>) -> Self {
        Self { base: Some(base), ..Self::default() }
    }

    /// Adds the files of a footprint, as they are now.
    pub(super) fn add_all(
        &mut self,
        footprint: &Footprint,
        store: &Store,
        sharing: &Sharing,
    ) -> Result<(), OnlyHere> {
        self.view.user = (geteuid().as_raw(), getegid().as_raw());
        self.has_times |= footprint.values().any(|used| used.has_time);
        for (path, used) in footprint {
            self.add(path, *used, store, sharing)?;
        }
        // Only now, because the files that the command reads have their content.
        for (path, used) in footprint {
            if used.kind == Use::Listed {
                self.add_names(path)?;
            }
        }
        Ok(())
    }

    fn add(
        &mut self,
        path: &Path,
        used: PathUse,
        store: &Store,
        sharing: &Sharing,
    ) -> Result<(), OnlyHere> {
        let Some(place) = self.resolve(path)? else { return Ok(()) };
        let Ok(found) = fs::symlink_metadata(&place) else {
            // The directory in which it is missing.
            let above = place.ancestors().find(|above| above.is_dir());
            return above.map_or(Ok(()), |above| self.insert(above, Leaf::Directory));
        };
        // What the command changes gets its real time, which stays if only the permissions or the name change.
        let has_time = used.has_time || used.kind >= Use::Written;
        if found.is_dir() {
            self.describe(&place, &found, has_time);
            return self.insert(&place, Leaf::Directory);
        }
        if !found.is_file() || used.kind == Use::Written {
            return Ok(());
        }
        self.describe(&place, &found, has_time);
        if used.kind == Use::Exists {
            return self.insert_stub(&place, &found);
        }
        sharing.check(&place, &found)?;
        if has_attributes(&place) {
            return Err(OnlyHere(format!("{} has extended attributes", place.display())));
        }
        let is_ordinary = ORDINARY_MODES.contains(&(found.mode() & 0o7777))
            && (found.uid(), found.gid()) == self.view.user;
        if used.kind == Use::Changed && !is_ordinary {
            return Err(OnlyHere(format!("{} has unusual permissions", place.display())));
        }
        let named = store.name_file(&place).map_err(only_here)?;
        self.insert(&place, Leaf::File { name: named.name, executable: named.executable })
    }

    /// Describes a file or directory as this machine has it.
    fn describe(&mut self, place: &Path, found: &fs::Metadata, has_time: bool) {
        let has_times = self.has_times || self.base.as_ref().is_some_and(|base| base.has_times);
        // Another path may lead here.
        let is_known = self.provided(place).modified.is_some();
        let has_time = has_time || is_known || has_times && !system::owns(place);
        let file = FileView::of(place, found, has_time);
        if self
            .base
            .as_ref()
            .is_none_or(|base| base.view.files.get(place.as_os_str()) != Some(&file))
        {
            self.view.files.insert(place.into(), file);
        }
    }

    /// Adds the names in a directory. Files that nobody has read yet are empty. If the command reads one, the
    /// comparison with this machine shows it.
    fn add_names(&mut self, path: &Path) -> Result<(), OnlyHere> {
        let Some(place) = self.resolve(path)? else { return Ok(()) };
        let Ok(directory) = File::open(&place).and_then(|open| Ok(Dir::new(open)?)) else {
            return Ok(());
        };
        let names: Vec<OsString> = directory
            .flatten()
            .map(|it| OsString::from_vec(it.file_name().to_bytes().into()))
            .collect();
        for name in names.iter().filter(|name| *name != "." && *name != "..") {
            let path = place.join(name);
            if self.get(&path).is_some() {
                continue;
            }
            let found = fs::symlink_metadata(&path).map_err(only_here)?;
            self.describe(&path, &found, false);
            if found.is_symlink() {
                let target = fs::read_link(&path).map_err(only_here)?;
                self.insert(&path, Leaf::Link(text_of(&target)?.to_owned()))?;
            } else if found.is_dir() {
                self.insert(&path, Leaf::Directory)?;
            } else if found.is_file() {
                self.insert_stub(&path, &found)?;
            }
        }
        self.view.order.insert(place.into(), names);
        Ok(())
    }

    /// Returns the place to which a path leads, and adds the links on the way.
    fn resolve(&mut self, path: &Path) -> Result<Option<PathBuf>, OnlyHere> {
        let (mut here, mut rest, mut links) = (PathBuf::from("/"), steps(path), 0);
        while let Some(step) = rest.pop() {
            if step == ".." {
                here.pop();
                continue;
            }
            here.push(&step);
            let Ok(target) = fs::read_link(&here) else { continue };
            links += 1;
            if links > LINKS_MAX {
                return Ok(None);
            }
            self.insert(&here, Leaf::Link(text_of(&target)?.to_owned()))?;
            here.pop();
            if target.is_absolute() {
                here = PathBuf::from("/");
            }
            rest.extend(steps(&target));
        }
        Ok(Some(here))
    }

    /// Adds a file without content.
    fn insert_stub(&mut self, place: &Path, found: &fs::Metadata) -> Result<(), OnlyHere> {
        if self.get(place).is_some() {
            return Ok(());
        }
        let executable = found.permissions().mode() & 0o111 != 0;
        self.insert(place, Leaf::File { name: ValueName::of(b""), executable })
    }

    pub(super) fn insert(&mut self, place: &Path, leaf: Leaf) -> Result<(), OnlyHere> {
        if self.base.as_ref().is_some_and(|base| base.get(place) == Some(&leaf)) {
            return Ok(());
        }
        if self.leaves.len() >= LEAVES_MAX {
            return Err(OnlyHere(format!("it uses more than {LEAVES_MAX} files")));
        }
        let is_reserved = RESERVED.iter().any(|reserved| place.starts_with(reserved));
        if place.parent().is_some() && !is_reserved {
            self.leaves.insert(text_of(place)?.to_owned(), leaf);
        }
        Ok(())
    }

    /// Tells the recorder in the sandbox that the command runs tests.
    pub(super) fn mark_as_test(&mut self) {
        self.view.test_run = Some(RandomState::new().hash_one(()));
    }

    /// Adds the description of the files as a file of this name.
    pub(super) fn add_view(&mut self, name: &str, store: &Store) -> Result<(), OnlyHere> {
        let bytes = codec::encode(VIEW, &self.view).map_err(only_here)?;
        let content = ValueName(store.put_bytes(&bytes).map_err(only_here)?);
        let leaf = Leaf::File { name: content, executable: false };
        self.insert(&Path::new(OWN).join(name), leaf)
    }

    fn get(&self, place: &Path) -> Option<&Leaf> {
        let own = place.to_str().and_then(|place| self.leaves.get(place));
        own.or_else(|| self.base.as_ref()?.get(place))
    }

    /// Returns what the sandbox has at a path.
    pub(super) fn provided(&self, place: &Path) -> Provided {
        let content = match self.get(place) {
            Some(Leaf::File { name, .. }) => Some(name.digest()),
            _ => None,
        };
        let file = self.view.files.get(place.as_os_str());
        let modified = match file {
            Some(file) => file.modified,
            None => self.base.as_ref().and_then(|base| base.provided(place).modified),
        };
        Provided { content, modified }
    }

    /// Stores everything as one tree.
    pub(super) fn put_tree(&self, store: &Store) -> Result<ValueName, OnlyHere> {
        // The content of stubs.
        store.put_bytes(b"").map_err(only_here)?;
        let leaves = self.leaves.iter().map(|(path, leaf)| {
            let leaf = match leaf {
                Leaf::File { name, executable } => {
                    tree::Leaf::File { name: *name, executable: *executable }
                }
                Leaf::Link(target) => tree::Leaf::Link(target),
                Leaf::Directory => tree::Leaf::Directory,
            };
            (path.as_str(), leaf)
        });
        tree::build(leaves, &mut |entries| {
            let tree = Tree::new(entries).map_err(only_here)?;
            store.put_tree_value(&tree).map_err(only_here)
        })
    }

    /// Adds everything besides the base to a thunk.
    pub(super) fn add_to(&self, spec: &mut ThunkSpec) -> Result<(), OnlyHere> {
        for (path, leaf) in &self.leaves {
            let path: AbsPath = path.parse().map_err(only_here)?;
            match leaf {
                Leaf::Directory => drop(spec.directories.insert(path)),
                Leaf::Link(target) => drop(spec.symlinks.insert(path, target.clone())),
                Leaf::File { name, executable: true } => {
                    spec.inputs.insert(path, Input::executable(*name));
                }
                Leaf::File { name, executable: false } => {
                    spec.inputs.insert(path, Input::file(*name));
                }
            }
        }
        Ok(())
    }
}

/// Returns a path as text, which thunks require.
pub(super) fn text_of(path: &(impl AsRef<std::ffi::OsStr> + ?Sized)) -> Result<&str, OnlyHere> {
    let path = path.as_ref();
    path.to_str().ok_or_else(|| OnlyHere(format!("{} is not UTF-8", path.display())))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use mesh_protocol::name::Digest;
    use mesh_store::StoreOptions;

    use super::*;

    #[test]
    fn a_sandbox_has_what_a_command_used_before() {
        let place = tempfile::tempdir().unwrap();
        let place = place.path().canonicalize().unwrap();
        let store = Store::open(StoreOptions::new(place.join("store"))).unwrap();
        fs::create_dir_all(place.join("real/deep")).unwrap();
        fs::write(place.join("real/read"), "text").unwrap();
        fs::write(place.join("real/other"), "other").unwrap();
        symlink("real", place.join("link")).unwrap();
        let sharing = Sharing::new(&place, &[]);
        let footprint = Footprint::from([
            (place.join("link/read"), PathUse { kind: Use::Read, has_time: true }),
            (place.join("real"), Use::Listed.into()),
            (place.join("missing"), Use::Read.into()),
        ]);
        let mut layout = Layout::default();
        layout.add_all(&footprint, &store, &sharing).unwrap();
        let leaf = |path: &str| layout.get(&place.join(path)).cloned();
        assert_eq!(leaf("link"), Some(Leaf::Link("real".to_owned())));
        let provided = |layout: &Layout, path: &str| layout.provided(&place.join(path));
        assert_eq!(provided(&layout, "real/read").content, Some(Digest::of(b"text")));
        assert!(provided(&layout, "real/read").modified.is_some());
        assert_eq!(provided(&layout, "real/other").content, Some(Digest::of(b"")));
        assert_eq!((leaf("real/deep"), leaf("missing")), (Some(Leaf::Directory), None));
        // A second layout has only what differs.
        let mut above = Layout::above(Arc::new(layout));
        fs::write(place.join("real/read"), "new").unwrap();
        above.add_all(&footprint, &store, &sharing).unwrap();
        assert_eq!(above.leaves.len(), 1);
        assert_eq!(provided(&above, "real/read").content, Some(Digest::of(b"new")));
    }
}
