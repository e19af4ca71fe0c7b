//! Objects with GCC's intermediate code or LLVM's bitcode. A link of them optimises even without `-flto` (GCC manual,
//! "Optimize Options").
//!
//! If GCC's code is overlooked here, the link fails in its sandbox, which lacks the optimiser, and the real tool runs.

use std::fs::File;
use std::path::PathBuf;
use std::sync::atomic::Ordering;

use mesh_protocol::thunk::Source;
use object::read::archive::ArchiveFile;
use object::read::elf::{FileHeader, SectionHeader as _};
use object::read::{ReadCache, ReadRef};
use object::{Endianness, elf};

use crate::context::Context;
use crate::reason::{FrontendError, PlanResult};

/// Beginning of the names of the sections with GCC's code.
const SECTION: &[u8] = b".gnu.lto_";

/// Beginning of a file with bitcode ("LLVM Bitcode File Format").
const BITCODE: &[u8; 4] = b"BC\xc0\xde";

/// Number of members that are examined in an archive. Most libraries use the same options for all.
const MEMBERS_MAX: usize = 8;

/// Returns true if a file of the view has such code. Placeholders are only examined if the build is known to make some.
pub(crate) fn is_in_view(context: &Context<'_>) -> PlanResult<bool> {
    let mut placeholders = Vec::new();
    for (path, input) in context.view.regular_files.iter().filter(|(_, it)| !it.groupable) {
        match input.file.source {
            Source::Output(_) => placeholders.push(PathBuf::from(&**path)),
            Source::Value(_) => {
                if File::open(&**path).is_ok_and(|file| is_in_file(&ReadCache::new(file))) {
                    return Ok(true);
                }
            }
        }
    }
    if placeholders.is_empty() || !context.caches.has_intermediate_code.load(Ordering::Relaxed) {
        return Ok(false);
    }
    Err(FrontendError::NeedsContent(placeholders))
}

/// Returns true if a file is bitcode, or an archive with some.
pub(crate) fn has_bitcode(path: &str) -> bool {
    let Ok(file) = File::open(path) else { return false };
    let data = &ReadCache::new(file);
    starts(data, usize::MAX).into_iter().any(|start| data.read_at(start) == Ok(BITCODE))
}

/// Returns the offsets of the first objects in a file.
fn starts<'d>(data: impl ReadRef<'d>, count: usize) -> Vec<u64> {
    match ArchiveFile::parse(data) {
        // The members of a thin archive are files of the view.
        Ok(archive) if archive.is_thin() => Vec::new(),
        Ok(archive) => {
            let members = archive.members().map_while(Result::ok).take(count);
            members.map(|member| member.file_range().0).collect()
        }
        Err(_) => vec![0],
    }
}

fn is_in_file<'d>(data: impl ReadRef<'d>) -> bool {
    starts(data, MEMBERS_MAX).into_iter().any(|start| {
        let names = section_names::<elf::FileHeader64<Endianness>>(data, start)
            .or_else(|| section_names::<elf::FileHeader32<Endianness>>(data, start));
        names.is_some_and(|names| memchr::memmem::find(names, SECTION).is_some())
            || data.read_at(start) == Ok(BITCODE)
    })
}

/// Returns the table with the names of the sections, for a relocatable object at an offset.
fn section_names<'d, H: FileHeader>(data: impl ReadRef<'d>, start: u64) -> Option<&'d [u8]> {
    let header: &H = data.read_at(start).ok().filter(|header: &&H| header.is_supported())?;
    let endian = header.endian().ok().filter(|&endian| header.e_type(endian) == elf::ET_REL)?;
    let index = u64::from(header.e_shstrndx(endian).0);
    let place = start.checked_add(header.e_shoff(endian).into())?;
    let place = place.checked_add(index * size_of::<H::SectionHeader>() as u64)?;
    let (offset, length) = data.read_at::<H::SectionHeader>(place).ok()?.file_range(endian)?;
    data.read_bytes_at(start.checked_add(offset)?, length).ok()
}

#[cfg(test)]
mod tests {
    use std::io::Cursor;
    use std::process::Command;

    use mesh_tests::Fuzz;

    use super::*;

    fn has_code(bytes: &[u8]) -> bool {
        is_in_file(&ReadCache::new(Cursor::new(bytes)))
    }

    #[test]
    fn objects_and_archives_are_examined() {
        let directory = tempfile::tempdir().unwrap();
        let script = "echo 'char text[] = \".gnu.lto_\";' > a.c; gcc -c a.c -o plain.o
            gcc -c -flto a.c -o slim.o; gcc -c -flto -ffat-lto-objects a.c -o fat.o
            gcc -shared -g -flto a.c -o shared.so; ar rc plain.a a.c plain.o; ar rc mixed.a a.c plain.o slim.o";
        let status = Command::new("sh").current_dir(&directory).args(["-ec", script]).status();
        assert!(status.unwrap().success());
        let has_code = |name| has_code(&std::fs::read(directory.path().join(name)).unwrap());
        assert_eq!(["slim.o", "fat.o", "mixed.a"].map(has_code), [true; 3]);
        assert_eq!(["plain.o", "plain.a", "shared.so", "a.c"].map(has_code), [false; 4]);
    }

    #[test]
    fn damaged_objects() {
        Fuzz::new("elf").run(|bytes| !has_code(bytes));
    }

    #[test]
    fn damaged_archives() {
        Fuzz::new("ar").run(|bytes| !has_code(bytes));
    }
}
