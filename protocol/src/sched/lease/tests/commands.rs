//! Machines that cannot run watched commands.

use super::*;

#[test]
fn a_worker_that_cannot_watch_gets_only_thunks() {
    let mut bench = Bench::new();
    let capabilities = Capabilities { runs_commands: false, ..MACHINE };
    let open = Open { capabilities, window: Window { slots: 4, prefetch: 0 }, holds: [].into() };
    bench.send(Input::Opened(StreamId(1), peer(1), open));
    bench.ready_command("command");
    assert_eq!(bench.claimants(), []);
    assert_eq!(bench.leases.steps(bench.now, 1)[0].stage, Stage::Waits(WaitReason::Unfit));
    bench.ready("thunk");
    assert_eq!(bench.claimants(), [stream(1)]);
    assert_eq!(bench.open(2, 1, 0).claimants(), [stream(2)]);
}

#[test]
fn a_requester_that_cannot_watch_runs_only_thunks() {
    let mut bench = Bench::new();
    bench.leases.own_mut().unwrap().capabilities.runs_commands = false;
    bench.send(Input::Members(1)).send(Input::OwnSlots(2)).ready_command("command");
    assert_eq!(bench.claimants(), []);
    bench.ready("thunk");
    assert_eq!(bench.claimants(), [ClaimantId::Own]);
    assert_eq!(bench.open(1, 1, 0).claimants(), [stream(1)]);
}
