//! Tests of the index of deferred results.

use super::*;
use crate::random::Random;
use crate::sched::audit::{Answer, Ballot};
use crate::sched::lease::deferrals::{Deferrals, Deferred};
use crate::wire::admission::Cohort;

fn deferred(run: u64, peer: u8, checks: BTreeSet<RunId>) -> Deferred {
    let name = ThunkName::of(b"a");
    let ballot = Ballot {
        peer: PeerId([peer; 32]),
        cohort: Cohort(0),
        answer: Answer::of(&reduced(name).reduction),
        leased: Time::ZERO,
        earned: Span::ZERO,
    };
    Deferred { ballot, lease: LeaseId(run), since: Time::ZERO, checks, slots: 1 }
}

#[test]
fn woken_results_match_a_search_of_all() {
    let (mut were_due, mut were_ahead) = (0, 0);
    for seed in 0..20 {
        let (mut random, mut all) = (Random::new(seed), Deferrals::default());
        let mut open = BTreeSet::from_iter((0..40).map(RunId));
        let mut expected = BTreeMap::<RunId, (u8, BTreeSet<RunId>)>::new();
        for run in 100..400 {
            let (peer, check) = (random.below(3) as u8, RunId(random.below(40)));
            let (mut unproven, mut lost) = (None, None);
            match random.below(40) {
                0 => {
                    unproven = Some(peer);
                    all.wake_for_peer(PeerId([peer; 32]));
                }
                1..4 => {
                    lost = Some(RunId(100 + random.below(run - 99)));
                    lost.into_iter().for_each(|run| all.wake(run));
                }
                4..16 => {
                    open.remove(&check);
                    all.wake_for_check(check);
                }
                _ => {
                    let checks = BTreeSet::from_iter(open.range(check..).take(3).copied());
                    if !checks.is_empty() {
                        all.insert(RunId(run), deferred(run, peer, checks.clone()));
                        expected.insert(RunId(run), (peer, checks));
                    }
                }
            }
            let may_wait = |run, peer| lost != Some(run) && unproven != Some(peer);
            let due = all.take_due(
                |check| open.contains(&check),
                |it| may_wait(RunId(it.lease.0), it.ballot.peer.0[0]),
            );
            let is_due = |run: &RunId, (peer, checks): &mut (u8, BTreeSet<RunId>)| {
                !may_wait(*run, *peer) || checks.is_disjoint(&open)
            };
            let searched = Vec::from_iter(expected.extract_if(.., is_due).map(|(run, _)| run));
            assert_eq!(Vec::from_iter(due.iter().map(|(run, _)| *run)), searched, "seed {seed}");
            all.check_invariants(|it| !it.checks.is_disjoint(&open));

            let was_ahead = all.is_ahead(PeerId([0; 32]));
            let has_changed = all.recount().contains(&PeerId([0; 32]));
            let count = expected.values().filter(|(peer, _)| *peer == 0).count();
            let is_ahead = count >= limits::DEFERRED_PER_SLOT as usize;
            assert_eq!(all.is_ahead(PeerId([0; 32])), is_ahead, "seed {seed}");
            assert_eq!(has_changed, was_ahead != is_ahead, "seed {seed}");
            were_due += due.len();
            were_ahead += usize::from(is_ahead);
        }
    }
    assert!(were_due > 100 && were_ahead > 100, "{were_due} {were_ahead}");
}
