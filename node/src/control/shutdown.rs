//! The end of a node: what causes it, and how the node hands its work back.

use std::path::PathBuf;
use std::time::Duration;

use mesh_node_net::deadline::sleep_until;
use mesh_protocol::time::Span;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::{EndReason, NodeNotice, ServeError};
use crate::cache::CopyCounts;
use crate::node::Node;

/// Maximum interval at which a node that ends when idle checks whether it is. It misses work that
/// starts and ends between two checks, so it checks often.
const IDLE_CHECK_MAX: Duration = Duration::from_millis(500);
const IDLE_CHECK_MIN: Duration = Duration::from_millis(10);

/// Time without a transfer after which requesters are assumed to have the outputs of all receipts.
const TRANSFER_PAUSE: Duration = Duration::from_millis(250);

/// Interval at which a node looks for its program. An upgrade removes that for a moment, so it has to be missing twice.
const PROGRAM_CHECK: Duration = Duration::from_secs(3);

/// File in the store with a warning about the results of the node that has ended last.
const LAST_WARNING: &str = "not-handed-over";

/// Returns what the node of a home has not handed over at its end, once.
pub fn take_last_warning(home: &std::path::Path) -> Option<String> {
    let path = home.join("store").join(LAST_WARNING);
    let text = mesh_store::files::read(&path, 256).ok()?;
    std::fs::remove_file(path).ok().and_then(|()| String::from_utf8(text).ok())
}

/// Limits of a node's life.
#[derive(Clone, Copy, Debug)]
pub struct Lifetime {
    /// Time without work after which the node ends.
    pub idle: Option<Span>,
    /// Time after which it has handed back all work, and ends.
    pub max: Option<Span>,
    /// Time that running thunks have to finish when it ends.
    pub grace: Span,
}

/// Watches for everything that ends a node.
pub(super) struct Shutdown {
    interrupt: Signal,
    terminate: Signal,
    requests: mpsc::Receiver<()>,
    lifetime: Lifetime,
    started: Instant,
    last_work: Option<Instant>,
    sent_bytes: u64,
    program: Program,
}

/// The file from which the node was started.
struct Program {
    path: Option<PathBuf>,
    next_check: Instant,
    was_missing: bool,
}

impl Program {
    fn new() -> Self {
        let path = std::env::current_exe().ok().filter(|path| path.exists());
        Self { path, next_check: Instant::now() + PROGRAM_CHECK, was_missing: false }
    }

    /// Waits until it is gone. Cancel-safe.
    async fn wait_for_removal(&mut self) {
        loop {
            sleep_until(self.path.is_some().then_some(self.next_check)).await;
            self.next_check = Instant::now() + PROGRAM_CHECK;
            let is_missing =
                self.path.as_ref().is_some_and(|it| matches!(it.try_exists(), Ok(false)));
            if std::mem::replace(&mut self.was_missing, is_missing) && is_missing {
                return;
            }
        }
    }
}

impl Shutdown {
    pub(super) fn new(
        requests: mpsc::Receiver<()>,
        lifetime: Lifetime,
    ) -> Result<Self, ServeError> {
        let listen = |kind| {
            signal(kind).map_err(|source| ServeError::Io { path: PathBuf::from("signals"), source })
        };
        let (interrupt, terminate) =
            (listen(SignalKind::interrupt())?, listen(SignalKind::terminate())?);
        Ok(Self {
            interrupt,
            terminate,
            requests,
            lifetime,
            started: Instant::now(),
            last_work: None,
            sent_bytes: 0,
            program: Program::new(),
        })
    }

    /// Restarts the idle time.
    pub(super) fn record_work(&mut self) {
        self.last_work = Some(Instant::now());
    }

    /// Waits for a reason to end. Cancel-safe.
    pub(super) async fn wait(&mut self, node: &Node) -> EndReason {
        let Lifetime { idle, max, grace } = self.lifetime;
        // A short life must not be spent on its grace.
        let last_claim = max.map(|max| self.started + (max - grace.min(max / 4)).into());
        // Joining may take longer than the idle time, but not forever.
        let unjoined = self.started + mesh_protocol::limits::CLAIM_TIMEOUT.into();
        loop {
            let mut check = None;
            if let Some(idle) = idle {
                let is_needed =
                    !node.leasing().status().await.is_idle() || node.submissions().is_needed();
                if self.has_sent(node) || is_needed {
                    self.record_work();
                }
                let now = Instant::now();
                let due = self
                    .last_work
                    .map_or(unjoined.max(self.started + idle.into()), |at| at + idle.into());
                if due <= now {
                    return EndReason::Idle;
                }
                check = Some(due.clamp(now + IDLE_CHECK_MIN, now + IDLE_CHECK_MAX));
            }
            tokio::select! {
                _ = self.interrupt.recv() => return EndReason::Stopped,
                _ = self.terminate.recv() => return EndReason::Stopped,
                Some(()) = self.requests.recv() => return EndReason::Stopped,
                () = node.swarm().wait_for_dismissal() => return EndReason::Dismissed,
                () = self.program.wait_for_removal() => return EndReason::Removed,
                () = sleep_until(last_claim) => return EndReason::Lifetime,
                () = sleep_until(check) => {}
            }
        }
    }

    /// Finishes the running thunks of others and hands over results within the grace, and hands back the rest. Ctrl-C or a request ends the
    /// grace. SIGTERM does not, because batch systems send it more than once.
    pub(super) async fn drain(
        &mut self,
        node: &Node,
        reason: EndReason,
        notify: &mut impl FnMut(NodeNotice),
    ) {
        let left = self.lifetime.max.map_or(Span::MAX, |max| max - self.started.elapsed().into());
        // A dismissed node costs money.
        let grace =
            if reason == EndReason::Dismissed { Span::ZERO } else { self.lifetime.grace.min(left) };
        let deadline = Instant::now() + grace.into();
        let has_jobs = node.leasing().status().await.jobs.0 > 0;
        if has_jobs && grace > Span::ZERO {
            notify(NodeNotice::Draining);
        }
        let finish = async {
            tokio::join!(node.drain(grace), node.hand_over(grace));
            // The thunks that have just ended may have added results.
            node.hand_over(deadline.saturating_duration_since(Instant::now()).into()).await
        };
        tokio::select! {
            CopyCounts { waiting, alone, .. } = finish => {
                let has_keepers = || async { node.swarm().peers().await.iter().any(|it| !it.is_ephemeral) };
                let warning = match alone {
                    None if waiting > 0 && grace > Span::ZERO => {
                        Some(format!("--grace is over; results that other members may lack: {waiting}"))
                    }
                    Some(alone @ 1..) if has_keepers().await => {
                        Some(format!("results that no running member has taken, and that stay here: {alone}"))
                    }
                    _ => None,
                };
                if let Some(warning) = warning {
                    // The log has it in any case.
                    let _ = std::fs::write(node.store().root().join(LAST_WARNING), &warning);
                    notify(NodeNotice::Warning(warning));
                }
            }
            _ = self.interrupt.recv() => return node.drain(Span::ZERO).await,
            Some(()) = self.requests.recv() => return node.drain(Span::ZERO).await,
        }
        // Only a node that stays has large outputs later.
        let mut may_send = has_jobs || self.has_sent(node) && node.swarm().is_ephemeral();
        while may_send && Instant::now() < deadline {
            tokio::time::sleep(TRANSFER_PAUSE).await;
            may_send = self.has_sent(node);
        }
    }

    /// Returns true if the node has sent objects since the last call.
    fn has_sent(&mut self, node: &Node) -> bool {
        let sent = node.transfers().traffic().iter().map(|(_, traffic)| traffic.sent_bytes).sum();
        std::mem::replace(&mut self.sent_bytes, sent) != sent
    }
}
