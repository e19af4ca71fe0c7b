//! Replicators of several members, whose copies arrive at once.

use proptest::prelude::*;

use super::*;
use crate::random::Random;
use crate::sched::failover::Steadiness;
use crate::time::Span;

const MINUTE: Span = Span::from_s(60);

fn peer(number: u8) -> PeerId {
    PeerId([number; 32])
}

fn id(number: u32) -> CopyId {
    CopyId { made_s: 1, thunk: ThunkName::of(&number.to_le_bytes()), builder: peer(0) }
}

struct Node {
    machine: Replicator,
    room: Room,
    sleeps: bool,
    is_far: bool,
    is_busy: bool,
    answers: bool,
    has: BTreeSet<CopyId>,
    uploads: usize,
}

#[derive(Default)]
struct World {
    now: Span,
    nodes: BTreeMap<PeerId, Node>,
    readers: Arc<Readers>,
}

impl World {
    fn of(count: u8) -> Self {
        let mut world = Self::default();
        (0..count).for_each(|number| world.join(number));
        world
    }

    fn time(&self) -> Time {
        Time::ZERO + self.now
    }

    fn join(&mut self, number: u8) {
        let node = Node {
            machine: Replicator::new(peer(number), self.time()),
            room: Room::Share,
            sleeps: true,
            is_far: false,
            is_busy: false,
            answers: true,
            has: BTreeSet::new(),
            uploads: 0,
        };
        self.nodes.insert(peer(number), node);
    }

    fn node(&mut self, number: u8) -> &mut Node {
        self.nodes.get_mut(&peer(number)).unwrap()
    }

    fn build(&mut self, number: u8, results: u32) {
        let (now, readers) = (self.time(), Arc::clone(&self.readers));
        let node = self.node(number);
        for id in (0..results).map(id) {
            node.has.insert(id);
            node.machine.handle(now, Input::Hold(id, 50_000, Arc::clone(&readers)));
        }
    }

    /// Tells all machines the state of the world, and runs them.
    fn run(&mut self, time: Span) {
        let (now, end) = (self.time(), self.time() + time);
        for own in Vec::from_iter(self.nodes.keys().copied()) {
            let candidate = |(peer, node): (&PeerId, &Node)| Candidate {
                peer: *peer,
                name: format!("n{}", peer.0[0]),
                terms: Terms {
                    room: node.room,
                    steadiness: Steadiness { sleeps: node.sleeps, uptime: Span::ZERO },
                },
                is_far: *peer != own && (node.is_far || self.nodes[&own].is_far),
            };
            let present = self.nodes.iter().map(candidate).collect();
            let node = self.node(own.0[0]);
            node.machine.handle(now, Input::Members(present));
            node.machine.handle(now, Input::Busy(node.is_busy));
        }
        let due = |(peer, node): (&PeerId, &Node)| Some((node.machine.next_deadline()?, *peer));
        while let Some((at, own)) = self.nodes.iter().filter_map(due).min().filter(|it| it.0 <= end)
        {
            self.now = self.now.max(at - Time::ZERO);
            let (now, mut effects) = (self.time(), Vec::new());
            self.node(own.0[0]).machine.handle_timeout(now, &mut effects);
            effects.into_iter().for_each(|effect| self.deliver(own, effect));
        }
        self.now = end - Time::ZERO;
    }

    fn deliver(&mut self, from: PeerId, Effect::Send { peer, ids, is_urgent }: Effect) {
        let (now, readers) = (self.time(), Arc::clone(&self.readers));
        assert!(
            ids.len() <= limits::COPIES_BATCH && readers.admits(peer, &format!("n{}", peer.0[0]))
        );
        let keeper = self.node(peer.0[0]);
        assert_ne!(keeper.room, Room::None);
        let new = Vec::from_iter(ids.iter().copied().filter(|id| !keeper.has.contains(id)));
        let outcome = if !keeper.answers {
            Outcome::Failed
        } else if keeper.is_busy && !is_urgent && !new.is_empty() {
            Outcome::Later
        } else {
            for id in &new {
                keeper.has.insert(*id);
                keeper.machine.handle(now, Input::Hold(*id, 50_000, Arc::clone(&readers)));
            }
            self.node(from.0[0]).uploads += new.len();
            Outcome::Kept(ids.into_iter().collect())
        };
        self.node(from.0[0]).machine.handle(now, Input::Sent(peer, outcome));
    }

    /// Returns the number of the members in the window of a result that have it.
    fn findable(&self, id: CopyId) -> usize {
        let asked = window(id.thunk, self.nodes.keys().copied());
        asked.iter().filter(|peer| self.nodes[peer].has.contains(&id)).count()
    }

    fn copies(&self) -> usize {
        self.nodes.values().map(|node| node.has.len()).sum()
    }
}

#[test]
fn each_result_gets_three_keepers_and_no_more() {
    let mut world = World::of(12);
    world.build(0, 300);
    world.run(MINUTE);
    assert!((0..300).all(|it| world.findable(id(it)) >= limits::COPIES));
    assert!(world.copies() <= 300 * (limits::COPIES + 1), "{}", world.copies());
    assert!(
        world.nodes.values().all(|node| node.machine.is_settled() && node.machine.alone() == 0)
    );
}

#[test]
fn machines_that_stay_on_come_first_and_one_can_keep_all() {
    let mut world = World::of(6);
    (world.node(4).sleeps, world.node(5).room, world.node(3).room) = (false, Room::All, Room::None);
    world.build(0, 100);
    world.run(MINUTE);
    assert_eq!([3, 4, 5].map(|it| world.node(it).has.len()), [0, 100, 100]);
}

#[test]
fn only_readers_get_a_result() {
    let mut world = World::of(20);
    let allowed = Some(["n7", "n8", "n9"].map(str::to_owned).into());
    world.readers = Arc::new(Readers { allowed, denied: vec!["n9".to_owned()] });
    world.build(0, 50);
    world.run(MINUTE);
    assert_eq!((world.node(7).has.len(), world.node(8).has.len(), world.copies()), (50, 50, 150));
}

#[test]
fn busy_machines_copy_only_what_is_overdue() {
    for busy in [0, 1] {
        let mut world = World::of(2);
        world.node(busy).is_busy = true;
        world.build(0, 10);
        world.run(limits::COPIES_OVERDUE - MINUTE);
        assert_eq!((world.node(1).has.len(), world.node(0).machine.waiting()), (0, 10));
        world.run(MINUTE + MINUTE);
        assert_eq!((world.node(1).has.len(), world.node(0).machine.waiting()), (10, 0));
    }
}

#[test]
fn a_result_crosses_a_slow_line_once() {
    let mut world = World::of(8);
    world.node(0).is_far = true;
    world.build(0, 200);
    world.run(MINUTE);
    assert!((0..200).all(|it| world.findable(id(it)) >= limits::COPIES));
    assert_eq!(world.node(0).uploads, 200);
}

#[test]
fn a_node_that_leaves_sends_one_copy_at_once_and_passes_over_silent_members() {
    let mut world = World::of(5);
    (1..5).for_each(|it| (world.node(it).is_busy, world.node(it).answers) = (true, it == 3));
    world.build(0, 500);
    world.node(0).machine.handle(Time::ZERO, Input::Leave);
    world.run(Span::ZERO);
    let leaving = world.node(0);
    assert!(leaving.machine.is_settled());
    assert_eq!((leaving.uploads, leaving.machine.alone(), world.node(3).has.len()), (500, 0, 500));
}

#[test]
fn a_large_result_is_copied_only_if_it_took_long() {
    let is_copied = |ms, megabytes: u64| {
        let time = Span::from_ms(ms);
        let usage = crate::thunk::Usage { wall_time: time, cpu_time: time, memory_peak_bytes: 0 };
        is_worth_copying(usage, megabytes * 1_000_000)
    };
    assert!(is_copied(1, 2) && is_copied(5000, 100) && !is_copied(100, 20));
}

#[test]
fn a_sweep_adds_no_copy_to_three_that_exist() {
    let mut world = World::of(12);
    world.build(0, 200);
    world.run(MINUTE);
    let before = world.copies();
    world.nodes.values_mut().for_each(|node| assert_eq!(node.machine.release(), []));
    assert!(world.nodes.values().all(|node| node.machine.is_empty()));
    world.build(0, 200);
    for id in (0..200).map(id) {
        let asked = world.node(0).machine.possible_keepers(id.thunk, &Readers::default());
        for keeper in asked {
            if world.nodes[&keeper].has.contains(&id) {
                world.node(0).machine.on_kept(id, keeper);
            }
        }
    }
    world.run(MINUTE);
    assert_eq!(world.copies(), before);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(12))]

    #[test]
    fn no_result_is_lost_while_at_most_two_members_fail_at_once(seed: u64, count in 4..14_u8) {
        let (mut world, mut random) = (World::of(count), Random::new(seed));
        world.build(0, 40);
        world.run(MINUTE);
        let mut next = count;
        for _ in 0..20 {
            let failures = 1 + random.below(2);
            for _ in 0..failures {
                let at = random.below(world.nodes.len() as u64) as usize;
                let failed = *world.nodes.keys().nth(at).unwrap();
                world.nodes.remove(&failed);
            }
            prop_assert!((0..40).all(|it| world.findable(id(it)) > 0));
            for _ in 0..failures {
                world.join(next);
                (world.node(next).sleeps, world.node(next).is_far) =
                    (random.permille(700), random.permille(200));
                next += 1;
            }
            world.run(MINUTE);
            prop_assert!((0..40).all(|it| world.findable(id(it)) >= limits::COPIES));
            // Each new keeper waits before it asks a far member.
            world.run(MINUTE);
            prop_assert!(world.nodes.values().all(|node| node.machine.is_settled()));
        }
    }
}
