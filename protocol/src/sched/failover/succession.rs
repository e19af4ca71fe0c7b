//! Succession: decides when keepers that have left are replaced, and by whom.
//!
//! Each keeper has a *seat*. A member that is asked to take one first copies the job, and then the member that asked
//! announces a new [`Lineup`](crate::wire::keepers::Lineup). The greatest lineup prevails wherever it arrives. A replaced keeper stays on *standby*:
//! it has the job until its end, so that it can name the keepers to an owner that returns.
//!
//! | situation of this member | it replaces |
//! |---|---|
//! | it leads | keepers that are silent for [`limits::KEEPER_ABSENCE`] |
//! | it leads, its lease is about to end, and the owner is there | one keeper by the owner, which has the inputs |
//! | it is *stranded*: without a leader or a majority, but not cut off | all silent keepers, after the same time |
//!
//! Goals: a job outlives any number of keepers; a working leader is not disturbed; a machine that is cut off does not
//! run the job alone. Non-goal: agreement between lineups. Both sides of a partition may force the job, and each may
//! commit a result. That only wastes work: both results are right, and the owner commits just one.

use std::collections::BTreeMap;

use super::{Replica, Role};
use crate::limits;
use crate::peer::PeerId;
use crate::time::{Span, Time};

/// Silence after which a leader acts to keep its lease. Half of the lease is left for that.
const QUIET: Span = Span::from_us(limits::LEADER_LEASE.us() / 2);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Situation {
    Leading,
    Stranded,
    /// Replacing keepers is the task of another member, or of none.
    Passive,
}

/// State machine that watches the keepers of a [`Replica`].
#[derive(Debug)]
pub struct Succession {
    /// Times of the last statuses of the keepers and the owner.
    heard: BTreeMap<PeerId, Time>,
    situation: Situation,
    keepers: Vec<PeerId>,
    /// Beginning of the situation, with these keepers. Silence before it says nothing about the others.
    since: Time,
    checked_at: Time,
    is_among_members: bool,
}

impl Succession {
    /// Returns the machine of a member that has just started.
    pub fn new(now: Time) -> Self {
        Self {
            heard: BTreeMap::new(),
            situation: Situation::Passive,
            keepers: Vec::new(),
            since: now,
            checked_at: now,
            is_among_members: false,
        }
    }

    /// Records that a member has sent its status.
    pub fn hear(&mut self, now: Time, peer: PeerId) {
        self.heard.insert(peer, now);
    }

    /// Updates the situation, once per heartbeat. `is_among_members` is false if this machine seems to be cut off
    /// from the mesh.
    pub fn check(&mut self, now: Time, replica: &Replica, is_among_members: bool) {
        let others = replica.group.others(replica.own);
        self.heard.retain(|peer, _| others.contains(peer));
        self.is_among_members = is_among_members;
        let situation = self.situation_of(now, replica);
        let was_suspended = now - std::mem::replace(&mut self.checked_at, now) > QUIET;
        if was_suspended || self.situation != situation || self.keepers != replica.group.keepers {
            (self.situation, self.since) = (situation, now);
            self.keepers.clone_from(&replica.group.keepers);
        }
    }

    /// Returns the seats that this member should fill, those of the longest silence first.
    pub fn vacancies(&self, now: Time, replica: &Replica) -> Vec<usize> {
        let is_due = now >= self.since + limits::KEEPER_ABSENCE + Self::delay(replica);
        match self.situation {
            Situation::Leading => self.silent_seats(now, replica, limits::KEEPER_ABSENCE),
            Situation::Stranded if is_due => self.silent_seats(now, replica, limits::LEADER_LEASE),
            Situation::Stranded | Situation::Passive => Vec::new(),
        }
    }

    /// Returns new keepers, if they should change now. `recruits` are the members that have copied the job for the
    /// [vacancies](Self::vacancies), once a search for such members has ended.
    pub fn propose(
        &self,
        now: Time,
        replica: &Replica,
        recruits: Option<&[PeerId]>,
    ) -> Option<Vec<PeerId>> {
        let (own, group) = (replica.own, &replica.group);
        let quiet = self.silent_seats(now, replica, QUIET);
        let is_urgent = self.situation == Situation::Leading
            && !group.is_majority(group.keepers.len() - quiet.len());
        let seats = match recruits {
            _ if is_urgent => quiet,
            Some(_) => self.vacancies(now, replica),
            None => return None,
        };
        let owner = Some(group.owner).filter(|it| self.is_present(now, *it, QUIET));
        let successors = recruits.unwrap_or_default().iter().copied().chain([own]).chain(owner);
        let (mut keepers, mut vacant) = (group.keepers.clone(), seats.into_iter());
        for successor in successors {
            if !keepers.contains(&successor)
                && let Some(seat) = vacant.next()
            {
                keepers[seat] = successor;
            }
        }
        if self.situation == Situation::Stranded && !group.is_majority(keepers.len() - vacant.len())
        {
            return self.is_among_members.then(|| vec![own]);
        }
        Some(keepers).filter(|keepers| *keepers != group.keepers)
    }

    fn situation_of(&self, now: Time, replica: &Replica) -> Situation {
        let (own, group) = (replica.own, &replica.group);
        if replica.chosen().or(replica.status.vote.committed).is_some() || replica.is_lost() {
            return Situation::Passive;
        }
        if replica.status.role == Role::Leader {
            return Situation::Leading;
        }
        let is_here = |peer| peer == own || self.is_present(now, peer, limits::LEADER_LEASE);
        let (keepers, has_owner) =
            (group.keepers.iter().filter(|it| is_here(**it)).count(), is_here(group.owner));
        let has_company = has_owner && keepers > usize::from(group.keepers.contains(&group.owner));
        // The owner may have cancelled the job while this member was away.
        let may_be_cancelled =
            !has_owner && group.keepers.iter().any(|it| replica.absent.contains(it));
        let is_stranded = replica.leader().is_none()
            && !group.is_majority(keepers)
            && (has_company || self.is_among_members)
            && !may_be_cancelled;
        if is_stranded { Situation::Stranded } else { Situation::Passive }
    }

    /// Returns the time that a stranded member leaves to others: keepers act first, then the owner.
    fn delay(replica: &Replica) -> Span {
        let seat = replica.group.keepers.iter().position(|it| *it == replica.own);
        let rank =
            seat.unwrap_or(limits::KEEPERS + usize::from(replica.own != replica.group.owner));
        limits::KEEPER_HEARTBEAT.saturating_mul(2 * rank as u64)
    }

    fn is_present(&self, now: Time, peer: PeerId, within: Span) -> bool {
        self.heard.get(&peer).is_some_and(|at| now < *at + within)
    }

    fn silent_seats(&self, now: Time, replica: &Replica, silence: Span) -> Vec<usize> {
        let keepers = &replica.group.keepers;
        let is_silent = |peer: PeerId| {
            peer != replica.own
                && now >= self.since + silence
                && !self.is_present(now, peer, silence)
        };
        let mut seats = Vec::from_iter((0..keepers.len()).filter(|seat| is_silent(keepers[*seat])));
        seats.sort_by_key(|seat| self.heard.get(&keepers[*seat]));
        seats
    }
}
