//! Batch jobs from an SWF log or a Batsim workload.
//!
//! Each job is one task without data, which occupies its cores on any number of hosts at once and
//! runs at the speed of the slowest.

mod batsim;
mod swf;

use std::path::Path;

use super::{Builder, Demand, Spec};
use crate::config::{ConfigError, Section};
use crate::input::{Format, Notes, read_lossy};
use crate::kernel::{Distribution, SimDuration, SimTime};
use crate::limits::INPUT_BYTES_MAX;
use crate::platform::Platform;

/// Workload of `kind = "jobs"`.
#[derive(Debug, Default)]
pub(super) struct Jobs {
    /// In the order of their arrival.
    jobs: Vec<BatchJob>,
    /// Number of processors of the machine for which the file was made.
    processors: Option<u64>,
    /// True if the file counts whole hosts.
    counts_hosts: bool,
}

#[derive(Debug)]
struct BatchJob {
    id: String,
    class: String,
    user: u32,
    submit_s: f64,
    work_s: f64,
    /// True if the job takes `work_s` at any speed.
    is_delay: bool,
    demand: Demand,
}

impl Jobs {
    pub(super) fn read(section: &Section<'_>) -> Result<Self, ConfigError> {
        if section.has("arrivals") {
            return Err(section.wrong(
                "arrivals",
                "the file has the arrivals",
                "only with other kinds",
            ));
        }
        let allowed = "the path of an SWF log or a Batsim workload";
        // The comments of old logs are in all kinds of encodings.
        let read =
            |path: &Path, notes: &mut _| Self::parse(&read_lossy(path, INPUT_BYTES_MAX)?, notes);
        section.need("file", section.load("file", allowed, read)?, allowed)
    }

    fn parse(text: &str, notes: &mut Notes) -> Result<Self, String> {
        let mut found = match Format::of(text) {
            Format::Batsim => batsim::parse(text, notes)?,
            Format::Swf | Format::Unknown => swf::parse(text, notes)?,
            other => return Err(other.misplaced()),
        };
        if found.jobs.is_empty() {
            return Err("the file has no job with a submit time, a run time and processors".into());
        }
        found.jobs.sort_by(|a, b| a.submit_s.total_cmp(&b.submit_s));
        for job in found.jobs.iter().filter(|job| job.demand.requested_s.is_none()) {
            notes.count(
                "jobs without a requested time request their run time",
                format_args!("job {}", job.id),
            );
        }
        Ok(found)
    }

    /// Checks that all jobs can run on a platform, and removes the speeds that delays do not have.
    pub(super) fn fit(&self, platform: &mut Platform, notes: &mut Notes) -> Result<(), String> {
        let groups = &mut platform.groups;
        let cores: u64 =
            groups.iter().map(|group| u64::from(group.count) * u64::from(group.cores)).sum();
        if let Some(job) = self.jobs.iter().find(|job| u64::from(job.demand.cores) > cores) {
            return Err(format!(
                "job {} needs {} cores, and all hosts have {cores}",
                job.id, job.demand.cores
            ));
        }
        if let Some(processors) = self.processors.filter(|&processors| processors != cores) {
            notes.add(format!(
                "the file was made for {processors} processors, and the hosts have {cores} cores"
            ));
        }
        if self.counts_hosts && groups.iter().any(|group| group.cores > 1) {
            notes.add("res counts cores here, and whole hosts in Batsim");
        }
        let unit = Distribution::Constant(1.0);
        let speeds = &mut platform.simgrid.speeds;
        let has_speeds =
            groups.iter().any(|group| group.speed != unit) || speeds.iter().any(Option::is_some);
        if has_speeds && self.jobs.iter().any(|job| job.is_delay) {
            if !self.jobs.iter().all(|job| job.is_delay) {
                return Err(
                    "delays beside computing profiles are supported only on hosts of speed 1"
                        .into(),
                );
            }
            notes.add("all jobs are delays, on which the speeds of hosts have no effect");
            groups.iter_mut().for_each(|group| group.speed = unit);
            speeds.clear();
        }
        Ok(())
    }

    /// Returns the number of jobs.
    pub(super) fn len(&self) -> usize {
        self.jobs.len()
    }

    /// Returns the time of the last arrival, in seconds.
    pub(super) fn last_arrival_s(&self) -> f64 {
        self.jobs.last().map_or(0.0, |job| job.submit_s)
    }

    pub(super) fn generate(&self, builder: &mut Builder) {
        builder.mark_batch();
        for job in &self.jobs {
            builder.job(SimTime::ZERO + SimDuration::from_seconds(job.submit_s), job.user);
            let task =
                builder.task(Spec { class: &job.class, work_s: job.work_s, memory: 0 }, &[], &[]);
            builder.name(task, &job.id);
            builder.demand(task, job.demand);
        }
    }
}
