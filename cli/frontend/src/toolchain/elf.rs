//! Dependencies of programs and shared libraries, as recorded in their ELF files.

use std::fs::File;
use std::io::{Read, Seek};
use std::path::{Path, PathBuf};

use object::elf;
use object::read::elf::{Dyn as _, FileHeader, ProgramHeader as _};
use object::read::{ReadCache, ReadRef};

/// Information that the loader needs about one ELF file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Needs {
    /// `e_machine`, and true for the 64-bit class. Files that differ here cannot be loaded into the
    /// same process.
    pub(crate) machine: (elf::Machine, bool),
    /// `e_type`.
    pub(crate) kind: elf::FileType,
    /// PT_INTERP: path of the loader.
    pub(crate) interpreter: Option<String>,
    /// DT_NEEDED: names of libraries.
    pub(crate) libraries: Vec<String>,
    /// Directories of DT_RUNPATH, or of DT_RPATH if there is none. `$ORIGIN` is not replaced yet.
    pub(crate) search: Vec<String>,
}

/// Maximum number of dynamic entries that are read. Real programs have far fewer.
const STRINGS_MAX: usize = 4096;

/// Returns the loader that a program names, or `None` if it needs none or is not an ELF program.
pub fn loader_of(program: &Path) -> Option<PathBuf> {
    needs(program)?.interpreter.map(PathBuf::from)
}

/// Returns true if a program finds libraries relative to its own file.
pub fn uses_origin(program: &Path) -> bool {
    needs(program).is_some_and(|needs| needs.search.iter().any(|it| it.contains("ORIGIN")))
}

/// Returns the length of the part of a 64-bit program that the kernel and the loader read. Debug information follows.
pub fn loaded_length(program: &Path) -> Option<u64> {
    let cache = ReadCache::new(File::open(program).ok()?);
    let data = &cache;
    let header = elf::FileHeader64::<object::Endianness>::parse(data).ok()?;
    let endian = header.endian().ok()?;
    let segments = header.program_headers(endian, data).ok()?;
    segments.iter().map(|it| it.p_offset(endian).checked_add(it.p_filesz(endian))).max()?
}

/// Returns the names of the libraries that a program or library needs, as its loader looks for them.
pub fn libraries_of(file: &Path) -> Vec<String> {
    needs(file).map_or_else(Vec::new, |needs| needs.libraries)
}

/// Maximum total size of these names and paths, in bytes. They may overlap in a damaged file.
const TEXT_BYTES_MAX: u64 = 1024 * 1024;

/// Reads the dependencies of a file. Returns `None` if it is not a valid ELF file.
pub(crate) fn needs(path: &Path) -> Option<Needs> {
    needs_of(File::open(path).ok()?)
}

fn needs_of(file: impl Read + Seek) -> Option<Needs> {
    let cache = ReadCache::new(file);
    let data = &cache;
    let ident: &[u8] = data.read_bytes_at(0, 16).ok()?;
    match (ident.starts_with(&elf::ELFMAG), ident.get(4).copied().map(elf::FileClass)) {
        (true, Some(elf::ELFCLASS64)) => {
            read::<elf::FileHeader64<object::Endianness>, _>(data, true)
        }
        (true, Some(elf::ELFCLASS32)) => {
            read::<elf::FileHeader32<object::Endianness>, _>(data, false)
        }
        _ => None,
    }
}

fn read<'d, H, R>(data: R, is_64: bool) -> Option<Needs>
where
    H: FileHeader<Endian = object::Endianness>,
    R: ReadRef<'d>,
{
    let header = H::parse(data).ok()?;
    let endian = header.endian().ok()?;
    let mut needs = Needs {
        machine: (header.e_machine(endian), is_64),
        kind: header.e_type(endian),
        interpreter: None,
        libraries: Vec::new(),
        search: Vec::new(),
    };
    let segments = header.program_headers(endian, data).ok()?;
    let of_type = |kind| segments.iter().find(move |segment| segment.p_type(endian) == kind);
    if let Some(segment) = of_type(elf::PT_INTERP)
        && let Ok(Some(interpreter)) = segment.interpreter(endian, data)
    {
        needs.interpreter = Some(text(interpreter)?);
    }
    // Read only one segment, like the loader does. Otherwise, a damaged file with many overlapping
    // segments would be read many times.
    let Some(segment) = of_type(elf::PT_DYNAMIC) else { return Some(needs) };
    let Ok(Some(entries)) = segment.dynamic(endian, data) else { return Some(needs) };
    let value = |tag| entries.iter().find(|e| e.tag(endian) == tag).map(|e| e.d_val(endian).into());
    let (table, size): (u64, u64) = (value(elf::DT_STRTAB)?, value(elf::DT_STRSZ)?);
    let position = file_offset::<H>(segments, endian, table);
    let mut left = TEXT_BYTES_MAX;
    let mut string = |offset: u64| -> Option<String> {
        let start = position?.checked_add(offset)?;
        let end = position?.checked_add(size)?.min(start.checked_add(left)?);
        let string = text(data.read_bytes_at_until(start..end, 0).ok()?)?;
        left -= string.len() as u64;
        Some(string)
    };
    let has_runpath = value(elf::DT_RUNPATH).is_some();
    for entry in entries.iter().take(STRINGS_MAX) {
        let offset: u64 = entry.d_val(endian).into();
        match entry.tag(endian) {
            elf::DT_NEEDED => needs.libraries.push(string(offset)?),
            elf::DT_RUNPATH => needs.search = split(&string(offset)?),
            elf::DT_RPATH if !has_runpath => needs.search = split(&string(offset)?),
            _ => {}
        }
    }
    Some(needs)
}

fn file_offset<H: FileHeader<Endian = object::Endianness>>(
    segments: &[H::ProgramHeader],
    endian: object::Endianness,
    address: u64,
) -> Option<u64> {
    segments.iter().filter(|s| s.p_type(endian) == elf::PT_LOAD).find_map(|segment| {
        let start: u64 = segment.p_vaddr(endian).into();
        let size: u64 = segment.p_filesz(endian).into();
        let inside = address.checked_sub(start).filter(|offset| *offset < size)?;
        Into::<u64>::into(segment.p_offset(endian)).checked_add(inside)
    })
}

fn text(bytes: &[u8]) -> Option<String> {
    String::from_utf8(bytes.to_vec()).ok()
}

/// Keeps empty parts, which stand for the working directory.
fn split(paths: &str) -> Vec<String> {
    paths.split(':').filter(|_| !paths.is_empty()).map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use std::io::Cursor;

    use mesh_tests::Fuzz;

    use super::*;

    #[test]
    fn a_program_needs_its_loader_and_libraries() {
        let needs = needs(Path::new("/bin/sh")).unwrap();
        assert!(needs.interpreter.unwrap().contains("ld-linux"));
        assert!(needs.libraries.iter().any(|name| name.starts_with("libc.so")));
    }

    #[test]
    fn other_and_truncated_files_have_no_libraries() {
        assert_eq!(needs(Path::new("/etc/passwd")), None);
        assert_eq!(needs(Path::new("/nowhere")), None);
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("cut");
        let whole = std::fs::read("/bin/sh").unwrap();
        for length in [0, 3, 5, 16, 63, 64, 100, 1000] {
            std::fs::write(&path, &whole[..length]).unwrap();
            assert!(needs(&path).is_none_or(|needs| needs.libraries.is_empty()));
        }
    }

    #[test]
    fn damaged_files() {
        Fuzz::new("elf").run(|bytes| needs_of(Cursor::new(bytes)).is_some());
    }
}
