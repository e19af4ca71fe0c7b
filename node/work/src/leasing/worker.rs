//! The worker's side: receives leases, and sends receipts.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use mesh_node_net::membership::now_s;
use mesh_protocol::codec::Message as _;
use mesh_protocol::limits;
use mesh_protocol::name::{ThunkName, ValueName};
use mesh_protocol::peer::{PeerId, StreamId};
use mesh_protocol::sched::claim::{Effect, Input, JobKey};
use mesh_protocol::sched::credit;
use mesh_protocol::sched::force::Failure;
use mesh_protocol::thunk::Thunk;
use mesh_protocol::wire::claim::{FromWorker, Lease, SignedReduction, Terms};
use mesh_protocol::wire::offer::Offer;
use mesh_sandbox::StartGate;
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{mpsc, oneshot};
use tokio::task::AbortHandle;
use tokio::time::Instant;

use super::executor::{self, JobResult, ThunkExecutor};
use super::streams::{ClaimStreams, ToRequester};
use super::tasks::{TaskResult, Tasks};
use super::{JobCounts, JobEvent};
use crate::credit::Credit;
use crate::histogram::Durations;

/// Minimum time between two verifications after failures. Each hashes a toolchain, and most failures are the user's.
const DOUBT_EVERY: Duration = Duration::from_secs(30);

/// Performs the effects of the claim machine, and turns their results into its inputs.
pub(super) struct Worker {
    executor: ThunkExecutor,
    credit: Credit,
    /// Number of offers whose trees are being looked up.
    offers_pending: usize,
    requesters: BTreeMap<StreamId, (PeerId, ToRequester)>,
    jobs: BTreeMap<JobKey, AbortHandle>,
    /// Unfinished leases, whose inputs must stay in the store.
    held: BTreeMap<JobKey, HeldLease>,
    /// Terms of the next lease of each stream.
    terms: BTreeMap<StreamId, Terms>,
    /// Signals that start the prepared jobs.
    start_signals: BTreeMap<JobKey, oneshot::Sender<()>>,
    holds: BTreeSet<ValueName>,
    hold_order: VecDeque<ValueName>,
    /// Streams whose queue was full.
    overflowed: Vec<StreamId>,
    is_drained: bool,
    drains: Vec<oneshot::Sender<()>>,
    /// Running thunks, for watchers and for the credit.
    running: BTreeMap<JobKey, RunningJob>,
    watchers: Vec<mpsc::Sender<JobEvent>>,
    /// Number of thunks that ended, by result.
    counts: JobCounts,
    /// Time of the last [`Worker::doubt_store`] that took effect.
    doubted: Option<Instant>,
}

/// A thunk of another member that runs here.
pub(super) struct RunningJob {
    pub(super) peer: PeerId,
    pub(super) name: ThunkName,
    pub(super) thunk: Arc<Thunk>,
    pub(super) since: Instant,
}

struct HeldLease {
    since: Instant,
    /// See [`Terms::keep_above`].
    keep_above: Option<u64>,
}

impl Worker {
    pub(super) fn new(executor: ThunkExecutor, credit: Credit) -> Self {
        Self {
            executor,
            credit,
            offers_pending: 0,
            requesters: BTreeMap::new(),
            jobs: BTreeMap::new(),
            held: BTreeMap::new(),
            terms: BTreeMap::new(),
            start_signals: BTreeMap::new(),
            holds: BTreeSet::new(),
            hold_order: VecDeque::new(),
            overflowed: Vec::new(),
            is_drained: false,
            drains: Vec::new(),
            running: BTreeMap::new(),
            watchers: Vec::new(),
            counts: JobCounts::default(),
            doubted: None,
        }
    }

    pub(super) fn counts(&self) -> JobCounts {
        self.counts
    }

    pub(super) fn watch(&mut self, watcher: mpsc::Sender<JobEvent>) {
        self.watchers.push(watcher);
    }

    /// Returns a stream that was closed because its queue was full.
    pub(super) fn pop_overflowed(&mut self) -> Option<StreamId> {
        self.overflowed.pop()
    }

    /// Returns the age of the oldest lease.
    pub(super) fn oldest_job(&self) -> Option<Duration> {
        self.held.values().map(|held| held.since.elapsed()).max()
    }

    pub(super) fn running(&self) -> impl Iterator<Item = &RunningJob> {
        self.running.values()
    }

    pub(super) fn set_terms(&mut self, stream: StreamId, terms: Terms) {
        self.terms.retain(|stream, _| self.requesters.contains_key(stream));
        self.terms.insert(stream, terms);
    }

    fn send_event(&mut self, event: &JobEvent) {
        self.watchers.retain(|watcher| {
            !matches!(watcher.try_send(event.clone()), Err(TrySendError::Closed(_)))
        });
    }

    fn record_start(&mut self, job: JobKey, name: ThunkName, thunk: &Arc<Thunk>) {
        let Some((peer, _)) = self.requesters.get(&job.stream) else { return };
        let peer = *peer;
        tracing::info!(%peer, thunk = %name, "a lease started");
        self.running.insert(
            job,
            RunningJob { peer, name, thunk: Arc::clone(thunk), since: Instant::now() },
        );
        self.send_event(&JobEvent::Started { peer, name, thunk: Arc::clone(thunk) });
    }

    fn record_end(&mut self, job: JobKey, failure: Option<Arc<str>>) {
        if let Some(RunningJob { peer, name, .. }) = self.running.remove(&job) {
            match &failure {
                Some(reason) => {
                    self.counts.failed += 1;
                    tracing::info!(%peer, thunk = %name, ?reason, "a lease failed");
                }
                None => {
                    self.counts.succeeded += 1;
                    tracing::info!(%peer, thunk = %name, "a lease succeeded");
                }
            }
            self.send_event(&JobEvent::Ended { peer, name, failure });
        }
    }

    fn record_withdrawal(&mut self, job: JobKey) {
        if let Some(RunningJob { peer, name, .. }) = self.running.remove(&job) {
            self.counts.withdrawn += 1;
            tracing::info!(%peer, thunk = %name, "a lease was stopped");
            let failure = Some("it was stopped before it ended".into());
            self.send_event(&JobEvent::Ended { peer, name, failure });
        }
    }

    /// Remembers trees that this machine has. Returns an input if one of them is new.
    fn hold(&mut self, trees: BTreeSet<ValueName>) -> Option<Input> {
        let before = self.hold_order.len();
        for tree in trees {
            if self.holds.insert(tree) {
                self.hold_order.push_back(tree);
            }
        }
        let is_new = self.hold_order.len() > before;
        while self.hold_order.len() > limits::TREES_HELD {
            if let Some(oldest) = self.hold_order.pop_front() {
                self.holds.remove(&oldest);
            }
        }
        is_new.then(|| Input::Holds(self.holds.clone()))
    }

    /// Checks in another task which of the offered trees this machine has.
    pub(super) fn on_gossip(&mut self, from: PeerId, message: &[u8], tasks: &mut Tasks) {
        let offer = match Offer::decode(message) {
            Ok(offer) => offer,
            Err(error) => return tracing::debug!(peer = %from, %error, "an offer is malformed"),
        };
        if from == self.executor.own || self.offers_pending >= limits::OFFERS_PENDING {
            return;
        }
        self.offers_pending += 1;
        let store = self.executor.store.clone();
        let unchecked = TaskResult::OfferChecked(from, offer.clone(), BTreeSet::new());
        tasks.spawn_blocking(unchecked, move || {
            let held: BTreeSet<ValueName> = offer
                .trees
                .iter()
                .copied()
                .filter(|tree| store.closures().contains_tree(*tree))
                .collect();
            TaskResult::OfferChecked(from, offer, held)
        });
    }

    pub(super) fn on_offer_checked(
        &mut self,
        peer: PeerId,
        offer: Offer,
        held: BTreeSet<ValueName>,
    ) -> Vec<Input> {
        self.offers_pending -= 1;
        self.hold(held).into_iter().chain([Input::Offer(peer, offer)]).collect()
    }

    pub(super) fn on_fetched(
        &mut self,
        job: JobKey,
        fetched: Result<Arc<Thunk>, Failure>,
    ) -> Vec<Input> {
        self.jobs.remove(&job);
        if fetched.is_err() {
            self.held.remove(&job);
            self.doubt_store();
        }
        let holds = fetched.as_ref().ok().and_then(|thunk| self.hold(thunk.files_and_trees().1));
        holds.into_iter().chain([Input::Fetched(job, fetched)]).collect()
    }

    pub(super) fn on_ran(
        &mut self,
        job: JobKey,
        result: JobResult,
        durations: &Durations,
    ) -> Option<Input> {
        if self.start_signals.contains_key(&job) {
            // The preparation failed before the job could start: `Effect::Run` starts it again.
            return None;
        }
        self.jobs.remove(&job);
        self.held.remove(&job);
        let JobResult { end, objects, kept } = result;
        if !kept.is_empty() {
            self.send_message(job.stream, FromWorker::Kept(job.lease, kept));
        }
        if end.is_err() {
            self.doubt_store();
        }
        let failure = end.as_ref().err().map(|failure| Arc::clone(&failure.reason));
        end.iter().for_each(|signed| self.record_given(job, signed, durations));
        self.record_end(job, failure);
        Some(Input::Ended(job, end, objects))
    }

    /// Verifies the inputs of the next jobs again, because a damaged or lost one may have caused a failure.
    fn doubt_store(&mut self) {
        if self.doubted.is_none_or(|at| at.elapsed() >= DOUBT_EVERY) {
            self.doubted = Some(Instant::now());
            self.executor.store.health().doubt_verified();
        }
    }

    pub(super) fn close(&mut self, stream: StreamId) {
        self.requesters.remove(&stream);
        // A running job may continue as an orphan.
        self.held.retain(|job, _| job.stream != stream || self.running.contains_key(job));
    }

    /// Answers when the claim machine has drained.
    pub(super) fn await_drain(&mut self, drained: oneshot::Sender<()>) {
        self.drains.push(drained);
        if self.is_drained {
            self.on_drained();
        }
    }

    pub(super) fn is_draining(&self) -> bool {
        !self.drains.is_empty()
    }

    fn on_drained(&mut self) {
        self.is_drained = true;
        for drained in self.drains.drain(..) {
            let _ = drained.send(());
        }
    }

    /// Counts a receipt towards the credit, unless its result is from an earlier run.
    fn record_given(&self, job: JobKey, signed: &SignedReduction, durations: &Durations) {
        if let Some(RunningJob { peer, thunk, .. }) =
            self.running.get(&job).filter(|_| !signed.remembered)
        {
            let usage = signed.reduction.usage;
            let earned = credit::earned(usage.cpu_time, usage.wall_time, thunk.spec().limits.cpus);
            durations.served_runs.record(usage.wall_time);
            self.credit.change(|ledger| ledger.record_given(now_s(), *peer, earned));
        }
    }

    pub(super) fn perform(&mut self, effect: Effect, streams: &ClaimStreams, tasks: &mut Tasks) {
        match effect {
            Effect::Open(stream, peer, open) => {
                let queue = streams.claim(stream, peer, open);
                self.requesters.insert(stream, (peer, queue));
            }
            Effect::Send(stream, message) => self.send_message(stream, message),
            Effect::Close(stream) => self.close(stream),
            Effect::Fetch(job, lease) => self.fetch(job, lease, tasks),
            Effect::Prepare(job, name, thunk) => {
                let (signal, gate) = StartGate::new();
                self.start_signals.insert(job, signal);
                self.run(job, name, thunk, Some(gate), tasks);
            }
            Effect::Run { job, name, thunk, .. } => {
                self.record_start(job, name, &thunk);
                let signal = self.start_signals.remove(&job);
                // Starts a job that was not prepared, or whose preparation failed.
                if signal.is_none_or(|signal| signal.send(()).is_err()) {
                    self.run(job, name, thunk, None, tasks);
                }
            }
            Effect::Stop(job) => {
                self.start_signals.remove(&job);
                self.held.remove(&job);
                if let Some(task) = self.jobs.remove(&job) {
                    task.abort();
                }
                self.record_withdrawal(job);
            }
            Effect::Drained => self.on_drained(),
        }
    }

    fn fetch(&mut self, job: JobKey, lease: Lease, tasks: &mut Tasks) {
        let Some((requester, _)) = self.requesters.get(&job.stream) else { return };
        tracing::debug!(peer = %requester, thunk = %lease.thunk, "a lease arrived");
        self.credit.change(credit::Ledger::record_lease);
        let terms = self.terms.remove(&job.stream).filter(|it| it.lease == job.lease);
        let (keep_above, places) = terms.map_or_default(|it| (it.keep_above, it.places));
        self.held.insert(job, HeldLease { since: Instant::now(), keep_above });
        let fetch = self.executor.clone().fetch(*requester, lease, places);
        let broken = TaskResult::Fetched(job, Err(executor::broken()));
        let task = tasks.spawn(broken, async move { TaskResult::Fetched(job, fetch.await) });
        self.jobs.insert(job, task);
    }

    fn run(
        &mut self,
        job: JobKey,
        name: ThunkName,
        thunk: Arc<Thunk>,
        gate: Option<StartGate>,
        tasks: &mut Tasks,
    ) {
        let mut executor = self.executor.clone();
        executor.is_guest = true;
        executor.requester = self.requesters.get(&job.stream).map(|(peer, _)| *peer);
        let broken = TaskResult::Ran(job, Box::new(JobResult::failed(executor::broken())));
        let keep_above = self.held.get(&job).and_then(|held| held.keep_above);
        let task = tasks.spawn(broken, async move {
            TaskResult::Ran(job, Box::new(executor.run(name, thunk, gate, keep_above).await))
        });
        self.jobs.insert(job, task);
    }

    fn send_message(&mut self, stream: StreamId, message: FromWorker) {
        let Some((peer, queue)) = self.requesters.get(&stream) else { return };
        if let FromWorker::HandBack(leases) = &message {
            tracing::info!(%peer, leases = leases.len(), "handing back leases");
        }
        if queue.try_send(message).is_err() {
            tracing::debug!(%peer, "closing a claim stream: the requester does not read its messages");
            self.requesters.remove(&stream);
            self.overflowed.push(stream);
        }
    }
}
