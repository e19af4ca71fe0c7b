//! The journal of a session: a fold over its [events](Event), without clocks or files. All [views](crate::views) derive
//! from it.
//!
//! ```text
//!            ┌─▶ thunks, calls ─────────────────────────┐
//!   events ──┤          ┌─▶ elapsed: parts of the time ─┼─▶ Summary
//!            └─▶ runs ──┼─▶ saving: the time alone ─────┤
//!                       ├─▶ slots: the use of slots ────┘
//!                       └─▶ entries of trace and timeline
//! ```

mod calls;
pub(crate) mod elapsed;
pub(crate) mod idle;
pub(crate) mod runs;
pub(crate) mod saving;
#[cfg(test)]
pub(crate) mod script;
mod slots;
pub(crate) mod summary;
#[cfg(test)]
mod tests;
mod thunks;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Instant;

use mesh_events::{CommandEnd, Event, LeaseUpdate, TestResult};
use mesh_protocol::name::ThunkName;
use mesh_protocol::sched::force::ThunkEvent;
use mesh_protocol::thunk::{Reduction, Usage};
use mesh_protocol::time::Span;

use self::calls::Calls;
use self::elapsed::{Elapsed, Part};
use self::runs::{Run, RunEnd, Runs, Subject};
use self::saving::{Costs, Speeds};
use self::slots::Occupancy;
use self::summary::Retry;
pub(crate) use self::summary::{Summary, Unit};
use self::thunks::Thunks;
use crate::text::command_line;

/// Maximum number of reasons for retries that are kept; all retries are counted.
const RETRIES_KEPT: usize = 20;

/// Facts that are known before the work begins.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Setting {
    pub(crate) unit: Unit,
    /// Number of cores of this machine.
    pub(crate) cores: u32,
    /// Number of steps that it would run at once, if it were alone.
    pub(crate) slots: u32,
    /// Number of jobs to which the user has limited a build command.
    pub(crate) jobs: Option<u32>,
    /// Hash of the command line, if all steps come from it. A program such as `sh` says nothing about their nature.
    pub(crate) kind: Option<u64>,
    /// True if each call counts, also one that equals an earlier one. In a build, a rollback repeats calls.
    pub(crate) has_single_calls: bool,
}

/// Something for the views that list steps one by one.
#[derive(Debug)]
pub(crate) enum Entry {
    Run(Box<Run>),
    ReusedThunk(ThunkName),
    ReusedCommand(Vec<String>),
    /// A watched call of a build or a test, by its description. The trace leaves these out.
    ReusedOther(String),
    /// A local call, with its reason.
    Local(Vec<String>, String),
}

pub(crate) struct Journal {
    pub(crate) setting: Setting,
    pub(crate) began: Instant,
    /// Time up to which everything is counted.
    advanced: Instant,
    summary: Summary,
    thunks: Thunks,
    calls: Calls,
    pub(crate) runs: Runs,
    elapsed: Elapsed,
    costs: Costs,
    /// Number of the periods of planning that have not ended.
    planning: u32,
    /// Processes of local calls.
    local: BTreeSet<u32>,
}

impl Journal {
    pub(crate) fn new(began: Instant, setting: Setting) -> Self {
        Self {
            setting,
            began,
            advanced: began,
            summary: Summary { unit: setting.unit, ..Summary::default() },
            thunks: Thunks::default(),
            calls: Calls::default(),
            runs: Runs::default(),
            elapsed: Elapsed::new(began),
            costs: Costs::new(setting),
            planning: 0,
            local: BTreeSet::new(),
        }
    }

    /// Applies an event, and returns the entries that it completes.
    pub(crate) fn add(&mut self, now: Instant, event: &Event) -> Vec<Entry> {
        self.advance(now);
        let mut entries = Vec::new();
        if let (Event::Planned(name, _), true) = (event, self.setting.has_single_calls) {
            self.thunks.reopen(*name);
        }
        if !self.runs.is_of_command(event) {
            self.thunks.add(event, &mut self.summary, &mut entries);
        }
        self.count_leases(event);
        let runs = self.runs.add(now, event, |name| self.thunks.label(name));
        self.calls.add(event, &runs, &mut self.summary, &mut entries);
        self.count_time(now, event);
        entries.extend(match event {
            Event::WatchedCall { argv, reused: Some(_), .. } => {
                Some(Entry::ReusedOther(command_line(argv.iter())))
            }
            Event::TestConcluded(test) if test.cached => {
                Some(Entry::ReusedOther(test.name.clone()))
            }
            _ => None,
        });
        for run in runs {
            self.count_run(&run);
            entries.push(Entry::Run(Box::new(run)));
        }
        entries
    }

    /// Returns the number of tool calls that were planned or are needed.
    pub(crate) fn total(&self) -> u64 {
        self.thunks.total()
    }

    /// Returns the description of a thunk that a tool call has asked for.
    pub(crate) fn description(&self, name: ThunkName) -> Option<Arc<str>> {
        self.thunks.label(name).description
    }

    /// Returns the counts so far. Times are set only by [`Self::close`].
    pub(crate) fn counts(&self) -> &Summary {
        &self.summary
    }

    /// Returns the summary, and adds what this session has shown to `speeds`.
    pub(crate) fn close(&mut self, now: Instant, speeds: &mut Speeds) -> Summary {
        self.advance(now);
        // Runs that have not ended never will.
        self.runs
            .running_since()
            .into_iter()
            .for_each(|it| self.elapsed.add(Part::Abandoned, it..now));
        let parts = self.elapsed.settle(now);
        Summary {
            elapsed: now.saturating_duration_since(self.began),
            parts,
            alone: self.costs.alone(parts, speeds),
            unfinished: self.total().saturating_sub(self.summary.thunks),
            reused_thunks: self.thunks.reused(),
            editors: self.thunks.editors(),
            ..self.summary.clone()
        }
    }

    /// Counts the time since the last event.
    fn advance(&mut self, now: Instant) {
        let period = self.advanced..now.max(self.advanced);
        let length = Span::from(period.end - period.start);
        self.advanced = period.end;
        let stages = self.runs.stages();
        let local = self.local.len() as u64;
        let unfinished = self.total().saturating_sub(self.summary.thunks);
        let state = Occupancy { stages, unfinished, local, is_planning: self.planning > 0 };
        self.summary.slots.pass(length, state, self.setting.jobs);
        if self.planning > 0 || stages.all() > 0 {
            self.elapsed
                .add(if self.planning > 0 { Part::Planning } else { Part::Waiting }, period);
            self.costs.add_local_calls(length, local);
        }
        if self.elapsed.is_full() {
            self.runs
                .running_since()
                .into_iter()
                .for_each(|it| self.elapsed.add(Part::Runs, it..now));
            self.elapsed.settle(self.advanced);
        }
    }

    fn count_time(&mut self, now: Instant, event: &Event) {
        match event {
            Event::PlanningBegan => self.planning += 1,
            Event::PlanningEnded => self.planning = self.planning.saturating_sub(1),
            Event::LocalCall { process, .. } => self.local.extend(process),
            Event::LocalCallEnded(process) => _ = self.local.remove(process),
            Event::Lease(LeaseUpdate::Speculated(_)) => self.summary.speculated += 1,
            Event::Lease(LeaseUpdate::Checked(_)) => self.summary.checked += 1,
            // After a rollback, a build finds its own results.
            Event::Found { thunk, usage, executor } if self.thunks.is_open(*thunk) => {
                self.costs.add_reuse(self.thunks.tool(*thunk), executor, *usage);
            }
            Event::WatchedCall { argv, reused: Some(usage), .. } => {
                self.costs.add_reuse(tool_of(argv), Reduction::LOCAL, *usage);
            }
            Event::CommandEnded(CommandEnd { argv, usage, time, is_reused: true, .. })
                if self.setting.unit == Unit::Commands =>
            {
                self.costs.add_reuse(tool_of(argv), Reduction::LOCAL, *usage);
                self.elapsed.add(Part::Planning, before(now, *time)..now);
            }
            Event::TestConcluded(TestResult { cached: true, suite, seconds, .. }) => {
                let time = Span::from_us((seconds * 1e6) as u64);
                let usage = Usage { wall_time: time, cpu_time: time, memory_peak_bytes: 0 };
                self.costs.add_reuse(suite, Reduction::LOCAL, usage);
            }
            _ => {}
        }
    }

    fn count_leases(&mut self, event: &Event) {
        let reason: &str = match event {
            Event::Lease(LeaseUpdate::PutBack { reason, .. })
            | Event::FellBack { text: reason, .. } => reason,
            Event::Graph(ThunkEvent::Retried(_, failure)) => &failure.reason,
            _ => return,
        };
        self.summary.retried += 1;
        let retries = &mut self.summary.retries;
        if let Some(known) = retries.iter_mut().find(|known| known.reason == reason) {
            known.count += 1;
        } else if retries.len() < RETRIES_KEPT {
            retries.push(Retry { reason: reason.to_owned(), count: 1 });
        }
    }

    fn count_run(&mut self, run: &Run) {
        let summary = &mut self.summary;
        let RunEnd::Finished { usage, failure, .. } = &run.end else {
            summary.abandoned += 1;
            summary.wasted += run.length();
            summary.slots.add_abandoned(run);
            return self.elapsed.add(Part::Abandoned, run.time.clone());
        };
        summary.cpu_time += usage.cpu_time;
        summary.failed_runs +=
            u64::from(failure.is_some() && matches!(run.subject, Subject::Thunk { .. }));
        if failure.is_none() {
            summary.work += usage.wall_time;
        } else if let Subject::Thunk { planned, thunk, .. } = &run.subject
            && !self.thunks.tool(*planned).is_empty()
        {
            let function = &thunk.spec().function;
            summary.failed_calls.insert((
                function.working_directory.as_str().to_owned(),
                function.arguments.clone(),
            ));
        }
        summary.slots.add_finished(run);
        summary.command_workers.extend(run.member_name().and_then(|_| run.member()));
        // The time for which a submitted job has run is no part of this session.
        if !matches!(run.subject, Subject::Command(CommandEnd { id: None, .. })) {
            self.costs.add_run(run, *usage);
        }
        self.elapsed.add(Part::Runs, run.time.clone());
        run.transfers().for_each(|period| self.elapsed.add(Part::Transfers, period));
    }
}

/// Returns the name of the program of a command.
fn tool_of(argv: &[String]) -> &str {
    argv.first().and_then(|word| word.rsplit('/').next()).unwrap_or_default()
}

/// Returns the beginning of a period that has just ended.
fn before(now: Instant, length: Span) -> Instant {
    now.checked_sub(length.into()).unwrap_or(now)
}
