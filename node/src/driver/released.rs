//! The interface of release 0.2.0, as adapters to [`Driver::open`] and [`Event`].

use std::sync::Arc;

use mesh_events::{Event, Events, LeaseUpdate};
use mesh_protocol::name::ThunkName;
use mesh_protocol::peer::PeerId;
use mesh_protocol::sched::force::{ForcePolicy, ThunkEvent};
use mesh_protocol::thunk::Thunk;
use mesh_sandbox::{Engine, Outcome};
use mesh_store::Store;
use parking_lot::Mutex;

use super::{Driver, DriverParts, DriverRequest, Offload, RunFailures};
use crate::control::BuildSession;
use crate::leasing::Leasing;

/// Progress of a build, for its watcher.
#[derive(Debug)]
pub enum Progress {
    /// The force machine emitted an event.
    Event(ThunkEvent),
    /// A run started on this member; `None` is this machine.
    Started(ThunkName, Arc<Thunk>, Option<PeerId>),
    /// This member received a lease, and with it the thunk and its inputs.
    Sent(ThunkName, Arc<Thunk>, PeerId),
    /// A run ended; its outcome, or the failure of the machine.
    Ended(ThunkName, Result<Outcome, String>),
    /// Something happened to a thunk in the mesh.
    News(LeaseUpdate),
    /// Another member knew the result of a thunk; the member that ran it. If the build still needs
    /// the result, a [`ThunkEvent::Reused`] follows.
    Learned(ThunkName, Option<PeerId>),
    /// The mesh returned no result, for this reason, and the thunk runs in this process.
    FellBack(ThunkName, Arc<str>),
    /// The node ended. The rest of the build runs in this process.
    Alone,
}

/// Receives progress. Called from the driver's loop, so it must be quick.
pub type Watcher = Box<dyn FnMut(Progress) + Send>;

impl Progress {
    /// Converts an event, if it is one of these.
    pub fn of(event: &Event) -> Option<Self> {
        Some(match event.clone() {
            Event::Graph(event) => Self::Event(event),
            Event::Started(name, thunk, at) => Self::Started(name, thunk, at),
            Event::Sent(name, thunk, to) => Self::Sent(name, thunk, to),
            Event::Ended(name, end) => Self::Ended(name, end),
            Event::Lease(update) => Self::News(update),
            Event::Learned(name, by) => Self::Learned(name, by),
            Event::FellBack { thunk, text, .. } => Self::FellBack(thunk, text.into()),
            Event::Alone => Self::Alone,
            _ => return None,
        })
    }

    /// Returns a receiver of events that calls a watcher.
    pub fn to(watcher: Watcher) -> Events {
        let watcher = Mutex::new(watcher);
        Events::new(move |event| Self::of(event).into_iter().for_each(&mut *watcher.lock()))
    }
}

impl RunFailures {
    /// Records the progress of a driver.
    pub fn take(&self, progress: &Progress) {
        match progress {
            Progress::Event(event) => self.add(&Event::Graph(event.clone())),
            Progress::Ended(name, end) => self.add(&Event::Ended(*name, end.clone())),
            _ => {}
        }
    }
}

impl Driver {
    /// Opens a driver that runs all thunks on an engine.
    pub fn start(
        store: Store,
        engine: Arc<dyn Engine>,
        policy: ForcePolicy,
        slots: u32,
        watcher: Watcher,
    ) -> Self {
        let parts = DriverParts::new(store, Progress::to(watcher), policy, slots);
        Self::open(DriverParts { engine: Some(engine), ..parts })
    }

    /// Like [`Driver::start`], but no other member ever learns of the results.
    pub fn start_private(
        store: Store,
        engine: Arc<dyn Engine>,
        policy: ForcePolicy,
        slots: u32,
        watcher: Watcher,
    ) -> Self {
        let parts = DriverParts::new(store, Progress::to(watcher), policy, slots);
        Self::open(DriverParts { engine: Some(engine), is_private: true, ..parts })
    }

    /// Opens a driver that is a part of the node in this process.
    pub fn start_in_mesh(
        store: Store,
        leasing: &Leasing,
        policy: ForcePolicy,
        slots: u32,
        watcher: Watcher,
    ) -> Self {
        Self::open(DriverParts::new(store, Progress::to(watcher), policy, slots).within(leasing))
    }

    /// Opens a driver with the node of this machine, and with an engine for the thunks that come back.
    pub fn start_in_session(
        store: Store,
        session: BuildSession,
        engine: Arc<dyn Engine>,
        offload: Offload,
        policy: ForcePolicy,
        slots: u32,
        watcher: Watcher,
    ) -> Self {
        let parts = DriverParts::new(store, Progress::to(watcher), policy, slots);
        Self::open(DriverParts {
            node: Some(session),
            engine: Some(engine),
            own_part: offload.into(),
            ..parts
        })
    }

    /// Like [`Driver::start_in_session`], but a thunk that no other member runs fails.
    pub fn start_elsewhere(store: Store, session: BuildSession, watcher: Watcher) -> Self {
        let policy =
            ForcePolicy { machine_attempts: 1, keep_going: true, ..ForcePolicy::default() };
        let parts = DriverParts::new(store, Progress::to(watcher), policy, 1);
        Self::open(DriverParts { node: Some(session), ..parts })
    }

    /// Stops the run of a thunk that waits for another member. Its demands fail. A thunk that runs is not affected.
    pub async fn withdraw(&self, thunk: ThunkName) {
        self.send(DriverRequest::Withdraw(thunk)).await;
    }
}
