//! Runs a command and remembers its result, or repeats an earlier one.

use std::ffi::OsStr;
use std::io::{self, Seek, Write};
use std::os::fd::BorrowedFd;
use std::path::Path;
use std::sync::Arc;
use std::time::SystemTime;

use mesh_protocol::limits;
use mesh_protocol::name::Digest;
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
use crate::trace::Trace;
use crate::waiting::run_until;
use crate::{
    BuildError, Footprint, Inputs, RecordOptions, RecordedCommand, RecordedEnd, Role, changes,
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
}

impl Recorder {
    /// Creates a recorder. `home` is where mesh keeps its files.
    pub fn new(store: Store, home: &Path) -> Self {
        Self { store, manifests: Manifests::new(home), is_stopped: Arc::default(), host: None }
    }

    /// Returns a recorder for one call of a build.
    pub fn within(self, host: Arc<dyn Host>) -> Self {
        Self { host: Some(host), ..self }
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
        let key = command.key(&plan, &foreign)?;
        let mut doubt = if is_many { None } else { doubt_about_descriptors() };
        if command.directory.is_relative() {
            doubt = Some("its working directory was removed");
        }
        if doubt.is_none()
            && let Some(end) = self.recall(key, options)?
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
        let (status, was_signalled) =
            run_until(child, signals, options.timeout, plan, stopped).await?;
        if was_signalled {
            doubt = Some("it received a signal");
        }
        let (trace, mut output) = recording.finish()?;
        let is_timed_out = was_signalled && options.timeout.is_some_and(|it| begin.elapsed() >= it);
        let is_disturbed = !was_signalled && trace.as_ref().is_ok_and(|it| it.is_disturbed);
        let mut end = RecordedEnd { is_timed_out, is_disturbed, ..RecordedEnd::of(status) };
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
                    self.remember(key, trace, started, &mut output, (input_end, end.code));
                match remembered.unwrap_or_else(|error| Err(error.to_string())) {
                    Ok((manifest, chance)) => {
                        end.doubt = chance;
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
        self.recall(command.key_of_many(&self.store, options)?, options)
    }

    fn recall(
        &self,
        key: Digest,
        options: RecordOptions,
    ) -> Result<Option<RecordedEnd>, BuildError> {
        if options.is_new || options.is_test() || options.has_network {
            return Ok(None);
        }
        let found = self.manifests.find(&self.store, key);
        let found = found.filter(|manifest| manifest.code == 0 || options.remembers_failure);
        let Some(manifest) = found else { return Ok(None) };
        // From now on, a signal does not end this process in the middle of a file.
        let _signals = Signals::listen()?;
        // If that is impossible, the command itself shows why.
        if changes::repeat(&manifest.changes, &self.store, self.host.as_deref()).is_err() {
            return Ok(None);
        }
        if let Some(end) = manifest.input_end {
            rustix::fs::seek(self.input(), rustix::fs::SeekFrom::Start(end))
                .map_err(|error| BuildError::io("standard input")(error.into()))?;
        }
        let output = self.print(&manifest, options.role != Role::Single)?;
        let footprint = options.has_footprint.then(|| manifest.footprint(&self.store));
        let code = manifest.code;
        Ok(Some(RecordedEnd { code, is_reused: true, output, footprint, ..RecordedEnd::default() }))
    }

    /// Stores the result of a command, or returns the reason why that is impossible. A result that depends on chance is
    /// only returned, with that reason.
    fn remember(
        &self,
        key: Digest,
        mut trace: Trace,
        started: SystemTime,
        output: &mut [Option<Kept>; 2],
        ending: (Option<u64>, u8),
    ) -> Result<Result<(Manifest, Option<String>), String>, BuildError> {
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
        let manifest = Manifest::new(&self.store, trace.seen, changes, streams, ending)?;
        let chance = trace.chance.finish();
        if chance.is_none() {
            self.manifests.add(&self.store, key, &manifest)?;
        }
        Ok(Ok((manifest, chance)))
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
