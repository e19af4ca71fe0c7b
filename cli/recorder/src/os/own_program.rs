//! The files of this program, for places that have nothing else: sandboxes and images.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::ops::Range;
use std::path::{Path, PathBuf};

use mesh_frontend::{libraries_of, loaded_length, loader_of};
use mesh_protocol::name::Digest;
use mesh_store::Store;

/// Path of this program, even if its file has been replaced.
pub const PATH: &str = "/proc/self/exe";

/// Size of a 64-bit ELF header.
const HEADER_BYTES: usize = 64;

/// Fields of that header that describe the sections (`e_shoff`, `e_shnum` and `e_shstrndx`; elf(5)). Nothing
/// needs sections to run a program.
const SECTIONS: [Range<usize>; 2] = [40..48, 60..64];

/// Writes the program without debug information, which is most of it.
pub fn write_stripped(to: &mut impl Write) -> io::Result<()> {
    let length = loaded_length(PATH.as_ref()).ok_or(io::ErrorKind::InvalidData)?;
    let (mut program, mut header) = (File::open(PATH)?.take(length), [0; HEADER_BYTES]);
    program.read_exact(&mut header)?;
    SECTIONS.into_iter().for_each(|place| header[place].fill(0));
    to.write_all(&header)?;
    io::copy(&mut program, to).map(drop)
}

/// Stores the program as thunks have it, if it has the length of this object.
pub fn store_if_like(store: &Store, object: Digest) -> io::Result<()> {
    if loaded_length(PATH.as_ref()) == Some(object.length) {
        let mut copy = tempfile::tempfile_in(store.root())?;
        write_stripped(&mut copy)?;
        store.put_file(&copy).map_err(io::Error::other)?;
    }
    Ok(())
}

/// Returns the dynamic loader; none if the program is static.
pub fn loader() -> Option<PathBuf> {
    loader_of(PATH.as_ref())
}

/// Returns the libraries that this process has loaded, by the names that the loader looks for.
pub fn libraries() -> io::Result<BTreeMap<PathBuf, PathBuf>> {
    let maps = fs::read_to_string("/proc/self/maps")?;
    let paths = maps.lines().filter_map(|line| line.find('/').map(|at| Path::new(&line[at..])));
    let mut mapped: Vec<&Path> = paths.filter(|path| path.is_file()).collect();
    mapped.dedup();
    // A library may be a link, and the loader looks for the name of the link.
    let needed = mapped.iter().copied().chain([Path::new(PATH)]).flat_map(libraries_of);
    let found = needed.filter_map(|name| {
        let file = mapped.iter().find_map(|path| {
            let beside = path.parent()?.join(&name);
            (beside.canonicalize().ok()? == **path).then_some(beside)
        });
        Some((name.into(), file?))
    });
    Ok(found.collect())
}
