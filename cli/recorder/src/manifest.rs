//! Earlier results of commands, each with everything that it depends on.
//!
//! A manifest is an object of the store, so that garbage collection removes it like any other. A small file for
//! each command names its manifests. Nothing depends on these files: without them, commands run again.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};

use mesh_protocol::codec::{self, Format};
use mesh_protocol::name::Digest;
use mesh_store::{Store, files};
use serde::{Deserialize, Serialize};

use super::changes::{Change, Changes};
use super::elsewhere::{Footprint, Use};
use super::observation::Observation;
use super::system;
use crate::error::{BuildError, ErrorKind};

/// Maximum size of a manifest.
const MANIFEST_BYTES_MAX: u64 = 64 << 20;

const MANIFEST: Format = Format { magic: *b"\x89MMANIF\x02", bytes_max: MANIFEST_BYTES_MAX };
const OBSERVATIONS: Format = Format { magic: *b"\x89MSEEN\0\x01", bytes_max: MANIFEST_BYTES_MAX };
const NAMES: Format = Format { magic: *b"\x89MNAMES\x01", bytes_max: 4096 };

/// Maximum number of manifests of one command.
const MANIFESTS_MAX: usize = 8;

/// Maximum number of commands whose key begins with the same byte.
const COMMANDS_MAX: usize = 512;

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

    /// Returns the paths that the command used.
    pub(super) fn footprint(&self, store: &Store) -> Footprint {
        let system = read_observations(store, self.system);
        let seen = self.seen.iter().chain(system.iter().flatten());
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

    /// Returns true if the command would see the same now, and everything that it made is in the store.
    fn holds(&self, store: &Store) -> bool {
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

fn internal(error: codec::CodecError) -> BuildError {
    BuildError::new(ErrorKind::Internal, error)
}

fn read<T: Serialize + serde::de::DeserializeOwned>(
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
    directory: PathBuf,
}

impl Manifests {
    pub(super) fn new(home: &Path) -> Self {
        Self { directory: home.join("commands") }
    }

    /// Returns the earlier result of a command that it would have again.
    pub(super) fn find(&self, store: &Store, command: Digest) -> Option<Manifest> {
        self.all(store, command).find(|manifest| manifest.holds(store))
    }

    /// Returns the earlier results of a command, the latest first.
    pub(super) fn all(&self, store: &Store, command: Digest) -> impl Iterator<Item = Manifest> {
        self.names(command).into_iter().filter_map(|name| read(store, MANIFEST, name))
    }

    /// Adds a result of a command, in place of its oldest one if there are too many.
    pub(super) fn add(
        &self,
        store: &Store,
        command: Digest,
        manifest: &Manifest,
    ) -> Result<(), BuildError> {
        let bytes = codec::encode(MANIFEST, manifest).map_err(internal)?;
        let name = store.put_bytes(&bytes)?;
        let mut names = self.names(command);
        names.retain(|known| *known != name);
        names.insert(0, name);
        names.truncate(MANIFESTS_MAX);
        let path = self.path(command);
        let directory = path.parent().unwrap_or(&self.directory);
        files::create_private_directory(directory).map_err(BuildError::io(directory))?;
        make_room(directory);
        let bytes = codec::encode(NAMES, &names).map_err(internal)?;
        let mut file =
            tempfile::NamedTempFile::new_in(directory).map_err(BuildError::io(directory))?;
        file.write_all(&bytes).map_err(BuildError::io(&path))?;
        file.persist(&path).map_err(|error| BuildError::io(&path)(error.error))?;
        Ok(())
    }

    fn names(&self, command: Digest) -> Vec<Digest> {
        let bytes = files::read(&self.path(command), NAMES.bytes_max).unwrap_or_default();
        codec::decode(NAMES, &bytes).unwrap_or_default()
    }

    fn path(&self, command: Digest) -> PathBuf {
        let name: String = command.sha256.iter().map(|byte| format!("{byte:02x}")).collect();
        let (directory, file) = name.split_at(2);
        self.directory.join(directory).join(file)
    }
}

/// Removes the older half of a full directory.
fn make_room(directory: &Path) {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let mut files: Vec<_> = entries
        .filter_map(|entry| Some((entry.metadata().ok()?.modified().ok()?, entry.path())))
        .collect();
    if files.len() >= COMMANDS_MAX {
        files.sort();
        for (_, path) in &files[..COMMANDS_MAX / 2] {
            // Another process may have removed it.
            let _ = fs::remove_file(path);
        }
    }
}
