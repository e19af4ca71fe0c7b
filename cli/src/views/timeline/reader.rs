//! Reads the logs of builds.

use std::collections::BTreeMap;
use std::fs::{File, OpenOptions};
use std::io::{BufRead, BufReader, Read, Seek, SeekFrom};
use std::path::Path;

use serde::Serialize;
use serde_json::{Value, json};

use super::{Cause, End, LOG_BYTES, LOGS_MAX, Line, STEPS_MAX, Start, Step, Totals, files};
use crate::views::rows::{position, row};

/// Size of the parts of a log that contain its first and its last line.
const EDGE_BYTES: u64 = 8 << 10;

/// A build without its steps.
#[derive(Debug, Serialize)]
pub(crate) struct Build {
    pub(crate) id: String,
    #[serde(flatten)]
    pub(crate) start: Start,
    /// `running`, `succeeded`, `failed` or `interrupted`.
    pub(crate) state: &'static str,
    pub(crate) end: Option<End>,
    /// The latest totals, also before the end.
    pub(crate) totals: Option<Totals>,
    /// See [`Line::Here`].
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) here: Vec<String>,
}

/// A build with its steps.
pub(crate) struct Timeline {
    pub(crate) build: Build,
    /// Ids or names of the other members.
    members: Vec<String>,
    pub(crate) steps: Vec<Step>,
    abandoned: Vec<Step>,
    cached: Vec<String>,
    /// Causes by the number of the step.
    pub(crate) causes: BTreeMap<usize, Cause>,
}

/// Returns the builds of a home, the newest first.
pub(crate) fn recent(home: &Path) -> impl Iterator<Item = Build> + use<> {
    files(home).into_iter().take(LOGS_MAX).filter_map(|path| Some(open(&path)?.0))
}

fn open(path: &Path) -> Option<(Build, File)> {
    let mut file = mesh_store::files::open(path, OpenOptions::new().read(true)).ok()?;
    let Line::Start(start) = lines((&file).take(EDGE_BYTES)).next()? else { return None };
    // Before the end is read, because the build unlocks the file after it has written that.
    let is_running =
        file.try_lock_shared().is_err_and(|it| matches!(it, std::fs::TryLockError::WouldBlock));
    let tail = file.metadata().ok()?.len().saturating_sub(EDGE_BYTES);
    file.seek(SeekFrom::Start(tail)).ok()?;
    let mut end = None;
    let (mut totals, mut here) = (None, Vec::new());
    for line in lines((&file).take(EDGE_BYTES)) {
        (totals, end) = match line {
            Line::End(end) => (Some(end.totals), Some(end)),
            Line::Progress(so_far) => (Some(so_far), None),
            Line::Here(names) => {
                here = names;
                (totals, None)
            }
            _ => (totals, None),
        };
    }
    let state = match end.as_ref().and_then(|end| end.code) {
        Some(0) => "succeeded",
        Some(_) => "failed",
        None if is_running && end.is_none() => "running",
        None => "interrupted",
    };
    here.retain(|_| state == "running");
    file.rewind().ok()?;
    Some((
        Build { id: path.file_name()?.to_str()?.to_owned(), start, state, end, totals, here },
        file,
    ))
}

fn lines(from: impl Read) -> impl Iterator<Item = Line> {
    let lines = BufReader::new(from).split(b'\n').map_while(Result::ok);
    lines.filter_map(|line| serde_json::from_slice(&line).ok())
}

impl Timeline {
    /// Reads the log with this id.
    pub(crate) fn read(home: &Path, id: &str) -> Option<Self> {
        let (build, file) =
            open(files(home).iter().find(|it| it.file_name() == Some(id.as_ref()))?)?;
        let mut timeline = Self {
            build,
            members: Vec::new(),
            steps: Vec::new(),
            abandoned: Vec::new(),
            cached: Vec::new(),
            causes: BTreeMap::new(),
        };
        for line in lines(file.take(LOG_BYTES)) {
            match line {
                Line::Machine(member) => timeline.members.push(member),
                Line::Step(step) => timeline.steps.extend(timeline.checked(step)),
                Line::Abandoned(step) => timeline.abandoned.extend(timeline.checked(step)),
                Line::Cached(text) => timeline.cached.push(text),
                Line::Cause(cause) => _ = timeline.causes.insert(cause.step as usize, cause),
                Line::Start(_) | Line::Progress(_) | Line::Here(_) | Line::End(_) => {}
            }
        }
        Some(timeline)
    }

    /// Returns the directory in which the build was started.
    pub(crate) fn directory(&self) -> &str {
        &self.build.start.directory
    }

    /// Returns a step without the references that a damaged file may have, if there is room for it.
    fn checked(&self, mut step: Step) -> Option<Step> {
        step.after = step.after.filter(|it| (*it as usize) < self.steps.len());
        step.machine = step.machine.min(self.members.len());
        step.end = step.end.max(step.begin);
        (self.steps.len().max(self.abandoned.len()) < STEPS_MAX as usize).then_some(step)
    }

    /// Returns the numbers of the steps in the longest chain, in their order. No number of slots makes the build
    /// shorter than that.
    pub(super) fn critical_path(&self) -> Vec<usize> {
        let before = |step: &Step| step.after.map(|it| it as usize);
        let mut lengths: Vec<u64> = Vec::with_capacity(self.steps.len());
        for step in &self.steps {
            lengths.push(
                before(step).map_or(0, |it| lengths[it]).saturating_add(step.end - step.begin),
            );
        }
        let last = (0..lengths.len()).max_by_key(|it| lengths[*it]);
        let mut path = Vec::from_iter(std::iter::successors(last, |it| before(&self.steps[*it])));
        path.reverse();
        path
    }

    /// Returns the timeline for the page, with the names that `name` gives to the ids of members.
    pub(crate) fn to_json(&self, name: impl Fn(&str) -> String) -> String {
        let all = Vec::from_iter(self.steps.iter().chain(&self.abandoned));
        let mut order = Vec::from_iter(0..all.len());
        order.sort_by_key(|it| all[*it].begin);
        // A run names its member by id or by name, so that one member may have two numbers.
        let mut names = vec!["this machine".to_owned()];
        let machines = Vec::from_iter(self.members.iter().map(|it| position(&mut names, name(it))));
        let (mut ends, mut places) = (vec![Vec::new(); names.len()], vec![(0, 0); order.len()]);
        for number in order {
            let Step { begin, end, machine, .. } = *all[number];
            let machine = machine.checked_sub(1).map_or(0, |it| machines[it]);
            places[number] = (machine, row(&mut ends[machine], begin, end) - 1);
        }
        let machines =
            names.iter().zip(&ends).map(|(name, rows)| json!({ "name": name, "rows": rows.len() }));
        let mut cells = all.iter().zip(places).map(|(it, (machine, row))| {
            (it.begin, it.end, machine, row, it.text.as_str(), it.failure.as_deref())
        });
        let (build, critical) = (&self.build, self.critical_path());
        let page = TimelinePage {
            build,
            machines: machines.collect(),
            steps: cells.by_ref().take(self.steps.len()).collect(),
            abandoned: cells.collect(),
            cached: &self.cached,
            critical,
        };
        serde_json::to_string(&page).unwrap_or_default()
    }
}

/// Begin, end, machine, row, text and failure of a step. Keys would be half of a large timeline.
type StepCells<'a> = (u64, u64, usize, usize, &'a str, Option<&'a str>);

#[derive(Serialize)]
struct TimelinePage<'a> {
    build: &'a Build,
    machines: Vec<Value>,
    steps: Vec<StepCells<'a>>,
    abandoned: Vec<StepCells<'a>>,
    cached: &'a [String],
    critical: Vec<usize>,
}
