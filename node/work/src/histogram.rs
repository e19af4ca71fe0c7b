//! Histograms of durations.

use mesh_protocol::time::Span;

/// Upper bounds of the buckets, in milliseconds: from a trivial command to a long encode.
const BOUNDS_MS: [u64; 13] =
    [1, 5, 25, 100, 250, 500, 1000, 2500, 10_000, 30_000, 120_000, 600_000, 3_600_000];

/// Distributions of the durations of thunks since the node started.
#[derive(Clone, Copy, Debug, Default)]
pub struct Durations {
    /// Time from the moment when an own thunk was ready until its lease.
    pub queue: Histogram,
    /// Run time of own thunks, wherever they ran.
    pub own_runs: Histogram,
    /// Run time of the thunks that ran here for others.
    pub served_runs: Histogram,
    /// Time that own leases on other members spent on inputs and outputs.
    pub transfers: Histogram,
}

/// Numbers of durations by bucket. The last bucket has no bound.
#[derive(Clone, Copy, Debug, Default)]
pub struct Histogram {
    counts: [u64; BOUNDS_MS.len() + 1],
    /// Sum of the durations.
    pub sum: Span,
}

impl Histogram {
    /// Adds a duration.
    pub fn record(&mut self, time: Span) {
        self.counts[BOUNDS_MS.partition_point(|bound| Span::from_ms(*bound) < time)] += 1;
        self.sum += time;
    }

    /// Returns each bound with the number of durations up to it.
    pub fn buckets(&self) -> impl Iterator<Item = (Span, u64)> {
        BOUNDS_MS.into_iter().zip(self.counts).scan(0, |total, (bound, count)| {
            *total += count;
            Some((Span::from_ms(bound), *total))
        })
    }

    /// Returns the number of durations.
    pub fn count(&self) -> u64 {
        self.counts.iter().sum()
    }
}
