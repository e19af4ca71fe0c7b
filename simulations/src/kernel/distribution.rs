//! Distributions of times, sizes and speeds.

use super::random::RandomStream;

/// Distribution of non-negative numbers. The caller chooses the unit.
///
/// Each kind takes a fixed number of random draws per sample.
#[derive(Clone, Copy, PartialEq, Debug)]
pub enum Distribution {
    /// Always the same number.
    Constant(f64),
    /// Uniform between two bounds.
    Uniform {
        /// Lower bound.
        min: f64,
        /// Upper bound.
        max: f64,
    },
    /// Exponential.
    Exponential {
        /// Mean.
        mean: f64,
    },
    /// Log-normal, given by its own mean and coefficient of variation instead of those of its
    /// logarithm.
    LogNormal {
        /// Mean.
        mean: f64,
        /// Coefficient of variation: standard deviation over mean.
        cv: f64,
    },
    /// Pareto of the first kind, truncated: values above `max` become `max`.
    Pareto {
        /// Tail index. At 1 or below, the mean without truncation is infinite.
        shape: f64,
        /// Smallest value.
        min: f64,
        /// Largest value.
        max: f64,
    },
    /// Weibull. A shape below 1 means that the hazard falls with age.
    Weibull {
        /// Shape.
        shape: f64,
        /// Scale, in the unit of the samples.
        scale: f64,
    },
    /// One of two values.
    Bimodal {
        /// Frequent value.
        low: f64,
        /// Rare value.
        high: f64,
        /// Probability of `high`.
        share: f64,
    },
}

impl Distribution {
    /// Draws a sample.
    pub fn sample(&self, rng: &mut RandomStream) -> f64 {
        match *self {
            Self::Constant(value) => value,
            Self::Uniform { min, max } => min + (max - min) * rng.unit(),
            Self::Exponential { mean } => -mean * libm::log(rng.unit_positive()),
            Self::LogNormal { mean, cv } => {
                let variance = libm::log1p(cv * cv);
                mean * libm::exp(libm::sqrt(variance) * rng.normal() - variance / 2.0)
            }
            Self::Pareto { shape, min, max } => {
                (min * libm::pow(rng.unit_positive(), -1.0 / shape)).min(max)
            }
            Self::Weibull { shape, scale } => {
                scale * libm::pow(-libm::log(rng.unit_positive()), 1.0 / shape)
            }
            Self::Bimodal { low, high, share } => {
                if rng.unit() < share {
                    high
                } else {
                    low
                }
            }
        }
    }

    /// Draws the rest of the period that covers a random instant, in an endless series of periods of
    /// this distribution: the residual life, with density P(X > x) / mean.
    ///
    /// An instant is more likely to fall into a long period. Most kinds therefore draw a period with
    /// weights proportional to its length, and then a uniform share of it.
    pub(crate) fn residual(&self, rng: &mut RandomStream) -> f64 {
        let share = rng.unit_positive();
        match *self {
            Self::Constant(value) => share * value,
            Self::Uniform { min, max } => {
                let weight = rng.unit();
                share * libm::hypot(min * libm::sqrt(1.0 - weight), max * libm::sqrt(weight))
            }
            Self::Exponential { .. } => self.sample(rng),
            Self::LogNormal { cv, .. } => share * self.sample(rng) * (1.0 + cv * cv),
            Self::Pareto { shape, min, max } => {
                pareto_max(shape, min, share * self.mean()).min(max)
            }
            Self::Weibull { shape, scale } => {
                share * scale * libm::pow(gamma(1.0 + 1.0 / shape, rng), 1.0 / shape)
            }
            Self::Bimodal { low, high, share: of_high } => {
                share * if rng.unit() * self.mean() < high * of_high { high } else { low }
            }
        }
    }

    /// Returns the lower bound of the samples.
    pub(crate) fn minimum(&self) -> f64 {
        match *self {
            Self::Constant(min) | Self::Uniform { min, .. } | Self::Pareto { min, .. } => min,
            Self::Bimodal { low, high, .. } => low.min(high),
            Self::Exponential { .. } | Self::LogNormal { .. } | Self::Weibull { .. } => 0.0,
        }
    }

    /// Returns the mean.
    pub fn mean(&self) -> f64 {
        match *self {
            Self::Constant(value) => value,
            Self::Uniform { min, max } => f64::midpoint(min, max),
            Self::Exponential { mean } | Self::LogNormal { mean, .. } => mean,
            Self::Pareto { shape, min, max } => pareto_mean(shape, min, max),
            Self::Weibull { shape, scale } => scale * libm::tgamma(1.0 + 1.0 / shape),
            Self::Bimodal { low, high, share } => low + (high - low) * share,
        }
    }
}

/// Returns the mean of min(X, max), which is the integral of the survival function.
fn pareto_mean(shape: f64, min: f64, max: f64) -> f64 {
    if shape == 1.0 {
        return min * (1.0 + libm::log(max / min));
    }
    min + min / (shape - 1.0) * (1.0 - libm::pow(max / min, 1.0 - shape))
}

/// Returns the `max` at which [`pareto_mean`] is `mean`.
fn pareto_max(shape: f64, min: f64, mean: f64) -> f64 {
    let excess = mean / min - 1.0;
    if excess <= 0.0 {
        return mean;
    }
    if shape == 1.0 {
        return min * libm::exp(excess);
    }
    min * libm::pow((1.0 - excess * (shape - 1.0)).max(0.0), 1.0 / (1.0 - shape))
}

/// Draws from the gamma distribution with scale 1 and a shape of at least 1, by the rejection method
/// of Marsaglia and Tsang.
fn gamma(shape: f64, rng: &mut RandomStream) -> f64 {
    let centre = shape - 1.0 / 3.0;
    loop {
        let normal = rng.normal();
        let root = 1.0 + normal / (3.0 * libm::sqrt(centre));
        let cube = root * root * root;
        let log_odds = normal * normal / 2.0 + centre * (1.0 - cube + libm::log(cube));
        if cube > 0.0 && libm::log(rng.unit_positive()) <= log_odds {
            return centre * cube;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kernel::Purpose;

    #[test]
    fn samples_have_the_stated_mean() {
        let all = [
            Distribution::Constant(3.0),
            Distribution::Uniform { min: 1.0, max: 4.0 },
            Distribution::Exponential { mean: 2.0 },
            Distribution::LogNormal { mean: 5.0, cv: 0.8 },
            Distribution::Pareto { shape: 1.5, min: 1.0, max: 100.0 },
            Distribution::Pareto { shape: 1.0, min: 1.0, max: 100.0 },
            Distribution::Weibull { shape: 0.6, scale: 9.0 },
            Distribution::Bimodal { low: 1.0, high: 50.0, share: 0.1 },
        ];
        for distribution in all {
            let mut rng = RandomStream::new(3, Purpose::Workload, 1);
            let n = 400_000;
            let mean = (0..n).map(|_| distribution.sample(&mut rng)).sum::<f64>() / f64::from(n);
            let expected = distribution.mean();
            assert!((mean / expected - 1.0).abs() < 0.02, "{distribution:?}: {mean} {expected}");
        }
    }
}
