//! Workers that report their progress: runs that starve, and runs that outlive their streams.

use super::*;
use crate::wire::claim::{Progress, ThunkHint};

impl Bench {
    /// Opens a claim on `stream` of a worker that reports its progress.
    pub(super) fn open_reporting(&mut self, stream: u64, worker: u64, slots: u32) -> &mut Self {
        let (window, holds) = (Window { slots, prefetch: 0 }, BTreeSet::new());
        let open = Open { capabilities: MACHINE, window, holds };
        self.send(Input::Opened(StreamId(stream), peer(worker), open))
    }

    /// Advances time, while these workers are alive.
    pub(super) fn pass_beside(&mut self, span: Span, streams: &[u64]) -> &mut Self {
        let end = self.now + span;
        while self.now < end {
            streams.iter().for_each(|stream| feign(self, *stream..=*stream));
            self.pass(limits::HEARTBEAT.min(end - self.now));
        }
        self
    }

    fn starve(&mut self, stream: u64, starved: &[LeaseId]) -> &mut Self {
        let (starved, reserve) =
            (BTreeSet::from_iter(starved.iter().copied()), starved.len() as u32);
        self.receive(stream, FromWorker::Window(Window { slots: 1 - reserve, prefetch: 0 }));
        self.receive(
            stream,
            FromWorker::Progress(Progress { reserve, starved, ..Progress::default() }),
        )
    }

    fn report_orphan(&mut self, stream: u64, name: ThunkName, ran: Span) -> &mut Self {
        let orphans = BTreeMap::from([(ThunkHint::of(name), ran)]);
        self.receive(stream, FromWorker::Progress(Progress { orphans, ..Progress::default() }))
    }

    fn has_cancelled(&self, stream: u64, lease: LeaseId) -> bool {
        let cancel = FromRequester::Cancel(BTreeSet::from([lease]));
        self.effects.contains(&Effect::Send(StreamId(stream), cancel))
    }
}

/// Returns a machine whose only thunk has run on worker 1 for this time.
fn running_for(time: Span) -> (Bench, RunId, LeaseId, ThunkName) {
    let mut bench = Bench::new();
    let run = bench.open_reporting(1, 1, 1).ready("long");
    let (lease, name) = bench.one();
    bench.pass_beside(time, &[1]);
    (bench, run, lease, name)
}

#[test]
fn a_busy_worker_gets_a_thunk_only_as_the_last_resort() {
    for (own, expected) in [(1, vec![ClaimantId::Own]), (0, vec![stream(1), stream(1)])] {
        let mut bench = Bench::new();
        let busy = Progress { reserve: 4, ..Progress::default() };
        bench
            .send(Input::OwnSlots(own))
            .open_reporting(1, 1, 0)
            .receive(1, FromWorker::Progress(busy));
        bench.ready("a");
        bench.ready("b");
        assert_eq!(bench.pass(Span::from_s(1)).claimants(), expected);
    }
}

#[test]
fn a_starved_run_returns_when_it_has_waited_as_long_as_it_had_run() {
    let (mut bench, _, lease, _) = running_for(Span::from_s(4));
    bench.send(Input::OwnSlots(1)).ready("keeps this machine busy");
    bench.starve(1, &[lease]).pass_beside(Span::from_ms(3_900), &[1]);
    assert!(!bench.has_cancelled(1, lease));
    assert!(bench.pass(Span::from_ms(100)).has_cancelled(1, lease));
    assert_eq!((bench.leases.queued(), bench.leases.counts().requeued), (1, 1));
    assert_eq!(bench.leases.scores().get(Some(peer(1))), None, "its owner is no fault");
}

#[test]
fn a_young_run_outlasts_short_load_while_other_thunks_wait() {
    for (waiting, kept_ms) in [(0, 400), (1, 1_900)] {
        let (mut bench, _, lease, _) = running_for(Span::from_ms(200));
        bench.send(Input::OwnSlots(1)).ready("keeps this machine busy");
        (0..waiting).for_each(|_| _ = bench.ready("waits"));
        bench.starve(1, &[lease]).pass_beside(Span::from_ms(kept_ms), &[1]);
        assert!(!bench.has_cancelled(1, lease));
        assert!(bench.pass(Span::from_ms(100)).has_cancelled(1, lease));
    }
}

#[test]
fn a_starved_run_stays_if_no_other_machine_can_run_it() {
    let (mut bench, run, lease, name) = running_for(Span::from_s(1));
    bench.starve(1, &[lease]).pass_beside(Span::from_s(300), &[1]);
    assert_eq!(bench.leases.unleased_thunks().0.len(), 1, "it is offered meanwhile");
    assert_eq!(bench.receipt(1, lease, Ok(reduced(name))).ended(), [(run, true)]);
    assert_eq!(bench.leases.history().runs(), 0, "its time is not that of the step");
}

#[test]
fn the_copy_of_a_starved_run_ends_when_that_continues() {
    let (mut bench, _, lease, _) = running_for(Span::from_s(80));
    bench.open_reporting(2, 2, 1).starve(1, &[lease]).pass_beside(Span::from_s(9), &[1, 2]);
    assert_eq!(bench.granted_leases(), []);
    let (copy, _) = bench.pass_beside(Span::from_s(9), &[1, 2]).one();
    assert!(bench.starve(1, &[]).has_cancelled(2, copy));
    assert_eq!(bench.leases.load(), (1, 1));
}

#[test]
fn a_healthy_run_of_ten_minutes_gets_no_copy() {
    let (mut bench, ..) = running_for(Span::from_s(1));
    bench.open_reporting(2, 2, 1).pass_beside(Span::from_s(600), &[1, 2]);
    assert_eq!(bench.leases.counts().leased, 1);
}

#[test]
fn a_run_survives_an_outage_of_its_requester_although_another_worker_returns_first() {
    let (mut bench, run, _, name) = running_for(Span::from_s(15));
    bench.pass(Span::from_s(120)).open_reporting(2, 2, 1).pass_beside(Span::from_s(20), &[2]);
    assert_eq!(bench.leases.unleased_thunks().0.len(), 1, "an offer makes its worker claim");
    assert_eq!(bench.open_reporting(3, 1, 0).granted_leases(), []);
    let granted = bench.report_orphan(3, name, Span::from_s(155)).granted_leases();
    assert_eq!(granted.len(), 1);
    assert_eq!(bench.receipt(3, granted[0].1, Ok(reduced(name))).ended(), [(run, true)]);
    assert_eq!((bench.leases.counts().requeued, bench.leases.counts().wasted), (0, Span::ZERO));
}

#[test]
fn the_wait_for_a_lost_worker_ends() {
    let silence = limits::CLAIM_TIMEOUT;
    let requeued_after = |prepare: fn(&mut Bench), beside: &[u64]| {
        let (mut bench, ..) = running_for(Span::from_s(30));
        let since = bench.now;
        prepare(&mut bench);
        while bench.leases.counts().requeued == 0 {
            bench.pass_beside(Span::from_s(1), beside);
        }
        bench.now - since
    };
    let ran = Span::from_s(30) + silence;
    assert!(requeued_after(|_| (), &[]) <= silence + limits::RESUME_WAIT);
    assert!(
        requeued_after(|it| _ = it.send(Input::OwnSlots(1)).ready("busy"), &[]) <= silence + ran
    );
    assert!(requeued_after(|it| _ = it.open_reporting(2, 2, 1), &[2]) <= silence + ran / 8);
    assert!(
        requeued_after(|it| _ = it.send(Input::Closed(StreamId(1))), &[]) <= limits::REOPEN_WAIT
    );
    let restarted = |it: &mut Bench| {
        it.open_reporting(2, 1, 1).receive(2, FromWorker::Progress(Progress::default()));
    };
    assert_eq!(requeued_after(restarted, &[]), Span::ZERO);
}

#[test]
fn a_new_leader_adopts_an_orphan_unless_a_copy_is_further() {
    let name = thunk("long", "tree").encode().unwrap().0;
    let mut bench = Bench::new();
    bench.pass(Span::from_s(100)).send(Input::OwnSlots(1)).open_reporting(1, 1, 0);
    bench.report_orphan(1, name, Span::from_s(50)).ready("long");
    assert_eq!(bench.claimants(), [stream(1)]);

    for (ran, is_adopted) in [(30, true), (10, false)] {
        let (mut bench, _, lease, name) = running_for(Span::from_s(40));
        bench.leases.schedule.table.lease_mut(lease).unwrap().started =
            Some(Time::ZERO + Span::from_s(20));
        bench.open_reporting(2, 2, 0).report_orphan(2, name, Span::from_s(ran));
        assert_eq!((bench.has_cancelled(1, lease), bench.leases.load()), (is_adopted, (1, 1)));
    }
}
