//! The directories in which Bazel has the originals of its inputs. The protocol has only their contents, and paths in an action.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use mesh_watch::process::processes::all_processes;

/// Directory with the other repositories, in an output base and in an action.
pub(super) const EXTERNAL: &str = "external";

/// File that marks an output base.
const MARK: &str = "DO_NOT_BUILD_HERE";

/// The directories of all servers of Bazel that run in a workspace. Other clients take their inputs only from the workspace.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub(crate) struct Client {
    output_bases: BTreeSet<PathBuf>,
    /// Those with its installation and its downloads.
    own: BTreeSet<PathBuf>,
    /// Directories to which the paths of inputs can be relative.
    bases: Vec<PathBuf>,
    /// The entries of [`EXTERNAL`].
    repositories: BTreeSet<PathBuf>,
}

impl Client {
    /// Reads them from the command lines of the user's processes in the workspace.
    pub(crate) fn find(workspace: &Path) -> Self {
        let identity = |path: &Path| path.metadata().ok().map(|it| (it.dev(), it.ino()));
        let (mut found, wanted) = (Self::default(), identity(workspace));
        let user = rustix::process::geteuid().as_raw();
        let processes = all_processes().map(|pid| PathBuf::from(format!("/proc/{pid}")));
        let inside = processes
            .filter(|it| it.metadata().is_ok_and(|it| it.uid() == user))
            .filter(|it| wanted.is_some() && identity(&it.join("cwd")) == wanted);
        for line in inside.filter_map(|it| std::fs::read(it.join("cmdline")).ok()) {
            let value = |option: &str| {
                let mut words = line.split(|byte| *byte == 0);
                let value = words.find_map(|word| word.strip_prefix(option.as_bytes()))?;
                workspace.join(OsStr::from_bytes(value)).canonicalize().ok()
            };
            found.output_bases.extend(value("--output_base="));
            found.own.extend(
                ["--install_base=", "--output_user_root="].iter().filter_map(|it| value(it)),
            );
        }
        found
    }

    /// Returns the same client as it is now. Bazel adds repositories while its first actions run.
    pub(crate) fn refreshed(&self) -> Self {
        let mut now = Self {
            output_bases: self.output_bases.clone(),
            own: self.own.clone(),
            ..Self::default()
        };
        for base in &self.output_bases {
            let (external, roots) = (base.join(EXTERNAL), base.join("execroot"));
            now.repositories.extend(entries(&external));
            now.bases.extend(entries(&roots).filter(|it| !it.ends_with(MARK)));
            // With `--experimental_sibling_repository_layout`, paths begin with the name of a repository.
            now.bases.extend([base.clone(), external, roots]);
        }
        now
    }

    /// Returns the paths outside of the workspace at which the original of an input can be.
    pub(super) fn originals(&self, path: &Path) -> impl Iterator<Item = PathBuf> {
        self.bases.iter().map(move |base| base.join(path))
    }

    /// Returns the links by which repositories can consist of the user's files: all of one, or its top entries.
    pub(super) fn links(&self) -> Vec<PathBuf> {
        let (mut links, made): (Vec<_>, Vec<_>) =
            self.repositories.iter().cloned().partition(|it| it.is_symlink());
        links.extend(made.iter().flat_map(|it| entries(it)).filter(|it| it.is_symlink()));
        links
    }

    /// Returns true for a path without links that Bazel has made or fetched, also with another output base.
    pub(super) fn owns(&self, place: &Path) -> bool {
        self.output_bases.iter().chain(&self.own).any(|it| place.starts_with(it))
            || place.ancestors().any(|it| it.join(MARK).exists())
    }
}

fn entries(directory: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    directory.read_dir().into_iter().flatten().flatten().map(|it| it.path())
}
