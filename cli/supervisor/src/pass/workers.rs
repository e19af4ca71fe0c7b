//! Other members, as the only place for the thunks of a machine that cannot isolate.
//!
//! While none of them takes work, a call without a known result is [watched](super::watched) instead. Its tool then
//! runs as an ordinary program, and the recorder keeps its result.

use std::time::{Duration, Instant};

use mesh_events::Event;
use mesh_frontend::{LocalReason, PlannedThunk};
use mesh_node::driver::find_result;
use parking_lot::Mutex;

use super::ExecutionMode;
use super::answer::Answerer;
use super::answer::Refusal;

/// Time for which an answer of the node holds.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// Time without thunks after one has come back. Each that no worker claims delays its caller by ten seconds.
const BACKOFF: Duration = Duration::from_secs(60);

/// Tracks whether other members take the thunks of this build.
pub(crate) struct Workers {
    are_connected: fn() -> bool,
    /// Last answer, and the time until which it holds.
    answer: Mutex<Option<(bool, Instant)>>,
}

impl Workers {
    pub(super) fn new(are_connected: fn() -> bool) -> Self {
        Self { are_connected, answer: Mutex::default() }
    }

    /// Records an event of the driver.
    pub(super) fn take(&self, event: &Event) {
        if matches!(event, Event::FellBack { .. } | Event::Alone) {
            *self.answer.lock() = Some((false, Instant::now() + BACKOFF));
        }
    }

    fn are_available(&self) -> bool {
        let holding = || self.answer.lock().filter(|(_, until)| Instant::now() < *until);
        if let Some((answer, _)) = holding() {
            return answer;
        }
        // Without the lock, for which the loop of the driver must not wait.
        let asked = ((self.are_connected)(), Instant::now() + CHECK_INTERVAL);
        let answer = holding().unwrap_or(asked);
        *self.answer.lock() = Some(answer);
        answer.0
    }
}

impl Answerer<'_> {
    /// Refuses a thunk that no machine would run, unless its result is known.
    pub(super) fn require_executor(&self, planned: PlannedThunk) -> Result<PlannedThunk, Refusal> {
        let has_executor = self.pass.context.engine.working().is_some()
            || self.pass.session.driver().has_leasing()
                && self.pass.context.workers.are_available()
                && self.may_leave(&planned);
        match has_executor || self.has_result(&planned) {
            true => Ok(planned),
            false => Err(Refusal::Local(LocalReason::NoIsolation)),
        }
    }

    fn may_leave(&self, PlannedThunk { thunk, .. }: &PlannedThunk) -> bool {
        thunk.encode().is_ok_and(|(name, _)| {
            self.pass.context.store.steps().check_step(name, Some(thunk)).is_ok()
        })
    }

    fn has_result(&self, planned: &PlannedThunk) -> bool {
        let relocation = self.pass.context.relocation_of(planned);
        let find = |(name, _)| {
            let found =
                find_result(&self.pass.context.store, relocation.as_deref(), name, &planned.thunk);
            found.is_ok_and(|found| found.is_some())
        };
        self.pass.mode != ExecutionMode::OnUse
            && !self.pass.context.reruns()
            && planned.thunk.encode().is_ok_and(find)
    }
}
