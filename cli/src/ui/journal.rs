//! Collects the events of watched commands, for closing lines, reports and statistics.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Instant;

use mesh_recorder::OnlyHere;
use mesh_runner::{Event, Observer};
use mesh_store::Store;
use parking_lot::Mutex;

use super::sent::SentLedger;
use super::trace::Trace;
use super::{escaped, stderr};
use crate::commands::counted;
use crate::commands::stats::{self, CommandCounts, add_reason};
use crate::error::CliError;
use crate::step_log::StepLog;

/// Maximum number of different reasons for which commands came back that are printed.
const REASONS_MAX: usize = 8;

/// Totals of the events so far. Clones share them.
#[derive(Clone)]
pub(crate) struct Journal(Arc<Mutex<Totals>>);

#[derive(Default)]
struct Totals {
    /// Commands that run no tests, and the reasons why their results are not remembered.
    commands: CommandCounts,
    not_remembered: BTreeMap<String, u64>,
    tests: CommandCounts,
    /// Number of commands in which a signal may have made a watched call fail.
    disturbed: u64,
    /// The first reasons why commands came back, with their numbers.
    returned: BTreeMap<OnlyHere, u64>,
    /// Set if a report has to list what other members receive.
    sent: Option<SentLedger>,
    /// Set if the runs have to be written to this file.
    trace: Option<(PathBuf, Trace)>,
    log: Option<StepLog>,
}

impl Totals {
    fn add(&mut self, event: Event<'_>) {
        match event {
            Event::Sent(member, command) => {
                self.sent.iter_mut().for_each(|sent| sent.add_command(member, command));
            }
            Event::Returned(reason) => {
                if self.returned.len() < REASONS_MAX || self.returned.contains_key(reason) {
                    *self.returned.entry(reason.clone()).or_default() += 1;
                }
            }
            Event::Ended { command, options, end, member, time } => {
                if let Some((_, trace)) = &mut self.trace {
                    trace.command(Instant::now(), time, (&command.words, end), member);
                }
                if let Some(log) = self.log.as_ref().filter(|_| !end.is_reused) {
                    log.command(time, (&command.words, end), member);
                }
                // Tests count one by one, and run again if a signal has made them fail.
                if !options.is_test() {
                    self.commands.count(end.is_reused, member.is_some());
                    end.doubt
                        .iter()
                        .for_each(|doubt| add_reason(&mut self.not_remembered, doubt, 1));
                    self.disturbed += u64::from(end.is_disturbed);
                }
            }
            Event::Learning => stderr::write_line(
                "mesh: running the first command here, to learn which files the others need",
            ),
            Event::NotLearned(doubt) => {
                stderr::write_line(format_args!("mesh: it can only run here: {}", escaped(doubt)));
            }
        }
    }

    fn returns(&self) -> impl Iterator<Item = String> {
        self.returned.iter().map(|(reason, count)| {
            let hint = match reason {
                OnlyHere::Connected(_) => "; other members have no network (see --network)",
                _ => "",
            };
            escaped(&format!("{} had to run here: {reason}{hint}", counted(*count, "command")))
        })
    }
}

impl Journal {
    /// Creates an empty one. With `lists_sent`, it lists what other members receive.
    pub(crate) fn new(lists_sent: bool) -> Self {
        let sent = lists_sent.then(SentLedger::default);
        Self(Arc::new(Mutex::new(Totals { sent, ..Totals::default() })))
    }

    /// Has [`Self::finish`] also write a trace of the runs to this file.
    pub(crate) fn trace_to(&self, path: &Path, slots: u32) {
        self.0.lock().trace = Some((path.to_owned(), Trace::new(Instant::now(), slots)));
    }

    /// Adds all runs to a log from now on.
    pub(crate) fn log_to(&self, log: &StepLog) {
        self.0.lock().log = Some(log.clone());
    }

    /// Ends that log.
    pub(crate) fn finish_log(&self, code: u8) {
        let totals = self.0.lock();
        let (reused, notes) =
            (totals.commands.reused + totals.tests.reused, Vec::from_iter(totals.returns()));
        totals.log.iter().for_each(|log| log.finish(Some(code), (reused, 0), &notes));
    }

    /// Counts a test.
    pub(crate) fn count_test(&self, is_reused: bool, is_elsewhere: bool) {
        self.0.lock().tests.count(is_reused, is_elsewhere);
    }

    /// Returns the receiver for the events.
    pub(crate) fn observer(&self) -> Observer {
        let totals = Arc::clone(&self.0);
        Arc::new(move |event| totals.lock().add(event))
    }

    /// Returns the list of what other members have received.
    pub(crate) fn take_sent(&self) -> SentLedger {
        self.0.lock().sent.take().unwrap_or_default()
    }

    /// Adds the totals to those of this home, and writes the trace, and that list if there is a path for it.
    pub(crate) fn finish(&self, store: &Store, path: Option<&Path>) -> Result<(), CliError> {
        let trace = {
            let Totals { commands, not_remembered, tests, trace, .. } = &mut *self.0.lock();
            // The commands themselves are complete.
            let _ = stats::record_commands(*commands, not_remembered, *tests);
            trace.take()
        };
        trace.map_or(Ok(()), |(path, trace)| trace.write(&path))?;
        path.map_or(Ok(()), |path| self.take_sent().write(store, path))
    }

    /// Returns lines that say how many calls of a build other members ran, and why not more.
    pub(crate) fn lines_of_build(&self) -> Vec<String> {
        let totals = self.0.lock();
        let ran =
            format!("other members ran {}", counted(totals.commands.elsewhere, "watched call"));
        (totals.commands.elsewhere > 0).then_some(ran).into_iter().chain(totals.returns()).collect()
    }

    /// Prints the reasons why this machine ran commands that others were asked to run, and warns of signals.
    pub(crate) fn explain_returns(&self) {
        let totals = self.0.lock();
        totals.returns().for_each(|line| stderr::write_line(format_args!("mesh: {line}")));
        if totals.disturbed > 0 {
            stderr::write_line(format_args!(
                "mesh: a signal may have interrupted a system call in {}; --network runs commands unwatched",
                counted(totals.disturbed, "command")
            ));
        }
    }
}
