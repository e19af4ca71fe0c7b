//! WfCommons WfFormat (<https://wfcommons.org>), JSON, versions 1.0 to 1.6.
//!
//! The reader uses tasks, dependencies, files with their sizes, run times, programs, core counts and
//! memory. It names all other fields of tasks in a warning, and so the `memory` of versions up to
//! 1.3, whose unit varies.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::Value;

use super::{Dependencies, FILE_BYTES_MAX, Step, class_of, whole_cores};
use crate::input::{Notes, ensure_room, ensure_short, parse_json};

/// Memory until the tasks are sorted, in bytes for each task and for each name in their lists.
const BYTES: [usize; 2] = [600, 200];

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct WorkflowFile {
    schema_version: Value,
    workflow: Body,
}

/// Tasks contain everything up to version 1.4. From 1.5 on, specification and execution are
/// separate.
#[derive(Deserialize)]
struct Body {
    #[serde(alias = "jobs")]
    tasks: Option<Vec<Task>>,
    specification: Option<Part>,
    execution: Option<Part>,
}

#[derive(Deserialize)]
struct Part {
    tasks: Vec<Task>,
    #[serde(default)]
    files: Vec<File>,
}

/// Task of any version and part.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Task {
    name: Option<String>,
    id: Option<String>,
    category: Option<String>,
    command: Option<Command>,
    parents: Option<Vec<String>>,
    children: Option<Vec<String>>,
    #[serde(default)]
    files: Vec<File>,
    #[serde(default)]
    input_files: Vec<String>,
    #[serde(default)]
    output_files: Vec<String>,
    #[serde(alias = "runtime")]
    runtime_in_seconds: Option<f64>,
    #[serde(alias = "cores")]
    core_count: Option<f64>,
    memory_in_bytes: Option<f64>,
    #[serde(flatten)]
    others: BTreeMap<String, IgnoredAny>,
}

#[derive(Deserialize)]
struct Command {
    program: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct File {
    id: Option<String>,
    name: Option<String>,
    path: Option<String>,
    link: Option<String>,
    #[serde(alias = "size")]
    size_in_bytes: Option<f64>,
}

impl Body {
    /// Returns the memory that the conversion needs beside the letters of names, in bytes.
    fn bytes(&self) -> usize {
        let parts = || self.specification.iter().chain(&self.execution);
        let tasks = self.tasks.iter().flatten().chain(parts().flat_map(|part| &part.tasks));
        let of_task = |task: &Task| {
            let relatives: usize = task.parents.iter().chain(&task.children).map(Vec::len).sum();
            let files = task.files.len() + task.input_files.len() + task.output_files.len();
            BYTES[0] + BYTES[1] * files + 2 * size_of::<usize>() * relatives
        };
        tasks.map(of_task).chain(parts().map(|part| BYTES[1] * part.files.len())).sum()
    }
}

pub(super) fn parse(text: &str, notes: &mut Notes) -> Result<(Vec<Step>, Dependencies), String> {
    let WorkflowFile { schema_version, workflow } = parse_json(text.as_bytes())?;
    ensure_room((workflow.bytes() + 2 * text.len()) as u64)?;
    let version = schema_version.to_string();
    ensure_short("schemaVersion", version.len())?;
    let (mut steps, tasks) = match version.trim_matches('"') {
        minor @ ("1.0" | "1.1" | "1.2" | "1.3" | "1.4") => {
            let tasks = workflow.tasks.ok_or("workflow.tasks is missing")?;
            if minor < "1.4" && tasks.iter().any(|task| !task.files.is_empty()) {
                notes.add(
                    "sizes count as bytes, as WfCommons converts them; its old schema says KB",
                );
            }
            (old_steps(&tasks, notes)?, tasks)
        }
        "1.5" | "1.6" => {
            let specification =
                workflow.specification.ok_or("workflow.specification is missing")?;
            let execution = workflow
                .execution
                .ok_or("workflow.execution, which has the run times, is missing")?;
            (new_steps(&specification, &execution, notes)?, specification.tasks)
        }
        _ => return Err(format!("schemaVersion {version} is unknown; supported: 1.0 to 1.6")),
    };
    connect(&mut steps, &tasks, notes)?;
    let declares = tasks.iter().any(|task| task.parents.is_some() || task.children.is_some());
    Ok((steps, if declares { Dependencies::Declared } else { Dependencies::ByFiles }))
}

/// Sets the parents. Either end may declare a dependency, and old versions use names or ids.
fn connect(steps: &mut [Step], tasks: &[Task], notes: &mut Notes) -> Result<(), String> {
    let ids = tasks.iter().enumerate().filter_map(|(at, task)| Some((task.id.clone()?, at)));
    let used = steps.iter().enumerate().map(|(at, step)| (step.id.clone(), at));
    let positions: BTreeMap<String, usize> = ids.chain(used).collect();
    for (at, task) in tasks.iter().enumerate() {
        for name in task.parents.iter().flatten() {
            let unknown = || format!("task {:?} has the unknown parent {name:?}", steps[at].id);
            let parent = *positions.get(name).ok_or_else(unknown)?;
            steps[at].parents.push(parent);
        }
        for child in task.children.iter().flatten() {
            match positions.get(child) {
                Some(&child) => steps[child].parents.push(at),
                None => notes.count("children that are not in the file are skipped", child),
            }
        }
    }
    Ok(())
}

fn old_steps(tasks: &[Task], notes: &mut Notes) -> Result<Vec<Step>, String> {
    let mut uses: BTreeMap<&Option<String>, u32> = BTreeMap::new();
    tasks.iter().for_each(|task| *uses.entry(&task.name).or_default() += 1);
    let mut sizes = BTreeMap::new();
    let mut steps = Vec::with_capacity(tasks.len());
    for task in tasks {
        let id = task.id.as_ref().filter(|_| uses[&task.name] > 1).or(task.name.as_ref());
        let mut step = step(id.ok_or("a task has no name")?, task, task, notes)?;
        for file in &task.files {
            let (name, bytes) = sized(file)?;
            if *sizes.entry(name.clone()).or_insert(bytes) != bytes {
                notes.count(
                    "a file with several sizes has that of its maker or first reader",
                    &name,
                );
            }
            match file.link.as_ref().map(|link| link.to_lowercase()).as_deref() {
                Some("input") => step.inputs.push((name, bytes)),
                Some("output") => step.outputs.push((name, bytes)),
                _ => return Err(format!("the link of file {name:?} is neither input nor output")),
            }
        }
        steps.push(step);
    }
    Ok(steps)
}

fn new_steps(
    specification: &Part,
    execution: &Part,
    notes: &mut Notes,
) -> Result<Vec<Step>, String> {
    let mut sizes = BTreeMap::new();
    for file in &specification.files {
        let (name, bytes) = sized(file)?;
        if sizes.insert(name.clone(), bytes).is_some_and(|other| other != bytes) {
            notes.count("a file with several sizes has the last one", name);
        }
    }
    let mut runs = BTreeMap::new();
    for run in &execution.tasks {
        let id = run.id.as_ref().ok_or("a task of workflow.execution has no id")?;
        if runs.insert(id, run).is_some() {
            notes.count("a task with several executions has the last one", id);
        }
    }
    let with_sizes = |names: &[String]| {
        let sized = |name: &String| match sizes.get(name) {
            Some(&bytes) => Ok((name.clone(), bytes)),
            None => Err(format!("file {name:?} has no size")),
        };
        names.iter().map(sized).collect::<Result<Vec<_>, String>>()
    };
    let mut steps = Vec::with_capacity(specification.tasks.len());
    for task in &specification.tasks {
        let id = task.id.as_ref().ok_or("a task of workflow.specification has no id")?;
        let run = runs.get(id).ok_or_else(|| format!("task {id:?} was not executed"))?;
        let (inputs, outputs) = (with_sizes(&task.input_files)?, with_sizes(&task.output_files)?);
        steps.push(Step { inputs, outputs, ..step(id, task, run, notes)? });
    }
    for step in &steps {
        runs.remove(&step.id);
    }
    for id in runs.keys() {
        notes.count("executions of tasks that the specification lacks are skipped", id);
    }
    Ok(steps)
}

/// Returns a task without its files and parents.
fn step(id: &str, task: &Task, run: &Task, notes: &mut Notes) -> Result<Step, String> {
    task.others.keys().chain(run.others.keys()).for_each(|field| notes.ignore(field));
    let wrong = |problem: String| format!("task {id:?}: {problem}");
    let program = run.command.as_ref().and_then(|command| program_name(command.program.as_ref()?));
    let class = task.category.as_deref().or(program).map(str::to_owned);
    let memory = run.memory_in_bytes.map(|memory| bytes("the memory", memory));
    Ok(Step {
        id: id.to_owned(),
        class: class.unwrap_or_else(|| class_of(task.name.as_deref().unwrap_or(id))),
        work_s: run.runtime_in_seconds.ok_or_else(|| wrong("the run time is missing".into()))?,
        memory: memory.transpose().map_err(wrong)?,
        cores: run.core_count.map(whole_cores).transpose().map_err(wrong)?,
        ..Step::default()
    })
}

/// Returns the name of a program, unless it is a whole script or a general interpreter, which tell
/// nothing about the kind of task.
fn program_name(program: &str) -> Option<&str> {
    let name = program.trim().rsplit('/').next()?;
    let is_general =
        ["", "sh", "bash", "env", "python", "python3", "perl", "java", "Rscript"].contains(&name);
    (!is_general && !program.trim().contains(char::is_whitespace)).then_some(name)
}

fn sized(file: &File) -> Result<(String, u64), String> {
    let name = file.name.as_ref().or(file.id.as_ref()).ok_or("a file has no name")?;
    let name = match (&file.link, &file.id) {
        (None, Some(id)) => id.clone(),
        _ => format!("{}{name}", file.path.as_deref().unwrap_or("")),
    };
    let size = file.size_in_bytes.ok_or_else(|| format!("file {name:?} has no size"))?;
    let size = bytes("the size", size).map_err(|problem| format!("file {name:?}: {problem}"))?;
    Ok((name, size))
}

fn bytes(what: &str, number: f64) -> Result<u64, String> {
    if !(0.0..=FILE_BYTES_MAX).contains(&number) {
        return Err(format!("{what} is {number}, not a number from 0 to {FILE_BYTES_MAX:e}"));
    }
    Ok(number as u64)
}
