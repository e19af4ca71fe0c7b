//! The program that follows a command in a sandbox: this one, with its libraries.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use mesh_store::{Store, files};

use super::layout::{Layout, Leaf};
use super::{OWN, OnlyHere, only_here};
use crate::process::own_program;

/// Name of the program in the sandbox, by which it knows its task.
pub(super) const NAME: &str = "mesh-recorder";

/// Directory of its libraries, below [`OWN`].
const LIBRARIES: &str = "lib";

/// Directory of its copy in this user's state.
const DIRECTORY: &str = "recorder";

/// Files of the program, by their paths in the sandbox.
#[derive(Clone, Debug)]
pub(super) struct Installation {
    files: BTreeMap<PathBuf, PathBuf>,
    /// Words with which a thunk starts it. The first one is the path of an executable.
    pub(super) call: Vec<String>,
}

impl Installation {
    /// Finds the files of this program. Its libraries are those that this process has loaded.
    pub(super) fn of_this_program(home: &Path) -> Result<Self, OnlyHere> {
        let own = format!("{OWN}/{NAME}");
        let short = without_debug_information(home).map_err(only_here)?;
        let mut files = BTreeMap::from([(PathBuf::from(&own), short)]);
        let Some(loader) = own_program::loader() else {
            return Ok(Self { files, call: vec![own] });
        };
        let libraries = Path::new(OWN).join(LIBRARIES);
        let loaded = own_program::libraries().map_err(only_here)?;
        files.extend(loaded.into_iter().map(|(name, file)| (libraries.join(name), file)));
        let start = format!("{OWN}/loader");
        files.insert(start.clone().into(), loader);
        let search = libraries.to_string_lossy().into_owned();
        Ok(Self { files, call: vec![start, "--library-path".to_owned(), search, own] })
    }

    pub(super) fn add_to(&self, layout: &mut Layout, store: &Store) -> Result<(), OnlyHere> {
        for (path, file) in &self.files {
            let named = store.name_file(file).map_err(only_here)?;
            layout.insert(path, Leaf::File { name: named.name, executable: true })?;
        }
        Ok(())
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
    let bytes = own_program::stripped()?;
    // Other versions.
    let _ = fs::remove_dir_all(&directory);
    files::create_private_directory(&directory)?;
    let mut file = tempfile::NamedTempFile::new_in(&directory)?;
    file.write_all(&bytes)?;
    file.persist(&path).map_err(|error| error.error)?;
    Ok(path)
}
