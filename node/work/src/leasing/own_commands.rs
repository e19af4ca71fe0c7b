//! Commands that run in the processes of this machine's sessions. They have no leases, and yet keep cores busy.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use mesh_protocol::time::Span;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

/// Maximum number of commands that one report names. They have to fit into a request.
const NAMED_MAX: usize = 32;

/// Time for which a report counts. A session that is killed sends no last one.
const LIFE: Duration = OwnCommands::INTERVAL.saturating_mul(3);

/// The report of one session.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct OwnCommands {
    process: u32,
    /// Number of its commands that run.
    pub count: u32,
    /// Some of them, each with its time so far.
    pub named: Vec<(String, Span)>,
}

impl OwnCommands {
    /// Interval between the reports of a session.
    pub const INTERVAL: Duration = Duration::from_secs(1);

    /// Returns the report of this process.
    pub fn new(count: usize, named: impl Iterator<Item = (String, Span)>) -> Self {
        let count = count.try_into().unwrap_or(u32::MAX);
        Self { process: std::process::id(), count, named: named.take(NAMED_MAX).collect() }
    }
}

/// The latest reports, by process. Clones share them.
#[derive(Clone, Default)]
pub struct Reports(Arc<Mutex<BTreeMap<u32, (Instant, OwnCommands)>>>);

impl Reports {
    /// Replaces the report of one call of mesh.
    pub fn record(&self, report: OwnCommands) {
        let mut all = self.0.lock();
        all.retain(|_, (at, _)| at.elapsed() < LIFE);
        all.insert(report.process, (Instant::now(), report));
    }

    /// Returns the recent reports.
    pub fn current(&self) -> Vec<OwnCommands> {
        let all = self.0.lock();
        all.values().filter(|(at, _)| at.elapsed() < LIFE).map(|it| it.1.clone()).collect()
    }
}
