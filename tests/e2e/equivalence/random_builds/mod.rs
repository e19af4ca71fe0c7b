//! Random projects that are built with random flags, edited, and built again. In each mode, mesh must give
//! the same output, files and exit status as plain builds.
//!
//! `MESH_RANDOM_BUILDS` sets the number of projects. A failure prints the smallest project
//! that still fails, and the variables that generate the original one again.

mod plan;
mod render;
mod shrink;

use mesh_tests::{BuildMode, Random};

use plan::Plan;

/// Number of projects in one run, unless `MESH_RANDOM_BUILDS` sets it.
const COUNT: u64 = 6;

fn count() -> u64 {
    match std::env::var("MESH_RANDOM_BUILDS") {
        Ok(count) => count.parse().expect("MESH_RANDOM_BUILDS is a number"),
        Err(_) => COUNT,
    }
}

/// Returns the seeds of this run. The first is that of the harness.
fn seeds() -> impl Iterator<Item = u64> {
    let first = Random::new().seed();
    (0..count()).map(move |nth| first.wrapping_add(nth))
}

fn build(mode: BuildMode, test: &str) {
    for seed in seeds() {
        let plan = Plan::draw(&mut Random::of(seed));
        let Err(difference) = render::trial(&plan).compare_in(mode) else { continue };
        let (plan, difference) = shrink::smallest(plan, mode, difference);
        panic!(
            "to repeat this: MESH_TESTS_SEED={seed} MESH_RANDOM_BUILDS=1 cargo nextest run -p \
             mesh-tests -E 'test({test})'\n{}\n{difference}",
            render::text(&plan)
        );
    }
}

#[test]
fn lazy_builds_equal_plain_ones() {
    build(BuildMode::Lazy, "lazy_builds_equal_plain_ones");
}

#[test]
fn eager_builds_equal_plain_ones() {
    build(BuildMode::Eager, "eager_builds_equal_plain_ones");
}

/// The tests above need deterministic projects.
#[test]
fn plain_builds_equal_each_other() {
    for seed in seeds() {
        let plan = Plan::draw(&mut Random::of(seed));
        if let Err(difference) = render::trial(&plan).compare_with_itself() {
            panic!("seed {seed} is not deterministic:\n{}\n{difference}", render::text(&plan));
        }
    }
}

#[test]
fn a_seed_always_gives_the_same_project() {
    for seed in 0..50 {
        let drawn = || render::text(&Plan::draw(&mut Random::of(seed)));
        assert_eq!(drawn(), drawn());
    }
}
