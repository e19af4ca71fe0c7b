//! Summaries: members compare their [copies](super::copies) day by day, and look only into the days that differ.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::copies::CopyId;
use crate::codec::{Format, Message};
use crate::limits;

/// Number of a day since 1970.
pub type Day = u32;

/// Returns the day of a time in seconds since 1970.
pub fn day_of(time_s: u64) -> Day {
    Day::try_from(time_s / (24 * 60 * 60)).unwrap_or(Day::MAX)
}

/// A brief id of a copy: six bytes of its thunk's hash, and two that stand for its builder and its time.
pub type BriefId = [u8; 8];

impl CopyId {
    /// Number of the bytes of a [`BriefId`] that are those of the thunk's hash.
    pub const THUNK_BYTES: usize = 6;

    /// Returns its brief form.
    pub fn brief(&self) -> BriefId {
        let (thunk, mut brief) = (self.thunk.digest().sha256, self.fingerprint().to_le_bytes());
        brief[..Self::THUNK_BYTES].copy_from_slice(&thunk[..Self::THUNK_BYTES]);
        brief
    }

    /// Returns a hash of it.
    pub fn fingerprint(&self) -> u64 {
        let parts = [&self.thunk.digest().sha256[..], &self.builder.0, &self.made_s.to_le_bytes()];
        fingerprint_of(&parts.concat())
    }
}

pub(crate) fn fingerprint_of(bytes: &[u8]) -> u64 {
    let hash = blake3::hash(bytes);
    u64::from_le_bytes(std::array::from_fn(|at| hash.as_bytes()[at]))
}

/// The copies that were attested on one day.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Tally {
    /// Their number.
    pub copies: u64,
    /// Number of those that are [results of steps](CopyId::is_of_step).
    pub steps: u64,
    fingerprints: u64,
}

/// The copies of a store.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Summary(BTreeMap<Day, Tally>);

impl Summary {
    /// Adds a copy with this [fingerprint](CopyId::fingerprint), or with `is_added` false takes it out.
    pub fn count(&mut self, day: Day, fingerprint: u64, is_of_step: bool, is_added: bool) {
        let (tally, change) = (self.0.entry(day).or_default(), if is_added { 1 } else { -1 });
        tally.copies = tally.copies.saturating_add_signed(change);
        tally.steps = tally.steps.saturating_add_signed(if is_of_step { change } else { 0 });
        tally.fingerprints ^= fingerprint;
        if tally.copies == 0 {
            self.0.remove(&day);
        }
    }

    /// Returns the part that has not expired at this time.
    #[must_use]
    pub fn unexpired(mut self, now_s: u64) -> Self {
        let first = day_of(now_s.saturating_sub(limits::COPY_LIFE.s()));
        self.0.retain(|day, _| first <= *day);
        self
    }

    /// Returns the part that other members would accept at this time. They refuse copies from the future.
    #[must_use]
    pub fn at(mut self, now_s: u64) -> Self {
        let last = day_of(now_s.saturating_add(limits::RECORD_SKEW.s()));
        self.0.retain(|day, _| *day <= last);
        self.unexpired(now_s)
    }

    /// Returns the days that have copies, the oldest first.
    pub fn days(&self) -> impl Iterator<Item = (Day, Tally)> {
        self.0.iter().map(|(day, tally)| (*day, *tally))
    }

    /// Returns the tally of a day.
    pub fn of(&self, day: Day) -> Tally {
        self.0.get(&day).copied().unwrap_or_default()
    }

    /// Returns the number of the results of steps.
    pub fn steps(&self) -> u64 {
        self.0.values().fold(0, |sum, it| it.steps.saturating_add(sum))
    }
}

impl Tally {
    pub(crate) fn bytes(self) -> [u8; 16] {
        (u128::from(self.copies) << 64 | u128::from(self.fingerprints)).to_le_bytes()
    }
}

impl Message for Summary {
    const FORMAT: Format = Format { magic: *b"\x89MSUMRY\x01", bytes_max: 1 << 20 };
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_summary_depends_on_the_copies_and_not_on_their_history() {
        let (mut one, mut other) = (Summary::default(), Summary::default());
        for (day, fingerprint) in [(1, 5), (1, 6), (2, 7), (3, 8)] {
            one.count(day, fingerprint, fingerprint > 5, true);
        }
        one.count(2, 7, true, false);
        for (day, fingerprint) in [(3, 8), (1, 6), (1, 5)] {
            other.count(day, fingerprint, fingerprint > 5, true);
        }
        assert_eq!((&one, one.steps()), (&other, 2));
        let later_s = limits::COPY_LIFE.s() + 2 * 24 * 60 * 60;
        assert_eq!(Vec::from_iter(one.at(later_s).days().map(|it| it.0)), [3]);
    }
}
