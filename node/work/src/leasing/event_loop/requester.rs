//! The requester's side: grants leases, and receives receipts.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use mesh_node_net::in_place::in_place;
use mesh_node_net::membership::now_s;
use mesh_protocol::limits;
use mesh_protocol::name::{ThunkName, ValueName};
use mesh_protocol::peer::{PeerId, StreamId};
use mesh_protocol::sched::audit::{AuditResult, Finding};
use mesh_protocol::sched::credit;
use mesh_protocol::sched::force::Failure;
use mesh_protocol::sched::lease::{Effect, Input, LeaseEvent, PendingResult};
use mesh_protocol::thunk::{Reduction, Thunk};
use mesh_protocol::time::{Span, Time};
use mesh_protocol::wire::claim::{FromWorker, LeaseId, SignedReduction, Timeline};
use mesh_sandbox::early;
use mesh_sandbox::query::{FAILURE_MARK, has_queries};
use mesh_store::Store;
use tokio::task::AbortHandle;

use super::LeasingLoop;
use crate::leasing::checks::{AuditOutcome, ReceiptResult};
use crate::leasing::client::{LeaseTimes, LeaseUpdate, LeasingEvent};
use crate::leasing::compose::LeaseDraft;
use crate::leasing::executor::{self, LocalResult, ThunkExecutor};
use crate::leasing::memo_writer::MemoWriter;
use crate::leasing::queries::Purpose;
use crate::leasing::runs::{self, Runs};
use crate::leasing::served::ServedStreams;
use crate::leasing::streams::Outgoing;
use crate::leasing::tasks::TaskResult;

/// State that the lease machine's effects act on.
pub(super) struct Requester {
    pub(super) runs: Runs,
    pub(super) workers: ServedStreams,
    pub(super) writer: MemoWriter,
    /// Times of the receipts whose outputs are being fetched.
    receipt_times: BTreeMap<LeaseId, ReceiptTimes>,
    own: BTreeMap<LeaseId, OwnRun>,
}

struct OwnRun {
    task: AbortHandle,
    is_command: bool,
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
    pub(super) fn new(executor: ThunkExecutor) -> Self {
        Self {
            runs: Runs::default(),
            workers: ServedStreams::default(),
            writer: MemoWriter::new(executor),
            receipt_times: BTreeMap::new(),
            own: BTreeMap::new(),
        }
    }

    /// Returns the number of own thunks that run on this machine.
    pub(super) fn own_running(&self) -> u32 {
        u32::try_from(self.own.len()).unwrap_or(u32::MAX)
    }
}

impl LeasingLoop {
    pub(super) fn on_worker(&mut self, stream: StreamId, message: FromWorker) {
        if let FromWorker::Started(lease) = message
            && let Some(name) =
                self.member.leases().and_then(|leases| leases.leased_thunk(stream, lease))
        {
            let at = self.requester.workers.peer(stream);
            self.requester.runs.record_start(name, at);
        }
        self.lease(Input::Received(stream, message));
    }

    /// Fetches the outputs of a receipt, and audits some of them. Afterwards, the force machine may
    /// receive them.
    fn fetch_outputs(&mut self, pending: PendingResult) {
        let audit = self.overseer.audit(&pending, self.is_of_volunteer(pending.lease));
        let PendingResult { lease, peer, thunk, reduction, granted, timeline } = pending;
        let (received, cores) = (self.now(), thunk.spec().limits.cpus);
        let earned = credit::earned(reduction.usage.cpu_time, received - granted, cores);
        let times = ReceiptTimes { granted, received, timeline, earned };
        self.requester.receipt_times.insert(lease, times);
        let kept = self.member.leases().and_then(|leases| leases.kept_outputs(lease)).cloned();
        let (store, reported) =
            (self.executor.store.clone(), has_queries(&thunk).then(|| reduction.clone()));
        let fetch = self.executor.clone().fetch_outputs(peer, reduction, kept.unwrap_or_default());
        let broken = TaskResult::OutputsFetched(lease, Err(executor::BROKEN.to_owned()), false);
        self.tasks.spawn(broken, async move {
            let fetched = match (fetch.await, audit) {
                (Ok(()), Some(audit)) => Ok(audit.run().await),
                (fetched, _) => fetched.map(|()| None),
            };
            TaskResult::OutputsFetched(
                lease,
                fetched,
                reported.is_some_and(|it| reports_failure(&store, &it)),
            )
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
        // A deferred result of a volunteer ends its run later.
        let leases = self.member.leases();
        self.requester
            .receipt_times
            .retain(|lease, _| leases.is_some_and(|it| it.has_lease(*lease)));
    }

    /// Judges the worker of a lease, and returns the input that settles the lease.
    fn on_audited(&mut self, lease: LeaseId, audit: AuditOutcome) -> Input {
        let judgement = self.overseer.judge(&audit);
        let AuditOutcome { peer, name, finding, replacement } = audit;
        let agrees = finding == Finding::Audited(AuditResult::Agrees);
        self.requester.runs.send_update(name, &LeaseUpdate::Checked(name));
        match replacement {
            Some(end) => {
                if let Some(times) = self.requester.receipt_times.get(&lease).filter(|_| agrees) {
                    self.record_used(peer, name, times.earned);
                }
                Input::Replaced(lease, end)
            }
            None => Input::OutputsFetched(lease, judgement.receipt()),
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
        let is_command = self.requester.own.remove(&lease).is_some_and(|run| run.is_command);
        let (outcome, reduction) = end;
        self.requester.runs.record_attempt(name, &outcome);
        if let Ok(reduction) = &reduction {
            self.durations.own_runs.record(reduction.usage.wall_time);
            self.requester.runs.send_update(name, &ran(reduction, None, None));
            if is_command && reports_failure(&self.executor.store, reduction) {
                self.lease(Input::ReportsFailure(lease));
            }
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
                self.requester.workers.queue(stream, Outgoing::Message(message));
            }
            Effect::Close(stream) => self.requester.workers.close(stream),
            Effect::FetchOutputs(pending) => self.fetch_outputs(*pending),
            Effect::Run { lease, name, thunk, .. } => self.run_own(lease, name, thunk),
            Effect::StopOwn(lease) => {
                if let Some(run) = self.requester.own.remove(&lease) {
                    run.task.abort();
                }
            }
            Effect::Record(lease, signed) => self.record(lease, &signed),
            Effect::Ended(run, end) => {
                self.requester.writer.end_run(run, end, &mut self.requester.runs)
            }
            Effect::Event(event) => self.on_event(event),
            Effect::Kept(thunk, kept) => {
                let clients = self.requester.runs.record_kept(thunk, &kept);
                self.requester.writer.set_kept_for(thunk, clients);
            }
            Effect::Verify(effect) => {
                self.overseer.perform(self.now(), effect, &mut self.requester.runs, &mut self.tasks)
            }
            Effect::Copy(copy) => self.copy_outputs(copy),
            Effect::Arrived(names) => self.requester.runs.broadcast(&names, LeasingEvent::Arrived),
            Effect::Lost(names) => self.requester.runs.broadcast(&names, LeasingEvent::Lost),
        }
    }

    fn grant(&mut self, stream: StreamId, lease: LeaseId, name: ThunkName, thunk: Arc<Thunk>) {
        let Some(worker) = self.requester.workers.peer(stream) else { return };
        // A volunteer gets everything from this node, which alone knows what it may read.
        let sources = if self.is_of_volunteer(lease) {
            Vec::new()
        } else {
            self.sources(worker, &thunk, lease)
        };
        let purpose = match early::position(&thunk) {
            _ if has_queries(&thunk) => Some(Purpose::Queries),
            // Only a whole result of a volunteer can be checked.
            Some(_) if !self.is_of_volunteer(lease) => Some(Purpose::Metadata),
            _ => None,
        };
        if let Some(purpose) = purpose {
            let is_wanted = |other| self.requester.runs.is_wanted(other);
            self.executor.queries.admit((name, purpose), worker, is_wanted);
        }
        let draft = LeaseDraft { lease, name, thunk, sources };
        self.requester.workers.queue(stream, Outgoing::Lease(draft));
        self.requester.runs.send_update(name, &LeaseUpdate::Leased(name, worker));
    }

    /// Returns the peers that probably have the large inputs. Each lease begins with another peer,
    /// to distribute the load.
    fn sources(&self, worker: PeerId, thunk: &Thunk, lease: LeaseId) -> Vec<PeerId> {
        let (files, trees) = thunk.files_and_trees();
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
        // The terms name only one keeper of each input.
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
        let absent = self.member.leases().map(|it| it.absent_among(thunk.files_and_trees().0));
        let is_command = has_queries(&thunk);
        let task = self.tasks.spawn(broken, async move {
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
        self.requester.own.insert(lease, OwnRun { task, is_command });
    }

    fn record(&mut self, lease: LeaseId, signed: &SignedReduction) {
        let (now, reduction) = (self.now(), &signed.reduction);
        let volunteer = reduction.unconfirmed_by().and_then(|mut ids| ids.next());
        let at = PeerId::from_hex(volunteer.unwrap_or(&reduction.executor));
        // An audit may have replaced the worker's result.
        let at = at.filter(|peer| *peer != self.executor.own);
        // All builds that want the thunk receive a remembered result, also those that have not opted in.
        if signed.remembered && volunteer.is_none() {
            self.requester.writer.set_remembered(reduction, at);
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
        self.requester.writer.record(reduction.clone(), &mut self.tasks);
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
            LeaseEvent::Leased(lease, name, _) => {
                let run = self.member.leases().and_then(|leases| leases.run_of(*lease));
                run.into_iter().for_each(|run| runs.twins.on_leased(*name, run));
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

/// Returns true if the result of a command, which is in the store, has the mark of a failure.
fn reports_failure(store: &Store, reduction: &Reduction) -> bool {
    let has_mark =
        |tree| store.trees().read_tree(tree).is_ok_and(|tree| tree.get(FAILURE_MARK).is_some());
    in_place(|| reduction.files_and_trees().1.into_iter().any(has_mark))
}

fn ran(reduction: &Reduction, at: Option<PeerId>, trip: Option<LeaseTimes>) -> LeaseUpdate {
    LeaseUpdate::Ran { thunk: reduction.thunk, at, busy: reduction.usage.wall_time, trip }
}
