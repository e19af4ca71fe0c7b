//! Files that make the loader of glibc add the library `preload/huge_pages.rs` to the programs of a build step.
//!
//! They change only the speed of a compiler, and are therefore no part of a thunk. The environment stays that of the
//! thunk, and other loaders ignore them.

use std::sync::LazyLock;

use mesh_protocol::name::{Digest, ValueName};

/// Directory of the files.
pub(crate) const DIRECTORY: &str = "/etc";

/// Their names and contents. The loader reads the first one (ld.so(8)).
const CONTENTS: [(&str, &[u8]); 2] = [
    ("ld.so.preload", b"/etc/mesh-huge-pages.so\n"),
    ("mesh-huge-pages.so", include_bytes!(concat!(env!("OUT_DIR"), "/huge_pages.so"))),
];

static DIGESTS: LazyLock<[Digest; 2]> =
    LazyLock::new(|| CONTENTS.map(|(_, content)| ValueName::of(content).digest()));

/// Returns the names of the files, and the digests of their contents.
pub(crate) fn files() -> impl Iterator<Item = (&'static str, Digest)> {
    CONTENTS.iter().map(|(name, _)| *name).zip(*DIGESTS)
}

/// Returns the content with this digest, if it is that of such a file. No store has them.
pub(crate) fn content(digest: Digest) -> Option<&'static [u8]> {
    DIGESTS.iter().zip(CONTENTS).find_map(|(it, (_, content))| (*it == digest).then_some(content))
}

/// Returns true if this machine gives transparent huge pages of 2 MiB to a program that asks for them.
pub fn are_available() -> bool {
    let read =
        |name| std::fs::read_to_string(format!("/sys/kernel/mm/transparent_hugepage/{name}"));
    read("enabled").is_ok_and(|modes| !modes.contains("[never]"))
        && read("hpage_pmd_size").is_ok_and(|bytes| bytes.trim() == "2097152")
}
