//! Publication and look-up in a simulated network, in virtual time and with seeded randomness.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;

use super::lookup::{self, Lookups, QuestionId};
use super::publish::{self, Publisher};
use super::*;
use crate::name::{Digest, ThunkName};
use crate::random::Random;
use crate::time::{Span, Time};

/// Seconds in an hour.
const HOUR: u64 = 60 * 60;

fn at(seconds: u64) -> Time {
    Time::ZERO + Span::from_s(seconds)
}

fn peer(number: u64) -> PeerId {
    PeerId(Digest::of(&number.to_le_bytes()).sha256)
}

fn key(number: u64) -> RecordKey {
    let digest = Digest::of(&[&b"key"[..], &number.to_le_bytes()].concat());
    if number.is_multiple_of(3) {
        RecordKey::Reduction(ThunkName(digest))
    } else {
        RecordKey::Provider(digest)
    }
}

fn by_distance(peers: &BTreeSet<PeerId>, target: Target, count: usize) -> Vec<PeerId> {
    let at = Position::of_target(target);
    let mut near: Vec<PeerId> = peers.iter().copied().collect();
    near.sort_by_cached_key(|peer| Position::of_peer(*peer).distance(&at));
    near.truncate(count);
    near
}

fn replicas(small: bool) -> usize {
    if small { 3 } else { 10 }
}

enum Happens {
    Publish(publish::Input),
    Look(lookup::Input<PeerId>),
    Arrives(PeerId, Vec<RecordKey>),
    Leaves(PeerId),
    Returns(PeerId),
}

/// One node that publishes and queries. All others store and answer while they are alive.
struct World {
    publisher: Publisher,
    lookups: Lookups<PeerId>,
    queue: BTreeMap<(Time, u64), Happens>,
    next: u64,
    random: Random,
    now: Time,
    alive: BTreeSet<PeerId>,
    kept: BTreeMap<RecordKey, BTreeMap<PeerId, Time>>,
    /// True if walks see all members.
    small: bool,
    found: BTreeMap<RecordKey, (Time, Vec<PeerId>)>,
    questions: u64,
    sent: Vec<(Time, Vec<RecordKey>)>,
    log: String,
}

impl World {
    fn new(seed: u64, peers: u64, small: bool) -> Self {
        Self {
            publisher: Publisher::new(seed),
            lookups: Lookups::default(),
            queue: BTreeMap::new(),
            next: 0,
            random: Random::new(seed),
            now: Time::ZERO,
            alive: (0..peers).map(peer).collect(),
            kept: BTreeMap::new(),
            small,
            found: BTreeMap::new(),
            questions: 0,
            sent: Vec::new(),
            log: String::new(),
        }
    }

    fn after(&mut self, delay: Span, happens: Happens) {
        self.queue.insert((self.now + delay, self.next), happens);
        self.next += 1;
    }

    fn publish(&mut self, keys: impl Iterator<Item = u64>) {
        for number in keys {
            self.after(Span::ZERO, Happens::Publish(publish::Input::Publish(key(number))));
        }
    }

    fn look(&mut self, keys: impl Iterator<Item = u64>) {
        for number in keys {
            self.after(
                Span::ZERO,
                Happens::Look(lookup::Input::Look(key(number), lookup::Scope::First)),
            );
        }
    }

    fn run_until(&mut self, until: Time) {
        loop {
            let timers = [self.publisher.next_deadline(), self.lookups.next_deadline()];
            let timer = timers.into_iter().flatten().min().map(|due| due.max(self.now));
            let event = self.queue.keys().next().copied();
            let (mut publish, mut look) = (Vec::new(), Vec::new());
            match (event, timer) {
                (Some((at, number)), timer) if timer.is_none_or(|due| at <= due) && at <= until => {
                    self.now = at;
                    let happens = self.queue.remove(&(at, number)).unwrap();
                    self.happen(happens, &mut publish, &mut look);
                }
                (_, Some(due)) if due <= until => {
                    self.now = due;
                    self.publisher.handle_timeout(due, &mut publish);
                    self.lookups.handle_timeout(due, &mut look);
                }
                _ => break,
            }
            publish.into_iter().for_each(|effect| self.perform_publish(effect));
            look.into_iter().for_each(|effect| self.perform_look(effect));
        }
        self.now = until;
    }

    fn happen(
        &mut self,
        happens: Happens,
        publish: &mut Vec<publish::Effect>,
        look: &mut Vec<lookup::Effect<PeerId>>,
    ) {
        match happens {
            Happens::Publish(input) => self.publisher.handle(self.now, input, publish),
            Happens::Look(input) => self.lookups.handle(self.now, input, look),
            Happens::Leaves(peer) => drop(self.alive.remove(&peer)),
            Happens::Returns(peer) => {
                self.alive.insert(peer);
                let joined = publish::Input::Joined(self.alive.len());
                self.publisher.handle(self.now, joined, publish);
            }
            Happens::Arrives(peer, keys) => {
                let kept = self.alive.contains(&peer).then_some(keys.len() as u32);
                for key in keys.iter().filter(|_| kept.is_some()) {
                    let ends = self.now + limits::RECORD_LIFE;
                    self.kept.entry(*key).or_default().insert(peer, ends);
                }
                let back = Span::from_us(1 + self.random.below(50_000));
                self.after(back, Happens::Publish(publish::Input::Sent(peer, kept)));
            }
        }
    }

    fn closest(&mut self, target: Target) -> Closest {
        match self.small {
            true => Closest { target, peers: self.alive.iter().copied().collect(), are_all: true },
            false => Closest::among(target, self.alive.iter().copied()),
        }
    }

    fn perform_publish(&mut self, effect: publish::Effect) {
        writeln!(self.log, "{:?} {effect:?}", self.now).unwrap();
        let delay = Span::from_us(1 + self.random.below(100_000));
        match effect {
            publish::Effect::FindClosest(target) => {
                let closest = self.closest(target);
                self.after(delay, Happens::Publish(publish::Input::Closest(closest)));
            }
            publish::Effect::Send(peer, keys) => {
                self.sent.push((self.now, keys.clone()));
                self.after(delay, Happens::Arrives(peer, keys));
            }
        }
    }

    fn perform_look(&mut self, effect: lookup::Effect<PeerId>) {
        writeln!(self.log, "{:?} {effect:?}", self.now).unwrap();
        let delay = Span::from_us(1 + self.random.below(100_000));
        match effect {
            lookup::Effect::FindClosest(target) => {
                let closest = self.closest(target);
                self.after(delay, Happens::Look(lookup::Input::Closest(closest)));
            }
            lookup::Effect::Ask(question, peer, keys) => {
                self.questions += 1;
                // A peer that left does not answer at all, as if it hung.
                if self.alive.contains(&peer) {
                    let keeps = |key: &RecordKey| {
                        self.kept.get(key).is_some_and(|kept| kept.contains_key(&peer))
                    };
                    let found: Vec<_> =
                        keys.into_iter().filter(keeps).map(|key| (key, peer)).collect();
                    self.after(delay, Happens::Look(lookup::Input::Answered(question, found)));
                }
            }
            lookup::Effect::Done(key, found) => {
                assert!(self.found.insert(key, (self.now, found)).is_none(), "answered once");
            }
        }
    }

    fn storing_peers(&self, number: u64) -> BTreeSet<PeerId> {
        let kept = self.kept.get(&key(number));
        let live = kept.into_iter().flatten().filter(|(_, ends)| **ends > self.now);
        live.map(|(peer, _)| *peer).collect()
    }
}

#[test]
fn records_are_stored_by_the_closest_peers() {
    for (peers, small) in [(300, false), (12, true), (2, true)] {
        let mut world = World::new(peers, peers, small);
        world.publish(0..2_000);
        world.run_until(at(60));
        for number in 0..2_000 {
            let target = Target::of(&key(number));
            let closest = by_distance(&world.alive, target, replicas(small));
            assert_eq!(world.storing_peers(number), closest.into_iter().collect(), "key {number}");
        }
        let counts = world.publisher.counts();
        assert_eq!(
            (counts.records, counts.sent),
            (2_000, 2_000 * peers.min(replicas(small) as u64))
        );
        // Two sweeps of at most 1,024 keys: the number of walks depends on neighbourhoods, not on
        // keys.
        let walks = if small { 2 } else { 2 * 64 };
        assert!(counts.walks <= walks, "{counts:?}");
        assert!(counts.messages <= 2 * peers.max(2 * 1024 * 3 / 256), "{counts:?}");
    }
}

#[test]
fn reductions_are_sent_first_and_within_the_rate_limit() {
    let mut world = World::new(1, 4, true);
    world.publish(0..3_000);
    world.run_until(at(60));
    let mut records = 0;
    for (at, keys) in &world.sent {
        let allowed = (*at - Time::ZERO).saturating_mul(limits::RECORDS_PER_SECOND).s();
        assert!(records <= allowed + 1, "{records} records before {at:?}");
        records += keys.len() as u64;
        assert!(keys.is_sorted() && keys.len() <= limits::RECORDS_BATCH);
    }
    let kind = |key: &RecordKey| matches!(key, RecordKey::Reduction(_));
    let first: Vec<bool> = world.sent.iter().flat_map(|(_, keys)| keys).map(kind).collect();
    let (head, tail) = first.split_at(1024 * 3);
    assert_eq!(
        head.iter().filter(|kind| **kind).count(),
        3 * 1_000,
        "the first sweep sends all reductions"
    );
    assert!(tail.iter().all(|kind| !kind));
}

/// A node that runs thunks for hours has new records all the time.
#[test]
fn a_steady_stream_of_records_takes_few_messages() {
    let mut world = World::new(5, 4, true);
    let (each, all) = (Span::from_ms(100), 600);
    for number in 0..all {
        world.after(
            each.saturating_mul(number),
            Happens::Publish(publish::Input::Publish(key(number))),
        );
    }
    let latest = limits::RECORDS_GATHER + limits::RECORDS_ROUND + Span::from_s(1);
    for number in 0..all {
        world.run_until(Time::ZERO + each.saturating_mul(number) + latest);
        assert_eq!(world.storing_peers(number).len(), limits::RECORD_REPLICAS, "key {number}");
    }
    let rounds = each.saturating_mul(all).us() / limits::RECORDS_ROUND.us() + 2;
    assert!(world.publisher.counts().messages <= rounds * 4, "{:?}", world.publisher.counts());
}

#[test]
fn records_survive_churn() {
    let mut world = World::new(7, 200, false);
    world.publish(0..300);
    // Each hour, two peers leave and two others return.
    for hour in 1..72 {
        for which in 0..2 {
            let (leaves, returns) = (hour * 2 + which, hour * 2 + which - 2);
            let delay = Span::from_s(hour * HOUR);
            world.after(delay, Happens::Leaves(peer(leaves)));
            world.after(delay + Span::from_us(1), Happens::Returns(peer(returns)));
        }
    }
    for hour in 1..72 {
        world.run_until(at(hour * HOUR + 60));
        for number in 0..300 {
            let live = world.storing_peers(number).intersection(&world.alive).count();
            assert!(live >= 1, "key {number} in hour {hour}");
        }
    }
    let rounds = world.publisher.counts().sent as f64 / (300 * replicas(false)) as f64;
    assert!((4.0..8.0).contains(&rounds), "{rounds} rounds in three days");
}

#[test]
fn a_large_mesh_loses_no_record_with_a_third_of_its_members() {
    let mut world = World::new(2, 60, false);
    world.publish(0..1_000);
    world.run_until(at(60));
    world.alive.retain(|it| (0..60).step_by(3).all(|number| peer(number) != *it));
    world.look(0..1_000);
    world.run_until(at(70));
    assert!((0..1_000).all(|number| !world.found[&key(number)].1.is_empty()));
}

#[test]
fn a_record_with_too_few_copies_is_published_again_after_a_walk() {
    let mut world = World::new(2, 60, false);
    world.publish(0..1);
    while world.sent.is_empty() {
        world.run_until(world.now + Span::from_ms(1));
    }
    assert!(!world.publisher.is_retrying());
    for gone in by_distance(&world.alive, Target::of(&key(0)), 3) {
        world.alive.remove(&gone);
    }
    let mut has_walked = false;
    while world.now < at(60) {
        world.run_until(world.now + Span::from_ms(10));
        has_walked |= world.publisher.is_retrying();
    }
    assert!(has_walked);
    assert_eq!(world.storing_peers(0).len(), replicas(false));
}

#[test]
fn without_peers_publication_is_retried_and_a_new_peer_receives_records_at_once() {
    let mut world = World::new(3, 0, true);
    world.publish(0..10);
    world.run_until(at(600));
    let walks = world.publisher.counts().walks;
    assert!((6..=10 * 7).contains(&walks), "with growing delays: {walks}");
    for (number, expected) in [(1, 1), (2, 2), (3, 3), (4, 3)] {
        world.after(Span::ZERO, Happens::Returns(peer(number)));
        world.run_until(world.now + Span::from_s(5));
        assert!(
            (0..10).all(|key| world.storing_peers(key).len() == expected),
            "with {number} peers"
        );
    }
    let sent = world.publisher.counts().sent;
    world.after(Span::ZERO, Happens::Leaves(peer(4)));
    world.after(Span::from_us(1), Happens::Returns(peer(4)));
    world.run_until(world.now + Span::from_s(5));
    assert_eq!(world.publisher.counts().sent, sent, "a returning peer has the records already");
}

#[test]
fn removed_records_are_not_published_again() {
    let mut world = World::new(3, 5, true);
    world.publish(0..10);
    world.run_until(at(10));
    for number in 0..5 {
        world.after(Span::ZERO, Happens::Publish(publish::Input::Unpublish(key(number))));
    }
    world.run_until(at(24 * HOUR + 60));
    let counts = world.publisher.counts();
    assert_eq!((counts.records, counts.sent), (5, 3 * (10 + 5)));
    assert!((0..10).all(|number| world.storing_peers(number).is_empty() == (number < 5)));
}

#[test]
fn records_beyond_the_limit_are_refused() {
    let mut publisher = Publisher::new(1);
    for number in 0..limits::RECORDS_PUBLISHED as u64 + 5 {
        publisher.handle(Time::ZERO, publish::Input::Publish(key(number)), &mut Vec::new());
    }
    let counts = publisher.counts();
    assert_eq!((counts.records, counts.refused), (limits::RECORDS_PUBLISHED, 5));
}

#[test]
fn a_batch_of_keys_is_one_query_per_peer() {
    for small in [true, false] {
        let mut world = World::new(5, 40, small);
        world.publish(0..600);
        world.run_until(at(60));
        let since = world.now;
        world.look(0..1_000);
        world.run_until(since + Span::from_s(10));
        for number in 0..1_000 {
            let (at, found) = &world.found[&key(number)];
            assert_eq!(found.is_empty(), number >= 600, "key {number}");
            assert!(*at - since <= limits::LOOKUP_TIMEOUT);
            if let RecordKey::Provider(_) = key(number) {
                assert!(
                    found.is_empty() || found.len() == replicas(small).min(limits::PROVIDERS),
                    "all replicas answered"
                );
            }
        }
        assert!(world.lookups.is_empty());
        let walks = if small { 40 } else { 40 * 16 };
        assert!(world.questions <= walks, "{} questions", world.questions);
    }
}

#[test]
fn many_keys_share_queries_and_a_single_key_is_queried_at_once() {
    let mut world = World::new(5, 31, true);
    for number in 0..1_000 {
        world.after(
            Span::from_us(number * 100),
            Happens::Look(lookup::Input::Look(key(number), lookup::Scope::First)),
        );
    }
    world.run_until(at(1));
    assert_eq!(world.found.len(), 1_000);
    assert!(world.questions <= 31 * 5, "{} questions", world.questions);
    let latest = world.found.values().map(|(at, _)| *at).max().unwrap();
    // The time to gather, to place and to query.
    let most = Span::from_ms(100) + limits::LOOKUP_PAUSE_MAX + Span::from_ms(200);
    assert!(latest - Time::ZERO <= most, "{latest:?}");

    for number in 1_000..1_010 {
        let since = world.now;
        assert_eq!(world.lookups.next_deadline(), None);
        world.look(number..number + 1);
        world.run_until(since);
        assert_eq!(world.lookups.next_deadline(), Some(since + limits::LOOKUP_GATHER));
        world.run_until(since + Span::from_s(1));
    }
}

#[test]
fn the_first_reduction_ends_a_search_and_silent_peers_do_not_delay_it() {
    let mut world = World::new(6, 3, true);
    world.publish(0..6);
    world.run_until(at(20));
    // These peers are still in the answers of walks, but do not answer.
    let hung = by_distance(&world.alive, Target::of(&key(0)), 2);
    let since = world.now;
    let ask = |lookups: &mut Lookups<PeerId>, now, input| {
        let mut effects = Vec::new();
        lookups.handle(now, input, &mut effects);
        effects
    };
    let mut lookups = Lookups::default();
    ask(&mut lookups, since, lookup::Input::Look(key(0), lookup::Scope::First));
    ask(&mut lookups, since, lookup::Input::Look(key(1), lookup::Scope::First));
    let mut effects = Vec::new();
    lookups.handle_timeout(since + limits::LOOKUP_GATHER, &mut effects);
    let [lookup::Effect::FindClosest(target)] = effects[..] else { panic!("{effects:?}") };
    let closest = world.closest(target);
    let asked = ask(&mut lookups, since, lookup::Input::Closest(closest));
    assert_eq!(asked.len(), 3, "one query per peer");
    let speaks = asked.iter().find_map(|effect| match effect {
        lookup::Effect::Ask(id, peer, _) if !hung.contains(peer) => Some((*id, *peer)),
        _ => None,
    });
    let (id, who) = speaks.unwrap();
    let stranger = (key(2), who);
    let found = vec![stranger, (key(0), who), (key(1), who)];
    let done = ask(&mut lookups, since, lookup::Input::Answered(id, found));
    assert_eq!(done, [lookup::Effect::Done(key(0), vec![who])], "one reduction is enough");
    assert_eq!(lookups.next_deadline(), Some(since + limits::LOOKUP_TIMEOUT));
    let mut effects = Vec::new();
    lookups.handle_timeout(since + limits::LOOKUP_TIMEOUT, &mut effects);
    assert_eq!(
        effects,
        [lookup::Effect::Done(key(1), vec![who])],
        "the providers that were reported in time"
    );
    // An answer to an old query does not count for a new search.
    ask(&mut lookups, since, lookup::Input::Look(key(0), lookup::Scope::First));
    let stale = ask(&mut lookups, since, lookup::Input::Answered(QuestionId(0), vec![]));
    let other = ask(&mut lookups, since, lookup::Input::Answered(QuestionId(1), vec![]));
    assert!(stale.is_empty() && other.is_empty() && lookups.len() == 1);
}

#[test]
fn look_ups_beyond_the_limit_end_at_once() {
    let mut lookups: Lookups<PeerId> = Lookups::default();
    let mut effects = Vec::new();
    for number in 0..limits::LOOKUPS as u64 + 2 {
        lookups.handle(
            Time::ZERO,
            lookup::Input::Look(key(number), lookup::Scope::First),
            &mut effects,
        );
    }
    assert_eq!((lookups.len(), effects.len()), (limits::LOOKUPS, 2));
}

#[test]
fn the_same_seed_gives_the_same_log() {
    let log = |seed| {
        let mut world = World::new(seed, 100, false);
        world.publish(0..500);
        world.after(Span::from_s(1), Happens::Leaves(peer(3)));
        world.run_until(at(30));
        world.look(0..100);
        world.run_until(at(24 * HOUR));
        world.log
    };
    assert_eq!(log(1), log(1));
    assert_ne!(log(1), log(2));
}

/// Returns the members that a search asks among thirty, if each answer refers to the members 28 and 29.
fn asked_by(scope: lookup::Scope) -> Vec<PeerId> {
    let peers = Vec::from_iter((0..30).map(|number| PeerId([number; 32])));
    let (mut lookups, mut effects) = (lookup::Lookups::<()>::default(), Vec::new());
    let key = RecordKey::Reduction(ThunkName::of(b"thunk"));
    let (now, mut asked) = (Time::ZERO + limits::LOOKUP_GATHER, Vec::new());
    lookups.handle(Time::ZERO, lookup::Input::Keepers(vec![peers[1]]), &mut effects);
    lookups.handle(Time::ZERO, lookup::Input::AskedBy(peers[2]), &mut effects);
    lookups.handle(Time::ZERO, lookup::Input::Look(key, scope), &mut effects);
    lookups.handle_timeout(now, &mut effects);
    loop {
        let inputs = match effects.pop().unwrap() {
            lookup::Effect::FindClosest(target) => {
                vec![lookup::Input::Closest(Closest {
                    target,
                    peers: peers[..28].to_vec(),
                    are_all: true,
                })]
            }
            lookup::Effect::Ask(question, peer, _) => {
                asked.push(peer);
                let providers = vec![(key, peers[28]), (key, peers[29])];
                vec![
                    lookup::Input::Referred(question, providers),
                    lookup::Input::Answered(question, vec![]),
                ]
            }
            lookup::Effect::Done(..) => break,
        };
        inputs.into_iter().for_each(|input| lookups.handle(now, input, &mut effects));
    }
    assert!(effects.is_empty(), "it has waited for every answer");
    asked.sort();
    asked
}

#[test]
fn a_search_asks_each_provider_once_and_nobody_but_the_readers() {
    let peer = |number| PeerId([number; 32]);
    let all = asked_by(lookup::Scope::First);
    assert!(all.ends_with(&[peer(28), peer(29)]) && all.is_sorted_by(|a, b| a < b), "{all:?}");
    assert!(all.contains(&peer(1)) && all.contains(&peer(2)));
    let readers = [5, 6, 7, 29].map(peer);
    assert_eq!(asked_by(lookup::Scope::Among(readers.into())), readers);
}
