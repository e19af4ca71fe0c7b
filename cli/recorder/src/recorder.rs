//! Runs a command and remembers its result, or repeats an earlier one.

use std::ffi::OsStr;
use std::io::{self, Seek, Write};
use std::os::fd::BorrowedFd;
use std::path::Path;
use std::sync::Arc;
use std::time::SystemTime;

use mesh_protocol::disclosure::Rule;
use mesh_protocol::limits;
use mesh_protocol::name::Digest;
use mesh_protocol::thunk::Usage;
use mesh_store::Store;
use tempfile::SpooledTempFile;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::child::Signals;
use crate::descriptors::{Input, doubt_about_descriptors, foreign_descriptors};
use crate::end::Kept;
use crate::host::Host;
use crate::manifest::{Manifest, Manifests};
use crate::recording::{self, Recording, RecordingPlan};
use crate::team::{Exchange, SharedCommand, Team};
use crate::trace::Trace;
use crate::waiting::{Exit, run_until};
use crate::{
    BuildError, Footprint, Inputs, RecordOptions, RecordedCommand, RecordedEnd, Role, Source,
    changes,
};

/// Reason why a result is not remembered.
pub(crate) const LEFT_RUNNING: &str = "it left programs running";

/// Maximum number of open files from the caller whose use can be watched.
const FOREIGN_MAX: usize = 100;

/// First exit status by which timeout(1) and shells report that a program did not end by itself.
const NOT_ITS_OWN: u8 = 124;

/// Reason why a result is not remembered.
pub(crate) const TOO_LONG: &str = "it printed more than mesh keeps";

/// Reason why a result is not remembered.
pub(crate) const INTERRUPTED: &str = "a signal may have interrupted one of its system calls";

/// Runs commands on this machine, and repeats the results that they would have again.
#[derive(Clone, Debug)]
pub struct Recorder {
    pub(crate) store: Store,
    pub(crate) manifests: Manifests,
    /// True once all commands have to end.
    is_stopped: Arc<watch::Sender<bool>>,
    pub(crate) host: Option<Arc<dyn Host>>,
    team: Option<Arc<Team>>,
}

/// A command with the keys of its results.
pub(crate) struct Lookup<'a> {
    pub(crate) command: &'a RecordedCommand,
    pub(crate) key: Digest,
    /// Its form for the team, or the reason why it has none. Not set without a team.
    pub(crate) shared: Option<Result<SharedCommand<'a>, String>>,
}

impl Lookup<'_> {
    pub(crate) fn shared(&self) -> Option<&SharedCommand<'_>> {
        self.shared.as_ref()?.as_ref().ok()
    }
}

impl Recorder {
    /// Creates a recorder. `home` is where mesh keeps its files.
    pub fn new(store: Store, home: &Path) -> Self {
        Self {
            store,
            manifests: Manifests::new(home),
            is_stopped: Arc::default(),
            host: None,
            team: None,
        }
    }

    /// Returns a recorder that shares results through `exchange`, if the rule has a team and allows it.
    pub fn sharing(self, rule: &Arc<Rule>, exchange: Box<dyn Exchange>) -> Self {
        Self { team: Team::of(&self.store, rule, exchange).map(Arc::new), ..self }
    }

    /// Returns the team with which it shares results.
    pub fn team(&self) -> Option<&Arc<Team>> {
        self.team.as_ref()
    }

    pub(crate) fn lookup<'a>(
        &'a self,
        command: &'a RecordedCommand,
        key: Digest,
        options: RecordOptions,
    ) -> Lookup<'a> {
        let team = self.team.as_ref().filter(|_| !options.is_test());
        let shared =
            team.map(|team| team.command(command, &options.plan(&self.store), self.input()));
        Lookup { command, key, shared }
    }

    /// Returns a recorder for one call of a build, which can be stopped by itself.
    pub fn within(&self, host: Arc<dyn Host>) -> Self {
        Self { host: Some(host), is_stopped: Arc::default(), ..self.clone() }
    }

    pub(crate) fn input(&self) -> BorrowedFd<'_> {
        self.host.as_ref().map_or(rustix::stdio::stdin(), |host| host.input())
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
        // ssh needs its agent.
        let command = if options.has_network {
            command
        } else {
            command.without_dropped_variables(options.is_test())
        };
        let plan = options.plan(&self.store);
        let RecordingPlan { input, is_many, is_test, .. } = plan;
        let mut foreign = if is_test { Vec::new() } else { foreign_descriptors() };
        let lookup = self.lookup(&command, command.key(&plan, &foreign)?, options);
        let mut doubt = if is_many { None } else { doubt_about_descriptors() };
        if command.directory.is_relative() {
            doubt = Some("its working directory was removed");
        }
        if doubt.is_none()
            && let Some(end) = self.recall(&lookup, options)?
        {
            return Ok(end);
        }
        let is_watched = plan.is_watched && mesh_watch::is_available();
        if options.has_network {
            doubt = Some("it may use the network (--network)");
        } else if options.is_unwatched {
            doubt = Some(INTERRUPTED);
        } else if !is_watched {
            doubt = Some("another program already follows its system calls");
        }
        if foreign.len() > FOREIGN_MAX {
            doubt = Some("its caller has left too many files open");
            foreign.truncate(FOREIGN_MAX);
        }
        let (started, begin) = (SystemTime::now(), Instant::now());
        let plan = RecordingPlan { is_watched, ..plan };
        let signals = Signals::listen()?;
        let (recording, child) = Recording::start(self, &command, plan, foreign)?;
        let stopped = self.is_stopped.subscribe();
        let Exit { status, was_signalled, cpu_time } =
            run_until(child, signals, options.timeout, plan, stopped).await?;
        let usage = Usage { wall_time: begin.elapsed().into(), cpu_time, ..Usage::default() };
        if was_signalled {
            doubt = Some("it received a signal");
        }
        let (trace, mut output) = recording.finish()?;
        let is_timed_out = was_signalled && options.timeout.is_some_and(|it| begin.elapsed() >= it);
        let is_disturbed = !was_signalled && trace.as_ref().is_ok_and(|it| it.is_disturbed);
        let mut end = RecordedEnd { is_timed_out, is_disturbed, usage, ..RecordedEnd::of(status) };
        let is_result = end.code == 0 || options.remembers_failure && end.code < NOT_ITS_OWN;
        match (trace, doubt) {
            _ if !is_result && !is_test => end.doubt = is_disturbed.then(|| INTERRUPTED.to_owned()),
            (_, Some(doubt)) => end.doubt = Some(doubt.to_owned()),
            (Err(doubt), _) => end.doubt = Some(doubt),
            (Ok(mut trace), None) if is_test => {
                let sections = trace
                    .end_test(&command.directory, command.environment.get(OsStr::new("TMPDIR")));
                end.inputs = Inputs::of_sections(&self.store, &trace.seen, sections)?;
            }
            (Ok(trace), None) => {
                let input_end = matches!(input, Input::File(..))
                    .then(|| rustix::fs::tell(self.input()).ok())
                    .flatten();
                // The command has done its work, whatever happens to the store.
                let remembered =
                    self.remember(&lookup, trace, started, &mut output, input_end, &mut end);
                match remembered.unwrap_or_else(|error| Err(error.to_string())) {
                    Ok(manifest) => {
                        end.footprint =
                            options.has_footprint.then(|| manifest.footprint(&self.store));
                    }
                    Err(doubt) => end.doubt = Some(doubt),
                }
            }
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
        let key = command.key_of_many(&self.store, options)?;
        let command = command.clone().without_dropped_variables(options.is_test());
        self.recall(&self.lookup(&command, key, options), options)
    }

    fn recall(
        &self,
        lookup: &Lookup<'_>,
        options: RecordOptions,
    ) -> Result<Option<RecordedEnd>, BuildError> {
        if options.is_new || options.is_test() || options.has_network {
            return Ok(None);
        }
        let found = self.manifests.find(&self.store, lookup.key);
        let found = found.filter(|manifest| manifest.code == 0 || options.remembers_failure);
        let of_team = || {
            let (manifest, member) = lookup.shared()?.fetch(|| self.changed_by(lookup.key))?;
            self.manifests.add(&self.store, lookup.key, &manifest).ok()?;
            Some((manifest, Source::Team(member)))
        };
        let found = found.map(|manifest| (manifest, Source::Memo)).or_else(of_team);
        let Some((manifest, source)) = found else { return Ok(None) };
        // From now on, a signal does not end this process in the middle of a file.
        let _signals = Signals::listen()?;
        // If that is impossible, the command itself shows why.
        if changes::repeat(&manifest.changes, &self.store, self.host.as_deref()).is_err() {
            return Ok(None);
        }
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
            usage: manifest.usage(),
            output,
            footprint,
            ..RecordedEnd::default()
        }))
    }

    /// Stores the result of a command, or returns the reason why that is impossible. A result that depends on chance is
    /// only returned, and `end` gets that reason.
    fn remember(
        &self,
        lookup: &Lookup<'_>,
        mut trace: Trace,
        started: SystemTime,
        output: &mut [Option<Kept>; 2],
        input_end: Option<u64>,
        end: &mut RecordedEnd,
    ) -> Result<Result<Manifest, String>, BuildError> {
        trace.check();
        if let Some(doubt) = trace.doubt {
            return Ok(Err(doubt));
        }
        let [Some(stdout), Some(stderr)] = output else {
            return Ok(Err(recording::why_not_kept().to_owned()));
        };
        let changes = match changes::collect(&trace, &self.store, started) {
            Ok(changes) => changes,
            Err(doubt) => return Ok(Err(doubt)),
        };
        if let Some(doubt) = trace.claims.doubt() {
            return Ok(Err(doubt));
        }
        let streams = [stdout.put(&self.store)?, stderr.put(&self.store)?];
        let [Some(stdout), Some(stderr)] = streams else { return Ok(Err(TOO_LONG.to_owned())) };
        let streams = [stdout, stderr];
        let manifest =
            Manifest::new(&self.store, trace.seen, changes, streams, (input_end, end.code))?
                .with_usage(end.usage);
        end.doubt = trace.chance.finish();
        if end.doubt.is_none() {
            end.unshared = self.keep(lookup, &manifest)?;
        }
        Ok(Ok(manifest))
    }

    /// Adds a new result to the memo, and shares it. Returns the sentence for [`RecordedEnd::unshared`].
    pub(crate) fn keep(
        &self,
        lookup: &Lookup<'_>,
        manifest: &Manifest,
    ) -> Result<Option<String>, BuildError> {
        self.manifests.add(&self.store, lookup.key, manifest)?;
        let shared = lookup.shared.as_ref().filter(|_| manifest.code == 0);
        let withheld = shared.and_then(|it| {
            it.as_ref().map_or_else(|why| Some(why.clone()), |it| it.share(manifest).err())
        });
        let refusal = lookup.shared().and_then(SharedCommand::take_refusal);
        let unshared =
            withheld.map(|reason| format!("its result is not shared: {reason}")).or(refusal);
        self.note_maker(lookup, manifest, Source::Ran(unshared.clone()))?;
        Ok(unshared)
    }

    /// Returns stored output in the form of that of a run.
    pub(crate) fn output(
        &self,
        [stdout, stderr]: [Digest; 2],
    ) -> Result<[SpooledTempFile; 2], BuildError> {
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

pub(crate) fn print(stream: &mut impl Write, bytes: &[u8]) -> io::Result<()> {
    stream.write_all(bytes).and_then(|()| stream.flush())
}
