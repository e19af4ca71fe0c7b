//! Random streams: each number is a function of (seed, purpose, entity, count).
//!
//! Every host, task or transfer has its own stream for every purpose. If a policy draws one number
//! more, the numbers of all other streams stay the same. Two policies under one seed therefore meet
//! the same speeds, outages and run times (common random numbers), which reduces the noise in their
//! difference.
//!
//! The generator is Philox2x64-10 (Salmon, Moraes, Dror, Shaw: "Parallel random numbers: as easy as
//! 1, 2, 3", SC 2011). Its key is made of seed and purpose and its counter is (count, entity), so
//! two streams of one purpose never overlap.

/// Purpose of a stream. The discriminants determine the numbers that a seed gives: append only.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u64)]
pub enum Purpose {
    /// Speed of a host.
    Speed = 1,
    /// Outages of a host.
    Churn = 2,
    /// Sizes and times of a generated workload.
    Workload = 3,
    /// Arrivals of jobs, and their users.
    Arrival = 4,
    /// Error of a task's estimated run time.
    Estimate = 5,
    /// Slow executions, and their slowdown.
    Straggler = 6,
    /// Choices of a policy.
    Policy = 7,
    /// Replica from which an object is fetched.
    Source = 8,
    /// Start time of a sandbox.
    Start = 9,
    /// Delay of a gossip message to each host.
    Gossip = 10,
    /// Hosts that return false results.
    Liar = 11,
    /// Results that a requester checks.
    Audit = 12,
    /// Times at which a host's owner uses it.
    Owner = 13,
    /// Start time of a worker of a burst.
    ColdStart = 14,
}

/// Stream of random numbers.
#[derive(Clone, Debug)]
pub struct RandomStream {
    key: u64,
    entity: u64,
    block: u64,
    spare: Option<u64>,
}

impl RandomStream {
    /// Returns the stream of `entity` for `purpose` under `seed`.
    pub fn new(seed: u64, purpose: Purpose, entity: u64) -> Self {
        // The sums differ by purpose for one seed, and `mix` is a bijection.
        let key = mix(seed.wrapping_add((purpose as u64).wrapping_mul(WEYL)));
        Self { key, entity, block: 0, spare: None }
    }

    /// Returns the stream of a pair, such as (task, attempt).
    pub fn of_pair(seed: u64, purpose: Purpose, a: u32, b: u32) -> Self {
        Self::new(seed, purpose, (u64::from(a) << 32) | u64::from(b))
    }

    /// Returns a copy of the stream that begins after this many pairs of 64-bit numbers.
    pub(crate) fn after_pairs(&self, pairs: u64) -> Self {
        Self { block: pairs, spare: None, ..*self }
    }

    /// Draws a uniform 64-bit number.
    pub fn next_u64(&mut self) -> u64 {
        if let Some(spare) = self.spare.take() {
            return spare;
        }
        let [first, second] = philox([self.block, self.entity], self.key);
        self.block += 1;
        self.spare = Some(second);
        first
    }

    /// Draws a uniform number in [0, 1), a multiple of 2^-53.
    pub fn unit(&mut self) -> f64 {
        (self.next_u64() >> 11) as f64 * (1.0 / (1_u64 << 53) as f64)
    }

    /// Draws a uniform number in (0, 1], which has a logarithm.
    pub fn unit_positive(&mut self) -> f64 {
        1.0 - self.unit()
    }

    /// Draws a uniform number in 0..n; returns 0 if `n` is 0. The bias is at most n / 2^64.
    /// Rejecting numbers would remove it, but the number of draws would then depend on their
    /// values.
    pub fn below(&mut self, n: usize) -> usize {
        ((u128::from(self.next_u64()) * n as u128) >> 64) as usize
    }

    /// Draws from the standard normal distribution (Box and Muller); always takes two draws.
    pub fn normal(&mut self) -> f64 {
        let radius = libm::sqrt(-2.0 * libm::log(self.unit_positive()));
        radius * libm::cos(std::f64::consts::TAU * self.unit())
    }
}

const WEYL: u64 = 0x9E37_79B9_7F4A_7C15;
const MULTIPLIER: u64 = 0xD2B7_4407_B1CE_6E93;

fn philox(mut counter: [u64; 2], mut key: u64) -> [u64; 2] {
    for _ in 0..10 {
        let product = u128::from(counter[0]) * u128::from(MULTIPLIER);
        counter = [(product >> 64) as u64 ^ key ^ counter[1], product as u64];
        key = key.wrapping_add(WEYL);
    }
    counter
}

/// Finaliser of SplitMix64 (Steele, Lea, Flood, OOPSLA 2014).
fn mix(mut z: u64) -> u64 {
    z = (z ^ (z >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
    z ^ (z >> 31)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Known answers of the Random123 distribution.
    #[test]
    fn philox_gives_the_published_answers() {
        assert_eq!(philox([0, 0], 0), [0xca00_a045_9843_d731, 0x66c2_4222_c9a8_45b5]);
        assert_eq!(
            philox([u64::MAX, u64::MAX], u64::MAX),
            [0x65b0_21d6_0cd8_310f, 0x4d02_f322_2f86_df20]
        );
        assert_eq!(
            philox([0x243f_6a88_85a3_08d3, 0x1319_8a2e_0370_7344], 0xa409_3822_299f_31d0),
            [0x0a5e_742c_2997_341c, 0xb0f8_83d3_8000_de5d]
        );
    }

    /// The first numbers of streams are part of the promise "same seed, same bytes": they never
    /// change.
    #[test]
    fn streams_are_pinned() {
        let first = |seed, purpose, entity| RandomStream::new(seed, purpose, entity).next_u64();
        let seen = [
            first(0, Purpose::Speed, 0),
            first(1, Purpose::Speed, 0),
            first(0, Purpose::Churn, 0),
            first(0, Purpose::Speed, 1),
            RandomStream::of_pair(7, Purpose::Straggler, 3, 4).next_u64(),
        ];
        let pinned = [
            2_131_742_163_564_524_974,
            3_198_973_215_473_117_905,
            3_531_093_125_130_831_612,
            10_041_801_660_450_128_438,
            6_006_911_236_478_823_201,
        ];
        assert_eq!(seen, pinned);
    }

    #[test]
    fn streams_do_not_depend_on_each_other() {
        let mut once = RandomStream::new(5, Purpose::Policy, 0);
        let mut other = RandomStream::new(5, Purpose::Estimate, 0);
        let expected: Vec<u64> = (0..8).map(|_| other.next_u64()).collect();
        let mut again = RandomStream::new(5, Purpose::Estimate, 0);
        let seen: Vec<u64> = (0..8)
            .map(|_| {
                once.next_u64();
                again.next_u64()
            })
            .collect();
        assert_eq!(seen, expected);
    }

    #[test]
    fn samples_have_the_expected_moments() {
        let n = 200_000;
        let mut rng = RandomStream::new(11, Purpose::Workload, 0);
        let mean = (0..n).map(|_| rng.unit()).sum::<f64>() / f64::from(n);
        assert!((mean - 0.5).abs() < 0.003, "{mean}");
        // The first numbers of different streams are as uniform as the numbers of one stream.
        let mean = (0..n)
            .map(|entity| RandomStream::new(11, Purpose::Workload, u64::from(entity as u32)).unit())
            .sum::<f64>()
            / f64::from(n);
        assert!((mean - 0.5).abs() < 0.003, "{mean}");
        let normals: Vec<f64> = (0..n).map(|_| rng.normal()).collect();
        let mean = normals.iter().sum::<f64>() / f64::from(n);
        let variance = normals.iter().map(|x| x * x).sum::<f64>() / f64::from(n);
        assert!(mean.abs() < 0.01 && (variance - 1.0).abs() < 0.02, "{mean} {variance}");
        let mut counts = [0_u32; 7];
        (0..n).for_each(|_| counts[rng.below(7)] += 1);
        let expected = f64::from(n) / 7.0;
        let chi: f64 =
            counts.iter().map(|&c| f64::from(c) - expected).map(|d| d * d / expected).sum();
        // Quantile 0.999 of the chi-squared distribution with six degrees of freedom.
        assert!(chi < 22.46, "{chi}");
    }
}
