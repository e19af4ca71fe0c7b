//! Supervises a job from the engine: its output streams, its time limit, its end and its outputs.
//!
//! Each job has one thread with one `poll`. States: launched → running → (time up: asked to end) → ended →
//! outputs stored → done. A [warm](super::warm) job can also go: running → replied → resting → running.

pub(super) mod cache;
pub(super) mod spec;
pub(super) mod stream;

use std::collections::BTreeMap;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::sync::Arc;
use std::time::{Duration, Instant};

use mesh_protocol::name::{Tag, ThunkName, ValueName};
use mesh_protocol::thunk::{Output, OutputObject, Thunk, Usage};
use mesh_protocol::time::Span;
use mesh_store::{Store, StoreError};
use rustix::event::{PollFd, PollFlags, Timespec};
use rustix::io::Errno;
use rustix::process::Signal;

use self::stream::Stream;
use super::cgroup::own::refused_processes;
use super::guests::GuestJob;
use super::ipc::{self, OomCause, Order, ProgramExit, SandboxEvent, StepError};
use crate::early::{self, Note};
use crate::plan::PlanError;
use crate::{EngineError, Excess, Exit, Outcome, collect};

/// Time that the init process has to kill the others at the time limit.
const GRACE: Duration = Duration::from_secs(5);

/// Time for which a job must have been frozen so that its failure does not count: it may have time limits of its own.
const DISTURBING: Duration = Duration::from_secs(1);

/// A job that was sent to the launcher. Dropping it kills the job.
pub(super) struct Running {
    thunk: Arc<Thunk>,
    /// Memory limit of all jobs together.
    memory_bytes: Option<u64>,
    socket: OwnedFd,
    pidfd: Option<Arc<OwnedFd>>,
    guest: Option<GuestJob>,
    frozen_since: Option<Instant>,
    /// Total time for which the job was frozen before that.
    frozen: Duration,
    stdout: Stream,
    stderr: Stream,
    /// Pipe for the replies of a warm job.
    replies: Stream,
    /// Its last reply, until that is an output.
    reply: Option<Vec<u8>>,
    is_resting: bool,
    /// Processor time of its earlier runs.
    earlier_cpu_time: Span,
    started: Instant,
    deadline: Option<Instant>,
    timed_out: bool,
    program_exit: Option<(ProgramExit, Duration)>,
    outputs: BTreeMap<Tag, OutputObject>,
    excess: Option<Excess>,
    /// A file that the job has left beside its outputs.
    dropped: Option<String>,
    complete: bool,
    metadata: Metadata,
}

/// State of the [early] output of a job.
enum Metadata {
    /// It has none.
    Unwanted,
    /// They have this position among the outputs of this thunk.
    Awaited(ThunkName, usize),
    Ordered(ThunkName),
    Stored {
        _note: Option<Note>,
    },
}

/// Result of one `poll`.
struct PollResult {
    cancelled: bool,
    event: bool,
    guest: bool,
    stdout: bool,
    stderr: bool,
    replies: bool,
}

impl Running {
    /// Sends a job to the launcher.
    pub(super) fn launch(
        (spec, small_files): (OwnedFd, Arc<cache::SmallFiles>),
        (name, thunk): (ThunkName, Arc<Thunk>),
        memory_bytes: Option<u64>,
        guest: Option<GuestJob>,
        send: impl FnOnce(&[BorrowedFd<'_>]) -> Result<(), Errno>,
    ) -> Result<Self, EngineError> {
        let (near, far) = ipc::socket_pair().map_err(std::io::Error::from)?;
        let (stdout, stdout_write) = Stream::open().map_err(std::io::Error::from)?;
        let (stderr, stderr_write) = Stream::open().map_err(std::io::Error::from)?;
        match send(&[
            far.as_fd(),
            spec.as_fd(),
            small_files.as_fd(),
            stdout_write.as_fd(),
            stderr_write.as_fd(),
        ]) {
            Ok(()) => {}
            Err(Errno::PIPE | Errno::CONNRESET) => return Err(EngineError::Died),
            Err(error) => return Err(EngineError::System(error.into())),
        }
        let position = early::position(&thunk);
        Ok(Self {
            metadata: position.map_or(Metadata::Unwanted, |it| Metadata::Awaited(name, it)),
            thunk,
            memory_bytes,
            socket: near,
            pidfd: None,
            guest,
            frozen_since: None,
            frozen: Duration::ZERO,
            stdout,
            stderr,
            replies: Stream::default(),
            reply: None,
            is_resting: false,
            earlier_cpu_time: Span::ZERO,
            started: Instant::now(),
            deadline: None,
            timed_out: false,
            program_exit: None,
            outputs: BTreeMap::new(),
            excess: None,
            dropped: None,
            complete: false,
        })
    }

    /// Lets the program reply through a pipe instead of ending.
    pub(super) fn with_replies(mut self, replies: Stream) -> Self {
        self.replies = replies;
        self
    }

    /// Returns true if the program has replied, and is stopped until the next [`Running::finish`].
    pub(super) fn is_resting(&self) -> bool {
        self.is_resting
    }

    /// Makes a resting job a guest again.
    pub(super) fn set_guest(&mut self, guest: Option<GuestJob>) {
        guest.iter().for_each(|guest| guest.set_init(self.pidfd.clone()));
        self.guest = guest;
    }

    /// Ends a resting job, and waits until its init process has counted its processor time.
    pub(super) fn dismiss(self) {
        let _ = rustix::net::shutdown(&self.socket, rustix::net::Shutdown::Both);
        let mut polled = Vec::from_iter(self.pidfd.iter().map(|it| PollFd::new(it, PollFlags::IN)));
        let _ = rustix::event::poll(&mut polled, Timespec::try_from(GRACE).ok().as_ref());
    }

    /// Starts or continues the program, and waits for its end or its reply. If `cancelled` closes or a step fails, the job
    /// has to be dropped. The time limit applies from `start` until the outputs are in the store.
    pub(super) fn finish(
        &mut self,
        store: &Store,
        cancelled: &OwnedFd,
        start: Instant,
    ) -> Result<Outcome, EngineError> {
        let refused = refused_processes();
        // A send fails only if init has ended. Its earlier messages then give the reason.
        let _ = match std::mem::take(&mut self.is_resting) {
            true => ipc::send(&self.socket, &Order::Thaw, &[]),
            false => ipc::send(&self.socket, &(), &[]),
        };
        (self.started, self.frozen) = (Instant::now(), Duration::ZERO);
        let thunk = Arc::clone(&self.thunk);
        let time = Duration::from_millis(thunk.spec().limits.timeout_ms);
        self.deadline = start.checked_add(time);
        let outputs: Vec<_> = thunk.spec().outputs.iter().collect();
        let mut buffer = vec![0; 64 * 1024];
        while !self.is_done() {
            let found = self.wait(cancelled)?;
            if found.cancelled {
                return Err(EngineError::Died);
            }
            if found.stdout {
                self.stdout.take(&mut buffer)?;
            }
            if found.stderr {
                self.take_messages(&mut buffer)?;
            }
            if found.replies {
                self.take_reply(&mut buffer)?;
            }
            if found.event {
                self.apply(&outputs, store, cancelled)?;
            }
            if found.guest {
                self.follow_owner();
            }
            self.enforce_deadline();
        }
        if let Some((exit, _)) =
            self.program_exit.as_mut().filter(|_| refused_processes() != refused)
        {
            exit.limit.get_or_insert_with(|| "the processes of its control group".to_owned());
        }
        if self.is_resting {
            self.guest = None;
            self.stdout.drain(&mut buffer)?;
            self.stderr.drain(&mut buffer)?;
        }
        self.outcome(&outputs, store)
    }

    fn take_messages(&mut self, buffer: &mut [u8]) -> Result<(), EngineError> {
        self.stderr.take(buffer)?;
        if let Metadata::Awaited(name, position) = self.metadata
            && self.stderr.has_just_got(early::NOTICE_END, buffer.len())
        {
            self.metadata = Metadata::Ordered(name);
            // A send fails only if init has ended.
            let _ = ipc::send(&self.socket, &Order::Peek(position), &[]);
        }
        Ok(())
    }

    fn take_reply(&mut self, buffer: &mut [u8]) -> Result<(), EngineError> {
        self.replies.take(buffer)?;
        if self.reply.is_none()
            && let Some(reply) = self.replies.take_frame()
        {
            self.reply = Some(reply);
            // A send fails only if init has ended.
            let _ = ipc::send(&self.socket, &Order::Rest, &[]);
        }
        Ok(())
    }

    /// Freezes or thaws a guest whose program runs.
    fn follow_owner(&mut self) {
        let must_stop = self.guest.as_ref().is_some_and(GuestJob::must_stop);
        let runs = self.program_exit.is_none() && self.reply.is_none() && !self.timed_out;
        if runs && must_stop != self.frozen_since.is_some() {
            let order = if must_stop { Order::Freeze } else { Order::Thaw };
            // A send fails only if init has ended.
            let _ = ipc::send(&self.socket, &order, &[]);
            self.end_freeze();
            self.frozen_since = must_stop.then(Instant::now);
        }
    }

    /// Moves the deadline by the time for which the job has been frozen.
    fn end_freeze(&mut self) {
        let frozen = self.frozen_since.take().map_or(Duration::ZERO, |since| since.elapsed());
        self.frozen += frozen;
        self.postpone(frozen);
    }

    fn postpone(&mut self, time: Duration) {
        self.deadline = self.deadline.and_then(|deadline| deadline.checked_add(time));
    }

    /// Returns the time for which the program has run.
    fn run_time(&mut self) -> Duration {
        self.end_freeze();
        self.started.elapsed().saturating_sub(self.frozen)
    }

    fn is_done(&self) -> bool {
        self.is_resting || self.complete && self.stdout.pipe.is_none() && self.stderr.pipe.is_none()
    }

    fn wait(&self, cancelled: &OwnedFd) -> Result<PollResult, EngineError> {
        let deadline = self.deadline.filter(|_| !self.complete && self.frozen_since.is_none());
        let left = deadline.map(|deadline| deadline.saturating_duration_since(Instant::now()));
        let left = left.and_then(|left| Timespec::try_from(left).ok());
        let mut polled = vec![
            PollFd::new(cancelled, PollFlags::IN),
            PollFd::new(
                &self.socket,
                if self.complete { PollFlags::empty() } else { PollFlags::IN },
            ),
        ];
        for stream in [&self.stdout, &self.stderr, &self.replies] {
            polled.extend(stream.pipe.as_ref().map(|pipe| PollFd::new(pipe, PollFlags::IN)));
        }
        polled.extend(self.guest.as_ref().map(|guest| PollFd::new(guest, PollFlags::IN)));
        rustix::io::retry_on_intr(|| rustix::event::poll(&mut polled, left.as_ref()))
            .map_err(std::io::Error::from)?;
        let mut ready = polled.iter().map(|fd| !fd.revents().is_empty());
        let mut next = || ready.next().unwrap_or_default();
        let (cancelled, event) = (next(), next());
        let [stdout, stderr, replies] =
            [&self.stdout, &self.stderr, &self.replies].map(|it| it.pipe.is_some() && next());
        Ok(PollResult {
            cancelled,
            event: event && !self.complete,
            guest: next(),
            stdout,
            stderr,
            replies,
        })
    }

    fn apply(
        &mut self,
        outputs: &[(&Tag, &Output)],
        store: &Store,
        cancelled: &OwnedFd,
    ) -> Result<(), EngineError> {
        let received = ipc::receive::<SandboxEvent>(&self.socket).map_err(std::io::Error::from)?;
        let Some((event, fds)) = received else {
            // Init has ended without a report: it was killed at the time limit, or for an unknown reason.
            if !self.timed_out {
                return Err(EngineError::Died);
            }
            self.record_kill(OomCause::No);
            return Ok(());
        };
        match event {
            SandboxEvent::Started => {
                self.pidfd = fds.into_iter().next().map(Arc::new);
                self.guest.iter().for_each(|guest| guest.set_init(self.pidfd.clone()));
            }
            SandboxEvent::Failed(error) => return Err(build_error(error)),
            SandboxEvent::Declined(what) => return Err(EngineError::NeedsSandbox(what)),
            SandboxEvent::Ended(exit) => self.program_exit = Some((exit, self.run_time())),
            // Init kills it next.
            SandboxEvent::Resting(_) if self.timed_out => {}
            SandboxEvent::Resting(exit) => {
                let put = store.put_bytes(&self.reply.take().unwrap_or_default());
                let name = ValueName(put.map_err(|error| EngineError::Store(error.into()))?);
                let file = OutputObject::File { name, executable: false };
                self.outputs.extend(outputs.first().map(|(tag, _)| ((*tag).clone(), file)));
                (self.program_exit, self.is_resting) = (Some((exit, self.run_time())), true);
            }
            SandboxEvent::Overwhelmed(out_of_memory) => self.record_kill(out_of_memory),
            SandboxEvent::Excess(excess) => {
                self.excess = Some(excess);
                self.complete = true;
            }
            SandboxEvent::Undeclared(path) => {
                self.stderr.add_notice(&format!("{path} is no output"));
                self.excess = Some(Excess::Undeclared);
                self.complete = true;
            }
            SandboxEvent::Dropped(path) => self.dropped = Some(path),
            SandboxEvent::Peeked => {
                if let (Metadata::Ordered(name), Some(file)) =
                    (&self.metadata, fds.into_iter().next())
                {
                    let check = || check_cancelled(self.deadline, cancelled);
                    let stored = store.put_file_while(&file.into(), &check).ok();
                    let note = stored.and_then(|it| Note::leave(store, *name, ValueName(it)));
                    self.metadata = Metadata::Stored { _note: note };
                }
            }
            SandboxEvent::Outputs { found, last } => {
                for (index, fd) in found.into_iter().zip(fds) {
                    let Some((tag, output)) = outputs.get(index as usize) else { continue };
                    let check = || check_cancelled(self.deadline, cancelled);
                    match collect::collect(store, output, fd, &check) {
                        Ok(Some(object)) if output.dynamic => {
                            match collect::expand_dynamic(store, tag, object) {
                                Ok(outputs) => self.outputs.extend(outputs),
                                Err(error) if error.is::<StoreError>() => {
                                    return Err(EngineError::Store(error));
                                }
                                Err(error) => self.stderr.add_notice(&format!(
                                    "{} is no valid thunk: {error}",
                                    output.path
                                )),
                            }
                        }
                        Ok(Some(object)) => drop(self.outputs.insert((*tag).clone(), object)),
                        Ok(None) => {}
                        Err(EngineError::Unsupported(why)) => self.stderr.add_notice(&why),
                        // The caller checks the deadline next.
                        Err(_) if is_over(self.deadline) => return Ok(()),
                        Err(error) => return Err(error),
                    }
                }
                self.complete = last;
                match ipc::send(&self.socket, &Order::Proceed, &[]) {
                    Err(error) if !last => return Err(EngineError::System(error.into())),
                    _ => {}
                }
            }
        }
        Ok(())
    }

    /// Records the end of a job whose init process was killed before it could report.
    fn record_kill(&mut self, out_of_memory: OomCause) {
        let status = Signal::KILL.as_raw();
        let (limit, cpu_time) = (None, Span::ZERO);
        let exit = ProgramExit { status, out_of_memory, limit, cpu_time, memory_peak_bytes: 0 };
        let run_time = self.run_time();
        self.program_exit.get_or_insert((exit, run_time));
        if let Some((exit, _)) = &mut self.program_exit
            && out_of_memory != OomCause::No
        {
            exit.out_of_memory = out_of_memory;
        }
        self.outputs.clear();
        self.complete = true;
    }

    /// Enforces the deadline. Asks init to kill the other processes and to report; kills init if it does not
    /// do so in time. If the program has already ended and only its outputs are missing, init is killed at
    /// once, and the outputs are dropped.
    fn enforce_deadline(&mut self) {
        if let Some(guest) = self.guest.as_ref().filter(|_| !self.timed_out) {
            self.postpone(guest.take_lost_time());
        }
        let is_waiting = self.is_resting || self.frozen_since.is_some();
        if self.complete || is_waiting || !is_over(self.deadline) {
            return;
        }
        let is_asked = !self.timed_out && self.program_exit.is_none();
        self.timed_out = true;
        if is_asked && ipc::send(&self.socket, &Order::Proceed, &[]).is_ok() {
            self.deadline = Instant::now().checked_add(GRACE);
            return;
        }
        self.kill();
        self.deadline = None;
        if self.program_exit.is_some() {
            self.record_kill(OomCause::No);
        }
    }

    fn kill(&self) {
        if let Some(pidfd) = &self.pidfd {
            // Fails if the process has already ended.
            let _ = rustix::process::pidfd_send_signal(pidfd, Signal::KILL);
        }
    }

    fn outcome(
        &mut self,
        outputs: &[(&Tag, &Output)],
        store: &Store,
    ) -> Result<Outcome, EngineError> {
        let (program_exit, wall) = self.program_exit.take().ok_or(EngineError::Died)?;
        let found = std::mem::take(&mut self.outputs);
        let missing = outputs.iter().filter(|(tag, o)| o.required && !found.contains_key(*tag));
        let missing = missing.map(|(tag, _)| (*tag).clone()).collect();
        let exit = self.exit(&program_exit)?;
        // Only now, so that it follows all that the job has printed.
        if let Some(path) = self.dropped.take() {
            self.stderr.add_notice(&format!("{path} is no output, so it was dropped"));
        }
        let earlier = std::mem::replace(&mut self.earlier_cpu_time, program_exit.cpu_time);
        Ok(Outcome {
            exit,
            outputs: found,
            missing,
            stdout: self.stdout.store(store)?,
            stderr: self.stderr.store(store)?,
            usage: Usage {
                wall_time: wall.into(),
                cpu_time: program_exit.cpu_time.checked_sub(earlier).unwrap_or(Span::ZERO),
                memory_peak_bytes: program_exit.memory_peak_bytes,
            },
        })
    }

    fn exit(&self, program_exit: &ProgramExit) -> Result<Exit, EngineError> {
        if self.timed_out {
            return Ok(Exit::TimedOut);
        }
        match (program_exit.out_of_memory, self.memory_bytes) {
            (OomCause::No, _) => {}
            (OomCause::AtItsBound, _) | (OomCause::BelowItsBound, None) => {
                return Ok(Exit::OutOfMemory);
            }
            (OomCause::BelowItsBound, Some(bytes)) => {
                return Err(EngineError::NodeOutOfMemory(bytes));
            }
        }
        if let Some(limit) = &program_exit.limit {
            return Err(EngineError::Limit(limit.clone()));
        }
        if let Some(excess) = self.excess {
            return Ok(Exit::TooLarge(excess));
        }
        if program_exit.status != 0 && self.frozen >= DISTURBING {
            return Err(EngineError::Disturbed);
        }
        // The encoding of wait(2): the signal is in the low seven bits, the exit status in the second byte.
        Ok(match program_exit.status & 0x7f {
            0 => Exit::Code((program_exit.status >> 8) & 0xff),
            signal => Exit::Signal(signal),
        })
    }
}

/// Converts a failure to build a sandbox. The thunk is the cause if its inputs do not fit, or if the kernel
/// cannot handle its paths.
fn build_error(error: StepError) -> EngineError {
    let of_thunk = [Errno::NOSPC, Errno::NAMETOOLONG, Errno::LOOP, Errno::TOOBIG];
    match of_thunk.iter().any(|errno| errno.raw_os_error() == error.errno) {
        true => EngineError::Refused(PlanError::Build(error.into())),
        false => EngineError::Build(error.into()),
    }
}

fn is_over(deadline: Option<Instant>) -> bool {
    deadline.is_some_and(|deadline| Instant::now() >= deadline)
}

/// Returns an error if collecting has to stop, because the time is up or the job is cancelled.
fn check_cancelled(deadline: Option<Instant>, cancelled: &OwnedFd) -> std::io::Result<()> {
    if is_over(deadline) {
        return Err(std::io::ErrorKind::TimedOut.into());
    }
    let mut polled = [PollFd::new(cancelled, PollFlags::IN)];
    match rustix::event::poll(&mut polled, Some(&Timespec::default()))? {
        0 => Ok(()),
        _ => Err(std::io::ErrorKind::ConnectionAborted.into()),
    }
}

/// Kills the job if its supervision ends early, for whatever reason.
impl Drop for Running {
    fn drop(&mut self) {
        if !self.complete {
            self.kill();
        }
    }
}
