//! Prints the hits of simulated laptops as CSV, for the study: `cargo run --release -p mesh-simulations --example copies`.

#[allow(unreachable_pub, dead_code)] // tests share this file
#[path = "../tests/models/copies.rs"]
mod copies;

use copies::{Hits, Team};

const SEEDS: u64 = 5;

#[allow(clippy::print_stdout)] // the table is the result
fn main() {
    println!("laptops,spread_h,copies,seed,possible,found,runs,copied");
    for (laptops, spread_h) in [(5, 3), (20, 3), (20, 14)] {
        for copies in [0, 2, 3, 6] {
            for seed in 1..=SEEDS {
                let team = Team { laptops, days: 14, spread_h, copies };
                let Hits { possible, found, runs, copied } = team.run(seed);
                println!("{laptops},{spread_h},{copies},{seed},{possible},{found},{runs},{copied}");
            }
        }
    }
}
