//! Finds results by their runs, outputs and inputs, so that revoking some does not read all.
//!
//! A record with its topics follows each result. Until then, the index lists the result as unfiled: so is one that was
//! stored without topics, until the first search.

use std::collections::BTreeSet;
use std::fs::OpenOptions;
use std::io::Read;
use std::os::unix::fs::OpenOptionsExt;

use mesh_protocol::codec::Message as _;
use mesh_protocol::limits;
use mesh_protocol::name::ThunkName;
use mesh_protocol::relocation::common_root;
use mesh_protocol::thunk::{Reduction, Thunk};
use mesh_protocol::wire::copies::RunMark;

use super::log::record::Kind;
use super::tables::{self, TOPIC_BYTES, Table, key_of};
use crate::Store;
use crate::error::StoreError;

/// A property that several results may share. Outputs and inputs count if the store had the thunk when it got the result.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Topic<'a> {
    /// The run that has made them, which is the same under all names of a result.
    Run(RunMark),
    /// The path of an output in a checkout.
    Output(&'a str),
    /// A thunk whose outputs they name as inputs.
    Input(ThunkName),
}

type Hash = [u8; TOPIC_BYTES];

impl Topic<'_> {
    fn hash(self) -> Hash {
        let bytes = match self {
            Self::Run(run) => [b"r", &run.0[..]].concat(),
            Self::Output(path) => [b"o", path.as_bytes()].concat(),
            Self::Input(thunk) => [b"i", &key_of(thunk.digest())[..]].concat(),
        };
        let hash = blake3::hash(&bytes);
        std::array::from_fn(|at| hash.as_bytes()[at])
    }

    /// Returns the thunks whose results have this topic.
    pub fn thunks_in(self, store: &Store) -> Result<BTreeSet<ThunkName>, StoreError> {
        let (memo, hash, mut found) = (&store.inner().memo, self.hash(), BTreeSet::new());
        memo.for_each(Table::Unfiled, &mut |entry| {
            let result = entry.reduction()?.filter(|it| file(store, it).contains(&hash));
            found.extend(result.map(|it| it.thunk));
            Ok(())
        })?;
        for entry in memo.find(Table::ByTopic, &hash)? {
            let Some(thunk) = entry.read(|it| Some(ThunkName(it.digest)))? else { continue };
            // An entry stays until the next compaction, also if its thunk has run again.
            let is_current = |result: &Reduction| match self {
                Self::Run(run) => RunMark::of(result) == Some(run),
                _ => true,
            };
            found.extend(memo.reduction(thunk)?.filter(is_current).map(|it| it.thunk));
        }
        Ok(found)
    }
}

/// Records the topics of a result, and returns them.
pub(crate) fn file(store: &Store, result: &Reduction) -> BTreeSet<Hash> {
    let mut all = BTreeSet::from_iter(RunMark::of(result).map(|run| Topic::Run(run).hash()));
    if let Some(thunk) = peek_thunk(store, result.thunk) {
        let paths = thunk.spec().outputs.values().map(|it| it.path.as_str());
        all.extend(
            paths.filter(|it| !it.starts_with(common_root())).map(|it| Topic::Output(it).hash()),
        );
        all.extend(thunk.dependencies().iter().map(|it| Topic::Input(it.thunk).hash()));
    }
    let (name, hashes) = (result.thunk.digest(), Vec::from_iter(all.iter().flatten().copied()));
    if hashes.len() as u64 <= limits::REDUCTION_BYTES {
        // Otherwise, and after an error, the result stays unfiled.
        let _ = store.append(
            Kind::Entry,
            name,
            &tables::entry(Table::Topics, &key_of(name), &[], &hashes),
        );
    }
    all
}

/// Returns a thunk without marking it as used. `None` if it is missing or damaged.
fn peek_thunk(store: &Store, name: ThunkName) -> Option<Thunk> {
    let mut options = OpenOptions::new();
    options.read(true).custom_flags(libc::O_NOATIME | libc::O_NONBLOCK | libc::O_NOFOLLOW);
    let mut bytes = Vec::new();
    let file = options.open(store.inner().layout.blob(name.digest())).ok()?;
    file.take(limits::THUNK_BYTES).read_to_end(&mut bytes).ok()?;
    Thunk::decode(&bytes).ok()
}
