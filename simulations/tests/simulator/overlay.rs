//! Views in large meshes.

use crate::models::overlay::Overlay;
use mesh_protocol::limits;
use mesh_protocol::time::Span;

fn minutes(count: u64) -> Span {
    Span::from_s(60 * count)
}

#[test]
fn the_smallest_views_stay_connected_when_a_third_of_the_members_fail() {
    for seed in 0..10 {
        let mut overlay = Overlay::new(120, limits::VIEW_MIN, seed);
        overlay.run(minutes(5));
        assert!(overlay.is_connected(), "seed {seed}");
        overlay.divide(|member| (member % 3 != 0).then_some(0));
        overlay.run(Span::from_s(20));
        assert!(overlay.is_connected(), "seed {seed}");
    }
}

#[test]
fn the_halves_of_a_long_partition_meet_again() {
    for seed in 0..10 {
        let mut overlay = Overlay::new(60, 8, seed);
        overlay.divide(|member| Some(member as u8 % 2));
        overlay.run(minutes(20));
        assert!(!overlay.is_connected());
        overlay.divide(|_| Some(0));
        overlay.run(minutes(1));
        assert!(overlay.is_connected(), "seed {seed}");
    }
}

#[test]
fn a_few_running_members_find_each_other_among_many_absent_ones() {
    let mut overlay = Overlay::new(1000, limits::PEERS_WANTED, 1);
    overlay.divide(|member| (member % 100 == 0).then_some(0));
    overlay.run(minutes(2));
    assert!(overlay.is_connected());
}

fn stays_cheap_and_quick(members: usize) {
    let [small, large] = [100, members].map(|members| {
        let mut overlay = Overlay::new(members, limits::PEERS_WANTED, 1);
        overlay.run(minutes(15));
        let traffic = overlay.idle_traffic(minutes(5), limits::CARD_RENEWAL);
        assert!(overlay.most_connections() <= 64, "{}", overlay.most_connections());
        assert!(overlay.revocation(0)[members * 99 / 100] <= Span::from_s(10));
        traffic
    });
    assert!(large <= 3.0 * small, "{large} and {small}");
}

mod sizes {
    use super::stays_cheap_and_quick;

    #[test]
    fn five_hundred_members_stay_cheap_and_quick() {
        stays_cheap_and_quick(500);
    }

    #[test]
    fn ten_thousand_members_stay_cheap_and_quick() {
        stays_cheap_and_quick(10_000);
    }
}
