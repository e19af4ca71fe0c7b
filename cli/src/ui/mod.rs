//! Progress output of builds, and of nodes ([`NodeConsole`]).
//!
//! [`BuildConsole`] owns standard error while a build runs. On a terminal, it keeps a live block of lines at
//! the end; elsewhere it prints a line of progress every few seconds. `build_progress` counts events,
//! `progress_text` formats the counts with pure functions, and `screen` writes to the terminal.

mod build_progress;
mod description;
mod gain;
pub(crate) mod idle;
pub(crate) mod inert;
mod job_line;
pub(crate) mod journal;
mod lease_times;
pub(crate) mod logging;
mod node_console;
pub(crate) mod node_log;
mod progress_text;
pub(crate) mod report;
mod screen;
pub(crate) mod sent;
mod served_work;
pub(crate) mod stderr;
pub(crate) mod summary;
mod supervisor_console;
mod ticker;
pub(crate) mod trace;

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fmt::Display;
use std::io::{self, IsTerminal, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use build_progress::BuildProgress;
pub(crate) use description::{command_line, describe};
pub(crate) use job_line::JobLine;
use mesh_node::driver::Progress;
use mesh_protocol::name::ThunkName;
use mesh_protocol::peer::PeerId;
use mesh_store::Store;
pub(crate) use node_console::NodeConsole;
use parking_lot::Mutex;
use screen::Screen;
use sent::SentLedger;
pub(crate) use summary::Summary;
use ticker::Ticker;
use trace::Trace;

use crate::step_log::StepLog;

/// Time without steps after which the block disappears, because the build runs a program of its own.
const BLOCK_LINGERS: Duration = Duration::from_millis(300);

/// Amount of output on standard error.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Verbosity {
    /// Errors, and the output of programs.
    Quiet,
    /// Progress and notes too.
    Normal,
}

/// The owner of standard error during a run; clones share it.
#[derive(Clone)]
pub(crate) struct BuildConsole(Arc<ConsoleShared>);

/// Capabilities of the output streams.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct TerminalMode {
    verbosity: Verbosity,
    /// Whether there is a live block at the end.
    live: bool,
    colour: bool,
    /// Whether standard output is a terminal too.
    stdout: bool,
}

impl TerminalMode {
    /// Reads the mode from `NO_COLOR` and `TERM`.
    fn of_environment(verbosity: Verbosity) -> Self {
        let variable = |name| std::env::var_os(name);
        Self::of(verbosity, variable("NO_COLOR").as_deref(), variable("TERM").as_deref())
    }

    fn of(verbosity: Verbosity, no_color: Option<&OsStr>, term: Option<&OsStr>) -> Self {
        let able = term.is_some_and(|term| !term.is_empty() && term != "dumb");
        Self {
            verbosity,
            live: able && verbosity == Verbosity::Normal,
            colour: able && no_color.is_none_or(OsStr::is_empty),
            stdout: false,
        }
    }
}

/// State that clones share. `state` and `screen` have separate locks, so that reporting an event never waits
/// for a terminal.
struct ConsoleShared {
    mode: TerminalMode,
    state: Mutex<BuildProgress>,
    screen: Mutex<Screen>,
    /// Number of programs that write to the terminal themselves; the block is hidden while there are any.
    sharers: AtomicUsize,
    /// Time of the last event.
    updated: Mutex<Instant>,
    ticker: Mutex<Option<Ticker>>,
    /// Set if a report has to list what other members receive.
    sent: Mutex<Option<SentLedger>>,
}

impl BuildConsole {
    pub(crate) fn new(verbosity: Verbosity) -> Self {
        let mode = TerminalMode::of_environment(verbosity);
        let live = mode.live && io::stderr().is_terminal();
        let mode = TerminalMode { live, stdout: io::stdout().is_terminal(), ..mode };
        let console = Self::with(mode, Box::new(io::stderr()));
        if live {
            console.start_ticker();
        }
        console
    }

    fn with(mode: TerminalMode, out: Box<dyn Write + Send>) -> Self {
        Self(Arc::new(ConsoleShared {
            mode,
            state: Mutex::new(BuildProgress::new(Instant::now())),
            screen: Mutex::new(Screen::new(out)),
            sharers: AtomicUsize::new(0),
            updated: Mutex::new(Instant::now()),
            ticker: Mutex::new(None),
            sent: Mutex::default(),
        }))
    }

    /// Starts recording a trace. `slots` is the number of cores of this machine.
    pub(crate) fn record(&self, slots: u32) {
        self.0.state.lock().record(slots);
    }

    /// Adds all runs to a log from now on.
    pub(crate) fn log_to(&self, log: &StepLog) {
        self.0.state.lock().log = Some(log.clone());
    }

    /// Returns the recorded trace, with the contents of the trees that the store has.
    pub(crate) fn take_trace(&self, store: Option<&Store>) -> Option<Trace> {
        let mut trace = self.0.state.lock().take_trace()?;
        if let Some(store) = store {
            trace.look_into_trees(store);
        }
        Some(trace)
    }

    /// Lists what other members receive from now on.
    pub(crate) fn list_sent(&self) {
        *self.0.sent.lock() = Some(SentLedger::default());
    }

    /// Returns that list.
    pub(crate) fn take_sent(&self) -> SentLedger {
        self.0.sent.lock().take().unwrap_or_default()
    }

    /// Returns whether there is a live block on the terminal.
    pub(crate) fn is_live(&self) -> bool {
        self.0.mode.live
    }

    /// Counts a planned thunk. The description is for people, such as `cc src/a.c`.
    pub(crate) fn planned(&self, thunk: ThunkName, description: &str) {
        self.update(|state, _| state.planned(thunk, description));
    }

    /// Counts a thunk whose result was in the memo, without the driver.
    pub(crate) fn reused(&self, thunk: ThunkName) {
        self.update(|state, now| state.reused(now, thunk));
    }

    /// Counts a thunk whose result other copies of the project cannot use.
    pub(crate) fn path_bound(&self, reason: &str) {
        self.update(|state, _| state.path_bound(reason));
    }

    /// Counts a local call.
    pub(crate) fn local_call(&self, argv: &[String], reason: &str) {
        self.update(|state, now| state.local(now, argv, reason));
    }

    /// Counts an event of the driver. Never waits for the terminal, and does not print the output of
    /// programs.
    pub(crate) fn on_progress(&self, progress: &Progress) {
        if let (Progress::Sent(_, thunk, member), Some(sent)) = (progress, &mut *self.0.sent.lock())
        {
            sent.add_thunk(*member, thunk);
        }
        self.update(|state, now| state.on_progress(now, progress));
    }

    /// Writes output of a program to standard error in a single call.
    pub(crate) fn print(&self, bytes: &[u8]) {
        self.0.screen.lock().print(bytes);
    }

    /// Writes `mesh: …` on a line of its own.
    pub(crate) fn note(&self, text: impl Display) {
        if self.0.mode.verbosity == Verbosity::Normal {
            self.0.screen.lock().print_line(&inert::inert(format_args!("mesh: {text}\n")));
        }
    }

    /// Hides the block while `work` writes whole lines to standard output.
    pub(crate) fn with_block_hidden<T>(&self, work: impl FnOnce() -> T) -> T {
        if self.0.mode.stdout { self.0.screen.lock().with_block_hidden(work) } else { work() }
    }

    /// Hides the block until the result is dropped, for another program that writes to the same terminal:
    /// redrawing the block would erase its output. Meanwhile, progress appears as lines.
    pub(crate) fn hide_block(&self) -> Sharing {
        self.0.sharers.fetch_add(1, Ordering::SeqCst);
        self.0.screen.lock().draw(String::new());
        Sharing(self.clone())
    }

    /// Sets the names under which other members appear.
    pub(crate) fn name_members(&self, members: BTreeMap<PeerId, String>) {
        self.0.state.lock().name_members(members);
    }

    /// Returns the counts since the last call. Nothing may be running.
    fn take_summary(&self) -> Summary {
        self.0.state.lock().take_summary(Instant::now())
    }

    /// Removes the block and returns the summary of the build.
    pub(crate) fn finish(&self) -> Summary {
        let ticker = self.0.ticker.lock().take();
        ticker.into_iter().for_each(Ticker::end);
        self.0.print_news();
        self.0.screen.lock().close();
        self.0.state.lock().finish(Instant::now())
    }

    fn update(&self, what: impl FnOnce(&mut BuildProgress, Instant)) {
        let now = Instant::now();
        *self.0.updated.lock() = now;
        let shown = self.0.mode.live && !self.0.is_shared();
        let plain = !shown && self.0.mode.verbosity == Verbosity::Normal;
        let due: Vec<String> = {
            let mut state = self.0.state.lock();
            state.advance(now);
            what(&mut state, now);
            if plain {
                let news = state.take_news();
                news.into_iter().chain(state.line_due(now)).collect()
            } else {
                Vec::new()
            }
        };
        due.iter().for_each(|line| self.0.screen.lock().print_line(line));
    }

    fn start_ticker(&self) {
        let draw = |shared: &ConsoleShared| {
            if !is_in_background() {
                shared.draw(Instant::now(), size());
            }
        };
        *self.0.ticker.lock() = Ticker::start(&self.0, draw);
    }
}

/// Guard that hides the block while another program writes to the terminal.
#[must_use]
pub(crate) struct Sharing(BuildConsole);

impl Drop for Sharing {
    fn drop(&mut self) {
        self.0.0.sharers.fetch_sub(1, Ordering::SeqCst);
    }
}

impl ConsoleShared {
    fn is_shared(&self) -> bool {
        self.sharers.load(Ordering::SeqCst) > 0
    }

    /// Prints the messages since the last drawing above the block.
    fn print_news(&self) {
        let news = self.state.lock().take_news();
        if self.mode.verbosity == Verbosity::Normal {
            news.iter().for_each(|line| self.screen.lock().print_line(line));
        }
    }

    fn draw(&self, now: Instant, (columns, rows): (usize, usize)) {
        self.print_news();
        let is_quiet = now.saturating_duration_since(*self.updated.lock()) > BLOCK_LINGERS;
        let block = match &*self.state.lock() {
            state if is_quiet && state.counts().thunks >= state.total() => String::new(),
            state => fitting(&progress_text::render(state, now, columns, self.mode.colour), rows),
        };
        let mut screen = self.screen.lock();
        // Checked under the lock of the screen, because `hide_block` removes what was drawn before.
        if !self.is_shared() {
            screen.draw(block);
        }
    }
}

/// Removes the block if `finish` was not called.
impl Drop for ConsoleShared {
    fn drop(&mut self) {
        self.screen.lock().close();
    }
}

/// Writes control characters as escapes, so that a text from a list cannot control the terminal.
pub(crate) fn escaped(text: &str) -> String {
    let visible =
        |c: char| if c.is_control() { c.escape_debug().collect() } else { String::from(c) };
    text.chars().map(visible).collect()
}

/// Cuts the block to the height of the terminal, less one line for the cursor, because lines that have
/// scrolled off cannot be erased.
fn fitting(block: &str, rows: usize) -> String {
    block.split_inclusive('\n').take(rows.saturating_sub(1)).collect()
}

/// Returns true if the terminal belongs to another job of the shell.
fn is_in_background() -> bool {
    rustix::termios::tcgetpgrp(io::stderr()).is_ok_and(|group| group != rustix::process::getpgrp())
}

/// Returns the columns and rows of the terminal, which may change at any time.
fn size() -> (usize, usize) {
    match rustix::termios::tcgetwinsize(io::stderr()) {
        Ok(size) if size.ws_col > 0 && size.ws_row > 0 => (size.ws_col.into(), size.ws_row.into()),
        _ => (80, 24),
    }
}

#[cfg(test)]
mod tests;
