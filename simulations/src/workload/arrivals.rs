//! Arrival times of jobs, and their users.

use crate::config::{ConfigError, Section, Unit};
use crate::kernel::{Distribution, Purpose, RandomStream, SimDuration, SimTime};

/// Contents of `[workload.arrivals]`. Without this table there is one job, which arrives at the
/// start.
#[derive(Clone, Copy, Debug)]
pub(super) struct Arrivals {
    /// Number of jobs.
    pub(super) count: u32,
    /// Seconds between two arrivals. An exponential distribution makes them a Poisson process.
    every: Distribution,
    /// Number of users. Each job belongs to a random one.
    users: u32,
    /// Seconds until the first job.
    start: Distribution,
    first_user: u32,
}

/// Maximum number of users of one workload, and the highest `first_user`.
const USERS_MAX: u64 = 1_000_000;

impl Arrivals {
    /// Reads `arrivals`. Its users have the numbers from `next_user`, unless it names others.
    pub(super) fn read(workload: &Section<'_>, next_user: u32) -> Result<Self, ConfigError> {
        let zero = Distribution::Constant(0.0);
        let once = Self { count: 1, every: zero, users: 1, start: zero, first_user: next_user };
        let arrivals = workload.table("arrivals", |section| {
            let count = section.integer("count", 1..=16_000_000)?;
            let every = section.distribution("every", Unit::Seconds)?;
            let every = every.or((count == Some(1)).then_some(zero));
            Ok(Self {
                count: section.need("count", count, "the number of jobs")? as u32,
                every: section.need(
                    "every",
                    every,
                    "seconds between two jobs, or a distribution",
                )?,
                users: section.integer("users", 1..=USERS_MAX)?.unwrap_or(1) as u32,
                start: section.distribution("start", Unit::Seconds)?.unwrap_or(zero),
                first_user: section
                    .integer("first_user", 0..=USERS_MAX)?
                    .map_or(next_user, |it| it as u32),
            })
        })?;
        Ok(arrivals.unwrap_or(once))
    }

    /// Returns the number after that of its last user.
    pub(super) fn next_user(&self) -> u32 {
        self.first_user + self.users
    }

    /// Draws the arrival and the user of every job of the workload at this position.
    pub(super) fn draw(&self, seed: u64, part: u32) -> impl Iterator<Item = (SimTime, u32)> {
        let stream = |number| RandomStream::of_pair(seed, Purpose::Arrival, part, number);
        let (mut rng, Self { count, every, users, .. }) = (stream(0), *self);
        let mut at = SimTime::from_seconds(self.start.sample(&mut stream(1)));
        (0..count).map(move |n| {
            if n > 0 {
                at = at + SimDuration::from_seconds(every.sample(&mut rng));
            }
            (at, self.first_user + rng.below(users as usize) as u32)
        })
    }
}
