//! Answers a call before its step has run, with placeholders for the outputs.

use std::sync::Arc;

use mesh_recorder::BuildError;
use mesh_watch::Pid;
use mesh_watch::process::ancestors::is_timed;

use super::answer::Answerer;
use super::answer::CallerInfo;
use super::results::may_stay;
use super::saving::this_thread;
use super::{ExecutionMode, Reduced};
use crate::placeholder::{Permissions, materialise};
use crate::step::Step;
use crate::step::streams::Listener;
use crate::undo::{CannotUndo, Intent};

impl Answerer<'_> {
    /// Returns true if the caller can do without the result of this step for now.
    pub(super) fn may_be_early(&self, step: &Step, origin: &CallerInfo) -> bool {
        let allows = match self.pass.mode {
            ExecutionMode::Eager => false,
            ExecutionMode::OnUse => true,
            ExecutionMode::Lazy => {
                let is_needed = match origin.streams.listener {
                    Listener::None => false,
                    // libtool compiles each source again for the static library, and hides the repeated messages.
                    Listener::Status => !self.is_pending(&step.description),
                    Listener::Output => true,
                };
                !is_needed
                    && !is_timed(origin.pid)
                    && self.can_repeat_output()
                    && self.can_guard(step)
            }
        };
        // A step without files prints what its caller wants to know.
        allows
            && self.can_undo(step)
            && !self.pass.context.must_wait(&step.call)
            && !step.outputs.is_empty()
            && !step
                .outputs
                .iter()
                .any(|output| self.pass.results().keeps_file(output) || may_stay(output))
    }

    /// Returns true if a rollback would remove the placeholders of a step. `make` would otherwise take them for its files.
    fn can_undo(&self, step: &Step) -> bool {
        let undo = self.pass.transaction.as_ref().map(|transaction| &transaction.undo);
        undo.is_some_and(|undo| step.outputs.iter().all(|output| undo.covers(&output.path)))
    }

    /// Returns true if other programs would wait for the outputs of a step. Otherwise, no further call is answered early.
    fn can_guard(&self, step: &Step) -> bool {
        let can = step.outputs.iter().all(|it| self.pass.files.placeholders.can_guard(&it.path));
        if !can {
            self.pass.stop_early_answers("the build writes to a file system without leases");
        }
        can
    }

    fn is_pending(&self, description: &str) -> bool {
        self.pass
            .transaction
            .as_ref()
            .is_some_and(|transaction| transaction.has_pending(description))
    }

    /// Returns true if a rollback could leave out all that was printed. Otherwise, no further call is answered early.
    fn can_repeat_output(&self) -> bool {
        let is_full = self.pass.output.is_full();
        if is_full {
            self.pass.stop_early_answers("the build has printed more than mesh can remember");
        }
        !is_full
    }

    /// Runs a step while an early answer would not pay. Returns `None` if it takes longer: it then continues to run.
    pub(super) fn reduce_cautiously(&self, step: &Step, pid: Pid) -> Option<Reduced> {
        let pace = &self.pass.context.pace;
        if self.pass.mode != ExecutionMode::Lazy || pace.patience().is_none() {
            return None;
        }
        self.pass.waiting(pid, async {
            tokio::select! {
                reduced = self.pass.reduce(step) => Some(reduced),
                () = pace.allows_early_answer() => None,
            }
        })
    }

    /// Writes placeholders for the outputs, and returns true, if this step may be answered early.
    pub(super) fn answer_early(
        &self,
        step: &Arc<Step>,
        umask: u32,
        pid: Pid,
    ) -> Result<bool, BuildError> {
        let _writing = self.pass.writing()?;
        let Some(transaction) = &self.pass.transaction else { return Ok(false) };
        transaction.undo.authors.add_caller(pid);
        let open = |number| self.pass.recipes.step(pid, number);
        let Some(number) = transaction.begin(step, open) else { return Ok(false) };
        let saved = step.outputs.iter().try_for_each(|output| {
            let undo = &transaction.undo;
            let save = || undo.save_entry(&output.path, Some(number));
            undo.change(this_thread(), (&output.path, false), Intent::Output, save)
        });
        if let Err(CannotUndo(reason)) = saved {
            transaction.undo.settle(this_thread());
            transaction.stop(reason.into());
            transaction.finished(number);
            return Ok(false);
        }
        let _ = step.number.set(number);
        if let Err(error) = self.lay_placeholders(step, umask) {
            // A call that waits sees the error itself.
            self.pass.context.let_wait(step.call);
            transaction.failed();
            return Err(error);
        }
        if self.pass.mode == ExecutionMode::Lazy {
            // Everything that the build has written so far comes before the output of this step.
            self.pass.output.mark(number);
            self.pass.begin(step);
        }
        Ok(true)
    }

    fn lay_placeholders(&self, step: &Arc<Step>, umask: u32) -> Result<(), BuildError> {
        for output in &step.outputs {
            let mode = materialise::mode_for(output, output.executable, umask);
            let inode = self
                .pass
                .files
                .placeholders
                .create(&output.path, step.output(&output.tag), Permissions::Predicted(mode))
                .map_err(BuildError::io(&output.path))?;
            step.add_placeholder(output.tag.clone(), inode);
            self.pass.state.lock().by_placeholder.insert(inode, Arc::clone(step));
        }
        Ok(())
    }
}
