//! The directories in which Bazel has the originals of its inputs. The protocol has only their contents, and paths in an action.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use mesh_store::times::{StatTime, is_stable};
use mesh_watch::process::processes::all_processes;

/// Directory with the other repositories, in an output base and in an action.
pub(super) const EXTERNAL: &str = "external";

/// Directory of an output base in which actions run.
const ROOTS: &str = "execroot";

/// Directory of an action with the outputs of other actions.
pub(super) const OUTPUTS: &str = "bazel-out";

/// File that marks an output base.
const MARK: &str = "DO_NOT_BUILD_HERE";

/// The directories of all servers of Bazel that run in a workspace. Other clients take their inputs only from the workspace.
#[derive(Clone, Default, Debug)]
pub(crate) struct Client {
    output_bases: BTreeSet<PathBuf>,
    /// Those with its installation and its downloads.
    own: BTreeSet<PathBuf>,
    /// Directories to which the paths of inputs can be relative.
    bases: Vec<PathBuf>,
    /// The entries of [`EXTERNAL`].
    repositories: BTreeSet<PathBuf>,
    /// Result of [`Self::times`] before they were listed.
    listed: Option<Vec<Option<StatTime>>>,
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
        found.refresh();
        found
    }

    /// Notes the repositories that Bazel adds while its first actions run. Returns true if they have changed.
    pub(crate) fn refresh(&mut self) -> bool {
        // A workspace can have thousands, and every action asks.
        let times = self.times();
        if times.is_some() && times == self.listed {
            return false;
        }
        let (mut bases, mut repositories) = (Vec::new(), BTreeSet::new());
        for base in &self.output_bases {
            let (external, roots) = (base.join(EXTERNAL), base.join(ROOTS));
            repositories.extend(entries(&external));
            bases.extend(entries(&roots).filter(|it| !it.ends_with(MARK)));
            // With `--experimental_sibling_repository_layout`, paths begin with the name of a repository.
            bases.extend([base.clone(), external, roots]);
        }
        let has_changed = bases != self.bases || repositories != self.repositories;
        (self.bases, self.repositories, self.listed) = (bases, repositories, times);
        has_changed
    }

    /// Returns the times of the directories that [`Self::refresh`] lists, unless a change could still leave them as they are.
    fn times(&self) -> Option<Vec<Option<StatTime>>> {
        let now = SystemTime::now();
        let time_of = |directory: PathBuf| {
            let Ok(found) = directory.metadata() else { return Some(None) };
            let changed = (found.ctime(), found.ctime_nsec());
            is_stable((found.mtime(), found.mtime_nsec()), changed, now).then_some(Some(changed))
        };
        let bases = self.output_bases.iter();
        bases.flat_map(|base| [EXTERNAL, ROOTS].map(|it| base.join(it))).map(time_of).collect()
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
        self.owns_directly(place) || place.ancestors().any(|it| it.join(MARK).exists())
    }

    /// Returns the same for the servers that run.
    pub(super) fn owns_directly(&self, place: &Path) -> bool {
        self.output_bases.iter().chain(&self.own).any(|it| place.starts_with(it))
    }
}

fn entries(directory: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    directory.read_dir().into_iter().flatten().flatten().map(|it| it.path())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn every_new_repository_is_noticed_however_soon_it_follows() {
        let base = tempfile::tempdir().unwrap();
        let mut client = Client { output_bases: [base.path().into()].into(), ..Client::default() };
        assert!(client.refresh());
        for (number, pause_ms) in [0, 0, 0, 50, 0, 50, 50, 0].into_iter().enumerate() {
            std::fs::create_dir_all(base.path().join(EXTERNAL).join(number.to_string())).unwrap();
            assert!(client.refresh());
            std::thread::sleep(Duration::from_millis(pause_ms));
            assert!(!client.refresh());
            assert_eq!(client.repositories.len(), number + 1);
        }
    }
}
