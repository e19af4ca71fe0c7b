//! Inputs that are installed on this machine. The machines of a team often have the same compiler, which then need not
//! be transferred.
//!
//! A requester can tell from the traffic whether a file here has the content that it names. So only files count that a
//! package manager installs, and that every user may read.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use mesh_protocol::name::ValueName;
use mesh_store::Store;
use parking_lot::Mutex;

/// Directories of the system's packages.
const DIRECTORIES: &[&str] =
    &["/usr/bin", "/usr/include", "/usr/lib", "/usr/lib64", "/usr/libexec"];

/// The installed files of this machine.
pub(super) struct Installed {
    directories: Vec<PathBuf>,
    /// Locked during a copy, so that the first leases do not all copy the same compiler.
    copying: Mutex<()>,
}

impl Installed {
    pub(super) fn of_system() -> Self {
        Self::within(DIRECTORIES.iter().map(PathBuf::from).collect())
    }

    fn within(directories: Vec<PathBuf>) -> Self {
        Self { directories, copying: Mutex::default() }
    }

    /// Returns true if an installed file may be at this path or below it.
    pub(super) fn may_have(&self, path: &Path) -> bool {
        self.directories.iter().any(|it| path.starts_with(it) || it.starts_with(path))
    }

    /// Copies the file at `path` to the store, if it is installed and has this content. After a failure, the object is
    /// fetched like any other.
    pub(super) fn copy(&self, store: &Store, path: &Path, name: ValueName) {
        if !self.may_have(path) || store.contains(name.digest()) || !is_public(path, name) {
            return;
        }
        let _alone = self.copying.lock();
        if !store.contains(name.digest()) && store.hash_file(path).is_ok_and(|it| it.name == name) {
            let _ = store.name_file(path);
        }
    }
}

/// Returns true for a regular file with the length of `name` that every user can read, on a path without symbolic links.
fn is_public(path: &Path, name: ValueName) -> bool {
    let is_open =
        |it: &Path| fs::symlink_metadata(it).is_ok_and(|it| it.is_dir() && it.mode() & 0o001 != 0);
    let is_readable = |it: fs::Metadata| {
        it.is_file() && it.mode() & 0o004 != 0 && it.len() == name.digest().length
    };
    fs::symlink_metadata(path).is_ok_and(is_readable) && path.ancestors().skip(1).all(is_open)
}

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
        let installed = Installed::within(vec![root.join("usr")]);
        let is_copied = |path: &str, content: &[u8]| {
            installed.copy(&store, &root.join(path), ValueName::of(content));
            store.contains(ValueName::of(b"content").digest())
        };
        for path in ["usr/b", "usr/closed/c", "etc/d", "usr/etc/d", "usr/d", "usr/none", "usr"] {
            assert!(!is_copied(path, b"content"), "{path}");
        }
        assert!(!is_copied("usr/a", b"another"));
        assert!(is_copied("usr/a", b"content"));
    }
}
