//! Arrival times of jobs, and their users.

use crate::config::{ConfigError, Section, Unit};
use crate::kernel::{Distribution, Purpose, RandomStream, SimDuration, SimTime};

/// Contents of `[workload.arrivals]`. Without this table there is one job, which arrives at the
/// start.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Arrivals {
    /// Number of jobs.
    pub count: u32,
    /// Seconds between two arrivals. An exponential distribution makes them a Poisson process.
    pub every: Distribution,
    /// Number of users. Each job belongs to a random one.
    pub users: u32,
}

/// Maximum number of users of one workload, and the highest `first_user`.
const USERS_MAX: u64 = 1_000_000;

/// Arrivals of one workload, with their place among those of the others.
#[derive(Clone, Copy, Debug)]
pub(super) struct Timetable {
    pub(super) arrivals: Arrivals,
    /// Seconds until the first job.
    start: Distribution,
    first_user: u32,
}

impl Timetable {
    /// Reads `arrivals`. Its users have the numbers from `next_user`, unless it names others.
    pub(super) fn read(workload: &Section<'_>, next_user: u32) -> Result<Self, ConfigError> {
        let zero = Distribution::Constant(0.0);
        let Some(section) = workload.section("arrivals")? else {
            let arrivals = Arrivals { count: 1, every: zero, users: 1 };
            return Ok(Self { arrivals, start: zero, first_user: next_user });
        };
        let count = section.integer("count", 1..=16_000_000)?;
        let every = section.distribution("every", Unit::Seconds)?;
        let every = every.or((count == Some(1)).then_some(zero));
        let arrivals = Arrivals {
            count: section.need("count", count, "the number of jobs")? as u32,
            every: section.need("every", every, "seconds between two jobs, or a distribution")?,
            users: section.integer("users", 1..=USERS_MAX)?.unwrap_or(1) as u32,
        };
        let start = section.distribution("start", Unit::Seconds)?.unwrap_or(zero);
        let first_user = section.integer("first_user", 0..=USERS_MAX)?;
        section.finish()?;
        Ok(Self { arrivals, start, first_user: first_user.map_or(next_user, |it| it as u32) })
    }

    /// Returns the number after that of its last user.
    pub(super) fn next_user(&self) -> u32 {
        self.first_user + self.arrivals.users
    }

    /// Draws the arrival and the user of every job of the workload at this position.
    pub(super) fn draw(&self, seed: u64, part: u32) -> impl Iterator<Item = (SimTime, u32)> {
        let stream = |number| RandomStream::of_pair(seed, Purpose::Arrival, part, number);
        let (mut rng, Arrivals { count, every, users }) = (stream(0), self.arrivals);
        let mut at = SimTime::ZERO + SimDuration::from_seconds(self.start.sample(&mut stream(1)));
        (0..count).map(move |n| {
            if n > 0 {
                at = at + SimDuration::from_seconds(every.sample(&mut rng));
            }
            (at, self.first_user + rng.below(users as usize) as u32)
        })
    }
}
