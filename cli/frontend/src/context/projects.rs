//! Keeps the files of other projects out of the steps that volunteers may run.
//!
//! Opting in covers one project. A build can still read a neighbour or a nested project that has not opted in.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::time::{Duration, SystemTime};

use mesh_protocol::disclosure::Withheld;
use parking_lot::Mutex;

use super::Context;
use super::secrets::INSTALLED;
use crate::reason::{LocalReason, PlanResult};

/// Files or directories that version control systems keep in the root of a project.
pub const VERSION_CONTROL: &[&str] = &[".git", ".hg", ".svn", ".jj", "_darcs", ".bzr", ".fslckout"];

/// Name of the file with the settings of a project.
pub const PROJECT_FILE: &str = ".mesh.toml";

/// Time by which the clock of a file system may lag.
const FILE_CLOCK_LAG: Duration = Duration::from_millis(20);

/// Facts that all steps of a build share.
#[derive(Debug, Default)]
pub(super) struct Projects {
    /// The other project of each directory, if it has one.
    owners: Mutex<HashMap<PathBuf, Option<PathBuf>>>,
    /// The first other project that a step has read, and the time of that.
    first_read: OnceLock<(PathBuf, SystemTime)>,
}

/// Returns the root of the project that a path without links belongs to, unless that is `project` or none.
/// A submodule without settings of its own is part of the project around it.
pub fn other_project(path: &Path, project: &Path) -> Option<PathBuf> {
    let is_root = |it: &&Path| {
        it.join(PROJECT_FILE).exists()
            || !it.starts_with(project) && VERSION_CONTROL.iter().any(|name| it.join(name).exists())
    };
    path.ancestors().take_while(|it| *it != project).find(is_root).map(Path::to_owned)
}

/// Rejects a call that reads a file of another project, or one that may have been made from such a file.
pub(super) fn check(context: &Context<'_>) -> PlanResult<()> {
    let (audience, known) = (&context.rule.audience, &context.caches.projects);
    // Steps in other directories go only to trusted members.
    let directory = || context.call.working_directory.canonicalize().unwrap_or_default();
    if !audience.has_volunteers || !directory().starts_with(&audience.project) {
        return Ok(());
    }
    let files = context
        .view
        .regular_files
        .keys()
        .filter(|path| !INSTALLED.iter().any(|it| path.starts_with(it)));
    let files = files.map(|it| Path::new(&**it));
    let trees = context.view.trees.keys().map(|it| Path::new(&**it));
    let other = files.clone().filter_map(Path::parent).chain(trees).find_map(|directory| {
        let mut owners = known.owners.lock();
        owners
            .entry(directory.to_owned())
            .or_insert_with(|| other_project(directory, &audience.project))
            .clone()
    });
    if let Some(other) = &other {
        known.first_read.get_or_init(|| (other.clone(), SystemTime::now() - FILE_CLOCK_LAG));
    }
    // The outputs of local calls are unknown, so any newer file may be one.
    let made_from = known.first_read.get().filter(|(_, since)| {
        files
            .clone()
            .any(|file| file.metadata().and_then(|it| it.modified()).is_ok_and(|it| it >= *since))
    });
    match other.or_else(|| made_from.map(|(other, _)| other.clone())) {
        Some(other) => Err(LocalReason::Withheld(Withheld::Project(other)).into()),
        None => Ok(()),
    }
}
