//! Earlier results of commands. A manifest is an object of the store, whose memo lists those of each command.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use mesh_protocol::codec::{self, Format};
use mesh_protocol::name::Digest;
use mesh_store::{BuildError, Store, files};

use crate::formats::objects::{encode_manifest, read_manifest};
use crate::model::manifest::Manifest;

const NAMES: Format = Format { magic: *b"\x89MNAMES\x01", bytes_max: 4096 };

/// The manifests of all commands.
#[derive(Clone, Debug)]
pub(crate) struct Manifests {
    /// Directory in which release 0.1.0 listed the manifests of each command. It is only read.
    released: PathBuf,
}

impl Manifests {
    pub(crate) fn new(home: &Path) -> Self {
        Self { released: home.join("commands") }
    }

    /// Returns the earlier result of a command that it would have again.
    pub(crate) fn find(&self, store: &Store, command: Digest) -> Option<Manifest> {
        self.all(store, command).find(|manifest| manifest.holds(store))
    }

    /// Returns the earlier results of a command, the latest first.
    pub(crate) fn all(&self, store: &Store, command: Digest) -> impl Iterator<Item = Manifest> {
        let names = Some(store.results(command)).filter(|names| !names.is_empty());
        let names = names.unwrap_or_else(|| self.released_names(command));
        names.into_iter().filter_map(|name| read_manifest(store, name))
    }

    /// Returns the paths that the results of a command have changed.
    pub(crate) fn changed_by(&self, store: &Store, command: Digest) -> BTreeSet<PathBuf> {
        self.all(store, command)
            .flat_map(|manifest| manifest.changes.into_keys())
            .map(PathBuf::from)
            .collect()
    }

    /// Makes a result the latest one of a command. If it equals a known one, it gets the usage of that one, so that
    /// repeated runs do not evict other results.
    pub(crate) fn add(
        &self,
        store: &Store,
        command: Digest,
        manifest: &mut Manifest,
    ) -> Result<(), BuildError> {
        let mut bytes = encode_manifest(manifest)?;
        let length = bytes.len() as u64;
        for name in store.results(command).into_iter().filter(|name| name.length == length) {
            let Some(Manifest { usage, .. }) = read_manifest(store, name) else { continue };
            let with_that_usage = encode_manifest(&Manifest { usage, ..manifest.clone() })?;
            if Digest::of(&with_that_usage) == name {
                manifest.usage = usage;
                bytes = with_that_usage;
                break;
            }
        }
        Ok(store.add_result(command, store.put_bytes(&bytes)?)?)
    }

    /// Removes the results of a command, and returns their number.
    pub(crate) fn forget(&self, store: &Store, command: Digest) -> Result<usize, BuildError> {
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

#[cfg(test)]
mod tests {
    use mesh_protocol::thunk::Usage;
    use mesh_protocol::time::Span;
    use mesh_store::StoreOptions;

    use super::*;

    #[test]
    fn an_equal_result_is_listed_once_with_its_first_usage() {
        let home = tempfile::tempdir().unwrap();
        let store = Store::open(StoreOptions::new(home.path().join("store"))).unwrap();
        let manifests = Manifests::new(home.path());
        let key = Digest::of(b"command");
        for (code, seconds) in [(0, 1), (1, 20), (0, 300)] {
            let usage = Usage { cpu_time: Span::from_s(seconds), ..Usage::default() };
            let manifest = Manifest::new(
                &store,
                Default::default(),
                Default::default(),
                [key; 2],
                (None, code),
                usage,
            );
            manifests.add(&store, key, &mut manifest.unwrap()).unwrap();
        }
        let all = manifests.all(&store, key).map(|it| (it.code, it.usage.cpu_time.s()));
        assert_eq!(Vec::from_iter(all), [(0, 1), (1, 20)]);
    }
}
