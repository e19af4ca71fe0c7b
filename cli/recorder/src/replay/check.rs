//! The check for reuse on this machine: a run holds if it would observe the same now.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::path::{Path, PathBuf};

use mesh_protocol::name::Digest;
use mesh_store::Store;
use thiserror::Error;

use crate::model::code::UsedCode;
use crate::model::fact::{Fact, Facts};
use crate::model::listing::{digest_of, entries_of};
use crate::model::observation::{Contents, Observation};
use crate::model::observed::Observed;
use crate::model::system::{PYTHON_CACHE, is_python_cache, is_source};

/// Reason why the inputs of a run no longer hold.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Error)]
#[non_exhaustive]
pub enum ChangedInput {
    /// Nothing was at this path.
    #[error("{0} is new")]
    New(PathBuf),
    /// Nothing is at this path now.
    #[error("{0} was removed")]
    Removed(PathBuf),
    /// A listed directory has other names.
    #[error("{0} has other entries")]
    Entries(PathBuf),
    /// A file has another content, or other metadata.
    #[error("{0} has changed")]
    Content(PathBuf),
    /// The user could reach this path either then or now.
    #[error("{0} is in a directory with other permissions")]
    Permissions(PathBuf),
    /// They cannot be compared.
    #[error("the store no longer has the list of inputs")]
    Unknown,
    /// The test has written or removed this file.
    #[error("{0} is not as the test has left it")]
    Output(PathBuf),
    /// The date is an input of the test, and it always changes.
    #[error("{0} asks for the date")]
    Date(String),
}

/// The differences between one part of some inputs and the files of this machine.
#[derive(Debug)]
pub(super) struct Compared {
    /// Sources that have this other content, and are the same otherwise.
    pub(super) edited: BTreeMap<PathBuf, Digest>,
    pub(super) code: UsedCode,
    /// A reason to run that is no change of a file which the test has used.
    pub(super) other: Option<ChangedInput>,
}

/// Differences that a run may have survived.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Tolerance {
    /// None, because its changes are repeated, and these include the caches of Python.
    OfCommand,
    /// Those in the caches of Python, and edits of sources. The caller finds out whether it has used the edited code.
    OfTest,
}

/// Compares what a run has observed with this machine. Fails with the first difference that is not tolerated.
pub(super) fn compare(
    Observed { seen, facts }: &Observed,
    store: &Store,
    tolerance: Tolerance,
) -> Result<Compared, ChangedInput> {
    let mut edited = BTreeMap::new();
    let is_test = tolerance == Tolerance::OfTest;
    for (path, seen) in seen.iter().map(|(path, seen)| (Path::new(path), seen)) {
        if is_test && is_python_cache(path)
            || seen.holds(path, store)
            || is_test && has_only_new_cache(path, seen)
        {
            continue;
        }
        let is_edit = is_test && is_source(path) && seen.holds_but_for_content(path);
        let content = is_edit.then(|| store.digest(path)).flatten();
        edited.insert(path.into(), content.ok_or_else(|| change_at(path, seen))?);
    }
    let other = facts.iter().filter(|_| is_test).find_map(|fact| reason_in(fact, facts, store));
    Ok(Compared { edited, code: UsedCode::of(facts), other })
}

fn reason_in(fact: &Fact, all: &Facts, store: &Store) -> Option<ChangedInput> {
    match fact {
        Fact::Date(code) => Some(ChangedInput::Date(code.clone())),
        Fact::Wrote(file) | Fact::Left(file, _) => {
            let now = file.is_file().then(|| store.digest(file)).flatten();
            let is_kept = all.contains(&Fact::Left(file.clone(), now));
            (!is_kept).then(|| ChangedInput::Output(file.clone()))
        }
        _ => None,
    }
}

fn change_at(path: &Path, seen: &Observation) -> ChangedInput {
    let change = match seen {
        _ if [seen, &Observation::of(path)].contains(&&Observation::DENIED) => {
            ChangedInput::Permissions
        }
        Observation::Absent => ChangedInput::New,
        _ if path.symlink_metadata().is_err() => ChangedInput::Removed,
        Observation::Entry { content: Some(_), .. } if path.is_dir() => ChangedInput::Entries,
        _ => ChangedInput::Content,
    };
    change(path.into())
}

/// Returns true for a listed directory to which Python has added its cache.
fn has_only_new_cache(directory: &Path, seen: &Observation) -> bool {
    let Observation::Entry { content: Some(listing), .. } = seen else { return false };
    entries_of(directory).is_ok_and(|mut entries| {
        entries.remove(OsStr::new(PYTHON_CACHE)).is_some() && digest_of(&entries) == *listing
    })
}
