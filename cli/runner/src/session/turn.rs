//! The place of one command in its session.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use mesh_events::Event;
use mesh_node::driver::Place;
use mesh_protocol::sched::offload::{Ending, Input, Need, Return, WorkId};
use mesh_recorder::{BuildError, OnlyHere, RecordOptions, RecordedCommand, RecordedEnd, Recorder};
use tokio::sync::mpsc;

use super::elsewhere::Offer;
use super::sandboxed::Ran;
use crate::{Items, Session};

/// A command that has not ended. Dropping it frees its place.
pub struct Turn {
    session: Session,
    id: WorkId,
    need: Need,
    pub(crate) items: Items,
    places: mpsc::UnboundedReceiver<Place>,
    placed: Instant,
    ending: Ending,
    /// True from its start on this machine until its end is reported.
    is_running: bool,
    /// True once the user has got a reason why it runs here.
    is_explained: AtomicBool,
}

impl Turn {
    pub(crate) fn new(session: &Session, need: Need, items: Items) -> Self {
        let (id, places) = session.board().enter(need);
        let session = session.clone();
        Self {
            session,
            id,
            need,
            items,
            places,
            placed: Instant::now(),
            ending: Ending::NotRun,
            is_running: false,
            is_explained: false.into(),
        }
    }

    /// Waits for a place. Returns nothing if the command will not run.
    pub async fn place(&mut self, words: impl FnOnce() -> Vec<String>) -> Option<Place> {
        let place = self.places.recv().await?;
        self.placed = Instant::now();
        if place == Place::Here {
            self.is_running = true;
            self.session.reporter.events.emit(&Event::CommandStarted(self.id, words()));
        }
        Some(place)
    }

    /// Runs the command as a thunk, and makes its changes here. Returns nothing if it needs another
    /// [place](Self::place). Blocks at times.
    pub(crate) async fn run_offered(
        &self,
        recorder: &Recorder,
        command: &RecordedCommand,
        options: RecordOptions,
    ) -> Result<Option<Ran>, BuildError> {
        let Self { session, id, items, .. } = self;
        let elsewhere = session.elsewhere.as_ref().expect("only a session with a node offers");
        let offer = Offer { session, id: *id, command, items };
        Ok(elsewhere
            .run(recorder, &offer, options)
            .await?
            .map_err(|(way, reason)| self.come_back(way, &reason))
            .ok())
    }

    /// Reports why work needs more than a place on this machine, unless it has come back with a reason.
    pub(crate) fn explain_plain_run(&self, reason: &OnlyHere) {
        if !self.is_explained.load(Ordering::Relaxed) {
            self.session.reporter.returned(None, reason, false);
        }
    }

    pub(crate) fn come_back(&self, way: Return, reason: &OnlyHere) {
        let is_expected = self.session.board().query(|machine| machine.is_expected_back(self.id));
        self.session.reporter.returned(Some(self.id), reason, is_expected);
        self.is_explained.fetch_or(!is_expected, Ordering::Relaxed);
        self.session.board().apply(Input::Returned(self.id, way));
    }

    /// Learns from the end of the command. Returns the time since it got its place.
    pub fn end(
        &mut self,
        command: &RecordedCommand,
        end: &RecordedEnd,
        member: Option<&str>,
    ) -> Duration {
        let time = self.placed.elapsed();
        self.is_running = false;
        if let Some(elsewhere) =
            self.session.elsewhere.as_ref().filter(|_| self.need != Need::Apart)
        {
            elsewhere.learn_from(self.session.board(), &self.items, end);
        }
        self.session.reporter.ended(Some(self.id), command.label(), (end, member), time);
        if !end.is_reused {
            self.ending = Ending::Ran(time.into());
        }
        time
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        if self.is_running {
            self.session.reporter.events.emit(&Event::CommandDropped(self.id));
        }
        self.session.board().leave(self.id, self.ending);
    }
}
