//! The interface of release 0.2.0, as adapters to [`Session`].

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use mesh_events::Events;
use mesh_protocol::disclosure::Rule;
use mesh_protocol::peer::PeerId;
use mesh_recorder::{
    BuildError, OnlyHere, RecordOptions, RecordedCommand, RecordedEnd, Recorder, RemoteCommand,
};
use mesh_store::Store;

use crate::{Items, Need, OffloadPolicy, Session, SessionOptions, Turn};

/// Something that has happened to a command.
#[derive(Clone, Copy, Debug)]
pub enum Event<'a> {
    /// A member has received the command, and the files for which it has asked.
    Sent(PeerId, &'a RemoteCommand),
    /// The command was meant for another member, and has to run here.
    Returned(&'a OnlyHere),
    /// The command has run, or its result was repeated.
    Ended {
        /// The command.
        command: &'a RecordedCommand,
        /// The way in which it was run.
        options: RecordOptions,
        /// Its end.
        end: &'a RecordedEnd,
        /// Name of the other member that ran it.
        member: Option<&'a str>,
        /// Time since it got its place.
        time: Duration,
    },
    /// The first command of a job starts here, to show which files the others need.
    Learning,
    /// It has not shown that, for this reason.
    NotLearned(&'a str),
}

/// Receives events, on any thread. It must be quick.
pub type Observer = Arc<dyn Fn(Event<'_>) + Send + Sync>;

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

impl From<DispatchOptions> for SessionOptions {
    fn from(options: DispatchOptions) -> Self {
        let DispatchOptions { home, directory, policy, shared, rule, prefer, observer } = options;
        let default = Self::new(home, rule, Events::new(|_| ()));
        Self { directory, policy, shared, prefer, observer: Some(observer), ..default }
    }
}

/// A session whose caller takes each command to its places.
pub struct Dispatcher(Session);

impl Dispatcher {
    /// Opens the session.
    pub async fn open(store: &Store, options: DispatchOptions) -> Arc<Self> {
        let session = Session::open(store, options.into()).await;
        session.update(|| 0);
        Arc::new(Self(session))
    }

    /// Adds a command.
    pub fn enter(self: &Arc<Self>, need: Need, items: Items) -> Turn {
        Turn::new(&self.0, need, items)
    }

    /// Calls [`Session::update`].
    pub fn update(&self, left: impl FnOnce() -> usize) {
        self.0.update(left);
    }

    /// Calls [`Session::offers_commands`].
    pub fn has_node(&self) -> bool {
        self.0.offers_commands()
    }
}

impl Turn {
    /// Runs the command elsewhere. Returns its end with the name of the member; nothing if it needs another place.
    pub async fn offer(
        &self,
        recorder: &Recorder,
        command: &RecordedCommand,
        options: RecordOptions,
    ) -> Result<Option<(RecordedEnd, String)>, BuildError> {
        let ran = self.run_offered(recorder, command, options).await?;
        Ok(ran.map(|(end, member)| (end, member.unwrap_or_else(|| "this machine".to_owned()))))
    }
}
