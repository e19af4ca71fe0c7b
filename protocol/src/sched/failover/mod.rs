//! Failover of a submitted job: decides which member forces its graph, and which result counts.
//!
//! A job has an *owner*, who submitted it and may leave, and a few *keepers*. Time is divided into numbered *terms*,
//! and the keepers take turns as their *leaders*. A leader forces the graph as long as a majority of the keepers
//! confirms its term. This is its lease, and the term is the fencing token: a keeper accepts no result from an
//! earlier term. A result is *committed* once a majority has accepted it in the same term, and a new leader proposes
//! the latest result that it finds in a majority. This is single-decree Paxos (Lamport, "Paxos Made Simple", 2001,
//! section 2), in which every message is the sender's whole state, so that any may be lost, late or repeated.
//!
//! Goals: one set of keepers commits at most one result, whatever the clocks and the network do; a majority has the files of that
//! result; a keeper that returns does not disturb a working leader, because only a majority starts a new term
//! (Ongaro, "Consensus: Bridging Theory and Practice", 2014, section 9.6). [`Succession`] replaces lost keepers.

mod succession;
#[cfg(test)]
mod succession_tests;
#[cfg(test)]
mod tests;
mod upload;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

pub use self::succession::Succession;
pub use self::upload::Upload;
use crate::limits;
use crate::name::ValueName;
use crate::peer::PeerId;
use crate::time::Time;
pub use crate::wire::keepers::{Lineup, Role, Status, Steadiness, Vote};

/// The members that take part in a job.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Group {
    /// Member that submitted the job.
    pub owner: PeerId,
    /// Members that may force it, in the order of their turns. There is at least one.
    pub keepers: Vec<PeerId>,
}

impl Group {
    /// Chooses keepers among the owner and these other members, so that a majority remains without the owner if
    /// there are any. The number is odd, because one more keeper would not allow one more loss.
    pub fn choose(owner: PeerId, others: &[PeerId]) -> Self {
        let mut keepers: Vec<PeerId> = others.iter().copied().take(limits::KEEPERS).collect();
        if keepers.len().is_multiple_of(2) {
            keepers.push(owner);
        }
        Self { owner, keepers }
    }

    /// Returns the keepers and the owner, except this one.
    pub fn others(&self, own: PeerId) -> BTreeSet<PeerId> {
        self.keepers.iter().copied().chain([self.owner]).filter(|peer| *peer != own).collect()
    }

    fn leader_of(&self, term: u64) -> PeerId {
        self.keepers[(term % self.keepers.len() as u64) as usize]
    }

    fn is_majority(&self, count: usize) -> bool {
        2 * count > self.keepers.len()
    }
}

/// Event for a [`Replica`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Input {
    /// A member sent its status.
    Status(PeerId, Status),
    /// A member does not have the job.
    Unknown(PeerId),
    /// [`Effect::Force`] ended with this result, which may describe a failure.
    Forced(ValueName),
    /// [`Effect::Fetch`] brought this result.
    Fetched(ValueName),
    /// [`Effect::Fetch`] failed.
    NotFetched,
}

/// Request of a [`Replica`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Effect {
    /// Write the vote and the files of its result to the disk, before any later effect. If that fails, the driver
    /// must continue as after a restart.
    Save(Vote),
    /// Send the status.
    Send(PeerId, Status),
    /// Start to force the graph.
    Force,
    /// Stop forcing it.
    Stop,
    /// Fetch the files of a result from these members, instead of any earlier one.
    Fetch(ValueName, Vec<PeerId>),
    /// Remove the job from this member: its owner has the result, or no longer wants it.
    Remove,
}

/// State machine of one job on one of its keepers, or on its owner.
#[derive(Debug)]
pub struct Replica {
    own: PeerId,
    group: Group,
    status: Status,
    /// Statuses of other keepers that arrived within [`limits::LEADER_LEASE`], with the times.
    heard: BTreeMap<PeerId, (Time, Status)>,
    /// Result that a member without a seat has committed, with that member and the time of its status.
    reported: Option<(PeerId, Time, ValueName)>,
    /// Present and former keepers whose last message says that they do not have the job.
    absent: BTreeSet<PeerId>,
    /// Last time that the term had a leader, or its beginning.
    led_at: Time,
    next_heartbeat: Option<Time>,
    is_forcing: bool,
    fetching: Option<ValueName>,
}

impl Replica {
    /// Returns the machine of a member that has saved this vote.
    pub fn new(now: Time, own: PeerId, group: Group, vote: Vote) -> Self {
        assert!(!group.keepers.is_empty(), "a job has a keeper");
        Self {
            own,
            group,
            status: Status { vote, role: Role::Follower },
            heard: BTreeMap::new(),
            reported: None,
            absent: BTreeSet::new(),
            led_at: now,
            next_heartbeat: Some(now),
            is_forcing: false,
            fetching: None,
        }
    }

    /// Returns the keeper that has the lease, as far as this member knows.
    pub fn leader(&self) -> Option<PeerId> {
        self.in_term().find(|(_, status)| status.role == Role::Leader).map(|(peer, _)| peer)
    }

    /// Returns another keeper that has recently confirmed this member's term.
    pub fn follower(&self) -> Option<PeerId> {
        self.in_term().map(|(peer, _)| peer).find(|peer| *peer != self.own)
    }

    /// Returns true if the job cannot end, because a majority of its keepers has dropped it.
    pub fn is_lost(&self) -> bool {
        let absent = self.group.keepers.iter().filter(|it| self.absent.contains(it));
        // At first, keepers may not have received the job yet.
        self.status.role == Role::Candidate
            && self.group.is_majority(absent.count())
            && self.status.vote.committed.or(self.chosen()).is_none()
    }

    /// Returns the status of this member.
    pub fn status(&self) -> Status {
        self.status
    }

    /// Returns the members that have dropped the job while they were keepers.
    pub fn absent(&self) -> &BTreeSet<PeerId> {
        &self.absent
    }

    /// Continues with the keepers of a later [`Lineup`]. Its author takes the next turn, unless it leads already: it has
    /// the results of the earlier work.
    pub fn regroup(
        &mut self,
        now: Time,
        keepers: Vec<PeerId>,
        is_author: bool,
        effects: &mut Vec<Effect>,
    ) {
        assert!(!keepers.is_empty(), "a job has a keeper");
        self.heard.retain(|peer, _| keepers.contains(peer));
        (self.group.keepers, self.led_at, self.next_heartbeat) = (keepers, now, Some(now));
        if is_author && self.is_keeper() && self.status.role != Role::Leader {
            let mut later = (self.status.vote.term..u64::MAX).skip(1);
            if let Some(term) = later.find(|term| self.group.leader_of(*term) == self.own) {
                self.status.vote.term = term;
                effects.push(Effect::Save(self.status.vote));
            }
        }
        self.advance(now, None, effects);
    }

    /// Notes the status of a member that may have been a keeper, before it is [handled](Self::handle). A result that
    /// earlier keepers have committed ends the job.
    pub fn learn(&mut self, now: Time, peer: PeerId, status: Status) {
        if let Some(result) = status.vote.committed
            && !self.group.keepers.contains(&peer)
            && self.reported.is_none_or(|(first, ..)| first == peer)
        {
            self.reported = Some((peer, now, result));
        }
    }

    /// Applies an event.
    pub fn handle(&mut self, now: Time, input: Input, effects: &mut Vec<Effect>) {
        let owner = self.group.owner;
        match input {
            Input::Unknown(peer) if peer == owner => return effects.push(Effect::Remove),
            Input::Status(peer, status) if peer == owner && status.vote.committed.is_some() => {
                return effects.push(Effect::Remove);
            }
            Input::Status(peer, status) => self.on_status(now, peer, status, effects),
            Input::Forced(_) => self.is_forcing = false,
            Input::Fetched(_) => self.fetching = None,
            // The next status or heartbeat starts another attempt.
            Input::NotFetched => return self.fetching = None,
            Input::Unknown(peer) => {
                self.absent.extend(self.group.keepers.iter().find(|it| **it == peer))
            }
        }
        self.advance(now, Some(input), effects);
    }

    /// Returns the time of the next [`Self::handle_timeout`].
    pub fn next_deadline(&self) -> Option<Time> {
        self.next_heartbeat
    }

    /// Checks the lease, and sends a heartbeat if it is due.
    pub fn handle_timeout(&mut self, now: Time, effects: &mut Vec<Effect>) {
        self.advance(now, None, effects);
    }

    fn on_status(&mut self, now: Time, peer: PeerId, status: Status, effects: &mut Vec<Effect>) {
        self.absent.remove(&peer);
        let is_overtaken = self.heard.get(&peer).is_some_and(|(_, it)| it.vote > status.vote);
        if self.group.keepers.contains(&peer) && !is_overtaken {
            self.heard.insert(peer, (now, status));
            if status.role == Role::Leader && status.vote.term == self.status.vote.term {
                self.led_at = now;
            }
        }
        let is_news = status.vote.committed.is_none() || self.own == self.group.owner;
        if self.status.vote.committed.is_some() && is_news {
            effects.push(Effect::Send(peer, self.status));
        }
    }

    fn advance(&mut self, now: Time, input: Option<Input>, effects: &mut Vec<Effect>) {
        let before = self.status;
        self.heard.retain(|_, (at, _)| now < *at + limits::LEADER_LEASE);
        self.reported.take_if(|(_, at, _)| now >= *at + limits::LEADER_LEASE);
        if before.vote.committed.is_none() {
            self.elect(now);
            self.vote(input, effects);
        }
        let Status { vote, role } = self.status;
        if vote != before.vote {
            assert!(vote > before.vote, "votes only grow");
            effects.push(Effect::Save(vote));
        }
        let must_force = role == Role::Leader && self.chosen().or(self.proposal()).is_none();
        if std::mem::replace(&mut self.is_forcing, must_force) != must_force {
            effects.push(if must_force { Effect::Force } else { Effect::Stop });
        }
        if self.status != before || self.next_heartbeat.is_some_and(|due| due <= now) {
            let others = self.group.others(self.own).into_iter();
            effects.extend(others.map(|peer| Effect::Send(peer, self.status)));
            self.next_heartbeat = match vote.committed {
                None => Some(now + limits::KEEPER_HEARTBEAT),
                Some(_) => (self.own != self.group.owner).then(|| now + limits::KEEPER_REMINDER),
            };
        }
    }

    /// Determines the term and this member's role in it.
    fn elect(&mut self, now: Time) {
        let latest = self.keepers().map(|(_, status)| status.vote.term).max();
        self.enter(now, latest);
        let candidates = self.in_term().filter(|(_, status)| status.role == Role::Candidate);
        let candidates: Vec<PeerId> = candidates.map(|(peer, _)| peer).collect();
        if self.is_keeper() && self.group.is_majority(candidates.len()) {
            let mut later = (self.status.vote.term..u64::MAX).skip(1);
            let next = later.find(|term| candidates.contains(&self.group.leader_of(*term)));
            self.enter(now, next);
        }
    }

    /// Changes to a term if it is a later one, and updates the role.
    fn enter(&mut self, now: Time, term: Option<u64>) {
        if let Some(term) = term.filter(|term| *term > self.status.vote.term) {
            (self.status.vote.term, self.led_at) = (term, now);
        }
        let has_turn = self.group.leader_of(self.status.vote.term) == self.own;
        self.status.role = if has_turn && self.group.is_majority(self.in_term().count()) {
            self.led_at = now;
            Role::Leader
        } else if now < self.led_at + limits::LEADER_TIMEOUT {
            Role::Follower
        } else {
            Role::Candidate
        };
    }

    /// Accepts or commits a result, once its files are here.
    fn vote(&mut self, input: Option<Input>, effects: &mut Vec<Effect>) {
        let (forced, arrived) = match input {
            Some(Input::Forced(it)) => ((self.status.role == Role::Leader).then_some(it), Some(it)),
            Some(Input::Fetched(it)) => (None, Some(it)),
            _ => (None, None),
        };
        let Some(result) = self.chosen().or(self.proposal()).or(forced) else { return };
        if ![arrived, self.status.vote.result()].contains(&Some(result)) {
            if self.fetching.replace(result) != Some(result) {
                let sources = self.keepers().filter(|(_, it)| it.vote.result() == Some(result));
                let reporter = self.reported.filter(|(.., it)| *it == result).map(|it| it.0);
                let sources = sources.map(|(peer, _)| peer).chain(reporter);
                effects.push(Effect::Fetch(result, sources.collect()));
            }
            return;
        }
        if self.chosen().is_none() {
            self.status.vote.accepted = Some((self.status.vote.term, result));
        }
        self.status.vote.committed = self.chosen().filter(|chosen| *chosen == result);
    }

    /// Returns the result that this member has to accept in its term, if it knows one.
    fn proposal(&self) -> Option<ValueName> {
        let accepted = self.in_term().filter_map(|(_, it)| it.vote.accepted);
        let (term, result) = accepted.filter(|(term, _)| *term <= self.status.vote.term).max()?;
        let counts = term == self.status.vote.term || self.status.role == Role::Leader;
        (counts && self.is_keeper()).then_some(result)
    }

    /// Returns the result that a majority is known to have accepted in one term.
    fn chosen(&self) -> Option<ValueName> {
        let votes = || self.keepers().map(|(_, status)| status.vote);
        let by_keepers = votes().find_map(|vote| {
            let count = votes().filter(|other| other.accepted == vote.accepted).count();
            let accepted = vote.accepted.filter(|_| self.group.is_majority(count));
            vote.committed.or(accepted.map(|(_, result)| result))
        });
        by_keepers.or(self.reported.map(|(.., result)| result))
    }

    fn is_keeper(&self) -> bool {
        self.group.keepers.contains(&self.own)
    }

    /// Returns the known statuses of keepers, with that of this member if it is one.
    fn keepers(&self) -> impl Iterator<Item = (PeerId, Status)> {
        let others = self.heard.iter().map(|(peer, (_, status))| (*peer, *status));
        others.chain(self.is_keeper().then_some((self.own, self.status)))
    }

    fn in_term(&self) -> impl Iterator<Item = (PeerId, Status)> {
        self.keepers().filter(|(_, status)| status.vote.term == self.status.vote.term)
    }
}
