//! The drivers that force the thunks of commands on other members.
//!
//! A [`Driver`] keeps each thunk for as long as it lives, because later ones may depend on it. Those of commands never
//! do, and there may be a million. So a new driver takes over from time to time, and the old one ends with its last thunk.

use std::path::PathBuf;
use std::sync::{Arc, Weak};

use mesh_node::control::BuildSession;
use mesh_node::driver::{Driver, Watcher};
use mesh_protocol::disclosure::Audience;
use mesh_protocol::peer::PeerId;
use mesh_protocol::sched::burst::Backlog;
use mesh_protocol::thunk::Thunk;
use mesh_store::Store;
use parking_lot::Mutex;

/// Memory for thunks after which a driver gets no more.
const DRIVER_BYTES: usize = 2 << 20;

/// Memory that a thunk needs in a driver, and each of its words, besides their bytes.
const THUNK_BYTES: usize = 4096;
const WORD_BYTES: usize = 48;

/// A driver with its session at the node.
pub(crate) struct Session {
    pub(crate) driver: Driver,
    report_backlog: Box<dyn Fn(Backlog) + Send + Sync>,
}

/// The means to open a [`Session`].
pub(crate) struct Opener {
    pub(crate) store: Store,
    pub(crate) home: PathBuf,
    pub(crate) prefer: Option<PeerId>,
    pub(crate) audience: Audience,
    pub(crate) watcher: Box<dyn Fn() -> Watcher + Send + Sync>,
}

impl Opener {
    async fn open(&self) -> Option<Arc<Session>> {
        let session = BuildSession::open_for(&self.home, &self.audience).await.ok()??;
        let session = self.prefer.iter().fold(session, |session, peer| session.preferring(*peer));
        let report_backlog = Box::new(session.backlog_reporter());
        let driver = Driver::start_elsewhere(self.store.clone(), session, (self.watcher)());
        Some(Arc::new(Session { driver, report_backlog }))
    }
}

/// All sessions of a series of commands.
pub(crate) struct Drivers {
    opener: Opener,
    state: Mutex<State>,
}

struct State {
    current: Arc<Session>,
    /// Memory for the thunks of the current one.
    bytes: usize,
    earlier: Vec<Weak<Session>>,
    /// No new driver takes over, because it would run its thunks.
    is_cancelled: bool,
}

impl Drivers {
    /// Connects to the node of this machine, if it runs.
    pub(crate) async fn open(opener: Opener) -> Option<Self> {
        let state = State {
            current: opener.open().await?,
            bytes: 0,
            earlier: Vec::new(),
            is_cancelled: false,
        };
        Some(Self { opener, state: Mutex::new(state) })
    }

    /// Returns the session for a thunk. The caller keeps it until the thunk has ended.
    pub(crate) async fn session_for(&self, thunk: &Thunk) -> Arc<Session> {
        let words = thunk.spec().function.arguments.iter().map(|word| WORD_BYTES + word.len());
        let (session, is_full) = {
            let mut state = self.state.lock();
            let bytes = state.bytes + THUNK_BYTES + words.sum::<usize>();
            state.bytes = if bytes < DRIVER_BYTES { bytes } else { 0 };
            (Arc::clone(&state.current), bytes >= DRIVER_BYTES)
        };
        if is_full && let Some(next) = self.opener.open().await {
            let mut state = self.state.lock();
            if state.is_cancelled {
                return session;
            }
            let last = std::mem::replace(&mut state.current, next);
            (last.report_backlog)(Backlog::default());
            state.earlier.retain(|it| it.strong_count() > 0);
            state.earlier.push(Arc::downgrade(&last));
        }
        session
    }

    /// Tells the node about work that will become thunks.
    pub(crate) fn report_backlog(&self, backlog: Backlog) {
        (self.state.lock().current.report_backlog)(backlog);
    }

    /// Ends all thunks.
    pub(crate) async fn cancel(&self, reason: &str) {
        let all = {
            let mut state = self.state.lock();
            state.is_cancelled = true;
            let earlier = state.earlier.iter().filter_map(Weak::upgrade);
            Vec::from_iter(earlier.chain([Arc::clone(&state.current)]))
        };
        for session in all {
            session.driver.cancel(reason).await;
        }
    }
}
