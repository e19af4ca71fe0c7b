//! The views of a session's [`Journal`]: its report, its trace, its timeline for `mesh top` and the dashboard, and its part
//! of the statistics. [`crate::ui`] shows its progress.

mod lease_times;
mod live;
pub(crate) mod report;
mod rows;
mod sent;
pub(crate) mod statistics;
pub(crate) mod summary_text;
pub(crate) mod team_use;
pub(crate) mod timeline;
mod trace;

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use mesh_events::{Event, Events};
use mesh_node::leasing::{OwnCommands, saved_history};
use mesh_protocol::name::ThunkName;
use mesh_store::Store;
use parking_lot::Mutex;

use self::live::Live;
use self::report::{BuildFacts, Report, Traffic, check_destinations};
use self::sent::{Sent, SentLedger};
use self::summary_text::SummaryText;
use self::timeline::{TimelineWriter, Totals};
use self::trace::Trace;
use crate::args::WorkArgs;
use crate::error::CliError;
use crate::journal::{Entry, Journal, Setting, Summary, Unit};
use crate::text::command_line;
use crate::{exit, home};

/// Minimum interval between two readings of the idle time, which the kernel counts in steps of 10 ms.
const IDLE_READ_EVERY: Duration = Duration::from_millis(20);

/// Pause in a series after which the next work begins another build.
const BUILDS_APART: Duration = Duration::from_secs(10);

/// The journal of a session, with the views that follow it. Clones share them.
#[derive(Clone)]
pub(crate) struct Account(Arc<Mutex<Books>>);

struct Books {
    journal: Journal,
    idle_read: Option<Instant>,
    closed: Option<Instant>,
    /// True if work that arrives after the journal was closed begins another one.
    is_series: bool,
    timeline: Option<TimelineWriter>,
    live: Live,
    trace: Option<(PathBuf, Trace)>,
    report: Option<(PathBuf, Traffic)>,
    ledger: SentLedger,
    sent: Vec<Sent>,
}

/// End of a session, as far as its events do not show it.
#[derive(Default)]
pub(crate) struct Ending {
    /// Exit status; `None` after a signal.
    pub(crate) code: Option<u8>,
    pub(crate) build: Option<BuildFacts>,
    /// Thunks that ran, each with the one that had made its file.
    pub(crate) causes: Vec<(ThunkName, ThunkName)>,
}

impl Ending {
    /// Returns the end of a session that is no build.
    pub(crate) fn of(code: u8) -> Self {
        Self { code: Some(code).filter(|code| *code <= exit::SIGNALLED), ..Self::default() }
    }
}

impl Setting {
    /// Returns the setting of a session with this many slots on this machine.
    pub(crate) fn here(unit: Unit, slots: u32) -> Self {
        Self {
            unit,
            cores: mesh_node::node::cores(),
            slots,
            jobs: None,
            kind: None,
            has_single_calls: false,
        }
    }

    /// Says that all steps come from this command line.
    pub(crate) fn of_command(self, line: impl Hash) -> Self {
        Self { kind: Some(BuildHasherDefault::<DefaultHasher>::new().hash_one(line)), ..self }
    }
}

impl Account {
    /// Begins a journal. Fails if the report or the trace could not be written.
    pub(crate) fn open(args: &WorkArgs, setting: Setting) -> Result<Self, CliError> {
        check_destinations([args.report.as_deref(), args.trace.as_deref()])?;
        let now = Instant::now();
        Ok(Self(Arc::new(Mutex::new(Books {
            journal: Journal::new(now, setting),
            idle_read: None,
            closed: None,
            is_series: false,
            timeline: None,
            live: Live::default(),
            trace: args.trace.clone().map(|path| {
                let history = home::directory().map(|home| saved_history(&home));
                (path, Trace::new(now, setting.slots, history.unwrap_or_default()))
            }),
            report: args.report.clone().map(|path| {
                (path, if args.local == Some(true) { Traffic::default() } else { Traffic::now() })
            }),
            ledger: SentLedger::default(),
            sent: Vec::new(),
        }))))
    }

    /// Lists the session among the recent builds of a home.
    pub(crate) fn list_in(&self, home: PathBuf) {
        let mut books = self.0.lock();
        books.timeline = Some(TimelineWriter::of_this_command(home, books.journal.began));
    }

    /// Lists each series of single calls in a project there.
    pub(crate) fn list_calls_in(&self, home: PathBuf, root: &Path) {
        let mut books = self.0.lock();
        books.timeline = Some(TimelineWriter::new(home, "single calls", root, books.journal.began));
        books.journal.setting.has_single_calls = true;
        books.is_series = true;
    }

    /// Lets work after each end begin another journal. Returns false if a report or a trace needs one journal of all work.
    pub(crate) fn begin_series(&self) -> bool {
        let mut books = self.0.lock();
        books.is_series = books.report.is_none() && books.trace.is_none();
        books.is_series
    }

    /// Returns the receiver of the session's events.
    pub(crate) fn events(&self) -> Events {
        let books = Arc::clone(&self.0);
        let mut events = Events::new(move |event| {
            let mut locked = books.lock();
            locked.add(event);
            if locked.live.needs_thread() {
                let books = Arc::downgrade(&books);
                live::follow(move || books.upgrade()?.lock().show_progress());
            }
        });
        events.lists_files = self.0.lock().report.is_some();
        events
    }

    /// Returns true until the journal has ended.
    pub(crate) fn is_open(&self) -> bool {
        self.0.lock().closed.is_none()
    }

    /// Reads the journal so far.
    pub(crate) fn read<T>(&self, read: impl FnOnce(&Journal) -> T) -> T {
        read(&self.0.lock().journal)
    }

    /// Ends the journal, and completes the lists of files from the store. `root` is that of the project.
    pub(crate) fn close(&self, store: Option<&Store>, root: &Path) -> Summary {
        let books = &mut *self.0.lock();
        if books.closed.is_some() {
            return Summary::default();
        }
        let now = *books.closed.insert(Instant::now());
        if let Some(store) = store {
            books.trace.iter_mut().for_each(|(_, trace)| trace.look_into_trees(store));
            books.sent = std::mem::take(&mut books.ledger).finish(store, root);
        }
        statistics::with_speeds(|speeds| books.journal.close(now, speeds))
    }

    /// Writes all views of a journal that has ended.
    pub(crate) fn publish(&self, summary: &Summary, ending: Ending) -> Result<(), CliError> {
        let books = &mut *self.0.lock();
        // The work itself is complete.
        let _ = statistics::add(
            summary,
            ending.build.is_some() && !books.journal.setting.has_single_calls,
        );
        let build = ending.build.unwrap_or_default();
        let totals = Totals::of(summary);
        if let Some(timeline) = &mut books.timeline {
            let mut notes = SummaryText::new(summary, ending.code)
                .logged(books.journal.setting.has_single_calls);
            notes.extend(build.idle.as_ref().map(ToString::to_string));
            timeline.add_causes(&ending.causes);
            timeline.finish(ending.code, totals, &notes);
        }
        if let Some((path, traffic)) = &books.report {
            let id = books.timeline.as_ref().and_then(TimelineWriter::id);
            let sent = std::mem::take(&mut books.sent);
            Report::new(summary, id, traffic.peers(summary), sent, build).write(path)?;
        }
        books.trace.as_ref().map_or(Ok(()), |(path, trace)| trace.write(path, totals))
    }

    /// Closes and publishes the journal of a session that is no build.
    pub(crate) fn finish(&self, store: &Store, code: u8) -> Result<Summary, CliError> {
        let summary = self.close(Some(store), Path::new(""));
        self.publish(&summary, Ending::of(code)).map(|()| summary)
    }
}

impl Books {
    fn add(&mut self, event: &Event) {
        let now = Instant::now();
        if let Some(closed) = self.closed {
            if !self.is_series || matches!(event, Event::LocalCallEnded(_)) {
                return;
            }
            self.reopen(closed, now);
        }
        let is_edge = matches!(
            event,
            Event::Started(..)
                | Event::Ended(..)
                | Event::CommandStarted(..)
                | Event::CommandDropped(_)
                | Event::CommandEnded(_)
        );
        if is_edge && self.idle_read.is_none_or(|at| now - at >= IDLE_READ_EVERY) {
            self.idle_read = Some(now);
            self.journal.runs.idle = mesh_watch::idle_time().unwrap_or_default().into();
        }
        if self.report.is_some() && !self.journal.runs.is_of_command(event) {
            self.ledger.add(event);
        }
        let entries = self.journal.add(now, event);
        let has_changed = is_edge || entries.iter().any(|it| matches!(it, Entry::ReusedOther(_)));
        for entry in entries {
            self.trace.iter_mut().for_each(|(_, trace)| trace.add(now, &entry));
            let Some(timeline) = &mut self.timeline else { continue };
            match entry {
                Entry::Run(run) => timeline.add(&run),
                Entry::ReusedThunk(name) => {
                    self.journal.description(name).iter().for_each(|it| timeline.add_cached(it))
                }
                Entry::ReusedCommand(argv) => timeline.add_cached(&command_line(argv.iter())),
                Entry::ReusedOther(text) => timeline.add_cached(&text),
                Entry::Local(..) => {}
            }
        }
        if let Some(timeline) = self.timeline.as_mut().filter(|_| has_changed) {
            timeline.create();
            self.live.record_change();
        }
    }

    /// Writes the counts of a session that runs. Returns the commands that run here, or `None` after its end.
    fn show_progress(&mut self) -> Option<(PathBuf, OwnCommands)> {
        let has_changed = self.live.take_change(self.closed.is_none())?;
        let (timeline, runs) = (self.timeline.as_mut()?, &self.journal.runs);
        if has_changed {
            timeline
                .show_progress(Totals::of(self.journal.counts()), runs.commands().map(|it| it.0));
        }
        let named =
            runs.commands().map(|(text, start)| (timeline.redacted(text), start.elapsed().into()));
        Some((timeline.home().to_owned(), OwnCommands::new(runs.commands().len(), named)))
    }

    fn reopen(&mut self, closed: Instant, now: Instant) {
        let is_new_build = now - closed >= BUILDS_APART;
        if is_new_build {
            self.timeline = self.timeline.take().map(|it| it.next(now));
        }
        self.journal = Journal::new(if is_new_build { now } else { closed }, self.journal.setting);
        self.closed = None;
        self.idle_read = None;
    }
}
