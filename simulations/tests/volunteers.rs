//! Verification of volunteers' results. With `--no-capture`, the tests print the figures of docs/reference/threats.md.

#![allow(clippy::print_stdout)] // the figures are a result

use mesh_protocol::random::Random;
use mesh_simulations::volunteers::{Pool, Tally};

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
