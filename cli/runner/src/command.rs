//! A command, a shard of tests or an action as [`Work`]: it is attempted at each place that it gets, until it has ended.

use std::time::{Duration, SystemTime};

use mesh_node::driver::Place;
use mesh_protocol::sched::offload::{Need, Return};
use mesh_recorder::{
    BuildError, ErrorKind, OnlyHere, RecordOptions, RecordedCommand, RecordedEnd, Recorder,
};
use tokio::runtime::Handle;
use tokio::task::spawn_blocking;

use crate::{Items, Ran, Session, Turn, Work};

/// Exit status of a command that could not be started.
pub(crate) const NOT_STARTED: u8 = 127;

/// A command to submit.
pub struct Command<C> {
    /// Its words and surroundings.
    pub command: RecordedCommand,
    /// The way to run it.
    pub options: RecordOptions,
    /// Places at which it may run.
    pub need: Need,
    /// Words in which it differs from the other commands, and which may name its files.
    pub items: Items,
    /// Runs it here, and adopts its result from elsewhere.
    pub recorder: Recorder,
    /// Provides the thread for that.
    pub caller: C,
}

/// The side that submits a command. An attempt blocks at times, so the caller chooses its thread.
pub trait Caller {
    /// Attempts a command at a place, and [concludes](Attempts::conclude) it unless it has come back.
    fn attempt(
        &self,
        place: Place,
        attempts: Attempts,
    ) -> impl Future<Output = Result<Attempts, BuildError>>;
}

/// Attempts a command on the thread that awaits it.
pub struct Inline;

impl Caller for Inline {
    async fn attempt(&self, place: Place, mut attempts: Attempts) -> Result<Attempts, BuildError> {
        let Attempts { recorder, command, options, .. } = &attempts;
        let own = match place {
            Place::Here => Some(recorder.run(command.clone(), *options).await),
            Place::Elsewhere => recorder.repeat(command, *options).transpose(),
        };
        let end = match own {
            Some(end) => Some(end.map(|end| (end, None))),
            None => attempts.offer().await.transpose(),
        };
        end.into_iter().for_each(|end| attempts.conclude(end));
        Ok(attempts)
    }
}

/// Gives a command a thread only while it has a place.
pub(crate) struct OwnThread;

impl Caller for OwnThread {
    async fn attempt(&self, place: Place, attempts: Attempts) -> Result<Attempts, BuildError> {
        let thread =
            spawn_blocking(move || Handle::current().block_on(Inline.attempt(place, attempts)));
        thread.await.map_err(|error| BuildError::new(ErrorKind::Internal, error))?
    }
}

/// A submitted command with the state of its attempts. It has its place until this is dropped.
pub struct Attempts {
    /// The command.
    pub command: RecordedCommand,
    /// The way to run it.
    pub options: RecordOptions,
    /// Its recorder.
    pub recorder: Recorder,
    /// Its end, or the reason why it could not be run; nothing if it was dropped.
    pub end: Option<Result<Ran, BuildError>>,
    /// Its last place, the time at which it got that, and the time from then until its end.
    pub(crate) place: Place,
    pub(crate) started: SystemTime,
    pub(crate) time: Duration,
    pub(crate) turn: Turn,
}

impl Attempts {
    /// Offers the command. Returns nothing if it has come back.
    pub async fn offer(&self) -> Result<Option<Ran>, BuildError> {
        self.turn.run_offered(&self.recorder, &self.command, self.options).await
    }

    /// Lets a command run here whose offer has failed.
    pub fn take_back(&self, error: &BuildError) {
        self.turn.come_back(Return::Refused, &OnlyHere::NoResult(error.to_string()));
    }

    /// Ends the command.
    pub fn conclude(&mut self, end: Result<Ran, BuildError>) {
        let not_started = (RecordedEnd { code: NOT_STARTED, ..RecordedEnd::default() }, None);
        let (ended, member) = end.as_ref().unwrap_or(&not_started);
        self.time = self.turn.end(&self.command, ended, member.as_deref());
        self.end = Some(end);
    }
}

impl<C: Caller> Work for Command<C> {
    type Done = Result<Attempts, BuildError>;

    fn enter(self, session: Session) -> impl Future<Output = Self::Done> {
        let Self { command, options, need, items, recorder, caller } = self;
        let turn = Turn::new(&session, need, items);
        let (place, started, time) = (Place::Here, SystemTime::now(), Duration::ZERO);
        let mut attempts =
            Attempts { command, options, recorder, end: None, place, started, time, turn };
        async move {
            while attempts.end.is_none()
                && let Some(place) = attempts.turn.place(|| attempts.command.label()).await
            {
                (attempts.place, attempts.started) = (place, SystemTime::now());
                attempts = caller.attempt(place, attempts).await?;
            }
            Ok(attempts)
        }
    }
}
