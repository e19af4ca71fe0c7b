//! Estimates the time that this machine alone would have needed, without other members and without stored results.
//!
//! The cost of a step is its processor time, which does not grow when it has to share a core. Two measurements correct
//! that, and are remembered for sessions in which nothing runs here:
//!
//! - A tool *waits* as far as its runs on this machine took longer than that while a core was idle, or many
//!   times longer.
//! - A member has another *speed* if its runs of a tool differ significantly from those on this machine (Student's t on
//!   the logarithms of the times).
//!
//! Each cost is divided by the number of steps that could have run beside it here. All else takes as long as it did.

use std::collections::BTreeMap;

use mesh_protocol::thunk::Usage;
use mesh_protocol::time::Span;
use serde::{Deserialize, Serialize};

use super::Setting;
use super::elapsed::Parts;
use super::runs::Run;

/// Maximum number of tools, and of members, that are told apart.
const NAMES_MAX: usize = 200;

/// Ratio of run time to processor time above which the latter says little about a step.
const MOSTLY_WAITS: f64 = 4.0;

/// Ratio of run time to processor time that no competition for a core explains.
const ASLEEP: u64 = 50;

/// Value of t from which two machines differ. It is high, because steps are not placed at random.
const SIGNIFICANT: f64 = 4.0;

/// Number of runs on each of two machines before the other one counts as faster, and the largest such factor.
const FASTER_RUNS_MIN: f64 = 5.0;
const FASTER_MAX: f64 = 4.0;

/// Seconds that the runs of a tool must have taken here before they show how long it waits.
const SAMPLE_MIN_S: f64 = 0.2;

/// Measurements that outlast a session.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Speeds {
    /// Ratio of run time to processor time on this machine, by tool.
    stretches: BTreeMap<String, f64>,
    /// Ratio of a step's time on this machine to that on a member, by its id.
    members: BTreeMap<String, f64>,
}

/// The time that this machine alone would have needed.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Alone {
    pub(crate) time: Span,
    /// Cost of the longest step.
    pub(crate) longest: Span,
    /// True if steps of a tool that has never run here took much longer than their processor time.
    pub(crate) is_lower_bound: bool,
    /// Time by which the runs on each other member exceeded their costs.
    pub(crate) delays: BTreeMap<String, Span>,
}

/// Times of some steps, in seconds.
#[derive(Clone, Copy, Debug, Default)]
struct Sample {
    count: f64,
    sum: f64,
    /// Sum of each time divided by the width of its step.
    spread: f64,
    longest: f64,
    logs: f64,
    squared_logs: f64,
}

impl Sample {
    fn add(&mut self, time: Span, width: f64) {
        let time = seconds(time);
        let log = time.max(1e-3).ln();
        self.count += 1.0;
        self.sum += time;
        self.spread += time / width;
        self.longest = self.longest.max(time);
        self.logs += log;
        self.squared_logs += log * log;
    }

    /// Returns the factor from the times of a member to these; `None` if there are too few.
    fn factor_for(&self, member: &Self) -> Option<f64> {
        let freedom = self.count + member.count - 2.0;
        let fewest = self.count.min(member.count);
        (freedom >= 2.0 && fewest > 0.0).then_some(())?;
        let scatter = |it: &Self| (it.squared_logs - it.logs * it.logs / it.count).max(0.0);
        let variance =
            (scatter(self) + scatter(member)) / freedom * (1.0 / self.count + 1.0 / member.count);
        let difference = self.logs / self.count - member.logs / member.count;
        let most = if fewest >= FASTER_RUNS_MIN { FASTER_MAX } else { 1.0 };
        Some(if difference.abs() > SIGNIFICANT * variance.sqrt() {
            difference.exp().min(most)
        } else {
            1.0
        })
    }
}

#[derive(Clone, Copy, Debug, Default)]
struct Steps {
    cpu: Sample,
    wall: Sample,
}

impl Steps {
    fn add(&mut self, usage: Usage, width: f64) {
        self.cpu.add(usage.cpu_time, width);
        self.wall.add(usage.wall_time, width);
    }

    /// Returns the times that describe steps with this stretch, and the factor from these to their costs.
    fn measure(&self, stretch: f64) -> (&Sample, f64) {
        if stretch > MOSTLY_WAITS || self.cpu.sum * stretch >= self.wall.sum {
            (&self.wall, 1.0)
        } else {
            (&self.cpu, stretch)
        }
    }
}

/// The steps of one tool. Those of others are by their executors.
#[derive(Debug, Default)]
struct Tool {
    /// Runs on this machine, without the time in which they waited for a core.
    here: Steps,
    elsewhere: BTreeMap<String, Steps>,
    reused: BTreeMap<String, Steps>,
}

impl Tool {
    fn calibrate(&self, name: &str, speeds: &mut Speeds) {
        let Steps { cpu, wall } = &self.here;
        if wall.sum < SAMPLE_MIN_S {
            return;
        }
        let stretch = wall.sum / cpu.sum.max(1e-3);
        remember(&mut speeds.stretches, name, stretch);
        for (member, steps) in &self.elsewhere {
            let factor = if stretch > MOSTLY_WAITS {
                wall.factor_for(&steps.wall)
            } else {
                cpu.factor_for(&steps.cpu)
            };
            factor.into_iter().for_each(|factor| remember(&mut speeds.members, member, factor));
        }
    }
}

pub(super) struct Costs {
    cores: f64,
    /// Name that takes the place of all tools.
    kind: Option<String>,
    slots: u64,
    tools: BTreeMap<String, Tool>,
    /// Time of local calls beside other steps. The rest of it is a part of the scripts.
    local: Span,
    /// Time of all runs, and of their programs alone.
    runs: Span,
    programs: Span,
}

impl Costs {
    pub(super) fn new(Setting { cores, slots, jobs, kind, .. }: Setting) -> Self {
        // A make without -j counts as one with a job for each slot.
        let slots = jobs.filter(|jobs| *jobs > 1).map_or(slots, |jobs| jobs.min(slots));
        Self {
            cores: cores.max(1).into(),
            kind: kind.map(|it| format!("#{it:x}")),
            slots: slots.max(1).into(),
            tools: BTreeMap::new(),
            local: Span::ZERO,
            runs: Span::ZERO,
            programs: Span::ZERO,
        }
    }

    pub(super) fn add_run(&mut self, run: &Run, usage: Usage) {
        let width = run.width.clamp(1, self.slots) as f64;
        let tool = named(&mut self.tools, self.kind.as_deref().unwrap_or(&run.tool));
        // A member may report anything.
        let wall_time = usage.wall_time.min(run.length());
        self.runs += run.length();
        self.programs += wall_time;
        match run.member() {
            Some(member) => {
                named(&mut tool.elsewhere, &member).add(Usage { wall_time, ..usage }, width)
            }
            None if wall_time > usage.cpu_time.saturating_mul(ASLEEP) => {
                tool.here.add(Usage { wall_time, ..usage }, width)
            }
            None => tool
                .here
                .add(Usage { wall_time: wall_time.min(usage.cpu_time + run.idle), ..usage }, width),
        }
    }

    pub(super) fn add_reuse(&mut self, tool: &str, executor: &str, usage: Usage) {
        named(&mut named(&mut self.tools, self.kind.as_deref().unwrap_or(tool)).reused, executor)
            .add(usage, self.slots as f64);
    }

    /// Adds a period in which this many local calls ran beside other steps.
    pub(super) fn add_local_calls(&mut self, length: Span, calls: u64) {
        self.local += length.saturating_mul(calls.min(self.slots));
    }

    /// Returns the seconds that the steps which ran here would have taken without mesh.
    fn own_share(&self, parts: Parts) -> f64 {
        if self.tools.values().all(|tool| tool.elsewhere.is_empty()) {
            // This machine was alone, so whatever has slowed its programs down would have done so too.
            return seconds(parts.runs) * seconds(self.programs) / seconds(self.runs).max(1e-6);
        }
        seconds(self.local / self.slots)
            + self.tools.values().map(|tool| tool.here.wall.spread).sum::<f64>()
    }

    /// Returns the estimate for a session whose elapsed time has these parts.
    pub(super) fn alone(&self, parts: Parts, speeds: &mut Speeds) -> Alone {
        // The tool with the most runs here has the last word on a member.
        let mut tools = Vec::from_iter(&self.tools);
        tools.sort_by(|a, b| a.1.here.wall.sum.total_cmp(&b.1.here.wall.sum));
        tools.iter().for_each(|(name, tool)| tool.calibrate(name, speeds));
        let [mut cpu, mut longest, mut unexplained] = [0.0; 3];
        let mut delays: BTreeMap<String, Span> = BTreeMap::new();
        let mut spread = self.own_share(parts);
        for (name, tool) in tools {
            cpu += tool.here.cpu.sum;
            longest = tool.here.wall.longest.max(longest);
            let stretch = speeds.stretches.get(name).copied();
            let elsewhere = tool.elsewhere.iter().map(|it| (it, true));
            for ((member, steps), has_run) in
                elsewhere.chain(tool.reused.iter().map(|it| (it, false)))
            {
                let speed = speeds.members.get(member).copied().unwrap_or(1.0);
                let (times, factor) = steps.measure(stretch.unwrap_or(1.0));
                spread += times.spread * factor * speed;
                cpu += steps.cpu.sum * speed;
                longest = (times.longest * factor * speed).max(longest);
                if stretch.is_none() {
                    unexplained += steps.wall.spread - times.spread;
                } else if has_run {
                    *delays.entry(member.clone()).or_default() +=
                        span((steps.wall.sum - times.sum * factor * speed).max(0.0));
                }
            }
        }
        // Steps without a tool have nothing in common with those of another session.
        speeds.stretches.remove("");
        let steps = spread.max(cpu / self.cores).max(longest);
        let time = parts.scripts + span(steps);
        Alone {
            time,
            longest: span(longest),
            is_lower_bound: unexplained > (seconds(time) / 5.0).max(1.0),
            delays,
        }
    }
}

/// Returns the entry for a name. If there are too many, the others share one.
fn named<'a, T: Default>(all: &'a mut BTreeMap<String, T>, name: &str) -> &'a mut T {
    let has_room = all.len() < NAMES_MAX || all.contains_key(name);
    all.entry(if has_room { name } else { "" }.to_owned()).or_default()
}

fn remember(all: &mut BTreeMap<String, f64>, name: &str, value: f64) {
    if all.len() >= NAMES_MAX && !all.contains_key(name) {
        all.pop_first();
    }
    all.insert(name.to_owned(), value);
}

fn seconds(time: Span) -> f64 {
    time.us() as f64 / 1e6
}

fn span(seconds: f64) -> Span {
    Span::from_us((seconds * 1e6).round() as u64)
}

#[cfg(test)]
#[path = "saving_tests.rs"]
mod tests;
