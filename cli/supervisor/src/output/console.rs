//! Interface to the terminal, for what the supervisor has to show.

use std::any::Any;
use std::fmt::Display;
use std::io;
use std::path::{Path, PathBuf};

use mesh_node::driver::Progress;
use mesh_protocol::name::ThunkName;

use crate::supervisor::FinishedStep;

/// The owner of standard error while a build runs.
pub trait Console: Send + Sync {
    /// Returns true if there is a live block on the terminal.
    fn is_live(&self) -> bool;

    /// Announces a thunk that will be needed, with a description for people.
    fn planned(&self, thunk: ThunkName, description: &str);

    /// Reports a thunk whose result was in the memo.
    fn reused(&self, thunk: ThunkName);

    /// Reports a thunk whose result other copies of the project cannot use, with the reason.
    fn path_bound(&self, reason: &str);

    /// Reports a call that runs locally, with the reason.
    fn local_call(&self, argv: &[String], reason: &str);

    /// Reports a call that runs locally because its sandbox failed. The reason has what the tool printed.
    fn failed_call(&self, argv: &[String], reason: &str);

    /// Reports a call of a watched tool, which ran or whose result was repeated, with the files that it has written.
    fn watched_call(&self, argv: &[String], reason: &str, is_reused: bool, outputs: Vec<PathBuf>);

    /// Receives an event of the driver. Never waits for the terminal.
    fn on_progress(&self, progress: &Progress);

    /// Writes the output of a program to standard error, in one piece.
    fn print(&self, bytes: &[u8]);

    /// Writes a line from mesh itself.
    fn note(&self, text: &dyn Display);

    /// Writes a line from mesh itself that a quiet build prints too.
    fn warn(&self, text: &dyn Display) {
        self.print(format!("mesh: {text}\n").as_bytes());
    }

    /// Calls `work`, which writes whole lines to standard output, without damage to the live block.
    fn with_block_hidden(&self, work: &mut dyn FnMut() -> io::Result<()>) -> io::Result<()>;

    /// Adds the calls so far to the history and the totals. Called while a service for single calls has nothing
    /// to do.
    fn save(&self, root: &Path, steps: Vec<FinishedStep>);

    /// Removes the live block until the result is dropped, because another program may write to the
    /// terminal.
    #[must_use]
    fn hide_block(&self) -> Box<dyn Any + Send>;
}
