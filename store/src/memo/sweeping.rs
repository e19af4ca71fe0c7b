//! Removes from the memo what refers to collected objects, and compacts the log.

use std::collections::HashSet;
use std::time::UNIX_EPOCH;

use mesh_protocol::name::Digest;
use mesh_protocol::thunk::Reduction;

use super::copies::key_of_run;
use super::tables::{Table, key_of};
use super::{Entry, Memo};
use crate::Store;
use crate::error::StoreError;
use crate::hashes::Hashes;

/// Size of the void records in the log from which a compaction is worth its time, in bytes.
const VOID_BYTES_MIN: u64 = 8 * 1024 * 1024;

/// Number of parts of the quota of which those may take one, if that is less.
const VOID_PARTS: u64 = 64;

impl Memo {
    /// Removes the results and copies that lack some of their objects, and what was known about them.
    pub(crate) fn sweep(&self, store: &Store, quota_bytes: u64) -> Result<(), StoreError> {
        let (inner, now_s) = (store.inner(), UNIX_EPOCH.elapsed().unwrap_or_default().as_secs());
        let here = |digest: Digest| inner.layout.blob(digest).exists();
        inner.recorded.retain(here);
        let is_whole = |result: &Reduction| result.values().all(|it| here(it.digest()));
        // Listed first, because a builder is recorded before its result.
        let mut earlier = Hashes::default();
        self.for_each(Table::Builders, &mut |entry| {
            earlier.add(&entry.key);
            Ok(())
        })?;
        let (mut known, mut live_bytes) = (Hashes::default(), 0);
        self.retain(Table::Reductions, &mut |entry| {
            let result = entry.reduction()?.filter(is_whole);
            if let Some(result) = &result {
                known.add(&key_of_run(result));
                known.add(&key_of(result.thunk.digest()));
            }
            Ok(result.is_some() || entry.is_revocation())
        })?;
        store.copies().retain(|it| it.expires_s() > now_s && is_whole(&it.reduction))?;
        let (is_known, is_earlier) = (known.sorted(), earlier.sorted());
        self.retain(Table::Builders, &mut |it| Ok(is_known(&it.key) || !is_earlier(&it.key)))?;
        for table in [Table::Unattested, Table::Topics] {
            self.retain(table, &mut |it| {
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
            self.for_each(table, &mut |entry| {
                live_bytes += entry.bytes();
                Ok(())
            })?;
        }
        let void_bytes = self.describe()?.0.saturating_sub(live_bytes);
        if void_bytes > live_bytes.max(VOID_BYTES_MIN.min(quota_bytes / VOID_PARTS)) {
            self.compact(&|_| true)?;
        }
        Ok(())
    }

    /// Removes the results of all thunks but these. Returns their number. With `dry_run`, removes nothing.
    pub(crate) fn clear(
        &self,
        kept: impl IntoIterator<Item = Digest>,
        dry_run: bool,
    ) -> Result<u64, StoreError> {
        let kept = HashSet::<_>::from_iter(kept.into_iter().map(key_of));
        let is_removed = |it: &Entry| {
            matches!(it.table, Table::Reductions | Table::Topics)
                && !it.is_revocation()
                && !it.key.first_chunk().is_some_and(|key| kept.contains(key))
        };
        let mut removed = 0;
        self.for_each(Table::Reductions, &mut |entry| {
            removed += u64::from(is_removed(entry));
            Ok(())
        })?;
        if removed > 0 && !dry_run {
            self.compact(&|it| !is_removed(it))?;
        }
        Ok(removed)
    }
}
