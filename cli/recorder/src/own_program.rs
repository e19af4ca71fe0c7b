//! The files of this program, for places that have nothing else: sandboxes and images.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read};
use std::ops::Range;
use std::path::{Path, PathBuf};

use mesh_frontend::{libraries_of, loaded_length, loader_of};

/// Path of this program, even if its file has been replaced.
pub const PATH: &str = "/proc/self/exe";

/// Fields of a 64-bit ELF header that describe the sections (`e_shoff`, `e_shnum` and `e_shstrndx`; elf(5)). Nothing
/// needs sections to run a program.
const SECTIONS: [Range<usize>; 2] = [40..48, 60..64];

/// Returns the program without debug information, which is most of it.
pub fn stripped() -> io::Result<Vec<u8>> {
    let length = loaded_length(PATH.as_ref()).ok_or(io::ErrorKind::InvalidData)?;
    let mut bytes = Vec::new();
    File::open(PATH)?.take(length).read_to_end(&mut bytes)?;
    for place in SECTIONS {
        bytes.get_mut(place).ok_or(io::ErrorKind::InvalidData)?.fill(0);
    }
    Ok(bytes)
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
