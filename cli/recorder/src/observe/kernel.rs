//! Finds the files of the kernel that a command has asked for by itself, and that its sandbox lacks.
//!
//! Runtimes look for such files in every start, and only choose their threads and pages by them. Any other reader would
//! take their absence for a property of the machine. It shows by the path in its words, scripts or programs.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use memchr::memmem::{find, find_iter};
use mesh_store::files;

use crate::model::system::{self, is_installed, is_library};

/// Programs that print such files, whose paths they make from their arguments.
const PRINTING: [&str; 5] = ["free", "lscpu", "lsmem", "numactl", "sysctl"];

/// Texts in programs that contain their runtime: that of Rust, Go, glibc or an allocator.
const RUNTIMES: [&str; 5] = ["/rustc/", "Go buildinf", "GLIBC_TUNABLES", "<jemalloc>", "mimalloc:"];

/// Beginnings of the paths that these runtimes read. A program that reads one itself looks like its runtime.
const OF_RUNTIMES: [&str; 9] = [
    "/proc/filesystems",
    "/proc/stat",
    "/proc/sys/net/core/somaxconn",
    "/proc/sys/vm/overcommit_memory",
    "/sys/devices/system/cpu/online",
    "/sys/devices/system/cpu/possible",
    "/sys/devices/system/node",
    "/sys/fs/cgroup",
    "/sys/kernel/mm/transparent_hugepage",
];

/// Module of mesh that lists such paths, and reads none. It need not be installed.
const OWN_TABLE: &str = "mesh/_lookups.py";

/// Maximum size of a searched file. Larger ones are data, or contain a runtime.
const SEARCHED_BYTES_MAX: u64 = 1 << 20;

/// The same if a missed file is none of a runtime.
const PROGRAM_BYTES_MAX: u64 = 256 << 20;

/// The files of the kernel that one command has missed, and the beginnings of paths that it has named.
#[derive(Default)]
pub(super) struct KernelFiles {
    missed: BTreeSet<PathBuf>,
    named: BTreeSet<Vec<u8>>,
}

impl KernelFiles {
    /// Records a look at a place in the sandbox.
    pub(super) fn look_at(&mut self, place: &Path) {
        if system::describes_kernel(place) && !place.exists() {
            self.missed.insert(place.to_owned());
        }
    }

    /// Records the start of a program.
    pub(super) fn execute(&mut self, name: &str, words: &[&[u8]]) {
        self.named.extend(PRINTING.contains(&name).then(Vec::new));
        words.iter().for_each(|word| self.named.extend(paths_in(word)));
    }

    /// Returns a file that the command has missed, and that its words or one of its files name.
    pub(super) fn lacking<'a>(&mut self, used: impl Iterator<Item = &'a Path>) -> Option<PathBuf> {
        self.missed.first()?;
        let own =
            used.filter(|it| !is_installed(it) && !is_library(it) && !it.ends_with(OWN_TABLE));
        let is_rare = |path: &&PathBuf| {
            !OF_RUNTIMES.iter().any(|it| path.starts_with(it) || Path::new(it).starts_with(path))
        };
        let rare = Vec::from_iter(self.missed.iter().filter(is_rare));
        let bytes_max = if rare.is_empty() { SEARCHED_BYTES_MAX } else { PROGRAM_BYTES_MAX };
        for bytes in own.filter_map(|it| files::read(it, bytes_max).ok()) {
            let has = |text: &[u8]| find(&bytes, text).is_some();
            if !(bytes.starts_with(b"\x7fELF") && RUNTIMES.iter().any(|it| has(it.as_bytes()))) {
                self.named.extend(paths_in(&bytes));
                continue;
            }
            // Its texts have no ends, and it may put the path together.
            let start = |path: &Path| PathBuf::from_iter(path.iter().take(4)).into_os_string();
            if let Some(path) = rare.iter().find(|it| has(start(it).as_encoded_bytes())) {
                return Some(path.to_path_buf());
            }
        }
        let is_named = |it: &&PathBuf| {
            self.named.iter().any(|start| it.as_os_str().as_encoded_bytes().starts_with(start))
        };
        self.missed.iter().find(is_named).cloned()
    }
}

/// Returns the beginnings of the paths in `/sys` and `/proc` that a text has.
fn paths_in(text: &[u8]) -> impl Iterator<Item = Vec<u8>> {
    let is_of_path = |it: &u8| it.is_ascii_alphanumeric() || b"/_-".contains(it);
    let starts = find_iter(text, "/sys").chain(find_iter(text, "/proc/"));
    let starts = starts.filter(|at| !text[..*at].last().is_some_and(u8::is_ascii_alphanumeric));
    let paths = starts.filter_map(move |at| text[at..].split(|it| !is_of_path(it)).next());
    // The number of a process follows.
    paths.filter(|it| *it != b"/proc/").map(|it| it.strip_suffix(b"/").unwrap_or(it).to_vec())
}
