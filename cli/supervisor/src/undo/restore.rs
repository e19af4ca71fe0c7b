//! Selects the records of an undo log that have to be undone.

use std::collections::BTreeSet;

use super::Spared;
use super::ledger::Note;
use super::record::{Record, StepNumber};
use super::restoration::{Restoration, Restored, Setting};

/// State to restore.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum RestorePoint {
    /// The state at the start of the build.
    Start,
    /// The state in which the first unfinished step was answered.
    FirstUnfinished,
}

/// Undoes records, the last first.
///
/// `running`: the latest steps of recipes that have not ended by now. If it is `None`, those count
/// that had not ended when the last step was answered.
pub(super) fn restore(
    records: &[Record],
    to: RestorePoint,
    running: Option<&BTreeSet<StepNumber>>,
    setting: Setting,
) -> Restored {
    let finished: BTreeSet<StepNumber> = records
        .iter()
        .filter_map(|record| match record {
            Record::Finished(step) => Some(*step),
            _ => None,
        })
        .collect();
    let is_unfinished =
        |record: &Record| matches!(record, Record::Step { step, .. } if !finished.contains(step));
    let from = match to {
        RestorePoint::Start => 0,
        RestorePoint::FirstUnfinished => {
            records.iter().position(is_unfinished).unwrap_or(records.len())
        }
    };
    let mut restoration = Restoration::new(records, setting);
    let undone = &records[from..];
    // The outputs of finished steps are right, whatever happened in between, unless programs of
    // the build have changed files themselves.
    let keeps = to == RestorePoint::FirstUnfinished && undone.iter().all(is_of_steps);
    let is_of = |record: &Record, steps: &BTreeSet<StepNumber>| {
        step_of(record).is_some_and(|step| steps.contains(&step))
    };
    // The commands of a recipe belong together. If only the output of the first one stayed,
    // make would consider the target complete and never run the others.
    let halves = match to {
        RestorePoint::Start => BTreeSet::new(),
        RestorePoint::FirstUnfinished => {
            let last = || undone.iter().rev().find_map(open_at);
            running.cloned().or_else(last).unwrap_or_default()
        }
    };
    let is_kept = |record: &Record| keeps && is_of(record, &finished) && !is_of(record, &halves);
    // If no step is unfinished, only the recipes that run now are incomplete.
    let was_open = match undone.is_empty() {
        true => running.cloned(),
        false => undone.iter().find_map(open_at),
    };
    let was_open = was_open.unwrap_or_default();
    for (at, record) in records.iter().enumerate().rev() {
        let is_undone = if at >= from { !is_kept(record) } else { is_of(record, &was_open) };
        if is_undone || matches!(record, Record::Note(Note::Foreign(..))) {
            restoration.undo(at);
        }
    }
    if to == RestorePoint::FirstUnfinished {
        restoration.clean_up(undone);
    }
    if !undone.iter().any(is_kept) {
        restoration.put_times_back();
    }
    restoration.remove_half_filled();
    restoration.finish()
}

/// Returns true if a record is about a change by a program that has to stay.
pub(super) fn is_spared(record: &Record, spared: &Spared) -> bool {
    match record {
        Record::Moved { from, to, .. } => spared.contains(from) && spared.contains(to),
        Record::Absent { path, step: None }
        | Record::Entry { path, step: None, .. }
        | Record::Directory { path, .. }
        | Record::Spare { path, .. }
        | Record::Content { path, .. }
        | Record::Attributes { path, .. } => spared.contains(path),
        _ => false,
    }
}

/// Returns the latest steps of recipes that had not ended when this step was answered.
fn open_at(record: &Record) -> Option<BTreeSet<StepNumber>> {
    match record {
        Record::Step { open, .. } => Some(open.keys().copied().collect()),
        _ => None,
    }
}

fn step_of(record: &Record) -> Option<StepNumber> {
    match record {
        Record::Absent { step, .. } | Record::Entry { step, .. } => *step,
        _ => None,
    }
}

/// Returns true if the record is not about a change by a program of the build.
pub(super) fn is_of_steps(record: &Record) -> bool {
    match record {
        Record::Step { .. }
        | Record::Finished(_)
        | Record::BackupDirectory(_)
        | Record::Note(_)
        | Record::Times { .. } => true,
        record => step_of(record).is_some(),
    }
}
