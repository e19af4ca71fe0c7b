//! Claimants with free cores, in the order in which they are served.
//!
//! An *opening* is a function of a claimant, its reputation, its standing and the time. These record their changes, so
//! that an event costs O(affected) instead of O(claimants).

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use super::claimant::{Claimant, ClaimantId};
use super::probation::Newcomer;
use super::schedule::{FillTarget, Schedule};
use super::starvation::RESERVE_WAIT;
use crate::peer::StreamId;
use crate::sched::history::Speed;
use crate::sched::reputation::Trust;
use crate::time::Time;
use crate::wire::admission::Cohort;

/// Preferred, own and directly connected claimants first, then the class of the speed, the share of free slots, the speed
/// and the id. The greatest is served first.
type Rank = ((bool, bool, bool, i32), u64, u64, Reverse<ClaimantId>);

/// Position of a new volunteer in the order of probation: the number of results that it lacks, and its id.
pub(super) type Seniority = (Option<u32>, ClaimantId);

/// Kind of a claimant. Each kind may get only thunks that the previous one may get too.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
enum Tier {
    #[default]
    Trusted,
    Proven,
    New,
}

/// Room of one claimant. That of a new volunteer assumes that new volunteers are served.
#[derive(Clone, Copy, PartialEq, Debug, Default)]
struct Opening {
    tier: Tier,
    cohort: Option<Cohort>,
    /// Rank for each target for which it has room.
    ranks: [Option<Rank>; 3],
    /// Order of its speed, if it has a free slot.
    speed: Option<i32>,
    /// Set if it is a new volunteer with a free slot.
    newcomer: Option<Newcomer>,
    has_reserve: bool,
    /// Time at which it accepts more.
    grows: Option<Time>,
    /// Time at which any of this changes by itself.
    expires: Option<Time>,
}

/// Returns each ticket of an index once. `last` is the greatest value that can follow a ticket.
fn tickets<K: Ord + Copy>(index: &BTreeSet<(Cohort, K)>, last: K) -> impl Iterator<Item = Cohort> {
    let next = move |(cohort, _): &&(Cohort, K)| {
        index.range((Bound::Excluded((*cohort, last)), Bound::Unbounded)).next()
    };
    std::iter::successors(index.first(), next).map(|(cohort, _)| *cohort)
}

const LAST_ID: ClaimantId = ClaimantId::Stream(StreamId(u64::MAX));

/// Indexes of the claimants that [may have free cores](super::claimants::Claimants::with_free_cores).
#[derive(Default)]
pub(super) struct Openings {
    all: BTreeMap<ClaimantId, Opening>,
    /// Ranks by tier and target.
    ranks: [[BTreeSet<Rank>; 3]; 3],
    speeds: BTreeSet<(i32, ClaimantId)>,
    /// New volunteers with a free slot: all, and those whose turn has come.
    newcomers: [BTreeSet<Seniority>; 2],
    /// The new volunteers whose turn has come, and the proven ones with room, by ticket. Thousands may share one, and
    /// none of them can check the results of another.
    due_by_ticket: BTreeSet<(Cohort, Seniority)>,
    proven_by_ticket: BTreeSet<(Cohort, ClaimantId)>,
    /// Number of openings of [`Tier::New`].
    new_len: usize,
    reserves: BTreeSet<ClaimantId>,
    growths: BTreeSet<(Time, ClaimantId)>,
    expiries: BTreeSet<(Time, ClaimantId)>,
    /// Number of changes.
    version: u64,
}

/// One pass over the claimants with room for one target.
#[derive(Default)]
pub(super) struct Round {
    /// Claimants that have had their turn.
    pub(super) passed: BTreeSet<ClaimantId>,
    /// Rank above which all have had their turn, with the version and the last tier for which that holds.
    position: Option<((u64, Tier), Rank)>,
    /// Rank above which none gets a further turn.
    limit: Option<Rank>,
    /// True if volunteers get no turn.
    is_private: bool,
}

impl Round {
    pub(super) fn new(includes_volunteers: bool) -> Self {
        Self { is_private: !includes_volunteers, ..Self::default() }
    }

    /// Skips the claimants that follow the last one for their speed alone. Faster ones behind a relay keep their turn.
    pub(super) fn skip_slower(&mut self) {
        if let Some((_, ((is_preferred, is_own, is_direct, _), ..))) = self.position.take() {
            self.limit =
                Some(((is_preferred, is_own, is_direct, i32::MIN), 0, 0, Reverse(LAST_ID)));
        }
    }
}

/// Replaces the entry of one claimant in an index.
fn replace<K: Ord>(index: &mut BTreeSet<K>, [old, new]: [Option<K>; 2]) {
    if old != new {
        let was_there = old.is_none_or(|old| index.remove(&old));
        debug_assert!(was_there, "an index has lost an entry");
        index.extend(new);
    }
}

impl Openings {
    fn set(&mut self, id: ClaimantId, opening: Option<Opening>) {
        let old = match opening {
            Some(opening) => self.all.insert(id, opening),
            None => self.all.remove(&id),
        };
        if old == opening {
            return;
        }
        self.version += 1;
        let (old, new) = (old.unwrap_or_default(), opening.unwrap_or_default());
        let both = [&old, &new];
        for (tier, by_target) in self.ranks.iter_mut().enumerate() {
            for (target, index) in by_target.iter_mut().enumerate() {
                replace(
                    index,
                    both.map(|it| it.ranks[target].filter(|_| it.tier as usize == tier)),
                );
            }
        }
        let [all, due] = &mut self.newcomers;
        replace(all, both.map(|it| Some((it.newcomer?.missing, id))));
        let turn = |it: &Opening| Some((it.newcomer.filter(|it| it.is_due)?.missing, id));
        replace(due, both.map(turn));
        replace(&mut self.due_by_ticket, both.map(|it| it.cohort.zip(turn(it))));
        let is_proven = |it: &Opening| it.tier == Tier::Proven && it.ranks != [None; 3];
        let proven = both.map(|it| Some((it.cohort.filter(|_| is_proven(it))?, id)));
        replace(&mut self.proven_by_ticket, proven);
        self.new_len += usize::from(new.tier == Tier::New);
        self.new_len -= usize::from(old.tier == Tier::New);
        replace(&mut self.speeds, both.map(|it| Some((it.speed?, id))));
        replace(&mut self.reserves, both.map(|it| it.has_reserve.then_some(id)));
        replace(&mut self.growths, both.map(|it| Some((it.grows?, id))));
        replace(&mut self.expiries, both.map(|it| Some((it.expires?, id))));
    }

    pub(super) fn has_newcomers(&self) -> bool {
        self.new_len > 0
    }

    /// Returns the new volunteer with a free slot that follows another one.
    pub(super) fn next_newcomer(&self, after: Option<Seniority>) -> Option<Seniority> {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        self.newcomers[0].range((from, Bound::Unbounded)).next().copied()
    }

    /// Like [`Self::next_newcomer`], among those whose turn has come and whose ticket is wanted.
    pub(super) fn next_due_newcomer(
        &self,
        after: Option<Seniority>,
        is_wanted: impl Fn(Cohort) -> bool,
    ) -> Option<Seniority> {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        let next @ (_, id) = *self.newcomers[1].range((from, Bound::Unbounded)).next()?;
        if self.all.get(&id)?.cohort.is_some_and(&is_wanted) {
            return Some(next);
        }
        let wanted =
            tickets(&self.due_by_ticket, (Some(u32::MAX), LAST_ID)).filter(|it| is_wanted(*it));
        let firsts = wanted.filter_map(|cohort| {
            self.due_by_ticket.range((cohort, next)..).next().filter(|(of, _)| *of == cohort)
        });
        firsts.map(|(_, seniority)| *seniority).min()
    }

    /// Returns the claimants that have a reserve.
    pub(super) fn reserves(&self) -> impl Iterator<Item = ClaimantId> {
        self.reserves.iter().copied()
    }
}

impl Schedule {
    /// Updates the openings, and passes the changes of claimants on to the other indexes.
    pub(super) fn refresh(&mut self, now: Time) {
        self.verifier.on_leases_ended(self.table.take_ended());
        let claimants = self.table.claimants_mut();
        claimants.invalidate_peers(self.record.reputations_mut().take_changes());
        let volunteers = self.verifier.take_changes();
        claimants.invalidate_peers(volunteers.map(|peers| peers.into_iter().map(Some)));
        let expired = self.openings.expiries.iter().take_while(|(at, _)| *at <= now);
        claimants.stale.extend(expired.map(|(_, id)| *id));
        let stale = claimants.stale.take();
        self.census.stale.merge(stale.as_ref().map(|ids| ids.iter().copied()));
        self.summaries.stale_holders.merge(stale.as_ref().map(|ids| ids.iter().copied()));
        let stale = stale.unwrap_or_else(|| {
            self.verifier.doubts.wake_all();
            self.openings.all.keys().copied().chain(self.table.claimants().ids()).collect()
        });
        for id in stale {
            if self.verifier.doubts.relies_on(id) && !self.is_dependable(now, id) {
                self.verifier.doubts.wake_for_claimant(id);
            }
            let claimant = self.table.claimants().get_with_free_cores(id);
            let opening = claimant.map(|claimant| self.opening(now, id, claimant));
            self.openings.set(id, opening);
        }
    }

    fn opening(&self, now: Time, id: ClaimantId, claimant: &Claimant) -> Opening {
        let tier = match claimant.cohort {
            None => Tier::Trusted,
            Some(_) if self.is_new(claimant) => Tier::New,
            Some(_) => Tier::Proven,
        };
        let ranks = self.ranks(now, id, claimant);
        let has_slot = ranks[FillTarget::Slots as usize].is_some();
        let pardon = match self.record.reputations().trust(now, claimant.peer) {
            Trust::Nothing(until) => Some(until),
            Trust::Full | Trust::Probe => None,
        };
        let queue = Some(claimant.queue_opens).filter(|at| *at > now);
        let has_reserve = claimant.reserve > 0;
        let reserve = Some(claimant.opened + RESERVE_WAIT).filter(|at| has_reserve && *at > now);
        let is_idle = claimant.window.slots > claimant.cores;
        Opening {
            tier,
            cohort: claimant.cohort,
            ranks,
            speed: has_slot.then(|| claimant.speed.order()),
            newcomer: (has_slot && tier == Tier::New)
                .then(|| self.newcomer(now, claimant))
                .flatten(),
            has_reserve,
            grows: queue.into_iter().chain(pardon.filter(|_| is_idle)).min(),
            expires: [queue, pardon, reserve].into_iter().flatten().min(),
        }
    }

    /// Returns the rank of a claimant for each target.
    fn ranks(&self, now: Time, id: ClaimantId, claimant: &Claimant) -> [Option<Rank>; 3] {
        let rooms = FillTarget::ALL.map(|target| self.room(now, claimant, target));
        if rooms == [None; 3] {
            return [None; 3];
        }
        let is_first = (
            self.preference.includes(claimant.peer),
            id == ClaimantId::Own,
            !claimant.line.is_relayed,
            if self.ranks_by_speed { claimant.speed.class() } else { 0 },
        );
        let speed = self.record.speed_permille(claimant.peer);
        let rank = |(room, bound): (u32, u32)| {
            (is_first, u64::from(room) * 1000 / u64::from(bound), speed, Reverse(id))
        };
        rooms.map(|room| room.map(rank))
    }

    /// Returns the claimant to serve next: a preferred member, then this machine, then one with a
    /// direct connection, then a much faster one, then the one with the largest share of free slots, then the fastest.
    pub(super) fn next_claimant(
        &mut self,
        now: Time,
        target: FillTarget,
        round: &mut Round,
    ) -> Option<ClaimantId> {
        self.refresh(now);
        let last = if round.is_private { Tier::Trusted } else { self.last_tier() };
        let state = (self.openings.version, last);
        let position = round.position.filter(|(of, _)| *of == state);
        let to = position.map(|(_, rank)| rank).or(round.limit);
        let to = to.map_or(Bound::Unbounded, Bound::Included);
        let firsts = self.openings.ranks[..=last as usize].iter().filter_map(|by_target| {
            let mut ranks = by_target[target as usize].range((Bound::Unbounded, to));
            ranks.rfind(|(.., Reverse(id))| !round.passed.contains(id))
        });
        let rank @ (.., Reverse(id)) = *firsts.max()?;
        round.position = Some((state, rank));
        Some(id)
    }

    /// Returns the last tier that may get a thunk. Otherwise every event would search the queues once for each idle
    /// volunteer, in vain.
    fn last_tier(&self) -> Tier {
        let (queues, admits_new) = (self.table.queues(), self.verifier.admits_newcomers());
        let open = || {
            queues.searched_for_volunteers().filter(|run| self.resumption.awaits(*run).is_none())
        };
        let has_work_for_proven = || {
            let mut tickets = tickets(&self.openings.proven_by_ticket, LAST_ID);
            let Some(first) = tickets.next() else { return false };
            let has_other = tickets.next().is_some();
            open().any(|run| has_other || !self.verifier.has_ballot_of(run, first))
        };
        let is_idle = self.ready() == 0;
        if admits_new && (is_idle || open().any(|run| !self.verifier.has_ballots(run))) {
            Tier::New
        } else if is_idle || has_work_for_proven() {
            Tier::Proven
        } else {
            Tier::Trusted
        }
    }

    /// Returns the speed of the fastest claimant with a free slot.
    pub(super) fn fastest_idle(&mut self, now: Time) -> Option<Speed> {
        self.refresh(now);
        Some(self.table.claimant(self.openings.speeds.last()?.1)?.speed)
    }

    /// Returns the trusted claimants with a free slot, in the order in which they are served.
    pub(super) fn idle_members(&self) -> impl ExactSizeIterator<Item = ClaimantId> {
        let ranks = &self.openings.ranks[Tier::Trusted as usize][FillTarget::Slots as usize];
        ranks.iter().rev().map(|(.., Reverse(id))| *id)
    }

    /// Returns the next time at which a claimant accepts more: after its backoff, or in its queue.
    pub(super) fn next_room(&mut self, now: Time) -> Option<Time> {
        self.refresh(now);
        self.openings.growths.first().map(|(at, _)| *at)
    }

    /// Checks after a refresh that no change of an opening was missed.
    pub(super) fn check_openings(&self, now: Time) {
        if !self.checks_claimants() {
            return;
        }
        let claimants = self.table.claimants().with_free_cores();
        let actual = claimants.map(|(id, claimant)| (*id, self.opening(now, *id, claimant)));
        debug_assert_eq!(self.openings.all, BTreeMap::from_iter(actual));
    }
}
