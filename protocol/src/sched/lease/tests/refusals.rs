//! Tests of the claims that a requester refuses.

use super::*;

#[test]
fn a_full_requester_lets_further_workers_return_one_after_the_other_from_the_longest_backoff_on() {
    let mut bench = Bench::new();
    let further = limits::CLAIMANTS as u64 + 4000;
    for number in 1..=further {
        let open =
            Open { capabilities: MACHINE, window: Window::default(), holds: BTreeSet::new() };
        let mut key = [0; 32];
        key[..8].copy_from_slice(&number.to_be_bytes());
        let input = Input::Opened(StreamId(number), PeerId(key), open);
        bench.leases.handle(bench.now, input, &mut bench.effects);
    }
    bench.effects.retain(|it| !matches!(it, Effect::Send(_, FromRequester::Report { .. })));
    let waits = Vec::from_iter(bench.effects.chunks(2).map(|effects| match effects {
        [Effect::Send(stream, FromRequester::Refuse(ms)), Effect::Close(it)] if it == stream => *ms,
        other => panic!("{other:?}"),
    }));
    assert_eq!((waits.len(), &waits[..3]), (4000, &[60_000, 60_200, 60_400][..]));
    assert_eq!(waits.last(), Some(&600_000));
}

#[test]
fn a_claim_during_backoff_is_refused_with_the_remaining_time() {
    let mut bench = Bench::new();
    bench.open(1, 4, 0).ready("a");
    bench.send(Input::Closed(StreamId(1)));
    bench.effects.clear();
    bench.leases.handle(
        bench.now,
        Input::Opened(
            StreamId(2),
            peer(1),
            Open {
                capabilities: MACHINE,
                window: Window { slots: 4, prefetch: 0 },
                holds: BTreeSet::new(),
            },
        ),
        &mut bench.effects,
    );
    assert_eq!(
        bench.effects,
        [Effect::Send(StreamId(2), FromRequester::Refuse(1000)), Effect::Close(StreamId(2)),]
    );
}
