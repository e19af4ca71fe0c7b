//! Checkpoints, from which a build runs ahead again after an action that cannot be undone.
//!
//! A rollback to the start would repeat that action. Before its next command, `make` therefore forks a copy of itself
//! that sleeps, and a new pass begins. If a step of that pass fails, mesh undoes only this pass, and the copy continues.
//!
//! ```text
//!   make ── cc a.c ── download ──●── cc b.c ── cc c.c ── ✗ b.c has failed: undo, and wait for the copy
//!                                └┄ copy ┄┄┄┄┄┄┄┄┄┄┄┄┄┄┄┄┄┄▶ cc b.c ── …
//! ```
//!
//! The pass lasts until that `make` ends, or until the next such action.
//!
//! Non-goal: a build in which several programs run at that time ([`super::standstill`]). Its calls wait side by side.

use std::sync::Arc;
use std::time::Duration;

use mesh_interposer::question::{CHECKPOINT, RESUME};
use mesh_recorder::{BuildError, ErrorKind};
use mesh_watch::Pid;
use mesh_watch::process::ancestors::parent_of;
use mesh_watch::process::processes::send;
use mesh_watch::process::state::has_ended;
use rustix::process::Signal;

use super::Build;
use super::pass_run::PassRun;
use super::standstill::{Standstill, is_beside, line_of};
use crate::mode::ExecutionMode;
use crate::pass::question::{Question, is_checkpoint};
use crate::pass::{Parts, Pass};
use crate::undo::{Guard, Spared};

/// Interval between searches for the processes of a pass that has failed.
const LOOK_EVERY: Duration = Duration::from_millis(2);

impl Build<'_> {
    /// Begins a pass at a checkpoint of the `make` that asks, if that is possible.
    pub(super) async fn try_checkpoint(
        &self,
        run: &mut PassRun,
        standstill: &mut Standstill,
        question: Question,
    ) {
        let pass = &run.pass;
        if pass.is_watching_changes()
            || !standstill.holds(pass, question.pid).await
            || !self.lock.try_acquire()
        {
            return;
        }
        pass.output.checkpoint();
        self.context.pace.checkpoint();
        run.journal.begin_again();
        run.replace_pass(Parts {
            mode: ExecutionMode::Lazy,
            undo: Some(self.undo_log(&run.journal, &run.place)),
            owner: Some(question.pid),
            earlier_calls: pass.calls_so_far(),
            ..pass.parts()
        });
        question.answer(CHECKPOINT);
    }

    /// Undoes a pass that has failed, and lets the checkpoint of its `owner` continue. `asked` is a question that has
    /// arrived since the failure.
    pub(super) async fn return_to_checkpoint(
        &self,
        run: &mut PassRun,
        owner: Pid,
        asked: Option<Question>,
        guards: &mut Vec<Arc<Guard>>,
    ) -> Result<(), BuildError> {
        run.pass.cancel("another step failed").await;
        let Some(question) = run.halt(owner, asked).await else {
            let text =
                "a step has failed after its make was killed; build again to see its messages";
            return Err(BuildError::new(ErrorKind::FoundWrong, text));
        };
        if !self.may_stay_lazy(run.undo()?, guards) {
            run.refuse_questions();
        }
        run.pass.output.return_to_checkpoint();
        // The old driver has stopped, and its slots still count the calls that were killed.
        let pipe = run.place.path().join(guards.len().to_string());
        let (_, _, scheduling) = self.schedule(ExecutionMode::Lazy, &pipe).await?;
        run.replace_pass(Parts { scheduling, guards: guards.clone(), ..run.pass.parts() });
        question.answer(RESUME);
        Ok(())
    }
}

impl PassRun {
    fn replace_pass(&mut self, parts: Parts) {
        self.pass = Pass::new(parts);
        self.current.send_replace(Arc::clone(&self.pass));
    }

    /// Kills the commands of `owner` until it asks a question. Returns `None` if it or its copy is gone.
    async fn halt(&mut self, owner: Pid, mut asked: Option<Question>) -> Option<Question> {
        let line = line_of(owner);
        loop {
            asked = asked.filter(|it| it.pid == owner);
            let alive = self.pass.processes.alive();
            alive.iter().find(|pid| {
                parent_of(**pid) == Some(owner) && is_checkpoint(**pid) && !has_ended(**pid)
            })?;
            let others = Vec::from_iter(alive.into_iter().filter(|pid| is_beside(&line, *pid)));
            if asked.is_some() && others.is_empty() {
                return asked;
            }
            others.into_iter().for_each(|pid| send(pid, Signal::KILL));
            // `make` complains about its commands, and must not wait for a reader.
            self.pass.output.drop_unprinted();
            tokio::time::sleep(LOOK_EVERY).await;
            asked = asked.or_else(|| self.questions.try_recv().ok());
        }
    }

    /// Lets each `make` continue without a further checkpoint.
    pub(super) fn refuse_questions(&mut self) {
        self.questions.close();
        while self.questions.try_recv().is_ok() {}
    }

    /// Undoes the unfinished steps of a pass that cannot return to its checkpoint. Its processes have ended.
    pub(super) fn abandon(&self) -> Result<(), BuildError> {
        self.undo_unfinished(&self.pass.recipes.running(), &Spared::new())?;
        self.pass.output.discard();
        self.close()
    }
}
