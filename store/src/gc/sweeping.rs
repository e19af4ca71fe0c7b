//! Removes from the memo what refers to collected objects, and compacts the log.

use std::time::UNIX_EPOCH;

use mesh_protocol::name::Digest;
use mesh_protocol::thunk::Reduction;

use crate::Store;
use crate::memo::copies::key_of_run;
use crate::memo::tables::{Table, key_of};
use crate::store::error::StoreError;

/// Size of the void records in the log from which a compaction is worth its time, in bytes.
const VOID_BYTES_MIN: u64 = 8 * 1024 * 1024;

/// Number of parts of the quota of which those may take one, if that is less.
const VOID_PARTS: u64 = 64;

/// A set of very many hashes, in eight bytes for each. It may contain others by mistake.
#[derive(Default)]
pub(crate) struct Hashes(Vec<u64>);

impl Hashes {
    fn short(hash: &[u8]) -> u64 {
        hash.first_chunk().map_or(0, |it| u64::from_be_bytes(*it))
    }

    pub(crate) fn add(&mut self, hash: &[u8]) {
        self.0.push(Self::short(hash));
    }

    /// Returns the test for a member.
    pub(crate) fn sorted(mut self) -> impl Fn(&[u8]) -> bool {
        self.0.sort_unstable();
        move |hash| self.0.binary_search(&Self::short(hash)).is_ok()
    }
}

/// Removes the results and copies that lack some of their objects, and what was known about them.
pub(super) fn sweep_memo(store: &Store, quota_bytes: u64) -> Result<(), StoreError> {
    let (inner, now_s) = (store.inner(), UNIX_EPOCH.elapsed().unwrap_or_default().as_secs());
    let here = |digest: Digest| inner.layout.blob(digest).exists();
    inner.recorded.retain(here);
    let is_whole = |result: &Reduction| result.values().all(|it| here(it.digest()));
    // Listed first, because a builder is recorded before its result.
    let mut earlier = Hashes::default();
    inner.memo.for_each(Table::Builders, &mut |entry| {
        earlier.add(&entry.key);
        Ok(())
    })?;
    let (mut known, mut live_bytes) = (Hashes::default(), 0);
    inner.memo.retain(Table::Reductions, &mut |entry| {
        let result = entry.reduction()?.filter(is_whole);
        if let Some(result) = &result {
            known.add(&key_of_run(result));
            known.add(&key_of(result.thunk.digest()));
        }
        Ok(result.is_some() || entry.is_revocation())
    })?;
    store.copies().retain(|it| it.expires_s() > now_s && is_whole(&it.reduction))?;
    let (is_known, is_earlier) = (known.sorted(), earlier.sorted());
    inner.memo.retain(Table::Builders, &mut |it| Ok(is_known(&it.key) || !is_earlier(&it.key)))?;
    for table in [Table::Unattested, Table::Topics] {
        inner.memo.retain(table, &mut |it| {
            let is_new = || {
                Ok(inner
                    .memo
                    .find(Table::Reductions, &it.key)?
                    .iter()
                    .any(|it| !it.is_revocation()))
            };
            if is_known(&it.key) { Ok(true) } else { is_new() }
        })?;
    }
    for table in Table::ALL {
        inner.memo.for_each(table, &mut |entry| {
            live_bytes += entry.bytes();
            Ok(())
        })?;
    }
    let void_bytes = inner.memo.describe()?.0.saturating_sub(live_bytes);
    if void_bytes > live_bytes.max(VOID_BYTES_MIN.min(quota_bytes / VOID_PARTS)) {
        inner.memo.compact(&|_| true)?;
    }
    Ok(())
}
