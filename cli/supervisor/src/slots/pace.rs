//! Feeds the [`Ahead`] machine of a build with the clock and with the state of its steps and slots.

use std::sync::Arc;
use std::time::{Duration, Instant};

use mesh_protocol::sched::ahead::{Activity, Ahead};
use mesh_protocol::time::{Span, Time};
use tokio::sync::watch;

/// Minimum time between two questions of a waiting call.
const PATIENCE_MIN: Duration = Duration::from_millis(5);

/// A handle on the account of one build.
#[derive(Clone, Debug)]
pub(crate) struct Pace {
    started: Instant,
    ahead: Arc<watch::Sender<Ahead>>,
}

/// Counts as an unfinished step until it is dropped.
#[derive(Debug)]
pub(crate) struct Unfinished(Pace);

impl Pace {
    /// Opens the account of a build that starts now.
    pub(crate) fn new() -> Self {
        let activity = Activity { is_working: true, steps: 0, slots: 1, jobs: 1 };
        let ahead = Arc::new(watch::Sender::new(Ahead::new(Time::ZERO, activity)));
        Self { started: Instant::now(), ahead }
    }

    /// Changes the state of the build.
    pub(super) fn change(&self, change: impl FnOnce(&mut Activity)) {
        self.ahead.send_if_modified(|ahead| {
            let before = ahead.activity();
            let mut activity = before;
            change(&mut activity);
            ahead.update(self.now(), activity);
            activity != before
        });
    }

    /// Adds a step.
    pub(crate) fn step(&self) -> Unfinished {
        self.change(|activity| activity.steps += 1);
        Unfinished(self.clone())
    }

    /// Waits until a call may be answered early.
    pub(crate) async fn allows_early_answer(&self) {
        while let Some(patience) = self.patience() {
            mesh_recorder::sleep(patience).await;
        }
    }

    /// Returns the time after which a call should ask again; `None` if it may be answered early.
    pub(crate) fn patience(&self) -> Option<Duration> {
        let patience = self.ask(Ahead::patience);
        (patience > Span::ZERO).then(|| PATIENCE_MIN.max(patience.into()))
    }

    /// Waits until a further step would find a free slot.
    pub(crate) async fn has_free_slot(&self) {
        let is_free = |ahead: &Ahead| ahead.activity().steps < ahead.activity().slots;
        // Cannot fail, because this handle has the sender.
        let _ = self.ahead.subscribe().wait_for(is_free).await;
    }

    /// Records that no rollback will repeat the work so far.
    pub(crate) fn checkpoint(&self) {
        self.ask(Ahead::checkpoint);
    }

    /// Records a rollback. Returns true if the next pass may run ahead again.
    pub(crate) fn roll_back(&self) -> bool {
        self.ask(Ahead::roll_back)
    }

    /// Reads the clock under the lock, so that the machine gets its times in order.
    fn ask<T: Default>(&self, question: fn(&mut Ahead, Time) -> T) -> T {
        let mut answer = T::default();
        self.ahead.send_if_modified(|ahead| {
            answer = question(ahead, self.now());
            false
        });
        answer
    }

    fn now(&self) -> Time {
        Time::ZERO + self.started.elapsed().into()
    }
}

impl Drop for Unfinished {
    fn drop(&mut self) {
        self.0.change(|activity| activity.steps -= 1);
    }
}
