//! Reputation of volunteers: decides which of their results need a second run, and who has lied.
//!
//! Goals: no result counts on the word of volunteers that have earned no trust, however many agree; identities of one
//! ticket never confirm each other; no honest volunteer is convicted, whatever its machine and the other volunteers are
//! like; a new identity makes the next lie dearer. Non-goal: a proven volunteer can lie until its next check.
//!
//! ```text
//!  a volunteer:  New -- confirmed throughout its probation --> Proven       checked at random, less and less often
//!                 ^  \                                           /
//!                 |   `------ a trusted run differs ------------'--> Disputed -- the program varies --> as before
//!                 |                                                   |   |
//!                 '-- the trial proves nothing, or not for all machines   '-- false result --> Suspect --> Liar
//! ```
//!
//! No number of witnesses shows that a program ignores the machine: their machines may be alike, or they may guess the
//! trusted result to frame a volunteer. Only a [portable](Work) step therefore makes a suspect, who becomes a liar once
//! any volunteer has reproduced a result of that tool. For other programs, a difference only limits the work that the
//! volunteer gets, and the results that count without a check.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{Answer, AuditResult, Work};
use crate::limits;
use crate::peer::PeerId;
use crate::random::Random;
use crate::sched::changes::Changes;
use crate::sched::estimate::Kind;
use crate::time::{Span, Time};
use crate::wire::admission::Cohort;
use crate::wire::reputation::Endorsement;

/// Number of confirmed results from which a volunteer has the lowest rate of checks.
const AGREED_MAX: u32 = 1000 / limits::REPLICAS_PERMILLE;

/// A volunteer's result that has not been accepted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Ballot {
    /// The volunteer.
    pub peer: PeerId,
    /// Its ticket.
    pub cohort: Cohort,
    /// Its result.
    pub answer: Answer,
    /// Time of its lease.
    pub leased: Time,
    /// Credit for the run, if another one confirms it.
    pub earned: Span,
}

/// Run that a thunk needs next.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Need {
    /// A run on any member.
    #[default]
    Any,
    /// A run on a proven volunteer of another ticket, or on a trusted member.
    Replica,
    /// A run on a trusted member.
    Trusted,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Reputation {
    cohort: Cohort,
    /// Number of confirmed results since the last doubt.
    agreed: u32,
    is_proven: bool,
    was_ever_proven: bool,
    is_disputed: bool,
    /// True if the disputed result could have been accepted without a check.
    was_believed: bool,
    /// Kinds in which a trial has found a false result.
    suspected: BTreeSet<Kind>,
    /// Commands for which it has returned other results than trusted members, perhaps honestly.
    differs: BTreeSet<(Kind, u64)>,
    /// Contested commands for which it has returned the same.
    reproduced: BTreeSet<u64>,
    is_liar: bool,
}

impl Reputation {
    fn new(cohort: Cohort) -> Self {
        Self {
            cohort,
            agreed: 0,
            is_proven: false,
            was_ever_proven: false,
            is_disputed: false,
            was_believed: false,
            suspected: BTreeSet::new(),
            differs: BTreeSet::new(),
            reproduced: BTreeSet::new(),
            is_liar: false,
        }
    }

    fn demote(&mut self) {
        (self.agreed, self.is_proven) = (0, false);
    }

    /// Returns true if no result of it is known to differ from that of a trusted member.
    fn is_blameless(&self) -> bool {
        !self.is_disputed && !self.is_liar && self.suspected.is_empty() && self.differs.is_empty()
    }

    fn is_barred_from(&self, Work { kind, command, .. }: Work) -> bool {
        let of_kind = self.differs.range((kind, 0)..=(kind, u64::MAX));
        self.suspected.contains(&kind)
            || self.differs.contains(&(kind, command))
            || of_kind.count() >= limits::DIFFERENCES_PER_KIND
            || self.differs.len() >= limits::COMMANDS_PER_VOLUNTEER
    }
}

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
struct KindRecord {
    /// Number of results that a volunteer and a trusted member agreed on.
    confirmed: u32,
    /// Number of commands whose results vary.
    varying: u32,
}

impl KindRecord {
    fn varies(self) -> bool {
        self.varying.saturating_mul(limits::CONFIRMED_PER_VARYING) > self.confirmed
    }

    fn missing(self) -> u32 {
        let needed = self.varying.saturating_mul(limits::CONFIRMED_PER_VARYING);
        needed.max(limits::KIND_PROVEN).saturating_sub(self.confirmed)
    }
}

/// The facts about volunteers that survive a restart.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Reputations {
    peers: BTreeMap<PeerId, Reputation>,
    kinds: BTreeMap<Kind, KindRecord>,
    varying: BTreeSet<u64>,
    /// Commands for which a volunteer has returned another result than a trusted member.
    contested: BTreeSet<u64>,
    /// Number of times that a proven volunteer of each ticket has lost its trust.
    breaches: BTreeMap<Cohort, u32>,
}

impl Reputations {
    /// Returns the volunteers whose trials have not ended.
    pub fn disputed(&self) -> impl Iterator<Item = PeerId> {
        self.peers.iter().filter(|(_, it)| it.is_disputed).map(|(peer, _)| *peer)
    }
}

/// Adds a command to a set of bounded size. Returns true if it is new.
fn insert_within(commands: &mut BTreeSet<u64>, command: u64, len_max: usize) -> bool {
    if commands.len() >= len_max && !commands.contains(&command) {
        commands.pop_first();
    }
    commands.insert(command)
}

/// State machine for the reputation of volunteers. One per requester.
#[derive(Debug)]
pub struct Volunteers {
    saved: Reputations,
    /// Number of changes of `saved`.
    version: u64,
    spot_permille: u32,
    random: Random,
    /// Number of each volunteer's ballots that wait for another run.
    waiting: BTreeMap<PeerId, u32>,
    /// Sum of `waiting`.
    waiting_len: usize,
    /// Volunteers that a trial has found guilty, which each comparison looks for.
    suspects: BTreeSet<PeerId>,
    /// Volunteers whose reputation or allowance has changed.
    pub(crate) changes: Changes<PeerId>,
}

impl Default for Volunteers {
    fn default() -> Self {
        Self::new(Reputations::default(), 0, 0)
    }
}

impl Volunteers {
    /// Continues with saved facts. Trusted members compute at least this share of results again, in thousandths. The
    /// seed must be secret, so that volunteers cannot predict their checks.
    pub fn new(mut saved: Reputations, spot_permille: u32, seed: u64) -> Self {
        for reputation in saved.peers.values_mut().filter(|it| it.is_disputed) {
            reputation.is_disputed = false;
            reputation.demote();
        }
        let spot_permille = spot_permille.max(limits::SPOT_CHECKS_PERMILLE);
        let suspects = saved.peers.iter().filter(|(_, it)| !it.suspected.is_empty());
        Self {
            suspects: suspects.map(|(peer, _)| *peer).collect(),
            saved,
            version: 0,
            spot_permille,
            random: Random::new(seed),
            waiting: BTreeMap::new(),
            waiting_len: 0,
            changes: Changes::ALL,
        }
    }

    /// Returns the facts to save, and a number that grows when they change.
    pub fn reputations(&self) -> (&Reputations, u64) {
        (&self.saved, self.version)
    }

    /// Returns the volunteers that have a reputation.
    pub fn known(&self) -> impl Iterator<Item = PeerId> {
        self.saved.peers.keys().copied()
    }

    /// Returns the volunteers that this node has convicted, and that are not yet excluded.
    pub fn liars(&self) -> impl Iterator<Item = PeerId> {
        self.saved.peers.iter().filter(|(_, it)| it.is_liar).map(|(peer, _)| *peer)
    }

    /// Returns the reputation of a volunteer against which nothing is pending.
    fn good(&self, peer: PeerId) -> Option<&Reputation> {
        self.saved.peers.get(&peer).filter(|it| !it.is_disputed && !it.is_liar)
    }

    /// Returns true if most results of a volunteer are accepted without another run.
    pub fn is_proven(&self, peer: PeerId) -> bool {
        self.good(peer).is_some_and(|it| it.is_proven)
    }

    /// Returns the number of confirmed results after which a new volunteer of a ticket is proven.
    pub fn probation(&self, cohort: Cohort) -> u32 {
        let breaches = self.saved.breaches.get(&cohort).copied().unwrap_or(0);
        limits::AUDITS_PROVEN << breaches.min(limits::PROBATION_DOUBLINGS)
    }

    /// Returns true if a volunteer's machine is not known to matter for a command.
    fn is_alike(&self, peer: PeerId, Work { command, .. }: Work) -> bool {
        !self.saved.contested.contains(&command)
            || self.good(peer).is_some_and(|it| it.reproduced.contains(&command))
    }

    /// Returns true if any volunteer is proven.
    pub(crate) fn has_proven(&self) -> bool {
        self.saved.peers.values().any(|it| it.is_proven)
    }

    /// Returns true if a volunteer may run any program.
    pub(crate) fn is_blameless(&self, peer: PeerId) -> bool {
        self.saved.peers.get(&peer).is_none_or(Reputation::is_blameless)
    }

    /// Returns true if a volunteer is on trial, or convicted.
    pub(crate) fn is_accused(&self, peer: PeerId) -> bool {
        self.saved.peers.get(&peer).is_some_and(|it| it.is_disputed || it.is_liar)
    }

    /// Returns the number of confirmed results that a volunteer lacks: all if it has never returned one, and `None` if it is
    /// proven.
    pub(crate) fn lacks(&self, (peer, cohort): (PeerId, Cohort)) -> Option<u32> {
        let Some(reputation) = self.saved.peers.get(&peer) else { return Some(u32::MAX) };
        (!self.is_proven(peer)).then(|| self.probation(cohort).saturating_sub(reputation.agreed))
    }

    /// Returns the number of cores that a volunteer's leases may have. A new one gets only as many thunks as it needs
    /// to be proven, because each of them runs twice.
    pub(crate) fn allowance(&self, peer: PeerId) -> u32 {
        let missing = match self.saved.peers.get(&peer) {
            Some(it) if it.is_disputed || it.is_liar => return 0,
            Some(it) if it.is_proven => return u32::MAX,
            Some(it) => {
                self.probation(it.cohort).saturating_sub(it.agreed).clamp(1, limits::AUDITS_PROVEN)
            }
            None => limits::AUDITS_PROVEN,
        };
        missing.saturating_sub(self.waiting.get(&peer).copied().unwrap_or(0))
    }

    fn kind(&self, work: Work) -> KindRecord {
        self.saved.kinds.get(&work.kind).copied().unwrap_or_default()
    }

    /// Returns true if volunteers no longer get a command: its results vary, or those of several steps of its tool do.
    /// Scripts say nothing about each other, so that an interpreter is never closed.
    pub(crate) fn is_closed(&self, work: Work) -> bool {
        let kind = self.kind(work);
        self.saved.varying.contains(&work.command)
            || work.is_modelled && kind.varies() && kind.varying >= limits::VARYING_PER_KIND
    }

    /// Returns the number of confirmed results that a kind lacks until one can be accepted without a trusted run.
    pub(crate) fn missing_for(&self, work: Work) -> u32 {
        self.kind(work).missing()
    }

    /// Returns true if a volunteer may run a thunk that has these ballots.
    pub(crate) fn may_run(
        &self,
        (peer, cohort): (PeerId, Cohort),
        work: Work,
        ballots: &[Ballot],
    ) -> bool {
        let is_barred = self.saved.peers.get(&peer).is_some_and(|it| it.is_barred_from(work));
        let is_independent =
            |it: &Ballot| it.cohort != cohort && it.peer != peer && self.is_proven(peer);
        !is_barred && !self.is_accused(peer) && ballots.iter().all(is_independent)
    }

    /// Records the last of a thunk's ballots, which waits from now on.
    pub(crate) fn cast(&mut self, ballot: &Ballot) {
        *self.waiting.entry(ballot.peer).or_default() += 1;
        self.waiting_len += 1;
        self.changes.insert(ballot.peer);
        let peers = &mut self.saved.peers;
        if peers.len() >= limits::SCORES_KEPT && !peers.contains_key(&ballot.peer) {
            // An evicted volunteer is new again. Strangers must not displace those that have earned trust.
            let least =
                peers.iter().min_by_key(|(_, it)| (it.is_liar || it.is_disputed, it.agreed));
            if let Some(peer) = least.map(|(peer, _)| *peer) {
                peers.remove(&peer);
                self.changes.insert(peer);
            }
        }
        peers.entry(ballot.peer).or_insert_with(|| Reputation::new(ballot.cohort));
    }

    /// Records that ballots no longer wait.
    pub(crate) fn release(&mut self, ballots: &[Ballot]) {
        for Ballot { peer, .. } in ballots {
            let all = self.waiting.remove(peer).unwrap_or_default();
            debug_assert!(all > 0, "a ballot is released twice");
            self.waiting.extend((all > 1).then(|| (*peer, all - 1)));
            self.waiting_len -= usize::from(all > 0);
            self.changes.insert(*peer);
        }
    }

    /// Returns the number of ballots that wait.
    pub(crate) fn waiting(&self) -> usize {
        self.waiting_len
    }

    /// Returns true if nothing but chance calls for a trusted run after these ballots.
    pub(crate) fn is_clear(&self, work: Work, ballots: &[Ballot]) -> bool {
        let Some((last, earlier)) = ballots.split_last() else { return true };
        self.missing_for(work) == 0
            && self.may_run((last.peer, last.cohort), work, earlier)
            && ballots.iter().all(|it| self.good(it.peer).is_some() && it.answer == last.answer)
            && ballots.iter().all(|it| self.is_alike(it.peer, work))
    }

    /// Returns the run that a thunk needs after these ballots; `None` if the last one is accepted.
    pub(crate) fn weigh(&mut self, work: Work, ballots: &[Ballot]) -> Option<Need> {
        let Some((last, earlier)) = ballots.split_last() else { return Some(Need::Any) };
        if !self.is_clear(work, ballots) || self.random.permille(self.spot_permille.into()) {
            return Some(Need::Trusted);
        }
        if let Some(first) = earlier.first() {
            self.credit(first);
            return None;
        }
        let agreed = self.good(last.peer).filter(|it| it.is_proven).map(|it| it.agreed.max(1));
        let is_replicated = agreed.is_none_or(|agreed| {
            self.random.permille((1000 / agreed).max(limits::REPLICAS_PERMILLE).into())
        });
        is_replicated.then_some(Need::Replica)
    }

    fn credit(&mut self, Ballot { peer, cohort, .. }: &Ballot) {
        let probation = self.probation(*cohort);
        self.change(*peer, |it| {
            it.agreed = it.agreed.saturating_add(1);
            it.is_proven |= it.agreed >= probation;
            it.was_ever_proven |= it.is_proven;
        });
    }

    /// Doubles the probation of a ticket, so that a liar who returns with another key must work longer for each lie.
    fn record_breach(&mut self, cohort: Cohort) {
        let breaches = &mut self.saved.breaches;
        if breaches.len() >= limits::SCORES_KEPT && !breaches.contains_key(&cohort) {
            breaches.pop_first();
        }
        let count = breaches.entry(cohort).or_default();
        *count = count.saturating_add(1);
        self.changes = Changes::ALL;
    }

    fn change(&mut self, peer: PeerId, change: impl FnOnce(&mut Reputation)) {
        self.saved.peers.entry(peer).and_modify(change);
        self.changes.insert(peer);
        self.version += 1;
    }

    fn kind_mut(&mut self, kind: Kind) -> &mut KindRecord {
        let kinds = &mut self.saved.kinds;
        if kinds.len() >= limits::KINDS_KEPT && !kinds.contains_key(&kind) {
            kinds.pop_first();
        }
        self.version += 1;
        kinds.entry(kind).or_default()
    }

    /// Compares a ballot with the result of a trusted member. Returns true if a trial must follow.
    pub(crate) fn compare(&mut self, work: Work, ballot: &Ballot, trusted: Answer) -> bool {
        if ballot.answer == trusted {
            self.credit(ballot);
            if self.saved.contested.contains(&work.command) {
                self.change(ballot.peer, |it| {
                    insert_within(&mut it.reproduced, work.command, limits::COMMANDS_PER_VOLUNTEER);
                });
            }
            let kind = self.kind_mut(work.kind);
            kind.confirmed = kind.confirmed.saturating_add(1);
            return false;
        }
        // One trial for each volunteer is enough, and bounds the work that a liar causes.
        let is_new = self.good(ballot.peer).is_some();
        let was_believed = self.is_proven(ballot.peer) && self.is_alike(ballot.peer, work);
        insert_within(&mut self.saved.contested, work.command, limits::VARYING_KEPT);
        self.change(ballot.peer, |it| {
            it.reproduced.remove(&work.command);
            if is_new {
                (it.is_disputed, it.was_believed) = (true, was_believed);
            }
        });
        is_new
    }

    /// Begins another trial of a volunteer.
    pub(crate) fn accuse(&mut self, peer: PeerId) {
        self.change(peer, |it| it.is_disputed = true);
    }

    /// Makes a volunteer earn its trust again.
    pub(crate) fn demote(&mut self, peer: PeerId) {
        self.change(peer, Reputation::demote);
    }

    /// Records the end of a trial; `None` if it has proved nothing.
    pub(crate) fn decide(&mut self, peer: PeerId, work: Work, result: Option<AuditResult>) {
        self.change(peer, |it| it.is_disputed = false);
        match result {
            Some(AuditResult::Agrees) => {}
            None => self.demote(peer),
            Some(AuditResult::FalseResult) => {
                let believed = self.saved.peers.get(&peer).filter(|it| it.was_believed);
                if let Some(cohort) = believed.map(|it| it.cohort) {
                    self.record_breach(cohort);
                }
                self.suspects.retain(|it| self.saved.peers.contains_key(it));
                self.suspects.insert(peer);
                self.change(peer, |it| {
                    it.demote();
                    if work.is_portable {
                        it.suspected.insert(work.kind);
                    } else if it.differs.len() < limits::COMMANDS_PER_VOLUNTEER {
                        it.differs.insert((work.kind, work.command));
                    }
                });
            }
            Some(AuditResult::Varies) => {
                let is_new =
                    insert_within(&mut self.saved.varying, work.command, limits::VARYING_KEPT);
                let kind = self.kind_mut(work.kind);
                kind.varying = kind.varying.saturating_add(is_new.into());
            }
        }
    }

    /// Convicts the suspects of a kind that is known to be reproducible, and returns them.
    pub(crate) fn convict(&mut self, Work { kind, .. }: Work) -> Vec<PeerId> {
        if !self.saved.kinds.get(&kind).is_some_and(|it| it.confirmed > 0 && !it.varies()) {
            return Vec::new();
        }
        let is_guilty = |it: &Reputation| !it.is_liar && it.suspected.contains(&kind);
        let suspects = self.suspects.iter().copied();
        let liars =
            Vec::from_iter(suspects.filter(|it| self.saved.peers.get(it).is_some_and(is_guilty)));
        liars.iter().for_each(|peer| self.change(*peer, |it| it.is_liar = true));
        liars
    }

    /// Forgets a volunteer that the mesh has excluded. The proven ones of its ticket keep their trust: on a public
    /// ticket, they are strangers to it.
    pub(crate) fn exclude(&mut self, peer: PeerId) {
        let Some(excluded) = self.saved.peers.remove(&peer) else { return };
        self.changes.insert(peer);
        if excluded.is_proven {
            self.record_breach(excluded.cohort);
        }
        self.version += 1;
    }

    /// Returns the reputation to share with other trusted members. Its numbers end where they cease to matter, so that
    /// it seldom changes.
    pub fn endorsement(&self) -> Endorsement {
        let Reputations { peers, kinds, breaches, .. } = &self.saved;
        let proven = peers.iter().filter(|(peer, it)| self.is_proven(**peer) && it.is_blameless());
        let proven = proven.map(|(peer, it)| (*peer, (it.cohort, it.agreed.min(AGREED_MAX))));
        let kinds = kinds.iter().filter(|(_, it)| it.missing() == 0).map(|(kind, _)| *kind);
        let breaches = breaches.iter().map(|(cohort, count)| (*cohort, *count));
        Endorsement {
            proven: proven.take(limits::ENDORSEMENT_ENTRIES).collect(),
            kinds: kinds.take(limits::ENDORSEMENT_ENTRIES).collect(),
            breaches: breaches.take(limits::ENDORSEMENT_ENTRIES).collect(),
        }
    }

    /// Adopts the reputation that another trusted member has shared. It never overrules a doubt of this node, and evicts
    /// nothing.
    pub(crate) fn adopt(&mut self, endorsement: &Endorsement) {
        let before = self.endorsement();
        self.changes = Changes::ALL;
        let Reputations { peers, kinds, breaches, .. } = &mut self.saved;
        for (peer, &(cohort, agreed)) in &endorsement.proven {
            if peers.len() >= limits::SCORES_KEPT && !peers.contains_key(peer) {
                continue;
            }
            let it = peers.entry(*peer).or_insert_with(|| Reputation::new(cohort));
            if it.is_blameless() && it.is_proven == it.was_ever_proven {
                it.agreed = it.agreed.max(agreed.min(AGREED_MAX));
                (it.is_proven, it.was_ever_proven) = (true, true);
            }
        }
        for kind in &endorsement.kinds {
            if kinds.len() < limits::KINDS_KEPT || kinds.contains_key(kind) {
                let it = kinds.entry(*kind).or_default();
                it.confirmed = it.confirmed.max(limits::KIND_PROVEN);
            }
        }
        for (cohort, count) in &endorsement.breaches {
            if breaches.len() < limits::SCORES_KEPT || breaches.contains_key(cohort) {
                let it = breaches.entry(*cohort).or_default();
                *it = (*it).max(*count);
            }
        }
        self.version += u64::from(self.endorsement() != before);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TICKET: Cohort = Cohort(7);
    const TRUE: Answer = Answer { outputs: [0; 32], streams: [0; 32] };

    fn work(command: u64, is_portable: bool) -> Work {
        Work { kind: Kind::new("/bin/sh", None), command, is_modelled: is_portable, is_portable }
    }

    fn peer(number: u8) -> PeerId {
        PeerId([number; 32])
    }

    /// Lets a volunteer answer, and a trusted member too if `is_checked`. Returns true if the answer is accepted alone.
    fn answer(all: &mut Volunteers, number: u8, work: Work, output: u8, is_checked: bool) -> bool {
        let (peer, answer) = (peer(number), Answer { outputs: [output; 32], ..TRUE });
        let ballot =
            Ballot { peer, cohort: TICKET, answer, leased: Time::ZERO, earned: Span::ZERO };
        all.cast(&ballot);
        let is_accepted = !is_checked && all.weigh(work, &[ballot]).is_none();
        if !is_accepted && all.compare(work, &ballot, TRUE) {
            all.decide(peer, work, Some(AuditResult::FalseResult));
        }
        all.release(&[ballot]);
        all.convict(work).into_iter().for_each(|liar| all.exclude(liar));
        is_accepted
    }

    /// Returns the number of true results that a volunteer needs to be proven.
    fn prove(all: &mut Volunteers, number: u8) -> u32 {
        let mut count = 0;
        while !all.is_proven(peer(number)) {
            answer(all, number, work(u64::MAX, false), 0, true);
            count += 1;
        }
        count
    }

    #[test]
    fn a_program_that_describes_the_machine_convicts_nobody_and_counts_only_from_alike_machines() {
        for seed in 0..200 {
            let (mut all, mut random) =
                (Volunteers::new(Reputations::default(), 0, seed), Random::new(seed));
            // Machine 0 is like the trusted one, or its volunteer pretends so.
            let machines: [u8; 5] = std::array::from_fn(|_| random.below(3) as u8);
            (0..5).for_each(|number| assert_eq!(prove(&mut all, number), limits::AUDITS_PROVEN));
            for _ in 0..300 {
                let (number, work) = (random.below(5) as u8, work(random.below(4), false));
                let output = if work.command < 2 { machines[usize::from(number)] } else { 0 };
                let is_contested = all.saved.contested.contains(&work.command);
                if all.may_run((peer(number), TICKET), work, &[]) {
                    let is_accepted = answer(&mut all, number, work, output, random.permille(100));
                    assert!(!(is_accepted && is_contested && output != 0), "seed {seed}");
                }
            }
            assert_eq!((all.known().count(), all.liars().count()), (5, 0), "seed {seed}");
            assert!((0..5).all(|number| all.may_run((peer(number), TICKET), work(2, false), &[])));
            assert!(all.probation(TICKET) <= 4 * limits::AUDITS_PROVEN, "seed {seed}");
        }
    }

    #[test]
    fn a_volunteer_that_differs_in_several_commands_loses_the_program() {
        let mut all = Volunteers::default();
        for command in 0..limits::DIFFERENCES_PER_KIND as u64 {
            assert!(all.may_run((peer(0), TICKET), work(command, false), &[]));
            answer(&mut all, 0, work(command, false), 1, true);
            assert!(!all.may_run((peer(0), TICKET), work(command, false), &[]));
        }
        assert!(!all.may_run((peer(0), TICKET), work(99, false), &[]));
        assert!(all.may_run((peer(1), TICKET), work(0, false), &[]));
    }

    #[test]
    fn scripts_that_vary_never_close_their_interpreter_and_several_steps_close_their_tool() {
        for is_tool in [false, true] {
            let mut all = Volunteers::default();
            prove(&mut all, 0);
            let steady = work(99, is_tool);
            for command in 1..=limits::VARYING_PER_KIND {
                assert!(!all.is_closed(steady));
                all.decide(peer(0), work(command.into(), is_tool), Some(AuditResult::Varies));
                assert!(all.is_closed(work(command.into(), is_tool)));
            }
            assert_eq!(all.is_closed(steady), is_tool);
            // Each result is checked until the confirmed ones outweigh those that vary.
            (0..all.missing_for(steady))
                .for_each(|_| assert!(!answer(&mut all, 0, steady, 0, false)));
            assert!((0..20).any(|_| answer(&mut all, 0, steady, 0, false)));
        }
    }

    #[test]
    fn an_endorsement_proves_volunteers_but_overrules_no_doubt() {
        let (mut first, mut second) = (Volunteers::default(), Volunteers::default());
        (0..4).for_each(|number| assert_eq!(prove(&mut first, number), limits::AUDITS_PROVEN));
        answer(&mut first, 3, work(1, true), 1, true);
        answer(&mut first, 4, work(2, true), 0, true);
        answer(&mut second, 1, work(3, false), 1, true);
        prove(&mut second, 2);
        second.demote(peer(2));
        second.adopt(&first.endorsement());
        assert_eq!(
            [0, 1, 2, 3, 4].map(|it| second.is_proven(peer(it))),
            [true, false, false, false, false]
        );
        assert_eq!(second.probation(TICKET), 2 * limits::AUDITS_PROVEN);

        let mut third = Volunteers::default();
        third.adopt(&second.endorsement());
        assert!(third.is_proven(peer(0)) && third.missing_for(work(0, true)) == 0);
        let (_, version) = third.reputations();
        third.adopt(&second.endorsement());
        assert_eq!(third.reputations().1, version, "members would exchange endorsements forever");
    }

    #[test]
    fn new_liars_cost_the_others_of_their_ticket_nothing() {
        let mut all = Volunteers::default();
        prove(&mut all, 0);
        for liar in 1..100 {
            assert!(!answer(&mut all, liar, work(liar.into(), true), 1, false));
        }
        assert_eq!(Vec::from_iter(all.known()), [peer(0)]);
        assert!(all.is_proven(peer(0)) && all.probation(TICKET) == limits::AUDITS_PROVEN);
    }

    #[test]
    fn each_return_of_a_proven_liar_doubles_its_probation() {
        for is_portable in [false, true] {
            let mut all = Volunteers::default();
            prove(&mut all, 100);
            for liar in 0..5 {
                assert_eq!(prove(&mut all, liar), limits::AUDITS_PROVEN << liar);
                answer(&mut all, liar, work(u64::MAX, is_portable), 1, true);
            }
            assert!(all.is_proven(peer(100)), "a liar has cost another volunteer its trust");
        }
    }
}
