//! The neutral path that stands for the root of a project in shared outputs, and its replacement by the real one.
//!
//! With [`Settings::mapping`](crate::Settings::mapping), debug information and run paths name [`neutral_root`]. The store
//! keeps such an output as it is, and each build writes its own root into the file that it makes of it. No offset in the
//! file changes, because the neutral path is longer than the real one.

use std::hint::black_box;
use std::io::Read;
use std::ops::Range;
use std::sync::LazyLock;

use memchr::memmem;
use object::read::archive::ArchiveFile;
use object::read::elf::{CompressionHeader as _, FileHeader, SectionHeader as _};
use object::{Endianness, elf};

const WITH_GAP: &str = "/proc/self/root/proc/self/root/proc/self/root/proc/self/root/proc/self/root\
                        /proc/self/root/proc/self/root/proc/self/root/proc/self/root/proc/self/root/proc/self cwd";

/// Returns a long spelling of the working directory that no tool shortens. It is a
/// [marker](mesh_protocol::relocation::markers), so this program must not contain it.
pub fn neutral_root() -> &'static str {
    static PATH: LazyLock<String> = LazyLock::new(|| black_box(WITH_GAP).replace(' ', "/"));
    &PATH
}

/// Number of bytes at the end of the neutral path that stay as they are, with all that follows. Linkers let a string
/// share the end of a longer one.
const SHARED_END: usize = 16;

/// Beginnings of LLVM's bitcode and of the metadata of a crate. Both have the paths for debug information as plain bytes.
const INTERMEDIATE: [&[u8]; 2] = [b"BC\xc0\xde", b"rust\0\0\0"];

fn is_intermediate(file: &[u8]) -> bool {
    INTERMEDIATE.iter().any(|magic| file.starts_with(magic))
}

/// Returns true if a root is short enough to replace the neutral path everywhere.
pub(crate) fn fits(root: &str) -> bool {
    root.len() < neutral_root().len() - SHARED_END
}

/// Returns the spelling of a root that is as long as the neutral path.
pub(crate) fn padded(root: &str) -> String {
    format!("{root:/>0$}", neutral_root().len())
}

/// Returns true for the first bytes of a file that may have paths to replace.
pub fn may_have_paths(head: &[u8]) -> bool {
    head.starts_with(&elf::ELFMAG) || head.starts_with(b"!<arch>\n") || is_intermediate(head)
}

/// Replaces the neutral path in a text by the root. Returns `None` if the text has none.
pub fn in_text(text: &[u8], root: &str) -> Option<Vec<u8>> {
    let (mut own, mut done) = (Vec::new(), 0);
    for at in memmem::find_iter(text, neutral_root()) {
        own.extend_from_slice(&text[done..at]);
        own.extend_from_slice(root.as_bytes());
        done = at + neutral_root().len();
    }
    (done > 0).then(|| [&own, &text[done..]].concat())
}

/// Returns what replaces the beginning of a string in a table, if the string can become as short as it should.
pub(crate) fn shortened(string: &[u8], root: &str) -> Option<Vec<u8>> {
    let room =
        memmem::rfind(string, neutral_root().as_bytes())? + neutral_root().len() - SHARED_END;
    let mut own = in_text(string, root).filter(|own| own.len() < room)?;
    own.resize(room, 0);
    Some(own)
}

/// Writes the root into the debug information and run paths of a file, or of the members of an archive.
/// Returns true if that has changed anything.
pub fn in_file(bytes: &mut [u8], root: &str) -> bool {
    if root.len() > neutral_root().len() || memmem::find(bytes, neutral_root().as_bytes()).is_none()
    {
        return false;
    }
    let mut has_changed = false;
    for member in members(bytes) {
        let Some(file) = bytes.get_mut(member) else { continue };
        if is_intermediate(file) {
            has_changed |= in_section(file, false, root);
        }
        let all = sections::<elf::FileHeader64<Endianness>>(file)
            .or_else(|| sections::<elf::FileHeader32<Endianness>>(file));
        for (range, is_table) in all.unwrap_or_default() {
            has_changed |= file.get_mut(range).is_some_and(|it| in_section(it, is_table, root));
        }
    }
    has_changed
}

/// Returns true if a file still has the neutral path after [`in_file`]: in data, compressed, or in an unknown format.
pub fn is_left(bytes: &[u8]) -> bool {
    // Older versions of rustc put the working directory before the places of panics in generic code.
    let is_of_panic = |at: usize| {
        let rest = &bytes[at + neutral_root().len()..];
        let mut path = rest.windows(3).take(256).take_while(|it| it[0].is_ascii_graphic());
        may_have_paths(bytes) && path.any(|it| it == b".rs")
    };
    !memmem::find_iter(bytes, neutral_root()).all(is_of_panic)
        || members(bytes).into_iter().filter_map(|it| bytes.get(it)).any(|file| {
            is_compressed::<elf::FileHeader64<Endianness>>(file)
                .or_else(|| is_compressed::<elf::FileHeader32<Endianness>>(file))
                == Some(true)
        })
}

/// Returns true if a compressed section has the neutral path, or cannot be read.
fn is_compressed<H: FileHeader<Endian = Endianness>>(file: &[u8]) -> Option<bool> {
    /// Size of the header of a `.zdebug` section.
    const GNU_HEADER: usize = 12;
    let header = H::parse(file).ok()?;
    let endian = header.endian().ok()?;
    let table = header.sections(endian, file).ok()?;
    let search = |section: &H::SectionHeader| {
        let (is_zstd, data) = match section.compression(endian, file).ok()? {
            Some((header, start, length)) => (
                header.ch_type(endian) == elf::ELFCOMPRESS_ZSTD,
                file.get(range((start, length))?)?,
            ),
            None if table.section_name(endian, section).ok()?.starts_with(b".zdebug") => {
                (false, section.data(endian, file).ok()?.get(GNU_HEADER..)?)
            }
            None => return Some(false),
        };
        match is_zstd {
            true => is_in_stream(zstd::Decoder::with_buffer(data).ok()?),
            false => is_in_stream(flate2::bufread::ZlibDecoder::new(data)),
        }
    };
    Some(table.iter().any(|section| search(section) != Some(false)))
}

fn is_in_stream(mut stream: impl Read) -> Option<bool> {
    const PIECE_BYTES: u64 = 64 << 10;
    let mut bytes = Vec::new();
    while stream.by_ref().take(PIECE_BYTES).read_to_end(&mut bytes).ok()? > 0 {
        if memmem::find(&bytes, neutral_root().as_bytes()).is_some() {
            return Some(true);
        }
        bytes.drain(..bytes.len().saturating_sub(neutral_root().len()));
    }
    Some(false)
}

fn range((start, length): (u64, u64)) -> Option<Range<usize>> {
    Some(usize::try_from(start).ok()?..usize::try_from(start.checked_add(length)?).ok()?)
}

/// Returns the members of an archive, or else the whole file.
fn members(bytes: &[u8]) -> Vec<Range<usize>> {
    match ArchiveFile::parse(bytes) {
        Ok(archive) => archive.members().map_while(|it| range(it.ok()?.file_range())).collect(),
        Err(_) => Vec::from_iter(std::iter::once(0..bytes.len())),
    }
}

/// Returns the sections with paths, each with true if it is a table of strings that others refer to by their offsets.
fn sections<H: FileHeader<Endian = Endianness>>(file: &[u8]) -> Option<Vec<(Range<usize>, bool)>> {
    let header = H::parse(file).ok()?;
    let endian = header.endian().ok()?;
    let table = header.sections(endian, file).ok()?;
    let with_paths = table.iter().filter_map(|section| {
        let name = std::str::from_utf8(table.section_name(endian, section).ok()?).ok()?;
        let is_table = match name.trim_start_matches(".gnu.debuglto_").trim_end_matches(".dwo") {
            ".dynstr" | ".debug_str" | ".debug_line_str" => true,
            ".gdb_index" | ".llvm.lto" | ".llvmbc" | ".rmeta" | ".rustc" | ".stabstr" => false,
            name if name.starts_with(".debug_") => false,
            _ => return None,
        };
        let is_plain = section.compression(endian, file).is_ok_and(|it| it.is_none());
        Some((range(section.file_range(endian).filter(|_| is_plain)?)?, is_table))
    });
    Some(with_paths.collect())
}

fn in_section(section: &mut [u8], is_table: bool, root: &str) -> bool {
    let (finder, mut from, mut has_changed) = (memmem::Finder::new(neutral_root()), 0, false);
    while let Some(at) = finder.find(&section[from..]).map(|at| at + from) {
        from = at + neutral_root().len();
        let end =
            is_table.then(|| memchr::memchr(0, &section[from..])).flatten().map(|it| it + from);
        if let Some(own) = end.and_then(|end| shortened(&section[at..end], root)) {
            section[at..at + own.len()].copy_from_slice(&own);
        } else if end == Some(from) {
            // The names `d` and `cwd` may share its end.
            continue;
        } else {
            let (padding, own) = section[at..from].split_at_mut(neutral_root().len() - root.len());
            padding.fill(b'/');
            own.copy_from_slice(root.as_bytes());
        }
        has_changed = true;
    }
    has_changed
}

#[cfg(test)]
mod tests {
    use mesh_tests::Fuzz;

    use super::*;

    fn replaced(text: &str, is_table: bool, root: &str) -> String {
        let mut section = text.replace('@', neutral_root()).into_bytes();
        in_section(&mut section, is_table, root);
        String::from_utf8(section).unwrap()
    }

    #[test]
    fn the_neutral_root_is_that_of_all_releases() {
        let released = "/proc/self/root".repeat(10) + "/proc/self/cwd";
        assert_eq!(neutral_root(), released);
    }

    #[test]
    fn a_string_of_a_table_ends_early_and_leaves_its_end_to_others() {
        let table = replaced("@/a:@/build:\0@\0", true, "/p");
        let strings = Vec::from_iter(table.split('\0').filter(|it| !it.is_empty()));
        assert_eq!(
            strings,
            ["/p/a:/p/build:", "ot/proc/self/cwd/build:", "/p", "ot/proc/self/cwd"]
        );
        assert_eq!(table.len(), 3 * neutral_root().len() + 12);
    }

    #[test]
    fn other_strings_keep_their_length() {
        let long = format!("/{}", "x".repeat(150));
        for (is_table, root) in [(false, "/p"), (true, &long)] {
            let padded = format!("{root:/>0$}/src\0", neutral_root().len());
            assert_eq!(replaced("@/src\0", is_table, root), padded);
        }
        assert_eq!(replaced("@\0", true, &long), format!("{}\0", neutral_root()));
    }

    #[test]
    fn the_neutral_path_leads_to_the_working_directory() {
        assert_eq!(
            std::fs::canonicalize(neutral_root()).unwrap(),
            std::env::current_dir().unwrap()
        );
    }

    #[test]
    fn damaged_files() {
        Fuzz::new("elf").run(|bytes| {
            let mut file = [bytes, neutral_root().as_bytes()].concat();
            in_file(&mut file, "/p");
            sections::<elf::FileHeader64<Endianness>>(&file).is_some()
        });
    }
}
