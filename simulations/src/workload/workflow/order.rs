//! Resolves the names of files and parents, and sorts the tasks of a workflow.

use std::collections::BTreeSet;

use foldhash::{HashMap, HashMapExt};

use super::{Notes, SECONDS_MAX, Step};

/// Files and parents of a task, by number.
#[derive(Debug, Default)]
pub(super) struct Links {
    /// Files with their sizes in bytes.
    pub(super) inputs: Vec<(usize, u64)>,
    pub(super) outputs: Vec<(usize, u64)>,
    /// Positions of the parents that make none of the inputs.
    pub(super) parents: Vec<usize>,
}

/// Numbers the files. Returns the links without parents, and the position of the task that makes each file: the first
/// one that lists it.
fn number_files(steps: &[Step], notes: &mut Notes) -> (Vec<Links>, Vec<usize>) {
    let mut numbers = HashMap::with_capacity(steps.iter().map(|it| it.outputs.len()).sum());
    let mut makers = Vec::new();
    let mut all = Vec::from_iter(steps.iter().map(|_| Links::default()));
    for (at, (step, links)) in steps.iter().zip(&mut all).enumerate() {
        for (name, bytes) in &step.outputs {
            let file = *numbers.entry(name.as_str()).or_insert(makers.len());
            if file == makers.len() {
                makers.push(at);
                links.outputs.push((file, *bytes));
            } else if makers[file] != at {
                notes.count("a file that several tasks make belongs to the first", name);
            }
        }
    }
    for (at, (step, links)) in steps.iter().zip(&mut all).enumerate() {
        for (name, bytes) in &step.inputs {
            let next = numbers.len();
            let file = *numbers.entry(name.as_str()).or_insert(next);
            // A task does not read its own outputs.
            links.inputs.extend((makers.get(file) != Some(&at)).then_some((file, *bytes)));
        }
    }
    (all, makers)
}

/// Returns the position of each task by its id.
fn index(steps: &[Step]) -> Result<HashMap<&str, usize>, String> {
    let mut index = HashMap::with_capacity(steps.len());
    for (at, step) in steps.iter().enumerate() {
        if index.insert(step.id.as_str(), at).is_some() {
            return Err(format!("two tasks have the id {:?}", step.id));
        }
        if !(0.0..=SECONDS_MAX).contains(&step.work_s) {
            return Err(format!("task {:?} takes {} s", step.id, step.work_s));
        }
    }
    Ok(index)
}

/// Sorts tasks topologically by parents and files. Independent tasks keep their order.
pub(super) fn order(mut steps: Vec<Step>, notes: &mut Notes) -> Result<Vec<(Step, Links)>, String> {
    let index = index(&steps)?;
    let (mut all, makers) = number_files(&steps, notes);
    let mut after: Vec<Vec<usize>> = vec![Vec::new(); steps.len()];
    let mut missing = Vec::with_capacity(steps.len());
    for (at, (step, links)) in steps.iter().zip(&mut all).enumerate() {
        let parents = step.parents.iter().map(|name| {
            let unknown = || format!("task {:?} has the unknown parent {name:?}", step.id);
            index.get(name.as_str()).copied().ok_or_else(unknown)
        });
        let parents = parents.collect::<Result<BTreeSet<usize>, String>>()?;
        let by_file: BTreeSet<usize> =
            links.inputs.iter().filter_map(|(file, _)| makers.get(*file).copied()).collect();
        parents.union(&by_file).for_each(|&parent| after[parent].push(at));
        missing.push(parents.union(&by_file).count());
        links.parents = parents.difference(&by_file).copied().collect();
    }
    let mut ready: BTreeSet<usize> = (0..steps.len()).filter(|&at| missing[at] == 0).collect();
    let mut places = vec![0; steps.len()];
    let mut sorted = Vec::with_capacity(steps.len());
    while let Some(at) = ready.pop_first() {
        places[at] = sorted.len();
        let mut links = std::mem::take(&mut all[at]);
        links.parents.iter_mut().for_each(|parent| *parent = places[*parent]);
        let mut step = std::mem::take(&mut steps[at]);
        // The links replace these names, which would stay in memory throughout a sweep.
        (step.parents, step.inputs, step.outputs) = Default::default();
        sorted.push((step, links));
        for &next in &after[at] {
            missing[next] -= 1;
            if missing[next] == 0 {
                ready.insert(next);
            }
        }
    }
    match missing.iter().position(|&count| count > 0) {
        Some(at) => {
            Err(format!("the dependencies form a cycle, for which task {:?} waits", steps[at].id))
        }
        None => Ok(sorted),
    }
}
