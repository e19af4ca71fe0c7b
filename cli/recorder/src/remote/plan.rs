//! Turns commands into thunks, which contain the recorder and the predicted files.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::hash::{BuildHasher, RandomState};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use mesh_protocol::codec::Message;
use mesh_protocol::disclosure::Rule;
use mesh_protocol::limits;
use mesh_protocol::name::{Digest, Tag, ValueName};
use mesh_protocol::path::AbsPath;
use mesh_protocol::thunk::{Function, Input, Limits, Output, Platform, Thunk, ThunkSpec};
use mesh_sandbox::query;
use mesh_store::Store;
use mesh_watch::notify::proxy;
use mesh_watch::process::ancestors::status_of;
use parking_lot::Mutex;
use rustix::process::{getegid, geteuid};

use super::command::RemoteCommand;
use super::describe::Describer;
use super::installation::{Installation, put_files};
use super::layout::{
    BLOCK, OBJECTS, OCCURRENCE, PROBED, PROGRAM, REPORT_TAG, REQUESTER, RESULT, SETTINGS, Settings,
    VIEW,
};
use super::prediction::{Common, Prediction};
use super::requester::{Requester, Variables};
use super::secrets::{LeftBehind, Secrets};
use super::trees::Trees;
use super::view::View;
use crate::model::command::RecordedCommand;
use crate::model::footprint::{Footprint, Use};
use crate::model::only_here::OnlyHere;
use crate::observe::options::{RecordOptions, Role};
use crate::observe::probe::Probe;
use crate::programs::table;
use crate::replay::key::Keys;
use crate::trust::sharing::Sharing;

/// Size from which a predicted file is an input at its own path, so that it is mounted instead of copied.
const MOUNT_BYTES: u64 = 256 << 10;

/// Number of predicted inputs of an action above which they travel as one tree.
const SEPARATE_FILES_MAX: usize = 64;

/// A command whose thunk lacks only its files.
pub(super) struct Draft {
    pub(super) spec: ThunkSpec,
    pub(super) source: (RecordedCommand, RecordOptions),
    pub(super) keys: Keys,
    pub(super) variables: Variables,
    pub(super) left_behind: LeftBehind,
    pub(super) sharing: Sharing,
    pub(super) usual: Footprint,
    /// The trees of an action, and the predicted part of them.
    pub(super) trees: Option<(Trees, View)>,
}

/// Turns commands into thunks.
#[derive(Clone, Debug)]
pub struct RemotePlanner {
    store: Store,
    sharing: Sharing,
    installation: Installation,
    secrets: Arc<Secrets>,
    /// Files that commands have in common, for the last footprint.
    common: Arc<Mutex<Option<Arc<Common>>>>,
}

impl RemotePlanner {
    /// Creates a planner for commands in one directory. Other members may get the files in `shared`, besides those of
    /// the project and of the system. `home` is where mesh keeps its files.
    pub fn new(
        store: Store,
        home: &Path,
        directory: &Path,
        shared: &[PathBuf],
        rule: Arc<Rule>,
    ) -> Result<Self, OnlyHere> {
        let sharing = Sharing::new(&store, directory, shared, rule);
        let installation = Installation::of_this_program(home, &store)?;
        Ok(Self { store, sharing, installation, secrets: Arc::default(), common: Arc::default() })
    }

    /// Returns a planner with the same rules, for commands that have other files in common.
    pub(super) fn for_other_commands(&self) -> Self {
        Self { common: Arc::default(), ..self.clone() }
    }

    pub(super) fn sharing(&self) -> &Sharing {
        &self.sharing
    }

    /// Plans a command, and stores its thunk.
    pub fn plan(
        &self,
        command: RecordedCommand,
        prediction: &Prediction,
        mut options: RecordOptions,
    ) -> Result<RemoteCommand, OnlyHere> {
        let keys = command.keys_of_many(&self.store, options).map_err(OnlyHere::of_error)?;
        let path = command.environment.get(OsStr::new("PATH")).map(|it| it.as_os_str());
        let first =
            command.words.first().and_then(|it| table::find(it.as_ref(), &command.directory, path));
        let is_tool = first.as_ref().is_some_and(|it| table::is_repeatable(it, &[]));
        // The memo of thunks knows nothing about reasons for reuse.
        options.is_new |= !is_tool;
        let is_probed = !is_tool
            && !options.is_test()
            && !matches!(options.role, Role::Hosted(_))
            && Probe::suits(&command.words, &command.directory, &command.environment);
        let is_visible = is_tool || is_probed || options.is_test();
        let (sent, left_behind) =
            self.secrets.leave_behind(&self.sharing.rule, &command, is_visible)?;
        if prediction.is_final && !options.is_test() {
            left_behind.foresee(prediction, first.as_deref())?;
        }
        let variables = Variables(sent);
        let mut spec = self.spec(&command, options, &command.label())?;
        if let Some(block) = &command.input {
            let content = ValueName(block.put(&self.store).map_err(OnlyHere::of_error)?);
            spec.inputs.insert(parse(BLOCK)?, Input::file(content));
        }
        if is_probed {
            spec.function.environment.insert(PROBED.to_owned(), String::new());
        }
        if options.occurrence > 0 {
            spec.function.environment.insert(OCCURRENCE.to_owned(), options.occurrence.to_string());
        }
        let usual =
            if prediction.common.is_empty() { usual_paths(&command) } else { Footprint::new() };
        let sharing = self.sharing.for_command(&command, options.is_test());
        if matches!(options.role, Role::Single | Role::Item(_)) {
            sharing.trust_words(&command);
        }
        let source = (command, options);
        let draft =
            Draft { spec, source, keys, variables, left_behind, sharing, usual, trees: None };
        self.complete(draft, prediction)
    }

    /// Adds the predicted files to a thunk, and stores it.
    pub(super) fn complete(
        &self,
        draft: Draft,
        prediction: &Prediction,
    ) -> Result<RemoteCommand, OnlyHere> {
        let Draft {
            mut spec,
            source: (command, options),
            keys,
            variables,
            left_behind,
            sharing,
            usual,
            trees,
        } = draft;
        let environment = variables.encode().map_err(OnlyHere::of_error)?;
        let requester =
            Requester { variables: Digest::of(&environment), has_files: !prediction.is_final };
        spec.inputs.insert(parse(REQUESTER)?, Input::file(self.put(&requester)?));
        let cleared = sharing.check_command()?;
        let (common, mut own) = self.common(&prediction.common, &sharing)?;
        if prediction.is_final {
            own.extend(
                sharing
                    .mentioned
                    .iter()
                    .filter(|it| it.is_file())
                    .map(|it| (it.clone(), Use::Read)),
            );
            own.extend(options.is_test().then(|| (command.directory.clone(), Use::Listed)));
        }
        for (path, used) in &prediction.own {
            own.entry(path.clone())
                .and_modify(|known| *known = (*used).max(*known))
                .or_insert(*used);
        }
        let (trees, of_trees) = trees.unzip();
        let described = Describer::predict(&self.store, &sharing, &own);
        let mut own = of_trees.unwrap_or_default();
        own.complete(described);
        let written = prediction
            .common
            .iter()
            .chain(&prediction.own)
            .filter(|(_, used)| **used >= Use::Written);
        let writable: BTreeSet<PathBuf> = written.map(|(path, _)| path.clone()).collect();
        spec.inputs.extend(mounts([&common.view, &own], &writable));
        spec.inputs.insert(parse(OBJECTS[1])?, Input::tree(common.tree));
        let files = self.files_of(&own)?;
        if trees.is_some() && files.len() > SEPARATE_FILES_MAX {
            spec.inputs
                .insert(parse(OBJECTS[0])?, Input::tree(put_files(&self.store, files, false)?));
        } else {
            // Not as a tree, because small inputs travel with the lease.
            for (name, content) in files {
                spec.inputs.insert(parse(&format!("{}/{name}", OBJECTS[0]))?, Input::file(content));
            }
        }
        let tag: Tag = parse(REPORT_TAG)?;
        spec.outputs.insert(tag.clone(), Output::required(parse(RESULT)?));
        let thunk = Arc::new(Thunk::try_from(spec).map_err(OnlyHere::of_error)?);
        let (name, bytes) = thunk.encode().map_err(OnlyHere::of_error)?;
        self.store.put_bytes(&bytes).map_err(OnlyHere::of_error)?;
        let (store, is_test) = (self.store.clone(), options.is_test());
        Ok(RemoteCommand {
            name,
            thunk,
            tag,
            queries: 0,
            refusal: None,
            stays_here: false,
            cleared,
            store,
            keys,
            source: (command, options),
            sharing,
            writable,
            usual,
            is_test,
            environment,
            variables: variables.0.into_keys().collect(),
            left_behind,
            common,
            files: own.contents.into_keys().collect(),
            planned: std::time::SystemTime::now(),
            trees,
        })
    }

    /// Returns the common files, and those among them that each command has to describe again.
    fn common(
        &self,
        footprint: &Arc<Footprint>,
        sharing: &Sharing,
    ) -> Result<(Arc<Common>, Footprint), OnlyHere> {
        let mut kept = self.common.lock();
        if let Some(common) = kept.as_ref().filter(|it| Arc::ptr_eq(&it.footprint, footprint))
            && let Some(changed) = common.changed_directories()
        {
            return Ok((Arc::clone(common), changed));
        }
        let view = Describer::predict(&self.store, sharing, footprint);
        let tree = put_files(&self.store, self.files_of(&view)?, false)?;
        let common = Arc::new(Common { footprint: Arc::clone(footprint), view, tree });
        Ok((Arc::clone(kept.insert(common)), Footprint::new()))
    }

    /// Returns the files of one of [`OBJECTS`]: a view, and its contents.
    fn files_of(&self, view: &View) -> Result<BTreeMap<String, ValueName>, OnlyHere> {
        let contents =
            view.contents.values().map(|digest| (digest.to_string(), ValueName(**digest)));
        Ok(contents.chain([(VIEW.to_owned(), self.put(view)?)]).collect())
    }

    fn put(&self, message: &impl Message) -> Result<ValueName, OnlyHere> {
        self.store
            .put_bytes(&message.encode().map_err(OnlyHere::of_error)?)
            .map(ValueName)
            .map_err(OnlyHere::of_error)
    }

    /// Returns the thunk without predictions. The words in `shown` are only there for people who watch the worker.
    pub(super) fn spec(
        &self,
        command: &RecordedCommand,
        options: RecordOptions,
        shown: &[String],
    ) -> Result<ThunkSpec, OnlyHere> {
        let umask = status_of("self", "Umask").and_then(|it| u32::from_str_radix(&it, 8).ok());
        let settings = Settings {
            words: command.words.clone(),
            environment: BTreeMap::new(),
            user: (geteuid().as_raw(), getegid().as_raw()),
            umask: command.umask().or(umask).unwrap_or(0o022),
            compares_times: command.compares_times,
            is_test: options.is_test(),
            is_joined: options.streams().is_joined,
            has_input: options.streams().has_input,
            nonce: (options.is_test() || options.is_new).then(|| RandomState::new().hash_one(())),
        };
        let mut limits = Limits::for_platform(Platform::host().ok_or(OnlyHere::NoPlatform)?);
        if let Some(timeout) = options.timeout {
            limits.timeout_ms = u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX).max(1);
        }
        Ok(ThunkSpec {
            function: Function {
                executable: parse(&self.installation.call[0])?,
                arguments: [&self.installation.call, shown].concat(),
                environment: BTreeMap::from([
                    (proxy::CALLS_VARIABLE.to_owned(), mesh_watch::proxied_calls()),
                    (query::PIPES_VARIABLE.to_owned(), String::new()),
                ]),
                working_directory: parse(&command.directory)?,
            },
            inputs: BTreeMap::from([
                (parse(PROGRAM)?, Input::tree(self.installation.tree)),
                (parse(SETTINGS)?, Input::file(self.put(&settings)?)),
            ]),
            symlinks: BTreeMap::new(),
            directories: [parse(RESULT)?].into(),
            // Nobody creates this output. It makes the whole sandbox writable.
            outputs: [(parse("root")?, Output::optional(parse("/.mesh-no-file")?))].into(),
            stdin: None,
            limits,
        })
    }
}

/// Returns the paths with which programs are found and loaded.
pub(super) fn usual_paths(command: &RecordedCommand) -> Footprint {
    let searched =
        command.environment.get(OsStr::new("PATH")).into_iter().flat_map(std::env::split_paths);
    let listed = searched
        .chain(["/etc".into(), ".".into()])
        .map(|it| (command.directory.join(it), Use::Listed));
    listed.chain([("/etc/ld.so.cache".into(), Use::Read)]).collect()
}

/// Returns the large files that the command will only read. The later view takes precedence.
fn mounts(views: [&View; 2], writable: &BTreeSet<PathBuf>) -> Vec<(AbsPath, Input)> {
    let all = views
        .iter()
        .flat_map(|view| view.contents.iter().map(move |(path, digest)| (path, (**digest, view))));
    // Mounted twice, a content would be one file with two names.
    let mut mounted = BTreeSet::new();
    let mounts = BTreeMap::from_iter(all).into_iter().filter_map(|(path, (digest, view))| {
        if digest.length < MOUNT_BYTES
            || writable.contains(Path::new(path))
            || !mounted.insert(digest)
        {
            return None;
        }
        let input = if view.entry(path.as_ref())??.allows(libc::S_IXUSR) {
            Input::executable
        } else {
            Input::file
        };
        Some((parse(path).ok()?, input(ValueName(digest))))
    });
    mounts.take(limits::SANDBOX_MOUNTS / 2).collect()
}

/// Parses a path or a tag.
fn parse<T: std::str::FromStr<Err: std::error::Error>>(
    text: &(impl AsRef<OsStr> + ?Sized),
) -> Result<T, OnlyHere> {
    let text = text.as_ref();
    text.to_str().ok_or_else(|| OnlyHere::NotUtf8(text.into()))?.parse().map_err(OnlyHere::of_error)
}
