//! Writes the outputs of a command to their places among the user's files.
//!
//! A file is written under a temporary name and renamed, so that it is either complete or absent. The same
//! applies to a new directory. In an existing directory, other files stay. Inputs that the command did not
//! change are not written.

use std::fs::{self, Metadata};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown, symlink};
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use mesh_protocol::name::ValueName;
use mesh_protocol::path::AbsPath;
use mesh_protocol::thunk::{Input, InputMode, OutputObject, Source, Thunk, ThunkSpec};
use mesh_protocol::tree::{Tree, TreeEntry};
use mesh_store::{ExportOptions, Store};

use super::new_directory;
use crate::error::{CliError, tolerating};
use crate::exit;

/// Writes the outputs of one thunk.
pub(crate) struct OutputWriter<'a> {
    store: &'a Store,
    spec: &'a ThunkSpec,
    umask: u32,
}

impl<'a> OutputWriter<'a> {
    pub(crate) fn new(store: &'a Store, thunk: &'a Thunk, umask: u32) -> Self {
        Self { store, spec: thunk.spec(), umask }
    }

    /// Fails if writing an output would replace something that has changed since a time.
    pub(crate) fn check_unchanged(
        &self,
        object: &OutputObject,
        path: &Path,
        since: SystemTime,
    ) -> Result<(), CliError> {
        let entry = match *object {
            OutputObject::File { name, executable } => TreeEntry::File { name, executable },
            _ => TreeEntry::Directory(object.object()),
        };
        self.check_entry(&entry, path, since)
    }

    fn check_entry(
        &self,
        entry: &TreeEntry,
        path: &Path,
        since: SystemTime,
    ) -> Result<(), CliError> {
        let is_in_place = match entry {
            TreeEntry::Directory(name) if path.is_dir() => {
                let tree = self.store.trees().read_tree(*name)?;
                return tree
                    .entries()
                    .try_for_each(|(below, it)| self.check_entry(it, &path.join(below), since));
            }
            _ if !has_changed(path, since) => return Ok(()),
            TreeEntry::File { name, .. } => {
                self.store.name_file(path).is_ok_and(|it| it.name == *name)
            }
            TreeEntry::Symlink(target) => {
                fs::read_link(path).is_ok_and(|it| it == Path::new(target))
            }
            TreeEntry::Directory(_) => false,
        };
        let around = path.parent().map_or(Ok(None), |it| self.given_tree(it))?;
        let in_tree = || around?.get(path.file_name()?.to_str()?).cloned();
        // An input that the command has not changed is not written.
        match is_in_place || self.given(path).or_else(in_tree).as_ref() == Some(entry) {
            true => Ok(()),
            false => Err(changed_meanwhile(path)),
        }
    }

    /// Writes one output to `path`, and creates missing parent directories.
    pub(crate) fn output(&self, object: &OutputObject, path: &Path) -> Result<(), CliError> {
        if let Some(parent) = path.parent() {
            fs::create_dir_all(parent).map_err(CliError::io(parent))?;
        }
        match object {
            OutputObject::File { name, executable } => {
                let entry = TreeEntry::File { name: *name, executable: *executable };
                let is_unchanged = self.given(path) == Some(entry) && path.exists();
                if is_unchanged { Ok(()) } else { self.file(*name, *executable, path) }
            }
            OutputObject::Tree(name) => self.directory(*name, path),
            OutputObject::Thunk(name) => {
                Err(CliError::new(exit::INTERNAL, format_args!("{name} is not a value")))
            }
        }
    }

    fn file(&self, name: ValueName, executable: bool, path: &Path) -> Result<(), CliError> {
        let found = fs::symlink_metadata(path).ok();
        let kept = found.as_ref().and_then(|found| kept_mode(found, executable));
        let created = if executable { 0o777 } else { 0o666 };
        let mode = kept.unwrap_or(created & !self.umask);
        self.store.export(name.digest(), path, &ExportOptions { mode, mtime: None })?;
        if let Some(found) = found.filter(Metadata::is_file) {
            // Writing to the file would not have changed them. Only root may give files away.
            let _ = chown(path, Some(found.uid()), Some(found.gid()));
        }
        Ok(())
    }

    fn directory(&self, name: ValueName, path: &Path) -> Result<(), CliError> {
        let given = self.given_tree(path)?;
        match fs::symlink_metadata(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                new_directory::create(path, |made| self.fill(name, made, None))
            }
            _ => self.fill(name, path, given.as_ref()),
        }
    }

    /// Writes the entries of a directory, and removes inputs that the command removed from it.
    fn fill(&self, name: ValueName, path: &Path, given: Option<&Tree>) -> Result<(), CliError> {
        let tree = self.store.trees().read_tree(name)?;
        for (entry_name, entry) in tree.entries() {
            let path = path.join(entry_name);
            let before = self.given(&path).or_else(|| given?.get(entry_name).cloned());
            if before.as_ref() != Some(entry) || fs::symlink_metadata(&path).is_err() {
                self.entry(entry, &path, before.as_ref())?;
            }
        }
        for (entry_name, entry) in given.into_iter().flat_map(Tree::entries) {
            if tree.get(entry_name).is_none() {
                self.remove(entry, &path.join(entry_name))?;
            }
        }
        Ok(())
    }

    fn entry(
        &self,
        entry: &TreeEntry,
        path: &Path,
        before: Option<&TreeEntry>,
    ) -> Result<(), CliError> {
        match entry {
            TreeEntry::File { name, executable } => self.file(*name, *executable, path),
            TreeEntry::Symlink(target) => link(target, path).map_err(CliError::io(path)),
            TreeEntry::Directory(name) => {
                match fs::create_dir(path) {
                    Err(error) if is_directory(path) => drop(error),
                    made => made.map_err(CliError::io(path))?,
                }
                let before = match before {
                    Some(TreeEntry::Directory(before)) => {
                        Some(self.store.trees().read_tree(*before)?)
                    }
                    _ => None,
                };
                self.fill(*name, path, before.as_ref())
            }
        }
    }

    /// Removes an input that the command removed, unless it has changed on the host meanwhile.
    fn remove(&self, entry: &TreeEntry, path: &Path) -> Result<(), CliError> {
        match entry {
            TreeEntry::File { name, .. } => {
                let is_file = fs::symlink_metadata(path).is_ok_and(|found| found.is_file());
                if is_file && self.store.name_file(path)?.name == *name {
                    fs::remove_file(path).map_err(CliError::io(path))?;
                }
            }
            TreeEntry::Symlink(target) => {
                if fs::read_link(path).is_ok_and(|found| found == Path::new(target)) {
                    fs::remove_file(path).map_err(CliError::io(path))?;
                }
            }
            TreeEntry::Directory(name) => {
                if is_directory(path) {
                    for (entry_name, entry) in self.store.trees().read_tree(*name)?.entries() {
                        self.remove(entry, &path.join(entry_name))?;
                    }
                    tolerating(io::ErrorKind::DirectoryNotEmpty, fs::remove_dir(path))
                        .map_err(CliError::io(path))?;
                }
            }
        }
        Ok(())
    }

    /// Returns the input of the thunk at `path`.
    fn given(&self, path: &Path) -> Option<TreeEntry> {
        let path = path.to_str()?.parse::<AbsPath>().ok()?;
        if let Some(target) = self.spec.symlinks.get(&path) {
            return Some(TreeEntry::Symlink(target.clone()));
        }
        let Input { source: Source::Value(name), mode } = self.spec.inputs.get(&path)? else {
            return None;
        };
        Some(match mode {
            InputMode::File => TreeEntry::File { name: *name, executable: false },
            InputMode::Executable => TreeEntry::File { name: *name, executable: true },
            InputMode::Tree => TreeEntry::Directory(*name),
        })
    }

    /// Returns the input tree at `path`, which may be part of a larger one.
    fn given_tree(&self, path: &Path) -> Result<Option<Tree>, CliError> {
        for outer in path.ancestors() {
            let Some(TreeEntry::Directory(mut name)) = self.given(outer) else { continue };
            let below = path.strip_prefix(outer).unwrap_or(Path::new(""));
            for component in below.iter().filter_map(|component| component.to_str()) {
                match self.store.trees().read_tree(name)?.get(component) {
                    Some(TreeEntry::Directory(inner)) => name = *inner,
                    _ => return Ok(None),
                }
            }
            return Ok(Some(self.store.trees().read_tree(name)?));
        }
        Ok(None)
    }
}

/// Returns true if a file or a link has been written or moved to a path since a time.
pub(crate) fn has_changed(path: &Path, since: SystemTime) -> bool {
    fs::symlink_metadata(path).is_ok_and(|found| {
        let changed = Duration::new(found.ctime().max(0) as u64, found.ctime_nsec() as u32);
        (found.is_file() || found.is_symlink()) && UNIX_EPOCH + changed > since
    })
}

/// Returns the refusal to replace a file.
pub(crate) fn changed_meanwhile(path: &Path) -> CliError {
    let text = format!("{} has changed meanwhile, so mesh does not replace it", path.display());
    CliError::new(exit::FOUND_WRONG, text)
}

/// Returns the mode of the replaced file, or `None` if its executable bit has to change.
fn kept_mode(found: &Metadata, executable: bool) -> Option<u32> {
    let mode = found.permissions().mode() & 0o777;
    (found.is_file() && (mode & 0o111 != 0) == executable).then_some(mode)
}

fn link(target: &str, path: &Path) -> io::Result<()> {
    if fs::symlink_metadata(path).is_ok_and(|found| !found.is_dir()) {
        fs::remove_file(path)?;
    }
    symlink(target, path)
}

fn is_directory(path: &Path) -> bool {
    fs::symlink_metadata(path).is_ok_and(|found| found.is_dir())
}
