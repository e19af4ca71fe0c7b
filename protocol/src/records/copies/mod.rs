//! Replication: which members get a copy of each result that this node has, and when.
//!
//! Goals: [`limits::COPIES`] present members have each result, among those that a look-up asks; a member that keeps all
//! gets all; only the readers of a result get it; nothing travels while this node builds, unless it is overdue; a result
//! crosses a slow line once if other keepers can spread it; a node that leaves sends only what no other member has.
//! Non-goals: agreement (each holder repairs by its own view, and asks before it sends), and removing surplus copies,
//! which eviction does.
//!
//! ```text
//!             Hold, a change of the members, a refusal
//!   settled ───────────────────────────────────────────▶ due ──▶ outboxes ──▶ Send, Sent ──▶ settled
//!                                                         ▲        │ a keeper is busy or far
//!                                                         └─ postponed
//! ```

mod choice;
mod repair;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use self::choice::{Choice, place_of, place_of_peer};
pub use self::choice::{is_worth_copying, window};
pub use self::repair::{Checked, Repair};
use crate::disclosure::Readers;
use crate::limits;
use crate::name::ThunkName;
use crate::peer::PeerId;
use crate::time::Time;
use crate::wire::copies::{CopyId, Room, Terms};

/// A present member that look-ups may ask.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Candidate {
    /// Its id.
    pub peer: PeerId,
    /// Its name.
    pub name: String,
    /// Its terms.
    pub terms: Terms,
    /// True if the line to it is slow.
    pub is_far: bool,
}

/// Outcome of [`Effect::Send`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Outcome {
    /// The member has these results of the batch, and has refused the others.
    Kept(BTreeSet<CopyId>),
    /// The member is busy.
    Later,
    /// The member has not answered.
    Failed,
}

/// Input of the state machine.
#[derive(Debug)]
pub enum Input {
    /// This node has a result with outputs of this size, which these members may get.
    Hold(CopyId, u64, Arc<Readers>),
    /// This node no longer has a result.
    Drop(CopyId),
    /// These members are present, this node among them.
    Members(Vec<Candidate>),
    /// True while this node builds or works for others.
    Busy(bool),
    /// This node is about to leave.
    Leave,
    /// The answer to [`Effect::Send`].
    Sent(PeerId, Outcome),
}

/// Effect for the driver to perform. Each one must be answered.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Effect {
    /// Offer a member those of these results that it lacks.
    Send {
        /// The member.
        peer: PeerId,
        /// The results.
        ids: Vec<CopyId>,
        /// True if the member should take them even if it is busy.
        is_urgent: bool,
    },
}

#[derive(Debug)]
struct Member {
    candidate: Candidate,
    place: u64,
    /// Number of its stay. The answers of earlier stays no longer count.
    stay: u32,
    /// End of the time in which it gets nothing, and true if it is only busy.
    rest: Option<(Time, bool)>,
}

#[derive(Debug)]
struct Entry {
    place: u64,
    bytes: u64,
    readers: Arc<Readers>,
    /// Stays of the members that have answered, each with true if it has the result.
    answers: Vec<(u32, bool)>,
    /// Distance up to which a change of the members can change the keepers.
    reach: u64,
    /// Time from which far members get it although another member has it.
    far_from: Option<Time>,
}

impl Entry {
    fn answer_of(&self, member: &Member) -> Option<bool> {
        self.answers.iter().find(|(stay, _)| *stay == member.stay).map(|(_, has)| *has)
    }
}

/// State machine for replication. One per node.
#[derive(Debug)]
pub struct Replicator {
    own: PeerId,
    /// Number of present members that should have each result.
    copies: usize,
    entries: BTreeMap<CopyId, Entry>,
    members: BTreeMap<PeerId, Member>,
    stays: u32,
    due: BTreeSet<CopyId>,
    postponed: BTreeSet<CopyId>,
    outboxes: BTreeMap<PeerId, VecDeque<CopyId>>,
    sending: BTreeMap<PeerId, Vec<CopyId>>,
    /// Earliest start of the next round.
    start_at: Time,
    retry_at: Time,
    recheck_at: Time,
    /// Time since which results wait.
    waiting_since: Option<Time>,
    /// True if a round has been overdue since then.
    has_hurried: bool,
    is_busy: bool,
    is_leaving: bool,
}

impl Replicator {
    /// Returns the machine of this node, without results and members.
    pub fn new(own: PeerId, now: Time) -> Self {
        Self {
            own,
            copies: limits::COPIES,
            entries: BTreeMap::new(),
            members: BTreeMap::new(),
            stays: 0,
            due: BTreeSet::new(),
            postponed: BTreeSet::new(),
            outboxes: BTreeMap::new(),
            sending: BTreeMap::new(),
            start_at: now,
            retry_at: now,
            recheck_at: now + limits::COPIES_RECHECK,
            waiting_since: None,
            has_hurried: false,
            is_busy: false,
            is_leaving: false,
        }
    }

    /// Sets another number of copies than [`limits::COPIES`], for simulations.
    #[must_use]
    pub fn with_copies(self, copies: usize) -> Self {
        assert!(copies <= limits::COPY_WINDOW, "look-ups would not ask all keepers");
        Self { copies, ..self }
    }

    /// Returns true if this node has no result.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Returns the number of results whose copies are not all where they should be, or have yet to be checked.
    pub fn waiting(&self) -> usize {
        let travelling = self.outboxes.values().flatten().chain(self.sending.values().flatten());
        let others = BTreeSet::from_iter(travelling.chain(&self.postponed));
        self.due.len() + others.into_iter().filter(|id| !self.due.contains(id)).count()
    }

    /// Returns true if no result waits.
    pub fn is_settled(&self) -> bool {
        self.due.is_empty() && self.postponed.is_empty() && !self.is_in_round()
    }

    /// Returns the number of results that no other present member is known to keep.
    pub fn alone(&self) -> usize {
        let is_alone = |entry: &&Entry| !self.members.values().any(|it| it.keeps(entry));
        self.entries.values().filter(is_alone).count()
    }

    /// Returns the other members that may keep a result, and that a sweep therefore asks.
    pub fn possible_keepers(&self, thunk: ThunkName, readers: &Readers) -> Vec<PeerId> {
        let (all, count) = choice::readers(&self.members, place_of(thunk), readers);
        let keepers = all.iter().map(|it| &it.candidate).enumerate();
        let keepers = keepers.filter(|(at, it)| match it.terms.room {
            Room::None => false,
            Room::Share => *at < count,
            Room::All => true,
        });
        keepers.map(|(_, it)| it.peer).filter(|peer| *peer != self.own).collect()
    }

    /// Like [`Input::Hold`], for a stored result. No further ones are waited for.
    pub fn hold_stored(&mut self, now: Time, id: CopyId, bytes: u64, readers: Arc<Readers>) {
        self.handle(now, Input::Hold(id, bytes, readers));
        self.start_at = self.start_at.min(now);
    }

    /// Notes that a member has a result that this node holds.
    pub fn on_kept(&mut self, id: CopyId, keeper: PeerId) {
        if let Some((entry, member)) = self.entries.get_mut(&id).zip(self.members.get(&keeper)) {
            entry.answers.retain(|(stay, _)| *stay != member.stay);
            entry.answers.push((member.stay, true));
        }
    }

    /// Returns true if further results would not have to queue.
    pub fn has_room(&self) -> bool {
        self.due.is_empty() && !self.is_in_round() && self.postponed.len() < limits::COPIES_KEPT / 2
    }

    /// Forgets the results that wait for nothing, between two rounds. Returns those that no other member has.
    pub fn release(&mut self) -> Vec<CopyId> {
        if !self.due.is_empty() || self.is_in_round() {
            return Vec::new();
        }
        let placed = self.entries.extract_if(.., |id, _| !self.postponed.contains(id));
        let alone = placed.filter(|(_, entry)| !self.members.values().any(|it| it.keeps(entry)));
        alone.map(|(id, _)| id).collect()
    }

    /// Applies one input. [`Self::handle_timeout`] starts the sends, so that a burst of inputs is planned once.
    pub fn handle(&mut self, now: Time, input: Input) {
        match input {
            Input::Hold(id, bytes, readers) => self.on_hold(now, id, bytes, readers),
            Input::Drop(id) => self.remove(id),
            Input::Members(present) => self.on_members(now, present),
            Input::Busy(is_busy) => {
                if std::mem::replace(&mut self.is_busy, is_busy) && !is_busy {
                    self.start_at = now + limits::COPIES_GATHER;
                }
            }
            Input::Leave => self.on_leave(),
            Input::Sent(peer, outcome) => self.on_sent(now, peer, &outcome),
        }
        self.note_waiting(now);
    }

    /// Returns the time when [`Self::handle_timeout`] must be called.
    pub fn next_deadline(&self) -> Option<Time> {
        let has_work = match self.is_in_round() {
            true => self.next_peer().is_some(),
            false => !self.due.is_empty(),
        };
        let work = has_work.then(|| self.allowed_from());
        let retry = (!self.postponed.is_empty()).then_some(self.retry_at);
        let recheck = (!self.entries.is_empty()).then_some(self.recheck_at);
        [work, retry, recheck].into_iter().flatten().min()
    }

    /// Performs all actions that are due.
    pub fn handle_timeout(&mut self, now: Time, effects: &mut Vec<Effect>) {
        if self.recheck_at <= now {
            self.recheck_at = now + limits::COPIES_RECHECK;
            self.entries.values_mut().for_each(|entry| entry.answers.clear());
            self.due.extend(self.entries.keys());
        }
        if self.retry_at <= now {
            self.due.append(&mut self.postponed);
        }
        for member in self.members.values_mut() {
            member.rest = member.rest.filter(|(until, _)| *until > now);
        }
        self.note_waiting(now);
        if self.allowed_from() <= now {
            if !self.is_in_round() {
                self.plan_round(now);
            }
            self.send(now, effects);
        }
        self.note_waiting(now);
        self.check_invariants();
    }

    fn on_hold(&mut self, now: Time, id: CopyId, bytes: u64, readers: Arc<Readers>) {
        if self.entries.contains_key(&id) {
            return;
        }
        self.gather(now);
        let place = place_of(id.thunk);
        let entry = Entry { place, bytes, readers, answers: vec![], reach: 0, far_from: None };
        self.entries.insert(id, entry);
        self.due.insert(id);
        if self.entries.len() > limits::COPIES_KEPT
            && let Some(oldest) = self.entries.keys().next().copied()
        {
            self.remove(oldest);
        }
    }

    fn remove(&mut self, id: CopyId) {
        self.entries.remove(&id);
        self.due.remove(&id);
        self.postponed.remove(&id);
    }

    /// Lets further changes arrive before the first round after a quiet time.
    fn gather(&mut self, now: Time) {
        if self.is_settled() {
            self.start_at = now + limits::COPIES_GATHER;
        }
    }

    fn on_members(&mut self, now: Time, present: Vec<Candidate>) {
        let mut before = std::mem::take(&mut self.members);
        // Places and stays of the members that have changed, each with true if it keeps all.
        let mut changed = Vec::new();
        let change = |it: &Member| (it.place, it.stay, it.candidate.terms.room == Room::All);
        for candidate in present {
            let kind = |it: &Candidate| (it.terms.room, it.terms.steadiness.sleeps);
            let member = match before.remove(&candidate.peer) {
                Some(known) if kind(&known.candidate) == kind(&candidate) => {
                    Member { candidate, ..known }
                }
                _ => {
                    self.stays = self.stays.wrapping_add(1);
                    let place = place_of_peer(candidate.peer);
                    let new = Member { candidate, place, stay: self.stays, rest: None };
                    changed.push(change(&new));
                    new
                }
            };
            self.members.insert(member.candidate.peer, member);
        }
        changed.extend(before.values().map(change));
        if changed.is_empty() {
            return;
        }
        self.gather(now);
        let stays = BTreeSet::from_iter(self.members.values().map(|it| it.stay));
        for (id, entry) in &mut self.entries {
            let answered = entry.answers.len();
            entry.answers.retain(|(stay, _)| stays.contains(stay));
            let matters = |(place, _, keeps_all): &(u64, u32, bool)| {
                *keeps_all || place ^ entry.place <= entry.reach
            };
            if entry.answers.len() < answered || changed.iter().any(matters) {
                self.due.insert(*id);
            }
        }
        self.cancel_round();
    }

    fn on_leave(&mut self) {
        self.is_leaving = true;
        for member in self.members.values_mut() {
            member.rest = member.rest.filter(|(_, is_busy)| !is_busy);
        }
        // A keeper may have removed its copy since it has answered.
        self.entries.values_mut().for_each(|entry| entry.answers.clear());
        self.postponed.clear();
        self.outboxes.clear();
        self.due.extend(self.entries.keys());
    }

    fn cancel_round(&mut self) {
        let unsent = Vec::from_iter(std::mem::take(&mut self.outboxes).into_values().flatten());
        self.plan_again(unsent);
    }

    fn plan_again(&mut self, ids: impl IntoIterator<Item = CopyId>) {
        self.due.extend(ids.into_iter().filter(|id| self.entries.contains_key(id)));
    }

    fn on_sent(&mut self, now: Time, peer: PeerId, outcome: &Outcome) {
        let Some(mut ids) = self.sending.remove(&peer) else { return };
        match (self.members.get_mut(&peer), outcome) {
            (None, _) => {}
            (Some(member), Outcome::Kept(kept)) => {
                for id in &ids {
                    let Some(entry) = self.entries.get_mut(id) else { continue };
                    entry.answers.retain(|(stay, _)| *stay != member.stay);
                    entry.answers.push((member.stay, kept.contains(id)));
                }
                ids.retain(|id| !kept.contains(id));
            }
            // The batch left before this node began to leave.
            (Some(_), Outcome::Later) if self.is_leaving => {}
            (Some(member), Outcome::Later | Outcome::Failed) => {
                let is_busy = *outcome == Outcome::Later;
                let rest = if is_busy { limits::COPIES_RETRY } else { limits::COPIES_REST };
                member.rest = Some((now + rest, is_busy));
                ids.extend(self.outboxes.remove(&peer).into_iter().flatten());
            }
        }
        self.plan_again(ids);
    }

    fn is_in_round(&self) -> bool {
        !self.outboxes.is_empty() || !self.sending.is_empty()
    }

    /// Returns the time from which results may travel.
    fn allowed_from(&self) -> Time {
        match (self.is_leaving, self.is_busy) {
            (true, _) => Time::ZERO,
            (false, true) => self.overdue_from(),
            (false, false) => self.start_at,
        }
    }

    fn overdue_from(&self) -> Time {
        self.waiting_since.map_or(Time::MAX, |since| since + limits::COPIES_OVERDUE)
    }

    fn note_waiting(&mut self, now: Time) {
        // A member that never answers must not keep all later results overdue.
        let is_caught_up = self.has_hurried && self.due.is_empty() && !self.is_in_round();
        if self.is_settled() || is_caught_up || self.waiting_since.is_none() {
            (self.waiting_since, self.has_hurried) = ((!self.is_settled()).then_some(now), false);
        }
    }

    /// Chooses the keepers of due results, the newest first.
    fn plan_round(&mut self, now: Time) {
        if self.overdue_from() <= now && !self.due.is_empty() {
            self.has_hurried = true;
            for member in self.members.values_mut() {
                member.rest = member.rest.filter(|(_, is_busy)| !is_busy);
            }
        }
        for _ in 0..limits::COPIES_ROUND {
            let Some(id) = self.due.pop_last() else { return };
            let Some(entry) = self.entries.get_mut(&id) else { continue };
            let Choice { targets, reach, is_postponed } = match self.is_leaving {
                true => Choice::for_leaving(self.own, &self.members, entry),
                false => Choice::for_staying(self.own, &self.members, entry, self.copies, now),
            };
            entry.reach = reach;
            if is_postponed {
                if self.postponed.is_empty() {
                    self.retry_at = now + limits::COPIES_RETRY;
                }
                self.postponed.insert(id);
            }
            targets
                .into_iter()
                .for_each(|peer| self.outboxes.entry(peer).or_default().push_back(id));
        }
    }

    fn next_peer(&self) -> Option<PeerId> {
        let most =
            if self.is_leaving { limits::COPIES_SENDING_LEAVING } else { limits::COPIES_SENDING };
        let free = self.outboxes.keys().find(|peer| !self.sending.contains_key(peer));
        free.copied().filter(|_| self.sending.len() < most)
    }

    fn send(&mut self, now: Time, effects: &mut Vec<Effect>) {
        let is_urgent = self.is_leaving || self.overdue_from() <= now;
        while let Some(peer) = self.next_peer() {
            let is_far = self.members.get(&peer).is_some_and(|it| it.candidate.is_far);
            let full =
                if is_far { limits::COPIES_BATCH_FAR_BYTES } else { limits::COPIES_BATCH_BYTES };
            let mut outbox = self.outboxes.remove(&peer).unwrap_or_default();
            let (mut ids, mut bytes) = (Vec::new(), 0_u64);
            while ids.len() < limits::COPIES_BATCH
                && bytes < full
                && let Some(id) = outbox.pop_front()
            {
                let Some(entry) = self.entries.get(&id) else { continue };
                bytes = bytes.saturating_add(entry.bytes);
                ids.push(id);
            }
            if !outbox.is_empty() {
                self.outboxes.insert(peer, outbox);
            }
            if !ids.is_empty() {
                self.sending.insert(peer, ids.clone());
                effects.push(Effect::Send { peer, ids, is_urgent });
            }
        }
    }

    fn check_invariants(&self) {
        debug_assert!(self.entries.len() <= limits::COPIES_KEPT);
        debug_assert!(self.due.len().max(self.postponed.len()) <= self.entries.len());
        debug_assert!(self.sending.len() <= limits::COPIES_SENDING_LEAVING);
        debug_assert!(self.outboxes.iter().all(|(peer, outbox)| {
            *peer != self.own && self.members.contains_key(peer) && !outbox.is_empty()
        }));
        debug_assert_eq!(self.is_settled(), self.waiting_since.is_none());
    }
}
