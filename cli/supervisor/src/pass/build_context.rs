//! State that all passes of a build share: store, engine, frontends, and counters.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use mesh_frontend::{Call, Frontends, Inode, PlannedThunk, Settings, first_by_name, tools_in};
use mesh_protocol::name::{Digest, ThunkName, ValueName};
use mesh_protocol::relocation::Relocation;
use mesh_protocol::thunk::Thunk;
use mesh_protocol::time::Span;
use mesh_sandbox::Engine;
use mesh_store::Store;

use super::watched::{RemoteTools, known};
use crate::error::{BuildError, ErrorKind};
use crate::interpose::binding::{Binding, other_directories, real_directory};
use crate::interpose::interposer::Interposer;
use crate::output::console::Console;
use crate::pass::failures::FoundErrors;
use crate::project;
use crate::step::CallKey;
use crate::supervisor::{BuildOptions, FinishedStep};

/// Length of the name for a set of tools, in letters.
const SHORT_NAME: usize = 16;

/// State that all passes of one build share.
pub(crate) struct BuildContext {
    pub(crate) store: Store,
    pub(crate) engine: Arc<dyn Engine>,
    pub(crate) frontends: Frontends,
    /// Directory of this user's state.
    pub(super) home: PathBuf,
    /// Names of tools whose calls are recorded if no model covers them.
    pub(super) watched: Vec<String>,
    /// The same applies to [known tools](known).
    pub(super) watches_known: bool,
    pub(super) remote_tools: Option<Arc<dyn RemoteTools>>,
    /// Root directory of the project.
    pub(crate) root: PathBuf,
    /// Relocation of the project, so that its path does not matter.
    pub(crate) relocation: Option<Arc<Relocation>>,
    pub(crate) console: Arc<dyn Console>,
    /// Directory of links to the interposer, which comes first in the build's `PATH`; `None` if no
    /// tool needs a link.
    pub(crate) links: Option<PathBuf>,
    /// That directory, and those of `mesh install-links`. A compiler that finds its own name there does not find
    /// its parts.
    pub(super) hidden: Vec<PathBuf>,
    /// Mounts of the interposer over tools.
    pub(crate) binding: Option<Binding>,
    /// The program that takes the place of tools.
    pub(crate) interposer: Interposer,
    /// The file of this program.
    pub(crate) own: Option<Inode>,
    /// The store no longer has a result that the driver knows, for example after `mesh gc --clear`.
    pub(crate) has_lost_result: AtomicBool,
    /// Outcomes of tools whose sandboxes failed.
    pub(super) failures: FoundErrors,
    /// Calls whose sandbox failed in an earlier pass, with the reason. They run locally, unless the
    /// failure is proven.
    failed_calls: Mutex<BTreeMap<CallKey, String>>,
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
        engine: Arc<dyn Engine>,
        console: Arc<dyn Console>,
        home: &Path,
        options: &BuildOptions,
    ) -> Result<Self, BuildError> {
        let directories = path_directories(home);
        let real = options.bind.then(|| real_directory(home).ok()).flatten();
        let interposer =
            Interposer::install(home, real.as_deref()).map_err(BuildError::io(home))?;
        let variables: Vec<OsString> = std::env::vars_os().map(|(_, value)| value).collect();
        let named = options.command.iter().chain(&variables).map(OsString::as_os_str);
        let mut tools = tools_in(&[directories.clone(), other_directories(named)].concat());
        let watches_known = options.mode != super::ExecutionMode::OnUse
            && options.watched.iter().any(|name| name == known::KNOWN_TOOLS);
        let generators = watches_known.then(known::generators).into_iter().flatten();
        let binding =
            real.and_then(|real| Binding::new(&tools, generators, interposer.path(), real));
        tools.retain(|tool| directories.iter().any(|it| tool.parent() == Some(it)));
        // A link would make a missing tool look installed.
        let mut watched = options.watched.clone();
        watched.retain(|name| {
            let file = directories
                .iter()
                .find_map(|it| it.join(name).metadata().ok().filter(|it| it.is_file()));
            let is_bound = |file| binding.as_ref().is_some_and(|binding| binding.covers(&file));
            !Frontends::is_modelled(name) && file.is_some_and(|file| !is_bound(file))
        });
        let mut unbound = first_by_name(&tools);
        unbound.retain(|_, tool| !binding.as_ref().is_some_and(|binding| binding.is_bound(tool)));
        let unbound = unbound.into_keys().map(str::to_owned).collect();
        let links = match binding.is_none() && watched.is_empty() {
            true => Links { directory: home.join(LINKS), names: unbound },
            false => Links::of(home, [unbound, watched].concat()),
        };
        links.make(interposer.path()).map_err(BuildError::io(&links.directory))?;
        let start = std::env::current_dir().unwrap_or_default();
        let given =
            options.root.as_ref().map(|root| root.canonicalize().map_err(BuildError::io(root)));
        let root = given.transpose()?.unwrap_or_else(|| project::root_of(&start));
        let relocation = project::relocation(&root);
        let inode = |path: &Path| path.metadata().ok().map(|found| Inode::of(&found));
        let own = inode("/proc/self/exe".as_ref());
        let to_mesh = tools.iter().filter(|tool| own.is_some() && inode(tool) == own);
        let mut hidden = Vec::from_iter(to_mesh.filter_map(|it| it.parent()).map(Path::to_owned));
        hidden.dedup();
        hidden.push(links.directory.clone());
        let settings = Settings {
            hidden_directories: hidden.clone(),
            relocation: relocation.clone(),
            map_paths: options.map_paths,
        };
        Ok(Self {
            store,
            engine,
            frontends: Frontends::new(settings),
            home: home.to_owned(),
            watched: options.watched.clone(),
            watches_known,
            remote_tools: options.remote_tools.clone(),
            root,
            relocation,
            console,
            links: (!links.names.is_empty()).then_some(links.directory),
            hidden,
            binding,
            interposer,
            own,
            has_lost_result: AtomicBool::new(false),
            failures: FoundErrors::default(),
            failed_calls: Mutex::default(),
            inputs: Mutex::default(),
            reported: Mutex::default(),
            steps: Mutex::default(),
            revoked: options.rerun.then(Mutex::default),
            infer_us: AtomicU64::new(0),
            bytes_out: AtomicU64::new(0),
        })
    }

    /// Returns the relocation for a call whose result may be independent of the project's path.
    pub(crate) fn relocation_of(&self, planned: &PlannedThunk) -> Option<Arc<Relocation>> {
        project::relocation_of(self.relocation.as_ref(), planned)
    }

    /// Returns the reason why a call has to run at the path of its project. May run the
    /// preprocessor.
    pub(crate) fn path_dependence(&self, call: &Call, planned: &PlannedThunk) -> Option<String> {
        project::path_dependence(&self.frontends, self.relocation.is_some(), call, planned)
    }

    fn failed_calls(&self) -> MutexGuard<'_, BTreeMap<CallKey, String>> {
        self.failed_calls.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records that the sandbox of a call failed, so that the call does not run in one again.
    pub(crate) fn record_failure(&self, call: CallKey, reason: String) {
        self.failed_calls().insert(call, reason);
    }

    /// Returns the reason why this call's sandbox failed.
    pub(crate) fn failure_reason(&self, call: &CallKey) -> Option<String> {
        self.failed_calls().get(call).cloned()
    }

    /// Returns the tool's own path and true, if the build uses `path` to bypass the interposer.
    pub(crate) fn original_of(&self, path: &Path) -> (PathBuf, bool) {
        let original = self.binding.as_ref().and_then(|binding| binding.original(path));
        let is_original = original.is_some();
        (original.unwrap_or_else(|| path.to_owned()), is_original)
    }

    /// Reports an error because of which calls run locally, but only the first of each kind.
    pub(crate) fn report_error(&self, error: &BuildError) {
        let mut reported = self.reported.lock().unwrap_or_else(PoisonError::into_inner);
        if reported.insert(error.kind()) {
            self.console.note(&format_args!("{error}; affected calls run as if mesh were absent"));
        }
    }

    /// Adds the inputs of a thunk, and the time that planning took.
    pub(crate) fn planned(&self, thunk: &Thunk, took: Duration) {
        self.infer_us.fetch_add(Span::from(took).us(), Ordering::Relaxed);
        let mut inputs = self.inputs.lock().unwrap_or_else(PoisonError::into_inner);
        inputs.extend(thunk.values());
    }

    /// Returns true if every step has to run again.
    pub(super) fn reruns(&self) -> bool {
        self.revoked.is_some()
    }

    /// Revokes the earlier result of a thunk if every step has to run again. A result of this build stays valid.
    pub(crate) fn revoke_earlier_result(&self, thunk: ThunkName) -> Result<(), BuildError> {
        let Some(revoked) = &self.revoked else { return Ok(()) };
        if revoked.lock().unwrap_or_else(PoisonError::into_inner).insert(thunk) {
            self.store.forget(thunk)?;
        }
        Ok(())
    }

    /// Adds a step that was reused, or that will run.
    pub(crate) fn record_step(&self, step: FinishedStep) {
        self.steps.lock().unwrap_or_else(PoisonError::into_inner).push(step);
    }

    /// Returns all steps so far, and forgets them.
    pub(crate) fn take_steps(&self) -> Vec<FinishedStep> {
        std::mem::take(&mut self.steps.lock().unwrap_or_else(PoisonError::into_inner))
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
        let inputs = self.inputs.lock().unwrap_or_else(PoisonError::into_inner);
        let given = inputs.iter().map(|name| name.digest().length).sum();
        (given, self.bytes_out.load(Ordering::Relaxed))
    }
}

/// Returns the directories of `PATH`, except for those of our links.
fn path_directories(home: &Path) -> Vec<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let is_ours = |directory: &PathBuf| {
        directory.starts_with(home.join(LINKS)) || directory.starts_with(home.join(LINKS_OF_SOME))
    };
    std::env::split_paths(&path).filter(|directory| !is_ours(directory)).collect()
}

/// Links to the interposer with the names of tools. Their directory stays, because configure
/// scripts record the paths of tools. Later builds find the real tools through them.
struct Links {
    directory: PathBuf,
    names: Vec<String>,
}

/// Name of the directory of links for all tools.
const LINKS: &str = "tools";

/// Name of the directory for links of tools that cannot be bound. Each set of names has its own
/// subdirectory.
const LINKS_OF_SOME: &str = "tools-by-name";

impl Links {
    fn of(home: &Path, names: Vec<String>) -> Self {
        let mut name = Digest::of(names.join("/").as_bytes()).hex();
        name.truncate(SHORT_NAME);
        Self { directory: home.join(LINKS_OF_SOME).join(name), names }
    }

    fn make(&self, interposer: &Path) -> std::io::Result<()> {
        std::fs::create_dir_all(&self.directory)?;
        for name in &self.names {
            let link = self.directory.join(name);
            if std::fs::read_link(&link).is_ok_and(|target| target == interposer) {
                continue;
            }
            // Another build may be creating the same link.
            let fresh = self.directory.join(format!(".{name}.{}", std::process::id()));
            symlink(interposer, &fresh)?;
            std::fs::rename(&fresh, &link)?;
        }
        Ok(())
    }
}
