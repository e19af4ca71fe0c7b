//! Tests of the indexes of claimants.

use std::ops::Bound;

use super::verifier::volunteer;
use super::*;
use crate::random::Random;
use crate::sched::history::Speed;
use crate::sched::lease::claimant::Health;

#[test]
fn indexes_match_a_search_of_all_claimants() {
    let mut random = Random::new(7);
    let (mut claimants, mut now) = (Claimants::new(true), Time::ZERO);
    for step in 0..5_000_u64 {
        now = now + random.span_below(limits::HEARTBEAT / 20);
        let number = random.below(40);
        match (random.below(9), claimants.of_mut(Some(peer(number)))) {
            (0, Some(&mut Claimant { id, .. })) => claimants.remove(id),
            (1..3, Some(it)) => it.last_sent = now,
            (3, Some(it)) => it.last_received = now,
            (4, Some(it)) => it.assessment.speed = Speed::claimed(random.below(900) as u32),
            (5, Some(it)) => {
                it.assessment.health = [Health::Good, Health::Quarantined(now)][step as usize % 2]
            }
            (6, Some(it)) => {
                it.assessment.unproven = it.cohort.and([None, Some(3)][step as usize % 2])
            }
            (_, Some(it)) => it.cores = random.below(7) as u32,
            (_, None) => claimants.insert(Claimant {
                id: stream(step),
                window: Window { slots: 4, prefetch: 1 },
                last_received: now,
                last_sent: now,
                ..if number < 20 { worker(number) } else { volunteer(number) }
            }),
        }
        claimants.update_deadlines();
        claimants.reindex();
        let all = |is_so: &dyn Fn(&Claimant) -> bool| {
            BTreeSet::from_iter(claimants.values().filter(|it| is_so(it)).map(|it| it.id))
        };
        assert_eq!(
            claimants.next_deadline(),
            claimants.values().filter_map(Claimant::deadline).min()
        );
        assert!(all(&|it| it.deadline() <= Some(now)).is_subset(&claimants.due(now)));
        let is_new = |it: &Claimant| it.assessment.unproven.is_some();
        let ranked = claimants.ranked(Bound::Unbounded).map(|(_, it)| it.id);
        assert_eq!(
            BTreeSet::from_iter(ranked),
            all(&|it| if is_new(it) { it.idle() } else { it.room() } > 0)
        );
        let idle = BTreeSet::from_iter(claimants.idle().map(|it| it.id));
        assert_eq!(idle, all(&|it| it.idle() > 0 && !is_new(it)));
        let reliable = all(&|it| it.assessment.health == Health::Good && !is_new(it));
        assert_eq!(BTreeSet::from_iter(claimants.fastest().map(|it| it.id)), reliable);
        assert!(claimants.fastest().is_sorted_by_key(|it| !it.assessment.speed.permille()));
        let members = reliable.intersection(&all(&|it| it.cohort.is_none())).count();
        assert_eq!(claimants.checkers(None), (4 * reliable.len(), 4 * members));
    }
    assert!(claimants.workers() > 10);
}
