//! General libraries of the system, which a compiler loads, but which do not shape its output.

use mesh_protocol::name::{Digest, Hasher, ValueName};
use object::{Object as _, ObjectSection as _, SectionFlags, SectionKind};

/// Names of these libraries before `.so`, without a version.
const GENERAL: &str = "ld-linux-aarch ld-linux-x libbsd libc libdl libedit libffi libgcc_s libicudata libicuuc \
                       libjansson liblzma libmd libpthread librt libstdc++ libtinfo libutil libxml libz libzstd";

/// The library of mathematics, with which LLVM computes constants. Most updates of the C library only sign it anew.
const MATHEMATICS: &str = "libm";

/// The part of a file of a toolchain that counts for a second key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Part {
    /// Only its path, which has its version.
    Path,
    /// The sections that the loader maps, except for notes.
    Code,
    Content,
}

/// `system` are the default directories of the loader.
pub(crate) fn part_of<'a>(path: &str, mut system: impl Iterator<Item = &'a str>) -> Part {
    let (directory, file) = path.rsplit_once('/').unwrap_or_default();
    let name = file.split_once(".so").map_or("", |it| it.0);
    let name = name.trim_end_matches(|it: char| it.is_ascii_digit() || "-.".contains(it));
    match name {
        // The name of this solver ends with a digit.
        _ if !system.any(|it| it == directory) || file.starts_with("libz3") => Part::Content,
        MATHEMATICS => Part::Code,
        _ if GENERAL.split(' ').any(|it| it == name) => Part::Path,
        _ => Part::Content,
    }
}

/// Returns the digest of [`Part::Code`], if the file still has this content.
pub(crate) fn code_of(path: &str, content: ValueName) -> Option<Digest> {
    let bytes = std::fs::read(path).ok().filter(|it| ValueName::of(it) == content)?;
    let (file, mut hasher) = (object::File::parse(&bytes[..]).ok()?, Hasher::new());
    for section in file.sections().filter(|it| it.address() != 0 && it.kind() != SectionKind::Note)
    {
        matches!(section.flags(), SectionFlags::Elf { .. }).then_some(())?;
        hasher.update(&section.address().to_le_bytes());
        hasher.update(section.data().ok()?);
    }
    Some(hasher.finish()).filter(|it| it.length > 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn libraries_of_the_compiler_and_those_outside_of_the_system_stay_exact() {
        for (path, wanted) in [
            ("/usr/lib/libz.so.1.2.13", Part::Path),
            ("/usr/lib/libc-2.31.so", Part::Path),
            ("/usr/lib64/ld-linux-x86-64.so.2", Part::Path),
            ("/usr/lib/libm.so.6", Part::Code),
            ("/usr/lib/libmpfr.so.6", Part::Content),
            ("/usr/lib/libbfd-2.40-system.so", Part::Content),
            ("/usr/lib/libLLVM-14.so.1", Part::Content),
            ("/usr/lib/libc.a", Part::Content),
            ("/opt/sdk/lib/libz.so.1", Part::Content),
        ] {
            assert_eq!(part_of(path, ["/usr/lib", "/usr/lib64"].into_iter()), wanted, "{path}");
        }
    }
}
