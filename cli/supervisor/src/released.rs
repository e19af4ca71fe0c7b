//! The interface of release 0.2.0, as adapters to [`Presenter`] and [`Session`].

use std::any::Any;
use std::fmt::Display;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use mesh_events::{Event, Events, LocalCause};
use mesh_node::driver::{Driver, Progress, Watcher};
use mesh_protocol::disclosure::Audience;
use mesh_protocol::name::ThunkName;
use mesh_protocol::sched::force::{ForcePolicy, ThunkEvent};
use mesh_recorder::BuildError;
use mesh_runner::{Session, SessionOptions};
use mesh_sandbox::BestEngine;
use mesh_store::Store;
use tokio::runtime::Runtime;

use crate::supervisor::{PLAIN, run_unsupervised};
use crate::{BuildEnd, BuildOptions, ExecutionResources, FinishedStep, Presenter, supervise};

/// The owner of standard error while a build runs.
pub trait Console: Send + Sync {
    /// Returns true if there is a live block on the terminal.
    fn is_live(&self) -> bool;

    /// Announces a thunk that will be needed, with a description for people.
    fn planned(&self, thunk: ThunkName, description: &str);

    /// Reports a thunk whose result was in the memo.
    fn reused(&self, thunk: ThunkName);

    /// Reports a thunk whose result other copies of the project cannot use, with the reason.
    fn path_bound(&self, reason: &str);

    /// Reports a call that runs locally, with the reason.
    fn local_call(&self, argv: &[String], reason: &str);

    /// Reports a call that runs locally because its sandbox failed. The reason has what the tool printed.
    fn failed_call(&self, argv: &[String], reason: &str);

    /// Reports a call of a watched tool, which ran or whose result was repeated, with the files that it has written.
    fn watched_call(&self, argv: &[String], reason: &str, is_reused: bool, outputs: Vec<PathBuf>);

    /// Receives an event of the driver. Never waits for the terminal.
    fn on_progress(&self, progress: &Progress);

    /// Writes the output of a program to standard error, in one piece.
    fn print(&self, bytes: &[u8]);

    /// Writes a line from mesh itself.
    fn note(&self, text: &dyn Display);

    /// Writes a line from mesh itself that a quiet build prints too.
    fn warn(&self, text: &dyn Display) {
        self.print(format!("mesh: {text}\n").as_bytes());
    }

    /// Calls `work`, which writes whole lines to standard output, without damage to the live block.
    fn with_block_hidden(&self, work: &mut dyn FnMut() -> io::Result<()>) -> io::Result<()>;

    /// Adds the calls so far to the history and the totals. Called while a service for single calls has nothing
    /// to do.
    fn save(&self, root: &Path, steps: Vec<FinishedStep>);

    /// Removes the live block until the result is dropped, because another program may write to the
    /// terminal.
    #[must_use]
    fn hide_block(&self) -> Box<dyn Any + Send>;
}

/// Everything that a new driver needs.
pub struct DriverOptions<'a> {
    /// Store of the thunks and their results.
    pub store: &'a Store,
    /// Engine of this process.
    pub engine: Arc<BestEngine>,
    /// Directory of this user's state.
    pub home: &'a Path,
    /// Receives the reason if the node cannot be used.
    pub console: &'a dyn Console,
    /// Resources for the thunks.
    pub resources: ExecutionResources,
    /// Members that may run them.
    pub audience: Audience,
}

impl DriverOptions<'_> {
    /// Opens a session that keeps `slots` cores of this machine busy, and returns its driver.
    pub async fn driver(self, policy: ForcePolicy, slots: u32, watcher: Watcher) -> Driver {
        let (sender, errors) = std::sync::mpsc::sync_channel(1);
        let events = Progress::to(watcher).and(move |event| {
            if let Event::NodeUnusable(_) = event {
                let _ = sender.try_send(event.clone());
            }
        });
        let options = SessionOptions {
            audience: self.audience,
            prefer: self.resources.prefer,
            thunks: Some(self.resources.for_thunks(self.engine, policy, slots)),
            ..SessionOptions::new(self.home.to_owned(), Arc::default(), events)
        };
        let session = Session::open(self.store, options).await;
        errors.try_iter().for_each(|event| report(self.console, &event));
        session.driver().clone()
    }
}

/// Like [`supervise`], with a console as the presenter.
pub fn run(
    options: &BuildOptions,
    home: &Path,
    store: &Store,
    console: &Arc<dyn Console>,
    runtime: Runtime,
) -> Result<BuildEnd, BuildError> {
    let presenter: Arc<dyn Presenter> = Arc::new(Adapter(Arc::clone(console)));
    supervise(options, home, store, &presenter, runtime)
}

/// Runs a build as if mesh were absent, and reports the reason.
pub fn run_plain(
    options: &BuildOptions,
    console: &dyn Console,
    reason: &dyn Display,
    runtime: &Runtime,
) -> Result<BuildEnd, BuildError> {
    console.note(&format_args!("{reason}; {PLAIN}"));
    let _sharing = console.hide_block();
    runtime.block_on(run_unsupervised(options))
}

fn report(console: &dyn Console, event: &Event) {
    match event {
        Event::Planned(thunk, description) => console.planned(*thunk, description),
        Event::Graph(ThunkEvent::Reused(thunk)) => console.reused(*thunk),
        Event::PathBound { reason, .. } => console.path_bound(reason),
        Event::LocalCall { argv, cause: LocalCause::SandboxFailed, text, .. } => {
            console.failed_call(argv, text)
        }
        Event::LocalCall { argv, text, .. } => console.local_call(argv, text),
        Event::WatchedCall { argv, text, reused, outputs } => {
            console.watched_call(argv, text, reused.is_some(), outputs.clone())
        }
        Event::NodeUnusable(error) => {
            console.note(&format_args!("this machine's node cannot be used: {error}"))
        }
        _ => Progress::of(event).iter().for_each(|progress| console.on_progress(progress)),
    }
}

struct Adapter(Arc<dyn Console>);

impl Presenter for Adapter {
    fn is_live(&self) -> bool {
        self.0.is_live()
    }

    fn events(&self) -> Events {
        let console = Arc::clone(&self.0);
        Events::new(move |event| report(&*console, event))
    }

    fn print(&self, bytes: &[u8]) {
        self.0.print(bytes);
    }

    fn note(&self, text: &dyn Display) {
        self.0.note(text);
    }

    fn warn(&self, text: &dyn Display) {
        self.0.warn(text);
    }

    fn with_block_hidden(&self, work: &mut dyn FnMut() -> io::Result<()>) -> io::Result<()> {
        self.0.with_block_hidden(work)
    }

    fn save(&self, root: &Path, steps: Vec<FinishedStep>) {
        self.0.save(root, steps);
    }

    fn hide_block(&self) -> Box<dyn Any + Send> {
        self.0.hide_block()
    }
}
