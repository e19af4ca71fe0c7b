//! Performs the effects of an [`Offloader`]: each command waits in its [`Turn`] until it has a place.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use mesh_protocol::disclosure::Rule;
use mesh_protocol::peer::PeerId;
use mesh_protocol::sched::offload::{
    CommandId, Effect, Ending, Input, Need, OffloadPolicy, Offloader, Reach, Return,
};
use mesh_protocol::time::Time;
use mesh_recorder::{
    BuildError, Footprint, OnlyHere, Prediction, RecordOptions, RecordedCommand, RecordedEnd,
    Recorder,
};
use mesh_store::Store;
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc};

use crate::elsewhere::{Elsewhere, Offer};
use crate::event::{Event, Observer};
use crate::experience::Experience;
use crate::item::Items;
use crate::workers;

/// Interval at which the backlog is reported, and at which a dispatcher looks whether workers have joined.
const UPDATE_INTERVAL: Duration = Duration::from_millis(250);

/// Reason why commands stay here.
const ENTANGLED: &str = "they change the same file";

/// Surroundings of a series of commands.
#[derive(Clone)]
pub struct DispatchOptions {
    /// Directory of this user's state.
    pub home: PathBuf,
    /// A directory in the project of the commands.
    pub directory: PathBuf,
    /// Places at which they may run.
    pub policy: OffloadPolicy,
    /// Paths that other members may read, besides those of the project and the system.
    pub shared: Vec<PathBuf>,
    /// Rule for variables and private files. The caller prepares each environment with it.
    pub rule: Arc<Rule>,
    /// Member that gets commands first.
    pub prefer: Option<PeerId>,
    /// Receiver of the events.
    pub observer: Observer,
}

impl std::fmt::Debug for DispatchOptions {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.policy.fmt(f)
    }
}

/// Place that a command has got.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Place {
    /// The caller runs it, and then calls [`Turn::end`].
    Here,
    /// The caller calls [`Turn::offer`].
    Elsewhere,
}

/// The machine, and the commands that wait for its effects.
struct Board {
    opened: Instant,
    state: Mutex<BoardState>,
    /// Notified when a worker starts a command.
    started: Notify,
}

struct BoardState {
    machine: Offloader,
    turns: BTreeMap<CommandId, (mpsc::UnboundedSender<Place>, Arc<Notify>)>,
    next_id: u64,
}

impl Board {
    fn now(&self) -> Time {
        Time::ZERO + self.opened.elapsed().into()
    }

    fn tell(&self, input: Input) {
        let (BoardState { machine, turns, .. }, mut effects) =
            (&mut *self.state.lock(), Vec::new());
        machine.handle(self.now(), input, &mut effects);
        for effect in effects {
            let (Effect::Run(id) | Effect::Offer(id) | Effect::Withdraw(id) | Effect::Drop(id)) =
                effect
            else {
                continue;
            };
            let Some((places, withdrawal)) = turns.get(&id) else { continue };
            // A turn that is being dropped ends its command.
            match effect {
                Effect::Run(_) => drop(places.send(Place::Here)),
                Effect::Offer(_) => drop(places.send(Place::Elsewhere)),
                Effect::Withdraw(_) => withdrawal.notify_one(),
                Effect::Drop(_) => drop(turns.remove(&id)),
                Effect::Recall(..) | Effect::Fail(..) => {}
            }
        }
    }
}

/// Finds places for commands. Those that have ended show which files the next ones will need on other members.
pub struct Dispatcher {
    store: Store,
    home: PathBuf,
    board: Arc<Board>,
    pub(crate) elsewhere: Option<Elsewhere>,
    pub(crate) experience: Mutex<Experience>,
    pub(crate) observer: Observer,
    updated: Mutex<Option<Instant>>,
}

impl Dispatcher {
    /// Creates a dispatcher. Without a node, all commands run here.
    pub async fn open(store: &Store, options: DispatchOptions) -> Arc<Self> {
        let machine = Offloader::new(options.policy);
        let state = Mutex::new(BoardState { machine, turns: BTreeMap::new(), next_id: 0 });
        let board = Arc::new(Board { opened: Instant::now(), state, started: Notify::new() });
        let watched = Arc::clone(&board);
        let tell = move |input| {
            watched.tell(input);
            watched.started.notify_one();
        };
        let elsewhere = match options.policy.reach {
            Reach::Here => None,
            Reach::Rest | Reach::All => Elsewhere::open(store, &options, tell).await,
        };
        if elsewhere.is_none() {
            board.tell(Input::KeepHere);
        }
        let dispatcher = Self {
            store: store.clone(),
            home: options.home,
            board,
            elsewhere,
            experience: Mutex::new(Experience::new(options.directory)),
            observer: options.observer,
            updated: Mutex::new(None),
        };
        dispatcher.update(|| 0);
        Arc::new(dispatcher)
    }

    /// Adds a command. The caller knows it by its `items`, which may name its files.
    pub fn enter(self: &Arc<Self>, need: Need, items: Items) -> Turn {
        let ((sender, places), withdrawal) = (mpsc::unbounded_channel(), Arc::new(Notify::new()));
        let id = {
            let mut state = self.board.state.lock();
            let id = CommandId(state.next_id);
            state.next_id += 1;
            state.turns.insert(id, (sender, Arc::clone(&withdrawal)));
            id
        };
        self.tell(Input::Submit(id, need));
        let (dispatcher, placed) = (Arc::clone(self), Instant::now());
        Turn { dispatcher, id, items, places, withdrawal, placed, ending: Ending::NotRun }
    }

    /// Looks for workers from time to time, and tells the node that `left` more commands will start, so that a burst can
    /// find workers for them. Calls `left` only then.
    pub fn update(&self, left: impl FnOnce() -> usize) {
        let Some(elsewhere) = &self.elsewhere else { return };
        let mut updated = self.updated.lock();
        if updated.is_some_and(|at| at.elapsed() < UPDATE_INTERVAL) {
            return;
        }
        *updated = Some(Instant::now());
        self.tell(Input::Slots(workers::width(&self.home)));
        let left = left();
        elsewhere.drivers.report_backlog(self.look(|machine| machine.backlog(left)));
    }

    /// Returns true if other members may run commands.
    pub fn has_node(&self) -> bool {
        self.elsewhere.is_some()
    }

    pub(crate) fn tell(&self, input: Input) {
        self.board.tell(input);
    }

    pub(crate) fn look<T>(&self, at: impl FnOnce(&Offloader) -> T) -> T {
        at(&self.board.state.lock().machine)
    }

    /// Completes when there may be room for another command, although none has ended.
    pub(crate) async fn changed(&self) {
        if !self.has_node() {
            return std::future::pending().await;
        }
        let now = self.board.now();
        let due = self.look(Offloader::next_deadline).map(|due| Duration::from(due.max(now) - now));
        let time = due.map_or(UPDATE_INTERVAL, |due| due.min(UPDATE_INTERVAL));
        tokio::select! {
            () = self.board.started.notified() => {}
            () = mesh_recorder::sleep(time) => {}
        }
        self.tell(Input::Tick);
    }

    /// Adds files that the command for these items has used, or that all may use if there are no items.
    pub(crate) fn learn(&self, items: &Items, footprint: Footprint) {
        let mut experience = self.experience.lock();
        experience.learn(items, footprint);
        if !experience.are_independent() {
            self.tell(Input::KeepHere);
        }
    }

    /// Predicts the files of a command.
    pub(crate) fn predict(
        &self,
        recorder: &Recorder,
        (command, options): (&RecordedCommand, RecordOptions),
        items: &Items,
    ) -> Result<Prediction, OnlyHere> {
        let last = recorder.last_footprint(command, options);
        self.experience.lock().predict(items, last).ok_or(OnlyHere::Other(ENTANGLED.to_owned()))
    }
}

/// A command that has not ended. Dropping it frees its place.
pub struct Turn {
    dispatcher: Arc<Dispatcher>,
    id: CommandId,
    items: Items,
    places: mpsc::UnboundedReceiver<Place>,
    withdrawal: Arc<Notify>,
    placed: Instant,
    ending: Ending,
}

impl Turn {
    /// Waits for a place. Returns nothing if the command will not run.
    pub async fn place(&mut self) -> Option<Place> {
        let place = self.places.recv().await;
        self.placed = Instant::now();
        place
    }

    /// Runs the command on another member, and makes its changes here. Returns its end with the name of the member;
    /// nothing if it needs another [place](Self::place). Blocks at times.
    pub async fn offer(
        &self,
        recorder: &Recorder,
        command: &RecordedCommand,
        options: RecordOptions,
    ) -> Result<Option<(RecordedEnd, String)>, BuildError> {
        let Self { dispatcher, id, withdrawal, .. } = self;
        let elsewhere =
            dispatcher.elsewhere.as_ref().expect("only a dispatcher with a node offers");
        let (way, reason) = match dispatcher.predict(recorder, (command, options), &self.items) {
            Ok(prediction) => {
                let offer = Offer { id: *id, command, prediction: &prediction, withdrawal };
                match elsewhere.run(recorder, &offer, options).await? {
                    Ok(ran) => return Ok(Some(ran)),
                    Err(returned) => returned,
                }
            }
            Err(reason) => (Return::Refused, reason),
        };
        if !dispatcher.look(|machine| machine.is_expected_back(*id)) {
            (dispatcher.observer)(Event::Returned(&reason));
        }
        dispatcher.tell(Input::Returned(*id, way));
        Ok(None)
    }

    /// Learns from the end of the command. Returns the time since it got its place.
    pub fn end(
        &mut self,
        (command, options): (&RecordedCommand, RecordOptions),
        end: &RecordedEnd,
        member: Option<&str>,
    ) -> Duration {
        let (dispatcher, time) = (&self.dispatcher, self.placed.elapsed());
        if dispatcher.has_node() {
            let of_tests = end.inputs.iter().flatten().map(|it| it.footprint(&dispatcher.store));
            for footprint in end.footprint.iter().cloned().chain(of_tests) {
                dispatcher.learn(&self.items, footprint);
            }
        }
        (dispatcher.observer)(Event::Ended { command, options, end, member, time });
        if !end.is_reused {
            self.ending = Ending::Ran(time.into());
        }
        time
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        self.dispatcher.board.state.lock().turns.remove(&self.id);
        self.dispatcher.tell(Input::Ended(self.id, self.ending));
    }
}
