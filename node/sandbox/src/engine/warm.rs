//! Programs that stay for the next thunk, because their start is expensive.
//!
//! A thunk offers that by setting [`VARIABLE`]. Thunks that differ only in their files below [`RUN_FILES`] may then share a
//! sandbox, one after another. `docs/reference/thunk.md` has the protocol. An engine is free to ignore the offer.
//!
//! Goals: a resting program uses no core and soon ends; each run has the whole time limit and its own usage; a thunk never
//! fails because of an earlier one. Non-goal: protecting these thunks from each other.

use std::fs::File;
use std::io::{self, Write};
use std::os::fd::OwnedFd;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use mesh_protocol::name::Digest;
use mesh_protocol::thunk::{InputMode, Source, ThunkSpec};
use mesh_store::Store;
use parking_lot::Mutex;

use super::supervise::stream::Stream;
use super::supervise::{Running, spec};
use super::{EngineState, launch, pipe, system};
use crate::plan::devices::DeviceEdits;
use crate::{EngineError, Exit, Outcome, SandboxJob};

/// Variable with which a thunk offers to stay. Its value separates those that must not share a sandbox.
const VARIABLE: &str = "MESH_WARM";

/// Beginning of the paths of the files that belong to one run.
const RUN_FILES: &str = "/mesh/run/";

/// Maximum number of these files, which are open at the same time.
const RUN_FILES_MAX: usize = 128;

/// Time for which a program waits for its next thunk.
const REST: Duration = Duration::from_secs(10);

/// A job whose program may stay.
pub(super) struct WarmJob {
    key: Key,
    files: Vec<(String, Digest)>,
}

/// All that is equal for the jobs of one sandbox.
#[derive(PartialEq, Eq)]
struct Key {
    spec: ThunkSpec,
    is_guest: bool,
}

struct Sandbox {
    running: Running,
    requests: Arc<File>,
}

/// The resting programs of an engine, oldest first.
#[derive(Default)]
pub(super) struct Resting(Arc<Mutex<Pool>>);

#[derive(Default)]
struct Pool {
    sandboxes: Vec<(Key, Sandbox, Instant)>,
    /// True while a thread ends those that have waited too long.
    is_swept: bool,
}

impl WarmJob {
    /// Returns `None` unless the thunk offers to stay, and the protocol can carry its files and its output.
    pub(super) fn of(job: &SandboxJob) -> Option<Self> {
        let spec = job.thunk.spec();
        let is_possible = spec.function.environment.contains_key(VARIABLE)
            && job.pipes.is_none()
            && spec.limits.devices.is_empty()
            && spec.outputs.len() == 1
            && spec.outputs.values().all(|output| !output.dynamic);
        let mut spec = is_possible.then(|| spec.clone())?;
        let files = spec.inputs.extract_if(.., |path, _| path.as_str().starts_with(RUN_FILES));
        let files = files.map(|(path, input)| match (input.mode, input.source) {
            (InputMode::File, Source::Value(name)) if !path.as_str().contains('\n') => {
                Some((path.to_string(), name.digest()))
            }
            _ => None,
        });
        let files: Vec<_> = files.collect::<Option<_>>()?;
        (files.len() <= RUN_FILES_MAX)
            .then_some(Self { key: Key { spec, is_guest: job.is_guest }, files })
    }

    /// Runs the job in a resting sandbox if there is one, and otherwise in a new one.
    pub(super) fn run(
        self,
        state: &EngineState,
        job: SandboxJob,
        cancelled: &OwnedFd,
    ) -> Result<Outcome, EngineError> {
        let store = state.store.inner();
        if let Some(mut sandbox) = state.resting.take(&self.key) {
            // As for a new sandbox, this checks the inputs, and keeps the store from collecting them.
            spec::prepare(
                &job.thunk,
                &state.store,
                &state.options,
                &DeviceEdits::default(),
                false,
            )?;
            let guest = job.is_guest.then(|| state.guests.admit()).transpose().map_err(system)?;
            sandbox.running.set_guest(guest);
            self.send_files(store, Arc::clone(&sandbox.requests))?;
            // Other failures may be due to an earlier run. A cancelled job ends at once in a new sandbox, too.
            if let Ok(outcome) = sandbox.running.finish(store, cancelled, Instant::now())
                && (outcome.is_success() || outcome.exit == Exit::TimedOut)
            {
                state.resting.keep(self.key, sandbox);
                return Ok(outcome);
            }
        }
        state.resting.make_room();
        let (start, (to_read, requests)) = (Instant::now(), pipe()?);
        let (replies, to_write) = Stream::open().map_err(system)?;
        let job = SandboxJob { pipes: Some(Arc::new([to_read, to_write])), ..job };
        let mut running = launch(state, &job, &DeviceEdits::default())?.with_replies(replies);
        drop(job);
        let outcome = running.finish(store, cancelled, start)?;
        state.resting.keep(self.key, Sandbox { running, requests: Arc::new(requests.into()) });
        Ok(outcome)
    }

    /// Writes the files on a thread of its own, which ends with the sandbox if the program does not read them.
    fn send_files(&self, store: &Store, pipe: Arc<File>) -> Result<(), EngineError> {
        let open = |(path, digest): &(String, Digest)| {
            let file =
                store.open_blob(*digest).map_err(|error| EngineError::Store(error.into()))?;
            Ok((format!("{} {path}\n", digest.length), file))
        };
        let files: Vec<_> = self.files.iter().map(open).collect::<Result<_, EngineError>>()?;
        let send = move || {
            for (header, mut file) in files {
                (&*pipe).write_all(header.as_bytes())?;
                io::copy(&mut file, &mut &*pipe)?;
            }
            (&*pipe).write_all(b"\n")
        };
        std::thread::Builder::new().name("mesh-warm".to_owned()).spawn(send)?;
        Ok(())
    }
}

impl Resting {
    /// Takes the youngest sandbox that fits, so that those which are not needed end.
    fn take(&self, key: &Key) -> Option<Sandbox> {
        let sandboxes = &mut self.0.lock().sandboxes;
        let at = sandboxes.iter().rposition(|(known, ..)| known == key)?;
        Some(sandboxes.remove(at).1)
    }

    /// Keeps a sandbox unless its program has ended.
    fn keep(&self, key: Key, sandbox: Sandbox) {
        if !sandbox.running.is_resting() {
            return;
        }
        let mut pool = self.0.lock();
        if !pool.is_swept {
            let (weak, thread) = (Arc::downgrade(&self.0), std::thread::Builder::new());
            pool.is_swept = thread.name("mesh-warm".to_owned()).spawn(move || sweep(&weak)).is_ok();
        }
        if pool.is_swept {
            pool.sandboxes.push((key, sandbox, Instant::now()));
        }
    }

    /// Ends the oldest sandbox if there is one for each core, so that programs which nobody needs again take bounded memory.
    fn make_room(&self) {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let mut pool = self.0.lock();
        let oldest = (pool.sandboxes.len() >= cores).then(|| pool.sandboxes.remove(0));
        drop(pool);
        dismiss(oldest);
    }

    /// Ends all of them.
    pub(super) fn clear(&self) {
        let all = std::mem::take(&mut self.0.lock().sandboxes);
        dismiss(all);
    }
}

fn dismiss(sandboxes: impl IntoIterator<Item = (Key, Sandbox, Instant)>) {
    sandboxes.into_iter().for_each(|(_, sandbox, _)| sandbox.running.dismiss());
}

/// Ends each sandbox after [`REST`], until there is none.
fn sweep(pool: &Weak<Mutex<Pool>>) {
    while let Some(pool) = pool.upgrade() {
        let mut locked = pool.lock();
        let over = Vec::from_iter(locked.sandboxes.extract_if(.., |it| it.2.elapsed() >= REST));
        let next = locked.sandboxes.first().map(|(.., since)| *since + REST);
        locked.is_swept = next.is_some();
        drop(locked);
        drop(pool);
        dismiss(over);
        let Some(next) = next else { return };
        std::thread::sleep(next.saturating_duration_since(Instant::now()));
    }
}
