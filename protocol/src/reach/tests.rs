use std::collections::BTreeSet;

use super::*;

const OUTSIDE: Finding = Finding { needs_relay: true, relays: true, is_hidden: false };
const INSIDE: Finding = Finding { needs_relay: false, ..OUTSIDE };

fn peer(number: u64) -> PeerId {
    PeerId([number as u8; 32])
}

/// Behaviour of a simulated member.
#[derive(Clone, Copy)]
struct Member {
    approach: Approach,
    finding: Option<Finding>,
    has_room: bool,
}

/// A node, and members that answer it in any order.
struct World {
    reach: Reach,
    now: Time,
    connected: BTreeMap<PeerId, Member>,
    pending: Vec<Effect>,
    held: BTreeSet<PeerId>,
    log: Vec<Effect>,
    random: Random,
}

impl World {
    fn new(seed: u64) -> Self {
        let (connected, pending, held, log) = Default::default();
        let (reach, random) = (Reach::new(seed), Random::new(seed));
        Self { reach, now: Time::ZERO, connected, pending, held, log, random }
    }

    fn send(&mut self, input: Input) {
        let mut effects = Vec::new();
        self.reach.handle(self.now, input, &mut effects);
        self.perform(effects);
    }

    fn perform(&mut self, effects: Vec<Effect>) {
        for effect in effects {
            self.log.push(effect);
            match effect {
                Effect::Check(peer) | Effect::Reserve(peer) => {
                    assert!(self.connected.contains_key(&peer) && self.reach.needs(peer));
                    assert!(!self.pending.contains(&effect), "{effect:?} twice");
                    self.pending.push(effect);
                }
                Effect::Release(peer) => assert!(self.held.remove(&peer), "only held ones"),
                Effect::Search { .. } | Effect::Inquire { .. } => (),
            }
        }
        assert_eq!(self.held, self.reach.relays().collect());
    }

    fn connect(&mut self, peer: PeerId, approach: Approach, finding: Option<Finding>) {
        self.connected.insert(peer, Member { approach, finding, has_room: true });
        self.send(Input::Connected(peer, approach));
    }

    fn disconnect(&mut self, peer: PeerId) {
        self.connected.remove(&peer);
        self.held.remove(&peer);
        self.pending.retain(|it| ![Effect::Check(peer), Effect::Reserve(peer)].contains(it));
        self.send(Input::Disconnected(peer));
    }

    fn answer_one(&mut self) {
        let drawn = self.random.below(self.pending.len() as u64) as usize;
        match self.pending.swap_remove(drawn) {
            Effect::Check(peer) => self.send(Input::Checked(peer, self.connected[&peer].finding)),
            Effect::Reserve(peer) if self.connected[&peer].has_room => {
                self.held.insert(peer);
                self.send(Input::Reserved(peer));
            }
            Effect::Reserve(peer) => self.send(Input::Lost(peer)),
            other => panic!("{other:?} has no answer"),
        }
    }

    /// Answers all requests, for this time.
    fn pass(&mut self, time: Span) {
        let end = self.now + time;
        loop {
            while !self.pending.is_empty() {
                self.answer_one();
            }
            let Some(due) = self.reach.next_deadline().filter(|due| *due <= end) else { break };
            self.now = due;
            let mut effects = Vec::new();
            self.reach.handle_timeout(due, &mut effects);
            self.perform(effects);
        }
        self.now = end;
    }

    fn disturb(&mut self) {
        let peer = peer(self.random.below(10));
        match self.random.below(8) {
            0 | 1 if !self.connected.contains_key(&peer) => {
                let approach = [Approach::Accepted, Approach::Far, Approach::Far];
                let approach = approach[self.random.below(3) as usize];
                let [needs_relay, relays, is_hidden, answers] =
                    [600, 800, 200, 900].map(|chances| self.random.permille(chances));
                let finding = Finding { needs_relay, relays, is_hidden };
                self.connect(peer, approach, answers.then_some(finding));
            }
            2 => self.disconnect(peer),
            3 if self.held.remove(&peer) => {
                let has_room = self.random.permille(500);
                self.connected.entry(peer).and_modify(|it| it.has_room = has_room);
                self.send(Input::Lost(peer));
            }
            4 => self.send(Input::Moved),
            5 => {
                let time = self.random.span_below(Span::from_s(30));
                self.pass(time);
            }
            _ if !self.pending.is_empty() => self.answer_one(),
            _ => (),
        }
    }
}

#[test]
fn after_any_history_a_node_has_the_best_relays_that_accept_it() {
    let mut with_two = 0;
    for seed in 0..300 {
        let mut world = World::new(seed);
        (0..300).for_each(|_| world.disturb());
        world.pass(limits::REACH_RECHECK + limits::REACH_BACKOFF_MAX);
        let suitable = world.connected.iter().filter_map(|(peer, it)| {
            let finding = it.finding.filter(|it| it.needs_relay && it.relays)?;
            (it.approach == Approach::Far && it.has_room).then_some((*peer, finding.is_hidden))
        });
        let suitable: BTreeMap<PeerId, bool> = suitable.collect();
        let mut best: Vec<bool> = suitable.values().copied().collect();
        best.sort_unstable();
        best.truncate(limits::RESERVATIONS);
        let mut held: Vec<bool> = world.held.iter().map(|peer| suitable[peer]).collect();
        held.sort_unstable();
        assert_eq!(held, best, "seed {seed}");
        with_two += usize::from(held.len() == 2);
    }
    assert!(with_two > 50, "{with_two}");
}

#[test]
fn a_node_on_one_lan_asks_few_neighbours_and_reserves_nothing() {
    let mut world = World::new(1);
    (0..100).for_each(|number| world.connect(peer(number), Approach::Near, Some(INSIDE)));
    world.pass(Span::from_s(60));
    let count = |is_it: fn(&Effect) -> bool| world.log.iter().filter(|it| is_it(it)).count();
    assert_eq!(count(|it| matches!(it, Effect::Check(_))), limits::REACH_CHECKS);
    assert_eq!(count(|it| matches!(it, Effect::Reserve(_))), 0);
    assert_eq!(count(|it| *it == Effect::Search { is_far_only: false }), 0);
    assert!(world.reach.is_known() && !world.reach.is_hidden());
}

#[test]
fn a_lan_behind_nat_reserves_outside_until_its_port_is_forwarded() {
    let mut world = World::new(1);
    world.connect(peer(1), Approach::Near, Some(INSIDE));
    world.connect(peer(2), Approach::Far, Some(OUTSIDE));
    assert!(world.reach.is_undecided());
    world.pass(Span::from_s(5));
    assert_eq!(world.held, [peer(2)].into());
    assert!(world.log.contains(&Effect::Search { is_far_only: false }), "for a second relay");
    world.connected.entry(peer(2)).and_modify(|it| it.finding = Some(INSIDE));
    world.pass(limits::REACH_RECHECK);
    assert!(world.held.is_empty() && !world.reach.needs(peer(2)));
}

#[test]
fn a_member_on_two_networks_becomes_the_relay_between_them() {
    let mut world = World::new(1);
    world.connect(peer(1), Approach::Accepted, None);
    (0..5).for_each(|_| world.send(Input::Missed(peer(2))));
    assert_eq!(world.log, [Effect::Inquire { witness: peer(1), missed: peer(2) }]);
    world.send(Input::Bridges { witness: peer(1), missed: peer(2) });
    world.pass(Span::ZERO);
    assert_eq!(world.held, [peer(1)].into());
    world.connect(peer(2), Approach::Accepted, None);
    assert!(world.held.is_empty(), "a direct connection shows that no bridge is needed");
}
