//! Finds the entries of a roster that another node lacks, without listing those that it has.
//!
//! Each entry has a fingerprint. Nodes first compare the sum of all, then the sums of about √(2n)
//! buckets, and then the fingerprints in the buckets that differ. For d differences among n entries,
//! that takes about 11·(d + 1)·√n bytes, and two round trips.

use std::collections::BTreeSet;

use crate::limits;
use crate::random::Random;
use crate::wire::admission::{Certificate, Conviction, Farewell, Revocation, Signature};
pub use crate::wire::card::{Fingerprint, Held};

impl Fingerprint {
    /// Returns the fingerprint of a member with a card of this signature.
    pub fn of_card(certificate: &Certificate, card: &Signature) -> Self {
        Self::mix(&certificate.member.signature[0], first_word(&card[0]))
    }

    /// Returns the fingerprint of a member without a card. The day on which it was last seen is
    /// part of it, so that nodes which never meet the member do not forget it.
    pub fn of_member(certificate: &Certificate, seen_s: u64) -> Self {
        Self::mix(&certificate.member.signature[0], seen_s / (24 * 60 * 60))
    }

    /// Returns the fingerprint of a revocation. All revocations of one member have the same.
    pub fn of_revocation(revocation: &Revocation) -> Self {
        Self::mix(&revocation.peer.0, 0)
    }

    /// Returns the fingerprint of a conviction. All convictions of one volunteer have the same.
    pub fn of_conviction(conviction: &Conviction) -> Self {
        Self::mix(&conviction.peer.0, 1)
    }

    /// Returns the fingerprint of a farewell.
    pub fn of_farewell(farewell: &Farewell) -> Self {
        Self::mix(&farewell.signature[0], 0)
    }

    fn mix(bytes: &[u8; 32], more: u64) -> Self {
        Self(Random::new(Random::new(first_word(bytes)).bits() ^ more).bits())
    }

    fn bucket(self, buckets: usize) -> usize {
        (self.0 % buckets.max(1) as u64) as usize
    }
}

fn first_word(bytes: &[u8; 32]) -> u64 {
    u64::from_le_bytes(std::array::from_fn(|at| bytes[at]))
}

/// Returns the sum of all fingerprints of a roster.
pub fn total(prints: &[Fingerprint]) -> u64 {
    prints.iter().fold(0, |sum, print| sum.wrapping_add(print.0))
}

/// Returns the sums of the buckets of a roster.
pub fn buckets(prints: &[Fingerprint]) -> Vec<u64> {
    sums(prints, (2 * prints.len()).isqrt().clamp(1, limits::ROSTER_BUCKETS))
}

fn sums(prints: &[Fingerprint], buckets: usize) -> Vec<u64> {
    let mut sums = vec![0_u64; buckets];
    for print in prints {
        if let Some(sum) = sums.get_mut(print.bucket(buckets)) {
            *sum = sum.wrapping_add(print.0);
        }
    }
    sums
}

impl Held {
    /// Compares a roster with the [`buckets`] of another one.
    pub fn new(own: &[Fingerprint], theirs: &[u64]) -> Self {
        let ours = sums(own, theirs.len());
        let differs = ours.iter().zip(theirs).map(|(ours, theirs)| ours != theirs).collect();
        let mut held = Self { differs, prints: BTreeSet::new() };
        held.prints = own.iter().copied().filter(|print| held.lacks(*print)).collect();
        held
    }

    /// Returns true if the node does not have the entry with this fingerprint.
    pub fn lacks(&self, print: Fingerprint) -> bool {
        let differs = self.differs.get(print.bucket(self.differs.len()));
        differs == Some(&true) && !self.prints.contains(&print)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn prints(random: &mut Random, count: usize) -> Vec<Fingerprint> {
        (0..count).map(|_| Fingerprint(random.bits())).collect()
    }

    proptest! {
        #[test]
        fn exactly_the_missing_entries_are_sent(
            seed: u64, shared in 0..500_usize, only_ours in 0..40_usize, only_theirs in 0..40_usize,
        ) {
            let mut random = Random::new(seed);
            let (shared, missing) = (prints(&mut random, shared), prints(&mut random, only_theirs));
            let ours = [shared.clone(), prints(&mut random, only_ours)].concat();
            let theirs = [shared, missing.clone()].concat();
            prop_assert_eq!(total(&ours) == total(&theirs), only_ours + only_theirs == 0);
            let held = Held::new(&ours, &buckets(&theirs));
            let sent: Vec<Fingerprint> = theirs.into_iter().filter(|it| held.lacks(*it)).collect();
            prop_assert_eq!(sent, missing);
        }
    }

    #[test]
    fn one_difference_among_ten_thousand_lists_few_entries() {
        let theirs = prints(&mut Random::new(1), 10_000);
        let sums = buckets(&theirs);
        let held = Held::new(&theirs[1..], &sums);
        assert!(sums.len() + held.prints.len() < 250, "{} {}", sums.len(), held.prints.len());
    }
}
