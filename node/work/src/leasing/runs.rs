//! Maps the run numbers of drivers to those of the node. Each driver numbers its own runs, and the
//! state machines need one numbering.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use mesh_protocol::graph::Outputs;
use mesh_protocol::limits;
use mesh_protocol::name::{ThunkName, ValueName};
use mesh_protocol::peer::PeerId;
use mesh_protocol::sched::force::{Failure, RunId};
use mesh_protocol::sched::kept_outputs::OutputPolicy;
use mesh_protocol::sched::level::Level;
use mesh_protocol::sched::twins::Twins;
use mesh_protocol::thunk::{Reduction, Thunk};
use mesh_protocol::wire::claim::KeptOutputs;
use mesh_sandbox::{Exit, Outcome};

use super::client::{ClientId, LeaseUpdate, LeasingEvent};

/// Runs of all drivers, and queued events for drivers.
#[derive(Default)]
pub(super) struct Runs {
    next: u64,
    runs: BTreeMap<RunId, DriverRun>,
    by_client: BTreeMap<(ClientId, RunId), RunId>,
    by_name: BTreeMap<ThunkName, BTreeSet<RunId>>,
    events: Vec<(ClientId, LeasingEvent)>,
    /// Drivers that know about kept outputs.
    policies: BTreeMap<ClientId, OutputPolicy>,
    /// Drivers of the jobs that this node leads for other members, with those members.
    guests: BTreeMap<ClientId, PeerId>,
    /// Drivers that cannot repeat a thunk that fails.
    finals: BTreeSet<ClientId>,
    /// The runs that can do the work of each other.
    pub(super) twins: Twins<Request>,
}

/// A driver, and its thunk for the lease machine.
pub(super) type Request = (ClientId, ThunkName, Arc<Thunk>, Level);

/// Result that a worker had from an earlier run.
pub(super) struct Remembered {
    pub(super) outputs: Outputs,
    /// Member that made the outputs.
    pub(super) by: Option<PeerId>,
    /// Drivers that know which outputs the worker keeps; `None` if all are in the store.
    pub(super) kept_for: Option<BTreeSet<ClientId>>,
}

struct DriverRun {
    client: ClientId,
    run: RunId,
    name: ThunkName,
    /// Machine of the attempt whose start the driver has received, but not yet its end.
    started_at: Option<Option<PeerId>>,
    /// Members on which any attempt has started.
    workers: BTreeSet<PeerId>,
}

impl Runs {
    /// Adds a driver's run, and returns its number.
    pub(super) fn add(&mut self, client: ClientId, run: RunId, name: ThunkName) -> RunId {
        let id = RunId(self.next);
        self.next += 1;
        self.runs.insert(
            id,
            DriverRun { client, run, name, started_at: None, workers: BTreeSet::new() },
        );
        self.by_client.insert((client, run), id);
        self.by_name.entry(name).or_default().insert(id);
        id
    }

    /// Returns the number of a driver's run.
    pub(super) fn find(&self, client: ClientId, run: RunId) -> Option<RunId> {
        self.by_client.get(&(client, run)).copied()
    }

    /// Removes a run that a driver stopped, and returns its number.
    pub(super) fn stop(&mut self, client: ClientId, run: RunId) -> Option<RunId> {
        let id = self.find(client, run)?;
        self.remove(id)?;
        Some(id)
    }

    /// Removes all runs of a driver that ended, and returns their numbers.
    pub(super) fn leave(&mut self, client: ClientId) -> Vec<RunId> {
        self.policies.remove(&client);
        self.guests.remove(&client);
        self.finals.remove(&client);
        let range = (client, RunId(0))..=(client, RunId(u64::MAX));
        let runs: Vec<RunId> = self.by_client.range(range).map(|(_, id)| *id).collect();
        for id in &runs {
            self.remove(*id);
        }
        runs
    }

    /// Queues the start of an attempt on a member, or on this machine, for all drivers that want the
    /// thunk.
    pub(super) fn record_start(&mut self, name: ThunkName, at: Option<PeerId>) {
        for id in self.by_name.get(&name).into_iter().flatten() {
            let Some(driver_run) = self.runs.get_mut(id) else { continue };
            driver_run.workers.extend(at);
            if driver_run.started_at.replace(at).is_none() {
                self.events.push((driver_run.client, LeasingEvent::Started(name, at)));
            }
        }
    }

    /// Returns true if a driver's run of a thunk has had an attempt on this member.
    pub(super) fn has_started_on(&self, client: ClientId, name: ThunkName, worker: PeerId) -> bool {
        let ids = self.by_name.get(&name).into_iter().flatten();
        ids.filter_map(|id| self.runs.get(id))
            .any(|it| it.client == client && it.workers.contains(&worker))
    }

    /// Queues the start of the current attempt for the drivers that came later. They would otherwise take the thunk back.
    pub(super) fn repeat_start(&mut self, name: ThunkName) {
        let mut runs = self.by_name.get(&name).into_iter().flatten();
        if let Some(at) = runs.find_map(|id| self.runs.get(id)?.started_at) {
            self.record_start(name, at);
        }
    }

    /// Queues an update, for all drivers that want the thunk.
    pub(super) fn send_update(&mut self, thunk: ThunkName, update: &LeaseUpdate) {
        self.send_to_all(thunk, || LeasingEvent::Update(update.clone()));
    }

    /// Queues a result from an earlier run, for all drivers that want the thunk and can use it.
    pub(super) fn record_reuse(&mut self, thunk: ThunkName, result: &Remembered) {
        for client in self.clients_of(thunk) {
            if result.kept_for.as_ref().is_none_or(|clients| clients.contains(&client)) {
                let learned = LeasingEvent::Learned(thunk, Arc::clone(&result.outputs), result.by);
                self.events.push((client, learned));
            }
        }
    }

    pub(super) fn set_output_policy(&mut self, client: ClientId, policy: OutputPolicy) {
        self.policies.insert(client, policy);
    }

    pub(super) fn output_policy(&self, client: ClientId) -> Option<OutputPolicy> {
        self.policies.get(&client).copied()
    }

    /// Queues the outputs of a thunk that a worker keeps, for the drivers that want the thunk and
    /// know about kept outputs. Returns those drivers.
    pub(super) fn record_kept(
        &mut self,
        thunk: ThunkName,
        kept: &KeptOutputs,
    ) -> BTreeSet<ClientId> {
        let mut clients = self.clients_of(thunk);
        clients.retain(|client| self.policies.contains_key(client));
        self.events
            .extend(clients.iter().map(|client| (*client, LeasingEvent::Kept(kept.clone()))));
        clients
    }

    /// Queues the arrival or the loss of kept outputs, for all drivers that know about those.
    pub(super) fn broadcast(
        &mut self,
        names: &[ValueName],
        event: fn(Vec<ValueName>) -> LeasingEvent,
    ) {
        for client in self.policies.keys() {
            let chunks = names.chunks(limits::KEPT_OUTPUT_NAMES);
            self.events.extend(chunks.map(|names| (*client, event(names.to_vec()))));
        }
    }

    fn send_to_all(&mut self, thunk: ThunkName, event: impl Fn() -> LeasingEvent) {
        let clients = self.clients_of(thunk);
        self.events.extend(clients.into_iter().map(|id| (id, event())));
    }

    fn clients_of(&self, thunk: ThunkName) -> BTreeSet<ClientId> {
        let runs = self.by_name.get(&thunk).into_iter().flatten();
        runs.filter_map(|id| self.runs.get(id)).map(|driver_run| driver_run.client).collect()
    }

    /// Queues the end of an attempt, for all drivers that received its start.
    pub(super) fn record_attempt(&mut self, name: ThunkName, end: &Result<Outcome, String>) {
        for id in self.by_name.get(&name).into_iter().flatten() {
            if let Some(driver_run) = self.runs.get_mut(id)
                && driver_run.started_at.take().is_some()
            {
                self.events.push((driver_run.client, LeasingEvent::Tried(name, end.clone())));
            }
        }
    }

    /// Removes a run, and queues its result.
    pub(super) fn ended(&mut self, id: RunId, end: Result<Outputs, Failure>) {
        let Some(name) = self.name(id) else { return };
        if let Err(failure) = &end {
            self.record_attempt(name, &Err(failure.reason.to_string()));
        }
        if let Some(driver_run) = self.remove(id) {
            self.events.push((driver_run.client, LeasingEvent::Ended(driver_run.run, end)));
        }
    }

    /// Returns true if a driver waits for a thunk.
    pub(super) fn is_wanted(&self, name: ThunkName) -> bool {
        self.by_name.contains_key(&name)
    }

    /// Returns true if a run belongs to a job that this node leads for another member.
    pub(super) fn is_of_guest(&self, id: RunId) -> bool {
        self.runs.get(&id).is_some_and(|driver_run| self.guests.contains_key(&driver_run.client))
    }

    /// Marks a driver as one that cannot repeat a thunk that fails.
    pub(super) fn add_final(&mut self, client: ClientId) {
        self.finals.insert(client);
    }

    pub(super) fn has_finals(&self) -> bool {
        !self.finals.is_empty()
    }

    pub(super) fn is_final(&self, id: RunId) -> bool {
        self.client_of(id).is_some_and(|client| self.finals.contains(&client))
    }

    /// Marks a driver as that of another member's job.
    pub(super) fn add_guest(&mut self, client: ClientId, owner: PeerId) {
        self.guests.insert(client, owner);
    }

    /// Returns true if this node leads a job for another member.
    pub(super) fn has_guests(&self) -> bool {
        !self.guests.is_empty()
    }

    /// Returns the member whose job wants a thunk, unless the owner of this machine wants it too.
    pub(super) fn guest_of(&self, thunk: ThunkName) -> Option<PeerId> {
        let runs = self.by_name.get(&thunk)?.iter().filter_map(|id| self.runs.get(id));
        runs.map(|driver_run| self.guests.get(&driver_run.client).copied()).min()?
    }

    pub(super) fn client_of(&self, id: RunId) -> Option<ClientId> {
        self.runs.get(&id).map(|driver_run| driver_run.client)
    }

    pub(super) fn name(&self, id: RunId) -> Option<ThunkName> {
        self.runs.get(&id).map(|driver_run| driver_run.name)
    }

    /// Queues an event for a driver.
    pub(super) fn send_event(&mut self, client: ClientId, event: LeasingEvent) {
        self.events.push((client, event));
    }

    /// Removes the queued events, and returns them in order.
    pub(super) fn take_events(&mut self) -> Vec<(ClientId, LeasingEvent)> {
        std::mem::take(&mut self.events)
    }

    fn remove(&mut self, id: RunId) -> Option<DriverRun> {
        let driver_run = self.runs.remove(&id)?;
        self.by_client.remove(&(driver_run.client, driver_run.run));
        self.twins.remove(driver_run.name, id);
        if let Some(runs) = self.by_name.get_mut(&driver_run.name) {
            runs.remove(&id);
            if runs.is_empty() {
                self.by_name.remove(&driver_run.name);
            }
        }
        Some(driver_run)
    }
}

/// Returns the outcome that a run on another machine would have had here.
pub(super) fn outcome(reduction: &Reduction) -> Outcome {
    Outcome {
        exit: Exit::Code(0),
        outputs: reduction.outputs.clone(),
        missing: Vec::new(),
        stdout: reduction.stdout,
        stderr: reduction.stderr,
        usage: reduction.usage,
    }
}
