//! Output of a node that runs in the foreground.
//!
//! On a terminal, a live block at the end shows the thunks that run for other members, and messages appear
//! above it. Only the drawing thread waits for the terminal. Elsewhere, there are only messages.

use std::io::{self, Write};
use std::sync::Arc;
use std::time::Instant;

use mesh_node::control::NodeNotice;
use parking_lot::Mutex;

use super::screen::Screen;
use super::served_work::{ServedWork, render};
use super::ticker::Ticker;
use super::{TerminalMode, Verbosity, fitting, size};
use crate::logging::node_log;

/// The owner of standard error while a node runs; clones share it.
#[derive(Clone)]
pub(crate) struct NodeConsole(Arc<NodeConsoleShared>);

struct NodeConsoleShared {
    live: bool,
    colour: bool,
    work: Mutex<ServedWork>,
    screen: Mutex<Screen>,
    ticker: Mutex<Option<Ticker>>,
}

impl NodeConsole {
    pub(crate) fn new() -> Self {
        let mode = TerminalMode::of_environment(Verbosity::Normal);
        let console = Self::with(mode, Box::new(io::stderr()));
        if mode.live {
            *console.0.ticker.lock() =
                Ticker::start(&console.0, |it| it.draw(Instant::now(), size()));
        }
        console
    }

    /// Creates a console without a live block that writes to `out`.
    pub(crate) fn of_lines(out: Box<dyn Write + Send>) -> Self {
        let mode = TerminalMode::of_environment(Verbosity::Normal);
        Self::with(TerminalMode { live: false, ..mode }, out)
    }

    fn with(mode: TerminalMode, out: Box<dyn Write + Send>) -> Self {
        Self(Arc::new(NodeConsoleShared {
            live: mode.live,
            colour: mode.colour,
            work: Mutex::default(),
            screen: Mutex::new(Screen::new(out)),
            ticker: Mutex::new(None),
        }))
    }

    /// Returns whether a live block shows the running thunks, so that they need no messages.
    pub(crate) fn is_live(&self) -> bool {
        self.0.live
    }

    /// Applies an event to the live block.
    pub(crate) fn on_event(&self, notice: &NodeNotice) {
        if self.0.live {
            self.0.work.lock().on_event(Instant::now(), notice);
        }
    }

    /// Writes a line. Ignores errors, so that the node continues without a reader.
    pub(crate) fn print_line(&self, line: &str) {
        let line = node_log::for_stderr(format!("{line}\n"));
        match self.0.live {
            true => self.0.work.lock().queue_line(line),
            false => self.0.screen.lock().print_line(&line),
        }
    }

    /// Removes the block permanently. Later lines are written at once.
    pub(crate) fn finish(&self) {
        let ticker = self.0.ticker.lock().take();
        ticker.into_iter().for_each(Ticker::end);
        self.0.print_news();
        self.0.screen.lock().close();
    }
}

impl NodeConsoleShared {
    fn draw(&self, now: Instant, (columns, rows): (usize, usize)) {
        self.print_news();
        let block = render(&self.work.lock(), now, columns, self.colour);
        self.screen.lock().draw(fitting(&block, rows));
    }

    fn print_news(&self) {
        let news = self.work.lock().take_news();
        news.iter().for_each(|line| self.screen.lock().print_line(line));
    }
}

/// Removes the block if `finish` was not called.
impl Drop for NodeConsoleShared {
    fn drop(&mut self) {
        self.print_news();
        self.screen.lock().close();
    }
}

#[cfg(test)]
mod tests {
    use super::super::screen::tests::Writes;
    use super::*;
    use mesh_protocol::sched::sharing::SharingLimit;

    const PLAIN: TerminalMode =
        TerminalMode { verbosity: Verbosity::Normal, live: false, colour: false, stdout: false };

    fn console(live: bool) -> (NodeConsole, Writes) {
        let writes = Writes::default();
        (NodeConsole::with(TerminalMode { live, ..PLAIN }, Box::new(writes.clone())), writes)
    }

    #[test]
    fn messages_appear_above_the_block_at_the_next_drawing() {
        let (console, writes) = console(true);
        console.0.draw(Instant::now(), (100, 24));
        let block = "0 running for others  0 done  0 members connected\n";
        assert_eq!(writes.take(), [block]);
        console.print_line("mesh: lab connected");
        console.on_event(&NodeNotice::Held(Some(SharingLimit::Paused)));
        assert!(writes.take().is_empty(), "the callers did not wait for the terminal");
        console.0.draw(Instant::now(), (100, 24));
        let up = "\r\x1b[1A\x1b[J";
        let held = block.replace("  0 done", "  accepts no steps: paused by its owner  0 done");
        let expected = [format!("{up}mesh: lab connected\n{block}"), format!("{up}{held}")];
        assert_eq!(writes.take(), expected);
        console.print_line("mesh: stopping");
        console.finish();
        assert_eq!(writes.take(), [format!("{up}mesh: stopping\n{held}"), up.to_owned()]);
    }

    #[test]
    fn without_a_terminal_there_are_only_messages() {
        let (console, writes) = console(false);
        console.on_event(&NodeNotice::Held(Some(SharingLimit::Paused)));
        console.print_line("mesh: lab connected");
        assert_eq!(writes.take(), ["mesh: lab connected\n"]);
        console.finish();
        assert!(writes.take().is_empty());
    }
}
