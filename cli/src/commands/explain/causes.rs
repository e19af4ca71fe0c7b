//! Explains why the steps of a logged build ran, as `mesh explain` does for one file.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use mesh_protocol::name::ThunkName;
use mesh_store::Store;
use serde_json::{Value, json};

use super::differences;
use crate::commands::resolve::thunk;
use crate::store::open_store;
use crate::views::timeline::{Redaction, Step, Timeline};

/// Maximum number of steps that are compared with their predecessors. Each comparison reads all input trees.
const COMPARED: usize = 100;

/// Maximum number of reasons for a step, and for a build.
const REASONS_MAX: usize = 12;

/// Reasons why the steps of a build ran.
pub(crate) struct Causes {
    /// The most frequent reasons, each with the numbers of its steps.
    pub(super) reasons: Vec<(String, Vec<usize>)>,
    /// Number of the changed steps that were not compared.
    pub(super) skipped: usize,
}

impl Causes {
    pub(crate) fn to_json(&self) -> Value {
        let reasons =
            Vec::from_iter(self.reasons.iter().map(|(reason, steps)| (reason, steps.len())));
        json!({ "reasons": reasons, "skipped": self.skipped })
    }
}

pub(crate) fn of_build(timeline: &Timeline) -> Causes {
    // The changed inputs of a link would hide the edit that has caused them.
    let (follow, mut changed): (Vec<usize>, Vec<usize>) = timeline
        .causes
        .keys()
        .filter(|it| **it < timeline.steps.len())
        .partition(|it| timeline.steps[**it].after.is_some());
    let all_changed = changed.len();
    changed = changed.into_iter().step_by(all_changed.div_ceil(COMPARED).max(1)).collect();
    let others = (0..timeline.steps.len()).filter(|it| !timeline.causes.contains_key(it));
    let (explainer, skipped) = (Explainer::new(timeline), all_changed - changed.len());
    let compared = changed.into_iter().chain(others).map(|it| (it, explainer.reasons(it)));
    let follow = follow
        .into_iter()
        .map(|it| (it, vec!["it reads the output of a step that ran".to_owned()]));
    let mut steps: BTreeMap<String, Vec<usize>> = BTreeMap::new();
    for (step, reasons) in compared.chain(follow) {
        reasons.into_iter().for_each(|reason| steps.entry(reason).or_default().push(step));
    }
    let mut reasons = Vec::from_iter(steps);
    reasons.sort_by_key(|(_, steps)| Reverse(steps.len()));
    reasons.truncate(REASONS_MAX);
    Causes { reasons, skipped }
}

/// Returns the reasons of one step; `None` if there is no such step.
pub(crate) fn of_step(timeline: &Timeline, number: usize) -> Option<Vec<String>> {
    (number < timeline.steps.len()).then(|| Explainer::new(timeline).reasons(number))
}

/// Returns the steps that a function selects, each with its reasons.
pub(super) fn of_steps(
    timeline: &Timeline,
    selects: impl Fn(&Step) -> bool,
) -> Vec<(&Step, Vec<String>)> {
    let explainer = Explainer::new(timeline);
    let steps = timeline.steps.iter().enumerate().filter(|(_, step)| selects(step));
    steps.map(|(number, step)| (step, explainer.reasons(number))).collect()
}

const UNCHANGED: &str =
    "nothing has changed: --no-cache was given, or the cache no longer had its result";

struct Explainer<'a> {
    timeline: &'a Timeline,
    /// Open only for one request, because an open store protects objects from garbage collection.
    store: Option<Store>,
    redaction: Redaction,
}

impl<'a> Explainer<'a> {
    fn new(timeline: &'a Timeline) -> Self {
        let store = (!timeline.causes.is_empty()).then(open_store).and_then(Result::ok);
        Self { timeline, store, redaction: Redaction::of_environment() }
    }

    fn reasons(&self, number: usize) -> Vec<String> {
        let reason =
            match (self.timeline.causes.get(&number), &self.timeline.steps[number].uncacheable) {
                (_, Some(reason)) => return vec![format!("not cacheable: {reason}")],
                (None, None) => "no cached result had the same command and inputs",
                (Some(cause), _) if cause.thunk == cause.previous => UNCHANGED,
                (Some(cause), _) => match self.compare(cause.previous, cause.thunk) {
                    Some(lines) if lines.is_empty() => UNCHANGED,
                    Some(lines) => {
                        return lines
                            .iter()
                            .take(REASONS_MAX)
                            .map(|it| self.redaction.apply(it))
                            .collect();
                    }
                    None => "it has changed, and the cache no longer has the details",
                },
            };
        vec![reason.to_owned()]
    }

    fn compare(&self, old: ThunkName, new: ThunkName) -> Option<Vec<String>> {
        let store = self.store.as_ref()?;
        let lines = differences(store, &thunk(store, old).ok()?, &thunk(store, new).ok()?);
        let directory = format!("{}/", self.timeline.directory());
        Some(lines.iter().map(|it| it.trim_prefix(&directory).to_owned()).collect())
    }
}

impl Drop for Explainer<'_> {
    fn drop(&mut self) {
        self.store.iter().for_each(Store::close_quickly);
    }
}
