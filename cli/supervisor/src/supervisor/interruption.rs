//! Signals that end a build, or that its programs handle.
//!
//! The build is in our process group, so it receives the signals of the terminal by itself. mesh forwards only those
//! that it has received alone.
//!
//! - If no step is pending, the build is where a plain one would be. Its command decides when it ends, and whether.
//! - Otherwise, a plain build would have died in that step. mesh kills and undoes what came afterwards. Programs that ran
//!   beside the step may shut down first, and their last changes stay.

use std::process::ExitStatus;
use std::time::Duration;

use mesh_recorder::BuildError;
use mesh_recorder::child::{RunningCommand, Signals, signal_of};
use mesh_watch::Pid;
use mesh_watch::process::ancestors::{RUN_RECIPES, parent_of, program_of};
use mesh_watch::process::processes::{is_in_own_group, send};
use mesh_watch::process::remaining::{self, Ticks};
use mesh_watch::process::state::{has_ended, ignores, start_of};
use mesh_watch::process::witness::Witness;
use rustix::process::Signal;
use tokio::time::{sleep, timeout};

use super::pass_run::{PassEnd, PassRun};
use super::standstill::is_beside;
use crate::mode::ExecutionMode;
use crate::pass::transaction::Transaction;
use crate::undo::{Authors, Spared};

/// Time in which a build command that has run ahead can remove its targets and end.
const GRACE: Duration = Duration::from_millis(350);

/// Interval between looks at processes that are not our children.
const LOOK_EVERY: Duration = Duration::from_millis(50);

/// A pass after its first signal.
pub(super) struct Interruption<'a> {
    pub(super) run: PassRun,
    pub(super) running: RunningCommand,
    pub(super) signals: &'a mut Signals,
    pub(super) witness: Witness,
    pub(super) signal: Signal,
}

impl Interruption<'_> {
    /// Leads the pass to its end.
    pub(super) async fn finish(mut self) -> Result<PassEnd, BuildError> {
        self.run.refuse_questions();
        // Read first, because the shells of the recipes die by the signal, too.
        let (recipes, now) = (self.run.pass.recipes.running(), remaining::now());
        if let Some(ahead) = self.run.pass.transaction.as_ref().and_then(Transaction::interrupt) {
            let spared = self.end_ahead(ahead, now).await?;
            self.run.undo_unfinished(&recipes, &spared)?;
            self.run.pass.output.discard();
            return self.run.close().map(|()| PassEnd::Interrupted(self.signal));
        }
        let status = self.wait_for_command(now).await?;
        let pass = &self.run.pass;
        // In this mode, mesh would make the targets after the end of the command.
        let is_cut = pass.mode == ExecutionMode::OnUse || signal_of(status) == Some(self.signal);
        if status.success() && !is_cut {
            return self.run.succeed(Ok(status)).await;
        }
        pass.cancel("interrupted").await;
        // They would start their real tools.
        pass.calls.all().into_iter().for_each(|pid| send(pid, self.signal));
        self.run.undo_unfinished(&recipes, &Spared::new())?;
        pass.hand_over().await;
        pass.output.finish();
        self.run.close()?;
        Ok(if is_cut { PassEnd::Interrupted(self.signal) } else { PassEnd::Ended(status, None) })
    }

    /// Forwards the signal if the build has not received it. Returns false if only the command has it then.
    async fn forward(&mut self) -> bool {
        if self.signals.went_to_group(&mut self.witness).await {
            return true;
        }
        // make passes TERM on by itself. With the other signals, it relies on the terminal.
        let is_for_all = ![Signal::TERM, Signal::PIPE].contains(&self.signal);
        if is_for_all {
            self.run.pass.processes.signal(self.signal);
        }
        if !is_for_all || !is_in_own_group(self.running.pid()) {
            self.running.signal(self.signal);
        }
        is_for_all
    }

    async fn wait_for_command(&mut self, signalled: Ticks) -> Result<ExitStatus, BuildError> {
        let mut is_for_all = self.forward().await;
        loop {
            tokio::select! {
                status = self.running.ended() => return status,
                signal = self.signals.next() => {
                    self.signal = signal;
                    is_for_all |= self.forward().await;
                }
                () = sleep(LOOK_EVERY), if is_for_all => self.signal_late_tools(signalled),
            }
        }
    }

    /// Signals the tools that make has started at the moment of the signal. They have missed it, and make waits for them.
    fn signal_late_tools(&self, signalled: Ticks) {
        let is_ending = |runner: Pid| {
            is_in_own_group(runner)
                && start_of(runner).is_some_and(|start| start <= signalled)
                && program_of(runner).is_some_and(|name| RUN_RECIPES.contains(&name.as_str()))
        };
        let callers = self.run.pass.calls.all().into_iter();
        callers
            .filter(|pid| parent_of(*pid).is_some_and(is_ending))
            .for_each(|pid| send(pid, self.signal));
    }

    /// Ends all processes of a build that has run ahead since `ahead`. Returns the paths whose changes stay.
    async fn end_ahead(&mut self, ahead: Ticks, signalled: Ticks) -> Result<Spared, BuildError> {
        let pass = std::sync::Arc::clone(&self.run.pass);
        let Some(transaction) = &pass.transaction else { return Ok(Spared::new()) };
        let authors = &transaction.undo.authors;
        pass.cancel("interrupted").await;
        let is_for_all = self.forward().await;
        let mut is_orderly = timeout(GRACE, self.running.ended()).await.is_ok();
        while (is_for_all || !has_ended(self.running.pid())) && self.has_bystander(authors, ahead) {
            is_orderly = true;
            // The steps for which they wait are cancelled.
            [pass.calls.all(), pass.waiting_for_steps.all()]
                .concat()
                .into_iter()
                .for_each(|pid| send(pid, Signal::KILL));
            if timeout(LOOK_EVERY, self.signals.next()).await.is_ok() {
                break;
            }
        }
        if is_orderly {
            let _ = timeout(GRACE, self.running.ended()).await;
        }
        self.run.kill(&mut self.running).await?;
        // A make that was stuck has not removed the incomplete targets of its recipes.
        Ok(if is_orderly { authors.spared(ahead, signalled) } else { Spared::new() })
    }

    /// Returns true if a program is shutting down that a plain build would have started too.
    fn has_bystander(&self, authors: &Authors, ahead: Ticks) -> bool {
        self.run.pass.processes.alive().into_iter().filter(|pid| is_beside(&[], *pid)).any(|pid| {
            authors.job_of(pid).is_some_and(|job| {
                // Daemons and background jobs of scripts do not end by the signal.
                let is_reached = is_in_own_group(job.pid) && !ignores(job.pid, self.signal);
                let runner = parent_of(job.pid).and_then(program_of);
                job.start < ahead
                    && (is_reached || runner.is_some_and(|it| RUN_RECIPES.contains(&it.as_str())))
            })
        })
    }
}
