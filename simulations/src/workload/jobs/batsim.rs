//! Workloads of Batsim, in JSON: delays, homogeneous computations without communication, and
//! sequences of either.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::Value;

use super::{BatchJob, Demand, Jobs};
use crate::input::{Notes, SECONDS_MAX};
use crate::limits::NESTING_MAX;
use crate::platform::UNIT_FLOPS;

#[derive(Deserialize)]
struct WorkloadFile {
    nb_res: Option<f64>,
    jobs: Vec<Job>,
    profiles: BTreeMap<String, Profile>,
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

#[derive(Deserialize)]
struct Profile {
    #[serde(rename = "type")]
    kind: String,
    #[serde(flatten)]
    fields: BTreeMap<String, Value>,
}

/// Seconds of a profile on hosts of speed 1.
#[derive(Clone, Copy, Default)]
struct Cost {
    delay_s: f64,
    /// Work of each host.
    each_s: f64,
    /// Work that the hosts divide.
    total_s: f64,
}

/// Profiles, with the costs of those that were used.
struct Profiles<'a> {
    all: &'a BTreeMap<String, Profile>,
    costs: BTreeMap<String, Cost>,
}

/// Returns an id, which may be a number or a text.
fn name(id: &Value) -> String {
    id.as_str().map_or_else(|| id.to_string(), str::to_owned)
}

pub(super) fn parse(text: &str, notes: &mut Notes) -> Result<Jobs, String> {
    let file: WorkloadFile = serde_json::from_str(text).map_err(|e| e.to_string())?;
    let mut profiles = Profiles { all: &file.profiles, costs: BTreeMap::new() };
    let read = |job: &Job| {
        read_job(job, &mut profiles, notes)
            .map_err(|problem| format!("job {}: {problem}", name(&job.id)))
    };
    let jobs = file.jobs.iter().map(read).collect::<Result<_, _>>()?;
    Ok(Jobs { jobs, processors: file.nb_res.map(|count| count as u64), counts_hosts: true })
}

fn read_job(job: &Job, profiles: &mut Profiles<'_>, notes: &mut Notes) -> Result<BatchJob, String> {
    job.others.keys().for_each(|field| notes.ignore(field));
    let (id, class) = (name(&job.id), name(&job.profile));
    if job.res < 1.0 || job.res.fract() != 0.0 {
        return Err(format!("res is {}, not a whole number above 0", job.res));
    }
    let cost = profiles.cost(&class, 0, notes)?;
    let computing_s = cost.each_s + cost.total_s / job.res;
    if cost.delay_s > 0.0 && computing_s > 0.0 {
        return Err(format!(
            "profile {class}: a sequence of delays and computations is not supported"
        ));
    }
    let requested_s = job.walltime.filter(|&walltime| walltime > 0.0);
    let delay_s = cost.delay_s.min(requested_s.unwrap_or(f64::INFINITY));
    if delay_s < cost.delay_s {
        notes.count("jobs end at their walltime", format_args!("job {id}"));
    }
    let work_s = delay_s + computing_s;
    if let Some(time) =
        [job.subtime, work_s].iter().find(|time| !(0.0..=SECONDS_MAX).contains(time))
    {
        return Err(format!("the time {time} s is not from 0 to {SECONDS_MAX:e}"));
    }
    let (demand, is_delay) = (Demand { cores: job.res as u32, requested_s }, delay_s > 0.0);
    Ok(BatchJob { id, class, user: 0, submit_s: job.subtime, work_s, is_delay, demand })
}

impl Profiles<'_> {
    fn cost(&mut self, name: &str, depth: usize, notes: &mut Notes) -> Result<Cost, String> {
        if let Some(&known) = self.costs.get(name) {
            return Ok(known);
        }
        let Profile { kind, fields } =
            self.all.get(name).ok_or_else(|| format!("profile {name} is missing"))?;
        let wrong = |problem: &str| format!("profile {name}: {problem}");
        let number = |key: &str| {
            let number = fields.get(key).and_then(Value::as_f64).filter(|&number| number >= 0.0);
            number.ok_or_else(|| wrong(&format!("{key} is missing, or not a number from 0")))
        };
        let known = ["delay", "cpu", "com", "seq", "repeat", "nb", "generation_strategy"];
        fields
            .keys()
            .filter(|key| !known.contains(&key.as_str()))
            .for_each(|key| notes.ignore(key));
        let cost = match kind.as_str() {
            "delay" | "DelayProfile" => Cost { delay_s: number("delay")?, ..Cost::default() },
            "parallel_homogeneous"
            | "parallel_homogeneous_total"
            | "msg_par_hg"
            | "msg_par_hg_tot"
            | "ptask_homogeneous"
            | "ParallelTaskHomogeneousProfile" => {
                if number("com")? > 0.0 {
                    return Err(wrong("communication inside a job (com above 0) is not supported"));
                }
                let strategy =
                    fields.get("generation_strategy").and_then(Value::as_str).unwrap_or("");
                let work_s = number("cpu")? / UNIT_FLOPS;
                if kind.contains("_tot") || strategy.to_lowercase().contains("spread") {
                    Cost { total_s: work_s, ..Cost::default() }
                } else {
                    Cost { each_s: work_s, ..Cost::default() }
                }
            }
            "composed" | "sequential_composition" | "SequentialCompositionProfile" => {
                if depth >= NESTING_MAX {
                    return Err(wrong(
                        "the sequence contains itself, or too many others inside each other",
                    ));
                }
                let count = ["repeat", "nb"].into_iter().find(|key| fields.contains_key(*key));
                let times = count.map_or(Ok(1.0), number)?;
                let parts = fields
                    .get("seq")
                    .and_then(Value::as_array)
                    .ok_or_else(|| wrong("seq is missing"))?;
                let mut sum = Cost::default();
                for part in parts {
                    let part = self.cost(&self::name(part), depth + 1, notes)?;
                    sum.delay_s += times * part.delay_s;
                    sum.each_s += times * part.each_s;
                    sum.total_s += times * part.total_s;
                }
                sum
            }
            _ => {
                return Err(wrong(&format!(
                    "the type {kind} is not supported, only delays, homogeneous computations and sequences"
                )));
            }
        };
        self.costs.insert(name.to_owned(), cost);
        Ok(cost)
    }
}
