//! One line of progress on a terminal, for commands that run many others.

use std::io;

use super::screen::Screen;
use super::{TerminalMode, Verbosity};

/// The last line of standard error; none if that is no terminal.
pub(crate) struct JobLine(Option<Screen>);

impl JobLine {
    pub(crate) fn new(verbosity: Verbosity) -> Self {
        let is_live = TerminalMode::of_environment(verbosity).live;
        Self(is_live.then(|| Screen::new(Box::new(io::stderr()))))
    }

    /// Returns true if there is a terminal for it.
    pub(crate) fn is_live(&self) -> bool {
        self.0.is_some()
    }

    /// Replaces the line.
    pub(crate) fn draw(&mut self, line: impl std::fmt::Display) {
        if let Some(screen) = &mut self.0 {
            screen.draw(format!("{line}\n"));
        }
    }

    /// Hides the line while `work` prints.
    pub(crate) fn hide_for<T>(&mut self, work: impl FnOnce() -> T) -> T {
        match &mut self.0 {
            Some(screen) => screen.with_block_hidden(work),
            None => work(),
        }
    }

    /// Removes the line.
    pub(crate) fn close(&mut self) {
        if let Some(screen) = &mut self.0 {
            screen.close();
        }
    }
}
