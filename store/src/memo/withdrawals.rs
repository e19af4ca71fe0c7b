//! Withdrawals: results that no longer count on any member, and the erasure of their objects.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::time::UNIX_EPOCH;

use mesh_protocol::codec::Message as _;
use mesh_protocol::limits;
use mesh_protocol::name::{Digest, ThunkName};
use mesh_protocol::thunk::{OutputObject, Reduction};
use mesh_protocol::wire::copies::RunMark;

use super::copies::Copies;
use super::log::record::Kind;
use super::tables::{Table, key_of};
use crate::error::StoreError;
use crate::layout::digest_of_entry;
use crate::{Topic, sys};

/// File in a store with the hash of the revocations whose results are gone from it.
pub const SWEPT_REVOCATIONS: &str = "revocations";

/// The latest withdrawals, with their times in seconds since 1970.
#[derive(Clone, Debug, Default)]
pub struct Withdrawals(BTreeMap<RunMark, u64>);

impl Withdrawals {
    /// Returns all of them.
    pub fn all(&self) -> Vec<(RunMark, u64)> {
        self.0.iter().map(|(mark, at_s)| (*mark, *at_s)).take(limits::WITHDRAWN_KEPT).collect()
    }

    /// Returns the time of one.
    pub fn time_of(&self, mark: RunMark) -> Option<u64> {
        self.0.get(&mark).copied()
    }

    /// Returns true if a result was withdrawn: with its run, or with all earlier results under its name.
    pub fn has(&self, result: &Reduction) -> bool {
        let of_name = self.time_of(RunMark::named(result.thunk.digest()));
        RunMark::of(result).is_some_and(|run| self.0.contains_key(&run))
            || of_name.is_some_and(|at_s| result.finished_at_s <= at_s)
    }

    /// Returns true if a withdrawal is unknown, and would be kept. Members would otherwise pass it around without end.
    pub fn is_news(&self, mark: RunMark, at_s: u64) -> bool {
        let now_s = now_s();
        let is_current = now_s.saturating_sub(limits::COPY_LIFE.s()) < at_s
            && at_s <= now_s + limits::RECORD_SKEW.s();
        is_current
            && match self.time_of(mark) {
                Some(known_s) => known_s < at_s,
                None => self.displaced().is_none_or(|oldest| oldest < (at_s, mark)),
            }
    }

    /// Returns the withdrawal that has to go for a new one.
    fn displaced(&self) -> Option<(u64, RunMark)> {
        let all = self.0.iter().map(|(mark, at_s)| (*at_s, *mark));
        (self.0.len() >= limits::WITHDRAWN_KEPT).then(|| all.min())?
    }
}

fn now_s() -> u64 {
    UNIX_EPOCH.elapsed().unwrap_or_default().as_secs()
}

/// Returns the outputs and the streams of a result. A thunk among them would lead to its inputs.
fn objects_of(result: &Reduction) -> impl Iterator<Item = Digest> {
    let outputs = result.outputs.values().filter(|it| !matches!(it, OutputObject::Thunk(_)));
    outputs.map(OutputObject::object).chain([result.stdout, result.stderr]).map(Digest::from)
}

impl Copies<'_> {
    /// Returns the withdrawals that this store knows.
    pub fn withdrawals(self) -> Result<Withdrawals, StoreError> {
        Ok(Withdrawals(self.listed_withdrawals()?.into_iter().collect()))
    }

    /// Returns the time of one withdrawal, without reading all.
    pub fn withdrawn_at(self, mark: RunMark) -> Result<Option<u64>, StoreError> {
        let entry = self.0.inner().memo.find(Table::Withdrawals, &mark.0)?.pop();
        Ok(entry.and_then(|it| it.head.first_chunk().copied().map(u64::from_le_bytes)))
    }

    /// Withdraws what has these marks, as of now. The next node passes that on.
    pub fn withdraw(self, marks: &[RunMark]) -> Result<(), StoreError> {
        let (known, now_s) = (self.withdrawals()?, now_s());
        let time_of = |mark| known.time_of(mark).map_or(now_s, |at_s| now_s.max(at_s + 1));
        self.add_withdrawals(marks.iter().map(|mark| (*mark, time_of(*mark))).collect())
    }

    /// Records withdrawals with their times, and erases the results, copies and objects that have their marks.
    pub fn add_withdrawals(self, new: Vec<(RunMark, u64)>) -> Result<(), StoreError> {
        self.erase(&new.iter().map(|(mark, _)| *mark).collect())?;
        // Last, so that the next greeting repeats what has failed.
        let mut known = self.withdrawals()?;
        for (mark, at_s) in new {
            self.add_withdrawal(mark, at_s)?;
            if let Some((_, oldest)) = known.displaced().filter(|_| known.time_of(mark).is_none()) {
                known.0.remove(&oldest);
                self.remove_withdrawal(oldest)?;
            }
            known.0.insert(mark, at_s);
        }
        Ok(())
    }

    fn erase(self, marks: &BTreeSet<RunMark>) -> Result<(), StoreError> {
        let (memo, mut void) = (&self.0.inner().memo, Vec::new());
        for mark in marks {
            for thunk in Topic::Run(*mark).thunks_in(self.0)? {
                // No tombstone: the result of another run may take its place.
                let entries = memo.find(Table::Reductions, &key_of(thunk.digest()))?;
                void.extend(memo.reduction(thunk)?);
                memo.erase(&entries)?;
            }
        }
        self.retain(|copy| {
            let is_void = RunMark::of(&copy.reduction).is_some_and(|run| marks.contains(&run));
            void.extend(is_void.then(|| copy.reduction.clone()));
            !is_void
        })?;
        // A later run may have some of the same outputs, and nothing can compute again what people have stored.
        let mut kept = Vec::from_iter(self.0.pins()?.into_keys().chain(self.0.puts()?));
        for thunk in void.iter().map(|it| it.thunk) {
            let copies = self.of(thunk)?.into_iter().map(|it| it.reduction);
            copies.chain(memo.reduction(thunk)?).for_each(|it| kept.extend(objects_of(&it)));
        }
        let named = marks.iter().flat_map(|mark| self.objects_with(*mark));
        let objects = self.0.closures().reachable(void.iter().flat_map(objects_of).collect())?;
        let objects = HashSet::from_iter(objects.into_iter().chain(named));
        for object in
            objects.difference(&self.0.closures().reachable(kept)?).filter(|it| it.length > 0)
        {
            sys::remove(&self.0.inner().layout.executable(*object))?;
            sys::remove(&self.0.inner().layout.blob(*object))?;
        }
        self.0.inner().blobs.forget_verified();
        Ok(())
    }

    fn objects_with(self, mark: RunMark) -> impl Iterator<Item = Digest> {
        let prefix = format!("{:02x}", mark.0[0]);
        let entries = self.0.inner().layout.path("blobs").join(&prefix).read_dir();
        let entries = entries.into_iter().flatten().flatten();
        let all = entries.filter_map(move |it| digest_of_entry(&prefix, it.file_name().to_str()?));
        all.filter(move |it| RunMark::named(*it) == mark)
    }

    /// Revokes the reduction of a thunk like [`crate::Store::forget`], but keeps it for a comparison with the next run.
    pub fn set_aside(self, thunk: ThunkName) -> Result<(), StoreError> {
        let old = self.0.inner().memo.reduction(thunk)?.or(self.revoked_result(thunk)?);
        self.0.append(
            Kind::Forget,
            thunk.digest(),
            &old.and_then(|it| it.encode().ok()).unwrap_or_default(),
        )
    }

    /// Returns the reduction that was [set aside](Self::set_aside), until its thunk has another one.
    pub fn revoked_result(self, thunk: ThunkName) -> Result<Option<Reduction>, StoreError> {
        let entry = self.0.inner().memo.find(Table::Reductions, &key_of(thunk.digest()))?.pop();
        let entry = entry.filter(super::Entry::is_revocation);
        entry.map_or(Ok(None), |it| it.read(|record| Reduction::decode(record.body).ok()))
    }
}
