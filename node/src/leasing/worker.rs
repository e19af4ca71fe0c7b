//! The worker's side: receives leases, and sends receipts.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use mesh_protocol::limits;
use mesh_protocol::name::{ThunkName, ValueName};
use mesh_protocol::peer::{PeerId, StreamId};
use mesh_protocol::sched::claim::{Effect, Input, JobKey};
use mesh_protocol::sched::credit;
use mesh_protocol::sched::force::Failure;
use mesh_protocol::sched::lease::{self, OutputCopy};
use mesh_protocol::sched::sharing::Treatment;
use mesh_protocol::thunk::Thunk;
use mesh_protocol::wire::claim::{FromWorker, Lease, LeaseId, SignedReduction, Terms};
use mesh_protocol::wire::offer::Offer;
use mesh_sandbox::StartGate;
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{mpsc, oneshot};
use tokio::task::AbortHandle;
use tokio::time::Instant;

use super::checks::ReceiptResult;
use super::client::ClientId;
use super::event_loop::LeasingLoop;
use super::executor::{self, JobResult, LocalResult};
use super::lookups::Found;
use super::streams::ToRequester;
use super::{JobCounts, JobEvent, compose};
use crate::net::membership::now_s;

/// State that the claim machine's effects act on.
#[derive(Default)]
pub(super) struct Worker {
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
    pub(super) overflowed: Vec<StreamId>,
    pub(super) is_drained: bool,
    /// True if the owner has frozen the thunks of others.
    is_frozen: bool,
    /// Running thunks, for watchers and for the credit.
    running: BTreeMap<JobKey, RunningJob>,
    pub(super) watchers: Vec<mpsc::Sender<JobEvent>>,
    /// Number of thunks that ended, by result.
    pub(super) counts: JobCounts,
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

/// Result of a task.
pub(super) enum TaskResult {
    /// The trees of an offer that this machine has.
    OfferChecked(PeerId, Offer, BTreeSet<ValueName>),
    Fetched(JobKey, Result<Arc<Thunk>, Failure>),
    Ran(JobKey, Box<JobResult>),
    Own(LeaseId, ThunkName, Box<LocalResult>),
    OutputsFetched(LeaseId, ReceiptResult),
    /// Results of recording the reductions of workers.
    Recorded(Vec<(ThunkName, Result<(), Failure>)>),
    /// The result of a thunk of a build, if another member knows it.
    LookedUp(ClientId, ThunkName, Found),
    /// The outputs of a copy that did not arrive.
    Copied(OutputCopy, BTreeSet<ValueName>),
    /// A thunk has waited long enough for its look-up.
    Waited(ClientId, ThunkName),
    Volunteers(super::VolunteerEvent),
}

impl Worker {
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

    /// Remembers trees that this machine has. Returns false if all were known.
    fn hold(&mut self, trees: BTreeSet<ValueName>) -> bool {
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
        is_new
    }
}

impl LeasingLoop {
    pub(super) fn on_task_result(&mut self, result: TaskResult) {
        match result {
            TaskResult::OfferChecked(peer, offer, held) => self.on_offer_checked(peer, offer, held),
            TaskResult::Fetched(job, fetched) => self.on_fetched(job, fetched),
            // The preparation failed before the job could start: `Effect::Run` starts it again.
            TaskResult::Ran(job, _) if self.worker.start_signals.contains_key(&job) => {}
            TaskResult::Ran(job, end) => {
                self.worker.jobs.remove(&job);
                self.worker.held.remove(&job);
                let JobResult { end, objects, kept } = *end;
                if !kept.is_empty() {
                    self.send_message(job.stream, FromWorker::Kept(job.lease, kept));
                }
                let failure = end.as_ref().err().map(|failure| Arc::clone(&failure.reason));
                end.iter().for_each(|signed| self.record_given(job, signed));
                self.worker.record_end(job, failure);
                self.claim(Input::Ended(job, end, objects));
            }
            TaskResult::Own(lease, name, end) => self.on_own_ended(lease, name, *end),
            TaskResult::Volunteers(event) => self.on_volunteer_event(event),
            TaskResult::Waited(client, name) => self.on_waited(client, name),
            TaskResult::Copied(copy, missing) => self.lease(lease::Input::Copied(copy, missing)),
            TaskResult::Recorded(all) => self.on_recorded(all),
            TaskResult::LookedUp(client, name, known) => self.on_looked_up(client, name, known),
            TaskResult::OutputsFetched(lease, result) => self.on_outputs_fetched(lease, result),
        }
    }

    /// Counts a receipt towards the credit, unless its result is from an earlier run.
    fn record_given(&mut self, job: JobKey, signed: &SignedReduction) {
        if let Some(RunningJob { peer, thunk, .. }) =
            self.worker.running.get(&job).filter(|_| !signed.remembered)
        {
            let usage = signed.reduction.usage;
            let earned = credit::earned(usage.cpu_time, usage.wall_time, thunk.spec().limits.cpus);
            self.durations.served_runs.record(usage.wall_time);
            self.credit.change(|ledger| ledger.record_given(now_s(), *peer, earned));
        }
    }

    /// Applies the owner's policy to the thunks of others, and to those of the jobs that this node leads for them.
    pub(super) fn treat_guests(&mut self, treatment: Treatment) {
        self.worker.is_frozen = treatment != Treatment::Run;
        self.executor.engine.freeze_guests(self.worker.is_frozen);
        // A node that is ending does not wait for frozen thunks.
        if treatment == Treatment::Evict || self.worker.is_frozen && self.is_draining() {
            self.claim(Input::Evict);
            self.lease(lease::Input::EvictGuests);
        }
    }

    pub(super) fn on_offer(&mut self, peer: PeerId, offer: Offer, held: BTreeSet<ValueName>) {
        self.hold(held);
        self.claim(Input::Offer(peer, offer));
    }

    pub(super) fn on_claim_closed(&mut self, stream: StreamId) {
        self.worker.requesters.remove(&stream);
        self.worker.held.retain(|job, _| job.stream != stream);
        self.claim(Input::Closed(stream));
    }

    fn on_fetched(&mut self, job: JobKey, fetched: Result<Arc<Thunk>, Failure>) {
        self.worker.jobs.remove(&job);
        match &fetched {
            Ok(thunk) => self.hold(compose::values(thunk).1),
            Err(_) => drop(self.worker.held.remove(&job)),
        }
        self.claim(Input::Fetched(job, fetched));
    }

    fn hold(&mut self, trees: BTreeSet<ValueName>) {
        if self.worker.hold(trees) {
            self.claim(Input::Holds(self.worker.holds.clone()));
        }
    }

    pub(super) fn claim_effect(&mut self, effect: Effect) {
        match effect {
            Effect::Open(stream, peer, open) => {
                let queue = self.streams.claim(stream, peer, open);
                self.worker.requesters.insert(stream, (peer, queue));
            }
            Effect::Send(stream, message) => self.send_message(stream, message),
            Effect::Close(stream) => {
                self.worker.requesters.remove(&stream);
                self.worker.held.retain(|job, _| job.stream != stream);
            }
            Effect::Fetch(job, lease) => self.fetch(job, lease),
            Effect::Prepare(job, name, thunk) => {
                let (signal, gate) = StartGate::new();
                self.worker.start_signals.insert(job, signal);
                self.run(job, name, thunk, Some(gate));
            }
            Effect::Run { job, name, thunk, .. } => {
                self.worker.record_start(job, name, &thunk);
                let signal = self.worker.start_signals.remove(&job);
                // Starts a job that was not prepared, or whose preparation failed.
                if signal.is_none_or(|signal| signal.send(()).is_err()) {
                    self.run(job, name, thunk, None);
                }
            }
            Effect::Stop(job) => {
                self.worker.start_signals.remove(&job);
                self.worker.held.remove(&job);
                if let Some(task) = self.worker.jobs.remove(&job) {
                    task.abort();
                }
                self.worker.record_withdrawal(job);
            }
            Effect::Drained => self.on_drained(),
        }
    }

    fn fetch(&mut self, job: JobKey, lease: Lease) {
        let Some((requester, _)) = self.worker.requesters.get(&job.stream) else { return };
        tracing::debug!(peer = %requester, thunk = %lease.thunk, "a lease arrived");
        self.credit.change(credit::Ledger::record_lease);
        let terms = self.worker.terms.remove(&job.stream).filter(|it| it.lease == job.lease);
        let (keep_above, places) = terms.map(|it| (it.keep_above, it.places)).unwrap_or_default();
        self.worker.held.insert(job, HeldLease { since: Instant::now(), keep_above });
        let fetch = self.executor.clone().fetch(*requester, lease, places);
        let broken = TaskResult::Fetched(job, Err(executor::broken()));
        self.spawn(job, broken, async move { TaskResult::Fetched(job, fetch.await) });
    }

    fn run(&mut self, job: JobKey, name: ThunkName, thunk: Arc<Thunk>, gate: Option<StartGate>) {
        let mut executor = self.executor.clone();
        executor.is_guest = true;
        executor.requester = self.worker.requesters.get(&job.stream).map(|(peer, _)| *peer);
        let broken = TaskResult::Ran(job, Box::new(JobResult::failed(executor::broken())));
        let keep_above = self.worker.held.get(&job).and_then(|held| held.keep_above);
        self.spawn(job, broken, async move {
            TaskResult::Ran(job, Box::new(executor.run(name, thunk, gate, keep_above).await))
        });
    }

    fn spawn(
        &mut self,
        job: JobKey,
        if_it_panics: TaskResult,
        work: impl Future<Output = TaskResult> + Send + 'static,
    ) {
        let task = self.tasks.spawn(if_it_panics, work);
        self.worker.jobs.insert(job, task);
    }

    fn send_message(&mut self, stream: StreamId, message: FromWorker) {
        let Some((peer, queue)) = self.worker.requesters.get(&stream) else { return };
        if let FromWorker::HandBack(leases) = &message {
            tracing::info!(%peer, leases = leases.len(), "handing back leases");
        }
        if queue.try_send(message).is_err() {
            tracing::debug!(%peer, "closing a claim stream: the requester does not read its messages");
            self.worker.requesters.remove(&stream);
            self.worker.overflowed.push(stream);
        }
    }
}
