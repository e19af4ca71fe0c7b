//! Five years of a membership. `MESH_TESTS_ROUNDS` sets the number of seeds, and `MESH_TESTS_SEED` the first one.

use crate::models::membership::{Plan, Report, run};

const FIVE_YEARS: Plan = Plan { members: 10, days: 5 * 365, step_days: 10 };
const LARGER: Plan = Plan { members: 24, step_days: 7, ..FIVE_YEARS };

fn variable(name: &str, default: u64) -> u64 {
    std::env::var(name).ok().and_then(|value| value.parse().ok()).unwrap_or(default)
}

fn run_seeds(plan: &Plan, count: u64) -> Vec<Report> {
    let first = variable("MESH_TESTS_SEED", 1);
    let seeds = (0..variable("MESH_TESTS_ROUNDS", count)).map(|round| first.wrapping_add(round));
    let checked = |seed| {
        let report = run(plan, seed);
        println!("seed {seed}: {report:?}");
        assert_eq!(report.violations, [""; 0], "seed {seed}");
        report
    };
    seeds.map(checked).collect()
}

mod years {
    use super::*;

    #[test]
    fn in_five_years_no_honest_member_is_lost_and_no_revoked_one_returns() {
        let reports = run_seeds(&FIVE_YEARS, 2);
        let all = |count: fn(&Report) -> u64| reports.iter().map(count).sum::<u64>();
        assert!(all(|it| it.renewals) > 100 && all(|it| it.refusals) > 10);
        assert!(
            all(|it| it.revocations) > 0
                && all(|it| it.partitions) > 0
                && all(|it| it.farewells) > 0
        );
    }

    #[test]
    fn a_larger_mesh_also_meets_the_rare_cases() {
        let reports = run_seeds(&LARGER, 3);
        let all = |count: fn(&Report) -> u64| reports.iter().map(count).sum::<u64>();
        assert!(
            all(|it| it.rescues) > 0
                && all(|it| it.unaware_renewals) > 0
                && all(|it| it.repairs) > 0
        );
    }

    /// This seed once failed. `src/membership/meeting.rs` also tests its case without a seed.
    #[test]
    fn a_dialer_does_not_take_its_own_refusal_for_a_revocation() {
        assert_eq!(run(&FIVE_YEARS, 27).violations, [""; 0]);
    }

    /// With this seed, the founder is off while a machine gets a second ticket, and later revokes the issuer.
    #[test]
    fn a_machine_whose_last_admission_was_missed_is_excluded_through_the_admin_that_renewed_it() {
        assert_eq!(run(&LARGER, 1_799_139_214).violations, [""; 0]);
    }

    #[test]
    fn a_seed_repeats_its_run() {
        let plan = Plan { members: 6, days: 300, ..FIVE_YEARS };
        assert_eq!(run(&plan, 7), run(&plan, 7));
        assert_ne!(run(&plan, 7), run(&plan, 8));
    }
}
