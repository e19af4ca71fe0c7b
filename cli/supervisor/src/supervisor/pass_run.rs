//! The ends of a pass without a signal: success and rollback.

use std::collections::BTreeSet;
use std::fs::File;
use std::path::PathBuf;
use std::process::ExitStatus;
use std::sync::Arc;

use mesh_recorder::child::RunningCommand;
use mesh_recorder::{BuildError, ErrorKind};
use rustix::process::Signal;
use tempfile::TempDir;
use tokio::sync::{mpsc, watch};

use crate::mode::ExecutionMode;
use crate::output::PrintedLines;
use crate::output::presenter::Presenter;
use crate::pass::Pass;
use crate::pass::call_server::CallServer;
use crate::pass::question::Question;
use crate::pass::transaction::Transaction;
use crate::slots::build_command::BuildCommand;
use crate::undo::cleanup_process::CleanupProcess;
use crate::undo::journal::Journal;
use crate::undo::{Conflict, Guard, Spared, StepNumber};

/// Outcome of a pass.
pub(super) enum PassEnd {
    /// The command ended with this status. The text is [`super::BuildEnd::early_commit_reason`].
    Ended(ExitStatus, Option<String>),
    /// This signal ended the pass.
    Interrupted(Signal),
    /// The pass was rolled back. Only its printed output remains, and the command has to run again.
    RolledBack(Box<PrintedLines>, Guard),
}

/// One run of the build command, with its current pass.
pub(super) struct PassRun {
    pub(super) command: BuildCommand,
    /// Variable that leads the command to the jobserver.
    pub(super) variable: Option<(&'static str, String)>,
    pub(super) mode: ExecutionMode,
    /// The kernel reports opens and executions.
    pub(super) is_watched: bool,
    pub(super) pass: Arc<Pass>,
    /// The same pass, for the threads that receive calls.
    pub(super) current: watch::Sender<Arc<Pass>>,
    pub(super) questions: mpsc::Receiver<Question>,
    /// The jobserver's pipe.
    pub(super) shared: File,
    pub(super) socket: PathBuf,
    pub(super) server: CallServer,
    pub(super) journal: Arc<Journal>,
    pub(super) _cleanup: CleanupProcess,
    /// Contains the socket and the pipe.
    pub(super) place: TempDir,
}

impl PassRun {
    /// Ends a pass in which everything was done. Remaining placeholders stay.
    pub(super) async fn succeed(
        mut self,
        status: Result<ExitStatus, BuildError>,
    ) -> Result<PassEnd, BuildError> {
        self.refuse_questions();
        // Calls of programs that outlive the build run their real tools.
        self.pass.cancel("the build has ended").await;
        self.pass.forbid_writes();
        let kept = match &self.pass.transaction {
            Some(transaction) => transaction.undo.commit(),
            None => Ok(()),
        };
        self.pass.hand_over().await;
        self.pass.output.finish();
        self.close()?;
        kept.map_err(BuildError::io("the undo log"))?;
        let transaction = self.pass.transaction.as_ref();
        Ok(PassEnd::Ended(status?, transaction.and_then(Transaction::stop_reason)))
    }

    /// Rolls the build back to its start, because a step that was answered early has failed.
    pub(super) async fn roll_back(
        self,
        mut running: RunningCommand,
    ) -> Result<PassEnd, BuildError> {
        self.pass.cancel("another step failed").await;
        self.kill(&mut running).await?;
        let guard = self.undo()?;
        let printed = self.pass.output.discard();
        self.close()?;
        Ok(PassEnd::RolledBack(Box::new(printed), guard))
    }

    /// Restores the files as they were when the pass began.
    pub(super) fn undo(&self) -> Result<Guard, BuildError> {
        self.pass.forbid_writes();
        self.pass.files.placeholders.close_all();
        let undone = self.pass.transaction.as_ref().map(|transaction| transaction.undo.undo());
        let undone = undone.transpose().map_err(BuildError::io("the undo log"))?;
        let (conflicts, guard) = undone.unwrap_or_default();
        complain(&*self.pass.context.console, conflicts);
        Ok(guard)
    }

    /// Undoes unfinished steps and recipes.
    pub(super) fn undo_unfinished(
        &self,
        recipes: &BTreeSet<StepNumber>,
        spared: &Spared,
    ) -> Result<(), BuildError> {
        let pass = &self.pass;
        pass.forbid_writes();
        if let Some(transaction) = &pass.transaction {
            pass.files.placeholders.close_all();
            let undone = transaction.undo.undo_unfinished(recipes, spared);
            complain(&*pass.context.console, undone.map_err(BuildError::io("the undo log"))?);
        }
        Ok(())
    }

    pub(super) async fn kill(&self, running: &mut RunningCommand) -> Result<(), BuildError> {
        let (pass, pid) = (Arc::clone(&self.pass), running.pid());
        let killed = tokio::task::spawn_blocking(move || pass.kill_all(pid)).await;
        killed.map_err(|error| BuildError::new(ErrorKind::Internal, error))?;
        running.ended().await.map(drop)
    }

    pub(super) fn close(&self) -> Result<(), BuildError> {
        self.server.stop();
        // Remaining processes of the build find no socket, and run the real tools.
        self.journal.finish().map_err(BuildError::io(self.journal.path()))
    }
}

/// Reports the files that were not restored.
pub(super) fn complain(console: &dyn Presenter, conflicts: Vec<Conflict>) {
    conflicts.iter().for_each(|conflict| console.warn(conflict));
}
