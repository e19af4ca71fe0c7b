//! Random choices that a seed repeats.

/// Variable with the seed of a failed test, which repeats its choices.
const SEED_VARIABLE: &str = "MESH_TESTS_SEED";

/// Variable with the number of rounds of tests that repeat a step.
const ROUNDS_VARIABLE: &str = "MESH_TESTS_ROUNDS";

/// Returns the value of `MESH_TESTS_ROUNDS`, or `usual` if it is not set.
pub fn rounds(usual: u64) -> u64 {
    std::env::var(ROUNDS_VARIABLE)
        .map_or(usual, |rounds| rounds.parse().expect("MESH_TESTS_ROUNDS is a number"))
}

/// A sequence of numbers that depends on its seed alone (splitmix64, Steele et al., OOPSLA 2014).
#[derive(Debug)]
pub struct Random {
    seed: u64,
    state: u64,
}

impl Random {
    /// Creates a sequence from the seed in `MESH_TESTS_SEED`, or from 1, and prints the seed.
    pub fn new() -> Self {
        let seed = std::env::var(SEED_VARIABLE)
            .map_or(1, |seed| seed.parse().expect("MESH_TESTS_SEED is a number"));
        Self::of(seed)
    }

    /// Creates the sequence of this seed, and prints the seed.
    pub fn of(seed: u64) -> Self {
        eprintln!("{SEED_VARIABLE}={seed}");
        Self { seed, state: seed }
    }

    /// Returns the seed.
    pub fn seed(&self) -> u64 {
        self.seed
    }

    /// Returns one of these. The slice must not be empty.
    pub fn choose<'a, T>(&mut self, from: &'a [T]) -> &'a T {
        &from[self.below(from.len() as u64) as usize]
    }

    /// Returns a number below `bound`, which must not be 0.
    pub fn below(&mut self, bound: u64) -> u64 {
        self.state = self.state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.state;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (mixed ^ (mixed >> 31)) % bound
    }
}

impl Default for Random {
    fn default() -> Self {
        Self::new()
    }
}
