use std::collections::{BTreeSet, VecDeque};

use super::*;
use crate::limits;
use crate::random::Random;

const OVERFLOW: OffloadPolicy =
    OffloadPolicy { jobs: 2, reach: Reach::Overflow, has_own_cores: false };

/// A caller with commands, and workers with one queue.
struct World {
    machine: Offloader,
    random: Random,
    now: Time,
    /// Times of the commands, by their numbers.
    times: Vec<Span>,
    submitted: usize,
    /// Free slots of workers, and the commands that wait for one.
    free: usize,
    queue: VecDeque<WorkId>,
    /// Ends to come, and whether each is on a worker.
    ends: BTreeSet<(Time, WorkId, bool)>,
    refused_permille: u64,
    refusal: Return,
    offers: usize,
    here: Vec<WorkId>,
    done: Vec<WorkId>,
}

impl World {
    fn new(policy: OffloadPolicy, slots: usize, times: Vec<Span>) -> Self {
        let mut world = Self {
            machine: Offloader::new(policy),
            random: Random::new(times.len() as u64),
            now: Time::ZERO,
            times,
            submitted: 0,
            free: slots,
            queue: VecDeque::new(),
            ends: BTreeSet::new(),
            refused_permille: 0,
            refusal: Return::Refused,
            offers: 0,
            here: Vec::new(),
            done: Vec::new(),
        };
        world.apply(workers(slots));
        world
    }

    fn apply(&mut self, input: Input) {
        let mut effects = Vec::new();
        self.machine.handle(self.now, input, &mut effects);
        for effect in effects {
            match effect {
                Effect::Run(id) => {
                    self.here.push(id);
                    self.ends.insert((self.now + self.times[id.0 as usize], id, false));
                }
                Effect::Offer(id) => {
                    self.offers += 1;
                    self.queue.push_back(id);
                }
                Effect::Withdraw(id) => {
                    if let Some(at) = self.queue.iter().position(|it| *it == id) {
                        self.queue.remove(at);
                        self.apply(Input::Returned(id, Return::NoResult));
                    }
                }
                other => panic!("{other:?} without a halt or a failure"),
            }
        }
    }

    /// Runs all commands, and returns the time that this takes.
    fn run(&mut self) -> Span {
        while self.done.len() < self.times.len() {
            while self.submitted < self.times.len() && self.machine.has_room() {
                self.submitted += 1;
                self.apply(Input::Submit(WorkId(self.submitted as u64 - 1), Need::Anywhere));
            }
            self.apply(Input::Last(self.submitted == self.times.len()));
            while self.free > 0
                && let Some(id) = self.queue.pop_front()
            {
                self.free -= 1;
                self.ends.insert((self.now + self.times[id.0 as usize], id, true));
                self.apply(Input::Started(id));
            }
            self.step();
        }
        assert_eq!(self.machine.running(), 0);
        self.now - Time::ZERO
    }

    fn step(&mut self) {
        let (at, id, is_remote) = *self.ends.first().expect("no command runs");
        if let Some(deadline) = self.machine.next_deadline().filter(|deadline| *deadline < at) {
            assert!(deadline > self.now, "a deadline has passed");
            self.now = deadline;
            return self.apply(Input::Tick);
        }
        self.ends.pop_first();
        (self.now, self.free) = (at, self.free + usize::from(is_remote));
        if is_remote && self.random.permille(self.refused_permille) {
            return self.apply(Input::Returned(id, self.refusal));
        }
        self.done.push(id);
        self.apply(Input::Ended(id, Ending::Ran(self.times[id.0 as usize])));
    }
}

fn workers(total: usize) -> Input {
    Input::Slots(total)
}

fn effects_of(machine: &mut Offloader, now_ms: u64, input: Input) -> Vec<Effect> {
    let mut effects = Vec::new();
    machine.handle(Time::ZERO + Span::from_ms(now_ms), input, &mut effects);
    effects
}

#[test]
fn equal_commands_take_the_fewest_waves() {
    for (count, waves) in [(66, 1), (67, 2), (256, 4), (264, 4)] {
        let time = World::new(OVERFLOW, 64, vec![Span::from_s(6); count]).run();
        assert!(time <= Span::from_s(6 * waves) + PROBE, "{count} commands take {time:?}");
    }
}

#[test]
fn short_commands_stay_here() {
    let mut world = World::new(OVERFLOW, 64, vec![Span::from_ms(3); 1000]);
    world.run();
    assert_eq!(world.offers, 0);
}

#[test]
fn long_commands_after_short_ones_leave() {
    let times = [vec![Span::from_ms(1); 500], vec![Span::from_s(6); 66]].concat();
    assert!(World::new(OVERFLOW, 64, times).run() < Span::from_s(7));
}

#[test]
fn commands_that_keep_coming_back_are_no_longer_offered() {
    let mut world = World::new(OVERFLOW, 8, vec![Span::from_s(1); 200]);
    world.refused_permille = 1000;
    world.run();
    assert!(world.offers <= 8 + AHEAD_MIN + REFUSALS_MAX as usize, "{} offers", world.offers);
}

#[test]
fn each_command_of_a_mixed_series_is_offered_once_however_many_come_back() {
    for seed in 0..300 {
        let mut random = Random::new(seed);
        let policy =
            OffloadPolicy { jobs: 1 + random.below(4) as usize, reach: Reach::All, ..OVERFLOW };
        let slots = 1 + random.below(40) as usize;
        let times = Vec::from_iter((0..seed % 150).map(|_| Span::from_ms(random.below(3000))));
        let mut world = World::new(policy, slots, times.clone());
        world.machine.set_mixed();
        world.refused_permille = random.below(1001);
        world.refusal = [Return::Refused, Return::NoResult][seed as usize % 2];
        world.run();
        world.done.sort();
        assert!(world.done.iter().map(|id| id.0).eq(0..times.len() as u64), "seed {seed}");
        assert_eq!(world.offers, times.len(), "seed {seed}");
    }
}

#[test]
fn every_command_ends_once_and_no_slot_idles() {
    for seed in 0..300 {
        let mut random = Random::new(seed);
        let reach = [Reach::Here, Reach::Overflow, Reach::All][random.below(3) as usize];
        let policy = OffloadPolicy { jobs: 1 + random.below(4) as usize, reach, ..OVERFLOW };
        let slots = 1 + random.below(40) as usize;
        let time = |_| Span::from_ms(200 + random.below(3000));
        let times = Vec::from_iter((0..seed % 150).map(time));
        let mut world = World::new(policy, slots, times.clone());
        world.refused_permille = [0, 0, 100, 900][seed as usize % 4];
        let time = world.run();
        world.done.sort();
        assert!(world.done.iter().map(|id| id.0).eq(0..times.len() as u64), "seed {seed}");
        assert!(reach != Reach::Here || world.offers == 0, "seed {seed}");
        if world.refused_permille > 0 {
            continue;
        }
        assert!(reach != Reach::All || world.here.is_empty(), "seed {seed}");
        let width = match reach {
            Reach::Here => policy.jobs,
            Reach::Overflow => policy.jobs + slots,
            Reach::All => slots,
        };
        // Graham's bound for list scheduling.
        let sum = times.iter().fold(Span::ZERO, |sum, time| sum + *time);
        let bound = sum / width as u64 + times.iter().copied().max().unwrap_or(Span::ZERO) + PROBE;
        assert!(time <= bound, "seed {seed}: {time:?} exceeds {bound:?}");
    }
}

#[test]
fn unclaimed_commands_pause_offers_until_a_worker_joins() {
    let mut machine = Offloader::new(OffloadPolicy { jobs: 1, reach: Reach::All, ..OVERFLOW });
    let [a, b] = [0, 1].map(WorkId);
    for id in [a, b] {
        assert_eq!(
            effects_of(&mut machine, 0, Input::Submit(id, Need::Anywhere)),
            [Effect::Offer(id)]
        );
    }
    assert_eq!(
        effects_of(&mut machine, 10, Input::Returned(a, Return::NoResult)),
        [Effect::Run(a)]
    );
    assert_eq!(effects_of(&mut machine, 10, Input::Returned(b, Return::NoResult)), []);
    assert_eq!(effects_of(&mut machine, 20, workers(4)), [Effect::Offer(b)]);
}

#[test]
fn a_halt_drops_commands_that_wait_or_come_back() {
    let mut machine = Offloader::new(OffloadPolicy { jobs: 1, reach: Reach::All, ..OVERFLOW });
    let [a, b, c] = [0, 1, 2].map(WorkId);
    for (id, need) in [(a, Need::Here), (b, Need::Here), (c, Need::Anywhere)] {
        effects_of(&mut machine, 0, Input::Submit(id, need));
    }
    assert_eq!(effects_of(&mut machine, 1, Input::Halt), [Effect::Drop(b)]);
    assert_eq!(
        effects_of(&mut machine, 2, Input::Returned(c, Return::NoResult)),
        [Effect::Drop(c)]
    );
    assert!(!machine.has_room());
}

#[test]
fn calls_of_a_build_never_wait() {
    let mut machine = Offloader::new(OffloadPolicy { jobs: 1, has_own_cores: true, ..OVERFLOW });
    effects_of(&mut machine, 0, workers(1));
    let mut submit =
        |now, id| effects_of(&mut machine, now, Input::Submit(WorkId(id), Need::Anywhere));
    let places = [
        submit(0, 0),
        submit(1, 1),
        submit(200, 2),
        submit(200, 3),
        submit(200, 4),
        submit(200, 5),
    ];
    let is_offered = places.map(|effects| matches!(effects[..], [Effect::Offer(_)]));
    assert_eq!(is_offered, [false, false, true, true, true, false]);
}

const THUNK: Need = Need::Thunk { has_devices: false };

#[test]
fn a_core_that_is_idle_at_the_end_is_lent_for_a_second_copy() {
    let mut machine = Offloader::new(OffloadPolicy { jobs: 1, ..OVERFLOW });
    let [here, there] = [0, 1].map(WorkId);
    effects_of(&mut machine, 0, workers(1));
    effects_of(&mut machine, 0, Input::Submit(here, Need::Anywhere));
    let offer = Input::Submit(there, Need::Anywhere);
    for input in [offer, Input::Posted(there), Input::Started(there), Input::Last(true)] {
        effects_of(&mut machine, 200, input);
        assert_eq!(machine.lent_cores(), 0, "{input:?}");
    }
    assert_eq!(effects_of(&mut machine, 300, Input::Ended(here, Ending::NotRun)), []);
    assert_eq!(machine.lent_cores(), 1);
    assert_eq!(effects_of(&mut machine, 400, Input::Stopped(there)), [Effect::Withdraw(there)]);
    assert_eq!(machine.lent_cores(), 0);
}

#[test]
fn thunks_and_commands_that_nobody_claims_come_back_at_the_same_time() {
    let policy = OffloadPolicy { reach: Reach::All, ..OVERFLOW };
    let mut machine = Offloader::new(policy).with_thunks(OwnPart::Returns);
    let [command, thunk] = [0, 1].map(WorkId);
    effects_of(&mut machine, 0, Input::Submit(command, Need::Anywhere));
    effects_of(&mut machine, 0, Input::Posted(command));
    assert_eq!(effects_of(&mut machine, 0, Input::Submit(thunk, THUNK)), [Effect::Offer(thunk)]);
    let due = limits::LOCAL_FALLBACK.ms();
    assert_eq!(effects_of(&mut machine, due - 1, Input::Tick), []);
    assert_eq!(
        effects_of(&mut machine, due, Input::Tick),
        [Effect::Fail(command, Recall::Unclaimed), Effect::Recall(thunk, Recall::Unclaimed)]
    );
    assert_eq!(effects_of(&mut machine, due, Input::Fetched(thunk)), [Effect::Run(thunk)]);
}

#[test]
fn thunks_stay_at_the_node_while_it_finds_the_results_of_others() {
    let mut machine = Offloader::new(OVERFLOW).with_thunks(OwnPart::Cores);
    let ([found, waiting], due) = ([0, 1].map(WorkId), limits::LOCAL_FALLBACK.ms());
    effects_of(&mut machine, 0, Input::Submit(found, THUNK));
    effects_of(&mut machine, 0, Input::Submit(waiting, THUNK));
    effects_of(&mut machine, 1, Input::Settled(found));
    assert_eq!(effects_of(&mut machine, due, Input::Tick), []);
    let recalled = [Effect::Recall(waiting, Recall::Unclaimed)];
    assert_eq!(effects_of(&mut machine, due + 1, Input::Tick), recalled);
}

#[test]
fn each_thunk_ends_once_whatever_workers_do() {
    for seed in 0..300 {
        let mut random = Random::new(seed);
        let parts =
            [OwnPart::Cores, OwnPart::Returns, OwnPart::UnisolatedReturns, OwnPart::Nothing];
        let part = parts[seed as usize % parts.len()];
        let mut machine = Offloader::new(OVERFLOW).with_thunks(part);
        let count = 1 + random.below(20);
        let mut inputs = VecDeque::from([Input::Cores(2)]);
        inputs.extend((0..count).map(|id| Input::Submit(WorkId(id), THUNK)));
        for _ in 0..random.below(60) {
            let id = WorkId(random.below(count));
            let class = [FailureClass::Program, FailureClass::Machine][random.below(2) as usize];
            let all =
                [Input::Sent(id), Input::Started(id), Input::Tried(id), Input::Failed(id, class)];
            inputs.push_back(all[random.below(4) as usize]);
        }
        inputs.extend((0..count).map(|id| Input::Stopped(WorkId(id))));
        let mut ended = Vec::new();
        let mut now = 0;
        while !inputs.is_empty() || machine.recall_deadline().is_some() {
            now += 1000;
            for effect in effects_of(&mut machine, now, inputs.pop_front().unwrap_or(Input::Tick)) {
                match effect {
                    Effect::Recall(id, _) => inputs.push_back(Input::Fetched(id)),
                    Effect::Run(id) => {
                        assert_ne!(part, OwnPart::Nothing, "seed {seed}");
                        inputs.push_back(Input::Settled(id));
                        ended.push(id.0);
                    }
                    Effect::Fail(id, _) => ended.push(id.0),
                    other => assert!(matches!(other, Effect::Offer(_)), "seed {seed}"),
                }
            }
            assert!(machine.recalled_running() <= 2, "seed {seed}");
        }
        assert_eq!(machine.lent_cores(), if part == OwnPart::Cores { 2 } else { 0 });
        ended.sort_unstable();
        assert_eq!(ended, Vec::from_iter(0..count), "seed {seed}");
    }
}
