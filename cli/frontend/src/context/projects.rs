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
use crate::reason::{FrontendError, LocalReason, PlanResult};

/// Files or directories that version control systems keep in the root of a project.
pub const VERSION_CONTROL: &[&str] = &[".git", ".hg", ".svn", ".jj", "_darcs", ".bzr", ".fslckout"];

/// Name of the file with the settings of a project.
pub const PROJECT_FILE: &str = ".mesh.toml";

/// Time by which the clock of a file system may lag.
const FILE_CLOCK_LAG: Duration = Duration::from_millis(20);

/// Facts that all steps of a build share.
#[derive(Debug, Default)]
pub(super) struct Projects {
    /// The other project of each path, if it has one.
    owners: Mutex<HashMap<PathBuf, Option<PathBuf>>>,
    /// The first other project that a step has read, and the time of that.
    first_read: OnceLock<(PathBuf, SystemTime)>,
}

/// Returns the root of the project that a path without links belongs to, unless that is `project` or none.
/// A submodule without settings of its own is part of the project around it.
fn other_project(path: &Path, project: &Path) -> Option<PathBuf> {
    let mut inner = path.ancestors().take_while(|it| *it != project);
    inner.find(|it| is_other_root(it, project)).map(Path::to_owned)
}

/// Returns the root of another project that a path without links belongs to, or that lies below it.
pub fn other_project_at_or_below(path: &Path, project: &Path) -> Option<PathBuf> {
    other_project(path, project).or_else(|| {
        let mut left = vec![path.to_owned()];
        while let Some(directory) = left.pop() {
            if directory != project && is_other_root(&directory, project) {
                return Some(directory);
            }
            let entries = directory.read_dir().into_iter().flatten().flatten();
            let inner = entries.filter(|entry| entry.file_type().is_ok_and(|it| it.is_dir()));
            left.extend(inner.map(|entry| entry.path()));
        }
        None
    })
}

fn is_other_root(directory: &Path, project: &Path) -> bool {
    let has = |name: &&str| directory.join(name).exists();
    has(&PROJECT_FILE) || !directory.starts_with(project) && VERSION_CONTROL.iter().any(has)
}

/// Rejects a call whose arguments name a path in another project. This comes first, because a call that runs locally
/// for any other reason leaves outputs too.
pub(crate) fn check_arguments(context: &Context<'_>) -> PlanResult<()> {
    let call = context.call;
    // An option such as `-I` may precede the path.
    let words = call
        .arguments
        .iter()
        .skip(1)
        .filter_map(|it| it.get(if it.starts_with('-') { 2 } else { 0 }..));
    check_places(
        context,
        words.filter_map(|it| call.working_directory.join(it).canonicalize().ok()),
    )
}

/// Rejects a call that reads a file of another project, or one that may have been made from such a file.
pub(super) fn check_inputs(context: &Context<'_>) -> PlanResult<()> {
    let files = context
        .view
        .regular_files
        .keys()
        .filter(|path| !INSTALLED.iter().any(|it| path.starts_with(it)));
    let mut files = files.map(|it| Path::new(&**it));
    let trees = context.view.trees.keys().map(|it| Path::new(&**it));
    check_places(context, files.clone().filter_map(Path::parent).chain(trees).map(Path::to_owned))?;
    let Some((other, since)) = context.caches.projects.first_read.get() else { return Ok(()) };
    // The outputs of local calls are unknown, so any newer file may be one.
    match files
        .any(|file| file.metadata().and_then(|it| it.modified()).is_ok_and(|it| it >= *since))
    {
        true => Err(withheld(other)),
        false => Ok(()),
    }
}

fn check_places(
    context: &Context<'_>,
    mut places: impl Iterator<Item = PathBuf>,
) -> PlanResult<()> {
    let (audience, known) = (&context.rule.audience, &context.caches.projects);
    // Steps in other directories go only to trusted members.
    let directory = || context.call.working_directory.canonicalize().unwrap_or_default();
    if !audience.has_volunteers || !directory().starts_with(&audience.project) {
        return Ok(());
    }
    let other = places.find_map(|place| {
        let mut owners = known.owners.lock();
        owners
            .entry(place)
            .or_insert_with_key(|place| other_project(place, &audience.project))
            .clone()
    });
    let Some(other) = other else { return Ok(()) };
    known.first_read.get_or_init(|| (other.clone(), SystemTime::now() - FILE_CLOCK_LAG));
    Err(withheld(&other))
}

fn withheld(other: &Path) -> FrontendError {
    LocalReason::Withheld(Withheld::Project(other.to_owned())).into()
}
