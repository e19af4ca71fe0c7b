//! Runs a command and remembers its result, or repeats an earlier one.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::io::{self, Seek, Write};
use std::os::fd::BorrowedFd;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::sync::Arc;
use std::time::SystemTime;

use mesh_protocol::disclosure::Rule;
use mesh_protocol::limits;
use mesh_protocol::name::Digest;
use mesh_protocol::thunk::{OutputObject, Usage};
use mesh_store::privacy::{Inquiry, Owners};
use mesh_store::{BuildError, Store};
use parking_lot::Mutex;
use tempfile::SpooledTempFile;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::model::command::RecordedCommand;
use crate::model::fact::Fact;
use crate::model::footprint::{Footprint, Use};
use crate::model::manifest::Manifest;
use crate::model::nondeterminism::Nondeterminism;
use crate::model::observation::Observation;
use crate::model::only_here::OnlyHere;
use crate::model::report::Report;
use crate::model::uncacheable::Uncacheable;
use crate::model::unshared::{Unshareable, Unshared};
use crate::observe::changes::collect_changes;
use crate::observe::flows::{Flows, mark_unwatched, takes_marks};
use crate::observe::host::{Host, input_of};
use crate::observe::options::{RecordOptions, RecordingPlan, Role};
use crate::observe::output::{Kept, print};
use crate::observe::probe::Probe;
use crate::observe::recording::{Recording, why_not_kept};
use crate::observe::secrets::mark_copies;
use crate::observe::trace::Trace;
use crate::observe::waiting::{Exit, run_until};
use crate::os::child::Signals;
use crate::os::descriptors::{Input, foreign_descriptors, uncacheable_by_streams};
use crate::remote::command::{RemoteCommand, RemoteResult};
use crate::replay::changes::repeat_changes;
use crate::replay::declarations::Declarations;
use crate::replay::end::RecordedEnd;
use crate::replay::inputs::Inputs;
use crate::replay::key::Keys;
use crate::replay::maker::{Assessment, Maker, Source};
use crate::replay::memo::Manifests;
use crate::team::commands::SharedCommand;
use crate::team::exchange::Exchange;
use crate::team::results::Team;
use crate::trust::changes::check_changes;
use crate::trust::sharing::Sharing;
use crate::workspace::Workspace;

/// Maximum number of open files from the caller whose use can be watched.
const FOREIGN_MAX: usize = 100;

/// First exit status by which timeout(1) and shells report that a program did not end by itself.
const NOT_ITS_OWN: u8 = 124;

/// Runs commands on this machine, and repeats the results that they would have again.
#[derive(Clone, Debug)]
pub struct Recorder {
    store: Store,
    manifests: Manifests,
    /// Directory of mesh, which has the probe.
    home: PathBuf,

    /// True once all commands have to end.
    is_stopped: Arc<watch::Sender<bool>>,
    host: Option<Arc<dyn Host>>,
    team: Option<Arc<Team>>,
    /// Set if its commands are actions.
    workspace: Option<Arc<Workspace>>,
    /// The results that commands have had until their user made them run again, by their keys.
    replaced: Arc<Mutex<BTreeMap<Digest, Manifest>>>,
}

/// A command with the keys of its results.
struct Lookup<'a> {
    command: &'a RecordedCommand,
    keys: Keys,
    options: RecordOptions,
    /// Its form for the team, or the reason why it has none. Not set without a team.
    shared: Option<Result<SharedCommand<'a>, Unshareable>>,
}

impl Lookup<'_> {
    fn shared(&self) -> Option<&SharedCommand<'_>> {
        self.shared.as_ref()?.as_ref().ok()
    }

    fn declarations(&self) -> Declarations<'_> {
        // A build watches only the tools that mesh knows, and those that the user has named.
        let is_hosted = matches!(self.options.role, Role::Hosted(_));
        let has_command = self.options.is_repeatable || is_hosted;
        Declarations { has_command, programs: &self.command.repeatable }
    }
}

impl Recorder {
    /// Creates a recorder. `home` is where mesh keeps its files.
    pub fn new(store: Store, home: &Path) -> Self {
        Self {
            store,
            manifests: Manifests::new(home),
            home: home.to_owned(),
            is_stopped: Arc::default(),
            host: None,
            team: None,
            workspace: None,
            replaced: Arc::default(),
        }
    }

    /// Returns a recorder that shares results through `exchange`, if the rule has a team and allows it.
    pub fn sharing(self, rule: &Arc<Rule>, exchange: Box<dyn Exchange>) -> Self {
        Self { team: Team::of(&self.store, rule, exchange).map(Arc::new), ..self }
    }

    /// Returns a recorder for the actions of a workspace.
    pub fn for_actions(self, workspace: Arc<Workspace>) -> Self {
        Self { workspace: Some(workspace), ..self }
    }

    /// Stores the thunk of a command, if that is an action.
    pub fn plan_action(
        &self,
        command: &RecordedCommand,
    ) -> Option<Result<RemoteCommand, OnlyHere>> {
        let (workspace, action) = self.workspace.as_ref().zip(command.action.as_ref())?;
        Some(workspace.planner().and_then(|it| it.plan(action, command)))
    }

    /// Returns the team with which it shares results.
    pub fn team(&self) -> Option<&Arc<Team>> {
        self.team.as_ref()
    }

    /// Returns the [state](mesh_store::Trust::state) of the trust in other members.
    pub fn trust(&self) -> Digest {
        self.team
            .as_ref()
            .map_or_else(|| self.store.trust().state(&Default::default()), |it| it.trust())
    }

    fn lookup<'a>(
        &'a self,
        command: &'a RecordedCommand,
        keys: Keys,
        options: RecordOptions,
    ) -> Lookup<'a> {
        let team = self.team.as_ref().filter(|_| !options.is_test());
        let shared = team.map(|team| {
            let owners = self.host.as_ref().map_or_default(|it| it.owners());
            self.store.privacy().inquiry().check(&owners, false).map_err(Unshareable::of_error)?;
            SharedCommand::new(team, command, &options.plan(&self.store), self.input())
        });
        Lookup { command, keys, options, shared }
    }

    fn owners(&self, inquiry: &mut Inquiry, command: &RecordedCommand) -> Owners {
        let mut owners = command.owners(inquiry);
        self.host.iter().for_each(|host| _ = owners.add(&host.owners()));
        owners
    }

    /// Passes the owners of what a command has read to its files, before they are written without a run.
    fn pass_owners(&self, command: &RecordedCommand, manifest: &Manifest) {
        let mut inquiry = self.store.privacy().inquiry();
        if self.host.is_none() {
            command.name_files(&mut inquiry);
        }
        let mut owners = self.owners(&mut inquiry, command);
        let all = manifest.all_observed(&self.store);
        for (path, seen) in &all.as_ref().unwrap_or(&manifest.observed).seen {
            if seen.use_made() == Use::Read || matches!(seen, Observation::Link(_)) {
                owners.add(&inquiry.of_path(path.as_ref()));
            }
        }
        let owners = inquiry.restricted(owners);
        self.store.privacy().note_use(&owners);
        let files = manifest
            .changes
            .iter()
            .filter(|(path, change)| change.content().is_some() && takes_marks(path.as_ref()));
        files.for_each(|(path, _)| inquiry.mark(path.as_ref(), &owners));
    }

    /// Returns a recorder for one call of a build, which can be stopped by itself.
    pub fn within(&self, host: Arc<dyn Host>) -> Self {
        Self { host: Some(host), is_stopped: Arc::default(), ..self.clone() }
    }

    fn input(&self) -> BorrowedFd<'_> {
        input_of(self.host.as_deref())
    }

    /// Ends all commands that run.
    pub fn stop_all(&self) {
        self.is_stopped.send_replace(true);
    }

    /// Runs a command, or repeats its result.
    pub async fn run(
        &self,
        command: RecordedCommand,
        options: RecordOptions,
    ) -> Result<RecordedEnd, BuildError> {
        let plan = options.plan(&self.store);
        let RecordingPlan { input, is_many, is_test, .. } = plan;
        let mut foreign = if is_test { Vec::new() } else { foreign_descriptors() };
        let lookup = self.lookup(&command, command.keys(&plan, &foreign)?, options);
        let mut uncacheable = if is_many { None } else { uncacheable_by_streams() };
        if command.directory.is_relative() {
            uncacheable = Some(Uncacheable::NoDirectory);
        }
        if uncacheable.is_none()
            && let Some(end) = self.recall(&lookup, options)?
        {
            return Ok(end);
        }
        let is_watched = plan.is_watched && mesh_watch::is_available();
        if options.has_network {
            uncacheable = Some(Uncacheable::Network);
        } else if options.is_unwatched {
            uncacheable = Some(Uncacheable::Interrupted);
        } else if !is_watched {
            uncacheable = Some(Uncacheable::AlreadyTraced);
        }
        if foreign.len() > FOREIGN_MAX {
            uncacheable = Some(Uncacheable::TooManyDescriptors);
            foreign.truncate(FOREIGN_MAX);
        }
        let (started, begin) = (SystemTime::now(), Instant::now());
        let plan = RecordingPlan { is_watched, ..plan };
        let is_probed = is_watched
            && !is_test
            && self.host.is_none()
            && Probe::suits(&command.words, &command.directory, &command.environment);
        // Without the probe, Python is a program like any other.
        let probe = is_probed.then(|| Probe::install(&self.home).ok()).flatten();
        let mut inquiry = self.store.privacy().inquiry();
        if self.host.is_none() && !is_test {
            command.name_files(&mut inquiry);
        }
        let mut owners = self.owners(&mut inquiry, &command);
        if !is_watched {
            owners = mark_unwatched(&mut inquiry, &command.directory, &command.words, owners);
        }
        let flows = Flows::new(self.store.privacy(), inquiry, owners);
        let signals = Signals::listen()?;
        let (recording, child) = Recording::start(
            &self.store,
            self.host.as_ref(),
            &command,
            (plan, probe, flows),
            foreign,
        )?;
        let stopped = self.is_stopped.subscribe();
        let Exit { status, was_signalled, cpu_time } =
            run_until(child, signals, options.timeout, plan, stopped).await?;
        let usage = Usage { wall_time: begin.elapsed().into(), cpu_time, ..Usage::default() };
        if was_signalled {
            uncacheable = Some(Uncacheable::Signalled);
        }
        let (trace, mut output) = recording.finish()?;
        let is_timed_out = was_signalled && options.timeout.is_some_and(|it| begin.elapsed() >= it);
        let is_disturbed = !was_signalled && trace.as_ref().is_ok_and(Trace::is_disturbed);
        let mut end = RecordedEnd { is_timed_out, is_disturbed, usage, ..RecordedEnd::of(status) };
        let is_result = end.code == 0 || options.remembers_failure && end.code < NOT_ITS_OWN;
        match (trace, uncacheable) {
            _ if !is_result && !is_test => {
                end.uncacheable = is_disturbed.then_some(Uncacheable::Interrupted)
            }
            (_, Some(reason)) | (Err(reason), _) => end.uncacheable = Some(reason),
            (Ok(mut trace), None) if is_test => {
                let sections = trace
                    .end_test(&command.directory, command.environment.get(OsStr::new("TMPDIR")));
                end.sections =
                    Inputs::of_sections(&self.store, &trace.files.observed(), &sections)?;
            }
            (Ok(trace), None) => {
                let input_end = matches!(input, Input::File(..))
                    .then(|| rustix::fs::tell(self.input()).ok())
                    .flatten();
                match self.remember(&lookup, trace, started, &mut output, input_end, &mut end) {
                    Ok(manifest) => {
                        end.footprint =
                            options.has_footprint.then(|| manifest.footprint(&self.store));
                    }
                    Err(reason) => end.uncacheable = Some(reason),
                }
            }
        }
        if !was_signalled {
            self.replace(&lookup, None)?;
        }
        end.output = (is_many && self.host.is_none())
            .then(|| output.map(|stream| stream.unwrap_or_default().0));
        Ok(end)
    }

    /// Returns the paths that a command, which is one of many, used when it last ran.
    pub fn last_footprint(
        &self,
        command: &RecordedCommand,
        options: RecordOptions,
    ) -> Option<Footprint> {
        let last = self
            .manifests
            .all(&self.store, command.key_of_many(&self.store, options).ok()?)
            .next()?;
        Some(last.footprint(&self.store))
    }

    /// Repeats the result of a command that is one of many, if it is known.
    pub fn repeat(
        &self,
        command: &RecordedCommand,
        options: RecordOptions,
    ) -> Result<Option<RecordedEnd>, BuildError> {
        let keys = command.keys_of_many(&self.store, options)?;
        self.recall(&self.lookup(command, keys, options), options)
    }

    fn recall(
        &self,
        lookup: &Lookup<'_>,
        options: RecordOptions,
    ) -> Result<Option<RecordedEnd>, BuildError> {
        if options.is_test() || options.has_network {
            return Ok(None);
        }
        self.follow_withdrawal(lookup)?;
        let found = self.manifests.find(&self.store, lookup.keys, &lookup.command.environment);
        let found = found.filter(|manifest| manifest.code == 0 || options.remembers_failure);
        let is_known = found.is_some();
        let declarations = lookup.declarations();
        let found = found.filter(|it| declarations.reason(&it.observed.facts).is_ok());
        let of_team = || {
            // The runs of this machine count more.
            (!is_known).then_some(())?;
            let (mut manifest, member) = lookup.shared()?.fetch(declarations, || {
                self.manifests.changed_by(&self.store, lookup.keys.whole)
            })?;
            manifest.observed.facts.extend(declarations.has_command.then_some(Fact::Declared));
            self.manifests
                .adopt(&self.store, (lookup.keys.whole, self.trust()), &mut manifest)
                .ok()?;
            Some((manifest, Source::Team(member)))
        };
        let found = found.map(|manifest| (manifest, Source::Memo)).or_else(of_team);
        let Some((manifest, source)) = found else { return Ok(None) };
        if options.is_new {
            self.replaced.lock().insert(lookup.keys.whole, manifest);
            return Ok(None);
        }
        // From now on, a signal does not end this process in the middle of a file.
        let _signals = Signals::listen()?;
        self.pass_owners(lookup.command, &manifest);
        // If that is impossible, the command itself shows why.
        if repeat_changes(&manifest.changes, &self.store, self.host.as_deref()).is_err() {
            return Ok(None);
        }
        let files = manifest.changes.iter().filter(|(_, change)| change.content().is_some());
        mark_copies(&mut self.store.privacy().inquiry(), files.map(|(path, _)| Path::new(path)));
        // The files are there, whatever happens to the store.
        let _ = self.note_maker(lookup, &manifest, source);
        if let Some(end) = manifest.input_end {
            rustix::fs::seek(self.input(), rustix::fs::SeekFrom::Start(end))
                .map_err(|error| BuildError::io("standard input")(error.into()))?;
        }
        let output = self.print(&manifest, options.role != Role::Single)?;
        let footprint = options.has_footprint.then(|| manifest.footprint(&self.store));
        let code = manifest.code;
        Ok(Some(RecordedEnd {
            code,
            is_reused: true,
            usage: manifest.usage,
            output,
            footprint,
            ..RecordedEnd::default()
        }))
    }

    /// Removes the results of a command that a member has withdrawn, or that may be those of a revoked one.
    fn follow_withdrawal(&self, lookup: &Lookup<'_>) -> Result<(), BuildError> {
        self.manifests.follow_trust(&self.store, lookup.keys.whole, || self.trust())?;
        let at_s = lookup.shared().map_or(Ok(None), |it| it.key.withdrawn_at())?;
        self.manifests.follow_withdrawal(&self.store, lookup.keys.whole, at_s)
    }

    /// Withdraws the results of a command that its user has made run again, unless the new one agrees.
    fn replace(&self, lookup: &Lookup<'_>, new: Option<&Manifest>) -> Result<(), BuildError> {
        let old = self.replaced.lock().remove(&lookup.keys.whole);
        if old.is_some_and(|old| new.is_none_or(|it| !it.agrees_with(&old))) {
            self.manifests.forget(&self.store, lookup.keys.whole)?;
            lookup.shared().map_or(Ok(()), |it| it.key.withdraw())?;
            self.follow_withdrawal(lookup)?;
        }
        Ok(())
    }

    /// Stores the result of a command, or returns the reason why that is impossible. A nondeterministic result is only
    /// returned, and `end` gets that reason.
    fn remember(
        &self,
        lookup: &Lookup<'_>,
        mut trace: Trace,
        started: SystemTime,
        output: &mut [Option<Kept>; 2],
        input_end: Option<u64>,
        end: &mut RecordedEnd,
    ) -> Result<Manifest, Uncacheable> {
        // The command has done its work, whatever happens to the store.
        let failed = |error: BuildError| Uncacheable::Failed(error.to_string().into());
        trace.end();
        trace.files.require_cacheable()?;
        let [Some(stdout), Some(stderr)] = output else { return Err(why_not_kept()) };
        let observed = trace.files.observed();
        let changes = collect_changes(trace.files.own(), &observed.seen, &self.store, started)?;
        if let Some(reason) = trace.claims.uncacheable() {
            return Err(reason);
        }
        let put = |stream: &mut Kept| {
            stream.put(&self.store).map_err(failed)?.ok_or(Uncacheable::LongOutput)
        };
        let streams = [put(stdout)?, put(stderr)?];
        let mut manifest = Manifest::new(
            &self.store,
            observed,
            changes,
            streams,
            (input_end, end.code),
            end.usage,
        )
        .map_err(failed)?;
        self.keep(lookup, &mut manifest, trace.nondeterminism.finish(), end).map_err(failed)?;
        Ok(manifest)
    }

    /// Adds a new result to the memo, and shares it if it has a reason for reuse. `end` gets the reasons against either.
    fn keep(
        &self,
        lookup: &Lookup<'_>,
        manifest: &mut Manifest,
        nondeterminism: Option<Nondeterminism>,
        end: &mut RecordedEnd,
    ) -> Result<(), BuildError> {
        self.replace(lookup, Some(manifest))?;
        let mut is_shared = manifest.code == 0;
        let environment = &lookup.command.environment;
        Manifests::note_environment(&self.store, manifest, environment, lookup.keys.bare)?;
        let (declarations, facts) = (lookup.declarations(), &mut manifest.observed.facts);
        // This machine concludes these facts, whatever another member has reported.
        facts.retain(|fact| !matches!(fact, Fact::Steady | Fact::Declared));
        facts.extend(declarations.has_command.then_some(Fact::Declared));
        match nondeterminism {
            Some(_) if lookup.options.is_repeatable => is_shared = false,
            Some(source) => {
                end.uncacheable = Some(source.into());
                return Ok(());
            }
            None => {
                facts.insert(Fact::Steady);
                // A result without a reason for reuse still predicts the files of the next run.
                end.uncacheable = declarations.reason(facts).err();
                is_shared &= end.uncacheable.is_none();
            }
        }
        self.manifests.add(&self.store, lookup.keys.whole, manifest)?;
        let withheld = match lookup.shared.as_ref().filter(|_| is_shared) {
            Some(Ok(shared)) => shared.share(manifest).err(),
            Some(Err(reason)) => Some(reason.clone()),
            None => None,
        };
        let refusal = lookup.shared().and_then(SharedCommand::take_refusal);
        end.not_shared = withheld.map(Unshared::Unpublished).or(refusal);
        self.note_maker(
            lookup,
            manifest,
            Source::Ran(end.not_shared.as_ref().map(Unshared::to_string)),
        )
    }

    fn note_maker(
        &self,
        lookup: &Lookup<'_>,
        manifest: &Manifest,
        source: Source,
    ) -> Result<(), BuildError> {
        let shared = lookup.shared().map(|it| it.key.name);
        Maker::note(&self.store, lookup.command, lookup.keys.whole, shared, manifest, source)
    }

    /// Returns the last watched command that has made a file, whose path has no links.
    pub fn maker_of(&self, file: &Path) -> Option<Maker> {
        Maker::of(&self.store, file)
    }

    /// Compares the results of the command that has made a file, for a user who has named these repeatable programs.
    pub fn assessment(&self, maker: &Maker, file: &Path, repeatable: &[String]) -> Assessment {
        maker.assessment(&self.store, &self.manifests, file, repeatable)
    }

    /// Removes the results of a command, so that its next call runs, whatever other members know. Returns their number.
    pub fn forget(&self, maker: &Maker) -> Result<usize, BuildError> {
        maker.forget(&self.store, &self.manifests)
    }

    /// Returns the exit status in the report of a submitted command, or the reason why the command has not done its
    /// work. `submitted` is the time of the submission, if it came from this machine.
    pub fn code_in(
        &self,
        report: &OutputObject,
        submitted: Option<SystemTime>,
    ) -> Result<u8, OnlyHere> {
        let report = Report::read(&self.store, report)?;
        match submitted {
            Some(time) => report.check_completion().and_then(|()| report.check_absences(time))?,
            None => report.check_cacheable()?,
        }
        Ok(RecordedEnd::of(ExitStatus::from_raw(report.status)).code)
    }

    /// Checks that this machine would accept the changes in the report of a submitted command, which was expected to
    /// change the paths in `written`.
    pub fn check_changes_in(
        &self,
        report: &OutputObject,
        (command, is_test): (&RecordedCommand, bool),
        written: &[std::ffi::OsString],
    ) -> Result<(), OnlyHere> {
        let sharing = Sharing::new(&self.store, &command.directory, &[], Arc::default())
            .for_command(command, is_test);
        let writable = written.iter().map(PathBuf::from).collect();
        check_changes(Report::read(&self.store, report)?.changes, &sharing, &writable, is_test)
            .map(drop)
    }

    /// Returns the paths that a submitted command replaces unread or was expected to, each with its content if that is known.
    pub fn files_in(
        &self,
        report: Option<&OutputObject>,
        written: &[std::ffi::OsString],
    ) -> BTreeMap<PathBuf, Option<Digest>> {
        let report = report.and_then(|it| Report::read(&self.store, it).ok()).unwrap_or_default();
        let made = report.changes.iter().map(|(path, change)| (path, change.content()));
        let all = written.iter().map(|path| (path, None)).chain(made);
        let seen = &report.observed.seen;
        let all =
            all.filter(|(path, _)| seen.get(*path).is_none_or(|it| it.use_made() != Use::Read));
        let all = all.map(|(path, content)| (PathBuf::from(path), content));
        all.filter(|(path, _)| !crate::model::system::is_python_cache(path)).collect()
    }

    /// Returns true if a result comes from the memo, and depends on files that its thunk does not name.
    pub fn has_other_answers(&self, command: &RemoteCommand, result: &RemoteResult) -> bool {
        command.queries == 0
            && Report::read(&self.store, &result.report).is_ok_and(|it| it.queries > 0)
    }

    /// Makes the changes of a command that ran elsewhere, perhaps earlier, and remembers its result. Changes nothing
    /// if the command would have done something else on this machine.
    pub fn adopt(
        &self,
        command: &mut RemoteCommand,
        result: &RemoteResult,
        is_reused: bool,
    ) -> Result<Result<RecordedEnd, OnlyHere>, BuildError> {
        if let Some((workspace, action)) =
            self.workspace.as_ref().zip(command.source.0.action.clone())
        {
            return Ok(workspace.adopt(&action, command, result));
        }
        let streams = result.streams.map(|name| name.digest());
        if streams.iter().any(|stream| stream.length > limits::STREAM_BYTES) {
            return Ok(Err(Uncacheable::LongOutput.into()));
        }
        let report = Report::read(&self.store, &result.report);
        // Otherwise, two commands could both find a file unchanged, and then both change it.
        static ADOPTING: Mutex<()> = Mutex::new(());
        let _alone = ADOPTING.lock();
        let report = match report.and_then(|report| command.check(report)) {
            Ok(checked) => checked,
            Err(reason) => return Ok(Err(reason)),
        };
        let output = Some(self.output(streams)?);
        let remote_time = report.usage.wall_time.into();
        let usage = report.usage;
        let (source, options) = &command.source;
        if options.is_test() {
            let sections = Inputs::of_sections(&self.store, &report.observed, &report.sections)?;
            let end = RecordedEnd::of(ExitStatus::from_raw(report.status));
            return Ok(Ok(RecordedEnd { output, sections, remote_time, usage, ..end }));
        }
        let mut manifest =
            Manifest::new(&self.store, report.observed, report.changes, streams, (None, 0), usage)?;
        if let Some(file) =
            command.written_meanwhile(&manifest.changes).filter(|_| self.host.is_none())
        {
            let text =
                format!("{} has changed meanwhile, so mesh does not replace it", file.display());
            return Err(BuildError::new(mesh_store::ErrorKind::Data, text));
        }
        self.pass_owners(source, &manifest);
        if let Err(error) = repeat_changes(&manifest.changes, &self.store, self.host.as_deref()) {
            // The command itself shows why.
            return Ok(Err(OnlyHere::of_error(error)));
        }
        let mut end = RecordedEnd {
            is_reused,
            queries: command.queries,
            remote_time,
            usage,
            output,
            footprint: Some(manifest.footprint(&self.store)),
            ..RecordedEnd::default()
        };
        if let Some(section) = report.sections.into_iter().next() {
            let lookup = self.lookup(source, command.keys, *options);
            self.keep(&lookup, &mut manifest, section.nondeterminism, &mut end)?;
            Manifests::add_thunk(&self.store, command.keys.whole, command.name)?;
        }
        Ok(Ok(end))
    }

    /// Returns stored output in the form of that of a run.
    fn output(&self, [stdout, stderr]: [Digest; 2]) -> Result<[SpooledTempFile; 2], BuildError> {
        let kept = |name| {
            let (bytes, Kept(mut file)) =
                (self.store.read(name, limits::STREAM_BYTES)?, Kept::default());
            let written = file.write_all(&bytes).and_then(|()| file.rewind());
            written.map(|()| file).map_err(BuildError::io("a temporary file"))
        };
        Ok([kept(stdout)?, kept(stderr)?])
    }

    /// Prints the output of an earlier run, or returns it for a command that is one of many.
    fn print(
        &self,
        manifest: &Manifest,
        is_many: bool,
    ) -> Result<Option<[SpooledTempFile; 2]>, BuildError> {
        if is_many {
            return self.output([manifest.stdout, manifest.stderr]).map(Some);
        }
        let read = |name: Digest| self.store.read(name, limits::STREAM_BYTES);
        let [stdout, stderr] = [read(manifest.stdout)?, read(manifest.stderr)?];
        print(&mut io::stdout(), &stdout).map_err(BuildError::io("standard output"))?;
        print(&mut io::stderr(), &stderr).map_err(BuildError::io("standard error"))?;
        Ok(None)
    }
}
