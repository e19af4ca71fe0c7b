//! The watched command that has made a file, for `mesh explain` and `mesh forget`.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use mesh_protocol::codec::{self, Format};
use mesh_protocol::name::{Digest, ThunkName};
use mesh_store::{BuildError, Store};
use serde::{Deserialize, Serialize};

use super::declarations::Declarations;
use super::memo::Manifests;
use crate::formats::objects::{internal, read_object};
use crate::model::change::Change;
use crate::model::command::RecordedCommand;
use crate::model::fact::Fact;
use crate::model::manifest::Manifest;
use crate::model::observation::{Contents, Observation};
use crate::model::reuse_reason::ReuseReason;
use crate::model::system;

const MAKER: Format = Format { magic: *b"\x89MMAKER\x01", bytes_max: 64 << 20 };

/// Maximum number of files of one result that lead to their command.
const FILES_MAX: usize = 4096;

/// Way in which a command got its result.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Source {
    /// It ran. The sentence says why no result of the team applied, or why its own is not shared.
    Ran(Option<String>),
    /// The memo had the result.
    Memo,
    /// The member with this name had published the result.
    Team(String),
}

/// The last watched command that has made a file.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Maker {
    /// Its program and arguments.
    pub words: Vec<OsString>,
    /// Its working directory.
    #[serde(with = "crate::model::path_bytes")]
    pub directory: PathBuf,
    /// Origin of its result.
    pub source: Source,
    key: Digest,
    /// Its shared key.
    shared: Option<ThunkName>,
}

/// The results of a [`Maker`], compared with each other and with this machine.
#[derive(Clone, Debug, Default)]
pub struct Assessment {
    /// True if the file has the content that one of them gave it.
    pub has_made_content: bool,
    /// True if the next call would reuse one.
    pub is_current: bool,
    /// Reason for which it would.
    pub reason: Option<ReuseReason>,
    /// True if the inputs of one hold.
    pub has_same_inputs: bool,
    /// Inputs of the latest result that are different now.
    pub changed: Vec<PathBuf>,
    /// Inputs in which the latest result differs from the one before, if there is one.
    pub differences: Option<Vec<PathBuf>>,
}

impl Maker {
    /// Notes that a command has made the files of a result.
    pub(crate) fn note(
        store: &Store,
        command: &RecordedCommand,
        key: Digest,
        shared: Option<ThunkName>,
        manifest: &Manifest,
        source: Source,
    ) -> Result<(), BuildError> {
        let made = manifest.changes.iter().filter(|(_, change)| **change != Change::Removed);
        let made = made.map(|(path, _)| Path::new(path)).filter(|it| !system::is_python_cache(it));
        let mut made = made.take(FILES_MAX).peekable();
        if made.peek().is_some() {
            let words = command.words.clone();
            let maker = Self { words, directory: command.directory.clone(), source, key, shared };
            let maker = store.put_bytes(&codec::encode(MAKER, &maker).map_err(internal)?)?;
            made.for_each(|file| store.runs().set_maker(file, maker));
        }
        Ok(())
    }

    /// Returns the last watched command that has made a file, whose path has no links.
    pub(crate) fn of(store: &Store, file: &Path) -> Option<Self> {
        read_object(store, MAKER, store.runs().maker(file)?)
    }

    /// Compares its results with each other, and with a file that it has made.
    pub(crate) fn assessment(
        &self,
        store: &Store,
        manifests: &Manifests,
        file: &Path,
        repeatable: &[String],
    ) -> Assessment {
        let all = Vec::from_iter(manifests.all(store, self.key));
        let inputs = |at: usize| {
            let mut seen = all.get(at)?.all_observed(store)?.seen;
            seen.retain(|path, _| !system::is_python_cache(path.as_ref()));
            Some(seen)
        };
        let Some(latest) = inputs(0) else { return Assessment::default() };
        let changed = latest.iter().filter(|(path, seen)| !seen.holds(path.as_ref(), store));
        let differences = inputs(1).map(|earlier| {
            let differs = |(path, new): &(&OsString, &Observation)| {
                earlier.get(*path).is_some_and(|old| !old.is_like(new, path.as_ref()))
            };
            latest.iter().filter(differs).map(|(path, _)| path.into()).collect()
        });
        let now = file.is_file().then(|| Contents::digest(store, file)).flatten();
        let mut made = all.iter().filter_map(|it| it.changes.get(file.as_os_str()));
        let holding = all.iter().find(|manifest| manifest.holds(store));
        let reason = holding.map(|it| &it.observed.facts).and_then(|facts| {
            let has_command = facts.contains(&Fact::Declared);
            Declarations { has_command, programs: repeatable }.reason(facts).ok()
        });
        Assessment {
            has_made_content: made.any(|change| change.content() == now),
            is_current: reason.is_some(),
            reason,
            has_same_inputs: holding.is_some(),
            changed: changed.map(|(path, _)| path.into()).collect(),
            differences,
        }
    }

    /// Returns the names under which other members may have its results.
    pub fn names(&self, store: &Store) -> Vec<ThunkName> {
        Manifests::thunks(store, self.key).into_iter().chain(self.shared).collect()
    }

    /// Removes its results, so that its next call runs, whatever other members know. Returns their number.
    pub(crate) fn forget(&self, store: &Store, manifests: &Manifests) -> Result<usize, BuildError> {
        self.shared.iter().try_for_each(|name| store.forget(*name))?;
        manifests.forget(store, self.key)
    }
}
