//! Profiles of Batsim: what its jobs do, and the time that this takes.

use std::collections::BTreeMap;

use foldhash::HashMap;
use serde_json::{Map, Value};

use crate::input::{Meter, Notes};
use crate::limits::{EXCHANGE_PROCESSES_MAX, NESTING_MAX};
use crate::network::{Exchange, Topology};
use crate::platform::{HostId, Hosts, Platform, UNIT_FLOPS};

/// Profiles of a file, by name.
pub(super) type Declared = BTreeMap<String, Map<String, Value>>;

/// Profiles that jobs use.
#[derive(Debug, Default)]
pub(super) struct Profiles {
    all: Vec<Profile>,
    positions: BTreeMap<String, usize>,
}

#[derive(Debug)]
enum Profile {
    Delay(f64),
    /// Operations of each process, and bytes from each process to each other.
    Homogeneous {
        cpu: f64,
        com: f64,
        spread: Spread,
    },
    /// Operations of the busiest process, and bytes by sender and receiver.
    Matrix {
        processes: usize,
        cpu: f64,
        com: Vec<f64>,
    },
    Sequence {
        times: f64,
        parts: Vec<usize>,
    },
}

/// Parts of a job among which the amounts of a homogeneous profile are divided.
#[derive(Clone, Copy, Debug)]
enum Spread {
    None,
    Processes,
    /// Operations among the processes, and bytes among their pairs.
    Pairs,
}

/// Time of a job.
#[derive(Clone, Copy, Default)]
pub(super) struct Cost {
    /// Seconds of delays.
    pub(super) delay_s: f64,
    /// Seconds of computations on hosts of speed 1.
    pub(super) work_s: f64,
    /// Seconds by which communication prolongs the computations.
    pub(super) network_s: f64,
    pub(super) communicates: bool,
}

const KNOWN: [&str; 8] =
    ["type", "delay", "cpu", "com", "seq", "repeat", "nb", "generation_strategy"];

/// Returns an id, which may be a number or a text.
pub(super) fn name(id: &Value) -> Result<String, String> {
    match id {
        Value::String(text) => Ok(text.clone()),
        Value::Number(number) => Ok(number.to_string()),
        _ => Err("an id is neither a text nor a number".to_owned()),
    }
}

impl Profiles {
    /// Returns the position of a profile, which it reads on its first use.
    pub(super) fn read(
        &mut self,
        declared: &Declared,
        (name, depth): (&str, usize),
        notes: &mut Notes,
    ) -> Result<usize, String> {
        if let Some(&known) = self.positions.get(name) {
            return Ok(known);
        }
        let fields = declared.get(name).ok_or_else(|| format!("profile {name} is missing"))?;
        fields
            .keys()
            .filter(|key| !KNOWN.contains(&key.as_str()))
            .for_each(|key| notes.ignore(key));
        let wrong = |problem: &str| format!("profile {name}: {problem}");
        let amount = |key: &str, value: Option<&Value>| {
            let number = value.and_then(Value::as_f64).filter(|&number| number >= 0.0);
            number.ok_or_else(|| wrong(&format!("{key} is missing, or not a number from 0")))
        };
        let number = |key| amount(key, fields.get(key));
        let list = |key| {
            let list = fields.get(key).and_then(Value::as_array);
            list.ok_or_else(|| wrong(&format!("{key} is missing, or not a list")))
        };
        let numbers = |key| {
            list(key)?.iter().map(|it| amount(key, Some(it))).collect::<Result<Vec<f64>, _>>()
        };
        let text = |key| fields.get(key).and_then(Value::as_str);
        let homogeneous = |spread| {
            Ok::<_, String>(Profile::Homogeneous {
                cpu: number("cpu")?,
                com: number("com")?,
                spread,
            })
        };
        let profile = match text("type").ok_or_else(|| wrong("type is missing"))? {
            "delay" | "DelayProfile" => Profile::Delay(number("delay")?),
            "parallel_homogeneous_total" | "msg_par_hg_tot" => homogeneous(Spread::Processes)?,
            "parallel_homogeneous"
            | "msg_par_hg"
            | "ptask_homogeneous"
            | "ParallelTaskHomogeneousProfile" => {
                let strategy = text("generation_strategy").unwrap_or("").to_lowercase();
                homogeneous(if strategy.contains("spread") { Spread::Pairs } else { Spread::None })?
            }
            "parallel" | "msg_par" | "ptask" | "ParallelTaskProfile" => {
                let (cpu, com) = (numbers("cpu")?, numbers("com")?);
                if com.len() != cpu.len().saturating_mul(cpu.len()) {
                    return Err(wrong("com has not one number for each pair of those in cpu"));
                }
                let com = if com.iter().any(|&bytes| bytes > 0.0) { com } else { Vec::new() };
                Profile::Matrix {
                    processes: cpu.len(),
                    cpu: cpu.into_iter().fold(0.0, f64::max),
                    com,
                }
            }
            "composed" | "sequential_composition" | "SequentialCompositionProfile" => {
                if depth >= NESTING_MAX {
                    return Err(wrong(TOO_DEEP));
                }
                let count = ["repeat", "nb"].into_iter().find(|key| fields.contains_key(*key));
                let part = |part| self.read(declared, (&self::name(part)?, depth + 1), notes);
                let parts = list("seq")?.iter().map(part).collect::<Result<_, _>>()?;
                Profile::Sequence { times: count.map_or(Ok(1.0), number)?, parts }
            }
            kind => {
                return Err(wrong(&format!(
                    "the type {kind} is not supported, only delays, parallel tasks and sequences"
                )));
            }
        };
        self.all.push(profile);
        self.positions.insert(name.to_owned(), self.all.len() - 1);
        Ok(self.all.len() - 1)
    }
}

const TOO_DEEP: &str = "the sequence contains itself, or too many others inside each other";

/// Calculator of the times of jobs.
#[derive(Default)]
pub(super) struct Timer {
    /// `None` if communication takes no time.
    network: Option<Network>,
    /// Costs by profile and number of processes.
    costs: HashMap<(usize, u32), Cost>,
    meter: Meter,
}

/// Idle network, on whose first cores the processes of a job run.
struct Network {
    topology: Topology,
    hosts: Hosts,
    /// Speed of all hosts.
    speed: f64,
    /// Host of each core.
    places: Vec<HostId>,
    /// One byte between all pairs of the first processes, and its latency and time for each number
    /// of processes so far.
    all_pairs: (Exchange, Vec<(f64, f64)>),
}

impl Timer {
    /// Creates a calculator for a platform whose hosts all have this speed.
    pub(super) fn on(platform: &Platform, speed: f64) -> Self {
        let hosts = Hosts::new(platform, 0);
        let topology = Topology::new(platform, &hosts);
        let cores = |host| std::iter::repeat_n(host, hosts.group(platform, host).cores as usize);
        let places = hosts.ids().flat_map(cores);
        let places = places.take(EXCHANGE_PROCESSES_MAX).collect();
        let network = Network { topology, hosts, speed, places, all_pairs: Default::default() };
        Self { network: Some(network).filter(|it| !it.topology.is_instant()), ..Self::default() }
    }

    /// Returns the cost of a profile for a number of processes.
    pub(super) fn cost(
        &mut self,
        profiles: &Profiles,
        (profile, depth): (usize, usize),
        processes: u32,
    ) -> Result<Cost, String> {
        if let Some(&known) = self.costs.get(&(profile, processes)) {
            return Ok(known);
        }
        let count = f64::from(processes);
        let cost = match profiles.all[profile] {
            Profile::Delay(delay_s) => Cost { delay_s, ..Cost::default() },
            Profile::Homogeneous { cpu, com, spread } => {
                let (cpu, com) = match spread {
                    Spread::None => (cpu, com),
                    Spread::Processes => (cpu / count, com / count),
                    Spread::Pairs => (cpu / count, com / (count * (count - 1.0))),
                };
                self.parallel(cpu, com > 0.0 && processes > 1, |network| {
                    let (latency_s, byte_s) = network.all_pairs(processes as usize)?;
                    Ok((latency_s, com * byte_s))
                })?
            }
            Profile::Matrix { processes: size, .. } if size != processes as usize => {
                return Err(format!(
                    "res is {processes}, and its profile has {size} numbers in cpu"
                ));
            }
            Profile::Matrix { processes, cpu, ref com } => {
                self.parallel(cpu, !com.is_empty(), |network| network.matrix(processes, com))?
            }
            Profile::Sequence { .. } if depth >= NESTING_MAX => return Err(TOO_DEEP.to_owned()),
            Profile::Sequence { times, ref parts } => {
                let mut sum = Cost::default();
                for &part in parts {
                    let part = self.cost(profiles, (part, depth + 1), processes)?;
                    sum.delay_s += times * part.delay_s;
                    sum.work_s += times * part.work_s;
                    sum.network_s += times * part.network_s;
                    sum.communicates |= part.communicates;
                }
                sum
            }
        };
        self.meter.advance(1)?;
        self.costs.insert((profile, processes), cost);
        Ok(cost)
    }

    /// Returns the cost of processes that compute while they communicate. `exchange` returns the
    /// latency of the communication, and its further seconds.
    fn parallel(
        &mut self,
        operations: f64,
        communicates: bool,
        exchange: impl FnOnce(&mut Network) -> Result<(f64, f64), String>,
    ) -> Result<Cost, String> {
        let mut cost = Cost { work_s: operations / UNIT_FLOPS, communicates, ..Cost::default() };
        if let Some(network) = self.network.as_mut().filter(|_| communicates) {
            let (latency_s, busy_s) = exchange(network)?;
            cost.network_s = latency_s + (busy_s - cost.work_s / network.speed).max(0.0);
        }
        Ok(cost)
    }
}

impl Network {
    fn ensure_places(&self, processes: usize) -> Result<(), String> {
        if processes <= self.places.len() {
            return Ok(());
        }
        Err(format!("more than {EXCHANGE_PROCESSES_MAX} processes communicate"))
    }

    fn all_pairs(&mut self, processes: usize) -> Result<(f64, f64), String> {
        self.ensure_places(processes)?;
        let (exchange, times) = &mut self.all_pairs;
        for (at, &new) in self.places.iter().enumerate().take(processes).skip(times.len()) {
            for &other in &self.places[..at] {
                exchange.add((&self.topology, &self.hosts), new, other, 1.0)?;
                exchange.add((&self.topology, &self.hosts), other, new, 1.0)?;
            }
            times.push((exchange.latency_s, exchange.busy_s));
        }
        Ok(times[processes - 1])
    }

    fn matrix(&self, processes: usize, amounts: &[f64]) -> Result<(f64, f64), String> {
        self.ensure_places(processes)?;
        let mut exchange = Exchange::default();
        for (at, &bytes) in amounts.iter().enumerate().filter(|(_, bytes)| **bytes > 0.0) {
            let (from, to) = (self.places[at / processes], self.places[at % processes]);
            exchange.add((&self.topology, &self.hosts), from, to, bytes)?;
        }
        Ok((exchange.latency_s, exchange.busy_s))
    }
}
