//! The interface of release 0.2.0, as an adapter to [`Xargs::execute`].

use mesh_recorder::{BuildError, RecordedCommand};

use super::{Counts, JobLog, Output, Printer, Started, Xargs};
use crate::{Runner, Stage};

/// Something to show to the user.
pub enum XargsEvent {
    /// A command has ended.
    Progress {
        /// The totals so far.
        counts: Counts,
        /// Number of commands that run.
        running: usize,
        /// Number of commands that have not ended, if it is known.
        left: Option<u64>,
    },
    /// It is the turn of a command to be printed.
    Output(Output),
}

struct Emitter<'a, E>(&'a mut dyn FnMut(XargsEvent) -> Result<(), E>);

impl<E: From<BuildError>> Printer for Emitter<'_, E> {
    type Error = E;

    fn print(&mut self, output: Output) -> Result<(), E> {
        self.0(XargsEvent::Output(output))
    }

    fn refresh(&mut self, counts: Counts, running: usize, left: Option<u64>) -> Result<(), E> {
        self.0(XargsEvent::Progress { counts, running, left })
    }
}

impl Xargs {
    /// Like [`Xargs::execute`], with a function as the printer.
    pub async fn run<E: From<BuildError>>(
        self,
        series: (&mut Runner<Started>, &mut Stage),
        model: RecordedCommand,
        log: Option<JobLog>,
        emit: &mut dyn FnMut(XargsEvent) -> Result<(), E>,
    ) -> Result<Counts, E> {
        self.execute(series, model, log, &mut Emitter(emit)).await
    }
}
