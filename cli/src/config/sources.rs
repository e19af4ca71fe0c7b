//! Finds the sources of a build directory that lies outside of them, as its build system has recorded them.

use std::fs::File;
use std::io::Read as _;
use std::path::{Path, PathBuf};

/// Number of bytes of a file that are searched.
const READ_BYTES: u64 = 1 << 20;

/// Files of a build directory, each with the texts before and after the path of the sources.
const RECORDS: [(&str, &str, char); 3] = [
    ("CMakeCache.txt", "\nCMAKE_HOME_DIRECTORY:INTERNAL=", '\n'),
    ("meson-info/meson-info.json", "\"source\": \"", '"'),
    ("Makefile", "\nabs_top_srcdir = ", '\n'),
];

/// Returns the root of the project that is built in a directory, if that directory is no part of it.
pub(crate) fn beside(directory: &Path) -> Option<PathBuf> {
    let recorded = |(name, before, after): (&str, &str, char)| {
        let (path, mut bytes) = (directory.join(name), Vec::new());
        File::open(path.is_file().then_some(path)?)
            .ok()?
            .take(READ_BYTES)
            .read_to_end(&mut bytes)
            .ok()?;
        let text = String::from_utf8_lossy(&bytes);
        Path::new(text.split_once(before)?.1.split_once(after)?.0).canonicalize().ok()
    };
    let root = mesh_recorder::root_of(&RECORDS.into_iter().find_map(recorded)?);
    (!directory.canonicalize().ok()?.starts_with(&root)).then_some(root)
}

/// Returns the directory that contains a build directory and its sources, if they lie beside each other.
pub(crate) fn common_root(directory: &Path) -> Option<PathBuf> {
    let (sources, directory) = (beside(directory)?, directory.canonicalize().ok()?);
    let common = sources.ancestors().find(|it| directory.starts_with(it))?;
    common.parent().is_some().then(|| common.to_owned())
}
