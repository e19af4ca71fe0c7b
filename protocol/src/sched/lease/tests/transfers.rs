//! Outputs that stay on workers, and placement by the time of transfers.

use super::*;
use crate::name::Digest;
use crate::random::Random;
use crate::sched::kept_outputs::OutputPolicy;
use crate::wire::claim::Terms;

const ROUND_TRIP: Span = Span::from_ms(50);

fn value(number: u64, length: u64) -> ValueName {
    ValueName(Digest { length, ..Digest::of(&number.to_le_bytes()) })
}

impl Bench {
    fn ready_reading(&mut self, inputs: &[ValueName], wish: Wish) -> RunId {
        let run = RunId(self.next_run);
        self.next_run += 1;
        let mut spec = thunk(&format!("{}.o", run.0), "tree").spec().clone();
        let files = inputs.iter().map(|name| (path(&format!("/{name}")), ThunkInput::file(*name)));
        spec.inputs.extend(files);
        let thunk = Arc::new(Thunk::try_from(spec).unwrap());
        let (name, level) = (thunk.encode().unwrap().0, Level { thunks: 1, run_time: Span::ZERO });
        self.send(Ready { wish, ..Ready::new(run, name, thunk, level) }.into());
        run
    }

    /// Ends a lease after `took` and a round trip, with an output that the worker keeps.
    fn keep(
        &mut self,
        number: u64,
        (lease, name): (LeaseId, ThunkName),
        made: ValueName,
        took: Span,
    ) {
        self.receive(number, FromWorker::Started(lease));
        self.now = self.now + took + ROUND_TRIP;
        let mut signed = reduced(name);
        signed
            .reduction
            .outputs
            .insert(out(), OutputObject::File { name: made, executable: false });
        let timeline = Timeline { ended: took, ..Timeline::default() };
        let receipt = Receipt { lease, end: Ok(signed), objects: vec![], timeline };
        self.receive(number, FromWorker::Kept(lease, [(made, false)].into()));
        self.receive(number, FromWorker::Receipt(Box::new(receipt)));
        self.send(Input::OutputsFetched(lease, Ok(())));
    }

    fn copied(&self) -> Vec<ValueName> {
        let copies = self.effects.iter().filter_map(|effect| match effect {
            Effect::Copy(copy) => Some(copy.names.clone()),
            _ => None,
        });
        copies.flatten().collect()
    }
}

fn wish(outputs: OutputPolicy) -> Wish {
    Wish { outputs, known_at: None }
}

/// Returns a machine with two workers, the second of which keeps a large output.
fn with_kept(outputs: OutputPolicy) -> (Bench, ValueName) {
    let (mut bench, made) = (Bench::new(), value(0, 1 << 20));
    bench.open(2, 1, 0).ready_reading(&[], wish(outputs));
    let granted = bench.one();
    bench.keep(2, granted, made, Span::from_ms(10));
    bench.open(1, 4, 0);
    (bench, made)
}

#[test]
fn a_dependent_starts_where_its_input_is_before_the_copy_has_arrived() {
    let (mut bench, made) = with_kept(OutputPolicy::Copy);
    assert_eq!((bench.ended().len(), bench.copied()), (1, vec![made]));
    bench.ready_reading(&[made], wish(OutputPolicy::Copy));
    assert_eq!(bench.claimants(), [stream(2)]);
    // The next one does not wait for that worker, and fetches the input from it.
    bench.ready_reading(&[made], wish(OutputPolicy::Copy));
    let places = BTreeMap::from([(peer(2), [made].into())]);
    assert!(bench.effects.iter().any(|effect| matches!(
        effect,
        Effect::Send(StreamId(1), FromRequester::Terms(Terms { places: sent, .. })) if *sent == places
    )));
}

#[test]
fn kept_outputs_come_down_only_when_no_worker_can_read_them() {
    let (mut bench, made) = with_kept(OutputPolicy::Keep);
    bench.send(Input::OwnSlots(1));
    assert_eq!(bench.copied(), []);
    bench.ready_reading(&[made], wish(OutputPolicy::Keep));
    assert_eq!(bench.claimants(), [stream(2)]);
    bench.send(Input::Closed(StreamId(1))).send(Input::Closed(StreamId(2)));
    assert_eq!(bench.claimants(), [], "a worker may claim it");
    bench.pass(limits::HOLDER_WAIT + RESTART_GAIN);
    assert_eq!((bench.copied(), bench.claimants()), (vec![made], vec![ClaimantId::Own]));
}

#[test]
fn an_output_is_lost_with_its_last_holder() {
    let (mut bench, made) = with_kept(OutputPolicy::Keep);
    bench.send(Input::Closed(StreamId(2))).ready_reading(&[made], wish(OutputPolicy::Keep));
    let (granted, second) = (bench.one(), value(1, 9));
    bench.keep(1, granted, second, Span::from_ms(10));
    bench.effects.clear();
    assert_eq!(bench.send(Input::Left(peer(2))).effects, []);
    let [Effect::Lost(lost)] = &bench.send(Input::Left(peer(1))).effects[..] else { panic!() };
    assert_eq!(BTreeSet::from_iter(lost), BTreeSet::from([&made, &second]));
}

#[test]
fn a_worker_cannot_keep_outputs_that_a_build_wants() {
    let (bench, made) = with_kept(OutputPolicy::Fetch);
    assert!(!bench.effects.iter().any(|effect| matches!(effect, Effect::Kept(..))));
    assert!(bench.leases.absent_among([made]).is_empty());
}

#[test]
fn a_thunk_waits_briefly_for_the_worker_that_has_its_result() {
    let mut bench = Bench::new();
    let known = Wish { outputs: OutputPolicy::Keep, known_at: Some(peer(2)) };
    bench.send(Input::OwnSlots(1)).open(1, 1, 0).ready_reading(&[], known);
    assert_eq!(bench.claimants(), []);
    assert_eq!(bench.open(2, 1, 0).claimants(), [stream(2)]);
    bench.ready_reading(&[], known);
    bench.pass(limits::HOLDER_WAIT + RESTART_GAIN);
    assert_eq!(bench.claimants(), [ClaimantId::Own]);
}

#[test]
fn an_idle_slot_of_this_machine_takes_over_a_lease_that_waits_for_inputs() {
    let mut bench = Bench::speculating(SpeculationName::None);
    bench.open(1, 4, 0).ready("a");
    let (_, name) = bench.one();
    bench.send(Input::OwnSlots(1)).pass(RESTART_GAIN.saturating_mul(2));
    let granted = bench.granted_leases();
    assert!(matches!(granted[..], [(ClaimantId::Own, _, moved)] if moved == name), "{granted:?}");
}

#[test]
fn a_lease_that_was_taken_over_does_not_return_to_the_faster_worker_that_kept_it_waiting() {
    let mut bench = Bench::new();
    bench.leases.set_speed(1000);
    bench.open_claiming(1, 1, 3000).send(Input::OwnSlots(1)).ready("a.o");
    assert_eq!(bench.pass(Span::from_s(3)).claimants(), [stream(1), ClaimantId::Own]);
}

#[test]
fn slow_outputs_get_a_copy_on_another_worker_unless_those_of_several_are_slow() {
    for (slow, copies) in [(1, 1), (2, 0)] {
        let mut bench = Bench::new();
        bench.open_claiming(1, 1, 1000).open_claiming(2, 1, 1000);
        (0..6).for_each(|number| _ = bench.ready(&format!("{number}.o")));
        bench.work_off(&[1, 2], |_, _| Some(Span::from_s(1)));
        (0..slow).for_each(|number| _ = bench.ready(&format!("large {number}.o")));
        for (worker, (_, lease, name)) in (1..).zip(bench.granted_leases()) {
            bench.receive(worker, FromWorker::Started(lease)).answer(
                worker,
                lease,
                Ok(reduced(name)),
            );
        }
        bench.open_claiming(3, 2, 1000).pass_beside(Span::from_s(5), &[1, 2, 3]);
        assert_eq!(bench.leases.counts().speculated, copies);
    }
}

/// Runs equal thunks with two own slots and a worker whose leases spend `transfer` on the link.
/// Returns the makespan.
fn makespan(thunks: u64, run_time: Span, transfer: Option<Span>) -> Span {
    let mut bench = Bench::new();
    bench.send(Input::OwnSlots(2));
    if transfer.is_some() {
        bench.open(1, 4, 0);
    }
    for number in 0..thunks {
        bench.ready(&format!("{number}.o"));
    }
    let mut due: BTreeMap<(Time, LeaseId), Input> = BTreeMap::new();
    let mut beat = Time::ZERO;
    while bench.leases.load().1 > 0 {
        let now = bench.now;
        for (claimant, lease, name) in bench.granted_leases() {
            let Some(transfer) = transfer.filter(|_| claimant != ClaimantId::Own) else {
                let outputs = Arc::new(reduced(name).reduction.outputs);
                due.insert((now + run_time, lease), Input::OwnEnded(lease, Ok(outputs)));
                continue;
            };
            let timeline = Timeline { ended: run_time, ..Timeline::default() };
            let receipt = Receipt { lease, end: Ok(reduced(name)), objects: vec![], timeline };
            let from_worker = |message| Input::Received(StreamId(1), message);
            due.insert((now + transfer, lease), from_worker(FromWorker::Started(lease)));
            let end = now + transfer + run_time;
            due.insert((end, lease), from_worker(FromWorker::Receipt(Box::new(receipt))));
            due.insert((end + Span::from_us(1), lease), Input::OutputsFetched(lease, Ok(())));
        }
        if beat <= now {
            beat = now + limits::HEARTBEAT;
            bench.receive(1, FromWorker::Heartbeat(due.keys().map(|(_, lease)| *lease).collect()));
            continue;
        }
        match due.first_entry().filter(|first| first.key().0 <= now) {
            Some(first) => bench.send(first.remove()),
            None => {
                let next = due.keys().next().map(|(at, _)| *at).into_iter();
                let next = next.chain(bench.leases.next_deadline()).chain([beat]).min().unwrap();
                bench.pass(next - now)
            }
        };
    }
    bench.now - Time::ZERO
}

/// The only loss is the time for which an idle slot waits before it takes over.
#[test]
fn a_slow_link_never_makes_a_build_slower_than_alone() {
    let mut wins = 0;
    for seed in 0..200 {
        let mut random = Random::new(seed);
        let thunks = 1 + random.below(40);
        let [run_time, transfer] = [(); 2].map(|()| Span::from_ms(10 << random.below(10)));
        let (alone, shared) =
            (makespan(thunks, run_time, None), makespan(thunks, run_time, Some(transfer)));
        let slack = RESTART_GAIN.saturating_mul(2);
        assert!(
            shared <= alone + slack,
            "{seed}: {thunks} x {run_time:?} behind {transfer:?}: {shared:?}"
        );
        wins += u32::from(shared.saturating_mul(2) < alone);
    }
    assert!(wins > 20, "workers still help: {wins}");
}

#[test]
fn workers_behind_a_relay_get_thunks_last_until_they_connect_directly() {
    let claimants = |bench: &mut Bench, names: &[&str]| -> Vec<ClaimantId> {
        for name in names {
            bench.ready(name);
        }
        bench.granted_leases().into_iter().map(|(claimant, _, _)| claimant).collect()
    };
    let [first, second] = [1, 2].map(|number| ClaimantId::Stream(StreamId(number)));
    let mut bench = Bench::new();
    bench.send(Input::OwnSlots(0)).send(Input::Relayed(peer(1), true));
    bench.open(1, 4, 0).open(2, 4, 0);
    assert_eq!(claimants(&mut bench, &["a.o", "b.o", "c.o"]), [second; 3]);
    bench.send(Input::Relayed(peer(1), false));
    assert_eq!(claimants(&mut bench, &["d.o"]), [first]);
    bench.send(Input::Relayed(peer(1), true));
    assert_eq!(claimants(&mut bench, &["e.o", "f.o"]), [second, first]);
}
