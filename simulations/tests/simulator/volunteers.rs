//! Verification of volunteers' results. With `--no-capture`, the tests print the figures of docs/reference/threats.md.

#![allow(clippy::print_stdout)] // the figures are a result

use crate::models::volunteers::public_ticket::{Maintainer, Volunteer};
use crate::models::volunteers::{Pool, Tally};
use mesh_protocol::random::Random;

/// Five honest volunteers, each with its own ticket.
const HONEST: Pool = Pool {
    volunteers: 5,
    liars: 0,
    tickets: 5,
    earns_trust: true,
    lies: 1000,
    thunks: 10_000,
    checks: 0,
    confirms_all: false,
    trouble: 0,
};

/// Returns the means of some simulations: extra work in percent, accepted and lasting lies, and convicted liars.
fn means(pool: Pool, seeds: u64) -> [f64; 4] {
    let all: Vec<Tally> = (0..seeds).map(|seed| pool.simulate(seed)).collect();
    let mean = |of: fn(&Tally) -> u64| all.iter().map(of).sum::<u64>() as f64 / seeds as f64;
    let extra = 100.0 * (mean(|it| it.runs) / mean(|it| it.thunks) - 1.0);
    let means =
        [extra, mean(|it| it.accepted_lies), mean(|it| it.lasting_lies), mean(|it| it.convicted)];
    println!("{means:.2?} {pool:?}");
    means
}

mod pools {
    use super::*;

    #[test]
    fn colluders_from_the_start_are_never_believed_and_are_convicted() {
        let mut random = Random::new(1);
        for seed in 0..20 {
            let (liars, tickets) = (1 + random.below(4) as u8, 1 + random.below(5) as u8);
            let trouble = [0, 100][random.below(2) as usize];
            let pool = Pool { liars, tickets, trouble, earns_trust: false, thunks: 150, ..HONEST };
            let tally = pool.simulate(seed);
            assert_eq!(
                (tally.accepted_lies, tally.convicted),
                (0, liars.into()),
                "seed {seed}, {pool:?}"
            );
        }
    }

    #[test]
    fn no_lie_is_accepted_if_all_results_are_confirmed() {
        let pool = Pool { liars: 2, thunks: 200, lies: 300, ..HONEST };
        for pool in [Pool { confirms_all: true, ..pool }, Pool { checks: 1000, ..pool }] {
            let [_, accepted, _, convicted] = means(pool, 3);
            assert_eq!((accepted, convicted), (0.0, 2.0));
        }
    }

    #[test]
    fn an_honest_pool_does_at_most_a_tenth_more_work() {
        means(Pool { thunks: 1000, ..HONEST }, 5);
        for pool in
            [HONEST, Pool { tickets: 1, ..HONEST }, Pool { volunteers: 20, tickets: 20, ..HONEST }]
        {
            let [extra, ..] = means(pool, 1);
            assert!(extra <= 10.0, "{extra} %");
        }
    }

    #[test]
    fn a_liar_that_has_earned_trust_is_caught_and_its_results_are_withdrawn() {
        let pool = Pool { liars: 1, ..HONEST };
        let cases =
            [(pool, 15.0), (Pool { liars: 2, ..pool }, 35.0), (Pool { checks: 250, ..pool }, 4.0)];
        for (pool, lies_max) in cases {
            let [_, accepted, lasting, convicted] = means(pool, 50);
            assert!(accepted > 0.0 && accepted < lies_max, "{accepted} lies");
            assert_eq!((lasting, convicted), (0.0, pool.liars.into()));
        }
        // A rare lie takes longer to find, but a liar gains about as few.
        let [_, accepted, ..] = means(Pool { lies: 100, ..pool }, 20);
        assert!(accepted < 30.0, "{accepted} lies");
    }
}

mod public_ticket {
    use super::*;

    /// Ten rounds of the maintainer's two slots and of eight volunteers with four each.
    const THUNKS: u64 = 340;

    fn honest(numbers: std::ops::Range<u8>) -> Vec<Volunteer> {
        numbers.map(|number| Volunteer { number, slots: 4, lies: false }).collect()
    }

    /// Returns a maintainer that checks these volunteers at about the lowest rate.
    fn warm(seed: u64, volunteers: &[Volunteer]) -> Maintainer {
        let mut maintainer = Maintainer::new(seed);
        maintainer.build(volunteers, 500 * volunteers.len() as u64);
        assert!(volunteers.iter().all(|it| maintainer.trusts(it)), "seed {seed}");
        maintainer
    }

    #[test]
    fn a_second_maintainer_newcomers_and_a_conviction_keep_the_warm_speed_up() {
        const SEEDS: u64 = 5;
        let mut means = [0.0; 5];
        for seed in 0..SEEDS {
            let mut eight = honest(0..8);
            let cold = Maintainer::new(seed).build(&eight, THUNKS);
            let mut first = warm(seed, &eight);
            let usual = first.build(&eight, THUNKS);
            let mut second = Maintainer::new(seed + SEEDS);
            second.meet(&first);
            let shared = second.build(&eight, THUNKS);
            let crowded = second.build(&honest(0..16), THUNKS);
            eight[0].lies = true;
            let caught = first.build(&eight, THUNKS);
            assert_eq!((caught.convicted, caught.lasting_lies), (1, 0), "seed {seed}");
            let later = first.build(&eight[1..], THUNKS);
            for (mean, built) in means.iter_mut().zip([cold, usual, shared, crowded, later]) {
                *mean += built.speed_up / SEEDS as f64;
            }
        }
        println!("{means:.1?}: cold, warm, second maintainer, eight newcomers, after a conviction");
        let [cold, usual, others @ ..] = means;
        assert!(cold > 2.0 && usual > 11.0, "{means:?}");
        assert!(others.iter().all(|it| *it >= 0.7 * usual), "{means:?}");
    }

    #[test]
    fn colluders_that_another_maintainer_has_proven_are_caught() {
        let mut eight = honest(0..8);
        let first = warm(0, &eight);
        eight[..3].iter_mut().for_each(|it| it.lies = true);
        for seed in 0..3 {
            let mut second = Maintainer::new(seed);
            second.meet(&first);
            let built = second.build(&eight, 2 * THUNKS);
            assert_eq!((built.convicted, built.lasting_lies), (3, 0), "seed {seed}");
            assert!(eight[3..].iter().all(|it| second.trusts(it)), "seed {seed}");
        }
    }

    /// At the lowest rate, one result in twenty is checked. Nineteen therefore precede the first check, on average.
    #[test]
    fn a_liar_gains_nothing_by_its_speed_or_its_slots() {
        const SEEDS: u64 = 60;
        let first = warm(0, &honest(0..2));
        for slots in [1, 64] {
            let mut accepted = 0;
            for seed in 0..SEEDS {
                let mut second = Maintainer::new(seed);
                second.meet(&first);
                let liar = Volunteer { number: 0, slots, lies: true };
                let built =
                    second.build(&[liar, Volunteer { number: 1, slots: 16, lies: false }], 200);
                assert_eq!((built.convicted, built.lasting_lies), (1, 0), "seed {seed}");
                accepted += built.accepted_lies;
            }
            let mean = accepted as f64 / SEEDS as f64;
            println!("{mean:.1} false results of a liar with {slots} slots that answers at once");
            assert!((11.0..27.0).contains(&mean), "{mean}");
        }
    }
}
