//! Earlier results of commands, each with everything that it depends on.
//!
//! A manifest is an object of the store, whose memo lists those of each command.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};

use mesh_protocol::codec::{self, Format};
use mesh_protocol::name::Digest;
use mesh_protocol::thunk::Usage;
use mesh_store::{Store, files};
use serde::{Deserialize, Serialize};

use super::changes::{Change, Changes};
use super::elsewhere::{Footprint, Use};
use super::observation::Observation;
use super::system;
use crate::usage::{decode_usage, encode_usage};
use crate::{BuildError, ErrorKind};

/// Maximum size of a manifest.
const MANIFEST_BYTES_MAX: u64 = 64 << 20;

const MANIFEST: Format = Format { magic: *b"\x89MMANIF\x02", bytes_max: MANIFEST_BYTES_MAX };
const OBSERVATIONS: Format = Format { magic: *b"\x89MSEEN\0\x01", bytes_max: MANIFEST_BYTES_MAX };
const NAMES: Format = Format { magic: *b"\x89MNAMES\x01", bytes_max: 4096 };

/// Observations of a command, by path.
pub(super) type Observations = BTreeMap<OsString, Observation>;

/// One result of a command.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct Manifest {
    /// Digest of its observations in the directories of the system.
    system: Digest,
    /// Its other observations.
    seen: Observations,
    /// Its changes to files.
    pub(super) changes: Changes,
    /// Its standard output.
    pub(super) stdout: Digest,
    /// Its standard error.
    pub(super) stderr: Digest,
    /// Position of standard input in its file at the end.
    pub(super) input_end: Option<u64>,
    /// Its exit status.
    pub(super) code: u8,
}

impl Manifest {
    /// Creates a manifest, and stores the part about the system.
    pub(super) fn new(
        store: &Store,
        seen: BTreeMap<PathBuf, Observation>,
        changes: Changes,
        [stdout, stderr]: [Digest; 2],
        (input_end, code): (Option<u64>, u8),
    ) -> Result<Self, BuildError> {
        // What different commands read there is mostly the same, so it is stored once.
        let (system, seen): (BTreeMap<_, _>, BTreeMap<_, _>) =
            seen.into_iter().partition(|(path, _)| system::owns(path));
        let by_name = |seen: BTreeMap<PathBuf, Observation>| -> Observations {
            seen.into_iter().map(|(path, seen)| (path.into(), seen)).collect()
        };
        let system = put_observations(store, &by_name(system))?;
        Ok(Self { system, seen: by_name(seen), changes, stdout, stderr, input_end, code })
    }

    pub(super) fn with_usage(mut self, usage: Usage) -> Self {
        self.seen.insert(encode_usage(usage), Observation::Absent);
        self
    }

    /// Returns the usage of the run that made it.
    pub(super) fn usage(&self) -> Usage {
        self.seen.keys().find_map(|path| decode_usage(path.as_encoded_bytes())).unwrap_or_default()
    }

    /// Returns the paths that the command used.
    pub(super) fn footprint(&self, store: &Store) -> Footprint {
        let system = read_observations(store, self.system);
        let seen = self.seen.iter().chain(system.iter().flatten());
        let seen = seen.filter(|(path, _)| !crate::team::is_mark(path.as_ref()));
        let mut footprint: Footprint =
            seen.map(|(path, seen)| (path.into(), seen.use_made())).collect();
        for path in self.changes.keys().map(Path::new) {
            let used = match footprint.get(path) {
                // The next command finds it there.
                _ if system::is_python_cache(path) => Use::Read,
                Some(Use::Read) => Use::Changed,
                _ => Use::Written,
            };
            footprint.insert(path.into(), used);
        }
        footprint
    }

    /// Returns all its observations, unless the store has lost some.
    pub(super) fn observations(&self, store: &Store) -> Option<Observations> {
        let mut all = read_observations(store, self.system)?;
        all.extend(self.seen.clone());
        Some(all)
    }

    /// Returns true if the command would see the same now, and everything that it made is in the store.
    pub(super) fn holds(&self, store: &Store) -> bool {
        let holds = |seen: &Observations| {
            seen.iter().all(|(path, observation)| observation.holds(Path::new(path), store))
        };
        let is_there = |change: &Change| match change {
            Change::File { content, .. } => store.contains(*content),
            _ => true,
        };
        holds(&self.seen)
            && self.changes.values().all(is_there)
            && store.contains(self.stdout)
            && store.contains(self.stderr)
            && read_observations(store, self.system).is_some_and(|system| holds(&system))
    }
}

pub(super) fn put_observations(store: &Store, seen: &Observations) -> Result<Digest, BuildError> {
    Ok(store.put_bytes(&codec::encode(OBSERVATIONS, seen).map_err(internal)?)?)
}

pub(super) fn read_observations(store: &Store, digest: Digest) -> Option<Observations> {
    read(store, OBSERVATIONS, digest)
}

pub(super) fn internal(error: codec::CodecError) -> BuildError {
    BuildError::new(ErrorKind::Internal, error)
}

pub(super) fn read<T: Serialize + serde::de::DeserializeOwned>(
    store: &Store,
    format: Format,
    digest: Digest,
) -> Option<T> {
    let bytes = store.read(digest, MANIFEST_BYTES_MAX).ok()?;
    codec::decode(format, &bytes).ok()
}

/// The manifests of all commands.
#[derive(Clone, Debug)]
pub(super) struct Manifests {
    /// Directory in which release 0.1.0 listed the manifests of each command. It is only read.
    released: PathBuf,
}

impl Manifests {
    pub(super) fn new(home: &Path) -> Self {
        Self { released: home.join("commands") }
    }

    /// Returns the earlier result of a command that it would have again.
    pub(super) fn find(&self, store: &Store, command: Digest) -> Option<Manifest> {
        self.all(store, command).find(|manifest| manifest.holds(store))
    }

    /// Returns the earlier results of a command, the latest first.
    pub(super) fn all(&self, store: &Store, command: Digest) -> impl Iterator<Item = Manifest> {
        let names = Some(store.results(command)).filter(|names| !names.is_empty());
        let names = names.unwrap_or_else(|| self.released_names(command));
        names.into_iter().filter_map(|name| read(store, MANIFEST, name))
    }

    /// Makes a result the latest one of a command.
    pub(super) fn add(
        &self,
        store: &Store,
        command: Digest,
        manifest: &Manifest,
    ) -> Result<(), BuildError> {
        let name = store.put_bytes(&codec::encode(MANIFEST, manifest).map_err(internal)?)?;
        Ok(store.add_result(command, name)?)
    }

    /// Removes the results of a command, and returns their number.
    pub(super) fn forget(&self, store: &Store, command: Digest) -> Result<usize, BuildError> {
        let count = self.all(store, command).count();
        // The empty object is no manifest. It hides the list of release 0.1.0.
        store.set_results(command, &[store.put_bytes(&[])?])?;
        Ok(count)
    }

    fn released_names(&self, command: Digest) -> Vec<Digest> {
        let name = command.hex();
        let path = self.released.join(&name[..2]).join(&name[2..]);
        let bytes = files::read(&path, NAMES.bytes_max).unwrap_or_default();
        codec::decode(NAMES, &bytes).unwrap_or_default()
    }
}
