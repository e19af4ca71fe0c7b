//! The file in which release 0.3.0 kept attestations and withdrawals, and its migration into the store.

use std::path::Path;

use mesh_protocol::codec::Message as _;
use mesh_protocol::limits;
use mesh_protocol::peer::PeerId;
use mesh_protocol::wire::copies::{Attestation, RunMark};
use mesh_store::record_store::{Publisher, RecordLimits, RecordStore};
use mesh_store::{Store, StoreError};

/// Stands for the publisher of withdrawals, whose keys are the marks of their runs.
const WITHDRAWALS: Publisher = [0; 32];

/// Time from a withdrawal to its expiry in that file, in seconds.
const LIFE_S: u64 = 90 * 24 * 60 * 60;

const LIMITS: RecordLimits = RecordLimits {
    records: limits::COPIES_KEPT + limits::WITHDRAWN_KEPT,
    bytes: limits::COPIES_KEPT_BYTES,
    publisher_records: limits::COPIES_KEPT + limits::WITHDRAWN_KEPT,
    publisher_bytes: limits::COPIES_KEPT_BYTES,
    key_publishers: limits::PROVIDERS,
    record_bytes: limits::RECORD_BYTES as usize,
};

pub(super) fn has_other_builder(path: &Path, own: PeerId) -> bool {
    let is_other = |(.., builder): (_, _, Publisher)| ![own.0, WITHDRAWALS].contains(&builder);
    path.exists()
        && RecordStore::open(path, LIMITS, 0).map_or(true, |it| it.by_expiry().any(is_other))
}

/// Moves everything into the store. The file goes last, so that the next start completes a migration that was killed.
pub(super) fn migrate(path: &Path, store: &Store) -> Result<(), StoreError> {
    if !path.exists() {
        return Ok(());
    }
    let file = RecordStore::open(path, LIMITS, 0)?;
    for (expires_s, key, publisher) in file.by_expiry() {
        if publisher == WITHDRAWALS {
            let run = RunMark(std::array::from_fn(|at| key[at]));
            store.copies().add_withdrawal(run, expires_s.saturating_sub(LIFE_S))?;
            continue;
        }
        let found = file.get(0, key)?.into_iter().filter(|(builder, _)| *builder == publisher);
        for copy in found.filter_map(|(_, bytes)| Attestation::decode(&bytes).ok()) {
            let known = store.copies().of(copy.reduction.thunk)?;
            if !known.iter().any(|it| it.builder.peer().0 == publisher && it.made_s >= copy.made_s)
            {
                store.copies().insert(&copy)?;
            }
        }
    }
    store.flush()?;
    // A file that stays is migrated again, to no effect.
    let _ = std::fs::remove_file(path);
    Ok(())
}
