//! Runs a series of commands, several at a time.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use mesh_protocol::sched::offload::{Input, Need, Offloader, Slots};
use mesh_recorder::{
    BuildError, ErrorKind, Footprint, RecordOptions, RecordedCommand, RecordedEnd, Recorder, Role,
};
use mesh_store::Store;
use tokio::runtime::Handle;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::task::{JoinError, JoinSet, spawn_blocking};

use crate::dispatcher::{DispatchOptions, Dispatcher, Place, Turn};
use crate::item::Items;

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

/// A command that has ended, with its turn; nothing if it will not run.
type Work<T> = Result<Option<(Finished<T>, Turn)>, JoinError>;

/// The entrance for commands: [`submit`](Self::submit) them, and wait for the [`next`](Self::next) end.
pub struct Runner<T> {
    pub(crate) recorder: Recorder,
    pub(crate) dispatcher: Arc<Dispatcher>,
    works: JoinSet<Work<T>>,
    is_stopped: bool,
    interrupted: Signal,
    terminated: Signal,
    /// Exit code for the signal that this process has received.
    pub signalled: Option<u8>,
}

impl<T: Send + 'static> Runner<T> {
    /// Creates a runner. From now on, SIGINT and SIGTERM halt it instead of ending this process.
    pub async fn open(store: &Store, options: DispatchOptions) -> Result<Self, BuildError> {
        // Each command has several threads, and each of these would keep free space in a heap of its own.
        #[cfg(target_env = "gnu")]
        tokio::spawn(mesh_node::heap::return_freed_memory());
        let listen = |kind| signal(kind).map_err(BuildError::io("listening to signals"));
        Ok(Self {
            recorder: crate::recorder(store, &options.home, &options.rule),
            dispatcher: Dispatcher::open(store, options).await,
            works: JoinSet::new(),
            is_stopped: false,
            interrupted: listen(SignalKind::interrupt())?,
            terminated: listen(SignalKind::terminate())?,
            signalled: None,
        })
    }

    /// Adds a command. It starts as soon as there is room. A wide one that comes back ends without output.
    pub fn submit(&mut self, mut task: Task<T>, need: Need) {
        assert_ne!(task.options.role, Role::Single, "the output of a task is returned");
        task.options.has_footprint = self.dispatcher.has_node();
        if let Need::Wide(cores) = need {
            task.options.cores = u16::try_from(cores).ok();
        }
        let (turn, recorder) =
            (self.dispatcher.enter(need, task.items.clone()), self.recorder.clone());
        self.works.spawn(work(recorder, turn, task));
    }

    /// Waits until a command has ended, or until there may be room for another one. With `is_last`, no more commands
    /// follow, so that free cores take back those that no member has started. Cancel-safe.
    pub async fn next(&mut self, is_last: bool) -> Result<Option<Finished<T>>, BuildError> {
        let is_idle = self.is_idle();
        self.next_or(is_last, async move {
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
        self.dispatcher.tell(Input::Last(is_last));
        let signal = tokio::select! {
            biased;
            _ = self.interrupted.recv() => 2,
            _ = self.terminated.recv() => 15,
            Some(ended) = self.works.join_next() => {
                let ended = ended.and_then(|work| work);
                let ended = ended.map_err(|error| BuildError::new(ErrorKind::Internal, error))?;
                return Ok(ended.map(|(finished, _turn)| finished));
            }
            () = other => return Ok(None),
            () = self.dispatcher.changed() => return Ok(None),
        };
        // Processes on this machine get the signal from the recorder.
        self.signalled = Some(SIGNALLED + signal);
        self.halt();
        self.stop_others().await;
        Ok(None)
    }

    /// Returns the number of commands that have started and not ended.
    pub fn running(&self) -> usize {
        self.dispatcher.look(Offloader::running)
    }

    /// Returns the number of commands that can run at the same time, here and on all workers.
    pub fn width(&self) -> usize {
        self.dispatcher.look(Offloader::width)
    }

    /// Returns true if another command can start somewhere.
    pub fn has_room(&self) -> bool {
        self.dispatcher.look(Offloader::has_room)
    }

    /// Returns the slots that [wide](Need::Wide) commands may fill now.
    pub fn wide_room(&self) -> Option<Slots> {
        self.dispatcher.look(Offloader::wide_room)
    }

    /// Returns true if no command runs, and none will.
    pub fn is_idle(&self) -> bool {
        self.works.is_empty()
    }

    /// Tells this machine's node that `left` more commands will start, so that a burst can find workers for them.
    /// Calls `left` only when a report is due.
    pub fn report_backlog(&self, left: impl FnOnce() -> usize) {
        self.dispatcher.update(left);
    }

    /// Adds files that all commands may use. Calls `footprint` only if there may be other members.
    pub fn expect(&self, footprint: impl FnOnce() -> Footprint) {
        if self.dispatcher.has_node() {
            self.dispatcher.learn(&Items::new(), footprint());
        }
    }

    /// Starts no more commands.
    pub fn halt(&mut self) {
        self.dispatcher.tell(Input::Halt);
    }

    /// Returns true if no more commands start.
    pub fn is_halted(&self) -> bool {
        self.dispatcher.look(Offloader::is_halted)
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
        if let Some(elsewhere) = &self.dispatcher.elsewhere {
            elsewhere.stop().await;
        }
    }
}

/// Ends the commands that an error leaves behind. The runtime would wait for them.
impl<T> Drop for Runner<T> {
    fn drop(&mut self) {
        self.dispatcher.tell(Input::Halt);
        self.recorder.stop_all();
    }
}

/// Runs a command at each place that it gets, until it has ended. It has a thread only while it has a place.
async fn work<T: Send + 'static>(recorder: Recorder, mut turn: Turn, mut task: Task<T>) -> Work<T> {
    while let Some(place) = turn.place().await {
        let (recorder, runtime, started) = (recorder.clone(), Handle::current(), SystemTime::now());
        let attempt = move || {
            let ran =
                runtime.block_on(run_at(place, &recorder, &turn, &task.command, task.options));
            let time = match &ran {
                Ok(Some((end, member))) => {
                    turn.end((&task.command, task.options), end, member.as_deref())
                }
                _ => Duration::ZERO,
            };
            (ran, time, turn, task)
        };
        let (ran, time);
        (ran, time, turn, task) = spawn_blocking(attempt).await?;
        let (end, member) = match ran {
            Ok(Some((end, member))) => (Ok(end), member),
            Ok(None) => continue,
            Err(error) => (Err(error), None),
        };
        return Ok(Some((Finished { task, started, time, end, member }, turn)));
    }
    let (started, time, end) = (SystemTime::now(), Duration::ZERO, Ok(RecordedEnd::default()));
    Ok(task.options.cores.map(|_| (Finished { task, started, time, end, member: None }, turn)))
}

/// Returns the end of a command, with the other member that ran it; nothing if it has come back.
async fn run_at(
    place: Place,
    recorder: &Recorder,
    turn: &Turn,
    command: &RecordedCommand,
    options: RecordOptions,
) -> Result<Option<(RecordedEnd, Option<String>)>, BuildError> {
    if place == Place::Here {
        return Ok(Some((recorder.run(command.clone(), options).await?, None)));
    }
    if let Some(known) = recorder.repeat(command, options)? {
        return Ok(Some((known, None)));
    }
    Ok(turn.offer(recorder, command, options).await?.map(|(end, member)| (end, Some(member))))
}
