//! The watched command that has made a file, for `mesh explain` and `mesh forget`.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::path::{Path, PathBuf};

use mesh_protocol::codec::{self, Format};
use mesh_protocol::name::{Digest, ThunkName};
use serde::{Deserialize, Serialize};

use crate::changes::Change;
use crate::manifest::{Manifest, internal, read};
use crate::observation::{Contents, Observation};
use crate::recorder::Lookup;
use crate::{BuildError, Recorder, system, team};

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
    pub directory: PathBuf,
    /// Origin of its result.
    pub source: Source,
    key: Digest,
    /// Its shared key.
    shared: Option<ThunkName>,
}

/// The results of a [`Maker`], compared with each other and with this machine.
#[derive(Clone, Debug, Default)]
pub struct Standing {
    /// True if the file has the content that one of them gave it.
    pub has_made_content: bool,
    /// True if the next call would reuse one.
    pub is_current: bool,
    /// Inputs of the latest result that are different now.
    pub changed: Vec<PathBuf>,
    /// Inputs in which the latest result differs from the one before, if there is one.
    pub differences: Option<Vec<PathBuf>>,
}

impl Recorder {
    /// Notes that a command has made the files of a result.
    pub(crate) fn note_maker(
        &self,
        lookup: &Lookup<'_>,
        manifest: &Manifest,
        source: Source,
    ) -> Result<(), BuildError> {
        let made = manifest.changes.iter().filter(|(_, change)| **change != Change::Removed);
        let made = made.map(|(path, _)| Path::new(path)).filter(|it| !system::is_python_cache(it));
        let mut made = made.take(FILES_MAX).peekable();
        if made.peek().is_some() {
            let (words, directory) =
                (lookup.command.words.clone(), lookup.command.directory.clone());
            let (key, shared) = (lookup.key, lookup.shared().map(|it| it.name));
            let maker = Maker { words, directory, source, key, shared };
            let maker = self.store.put_bytes(&codec::encode(MAKER, &maker).map_err(internal)?)?;
            made.for_each(|file| self.store.set_maker(file, maker));
        }
        Ok(())
    }

    /// Returns the last watched command that has made a file, whose path has no links.
    pub fn maker_of(&self, file: &Path) -> Option<Maker> {
        read(&self.store, MAKER, self.store.maker(file)?)
    }

    /// Compares the results of the command that has made a file.
    pub fn standing(&self, maker: &Maker, file: &Path) -> Standing {
        let all = Vec::from_iter(self.manifests.all(&self.store, maker.key));
        let inputs = |at: usize| {
            let mut seen = all.get(at)?.observations(&self.store)?;
            seen.retain(|path, _| {
                !team::is_mark(path.as_ref()) && !system::is_python_cache(path.as_ref())
            });
            Some(seen)
        };
        let Some(latest) = inputs(0) else { return Standing::default() };
        let changed = latest.iter().filter(|(path, seen)| !seen.holds(path.as_ref(), &self.store));
        let differences = inputs(1).map(|earlier| {
            let differs = |(path, new): &(&OsString, &Observation)| {
                earlier.get(*path).is_some_and(|old| !old.is_like(new, path.as_ref()))
            };
            latest.iter().filter(differs).map(|(path, _)| path.into()).collect()
        });
        let now = file.is_file().then(|| Contents::digest(&self.store, file)).flatten();
        let mut made = all.iter().filter_map(|it| it.changes.get(file.as_os_str()));
        Standing {
            has_made_content: made.any(|change| change.content() == now),
            is_current: all.iter().any(|manifest| manifest.holds(&self.store)),
            changed: changed.map(|(path, _)| path.into()).collect(),
            differences,
        }
    }

    /// Removes the results of a command, so that its next call runs, whatever other members know. Returns their number.
    pub fn forget(&self, maker: &Maker) -> Result<usize, BuildError> {
        maker.shared.iter().try_for_each(|name| self.store.forget(*name))?;
        self.manifests.forget(&self.store, maker.key)
    }

    /// Returns the paths that the results of a command have changed.
    pub(crate) fn changed_by(&self, key: Digest) -> BTreeSet<PathBuf> {
        let all = self.manifests.all(&self.store, key);
        all.flat_map(|manifest| manifest.changes.into_keys()).map(PathBuf::from).collect()
    }
}
