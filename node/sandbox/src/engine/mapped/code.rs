//! Finds programs and libraries that would get past the mapper, because they make system calls about paths themselves.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use memchr::memmem;
use object::read::elf::{ElfFile64, ProgramHeader};
use object::{Endianness, Object, ReadCache, ReadRef, elf};

use crate::engine::merged::PARENT;

/// Numbers of the calls of x86-64 that look at a path, change one, or return one.
const OF_PATHS: [u16; 24] = [
    2, 4, 6, 21, 59, 79, 80, 82, 83, 84, 87, 89, 257, 258, 262, 263, 264, 267, 269, 316, 322, 332,
    437, 439,
];

const SYSCALL: &[u8] = b"\x0f\x05";
const LOAD_NUMBER: u8 = 0xb8;

/// First bytes of calls and jumps. The bytes of [`SYSCALL`] after one are mostly a part of its distance.
const BRANCHES: [u8; 4] = [0x0f, 0xe8, 0xe9, 0xeb];

/// Number of bytes that are searched at once.
const PIECE_BYTES: u64 = 1 << 20;

/// Maximum distance from the instruction that loads the number of a call to the call.
const DISTANCE_MAX: usize = 29;

/// Fails with a description of a file whose paths cannot be mapped.
pub(super) fn check(path: &Path) -> Result<(), &'static str> {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    // The mapper replaces the calls of glibc. rustc contains a library with such calls, but does not use them.
    if name == "libc.so.6" || name.starts_with("librustc_driver-") {
        return Ok(());
    }
    let file = fs::File::open(path).map_err(|_| "is gone")?;
    let found = file.metadata().map_err(|_| "is gone")?;
    // Large files are those of the store, which many jobs load.
    let mark = Path::new(PARENT).join(format!("checked-{}-{}", found.ino(), found.len()));
    let is_stored = found.nlink() > 1 && found.mtime() == mesh_store::OBJECT_MTIME_S;
    if is_stored && mark.exists() {
        return Ok(());
    }
    if name.starts_with("ld-linux-") {
        let bytes = fs::read(path).unwrap_or_default();
        memmem::find(&bytes, b"GLIBC_2.34\0").ok_or("is older than glibc 2.34")?;
    } else if has_own_calls(&file).ok_or("cannot be read")? {
        return Err("makes system calls without libc");
    }
    if is_stored {
        // Without it, the next job searches again.
        let _ = fs::write(mark, "");
    }
    Ok(())
}

fn has_own_calls(file: &fs::File) -> Option<bool> {
    let cache = ReadCache::new(file);
    let parsed = ElfFile64::<Endianness, _>::parse(&cache).ok()?;
    // Go passes the numbers of its calls as arguments.
    if parsed.section_by_name(".go.buildinfo").is_some() {
        return Some(true);
    }
    let endian = parsed.endian();
    let is_code = |it: &&elf::ProgramHeader64<_>| {
        it.p_type(endian) == elf::PT_LOAD && it.p_flags(endian).contains(elf::PF_X)
    };
    for segment in parsed.elf_program_headers().iter().filter(is_code) {
        let (start, length) = segment.file_range(endian);
        let end = start.checked_add(length)?;
        for at in (start..end).step_by(PIECE_BYTES as usize) {
            // A cache of its own, which forgets the piece. Pieces overlap, so that each call is whole in one.
            let (piece, length) =
                (ReadCache::new(file), (end - at).min(PIECE_BYTES + 2 * DISTANCE_MAX as u64));
            if has_call(piece.read_bytes_at(at, length).ok()?) {
                return Some(true);
            }
        }
    }
    Some(false)
}

/// Returns true if some machine code loads the number of a call about a path, and soon makes a call.
fn has_call(code: &[u8]) -> bool {
    memmem::find_iter(code, SYSCALL).any(|at| {
        let before = &code[at.saturating_sub(DISTANCE_MAX)..at];
        (0..before.len()).any(|start| match before[start..] {
            [LOAD_NUMBER, low, high, 0, 0, ref between @ ..] => {
                let number = u16::from_le_bytes([low, high]);
                // Small numbers are common in any code.
                let is_near =
                    between.len() <= 10 && !between.iter().any(|it| BRANCHES.contains(it));
                OF_PATHS.contains(&number) && (number > 6 || is_near)
            }
            _ => false,
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_call_counts_if_its_number_is_that_of_a_path() {
        assert!(has_call(b"\xb8\x01\x01\0\0\x48\x89\xdf\x0f\x05"));
        assert!(!has_call(b"\xb8\xca\0\0\0\x0f\x05"));
        assert!(!has_call(b"\xb8\x02\0\0\0\xe8\x0f\x05\0\0"));
    }
}
