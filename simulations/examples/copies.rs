//! Prints the table of docs/internals/routing.md: `cargo run --release -p mesh-simulations --example copies`.

use mesh_simulations::copies::{Hits, Team};

const SEEDS: u64 = 3;

#[allow(clippy::print_stdout)] // the table is the result
fn main() {
    println!(
        "| laptops | days begin within | hits without copies | with copies | copies per run |"
    );
    println!("|---|---|---|---|---|");
    for (laptops, spread_h) in [(20, 3), (20, 14), (5, 3)] {
        let [without, with] = [false, true].map(|copies| {
            let team = Team { laptops, days: 30, spread_h, copies };
            Vec::from_iter((1..=SEEDS).map(|seed| team.run(seed)))
        });
        let sum = |all: &[Hits], count: fn(&Hits) -> u64| all.iter().map(count).sum::<u64>() as f64;
        let percent = |all| 100.0 * sum(all, |it| it.found) / sum(all, |it| it.possible);
        let copied = sum(&with, |it| it.copied) / sum(&with, |it| it.runs);
        let (without, with) = (percent(&without), percent(&with));
        println!("| {laptops} | {spread_h} h | {without:.1} % | {with:.1} % | {copied:.1} |");
    }
}
