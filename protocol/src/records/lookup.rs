//! Look-up: finds the reduction of a thunk, or the providers of an object.
//!
//! Goals: keys requested at about the same time share one query to each peer, and the more there
//! are, the longer they are gathered; all peers closest to a key are queried at once, and the first
//! reduction of a thunk ends the search; every search ends, at the latest at its deadline. Non-goals: judging
//! answers (the driver passes on only those that it believes), and caching them.
//!
//! A reduction is published seconds after its run. Until then, only its worker and its requester know it. The peers that
//! have last searched for reductions are probably such requesters, and are therefore queried too. So are the members that
//! may keep [copies](super::copies). A member that only has a provider record refers the search to the provider.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::{Closest, Position, Target, Unplaced, is_name_of_results, nearest, unplaced};
use crate::limits;
use crate::peer::PeerId;
use crate::time::Time;
use crate::wire::records::RecordKey;

/// A query to one peer, by a number that is never reused.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct QuestionId(pub u64);

/// The members that a search asks.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Scope {
    /// Those that should know, until one does.
    First,
    /// Those and these. It waits for all answers, because the first one may not do.
    Further(Vec<PeerId>),
    /// Those that should know among these, the readers of a project. No other member may learn the name of a thunk,
    /// because that leads to its inputs. It waits for all answers.
    Among(BTreeSet<PeerId>),
}

/// Input of the state machine. `T` is the type of the results.
#[derive(Debug)]
pub enum Input<T> {
    /// Search for this key.
    Look(RecordKey, Scope),
    /// From now on, query these members for all reductions, and the whole window of each name.
    Keepers(Vec<PeerId>),
    /// The answer to [`Effect::FindClosest`], without peers if none could be found.
    Closest(Closest),
    /// The first part of the answer to [`Effect::Ask`]: members that provide reductions.
    Referred(QuestionId, Vec<(RecordKey, PeerId)>),
    /// The answer to [`Effect::Ask`], empty if the peer knows nothing or cannot be queried.
    Answered(QuestionId, Vec<(RecordKey, T)>),
    /// This peer has queried this node for reductions.
    AskedBy(PeerId),
}

/// Effect for the driver to perform.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Effect<T> {
    /// Find the peers closest to this target.
    FindClosest(Target),
    /// Query a peer for these keys.
    Ask(QuestionId, PeerId, BTreeSet<RecordKey>),
    /// The search has ended, with these results in the order of their arrival.
    Done(RecordKey, Vec<T>),
}

#[derive(Debug)]
struct Search<T> {
    deadline: Time,
    /// Number of unanswered queries; `None` before the key is placed.
    open: Option<usize>,
    /// The first query of this search. Answers to earlier ones belong to a previous search.
    first: QuestionId,
    scope: Scope,
    asked: BTreeSet<PeerId>,
    found: Vec<T>,
}

/// Number of answers that end a search for all answers.
const ALL: usize = limits::PROVIDERS * limits::PROVIDERS;

impl<T> Search<T> {
    /// Returns the number of answers that end it.
    fn enough(&self, key: RecordKey) -> usize {
        match key {
            _ if self.scope != Scope::First => ALL,
            // Each keeper answers with the results of the same builders.
            RecordKey::Reduction(name) if is_name_of_results(name) => ALL,
            RecordKey::Reduction(_) => 1,
            RecordKey::Provider(_) => limits::PROVIDERS,
        }
    }

    fn may_ask(&self, peer: &PeerId) -> bool {
        !matches!(&self.scope, Scope::Among(readers) if !readers.contains(peer))
    }
}

/// State machine for look-ups. One per node.
#[derive(Debug)]
pub struct Lookups<T> {
    searches: BTreeMap<RecordKey, Search<T>>,
    deadlines: BTreeSet<(Time, RecordKey)>,
    unplaced: Unplaced,
    /// Time when the gathered keys are placed.
    gathered: Option<Time>,
    /// End of the time for which new keys are gathered, and number of keys placed since none was
    /// left.
    pause: Time,
    placed: u64,
    asked: Option<Target>,
    questions: BTreeMap<QuestionId, BTreeSet<RecordKey>>,
    next_question: u64,
    /// Peers of the last [`Input::AskedBy`], the latest first.
    requesters: VecDeque<PeerId>,
    /// Members of the last [`Input::Keepers`].
    keepers: Option<Vec<PeerId>>,
}

impl<T> Default for Lookups<T> {
    fn default() -> Self {
        Self {
            searches: BTreeMap::new(),
            deadlines: BTreeSet::new(),
            unplaced: Unplaced::new(),
            gathered: None,
            pause: Time::ZERO,
            placed: 0,
            asked: None,
            questions: BTreeMap::new(),
            next_question: 0,
            requesters: VecDeque::new(),
            keepers: None,
        }
    }
}

impl<T> Lookups<T> {
    /// Returns the number of searches in progress.
    pub fn len(&self) -> usize {
        self.searches.len()
    }

    /// Returns true if no search is in progress.
    pub fn is_empty(&self) -> bool {
        self.searches.is_empty()
    }

    /// Applies one input and appends its effects.
    pub fn handle(&mut self, now: Time, input: Input<T>, effects: &mut Vec<Effect<T>>) {
        match input {
            Input::Look(key, scope) => self.on_look(now, key, scope, effects),
            Input::Referred(question, providers) => self.on_referred(question, providers, effects),
            Input::Keepers(peers) => self.keepers = Some(peers),
            Input::Closest(closest) => self.on_closest(now, &closest, effects),
            Input::Answered(question, found) => self.on_answered(question, found, effects),
            Input::AskedBy(peer) => {
                self.requesters.retain(|known| *known != peer);
                self.requesters.push_front(peer);
                self.requesters.truncate(limits::LOOKUP_REQUESTERS);
            }
        }
    }

    /// Returns the time when [`Self::handle_timeout`] must be called.
    pub fn next_deadline(&self) -> Option<Time> {
        let first = self.deadlines.first().map(|(deadline, _)| *deadline);
        [first, self.gathered].into_iter().flatten().min()
    }

    /// Performs all actions that are due.
    pub fn handle_timeout(&mut self, now: Time, effects: &mut Vec<Effect<T>>) {
        while let Some((deadline, key)) = self.deadlines.first().copied()
            && deadline <= now
        {
            self.end(key, effects);
        }
        if self.gathered.is_some_and(|gathered| gathered <= now) {
            self.gathered = None;
            self.place_next(effects);
        }
    }

    fn on_look(&mut self, now: Time, key: RecordKey, scope: Scope, effects: &mut Vec<Effect<T>>) {
        if let Some(search) = self.searches.get_mut(&key) {
            if scope != Scope::First && !matches!(search.scope, Scope::Among(_)) {
                search.scope = scope;
            }
            return;
        }
        if self.searches.len() >= limits::LOOKUPS {
            return effects.push(Effect::Done(key, Vec::new()));
        }
        let deadline = now + limits::LOOKUP_TIMEOUT;
        let first = QuestionId(u64::MAX);
        let (asked, found) = Default::default();
        self.searches.insert(key, Search { deadline, open: None, first, scope, asked, found });
        self.deadlines.insert((deadline, key));
        self.unplaced.insert(unplaced(key));
        if self.asked.is_none() {
            let gathered = self.pause.max(now + limits::LOOKUP_GATHER);
            self.gathered.get_or_insert(gathered);
        }
    }

    fn place_next(&mut self, effects: &mut Vec<Effect<T>>) {
        if self.asked.is_some() {
            return;
        }
        if let Some((_, key)) = self.unplaced.first() {
            let target = Target::of(key);
            self.asked = Some(target);
            effects.push(Effect::FindClosest(target));
        }
    }

    fn on_closest(&mut self, now: Time, closest: &Closest, effects: &mut Vec<Effect<T>>) {
        if self.asked != Some(closest.target) {
            return;
        }
        self.asked = None;
        let mut questions: BTreeMap<PeerId, BTreeSet<RecordKey>> = BTreeMap::new();
        let window = if self.keepers.is_some() { limits::COPY_WINDOW } else { 0 };
        let mut placed = closest.place_wide(&mut self.unplaced, window);
        if closest.peers.is_empty() {
            let rest = std::mem::take(&mut self.unplaced);
            placed.extend(rest.into_iter().map(|(_, key)| (key, Vec::new())));
        }
        self.placed += placed.len() as u64;
        let is_reachable = |peer: &PeerId| !closest.are_all || closest.peers.contains(peer);
        let always = self.requesters.iter().chain(self.keepers.iter().flatten());
        let always = Vec::from_iter(always.copied().filter(is_reachable));
        for (key, peers) in placed {
            let Some(search) = self.searches.get_mut(&key) else { continue };
            let mut peers = BTreeSet::from_iter(peers);
            match &search.scope {
                Scope::First => {}
                Scope::Further(further) => {
                    peers.extend(further.iter().copied().filter(is_reachable))
                }
                Scope::Among(readers) => {
                    let all =
                        Vec::from_iter(readers.iter().map(|it| (Position::of_peer(*it), *it)));
                    peers.extend(nearest(&unplaced(key).0, &all, limits::COPY_WINDOW));
                }
            }
            if matches!(key, RecordKey::Reduction(_)) {
                peers.extend(&always);
            }
            peers.retain(|it| search.may_ask(it));
            search.asked.clone_from(&peers);
            (search.open, search.first) = (Some(peers.len()), QuestionId(self.next_question));
            if peers.is_empty() {
                self.end(key, effects);
            }
            for peer in peers {
                questions.entry(peer).or_default().insert(key);
            }
        }
        for (peer, keys) in questions {
            self.ask(peer, keys, effects);
        }
        if !self.unplaced.is_empty() {
            self.gathered = Some(now);
            return;
        }
        let pause = limits::LOOKUP_PAUSE.saturating_mul(std::mem::take(&mut self.placed));
        self.pause = now + pause.min(limits::LOOKUP_PAUSE_MAX);
    }

    fn ask(&mut self, peer: PeerId, mut keys: BTreeSet<RecordKey>, effects: &mut Vec<Effect<T>>) {
        while !keys.is_empty() {
            let rest = match keys.iter().nth(limits::RECORDS_ASKED).copied() {
                Some(next) => keys.split_off(&next),
                None => BTreeSet::new(),
            };
            let id = QuestionId(self.next_question);
            self.next_question += 1;
            self.questions.insert(id, keys.clone());
            effects.push(Effect::Ask(id, peer, keys));
            keys = rest;
        }
    }

    fn on_referred(
        &mut self,
        question: QuestionId,
        providers: Vec<(RecordKey, PeerId)>,
        effects: &mut Vec<Effect<T>>,
    ) {
        let Some(keys) = self.questions.get(&question) else { return };
        let mut questions = BTreeMap::<PeerId, BTreeSet<RecordKey>>::new();
        for (key, peer) in providers.into_iter().filter(|(key, _)| keys.contains(key)) {
            if let Some(search) = self.searches.get_mut(&key)
                && search.first <= question
                && search.asked.len() < limits::LOOKUP_PEERS
                && search.may_ask(&peer)
                && search.asked.insert(peer)
            {
                search.open = search.open.map(|open| open + 1);
                questions.entry(peer).or_default().insert(key);
            }
        }
        questions.into_iter().for_each(|(peer, keys)| self.ask(peer, keys, effects));
    }

    fn on_answered(
        &mut self,
        question: QuestionId,
        found: Vec<(RecordKey, T)>,
        effects: &mut Vec<Effect<T>>,
    ) {
        let Some(keys) = self.questions.remove(&question) else { return };
        for (key, what) in found {
            let asked = keys.contains(&key);
            if let Some(search) = self.searches.get_mut(&key)
                && asked
                && search.first <= question
                && search.found.len() < limits::PROVIDERS.max(search.enough(key))
            {
                search.found.push(what);
            }
        }
        for key in keys {
            let search = self.searches.get_mut(&key).filter(|search| search.first <= question);
            let Some(search) = search else { continue };
            search.open = search.open.map(|open| open.saturating_sub(1));
            if search.found.len() >= search.enough(key) || search.open == Some(0) {
                self.end(key, effects);
            }
        }
    }

    fn end(&mut self, key: RecordKey, effects: &mut Vec<Effect<T>>) {
        if let Some(search) = self.searches.remove(&key) {
            self.deadlines.remove(&(search.deadline, key));
            self.unplaced.remove(&unplaced(key));
            effects.push(Effect::Done(key, search.found));
        }
    }
}
