use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::*;
use crate::name::ThunkName;
use crate::peer::{PeerId, StreamId};
use crate::random::Random;
use crate::sched::force::{Failure, RunId};
use crate::sched::level::Level;
use crate::thunk::{Function, Limits, Output, Platform, Thunk, ThunkSpec};
use crate::wire::claim::{FromRequester, Lease, LeaseId};

const ME: Capabilities = Capabilities::new(Platform::X86_64Linux, 8, 1024);

const OTHER: PeerId = PeerId([1; 32]);

/// A member, the jobs that it runs for itself and for others, and its open requests.
struct Bench {
    member: Member,
    now: Time,
    core_limits: CoreLimits,
    next: u64,
    own: BTreeSet<LeaseId>,
    jobs: BTreeSet<claim::JobKey>,
    streams: BTreeSet<StreamId>,
    fetching: BTreeMap<claim::JobKey, Arc<Thunk>>,
}

fn thunk(number: u64, cpus: u16) -> (ThunkName, Arc<Thunk>) {
    let path = |text: &str| text.parse().unwrap();
    let spec = ThunkSpec {
        function: Function {
            executable: path("/f"),
            arguments: vec![number.to_string()],
            environment: BTreeMap::new(),
            working_directory: path("/"),
        },
        inputs: BTreeMap::new(),
        symlinks: BTreeMap::new(),
        directories: BTreeSet::new(),
        outputs: BTreeMap::from([("out".parse().unwrap(), Output::required(path("/out")))]),
        stdin: None,
        limits: Limits { cpus, ..Limits::for_platform(Platform::X86_64Linux) },
    };
    let thunk = Thunk::try_from(spec).unwrap();
    (thunk.encode().unwrap().0, Arc::new(thunk))
}

impl Bench {
    fn new(core_limits: CoreLimits) -> Self {
        let member = Member::new(&Settings::of(ME, 1), LeasePolicy::default(), 0);
        let mut bench = Self {
            member,
            now: Time::ZERO,
            core_limits,
            next: 0,
            own: BTreeSet::new(),
            jobs: BTreeSet::new(),
            streams: BTreeSet::new(),
            fetching: BTreeMap::new(),
        };
        bench.handle(Input::Share(core_limits));
        bench
    }

    fn handle(&mut self, input: Input) {
        let mut effects = Vec::new();
        self.member.handle(self.now, input, &mut effects);
        self.member.process_pending(self.now, &mut effects);
        self.apply(effects);
    }

    fn apply(&mut self, effects: Vec<Effect>) {
        for effect in effects {
            match effect {
                Effect::Lease(lease::Effect::Run { lease, .. }) => drop(self.own.insert(lease)),
                Effect::Lease(lease::Effect::StopOwn(lease)) => drop(self.own.remove(&lease)),
                Effect::Claim(claim::Effect::Open(stream, ..)) => {
                    self.streams.insert(stream);
                }
                Effect::Claim(claim::Effect::Close(stream)) => {
                    self.streams.remove(&stream);
                }
                Effect::Claim(claim::Effect::Fetch(job, lease)) => {
                    let number = lease.lease.0;
                    self.fetching.insert(job, thunk(number, 1 + (number % 3) as u16).1);
                }
                Effect::Claim(claim::Effect::Run { job, .. }) => drop(self.jobs.insert(job)),
                Effect::Claim(claim::Effect::Stop(job)) => {
                    self.jobs.remove(&job);
                    self.fetching.remove(&job);
                }
                _ => {}
            }
        }
    }

    fn ready(&mut self, cpus: u16) {
        self.ready_as(cpus, false);
    }

    fn ready_as(&mut self, cpus: u16, is_guest: bool) {
        self.next += 1;
        let (name, thunk) = thunk(self.next, cpus);
        let (run, level) = (RunId(self.next), Level { thunks: 1, run_time: Span::from_us(1) });
        let ready = lease::Ready { is_guest, ..lease::Ready::new(run, name, thunk, level) };
        self.handle(Input::Lease(ready.into()));
    }

    /// Adds a thunk of a job that this member leads for another one.
    fn ready_for_guest(&mut self) {
        self.ready_as(1, true);
    }

    /// Claims thunks of another member until they keep this many cores busy.
    fn fill_with_claims(&mut self, cores: u32) {
        self.offered();
        self.pass(limits::CLAIM_SPREAD);
        while self.member.busy().1 < cores {
            self.leased(*self.streams.first().unwrap());
            let (job, _) = self.fetching.pop_first().unwrap();
            self.handle(Input::Claim(claim::Input::Fetched(job, Ok(thunk(self.next, 1).1))));
        }
    }

    fn guest_cores(&self) -> u32 {
        self.member.leases().unwrap().guest_cores()
    }

    fn offered(&mut self) {
        self.next += 1;
        let class = ResourceClass::of(&thunk(0, 1).1.spec().limits);
        let ready = BTreeMap::from([(class, 9)]);
        let offer = Offer { number: self.next, ready, trees: BTreeSet::new() };
        self.handle(Input::Claim(claim::Input::Offer(OTHER, offer)));
    }

    fn leased(&mut self, stream: StreamId) {
        self.next += 1;
        let (lease, (thunk, _)) = (LeaseId(self.next), thunk(self.next, 1));
        let (sources, objects) = (Vec::new(), Vec::new());
        let lease = Lease { lease, thunk, bytes: None, sources, objects, rerun: false };
        let message = FromRequester::Lease(lease);
        self.handle(Input::Claim(claim::Input::Received(stream, message)));
    }

    fn fetched(&mut self) {
        if let Some((job, thunk)) = self.fetching.pop_first() {
            self.handle(Input::Claim(claim::Input::Fetched(job, Ok(thunk))));
        }
    }

    fn end_own(&mut self) {
        if let Some(lease) = self.own.pop_first() {
            let end = Ok(Arc::default());
            self.handle(Input::Lease(lease::Input::OwnEnded(lease, end)));
        }
    }

    fn end_job(&mut self) {
        if let Some(job) = self.jobs.pop_first() {
            let failure = Failure::of_program("it fails");
            let end = claim::Input::Ended(job, Err(failure), Vec::new());
            self.handle(Input::Claim(end));
        }
    }

    fn pass(&mut self, span: Span) {
        self.now = self.now + span;
        let mut effects = Vec::new();
        self.member.handle_timeout(self.now, &mut effects);
        self.member.process_pending(self.now, &mut effects);
        self.apply(effects);
    }
}

/// The state machine asserts the invariants after each event. This test creates the events.
#[test]
fn slots_are_never_exceeded_by_random_events() {
    let (mut both, mut most) = (0, (0, 0));
    for seed in 0..40 {
        let mut random = Random::new(seed);
        let mut bench = Bench::new(CoreLimits::of(4));
        for _ in 0..300 {
            match random.below(9) {
                0 if seed % 2 == 0 => bench.ready_for_guest(),
                0 | 1 => bench.ready(1 + random.below(3) as u16),
                2 => bench.offered(),
                3 | 4 => {
                    let streams: Vec<StreamId> = bench.streams.iter().copied().collect();
                    if let Some(stream) = streams.first() {
                        bench.leased(*stream);
                    }
                }
                5 => bench.fetched(),
                6 if random.permille(500) => bench.end_own(),
                6 => bench.end_job(),
                7 if random.permille(200) => {
                    let [slots, guest, own] = [(); 3].map(|()| random.below(6) as u32);
                    bench.core_limits = CoreLimits { slots, guest, own };
                    bench.handle(Input::Share(bench.core_limits));
                }
                _ => bench.pass(random.span_below(limits::CLAIM_SPREAD)),
            }
            let (own, others) = bench.member.busy();
            both += u32::from(own > 0 && others > 0);
            most = (most.0.max(own), most.1.max(others));
        }
    }
    assert!(both > 200 && most.0 >= 4 && most.1 >= 4, "{both} {most:?}");
}

#[test]
fn own_work_has_priority_and_withheld_slots_stay_free() {
    let mut bench = Bench::new(CoreLimits { slots: 4, guest: 2, own: 3 });
    for _ in 0..6 {
        bench.ready(1);
    }
    assert_eq!(bench.member.busy(), (3, 0));
    bench.handle(Input::Share(CoreLimits::of(0)));
    assert_eq!(bench.member.busy(), (3, 0), "running jobs continue");
    bench.end_own();
    assert_eq!(bench.member.busy(), (2, 0), "and no other one starts");
}

#[test]
fn own_work_starts_at_once_beside_claimed_thunks_which_continue() {
    let mut bench = Bench::new(CoreLimits::of(2));
    bench.fill_with_claims(2);
    (0..3).for_each(|_| bench.ready(1));
    assert_eq!((bench.member.busy(), bench.jobs.len()), ((2, 2), 2));
    bench.end_job();
    bench.leased(*bench.streams.first().unwrap());
    bench.fetched();
    assert_eq!(bench.member.busy(), (2, 1), "no further thunk of the other member starts");
}

#[test]
fn own_work_starts_at_once_beside_the_job_of_a_guest() {
    let mut bench = Bench::new(CoreLimits::of(2));
    (0..5).for_each(|_| bench.ready_for_guest());
    assert_eq!((bench.member.busy().0, bench.guest_cores()), (2, 2));
    (0..3).for_each(|_| bench.ready(1));
    assert_eq!((bench.member.busy().0, bench.guest_cores()), (4, 2));
    (0..2).for_each(|_| bench.end_own());
    assert_eq!(
        (bench.member.busy().0, bench.guest_cores()),
        (2, 0),
        "the guest's next thunks wait"
    );
    (0..3).for_each(|_| bench.end_own());
    assert_eq!(
        (bench.member.busy().0, bench.guest_cores()),
        (2, 2),
        "until the owner has finished"
    );
}

#[test]
fn the_job_of_a_guest_waits_for_claimed_thunks() {
    let mut bench = Bench::new(CoreLimits::of(2));
    bench.fill_with_claims(2);
    bench.ready_for_guest();
    assert_eq!(bench.member.busy(), (0, 2));
    bench.end_job();
    assert_eq!(bench.member.busy(), (1, 1));
}

#[test]
fn led_jobs_and_claims_share_the_slots_in_either_order() {
    for (slots, is_led_first) in [1, 2, 5].into_iter().flat_map(|it| [(it, true), (it, false)]) {
        let mut bench = Bench::new(CoreLimits::of(slots));
        let mut shares = Vec::new();
        for second in 0..400 {
            // Like a requester, which answers each result with a lease.
            let grant = |bench: &mut Bench| {
                while let Some(stream) = bench.streams.first().copied()
                    && bench.member.claims().load().0 <= slots as usize
                {
                    bench.leased(stream);
                    let Some((job, _)) = bench.fetching.pop_first() else { break };
                    bench.handle(Input::Claim(claim::Input::Fetched(job, Ok(thunk(0, 1).1))));
                }
            };
            if is_led_first || second >= 100 {
                (0..slots + 1).for_each(|_| bench.ready_for_guest());
            }
            if !is_led_first || second >= 100 {
                bench.offered();
                bench.pass(limits::CLAIM_SPREAD);
                grant(&mut bench);
            }
            let (led, claimed) = bench.member.busy();
            assert!(led + claimed <= slots && led + claimed > 0, "{slots}: {led} + {claimed}");
            shares.push((led, claimed));
            bench.pass(Span::from_s(1));
            (0..led).for_each(|_| bench.end_own());
            for _ in 0..claimed {
                bench.end_job();
                grant(&mut bench);
            }
        }
        let is_second_served =
            |(led, claimed): &(u32, u32)| *if is_led_first { claimed } else { led } > 0;
        assert!(shares[100..103].iter().any(is_second_served), "{slots}: {:?}", &shares[100..]);
        let (led, claimed) =
            shares[200..].iter().fold((0, 0), |sum, it| (sum.0 + it.0, sum.1 + it.1));
        assert!(led.abs_diff(claimed) <= 20 * slots, "{slots} {is_led_first}: {led}, {claimed}");
    }
}

#[test]
fn a_pure_worker_ignores_own_work() {
    let mut bench = Bench::new(CoreLimits::of(4));
    bench.member = Member::worker(&Settings::of(ME, 1));
    bench.handle(Input::Share(CoreLimits::of(4)));
    bench.ready(1);
    bench.offered();
    bench.pass(limits::CLAIM_SPREAD);
    assert_eq!((bench.member.busy(), bench.streams.len()), ((0, 0), 1));
}
