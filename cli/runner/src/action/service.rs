//! The actions of one workspace, for as long as its clients send any.
//!
//! A session learns how work fares, and stays alone after its node has ended. So each stretch of work gets a new one, and
//! so does the rest of a stretch when a node appears.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use mesh_protocol::name::Digest;
use mesh_protocol::sched::offload::{Input, Need, Offloader, Reach};
use mesh_recorder::team::ActionCache;
use mesh_recorder::{
    Action, ActionEnd, ActionImage, ActionPlanner, BuildError, ErrorKind, OnlyHere, RecordOptions,
    RecordedCommand, RecordedEnd, Recorder, RemotePlanner, Uncacheable, Workspace,
};
use mesh_sandbox::BestEngine;
use mesh_store::Store;
use tokio::sync::watch;
use tokio::task::{block_in_place, spawn_blocking};

use super::Client;
use crate::session::UPDATE_INTERVAL;
use crate::team::ThroughNode;
use crate::{Command, Items, Session, SessionOptions, workers};

/// Time without work after which a stretch ends.
const IDLE: Duration = Duration::from_secs(10);

/// Returns the imported image that has a name.
pub type Images = Arc<dyn Fn(&str) -> Option<ActionImage> + Send + Sync>;

/// An action that has ended.
#[derive(Clone, Debug)]
pub struct ActionRun {
    /// Its end.
    pub end: ActionEnd,
    /// Name of the other member that has made it.
    pub member: Option<String>,
    /// True if it is that of an earlier run.
    pub is_reused: bool,
    /// Reason why it will not be reused.
    pub uncacheable: Option<Uncacheable>,
}

/// Runs actions, and finds their results.
pub struct Actions {
    store: Store,
    options: SessionOptions,
    engine: Arc<BestEngine>,
    planner: Arc<Result<ActionPlanner, OnlyHere>>,
    /// See [`Client::is_stopped`].
    is_stopped: watch::Sender<bool>,
    images: Images,
    current: tokio::sync::Mutex<Weak<Stretch>>,
}

/// A stretch of work.
struct Stretch {
    session: Session,
    workspace: Arc<Workspace>,
    /// True if it was used since its keeper has last looked.
    is_used: AtomicBool,
    /// True if it takes no more work.
    is_over: AtomicBool,
}

impl Actions {
    /// Prepares for the actions of the workspace that is the directory of `options`.
    pub fn new(
        store: &Store,
        options: SessionOptions,
        engine: Arc<BestEngine>,
        images: Images,
    ) -> Self {
        let SessionOptions { home, directory, shared, rule, .. } = &options;
        let planner = RemotePlanner::new(store.clone(), home, directory, shared, Arc::clone(rule));
        let is_local = options.policy.reach == Reach::Here;
        let planner =
            planner.map(|it| ActionPlanner::new(store.clone(), it, directory.clone(), is_local));
        let (planner, (is_stopped, current)) = (Arc::new(planner), Default::default());
        Self { store: store.clone(), options, engine, planner, is_stopped, images, current }
    }

    /// Returns the imported image that has a name.
    pub fn image(&self, name: &str) -> Option<ActionImage> {
        (self.images)(name)
    }

    /// Returns the result that an action would have here, if this member has it, or with `asks_others`, another one.
    pub async fn find(&self, action: Digest, label: &str, asks_others: bool) -> Option<ActionRun> {
        let (stretch, images) = (self.stretch().await, Arc::clone(&self.images));
        let workspace = Arc::clone(&stretch.workspace);
        let found = spawn_blocking(move || workspace.cache.find(action, &*images, asks_others));
        let (end, member) = found.await.ok()??;
        stretch.workspace.note_products(&end);
        let reused = RecordedEnd { is_reused: true, usage: end.usage, ..RecordedEnd::default() };
        let ran = (&reused, member.as_deref());
        stretch.session.reporter.ended(None, vec![label.to_owned()], ran, Duration::ZERO);
        Some(ActionRun { end, member, is_reused: true, uncacheable: None })
    }

    /// Runs an action. Dropping the future ends it.
    pub async fn run(&self, action: Action) -> Result<ActionRun, BuildError> {
        self.submit(&*self.stretch().await, Arc::new(action)).await
    }

    /// Runs an action in place of its result, which all members lose if the run contradicts it.
    pub async fn rerun(&self, action: Action) -> Result<ActionRun, BuildError> {
        let (stretch, action) = (self.stretch().await, Arc::new(action));
        let cache = &stretch.workspace.cache;
        let old = block_in_place(|| cache.find(action.digest, &*self.images, true));
        let run = self.submit(&stretch, Arc::clone(&action)).await?;
        if let Some((old, _)) = old {
            block_in_place(|| cache.replace(&action, &old, &run.end))?;
        }
        Ok(run)
    }

    async fn submit(
        &self,
        stretch: &Stretch,
        action: Arc<Action>,
    ) -> Result<ActionRun, BuildError> {
        let Self { store, options, engine, is_stopped, .. } = self;
        let workspace = Arc::clone(&stretch.workspace);
        let attempts = stretch.session.submit(Command {
            command: RecordedCommand::of_action(Arc::clone(&action), &options.directory),
            options: RecordOptions { is_new: true, ..RecordOptions::default() },
            need: Need::Anywhere,
            items: Items::new(),
            recorder: Recorder::new(store.clone(), &options.home)
                .for_actions(Arc::clone(&workspace)),
            caller: Client {
                action,
                workspace,
                engine: Arc::clone(engine),
                events: options.events.clone(),
                is_stopped: is_stopped.clone(),
            },
        });
        match attempts.await?.end.transpose()? {
            Some((RecordedEnd { action: Some(end), uncacheable, .. }, member)) => {
                Ok(ActionRun { end, member, is_reused: false, uncacheable })
            }
            _ => Err(BuildError::new(ErrorKind::Unavailable, "no more actions start")),
        }
    }

    /// Waits until the actions whose futures were dropped have ended. A runtime that shuts down earlier would fail their
    /// threads, which it cannot cancel.
    pub async fn stop(&self) {
        self.is_stopped.send_replace(true);
        self.is_stopped.closed().await;
    }

    async fn stretch(&self) -> Arc<Stretch> {
        let mut current = self.current.lock().await;
        if let Some(stretch) = current.upgrade().filter(|it| !it.is_over.load(Ordering::Relaxed)) {
            stretch.is_used.store(true, Ordering::Relaxed);
            return stretch;
        }
        let Self { store, options, planner, .. } = self;
        let SessionOptions { home, directory, shared, rule, .. } = options;
        let exchange = Box::new(ThroughNode(home.clone(), Arc::clone(rule)));
        let is_local = options.policy.reach == Reach::Here;
        let cache = ActionCache::new(store, (rule, directory, shared), is_local, exchange);
        let (directory, planner) = (directory.clone(), Arc::clone(planner));
        let workspace = Arc::new(Workspace { store: store.clone(), directory, planner, cache });
        let session = Session::open(store, options.clone()).await;
        session.board().set_mixed();
        // A client sends each action as soon as it is ready, so a free core should not wait for another one.
        session.board().apply(Input::Last(true));
        block_in_place(|| session.update(|| 0));
        let (is_used, is_over) = Default::default();
        let stretch = Arc::new(Stretch { session, workspace, is_used, is_over });
        *current = Arc::downgrade(&stretch);
        tokio::spawn(keep(Arc::clone(&stretch), options.clone(), self.is_stopped.subscribe()));
        stretch
    }
}

/// Lets time pass for the session of a stretch, until that is over and has no work.
async fn keep(
    stretch: Arc<Stretch>,
    options: SessionOptions,
    mut is_stopped: watch::Receiver<bool>,
) {
    let (session, mut last_use) = (&stretch.session, Instant::now());
    while !stretch.is_over.load(Ordering::Relaxed) || Arc::strong_count(&stretch) > 1 {
        tokio::select! {
            biased;
            _ = is_stopped.wait_for(|it| *it) => return,
            _ = tokio::time::timeout(UPDATE_INTERVAL, session.changed()) => {}
        }
        if stretch.is_used.swap(false, Ordering::Relaxed) || Arc::strong_count(&stretch) > 1 {
            last_use = Instant::now();
        }
        let is_alone = session.board().query(Offloader::is_alone);
        let has_missed_node = block_in_place(|| {
            let waiting = || {
                (Arc::strong_count(&stretch) - 1)
                    .saturating_sub(session.board().query(Offloader::running))
            };
            session.update(waiting);
            is_alone && options.policy.reach != Reach::Here && workers::width(&options.home) > 0
        });
        session.board().apply(Input::Tick);
        stretch.is_over.fetch_or(has_missed_node || last_use.elapsed() > IDLE, Ordering::Relaxed);
    }
}
