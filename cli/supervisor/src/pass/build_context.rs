//! State that all passes of a build share: store, engine, frontends, and counters.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use mesh_events::{Event, Events};
use mesh_frontend::{
    Frontends, Inode, PathBinding, PathMapping, PathRemedy, PlannedThunk, RELATIVE_NAMES, Settings,
};
use mesh_node::driver::Offload;
use mesh_protocol::name::{Digest, ThunkName, ValueName};
use mesh_protocol::relocation::Relocation;
use mesh_protocol::sched::force::ForcePolicy;
use mesh_protocol::thunk::Thunk;
use mesh_protocol::time::Span;
use mesh_recorder::flows::Flows;
use mesh_recorder::{BuildError, ErrorKind};
use mesh_runner::{OffloadPolicy, Reach, Session, SessionOptions};
use mesh_sandbox::BestEngine;
use mesh_store::{ObjectReader, Store};
use parking_lot::Mutex;

use super::local_calls::LocalCalls;
use super::workers::Workers;
use crate::interpose::tools::InterposedTools;
use crate::options::BuildOptions;
use crate::output::presenter::{FinishedStep, Presenter};
use crate::pass::failures::{FailedRuns, FoundErrors};
use crate::project;
use crate::slots::pace::Pace;
use crate::step::CallKey;

/// State that all passes of one build share.
pub(crate) struct BuildContext {
    pub(crate) store: Store,
    pub(crate) engine: Arc<BestEngine>,
    pub(super) workers: Workers,
    pub(crate) frontends: Frontends,
    /// Directory of this user's state.
    pub(super) home: PathBuf,
    /// Runs the watched tools.
    pub(super) recorder: mesh_recorder::Recorder,
    /// Names of tools whose calls are recorded if no model covers them.
    pub(super) watched: Vec<String>,
    /// Rule for what leaves this machine.
    pub(crate) rule: Arc<mesh_protocol::disclosure::Rule>,
    /// Restricted data in the processes that run as if mesh were absent.
    pub(super) flows: Mutex<Flows>,
    /// True once a process of the build has asked for a mount.
    pub(super) has_mounted: AtomicBool,
    /// Options of the session of each pass.
    session: SessionOptions,
    pub(crate) events: Events,
    pub(super) local_calls: LocalCalls,
    /// Root directory of the project.
    pub(crate) root: PathBuf,
    /// Relocation of the project, so that its path does not matter.
    pub(crate) relocation: Option<Arc<Relocation>>,
    mapping: PathMapping,
    pub(crate) console: Arc<dyn Presenter>,
    pub(crate) tools: InterposedTools,
    /// Open files that the build inherits beside its standard streams, by their descriptors.
    pub(crate) inherited: BTreeMap<u32, Inode>,
    /// True if each call is a build of its own, which must not rely on what earlier ones found.
    pub(super) is_service: bool,
    /// Outcomes of tools whose sandboxes failed.
    pub(super) failures: FoundErrors,
    /// Calls whose sandbox failed in an earlier pass, with the reason. They run locally, unless the
    /// failure is proven.
    failed_calls: Mutex<BTreeMap<CallKey, String>>,
    /// Calls whose early answer was wrong in an earlier pass.
    waiting_calls: Mutex<BTreeSet<CallKey>>,
    pub(crate) pace: Pace,
    /// Values that thunks have as inputs.
    inputs: Mutex<BTreeSet<ValueName>>,
    /// Kinds of errors that were reported already.
    reported: Mutex<BTreeSet<ErrorKind>>,
    steps: Mutex<Vec<FinishedStep>>,
    /// Thunks whose earlier results were revoked, if every step has to run again.
    revoked: Option<Mutex<BTreeSet<ThunkName>>>,
    infer_us: AtomicU64,
    bytes_out: AtomicU64,
}

impl BuildContext {
    /// Creates the context of one build. `home` is this user's state.
    pub(crate) fn new(
        store: Store,
        engine: Arc<BestEngine>,
        console: Arc<dyn Presenter>,
        home: &Path,
        options: &BuildOptions,
        mapping: PathMapping,
        tools: InterposedTools,
    ) -> Result<Self, BuildError> {
        let start = std::env::current_dir().unwrap_or_default();
        let given =
            options.root.as_ref().map(|root| root.canonicalize().map_err(BuildError::io(root)));
        let root = given.transpose()?.unwrap_or_else(|| mesh_recorder::root_of(&start));
        let relocation = project::relocation(&root);
        let settings = Settings {
            hidden_directories: tools.hidden.clone(),
            relocation: relocation.clone(),
            mapping,
            unifies_colours: true,
            home: Some(home.to_owned()),
            rule: Arc::clone(&options.rule),
        };
        let reach = match options.resources.elsewhere {
            _ if !options.offers_watched_calls || !options.resources.mesh => Reach::Here,
            Offload::All => Reach::All,
            Offload::Overflow | Offload::Only => Reach::Overflow,
        };
        // The pass decides whether to continue, because the caller of an eager call handles its failure.
        let policy = ForcePolicy { keep_going: true, ..ForcePolicy::default() };
        let events = console.events();
        let session = SessionOptions {
            audience: options.rule.audience.of_build(&root),
            prefer: options.resources.prefer,
            thunks: Some(options.resources.for_thunks(Arc::clone(&engine), policy, 0)),
            // A single call is done sooner here.
            policy: OffloadPolicy { jobs: 1, reach, has_own_cores: true },
            directory: start,
            ..SessionOptions::new(home.to_owned(), Arc::clone(&options.rule), events.clone())
        };
        store.privacy().begin_build();
        let mut inquiry = store.privacy().inquiry();
        let common = inquiry.of_process();
        Ok(Self {
            flows: Flows::new(store.privacy(), inquiry, common).into(),
            has_mounted: false.into(),
            recorder: mesh_runner::recorder(&store, home, &options.rule),
            store,
            engine,
            workers: Workers::new(options.has_workers),
            frontends: Frontends::new(settings),
            home: home.to_owned(),
            watched: options.watched.clone(),
            rule: Arc::clone(&options.rule),
            session,
            local_calls: LocalCalls::new(events.clone()),
            events,
            root,
            relocation,
            mapping,
            console,
            tools,
            inherited: super::stdin::inherited(),
            is_service: options.service.is_some(),
            failures: FoundErrors::default(),
            failed_calls: Mutex::default(),
            waiting_calls: Mutex::default(),
            pace: Pace::new(),
            inputs: Mutex::default(),
            reported: Mutex::default(),
            steps: Mutex::default(),
            revoked: options.rerun.then(Mutex::default),
            infer_us: AtomicU64::new(0),
            bytes_out: AtomicU64::new(0),
        })
    }

    /// Opens the session of a pass. Also returns the thunks that will have failed in it.
    pub(crate) async fn open_session(self: &Arc<Self>) -> (Session, FailedRuns) {
        let failed = FailedRuns::default();
        let runs = failed.clone();
        let context = Arc::clone(self);
        let events = self.events.clone().and(move |event| {
            if let Event::Graph(event) = event {
                runs.take(event);
            }
            context.failures.take(event);
            context.workers.take(event);
        });
        (
            Session::open(&self.store, SessionOptions { events, ..self.session.clone() }).await,
            failed,
        )
    }

    /// Returns the relocation for a call whose result may be independent of the project's path.
    pub(crate) fn relocation_of(&self, planned: &PlannedThunk) -> Option<Arc<Relocation>> {
        project::relocation_of(self.relocation.as_ref(), planned)
    }

    /// Returns the root, if outputs have the neutral one in its place.
    pub(crate) fn mapped_root(&self) -> Option<&str> {
        self.relocation.as_ref().filter(|_| self.mapping.is_on()).map(|it| it.root().as_str())
    }

    /// Returns the bytes of the file for an output, and their digest.
    pub(crate) fn open_output(
        &self,
        name: ValueName,
    ) -> Result<(ObjectReader, Digest), BuildError> {
        crate::placeholder::open_exact(&self.store, name, self.mapped_root())
    }

    /// Returns the change with which other copies of the project could use the result of a call.
    pub(crate) fn path_advice(&self, planned: &PlannedThunk) -> Option<String> {
        let binding = planned.path_dependence.binding();
        match planned.path_remedy().filter(|_| self.relocation.is_some())? {
            PathRemedy::MapPaths if binding?.needs_relative_names() => {
                (self.mapping != PathMapping::All).then(|| RELATIVE_NAMES.to_owned())
            }
            PathRemedy::MapPaths if self.mapping.is_on() => {
                (*binding? == PathBinding::RunPath).then(|| PathRemedy::Origin.to_string())
            }
            remedy => Some(remedy.to_string()),
        }
    }

    /// Records that the sandbox of a call failed, so that the call does not run in one again.
    pub(crate) fn record_failure(&self, call: CallKey, reason: String) {
        self.failed_calls.lock().insert(call, reason);
    }

    /// Returns the reason why this call's sandbox failed.
    pub(crate) fn failure_reason(&self, call: &CallKey) -> Option<String> {
        self.failed_calls.lock().get(call).cloned()
    }

    /// Records that an early answer to this call was wrong, although its tool has not failed.
    pub(super) fn let_wait(&self, call: CallKey) {
        self.waiting_calls.lock().insert(call);
    }

    /// Returns true if this call must not be answered early again.
    pub(super) fn must_wait(&self, call: &CallKey) -> bool {
        self.waiting_calls.lock().contains(call)
    }

    /// Returns the tool's own path and true, if the build uses `path` to bypass the interposer.
    pub(crate) fn original_of(&self, path: &Path) -> (PathBuf, bool) {
        let original = self.tools.binding.as_ref().and_then(|binding| binding.original(path));
        let is_original = original.is_some();
        (original.unwrap_or_else(|| path.to_owned()), is_original)
    }

    /// Reports an error because of which calls run locally, but only the first of each kind.
    pub(crate) fn report_error(&self, error: &BuildError) {
        let mut reported = self.reported.lock();
        if reported.insert(error.kind()) {
            self.console.note(&format_args!("{error}; affected calls run as if mesh were absent"));
        }
    }

    /// Adds the inputs of a thunk, and the time that planning took.
    pub(crate) fn planned(&self, thunk: &Thunk, took: Duration) {
        self.infer_us.fetch_add(Span::from(took).us(), Ordering::Relaxed);
        let mut inputs = self.inputs.lock();
        inputs.extend(thunk.values());
    }

    /// Returns true if every step has to run again.
    pub(super) fn reruns(&self) -> bool {
        self.revoked.is_some()
    }

    /// Revokes the earlier result of a thunk if every step has to run again. A result of this build stays valid.
    pub(crate) fn revoke_earlier_result(&self, thunk: ThunkName) -> Result<(), BuildError> {
        let Some(revoked) = &self.revoked else { return Ok(()) };
        if self.is_service || revoked.lock().insert(thunk) {
            self.store.copies().set_aside(thunk)?;
        }
        Ok(())
    }

    /// Adds a step that was reused, or that will run.
    pub(crate) fn record_step(&self, step: FinishedStep) {
        self.steps.lock().push(step);
    }

    /// Returns all steps so far, and forgets them.
    pub(crate) fn take_steps(&self) -> Vec<FinishedStep> {
        std::mem::take(&mut self.steps.lock())
    }

    /// Adds the size of a file that was written.
    pub(crate) fn record_written(&self, bytes: u64) {
        self.bytes_out.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Returns the total time spent on planning.
    pub(crate) fn infer(&self) -> Duration {
        Duration::from_micros(self.infer_us.load(Ordering::Relaxed))
    }

    /// Returns the total size of the distinct values that thunks named, and of the files that were
    /// written, in bytes. A tree counts with the size of its own listing.
    pub(crate) fn bytes(&self) -> (u64, u64) {
        let inputs = self.inputs.lock();
        let given = inputs.iter().map(|name| name.digest().length).sum();
        (given, self.bytes_out.load(Ordering::Relaxed))
    }
}
