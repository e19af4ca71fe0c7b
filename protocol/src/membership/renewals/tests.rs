//! Tests of the attempts to renew a certificate, and to redeem a second ticket.

use std::collections::{BTreeSet, VecDeque};

use super::*;
use crate::membership::fixtures::{Node, admit, day, founder, own, redeem, ticket};
use crate::random::Random;
use crate::time::Span;
use crate::wire::admission::Roles;

struct Bench {
    machine: Renewals,
    node: Node,
    connected: BTreeSet<PeerId>,
    start_s: u64,
    elapsed: Span,
}

impl Bench {
    fn new(node: Node, start_s: u64) -> Self {
        Self {
            machine: Renewals::new(&node),
            node,
            connected: BTreeSet::new(),
            start_s,
            elapsed: Span::ZERO,
        }
    }

    fn send(&mut self, input: Input) -> Vec<Effect> {
        let mut effects = Vec::new();
        let mut context = Context {
            registry: &mut self.node,
            is_connected: &|peer| self.connected.contains(&peer),
            now: Time::ZERO + self.elapsed,
            now_s: self.start_s + self.elapsed.s(),
        };
        self.machine.handle(&mut context, input, &mut effects);
        effects
    }

    fn tick(&mut self) -> Vec<Effect> {
        self.elapsed += limits::HOUSEKEEPING;
        self.send(Input::Tick)
    }
}

#[test]
fn one_working_admin_among_absent_and_old_ones_renews_the_certificate_once() {
    for seed in 0..50 {
        let mut random = Random::new(seed);
        let mut founder = founder();
        let count = 1 + random.below(9);
        let mut admins =
            Vec::from_iter((1..=count).map(|key| admit(&mut founder, key as u8, Roles::ADMIN)));
        let mut bench = Bench::new(admit(&mut founder, 99, Roles::MEMBER), day(100));
        admins.iter().for_each(|it| bench.node.add_connected(own(it), day(0)));
        let mut working = admins.swap_remove(random.below(count) as usize);
        admins.retain(|_| random.permille(500));
        let running = Vec::from_iter(admins.iter().chain([&working]).map(|it| it.own()));
        let mut inputs = VecDeque::new();
        let mut announcements = 0;
        while bench.elapsed < Span::from_s(3 * 60 * 60)
            && (announcements == 0 || !inputs.is_empty())
        {
            let effects = match inputs.remove(random.below(inputs.len() as u64 + 1) as usize) {
                Some(input) => bench.send(input),
                None => bench.tick(),
            };
            for effect in effects {
                match effect {
                    Effect::DialAdmin(admin) if running.contains(&admin) => {
                        assert!(bench.connected.insert(admin), "seed {seed}");
                        inputs.push_back(Input::Connected(admin));
                    }
                    Effect::DialAdmin(admin) => {
                        inputs.push_back(Input::Missed(admin, "off".to_owned()))
                    }
                    Effect::Ask(admin, request) => {
                        assert!(bench.connected.contains(&admin), "seed {seed}");
                        assert!(
                            !inputs.iter().any(|it| matches!(it, Input::Answer(..))),
                            "seed {seed}"
                        );
                        let renewed = (admin == working.own())
                            .then(|| working.renew(bench.node.own(), &request, day(100)).unwrap());
                        inputs.push_back(Input::Answer(
                            admin,
                            renewed.map(Box::new).ok_or(Cause::Invalid),
                        ));
                    }
                    Effect::Announce => announcements += 1,
                    other => assert_eq!(other, Effect::Joined, "seed {seed}"),
                }
            }
        }
        assert_eq!((announcements, bench.machine.failure()), (1, None), "seed {seed}");
        assert_eq!(own(&bench.node).signer(), Some(working.own()), "seed {seed}");
        assert_eq!(bench.tick(), [], "seed {seed}");
    }
}

#[test]
fn attempts_back_off_and_the_failure_names_the_admin() {
    let mut founder = founder();
    let mut bench = Bench::new(admit(&mut founder, 1, Roles::MEMBER), day(31));
    let dials_in_an_hour = (0..720).flat_map(|_| bench.tick()).count();
    assert!((10..20).contains(&dials_in_an_hour), "{dials_in_an_hour}");
    bench.send(Input::Missed(founder.own(), "off".to_owned()));
    bench.send(Input::Missed(PeerId([7; 32]), "no admin".to_owned()));
    assert_eq!(bench.machine.failure().unwrap().to_string(), "admin founder: off");
}

/// Returns an issuer, and a member that starts at this time with a second ticket.
fn repairing(now_s: u64) -> (Node, Bench) {
    let mut founder = founder();
    let mut node = admit(&mut founder, 1, Roles::WORKER);
    assert!(node.repair(ticket(&mut founder, Roles::MEMBER, now_s), None, now_s).unwrap());
    (founder, Bench::new(node, now_s))
}

#[test]
fn a_member_in_good_validity_gives_up_a_ticket() {
    let (_, mut bench) = repairing(day(1));
    assert_eq!(bench.send(Input::IssuerMissed), []);
    assert_eq!(
        bench.send(Input::IssuerMissed),
        [Effect::Abandoned(Abandoned::Missed), Effect::Joined]
    );
    let (_, mut bench) = repairing(day(1));
    bench.elapsed = limits::REPAIR_PATIENCE;
    assert_eq!(bench.tick(), [Effect::Abandoned(Abandoned::Late), Effect::Joined]);
}

#[test]
fn an_expired_member_keeps_its_ticket_unless_the_owner_waits() {
    let (issuer, mut bench) = repairing(day(400));
    for _ in 0..9 {
        assert_eq!(bench.tick(), [Effect::SeekIssuer(issuer.own())]);
        assert_eq!(bench.send(Input::IssuerMissed), [Effect::Stalled]);
    }
    assert_eq!(bench.send(Input::Ticket), [Effect::DialIssuer(issuer.own())]);
    bench.elapsed += limits::REPAIR_PATIENCE;
    assert_eq!(bench.tick()[0], Effect::Abandoned(Abandoned::Late));
}

#[test]
fn only_a_new_connection_redeems_a_ticket() {
    let (mut issuer, mut bench) = repairing(day(1));
    let peer = issuer.own();
    bench.connected.insert(peer);
    assert_eq!(bench.send(Input::Ticket), [Effect::Disconnect(peer)]);
    assert_eq!(bench.send(Input::Connected(peer)), [Effect::Disconnect(peer)]);
    redeem(&mut bench.node, &mut issuer, day(1));
    assert_eq!(bench.send(Input::Connected(peer)), [Effect::Announce, Effect::Joined]);
}
