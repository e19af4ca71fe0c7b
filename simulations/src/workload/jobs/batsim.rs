//! Workloads of Batsim, in JSON.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::Value;

use super::profiles::{Declared, Profiles, Timer, name};
use super::{BatchJob, Demand, Jobs};
use crate::input::moment::UNIX_MAX_S;
use crate::input::{Notes, SECONDS_MAX, ensure_room, parse_json};

/// Memory for a job or a profile beside the letters of its names, in bytes.
const ITEM_BYTES: usize = 300;

#[derive(Deserialize)]
struct WorkloadFile {
    nb_res: Option<f64>,
    jobs: Vec<Job>,
    profiles: Declared,
}

#[derive(Deserialize)]
struct Job {
    id: Value,
    subtime: f64,
    walltime: Option<f64>,
    res: f64,
    profile: Value,
    #[serde(flatten)]
    others: BTreeMap<String, IgnoredAny>,
}

pub(super) fn parse(text: &str, notes: &mut Notes) -> Result<Jobs, String> {
    let file: WorkloadFile = parse_json(text.as_bytes())?;
    // A number of two letters in a list takes eight bytes.
    ensure_room((ITEM_BYTES * (file.jobs.len() + file.profiles.len()) + 8 * text.len()) as u64)?;
    let (mut profiles, mut timer) = (Profiles::default(), Timer::default());
    let read = |job: &Job| {
        let id = name(&job.id)?;
        read_job((&id, job), (&file.profiles, &mut profiles), &mut timer, notes)
            .map_err(|problem| format!("job {id}: {problem}"))
    };
    let jobs = file.jobs.iter().map(read).collect::<Result<_, _>>()?;
    let processors = file.nb_res.map(|count| count as u64);
    Ok(Jobs { jobs, processors, counts_hosts: true, profiles })
}

fn read_job(
    (id, job): (&str, &Job),
    (declared, profiles): (&Declared, &mut Profiles),
    timer: &mut Timer,
    notes: &mut Notes,
) -> Result<BatchJob, String> {
    job.others.keys().for_each(|field| notes.ignore(field));
    let class = name(&job.profile)?;
    if job.res < 1.0 || job.res.fract() != 0.0 {
        return Err(format!("res is {}, not a whole number above 0", job.res));
    }
    let (profile, cores) = (profiles.read(declared, (&class, 0), notes)?, job.res as u32);
    let cost = timer.cost(profiles, (profile, 0), cores)?;
    let is_delay = cost.delay_s > 0.0 && cost.work_s == 0.0 && !cost.communicates;
    let requested_s = job.walltime.filter(|&walltime| walltime > 0.0);
    let delay_s = cost.delay_s.min(requested_s.unwrap_or(f64::INFINITY));
    if delay_s < cost.delay_s {
        notes.count("jobs end at their walltime", format_args!("job {id}"));
    }
    let work_s = delay_s + cost.work_s;
    for (time, max) in [(job.subtime, UNIX_MAX_S), (work_s, SECONDS_MAX)] {
        if !(0.0..=max).contains(&time) {
            return Err(format!("the time {time} s is not from 0 to {max:e}"));
        }
    }
    Ok(BatchJob {
        id: id.to_owned(),
        class,
        user: 0,
        submit_s: job.subtime,
        work_s,
        is_delay,
        profile: (cost.delay_s > 0.0 || cost.communicates).then_some(profile),
        demand: Demand { cores, requested_s },
    })
}
