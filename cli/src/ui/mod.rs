//! Progress output of builds, and of nodes ([`NodeConsole`]).
//!
//! [`BuildConsole`] owns standard error while a build runs. On a terminal, it keeps a live block of lines at
//! the end; elsewhere it prints a line of progress every few seconds.
//! `progress_text` formats the record of the session with pure functions, and `screen` writes to the terminal.

mod job_line;
mod node_console;
mod presenter;
mod progress_text;
mod screen;
mod served_work;
mod ticker;

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fmt::Display;
use std::io::{self, IsTerminal, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use mesh_events::{Event, Events};
use mesh_protocol::peer::PeerId;
use parking_lot::Mutex;

use crate::journal::Summary;
use crate::text::{escaped, inert};
use crate::views::{Account, summary_text};
pub(crate) use job_line::JobLine;
pub(crate) use node_console::NodeConsole;
use screen::Screen;
use ticker::Ticker;

/// Interval between lines of progress where there is no live block.
const LINE_EVERY: Duration = Duration::from_secs(5);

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

impl Verbosity {
    pub(crate) fn of(is_quiet: bool) -> Self {
        if is_quiet { Self::Quiet } else { Self::Normal }
    }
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
    /// Reads the mode from `NO_COLOR`, `TERM` and the streams.
    fn of_environment(verbosity: Verbosity) -> Self {
        let variable = |name| std::env::var_os(name);
        let mode =
            Self::of(verbosity, variable("NO_COLOR").as_deref(), variable("TERM").as_deref());
        Self {
            live: mode.live && io::stderr().is_terminal(),
            stdout: io::stdout().is_terminal(),
            ..mode
        }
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
    account: Account,
    state: Mutex<ConsoleState>,
    screen: Mutex<Screen>,
    /// Number of programs that write to the terminal themselves; the block is hidden while there are any.
    sharers: AtomicUsize,
    ticker: Mutex<Option<Ticker>>,
}

struct ConsoleState {
    /// Time of the last event.
    updated: Instant,
    /// Time of the last line of progress; none after the end.
    said: Option<Instant>,
    /// Messages that have not been printed, and the number of reasons for retries that have.
    news: Vec<String>,
    retries: usize,
    /// Names of other members.
    members: BTreeMap<PeerId, String>,
}

impl BuildConsole {
    pub(crate) fn new(verbosity: Verbosity, account: Account) -> Self {
        let mode = TerminalMode::of_environment(verbosity);
        let console = Self::with(mode, account, Box::new(io::stderr()));
        if mode.live {
            console.start_ticker();
        }
        console
    }

    fn with(mode: TerminalMode, account: Account, out: Box<dyn Write + Send>) -> Self {
        let updated = account.read(|record| record.began);
        let state = ConsoleState {
            updated,
            said: Some(updated),
            news: Vec::new(),
            retries: 0,
            members: BTreeMap::new(),
        };
        Self(Arc::new(ConsoleShared {
            mode,
            account,
            state: Mutex::new(state),
            screen: Mutex::new(Screen::new(out)),
            sharers: AtomicUsize::new(0),
            ticker: Mutex::new(None),
        }))
    }

    /// Returns whether there is a live block on the terminal.
    pub(crate) fn is_live(&self) -> bool {
        self.0.mode.live
    }

    /// Returns the account of the session.
    pub(crate) fn account(&self) -> &Account {
        &self.0.account
    }

    /// Returns the receiver of the session's events. It never waits for a live block.
    pub(crate) fn events(&self) -> Events {
        let shared = Arc::clone(&self.0);
        self.0.account.events().and(move |event| shared.on_event(Instant::now(), event))
    }

    /// Writes output of a program to standard error in a single call.
    pub(crate) fn print(&self, bytes: &[u8]) {
        self.0.screen.lock().print(bytes);
    }

    /// Writes `mesh: …` on a line of its own.
    pub(crate) fn note(&self, text: impl Display) {
        self.0.note(text);
    }

    /// Writes the summary line of a session that has forced thunks.
    pub(crate) fn sum_up(&self, summary: &Summary, code: u8) {
        summary_text::lines(summary, Some(code), summary).iter().for_each(|line| self.note(line));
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
        self.0.state.lock().members = members;
    }

    /// Removes the block. No more progress appears.
    pub(crate) fn finish(&self) {
        let ticker = self.0.ticker.lock().take();
        ticker.into_iter().for_each(Ticker::end);
        self.0.print_news();
        self.0.screen.lock().close();
        self.0.state.lock().said = None;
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

    fn note(&self, text: impl Display) {
        if self.mode.verbosity == Verbosity::Normal {
            self.screen.lock().print_line(&inert(format_args!("mesh: {text}\n")));
        }
    }

    fn on_event(&self, now: Instant, event: &Event) {
        // These change nothing that is shown.
        if matches!(event, Event::PlanningBegan | Event::PlanningEnded | Event::LocalCallEnded(_)) {
            return;
        }
        let is_plain =
            (!self.mode.live || self.is_shared()) && self.mode.verbosity == Verbosity::Normal;
        let mut state = self.state.lock();
        state.updated = now;
        state.news.extend(news_of(event));
        let due = state.said.as_mut().filter(|said| is_plain && now - **said >= LINE_EVERY);
        let is_due = due.map(|said| *said = now).is_some();
        drop(state);
        if is_plain {
            self.print_news();
        }
        if is_due {
            let line = self.account.read(progress_text::line);
            self.screen.lock().print_line(&line);
        }
    }

    /// Prints the messages since the last drawing above the block.
    fn print_news(&self) {
        let news = self.account.read(|record| {
            let mut state = self.state.lock();
            let retries = &record.counts().retries;
            let new = retries.iter().skip(std::mem::replace(&mut state.retries, retries.len()));
            Vec::from_iter(
                new.map(|it| format!("retrying a step: {}", it.reason)).chain(state.news.drain(..)),
            )
        });
        news.iter().for_each(|line| self.note(line));
    }

    fn draw(&self, now: Instant, (columns, rows): (usize, usize)) {
        self.print_news();
        let block = self.account.read(|record| {
            let state = self.state.lock();
            let is_quiet = now.saturating_duration_since(state.updated) > BLOCK_LINGERS;
            if is_quiet && record.counts().thunks >= record.total() {
                return String::new();
            }
            fitting(
                &progress_text::render(record, &state.members, now, columns, self.mode.colour),
                rows,
            )
        });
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

/// Returns the message for an event that users see at once.
pub(crate) fn news_of(event: &Event) -> Option<String> {
    Some(match event {
        Event::Alone => "this machine's node ended; continuing without the mesh".to_owned(),
        Event::NodeUnusable(error) => format!("this machine's node cannot be used: {error}"),
        Event::Learning => {
            "running the first command here, to learn which files the others need".to_owned()
        }
        Event::NotLearned(reason) => format!("it can only run here: {}", escaped(reason)),
        _ => return None,
    })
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
