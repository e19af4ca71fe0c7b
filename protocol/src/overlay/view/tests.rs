use proptest::prelude::*;

use super::*;
use crate::time::Span;

const START: Time = Time::ZERO;

fn peer(number: u8) -> PeerId {
    PeerId([number; 32])
}

fn peers(count: u8) -> Vec<PeerId> {
    (0..count).map(peer).collect()
}

fn connected(size: usize, count: u8) -> View {
    let mut view = View::new(size, START, 1);
    peers(count).into_iter().for_each(|peer| assert!(view.opened(peer, START)));
    view
}

fn after(seconds: u64) -> Time {
    START + Span::from_s(seconds)
}

#[test]
fn a_small_mesh_is_dialled_whole_and_a_large_one_to_half_of_the_view() {
    assert_eq!(connected(8, 2).wanted(&peers(8), 0, START), peers(8)[2..]);
    let wanted = connected(8, 1).wanted(&peers(100), 1, START);
    assert_eq!(wanted.len(), 2);
    assert!(!wanted.contains(&peer(0)));
    assert_eq!(connected(8, 4).wanted(&peers(100), 0, START), []);
}

#[test]
fn only_idle_connections_beyond_the_view_are_released() {
    let mut view = connected(8, 12);
    assert_eq!(view.surplus(START), [], "all are new");
    view.used(peer(0), after(9));
    let surplus = view.surplus(after(10));
    assert_eq!(surplus.len(), 3);
    assert!(!surplus.contains(&peer(0)));
    assert!(surplus.iter().all(|peer| view.holds_streams(*peer)));
    assert_eq!(view.surplus(after(10)), []);
}

#[test]
fn a_released_member_is_present_until_it_cannot_be_reached() {
    let mut view = connected(8, 9);
    let [released] = view.surplus(after(10))[..] else { panic!("one is too many") };
    assert!(view.answered(released, true, after(10)) && view.closed(released));
    assert!(view.is_present(released) && !view.heard_of(released));
    assert!(view.failed(released, after(11)));
    assert!(!view.is_present(released) && view.is_down(released, after(11)));
    assert!(view.heard_of(released) && !view.is_down(released, after(11)));
    assert!(view.opened(released, after(12)));
}

#[test]
fn a_refusal_keeps_the_connection_and_another_one_goes() {
    let mut view = connected(8, 10);
    let [kept, gone] = view.surplus(after(10))[..] else { panic!("two are too many") };
    assert!(!view.answered(kept, false, after(10)) && !view.holds_streams(kept));
    assert!(view.answered(gone, true, after(10)));
    assert_eq!(view.overdue(after(10)), []);
    assert_eq!(view.overdue(after(10) + limits::LINK_PATIENCE), [gone]);
}

#[test]
fn a_node_keeps_needed_connections_and_its_last_ones() {
    let mut view = connected(8, 4);
    assert!(!view.agree(peer(0), true, START));
    let agreed = peers(4).into_iter().filter(|peer| view.agree(*peer, false, START));
    assert_eq!(agreed.count(), 4 - limits::VIEW_VITAL);
}

#[test]
fn a_member_that_released_its_connection_is_not_dialled_again_at_once() {
    let mut view = connected(8, 6);
    assert!(view.agree(peer(0), false, START) && view.closed(peer(0)));
    assert!(!view.closed(peer(1)));
    assert_eq!(view.wanted(&peers(6), 0, START), [peer(1)]);
}

#[test]
fn members_that_failed_are_dialled_last_and_at_a_bounded_rate() {
    let mut view = View::new(8, START, 1);
    for number in 1..20 {
        view.failed(peer(number), START + Span::from_ms(number.into()));
    }
    assert_eq!(view.wanted(&peers(20), 0, after(1)), peers(4));
    assert_eq!(view.wanted(&peers(20), 0, after(1)), [peer(0)]);
}

#[test]
fn a_full_view_still_meets_one_member_each_minute() {
    let mut view = connected(8, 8);
    let met: Vec<PeerId> = (0..630).flat_map(|at| view.wanted(&peers(100), 0, after(at))).collect();
    assert!((9..=10).contains(&met.len()), "{}", met.len());
    assert!(met.iter().all(|peer| !view.is_present(*peer)));
}

proptest! {
    /// The node tells its other parts when a member appears and vanishes, from these results alone.
    #[test]
    fn results_track_presence_and_idle_connections_stay_bounded(seed: u64) {
        let (mut random, mut view) = (Random::new(seed), View::new(6, START, seed));
        let (mut now, mut present, mut links) = (START, BTreeSet::new(), BTreeSet::new());
        for _ in 0..400 {
            now = now + random.span_below(Span::from_s(1));
            let peer = peer(random.below(24) as u8);
            match random.below(8) {
                0..3 if links.insert(peer) => {
                    prop_assert_eq!(view.opened(peer, now), present.insert(peer));
                }
                3 if links.remove(&peer) && !view.closed(peer) => prop_assert!(present.remove(&peer)),
                4 if view.failed(peer, now) => prop_assert!(present.remove(&peer)),
                5 => _ = view.agree(peer, random.permille(500), now),
                6 => _ = view.answered(peer, random.permille(500), now),
                _ => view.used(peer, now),
            }
            prop_assert!(view.wanted(&peers(24), 0, now).iter().all(|it| !links.contains(it)));
            prop_assert!(view.surplus(now).iter().all(|it| links.contains(it)));
            let is_idle = |link: &&Link| matches!(link, Link::Open(until) if *until <= now);
            prop_assert!(view.links.values().filter(is_idle).count() <= 6);
            prop_assert!(peers(24).iter().all(|it| view.is_present(*it) == present.contains(it)));
        }
    }
}
