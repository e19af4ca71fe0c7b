//! Credit: the core time that a node has given to each member, and used of it.
//!
//! Goals: only a signed receipt earns credit; a worker cannot claim more time than its requester saw
//! pass; the ledger has a bounded size, and its totals lose nothing. Non-goal: one balance for the
//! whole mesh. Each node keeps the books of its own leases.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::limits;
use crate::peer::PeerId;
use crate::time::Span;

const DAY_S: f64 = 24.0 * 60.0 * 60.0;

/// Returns the credit for a run: the processor time in its receipt, but no more than its cores can
/// have spent in the time that has passed.
pub fn earned(claimed: Span, passed: Span, cores: u16) -> Span {
    claimed.min(passed.saturating_mul(cores.max(1).into()))
}

/// Work in one direction.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Tally {
    /// Number of thunks with a result.
    pub thunks: u64,
    /// Their credit.
    pub core_time: Span,
    /// Their credit at `updated_s`, with each thunk's halved for every [`limits::CREDIT_HALF_LIFE`] of its age.
    recent: Span,
    /// Time of the last thunk, in seconds since 1970.
    updated_s: u64,
}

impl Tally {
    fn add(&mut self, now_s: u64, thunks: u32, credit: Span) {
        self.thunks = self.thunks.saturating_add(thunks.into());
        self.core_time += credit;
        self.recent = self.recent(now_s) + credit;
        // The clock may have been set back.
        self.updated_s = self.updated_s.max(now_s);
    }

    fn recent(&self, now_s: u64) -> Span {
        let age = now_s.saturating_sub(self.updated_s) as f64 / limits::CREDIT_HALF_LIFE.s() as f64;
        Span::from_us((self.recent.us() as f64 * (-age).exp2()) as u64)
    }

    /// Returns the recent average of the core time in a day.
    pub fn daily(&self, now_s: u64) -> Span {
        let share = std::f64::consts::LN_2 * DAY_S / limits::CREDIT_HALF_LIFE.s() as f64;
        Span::from_us((self.recent(now_s).us() as f64 * share) as u64)
    }
}

/// Work in both directions.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Account {
    /// Work of this node for the other side.
    pub given: Tally,
    /// Work of the other side for this node.
    pub used: Tally,
}

impl Account {
    /// Returns the time that a machine with this number of cores would have needed for the work of the other side.
    pub fn saved(&self, cores: u32) -> Span {
        self.used.core_time / cores.max(1).into()
    }
}

/// The credit of one node.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Ledger {
    total: Account,
    /// Number of leases that the node has received, with or without a result.
    leases: u64,
    /// Sorted by member.
    accounts: Vec<(PeerId, Account)>,
}

impl Ledger {
    /// Records a thunk that this node has run for a member.
    pub fn record_given(&mut self, now_s: u64, member: PeerId, credit: Span) {
        self.total.given.add(now_s, 1, credit);
        self.account(member).given.add(now_s, 1, credit);
    }

    /// Records a thunk that a member has run for this node.
    pub fn record_used(&mut self, now_s: u64, member: PeerId, credit: Span) {
        self.record_job(now_s, member, 1, credit);
    }

    /// Records the thunks of a job that a member has led for this node.
    pub fn record_job(&mut self, now_s: u64, leader: PeerId, thunks: u32, credit: Span) {
        self.total.used.add(now_s, thunks, credit);
        self.account(leader).used.add(now_s, thunks, credit);
    }

    /// Records the arrival of a lease.
    pub fn record_lease(&mut self) {
        self.leases = self.leases.saturating_add(1);
    }

    /// Returns true if work of other members has ever been on this node.
    pub fn has_had_guests(&self) -> bool {
        self.leases > 0 || self.total.given.thunks > 0
    }

    /// Returns the work with all members, including those whose accounts were dropped.
    pub fn total(&self) -> Account {
        self.total
    }

    /// Returns the accounts of the members with the most recent work.
    pub fn accounts(&self) -> &[(PeerId, Account)] {
        &self.accounts
    }

    /// Returns the weights of the members whose share exceeds the least. A weight grows with the
    /// member's part of the recent work between it and this node.
    pub fn weights(&self, now_s: u64) -> BTreeMap<PeerId, u32> {
        let weight = |Account { given, used }: &Account| {
            // The constant keeps a few seconds of work from earning the highest weight.
            let all = given.recent(now_s) + used.recent(now_s) + limits::FAIR_SHARE;
            let permille = used.recent(now_s).permille_of(all).min(999) as u32;
            1 + permille * limits::CREDIT_WEIGHT / 1000
        };
        let weights = self.accounts.iter().map(|(member, account)| (*member, weight(account)));
        weights.filter(|(_, weight)| *weight > 1).collect()
    }

    fn account(&mut self, member: PeerId) -> &mut Account {
        let find = |all: &[(PeerId, Account)]| all.binary_search_by_key(&member, |it| it.0);
        while find(&self.accounts).is_err() && self.accounts.len() >= limits::CREDIT_ACCOUNTS {
            // By recent credit, so that a stream of short-lived workers does not displace members.
            let now_s = self.total.given.updated_s.max(self.total.used.updated_s);
            let recent = |at: &usize| {
                let Account { given, used } = self.accounts[*at].1;
                given.recent(now_s) + used.recent(now_s)
            };
            let least = (0..self.accounts.len()).min_by_key(recent).unwrap_or_default();
            self.accounts.remove(least);
        }
        let at = find(&self.accounts).unwrap_or_else(|at| {
            self.accounts.insert(at, (member, Account::default()));
            at
        });
        &mut self.accounts[at].1
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::random::Random;

    const HOUR: Span = Span::from_s(3600);

    fn member(number: u64) -> PeerId {
        PeerId(std::array::from_fn(|at| number.to_le_bytes()[at % 8]))
    }

    #[test]
    fn a_claim_is_capped_by_the_time_that_has_passed() {
        let second = Span::from_s(1);
        assert_eq!(earned(Span::MAX, second, 4), Span::from_s(4));
        assert_eq!(earned(second, HOUR, 1), second);
    }

    #[test]
    fn the_recent_average_approaches_the_daily_work_and_halves_in_a_week() {
        let (mut ledger, hours) = (Ledger::default(), 24 * 100);
        (0..=hours).for_each(|hour| ledger.record_given(hour * 3600, member(1), HOUR));
        let daily = |now_s| ledger.total().given.daily(now_s).s() / 3600;
        assert_eq!(daily(hours * 3600), 24);
        assert_eq!(daily(hours * 3600 + limits::CREDIT_HALF_LIFE.s()), 12);
        assert_eq!(daily(0), 24, "a clock that was set back changes nothing");
    }

    #[test]
    fn a_full_ledger_keeps_its_totals_and_its_largest_accounts() {
        let (mut ledger, mut random, mut sum) = (Ledger::default(), Random::new(1), HOUR);
        ledger.record_used(0, member(0), HOUR);
        for now_s in 0..limits::CREDIT_ACCOUNTS as u64 + 200 {
            let credit = random.span_below(Span::from_s(60));
            ledger.record_used(now_s, member(random.bits()), credit);
            sum += credit;
        }
        assert_eq!(ledger.total().used.core_time, sum);
        assert_eq!(ledger.accounts().len(), limits::CREDIT_ACCOUNTS);
        assert!(ledger.accounts().is_sorted_by_key(|it| it.0));
        assert_eq!(ledger.accounts()[0].1.used.core_time, HOUR);
    }

    #[test]
    fn a_member_that_gives_more_than_it_uses_weighs_more() {
        let mut ledger = Ledger::default();
        ledger.record_used(0, member(1), HOUR);
        ledger.record_used(0, member(2), HOUR);
        ledger.record_given(0, member(2), HOUR);
        ledger.record_given(0, member(3), HOUR);
        ledger.record_used(0, member(4), Span::from_s(1));
        assert_eq!(ledger.weights(0), [(member(1), 4), (member(2), 2)].into());
    }
}
