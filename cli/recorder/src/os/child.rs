//! The build command as a child process, and the signals that end programs.

use std::os::unix::process::ExitStatusExt;
use std::process::{Child, ExitStatus};
use std::sync::LazyLock;

use mesh_protocol::time::Span;
use mesh_store::{BuildError, ErrorKind};
use mesh_watch::packet::has_socket_pairs;
use mesh_watch::process::ancestors::status_of;
use mesh_watch::process::witness::{SPREADS_WITHIN, Witness};
use rustix::event::{PollFd, PollFlags, poll};
use rustix::io::retry_on_intr;
use rustix::process::{
    Pid as ProcessId, PidfdFlags, Signal as Number, kill_process, kill_process_group, pidfd_open,
};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::task::JoinHandle;

use super::cpu_time::wait_with_cpu_time;

/// Signals with which users, terminals and the system end programs. Those that were ignored when
/// this process started stay ignored, as in any program that nohup(1) starts, or that runs in the
/// background of a script.
pub struct Signals {
    interrupt: Option<Signal>,
    terminate: Option<Signal>,
    hang_up: Option<Signal>,
    quit: Option<Signal>,
}

impl Signals {
    /// Starts to listen. Call it before a command starts, or an early signal ends this process instead of reaching that one.
    pub fn listen() -> Result<Self, BuildError> {
        let ignored = ignored_signals();
        let listen = |kind: SignalKind| {
            let is_ignored = ignored >> (kind.as_raw_value() - 1) & 1 == 1;
            let listening = (!is_ignored && has_socket_pairs()).then(|| signal(kind)).transpose();
            listening.map_err(BuildError::io("listening to signals"))
        };
        Ok(Self {
            interrupt: listen(SignalKind::interrupt())?,
            terminate: listen(SignalKind::terminate())?,
            hang_up: listen(SignalKind::hangup())?,
            quit: listen(SignalKind::quit())?,
        })
    }

    /// Waits for the next signal.
    pub async fn next(&mut self) -> Number {
        tokio::select! {
            () = comes(&mut self.interrupt) => Number::INT,
            () = comes(&mut self.terminate) => Number::TERM,
            () = comes(&mut self.hang_up) => Number::HUP,
            () = comes(&mut self.quit) => Number::QUIT,
        }
    }

    /// Returns true if the signal that has just arrived went to the whole process group.
    pub async fn went_to_group(&mut self, witness: &mut Witness) -> bool {
        // The witness dies only once, so the signals of this moment count as one.
        let absorb = async {
            loop {
                self.next().await;
            }
        };
        let _ = tokio::time::timeout(SPREADS_WITHIN, absorb).await;
        witness.has_seen()
    }
}

async fn comes(signal: &mut Option<Signal>) {
    match signal {
        Some(signal) => drop(signal.recv().await),
        None => std::future::pending().await,
    }
}

/// Returns the ignored signals, one bit for each, the lowest for number 1 (proc_pid_status(5),
/// `SigIgn`).
fn ignored_signals() -> u64 {
    static AT_START: LazyLock<u64> = LazyLock::new(|| {
        let mask = status_of("self", "SigIgn");
        mask.and_then(|mask| u64::from_str_radix(&mask, 16).ok()).unwrap_or(0)
    });
    *AT_START
}

/// A build command that was started.
pub struct RunningCommand {
    pid: ProcessId,
    end: JoinHandle<std::io::Result<(ExitStatus, Span)>>,
    cpu_time: Span,
    status: Option<ExitStatus>,
}

impl RunningCommand {
    /// Starts to wait for the end of a child.
    pub fn new(child: Child) -> Self {
        let pid = ProcessId::from_child(&child);
        let wait = move || {
            // A wait would also return while another thread redirects the process, and stops it for that.
            if let Ok(process) = pidfd_open(pid, PidfdFlags::empty()) {
                retry_on_intr(|| poll(&mut [PollFd::new(&process, PollFlags::IN)], None))?;
            }
            wait_with_cpu_time(child)
        };
        Self {
            pid,
            end: tokio::task::spawn_blocking(wait),
            cpu_time: Span::default(),
            status: None,
        }
    }

    /// Returns the id of its process.
    pub fn pid(&self) -> u32 {
        self.pid.as_raw_nonzero().get().unsigned_abs()
    }

    /// Waits for its end.
    pub async fn ended(&mut self) -> Result<ExitStatus, BuildError> {
        if let Some(status) = self.status {
            return Ok(status);
        }
        let status =
            (&mut self.end).await.map_err(|error| BuildError::new(ErrorKind::Internal, error))?;
        let (status, cpu_time) = status.map_err(BuildError::io("waiting for the build command"))?;
        self.status = Some(status);
        self.cpu_time = cpu_time;
        Ok(status)
    }

    /// Returns its CPU time with that of its children, once it has ended.
    pub(crate) fn cpu_time(&self) -> Span {
        self.cpu_time
    }

    /// Sends a signal to its process group, of which it is the leader. The group may outlive it, but its number
    /// may be reused afterwards.
    pub(crate) fn signal_group(&self, number: Number) {
        let _ = kill_process_group(self.pid, number);
    }

    /// Forwards a signal. If a terminal sent it to the whole process group, the command receives it
    /// twice.
    pub fn signal(&self, number: Number) {
        if self.status.is_none() {
            let _ = kill_process(self.pid, number);
        }
    }
}

/// Runs a command to its end, and forwards the signals that it does not receive anyway.
pub async fn run_to_end(child: Child, mut signals: Signals) -> Result<ExitStatus, BuildError> {
    let (mut running, mut witness) = (RunningCommand::new(child), Witness::start());
    loop {
        tokio::select! {
            status = running.ended() => return status,
            number = signals.next() => if !signals.went_to_group(&mut witness).await {
                running.signal(number);
            },
        }
    }
}

/// Returns the signal that ended a program.
pub fn signal_of(status: ExitStatus) -> Option<Number> {
    status.signal().and_then(Number::from_named_raw)
}

/// Returns the exit code that a shell would report.
pub fn code_of(status: ExitStatus) -> u8 {
    let code = status.code().unwrap_or_else(|| 128 + status.signal().unwrap_or(0));
    u8::try_from(code).unwrap_or(u8::MAX)
}
