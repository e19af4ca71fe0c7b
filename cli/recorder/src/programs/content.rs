//! Contents of files that are equal on all members, although their bytes contain a place.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use mesh_protocol::name::{Digest, Hasher};
use mesh_store::files;
use object::read::elf::{
    Dyn as _, ElfFile64, FileHeader as _, ProgramHeader as _, SectionHeader as _, Sym as _,
};
use object::{Endianness, elf};
use parking_lot::Mutex;

use crate::model::fact::HostDependency;
use crate::model::observation::Status;
use crate::model::places::Places;

/// Maximum size of a file that is searched for places.
pub(crate) const SEARCHED_BYTES_MAX: u64 = 1 << 30;

/// Maximum size of a file of settings whose places are replaced.
const SETTINGS_BYTES_MAX: u64 = 16 << 20;

/// Maximum number of programs whose descriptions a process keeps.
const PROGRAMS_MAX: usize = 1024;

/// Message of GoogleTest, which asks for the working directory once in every start.
const GOOGLE_TEST: &str = "Failed to get the current working directory.";

/// Functions of the C and C++ libraries that describe the machine without an access to a file, with their symbols.
const OF_MACHINE: [(&str, &str); 5] = [
    ("uname", "uname"),
    ("gethostname", "gethostname"),
    ("get_nprocs", "get_nprocs"),
    ("sched_getaffinity", "sched_getaffinity"),
    ("hardware_concurrency", "_ZNSt6thread20hardware_concurrencyEv"),
];

/// Entries of the dynamic section whose values only locate the tables of the loader, which a longer `RUNPATH` moves.
const LOCATIONS: [elf::DynamicTag; 12] = [
    elf::DT_GNU_HASH,
    elf::DT_HASH,
    elf::DT_JMPREL,
    elf::DT_REL,
    elf::DT_RELA,
    elf::DT_RELR,
    elf::DT_STRSZ,
    elf::DT_STRTAB,
    elf::DT_SYMTAB,
    elf::DT_VERDEF,
    elf::DT_VERNEED,
    elf::DT_VERSYM,
];

/// Returns the digest of a file in which an installer or a build system has noted places, with these replaced. Returns
/// nothing for any other file: a program may do anything with the paths in its data.
pub(crate) fn of_settings(file: &Path, places: &Places) -> Option<Digest> {
    let name = file.file_name()?.to_str()?;
    let read = || files::read(file, SETTINGS_BYTES_MAX).ok();
    let keep = |part: fn(&[u8]) -> &[u8]| {
        let text = read()?;
        Some(Vec::from_iter(text.split(|byte| *byte == b'\n').map(part)).join(&b'\n'))
    };
    let text = match name {
        "pyvenv.cfg" => {
            keep(|line| match line.starts_with(b"command") || line.starts_with(b"prompt") {
                true => b"",
                false => line,
            })?
        }
        // The other columns have the hashes of files that contain places.
        "RECORD" if file.parent()?.extension()? == "dist-info" => {
            keep(|line| line.split(|byte| *byte == b',').next().unwrap_or(line))?
        }
        "CTestTestfile.cmake" | "direct_url.json" => read()?,
        _ if name.starts_with("__editable__") || name.ends_with(".pth") => read()?,
        // A script that an installer has written.
        _ if file.parent()?.ends_with("bin") => {
            mesh_watch::process::interpreter::named_by(file)?;
            let text = read()?;
            let rest = &text[memchr::memchr(b'\n', &text)?..];
            places.named_in(rest).is_empty().then_some(())?;
            text
        }
        _ => return None,
    };
    Some(Digest::of(&places.encode(OsStr::from_bytes(&text))))
}

/// Returns the digest of the entries of the loader's cache for these names of libraries. The other entries depend on
/// the installed packages.
pub(crate) fn of_loader_cache(cache: &Path, is_used: impl Fn(&OsStr) -> bool) -> Option<Digest> {
    let bytes = files::read(cache, SETTINGS_BYTES_MAX).ok()?;
    let paths = bytes.split(|byte| *byte == 0).filter(|text| text.starts_with(b"/"));
    let is_used =
        |path: &&[u8]| Path::new(OsStr::from_bytes(path)).file_name().is_some_and(&is_used);
    let mut used = Vec::from_iter(paths.filter(is_used));
    used.sort_unstable();
    Some(Digest::of(&used.join(&0)))
}

/// The parts of a program or library that a process loads.
#[derive(Debug)]
pub(crate) struct Loaded {
    /// Their digest, without the build id, and with places replaced in the names of libraries and their directories.
    pub(crate) digest: Digest,
    /// Places whose paths are in its code or data.
    pub(crate) places: Vec<HostDependency>,
    /// Those of the wanted words that are there.
    pub(crate) words: Vec<String>,
    /// One of [`OF_MACHINE`] that it imports.
    pub(crate) asks_machine: Option<&'static str>,
    pub(crate) is_google_test: bool,
}

impl Loaded {
    /// Describes an ELF file, and searches it for some words. Each shard of a suite executes the same program, so that
    /// the process keeps the description.
    pub(crate) fn of(file: &Path, places: &Places, words: &[String]) -> Option<Arc<Self>> {
        type Known = BTreeMap<PathBuf, ((Status, Places, Vec<String>), Arc<Loaded>)>;
        static KNOWN: Mutex<Known> = Mutex::new(Known::new());
        let version = (Status::at(file)?, places.clone(), words.to_vec());
        if let Some((_, loaded)) = KNOWN.lock().get(file).filter(|(known, _)| *known == version) {
            return Some(Arc::clone(loaded));
        }
        let bytes = files::read(file, SEARCHED_BYTES_MAX).ok()?;
        let loaded = Arc::new(Self::parse(&bytes, places, words)?);
        let mut known = KNOWN.lock();
        if known.len() >= PROGRAMS_MAX {
            known.clear();
        }
        known.insert(file.to_owned(), (version, Arc::clone(&loaded)));
        Some(loaded)
    }

    fn parse(bytes: &[u8], places: &Places, words: &[String]) -> Option<Self> {
        let file = ElfFile64::<Endianness>::parse(bytes).ok()?;
        let (endian, sections) = (file.endian(), file.elf_section_table());
        let strings = file.elf_dynamic_symbol_table().strings();
        let (mut hasher, mut data) = (Hasher::new(), Vec::new());
        let mut add = |numbers: &[u64], bytes: &[u8]| {
            let numbers = numbers.iter().copied().chain([bytes.len() as u64]);
            numbers.for_each(|number| hasher.update(&number.to_le_bytes()));
            hasher.update(bytes);
        };
        add(&[file.elf_header().e_entry(endian)], &bytes[..size_of::<elf::Ident>() + 4]);
        for segment in file.elf_program_headers() {
            add(&[segment.p_type(endian).0.into(), segment.p_flags(endian).0.into()], &[]);
        }
        let is_loaded = |flags: elf::SectionFlags| flags.0 & elf::SHF_ALLOC.0 != 0;
        for section in sections.iter().filter(|it| is_loaded(it.sh_flags(endian))) {
            let content = section.data(endian, bytes).ok()?;
            let name = sections.section_name(endian, section).ok()?;
            add(&[], name);
            match section.sh_type(endian) {
                elf::SHT_NOTE if name == b".note.gnu.build-id" => {}
                // They consist of positions in the table of strings.
                elf::SHT_GNU_VERDEF | elf::SHT_GNU_VERNEED => {}
                elf::SHT_STRTAB => add(&[], &places.encode(OsStr::from_bytes(content))),
                elf::SHT_DYNSYM => {
                    for symbol in file.elf_dynamic_symbol_table().iter() {
                        let (value, size) = (symbol.st_value(endian), symbol.st_size(endian));
                        add(
                            &[value, size, symbol.st_info().0.into()],
                            symbol.name(endian, strings).ok()?,
                        );
                    }
                }
                elf::SHT_DYNAMIC => {
                    for entry in section.dynamic(endian, bytes).ok()??.0 {
                        let tag = entry.d_tag(endian);
                        add(&[tag.0.cast_unsigned()], &[]);
                        if entry.is_string(endian) {
                            let text = entry.string(endian, strings).ok()?;
                            add(&[], &places.encode(OsStr::from_bytes(text)));
                        } else if !LOCATIONS.contains(&tag) {
                            add(&[entry.d_val(endian)], &[]);
                        }
                    }
                }
                elf::SHT_PROGBITS | elf::SHT_NOBITS => {
                    add(&[section.sh_addr(endian), section.sh_size(endian)], content);
                    data.push(content);
                }
                _ => add(&[], content),
            }
        }
        // Without sections, nothing tells debug information from data.
        data.first()?;
        let count = |word: &str| -> usize {
            data.iter().map(|it| memchr::memmem::find_iter(it, word).count()).sum()
        };
        // Rust's test harness looks for descriptions of terminals in the home.
        let has_harness = count("TERMINFO_DIRS") > 0;
        let of_harness = |word: &str| usize::from(word == "HOME" && has_harness);
        // It also asks for the number of processors, to choose that of its threads.
        let imports = |(name, symbol): &(&str, &str)| {
            let mut symbols = file.elf_dynamic_symbol_table().iter();
            !(has_harness && *name == "sched_getaffinity")
                && symbols.any(|it| it.name(endian, strings) == Ok(symbol.as_bytes()))
        };
        Some(Self {
            digest: hasher.finish(),
            places: data.iter().flat_map(|content| places.named_in(content)).collect(),
            words: words.iter().filter(|word| count(word) > of_harness(word)).cloned().collect(),
            asks_machine: OF_MACHINE.into_iter().find(imports).map(|(name, _)| name),
            is_google_test: count(GOOGLE_TEST) > 0,
        })
    }
}
