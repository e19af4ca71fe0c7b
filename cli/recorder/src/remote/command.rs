//! A command as a thunk for other members: it answers the queries of its sandbox, and checks its report.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use mesh_protocol::codec::Message;
use mesh_protocol::name::{Tag, ThunkName, ValueName};
use mesh_protocol::thunk::{OutputObject, Reduction, Thunk};
use mesh_sandbox::query::EnvironmentQuery;
use mesh_store::Store;
use mesh_store::privacy::Cleared;

use super::describe::Describer;
use super::prediction::Common;
use super::secrets::LeftBehind;
use super::trees::Trees;
use super::view::Query;
use crate::model::change::{Change, Changes};
use crate::model::command::RecordedCommand;
use crate::model::footprint::Footprint;
use crate::model::only_here::OnlyHere;
use crate::model::report::Report;
use crate::model::system;
use crate::observe::options::RecordOptions;
use crate::replay::key::Keys;
use crate::trust::changes::check_changes;
use crate::trust::sharing::Sharing;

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
    /// Proof that it may leave. Its view has one for each file.
    pub cleared: Cleared,
    /// The thunk.
    pub thunk: Arc<Thunk>,
    /// Tag of the output that has the report.
    pub tag: Tag,
    /// Number of queries that were answered.
    pub queries: u32,
    /// Reason why a query was refused.
    pub refusal: Option<OnlyHere>,
    /// True if this process runs it, so that its report is trusted.
    pub stays_here: bool,
    pub(super) store: Store,
    pub(crate) keys: Keys,
    /// The command as this machine would run it.
    pub(crate) source: (RecordedCommand, RecordOptions),
    pub(super) sharing: Sharing,
    /// Paths that such commands have changed before.
    pub(super) writable: BTreeSet<PathBuf>,
    /// Paths that nearly every command uses. The first answer describes them.
    pub(super) usual: Footprint,
    pub(super) is_test: bool,
    /// Its encoded variables, and their names.
    pub(super) environment: Vec<u8>,
    pub(super) variables: Vec<OsString>,
    pub(super) left_behind: LeftBehind,
    /// Files that it has in common with other commands, and the others whose contents it has received.
    pub(super) common: Arc<Common>,
    pub(super) files: BTreeSet<OsString>,
    /// Time at which a run on this machine would have begun.
    pub(super) planned: SystemTime,
    /// Set for an action.
    pub(super) trees: Option<Trees>,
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
        let answer = self
            .refusal
            .clone()
            .map_or_else(|| Query::decode(query).map_err(OnlyHere::of_error), Err);
        let answer = answer.and_then(|query| match &mut self.trees {
            Some(trees) if trees.cover(query.path.as_ref()) => trees.answer(&query),
            _ => Describer::answer(
                &self.store,
                &self.sharing,
                &query,
                &std::mem::take(&mut self.usual),
            ),
        });
        self.files.extend(answer.iter().flat_map(|it| it.view.contents.keys().cloned()));
        answer.and_then(|answer| answer.encode().map_err(OnlyHere::of_error)).unwrap_or_else(
            |reason| {
                self.refusal = Some(reason);
                Vec::new()
            },
        )
    }

    /// Compares a report with this machine. Returns it with the observations that the command would have made here.
    pub(crate) fn check(&self, mut report: Report) -> Result<Report, OnlyHere> {
        self.refusal.clone().map_or_else(|| report.check_completion(), Err)?;
        report.changes =
            check_changes(report.changes, &self.sharing, &self.writable, self.is_test)?;
        self.compare(&mut report)?;
        // After the comparison, so that only files are searched that this machine has.
        self.left_behind.check(&report.observed, self.is_test)?;
        Ok(report)
    }

    /// Returns a file that the command replaces, and that another program has written since it began. A run here might
    /// have come first, and a further run would overwrite the file too.
    pub(crate) fn written_meanwhile<'a>(&self, changes: &'a Changes) -> Option<&'a Path> {
        let planned = self.planned.duration_since(UNIX_EPOCH).unwrap_or_default();
        let planned = (planned.as_secs().cast_signed(), i64::from(planned.subsec_nanos()));
        let is_lost = |(file, change): &(&Path, &Change)| {
            file.symlink_metadata()
                .is_ok_and(|it| it.is_file() && (it.ctime(), it.ctime_nsec()) > planned)
                && !system::is_python_cache(file)
                && !self.store.privacy().has_written(file)
                && change.content().is_none_or(|new| {
                    !self.store.hash_file(file).is_ok_and(|it| it.name.digest() == new)
                })
        };
        changes.iter().map(|(path, change)| (Path::new(path), change)).find(is_lost).map(|it| it.0)
    }

    /// Replaces the observations of a report by those of this machine, if they are the same.
    pub(super) fn compare(&self, report: &mut Report) -> Result<(), OnlyHere> {
        let is_fresh = self.queries > 0 || report.queries == 0;
        for (name, observation) in &mut report.observed.seen {
            let path = Path::new(name);
            // Other commands add files to a directory, and to caches. A run here could have seen the old state too.
            let may_differ = is_fresh
                && !report.changes.contains_key(name)
                && (observation.is_of_changed_directory(path) || system::is_python_cache(path));
            match observation.here(path, &self.store) {
                Some(here) => *observation = here,
                None if may_differ => {}
                None => return Err(OnlyHere::OtherInput(path.into())),
            }
        }
        Ok(())
    }
}
