//! Creates manifests, and compares them with this machine.

use std::path::Path;

use mesh_protocol::name::Digest;
use mesh_protocol::thunk::Usage;
use mesh_store::{BuildError, Store};

use super::check::{Tolerance, compare};
use crate::formats::objects::{put_observed, read_observed};
use crate::model::change::{Change, Changes};
use crate::model::footprint::{Footprint, Use};
use crate::model::manifest::Manifest;
use crate::model::observation::Observations;
use crate::model::observed::Observed;
use crate::model::system;

impl Manifest {
    /// Creates a manifest, and stores the part about the system.
    pub(crate) fn new(
        store: &Store,
        Observed { seen, facts }: Observed,
        changes: Changes,
        [stdout, stderr]: [Digest; 2],
        (input_end, code): (Option<u64>, u8),
        usage: Usage,
    ) -> Result<Self, BuildError> {
        // What different commands read there is mostly the same, so it is stored once.
        let (system, seen): (Observations, _) =
            seen.into_iter().partition(|(path, _)| system::owns(path.as_ref()));
        let system = put_observed(store, &system.into())?;
        let observed = Observed { seen, facts };
        Ok(Self { system, observed, changes, stdout, stderr, input_end, code, usage })
    }

    /// Returns the paths that the command used.
    pub(crate) fn footprint(&self, store: &Store) -> Footprint {
        let system = read_observed(store, self.system);
        let seen = self.observed.seen.iter().chain(system.iter().flat_map(|it| &it.seen));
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

    /// Returns its facts and all its observations, unless the store has lost some.
    pub(crate) fn all_observed(&self, store: &Store) -> Option<Observed> {
        let mut all = self.observed.clone();
        all.seen.append(&mut read_observed(store, self.system)?.seen);
        Some(all)
    }

    /// Returns true if the command would see the same now, and everything that it made is in the store.
    pub(crate) fn holds(&self, store: &Store) -> bool {
        let holds = |observed: &Observed| compare(observed, store, Tolerance::OfCommand).is_ok();
        let is_there = |change: &Change| match change {
            Change::File { content, .. } => store.contains(*content),
            _ => true,
        };
        holds(&self.observed)
            && self.changes.values().all(is_there)
            && store.contains(self.stdout)
            && store.contains(self.stderr)
            && read_observed(store, self.system).is_some_and(|system| holds(&system))
    }
}
