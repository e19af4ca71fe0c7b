//! The one entrance for work: each command of mesh that runs something opens a [`Session`], and submits its thunks and
//! commands there.

mod elsewhere;
pub(crate) mod reporter;
pub(crate) mod sandboxed;
mod turn;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use mesh_events::{Event, Events};
use mesh_node::control::BuildSession;
use mesh_node::driver::{Board, Driver, DriverParts, Offload};
use mesh_protocol::disclosure::{Audience, Rule};
use mesh_protocol::name::OutputRef;
use mesh_protocol::peer::PeerId;
use mesh_protocol::sched::force::{ForceError, ForcePolicy};
use mesh_protocol::sched::offload::{Input, OffloadPolicy, Reach};
use mesh_protocol::thunk::OutputObject;
use mesh_sandbox::BestEngine;
use mesh_store::Store;

use self::elsewhere::Elsewhere;
use self::reporter::Reporter;
pub use self::sandboxed::Ran;
pub use self::turn::Turn;
use crate::replacing;

/// Interval at which the backlog is reported, and at which a session looks whether workers have joined.
pub(crate) const UPDATE_INTERVAL: Duration = Duration::from_millis(250);

/// Surroundings of a session.
#[derive(Clone)]
pub struct SessionOptions {
    /// Directory of this user's state.
    pub home: PathBuf,
    /// Receiver of the events.
    pub events: Events,
    /// Members that may get work.
    pub audience: Audience,
    /// Member that gets work first.
    pub prefer: Option<PeerId>,
    /// Set if the session has thunks.
    pub thunks: Option<ThunkOptions>,
    /// Places at which commands may run.
    pub policy: OffloadPolicy,
    /// A directory in the project of the commands.
    pub directory: PathBuf,
    /// Paths that other members may read for them, besides those of the project and the system.
    pub shared: Vec<PathBuf>,
    /// Rule for their variables and private files. The caller prepares each environment with it.
    pub rule: Arc<Rule>,
}

impl SessionOptions {
    /// Returns the options of a session without thunks, whose commands run here on the cores of their callers.
    pub fn new(home: PathBuf, rule: Arc<Rule>, events: Events) -> Self {
        Self {
            home,
            events,
            audience: rule.audience.clone(),
            prefer: None,
            thunks: None,
            policy: OffloadPolicy { jobs: 1, reach: Reach::Here, has_own_cores: true },
            directory: PathBuf::new(),
            shared: Vec::new(),
            rule,
        }
    }
}

/// Treatment of the thunks of a session.
#[derive(Clone)]
pub struct ThunkOptions {
    /// Engine of this process.
    pub engine: Arc<BestEngine>,
    /// Number of attempts, and reaction to failures.
    pub policy: ForcePolicy,
    /// Number of this machine's cores that they may use at first.
    pub slots: u32,
    /// Part of them that other members run. Without one, no member learns of their results either.
    pub offload: Option<Offload>,
}

/// Something that a session can do: the [output](OutputRef) of a thunk, or a [`Command`](crate::Command).
pub trait Work {
    /// Its result.
    type Done;

    /// Enters a session, and returns the way to its result.
    fn enter(self, session: Session) -> impl Future<Output = Self::Done>;
}

impl Work for OutputRef {
    type Done = Result<OutputObject, ForceError>;

    async fn enter(self, session: Session) -> Self::Done {
        session.driver.demand(self).await
    }
}

/// The work of one call of mesh, or of one pass of a build. Clones share it, and dropping the last one stops its thunks.
#[derive(Clone)]
pub struct Session {
    driver: Driver,
    pub(crate) reporter: Reporter,
    /// Set if other members may run commands.
    pub(crate) elsewhere: Option<Arc<Elsewhere>>,
}

impl Session {
    /// Opens a session with the node of this machine. Without one, all work runs in this process.
    pub async fn open(store: &Store, options: SessionOptions) -> Self {
        let node = connect(&options).await;
        let reporter = Reporter::new(&options);
        let for_commands = node.as_ref().filter(|_| options.policy.reach != Reach::Here);
        let elsewhere = for_commands.map(|node| Arc::new(Elsewhere::new(store, node, &options)));
        let mut parts = DriverParts::new(store.clone(), options.events, ForcePolicy::default(), 1);
        parts.node = node;
        parts.commands = options.policy;
        if let Some(ThunkOptions { engine, policy, slots, offload }) = options.thunks {
            store.trust().follow(&options.audience);
            parts = DriverParts { policy, slots, is_private: offload.is_none(), ..parts };
            if !parts.is_private {
                parts.events = parts.events.and(replacing::follower(store.clone(), options.home));
            }
            parts.own_part = offload.unwrap_or(Offload::Overflow).into();
            if engine.working().is_none() {
                // The node has tried other members already.
                parts.policy.machine_attempts = 1;
                parts.own_part = Offload::Only.into();
            }
            parts.engine = Some(engine);
        }
        if let Some(elsewhere) = &elsewhere {
            parts.events = parts.events.and(elsewhere.follower());
        }
        let driver = Driver::open(parts);
        driver.set_audience(options.audience).await;
        Self { driver, reporter, elsewhere }
    }

    /// Hands over a thunk or a command. A command has its turn from now on, even before its result is awaited.
    pub fn submit<W: Work>(&self, work: W) -> impl Future<Output = W::Done> + use<W> {
        work.enter(self.clone())
    }

    /// Returns the driver, which takes the content of thunks, their slots, and the order to cancel.
    pub fn driver(&self) -> &Driver {
        &self.driver
    }

    /// Returns true if other members may run commands.
    pub fn offers_commands(&self) -> bool {
        self.elsewhere.is_some()
    }

    /// Looks for workers from time to time, and reports to the node that `left` more commands will start, so that a
    /// burst can find workers for them. Calls `left` only then.
    pub fn update(&self, left: impl FnOnce() -> usize) {
        if let Some(elsewhere) = &self.elsewhere {
            elsewhere.update(self.board(), left);
        }
    }

    pub(crate) fn board(&self) -> &Board {
        self.driver.board()
    }

    /// Completes when there may be room for another command, although none has ended.
    pub(crate) async fn changed(&self) {
        if !self.offers_commands() {
            return std::future::pending().await;
        }
        let time = self.board().time_to_deadline().unwrap_or(Duration::MAX).min(UPDATE_INTERVAL);
        tokio::select! {
            () = self.board().moved() => {}
            () = mesh_recorder::sleep(time) => {}
        }
        self.board().apply(Input::Tick);
    }
}

/// Connects to the node, if it runs and any work may leave this machine.
async fn connect(options: &SessionOptions) -> Option<BuildSession> {
    let offers_thunks = options.thunks.as_ref().is_some_and(|it| it.offload.is_some());
    if !offers_thunks && options.policy.reach == Reach::Here {
        return None;
    }
    let opened = mesh_node::control::open_session(&options.home, &options.audience).await;
    let node =
        opened.map_err(|it| options.events.emit(&Event::NodeUnusable(it.to_string()))).ok()??;
    Some(options.prefer.into_iter().fold(node, BuildSession::preferring))
}
