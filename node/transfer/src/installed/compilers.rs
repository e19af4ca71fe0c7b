//! Lists the files of the compilers that are installed on this machine. Only the owner's environment determines where
//! this module looks.

use std::collections::{BTreeSet, HashMap};
use std::fs;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use mesh_store::files;

use super::{is_public, is_readable};

/// Maximum number of paths that one search visits. A toolchain of Rust with its sources has 3,000.
const PATHS_MAX: usize = 100_000;

/// Maximum size of rustup's list of the files of one component, in bytes.
const MANIFEST_BYTES_MAX: u64 = 4 << 20;

/// Directories of a prefix in which GCC has a directory for each target.
const OF_GCC: [&str; 4] = ["lib/gcc", "lib/gcc-cross", "libexec/gcc", "libexec/gcc-cross"];

/// Further directories of a prefix that contain only parts of compilers.
const OF_OTHERS: [&str; 2] = ["lib/clang", "include/c++"];

/// Beginnings of the names of compilers and their libraries. `bin` and `lib` may contain the owner's software too.
const NAMES: [&str; 7] = ["gcc", "g++", "clang", "lld", "llvm-", "libLLVM", "libclang"];

/// Minimum size of a file with such a name, in bytes. A smaller one may be a script of the owner.
const PROGRAM_BYTES_MIN: u64 = 256 * 1024;

/// Places in which compilers may be installed.
#[derive(Default)]
pub(super) struct Locations {
    pub(super) rustup_home: Option<PathBuf>,
    /// Directories of `PATH`.
    pub(super) programs: Vec<PathBuf>,
}

/// A file of a compiler.
#[derive(Clone)]
pub(super) struct CompilerFile {
    pub(super) path: PathBuf,
    /// Time at which rustup installed it from a published release.
    installed_at: Option<SystemTime>,
}

/// Files by their lengths.
pub(super) type Catalogue = HashMap<u64, Vec<CompilerFile>>;

impl CompilerFile {
    /// Returns true if the file has this length, and its content is no secret.
    pub(super) fn is_public(&self, length: u64) -> bool {
        let Some(installed_at) = self.installed_at else { return is_public(&self.path, length) };
        // Many homes are closed to other users, but a release is public as long as nobody has edited it.
        let is_released = |it: fs::Metadata| {
            is_readable(&it, length) && it.modified().is_ok_and(|at| at <= installed_at)
        };
        fs::symlink_metadata(&self.path).is_ok_and(is_released)
            && self.path.canonicalize().is_ok_and(|real| real == self.path)
    }
}

impl Locations {
    pub(super) fn of_environment() -> Self {
        let variable = |name| std::env::var_os(name).filter(|it| !it.is_empty()).map(PathBuf::from);
        let rustup_home =
            variable("RUSTUP_HOME").or_else(|| Some(variable("HOME")?.join(".rustup")));
        let path = variable("PATH").unwrap_or_default();
        let programs = std::env::split_paths(&path).filter(|it| it.is_absolute()).collect();
        Self { rustup_home, programs }
    }

    /// Lists the files of all compilers. Reads none of them.
    pub(super) fn search(&self) -> Catalogue {
        let mut search = Search { found: Catalogue::new(), paths_left: PATHS_MAX };
        let home = self.rustup_home.iter();
        for toolchains in home.filter_map(|it| it.join("toolchains").canonicalize().ok()) {
            list(&toolchains).for_each(|toolchain| search.add_rust(&toolchain));
        }
        let prefixes = self.programs.iter().filter_map(|it| it.join("..").canonicalize().ok());
        BTreeSet::from_iter(prefixes).iter().for_each(|prefix| search.add_prefix(prefix));
        search.found
    }
}

struct Search {
    found: Catalogue,
    paths_left: usize,
}

impl Search {
    fn add_rust(&mut self, toolchain: &Path) {
        let rustlib = toolchain.join("lib/rustlib");
        // A toolchain that the owner has built comes from no channel.
        if !rustlib.join("multirust-channel-manifest.toml").exists() {
            return;
        }
        for manifest in list(&rustlib).filter(|it| name_of(it).starts_with("manifest-")) {
            let Ok(at) = fs::metadata(&manifest).and_then(|it| it.modified()) else { continue };
            let text = files::read(&manifest, MANIFEST_BYTES_MAX).unwrap_or_default();
            let text = String::from_utf8_lossy(&text);
            for (_, path) in text.lines().filter_map(|line| line.split_once(':')) {
                if path.starts_with("bin/") || path.starts_with("lib") {
                    self.add(toolchain.join(path), Some(at));
                }
            }
        }
    }

    fn add_prefix(&mut self, prefix: &Path) {
        let targets = targets_of(prefix);
        if targets.is_empty() && !prefix.join("lib/clang").is_dir() {
            return;
        }
        let targets = || targets.iter().map(String::as_str);
        for path in list(&prefix.join("bin")).chain(list(&prefix.join("lib"))) {
            let is_large = |it: fs::Metadata| it.is_file() && it.len() >= PROGRAM_BYTES_MIN;
            if targets().chain(NAMES).any(|name| name_of(&path).starts_with(name))
                && fs::symlink_metadata(&path).is_ok_and(is_large)
            {
                self.add(path, None);
            }
        }
        OF_GCC.iter().chain(&OF_OTHERS).for_each(|it| self.add(prefix.join(it), None));
        target_directories(prefix).into_iter().for_each(|it| self.add(it, None));
    }

    /// Adds a file, or the files below a directory.
    fn add(&mut self, path: PathBuf, installed_at: Option<SystemTime>) {
        let Some(left) = self.paths_left.checked_sub(1) else { return };
        self.paths_left = left;
        let Ok(metadata) = fs::symlink_metadata(&path) else { return };
        if metadata.is_dir() {
            list(&path).for_each(|entry| self.add(entry, installed_at));
        } else if metadata.is_file() {
            self.found.entry(metadata.len()).or_default().push(CompilerFile { path, installed_at });
        }
    }
}

/// Returns the directories with the tools, headers and libraries of cross compilers, such as
/// `/usr/aarch64-linux-gnu/include`.
pub(super) fn target_directories(prefix: &Path) -> Vec<PathBuf> {
    let parts = |target| ["bin", "include", "lib"].map(|it| prefix.join(&target).join(it));
    targets_of(prefix).into_iter().flat_map(parts).collect()
}

fn targets_of(prefix: &Path) -> BTreeSet<String> {
    let directories = OF_GCC.iter().flat_map(|it| list(&prefix.join(it)));
    directories.filter_map(|it| Some(it.file_name()?.to_str()?.to_owned())).collect()
}

fn list(directory: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    fs::read_dir(directory).into_iter().flatten().map_while(Result::ok).map(|entry| entry.path())
}

fn name_of(path: &Path) -> &str {
    path.file_name().and_then(|name| name.to_str()).unwrap_or_default()
}
