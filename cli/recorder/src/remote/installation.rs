//! The program that follows a command in a sandbox: this one, with its libraries.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use mesh_protocol::name::ValueName;
use mesh_protocol::tree::{Entries, Tree, TreeEntry};
use mesh_store::{Store, files};

use super::layout::{NAME, PROGRAM};
use crate::model::only_here::OnlyHere;
use crate::os::own_program;

/// Directory of its copy in this user's state.
const DIRECTORY: &str = "recorder";

/// Time for which the process that has written a copy may still need it.
const IN_USE: Duration = Duration::from_secs(60);

/// The program as an input of thunks.
#[derive(Clone, Debug)]
pub(super) struct Installation {
    /// Content of [`PROGRAM`].
    pub(super) tree: ValueName,
    /// Words with which a thunk starts it. The first one is the path of an executable.
    pub(super) call: Vec<String>,
}

impl Installation {
    /// Stores the files of this program. Its libraries are those that this process has loaded.
    pub(super) fn of_this_program(home: &Path, store: &Store) -> Result<Self, OnlyHere> {
        let mut files = BTreeMap::from([(
            NAME.to_owned(),
            without_debug_information(home).map_err(OnlyHere::of_error)?,
        )]);
        let mut call = Vec::new();
        if let Some(loader) = own_program::loader() {
            let libraries = own_program::libraries().map_err(OnlyHere::of_error)?.into_iter();
            files.extend(libraries.map(|(name, file)| (name.display().to_string(), file)));
            files.insert("loader".to_owned(), loader);
            call.extend([
                format!("{PROGRAM}/loader"),
                "--library-path".to_owned(),
                PROGRAM.to_owned(),
            ]);
        }
        call.push(format!("{PROGRAM}/{NAME}"));
        let named = files.into_iter().map(|(name, file)| {
            Ok((name, store.name_file(&file).map_err(OnlyHere::of_error)?.name))
        });
        Ok(Self { tree: put_files(store, named.collect::<Result<_, OnlyHere>>()?, true)?, call })
    }
}

/// Returns a copy of the program without debug information, which is most of it. The copy stays in this user's state
/// until there is another version.
fn without_debug_information(home: &Path) -> io::Result<PathBuf> {
    let found = fs::metadata(own_program::PATH)?;
    let directory = home.join(DIRECTORY);
    let version = [found.ino(), found.len(), found.mtime().cast_unsigned()];
    let path = directory.join(version.map(|number| format!("{number:x}")).join("-"));
    if path.exists() {
        return Ok(path);
    }
    files::create_private_directory(&directory)?;
    let is_old = |it: &fs::DirEntry| {
        let written = it.metadata().and_then(|it| it.modified());
        written.is_ok_and(|at| at.elapsed().is_ok_and(|age| age > IN_USE))
    };
    for other in directory.read_dir()?.flatten().filter(is_old) {
        // Another process may have removed it.
        let _ = fs::remove_file(other.path());
    }
    let mut file = tempfile::NamedTempFile::new_in(&directory)?;
    own_program::write_stripped(file.as_file_mut())?;
    // Another process may have been faster, and be reading its copy.
    match file.persist_noclobber(&path) {
        Err(failure) if !path.exists() => Err(failure.error),
        _ => Ok(path),
    }
}

/// Stores a tree without subdirectories.
pub(super) fn put_files(
    store: &Store,
    files: BTreeMap<String, ValueName>,
    executable: bool,
) -> Result<ValueName, OnlyHere> {
    let entries: Entries = files
        .into_iter()
        .map(|(file, name)| (file, TreeEntry::File { name, executable }))
        .collect();
    store
        .trees()
        .put_tree_value(&Tree::new(entries).map_err(OnlyHere::of_error)?)
        .map_err(OnlyHere::of_error)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_copy_replaces_old_ones_and_disturbs_no_other_process() {
        let home = tempfile::tempdir().unwrap();
        let directory = home.path().join(DIRECTORY);
        fs::create_dir(&directory).unwrap();
        let create = |name: &str| fs::File::create(directory.join(name)).unwrap();
        create("old").set_modified(std::time::UNIX_EPOCH).unwrap();
        create("in use");
        let copy = || without_debug_information(home.path()).unwrap().metadata().unwrap().ino();
        let copies =
            std::thread::scope(|it| [(); 4].map(|()| it.spawn(copy)).map(|it| it.join().unwrap()));
        assert_eq!(copies, [copy(); 4]);
        assert!(directory.join("in use").exists());
        assert_eq!(directory.read_dir().unwrap().count(), 2);
    }
}
