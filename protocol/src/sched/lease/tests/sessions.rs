//! Each session has its own slots on this machine.

use super::stragglers::after_compiles;
use super::*;
use crate::random::Random;

const ONE: SessionId = SessionId(1);
const OTHER: SessionId = SessionId(2);

impl Bench {
    pub(super) fn ready_in(&mut self, session: SessionId, cpus: u16) -> ThunkName {
        let run = RunId(self.next_run);
        self.next_run += 1;
        let mut spec = thunk(&format!("{}.o", run.0), "tree").spec().clone();
        spec.limits.cpus = cpus;
        let thunk = Arc::new(Thunk::try_from(spec).unwrap());
        let (name, _) = thunk.encode().unwrap();
        let level = Level { thunks: 1, run_time: Span::from_us(1) };
        self.send(Ready { session: Some(session), ..Ready::new(run, name, thunk, level) }.into());
        name
    }
}

#[test]
fn a_session_without_slots_neither_runs_here_nor_hides_another() {
    let mut bench = Bench::new();
    bench.send(Input::OwnSlots(4)).send(Input::SessionSlots(OTHER, 4));
    for _ in 0..20 * limits::LEASE_CHOICE {
        bench.ready_in(ONE, 1);
    }
    assert_eq!(bench.claimants(), []);
    assert_eq!(bench.leases.steps(bench.now, 1)[0].stage, Stage::Waits(WaitReason::NoSlots));
    let last = bench.ready_in(OTHER, 1);
    assert_eq!(bench.one().1, last);
    assert_eq!(bench.open(1, 2, 0).claimants(), [stream(1); 2]);
}

#[test]
fn a_thunk_that_is_wider_than_its_session_runs_alone_in_it() {
    let mut bench = Bench::new();
    bench
        .send(Input::OwnSlots(4))
        .send(Input::SessionSlots(ONE, 2))
        .send(Input::SessionSlots(OTHER, 2));
    for (session, cpus, busy) in [(OTHER, 1, 1), (ONE, 4, 3), (ONE, 1, 3), (OTHER, 1, 4)] {
        bench.ready_in(session, cpus);
        assert_eq!(bench.leases.own_cores(), busy);
    }
}

#[test]
fn moves_and_copies_need_a_slot_of_their_session_whatever_others_have_queued() {
    for has_started in [false, true] {
        let mut bench = after_compiles();
        bench.send(Input::OwnSlots(4)).send(Input::SessionSlots(OTHER, 4)).ready_in(ONE, 1);
        let (lease, name) = bench.one();
        if has_started {
            bench.receive(1, FromWorker::Started(lease));
        }
        assert_eq!(bench.pass(limits::LATE_RUN_TIME_MIN + RESTART_GAIN).claimants(), []);
        bench.receive(1, FromWorker::Window(Window::default()));
        bench.send(Input::SessionSlots(OTHER, 0)).ready_in(OTHER, 1);
        bench.send(Input::SessionSlots(ONE, 1)).pass(RESTART_GAIN);
        assert_eq!((bench.one().1, bench.leases.own_cores()), (name, 1));
    }
}

#[test]
fn sessions_fill_their_changing_slots_and_never_start_beyond_them() {
    for seed in 0..20 {
        let mut random = Random::new(seed);
        let mut bench = Bench::new();
        let mut slots = [0; 3];
        let mut queued = BTreeMap::new();
        let mut running: [Vec<LeaseId>; 3] = Default::default();
        bench.send(Input::OwnSlots(9));
        for _ in 0..200 {
            let session = SessionId(random.below(3));
            let index = session.0 as usize;
            match random.below(3) {
                0 => {
                    queued.insert(bench.ready_in(session, 1), index);
                }
                1 => {
                    slots[index] = random.below(4) as usize;
                    bench.send(Input::SessionSlots(session, slots[index] as u32));
                }
                _ => {
                    if let Some(lease) = running[index].pop() {
                        bench.send(Input::OwnEnded(lease, Ok(Outputs::default())));
                    }
                }
            }
            for (_, lease, name) in bench.granted_leases() {
                let index = queued.remove(&name).unwrap();
                running[index].push(lease);
                assert!(running[index].len() <= slots[index], "seed {seed}");
            }
            assert!(queued.values().all(|it| running[*it].len() >= slots[*it]), "seed {seed}");
        }
    }
}
