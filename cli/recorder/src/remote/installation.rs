//! The program that follows a command in a sandbox: this one, with its libraries.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

use mesh_protocol::name::ValueName;
use mesh_protocol::tree::{Entries, Tree, TreeEntry};
use mesh_store::{Store, files};

use super::layout::{NAME, PROGRAM};
use crate::model::only_here::OnlyHere;
use crate::os::own_program;

/// Directory of its copy in this user's state.
const DIRECTORY: &str = "recorder";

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
    // Other versions.
    let _ = fs::remove_dir_all(&directory);
    files::create_private_directory(&directory)?;
    let mut file = tempfile::NamedTempFile::new_in(&directory)?;
    own_program::write_stripped(file.as_file_mut())?;
    file.persist(&path).map_err(|error| error.error)?;
    Ok(path)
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
        .put_tree_value(&Tree::new(entries).map_err(OnlyHere::of_error)?)
        .map_err(OnlyHere::of_error)
}
