//! Runs a series of commands, several at a time.

use std::time::{Duration, SystemTime};

use mesh_node::driver::Place;
use mesh_protocol::sched::offload::{Input, Need, Offloader};
use mesh_recorder::{
    BuildError, ErrorKind, Footprint, RecordOptions, RecordedCommand, RecordedEnd, Recorder, Role,
};
use mesh_store::Store;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::task::JoinSet;

use crate::command::OwnThread;
use crate::{Attempts, Command, Items, Session, SessionOptions};

/// Exit status that a shell reports for signal 0.
const SIGNALLED: u8 = 128;

/// A command to run.
pub struct Task<T> {
    /// Data by which the caller knows it.
    pub tag: T,
    /// The command.
    pub command: RecordedCommand,
    /// The way to run it. Its role is not [`Role::Single`].
    pub options: RecordOptions,
    /// Words in which it differs from the other commands, and which may name its files.
    pub items: Items,
}

/// A command that has ended.
pub struct Finished<T> {
    /// The command.
    pub task: Task<T>,
    /// Time at which it got its last place.
    pub started: SystemTime,
    /// Time from then until its end.
    pub time: Duration,
    /// Its end, or the reason why it could not be run.
    pub end: Result<RecordedEnd, BuildError>,
    /// Name of the other member that ran it.
    pub member: Option<String>,
}

/// A series of commands in a [`Session`]: [`submit`](Self::submit) them, and wait for the [`next`](Self::next) end.
pub struct Runner<T> {
    pub(crate) recorder: Recorder,
    pub(crate) session: Session,
    works: JoinSet<(T, Result<Attempts, BuildError>)>,
    is_stopped: bool,
    interrupted: Option<Signal>,
    terminated: Option<Signal>,
    /// Exit code for the signal that this process has received.
    pub signalled: Option<u8>,
}

impl<T: Send + 'static> Runner<T> {
    /// Creates a runner. From now on, SIGINT and SIGTERM halt it instead of ending this process.
    pub async fn open(
        store: &Store,
        options: impl Into<SessionOptions>,
    ) -> Result<Self, BuildError> {
        // Each command has several threads, and each of these would keep free space in a heap of its own.
        #[cfg(target_env = "gnu")]
        tokio::spawn(mesh_node::heap::return_freed_memory());
        let listen = |kind| {
            let listening = mesh_recorder::has_socket_pairs().then(|| signal(kind)).transpose();
            listening.map_err(BuildError::io("listening to signals"))
        };
        let options = options.into();
        let recorder = crate::recorder(store, &options.home, &options.rule);
        let session = Session::open(store, options).await;
        session.update(|| 0);
        Ok(Self {
            recorder,
            session,
            works: JoinSet::new(),
            is_stopped: false,
            interrupted: listen(SignalKind::interrupt())?,
            terminated: listen(SignalKind::terminate())?,
            signalled: None,
        })
    }

    /// Adds a command. It starts as soon as there is room.
    pub fn submit(&mut self, mut task: Task<T>, need: Need) {
        assert_ne!(task.options.role, Role::Single, "the output of a task is returned");
        task.options.has_footprint = self.session.offers_commands();
        let Task { tag, command, options, items } = task;
        let recorder = self.recorder.clone();
        let done = self.session.submit(Command {
            command,
            options,
            need,
            items,
            recorder,
            caller: OwnThread,
        });
        self.works.spawn(async move { (tag, done.await) });
    }

    /// Waits until a command has ended, or until there may be room for another one. With `is_last`, no more commands
    /// follow, so that free cores take back those that no member has started. Cancel-safe.
    pub async fn next(&mut self, is_last: bool) -> Result<Option<Finished<T>>, BuildError> {
        Ok(self.next_placed(is_last).await?.map(|(finished, _)| finished))
    }

    /// Like [`next`](Self::next), but also returns the place of the command. [`Place::Elsewhere`] is a sandbox, which has
    /// no [member](Finished::member) if it is on this machine.
    pub(crate) async fn next_placed(
        &mut self,
        is_last: bool,
    ) -> Result<Option<(Finished<T>, Place)>, BuildError> {
        let is_idle = self.is_idle();
        self.wait(is_last, async move {
            if !is_idle {
                std::future::pending().await
            }
        })
        .await
    }

    /// Waits as [`next`](Self::next) does, but also while no command runs, and at most until `other` completes.
    pub async fn next_or(
        &mut self,
        is_last: bool,
        other: impl Future<Output = ()>,
    ) -> Result<Option<Finished<T>>, BuildError> {
        Ok(self.wait(is_last, other).await?.map(|(finished, _)| finished))
    }

    async fn wait(
        &mut self,
        is_last: bool,
        other: impl Future<Output = ()>,
    ) -> Result<Option<(Finished<T>, Place)>, BuildError> {
        self.session.board().apply(Input::Last(is_last));
        let signal = tokio::select! {
            biased;
            Some(()) = async { self.interrupted.as_mut()?.recv().await } => 2,
            Some(()) = async { self.terminated.as_mut()?.recv().await } => 15,
            Some(ended) = self.works.join_next() => {
                let (tag, attempts) = ended.map_err(|error| BuildError::new(ErrorKind::Internal, error))?;
                return Ok(Finished::of(tag, attempts?));
            }
            () = other => return Ok(None),
            () = self.session.changed() => return Ok(None),
        };
        // Processes on this machine get the signal from the recorder.
        self.signalled = Some(SIGNALLED + signal);
        self.halt();
        self.stop_others().await;
        Ok(None)
    }

    /// Returns the number of commands that have started and not ended.
    pub fn running(&self) -> usize {
        self.session.board().query(Offloader::running)
    }

    /// Returns the number of commands that can run at the same time, here and on all workers.
    pub fn width(&self) -> usize {
        self.session.board().query(Offloader::width)
    }

    /// Returns true if another command can start somewhere.
    pub fn has_room(&self) -> bool {
        self.session.board().query(Offloader::has_room)
    }

    /// Returns true if no command runs, and none will.
    pub fn is_idle(&self) -> bool {
        self.works.is_empty()
    }

    /// Tells this machine's node that `left` more commands will start, so that a burst can find workers for them.
    /// Calls `left` only when a report is due.
    pub fn report_backlog(&self, left: impl FnOnce() -> usize) {
        self.session.update(left);
    }

    /// Adds files that all commands may use. Calls `footprint` only if there may be other members.
    pub fn expect(&self, footprint: impl FnOnce() -> Footprint) {
        if let Some(elsewhere) = &self.session.elsewhere {
            elsewhere.learn(self.session.board(), &Items::new(), footprint());
        }
    }

    /// Starts no more commands.
    pub fn halt(&mut self) {
        self.session.board().apply(Input::Halt);
    }

    /// Returns true if no more commands start.
    pub fn is_halted(&self) -> bool {
        self.session.board().query(Offloader::is_halted)
    }

    /// Returns true if the commands that run were asked to end.
    pub fn is_stopped(&self) -> bool {
        self.is_stopped || self.signalled.is_some()
    }

    /// Starts no more commands, and ends those that run.
    pub async fn stop(&mut self) {
        self.is_stopped = true;
        self.halt();
        self.recorder.stop_all();
        self.stop_others().await;
    }

    async fn stop_others(&self) {
        self.session.driver().cancel("it was interrupted").await;
    }
}

/// Ends the commands that an error leaves behind. The runtime would wait for them.
impl<T> Drop for Runner<T> {
    fn drop(&mut self) {
        self.session.board().apply(Input::Halt);
        self.recorder.stop_all();
    }
}

impl<T> Finished<T> {
    /// Frees the place of a command. One that was dropped has no end.
    fn of(tag: T, attempts: Attempts) -> Option<(Self, Place)> {
        let Attempts { command, options, end, place, started, time, mut turn, .. } = attempts;
        let (end, member) = match end? {
            Ok((end, member)) => (Ok(end), member),
            Err(error) => (Err(error), None),
        };
        let task = Task { tag, command, options, items: std::mem::take(&mut turn.items) };
        Some((Self { task, started, time, end, member }, place))
    }
}
