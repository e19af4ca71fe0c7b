//! Inputs that are installed on this machine. The machines of a team often have the same compiler, which then need not
//! be transferred.
//!
//! A requester can tell from the traffic whether a file here has the content that it names, and its thunk can read that
//! content. So only public files count: those of the system's packages, at the paths that the thunk has for them, and
//! those of [compilers] and of mesh itself, at any path.

mod compilers;

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{fs, io};

use mesh_node_net::in_place::in_place;
use mesh_protocol::name::{Digest, ValueName};
use mesh_store::Store;
use parking_lot::Mutex;

use self::compilers::{Catalogue, CompilerFile, Locations};
use super::{FetchError, TransferState, blocking};

/// Directories of the system's packages.
const DIRECTORIES: &[&str] =
    &["/usr/bin", "/usr/include", "/usr/lib", "/usr/lib64", "/usr/libexec"];

/// Minimum size of a missing file that starts a search for compilers, in bytes. A smaller one arrives sooner.
const SEARCH_BYTES_MIN: u64 = 512 * 1024;

/// Minimum interval between searches. The owner may install a compiler while the node runs.
const SEARCH_INTERVAL: Duration = Duration::from_secs(60);

/// Stores the program of this process as the thunks of commands have it, if it may be this object.
pub type OwnProgram = fn(&Store, Digest) -> io::Result<()>;

/// The installed files of this machine.
pub(super) struct Installed {
    directories: Vec<PathBuf>,
    locations: Locations,
    own_program: Option<OwnProgram>,
    /// Time and result of the last search.
    catalogue: Mutex<Option<(Instant, Catalogue)>>,
    /// Locked during a copy, so that the first leases do not all copy the same compiler.
    copying: Mutex<()>,
}

impl TransferState {
    /// Copies those of the files to the store that are installed here, and returns the ones that are still missing.
    pub(super) async fn copy_installed(
        &self,
        mut files: BTreeSet<ValueName>,
        places: Places,
    ) -> Result<BTreeSet<ValueName>, FetchError> {
        if !files.is_empty() {
            in_place(|| files.retain(|name| !self.store.contains(name.digest())));
        }
        if files.is_empty() {
            return Ok(files);
        }
        let (store, installed) = (self.store.clone(), Arc::clone(&self.installed));
        blocking(move || {
            let mut files = Vec::from_iter(files);
            // A large file starts the search that finds the small ones.
            files.sort_by_key(|name| Reverse(name.digest().length));
            files.retain(|name| !installed.copy(&store, places.get(name), *name));
            BTreeSet::from_iter(files)
        })
        .await
    }
}

impl Installed {
    pub(super) fn of_system(own_program: Option<OwnProgram>) -> Self {
        let mut directories = compilers::target_directories("/usr".as_ref());
        directories.extend(DIRECTORIES.iter().map(PathBuf::from));
        Self { own_program, ..Self::within(directories, Locations::of_environment()) }
    }

    fn within(directories: Vec<PathBuf>, locations: Locations) -> Self {
        Self {
            directories,
            locations,
            own_program: None,
            catalogue: Mutex::default(),
            copying: Mutex::default(),
        }
    }

    /// Returns true if a file of the system's packages may be at this path or below it.
    pub(super) fn may_have(&self, path: &Path) -> bool {
        self.directories.iter().any(|it| path.starts_with(it) || it.starts_with(path))
    }

    /// Copies a public file with this content to the store. Returns false if the object has to be fetched.
    fn copy(&self, store: &Store, place: Option<&PathBuf>, name: ValueName) -> bool {
        let length = name.digest().length;
        let copy = |path: &Path| {
            let _alone = self.copying.lock();
            store.contains(name.digest())
                || store.hash_file(path).is_ok_and(|it| it.name == name)
                    && store.name_file(path).is_ok_and(|it| it.name == name)
        };
        place.is_some_and(|path| self.may_have(path) && is_public(path, length) && copy(path))
            || self.copy_own_program(store, name.digest())
            || self.of_compilers(length).iter().any(|it| it.is_public(length) && copy(&it.path))
    }

    /// Stores the program of this node if it is this object. It is the largest input of the first commands of a member.
    fn copy_own_program(&self, store: &Store, object: Digest) -> bool {
        self.own_program.filter(|_| object.length >= SEARCH_BYTES_MIN).is_some_and(|copy| {
            let _alone = self.copying.lock();
            store.contains(object) || copy(store, object).is_ok() && store.contains(object)
        })
    }

    /// Returns the files of compilers that had this length at the last search.
    fn of_compilers(&self, length: u64) -> Vec<CompilerFile> {
        let mut catalogue = self.catalogue.lock();
        if length >= SEARCH_BYTES_MIN
            && catalogue.as_ref().is_none_or(|(at, _)| at.elapsed() >= SEARCH_INTERVAL)
        {
            let found = self.locations.search();
            *catalogue = Some((Instant::now(), found));
        }
        catalogue.as_ref().and_then(|(_, found)| found.get(&length)).cloned().unwrap_or_default()
    }
}

/// Returns true for a regular file of this length that every user can read, on a path without symbolic links.
fn is_public(path: &Path, length: u64) -> bool {
    let is_open =
        |it: &Path| fs::symlink_metadata(it).is_ok_and(|it| it.is_dir() && it.mode() & 0o001 != 0);
    fs::symlink_metadata(path).is_ok_and(|it| is_readable(&it, length))
        && path.ancestors().skip(1).all(is_open)
}

fn is_readable(metadata: &fs::Metadata, length: u64) -> bool {
    metadata.is_file() && metadata.mode() & 0o004 != 0 && metadata.len() == length
}

/// Paths at which this machine may have the content of objects.
pub(super) type Places = std::collections::BTreeMap<ValueName, PathBuf>;

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{PermissionsExt, symlink};

    use mesh_store::StoreOptions;

    use super::*;

    #[test]
    fn only_public_files_of_packages_are_copied() {
        let directory = tempfile::tempdir_in("/tmp").unwrap();
        let root = directory.path().canonicalize().unwrap();
        let set_mode = |path: &str, mode| {
            fs::set_permissions(root.join(path), fs::Permissions::from_mode(mode)).unwrap();
        };
        for (path, mode) in [("", 0o755), ("usr", 0o755), ("usr/closed", 0o750), ("etc", 0o755)] {
            fs::create_dir_all(root.join(path)).unwrap();
            set_mode(path, mode);
        }
        for (path, mode) in
            [("usr/a", 0o644), ("usr/b", 0o640), ("usr/closed/c", 0o644), ("etc/d", 0o644)]
        {
            fs::write(root.join(path), "content").unwrap();
            set_mode(path, mode);
        }
        symlink("../etc", root.join("usr/etc")).unwrap();
        symlink("../etc/d", root.join("usr/d")).unwrap();
        let store = Store::open(StoreOptions::new(root.join("store"))).unwrap();
        let installed = Installed::within(vec![root.join("usr")], Locations::default());
        let is_copied = |path: &str, content: &[u8]| {
            installed.copy(&store, Some(&root.join(path)), ValueName::of(content));
            store.contains(ValueName::of(b"content").digest())
        };
        for path in ["usr/b", "usr/closed/c", "etc/d", "usr/etc/d", "usr/d", "usr/none", "usr"] {
            assert!(!is_copied(path, b"content"), "{path}");
        }
        assert!(!is_copied("usr/a", b"another"));
        assert!(is_copied("usr/a", b"content"));
    }

    #[test]
    fn only_public_files_of_compilers_are_found_by_their_hashes() {
        let directory = tempfile::tempdir_in("/tmp").unwrap();
        let root = directory.path().canonicalize().unwrap();
        let files = [
            ("rustup/toolchains/stable/bin/rustc", true),
            ("rustup/toolchains/stable/lib/src/a.rs", true),
            ("rustup/toolchains/stable/lib/src/edited.rs", false),
            ("rustup/toolchains/stable/lib/src/closed.rs", false),
            ("rustup/toolchains/stable/bin/unlisted", false),
            ("rustup/toolchains/built/bin/rustc", false),
            ("rustup/secret", false),
            ("sdk/bin/avr-gcc", true),
            ("sdk/libexec/gcc/avr/14/cc1", true),
            ("sdk/avr/include/io.h", true),
            ("sdk/avr/include/closed.h", false),
            ("sdk/bin/product", false),
            ("sdk/etc/licence", false),
            ("llvm/bin/clang-19", true),
            ("llvm/lib/clang/19/include/stddef.h", true),
            ("closed/libexec/gcc/avr/14/cc1", false),
            ("closed/bin/gcc", false),
        ];
        let content = |path: &str| [path.as_bytes(), &vec![0; SEARCH_BYTES_MIN as usize]].concat();
        for (path, _) in files {
            fs::create_dir_all(root.join(path).parent().unwrap()).unwrap();
            fs::write(root.join(path), content(path)).unwrap();
        }
        let script = "chmod -R a+rX .; chmod o= rustup $(find . -name 'closed*')
            ln -s ../etc sdk/avr/lib
            cd rustup/toolchains/stable; mkdir lib/rustlib; ln -s ../../.. lib/link
            printf '%s\n' file:bin/rustc dir:lib/src file:lib/link/secret file:lib/../../../secret \
                > lib/rustlib/manifest-rustc
            mkdir ../built/lib; cp -r lib/rustlib ../built/lib
            touch lib/rustlib/multirust-channel-manifest.toml; touch -d tomorrow lib/src/edited.rs";
        let mut shell = std::process::Command::new("sh");
        assert!(shell.args(["-ec", script]).current_dir(&root).status().unwrap().success());
        let programs = ["sdk/bin", "llvm/bin", "closed/bin"].map(|it| root.join(it)).into();
        let locations = Locations { rustup_home: Some(root.join("rustup")), programs };
        let installed = Installed::within(Vec::new(), locations);
        let store = Store::open(StoreOptions::new(root.join("store"))).unwrap();
        for (path, is_public) in files {
            let name = ValueName::of(&content(path));
            assert_eq!(installed.copy(&store, Some(&root.join(path)), name), is_public, "{path}");
            assert_eq!(store.contains(name.digest()), is_public, "{path}");
        }
    }
}
