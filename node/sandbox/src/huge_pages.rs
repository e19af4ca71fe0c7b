//! Files that make the loader of glibc add the library `preload/huge_pages.rs` to the programs of a build step.
//!
//! They change only the speed of a compiler, and are therefore no part of a thunk. The environment stays that of the
//! thunk, and other loaders ignore them. Because no name covers this code, only a machine's owner can turn it on.

use std::sync::LazyLock;

use mesh_protocol::name::{Digest, ValueName};
use mesh_protocol::thunk::{PRELOAD_FILES, ThunkSpec};

/// Contents of [`PRELOAD_FILES`].
pub(crate) const CONTENTS: [&[u8]; 2] =
    [PRELOAD_FILES[1].as_bytes(), include_bytes!(concat!(env!("OUT_DIR"), "/huge_pages.so"))];

static DIGESTS: LazyLock<[Digest; 2]> =
    LazyLock::new(|| CONTENTS.map(|content| ValueName::of(content).digest()));

/// Returns true for a step of a build whose program has the name of a driver of GCC. Other tools gain nothing, and
/// other jobs may list `/etc`.
pub(crate) fn are_useful(spec: &ThunkSpec) -> bool {
    let name = spec.function.executable.file_name().unwrap_or_default();
    let is_driver = ["cc", "++", "fortran"].iter().any(|part| name.contains(part));
    spec.limits.only_outputs && is_driver && !name.contains("clang")
}

/// Returns the paths of the files, and the digests of their contents.
pub(crate) fn files() -> impl Iterator<Item = (&'static str, Digest)> {
    PRELOAD_FILES.into_iter().zip(*DIGESTS)
}

/// Returns the content with this digest, if it is that of such a file. No store has them.
pub(crate) fn content(digest: Digest) -> Option<&'static [u8]> {
    DIGESTS.iter().zip(CONTENTS).find_map(|(it, content)| (*it == digest).then_some(content))
}

/// Returns true if this machine gives transparent huge pages of 2 MiB to a program that asks for them.
pub fn are_available() -> bool {
    let read =
        |name| std::fs::read_to_string(format!("/sys/kernel/mm/transparent_hugepage/{name}"));
    read("enabled").is_ok_and(|modes| !modes.contains("[never]"))
        && read("hpage_pmd_size").is_ok_and(|bytes| bytes.trim() == "2097152")
}
