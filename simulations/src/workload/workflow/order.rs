//! Finds the makers of the files that tasks read, and sorts the tasks of a workflow.
//!
//! Names of files need not be unique: many tasks may write a `log.txt`. A task therefore reads a file
//! from its parents that make it, or else from its latest ancestor that does.

use std::collections::{BTreeSet, BinaryHeap};

use foldhash::{HashMap, HashSet};

use super::{Notes, SECONDS_MAX, Step};
use crate::input::ensure_room;
use crate::limits::{SEARCH_STEPS_MAX, USES_MAX};

/// Memory for sorting, in bytes per task, per use of a file and per parent.
const BYTES: [usize; 3] = [500, 250, 40];

/// Files and parents of a task, by number.
#[derive(Debug, Default)]
pub(super) struct Links {
    /// Files with their sizes in bytes.
    pub(super) inputs: Vec<(usize, u64)>,
    pub(super) outputs: Vec<(usize, u64)>,
    /// Positions of the parents that make none of the inputs.
    pub(super) parents: Vec<usize>,
}

/// Source of the dependencies between the tasks of a file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Dependencies {
    /// Only the declared parents.
    Declared,
    /// Also a file that one task makes, unless the declared order has its reader first.
    ByFiles,
}

/// File that one task makes.
#[derive(Clone, Copy)]
struct Version {
    maker: usize,
    file: usize,
}

/// All files of one name.
#[derive(Default)]
struct Name {
    /// In the declared order of their makers.
    versions: Vec<Version>,
    /// Number of the file that exists at the start, if a task reads it.
    source: Option<usize>,
}

/// Search through the declared ancestors of tasks.
struct Lineage<'a> {
    steps: &'a [Step],
    /// Tasks in an order that the declared parents allow, and the position of each in it.
    order: &'a [usize],
    ranks: Vec<usize>,
    /// Results of searches by task and name of the file. Later searches end at them.
    found: HashMap<(usize, &'a str), Option<Version>>,
    visits: u64,
}

impl<'a> Lineage<'a> {
    fn made_by(&self, versions: &[Version], task: usize) -> Option<Version> {
        let at = versions.binary_search_by_key(&self.ranks[task], |it| self.ranks[it.maker]);
        Some(versions[at.ok()?])
    }

    /// Returns the versions that the parents of a task make.
    fn of_parents(&self, task: usize, versions: &[Version]) -> Vec<Version> {
        let parents = &self.steps[task].parents;
        if versions.len() < parents.len() {
            versions.iter().filter(|it| parents.binary_search(&it.maker).is_ok()).copied().collect()
        } else {
            parents.iter().filter_map(|&parent| self.made_by(versions, parent)).collect()
        }
    }

    /// Returns the latest of the versions that an ancestor of a task makes. `name` is that of the file,
    /// if these are all its versions.
    fn of_ancestor(
        &mut self,
        task: usize,
        versions: &[Version],
        name: Option<&'a str>,
    ) -> Result<Option<Version>, String> {
        let floor = versions.first().map_or(usize::MAX, |it| self.ranks[it.maker]);
        let mut open = BinaryHeap::from([self.ranks[task]]);
        let (mut last, mut latest) = (None, None);
        while let Some(rank) = open.pop().filter(|&rank| rank >= floor) {
            if last.replace(rank) == Some(rank) {
                continue;
            }
            let at = self.order[rank];
            latest = self.made_by(versions, at).filter(|_| at != task);
            if latest.is_some() {
                break;
            }
            match name.and_then(|name| self.found.get(&(at, name))) {
                Some(known) => open.extend(known.map(|it| self.ranks[it.maker])),
                None => open.extend(self.steps[at].parents.iter().map(|&it| self.ranks[it])),
            }
            self.visits += 1 + self.steps[at].parents.len() as u64;
            if self.visits > SEARCH_STEPS_MAX {
                return Err("too many tasks read files that none of their parents makes; declare \
                            the makers as parents"
                    .to_owned());
            }
        }
        self.found.extend(name.map(|name| ((task, name), latest)));
        Ok(latest)
    }

    /// Returns the versions of a file that a task reads.
    fn read_by(
        &mut self,
        task: usize,
        (name, versions): (&'a str, &[Version]),
        dependencies: Dependencies,
    ) -> Result<Vec<Version>, String> {
        let of_parents = self.of_parents(task, versions);
        Ok(match *versions {
            _ if !of_parents.is_empty() || versions.is_empty() => of_parents,
            [only] if dependencies == Dependencies::ByFiles && only.maker != task => {
                let reader = [Version { maker: task, ..only }];
                let is_overwritten = self.of_ancestor(only.maker, &reader, None)?.is_some();
                Vec::from_iter((!is_overwritten).then_some(only))
            }
            _ => Vec::from_iter(self.of_ancestor(task, versions, Some(name))?),
        })
    }
}

/// Numbers the files. Returns the links of each task, with all tasks on which it depends as parents,
/// and the maker of each file that has one.
fn number_files(
    steps: &[Step],
    dependencies: Dependencies,
    notes: &mut Notes,
) -> Result<(Vec<Links>, Vec<usize>), String> {
    let order = sorted(steps, |at| &steps[at].parents)?;
    let ranks = inverse(&order);
    let mut lineage = Lineage { steps, order: &order, ranks, found: HashMap::default(), visits: 0 };
    let mut all = Vec::from_iter(steps.iter().map(|_| Links::default()));
    let (mut names, mut makers) = (HashMap::<&str, Name>::default(), Vec::new());
    for &at in &order {
        for (name, bytes) in &steps[at].outputs {
            let versions = &mut names.entry(name).or_default().versions;
            if versions.last().is_none_or(|last| last.maker != at) {
                all[at].outputs.push((makers.len(), *bytes));
                versions.push(Version { maker: at, file: makers.len() });
                makers.push(at);
            }
            if versions.len() == 2 {
                notes.count("of a file that several tasks make, each makes its own copy", name);
            }
        }
    }
    let (mut files, mut uses) = (makers.len(), 0_usize);
    for &at in &order {
        let links = &mut all[at];
        links.parents.clone_from(&steps[at].parents);
        for (name, bytes) in &steps[at].inputs {
            let Name { versions, source } = names.entry(name).or_default();
            let read = lineage.read_by(at, (name, versions), dependencies)?;
            // One name can stand for the files of thousands of parents.
            let before = uses;
            uses += read.len().saturating_sub(1);
            if uses > USES_MAX {
                return Err(format!("the tasks read more than {USES_MAX} files"));
            } else if uses >> 18 != before >> 18 {
                ensure_room((uses * BYTES[2]) as u64)?;
            }
            links.inputs.extend(read.iter().map(|it| (it.file, *bytes)));
            links.parents.extend(read.iter().map(|it| it.maker));
            // A task does not read its own outputs.
            if read.is_empty() && lineage.made_by(versions, at).is_none() {
                if !versions.is_empty() {
                    let what =
                        "a file that no ancestor of its reader makes is an input of the workflow";
                    notes.count(what, name);
                }
                files += usize::from(source.is_none());
                links.inputs.push((*source.get_or_insert(files - 1), *bytes));
            }
        }
        links.parents.sort_unstable();
        links.parents.dedup();
    }
    Ok((all, makers))
}

/// Returns an error for two tasks with one id, and for a run time that is out of range.
fn check(steps: &[Step]) -> Result<(), String> {
    let mut ids = HashSet::default();
    for step in steps {
        if !ids.insert(step.id.as_str()) {
            return Err(format!("two tasks have the id {:?}", step.id));
        }
        if !(0.0..=SECONDS_MAX).contains(&step.work_s) {
            return Err(format!("task {:?} takes {} s", step.id, step.work_s));
        }
    }
    Ok(())
}

/// Returns the positions of the tasks in topological order. Independent tasks keep their order.
fn sorted<'a>(
    steps: &[Step],
    parents: impl Fn(usize) -> &'a [usize],
) -> Result<Vec<usize>, String> {
    let mut children: Vec<Vec<usize>> = vec![Vec::new(); steps.len()];
    for at in 0..steps.len() {
        parents(at).iter().for_each(|&parent| children[parent].push(at));
    }
    let mut missing = Vec::from_iter((0..steps.len()).map(|at| parents(at).len()));
    let mut ready: BTreeSet<usize> = (0..steps.len()).filter(|&at| missing[at] == 0).collect();
    let mut order = Vec::with_capacity(steps.len());
    while let Some(at) = ready.pop_first() {
        order.push(at);
        for &child in &children[at] {
            missing[child] -= 1;
            if missing[child] == 0 {
                ready.insert(child);
            }
        }
    }
    match missing.iter().position(|&count| count > 0) {
        Some(at) => {
            Err(format!("the dependencies form a cycle, for which task {:?} waits", steps[at].id))
        }
        None => Ok(order),
    }
}

fn inverse(order: &[usize]) -> Vec<usize> {
    let mut places = vec![0; order.len()];
    order.iter().enumerate().for_each(|(place, &at)| places[at] = place);
    places
}

/// Sorts tasks topologically, and gives each the numbers of its files and parents.
pub(super) fn order(
    mut steps: Vec<Step>,
    dependencies: Dependencies,
    notes: &mut Notes,
) -> Result<Vec<(Step, Links)>, String> {
    let bytes = |it: &Step| {
        BYTES[0] + BYTES[1] * (it.inputs.len() + it.outputs.len()) + BYTES[2] * it.parents.len()
    };
    ensure_room(steps.iter().map(bytes).sum::<usize>() as u64)?;
    check(&steps)?;
    for step in &mut steps {
        step.parents.sort_unstable();
        step.parents.dedup();
    }
    let (mut all, makers) = number_files(&steps, dependencies, notes)?;
    let order = sorted(&steps, |at| &all[at].parents)?;
    let places = inverse(&order);
    let take = |at: usize| {
        let (mut step, mut links) = (std::mem::take(&mut steps[at]), std::mem::take(&mut all[at]));
        let by_file: BTreeSet<_> = links.inputs.iter().filter_map(|it| makers.get(it.0)).collect();
        links.parents.retain(|parent| !by_file.contains(parent));
        links.parents.iter_mut().for_each(|parent| *parent = places[*parent]);
        // The links replace these lists, which would stay in memory throughout a sweep.
        (step.parents, step.inputs, step.outputs) = Default::default();
        (step, links)
    };
    Ok(order.into_iter().map(take).collect())
}
