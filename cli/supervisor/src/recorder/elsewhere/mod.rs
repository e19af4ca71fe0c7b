//! Recorded commands on other members of the mesh.
//!
//! Goals: a command runs elsewhere without a list of its inputs, and its result is that of a run on this machine.
//! No member can make this machine send or change a file that the user's own runs have not used.
//!
//! Earlier runs on this machine predict which files the command will use. These become the sandbox of an ordinary
//! thunk ([`layout`]). Its program is `mesh` itself, which runs the command and follows its system calls
//! ([`inside`]). It returns a [`Report`] of everything that the command saw and changed. If the command would have
//! seen something else on this machine, or changed anything unexpected, the result is dropped, and the command runs
//! here. A wrong prediction costs time, but never gives a wrong result.
//!
//! ```text
//!   footprints of runs here ──▶ prediction ──▶ thunk ──▶ another member ──▶ report
//!             ▲                                                               │
//!             └────────── the command runs here ◀── differs ◀── compared ◀────┘
//!                                                                └── equal ──▶ the changes are made here
//! ```
//!
//! The recorder there also answers questions that the sandbox would answer differently than this machine: the order of
//! names in a directory ([`listing`]), and the metadata of files and the user ([`view`]).
//!
//! Non-goal: commands that describe the machine. They always run here.

mod inside;
mod installation;
mod layout;
mod listing;
mod sharing;
mod view;

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::fmt::Display;
use std::os::unix::fs::MetadataExt;
use std::os::unix::process::ExitStatusExt;
use std::path::{Component, Path, PathBuf};
use std::process::ExitStatus;
use std::sync::{Arc, Mutex, PoisonError};

use mesh_protocol::codec::{self, Format};
use mesh_protocol::limits;
use mesh_protocol::name::{Digest, Tag, ThunkName, ValueName};
use mesh_protocol::path::AbsPath;
use mesh_protocol::thunk::{
    Function, Input, Limits, Output, OutputObject, Platform, Reduction, Thunk, ThunkSpec,
};
use mesh_protocol::tree::TreeEntry;
use mesh_sandbox::notify::relay;
use mesh_store::Store;
use serde::{Deserialize, Serialize};

pub(crate) use self::inside::run_if_asked;
use self::installation::Installation;
use self::layout::{Layout, text_of};
use self::sharing::Sharing;
use super::changes::{self, Changes};
use super::inputs::{Inputs, Section};
use super::manifest::{Manifest, Observations};
use super::observation::Observation;
use super::trace::is_writable;
use super::{RecordOptions, RecordedCommand, RecordedEnd, Recorder, TOO_LONG, system};
use crate::error::BuildError;
use crate::process::ancestors::status_of;

/// Directory of mesh in the sandbox.
const OWN: &str = "/.mesh";

/// Directory of the report and of changed files, below [`OWN`]; also the tag of this output.
const RESULT: &str = "result";

/// Name of the report.
const REPORT: &str = "report";

/// Maximum size of a report. It may come from a dishonest member.
const REPORT_BYTES_MAX: u64 = 16 << 20;

/// Maximum number of sections of a report, each of which becomes an object here.
const SECTIONS_MAX: usize = 1000;

const REPORT_FORMAT: Format = Format { magic: *b"\x89MREPRT\x02", bytes_max: REPORT_BYTES_MAX };

/// Names of the files that describe the files of this machine: those that commands have in common, and others.
const VIEWS: [&str; 2] = ["view", "own-view"];

/// Name of an output that no command creates. It makes its directory writable.
const NO_FILE: &str = ".mesh-no-file";

/// Observations and changes of a command in a sandbox.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Report {
    seen: Observations,
    changes: Changes,
    /// Paths that the sandbox did not allow the command to change.
    refused: Vec<OsString>,
    /// Reason why the result may be another one on the requester's machine.
    doubt: Option<String>,
    /// End of a test, as wait(2) encodes it. Other commands have a report only if they succeed.
    status: i32,
    /// Parts of the trace of a test.
    sections: Vec<Section>,
}

impl Report {
    fn of_doubt(doubt: impl Into<String>) -> Self {
        Self { doubt: Some(doubt.into()), ..Self::default() }
    }
}

/// Use that a command made of a path.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Use {
    /// It looked whether something is there.
    Exists,
    /// It read a file or its metadata, if there was one.
    Read,
    /// It listed a directory.
    Listed,
    /// It created or replaced a file, whatever was there.
    Written,
    /// It read a file, and then changed or removed it.
    Changed,
}

/// Everything that a command did with one path.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PathUse {
    /// The closest use.
    pub kind: Use,
    /// The result depends on the modification time.
    pub has_time: bool,
}

impl PathUse {
    /// Combines the uses that two commands made of a path.
    pub fn and(self, other: Self) -> Self {
        Self { kind: self.kind.max(other.kind), has_time: self.has_time || other.has_time }
    }
}

impl From<Use> for PathUse {
    fn from(kind: Use) -> Self {
        Self { kind, has_time: false }
    }
}

/// Paths that a command used.
pub type Footprint = BTreeMap<PathBuf, PathUse>;

/// Reason why a command has to run on this machine.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct OnlyHere(pub String);

fn only_here(error: impl Display) -> OnlyHere {
    OnlyHere(error.to_string())
}

/// Files that a command will probably use.
#[derive(Clone, Debug, Default)]
pub struct Prediction {
    /// Files that it has in common with other commands. They are prepared once.
    pub common: Arc<Footprint>,
    /// Other files.
    pub own: Footprint,
}

/// A command as a thunk for other members.
#[derive(Debug)]
pub struct RemoteCommand {
    /// Name of the thunk, which is in the store.
    pub name: ThunkName,
    /// The thunk.
    pub thunk: Arc<Thunk>,
    /// Tag of the output that has the report.
    pub tag: Tag,
    key: Digest,
    layout: Layout,
    /// Paths that the command may change.
    writable: BTreeSet<PathBuf>,
    is_test: bool,
}

/// Turns commands into thunks.
#[derive(Clone, Debug)]
pub struct RemotePlanner {
    store: Store,
    sharing: Sharing,
    installation: Installation,
    /// Parts that commands have in common, for the last footprint.
    common: Arc<Mutex<Option<Common>>>,
}

#[derive(Clone, Debug)]
struct Common {
    footprint: Arc<Footprint>,
    layout: Arc<Layout>,
    tree: ValueName,
}

impl RemotePlanner {
    /// Creates a planner for commands in one directory. Other members may get the files in `shared`, besides those of
    /// the project and of the system. `home` is where mesh keeps its files.
    pub fn new(
        store: Store,
        home: &Path,
        directory: &Path,
        shared: &[PathBuf],
    ) -> Result<Self, OnlyHere> {
        let sharing = Sharing::new(directory, shared);
        let installation = Installation::of_this_program(home)?;
        Ok(Self { store, sharing, installation, common: Arc::default() })
    }

    /// Plans a command, and stores its thunk.
    pub fn plan(
        &self,
        command: RecordedCommand,
        prediction: &Prediction,
        options: RecordOptions,
    ) -> Result<RemoteCommand, OnlyHere> {
        let command = command.without_dropped_variables();
        let key = command.key_of_many().map_err(only_here)?;
        let sharing = self.sharing.with_words(&command.words, &command.directory);
        let common = self.common(&prediction.common, &sharing)?;
        let mut layout = Layout::above(common.layout);
        let directory = Footprint::from([(command.directory.clone(), Use::Exists.into())]);
        layout.add_all(&directory, &self.store, &sharing)?;
        layout.add_all(&prediction.own, &self.store, &sharing)?;
        let is_test = options.is_test;
        if is_test {
            layout.mark_as_test();
        }
        layout.add_view(VIEWS[1], &self.store)?;
        let written = prediction.common.iter().chain(&prediction.own);
        let written = written.filter(|(_, used)| used.kind >= Use::Written);
        let writable: BTreeSet<PathBuf> = written.map(|(path, _)| path.clone()).collect();
        let tag: Tag = RESULT.parse().map_err(only_here)?;
        let temporary = system::temporary_directories().filter(|_| is_test);
        let in_sandbox = temporary.map(|it| it.join(NO_FILE)).chain(writable.clone()).collect();
        let mut spec = self.spec(&command, common.tree, &layout, &in_sandbox)?;
        spec.outputs.insert(tag.clone(), Output::required(path_in_own(RESULT)?));
        layout.add_to(&mut spec)?;
        if let Some(timeout) = options.timeout {
            spec.limits.timeout_ms = u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX).max(1);
        }
        let thunk = Thunk::try_from(spec).map_err(only_here)?;
        let (name, bytes) = thunk.encode().map_err(only_here)?;
        self.store.put_bytes(&bytes).map_err(only_here)?;
        Ok(RemoteCommand { name, thunk: Arc::new(thunk), tag, key, layout, writable, is_test })
    }

    fn common(&self, footprint: &Arc<Footprint>, sharing: &Sharing) -> Result<Common, OnlyHere> {
        let mut kept = self.common.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(common) = kept.as_ref().filter(|it| Arc::ptr_eq(&it.footprint, footprint)) {
            return Ok(common.clone());
        }
        let mut sharing = sharing.clone();
        for path in footprint.keys() {
            sharing.add_installation_of(path);
        }
        let mut layout = Layout::default();
        self.installation.add_to(&mut layout, &self.store)?;
        layout.add_all(footprint, &self.store, &sharing)?;
        layout.add_view(VIEWS[0], &self.store)?;
        let tree = layout.put_tree(&self.store)?;
        let (footprint, layout) = (Arc::clone(footprint), Arc::new(layout));
        Ok(kept.insert(Common { footprint, layout, tree }).clone())
    }

    fn spec(
        &self,
        command: &RecordedCommand,
        tree: ValueName,
        layout: &Layout,
        writable: &BTreeSet<PathBuf>,
    ) -> Result<ThunkSpec, OnlyHere> {
        let mut arguments = self.installation.call.clone();
        let executable = arguments[0].parse().map_err(only_here)?;
        arguments.push(status_of("self", "Umask").unwrap_or_else(|| "022".to_owned()));
        for word in &command.words {
            arguments.push(text_of(word)?.to_owned());
        }
        let mut environment =
            BTreeMap::from([(relay::CALLS_VARIABLE.to_owned(), crate::watch::relayed_calls())]);
        for (name, value) in &command.environment {
            if sharing::is_secret(name, value) {
                let name = name.display();
                let text =
                    format!("the variable {name} may be a secret; remove it with env -u {name}");
                return Err(OnlyHere(text));
            }
            environment.insert(text_of(name)?.to_owned(), text_of(value)?.to_owned());
        }
        let mut outputs: BTreeSet<AbsPath> = BTreeSet::new();
        let mut add_output = |path: &Path| -> Result<(), OnlyHere> {
            outputs.insert(text_of(path)?.parse().map_err(only_here)?);
            Ok(())
        };
        let mut directories = Vec::new();
        // Outer paths come first.
        for path in writable {
            if let Some(directory) = path.parent().filter(|parent| parent.is_dir()) {
                let mode = directory.metadata().map_or(0, |found| found.mode());
                if mode & libc::S_ISGID != 0 {
                    let text = format!("{} passes on its group", directory.display());
                    return Err(OnlyHere(text));
                }
                // The directories inside are writable, too, and mounts could not be removed.
                if !directories.iter().any(|outer: &PathBuf| directory.starts_with(outer)) {
                    add_output(&directory.join(NO_FILE))?;
                    directories.push(directory.to_owned());
                }
            }
            // The sandbox has a copy of it that the command may change.
            if layout.provided(path).content.is_some() {
                add_output(path)?;
            }
        }
        let outputs = outputs.into_iter().enumerate().map(|(number, path)| {
            let tag = format!("writable-{number}").parse().map_err(only_here)?;
            Ok((tag, Output::optional(path)))
        });
        let working_directory = text_of(&command.directory)?.parse().map_err(only_here)?;
        let platform = Platform::host().ok_or_else(|| only_here("no platform of thunks"))?;
        Ok(ThunkSpec {
            function: Function { executable, arguments, environment, working_directory },
            inputs: BTreeMap::from([(AbsPath::root(), Input::tree(tree))]),
            symlinks: BTreeMap::new(),
            directories: [path_in_own(RESULT)?].into(),
            outputs: outputs.collect::<Result<_, OnlyHere>>()?,
            stdin: None,
            limits: Limits::for_platform(platform),
        })
    }
}

/// Returns the words of a thunk's command, without those that only concern the recorder.
pub fn command_of(thunk: &Thunk) -> &[String] {
    let words = &thunk.spec().function.arguments[..];
    let recorder = format!("{OWN}/{}", installation::NAME);
    // The umask is the next word.
    let start = words.iter().position(|word| *word == recorder).map_or(0, |at| at + 2);
    words.get(start..).unwrap_or_default()
}

fn path_in_own(name: &str) -> Result<AbsPath, OnlyHere> {
    format!("{OWN}/{name}").parse().map_err(only_here)
}

impl Recorder {
    /// Makes the changes of a command that ran elsewhere, perhaps earlier, and remembers its result. Changes nothing
    /// if the command would have done something else on this machine.
    pub fn adopt(
        &self,
        command: &RemoteCommand,
        reduction: &Reduction,
        is_reused: bool,
    ) -> Result<Result<RecordedEnd, OnlyHere>, BuildError> {
        let streams = [reduction.stdout.digest(), reduction.stderr.digest()];
        if streams.iter().any(|stream| stream.length > limits::STREAM_BYTES) {
            return Ok(Err(only_here(TOO_LONG)));
        }
        let report = self.report(reduction.outputs.get(&command.tag));
        let (seen, report) = match report.and_then(|report| self.check(command, report)) {
            Ok(checked) => checked,
            Err(reason) => return Ok(Err(reason)),
        };
        let output = Some(self.output(streams)?);
        if command.is_test {
            let inputs = Inputs::of_sections(&self.store, &seen, report.sections)?;
            let end = RecordedEnd::of(ExitStatus::from_raw(report.status));
            return Ok(Ok(RecordedEnd { output, inputs, ..end }));
        }
        let manifest = Manifest::new(&self.store, seen, report.changes, streams, (None, 0))?;
        if let Err(error) = changes::repeat(&manifest.changes, &self.store) {
            // The command itself shows why.
            return Ok(Err(only_here(error)));
        }
        self.manifests.add(&self.store, command.key, &manifest)?;
        let footprint = Some(manifest.footprint(&self.store));
        Ok(Ok(RecordedEnd { is_reused, output, footprint, ..RecordedEnd::default() }))
    }

    /// Compares a report with this machine. Returns the observations that the command would have made here.
    fn check(
        &self,
        command: &RemoteCommand,
        mut report: Report,
    ) -> Result<(BTreeMap<PathBuf, Observation>, Report), OnlyHere> {
        if let Some(doubt) = report.doubt {
            return Err(OnlyHere(doubt));
        }
        if report.sections.len() > SECTIONS_MAX {
            return Err(only_here("its report has too many sections"));
        }
        // Python writes its cache if it can, but nothing depends on that.
        let refused = report.refused.iter().map(Path::new);
        let refused = refused.filter(|path| !system::is_python_cache(path));
        for path in refused {
            if is_writable(path, true) || is_writable(path, false) {
                return Err(OnlyHere(format!("it tried to change {}", path.display())));
            }
        }
        let mut seen = BTreeMap::new();
        for (path, observation) in std::mem::take(&mut report.seen) {
            let path = PathBuf::from(path);
            if path.starts_with(OWN) {
                continue;
            }
            let provided = command.layout.provided(&path);
            let here = observation.here(&path, provided, &self.store);
            let Some(here) = here else {
                return Err(OnlyHere(format!("it used {}", path.display())));
            };
            seen.insert(path, here);
        }
        for (path, change) in &mut report.changes {
            let path = Path::new(path);
            if !is_expected(path, &command.writable) || !change.adopt() {
                return Err(OnlyHere(format!("it changed {}", path.display())));
            }
        }
        Ok((seen, report))
    }

    fn report(&self, output: Option<&OutputObject>) -> Result<Report, OnlyHere> {
        let Some(OutputObject::Tree(result)) = output else {
            return Err(only_here("there is no report"));
        };
        let result = self.store.read_tree(*result).map_err(only_here)?;
        let Some(TreeEntry::File { name, .. }) = result.get(REPORT) else {
            return Err(only_here("there is no report"));
        };
        let bytes = self.store.read(name.digest(), REPORT_BYTES_MAX).map_err(only_here)?;
        codec::decode(REPORT_FORMAT, &bytes).map_err(only_here)
    }
}

/// Returns true if runs on this machine have changed such a path, or created a directory around it.
fn is_expected(path: &Path, writable: &BTreeSet<PathBuf>) -> bool {
    let leads_up = path.components().any(|step| step == Component::ParentDir);
    !leads_up && path.ancestors().any(|above| writable.contains(above))
}

#[cfg(test)]
mod tests;
