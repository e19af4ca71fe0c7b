//! Actions as thunks. Each is a [command for another member](super) with its own files in [trees](super::trees).
//! Its changes become its outputs instead of being made here.

use std::collections::{HashMap, HashSet};
use std::os::unix::process::ExitStatusExt;
use std::path::{Component, Path, PathBuf};
use std::process::ExitStatus;
use std::sync::Arc;

use mesh_protocol::limits;
use mesh_protocol::name::Digest;
use mesh_protocol::thunk::{Usage, is_cut};
use mesh_protocol::tree::TreeEntry;
use mesh_store::Store;
use parking_lot::Mutex;

use super::command::{RemoteCommand, RemoteResult};
use super::layout::ACTION;
use super::plan::{Draft, RemotePlanner, usual_paths};
use super::prediction::Prediction;
use super::requester::Variables;
use super::secrets::LeftBehind;
use super::trees::Trees;
use super::view::View;
use crate::model::action::{ACTION_ROOT, Action, ActionEnd, ActionOutput};
use crate::model::change::{Change, Changes};
use crate::model::command::RecordedCommand;
use crate::model::footprint::{Footprint, Use};
use crate::model::observation::{Observation, Observations};
use crate::model::only_here::OnlyHere;
use crate::model::report::Report;
use crate::model::system;
use crate::model::uncacheable::Uncacheable;
use crate::observe::options::{ItemStreams, RecordOptions, Role};
use crate::os::child::code_of;
use crate::replay::key::Keys;
use crate::trust::client::Client;
use crate::trust::sharing::Sharing;
use crate::trust::sources::Sources;

/// Maximum number of kinds of actions whose files are remembered.
const KINDS_MAX: usize = 256;

/// Maximum number of paths in the trees that are remembered for a kind. Each is looked up for every action.
const INPUTS_MAX: usize = 1024;

/// Recent files join the common ones when they are this part of them. Each new set is a new tree for all workers.
const RECENT_PART: usize = 16;

/// Turns actions into thunks, and learns from their ends which files the next ones will use.
#[derive(Debug)]
pub struct ActionPlanner {
    store: Store,
    planner: RemotePlanner,
    /// The directory from which the client has taken the inputs.
    workspace: PathBuf,
    /// True if no action leaves this machine, whatever the projects in the workspace allow.
    is_local: bool,
    kinds: Mutex<HashMap<String, Kind>>,
    survey: Mutex<Option<Survey>>,
}

/// The places of the inputs, as an invocation has found them.
#[derive(Debug)]
struct Survey {
    invocation: String,
    client: Client,
    sources: Result<Arc<Sources>, OnlyHere>,
}

/// The files that the actions of one kind have used.
#[derive(Clone, Debug)]
struct Kind {
    /// It keeps the description of the common files.
    planner: RemotePlanner,
    /// Those of this machine.
    system: Prediction,
    /// Those of their trees.
    inputs: Arc<Footprint>,
}

impl ActionPlanner {
    /// Creates a planner. `planner` has the rules of the project in `workspace`.
    pub fn new(store: Store, planner: RemotePlanner, workspace: PathBuf, is_local: bool) -> Self {
        Self {
            store,
            planner,
            workspace,
            is_local,
            kinds: Mutex::default(),
            survey: Mutex::default(),
        }
    }

    /// Plans an action, and stores its thunk.
    pub(crate) fn plan(
        &self,
        action: &Action,
        command: &RecordedCommand,
    ) -> Result<RemoteCommand, OnlyHere> {
        let Kind { planner, system, inputs } = self.kind_of(action);
        let ((sharing, sources), mut command) = (self.rules_for(action, command)?, command.clone());
        command.directory = Path::new(ACTION_ROOT).join(&action.directory).components().collect();
        let mut trees = Trees::of(&self.store, action, sources).map_err(OnlyHere::of_error)?;
        let mut view = View::default();
        trees.describe(&command.directory, Use::Exists, &mut view)?;
        predict(&mut trees, &command, &inputs, &mut view);
        let options = RecordOptions {
            // No memo of thunks may answer, because it knows nothing about the files of this machine.
            is_new: true,
            role: Role::Item(ItemStreams::default()),
            timeout: action.timeout,
            ..RecordOptions::default()
        };
        let mut spec = planner.spec(&command, options, std::slice::from_ref(&action.label))?;
        spec.function.environment.insert(ACTION.to_owned(), String::new());
        let mut prediction = if trees.has_image { Prediction::default() } else { system };
        let mut usual = Footprint::new();
        if !trees.has_image {
            // No query about an input describes it.
            prediction.own.insert("/".into(), Use::Exists);
            usual = if prediction.common.is_empty() { usual_paths(&command) } else { usual };
        }
        let draft = Draft {
            spec,
            keys: Keys { whole: action.digest, bare: action.digest },
            variables: Variables(command.environment.clone()),
            source: (command, options),
            left_behind: LeftBehind::default(),
            trees: Some((trees, view)),
            sharing,
            usual,
        };
        planner.complete(draft, &prediction)
    }

    /// Returns the rules for the files of an action, unless its variables stay here.
    fn rules_for(
        &self,
        action: &Action,
        command: &RecordedCommand,
    ) -> Result<(Sharing, Arc<Sources>), OnlyHere> {
        let sharing = self.planner.sharing().for_command(command, true);
        let sources = self.sources_for(action)?;
        sources.check_names(action.inputs)?;
        let texts = action.words.iter().chain(action.environment.values());
        sources.check_text(&Vec::from_iter(texts.map(String::as_str)).join("\n"))?;
        sharing.rule.check_command(&command.environment, &command.words)?;
        Ok((sharing, sources))
    }

    /// Reads the private files once for each invocation, because users change them between builds, and again for each
    /// new repository.
    fn sources_for(&self, action: &Action) -> Result<Arc<Sources>, OnlyHere> {
        let mut last = self.survey.lock();
        last.take_if(|it| it.invocation.is_empty() || it.invocation != action.invocation);
        let changed = last.take_if(|it| it.client.refresh());
        let survey = || {
            let client = changed.map_or_else(|| Client::find(&self.workspace), |it| it.client);
            let sharing = self.planner.sharing().refreshed();
            // An executor outlasts a pull that brings an inner project.
            let inner = if self.is_local {
                Ok(())
            } else {
                sharing.check_owners_below(&self.workspace).map(drop)
            };
            let sources = inner
                .and_then(|()| Sources::of(&self.store, &self.workspace, client.clone(), sharing));
            Survey { invocation: action.invocation.clone(), client, sources: sources.map(Arc::new) }
        };
        last.get_or_insert_with(survey).sources.clone()
    }

    /// Returns the objects of an end, except for copies of inputs that other members may get.
    pub(crate) fn new_objects(&self, action: &Action, end: &ActionEnd) -> HashSet<Digest> {
        let mut new = HashSet::from_iter(end.objects());
        let mut all = ActionEnd::new(0, [action.digest; 2], Usage::default());
        let is_read = all.add(&self.store, "", &TreeEntry::Directory(action.inputs)).is_ok();
        let Some(sources) = self.sources_for(action).ok().filter(|_| is_read) else { return new };
        for (path, entry) in &all.outputs {
            if let ActionOutput::File(content, _) = entry
                && new.contains(content)
                && sources.check(path.as_ref(), Some(*content)).is_ok()
            {
                new.remove(content);
            }
        }
        new
    }

    fn kind_of(&self, action: &Action) -> Kind {
        let mut kinds = self.kinds.lock();
        if kinds.len() >= KINDS_MAX {
            kinds.clear();
        }
        let (system, inputs) = Default::default();
        let new = || Kind { planner: self.planner.for_other_commands(), system, inputs };
        kinds.entry(action.kind.clone()).or_insert_with(new).clone()
    }

    /// Returns the end of an action whose thunk has this result, unless it would have another one on this machine.
    pub(crate) fn conclude(
        &self,
        action: &Action,
        command: &mut RemoteCommand,
        result: &RemoteResult,
    ) -> Result<ActionEnd, OnlyHere> {
        if result.streams.iter().any(|it| is_cut(*it) || it.digest().length > limits::STREAM_BYTES)
        {
            return Err(Uncacheable::LongOutput.into());
        }
        let mut report = Report::read(&self.store, &result.report)?;
        command.refusal.clone().map_or_else(|| report.check_completion(), Err)?;
        let trees = command.trees.as_mut().ok_or(OnlyHere::OtherCommand)?;
        // A large input is mounted, and so cannot be changed there.
        if let Some(path) =
            report.refused.iter().map(Path::new).find(|it| it.starts_with(ACTION_ROOT))
        {
            return Err(OnlyHere::BlockedChange(path.into()));
        }
        let code = code_of(ExitStatus::from_raw(report.status));
        let mut end = ActionEnd::new(code, result.streams.map(|it| it.digest()), report.usage);
        for path in action.outputs.values() {
            if let Some((entry, _)) =
                trees.at(&Path::new(ACTION_ROOT).join(path).components().collect::<PathBuf>())?
            {
                end.add(&self.store, path, &entry).map_err(OnlyHere::of_error)?;
            }
        }
        // An input among the outputs reaches the team with the result, even if the action has not read it.
        for (path, entry) in &end.outputs {
            if let ActionOutput::File(content, _) = entry {
                trees.check(&Path::new(ACTION_ROOT).join(path), Some(*content))?;
            }
        }
        apply(&report.changes, action, &mut end)?;
        if !end.objects().all(|it| self.store.contains(it)) {
            return Err(OnlyHere::ResultLost);
        }
        let seen = std::mem::take(&mut report.observed.seen).into_iter();
        let of_trees: Observations;
        (of_trees, report.observed.seen) = seen.partition(|(path, _)| trees.cover(path.as_ref()));
        if let Err(reason) = command.compare(&mut report) {
            // The description of the common files may be out of date.
            self.kinds.lock().remove(&action.kind);
            return Err(reason);
        }
        self.learn(action, &report.observed.seen, &of_trees);
        end.observed = Some(report.observed);
        Ok(end)
    }

    fn learn(&self, action: &Action, of_machine: &Observations, of_trees: &Observations) {
        let mut kinds = self.kinds.lock();
        let Some(Kind { system, inputs, .. }) = kinds.get_mut(&action.kind) else { return };
        let is_new =
            |known: &Footprint, path: &Path, used| known.get(path).is_none_or(|it| *it < used);
        for (path, seen) in of_machine.iter().map(|(path, seen)| (Path::new(path), seen)) {
            // Elsewhere, most missing paths are random names of temporary files.
            let lasts = *seen != Observation::Absent || system::owns(path);
            let used = seen.use_made();
            if lasts && is_new(&system.common, path, used) && is_new(&system.own, path, used) {
                system.own.insert(path.into(), used);
            }
        }
        if system.own.len() * RECENT_PART > system.common.len() {
            let mut common = Footprint::clone(&system.common);
            common.append(&mut system.own);
            system.common = Arc::new(common);
        }
        for (path, seen) in of_trees.iter().map(|(path, seen)| (Path::new(path), seen)) {
            let used = seen.use_made();
            if used > Use::Exists && inputs.len() < INPUTS_MAX && is_new(inputs, path, used) {
                Arc::make_mut(inputs).insert(path.into(), used);
            }
        }
    }
}

/// Describes the files of the trees that the words name, and those that earlier actions have read. Leaves out what is
/// withheld: the action may not need it.
fn predict(trees: &mut Trees, command: &RecordedCommand, earlier: &Footprint, view: &mut View) {
    let named = command.words.iter().map(|word| (command.directory.join(word), Use::Read));
    for (path, used) in named.chain(earlier.iter().map(|(path, used)| (path.clone(), *used))) {
        let plain = path.components().all(|it| it != Component::ParentDir);
        if plain && trees.cover(&path) && trees.at(&path).is_ok_and(|it| it.is_some()) {
            let _ = trees.describe(&path, used, view);
        }
    }
}

/// Applies the changes of an action to what was at the paths of its outputs. Others end with its sandbox.
fn apply(changes: &Changes, action: &Action, end: &mut ActionEnd) -> Result<(), OnlyHere> {
    let outputs = HashSet::<&Path>::from_iter(action.outputs.values().map(Path::new));
    for (place, change) in changes {
        let Ok(path) = Path::new(place).strip_prefix(ACTION_ROOT) else { continue };
        let text =
            |it: &Path| it.to_str().map(str::to_owned).ok_or_else(|| OnlyHere::NotUtf8(it.into()));
        if !path.components().all(|it| matches!(it, Component::Normal(_))) {
            return Err(OnlyHere::ForbiddenChange(place.into()));
        }
        let new = match change {
            _ if !path.ancestors().any(|it| outputs.contains(it)) => None,
            Change::Removed => None,
            Change::Directory(_) => Some(ActionOutput::Directory),
            Change::Link(target, _) => Some(ActionOutput::Link(text(target.as_ref())?)),
            Change::File { content, attributes, .. } => {
                Some(ActionOutput::File(*content, attributes.mode & libc::S_IXUSR != 0))
            }
        };
        if let Some(path) = path.to_str().filter(|_| !matches!(change, Change::Directory(_))) {
            // `0` follows the slash.
            let below = end.outputs.extract_if(format!("{path}/")..format!("{path}0"), |_, _| true);
            below.for_each(drop);
            end.outputs.remove(path);
        }
        if let Some(new) = new {
            end.outputs.insert(text(&path.components().collect::<PathBuf>())?, new);
        }
    }
    Ok(())
}
