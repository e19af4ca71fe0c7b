//! Collects the events of watched commands, for closing lines, reports and statistics.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use mesh_recorder::OnlyHere;
use mesh_runner::{Event, Observer};
use mesh_store::Store;
use parking_lot::Mutex;

use super::sent::SentLedger;
use super::stderr;
use crate::commands::counted;
use crate::error::CliError;

/// Maximum number of different reasons for which commands came back that are printed.
const REASONS_MAX: usize = 8;

/// Totals of the events so far. Clones share them.
#[derive(Clone)]
pub(crate) struct Journal(Arc<Mutex<Totals>>);

#[derive(Default)]
struct Totals {
    /// Number of commands that other members ran.
    elsewhere: u64,
    /// Number of commands in which a signal may have made a watched call fail.
    disturbed: u64,
    /// The first reasons why commands came back, with their numbers.
    returned: BTreeMap<OnlyHere, u64>,
    /// Set if a report has to list what other members receive.
    sent: Option<SentLedger>,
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
            Event::Ended { options, end, member, .. } => {
                self.elsewhere += u64::from(member.is_some() && !end.is_reused);
                // A test that has failed in this way runs again.
                self.disturbed += u64::from(end.is_disturbed && !options.is_test());
            }
            Event::Learning => stderr::write_line(
                "mesh: running the first command here, to learn which files the others need",
            ),
            Event::NotLearned(doubt) => {
                stderr::write_line(format_args!("mesh: it can only run here: {doubt}"));
            }
        }
    }

    fn returns(&self) -> impl Iterator<Item = String> {
        self.returned.iter().map(|(reason, count)| {
            let hint = match reason {
                OnlyHere::Connected(_) => "; other members have no network (see --network)",
                OnlyHere::NeedsOwnRun | OnlyHere::Other(_) => "",
            };
            format!("{} had to run here: {reason}{hint}", counted(*count, "command"))
        })
    }
}

impl Journal {
    /// Creates an empty one. With `lists_sent`, it lists what other members receive.
    pub(crate) fn new(lists_sent: bool) -> Self {
        let sent = lists_sent.then(SentLedger::default);
        Self(Arc::new(Mutex::new(Totals { sent, ..Totals::default() })))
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

    /// Writes that list, if there is a path for it.
    pub(crate) fn write_report(&self, store: &Store, path: Option<&Path>) -> Result<(), CliError> {
        path.map_or(Ok(()), |path| self.take_sent().write(store, path))
    }

    /// Returns lines that say how many calls of a build other members ran, and why not more.
    pub(crate) fn lines_of_build(&self) -> Vec<String> {
        let totals = self.0.lock();
        let ran = format!("other members ran {}", counted(totals.elsewhere, "watched call"));
        (totals.elsewhere > 0).then_some(ran).into_iter().chain(totals.returns()).collect()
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
