//! Repair: when a node compares its copies with those of the other keepers, and which days it then goes through.
//!
//! The [`Replicator`](super::Replicator) has only the results that are on their way. A *sweep* gives it the stored ones
//! again. Goals: a day in which neither a keeper nor its copies have changed costs only its tally, also after a restart;
//! one absent keeper is waited for; memory does not grow with the results. Non-goal: moving anything.
//!
//! ```text
//!              an arrival, an absence that has lasted, a second one, time
//!   checked ───────────────────────────────────────────────────────────▶ begin ──▶ sweep ──▶ finish ──▶ checked
//! ```

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::codec::{Format, Message};
use crate::limits;
use crate::peer::PeerId;
use crate::time::Time;
use crate::wire::copies::{Room, Terms};
use crate::wire::summaries::{Day, Summary, fingerprint_of};

/// The terms of a keeper that decide which results it gets: true if it keeps all, and true if it sleeps.
type Kind = [bool; 2];

fn kind_of(terms: Terms) -> Kind {
    [terms.room == Room::All, terms.steadiness.sleeps]
}

/// The state after the last sweep, which a node saves.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Checked {
    keepers: BTreeMap<PeerId, Kind>,
    /// A fingerprint of all keepers and their tallies.
    days: BTreeMap<Day, u64>,
    /// Days with a result that no other member has.
    alone: BTreeSet<Day>,
}

impl Message for Checked {
    const FORMAT: Format = Format { magic: *b"\x89MCHECK\x01", bytes_max: 1 << 20 };
}

/// State machine for repair. One per node.
#[derive(Debug)]
pub struct Repair {
    checked: Checked,
    /// The other keepers that are present.
    present: BTreeMap<PeerId, Kind>,
    /// Keepers of the last sweep that are not, each since when.
    absent: BTreeMap<PeerId, Time>,
    /// True if one of them will not return.
    has_lost: bool,
    /// Time of the last arrival that no comparison has followed.
    arrived: Option<Time>,
    compared: Time,
    /// The state after the sweep that runs.
    next: Option<Checked>,
}

impl Repair {
    /// Returns the machine of a node that has met nobody yet.
    pub fn new(checked: Checked, now: Time) -> Self {
        let absent = checked.keepers.keys().map(|peer| (*peer, now)).collect();
        let (present, has_lost, arrived, next) = Default::default();
        Self { checked, present, absent, has_lost, arrived, compared: now, next }
    }

    /// Returns the state to save.
    pub fn checked(&self) -> &Checked {
        &self.checked
    }

    /// Returns the other keepers that are present.
    pub fn keepers(&self) -> impl Iterator<Item = PeerId> {
        self.present.keys().copied()
    }

    /// Sets the other members that are present. `may_return` is false for one that has left or was revoked.
    pub fn on_members(
        &mut self,
        now: Time,
        members: impl IntoIterator<Item = (PeerId, Terms)>,
        may_return: impl Fn(PeerId) -> bool,
    ) {
        let keepers = members.into_iter().filter(|(_, terms)| terms.room != Room::None);
        let present = BTreeMap::from_iter(keepers.map(|(peer, terms)| (peer, kind_of(terms))));
        if present.iter().any(|(peer, kind)| self.present.get(peer) != Some(kind)) {
            self.arrived = Some(now);
        }
        // This node itself may have been the one that was cut off.
        if std::mem::replace(&mut self.present, present).is_empty() {
            (self.absent, self.compared) = (BTreeMap::new(), now);
        }
        let known = self.next.as_ref().unwrap_or(&self.checked).keepers.keys();
        let absent = known.filter(|peer| !self.present.contains_key(peer));
        let since = |peer: &PeerId| (*peer, self.absent.get(peer).copied().unwrap_or(now));
        self.absent = absent.map(since).collect();
        self.has_lost = !self.absent.keys().all(|peer| may_return(*peer));
    }

    /// Returns the time of a comparison that a change of the members needs soon.
    pub fn urgent_at(&self) -> Option<Time> {
        let known = &self.next.as_ref().unwrap_or(&self.checked).keepers;
        let has_newcomer = self.present.iter().any(|(peer, kind)| known.get(peer) != Some(kind));
        let arrived = self.arrived.filter(|_| has_newcomer || self.absent.is_empty());
        // Two keepers of a result may be among them.
        let lost = self.absent.values().max().filter(|_| self.has_lost || self.absent.len() > 1);
        let times = [(arrived, limits::COPIES_GATHER), (lost.copied(), limits::COPIES_RETRY)];
        let times = times.into_iter().filter_map(|(since, wait)| Some(since? + wait));
        times.min().filter(|_| !self.present.is_empty())
    }

    /// Returns the time of the next comparison; `None` during a sweep, and without other keepers.
    pub fn next_deadline(&self) -> Option<Time> {
        let regular = self.absent.values().min().unwrap_or(&self.compared);
        let regular = *regular + limits::COPIES_COMPARE;
        (self.next.is_none() && !self.present.is_empty())
            .then(|| self.urgent_at().map_or(regular, |at| at.min(regular)))
    }

    /// Returns the days to sweep, in place of those of a sweep that runs. A keeper without a summary has not answered.
    /// A node that leaves needs only one other copy of each result.
    pub fn begin(
        &mut self,
        now: Time,
        own: &Summary,
        others: &BTreeMap<PeerId, Summary>,
        is_leaving: bool,
    ) -> BTreeSet<Day> {
        let is_known = self.present.keys().all(|peer| others.contains_key(peer));
        let (mut next, mut due) = (Checked::default(), BTreeSet::new());
        for (day, tally) in own.days() {
            let tally_of = |peer: &PeerId| Some(others.get(peer)?.of(day));
            let fingerprint = self.fingerprint(now, day, own, others);
            let is_same = self.checked.days.get(&day) == Some(&fingerprint);
            let was_alone = is_same && self.checked.alone.contains(&day);
            let mut equal = self.present.keys().map(|peer| tally_of(peer) == Some(tally));
            let is_safe = match is_leaving {
                true => equal.any(|it| it) || is_same && is_known && !was_alone,
                false => !self.present.is_empty() && equal.all(|it| it) || is_same,
            };
            next.days.insert(day, fingerprint);
            next.alone.extend((is_safe && was_alone).then_some(day));
            due.extend((!is_safe).then_some(day));
        }
        next.keepers = self.present.clone();
        (self.absent, self.has_lost, self.arrived) = Default::default();
        // Its sweep leaves results with fewer copies than a node that stays would.
        (self.compared, self.next) = (now, (!is_leaving).then_some(next));
        due
    }

    fn fingerprint(
        &self,
        now: Time,
        day: Day,
        own: &Summary,
        others: &BTreeMap<PeerId, Summary>,
    ) -> u64 {
        let mut facts = own.of(day).bytes().to_vec();
        for (peer, kind) in &self.present {
            facts.extend(peer.0.into_iter().chain(kind.map(u8::from)));
            match others.get(peer) {
                Some(summary) => facts.extend(summary.of(day).bytes()),
                None => facts
                    .extend(((now - Time::ZERO).s() / limits::COPIES_RECHECK.s()).to_le_bytes()),
            }
        }
        fingerprint_of(&facts)
    }

    /// Takes the summaries after a sweep. A day that has changed meanwhile stays unchecked: its earlier state was not in
    /// order, and returns if a keeper loses what it has got.
    pub fn confirm(&mut self, own: &Summary, others: &BTreeMap<PeerId, Summary>) {
        let Some(mut next) = self.next.take() else { return };
        next.days
            .retain(|day, before| *before == self.fingerprint(self.compared, *day, own, others));
        self.next = Some(next);
    }

    /// Notes a result of the sweep that no other member has taken.
    pub fn on_alone(&mut self, day: Day) {
        self.next.iter_mut().for_each(|it| _ = it.alone.insert(day));
    }

    /// Ends a sweep whose results are all placed. Returns true if the state to save has changed.
    pub fn finish(&mut self) -> bool {
        self.next
            .take()
            .is_some_and(|next| std::mem::replace(&mut self.checked, next) != self.checked)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::random::Random;
    use crate::time::Span;

    fn summary(copies: impl IntoIterator<Item = (Day, u64)>) -> Summary {
        let mut summary = Summary::default();
        copies.into_iter().for_each(|(day, copy)| summary.count(day, copy, true, true));
        summary
    }

    fn meet(repair: &mut Repair, now_s: u64, numbers: &[u8]) {
        let members = numbers.iter().map(|it| (PeerId([*it; 32]), Terms::of(Room::Share)));
        repair.on_members(at(now_s), members, |peer| peer.0[0] != 9);
    }

    fn at(now_s: u64) -> Time {
        Time::ZERO + Span::from_s(now_s)
    }

    fn sweep(repair: &mut Repair, own: &Summary, other: &Summary, is_leaving: bool) -> Vec<Day> {
        let others = repair.keepers().map(|peer| (peer, other.clone())).collect();
        let due = repair.begin(at(1), own, &others, is_leaving);
        repair.finish();
        Vec::from_iter(due)
    }

    fn checked_with(numbers: &[u8]) -> Repair {
        let mut repair = Repair::new(Checked::default(), Time::ZERO);
        meet(&mut repair, 0, numbers);
        sweep(&mut repair, &summary([(1, 1)]), &summary([]), false);
        repair
    }

    #[test]
    fn one_absence_is_waited_out_unless_it_is_final() {
        let soon = at(100) + limits::COPIES_RETRY;
        for (present, wanted) in [
            (&[2, 3, 9][..], at(100) + limits::COPIES_COMPARE),
            (&[3, 9], soon),
            (&[1, 2, 3], soon),
            (&[2, 3, 4, 9], at(100) + limits::COPIES_GATHER),
        ] {
            let mut repair = checked_with(&[1, 2, 3, 9]);
            meet(&mut repair, 100, present);
            assert_eq!(repair.next_deadline(), Some(wanted), "{present:?}");
        }
    }

    #[test]
    fn a_node_that_was_cut_off_waits_for_the_others_to_return() {
        let mut repair = checked_with(&[1, 2, 3]);
        meet(&mut repair, 100, &[]);
        meet(&mut repair, 90_000, &[1]);
        assert_eq!(repair.next_deadline(), Some(at(90_000) + limits::COPIES_RETRY));
    }

    #[test]
    fn a_restart_sweeps_nothing() {
        let mut repair = Repair::new(checked_with(&[1, 2]).checked().clone(), Time::ZERO);
        meet(&mut repair, 0, &[1]);
        assert_eq!(repair.urgent_at(), None);
        meet(&mut repair, 0, &[1, 2]);
        assert!(sweep(&mut repair, &summary([(1, 1)]), &summary([]), false).is_empty());
    }

    #[test]
    fn a_node_that_leaves_relies_only_on_copies_that_still_exist() {
        let (own, other) = (summary([(1, 1), (2, 2), (3, 3)]), [(1, 1), (1, 7), (2, 2), (2, 8)]);
        let mut repair = checked_with(&[1]);
        repair.begin(at(1), &own, &[(PeerId([1; 32]), summary(other))].into(), false);
        repair.on_alone(3);
        repair.finish();
        assert_eq!(sweep(&mut repair, &own, &summary(other), true), [3]);
        assert_eq!(sweep(&mut repair, &own, &summary([(1, 1), (2, 8)]), true), [2, 3]);
    }

    #[test]
    fn a_keeper_that_loses_what_a_sweep_has_sent_gets_it_again() {
        let (mut repair, own) = (checked_with(&[1]), summary([(2, 2)]));
        repair.begin(at(1), &own, &[(PeerId([1; 32]), summary([]))].into(), false);
        repair.confirm(&own, &[(PeerId([1; 32]), own.clone())].into());
        repair.finish();
        assert_eq!(sweep(&mut repair, &own, &summary([]), true), [2]);
        assert_eq!(sweep(&mut repair, &own, &summary([]), false), [2]);
    }

    proptest! {
        #[test]
        fn exactly_the_days_that_have_changed_are_swept(seed: u64) {
            let (mut repair, mut random) = (checked_with(&[1, 2]), Random::new(seed));
            let mut both = [(); 2].map(|()| summary((0..20).map(|day| (day, random.bits()))));
            sweep(&mut repair, &both[0], &both[1], false);
            for _ in 0..10 {
                let days = BTreeSet::from_iter((0..random.below(4)).map(|_| random.below(20) as Day));
                for day in &days {
                    both[random.below(2) as usize].count(*day, random.bits(), true, true);
                }
                prop_assert_eq!(sweep(&mut repair, &both[0], &both[1], false), Vec::from_iter(days));
            }
        }
    }
}
