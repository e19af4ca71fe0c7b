//! Counts of a running build, by tool calls.
//!
//! A tool call is one thunk for the user, but the force machine may know it by two names: that of the thunk
//! as it was written and, once its dependencies are values, that of the thunk with these values. Each name
//! therefore has a number of *shares*: the tool calls that are complete when it is. A substitution moves them
//! to the other name. When that thunk ends, one share counts as its result, and the others as reused, because
//! they ran nothing.

use std::collections::{BTreeMap, HashMap};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use mesh_node::driver::Progress;
use mesh_node::leasing::{LeaseTimes, LeaseUpdate};
use mesh_protocol::name::ThunkName;
use mesh_protocol::peer::PeerId;
use mesh_protocol::sched::force::ThunkEvent;
use mesh_protocol::thunk::Thunk;

use super::description::{describe, printable};
use super::summary::{LocalCall, Retry, Summary, ToolCounts, WatchedCall};
use super::trace::Trace;
use crate::commands;
use crate::step_log::StepLog;

/// Maximum number of local calls whose arguments are kept; all are counted.
const CALLS_KEPT: usize = 10_000;
/// Maximum size of these arguments, because link lines can be very long.
const CALLS_KEPT_BYTES: usize = 16 * 1024 * 1024;
/// Maximum number of reasons for retries that are kept; all retries are counted.
const RETRIES_KEPT: usize = 20;
/// Maximum number of tools that are counted.
const TOOLS_KEPT: usize = 100;
/// Maximum number of reasons for path-bound thunks that are kept.
const REASONS_KEPT: usize = 1000;
/// Interval between lines of progress where there is no live block.
const LINE_EVERY: Duration = Duration::from_secs(5);

/// Maximum number of names of a step: as it was planned, with values as inputs, and relocated.
const VARIANTS_MAX: usize = 3;

/// Result of a thunk.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum ThunkEnd {
    Executed,
    Reused,
    Failed,
}

/// State of one name.
#[derive(Default)]
struct Entry {
    /// Number of tool calls that are complete when this thunk is.
    shares: u64,
    /// Whether a tool call asked for this name, and was counted.
    asked: bool,
    end: Option<ThunkEnd>,
    /// The thunk that has taken its place.
    variant: Option<ThunkName>,
    /// The first thunk whose place it has taken.
    planned: Option<ThunkName>,
    description: Option<Arc<str>>,
    /// Name of the tool.
    tool: Option<Arc<str>>,
}

/// A running thunk.
pub(super) struct RunningThunk {
    name: ThunkName,
    pub(super) since: Instant,
    pub(super) description: Arc<str>,
    /// Name of the member that runs it; `None` is this machine.
    pub(super) place: Option<String>,
}

/// State of a build.
pub(super) struct BuildProgress {
    started: Instant,
    finished: Option<Instant>,
    /// Time of the last line of progress.
    said: Instant,
    /// Time up to which the activity is counted.
    advanced: Instant,
    /// Start of the first run, from which the rate is computed.
    first_run: Option<Instant>,
    entries: HashMap<ThunkName, Entry>,
    running: Vec<RunningThunk>,
    /// Thunks whose result another member knew, and the member that ran each.
    learned: HashMap<ThunkName, Option<PeerId>>,
    total: u64,
    summary: Summary,
    calls_bytes: usize,
    trace: Option<Trace>,
    pub(super) log: Option<StepLog>,
    news: Vec<String>,
    /// Names of other members.
    members: BTreeMap<PeerId, String>,
}

impl BuildProgress {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            started: now,
            finished: None,
            said: now,
            advanced: now,
            first_run: None,
            entries: HashMap::new(),
            running: Vec::new(),
            learned: HashMap::new(),
            total: 0,
            summary: Summary::default(),
            calls_bytes: 0,
            trace: None,
            log: None,
            news: Vec::new(),
            members: BTreeMap::new(),
        }
    }

    /// Sets the names under which members appear.
    pub(super) fn name_members(&mut self, members: BTreeMap<PeerId, String>) {
        self.members = members;
    }

    /// Returns the counts since the last call, and starts again. Nothing may be running.
    pub(super) fn take_summary(&mut self, now: Instant) -> Summary {
        let summary = self.finish(now);
        *self = Self {
            members: std::mem::take(&mut self.members),
            log: self.log.take(),
            ..Self::new(now)
        };
        summary
    }

    /// Counts the time since the last event. Call it before each event.
    pub(super) fn advance(&mut self, now: Instant) {
        let period = now.saturating_duration_since(self.advanced);
        self.advanced += period;
        self.summary.activity.pass(period.into(), self.total.saturating_sub(self.summary.thunks));
    }

    /// Starts recording a trace.
    pub(super) fn record(&mut self, slots: u32) {
        self.trace = Some(Trace::new(self.started, slots));
    }

    /// Stops recording and returns the trace.
    pub(super) fn take_trace(&mut self) -> Option<Trace> {
        self.trace.take()
    }

    /// Returns the number of tool calls that were planned or are needed.
    pub(super) fn total(&self) -> u64 {
        self.total
    }

    /// Returns the counts so far. The elapsed time is set only when the build has finished.
    pub(super) fn counts(&self) -> &Summary {
        &self.summary
    }

    /// Returns the running thunks, oldest first.
    pub(super) fn running(&self) -> &[RunningThunk] {
        &self.running
    }

    /// Returns the number of completed runs per second, or `None` before the first.
    pub(super) fn rate(&self, now: Instant) -> Option<f64> {
        let seconds = now.saturating_duration_since(self.first_run?).as_secs_f64();
        let ended = self.summary.executed + self.summary.failed;
        (ended > 0 && seconds > 0.0).then(|| ended as f64 / seconds)
    }

    pub(super) fn planned(&mut self, name: ThunkName, description: &str) {
        let tool = description.split_whitespace().next().unwrap_or_default();
        self.entries.entry(name).or_default().tool.get_or_insert_with(|| tool.into());
        self.ask(name);
        let entry = self.entries.entry(name).or_default();
        if entry.end.is_none() {
            entry.description = Some(printable(description).into());
        }
    }

    /// Returns the counts of the tool that a thunk runs.
    fn tool_counts(&mut self, name: ThunkName) -> Option<&mut ToolCounts> {
        counts_of(&mut self.summary.tools, self.entries.get(&name)?.tool.as_deref()?)
    }

    pub(super) fn reused(&mut self, now: Instant, name: ThunkName) {
        if let Some(trace) = &mut self.trace {
            trace.reused(now, name);
        }
        // The driver stops a run that has started meanwhile.
        self.running.retain(|running| running.name != name);
        self.end(name, ThunkEnd::Reused);
    }

    pub(super) fn path_bound(&mut self, reason: &str) {
        let known = self.summary.path_bound.len() < REASONS_KEPT;
        if known || self.summary.path_bound.contains_key(reason) {
            *self.summary.path_bound.entry(reason.to_owned()).or_default() += 1;
        }
    }

    pub(super) fn watched(
        &mut self,
        argv: &[String],
        reason: &str,
        reused: bool,
        outputs: Vec<PathBuf>,
    ) {
        let call = self.kept(self.summary.watched_calls.len(), argv, reason);
        self.summary.watched_calls.extend(call.map(|call| WatchedCall::new(call, reused, outputs)));
        self.summary.watched += 1;
        self.summary.watched_reused += u64::from(reused);
    }

    pub(super) fn local(&mut self, now: Instant, argv: &[String], reason: &str) {
        if let Some(trace) = &mut self.trace {
            trace.local(now, argv, reason);
        }
        self.summary.local += 1;
        let tool = argv.first().and_then(|word| word.rsplit('/').next()).unwrap_or_default();
        if let Some(counts) = counts_of(&mut self.summary.tools, tool) {
            counts.local += 1;
        }
        let call = self.kept(self.summary.calls.len(), argv, reason);
        self.summary.calls.extend(call);
    }

    pub(super) fn failed_call(&mut self, now: Instant, argv: &[String], reason: &str) {
        let before = self.summary.calls.len();
        self.local(now, argv, reason);
        self.summary.calls[before..].iter_mut().for_each(|call| call.has_failed = true);
    }

    /// Returns a call if a list of this length has room for it.
    fn kept(&mut self, length: usize, argv: &[String], reason: &str) -> Option<LocalCall> {
        let bytes = argv.iter().map(String::len).sum::<usize>() + reason.len();
        let room = self.calls_bytes + bytes <= CALLS_KEPT_BYTES;
        (room && length < CALLS_KEPT).then(|| {
            self.calls_bytes += bytes;
            LocalCall { argv: argv.to_vec(), reason: reason.to_owned(), has_failed: false }
        })
    }

    pub(super) fn on_progress(&mut self, now: Instant, progress: &Progress) {
        match progress {
            Progress::Started(name, thunk, at) => self.start(now, *name, thunk, *at),
            Progress::Ended(name, outcome) => {
                if let Some(at) = self.running.iter().position(|running| running.name == *name) {
                    self.running.remove(at);
                }
                if let Ok(outcome) = outcome {
                    self.summary.cpu_time += outcome.usage.cpu_time;
                    if outcome.is_success() {
                        self.summary.activity.add_run(outcome.usage.wall_time);
                    }
                }
                let end = outcome.as_ref().map_err(String::as_str);
                if let Some(trace) = &mut self.trace {
                    trace.ended(now, *name, end);
                }
                self.log.iter().for_each(|log| log.ended(now, *name, end));
            }
            Progress::Event(event) => self.event(now, event),
            Progress::News(news) => self.mesh(news),
            Progress::Learned(name, by) => {
                if self.entries.get(name).is_none_or(|entry| entry.end.is_none()) {
                    self.learned.insert(*name, *by);
                }
            }
            Progress::FellBack(_, reason) => self.retry(reason),
            Progress::Sent(..) => self.summary.activity.has_leased = true,
            Progress::Alone => {
                self.news.push(
                    "mesh: this machine's node ended; continuing without the mesh\n".to_owned(),
                );
            }
        }
    }

    fn mesh(&mut self, update: &LeaseUpdate) {
        match update {
            LeaseUpdate::Ran { thunk, at, busy, trip } => {
                self.note_elsewhere(*thunk, *at, *trip);
                if let Some(times) = trip {
                    self.summary.activity.add_lease(times);
                }
                let share = self.summary.shares.entry(*at).or_default();
                share.executed += 1;
                share.busy += *busy;
            }
            LeaseUpdate::PutBack { thunk, at, reason } => {
                self.note_elsewhere(*thunk, *at, None);
                self.retry(reason);
            }
            LeaseUpdate::Speculated(_) => self.summary.speculated += 1,
            LeaseUpdate::Checked(_) => self.summary.checked += 1,
            LeaseUpdate::Leased(_) | LeaseUpdate::LeasedTo(..) => {}
            LeaseUpdate::Wasted(_, ran) => self.summary.wasted += *ran,
        }
    }

    fn note_elsewhere(&mut self, thunk: ThunkName, at: Option<PeerId>, times: Option<LeaseTimes>) {
        if let (Some(trace), Some(at)) = (&mut self.trace, at) {
            trace.record_member(thunk, at, times);
        }
    }

    /// Returns and removes the messages that have not been printed.
    pub(super) fn take_news(&mut self) -> Vec<String> {
        std::mem::take(&mut self.news)
    }

    /// Returns a line of progress if one is due.
    pub(super) fn line_due(&mut self, now: Instant) -> Option<String> {
        let silent = now.saturating_duration_since(self.said) < LINE_EVERY;
        if silent || self.finished.is_some() {
            return None;
        }
        self.said = now;
        Some(super::progress_text::line(self))
    }

    /// Sets the elapsed time, at the first call, and returns the summary.
    pub(super) fn finish(&mut self, now: Instant) -> Summary {
        let end = *self.finished.get_or_insert(now);
        self.advance(end);
        self.summary.elapsed = end.saturating_duration_since(self.started);
        self.summary.unfinished = self.total.saturating_sub(self.summary.thunks);
        let reused = self.entries.keys().filter(|name| self.is_reused(**name));
        Summary { reused_thunks: reused.copied().collect(), ..self.summary.clone() }
    }

    /// Returns true if the result of a thunk, or of the last one that took its place, was reused.
    fn is_reused(&self, name: ThunkName) -> bool {
        let variant = |entry: &&Entry| self.entries.get(&entry.variant?);
        let mut variants =
            std::iter::successors(self.entries.get(&name), variant).take(VARIANTS_MAX);
        variants.find_map(|entry| entry.end) == Some(ThunkEnd::Reused)
    }

    fn event(&mut self, now: Instant, event: &ThunkEvent) {
        if let (ThunkEvent::Needed(name) | ThunkEvent::Substituted(_, name), Some(trace)) =
            (event, &mut self.trace)
        {
            trace.ready(now, *name);
        }
        match event {
            ThunkEvent::Needed(name) => self.need(*name),
            ThunkEvent::Substituted(name, by) => self.substitute(*name, *by),
            ThunkEvent::PathBound(name, relocated) => self.take_back(*name, *relocated),
            ThunkEvent::Reused(name) => self.reused(now, *name),
            ThunkEvent::Executed(name) => self.end(*name, ThunkEnd::Executed),
            ThunkEvent::Failed(name, _) => self.end(*name, ThunkEnd::Failed),
            ThunkEvent::Retried(_, failure) => self.retry(&failure.reason),
        }
    }

    fn retry(&mut self, reason: &str) {
        self.summary.retried += 1;
        let retries = &mut self.summary.retries;
        if let Some(known) = retries.iter_mut().find(|known| known.reason == reason) {
            known.count += 1;
        } else if retries.len() < RETRIES_KEPT {
            retries.push(Retry { reason: reason.to_owned(), count: 1 });
            self.news.push(format!("mesh: retrying a step: {reason}\n"));
        }
    }

    fn start(&mut self, now: Instant, name: ThunkName, thunk: &Thunk, at: Option<PeerId>) {
        self.need(name);
        self.first_run.get_or_insert(now);
        let known = self.entries.get(&name).and_then(|entry| entry.description.clone());
        let description = known.unwrap_or_else(|| describe(name, thunk).into());
        if let Some(trace) = &mut self.trace {
            trace.started(now, name, thunk, description.clone());
        }
        if let Some(log) = &self.log {
            let planned = self.entries.get(&name).and_then(|entry| entry.planned).unwrap_or(name);
            log.started(now, (name, planned), (thunk, description.clone()), at);
        }
        let place = at.map(|peer| match self.members.get(&peer) {
            Some(name) => printable(name),
            None => commands::short(peer),
        });
        self.running.push(RunningThunk { name, since: now, description, place });
    }

    /// Counts a thunk that the force machine needs, unless its name is known from a substitution or a call.
    fn need(&mut self, name: ThunkName) {
        if !self.entries.contains_key(&name) {
            self.ask(name);
        }
    }

    /// Counts a name as one tool call, however often it is asked for.
    fn ask(&mut self, name: ThunkName) {
        let entry = self.entries.entry(name).or_default();
        if !entry.asked {
            entry.asked = true;
            self.total += 1;
            self.share(name, 1);
        }
    }

    fn substitute(&mut self, name: ThunkName, by: ThunkName) {
        self.need(name);
        let Some(entry) = self.entries.get_mut(&name) else { return };
        let (shares, description) = (std::mem::take(&mut entry.shares), entry.description.take());
        let (tool, planned) = (entry.tool.clone(), entry.planned.unwrap_or(name));
        entry.variant = Some(by);
        let other = self.entries.entry(by).or_default();
        other.tool = other.tool.take().or(tool);
        other.planned.get_or_insert(planned);
        if other.end.is_none() && other.description.is_none() {
            other.description = description;
        }
        self.share(by, shares);
    }

    /// Ignores the result of a relocated thunk, which the original one cannot use.
    fn take_back(&mut self, name: ThunkName, relocated: ThunkName) {
        self.path_bound("the output contains the path");
        self.entries.entry(name).or_default().variant = None;
        let Some(end) = self.entries.get(&relocated).and_then(|entry| entry.end) else { return };
        let counts = &mut self.summary;
        let count = match end {
            ThunkEnd::Executed => &mut counts.executed,
            ThunkEnd::Reused => &mut counts.reused,
            ThunkEnd::Failed => &mut counts.failed,
        };
        *count = count.saturating_sub(1);
        counts.thunks = counts.thunks.saturating_sub(1);
        if let Some(count) = self.learned_count(relocated, end) {
            *count = count.saturating_sub(1);
        }
        self.summary.learned.retain(|_, count| *count > 0);
        if let Some(counts) = self.tool_counts(relocated) {
            let count = if end == ThunkEnd::Reused { &mut counts.reused } else { &mut counts.run };
            *count = count.saturating_sub(1);
        }
        self.share(name, 1);
    }

    /// Adds shares to `name`, or counts them at once if it has ended.
    fn share(&mut self, name: ThunkName, shares: u64) {
        let entry = self.entries.entry(name).or_default();
        match entry.end {
            None => entry.shares += shares,
            Some(end) => self.count(name, end, 0, shares),
        }
    }

    fn end(&mut self, name: ThunkName, end: ThunkEnd) {
        self.need(name);
        let Some(entry) = self.entries.get_mut(&name) else { return };
        if entry.end.is_none() {
            entry.end = Some(end);
            entry.description = None;
            let shares = std::mem::take(&mut entry.shares);
            let first = shares.min(1);
            self.count(name, end, first, shares - first);
        }
    }

    /// Returns the count of the member from whose result a thunk was reused.
    fn learned_count(&mut self, name: ThunkName, end: ThunkEnd) -> Option<&mut u64> {
        let by = self.learned.get(&name).filter(|_| end == ThunkEnd::Reused)?;
        Some(self.summary.learned.entry(*by).or_default())
    }

    fn count(&mut self, name: ThunkName, end: ThunkEnd, first: u64, others: u64) {
        if first + others == 0 {
            return;
        }
        if let Some(count) = self.learned_count(name, end) {
            *count += first + others;
        }
        if let Some(counts) = self.tool_counts(name) {
            let (run, reused) = match end {
                ThunkEnd::Executed => (first, others),
                ThunkEnd::Reused => (0, first + others),
                ThunkEnd::Failed => (first + others, 0),
            };
            counts.run += run;
            counts.reused += reused;
        }
        let counts = &mut self.summary;
        counts.thunks += first + others;
        match end {
            ThunkEnd::Executed => {
                counts.executed += first;
                counts.reused += others;
            }
            ThunkEnd::Reused => counts.reused += first + others,
            ThunkEnd::Failed => counts.failed += first + others,
        }
    }
}

/// Returns the counts of a tool, unless there are too many tools.
fn counts_of<'t>(
    tools: &'t mut BTreeMap<String, ToolCounts>,
    tool: &str,
) -> Option<&'t mut ToolCounts> {
    let has_room = tools.len() < TOOLS_KEPT || tools.contains_key(tool);
    has_room.then(|| tools.entry(tool.to_owned()).or_default())
}

#[cfg(test)]
#[path = "build_progress_tests.rs"]
mod tests;
