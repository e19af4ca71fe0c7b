//! Interface to the terminal, for what the supervisor has to show.

use std::any::Any;
use std::fmt::Display;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use mesh_events::Events;
use mesh_protocol::name::ThunkName;
use mesh_protocol::relocation::Relocation;

/// A step of a build whose files were written.
#[derive(Clone, Debug)]
pub struct FinishedStep {
    /// Files that the step has written, or may have written.
    pub outputs: Vec<PathBuf>,
    /// The thunk.
    pub thunk: ThunkName,
    /// True if the memo had the result.
    pub reused: bool,
    /// Reason why other copies of the project cannot use the result.
    pub path_bound: Option<String>,
    /// Relocation with which the thunk should run, if the build may have left that for later.
    pub relocation: Option<Arc<Relocation>>,
}

/// The owner of standard error while a build runs.
pub trait Presenter: Send + Sync {
    /// Returns true if there is a live block on the terminal.
    fn is_live(&self) -> bool;

    /// Returns the receiver of the build's events, which never waits for the terminal.
    fn events(&self) -> Events;

    /// Writes the output of a program to standard error, in one piece.
    fn print(&self, bytes: &[u8]);

    /// Writes a line from mesh itself.
    fn note(&self, text: &dyn Display);

    /// Writes a line from mesh itself that a quiet build prints too.
    fn warn(&self, text: &dyn Display);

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
