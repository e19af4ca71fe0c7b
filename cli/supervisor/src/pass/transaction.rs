//! Early answers to calls that may still fail, as a transaction.
//!
//! A call that is answered before its tool has run is *pending*. Meanwhile, everything that the
//! build changes is saved ([`crate::undo`]), and everything that it prints is held back
//! ([`crate::output`]).
//!
//! ```text
//!          a call is answered early          all have finished
//!   open ───────────────────────▶ pending ─────────────────────▶ open
//!    │                              │  │
//!    │ an action that cannot be     │  └── one fails ──▶ failed: roll back, and run the build again
//!    │ undone                       │
//!    ▼                              ▼
//!   closed, nothing pending ◀──── closed: no further call is answered early
//!   = committed: changes are no longer saved
//! ```
//!
//! Some changes can be saved only while nothing is pending. They wait for a [`Pause`], and the transaction stays open.
//! After a commit, another pass may begin at a [checkpoint](crate::supervisor::checkpoint).

use std::collections::BTreeMap;
use std::sync::Arc;

use mesh_watch::process::remaining::{self, Ticks};
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::step::Step;
use crate::undo::{CannotUndo, OpenRecipes, StepNumber, UndoLog};

/// Reason why no further call is answered early.
#[derive(Clone, Debug)]
pub(crate) enum Closing {
    /// The build command has nothing more to do.
    CommandEnded,
    /// It does this, which cannot be undone.
    Irreversible(String),
}

impl<T: AsRef<str>> From<T> for Closing {
    fn from(action: T) -> Self {
        Self::Irreversible(action.as_ref().to_owned())
    }
}

/// The transaction of one pass.
#[derive(Debug)]
pub(crate) struct Transaction {
    pub(crate) undo: Arc<UndoLog>,
    state: Mutex<TransactionState>,
    phase: watch::Sender<Phase>,
    /// Times at which the steps were answered that have not succeeded.
    unconfirmed: watch::Sender<BTreeMap<StepNumber, Ticks>>,
}

#[derive(Debug, Default)]
struct TransactionState {
    pending: BTreeMap<StepNumber, Arc<Step>>,
    closed: Option<Closing>,
    /// Number of reasons why calls wait for now.
    pauses: usize,
    failed: bool,
    /// A step has finished with another result than the build has seen.
    is_mispredicted: bool,
}

/// Phase of a pass.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Phase {
    /// Calls may be answered early.
    Running,
    /// Changes no longer have to be undone.
    Committed,
    /// A pending step has failed.
    Failed,
}

/// A time in which no call is answered early.
pub(crate) struct Pause<'a>(&'a Transaction);

impl Drop for Pause<'_> {
    fn drop(&mut self) {
        self.0.state.lock().pauses -= 1;
    }
}

impl Transaction {
    /// Creates the state without pending steps.
    pub(crate) fn new(undo: Arc<UndoLog>) -> Self {
        undo.set_idle(true);
        Self {
            undo,
            unconfirmed: watch::Sender::default(),
            state: Mutex::default(),
            phase: watch::Sender::new(Phase::Running),
        }
    }

    /// Adds a step that is answered early; `None` if that is no longer allowed. `open`: see
    /// [`UndoLog::savepoint`].
    pub(crate) fn begin(
        &self,
        step: &Arc<Step>,
        open: impl FnOnce(StepNumber) -> OpenRecipes,
    ) -> Option<StepNumber> {
        let mut state = self.state.lock();
        if state.closed.is_some() || state.failed || state.pauses > 0 {
            return None;
        }
        self.undo.set_idle(false);
        let number = self.undo.savepoint(open).ok()?;
        state.pending.insert(number, Arc::clone(step));
        self.unconfirmed.send_modify(|all| all.extend([(number, remaining::now())]));
        Some(number)
    }

    /// Records that a pending step has finished, and that its files exist.
    pub(crate) fn finished(&self, number: StepNumber) {
        // Without this record, more than necessary is undone if the build is killed.
        let _ = self.undo.finished(number);
        let mut state = self.state.lock();
        state.pending.remove(&number);
        self.unconfirmed.send_modify(|all| {
            all.remove(&number);
            self.undo.set_idle(all.is_empty());
        });
        self.end_if_done(&mut state);
    }

    /// Records that a pending step has succeeded, but not as predicted. The pass fails when no other step is pending, so
    /// that the next one finds their results in the memo.
    pub(crate) fn mispredicted(&self, number: StepNumber) {
        let mut state = self.state.lock();
        state.pending.remove(&number);
        state.is_mispredicted = true;
        self.end_if_done(&mut state);
    }

    /// Records that a pending step has failed, or that its early answer was not possible.
    pub(crate) fn failed(&self) {
        self.state.lock().failed = true;
        self.phase.send_replace(Phase::Failed);
    }

    /// Stops answering calls early.
    pub(crate) fn stop(&self, reason: Closing) {
        let mut state = self.state.lock();
        state.closed.get_or_insert(reason);
        self.end_if_done(&mut state);
    }

    fn end_if_done(&self, state: &mut TransactionState) {
        if state.is_mispredicted && state.pending.is_empty() {
            state.failed = true;
            self.phase.send_replace(Phase::Failed);
        }
        if state.closed.is_some() && state.pending.is_empty() && !state.failed {
            // The next build removes what cannot be removed now.
            let _ = self.undo.commit();
            self.phase.send_if_modified(|phase| {
                std::mem::replace(phase, Phase::Committed) != Phase::Committed
            });
        }
    }

    /// Stops answering calls early, and waits until nothing is pending. After a failure it waits
    /// forever, because the process that needs this will be killed.
    pub(crate) async fn quiesce(&self, reason: Closing) {
        self.stop(reason);
        self.reached(Phase::Committed).await;
    }

    /// Begins a pause, and waits until all steps have succeeded. After a failure it waits forever.
    pub(crate) async fn pause(&self) -> Pause<'_> {
        self.state.lock().pauses += 1;
        let pause = Pause(self);
        // Cannot fail, because `self` has the sender.
        let _ = self.unconfirmed.subscribe().wait_for(BTreeMap::is_empty).await;
        pause
    }

    /// Begins a pause without an end. Returns the time since which the build has run ahead of a step, if it does.
    pub(crate) fn interrupt(&self) -> Option<Ticks> {
        self.state.lock().pauses += 1;
        self.unconfirmed.borrow().values().next().copied()
    }

    /// Waits for a phase.
    pub(crate) async fn reached(&self, wanted: Phase) {
        let mut phase = self.phase.subscribe();
        if phase.wait_for(|phase| *phase == wanted).await.is_err() {
            std::future::pending::<()>().await;
        }
    }

    /// Returns true if changes have to be saved. After a failure too, as long as processes of the
    /// build run.
    pub(crate) fn is_saving(&self) -> bool {
        *self.phase.borrow() != Phase::Committed
    }

    /// Returns true if a pending step has failed.
    pub(crate) fn has_failed(&self) -> bool {
        self.state.lock().failed
    }

    /// Returns true if a step is pending.
    pub(crate) fn is_pending(&self) -> bool {
        let state = self.state.lock();
        !state.pending.is_empty() || state.is_mispredicted
    }

    /// Returns true if a step with this description is pending.
    pub(crate) fn has_pending(&self, description: &str) -> bool {
        self.state.lock().pending.values().any(|step| step.description == description)
    }

    /// Returns the reason why the build stopped answering calls early, if it did so before its
    /// command ended.
    pub(crate) fn stop_reason(&self) -> Option<String> {
        match self.state.lock().closed.clone()? {
            Closing::CommandEnded => None,
            Closing::Irreversible(action) => Some(action),
        }
    }

    /// Calls `change` to save an old state. Returns the reason if that is not possible.
    pub(crate) fn save(
        &self,
        change: impl FnOnce(&UndoLog) -> Result<(), CannotUndo>,
    ) -> Option<String> {
        if !self.is_saving() {
            return None;
        }
        change(&self.undo).err().map(|CannotUndo(reason)| reason)
    }
}
