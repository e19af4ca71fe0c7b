//! Batch jobs from an SWF log or a Batsim workload.
//!
//! Each job is one task without data, which occupies its cores on any number of hosts at once and
//! runs at the speed of the slowest.

mod batsim;
mod profiles;
mod swf;

use std::path::Path;

use self::profiles::{Profiles, Timer};
use super::{Builder, Demand, Spec};
use crate::config::{ConfigError, Section};
use crate::input::moment::{UNIX_MIN_S, start_note};
use crate::input::{Format, Notes, SECONDS_MAX, read_lossy};
use crate::kernel::{Distribution, SimTime};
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
    profiles: Profiles,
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
    /// Position of its profile, if that has delays or communication, which do not scale with speed.
    profile: Option<usize>,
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
        let origin_s = found.jobs[0].submit_s;
        if origin_s >= UNIX_MIN_S {
            found.jobs.iter_mut().for_each(|job| job.submit_s -= origin_s);
            notes.add(start_note(origin_s));
        }
        if let Some(job) = found.jobs.iter().find(|job| job.submit_s > SECONDS_MAX) {
            return Err(format!(
                "job {} arrives more than {SECONDS_MAX:e} s after the start; either all submit times \
                 or none must be Unix times",
                job.id
            ));
        }
        for job in found.jobs.iter().filter(|job| job.demand.requested_s.is_none()) {
            notes.count(
                "jobs without a requested time request their run time",
                format_args!("job {}", job.id),
            );
        }
        Ok(found)
    }

    /// Checks that all jobs can run on a platform, and adapts those that do not only compute.
    pub(super) fn fit(&mut self, platform: &mut Platform, notes: &mut Notes) -> Result<(), String> {
        let (cores, groups) = (platform.cores(), &mut platform.groups);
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
        let has_profiles = speeds.iter().any(Option::is_some);
        if self.jobs.iter().all(|job| job.is_delay) {
            if has_profiles || groups.iter().any(|group| group.speed != unit) {
                notes.add("all jobs are delays, on which the speeds of hosts have no effect");
            }
            groups.iter_mut().for_each(|group| group.speed = unit);
            speeds.clear();
            return Ok(());
        }
        let is_common = !has_profiles && groups.iter().all(|group| group.speed == groups[0].speed);
        let speed = match groups[0].speed {
            Distribution::Constant(speed) if is_common && speed > 0.0 => Some(speed),
            _ => None,
        };
        self.add_waits(platform, speed, notes)
    }

    /// Converts delays and communication into the work that takes as long at the speed of all hosts.
    fn add_waits(
        &mut self,
        platform: &Platform,
        speed: Option<f64>,
        notes: &mut Notes,
    ) -> Result<(), String> {
        let mut timer = None;
        for job in &mut self.jobs {
            let Some(profile) = job.profile else { continue };
            let timer = timer.get_or_insert_with(|| Timer::on(platform, speed.unwrap_or(1.0)));
            let wrong = |problem: &str| format!("job {}: {problem}", job.id);
            let cost = timer.cost(&self.profiles, (profile, 0), job.demand.cores);
            let cost = cost.map_err(|problem| wrong(&problem))?;
            if cost.communicates {
                let what = match cost.network_s {
                    0.0 => "communication inside jobs takes no time on this platform",
                    _ => {
                        "communication inside jobs takes as long as between the first hosts, on an idle network"
                    }
                };
                notes.count(what, format_args!("job {}", job.id));
            }
            let wait_s = if job.is_delay { job.work_s } else { cost.delay_s + cost.network_s };
            if wait_s > SECONDS_MAX {
                return Err(wrong(&format!("it takes more than {SECONDS_MAX:e} s")));
            }
            if wait_s > 0.0 {
                let unequal = "beside computations, delays and communication are supported only on \
                               hosts of one constant speed";
                job.work_s = cost.work_s + wait_s * speed.ok_or_else(|| wrong(unequal))?;
            }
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
            builder.job(SimTime::from_seconds(job.submit_s), job.user);
            let task =
                builder.task(Spec { class: &job.class, work_s: job.work_s, memory: 0 }, &[], &[]);
            builder.name(task, &job.id);
            builder.demand(task, job.demand);
        }
    }
}
