//! An executable mapping of a program or library, read from its file (elf(5)). Addresses are those of the file.

use std::collections::BTreeSet;
use std::fs::File;
use std::ops::Range;
use std::os::unix::fs::FileExt;

use memchr::memmem;
use object::read::elf::{FileHeader, ProgramHeader, SectionHeader};
use object::{LittleEndian as LE, ReadCache, elf};

use super::super::names::{self, ENTERING};

const PAGE: u64 = names::PAGE as u64;

/// Number of bytes that are searched at once.
const PIECE_BYTES: u64 = 1 << 20;
/// Maximum size of an unwind table, and of the code between two of its entries.
const READ_BYTES_MAX: u64 = 64 << 20;
/// Limit of all addresses and sizes, so that their sums do not overflow.
const ADDRESS_MAX: u64 = 1 << 47;

/// Beginning of `.eh_frame_hdr` as all linkers write it: its version, and the encodings of its fields.
const TABLE_FORMAT: &[u8] = b"\x01\x1b\x03\x3b";

/// The pages of a segment that come from the file.
struct Segment {
    addresses: Range<u64>,
    offset: u64,
    is_executable: bool,
}

pub(super) struct Image<'a> {
    file: &'a File,
    segments: Vec<Segment>,
    /// Address of the mapping.
    pub(super) start: u64,
    /// Its pages that have code. Some linkers put all constants beside that, which then must not be executable.
    pub(super) code: Range<u64>,
    /// Its sections of code.
    sections: Vec<Range<u64>>,
    is_movable: bool,
    /// Address and content of `.eh_frame_hdr`.
    table: (u64, Vec<u8>),
}

impl<'a> Image<'a> {
    pub(super) fn of(file: &'a File, offset: u64, length: u64) -> Option<Self> {
        let (cache, size) = (ReadCache::new(file), file.metadata().ok()?.len());
        let header = elf::FileHeader64::<LE>::parse(&cache).ok()?;
        let headers = header.program_headers(LE, &cache).ok()?;
        let mut segments = Vec::<Segment>::new();
        for it in headers.iter().filter(|it| it.p_type(LE) == elf::PT_LOAD) {
            let in_file = span(it.p_offset(LE), it.p_filesz(LE))
                .filter(|it| it.is_empty() || it.end <= size)?;
            let (addresses, offset) =
                (pages(span(it.p_vaddr(LE), it.p_filesz(LE))?), pages(in_file).start);
            let is_executable = it.p_flags(LE).contains(elf::PF_X);
            match segments.last_mut().filter(|last| last.is_executable && is_executable) {
                // The kernel joins their mappings.
                Some(last)
                    if last.addresses.end >= addresses.start
                        && last.addresses.start + offset == addresses.start + last.offset =>
                {
                    last.addresses.end = addresses.end;
                }
                _ => segments.push(Segment { addresses, offset, is_executable }),
            }
        }
        let segment = segments.iter().rfind(|it| it.is_executable && it.offset <= offset)?;
        let start = span(segment.addresses.start, offset - segment.offset)?.end;
        let mapped = common(&span(start, length)?, &segment.addresses)?;

        let all = header.section_headers(LE, &cache).unwrap_or_default().iter();
        let of_code = all.filter(|it| it.sh_flags(LE).contains(elf::SHF_EXECINSTR));
        let sections = Vec::from_iter(
            of_code.filter_map(|it| common(&span(it.sh_addr(LE), it.sh_size(LE))?, &mapped)),
        );
        let hull = sections.iter().cloned().reduce(|a, b| a.start.min(b.start)..a.end.max(b.end));
        let code = common(&hull.map_or(mapped.clone(), pages), &mapped)?;

        let is_movable = header.e_type(LE) == elf::ET_DYN;
        let image =
            Self { file, segments, start, code, sections, is_movable, table: (0, Vec::new()) };
        let table =
            headers.iter().find(|it| it.p_type(LE) == elf::PT_GNU_EH_FRAME).and_then(|it| {
                let bytes = image.read(&span(it.p_vaddr(LE), it.p_filesz(LE))?)?;
                bytes.starts_with(TABLE_FORMAT).then_some((it.p_vaddr(LE), bytes))
            });
        Some(Self { table: table.unwrap_or_default(), ..image })
    }

    /// Returns the bytes at some addresses. Those behind the end of the file are zero.
    pub(super) fn read(&self, range: &Range<u64>) -> Option<Vec<u8>> {
        let segment = self.segments.iter().rfind(|it| it.addresses.contains(&range.start))?;
        let offset = segment.offset + (range.start - segment.addresses.start);
        let length = range.end.checked_sub(range.start).filter(|it| *it <= READ_BYTES_MAX)?;
        let (mut bytes, mut done) = (vec![0; length as usize], 0);
        while let count @ 1.. = self.file.read_at(&mut bytes[done..], offset + done as u64).ok()? {
            done += count;
        }
        Some(bytes)
    }

    /// Visits a range in pieces, which overlap so that any eight bytes are whole in one.
    fn search(&self, range: &Range<u64>, mut visit: impl FnMut(u64, &[u8])) -> Option<()> {
        range.clone().step_by(PIECE_BYTES as usize).try_for_each(|at| {
            self.read(&(at..range.end.min(at + PIECE_BYTES + 8))).map(|piece| visit(at, &piece))
        })
    }

    /// Returns the addresses of all bytes that would make a system call.
    pub(super) fn pairs(&self) -> Option<BTreeSet<u64>> {
        let mut pairs = BTreeSet::new();
        self.search(&self.code, |start, piece| {
            let found = ENTERING.iter().flat_map(|pair| memmem::find_iter(piece, pair));
            pairs.extend(found.map(|at| start + at as u64));
        })?;
        Some(pairs)
    }

    /// Returns the entries of the unwind table before and behind an address: a function, and its description.
    fn entries_around(&self, address: u64) -> [Option<[u64; 2]>; 2] {
        let (base, bytes) = &self.table;
        let entries = bytes.get(12..).unwrap_or_default().as_chunks::<8>().0;
        let entries = &entries[..entries.len().min(signed(bytes, 8).unwrap_or(0) as usize)];
        let decode =
            |entry: &[u8; 8]| [0, 4].map(|at| base.wrapping_add(signed(entry, at).unwrap_or(0)));
        let (before, behind) =
            entries.split_at(entries.partition_point(|it| decode(it)[0] <= address));
        [before.last(), behind.first()].map(|it| it.map(decode))
    }

    /// Returns the range around an address of the code in which no other function begins.
    pub(super) fn region_at(&self, address: u64) -> Range<u64> {
        let [before, behind] = self.entries_around(address).map(|it| it.map(|[start, _]| start));
        before.unwrap_or(0).clamp(self.code.start, address)
            ..behind.unwrap_or(u64::MAX).clamp(address + 1, self.code.end)
    }

    /// Returns the function that contains a pair of bytes (Linux Standard Base, "Exception Frames").
    pub(super) fn function_at(&self, pair: u64) -> Option<Range<u64>> {
        let [start, at] = self.entries_around(pair)[0]?;
        let entry = self.read(&span(at, 16)?)?;
        // Any other encoding of its fields would not repeat the address.
        ((at + 8).wrapping_add(signed(&entry, 8)?) == start).then_some(())?;
        let mut function = span(start, signed(&entry, 12)?)?;
        let shared = self.read(&span((at + 4).wrapping_sub(signed(&entry, 4)?), 16)?)?;
        // The description of the return from a signal begins one byte early, and that of `clone` ends before its call.
        function.start += u64::from(shared[9..].starts_with(b"zRS\0"));
        if function.end == pair {
            function.end += 2;
        }
        common(&function, &self.code).filter(|it| *it == function && it.contains(&pair))
    }

    /// Returns the addresses that a table of a `switch` would have: distances from its start, or pointers.
    pub(super) fn cases(&self, table: u64) -> Vec<u64> {
        let bytes = span(table, PAGE).and_then(|it| self.read(&it)).unwrap_or_default();
        let relative =
            bytes.as_chunks().0.iter().map(|it| table.wrapping_add(i32::from_le_bytes(*it) as u64));
        let absolute = bytes.as_chunks().0.iter().map(|it| u64::from_le_bytes(*it));
        let is_code = |it: &u64| self.code.contains(it);
        relative.take_while(is_code).chain(absolute.take_while(is_code)).collect()
    }

    /// Returns the addresses in some sorted regions that any bytes of the file may stand for.
    pub(super) fn mentions(&self, regions: &[Range<u64>]) -> Option<BTreeSet<u64>> {
        let mut found = BTreeSet::from_iter(self.sections.iter().map(|it| it.start));
        let (Some(first), Some(last)) = (regions.first(), regions.last()) else {
            return Some(found);
        };
        let mut note = |address: u64| {
            if first.start <= address
                && address < last.end
                && regions
                    .get(regions.partition_point(|it| it.end <= address))
                    .is_some_and(|it| it.start <= address)
            {
                found.insert(address);
            }
        };
        for segment in &self.segments {
            self.search(&segment.addresses, |start, piece| {
                // Symbols, relocations and pointers.
                piece.as_chunks().0.iter().for_each(|it| note(u64::from_le_bytes(*it)));
                let mut rest = if segment.is_executable { piece } else { &[] };
                while let [first, second, third, a, b, c, d, ..] = *rest {
                    let end = || start + (piece.len() - rest.len()) as u64 + 7;
                    let value = || i32::from_le_bytes([a, b, c, d]) as u64;
                    match [first, second, third] {
                        // Calls and jumps; `lea` relative to the instruction; any constant.
                        [_, _, 0xe8 | 0xe9] | [_, 0x0f, 0x80..=0x8f] => {
                            note(end().wrapping_add(value()))
                        }
                        [0x48 | 0x4c, 0x8d, mode] if mode & 0xc7 == 5 => {
                            note(end().wrapping_add(value()))
                        }
                        _ if !self.is_movable => note(value()),
                        _ => {}
                    }
                    rest = &rest[1..];
                }
            })?;
        }
        Some(found)
    }
}

fn span(start: u64, length: u64) -> Option<Range<u64>> {
    start.checked_add(length).filter(|end| *end < ADDRESS_MAX).map(|end| start..end)
}

fn pages(range: Range<u64>) -> Range<u64> {
    range.start / PAGE * PAGE..range.end.next_multiple_of(PAGE)
}

fn common(one: &Range<u64>, other: &Range<u64>) -> Option<Range<u64>> {
    Some(one.start.max(other.start)..one.end.min(other.end)).filter(|it| !it.is_empty())
}

/// Returns the signed number of four bytes at a position, for a wrapping sum.
fn signed(bytes: &[u8], at: usize) -> Option<u64> {
    Some(i32::from_le_bytes(*bytes.get(at..)?.first_chunk()?) as u64)
}
