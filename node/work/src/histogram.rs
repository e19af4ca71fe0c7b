//! Histograms of durations.

use mesh_protocol::time::Span;

/// Upper bounds of the buckets, in seconds: from a trivial command to a long encode.
const BOUNDS_S: [f64; 13] =
    [0.001, 0.005, 0.025, 0.1, 0.25, 0.5, 1.0, 2.5, 10.0, 30.0, 120.0, 600.0, 3600.0];

/// Distributions of the durations of thunks since the node started.
#[derive(Clone, Debug, Default)]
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

/// Numbers of durations by bucket. Clones share them.
#[derive(Clone, Debug)]
pub struct Histogram(pub prometheus_client::metrics::histogram::Histogram);

impl Default for Histogram {
    fn default() -> Self {
        Self(prometheus_client::metrics::histogram::Histogram::new(BOUNDS_S))
    }
}

impl Histogram {
    /// Adds a duration.
    pub fn record(&self, time: Span) {
        self.0.observe(time.us() as f64 / 1e6);
    }
}
