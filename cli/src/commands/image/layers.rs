//! Applies the layers of an image to a file system in memory (OCI Image Format, "Image Layer Filesystem Changeset").
//!
//! Files go straight to the store, so that no path of a layer is ever one of this machine. A tree keeps no owners,
//! times, set-ID bits, devices or pipes.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::io::Read;
use std::path::{Path, PathBuf};

use mesh_protocol::limits;
use mesh_protocol::name::ValueName;
use mesh_protocol::tree::{Entries, Modes, Tree, TreeEntry};
use mesh_store::Store;
use mesh_watch::walk::LINKS_MAX;
use tar::EntryType;

use super::archive::inside;
use super::invalid;
use crate::error::CliError;
use crate::store::put_stream;

const WHITEOUT: &str = ".wh.";
const OPAQUE: &str = ".wh..wh..opq";

/// Directories that belong to the sandbox.
const RESERVED: [&str; 3] = ["dev", "proc", "sys"];

/// Maximum size of a file that is read into memory.
const IN_MEMORY_BYTES: u64 = 4 << 20;

#[derive(Clone, Default)]
struct Node {
    /// `None` for a directory.
    entry: Option<TreeEntry>,
    /// `None` for a directory that no layer lists.
    mode: Option<u32>,
    /// Number of the last layer that has this path, or one below it. Whiteouts apply only to earlier layers.
    layer: usize,
}

pub(super) struct FileSystem<'a> {
    store: &'a Store,
    /// By relative paths, so that a directory is directly followed by its content.
    nodes: BTreeMap<PathBuf, Node>,
    /// Devices and pipes, whose hard links are dropped too.
    dropped: BTreeSet<PathBuf>,
    layer: usize,
    bytes: u64,
}

impl<'a> FileSystem<'a> {
    pub(super) fn new(store: &'a Store) -> Self {
        Self { store, nodes: BTreeMap::new(), dropped: BTreeSet::new(), layer: 0, bytes: 0 }
    }

    /// Applies the next layer, which is a tar archive.
    pub(super) fn apply(&mut self, layer: &mut dyn Read) -> Result<(), CliError> {
        self.layer += 1;
        for entry in tar::Archive::new(layer).entries().map_err(invalid)? {
            let mut entry = entry.map_err(invalid)?;
            let path = self.place(&entry.path().map_err(invalid)?)?;
            let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else { continue };
            if let Some(hidden) = text(name)?.strip_prefix(WHITEOUT) {
                if ["", ".", ".."].contains(&hidden) {
                    return Err(invalid(format_args!("the whiteout {path:?} names no file")));
                }
                self.add_directories(parent)?;
                self.remove(
                    &if name == OPAQUE { parent.to_owned() } else { parent.join(hidden) },
                    self.layer,
                );
                continue;
            }
            let target = entry.link_name().map_err(invalid)?.unwrap_or_default().into_owned();
            let mut mode = entry.header().mode().map_err(invalid)?;
            let new = match entry.header().entry_type() {
                EntryType::Directory => None,
                EntryType::Symlink => {
                    Some(TreeEntry::Symlink(text(target.as_os_str())?.to_owned()))
                }
                EntryType::Link if !self.dropped.contains(&self.place(&target)?) => {
                    let linked = self.nodes.get(&self.place(&target)?).cloned().unwrap_or_default();
                    mode = linked.mode.unwrap_or(mode);
                    Some(linked.entry.ok_or_else(|| {
                        invalid(format_args!("{path:?} is a hard link to no file"))
                    })?)
                }
                EntryType::Regular | EntryType::Continuous | EntryType::GNUSparse => {
                    let executable = mode & 0o111 != 0;
                    Some(TreeEntry::File {
                        name: self.put_file(entry.size(), &mut entry)?,
                        executable,
                    })
                }
                _ => {
                    self.remove(&path, usize::MAX);
                    self.dropped.extend(
                        (self.dropped.len() < limits::SANDBOX_FILES as usize).then_some(path),
                    );
                    continue;
                }
            };
            self.dropped.remove(&path);
            self.add_directories(parent)?;
            if new.is_some() {
                self.remove(&path, usize::MAX);
            }
            self.nodes.insert(path, Node { entry: new, mode: Some(mode), layer: self.layer });
        }
        Ok(())
    }

    /// Resolves the links in the directory of an entry.
    fn place(&self, path: &Path) -> Result<PathBuf, CliError> {
        let path = inside(path);
        let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else { return Ok(path) };
        let parent = resolve(parent, |path| self.nodes.get(path)?.entry.clone());
        parent
            .map(|it| it.join(name))
            .ok_or_else(|| invalid(format_args!("{path:?} is too deep, or in a loop of links")))
    }

    fn put_file(&mut self, bytes: u64, content: &mut impl Read) -> Result<ValueName, CliError> {
        self.bytes = self.bytes.saturating_add(bytes);
        if self.bytes > self.store.space().quota_bytes() {
            return Err(invalid("its files exceed the quota of the store (store.quota)"));
        }
        if bytes <= IN_MEMORY_BYTES {
            let mut all = Vec::new();
            content.read_to_end(&mut all).map_err(invalid)?;
            return Ok(ValueName(self.store.put_bytes(&all)?));
        }
        put_stream(self.store, content)?.map_err(invalid)
    }

    /// Makes a path and those above it directories of this layer. Existing ones keep their permissions.
    fn add_directories(&mut self, path: &Path) -> Result<(), CliError> {
        if self.nodes.len() as u64 >= limits::SANDBOX_FILES {
            return Err(invalid(format_args!("it has more than {} files", limits::SANDBOX_FILES)));
        }
        for directory in path.ancestors() {
            let node = self.nodes.entry(directory.to_owned()).or_default();
            *node = Node {
                entry: None,
                mode: node.mode.filter(|_| node.entry.is_none()),
                layer: self.layer,
            };
        }
        Ok(())
    }

    /// Removes a path and everything below it, as far as it is from layers before `layer`.
    fn remove(&mut self, path: &Path, layer: usize) {
        let below =
            self.nodes.range(path.to_owned()..).take_while(|(known, _)| known.starts_with(path));
        for path in Vec::from_iter(
            below.filter(|(_, node)| node.layer < layer).map(|(path, _)| path.clone()),
        ) {
            self.nodes.remove(&path);
        }
    }

    /// Stores all directories, and returns the root.
    pub(super) fn put(mut self) -> Result<ValueName, CliError> {
        RESERVED.iter().for_each(|name| self.remove(name.as_ref(), usize::MAX));
        // Every sandbox has a directory there.
        self.nodes.retain(|path, node| path != "tmp" || node.entry.is_none());
        let mut listings: BTreeMap<&Path, (Entries, Modes)> = BTreeMap::new();
        let put = |listing: Option<(Entries, Modes)>| -> Result<ValueName, CliError> {
            let (entries, modes) = listing.unwrap_or_default();
            Ok(self
                .store
                .trees()
                .put_tree_value(&Tree::with_modes(entries, modes).map_err(invalid)?)?)
        };
        for (path, node) in self.nodes.iter().rev() {
            let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else { continue };
            let entry = match &node.entry {
                Some(entry) => entry.clone(),
                None => TreeEntry::Directory(put(listings.remove(path.as_path()))?),
            };
            let ((entries, modes), name) = (listings.entry(parent).or_default(), text(name)?);
            modes.extend(
                node.mode.and_then(|mode| Some((name.to_owned(), entry.allowed_mode(mode)?))),
            );
            entries.insert(name.to_owned(), entry);
        }
        put(listings.remove(Path::new("")))
    }
}

/// Returns what a stored root has at a path. `follows` applies to a link at its end.
pub(super) fn entry_at(
    store: &Store,
    root: ValueName,
    path: &Path,
    follows: bool,
) -> Option<TreeEntry> {
    let entry = |path: &Path| {
        path.iter().try_fold(TreeEntry::Directory(root), |parent, name| match parent {
            TreeEntry::Directory(tree) => {
                store.trees().read_tree(tree).ok()?.get(name.to_str()?).cloned()
            }
            _ => None,
        })
    };
    match follows {
        true => entry(&resolve(path, entry)?),
        false => entry(&resolve(path.parent()?, entry)?.join(path.file_name()?)),
    }
}

/// Follows all links of a path within a root.
fn resolve(path: &Path, entry: impl Fn(&Path) -> Option<TreeEntry>) -> Option<PathBuf> {
    let steps = |path: &Path| Vec::from_iter(path.iter().rev().map(OsStr::to_owned));
    let (mut left, mut here, mut links_left) = (steps(path), PathBuf::new(), LINKS_MAX);
    while let Some(step) = left.pop() {
        here =
            Some(inside(&here.join(step))).filter(|it| it.iter().count() < limits::TREE_DEPTH)?;
        if let Some(TreeEntry::Symlink(target)) = entry(&here) {
            links_left = links_left.checked_sub(1)?;
            here.pop();
            left.extend(steps(target.as_ref()));
        }
    }
    Some(here)
}

fn text(name: &OsStr) -> Result<&str, CliError> {
    name.to_str().ok_or_else(|| invalid(format_args!("the name {name:?} is not UTF-8")))
}

#[cfg(test)]
mod tests {
    use mesh_store::StoreOptions;

    use super::*;

    /// Returns the paths that layers leave. `a/` is a directory, `a>b` a symbolic link, and `a=b` a hard link.
    fn merged(layers: &[&str]) -> Result<String, CliError> {
        let place = tempfile::tempdir().unwrap();
        let store = Store::open(StoreOptions::new(place.path().join("store")))?;
        let mut files = FileSystem::new(&store);
        for layer in layers {
            let mut archive = tar::Builder::new(Vec::new());
            for entry in layer.split(' ') {
                let (name, target) = entry.split_once(['>', '=']).unwrap_or((entry, ""));
                let mut header = tar::Header::new_gnu();
                header.as_old_mut().name[..name.len()].copy_from_slice(name.as_bytes());
                header.set_link_name_literal(target).unwrap();
                header.set_entry_type(match entry.as_bytes().get(name.len()) {
                    Some(b'>') => EntryType::Symlink,
                    Some(_) => EntryType::Link,
                    None if name.ends_with('/') => EntryType::Directory,
                    None => EntryType::Regular,
                });
                header.set_mode(0o644);
                header.set_size(0);
                header.set_cksum();
                archive.append(&header, std::io::empty()).unwrap();
            }
            files.apply(&mut &archive.into_inner().unwrap()[..])?;
        }
        Ok(Vec::from_iter(files.nodes.keys().skip(1).map(|it| it.display().to_string())).join(" "))
    }

    #[test]
    fn layers_hide_and_replace_only_what_is_below_them() {
        for (layers, left) in [
            (["a/b a/c/d ab", ".wh.a"], "ab"),
            (["a/b a/c/d", "a/c/e a/.wh..wh..opq a/f"], "a a/c a/c/e a/f"),
            (["a/b", "a/.wh..wh..opq"], "a"),
            (["a", "a .wh.a"], "a"),
            (["a/b", "a"], "a"),
            (["a/b", "a/ a/c"], "a a/b a/c"),
            (["a b=a", ".wh.a c=./b"], "b c"),
            (["usr/lib/ lib>usr/lib", "lib/x"], "lib usr usr/lib usr/lib/x"),
            (["usr/ lib>usr", "lib/ lib/x"], "lib lib/x usr"),
            (["up>../../etc", "up/passwd ../../x /y"], "etc etc/passwd up x y"),
        ] {
            assert_eq!(merged(&layers).unwrap(), left, "{layers:?}");
        }
        assert!(merged(&["a>a a/b"]).is_err() && merged(&["a=/etc/passwd"]).is_err());
    }
}
