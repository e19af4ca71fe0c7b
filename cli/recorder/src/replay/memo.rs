//! Earlier results of commands. A manifest is an object of the store, whose memo lists those of each command.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use mesh_protocol::codec::{self, Format};
use mesh_protocol::disclosure::{Environment, is_of_session};
use mesh_protocol::name::{Digest, ThunkName};
use mesh_store::{BuildError, Store};
use parking_lot::Mutex;

use super::key::Keys;
use super::variables::{ChangedVariables, VariableFingerprints, are_reads_seen};
use crate::formats::objects::{encode_manifest, internal, read_manifest, read_object};
use crate::model::fact::Fact;
use crate::model::manifest::Manifest;
use crate::model::system::is_python_cache;

const FINGERPRINTS: Format = Format { magic: *b"\x89MVARS\0\x01", bytes_max: 16 << 20 };

/// The manifests of all commands.
#[derive(Clone, Debug)]
pub(crate) struct Manifests {
    home: PathBuf,
    /// The last difference between two environments. The commands of a batch have the same one, and the same programs.
    changed: Arc<Mutex<ChangedVariables>>,
}

impl Manifests {
    pub(crate) fn new(home: &Path) -> Self {
        Self { home: home.to_owned(), changed: Arc::default() }
    }

    /// Returns the earlier result of a command that it would have again, perhaps with other values of variables that
    /// it did not read.
    pub(crate) fn find(
        &self,
        store: &Store,
        keys: Keys,
        environment: &Environment,
    ) -> Option<Manifest> {
        let now = VariableFingerprints::of(environment);
        let is_alike = |manifest: &Manifest, has_whole_key: bool| {
            // A result without its environment, such as one of the team, had no variables of the session.
            let earlier = match manifest.environment() {
                Some((_, values)) => read_object(store, FINGERPRINTS, values)?,
                None => VariableFingerprints::default(),
            };
            let mut changed = now.since(&earlier);
            changed.names.retain(|name| !has_whole_key || is_of_session(name));
            if changed.names.is_empty() {
                return Some(true);
            }
            let mut known = self.changed.lock();
            if known.names != changed.names {
                *known = changed;
            }
            Some(known.are_unread_in(&manifest.all_observed(store)?))
        };
        let holds =
            |it: &Manifest, is_whole| it.holds(store) && is_alike(it, is_whole) == Some(true);
        self.all(store, keys.whole).find(|it| holds(it, true)).or_else(|| {
            let names = store.runs().results(keys.bare).into_iter();
            let mut found =
                names.filter_map(|it| read_manifest(store, it)).find(|it| holds(it, false))?;
            self.add(store, keys.whole, &mut found).ok().map(|()| found)
        })
    }

    /// Notes the environment in a new result. If its reads of variables were seen, [`Self::add`] also lists it under
    /// the key `bare`.
    pub(crate) fn note_environment(
        store: &Store,
        manifest: &mut Manifest,
        environment: &Environment,
        bare: Digest,
    ) -> Result<(), BuildError> {
        let facts = &mut manifest.observed.facts;
        // Another member may have reported one.
        facts.retain(|fact| !matches!(fact, Fact::Environment(..)));
        let values = codec::encode(FINGERPRINTS, &VariableFingerprints::of(environment));
        facts.insert(Fact::Environment(bare, store.put_bytes(&values.map_err(internal)?)?));
        Ok(())
    }

    /// Returns the earlier results of a command, the latest first.
    pub(crate) fn all(&self, store: &Store, command: Digest) -> impl Iterator<Item = Manifest> {
        let names = Some(store.runs().results(command)).filter(|names| !names.is_empty());
        let names = names.unwrap_or_else(|| super::migrate::manifests_of(&self.home, command));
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
        let mut known =
            store.runs().results(command).into_iter().filter_map(|it| read_manifest(store, it));
        if let Some(same) = known.find(|it| it.is_same_run(manifest)) {
            manifest.usage = same.usage;
        }
        let name = store.put_bytes(&encode_manifest(manifest)?)?;
        if let Some((bare, _)) = manifest.environment()
            && are_reads_seen(&manifest.observed.facts)
        {
            store.runs().add_result(bare, name)?;
        }
        Ok(store.runs().add_result(command, name)?)
    }

    /// Notes a thunk as which a command has run on another member.
    pub(crate) fn add_thunk(
        store: &Store,
        command: Digest,
        thunk: ThunkName,
    ) -> Result<(), BuildError> {
        Ok(store.runs().add_result(key_of("thunks", command), thunk.digest())?)
    }

    /// Returns the latest of those thunks.
    pub(crate) fn thunks(store: &Store, command: Digest) -> Vec<ThunkName> {
        store.runs().results(key_of("thunks", command)).into_iter().map(ThunkName).collect()
    }

    /// Removes the results of a command, once for each time at which the team has withdrawn them.
    pub(crate) fn follow_withdrawal(
        &self,
        store: &Store,
        command: Digest,
        at_s: Option<u64>,
    ) -> Result<(), BuildError> {
        let Some(at_s) = at_s else { return Ok(()) };
        let (key, time) = (key_of("withdrawn", command), store.put_bytes(&at_s.to_le_bytes())?);
        if store.runs().results(key) != [time] {
            self.forget(store, command)?;
            store.runs().set_results(key, &[time])?;
        }
        Ok(())
    }

    /// Makes the result of another member the latest one of a command, in this [state](mesh_store::Trust::state) of trust.
    pub(crate) fn adopt(
        &self,
        store: &Store,
        (command, trust): (Digest, Digest),
        manifest: &mut Manifest,
    ) -> Result<(), BuildError> {
        store.runs().set_results(key_of("adopted", command), &[store.put_bytes(&trust.sha256)?])?;
        self.add(store, command, manifest)
    }

    /// Removes the results of a command if one is from another member, and the trust has changed since. The team then
    /// provides those that still count.
    pub(crate) fn follow_trust(
        &self,
        store: &Store,
        command: Digest,
        trust: impl Fn() -> Digest,
    ) -> Result<(), BuildError> {
        let key = key_of("adopted", command);
        if store.runs().results(key).iter().any(|known| *known != Digest::of(&trust().sha256)) {
            self.forget(store, command)?;
            store.runs().set_results(key, &[])?;
        }
        Ok(())
    }

    /// Removes the results of a command and of its thunks, and returns the number of its own.
    pub(crate) fn forget(&self, store: &Store, command: Digest) -> Result<usize, BuildError> {
        Self::thunks(store, command)
            .into_iter()
            .try_for_each(|thunk| store.copies().set_aside(thunk))?;
        let all = Vec::from_iter(self.all(store, command));
        let bare = all.iter().find_map(Manifest::environment).map(|(bare, _)| bare);
        for key in bare.into_iter().chain([command]) {
            // The empty object is no manifest. It hides a list that is not migrated.
            store.runs().set_results(key, &[store.put_bytes(&[])?])?;
        }
        Ok(all.len())
    }
}

/// Returns the key of another list that belongs to a command.
fn key_of(list: &str, command: Digest) -> Digest {
    Digest::of(&[list.as_bytes(), &command.sha256].concat())
}

impl Manifest {
    /// Returns true if another result has the same exit status, streams and files.
    pub(crate) fn agrees_with(&self, other: &Self) -> bool {
        let of = |it: &Self| {
            let changes = it.changes.iter().filter(|(path, _)| !is_python_cache(path.as_ref()));
            let files =
                Vec::from_iter(changes.map(|(path, change)| (path.clone(), change.content())));
            (it.code, it.stdout, it.stderr, files)
        };
        of(self) == of(other)
    }

    /// Returns true if another result differs at most in its usage.
    fn is_same_run(&self, other: &Self) -> bool {
        (self.system, self.input_end, &self.changes, &self.observed)
            == (other.system, other.input_end, &other.changes, &other.observed)
            && self.agrees_with(other)
    }

    /// Returns the key of its command without an environment, and the fingerprints of that, if they are noted.
    fn environment(&self) -> Option<(Digest, Digest)> {
        self.observed.facts.iter().find_map(|fact| match fact {
            Fact::Environment(bare, values) => Some((*bare, *values)),
            _ => None,
        })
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
