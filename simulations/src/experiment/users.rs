//! Results of each user, over the seeds.

use std::collections::BTreeMap;
use std::io::Write;

use super::statistics::{Interval, mean_interval};
use super::tables::{text_cell, write_table};
use crate::simulation::UserSummary;
use crate::workload::Workload;

/// Results of the users of a scenario under some seeds.
#[derive(Debug)]
pub struct Users<'a> {
    workload: &'a Workload,
    rows: Vec<(u64, UserSummary)>,
}

/// Results of one user in one workload, over the seeds under which such a job was done.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct UserMeans<'a> {
    /// Number of the user.
    pub user: u32,
    /// Name of the workload.
    pub workload: &'a str,
    /// Mean time from the arrival of a job to its end, in seconds.
    pub response_s: Interval,
    /// Mean slowdown.
    pub slowdown: Interval,
}

impl<'a> Users<'a> {
    pub(super) fn new(workload: &'a Workload) -> Self {
        Self { workload, rows: Vec::new() }
    }

    pub(super) fn add(&mut self, seed: u64, users: Vec<UserSummary>) {
        self.rows.extend(users.into_iter().map(|user| (seed, user)));
    }

    /// Returns the seed, the name of the workload and the results, for each user with a job in that workload.
    pub fn rows(&self) -> impl Iterator<Item = (u64, &'a str, &UserSummary)> {
        self.rows.iter().map(|(seed, it)| (*seed, self.workload.name(it.part), it))
    }

    /// Returns the means over the seeds, by user and then by workload.
    pub fn means(&self) -> Vec<UserMeans<'a>> {
        let mut groups = BTreeMap::<_, Vec<&UserSummary>>::new();
        for (_, row) in &self.rows {
            groups.entry((row.user, row.part)).or_default().push(row);
        }
        let means = groups.into_iter().map(|((user, part), rows)| {
            let interval = |of: fn(&UserSummary) -> f64| {
                let values = rows.iter().map(|row| of(row)).filter(|value| !value.is_nan());
                mean_interval(&Vec::from_iter(values))
            };
            UserMeans {
                user,
                workload: self.workload.name(part),
                response_s: interval(|row| row.response_mean_s),
                slowdown: interval(|row| row.slowdown_mean),
            }
        });
        means.collect()
    }

    /// Writes [the rows](Self::rows) as a CSV table.
    pub fn write(&self, out: impl Write) -> csv::Result<()> {
        let head = [
            "seed",
            "user",
            "workload",
            "jobs",
            "unfinished_jobs",
            "response_mean_s",
            "slowdown_mean",
            "slowdown_max",
        ];
        let rows = self.rows().map(|(seed, name, it)| {
            let times = (it.response_mean_s, it.slowdown_mean, it.slowdown_max);
            (seed, it.user, text_cell(name), it.jobs, it.unfinished_jobs, times)
        });
        write_table(out, &head, rows)
    }
}
