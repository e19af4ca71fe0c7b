//! The wait for the end of a command: its time limit, and the signals that mesh passes on.

use std::fs::File;
use std::process::{Child, ExitStatus};
use std::time::Duration;

use mesh_protocol::time::Span;
use mesh_store::BuildError;
use mesh_watch::process::processes::signal_descendants;
use rustix::process::{Signal, getpgrp};
use rustix::termios::tcgetpgrp;
use tokio::sync::watch;
use tokio::time::Instant;

use super::options::RecordingPlan;
use crate::os::child::{RunningCommand, Signals};
use crate::os::timer::sleep;

/// Time between the two signals that end a command.
const GRACE: Duration = Duration::from_secs(1);

/// End of the first process of a command.
pub(crate) struct Exit {
    pub(crate) status: ExitStatus,
    /// mesh has sent or forwarded a signal.
    pub(crate) was_signalled: bool,
    pub(crate) cpu_time: Span,
}

/// Waits for the end of a command, and forwards signals. Ends it when its time is up. Of a test that was
/// signalled, no process remains.
pub(crate) async fn run_until(
    child: Child,
    mut signals: Signals,
    timeout: Option<Duration>,
    RecordingPlan { has_group, is_watched, is_test, .. }: RecordingPlan,
    mut stopped: watch::Receiver<bool>,
) -> Result<Exit, BuildError> {
    let mut was_signalled = false;
    let mut running = RunningCommand::new(child);
    let send = |running: &RunningCommand, signal: Signal| {
        if is_watched {
            mesh_watch::shield::raise_for(running.pid(), signal.as_raw());
        }
        match has_group {
            true => running.signal_group(signal),
            false => running.signal(signal),
        }
    };
    let mut is_asked = false;
    let mut due = timeout.map(|timeout| (Instant::now() + timeout, Signal::TERM));
    loop {
        if is_test && was_signalled && !matches!(due, Some((_, Signal::KILL))) {
            due = Some((Instant::now() + GRACE, Signal::KILL));
        }
        let time_is_up = async {
            match due {
                Some((at, _)) => sleep(at - Instant::now()).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            status = running.ended() => {
                if is_test && was_signalled {
                    send(&running, Signal::KILL);
                }
                return Ok(Exit { status: status?, was_signalled, cpu_time: running.cpu_time() });
            }
            signal = signals.next() => {
                was_signalled = true;
                let is_of_terminal = [Signal::INT, Signal::QUIT].contains(&signal);
                if has_group || !is_of_terminal || !is_in_foreground() {
                    send(&running, signal);
                }
            }
            Ok(_) = stopped.wait_for(|is_stopped| *is_stopped), if !is_asked => {
                (is_asked, was_signalled) = (true, true);
                send(&running, Signal::TERM);
            }
            () = time_is_up => {
                let Some((_, signal)) = due.take() else { continue };
                was_signalled = true;
                // A shell would start its next command if it saw the end of the previous one.
                let first = || send(&running, signal);
                if has_group { first() } else { signal_descendants(running.pid(), signal, first) }
                if signal == Signal::TERM {
                    due = Some((Instant::now() + GRACE, Signal::KILL));
                }
            }
        }
    }
}

/// Returns true if a terminal sends its signals to this process, and then to all of its group.
fn is_in_foreground() -> bool {
    let group = File::open("/dev/tty").and_then(|terminal| Ok(tcgetpgrp(terminal)?));
    group.is_ok_and(|group| group == getpgrp())
}
