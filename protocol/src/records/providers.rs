//! The provider records that a node stores for other members.
//!
//! They are hints: a look-up asks or fetches from the provider, and verifies what it gets. So they are neither signed nor
//! saved. A provider repeats them before they expire.

use std::collections::{BTreeMap, BTreeSet};

use crate::limits;
use crate::peer::PeerId;
use crate::time::Time;
use crate::wire::records::Marker;

/// The providers of each marker, within limits that let no member displace the records of another.
#[derive(Debug, Default)]
pub struct Providers {
    expiries: BTreeMap<(Marker, PeerId), Time>,
    by_expiry: BTreeSet<(Time, Marker, PeerId)>,
    counts: BTreeMap<PeerId, usize>,
}

impl Providers {
    /// Stores records of a member until one exceeds a limit, and returns their number.
    pub fn add(&mut self, now: Time, provider: PeerId, markers: &[Marker]) -> usize {
        while let Some((_, marker, peer)) = self.by_expiry.first().copied().filter(|it| it.0 <= now)
        {
            self.remove(marker, peer);
        }
        markers
            .iter()
            .take_while(|it| self.insert(**it, provider, now + limits::RECORD_LIFE))
            .count()
    }

    fn insert(&mut self, marker: Marker, provider: PeerId, expiry: Time) -> bool {
        self.remove(marker, provider);
        let count = self.counts.get(&provider).copied().unwrap_or(0);
        if count >= limits::RECORDS_KEPT_PER_PUBLISHER || self.count() >= limits::RECORDS_KEPT {
            return false;
        }
        // The provider that has been silent for the longest time is the most likely to be gone.
        let others = Vec::from_iter(self.entries(marker));
        if let Some((_, oldest)) = others.iter().min().filter(|_| others.len() >= limits::PROVIDERS)
        {
            self.remove(marker, *oldest);
        }
        self.expiries.insert((marker, provider), expiry);
        self.by_expiry.insert((expiry, marker, provider));
        self.counts.insert(provider, count + 1);
        debug_assert_eq!(self.expiries.len(), self.by_expiry.len());
        true
    }

    fn remove(&mut self, marker: Marker, provider: PeerId) {
        let Some(expiry) = self.expiries.remove(&(marker, provider)) else { return };
        self.by_expiry.remove(&(expiry, marker, provider));
        if let Some(count) = self.counts.remove(&provider).filter(|count| *count > 1) {
            self.counts.insert(provider, count - 1);
        }
    }

    fn entries(&self, marker: Marker) -> impl Iterator<Item = (Time, PeerId)> {
        let all = self.expiries.range((marker, PeerId([0; 32]))..=(marker, PeerId([255; 32])));
        all.map(|((_, peer), expiry)| (*expiry, *peer))
    }

    /// Returns the providers of a marker: at most [`limits::PROVIDERS`].
    pub fn of(&self, now: Time, marker: Marker) -> Vec<PeerId> {
        self.entries(marker).filter(|(expiry, _)| now < *expiry).map(|(_, peer)| peer).collect()
    }

    /// Returns the number of records.
    pub fn count(&self) -> usize {
        self.expiries.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::random::Random;
    use crate::time::Span;

    fn marker(number: usize) -> Marker {
        Marker((number as u128).to_le_bytes())
    }

    #[test]
    fn the_latest_unexpired_providers_are_found() {
        let (mut random, mut providers, mut now) =
            (Random::new(1), Providers::default(), Time::ZERO);
        let mut said = vec![Vec::<(Time, PeerId)>::new(); 3];
        for _ in 0..5000 {
            now = now + Span::from_s(1 + random.below(6000));
            let (at, peer) = (random.below(3) as usize, PeerId([random.below(12) as u8; 32]));
            assert_eq!(providers.add(now, peer, &[marker(at)]), 1);
            said[at].retain(|(_, other)| *other != peer);
            said[at].insert(0, (now, peer));
            said[at].truncate(limits::PROVIDERS);
            for (at, said) in said.iter().enumerate() {
                let valid = said.iter().filter(|(time, _)| now < *time + limits::RECORD_LIFE);
                let valid = BTreeSet::from_iter(valid.map(|(_, peer)| *peer));
                assert_eq!(providers.of(now, marker(at)), Vec::from_iter(valid));
            }
            assert_eq!(providers.counts.values().sum::<usize>(), providers.count());
        }
    }

    #[test]
    fn a_member_fills_only_its_share_until_that_expires() {
        let (mut providers, share) = (Providers::default(), limits::RECORDS_KEPT_PER_PUBLISHER);
        let (many, flooder) = (Vec::from_iter((0..=share).map(marker)), PeerId([1; 32]));
        assert_eq!(providers.add(Time::ZERO, flooder, &many), share);
        assert_eq!(providers.add(Time::ZERO, flooder, &many[share - 1..]), 1, "it may repeat one");
        assert_eq!(providers.add(Time::ZERO, PeerId([2; 32]), &many[..9]), 9);
        assert_eq!(providers.add(Time::ZERO + limits::RECORD_LIFE, flooder, &many[share..]), 1);
        assert_eq!(providers.count(), 1);
    }
}
