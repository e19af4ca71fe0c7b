//! Experiments: a scenario under many seeds, over a grid of settings, or compared with another
//! scenario.
//!
//! Simulations are independent and run in parallel on all cores, one thread each. Results are
//! ordered by cell and seed, so the number of threads does not affect them.

mod calibrate;
mod compare;
mod inventory;
mod replay;
mod scenario;
mod statistics;
mod sweep;
mod tables;
mod users;

pub use calibrate::{Calibration, machine_toml};
pub use compare::{Comparison, Difference};
pub use inventory::Inventory;
pub use replay::{Measured, Replay};
pub use scenario::{Scenario, SimulationError};
pub use statistics::{Interval, mean_interval};
pub use sweep::{Grid, Progress, Sweep, SweepError, SweepResult};
pub use tables::{write_hosts, write_outages, write_summaries, write_tasks, write_transfers};
pub use users::{UserMeans, Users};

use rayon::prelude::*;

use crate::plural::counted;
use crate::simulation::{Outcome, Summary};

/// Simulates a scenario under each seed.
pub fn run_seeds(
    scenario: &Scenario,
    seeds: &[u64],
) -> Result<Vec<(u64, Summary)>, SimulationError> {
    let runs: Vec<_> =
        seeds.par_iter().map(|&seed| Ok((seed, scenario.run(seed)?.summary))).collect();
    // Returns the error of the first seed, even if another one failed earlier.
    runs.into_iter().collect()
}

/// Simulations of one scenario under some seeds.
#[derive(Debug, Default)]
pub struct Runs {
    /// Metrics of each seed that did not fail, including those that reached the horizon.
    pub summaries: Vec<(u64, Summary)>,
    /// Whole simulation of the first seed, unless it failed.
    pub first: Option<Outcome>,
    /// Warnings of the scenario and of its simulations, each once.
    pub warnings: Vec<String>,
    /// Seeds that reached the horizon, with the reason.
    pub cutoffs: Vec<(u64, String)>,
    /// Seeds that failed.
    pub errors: Vec<(u64, SimulationError)>,
}

impl Runs {
    /// Simulates a scenario under each seed, until all jobs are done or until the horizon. Returns the results of
    /// each user too.
    pub fn with_users<'a>(scenario: &'a Scenario, seeds: &[u64]) -> (Self, Users<'a>) {
        let simulate = |seed| {
            let mut outcome = scenario.simulate(seed)?;
            let users = std::mem::take(&mut outcome.users);
            let notes = (outcome.summary.clone(), outcome.warnings.clone(), outcome.cutoff.clone());
            Ok((notes, users, (seed == seeds[0]).then_some(outcome)))
        };
        let ends: Vec<_> = seeds.par_iter().map(|&seed| (seed, simulate(seed))).collect();
        let mut runs = Self { warnings: scenario.warnings.clone(), ..Self::default() };
        let mut all_users = Users::new(&scenario.workload);
        for (seed, end) in ends {
            match end {
                Ok(((summary, mut warnings, cutoff), users, outcome)) => {
                    all_users.add(seed, users);
                    runs.first = runs.first.or(outcome);
                    runs.summaries.push((seed, summary));
                    warnings.retain(|warning| !runs.warnings.contains(warning));
                    runs.warnings.extend(warnings);
                    runs.cutoffs.extend(cutoff.map(|reason| (seed, reason)));
                }
                Err(error) => runs.errors.push((seed, error)),
            }
        }
        (runs, all_users)
    }

    /// Describes the seeds that reached the horizon, if there are any.
    pub fn cutoff(&self) -> Option<String> {
        let (seed, reason) = self.cutoffs.first()?;
        let others = match self.cutoffs.len() - 1 {
            0 => String::new(),
            more => format!(" (also under {})", counted(more, "other seed")),
        };
        Some(format!(
            "seed {seed}{others}: {reason}. The metrics end there; set a later horizon for the rest"
        ))
    }
}
