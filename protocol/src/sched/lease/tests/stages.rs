//! Tests of the stages of thunks, and of the reasons why they wait.

use super::*;

fn stages(bench: &Bench) -> Vec<Stage> {
    bench.leases.steps(bench.now, 4).into_iter().map(|step| step.stage).collect()
}

#[test]
fn a_thunk_passes_through_all_stages() {
    let (mut bench, worker) = (Bench::new(), Some(peer(1)));
    bench.ready("a");
    assert_eq!(stages(&bench), [Stage::Waits(WaitReason::NoSlots)]);
    bench.pass(Span::from_ms(700)).open(1, 1, 0);
    let (lease, name) = bench.one();
    assert_eq!(bench.leases.queue_time(lease), Some(Span::from_ms(700)));
    bench.ready("b");
    assert_eq!(stages(&bench), [Stage::Leased(worker), Stage::Waits(WaitReason::Busy)]);
    bench.receive(1, FromWorker::Started(lease)).pass(Span::from_ms(30));
    let running = &bench.leases.steps(bench.now, 1)[0];
    assert_eq!(
        (running.name, running.stage, running.age),
        (name, Stage::Runs(worker), Span::from_ms(30))
    );
    bench.answer(1, lease, Ok(reduced(name)));
    assert_eq!(stages(&bench)[0], Stage::Returns(worker));
}

#[test]
fn a_thunk_waits_for_the_first_condition_that_no_member_meets() {
    let reason = |prepare: &dyn Fn(&mut Bench)| {
        let mut bench = Bench::new();
        prepare(&mut bench);
        bench.ready("a");
        stages(&bench)
    };
    let preferring = reason(&|bench| {
        bench.send(Input::OwnSlots(1)).send(Input::Prefer([peer(1)].into()));
    });
    assert_eq!(preferring, [Stage::Waits(WaitReason::Preferred)]);
    let foreign = reason(&|bench| {
        let capabilities = Capabilities::new(Platform::Aarch64Linux, 4, 1024);
        let open =
            Open { capabilities, window: Window { slots: 4, prefetch: 0 }, holds: [].into() };
        bench.send(Input::Opened(StreamId(1), peer(1), open));
    });
    assert_eq!(foreign, [Stage::Waits(WaitReason::Unfit)]);
    let denying = reason(&|bench| {
        let audience = Audience { denied: vec![peer(1).to_string()], ..Audience::default() };
        bench.open(1, 4, 0).audience = Some(Arc::new(audience));
    });
    assert_eq!(denying, [Stage::Waits(WaitReason::Excluded)]);
}

#[test]
fn the_list_is_bounded() {
    let mut bench = Bench::new();
    bench.send(Input::OwnSlots(4)).open(1, 4, 0);
    for number in 0..100 {
        bench.ready(&number.to_string());
    }
    assert_eq!((stages(&bench).len(), bench.leases.queued()), (8, 92));
}
