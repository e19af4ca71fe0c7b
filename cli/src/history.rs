//! History of builds: which thunks made the files of a project, so that `mesh explain` can compare them. It also
//! says whether `mesh force` may relocate them.
//!
//! Each project has one file in `MESH_HOME/history`, named after the hash of its root directory. Nothing depends
//! on these files: a missing or damaged one counts as empty.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use mesh_protocol::name::{Digest, ThunkName};
use mesh_protocol::relocation::Relocation;
use mesh_store::files;
use mesh_supervisor::FinishedStep;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::config::home;
use crate::error::CliError;
use crate::record::summary::{LocalCall, Summary, WatchedCall};

const DIRECTORY: &str = "history";

/// Maximum number of projects. The files of others are removed, the oldest first.
const PROJECTS_MAX: usize = 100;

/// Maximum size of one file.
const FILE_BYTES: u64 = 256 << 20;

/// Maximum number of local calls that are kept.
const CALLS_MAX: usize = 1000;

/// Number of relocatable thunks above which those of earlier builds are dropped.
const RELOCATABLE_MAX: usize = 50_000;

/// The last two thunks that made a file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Origin {
    pub(crate) thunk: ThunkName,
    /// Another thunk that made the file before.
    pub(crate) previous: Option<ThunkName>,
    /// True if the result was in the memo.
    pub(crate) reused: bool,
    /// True if it ran although the previous build had the same thunk.
    #[serde(default)]
    pub(crate) is_repeated: bool,
    /// Reason why other copies of the project cannot use the result.
    pub(crate) path_bound: Option<String>,
    /// Time of the build, in seconds since 1970.
    pub(crate) at_s: u64,
}

/// History of one project.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct History {
    pub(crate) outputs: BTreeMap<PathBuf, Origin>,
    /// Local calls of the last build that had any.
    pub(crate) local: Vec<LocalCall>,
    /// The latest watched calls, the newest first. Only the last call or step that has made a file has it as its output.
    pub(crate) watched: Vec<WatchedCall>,
    /// Thunks of placeholders that need not run at the path of the project, with
    /// [`Relocation::is_accepted_in_objects`].
    relocatable: BTreeMap<ThunkName, bool>,
}

impl History {
    /// Returns the history of the innermost project that contains this file.
    pub(crate) fn of(file: &Path) -> Result<Option<Self>, CliError> {
        root_of(file).map(Self::of_project).transpose()
    }

    /// Returns the history of the project with this root.
    pub(crate) fn of_project(root: &Path) -> Result<Self, CliError> {
        Ok(read(&place(&home::directory()?.join(DIRECTORY), root)))
    }

    fn add(&mut self, steps: Vec<FinishedStep>, local: &[LocalCall], at_s: u64) {
        if self.relocatable.len() > RELOCATABLE_MAX {
            self.relocatable.clear();
        }
        let mut seen = BTreeSet::new();
        for FinishedStep { outputs, thunk, reused, path_bound, relocation } in steps {
            match relocation {
                Some(it) => self.relocatable.insert(thunk, it.is_accepted_in_objects()),
                None => self.relocatable.remove(&thunk),
            };
            for path in outputs {
                let known = self.outputs.get(&path);
                let previous = match known {
                    Some(known) if known.thunk == thunk => known.previous,
                    known => known.map(|known| known.thunk),
                };
                // After a rollback, one build has the same step twice.
                let is_first = seen.insert(path.clone());
                let is_repeated = !reused
                    && known.is_some_and(|it| it.thunk == thunk && (is_first || it.is_repeated));
                let path_bound = path_bound.clone();
                let origin = Origin { thunk, previous, reused, is_repeated, path_bound, at_s };
                self.outputs.insert(path, origin);
            }
        }
        self.forget_watched(|path| seen.contains(path));
        if !local.is_empty() {
            self.local = local.iter().take(CALLS_MAX).cloned().collect();
        }
    }

    fn add_watched(&mut self, calls: &[WatchedCall]) {
        let made = BTreeSet::from_iter(calls.iter().flat_map(|call| &call.outputs));
        self.outputs.retain(|path, _| !made.contains(path));
        self.forget_watched(|path| made.contains(path));
        self.watched.splice(..0, calls.iter().rev().cloned());
        self.watched.truncate(CALLS_MAX);
    }

    /// Removes the outputs of watched calls that were made again, and the calls that have no other.
    fn forget_watched(&mut self, is_new: impl Fn(&PathBuf) -> bool) {
        self.watched.retain_mut(|call| {
            let had_none = call.outputs.is_empty();
            call.outputs.retain(|path| !is_new(path));
            had_none || !call.outputs.is_empty()
        });
    }
}

/// Returns true if a build has run in the project with this root.
pub(crate) fn exists(root: &Path) -> bool {
    home::directory().is_ok_and(|home| place(&home.join(DIRECTORY), root).exists())
}

/// Returns the root of the innermost project that contains this file, and in which a build has run.
pub(crate) fn root_of(file: &Path) -> Option<&Path> {
    file.ancestors().skip(1).find(|root| exists(root))
}

fn place(directory: &Path, root: &Path) -> PathBuf {
    let name = Digest::of(root.as_os_str().as_encoded_bytes()).hex();
    directory.join(name)
}

/// Returns the thunks that builds have left for later in the projects of these files, as far as they can be relocated.
pub(crate) fn relocatable(
    files: &[PathBuf],
) -> Result<Vec<(ThunkName, Arc<Relocation>)>, CliError> {
    let directory = home::directory()?.join(DIRECTORY);
    let roots: BTreeSet<&Path> = files.iter().flat_map(|file| file.ancestors().skip(1)).collect();
    let mut thunks = Vec::new();
    for root in roots {
        let relocation = root.to_str().and_then(|root| Relocation::of(root.parse().ok()?));
        let Some(relocation) = relocation else { continue };
        let kinds = [relocation.clone(), relocation.accepting_in_objects()].map(Arc::new);
        let known = read::<History>(&place(&directory, root)).relocatable.into_iter();
        thunks.extend(
            known.map(|(thunk, accepts)| (thunk, Arc::clone(&kinds[usize::from(accepts)]))),
        );
    }
    Ok(thunks)
}

/// Adds the steps and other calls of a build to the history of its project. Returns the thunks that ran, each with
/// the one that had made its file, if there was one.
pub(crate) fn record(
    root: &Path,
    mut steps: Vec<FinishedStep>,
    Summary { calls: local, watched_calls, reused_thunks, .. }: &Summary,
) -> Result<Vec<(ThunkName, ThunkName)>, CliError> {
    if steps.is_empty() && local.is_empty() && watched_calls.is_empty() {
        return Ok(Vec::new());
    }
    let path = place(&home::directory()?.join(DIRECTORY), root);
    let mut history: History = read(&path);
    let now = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |now| now.as_secs());
    // Some results are found only after the call: at other members, or when the inputs exist.
    steps.iter_mut().for_each(|step| step.reused |= reused_thunks.contains(&step.thunk));
    let causes = steps.iter().filter(|step| !step.reused).filter_map(|step| {
        Some((step.thunk, step.outputs.iter().find_map(|path| history.outputs.get(path))?.thunk))
    });
    let causes = causes.collect();
    history.add(steps, local, now);
    history.add_watched(watched_calls);
    write(&path, &history).map(|()| causes)
}

/// Reads a file about earlier runs. A missing or damaged one counts as empty.
fn read<T: Default + DeserializeOwned>(path: &Path) -> T {
    let bytes = files::read(path, FILE_BYTES).unwrap_or_default();
    serde_json::from_slice(&bytes).unwrap_or_default()
}

/// Replaces such a file, and keeps at most [`PROJECTS_MAX`] in its directory.
fn write(path: &Path, content: &impl Serialize) -> Result<(), CliError> {
    let directory = path.parent().unwrap_or(path);
    files::create_private_directory(directory).map_err(CliError::io(directory))?;
    let fresh = directory.join(format!(".{}", std::process::id()));
    let json = serde_json::to_vec(content).unwrap_or_default();
    fs::write(&fresh, json).and_then(|()| fs::rename(&fresh, path)).map_err(CliError::io(path))?;
    // Another process may be doing the same.
    let _ = remove_oldest(directory);
    Ok(())
}

fn remove_oldest(directory: &Path) -> std::io::Result<()> {
    let mut known = Vec::new();
    for entry in fs::read_dir(directory)?.flatten() {
        let modified = entry.metadata().and_then(|found| found.modified())?;
        known.push((modified, entry.path()));
    }
    known.sort();
    let too_many = known.len().saturating_sub(PROJECTS_MAX);
    known.into_iter().take(too_many).try_for_each(|(_, path)| fs::remove_file(path))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_previous_thunk_of_a_file_is_the_last_different_one() {
        let name = |text: &str| ThunkName(Digest::of(text.as_bytes()));
        let mut history = History::default();
        let mut build = |text: &str| {
            let step = FinishedStep {
                outputs: vec!["/p/a.o".into()],
                thunk: name(text),
                reused: false,
                path_bound: None,
                relocation: None,
            };
            history.add(vec![step], &[], 7);
            history.outputs[Path::new("/p/a.o")].previous
        };
        assert_eq!(build("a"), None);
        assert_eq!(build("a"), None);
        assert_eq!(build("b"), Some(name("a")));
        assert_eq!(build("b"), Some(name("a")));
        assert_eq!(build("a"), Some(name("b")));
    }
}
