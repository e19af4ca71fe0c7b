//! The file with the attestations that this node has, and with the withdrawals that it knows.

use std::collections::BTreeMap;
use std::path::Path;

use mesh_protocol::codec::Message as _;
use mesh_protocol::limits;
use mesh_protocol::name::ThunkName;
use mesh_protocol::peer::PeerId;
use mesh_protocol::records::is_name_of_results;
use mesh_protocol::relocation::is_second_key;
use mesh_protocol::thunk::Reduction;
use mesh_protocol::wire::copies::{Attestation, CopyId, RunMark};
use mesh_protocol::wire::records::RecordKey;
use mesh_store::StoreError;
use mesh_store::record_store::{Key, Publisher, PutResult, RecordLimits, RecordStore};

use crate::net::membership::now_s;
use crate::records::serve::store_key;

/// Stands for the publisher of withdrawals, whose keys are the marks of their runs.
const WITHDRAWALS: Publisher = [0; 32];

const LIMITS: RecordLimits = RecordLimits {
    records: limits::COPIES_KEPT + limits::WITHDRAWN_KEPT,
    bytes: limits::COPIES_KEPT_BYTES,
    publisher_records: limits::COPIES_KEPT + limits::WITHDRAWN_KEPT,
    publisher_bytes: limits::COPIES_KEPT_BYTES,
    key_publishers: limits::PROVIDERS,
    record_bytes: limits::RECORD_BYTES as usize,
};

pub(super) struct Ledger {
    file: RecordStore,
    /// Times of the withdrawals, in seconds since 1970.
    withdrawn: BTreeMap<RunMark, u64>,
}

/// Beginning of the keys of entries that are no results of steps, such as the fingerprints of a build.
const OF_NO_STEP: [u8; 8] = [0xff; 8];

fn key_of(thunk: ThunkName) -> Key {
    let mut key = store_key(&RecordKey::Reduction(thunk));
    if is_name_of_results(thunk) || is_second_key(thunk) {
        key[..OF_NO_STEP.len()].copy_from_slice(&OF_NO_STEP);
    }
    key
}

fn key_of_run(run: RunMark) -> Key {
    std::array::from_fn(|at| run.0.get(at).copied().unwrap_or(0))
}

impl Ledger {
    pub(super) fn open(path: &Path) -> Result<Self, StoreError> {
        let file = RecordStore::open(path, LIMITS, now_s())?;
        let withdrawals = file.by_expiry().filter(|(.., publisher)| *publisher == WITHDRAWALS);
        let withdrawn = withdrawals.map(|(expires_s, key, _)| {
            let at_s = expires_s.saturating_sub(limits::COPY_LIFE.s());
            (RunMark(std::array::from_fn(|at| key[at])), at_s)
        });
        Ok(Self { withdrawn: withdrawn.collect(), file })
    }

    /// Returns the number of attestations.
    pub(super) fn len(&self) -> usize {
        self.file.size().0.saturating_sub(self.withdrawn.len())
    }

    /// Returns the number of those that are results of steps.
    pub(super) fn steps(&self) -> usize {
        let all = self.file.by_expiry().filter(|(.., publisher)| *publisher != WITHDRAWALS);
        all.filter(|(_, key, _)| !key.starts_with(&OF_NO_STEP)).count()
    }

    /// Returns the keys of all attestations, for [`Self::read`].
    pub(super) fn keys(&self) -> Vec<Key> {
        let all = self.file.by_expiry().filter(|(.., publisher)| *publisher != WITHDRAWALS);
        all.map(|(_, key, _)| key).collect()
    }

    pub(super) fn has_other_builder(&self, own: PeerId) -> bool {
        self.file.by_expiry().any(|(.., builder)| ![own.0, WITHDRAWALS].contains(&builder))
    }

    pub(super) fn read(&self, key: Key) -> Vec<Attestation> {
        let all = self.file.get(now_s(), key).unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot read a copy");
            Vec::new()
        });
        all.iter().filter_map(|(_, bytes)| Attestation::decode(bytes).ok()).collect()
    }

    pub(super) fn get(&self, thunk: ThunkName) -> Vec<Attestation> {
        self.read(key_of(thunk))
    }

    /// Adds an attestation, in place of older ones if there is no room. Returns false if it is too large or too old.
    pub(super) fn put(&mut self, copy: &Attestation) -> Result<bool, StoreError> {
        let Ok(bytes) = copy.encode() else { return Ok(false) };
        while self.len() >= limits::COPIES_KEPT
            || self.file.size().1 + bytes.len() as u64 > limits::COPIES_KEPT_BYTES
        {
            let oldest = self.file.by_expiry().find(|(.., publisher)| *publisher != WITHDRAWALS);
            let older = oldest.filter(|(expires_s, ..)| *expires_s <= copy.expires_s());
            let Some((_, key, publisher)) = older else { return Ok(false) };
            self.file.delete(key, publisher)?;
        }
        let CopyId { thunk, builder, .. } = copy.id();
        let put = self.file.put(now_s(), key_of(thunk), builder.0, copy.expires_s(), &bytes)?;
        Ok(put == PutResult::Stored)
    }

    pub(super) fn remove(&mut self, id: CopyId) {
        // If the file cannot be written, the next start finds the entry void again.
        let _ = self.file.delete(key_of(id.thunk), id.builder.0);
    }

    pub(super) fn withdrawn(&self) -> Vec<(RunMark, u64)> {
        self.withdrawn
            .iter()
            .map(|(run, at_s)| (*run, *at_s))
            .take(limits::WITHDRAWN_KEPT)
            .collect()
    }

    pub(super) fn is_withdrawn(&self, reduction: &Reduction) -> bool {
        !self.withdrawn.is_empty()
            && RunMark::of(reduction).is_some_and(|run| self.withdrawn.contains_key(&run))
    }

    /// Returns true if a withdrawal is unknown, and would be kept. Members would otherwise pass it around without end.
    pub(super) fn is_news(&self, run: RunMark, at_s: u64) -> bool {
        let now_s = now_s();
        let is_current = now_s.saturating_sub(limits::COPY_LIFE.s()) < at_s
            && at_s <= now_s + limits::RECORD_SKEW.s();
        is_current
            && !self.withdrawn.contains_key(&run)
            && self.displaced().is_none_or(|oldest| oldest < (at_s, run))
    }

    /// Returns the withdrawal that has to go for a new one.
    fn displaced(&self) -> Option<(u64, RunMark)> {
        let all = self.withdrawn.iter().map(|(run, at_s)| (*at_s, *run));
        (self.withdrawn.len() >= limits::WITHDRAWN_KEPT).then(|| all.min())?
    }

    pub(super) fn withdraw(&mut self, run: RunMark, at_s: u64) -> Result<(), StoreError> {
        if let Some((_, oldest)) = self.displaced() {
            self.withdrawn.remove(&oldest);
            self.file.delete(key_of_run(oldest), WITHDRAWALS)?;
        }
        self.withdrawn.insert(run, at_s);
        let expires_s = at_s + limits::COPY_LIFE.s();
        self.file.put(now_s(), key_of_run(run), WITHDRAWALS, expires_s, &[]).map(drop)
    }
}
