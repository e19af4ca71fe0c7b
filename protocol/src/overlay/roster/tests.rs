//! Tests of the exchange of rosters, among nodes whose streams are reordered and lost.

use super::*;
use crate::limits;
use crate::membership::fixtures::{self, TestKey, admit, day, founder};
use crate::peer::PeerId;
use crate::random::Random;
use crate::wire::admission::Roles;
use crate::wire::card::RosterMessage;

const NOW_S: u64 = day(1);

fn peer(number: usize) -> PeerId {
    PeerId([number as u8; 32])
}

struct Node {
    registry: fixtures::Node,
    directory: Directory,
    exchange: Exchange,
    effects: Vec<Effect>,
}

impl Node {
    fn new(registry: fixtures::Node) -> Self {
        let mut directory = Directory::default();
        assert!(directory.update_own_card(&registry, vec![], None, false, NOW_S));
        Self { registry, directory, exchange: Exchange::default(), effects: vec![] }
    }

    fn total(&self) -> u64 {
        (&self.registry, &self.directory).total()
    }

    fn send(&mut self, input: Input<'_>) {
        self.exchange.handle(input, &(&self.registry, &self.directory), &mut self.effects);
    }

    fn effects_of(&mut self, input: Input<'_>) -> Vec<Effect> {
        self.effects.clear();
        self.send(input);
        self.effects.clone()
    }

    /// Returns the answers to these messages.
    fn receive(
        &mut self,
        dialogue: &mut Dialogue,
        from: PeerId,
        all: Vec<RosterMessage>,
    ) -> Vec<RosterMessage> {
        for message in all {
            let roster = (&mut self.registry, &mut self.directory);
            match dialogue.handle(NOW_S, message, roster, &TestKey(0)).unwrap() {
                Step::Changed(changes) => self.send(Input::News(&changes.members)),
                Step::Total(total) => self.send(Input::Total(from, total)),
                Step::Reply(message) => return vec![message],
                Step::Finish(messages) => return messages,
                Step::Release => panic!("nobody releases"),
            }
        }
        vec![]
    }

    fn serve(&mut self, from: PeerId, all: Vec<RosterMessage>) {
        self.receive(&mut Dialogue::serve(from), from, all);
    }
}

/// Returns the founder, and members with these roles that know only the founder.
fn mesh(roles: &[Roles]) -> Vec<Node> {
    let mut founder = founder();
    let others =
        Vec::from_iter(roles.iter().zip(1..).map(|(roles, key)| admit(&mut founder, key, *roles)));
    [founder].into_iter().chain(others).map(Node::new).collect()
}

fn perform(nodes: &mut [Node], at: usize, effect: Effect, is_lost: bool) {
    let (Effect::Introduce(to) | Effect::Pull(to) | Effect::PassOn(to)) = effect;
    let [here, there] = nodes.get_disjoint_mut([at, to.0[0].into()]).unwrap();
    if effect == Effect::Pull(to) {
        let (mut pulling, first) = Dialogue::pull(to);
        let mut serving = Dialogue::serve(peer(at));
        let mut sent = vec![first];
        while !is_lost && !sent.is_empty() {
            sent = here.receive(&mut pulling, to, there.receive(&mut serving, peer(at), sent));
        }
        assert_eq!(pulling.end().is_err(), is_lost);
        here.send(Input::Pulled);
    } else if is_lost {
        here.send(Input::Undelivered(to));
    } else {
        there.serve(peer(at), here.directory.introduction(&here.registry, None, NOW_S));
    }
}

#[test]
fn rosters_converge_without_gossip_although_a_third_of_the_streams_fail() {
    for seed in 0..20 {
        let mut random = Random::new(seed);
        let mut nodes = mesh(&[Roles::MEMBER; 7]);
        let farewell = nodes.pop().unwrap().registry.farewell(NOW_S).unwrap();
        nodes[3].registry.learn_farewell(&farewell);
        nodes[0].registry.revoke(peer(50), NOW_S).unwrap();
        nodes[5].registry.convict(peer(51), NOW_S).unwrap();
        for at in 1..nodes.len() {
            let parent = random.below(at as u64) as usize;
            nodes[at].send(Input::Connected(peer(parent)));
            nodes[parent].send(Input::Connected(peer(at)));
        }
        for _ in 0..10_000 {
            let at = random.below(nodes.len() as u64) as usize;
            let next = random.below(nodes[at].effects.len() as u64 + 1) as usize;
            if next == nodes[at].effects.len() {
                nodes[at].send(Input::Tick);
            } else {
                let effect = nodes[at].effects.swap_remove(next);
                perform(&mut nodes, at, effect, random.permille(333));
            }
        }
        for node in &nodes {
            let registry = &node.registry;
            assert_eq!(node.total(), nodes[0].total(), "seed {seed}");
            assert_eq!(registry.members().count(), 6, "seed {seed}");
            assert!(
                registry.has_revocation(peer(50)) && registry.is_convicted(peer(51)),
                "seed {seed}"
            );
        }
    }
}

#[test]
fn pulls_are_bounded_and_a_total_that_has_become_equal_causes_none() {
    let node = &mut mesh(&[])[0];
    let total = node.total();
    (1..=5).for_each(|it| node.send(Input::Connected(peer(it))));
    let pulls = (1..=5).flat_map(|it| node.effects_of(Input::Total(peer(it), !total)));
    assert_eq!(pulls.count(), limits::ROSTER_PULLS);
    node.send(Input::Total(peer(3), total));
    node.send(Input::Disconnected(peer(4)));
    assert_eq!(node.effects_of(Input::Pulled), [Effect::Pull(peer(5))]);
    assert_eq!(node.effects_of(Input::Pulled), []);
}

#[test]
fn a_tick_serves_retries_volunteers_and_silent_news_once() {
    let node = &mut mesh(&[Roles::VOLUNTEER])[0];
    (1..=4).for_each(|it| node.send(Input::Connected(peer(it))));
    assert!(node.exchange.accept(peer(2)));
    node.send(Input::News(&[peer(9)]));
    [2, 3, 8].into_iter().for_each(|it| node.send(Input::Undelivered(peer(it))));
    assert_eq!(node.effects_of(Input::Tick), [1, 2, 3].map(peer).map(Effect::Introduce));
    assert_eq!(node.effects_of(Input::Tick), []);
    assert_eq!(node.effects_of(Input::Convictions), [Effect::Introduce(peer(2))]);
}

#[test]
fn the_streams_of_each_member_are_bounded() {
    let node = &mut mesh(&[])[0];
    assert_eq!((0..99).filter(|_| node.exchange.accept(peer(1))).count(), limits::ROSTERS_PER_PEER);
    node.send(Input::Served(peer(1)));
    assert_eq!([1, 1, 2].map(|it| node.exchange.accept(peer(it))), [true, false, true]);
}

#[test]
fn altered_cards_and_those_that_a_volunteer_passes_on_are_dropped() {
    let mut nodes = mesh(&[Roles::VOLUNTEER, Roles::MEMBER]);
    let card = nodes[2].directory.own_card(NOW_S).unwrap();
    let mut altered = card.clone();
    altered.face.number += 1;
    for (from, card, is_kept) in [(1, card.clone(), false), (2, altered, false), (2, card, true)] {
        nodes[0].serve(peer(from), vec![RosterMessage::Cards(vec![card])]);
        assert_eq!(nodes[0].directory.face(peer(2)).is_some(), is_kept);
    }
    nodes[0].send(Input::Connected(peer(1)));
    assert_eq!(nodes[0].effects_of(Input::Total(peer(1), 0)), []);
}

#[test]
fn a_message_out_of_turn_ends_the_dialogue() {
    let node = &mut mesh(&[])[0];
    for (mut dialogue, message) in
        [Dialogue::pull(peer(1)), (Dialogue::serve(peer(1)), RosterMessage::Buckets(vec![0]))]
    {
        let roster = (&mut node.registry, &mut node.directory);
        assert!(dialogue.handle(NOW_S, message, roster, &TestKey(0)).is_err());
    }
}
