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
