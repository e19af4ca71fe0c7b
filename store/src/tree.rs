//! Directories: storing, exporting and materialising them.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::ErrorKind;
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};
use std::path::{Path, PathBuf};

use mesh_protocol::codec::Message;
use mesh_protocol::limits;
use mesh_protocol::name::{Digest, Hasher, ValueName};
use mesh_protocol::tree::{Tree, TreeEntry};

use crate::Store;
use crate::blob::FileForm;
use crate::error::{Context, StoreError};
use crate::gc::tree_size::own_bytes;
use crate::layout;
use crate::options::ExportOptions;
use crate::sys::files;
use crate::sys::files::lacks_hard_links;
use crate::sys::{self, Temporary};

/// Maximum size of a file that is copied because a tree has it twice, in bytes.
const COPY_BYTES_MAX: u64 = 1024 * 1024;

/// Size above which a file of a materialised tree is checked before each use, in bytes.
const WATCHED_FILE_BYTES: u64 = 64 * 1024;

/// Maximum number of paths of one tree that are checked before each use. Each takes a few microseconds.
const WATCHED_PATHS_MAX: usize = 128;

/// First file of a materialised tree with each content and mode.
type Linked = BTreeMap<(Digest, u32), PathBuf>;

/// The trees of a store: directories as objects, and on the disk.
#[derive(Clone, Copy, Debug)]
pub struct Trees<'a>(pub(crate) &'a Store);

impl Trees<'_> {
    /// Stores a directory with everything below it, and returns the name of its tree.
    ///
    /// Symbolic links stay links. Files go through the stat cache. Sockets, pipes, devices, and
    /// names that are not UTF-8 are errors.
    pub fn put_tree(self, dir: &Path) -> Result<ValueName, StoreError> {
        self.put_tree_at(dir, &BTreeSet::new(), 0)
    }

    /// Like [`put_tree`](crate::Trees::put_tree), but leaves out these paths, which begin with `dir`.
    pub fn put_tree_without(
        self,
        dir: &Path,
        without: &BTreeSet<PathBuf>,
    ) -> Result<ValueName, StoreError> {
        self.put_tree_at(dir, without, 0)
    }

    fn put_tree_at(
        self,
        dir: &Path,
        without: &BTreeSet<PathBuf>,
        depth: usize,
    ) -> Result<ValueName, StoreError> {
        check_depth(dir, depth)?;
        let mut entries = BTreeMap::new();
        for entry in fs::read_dir(dir).with_path("list", dir)? {
            let entry = entry.with_path("list", dir)?;
            let path = entry.path();
            if without.contains(&path) {
                continue;
            }
            let Some(name) = entry.file_name().to_str().map(str::to_owned) else {
                return Err(StoreError::Unsupported { path, problem: "not a name in UTF-8" });
            };
            let kind = entry.file_type().with_path("look at", &path)?;
            let stored = if kind.is_dir() {
                TreeEntry::Directory(self.put_tree_at(&path, without, depth + 1)?)
            } else if kind.is_symlink() {
                TreeEntry::Symlink(read_link(&path)?)
            } else {
                let file = self.0.name_file(&path)?;
                TreeEntry::File { name: file.name, executable: file.executable }
            };
            entries.insert(name, stored);
        }
        let tree = Tree::new(entries).map_err(|source| StoreError::form(dir.display(), source))?;
        self.put_tree_value(&tree)
    }

    /// Stores a tree whose objects are in the store, or will be.
    pub fn put_tree_value(self, tree: &Tree) -> Result<ValueName, StoreError> {
        let bytes = tree.encode().map_err(|source| StoreError::form("the tree", source))?;
        Ok(ValueName(self.0.put_bytes(&bytes)?))
    }

    /// Reads a tree.
    pub fn read_tree(self, name: ValueName) -> Result<Tree, StoreError> {
        let digest = name.digest();
        let bytes = self.0.read(digest, limits::TREE_BYTES)?;
        Tree::decode(&bytes).map_err(|source| StoreError::form(name, source))
    }

    /// Exports a directory. Creates new files with mode 0644 or 0755. Existing directories are
    /// filled, and their other files stay.
    pub fn export_tree(self, name: ValueName, dest: &Path) -> Result<(), StoreError> {
        self.export_tree_at(name, dest, 0)
    }

    fn export_tree_at(self, name: ValueName, dest: &Path, depth: usize) -> Result<(), StoreError> {
        check_depth(dest, depth)?;
        let tree = self.read_tree(name)?;
        match fs::create_dir(dest) {
            // A link to a directory would lead out of the destination.
            Err(error) if error.kind() == ErrorKind::AlreadyExists && is_directory(dest) => {}
            result => result.with_path("create", dest)?,
        }
        for (entry_name, entry) in tree.entries() {
            let path = dest.join(entry_name);
            match entry {
                TreeEntry::File { name, executable } => {
                    let mode = if *executable { 0o755 } else { 0o644 };
                    self.0.export(name.digest(), &path, &ExportOptions { mode, mtime: None })?;
                }
                TreeEntry::Directory(name) => self.export_tree_at(*name, &path, depth + 1)?,
                TreeEntry::Symlink(target) => {
                    if fs::symlink_metadata(&path).is_ok_and(|found| !found.is_dir()) {
                        sys::remove(&path)?;
                    }
                    symlink(target, &path).with_path("create", &path)?;
                }
            }
        }
        Ok(())
    }

    /// Returns the path of a directory with the content of a tree, relative to the root:
    /// `trees/<hex>`. It is created once, from hard links, and shared, so nobody may write to it.
    /// It can be the source of a bind mount, or the lower layer of an overlay. Its directories and
    /// links have the modification time of objects.
    pub fn tree_directory(self, name: ValueName) -> Result<PathBuf, StoreError> {
        let digest = name.digest();
        let relative = layout::relative_tree_path(digest);
        let path = self.0.inner().layout.path(&relative);
        let blobs = &self.0.inner().blobs;
        let is_there = || blobs.touch(FileForm::Tree, digest) && path.is_dir();
        if is_there() && blobs.is_verified_tree(digest) {
            return Ok(relative);
        }
        let _flight = blobs.single_flight.begin((FileForm::Tree, digest));
        if is_there() && blobs.is_verified_tree(digest) {
            return Ok(relative);
        }
        let watched = self.watched_paths(name, &path)?;
        if is_there() && self.is_tree_intact(name, &path, 0)? {
            // The directory may be in use, so only its times are changed.
            if !watched.iter().all(|path| sys::has_object_mtime(path)) {
                set_times(&path, 0)?;
            }
            blobs.mark_verified_tree(digest, watched);
            return Ok(relative);
        }
        // Create the directory again from the objects. A damaged object causes an error there.
        sys::move_aside(&path, &self.0.inner().layout.tmp(), "tree-")?;
        let temporary = Temporary::directory(&self.0.inner().layout.tmp())?;
        self.link_tree(name, temporary.path(), 0, &mut Linked::new())?;
        temporary.persist_unless_there(&path)?;
        blobs.touch(FileForm::Tree, digest);
        blobs.mark_verified_tree(digest, watched);
        self.0.space().check_growth();
        Ok(relative)
    }

    /// Returns the paths whose times show most changes of a materialised tree: its directories and large files, or only
    /// its top if these are too many.
    fn watched_paths(self, name: ValueName, top: &Path) -> Result<Vec<PathBuf>, StoreError> {
        let (mut todo, mut watched) = (vec![(name, top.to_owned())], Vec::new());
        while let Some((name, dir)) = todo.pop() {
            for (entry_name, entry) in self.read_tree(name)?.entries() {
                match entry {
                    TreeEntry::Directory(name) => todo.push((*name, dir.join(entry_name))),
                    TreeEntry::File { name, .. } if name.digest().length > WATCHED_FILE_BYTES => {
                        watched.push(dir.join(entry_name));
                    }
                    _ => {}
                }
            }
            watched.push(dir);
            if watched.len() + todo.len() > WATCHED_PATHS_MAX {
                return Ok(vec![top.to_owned()]);
            }
        }
        Ok(watched)
    }

    /// Returns true if the files of a materialised tree match their names. Damaged objects go to
    /// quarantine.
    pub(crate) fn is_tree_intact(
        self,
        name: ValueName,
        dir: &Path,
        depth: usize,
    ) -> Result<bool, StoreError> {
        check_depth(dir, depth)?;
        let tree = self.read_tree(name)?;
        if fs::read_dir(dir).is_ok_and(|found| found.count() != tree.entries().len()) {
            return Ok(false);
        }
        for (entry_name, entry) in tree.entries() {
            let path = dir.join(entry_name);
            let is_right = match entry {
                TreeEntry::File { name, executable } => {
                    self.is_file_intact(name.digest(), *executable, &path)?
                }
                TreeEntry::Directory(name) => {
                    is_directory(&path) && self.is_tree_intact(*name, &path, depth + 1)?
                }
                TreeEntry::Symlink(target) => {
                    fs::read_link(&path).is_ok_and(|found| found.as_os_str() == target.as_str())
                }
            };
            if !is_right {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn is_file_intact(
        self,
        digest: Digest,
        executable: bool,
        path: &Path,
    ) -> Result<bool, StoreError> {
        let Ok(link) = fs::symlink_metadata(path) else { return Ok(false) };
        if link.nlink() > 1
            && let Ok(source) = fs::symlink_metadata(self.verified_source(digest, executable)?)
            && (source.dev(), source.ino()) == (link.dev(), link.ino())
        {
            return Ok(true);
        }
        // It is a copy, or the object was created again since.
        let file = match files::open(path, fs::OpenOptions::new().read(true)) {
            Ok(file) => file,
            Err(_) => return Ok(false),
        };
        let mut hasher = Hasher::new();
        let read = sys::read_through(&file, |bytes| {
            hasher.update(bytes);
            Ok(())
        });
        Ok(read.is_ok() && hasher.finish() == digest)
    }

    /// Returns the path of the checked object to which a file of a materialised tree is linked.
    fn verified_source(self, digest: Digest, executable: bool) -> Result<PathBuf, StoreError> {
        let relative = match executable {
            true => self.0.executable_blob(digest)?,
            false => self.0.checked_blob(digest)?,
        };
        Ok(self.0.inner().layout.path(relative))
    }

    /// Fills a directory with links to the objects of a tree. A second file with the same content is copied,
    /// because programs would take two links to one object for one file. So is a file with permissions of its own.
    fn link_tree(
        self,
        name: ValueName,
        dir: &Path,
        depth: usize,
        linked: &mut Linked,
    ) -> Result<(), StoreError> {
        check_depth(dir, depth)?;
        sys::make_listable(dir)?;
        let tree = self.read_tree(name)?;
        for (entry_name, entry) in tree.entries() {
            let (path, mode) = (dir.join(entry_name), tree.modes().get(entry_name).copied());
            match entry {
                TreeEntry::File { name, executable } => {
                    let (digest, executable) = (name.digest(), *executable);
                    let mode = mode.unwrap_or(object_mode(executable));
                    let is_own = mode != object_mode(executable);
                    let first = linked.entry((digest, mode)).or_insert_with(|| path.clone());
                    let is_copied =
                        if *first == path { is_own } else { digest.length <= COPY_BYTES_MAX };
                    if is_copied {
                        self.copy_object(digest, mode, &path)?;
                    } else if is_own {
                        match fs::hard_link(first, &path) {
                            Err(error) if lacks_hard_links(&error) => {
                                self.copy_object(digest, mode, &path)?;
                            }
                            linked => linked.with_path("link", &path)?,
                        }
                    } else {
                        self.link_object(digest, executable, &path)?;
                    }
                }
                TreeEntry::Directory(name) => {
                    fs::create_dir(&path).with_path("create", &path)?;
                    self.link_tree(*name, &path, depth + 1, linked)?;
                    if let Some(mode) = mode {
                        fs::set_permissions(&path, PermissionsExt::from_mode(mode))
                            .with_path("set the mode of", &path)?;
                    }
                }
                TreeEntry::Symlink(target) => {
                    symlink(target, &path).with_path("create", &path)?;
                    sys::set_object_mtime(&path)?;
                }
            }
        }
        let made = fs::symlink_metadata(dir).with_path("look at", dir)?;
        self.0.inner().blobs.growth.add_file(own_bytes(&made));
        sys::set_object_mtime(dir)
    }

    fn link_object(self, digest: Digest, executable: bool, path: &Path) -> Result<(), StoreError> {
        let blobs = &self.0.inner().blobs;
        if executable {
            // The twin may outlast its object.
            blobs.present(digest)?;
        }
        let source = self.verified_source(digest, executable)?;
        match fs::hard_link(&source, path) {
            // An empty file reaches the maximum number of links (65,000 on ext4).
            Err(error) if lacks_hard_links(&error) => {
                self.copy_object(digest, object_mode(executable), path)
            }
            result => {
                result.with_path("link", path)?;
                let form = if executable { FileForm::Executable } else { FileForm::Blob };
                blobs.relinked(form, digest);
                Ok(())
            }
        }
    }

    fn copy_object(self, digest: Digest, mode: u32, path: &Path) -> Result<(), StoreError> {
        self.0.inner().blobs.growth.add_file(digest.length);
        let options = ExportOptions { mode, mtime: Some(sys::object_mtime()) };
        self.0.inner().blobs.export(digest, path, &options)
    }
}

fn object_mode(executable: bool) -> u32 {
    if executable { 0o555 } else { 0o444 }
}

/// Sets the times of all directories and links in a materialised tree.
fn set_times(dir: &Path, depth: usize) -> Result<(), StoreError> {
    check_depth(dir, depth)?;
    for entry in fs::read_dir(dir).with_path("list", dir)? {
        let entry = entry.with_path("list", dir)?;
        let (path, kind) = (entry.path(), entry.file_type().with_path("look at", dir)?);
        if kind.is_dir() {
            set_times(&path, depth + 1)?;
        } else if kind.is_symlink() {
            sys::set_object_mtime(&path)?;
        }
    }
    sys::set_object_mtime(dir)
}

fn check_depth(path: &Path, depth: usize) -> Result<(), StoreError> {
    if depth > limits::TREE_DEPTH {
        let problem = "nested too deeply for a tree";
        return Err(StoreError::Unsupported { path: path.to_owned(), problem });
    }
    Ok(())
}

fn is_directory(path: &Path) -> bool {
    fs::symlink_metadata(path).is_ok_and(|metadata| metadata.is_dir())
}

fn read_link(path: &Path) -> Result<String, StoreError> {
    let target = fs::read_link(path).with_path("read", path)?;
    target.into_os_string().into_string().map_err(|_| StoreError::Unsupported {
        path: path.to_owned(),
        problem: "a link whose text is not UTF-8",
    })
}
