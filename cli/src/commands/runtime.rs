//! Tokio runtime of commands.

use tokio::runtime::{Builder, Runtime};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;

use crate::error::CliError;
use crate::home;

/// Number of cores per worker thread. Few are enough, because jobs run in processes and threads of their own.
const CORES_PER_WAITER: usize = 4;

/// Maximum number of threads for work that blocks. They start only on demand.
const BLOCKING_THREADS_MAX: usize = 1 << 16;

/// Starts the runtime. Its number of threads is small, because a thread that wakes up also wakes another one:
/// with two threads, a worker node used a fifth more CPU time.
pub(crate) fn start() -> Result<Runtime, CliError> {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let mut builder = Builder::new_multi_thread();
    builder.worker_threads(cores.div_ceil(CORES_PER_WAITER));
    // A command that runs has two such threads, and must not wait for its second one.
    builder.max_blocking_threads(BLOCKING_THREADS_MAX);
    with_drivers(builder).map_err(CliError::io("starting threads"))
}

/// Starts a runtime without threads, for a command that waits for one thing at a time.
pub(crate) fn start_without_threads() -> Result<Runtime, CliError> {
    with_drivers(Builder::new_current_thread()).map_err(CliError::io("starting the runtime"))
}

fn with_drivers(mut builder: Builder) -> std::io::Result<Runtime> {
    match mesh_watch::packet::has_socket_pairs() {
        true => builder.enable_all().build(),
        // Plain commands need only timers.
        false if home::is_plain() => builder.enable_time().build(),
        false => Err(std::io::Error::other("Unix sockets are forbidden here; allow them")),
    }
}

/// Remembers that SIGINT or SIGTERM has arrived.
pub(crate) struct Termination(watch::Sender<bool>);

impl Termination {
    pub(crate) fn listen() -> Result<Self, CliError> {
        let requested = watch::Sender::new(false);
        for kind in [SignalKind::interrupt(), SignalKind::terminate()] {
            let (mut signal, requested) =
                (signal(kind).map_err(CliError::io("listening to signals"))?, requested.clone());
            tokio::spawn(async move { requested.send_replace(signal.recv().await.is_some()) });
        }
        Ok(Self(requested))
    }

    pub(crate) fn is_requested(&self) -> bool {
        *self.0.borrow()
    }

    /// Completes once a signal has arrived. Cancel-safe.
    pub(crate) async fn requested(&self) {
        // Cannot fail, because `self` has the sender.
        let _ = self.0.subscribe().wait_for(|it| *it).await;
    }
}
