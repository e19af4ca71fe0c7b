//! Tests of the lease machine, one situation at a time. `tests/cluster` tests all machines
//! together.

mod claimants;
mod commands;
mod confirmation;
mod crowds;
mod deferrals;
mod kept_outputs;
mod progress;
mod refusals;
mod sessions;
mod speeds;
mod stages;
mod stragglers;
mod stuck;
mod transfers;
mod tunables;
mod turns;
mod verifier;

use std::collections::{BTreeMap, VecDeque};

use super::tuning::RESTART_GAIN;
use super::*;
use crate::limits;
use crate::name::Tag;
use crate::path::AbsPath;
use crate::sched::force::FailureClass;
use crate::sched::placement::{Fifo, PlacementName};
use crate::sched::speculation::SpeculationName;
use crate::thunk::{
    Function, Input as ThunkInput, Limits, Output, OutputObject, Platform, Reduction, ThunkSpec,
    Usage,
};
use crate::wire::claim::{LeaseFailure, Receipt, Timeline, Window};

const MACHINE: Capabilities = Capabilities::new(Platform::X86_64Linux, 4, 1024);

fn path(text: &str) -> AbsPath {
    text.parse().unwrap()
}

fn out() -> Tag {
    "out".parse().unwrap()
}

/// Returns a thunk whose output has the name `label`.
fn thunk(label: &str, tree: &str) -> Thunk {
    Thunk::try_from(ThunkSpec {
        function: Function {
            executable: path("/f"),
            arguments: vec![label.to_owned()],
            environment: BTreeMap::new(),
            working_directory: AbsPath::root(),
        },
        inputs: BTreeMap::from([(path("/t"), ThunkInput::tree(ValueName::of(tree.as_bytes())))]),
        symlinks: BTreeMap::new(),
        directories: BTreeSet::new(),
        outputs: BTreeMap::from([(out(), Output::required(path(&format!("/out/{label}"))))]),
        stdin: None,
        limits: Limits::for_platform(Platform::X86_64Linux),
    })
    .unwrap()
}

fn task(run: u64, thunk: Thunk) -> Task {
    let (name, _) = thunk.encode().unwrap();
    Task::new(Time::ZERO, RunId(run), name, Arc::new(thunk), Level::default())
}

fn worker(number: u64) -> Claimant {
    Claimant::new(Time::ZERO, Some((StreamId(number), peer(number))), MACHINE, Window::default())
}

fn peer(number: u64) -> PeerId {
    PeerId([number as u8; 32])
}

fn reduced(name: ThunkName) -> SignedReduction {
    let value = ValueName::of(b"made");
    let object = OutputObject::File { name: value, executable: false };
    SignedReduction {
        reduction: Reduction {
            thunk: name,
            outputs: BTreeMap::from([(out(), object)]),
            stdout: value,
            stderr: value,
            usage: Usage::default(),
            executor: "a worker".to_owned(),
            finished_at_s: 0,
        },
        signature: [[0; 32]; 2],
        remembered: false,
    }
}

/// A lease machine in virtual time, and its effects.
struct Bench {
    leases: Leases,
    now: Time,
    next_run: u64,
    /// That of the next run.
    audience: Option<Arc<Audience>>,
    effects: Vec<Effect>,
}

impl Bench {
    fn new() -> Self {
        Self::speculating(SpeculationName::default())
    }

    fn speculating(name: SpeculationName) -> Self {
        let policy = LeasePolicy { speculation: name.make(), ..LeasePolicy::default() };
        let leases = Leases::new(policy, MACHINE);
        Self { leases, now: Time::ZERO, next_run: 0, audience: None, effects: vec![] }
    }

    fn send(&mut self, input: Input) -> &mut Self {
        self.leases.handle(self.now, input, &mut self.effects);
        self
    }

    fn ready(&mut self, label: &str) -> RunId {
        self.ready_with(label, "tree")
    }

    fn ready_with(&mut self, label: &str, tree: &str) -> RunId {
        self.ready_as(thunk(label, tree), |_| ())
    }

    fn ready_as(&mut self, thunk: Thunk, describe: impl FnOnce(&mut Ready)) -> RunId {
        let (run, level) = (RunId(self.next_run), Level { thunks: 1, run_time: Span::from_us(1) });
        self.next_run += 1;
        let mut ready = Ready::new(run, thunk.encode().unwrap().0, Arc::new(thunk), level);
        ready.audience = self.audience.take();
        describe(&mut ready);
        self.send(ready.into());
        run
    }

    fn ready_command(&mut self, label: &str) -> RunId {
        self.ready_as(thunk(label, "tree"), |it| it.is_command = true)
    }

    /// Opens a claim of the peer and stream `number`.
    fn open(&mut self, number: u64, slots: u32, prefetch: u32) -> &mut Self {
        let window = Window { slots, prefetch };
        let open = Open { capabilities: MACHINE, window, holds: BTreeSet::new() };
        self.send(Input::Opened(StreamId(number), peer(number), open))
    }

    fn receive(&mut self, stream: u64, message: FromWorker) -> &mut Self {
        self.send(Input::Received(StreamId(stream), message))
    }

    /// Sends a worker's receipt. Its outputs are fetched later.
    fn answer(
        &mut self,
        stream: u64,
        lease: LeaseId,
        end: Result<SignedReduction, FailureClass>,
    ) -> &mut Self {
        let end = end.map_err(|class| LeaseFailure { class, reason: "it broke".to_owned() });
        let (objects, timeline) = (vec![], Timeline::default());
        let receipt = Receipt { lease, end, objects, timeline };
        self.receive(stream, FromWorker::Receipt(Box::new(receipt)))
    }

    /// Sends a worker's receipt, whose outputs are available at once.
    fn receipt(
        &mut self,
        stream: u64,
        lease: LeaseId,
        end: Result<SignedReduction, FailureClass>,
    ) -> &mut Self {
        let before = self.pending();
        self.answer(stream, lease, end);
        if self.pending() > before {
            self.send(Input::OutputsFetched(lease, Ok(())));
        }
        self
    }

    fn pending(&self) -> usize {
        self.leases
            .schedule
            .table
            .leases()
            .values()
            .filter(|granted| granted.pending.is_some())
            .count()
    }

    /// Advances time and performs everything when it is due.
    fn pass(&mut self, span: Span) -> &mut Self {
        let end = self.now + span;
        while let Some(due) = self.leases.next_deadline().filter(|due| *due <= end) {
            self.now = due;
            self.leases.handle_timeout(due, &mut self.effects);
            let next = self.leases.next_deadline();
            assert!(next.is_none_or(|next| next > due), "what is due gets done");
        }
        self.now = end;
        self
    }

    /// Returns the leases granted since the last call.
    fn granted_leases(&mut self) -> Vec<(ClaimantId, LeaseId, ThunkName)> {
        let granted = self.effects.drain(..).filter_map(|effect| match effect {
            Effect::Lease { stream, lease, name, .. } => {
                Some((ClaimantId::Stream(stream), lease, name))
            }
            Effect::Run { lease, name, .. } => Some((ClaimantId::Own, lease, name)),
            _ => None,
        });
        granted.collect()
    }

    fn claimants(&mut self) -> Vec<ClaimantId> {
        self.granted_leases().into_iter().map(|(claimant_id, ..)| claimant_id).collect()
    }

    fn one(&mut self) -> (LeaseId, ThunkName) {
        let granted = self.granted_leases();
        assert_eq!(granted.len(), 1, "{granted:?}");
        (granted[0].1, granted[0].2)
    }

    fn ended(&self) -> Vec<(RunId, bool)> {
        let ends = self.effects.iter().filter_map(|effect| match effect {
            Effect::Ended(run, end) => Some((*run, end.is_ok())),
            _ => None,
        });
        ends.collect()
    }
}

fn stream(number: u64) -> ClaimantId {
    ClaimantId::Stream(StreamId(number))
}

#[test]
fn own_slots_are_filled_first_then_others_then_queues() {
    let mut bench = Bench::new();
    bench.send(Input::OwnSlots(1)).open(1, 2, 1).open(2, 2, 1).pass(limits::CLAIM_SPREAD);
    for i in 0..9 {
        bench.ready(&i.to_string());
    }
    let claimants = bench.claimants();
    assert_eq!(claimants[0], ClaimantId::Own);
    let mut slots = claimants[1..5].to_vec();
    slots.sort();
    assert_eq!(slots, [stream(1), stream(1), stream(2), stream(2)]);
    assert_eq!(claimants.len(), 7, "two wait in workers' queues, two have no lease");
    let (ready, trees) = bench.leases.unleased_thunks();
    assert_eq!(ready.values().sum::<u32>(), 2);
    assert_eq!(trees, BTreeSet::from([ValueName::of(b"tree")]));
}

#[test]
fn the_first_worker_leaves_work_for_the_others_that_answer_an_offer() {
    let mut bench = Bench::new();
    for label in ["a", "b", "c"] {
        bench.ready(label);
    }
    bench.open(1, 1, 1).pass(limits::CLAIM_SPREAD / 2).open(2, 1, 1);
    assert_eq!(bench.claimants(), [stream(1), stream(2)]);
    assert_eq!(bench.pass(limits::CLAIM_SPREAD / 2).claimants(), [stream(1)]);
}

#[test]
fn a_preferred_member_is_first_whatever_the_placement_and_thunks_wait_for_its_claim_once() {
    for (_, placement) in PlacementName::ALL {
        let policy = LeasePolicy { placement: placement.make(1), ..LeasePolicy::default() };
        let mut bench = Bench::new();
        bench.leases = Leases::new(policy, MACHINE);
        bench.send(Input::Prefer(BTreeSet::from([peer(2)]))).send(Input::OwnSlots(1));
        bench.open(1, 4, 0);
        for label in ["a", "b", "c", "d"] {
            bench.ready(label);
        }
        assert_eq!(bench.claimants(), [], "they wait for the claim of the preferred member");
        bench.open(2, 2, 0);
        assert_eq!(bench.claimants(), [stream(2), stream(2), ClaimantId::Own, stream(1)]);
        // Without a claim, they wait once, and not for long.
        bench.send(Input::Closed(StreamId(2)));
        assert_eq!(bench.claimants(), []);
        bench.pass(limits::PREFERRED_WAIT);
        assert_eq!(bench.claimants(), [stream(1), stream(1)]);
        bench.ready("later");
        assert_eq!(bench.claimants(), [stream(1)]);
    }
}

#[test]
fn updated_levels_reorder_the_queue_if_the_policy_uses_them() {
    let policies = [
        (PlacementName::CriticalPath, [0, 1, 2], [0, 1, 2]),
        (PlacementName::BLevel, [2, 1, 0], [1, 0, 2]),
    ];
    for (policy, first, then) in policies {
        let policy = LeasePolicy { placement: policy.make(1), ..LeasePolicy::default() };
        let mut bench = Bench::new();
        bench.leases = Leases::new(policy, MACHINE);
        let runs = ["a", "b", "c"].map(|label| bench.ready(label));
        let level = |us| Level { thunks: 1, run_time: Span::from_us(us) };
        let levels = runs.iter().map(|run| (*run, level(10 + run.0)));
        let gone = (RunId(99), level(99));
        bench.send(Input::Levels(levels.chain([gone]).collect()));
        assert_eq!(
            bench.leases.unleased_thunks().0.values().sum::<u32>(),
            3,
            "none is lost or doubled"
        );
        bench.open(1, 3, 0);
        let name = |at: usize| thunk(["a", "b", "c"][at], "tree").encode().unwrap().0;
        let granted = |bench: &mut Bench| {
            bench.granted_leases().into_iter().map(|(.., name)| name).collect::<Vec<_>>()
        };
        assert_eq!(granted(&mut bench), first.map(name));
        // Levels of leased thunks are updated, too: after a requeue, they are at the right place.
        bench.send(Input::Levels(vec![(runs[2], Level { thunks: 1, run_time: Span::from_us(1) })]));
        bench.send(Input::Closed(StreamId(1))).open(2, 3, 0);
        assert_eq!(granted(&mut bench), then.map(name));
    }
}

#[test]
fn a_broken_stream_requeues_its_leases_and_late_receipts_are_ignored() {
    let mut bench = Bench::new();
    let run = bench.open(1, 1, 0).ready("a");
    let (first, name) = bench.one();
    bench.open(2, 1, 0).send(Input::Closed(StreamId(1)));
    let (second, _) = bench.one();
    bench.receipt(1, first, Ok(reduced(name)));
    bench.receipt(2, first, Ok(reduced(name)));
    assert_eq!(bench.ended(), []);
    bench.receipt(2, second, Ok(reduced(name)));
    bench.receipt(2, second, Ok(reduced(name)));
    assert_eq!(bench.ended(), [(run, true)]);
    assert_eq!(
        bench.leases.counts().unexpected_receipts,
        2,
        "from another claimant, and a double one"
    );
    assert_eq!(bench.leases.load(), (0, 0));
}

/// Events that may happen to a worker after its answer.
#[test]
fn a_reported_result_outlives_its_worker() {
    let leaves: [fn(&mut Bench) -> &mut Bench; 4] = [
        |bench| bench.send(Input::Closed(StreamId(1))),
        |bench| bench.pass(limits::CLAIM_TIMEOUT.saturating_mul(2)),
        |bench| {
            let window = Window { slots: 1, prefetch: 0 };
            let open = Open { capabilities: MACHINE, window, holds: BTreeSet::new() };
            bench.send(Input::Opened(StreamId(7), peer(1), open))
        },
        |bench| bench.receive(1, FromWorker::Heartbeat(BTreeSet::new())),
    ];
    for leave in leaves {
        let mut bench = Bench::new();
        let run = bench.open(1, 2, 0).ready("a");
        let (lease, name) = bench.one();
        bench.answer(1, lease, Ok(reduced(name)));
        leave(&mut bench);
        assert_eq!((bench.ended(), bench.pending()), (vec![], 1));
        assert_eq!(
            bench.leases.unleased_thunks().0,
            BTreeMap::new(),
            "it is not offered to others"
        );
        bench.send(Input::OutputsFetched(lease, Ok(())));
        assert_eq!(bench.ended(), [(run, true)]);
        assert_eq!((bench.leases.load(), bench.leases.counts().requeued), ((0, 0), 0));
    }
}

#[test]
fn a_result_that_cannot_be_fetched_requeues_the_thunk() {
    let mut bench = Bench::new();
    let run = bench.open(1, 1, 0).ready("a");
    let (lease, name) = bench.one();
    bench.answer(1, lease, Ok(reduced(name))).send(Input::Closed(StreamId(1)));
    bench.open(2, 1, 0).send(Input::OutputsFetched(lease, Err("nobody has it".to_owned())));
    let reason = LeaseEvent::Requeued(name, Some(peer(1)), "nobody has it".into());
    assert!(bench.effects.contains(&Effect::Event(reason)));
    let (again, _) = bench.one();
    // Nothing comes of the first one any more.
    bench.send(Input::OutputsFetched(lease, Ok(())));
    assert_eq!(bench.ended(), []);
    bench.receipt(2, again, Ok(reduced(name)));
    assert_eq!(bench.ended(), [(run, true)]);
}

#[test]
fn a_worker_that_answers_twice_is_evicted_and_its_first_answer_counts() {
    type Second = fn(&mut Bench, LeaseId, ThunkName) -> &mut Bench;
    let seconds: [Second; 3] = [
        |bench, lease, name| bench.answer(1, lease, Ok(reduced(name))),
        |bench, lease, _| bench.answer(1, lease, Err(FailureClass::Program)),
        |bench, lease, _| bench.receive(1, FromWorker::HandBack(BTreeSet::from([lease]))),
    ];
    for second in seconds {
        let mut bench = Bench::new();
        let run = bench.open(1, 1, 0).ready("a");
        let (lease, name) = bench.one();
        bench.answer(1, lease, Ok(reduced(name)));
        second(&mut bench, lease, name);
        assert!(bench.effects.contains(&Effect::Close(StreamId(1))));
        bench.send(Input::OutputsFetched(lease, Ok(())));
        assert_eq!(bench.ended(), [(run, true)]);
    }
}

#[test]
fn results_of_stopped_runs_and_of_banned_peers_are_dropped() {
    let mut bench = Bench::new();
    let run = bench.open(1, 2, 0).ready("a");
    let (lease, name) = bench.one();
    bench.answer(1, lease, Ok(reduced(name))).send(Input::Closed(StreamId(1)));
    bench.send(Input::FalseResult(peer(1)));
    assert_eq!(bench.leases.unleased_thunks().0.values().sum::<u32>(), 1);
    bench.send(Input::Stop(run)).send(Input::OutputsFetched(lease, Ok(())));
    let run = bench.open(2, 1, 0).ready("b");
    let (lease, name) = bench.one();
    bench.answer(2, lease, Ok(reduced(name))).send(Input::Stop(run));
    bench.send(Input::OutputsFetched(lease, Ok(())));
    assert_eq!((bench.ended(), bench.leases.load()), (vec![], (0, 0)));
    let cancels = |effect: &Effect| matches!(effect, Effect::Send(_, FromRequester::Cancel(_)));
    assert!(!bench.effects.iter().any(cancels), "the worker has no lease to cancel");
}

#[test]
fn only_the_holder_can_end_a_lease() {
    let mut bench = Bench::new();
    let run = bench.open(1, 1, 0).ready("a");
    let (lease, name) = bench.one();
    bench.open(2, 1, 0).receipt(2, lease, Ok(reduced(name)));
    bench.receive(2, FromWorker::HandBack(BTreeSet::from([lease])));
    bench.send(Input::OwnEnded(lease, Ok(Arc::default())));
    assert_eq!((bench.ended(), bench.leases.load()), (vec![], (1, 1)));
    bench.receipt(1, lease, Ok(reduced(name)));
    assert_eq!(bench.ended(), [(run, true)]);
}

/// One worker claims everything and runs nothing, beside one that would work.
#[test]
fn a_worker_that_hands_back_in_a_loop_starves_nobody() {
    let mut bench = Bench::new();
    bench.open(1, 4, 0).ready("a");
    let window = Window { slots: 4, prefetch: 0 };
    for _ in 0..limits::HAND_BACKS {
        let (lease, _) = bench.one();
        bench.receive(1, FromWorker::HandBack(BTreeSet::from([lease])));
        bench.receive(1, FromWorker::Window(window));
    }
    assert_eq!(bench.granted_leases(), [], "it backs off");
    bench.open(2, 1, 0);
    let (lease, name) = bench.one();
    bench.receipt(2, lease, Ok(reduced(name)));
    assert_eq!(bench.ended().len(), 1);
    // Afterwards, it is probed with one thunk, which it may run.
    bench.send(Input::Closed(StreamId(2))).ready("b");
    assert_eq!(bench.granted_leases(), []);
    bench.pass(limits::BACKOFF_MIN);
    let (lease, name) = bench.one();
    bench.receipt(1, lease, Ok(reduced(name)));
    assert_eq!(bench.ended().len(), 1);
}

/// Reports for each of these workers that it is alive and runs its leases, although it does not.
fn feign(bench: &mut Bench, workers: std::ops::RangeInclusive<u64>) {
    for number in workers {
        let held = bench
            .leases
            .schedule
            .table
            .leases()
            .iter()
            .filter(|(_, held)| held.claimant == stream(number));
        let held: BTreeSet<LeaseId> = held.map(|(lease, _)| *lease).collect();
        for lease in &held {
            bench.receive(number, FromWorker::Started(*lease));
        }
        bench.receive(number, FromWorker::Heartbeat(held));
    }
}

#[test]
fn workers_that_never_answer_hold_no_thunk_forever() {
    let mut bench = Bench::new();
    let run = bench.ready("of a kind that nobody knows");
    for number in 1..=3 {
        bench.open(number, 4, 0);
    }
    let honest = loop {
        feign(&mut bench, 1..=3);
        if bench.leases.counts().leased == 3
            && bench.leases.schedule.table.claimants.of(Some(peer(9))).is_none()
        {
            bench.open(9, 1, 0);
        }
        bench.receive(9, FromWorker::Heartbeat(BTreeSet::new()));
        let granted =
            bench.granted_leases().into_iter().find(|(claimant_id, ..)| *claimant_id == stream(9));
        if let Some((_, lease, name)) = granted {
            break (lease, name);
        }
        bench.pass(limits::HEARTBEAT);
        // These members report no lack of progress, so only the timeout for hangs makes their runs late.
        assert!(
            bench.now
                < Time::ZERO + limits::HEALTHY_RUN_TIME.saturating_mul(2 * tuning::WITNESS_FACTOR),
            "{:?}",
            bench.leases.counts()
        );
    };
    bench.receipt(9, honest.0, Ok(reduced(honest.1)));
    assert_eq!((bench.ended(), bench.leases.load()), (vec![(run, true)], (0, 0)));
}

#[test]
fn who_never_answers_gets_less_and_less() {
    let mut bench = Bench::new();
    bench.open(9, 4, 0);
    let mut given_to_idler = 0;
    for number in 0..50 {
        // The idler has more slots free than the other one, and so comes first.
        if number == limits::KIND_RUNS_MIN {
            bench.open(1, 8, 0);
        }
        bench.ready(&number.to_string());
        while bench.ended().is_empty() {
            feign(&mut bench, 1..=1);
            let is_done = |effect: &Effect| matches!(effect, Effect::Ended(..));
            let granted = std::mem::take(&mut bench.effects).into_iter();
            for effect in granted {
                match effect {
                    Effect::Lease { stream: StreamId(9), lease, name, .. } => {
                        bench.receive(9, FromWorker::Started(lease)).pass(Span::from_ms(1));
                        bench.receipt(9, lease, Ok(reduced(name)));
                    }
                    Effect::Lease { stream: StreamId(1), .. } => given_to_idler += 1,
                    _ => {}
                }
            }
            if !bench.effects.iter().any(is_done) {
                bench.pass(limits::LATE_RUN_TIME_MIN / 4);
                bench.receive(9, FromWorker::Heartbeat(BTreeSet::new()));
            }
        }
        bench.effects.clear();
    }
    assert!(
        (1..=limits::OVERTAKEN.saturating_mul(2)).contains(&given_to_idler),
        "{given_to_idler}"
    );
}

#[test]
fn silent_workers_are_evicted_and_unlisted_leases_expire() {
    let mut bench = Bench::new();
    bench.open(1, 1, 0).ready("a");
    let (lease, _) = bench.one();
    for _ in 0..10 {
        bench.pass(limits::HEARTBEAT).receive(1, FromWorker::Heartbeat(BTreeSet::from([lease])));
    }
    assert_eq!(bench.leases.load().0, 1, "a long run does not expire");
    for _ in 0..5 {
        bench.pass(limits::HEARTBEAT).receive(1, FromWorker::Heartbeat(BTreeSet::new()));
    }
    let cancel = FromRequester::Cancel(BTreeSet::from([lease]));
    assert!(bench.effects.contains(&Effect::Send(StreamId(1), cancel)));
    bench.pass(limits::CLAIM_TIMEOUT);
    assert!(bench.effects.contains(&Effect::Close(StreamId(1))));
    assert_eq!(bench.leases.unleased_thunks().0.values().sum::<u32>(), 1);
}

#[test]
fn a_worker_that_fails_fast_backs_off_and_is_probed_with_one_thunk() {
    let mut bench = Bench::new();
    bench.open(1, 4, 0).ready("a");
    let (lease, _) = bench.one();
    bench.receipt(1, lease, Err(FailureClass::Machine));
    for label in ["b", "c", "d"] {
        bench.ready(label);
    }
    assert_eq!(bench.granted_leases(), []);
    bench.pass(limits::BACKOFF_MIN - Span::from_us(1));
    assert_eq!(bench.granted_leases(), []);
    bench.pass(Span::from_us(1));
    let (probe, name) = bench.one();
    bench.receipt(1, probe, Ok(reduced(name)));
    assert_eq!(bench.granted_leases().len(), 3, "trusted again");
}

#[test]
fn a_failed_thunk_runs_on_another_machine_if_there_is_one() {
    let mut bench = Bench::new();
    let run = bench.open(1, 1, 0).ready("a");
    let (lease, name) = bench.one();
    bench.receipt(1, lease, Err(FailureClass::Program));
    assert_eq!(bench.ended(), [(run, false)]);
    // The force machine retries: the only worker gets the thunk again …
    bench.ready("a");
    let (lease, _) = bench.one();
    bench.receipt(1, lease, Err(FailureClass::Program)).granted_leases();
    // … but not if there is another worker, even a busy one.
    bench.open(2, 1, 0).ready_with("b", "tree");
    bench.ready("a");
    let granted = bench.granted_leases();
    let taken: Vec<(ClaimantId, bool)> =
        granted.iter().map(|(claimant_id, _, n)| (*claimant_id, *n == name)).collect();
    assert!(!taken.contains(&(stream(1), true)), "{taken:?}");
}

#[test]
fn a_peer_with_false_results_loses_its_leases_and_is_banned() {
    let mut bench = Bench::new();
    bench.open(1, 1, 1).ready("a");
    bench.granted_leases();
    bench.send(Input::FalseResult(peer(1)));
    assert!(bench.effects.contains(&Effect::Close(StreamId(1))));
    assert_eq!(bench.leases.load(), (0, 1), "it is queued again");
    bench.effects.clear();
    bench.open(3, 1, 0).granted_leases();
    let open = Open {
        capabilities: MACHINE,
        window: Window { slots: 1, prefetch: 0 },
        holds: BTreeSet::new(),
    };
    bench.pass(limits::BACKOFF_MAX).send(Input::Opened(StreamId(2), peer(1), open));
    assert!(bench.effects.contains(&Effect::Close(StreamId(2))), "it is not served again");
}

#[test]
fn a_receipt_for_another_thunk_is_refused_and_reported() {
    let mut bench = Bench::new();
    let run = bench.open(1, 1, 0).ready("a");
    let (lease, name) = bench.one();
    let mut without_outputs = reduced(name);
    without_outputs.reduction.outputs.clear();
    for wrong in [reduced(ThunkName::of(b"another")), without_outputs] {
        bench.effects.clear();
        let lease = bench.leases.schedule.table.leases().keys().next().copied().unwrap_or(lease);
        bench.receipt(1, lease, Ok(wrong));
        let misbehaved =
            |e: &Effect| matches!(e, Effect::Event(LeaseEvent::Misbehaved(p, _)) if *p == peer(1));
        assert!(bench.effects.iter().any(misbehaved));
        assert_eq!(bench.ended(), []);
        bench.pass(limits::BACKOFF_MIN);
    }
    assert_eq!(run, RunId(0));
}

#[test]
fn shared_inputs_break_ties() {
    // An input that only one thunk needs must be fetched wherever the thunk runs.
    for (trees, order) in [
        (["clang", "gcc", "clang", "gcc"], [1, 3, 0, 2]),
        (["clang", "gcc", "icc", "tcc"], [0, 1, 2, 3]),
    ] {
        let mut bench = Bench::new();
        let labels = ["w", "x", "y", "z"];
        for (label, tree) in labels.into_iter().zip(trees) {
            bench.ready_with(label, tree);
        }
        let open = Open {
            capabilities: MACHINE,
            window: Window { slots: 1, prefetch: 0 },
            holds: BTreeSet::from([ValueName::of(b"gcc")]),
        };
        bench.send(Input::Opened(StreamId(1), peer(1), open));
        assert_eq!(
            bench.leases.peers_with_value(&ValueName::of(b"gcc")).collect::<Vec<_>>(),
            [peer(1)]
        );
        for place in order {
            let (lease, name) = bench.one();
            assert_eq!(name, thunk(labels[place], trees[place]).encode().unwrap().0);
            bench.receipt(1, lease, Ok(reduced(name)));
        }
    }
}

#[test]
fn a_failure_is_reported_at_once_only_without_other_members() {
    for (others, answers) in [(false, 1), (true, 0)] {
        let mut bench = Bench::new();
        bench.send(Input::Members(others.into())).send(Input::OwnSlots(1)).ready("a");
        let (lease, name) = bench.one();
        let failure = Failure::of_machine("no namespaces");
        bench.send(Input::OwnEnded(lease, Err(failure)));
        assert_eq!(bench.ended().len(), answers);
        assert_eq!(bench.granted_leases(), []);
        if others {
            bench.open(1, 1, 0);
            assert_eq!(bench.one().1, name);
        }
    }
}

#[test]
fn stopped_runs_are_cancelled_everywhere_without_a_result() {
    let mut bench = Bench::new();
    bench.send(Input::OwnSlots(1)).open(1, 1, 0);
    let runs = [bench.ready("a"), bench.ready("b"), bench.ready("c")];
    bench.effects.clear();
    for run in runs.into_iter().rev() {
        bench.send(Input::Stop(run));
    }
    let own = |e: &&Effect| matches!(e, Effect::StopOwn(_));
    let sent = |e: &&Effect| matches!(e, Effect::Send(_, FromRequester::Cancel(_)));
    assert_eq!(bench.effects.iter().filter(own).count(), 1);
    assert_eq!(bench.effects.iter().filter(sent).count(), 1);
    assert_eq!(bench.ended(), []);
    assert_eq!(bench.leases.load(), (0, 0));
}

#[test]
fn a_lease_costs_the_same_for_any_number_of_ready_thunks() {
    let policy = LeasePolicy { placement: Box::new(Fifo), ..LeasePolicy::default() };
    let mut bench = Bench { leases: Leases::new(policy, MACHINE), ..Bench::new() };
    for i in 0..5_000 {
        bench.ready(&i.to_string());
    }
    bench.open(1, 4, 2);
    let mut granted: VecDeque<(LeaseId, ThunkName)> = VecDeque::new();
    let mut order = Vec::new();
    loop {
        granted.extend(bench.granted_leases().into_iter().map(|(_, lease, name)| (lease, name)));
        let Some((lease, name)) = granted.pop_front() else { break };
        order.push(name);
        bench.receipt(1, lease, Ok(reduced(name)));
    }
    assert_eq!(order.len(), 5_000);
    assert_eq!(order[4_999], thunk("4999", "tree").encode().unwrap().0);
    assert!(
        bench.leases.schedule.table.leases().is_empty()
            && bench.leases.schedule.table.tasks().is_empty()
    );
}

#[test]
fn thunks_go_only_to_claimants_with_their_isolation_and_a_free_device() {
    use crate::thunk::{DeviceCounts, Devices};
    let gpus = |count| Devices::from([("a/gpu@1".to_owned(), count)]);
    let leased = |of_requester, of_thunk, devices: Devices, capabilities| {
        let policy = LeasePolicy { isolation: of_requester, ..LeasePolicy::default() };
        let mut bench = Bench { leases: Leases::new(policy, MACHINE), ..Bench::new() };
        for run in 0..3 {
            let mut spec = ThunkSpec::from(thunk(&run.to_string(), "tree"));
            (spec.limits.isolation, spec.limits.devices) = (of_thunk, devices.clone());
            let thunk = Arc::new(Thunk::try_from(spec).unwrap());
            let (name, level) =
                (thunk.encode().unwrap().0, Level { thunks: 1, run_time: Span::ZERO });
            bench.send(Ready::new(RunId(run), name, thunk, level).into());
        }
        let open =
            Open { capabilities, window: Window { slots: 4, prefetch: 1 }, holds: BTreeSet::new() };
        bench.send(Input::Opened(StreamId(1), peer(1), open)).leases.load().0
    };
    let [bare, container, sandbox, mapped] = Isolation::ALL.map(|(_, level)| level);
    let contained = Capabilities { isolation: container, ..MACHINE };
    assert_eq!(leased(container, bare, Devices::new(), contained), 3);
    assert_eq!(leased(sandbox, bare, Devices::new(), contained), 0);
    assert_eq!(leased(bare, sandbox, Devices::new(), contained), 0);
    let unprotected = Capabilities { isolation: mapped, ..MACHINE };
    assert_eq!(leased(mapped, bare, Devices::new(), unprotected), 3);
    assert_eq!(leased(bare, bare, Devices::new(), unprotected), 0);
    assert_eq!(leased(mapped, container, Devices::new(), unprotected), 0);
    assert_eq!(leased(bare, bare, gpus(1), MACHINE), 0);
    assert_eq!(
        leased(
            bare,
            bare,
            gpus(1),
            Capabilities { devices: DeviceCounts::of(&gpus(2)), ..MACHINE }
        ),
        2
    );
}
