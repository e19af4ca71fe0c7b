//! Recorded commands on other members of the mesh.
//!
//! Goals: a command runs elsewhere without a list of its inputs, and its result is that of a run on this machine.
//! No member can make this machine send or change a file against the rules of [`sharing`].
//!
//! The command becomes a thunk ([`plan`]) whose program is `mesh` itself. That runs the command in an empty sandbox, and
//! follows its system calls ([`inside`]). Before a call continues, it creates the path as this machine has it
//! ([`supply`]). It knows the files of earlier runs from the thunk, and asks for the others ([`describe`]). A wrong
//! prediction costs bytes, and a missing one a round trip.
//!
//! The output of the thunk is a [`Report`] of everything that the command saw and changed. It counts only if this
//! machine has the same files. That also makes it safe to reuse one from the memo.
//!
//! ```text
//!   footprints of earlier runs ──▶ prediction ──▶ thunk ──▶ another member ──▶ report
//!                        this machine's files ◀── queries ──────┘                │
//!                           the command runs here ◀── differs ◀── compared ◀─────┘
//!                                                                   └── equal ──▶ the changes are made here
//! ```
//!
//! The recorder there also answers questions that the sandbox would answer differently than this machine: the names
//! in a directory ([`listing`]), and the metadata of files and the user ([`view`]).
//!
//! Non-goal: commands that describe the machine. They always run here.

mod describe;
mod inside;
mod installation;
mod listing;
mod only_here;
mod pauses;
mod plan;
mod requester;
mod sharing;
mod summary;
mod supply;
mod view;

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use mesh_protocol::codec::{self, Format, Message};
use mesh_protocol::limits;
use mesh_protocol::name::{Digest, Tag, ThunkName, ValueName};
use mesh_protocol::thunk::{OutputObject, Reduction, Thunk, Usage};
use mesh_protocol::tree::TreeEntry;
use mesh_sandbox::query::EnvironmentQuery;
use mesh_store::Store;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use self::describe::Describer;
pub use self::inside::run_if_asked;
pub use self::only_here::OnlyHere;
pub(crate) use self::only_here::printable;
use self::only_here::{NEEDS_OWN_RUN, only_here};
pub use self::plan::RemotePlanner;
pub(crate) use self::sharing::Sharing;
pub use self::summary::summarize;
pub(super) use self::supply::Supplier;
use self::view::Query;
use super::changes::{self, Change, Changes};
use super::inputs::{Inputs, Section};
use super::manifest::{Manifest, Observations};
use super::observation::{Observation, Status};
use super::paths::is_writable;
use super::{RecordOptions, RecordedCommand, RecordedEnd, Recorder, system};
use crate::BuildError;
use crate::recorder::TOO_LONG;
use crate::usage::decode_usage;
use mesh_watch::walk::steps;

/// Directory of mesh in the sandbox.
const OWN: &str = "/.mesh";

/// Directory of the recorder and its libraries.
const PROGRAM: &str = "/.mesh/program";

/// File with the command.
const SETTINGS: &str = "/.mesh/settings";

/// File with the standard input of the command, if it has a block.
const BLOCK: &str = "/.mesh/block";

/// Directories with the predictions for this command, and for all. Each has a [`VIEW`], and contents by their digests.
const OBJECTS: [&str; 2] = ["/.mesh/own", "/.mesh/common"];

/// Variable of the recorder that tells the thunks of equal commands apart. The command does not get it.
const OCCURRENCE: &str = "MESH_OCCURRENCE";

/// Name of a view.
const VIEW: &str = "view";

/// Directory of the report and of changed files.
const RESULT: &str = "/.mesh/result";

/// Name of the report.
const REPORT: &str = "report";

/// Maximum size of a report. It may come from a dishonest member.
const REPORT_BYTES_MAX: u64 = 16 << 20;

/// Maximum number of sections of a report, each of which becomes an object here.
const SECTIONS_MAX: usize = 1000;

const REPORT_FORMAT: Format = Format { magic: *b"\x89MREPRT\x05", bytes_max: REPORT_BYTES_MAX };

/// Observations and changes of a command in a sandbox.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Report {
    seen: Observations,
    changes: Changes,
    /// Paths that the sandbox did not allow the command to change.
    refused: Vec<OsString>,
    /// Number of its queries. Without any, the report depends only on the thunk.
    queries: u32,
    time_ms: u32,
    /// Reason why the result may be another one on the requester's machine.
    doubt: Option<String>,
    /// End of a test, as wait(2) encodes it. Other commands have a report only if they succeed.
    status: i32,
    /// Parts of the trace of a test. Other commands have one, with the reason if their result depends on chance.
    sections: Vec<Section>,
}

impl Report {
    fn read(store: &Store, output: &OutputObject) -> Result<Self, OnlyHere> {
        let OutputObject::Tree(result) = output else {
            return Err(only_here("there is no report"));
        };
        let result = store.read_tree(*result).map_err(only_here)?;
        let Some(TreeEntry::File { name, .. }) = result.get(REPORT) else {
            return Err(only_here("there is no report"));
        };
        let bytes = store.read(name.digest(), REPORT_BYTES_MAX).map_err(only_here)?;
        codec::decode(REPORT_FORMAT, &bytes).map_err(only_here)
    }

    fn check_doubt(&self) -> Result<(), OnlyHere> {
        self.doubt.as_deref().map_or(Ok(()), |doubt| Err(OnlyHere::of_report(doubt)))
    }

    /// Fails if the command has missed a path that this machine already had at that time. A sandbox that cannot ask
    /// assumes that nothing exists but what was sent.
    fn check_absences(&self, time: SystemTime) -> Result<(), OnlyHere> {
        let absent = self.seen.iter().filter(|(_, seen)| **seen == Observation::Absent);
        let missed = absent.map(|(path, _)| Path::new(path)).find(|path| {
            let born =
                path.symlink_metadata().and_then(|it| it.created().or_else(|_| it.modified()));
            !system::is_python_cache(path) && born.is_ok_and(|born| born <= time)
        });
        missed.map_or(Ok(()), |path| {
            Err(only_here(format!("{} was not sent", printable(&path.to_string_lossy()))))
        })
    }

    /// Fails if the sandbox has kept the command from doing what it would do on this machine.
    fn check_completion(&self) -> Result<(), OnlyHere> {
        self.check_doubt()?;
        if self.sections.len() > SECTIONS_MAX {
            return Err(only_here("its report has too many sections"));
        }
        for path in self.refused.iter().map(Path::new) {
            if is_writable(path, true) || is_writable(path, false) {
                return Err(only_here(format!(
                    "it tried to change {}",
                    printable(&path.to_string_lossy())
                )));
            }
        }
        Ok(())
    }
}

/// Use that a command made of a path.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub enum Use {
    /// It looked whether something is there, or at its metadata.
    Exists,
    /// It read a file, if there was one.
    Read,
    /// It listed a directory.
    Listed,
    /// It created or replaced a file, whatever was there.
    Written,
    /// It read a file, and then changed or removed it.
    Changed,
}

/// Paths that a command used.
pub type Footprint = BTreeMap<PathBuf, Use>;

/// Files that a command will probably use.
#[derive(Clone, Debug, Default)]
pub struct Prediction {
    /// Files that it has in common with other commands. They are prepared once.
    pub common: Arc<Footprint>,
    /// Other files.
    pub own: Footprint,
    /// True if the command cannot ask for more, because this machine may be off.
    pub is_final: bool,
}

/// Outputs of the thunk of a command.
#[derive(Clone, Debug)]
pub struct RemoteResult {
    /// The directory with the report.
    pub report: OutputObject,
    /// Standard output and standard error.
    pub streams: [ValueName; 2],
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
    /// Number of queries that were answered.
    pub queries: u32,
    /// Reason why a query was refused.
    pub refusal: Option<OnlyHere>,
    store: Store,
    key: Digest,
    /// The command as this machine would run it.
    source: (RecordedCommand, RecordOptions),
    sharing: Sharing,
    /// Paths that such commands have changed before.
    writable: BTreeSet<PathBuf>,
    /// Paths that nearly every command uses. The first answer describes them.
    usual: Footprint,
    is_test: bool,
    /// Its encoded variables, and their names.
    environment: Vec<u8>,
    variables: Vec<OsString>,
    /// Files that it has in common with other commands, and the others whose contents it has received.
    common: Arc<plan::Common>,
    files: BTreeSet<OsString>,
}

impl RemoteCommand {
    /// Returns its encoded variables, for which its sandbox asks.
    pub fn environment(&self) -> &[u8] {
        &self.environment
    }

    /// Returns the names of the variables that travel with it.
    pub fn variables(&self) -> impl Iterator<Item = &OsString> {
        self.variables.iter()
    }

    /// Returns the paths of the files whose contents were sent ahead, or on request.
    pub fn files(&self) -> impl Iterator<Item = &OsString> {
        self.common.view.contents.keys().chain(&self.files)
    }

    /// Returns the result in a reduction of its thunk.
    pub fn result(&self, reduction: &Reduction) -> Option<RemoteResult> {
        Some(RemoteResult {
            report: reduction.outputs.get(&self.tag)?.clone(),
            streams: [reduction.stdout, reduction.stderr],
        })
    }

    /// Answers a query of the command's sandbox. After one refusal, it refuses all.
    pub fn answer(&mut self, query: &[u8]) -> Vec<u8> {
        if EnvironmentQuery::decode(query).is_ok() {
            return self.environment.clone();
        }
        self.queries = self.queries.saturating_add(1);
        let answer =
            self.refusal.clone().map_or_else(|| Query::decode(query).map_err(only_here), Err);
        let answer = answer.and_then(|query| {
            Describer::answer(&self.store, &self.sharing, &query, &std::mem::take(&mut self.usual))
        });
        self.files.extend(answer.iter().flat_map(|it| it.view.contents.keys().cloned()));
        answer.and_then(|answer| answer.encode().map_err(only_here)).unwrap_or_else(|reason| {
            self.refusal = Some(reason);
            Vec::new()
        })
    }
}

/// Checks the changes that another member reports, and drops those of Python's caches that this machine does not
/// accept. Earlier runs have changed the paths in `writable`.
pub(crate) fn check_changes(
    changes: Changes,
    sharing: &Sharing,
    writable: &BTreeSet<PathBuf>,
    is_test: bool,
) -> Result<Changes, OnlyHere> {
    let mut accepted = Changes::new();
    for (path, mut change) in changes {
        let place = Path::new(&path);
        let is_new = place.symlink_metadata().is_err();
        let is_safe =
            !matches!(&change, Change::Link(target, _) if !sharing.may_link(place, target));
        let is_expected = writable.contains(place)
            || is_new && place.ancestors().any(|above| writable.contains(above))
            || !is_test && sharing.may_change(place);
        if is_expected && is_safe && is_direct(place, &change, &accepted) && change.adopt() {
            accepted.insert(path, change);
        } else if !system::is_python_cache(place) {
            return Err(only_here(format!(
                "it changed {}, which other members may not change in this way",
                printable(&path.to_string_lossy())
            )));
        }
    }
    Ok(accepted)
}

/// Returns the words of a thunk's command, without those that only concern the recorder.
pub fn command_of(thunk: &Thunk) -> &[String] {
    let words = &thunk.spec().function.arguments[..];
    let recorder = format!("{PROGRAM}/{}", installation::NAME);
    &words[words.iter().position(|word| *word == recorder).map_or(0, |at| at + 1)..]
}

/// Returns the [`occurrence`](super::RecordOptions::occurrence) of a thunk's command.
pub fn occurrence_of(thunk: &Thunk) -> u64 {
    thunk.spec().function.environment.get(OCCURRENCE).and_then(|it| it.parse().ok()).unwrap_or(0)
}

impl Recorder {
    /// Returns the exit status in the report of a submitted command, or the reason why the command has not done its
    /// work. `submitted` is the time of the submission, if it came from this machine.
    pub fn code_in(
        &self,
        report: &OutputObject,
        submitted: Option<SystemTime>,
    ) -> Result<u8, OnlyHere> {
        let report = self.report(report)?;
        match submitted {
            Some(time) => report.check_completion().and_then(|()| report.check_absences(time))?,
            None => report.check_doubt()?,
        }
        Ok(RecordedEnd::of(ExitStatus::from_raw(report.status)).code)
    }

    /// Returns true if a result comes from the memo, and depends on files that its thunk does not name.
    pub fn has_other_answers(&self, command: &RemoteCommand, result: &RemoteResult) -> bool {
        command.queries == 0 && self.report(&result.report).is_ok_and(|it| it.queries > 0)
    }

    /// Makes the changes of a command that ran elsewhere, perhaps earlier, and remembers its result. Changes nothing
    /// if the command would have done something else on this machine.
    pub fn adopt(
        &self,
        command: &RemoteCommand,
        result: &RemoteResult,
        is_reused: bool,
    ) -> Result<Result<RecordedEnd, OnlyHere>, BuildError> {
        let streams = result.streams.map(|name| name.digest());
        if streams.iter().any(|stream| stream.length > limits::STREAM_BYTES) {
            return Ok(Err(only_here(TOO_LONG)));
        }
        let report = self.report(&result.report);
        // Otherwise, two commands could both find a file unchanged, and then both change it.
        static ADOPTING: Mutex<()> = Mutex::new(());
        let _alone = ADOPTING.lock();
        let (seen, report) = match report.and_then(|report| self.check(command, report)) {
            Ok(checked) => checked,
            Err(reason) => return Ok(Err(reason)),
        };
        let output = Some(self.output(streams)?);
        let remote_time = Duration::from_millis(report.time_ms.into());
        let mut paths = report.sections.iter().take(1).flat_map(|first| &first.paths);
        let usage = paths.find_map(|path| decode_usage(path.as_encoded_bytes()));
        let usage = usage.unwrap_or(Usage { wall_time: remote_time.into(), ..Usage::default() });
        if command.is_test {
            let inputs = Inputs::of_sections(&self.store, &seen, report.sections)?;
            let end = RecordedEnd::of(ExitStatus::from_raw(report.status));
            return Ok(Ok(RecordedEnd { output, inputs, remote_time, usage, ..end }));
        }
        let manifest =
            Manifest::new(&self.store, seen, report.changes, streams, (None, 0))?.with_usage(usage);
        if let Err(error) = changes::repeat(&manifest.changes, &self.store, self.host.as_deref()) {
            // The command itself shows why.
            return Ok(Err(only_here(error)));
        }
        // The recorder of release 0.1.0, which may have run a submitted job, did not look for chance.
        let section = report.sections.into_iter().next();
        if section.as_ref().is_some_and(|section| section.doubt.is_none()) {
            let (source, options) = &command.source;
            self.keep(&self.lookup(source, command.key, *options), &manifest)?;
        }
        let footprint = Some(manifest.footprint(&self.store));
        Ok(Ok(RecordedEnd {
            is_reused,
            doubt: section.and_then(|section| section.doubt),
            queries: command.queries,
            remote_time,
            usage,
            output,
            footprint,
            ..RecordedEnd::default()
        }))
    }

    /// Compares a report with this machine. Returns the observations that the command would have made here.
    fn check(
        &self,
        command: &RemoteCommand,
        mut report: Report,
    ) -> Result<(BTreeMap<PathBuf, Observation>, Report), OnlyHere> {
        command.refusal.clone().map_or_else(|| report.check_completion(), Err)?;
        for section in &mut report.sections {
            section.doubt = section.doubt.as_deref().map(printable);
        }
        report.changes =
            check_changes(report.changes, &command.sharing, &command.writable, command.is_test)?;
        let is_fresh = command.queries > 0 || report.queries == 0;
        let mut seen = BTreeMap::new();
        for (name, observation) in std::mem::take(&mut report.seen) {
            let path = PathBuf::from(&name);
            // Other commands add files to a directory, and to caches. A run here could have seen the old state too.
            let may_differ = is_fresh
                && !report.changes.contains_key(&name)
                && (observation.is_of_changed_directory(&path) || system::is_python_cache(&path));
            let here = observation.here(&path, &self.store).or(may_differ.then_some(observation));
            let changed = || {
                only_here(format!(
                    "{} has changed, or was not sent",
                    printable(&name.to_string_lossy())
                ))
            };
            seen.insert(path, here.ok_or_else(changed)?);
        }
        Ok((seen, report))
    }

    fn report(&self, output: &OutputObject) -> Result<Report, OnlyHere> {
        Report::read(&self.store, output)
    }
}

/// Returns true if a change affects only its path: no `..` and no link leads elsewhere, now or after the `earlier`
/// changes. Its directory must not pass on a group, which that of the sandbox did not.
fn is_direct(place: &Path, change: &Change, earlier: &Changes) -> bool {
    let steps = steps(place);
    let plain = steps.iter().rev().fold(PathBuf::from("/"), |path, step| path.join(step));
    let is_link = |at: &Path| {
        at.is_symlink() || matches!(earlier.get(at.as_os_str()), Some(Change::Link(..)))
    };
    let is_directory = matches!(change, Change::Directory(_));
    plain.as_os_str() == place.as_os_str()
        && steps.iter().all(|step| step != "..")
        && !place.ancestors().skip(usize::from(!is_directory)).any(is_link)
        && !(is_directory && place.is_file())
        && place.parent().and_then(Status::at).is_none_or(|parent| parent.mode & libc::S_ISGID == 0)
}

#[cfg(test)]
mod released_tests;
#[cfg(test)]
mod tests;
