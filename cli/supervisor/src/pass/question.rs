//! Answers the questions of a `make` about [checkpoints](crate::supervisor::checkpoint).

use std::ffi::{CStr, OsStr};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use mesh_interposer::question::{CHECKPOINT_NAME, CONTINUE, ENDS, STARTS};
use mesh_watch::Pid;
use mesh_watch::process::ancestors::name_of;
use tokio::sync::oneshot;

use super::Pass;
use super::transaction::Closing;

/// The next action of a `make`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Intention {
    Start,
    End,
}

impl Intention {
    /// Decodes the path in a call of execve(2).
    pub(super) fn of(path: &Path) -> Option<Self> {
        let all = [(STARTS, Self::Start), (ENDS, Self::End)];
        all.into_iter().find_map(|(question, it)| asks(path, question).then_some(it))
    }
}

/// Returns true for the path of a question, in which the id of the caller has replaced `self`.
pub(super) fn asks(path: &Path, question: &CStr) -> bool {
    let question = Path::new(OsStr::from_bytes(question.to_bytes()));
    path.starts_with("/proc") && path.file_name() == question.file_name()
}

/// Returns true for a copy of `make` that sleeps.
pub(crate) fn is_checkpoint(pid: Pid) -> bool {
    name_of(pid).as_bytes() == CHECKPOINT_NAME.to_bytes()
}

/// A `make` that waits for the supervisor. It continues when this is dropped.
#[derive(Debug)]
pub(crate) struct Question {
    pub(crate) pid: Pid,
    answer: oneshot::Sender<isize>,
}

impl Question {
    pub(crate) fn answer(self, answer: isize) {
        // The caller may have been killed.
        let _ = self.answer.send(answer);
    }
}

impl Pass {
    /// Returns true if the process can simply continue.
    pub(super) fn ignores(&self, intention: Intention, pid: Pid) -> bool {
        let is_owner = self.owner == Some(pid);
        match intention {
            _ if self.questions.is_closed() => true,
            Intention::Start if self.has_failed() => !is_owner,
            Intention::Start => self.is_watching_changes(),
            Intention::End => !is_owner,
        }
    }

    /// Waits for the answer to a question that the pass does not ignore.
    pub(super) async fn answer_question(&self, intention: Intention, pid: Pid) -> isize {
        if intention == Intention::End {
            self.slot_manager.begin_wait(pid).await;
            tokio::select! {
                () = self.quiesce(Closing::CommandEnded) => {}
                () = self.wait_failed() => {}
            }
            self.slot_manager.end_wait(pid).await;
            if !self.has_failed() {
                return CONTINUE;
            }
        }
        let (answer, answered) = oneshot::channel();
        let _ = self.questions.send(Question { pid, answer }).await;
        answered.await.unwrap_or(CONTINUE)
    }
}
