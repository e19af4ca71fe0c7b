//! Counts the steps that are no thunks: local and watched calls, commands and tests.

use std::collections::BTreeMap;

use mesh_events::{CommandEnd, Event, LocalCause, ReturnCause, TestResult, Verdict};
use mesh_protocol::peer::PeerId;

use super::runs::Run;
use super::summary::{LocalCall, Summary, Unit, WatchedCall, add_reason};
use super::{Entry, tool_of};

/// Maximum number of local calls whose arguments are kept; all are counted.
pub(super) const CALLS_KEPT: usize = 10_000;

/// Maximum size of these arguments, because link lines can be very long.
pub(super) const CALLS_KEPT_BYTES: usize = 16 * 1024 * 1024;

/// Maximum number of different reasons for which commands came back that are kept.
const RETURNS_KEPT: usize = 8;

#[derive(Default)]
pub(super) struct Calls {
    kept_bytes: usize,
    /// Members that have run commands, by their names.
    members: BTreeMap<String, PeerId>,
}

impl Calls {
    /// Applies an event, which has completed these runs.
    pub(super) fn add(
        &mut self,
        event: &Event,
        runs: &[Run],
        summary: &mut Summary,
        entries: &mut Vec<Entry>,
    ) {
        match event {
            Event::LocalCall { argv, cause, text, .. } => {
                summary.local += 1;
                summary.probes += u64::from(*cause == LocalCause::Probe);
                summary.tool(tool_of(argv)).into_iter().for_each(|counts| counts.local += 1);
                let call = self.kept(summary.calls.len(), argv, text);
                summary.calls.extend(call.map(|call| LocalCall { cause: *cause, ..call }));
                entries.push(Entry::Local(argv.clone(), text.clone()));
            }
            Event::WatchedCall { argv, text, reused, outputs } => {
                summary.watched += 1;
                summary.watched_reused += u64::from(reused.is_some());
                let call = self.kept(summary.watched_calls.len(), argv, text);
                let call =
                    call.map(|call| WatchedCall::new(call, reused.is_some(), outputs.clone()));
                summary.watched_calls.extend(call);
            }
            Event::CommandReturned { cause: ReturnCause::Withdrawn, .. } => {}
            Event::CommandReturned { cause, text, .. } => {
                let reason = (*cause, text.clone());
                if summary.returned.len() < RETURNS_KEPT || summary.returned.contains_key(&reason) {
                    *summary.returned.entry(reason).or_default() += 1;
                } else {
                    summary.other_returns += 1;
                }
            }
            Event::CommandEnded(end) => {
                self.add_command(end, runs.last(), summary);
                entries.extend(end.is_reused.then(|| Entry::ReusedCommand(end.argv.clone())));
            }
            Event::CommandRetried(member) => {
                summary.commands.take_back(member.is_some());
                self.share(summary, member).into_iter().for_each(|it| *it = it.saturating_sub(1));
            }
            Event::TestConcluded(TestResult { cached, worker, verdict, .. }) => {
                summary.tests.add(*cached, worker.is_some(), *verdict == Verdict::Failed);
                self.share(summary, worker).filter(|_| !cached).into_iter().for_each(|it| *it += 1);
            }
            _ => {}
        }
    }

    fn add_command(&mut self, end: &CommandEnd, run: Option<&Run>, summary: &mut Summary) {
        if summary.unit != Unit::Thunks
            && let Some((name, peer)) = end.member.clone().zip(run.and_then(|it| it.peer))
        {
            self.members.insert(name, peer);
            summary.shares.entry(Some(peer)).or_default().busy += end.usage.wall_time;
        }
        // Tests count one by one, and run again if a signal has made them fail.
        if summary.unit != Unit::Tests {
            summary.commands.add(end.is_reused, end.member.is_some(), end.code != 0);
            self.share(summary, &end.member)
                .filter(|_| !end.is_reused)
                .into_iter()
                .for_each(|it| *it += 1);
            end.uncacheable.iter().for_each(|it| add_reason(&mut summary.uncacheable, it, 1));
            summary.disturbed += u64::from(end.is_disturbed);
        }
    }

    /// Returns the number of steps that the member with this name has run.
    fn share<'a>(&self, summary: &'a mut Summary, member: &Option<String>) -> Option<&'a mut u64> {
        let peer = self.members.get(member.as_ref()?)?;
        Some(&mut summary.shares.get_mut(&Some(*peer))?.executed)
    }

    /// Returns a call if a list of this length has room for it.
    fn kept(&mut self, length: usize, argv: &[String], reason: &str) -> Option<LocalCall> {
        let bytes = argv.iter().map(String::len).sum::<usize>() + reason.len();
        (self.kept_bytes + bytes <= CALLS_KEPT_BYTES && length < CALLS_KEPT).then(|| {
            self.kept_bytes += bytes;
            LocalCall {
                argv: argv.to_vec(),
                reason: reason.to_owned(),
                cause: LocalCause::default(),
            }
        })
    }
}
