//! The [`Offloader`] of a session, and the receivers of its effects.
//!
//! The caller of a command waits for its place here, without a detour through the driver's loop. That loop performs all
//! other effects.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use mesh_protocol::sched::offload::{Effect, Ending, Input, Need, Offloader, WorkId};
use mesh_protocol::time::Time;
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc};
use tokio::time::Instant;

/// Place that a command has got.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Place {
    /// The caller runs it.
    Here,
    /// The caller offers it.
    Elsewhere,
}

/// The places of a session's work.
pub struct Board {
    opened: Instant,
    state: Mutex<BoardState>,
    /// Notified when the driver has effects to perform, or has to lend another number of cores.
    pub(super) due: Notify,
    /// Notified when a worker receives, starts or loses a command.
    moved: Notify,
}

struct BoardState {
    machine: Offloader,
    commands: BTreeMap<WorkId, mpsc::UnboundedSender<Place>>,
    for_driver: VecDeque<Effect>,
    lent: u32,
    next_id: u64,
}

impl Board {
    pub(super) fn new(machine: Offloader) -> Self {
        let state = BoardState {
            machine,
            commands: BTreeMap::new(),
            for_driver: VecDeque::new(),
            lent: 0,
            next_id: 0,
        };
        Self {
            opened: Instant::now(),
            state: Mutex::new(state),
            due: Notify::new(),
            moved: Notify::new(),
        }
    }

    /// See [`Offloader::set_mixed`].
    pub fn set_mixed(&self) {
        self.state.lock().machine.set_mixed();
    }

    /// Adds a command. Returns its number, and a channel with its places that closes if it will not run.
    pub fn enter(&self, need: Need) -> (WorkId, mpsc::UnboundedReceiver<Place>) {
        let (sender, places) = mpsc::unbounded_channel();
        let id = self.new_id();
        self.state.lock().commands.insert(id, sender);
        self.apply(Input::Submit(id, need));
        (id, places)
    }

    /// Removes a command, and frees its place.
    pub fn leave(&self, id: WorkId, ending: Ending) {
        self.apply(Input::Ended(id, ending));
        self.state.lock().commands.remove(&id);
    }

    /// Applies an input, and passes its effects on.
    pub fn apply(&self, input: Input) {
        let BoardState { machine, commands, for_driver, lent, .. } = &mut *self.state.lock();
        let mut effects = Vec::new();
        machine.handle(Time::ZERO + self.opened.elapsed().into(), input, &mut effects);
        for effect in effects {
            // A caller that no longer listens is about to leave.
            match effect {
                Effect::Run(id) if commands.contains_key(&id) => {
                    _ = commands[&id].send(Place::Here)
                }
                Effect::Offer(id) if commands.contains_key(&id) => {
                    _ = commands[&id].send(Place::Elsewhere);
                }
                Effect::Drop(id) => _ = commands.remove(&id),
                effect => for_driver.push_back(effect),
            }
        }
        if std::mem::replace(lent, machine.lent_cores()) != *lent || !for_driver.is_empty() {
            self.due.notify_one();
        }
        if matches!(input, Input::Sent(_) | Input::Started(_) | Input::Stopped(_)) {
            self.moved.notify_one();
        }
    }

    /// Queries the machine.
    pub fn query<T>(&self, query: impl FnOnce(&Offloader) -> T) -> T {
        query(&self.state.lock().machine)
    }

    /// Completes when offered work has moved.
    pub async fn moved(&self) {
        self.moved.notified().await;
    }

    /// Returns the time until an [`Input::Tick`] may make room for another command.
    pub fn time_to_deadline(&self) -> Option<Duration> {
        let due = self.instant(self.query(Offloader::next_deadline)?);
        Some(due.saturating_duration_since(Instant::now()))
    }

    pub(super) fn recall_deadline(&self) -> Option<Instant> {
        self.query(Offloader::recall_deadline).map(|due| self.instant(due))
    }

    pub(super) fn withhold(&self, id: WorkId) {
        self.state.lock().machine.withhold(id);
    }

    pub(super) fn new_id(&self) -> WorkId {
        let mut state = self.state.lock();
        state.next_id += 1;
        WorkId(state.next_id)
    }

    /// Returns the effects for the driver, and the number of cores to lend after them.
    pub(super) fn take_effects(&self) -> (VecDeque<Effect>, u32) {
        let mut state = self.state.lock();
        (std::mem::take(&mut state.for_driver), state.lent)
    }

    fn instant(&self, time: Time) -> Instant {
        self.opened + (time - Time::ZERO).into()
    }
}
