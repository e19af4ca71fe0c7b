//! The requester's side: grants leases, and receives receipts.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use mesh_protocol::graph::Outputs;
use mesh_protocol::limits;
use mesh_protocol::name::{ThunkName, ValueName};
use mesh_protocol::peer::{PeerId, StreamId};
use mesh_protocol::sched::audit::{AuditResult, Finding};
use mesh_protocol::sched::credit;
use mesh_protocol::sched::force::{Failure, RunId};
use mesh_protocol::sched::lease::{Effect, Input, LeaseEvent, PendingResult};
use mesh_protocol::thunk::{Reduction, Thunk};
use mesh_protocol::time::{Span, Time};
use mesh_protocol::wire::admission::Grant;
use mesh_protocol::wire::claim::{FromWorker, LeaseId, Open, SignedReduction, Timeline};
use tokio::task::AbortHandle;

use super::checks::{Audit, AuditOutcome, ReceiptResult};
use super::client::{ClientId, LeaseTimes, LeaseUpdate, LeasingEvent};
use super::compose::{self, LeaseDraft};
use super::event_loop::LeasingLoop;
use super::executor::{self, LocalResult};
use super::runs::{self, Remembered, Runs};
use super::sign;
use super::streams::{Outgoing, ToWorker};
use super::worker::TaskResult;
use crate::net::BoxStream;
use crate::net::membership::now_s;

/// Maximum number of claim streams of one peer: the current one, its replacement, and some that are
/// closing.
const STREAMS_PER_PEER: usize = 4;

/// State that the lease machine's effects act on.
#[derive(Default)]
pub(super) struct Requester {
    pub(super) runs: Runs,
    workers: BTreeMap<StreamId, (PeerId, ToWorker)>,
    /// Names and roles of the workers whose streams have not had their first message.
    grants: BTreeMap<StreamId, Box<Grant>>,
    /// Number of cores that each connected member has reported in a claim, and of the slots that it has given.
    pub(super) worker_cores: BTreeMap<PeerId, (u32, u32)>,
    next_stream: u64,
    /// Times of the receipts whose outputs are being fetched.
    receipt_times: BTreeMap<LeaseId, ReceiptTimes>,
    own: BTreeMap<LeaseId, AbortHandle>,
    /// Streams whose queue was full.
    pub(super) overflowed: Vec<StreamId>,
    /// Thunks whose reductions are being recorded, which takes as long as another process locks the
    /// log. Their runs end afterwards.
    recording: BTreeMap<ThunkName, Recording>,
    /// Reductions to record next. Only one task records at a time: several would wait for each
    /// other, and occupy threads that other tasks need.
    unrecorded: Vec<Reduction>,
    pub(super) is_recording: bool,
}

#[derive(Default)]
struct Recording {
    /// Number of pending writes.
    writes: u32,
    runs: Vec<(RunId, Outputs)>,
    remembered: Option<Remembered>,
    /// Drivers that know which outputs of the next reduction its worker keeps.
    kept_for: Option<BTreeSet<ClientId>>,
}

#[derive(Clone, Copy)]
struct ReceiptTimes {
    granted: Time,
    received: Time,
    /// Times at the worker, as it reports them.
    timeline: Timeline,
    /// Credit for the run, if its result counts.
    earned: Span,
}

impl Requester {
    /// Returns the number of own thunks that run on this machine.
    pub(super) fn own_running(&self) -> u32 {
        u32::try_from(self.own.len()).unwrap_or(u32::MAX)
    }

    fn queue(&mut self, stream: StreamId, outgoing: Outgoing) {
        let Some((peer, queue)) = self.workers.get(&stream) else { return };
        if queue.try_send(outgoing).is_err() {
            tracing::debug!(%peer, "closing a claim stream: the worker does not read its messages");
            self.workers.remove(&stream);
            self.overflowed.push(stream);
        }
    }
}

impl LeasingLoop {
    pub(super) fn on_incoming(
        &mut self,
        peer: PeerId,
        grant: Option<Box<Grant>>,
        stream: BoxStream,
    ) {
        let workers = &mut self.requester.workers;
        let of_peer = workers.values().filter(|(other, _)| *other == peer).count();
        if of_peer >= STREAMS_PER_PEER || workers.len() >= limits::CLAIMANTS + STREAMS_PER_PEER {
            return tracing::debug!(%peer, "refusing a claim stream: there are too many");
        }
        let id = StreamId(self.requester.next_stream);
        self.requester.next_stream += 1;
        let is_volunteer = grant.as_ref().is_some_and(|it| it.cohort().is_some());
        let readable = is_volunteer.then(|| self.executor.transfers.readable_by(peer));
        let queue = self.streams.serve(id, (peer, readable), stream);
        self.requester.workers.insert(id, (peer, queue));
        self.requester.grants.extend(grant.map(|grant| (id, grant)));
    }

    pub(super) fn on_opened(&mut self, stream: StreamId, peer: PeerId, open: Open) {
        self.requester.worker_cores.insert(peer, (open.capabilities.cores, open.window.slots));
        match self.requester.grants.remove(&stream) {
            Some(grant) => self.lease(Input::OpenedBy(stream, grant, open)),
            None => self.lease(Input::Opened(stream, peer, open)),
        }
    }

    pub(super) fn on_served_closed(&mut self, stream: StreamId) {
        self.requester.workers.remove(&stream);
        self.requester.grants.remove(&stream);
        self.lease(Input::Closed(stream));
    }

    pub(super) fn on_worker(&mut self, stream: StreamId, message: FromWorker) {
        if let FromWorker::Started(lease) = message
            && let Some(name) =
                self.member.leases().and_then(|leases| leases.leased_thunk(stream, lease))
        {
            let at = self.requester.workers.get(&stream).map(|(peer, _)| *peer);
            self.requester.runs.record_start(name, at);
        }
        self.lease(Input::Received(stream, message));
    }

    /// Fetches the outputs of a receipt, and audits some of them. Afterwards, the force machine may
    /// receive them.
    fn fetch_outputs(&mut self, pending: PendingResult) {
        let PendingResult { lease, peer, thunk, reduction, granted, timeline } = pending;
        let (received, cores) = (self.now(), thunk.spec().limits.cpus);
        let earned = credit::earned(reduction.usage.cpu_time, received - granted, cores);
        let times = ReceiptTimes { granted, received, timeline, earned };
        self.requester.receipt_times.insert(lease, times);
        let audit = (!self.is_of_volunteer(lease) && self.audits.wants(peer)).then(|| Audit {
            peer,
            name: reduction.thunk,
            thunk,
            reported: reduction.clone(),
            summarize: self.volunteers.summarizer(),
            executor: self.executor.clone(),
            permits: Arc::clone(&self.audit_permits),
        });
        let kept = self.member.leases().and_then(|leases| leases.kept_outputs(lease)).cloned();
        let fetch = self.executor.clone().fetch_outputs(peer, reduction, kept.unwrap_or_default());
        let broken = TaskResult::OutputsFetched(lease, Err(executor::BROKEN.to_owned()));
        self.tasks.spawn(broken, async move {
            let fetched = match (fetch.await, audit) {
                (Ok(()), Some(audit)) => Ok(audit.run().await),
                (fetched, _) => fetched.map(|()| None),
            };
            TaskResult::OutputsFetched(lease, fetched)
        });
    }

    fn is_of_volunteer(&self, lease: LeaseId) -> bool {
        self.member.leases().is_some_and(|leases| leases.is_of_volunteer(lease))
    }

    pub(super) fn on_outputs_fetched(&mut self, lease: LeaseId, fetched: ReceiptResult) {
        let shortened =
            |reason: String| reason.chars().take(limits::CLAIM_REASON_BYTES / 4).collect();
        let input = match fetched {
            Ok(Some(audit)) => self.on_audited(lease, audit),
            fetched => Input::OutputsFetched(lease, fetched.map(drop).map_err(shortened)),
        };
        self.lease(input);
        self.requester.receipt_times.remove(&lease);
    }

    /// Judges the worker of a lease, and returns the input that settles the lease.
    fn on_audited(&mut self, lease: LeaseId, audit: AuditOutcome) -> Input {
        let AuditOutcome { peer, name, finding, replacement } = audit;
        let agrees = finding == Finding::Audited(AuditResult::Agrees);
        // Further successes of a proven member change nothing that matters after a restart.
        self.volunteers.has_unsaved |= !agrees || !self.audits.proven().contains(&peer);
        self.requester.runs.send_update(name, &LeaseUpdate::Checked(name));
        match finding {
            Finding::Audited(result) => self.audits.record(peer, result),
            Finding::Doubt | Finding::Open => {
                tracing::warn!(%peer, %name, "a command had another result here; checking all results of its member again");
                self.audits.doubt(peer);
            }
        }
        let is_false = finding == Finding::Audited(AuditResult::FalseResult);
        if is_false {
            self.executor.transfers.lied(peer, format!("running {name} here gave other outputs"));
            self.liars.push(peer);
        } else if finding == Finding::Audited(AuditResult::Varies) {
            tracing::info!(%name, "cannot audit a result: it varies between runs");
        }
        match replacement {
            Some(end) => {
                if let Some(times) = self.requester.receipt_times.get(&lease).filter(|_| agrees) {
                    self.record_used(peer, name, times.earned);
                }
                Input::Replaced(lease, end)
            }
            None if is_false => Input::OutputsFetched(
                lease,
                Err("running the thunk here gave other outputs".to_owned()),
            ),
            None => Input::OutputsFetched(lease, Ok(())),
        }
    }

    fn record_used(&self, worker: PeerId, thunk: ThunkName, earned: Span) {
        self.credit.change(|ledger| {
            ledger.record_used(now_s(), worker, earned);
            // The leader of a job passes the work on to the job's owner.
            if let Some(owner) = self.requester.runs.guest_of(thunk) {
                ledger.record_given(now_s(), owner, earned);
            }
        });
    }

    pub(super) fn on_own_ended(&mut self, lease: LeaseId, name: ThunkName, end: LocalResult) {
        self.requester.own.remove(&lease);
        let (outcome, reduction) = end;
        self.requester.runs.record_attempt(name, &outcome);
        if let Ok(reduction) = &reduction {
            self.durations.own_runs.record(reduction.usage.wall_time);
            self.requester.runs.send_update(name, &ran(reduction, None, None));
        }
        self.lease(match reduction {
            Ok(reduction) => Input::OwnReduced(lease, Box::new(reduction)),
            Err(failure) => Input::OwnEnded(lease, Err(failure)),
        });
    }

    pub(super) fn lease_effect(&mut self, effect: Effect) {
        match effect {
            Effect::Lease { stream, lease, name, thunk } => {
                self.grant(stream, lease, name, thunk);
            }
            Effect::Send(stream, message) => {
                self.requester.queue(stream, Outgoing::Message(message));
            }
            Effect::Close(stream) => drop(self.requester.workers.remove(&stream)),
            Effect::FetchOutputs(pending) => self.fetch_outputs(*pending),
            Effect::Run { lease, name, thunk, .. } => self.run_own(lease, name, thunk),
            Effect::StopOwn(lease) => {
                if let Some(run) = self.requester.own.remove(&lease) {
                    run.abort();
                }
            }
            Effect::Record(lease, signed) => self.record(lease, &signed),
            Effect::Ended(run, end) => self.end_run(run, end),
            Effect::Event(event) => self.on_event(event),
            Effect::Kept(thunk, kept) => {
                let clients = self.requester.runs.record_kept(thunk, &kept);
                self.requester.recording.entry(thunk).or_default().kept_for = Some(clients);
            }
            Effect::Verify(effect) => self.on_verification(effect),
            Effect::Copy(copy) => self.copy_outputs(copy),
            Effect::Arrived(names) => self.requester.runs.broadcast(&names, LeasingEvent::Arrived),
            Effect::Lost(names) => self.requester.runs.broadcast(&names, LeasingEvent::Lost),
        }
    }

    fn grant(&mut self, stream: StreamId, lease: LeaseId, name: ThunkName, thunk: Arc<Thunk>) {
        let Some(&(worker, _)) = self.requester.workers.get(&stream) else { return };
        // A volunteer gets everything from this node, which alone knows what it may read.
        let sources = if self.is_of_volunteer(lease) {
            Vec::new()
        } else {
            self.sources(worker, &thunk, lease)
        };
        if mesh_sandbox::query::has_queries(&thunk) {
            self.executor.queries.admit(name, worker, |other| self.requester.runs.is_wanted(other));
        }
        let draft = LeaseDraft { lease, name, thunk, sources };
        self.requester.queue(stream, Outgoing::Lease(draft));
        self.requester.runs.send_update(name, &LeaseUpdate::Leased(name));
        self.requester.runs.send_update(name, &LeaseUpdate::LeasedTo(name, worker));
    }

    /// Returns the peers that probably have the large inputs. Each lease begins with another peer,
    /// to distribute the load.
    fn sources(&self, worker: PeerId, thunk: &Thunk, lease: LeaseId) -> Vec<PeerId> {
        let (files, trees) = compose::values(thunk);
        let large = files.iter().filter(|name| name.digest().length > limits::LEASE_INLINE_BYTES);
        let heavy: Vec<&ValueName> =
            trees.iter().chain(large).take(limits::LOCALITY_INPUTS).collect();
        let leases = self.member.leases();
        let holders = leases
            .into_iter()
            .flat_map(|leases| heavy.iter().flat_map(|name| leases.peers_with_value(name)));
        let holders: BTreeSet<PeerId> = holders.filter(|peer| *peer != worker).collect();
        let mut sources: Vec<PeerId> = holders.into_iter().collect();
        if !sources.is_empty() {
            let turn = lease.0 as usize % sources.len();
            sources.rotate_left(turn);
        }
        // A worker of release 0.1.0 receives no terms, and finds kept inputs only through these.
        let absent = leases.map(|leases| leases.absent_among(files.iter().copied()));
        let mut keepers: BTreeSet<PeerId> =
            absent.into_iter().flatten().flat_map(|it| it.0).collect();
        keepers.remove(&worker);
        sources.retain(|peer| !keepers.contains(peer));
        sources.splice(..0, keepers);
        sources.truncate(limits::LEASE_SOURCES);
        sources
    }

    fn run_own(&mut self, lease: LeaseId, name: ThunkName, thunk: Arc<Thunk>) {
        self.requester.runs.record_start(name, None);
        let (owner, credit) = (self.requester.runs.guest_of(name), self.credit.clone());
        let mut executor = self.executor.clone();
        executor.is_guest = owner.is_some();
        let broken = (Err(executor::BROKEN.to_owned()), Err(executor::broken()));
        let broken = TaskResult::Own(lease, name, Box::new(broken));
        let absent = self.member.leases().map(|it| it.absent_among(compose::values(&thunk).0));
        let run = self.tasks.spawn(broken, async move {
            for (holders, names) in absent.into_iter().flatten() {
                if let Some(lost) = executor.fetch_kept(holders, names).await.first() {
                    let reason = format!("its input {lost} was lost with the worker that had it");
                    let end = (Err(reason.clone()), Err(Failure::of_machine(reason)));
                    return TaskResult::Own(lease, name, Box::new(end));
                }
            }
            let cores = thunk.spec().limits.cpus;
            let end = executor.reduce(name, thunk, None).await;
            if let (Some(owner), Ok(Reduction { usage, .. })) = (owner, &end.1) {
                let earned = credit::earned(usage.cpu_time, usage.wall_time, cores);
                credit.change(|ledger| ledger.record_given(now_s(), owner, earned));
            }
            TaskResult::Own(lease, name, Box::new(end))
        });
        self.requester.own.insert(lease, run);
    }

    fn record(&mut self, lease: LeaseId, signed: &SignedReduction) {
        let (now, reduction) = (self.now(), &signed.reduction);
        let volunteer = reduction.unconfirmed_by().and_then(|mut ids| ids.next());
        let at = sign::peer_of(volunteer.unwrap_or(&reduction.executor));
        // An audit may have replaced the worker's result.
        let at = at.filter(|peer| *peer != self.executor.own);
        let recording = self.requester.recording.entry(reduction.thunk).or_default();
        recording.writes += 1;
        let kept_for = recording.kept_for.take();
        // All builds that want the thunk receive a remembered result, also those that have not opted in.
        if signed.remembered && volunteer.is_none() {
            let outputs = Arc::new(reduction.outputs.clone());
            recording.remembered = Some(Remembered { outputs, by: at, kept_for });
        } else {
            let times = self.requester.receipt_times.get(&lease).copied();
            if let Some((worker, times)) = at.zip(times) {
                self.record_used(worker, reduction.thunk, times.earned);
            }
            let (runs, times) = (&mut self.requester.runs, at.and(times));
            let trip = times.map(|it| LeaseTimes::new([it.granted, it.received, now], it.timeline));
            self.durations.own_runs.record(reduction.usage.wall_time);
            trip.iter().for_each(|it| self.durations.transfers.record(it.transfer_time()));
            runs.send_update(reduction.thunk, &ran(reduction, at, trip));
            runs.record_attempt(reduction.thunk, &Ok(runs::outcome(reduction)));
        }
        self.requester.unrecorded.push(reduction.clone());
        self.record_next();
    }

    fn record_next(&mut self) {
        if self.requester.is_recording || self.requester.unrecorded.is_empty() {
            return;
        }
        self.requester.is_recording = true;
        let reductions = std::mem::take(&mut self.requester.unrecorded);
        let executor = self.executor.clone();
        let broken = |reduction: &Reduction| (reduction.thunk, Err(executor::broken()));
        let broken = TaskResult::Recorded(reductions.iter().map(broken).collect());
        self.tasks
            .spawn_blocking(broken, move || TaskResult::Recorded(executor.record_all(&reductions)));
    }

    pub(super) fn on_recorded(&mut self, all: Vec<(ThunkName, Result<(), Failure>)>) {
        self.requester.is_recording = false;
        self.record_next();
        all.into_iter().for_each(|(thunk, recorded)| self.on_recorded_one(thunk, recorded));
    }

    /// Ends the runs of a thunk after its reduction was recorded: the force machine receives only
    /// outputs that are in the store, or that it knows to be kept.
    fn on_recorded_one(&mut self, thunk: ThunkName, recorded: Result<(), Failure>) {
        let Some(recording) = self.requester.recording.get_mut(&thunk) else { return };
        recording.writes -= 1;
        // Another write may succeed, and one is enough.
        if recorded.is_err() && recording.writes > 0 {
            return;
        }
        if let (Some(remembered), Ok(())) = (recording.remembered.take(), &recorded) {
            self.requester.runs.record_reuse(thunk, &remembered);
        }
        let runs = std::mem::take(&mut recording.runs);
        if recording.writes == 0 {
            self.requester.recording.remove(&thunk);
        }
        for (run, outputs) in runs {
            self.requester.runs.ended(run, recorded.clone().map(|()| outputs));
        }
    }

    fn end_run(&mut self, run: RunId, end: Result<Outputs, Failure>) {
        let name = self.requester.runs.name(run);
        let recording = name.and_then(|name| self.requester.recording.get_mut(&name));
        match (recording, end) {
            (Some(recording), Ok(outputs)) => recording.runs.push((run, outputs)),
            (_, end) => self.requester.runs.ended(run, end),
        }
    }

    fn on_event(&mut self, event: LeaseEvent) {
        let runs = &mut self.requester.runs;
        match &event {
            LeaseEvent::Requeued(thunk, at, reason) => {
                let (thunk, at, reason) = (*thunk, *at, reason.to_string());
                runs.send_update(
                    thunk,
                    &LeaseUpdate::PutBack { thunk, at, reason: reason.clone() },
                );
                runs.record_attempt(thunk, &Err(reason));
            }
            LeaseEvent::Leased(lease, ..) => {
                let waited = self.member.leases().and_then(|leases| leases.queue_time(*lease));
                waited.into_iter().for_each(|it| self.durations.queue.record(it));
            }
            LeaseEvent::Speculated(thunk, _) => {
                runs.send_update(*thunk, &LeaseUpdate::Speculated(*thunk))
            }
            LeaseEvent::Wasted(thunk, ran) => {
                runs.send_update(*thunk, &LeaseUpdate::Wasted(*thunk, *ran))
            }
            LeaseEvent::Misbehaved(peer, what) => {
                self.executor.transfers.lied(*peer, (*what).to_owned());
            }
            _ => {}
        }
        (self.watcher)(event);
    }
}

fn ran(reduction: &Reduction, at: Option<PeerId>, trip: Option<LeaseTimes>) -> LeaseUpdate {
    LeaseUpdate::Ran { thunk: reduction.thunk, at, busy: reduction.usage.wall_time, trip }
}
