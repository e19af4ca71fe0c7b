//! The reader of standard output. Scripts match the words of earlier releases, so only a terminal gets newer ones.

use std::io::{self, IsTerminal};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reader {
    Person,
    Script,
}

impl Reader {
    pub(crate) fn of_stdout() -> Self {
        if io::stdout().is_terminal() { Self::Person } else { Self::Script }
    }

    pub(crate) fn choose<T>(self, for_people: T, for_scripts: T) -> T {
        if self == Self::Person { for_people } else { for_scripts }
    }
}

/// Returns the words for the reader of standard output.
pub(crate) fn worded(for_people: &'static str, for_scripts: &'static str) -> &'static str {
    Reader::of_stdout().choose(for_people, for_scripts)
}
