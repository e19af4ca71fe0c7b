//! Placement: decides which thunk a worker gets. The trait is small, like
//! [`Speculation`](super::speculation::Speculation), so that researchers can add policies without
//! writing a state machine. The node and the simulator accept every implementation.
//!
//! A policy knows what one requester knows: the graph so far, and what claimants reported or
//! received. Nobody has a view of the whole mesh.

use serde::{Deserialize, Serialize};

use crate::random::Random;
use crate::sched::level::Level;
use crate::time::Span;
use crate::wire::claim::Capabilities;

/// A thunk that could be leased now.
#[derive(Clone, Copy, Debug)]
pub struct Candidate {
    /// B-level of the thunk.
    pub level: Level,
    /// Size of the trees and large inputs that the claimant probably lacks, in bytes. Only inputs
    /// that other thunks need, too, are included, because all others must be fetched wherever the
    /// thunk runs.
    pub missing_bytes: u64,
}

/// Decides which thunk a claimant gets.
///
/// The queue is sorted by [`Placement::key`], so that the cost of a lease does not depend on the
/// number of ready thunks. [`Placement::choose`] chooses from its first
/// [`limits::LEASE_CHOICE`](crate::limits::LEASE_CHOICE) entries.
pub trait Placement: Send {
    /// Returns the sort key of a thunk; the lowest key is first, and `order` breaks ties.
    /// `input_bytes` is the total size of the files that the thunk reads, without trees.
    fn key(&mut self, level: Level, order: u64, input_bytes: u64) -> u64;

    /// Like [`Placement::key`], for a step that has run before. `path` is the time that it took, and an estimate for the
    /// thunks after it.
    fn remembered_key(&mut self, level: Level, order: u64, input_bytes: u64, path: Span) -> u64 {
        let _ = path;
        self.key(level, order, input_bytes)
    }

    /// Returns true if a claimant should not get the thunks that faster machines are expected to finish sooner.
    fn looks_ahead(&self) -> bool {
        false
    }

    /// Returns true if keys must be computed again when the level of a thunk changes.
    fn follows_levels(&self) -> bool {
        false
    }

    /// Returns the index of the candidate that a claimant gets. There is at least one, and they are
    /// in queue order. An index out of range selects the first.
    fn choose(&mut self, claimant: &Capabilities, candidates: &[Candidate]) -> usize {
        let _ = (claimant, candidates);
        0
    }
}

/// First in, first out: in the order in which thunks became ready.
#[derive(Debug, Default)]
pub struct Fifo;

impl Placement for Fifo {
    fn key(&mut self, _: Level, order: u64, _: u64) -> u64 {
        order
    }
}

/// Last in, first out: depth before breadth, so that few subgraphs are unfinished at the same time.
#[derive(Debug, Default)]
pub struct Lifo;

impl Placement for Lifo {
    fn key(&mut self, _: Level, order: u64, _: u64) -> u64 {
        !order
    }
}

/// Random order, drawn from a seed.
#[derive(Debug)]
pub struct Shuffled(Random);

impl Shuffled {
    /// Returns the order of this seed.
    pub fn new(seed: u64) -> Self {
        Self(Random::new(seed))
    }
}

impl Placement for Shuffled {
    fn key(&mut self, _: Level, _: u64, _: u64) -> u64 {
        self.0.bits()
    }
}

/// Highest b-level in thunks first, as known when the thunk became ready; ties by fewest missing
/// bytes, then by largest input, because a thunk with large inputs probably runs longest (Graham,
/// SIAM J. Appl. Math. 1969: longest processing time first). Steps that have run before follow, by their b-level in
/// remembered time. Each goes to the machine that is expected to finish it first. The default.
#[derive(Debug, Default)]
pub struct CriticalPath;

impl Placement for CriticalPath {
    fn key(&mut self, level: Level, _: u64, input_bytes: u64) -> u64 {
        let kib = u32::try_from(input_bytes >> 10).unwrap_or(u32::MAX);
        u64::from((u32::MAX >> 1).saturating_sub(level.thunks)) << 32 | u64::from(u32::MAX - kib)
    }

    fn remembered_key(&mut self, _: Level, _: u64, _: u64, path: Span) -> u64 {
        u64::MAX - path.ms()
    }

    fn looks_ahead(&self) -> bool {
        true
    }

    fn choose(&mut self, _: &Capabilities, candidates: &[Candidate]) -> usize {
        closest(candidates, |candidate| u64::from(candidate.level.thunks))
    }
}

/// Highest b-level in run time first, by the run times of kinds that receipts have reported. Levels
/// of queued thunks are updated. Otherwise like [`CriticalPath`].
#[derive(Debug, Default)]
pub struct BLevel;

impl Placement for BLevel {
    fn key(&mut self, level: Level, _: u64, _: u64) -> u64 {
        u64::MAX - level.run_time.us()
    }

    fn follows_levels(&self) -> bool {
        true
    }

    fn choose(&mut self, _: &Capabilities, candidates: &[Candidate]) -> usize {
        closest(candidates, |candidate| candidate.level.run_time.us())
    }
}

/// First in, first out, except that among the first thunks, the one with the fewest missing bytes
/// is chosen.
#[derive(Debug, Default)]
pub struct Locality;

impl Placement for Locality {
    fn key(&mut self, _: Level, order: u64, _: u64) -> u64 {
        order
    }

    fn choose(&mut self, _: &Capabilities, candidates: &[Candidate]) -> usize {
        closest(candidates, |_| 0)
    }
}

/// Returns the candidate with the fewest missing bytes among those that rank like the first one.
fn closest(candidates: &[Candidate], rank: impl Fn(&Candidate) -> u64) -> usize {
    let first = candidates.first().map(&rank);
    let equals = candidates.iter().enumerate().filter(|(_, c)| Some(rank(c)) == first);
    equals.min_by_key(|(_, c)| c.missing_bytes).map_or(0, |(i, _)| i)
}

/// Placement policies by [name](super::policy_name).
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub enum PlacementName {
    /// [`Fifo`].
    Fifo,
    /// [`Lifo`].
    Lifo,
    /// [`Shuffled`].
    Random,
    /// [`CriticalPath`].
    #[default]
    CriticalPath,
    /// [`BLevel`].
    BLevel,
    /// [`Locality`].
    Locality,
}

impl PlacementName {
    /// Returns the policy of this name. The seed is for the one that draws random numbers.
    pub fn make(self, seed: u64) -> Box<dyn Placement> {
        match self {
            Self::Fifo => Box::new(Fifo),
            Self::Lifo => Box::new(Lifo),
            Self::Random => Box::new(Shuffled::new(seed)),
            Self::CriticalPath => Box::new(CriticalPath),
            Self::BLevel => Box::new(BLevel),
            Self::Locality => Box::new(Locality),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::thunk::Platform;
    use crate::time::Span;

    const CLAIMANT: Capabilities = Capabilities::new(Platform::X86_64Linux, 4, 1024);

    fn level(thunks: u32, us: u64) -> Level {
        Level { thunks, run_time: Span::from_us(us) }
    }

    fn sorted(placement: &mut dyn Placement, levels: &[Level]) -> Vec<u64> {
        let numbered = levels.iter().zip(0_u64..);
        let mut keys: Vec<(u64, u64)> =
            numbered.map(|(level, order)| (placement.key(*level, order, 0), order)).collect();
        keys.sort_unstable();
        keys.into_iter().map(|(_, order)| order).collect()
    }

    #[test]
    fn each_policy_sorts_the_queue_in_its_own_order() {
        let levels = [level(1, 40), level(5, 20), level(3, 70), level(5, 40)];
        assert_eq!(sorted(&mut Fifo, &levels), [0, 1, 2, 3]);
        assert_eq!(sorted(&mut Locality, &levels), [0, 1, 2, 3]);
        assert_eq!(sorted(&mut Lifo, &levels), [3, 2, 1, 0]);
        assert_eq!(sorted(&mut CriticalPath, &levels), [1, 3, 2, 0]);
        assert_eq!(sorted(&mut BLevel, &levels), [2, 0, 3, 1]);
        let equals = [level(1, 1); 50];
        let shuffled = sorted(&mut Shuffled::new(3), &equals);
        assert_eq!(shuffled, sorted(&mut Shuffled::new(3), &equals));
        assert_ne!(shuffled, sorted(&mut Shuffled::new(4), &equals));
    }

    #[test]
    fn ties_are_broken_by_largest_input() {
        let key = |thunks, bytes| CriticalPath.key(level(thunks, 0), 0, bytes);
        assert!(key(1, 60 << 10) < key(1, 59 << 10));
        assert!(key(1, u64::MAX) > key(2, 0), "whatever its inputs");
        assert_eq!(BLevel.key(level(1, 5), 0, 9), BLevel.key(level(1, 5), 0, 0));
    }

    #[test]
    fn missing_bytes_decide_only_ties() {
        let candidate = |level, missing_bytes| Candidate { level, missing_bytes };
        let candidates = [(5, 50), (5, 40), (4, 40)].map(|(thunks, us)| level(thunks, us));
        let [first, second, third] = candidates;
        let candidates = [candidate(first, 900), candidate(second, 10), candidate(third, 0)];
        assert_eq!(CriticalPath.choose(&CLAIMANT, &candidates), 1);
        assert_eq!(BLevel.choose(&CLAIMANT, &candidates), 0);
        assert_eq!(BLevel.choose(&CLAIMANT, &candidates[1..]), 1);
        assert_eq!(Fifo.choose(&CLAIMANT, &candidates), 0);
        assert_eq!(Locality.choose(&CLAIMANT, &candidates), 2, "they decide alone");
    }
}
