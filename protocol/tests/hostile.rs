//! Admitted members that attack the mesh. Whatever they send, in any order, a requester's build has
//! the same result as without them, a worker serves the other members, and memory stays bounded.
//!
//! The state machines assert their invariants after each event, so a panic is a failure here.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use mesh_protocol::limits;
use mesh_protocol::name::{Tag, ThunkName, ValueName};
use mesh_protocol::peer::{PeerId, StreamId};
use mesh_protocol::random::Random;
use mesh_protocol::sched::claim::{self, JobKey};
use mesh_protocol::sched::force::{Failure, FailureClass, RunId};
use mesh_protocol::sched::lease::{self, LeasePolicy};
use mesh_protocol::sched::level::Level;
use mesh_protocol::sched::member::{CoreLimits, Effect, Input, Member, Settings};
use mesh_protocol::thunk::{
    Function, Limits, Output, OutputObject, Platform, Reduction, Thunk, ThunkSpec, Usage,
};
use mesh_protocol::time::{Span, Time};
use mesh_protocol::wire::claim::{
    Capabilities, FromRequester, FromWorker, Lease, LeaseFailure, LeaseId, Open, Receipt,
    SignedReduction, Timeline, Window,
};
use mesh_protocol::wire::offer::{Offer, ResourceClass};

const SEEDS: u64 = 60;
const STEPS: u64 = 400;

const ME: Capabilities = Capabilities::new(Platform::X86_64Linux, 4, 1024);

fn out() -> Tag {
    "out".parse().expect("a tag")
}

fn thunk(number: u64) -> (ThunkName, Arc<Thunk>) {
    let path = |text: &str| text.parse().expect("a path");
    let thunk = Thunk::try_from(ThunkSpec {
        function: Function {
            executable: path("/f"),
            arguments: vec![number.to_string()],
            environment: BTreeMap::new(),
            working_directory: path("/"),
        },
        inputs: BTreeMap::new(),
        symlinks: BTreeMap::new(),
        directories: BTreeSet::new(),
        outputs: BTreeMap::from([(out(), Output::required(path("/out")))]),
        stdin: None,
        limits: Limits::for_platform(Platform::X86_64Linux),
    });
    let thunk = thunk.expect("within bounds");
    (thunk.encode().expect("within bounds").0, Arc::new(thunk))
}

fn object(text: &str) -> OutputObject {
    OutputObject::File { name: ValueName::of(text.as_bytes()), executable: false }
}

/// Returns the real outputs of a thunk.
fn true_outputs(name: ThunkName) -> BTreeMap<Tag, OutputObject> {
    BTreeMap::from([(out(), object(&name.to_string()))])
}

fn signed(thunk: ThunkName, outputs: BTreeMap<Tag, OutputObject>) -> SignedReduction {
    let empty = ValueName::of(b"");
    let (usage, executor) = (Usage::default(), "a worker".to_owned());
    let reduction = Reduction {
        thunk,
        outputs,
        stdout: empty,
        stderr: empty,
        usage,
        executor,
        finished_at_s: 0,
    };
    SignedReduction { reduction, signature: [[0; 32]; 2], remembered: false }
}

/// Passes an input to a member, or the time if there is none, and returns all effects.
fn effects_of(member: &mut Member, now: Time, input: Option<Input>) -> Vec<Effect> {
    let mut effects = Vec::new();
    match input {
        Some(input) => member.handle(now, input, &mut effects),
        None => member.handle_timeout(now, &mut effects),
    }
    member.process_pending(now, &mut effects);
    effects
}

fn any_number(random: &mut Random) -> u32 {
    [0, 1, 2, 7, u32::MAX][random.below(5) as usize]
}

/// A requester among hostile workers.
struct Requester {
    member: Member,
    now: Time,
    random: Random,
    peers: u64,
    next_stream: u64,
    streams: Vec<StreamId>,
    /// Leases granted to workers, and leases of this machine.
    leased: Vec<(StreamId, LeaseId, ThunkName)>,
    own: Vec<(LeaseId, ThunkName)>,
    pending: Vec<(LeaseId, bool)>,
    wanted: BTreeMap<RunId, ThunkName>,
    is_patient: bool,
    /// Numbers of false and of true results whose outputs were fetched.
    fetched: [u64; 2],
}

impl Requester {
    fn new(seed: u64, runs: u64) -> Self {
        let mut requester = Self {
            member: Member::new(&Settings::of(ME, seed), LeasePolicy::default(), 0),
            now: Time::ZERO,
            random: Random::new(seed),
            peers: 1 + seed % 5,
            next_stream: 0,
            streams: Vec::new(),
            leased: Vec::new(),
            own: Vec::new(),
            pending: Vec::new(),
            wanted: BTreeMap::new(),
            is_patient: seed.is_multiple_of(2),
            fetched: [0; 2],
        };
        requester.handle(Input::Share(CoreLimits::of(u32::from(seed.is_multiple_of(7)))));
        requester.handle(Input::Lease(lease::Input::Members(1)));
        for number in 0..runs {
            let (name, thunk) = thunk(number);
            let run = RunId(number);
            requester.wanted.insert(run, name);
            let level = Level { thunks: 1, run_time: Span::from_us(1) };
            requester.handle(Input::Lease(lease::Ready::new(run, name, thunk, level).into()));
        }
        requester
    }

    fn handle(&mut self, input: Input) {
        let effects = effects_of(&mut self.member, self.now, Some(input));
        self.apply(effects);
    }

    fn apply(&mut self, effects: Vec<Effect>) {
        let most = 16 * (limits::CLAIMANTS + self.wanted.len() + self.streams.len() + 1);
        assert!(effects.len() <= most, "{} effects of one event", effects.len());
        for effect in effects {
            match effect {
                Effect::Lease(lease::Effect::Lease { stream, lease, name, .. }) => {
                    self.leased.push((stream, lease, name));
                }
                Effect::Lease(lease::Effect::Run { lease, name, .. }) => {
                    self.own.push((lease, name))
                }
                Effect::Lease(lease::Effect::StopOwn(lease)) => {
                    self.own.retain(|(own, _)| *own != lease);
                }
                Effect::Lease(lease::Effect::Close(stream)) => {
                    self.streams.retain(|open| *open != stream);
                }
                Effect::Lease(lease::Effect::FetchOutputs(result)) => {
                    // Fetching the outputs shows whether they match the receipt.
                    let is_true = result.reduction.outputs == true_outputs(result.reduction.thunk);
                    self.pending.push((result.lease, is_true));
                }
                Effect::Lease(lease::Effect::Ended(run, end)) => {
                    let name = self.wanted.remove(&run).expect("a run ends once");
                    if let Ok(outputs) = end {
                        assert_eq!(*outputs, true_outputs(name), "every result is correct");
                    }
                }
                Effect::Lease(lease::Effect::Record(_, signed)) => {
                    let Reduction { thunk, outputs, .. } = signed.reduction;
                    assert_eq!(outputs, true_outputs(thunk), "nothing false is kept");
                }
                _ => {}
            }
        }
    }

    /// Sends any message that a worker can send, about its own leases or those of others.
    fn send_any(&mut self) {
        let random = &mut self.random;
        if self.streams.is_empty() || random.permille(100) {
            let stream = StreamId(self.next_stream);
            self.next_stream += 1;
            self.streams.push(stream);
            let peer = PeerId([random.below(self.peers) as u8; 32]);
            let window = Window { slots: any_number(random), prefetch: any_number(random) };
            let capabilities = Capabilities { cores: any_number(random), ..ME };
            let open = Open { capabilities, window, holds: BTreeSet::new() };
            return self.handle(Input::Lease(lease::Input::Opened(stream, peer, open)));
        }
        let recent = self.leased.len().saturating_sub(1 + random.below(4) as usize);
        let (stream, lease, name) = match self.leased.get(recent) {
            Some(own) if random.permille(700) => *own,
            _ => {
                let stream = self.streams[random.below(self.streams.len() as u64) as usize];
                (stream, LeaseId(random.below(40)), thunk(random.below(50)).0)
            }
        };
        let some: BTreeSet<LeaseId> = (0..random.below(9)).map(LeaseId).chain([lease]).collect();
        // A worker that only attacks soon gets no work, so most of them behave most of the time.
        let message = match random.below(if self.is_patient { 40 } else { 8 }) {
            0 => FromWorker::Window(Window {
                slots: any_number(random),
                prefetch: any_number(random),
            }),
            1 => FromWorker::Started(lease),
            2 => FromWorker::Heartbeat(some),
            3 => FromWorker::HandBack(some),
            4 => {
                let window = Window { slots: 1, prefetch: 0 };
                FromWorker::Open(Open { capabilities: ME, window, holds: BTreeSet::new() })
            }
            _ => {
                let outputs = match random.below(if self.is_patient { 12 } else { 5 }) {
                    0 => BTreeMap::new(),
                    1 => BTreeMap::from([(out(), object("false"))]),
                    2 => BTreeMap::from([
                        (out(), object("x")),
                        ("y".parse().expect("a tag"), object("y")),
                    ]),
                    _ => true_outputs(name),
                };
                let other = thunk(99).0;
                let end = match random.below(if self.is_patient { 30 } else { 4 }) {
                    0 => Err(FailureClass::Machine),
                    1 => Ok(signed(other, outputs)),
                    _ => Ok(signed(name, outputs)),
                };
                let failed = |class| LeaseFailure { class, reason: "it broke".to_owned() };
                let (end, timeline) = (end.map_err(failed), Timeline::default());
                FromWorker::Receipt(Box::new(Receipt { lease, end, objects: Vec::new(), timeline }))
            }
        };
        self.handle(Input::Lease(lease::Input::Received(stream, message)));
    }

    fn fetch_one(&mut self) {
        if !self.pending.is_empty() {
            let any = self.random.below(self.pending.len() as u64) as usize;
            let (lease, is_true) = self.pending.swap_remove(any);
            self.fetched[usize::from(is_true)] += 1;
            let fetched = if is_true { Ok(()) } else { Err("the outputs do not match".to_owned()) };
            self.handle(Input::Lease(lease::Input::OutputsFetched(lease, fetched)));
        }
    }

    fn run_own(&mut self) {
        if let Some((lease, name)) = self.own.pop() {
            let end = Ok(Arc::new(true_outputs(name)));
            self.handle(Input::Lease(lease::Input::OwnEnded(lease, end)));
        }
    }

    fn pass(&mut self, span: Span) {
        self.now = self.now + span;
        let effects = effects_of(&mut self.member, self.now, None);
        self.apply(effects);
    }

    fn check_bounds(&self) {
        let leases = self.member.leases().expect("it has own work");
        let (granted, works) = leases.load();
        assert!(works == self.wanted.len() && granted <= 2 * works, "{granted} {works}");
        assert!(leases.claimants().count() as u64 <= self.peers, "one claimant for each peer");
        assert!(leases.scores().iter().count() as u64 <= self.peers + 1);
    }
}

#[test]
fn a_build_is_correct_whatever_workers_send() {
    let mut fetched = [0; 2];
    for seed in 0..SEEDS {
        let mut requester = Requester::new(seed, 100);
        for _ in 0..STEPS {
            match requester.random.below(10) {
                0..6 => requester.send_any(),
                6 => requester.fetch_one(),
                7 => {
                    let closed = requester.streams.pop();
                    let closed = closed.map(|stream| Input::Lease(lease::Input::Closed(stream)));
                    closed.into_iter().for_each(|input| requester.handle(input));
                }
                8 => requester.run_own(),
                _ => {
                    let span = requester.random.span_below(limits::CLAIM_TIMEOUT / 4);
                    requester.pass(span);
                }
            }
            requester.check_bounds();
        }
        fetched = [0, 1].map(|at| fetched[at] + requester.fetched[at]);
        // The workers are gone, and this machine runs the rest.
        requester.handle(Input::Share(CoreLimits::of(4)));
        for _ in 0..400 {
            requester.pass(limits::CLAIM_TIMEOUT / 2);
            requester.fetch_one();
            requester.run_own();
        }
        assert_eq!(requester.wanted, BTreeMap::new(), "seed {seed}");
    }
    assert!(fetched[0] > 30 && fetched[1] > 200, "{fetched:?}");
}

/// A worker among hostile requesters and an honest one.
struct Worker {
    member: Member,
    now: Time,
    random: Random,
    number: u64,
    streams: BTreeMap<StreamId, PeerId>,
    fetching: BTreeSet<JobKey>,
    running: BTreeSet<JobKey>,
    ran: BTreeMap<PeerId, u64>,
}

const HONEST: PeerId = PeerId([99; 32]);

impl Worker {
    fn new(seed: u64) -> Self {
        let mut worker = Self {
            member: Member::worker(&Settings::of(ME, seed)),
            now: Time::ZERO,
            random: Random::new(seed),
            number: 0,
            streams: BTreeMap::new(),
            fetching: BTreeSet::new(),
            running: BTreeSet::new(),
            ran: BTreeMap::new(),
        };
        worker.handle(Input::Share(CoreLimits::of(4)));
        worker
    }

    fn handle(&mut self, input: Input) {
        let effects = effects_of(&mut self.member, self.now, Some(input));
        self.apply(effects);
    }

    fn apply(&mut self, effects: Vec<Effect>) {
        let most = 8 * (self.fetching.len() + self.running.len() + self.streams.len() + 8);
        assert!(effects.len() <= most, "{} effects of one event", effects.len());
        for effect in effects {
            let Effect::Claim(effect) = effect else { continue };
            match effect {
                claim::Effect::Open(stream, peer, _) => drop(self.streams.insert(stream, peer)),
                claim::Effect::Close(stream) => drop(self.streams.remove(&stream)),
                claim::Effect::Fetch(job, _) => drop(self.fetching.insert(job)),
                claim::Effect::Run { job, .. } => {
                    self.running.insert(job);
                    let peer = self.streams[&job.stream];
                    *self.ran.entry(peer).or_default() += 1;
                }
                claim::Effect::Stop(job) => {
                    self.fetching.remove(&job);
                    self.running.remove(&job);
                }
                claim::Effect::Send(..) | claim::Effect::Prepare(..) | claim::Effect::Drained => {}
            }
        }
    }

    fn offer(&mut self, peer: PeerId, count: u32) {
        self.number += 1;
        let class = ResourceClass::of(&thunk(0).1.spec().limits);
        let (ready, trees) = (BTreeMap::from([(class, count)]), BTreeSet::new());
        let offer = Offer { number: self.number, ready, trees };
        self.handle(Input::Claim(claim::Input::Offer(peer, offer)));
    }

    fn lease(&mut self, stream: StreamId, lease: u64) {
        let (lease, thunk) = (LeaseId(lease), thunk(lease % 7).0);
        let (sources, objects) = (Vec::new(), Vec::new());
        let lease = Lease { lease, thunk, bytes: None, sources, objects, rerun: false };
        let message = FromRequester::Lease(lease);
        self.handle(Input::Claim(claim::Input::Received(stream, message)));
    }

    /// Sends any message that a requester can send.
    fn send_any(&mut self) {
        let hostile: Vec<StreamId> = self
            .streams
            .iter()
            .filter(|(_, peer)| **peer != HONEST)
            .map(|(stream, _)| *stream)
            .collect();
        let random = &mut self.random;
        let peer = PeerId([random.below(6) as u8; 32]);
        if hostile.is_empty() || random.permille(200) {
            let count = any_number(random);
            return self.offer(peer, count);
        }
        let stream = hostile[random.below(hostile.len() as u64) as usize];
        let some: BTreeSet<LeaseId> = (0..random.below(50)).map(LeaseId).collect();
        let message = match random.below(6) {
            0 => FromRequester::Alive,
            1 if random.permille(500) => FromRequester::Crowded(any_number(random)),
            1 => FromRequester::Dry,
            2 if random.permille(200) => FromRequester::Refuse(any_number(random)),
            3 => FromRequester::Cancel(some),
            _ => {
                let (first, count) = (random.below(60), 1 + random.below(30));
                return (first..first + count).for_each(|number| self.lease(stream, number));
            }
        };
        self.handle(Input::Claim(claim::Input::Received(stream, message)));
    }

    /// Sends a lease of the honest requester, if it was claimed.
    fn serve_honest(&mut self) {
        let stream = self.streams.iter().find(|(_, peer)| **peer == HONEST).map(|(id, _)| *id);
        match stream {
            Some(stream) => {
                self.number += 1;
                self.lease(stream, 1_000 + self.number);
            }
            None => self.offer(HONEST, 100),
        }
    }

    fn run_jobs(&mut self) {
        if let Some(job) = self.fetching.pop_first() {
            let fetched = match self.random.permille(200) {
                true => Err(Failure::of_machine("no member has an input")),
                false => Ok(thunk(job.lease.0 % 7).1),
            };
            self.handle(Input::Claim(claim::Input::Fetched(job, fetched)));
        }
        if let Some(job) = self.running.pop_first() {
            let name = thunk(job.lease.0 % 7).0;
            let end = Ok(signed(name, true_outputs(name)));
            self.handle(Input::Claim(claim::Input::Ended(job, end, Vec::new())));
        }
    }

    fn pass(&mut self, span: Span) {
        self.now = self.now + span;
        let effects = effects_of(&mut self.member, self.now, None);
        self.apply(effects);
    }
}

#[test]
fn a_worker_serves_others_whatever_requesters_send() {
    for seed in 0..SEEDS / 4 {
        let mut worker = Worker::new(seed);
        for _ in 0..STEPS {
            match worker.random.below(8) {
                0..3 => worker.send_any(),
                3 => worker.serve_honest(),
                4 | 5 => worker.run_jobs(),
                6 if worker.random.permille(100) => {
                    let closed = worker.streams.pop_first().map(|(stream, _)| stream);
                    let closed = closed.map(|stream| Input::Claim(claim::Input::Closed(stream)));
                    closed.into_iter().for_each(|input| worker.handle(input));
                }
                _ => {
                    let span = worker.random.span_below(limits::HEARTBEAT);
                    worker.pass(span);
                }
            }
            let (jobs, streams) = worker.member.claims().load();
            assert!(jobs <= limits::CLAIM_LEASES && streams <= 7, "{jobs} {streams}");
        }
        let before = worker.ran.get(&HONEST).copied().unwrap_or(0);
        // The others continue as before.
        for _ in 0..STEPS {
            worker.send_any();
            worker.serve_honest();
            worker.run_jobs();
            worker.pass(limits::HEARTBEAT / 4);
        }
        let after = worker.ran.get(&HONEST).copied().unwrap_or(0);
        assert!(after > before + 10, "seed {seed}: {before} {after} of {:?}", worker.ran);
    }
}
