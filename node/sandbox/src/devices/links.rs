//! The links that the hooks of NVIDIA's toolkit would create. The hooks themselves never run.
//!
//! A description mounts `libcuda.so.570.1`, but programs load `libcuda.so.1`. The hook `update-ldcache` runs
//! ldconfig(8), which creates that link and makes the loader find it. `create-symlinks` lists further links.

use std::fs::File;
use std::path::Path;

use mesh_protocol::path::AbsPath;
use object::read::ReadCache;
use object::read::elf::{Dyn as _, FileHeader};
use object::{Endianness, elf};

use super::cdi::Hook;
use crate::plan::devices::LIBRARY_DIRECTORY;

/// Directories of the sandbox, in which no link can be created.
const RESERVED: [&str; 3] = ["dev", "proc", "sys"];

/// Maximum length of the target of a link, in bytes.
const TARGET_BYTES_MAX: usize = 1024;

impl Hook {
    pub(super) fn updates_libraries(&self) -> bool {
        self.args.iter().any(|word| word == "update-ldcache")
    }

    /// Returns the paths and targets of the links that the hook lists; `None` for another hook.
    pub(super) fn links(&self) -> Option<impl Iterator<Item = (AbsPath, String)>> {
        let start = self.args.iter().position(|word| word == "create-symlinks")?;
        Some(self.args[start..].iter().filter_map(|word| {
            let word = word.trim_start_matches("--link=");
            let (target, path) = word.split_once("::")?;
            let path: AbsPath = path.parse().ok()?;
            let is_valid = (1..=TARGET_BYTES_MAX).contains(&target.len())
                && !target.contains('\0')
                && path.components().next().is_some_and(|first| !RESERVED.contains(&first));
            is_valid.then(|| (path, target.to_owned()))
        }))
    }
}

/// Returns the links by which programs find the library that is mounted at `at`, if `file` is one.
pub(super) fn of_library(at: &AbsPath, file: &Path) -> Vec<(AbsPath, String)> {
    let links = || {
        let name = at.file_name().filter(|name| name.contains(".so"))?;
        let data = ReadCache::new(File::open(file).ok()?);
        let native = soname::<elf::FileHeader64<Endianness>>(&data);
        let own = native.clone().or_else(|| soname::<elf::FileHeader32<Endianness>>(&data))?;
        let beside = (own != name).then_some((at.parent()?.join(&own).ok()?, name.to_owned()));
        // The library for 32 bits has the same name.
        let listed = native.and_then(|own| Some((listed(&own)?, at.to_string())));
        Some(beside.into_iter().chain(listed).collect())
    };
    links().unwrap_or_default()
}

/// Returns the path of a library in [`LIBRARY_DIRECTORY`].
pub(super) fn listed(name: &str) -> Option<AbsPath> {
    LIBRARY_DIRECTORY.parse::<AbsPath>().ok()?.join(name).ok()
}

/// Returns the DT_SONAME of a library of one class, if that is the name of a file.
fn soname<H: FileHeader<Endian = Endianness>>(data: &ReadCache<File>) -> Option<String> {
    let header = H::parse(data).ok()?;
    let endian = header.endian().ok()?;
    let sections = header.sections(endian, data).ok()?;
    let (entries, strings) = sections.dynamic(endian, data).ok()??;
    let entry = entries.iter().find(|entry| entry.tag(endian) == elf::DT_SONAME)?;
    let name = entry.string(endian, sections.strings(endian, data, strings).ok()?).ok()?;
    let name = std::str::from_utf8(name).ok()?;
    (name.contains(".so") && !name.contains('/')).then(|| name.to_owned())
}
