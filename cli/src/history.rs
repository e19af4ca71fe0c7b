//! History of builds: which thunks made the files of a project, so that `mesh explain` can compare them. It also
//! says whether `mesh force` may relocate them.
//!
//! Each project has one file in `MESH_HOME/history`, named after the hash of its root directory. Nothing depends
//! on these files: a missing or damaged one counts as empty.
//!
//! Several steps may write one file, as `ar` and `ranlib` do. The entry of `lib.a` is then that of the last one, and each
//! step also has an entry for its *role*, `lib.a/#maker` or `lib.a/#ranlib`, so that it is compared with its like.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use mesh_protocol::name::{Digest, ThunkName};
use mesh_protocol::relocation::Relocation;
use mesh_store::files;
use mesh_supervisor::FinishedStep;
use serde::{Deserialize, Serialize};

use crate::error::CliError;
use crate::journal::summary::{LocalCall, Summary, WatchedCall};
use crate::{environment, home, json};

const DIRECTORY: &str = "history";

/// Maximum number of projects. The files of others are removed, the oldest first.
const PROJECTS_MAX: usize = 100;

/// Maximum number of projects in which a file from outside is looked for.
const PROJECTS_SEARCHED: usize = 8;

/// Maximum size of one file.
const FILE_BYTES: u64 = 256 << 20;

/// Maximum number of local calls that are kept.
const CALLS_MAX: usize = 1000;

/// Number of relocatable thunks above which those of earlier builds are dropped.
const RELOCATABLE_MAX: usize = 50_000;

/// Role of the step that makes a file which other steps then edit.
const MAKER: &str = "maker";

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
        Ok(json::read(&place(root)?, FILE_BYTES))
    }

    /// Returns the histories of the latest projects. A build may read and write files outside of its root.
    pub(crate) fn recent() -> Result<impl Iterator<Item = Self>, CliError> {
        let known = by_age(&home::directory()?.join(DIRECTORY)).unwrap_or_default();
        Ok(known
            .into_iter()
            .rev()
            .take(PROJECTS_SEARCHED)
            .map(|path| json::read(&path, FILE_BYTES)))
    }

    /// Returns each file with the step that has made it, before other steps edited it.
    pub(crate) fn makers(&self) -> impl Iterator<Item = (&Path, &Origin)> {
        let is_role = |path: &Path| {
            path.file_name().is_some_and(|it| it.as_encoded_bytes().starts_with(b"#"))
        };
        let files = self.outputs.iter().filter(move |(path, _)| !is_role(path));
        files.map(|(path, last)| (path.as_path(), self.maker_of(path).unwrap_or(last)))
    }

    /// Returns the step that has made a file, if other steps have edited that.
    pub(crate) fn maker_of(&self, file: &Path) -> Option<&Origin> {
        self.outputs.get(&role(file, MAKER))
    }

    /// Returns the path of the entry with which a step that writes this file is compared.
    fn entry_for(&mut self, file: &Path, editor: Option<&str>) -> PathBuf {
        let maker = role(file, MAKER);
        let Some(editor) = editor else {
            return if self.outputs.contains_key(&maker) { maker } else { file.to_owned() };
        };
        let entry = role(file, editor);
        if let Some(made) =
            self.outputs.get(file).filter(|_| !self.outputs.contains_key(&entry)).cloned()
        {
            self.outputs.entry(maker).or_insert(made);
        }
        entry
    }

    /// Adds the steps of a build. Returns the thunks that ran, each with its like in an earlier build.
    fn add(
        &mut self,
        steps: Vec<FinishedStep>,
        Summary { calls: local, editors, .. }: &Summary,
        at_s: u64,
    ) -> Vec<(ThunkName, ThunkName)> {
        if self.relocatable.len() > RELOCATABLE_MAX {
            self.relocatable.clear();
        }
        // No step is compared with one of the same build, which has the same step twice after a rollback.
        let mut earlier = BTreeMap::new();
        let (mut seen, mut causes) = (BTreeSet::new(), BTreeMap::new());
        for FinishedStep { outputs, thunk, reused, path_bound, relocation } in steps {
            match relocation {
                Some(it) => self.relocatable.insert(thunk, it.is_accepted_in_objects()),
                None => self.relocatable.remove(&thunk),
            };
            let editor = editors.get(&thunk).copied();
            for path in outputs {
                let entry = self.entry_for(&path, editor);
                let known = earlier
                    .entry((path.clone(), editor))
                    .or_insert_with(|| self.outputs.get(&entry).cloned());
                let previous = match known.as_ref() {
                    Some(known) if known.thunk == thunk => known.previous,
                    known => known.map(|known| known.thunk),
                };
                let cause = known.as_ref().filter(|_| !reused).map(|known| known.thunk);
                causes.extend(cause.map(|cause| (entry.clone(), (thunk, cause))));
                let (is_repeated, path_bound) = (cause == Some(thunk), path_bound.clone());
                let origin = Origin { thunk, previous, reused, is_repeated, path_bound, at_s };
                self.outputs.extend([(entry, origin.clone()), (path.clone(), origin)]);
                seen.insert(path);
            }
        }
        self.forget_watched(|path| seen.contains(path));
        if !local.is_empty() {
            self.local = local.iter().take(CALLS_MAX).cloned().collect();
        }
        causes.into_values().collect()
    }

    fn add_watched(&mut self, calls: &[WatchedCall]) {
        let made = BTreeSet::from_iter(calls.iter().flat_map(|call| &call.outputs));
        for path in &made {
            self.outputs.remove(*path);
            self.outputs.remove(&role(path, MAKER));
        }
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

/// Returns the path of the entry for one of the steps that write a file. No file has it.
fn role(file: &Path, name: &str) -> PathBuf {
    file.join(format!("#{name}"))
}

/// Returns true if a build has run in the project with this root.
pub(crate) fn exists(root: &Path) -> bool {
    place(root).is_ok_and(|path| path.exists())
}

/// Returns the root of the innermost project that contains this file, and in which a build has run.
pub(crate) fn root_of(file: &Path) -> Option<&Path> {
    file.ancestors().skip(1).find(|root| exists(root))
}

fn place(root: &Path) -> Result<PathBuf, CliError> {
    let name = Digest::of(root.as_os_str().as_encoded_bytes()).hex();
    Ok(home::directory()?.join(DIRECTORY).join(name))
}

/// Returns the thunks that builds have left for later in the projects of these files, as far as they can be relocated.
pub(crate) fn relocatable(
    files: &[PathBuf],
) -> Result<Vec<(ThunkName, Arc<Relocation>)>, CliError> {
    let roots: BTreeSet<&Path> = files.iter().flat_map(|file| file.ancestors().skip(1)).collect();
    let mut thunks = Vec::new();
    for root in roots {
        let relocation = root.to_str().and_then(|root| Relocation::of(root.parse().ok()?));
        let Some(relocation) = relocation else { continue };
        let kinds = [relocation.clone(), relocation.accepting_in_objects()].map(Arc::new);
        let known = History::of_project(root)?.relocatable.into_iter();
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
    summary: &Summary,
) -> Result<Vec<(ThunkName, ThunkName)>, CliError> {
    let Summary { calls: local, watched_calls, reused_thunks, .. } = summary;
    if steps.is_empty() && local.is_empty() && watched_calls.is_empty() {
        return Ok(Vec::new());
    }
    let mut history = History::of_project(root)?;
    // Some results are found only after the call: at other members, or when the inputs exist.
    steps.iter_mut().for_each(|step| step.reused |= reused_thunks.contains(&step.thunk));
    let causes = history.add(steps, summary, environment::now().as_secs());
    history.add_watched(watched_calls);
    write(&place(root)?, &history).map(|()| causes)
}

/// Replaces the file of a project, and keeps at most [`PROJECTS_MAX`] in its directory.
fn write(path: &Path, history: &History) -> Result<(), CliError> {
    let directory = path.parent().unwrap_or(path);
    files::create_private_directory(directory).map_err(CliError::io(directory))?;
    json::write(path, history).map_err(CliError::io(path))?;
    // Another process may be doing the same.
    let _ = remove_oldest(directory);
    Ok(())
}

/// Returns the files of a directory, the oldest first.
fn by_age(directory: &Path) -> std::io::Result<Vec<PathBuf>> {
    let mut known = Vec::new();
    for entry in fs::read_dir(directory)?.flatten() {
        let modified = entry.metadata().and_then(|found| found.modified())?;
        known.push((modified, entry.path()));
    }
    known.sort();
    Ok(known.into_iter().map(|(_, path)| path).collect())
}

fn remove_oldest(directory: &Path) -> std::io::Result<()> {
    let known = by_age(directory)?;
    let too_many = known.len().saturating_sub(PROJECTS_MAX);
    known.into_iter().take(too_many).try_for_each(fs::remove_file)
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
            history.add(vec![step], &Summary::default(), 7);
            history.outputs[Path::new("/p/a.o")].previous
        };
        assert_eq!(build("a"), None);
        assert_eq!(build("a"), None);
        assert_eq!(build("b"), Some(name("a")));
        assert_eq!(build("b"), Some(name("a")));
        assert_eq!(build("a"), Some(name("b")));
    }
}
