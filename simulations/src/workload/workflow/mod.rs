//! Workflows in WfFormat, DAX or DOT.
//!
//! A task depends on its parents. A parent that makes none of the task's files is a dependency without
//! data.

mod dax;
mod dot;
mod order;
mod wfformat;

use std::collections::BTreeSet;
use std::path::Path;

use self::order::{Dependencies, Links, order};
use super::{Builder, Demand, ObjectId, Spec};
use crate::config::{ConfigError, Section, Unit};
use crate::input::{Format, Notes, SECONDS_MAX, read_text};
use crate::limits::{CORES_MAX, INPUT_BYTES_MAX};
use crate::platform::{Platform, UNIT_FLOPS};

/// Speed of the machine on which SimGrid assumes that the times of a DAX file were measured.
const DAX_FLOPS: f64 = 4.2e9;
/// Maximum size of a file of a workflow, in bytes. Sums of many such sizes fit into 64 bits.
const FILE_BYTES_MAX: f64 = 1e15;

/// Workload of `kind = "workflow"`: the tasks of a file, in topological order.
#[derive(Debug)]
pub struct Workflow {
    /// Tasks, each with the numbers of its files and parents.
    steps: Vec<(Step, Links)>,
    format: Format,
    /// Speed of the machine on which the times were measured, if it is not 1.
    flops: Option<f64>,
}

/// Task of any format.
#[derive(Debug, Default)]
struct Step {
    id: String,
    class: String,
    work_s: f64,
    memory: Option<u64>,
    cores: Option<u32>,
    /// Positions of the declared parents.
    parents: Vec<usize>,
    /// Files by name, with their sizes in bytes.
    inputs: Vec<(String, u64)>,
    outputs: Vec<(String, u64)>,
}

impl Workflow {
    pub(super) fn read(section: &Section<'_>) -> Result<Self, ConfigError> {
        let allowed = "the path of a workflow in WfFormat, DAX or DOT";
        let read =
            |path: &Path, notes: &mut _| Self::parse(&read_text(path, INPUT_BYTES_MAX)?, notes);
        let workflow = section.need("file", section.load("file", allowed, read)?, allowed)?;
        let flops = section.number("flops", Unit::Plain, 1.0..=1e18)?;
        if flops.is_some() && workflow.format == Format::Dot {
            return Err(section.wrong(
                "flops",
                "a DOT graph has operations, not times",
                "only with WfFormat or DAX",
            ));
        }
        Ok(Self { flops, ..workflow })
    }

    pub(super) fn parse(text: &str, notes: &mut Notes) -> Result<Self, String> {
        let format = Format::of(text);
        let (steps, dependencies) = match format {
            Format::WfCommons => wfformat::parse(text, notes)?,
            Format::Dax => (dax::parse(text, notes)?, Dependencies::ByFiles),
            Format::Dot => (dot::parse(text, notes)?, Dependencies::Declared),
            other => return Err(other.misplaced()),
        };
        if steps.is_empty() {
            return Err("the workflow has no task".to_owned());
        }
        Ok(Self { steps: order(steps, dependencies, notes)?, format, flops: None })
    }

    /// Adapts the tasks to a platform on which a task has at most `cores_max` cores.
    pub(super) fn fit(&mut self, platform: &Platform, cores_max: u32, notes: &mut Notes) {
        if platform.simgrid.routes.is_some() && self.flops.is_none() && self.format != Format::Dot {
            let flops = if self.format == Format::Dax { DAX_FLOPS } else { UNIT_FLOPS };
            notes.add(format!(
                "run times count as measured at {flops:e} flop/s; flops sets another speed"
            ));
            self.flops = Some(flops);
        }
        let has_limits = platform.groups.iter().any(|group| group.memory < u64::MAX);
        // A platform file may list thousands of equal hosts.
        let sizes = BTreeSet::from_iter(platform.groups.iter().map(|it| (it.memory, it.cores)));
        for (step, _) in &mut self.steps {
            if has_limits && step.memory.is_none() {
                notes.count("tasks whose memory is unknown fit on every host", &step.id);
            }
            let Some(cores) = step.cores.as_mut() else { continue };
            let fitting = sizes.range((step.memory.unwrap_or(0), 0)..);
            let most = fitting.map(|(_, cores)| cores_max.min(*cores)).max().unwrap_or(1);
            if *cores > most {
                let what = match cores_max {
                    1 => "the protocol gives each task one core, whatever its core count",
                    _ => {
                        "tasks with more cores than any host has take a whole host, for their recorded time"
                    }
                };
                notes.count(what, &step.id);
                *cores = most;
            }
        }
    }

    /// Returns whether a task uses several cores.
    pub(super) fn has_wide_tasks(&self) -> bool {
        self.steps.iter().any(|(step, _)| step.cores > Some(1))
    }

    /// Returns the number of tasks.
    pub(super) fn len(&self) -> usize {
        self.steps.len()
    }

    pub(super) fn generate(&self, builder: &mut Builder) {
        let scale = self.flops.map_or(1.0, |flops| flops / UNIT_FLOPS);
        let numbers = self.steps.iter().flat_map(|(_, it)| it.inputs.iter().chain(&it.outputs));
        let mut files = vec![None; numbers.map(|(file, _)| file + 1).max().unwrap_or(0)];
        let mut done: Vec<ObjectId> = Vec::with_capacity(self.steps.len());
        for (step, links) in &self.steps {
            let mut inputs: Vec<ObjectId> = Vec::with_capacity(links.inputs.len());
            for &(file, bytes) in &links.inputs {
                inputs.push(*files[file].get_or_insert_with(|| builder.source(bytes)));
            }
            inputs.extend(links.parents.iter().map(|&parent| done[parent]));
            // The last output represents the completion of the task.
            let sizes: Vec<u64> =
                links.outputs.iter().map(|(_, bytes)| *bytes).chain([0]).collect();
            let memory = step.memory.unwrap_or(0);
            let spec = Spec { class: &step.class, work_s: step.work_s * scale, memory };
            let task = builder.task(spec, &inputs, &sizes);
            builder.name(task, &step.id);
            builder.demand(task, Demand { cores: step.cores.unwrap_or(1), requested_s: None });
            let first = builder.output(task).0;
            for (n, &(file, _)) in links.outputs.iter().enumerate() {
                files[file] = Some(ObjectId(first + n as u32));
            }
            done.push(ObjectId(first + links.outputs.len() as u32));
        }
    }
}

/// Returns the class of a task: `mProject` for `mProject_00000004` and for `mProject_ID04`.
fn class_of(name: &str) -> String {
    let stem = name.trim_end_matches(|c: char| c.is_ascii_digit());
    match stem.trim_suffix("_ID").trim_end_matches('_') {
        "" => "task".to_owned(),
        class => class.to_owned(),
    }
}

/// Returns the cores that a recorded count occupies.
fn whole_cores(count: f64) -> Result<u32, String> {
    if !(0.0..=CORES_MAX as f64).contains(&count) {
        return Err(format!("the core count is {count}, not a number up to {CORES_MAX}"));
    }
    Ok((count.ceil() as u32).max(1))
}
