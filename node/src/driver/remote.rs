//! Runs that the node leases to members, and those that fall back to this process.
//!
//! A thunk that fails on another machine is retried here, whatever the cause: a build that works
//! without a mesh must work with one, and a real failure must show its complete output. Thunks that
//! no worker claims run here, too.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use mesh_protocol::limits;
use mesh_protocol::name::{ThunkName, ValueName};
use mesh_protocol::peer::PeerId;
use mesh_protocol::sched::custody::OutputPolicy;
use mesh_protocol::sched::force::{Failure, FailureClass, RunId};
use mesh_protocol::sched::level::Level;
use mesh_protocol::thunk::{Isolation, Thunk};
use mesh_sandbox::Engine;
use tokio::time::Instant;

use super::runner::{EngineRunner, RunnerEvent};
use super::{Load, Offload};
use crate::deadline::sleep_until;
use crate::leasing::client::{Client, LeaseUpdate, LeasingEvent, LeasingRequest};

/// Local engine of a driver that uses a leasing task.
pub(super) struct LocalFallback {
    /// Without one, a thunk that would run here fails instead.
    pub(super) engine: Option<Arc<dyn Engine>>,
    pub(super) offload: Offload,
}

pub(super) struct LeasingRunner {
    client: Client,
    /// Messages for the leasing task, until its channel has space. The task may be waiting for this
    /// driver, so the driver must not wait for the task.
    outbox: VecDeque<LeasingRequest>,
    runs: BTreeMap<RunId, (ThunkName, Arc<Thunk>)>,
    thunks: BTreeMap<ThunkName, Arc<Thunk>>,
    /// Thunks that are running.
    started: BTreeSet<ThunkName>,
    /// Thunks that another member has claimed, but not started.
    leased: BTreeSet<ThunkName>,
    /// Thunks that ended with an outcome on this machine's node.
    ended_here: BTreeSet<ThunkName>,
    slots: u32,
    /// Last time that a thunk started or ended, or that the first thunk became ready.
    last_progress: Instant,
    local: Option<LocalRuns>,
}

/// Runs in this process: as many as it has slots, and at least one.
struct LocalRuns {
    engine: Option<EngineRunner>,
    offload: Offload,
    /// Runs whose inputs may not be in the store.
    blocked: BTreeSet<RunId>,
    waiting: VecDeque<RunId>,
    running: BTreeSet<RunId>,
    /// Running ones whose start the driver has not received.
    unannounced: VecDeque<RunId>,
}

/// Next event.
enum RemoteEvent {
    Leasing(Option<LeasingEvent>),
    Load(Load),
    Local(RunnerEvent),
    ClaimTimeout,
    Sent(bool),
}

impl LeasingRunner {
    pub(super) fn new(client: Client, fallback: Option<LocalFallback>) -> Self {
        let local = fallback.map(|LocalFallback { engine, offload }| LocalRuns {
            engine: engine.map(EngineRunner::new),
            offload,
            blocked: BTreeSet::new(),
            waiting: VecDeque::new(),
            running: BTreeSet::new(),
            unannounced: VecDeque::new(),
        });
        Self {
            client,
            outbox: VecDeque::new(),
            runs: BTreeMap::new(),
            thunks: BTreeMap::new(),
            started: BTreeSet::new(),
            leased: BTreeSet::new(),
            ended_here: BTreeSet::new(),
            slots: 0,
            last_progress: Instant::now(),
            local,
        }
    }

    pub(super) fn start(&mut self, run: RunId, name: ThunkName, thunk: Arc<Thunk>, level: Level) {
        if self.runs.is_empty() {
            self.last_progress = Instant::now();
        }
        self.runs.insert(run, (name, Arc::clone(&thunk)));
        self.thunks.insert(name, Arc::clone(&thunk));
        self.outbox.push_back(LeasingRequest::Ready { run, name, thunk, level });
    }

    pub(super) fn levels(&mut self, levels: Vec<(RunId, Level)>) {
        self.outbox.push_back(LeasingRequest::Levels(levels));
    }

    pub(super) fn look_up(&mut self, name: ThunkName, first: Option<PeerId>) {
        self.outbox.push_back(LeasingRequest::LookUp(name, first));
    }

    pub(super) fn set_output_policy(&mut self, policy: OutputPolicy) {
        if self.client.can_keep {
            self.outbox.push_back(LeasingRequest::Outputs(policy));
        }
    }

    pub(super) fn bring(&mut self, names: &[ValueName]) {
        let chunks = names.chunks(limits::CUSTODY_NAMES);
        self.outbox.extend(chunks.map(|names| LeasingRequest::Bring(names.to_vec())));
    }

    pub(super) fn release(&mut self, run: RunId) {
        if let Some(local) = &mut self.local
            && local.blocked.remove(&run)
        {
            local.waiting.push_back(run);
            self.start_local();
        }
    }

    pub(super) fn stop(&mut self, run: RunId) {
        let is_here = self.local.as_mut().is_some_and(|local| local.stop(run));
        self.forget(run);
        if !is_here {
            self.outbox.push_back(LeasingRequest::Stop(run));
        }
    }

    /// Stops the run of a thunk, unless a worker has started it. Returns the run that was stopped.
    pub(super) fn withdraw(&mut self, name: ThunkName) -> Option<RunId> {
        let (run, _) = self.runs.iter().find(|(_, (known, _))| *known == name)?;
        let run = *run;
        (!self.started.contains(&name)).then(|| self.stop(run))?;
        Some(run)
    }

    pub(super) fn set_slots(&mut self, slots: u32) {
        self.slots = slots;
        let offloads_all = self.local.as_ref().is_some_and(LocalRuns::offloads_all);
        self.outbox.push_back(LeasingRequest::Slots(if offloads_all { 0 } else { slots }));
    }

    /// Stops all runs on the local engine and returns it, for use without the leasing task.
    pub(super) fn take_engine(&mut self) -> Option<EngineRunner> {
        let LocalRuns { engine, running, .. } = self.local.take()?;
        let mut engine = engine?;
        running.into_iter().for_each(|run| engine.stop(run));
        Some(engine)
    }

    /// Returns the next event. Cancel-safe: no event is lost.
    pub(super) async fn next(&mut self) -> RunnerEvent {
        loop {
            while let Some(run) = self.local.as_mut().and_then(|it| it.unannounced.pop_front()) {
                if let Some((name, thunk)) = self.runs.get(&run) {
                    return RunnerEvent::Started(*name, Arc::clone(thunk), None);
                }
            }
            let event = self.select().await;
            if let Some(event) = self.on_event(event) {
                return event;
            }
        }
    }

    async fn select(&mut self) -> RemoteEvent {
        let claim_timeout = self.claim_timeout();
        let Client { events, requests, load, .. } = &mut self.client;
        let (outbox, local) = (&mut self.outbox, &mut self.local);
        tokio::select! {
            event = events.recv() => RemoteEvent::Leasing(event),
            load = changed(load) => RemoteEvent::Load(load),
            permit = requests.reserve(), if !outbox.is_empty() => {
                let is_open = permit.is_some();
                if let (Some(permit), Some(message)) = (permit, outbox.pop_front()) {
                    permit.send(message);
                }
                RemoteEvent::Sent(is_open)
            }
            ran = ran(local) => RemoteEvent::Local(ran),
            () = claim_timeout => RemoteEvent::ClaimTimeout,
        }
    }

    /// Completes when ready thunks have waited for [`limits::LOCAL_FALLBACK`] without a claim. If no
    /// thunk may run here, workers have more time to fetch the inputs of what they have claimed.
    fn claim_timeout(&self) -> impl Future<Output = ()> + use<> {
        let waits = self.runs.len() > self.local.as_ref().map_or(0, LocalRuns::count);
        let bound = self.slots.max(1) as usize;
        let has_room = self.local.as_ref().is_some_and(|local| local.count() < bound);
        let is_stuck = waits && has_room && self.started.is_empty();
        let offloads_all = self.local.as_ref().is_some_and(LocalRuns::offloads_all);
        let patience = match offloads_all && !self.leased.is_empty() {
            true => limits::LEASED_FALLBACK,
            false => limits::LOCAL_FALLBACK,
        };
        let due = is_stuck.then(|| self.last_progress + patience.into());
        sleep_until(due)
    }

    fn on_event(&mut self, event: RemoteEvent) -> Option<RunnerEvent> {
        match event {
            RemoteEvent::Leasing(None) | RemoteEvent::Sent(false) => {
                Some(RunnerEvent::LeasingEnded)
            }
            RemoteEvent::Leasing(Some(event)) => self.on_leasing_event(event),
            RemoteEvent::Load(load) => Some(RunnerEvent::Load(self.load(load))),
            RemoteEvent::Sent(true) => None,
            RemoteEvent::Local(RunnerEvent::Ran(run, name, end)) => {
                self.forget(run);
                if let Some(local) = &mut self.local {
                    local.running.remove(&run);
                }
                self.start_local();
                Some(RunnerEvent::Ran(run, name, end))
            }
            RemoteEvent::Local(other) => Some(other),
            RemoteEvent::ClaimTimeout => self.on_claim_timeout(),
        }
    }

    fn on_leasing_event(&mut self, event: LeasingEvent) -> Option<RunnerEvent> {
        match event {
            LeasingEvent::Started(name, at) => {
                self.leased.remove(&name);
                self.started.insert(name);
                self.last_progress = Instant::now();
                let thunk = self.thunks.get(&name)?;
                Some(RunnerEvent::Started(name, Arc::clone(thunk), at))
            }
            LeasingEvent::Tried(name, end) => {
                self.started.remove(&name);
                self.last_progress = Instant::now();
                if end.is_ok() && self.thunks.contains_key(&name) {
                    self.ended_here.insert(name);
                }
                Some(RunnerEvent::Tried(name, end))
            }
            LeasingEvent::Ended(run, Err(failure)) if self.should_retry(run, failure.class) => {
                self.run_locally(run, &failure.reason)
            }
            LeasingEvent::Ended(run, end) => {
                self.forget(run);
                Some(RunnerEvent::Ended(run, end))
            }
            LeasingEvent::Update(LeaseUpdate::Leased(name)) => {
                if self.thunks.contains_key(&name) && !self.started.contains(&name) {
                    self.leased.insert(name);
                    self.last_progress = Instant::now();
                }
                None
            }
            LeasingEvent::Update(LeaseUpdate::LeasedTo(name, to)) => {
                self.thunks.get(&name).map(|known| RunnerEvent::Sent(name, Arc::clone(known), to))
            }
            LeasingEvent::Update(update) => {
                if let LeaseUpdate::PutBack { thunk, .. } = &update {
                    self.leased.remove(thunk);
                }
                Some(RunnerEvent::Update(update))
            }
            LeasingEvent::Kept(kept) => Some(RunnerEvent::Kept(kept)),
            LeasingEvent::Arrived(names) => Some(RunnerEvent::Arrived(names)),
            LeasingEvent::Lost(names) => Some(RunnerEvent::Lost(names)),
            LeasingEvent::Learned(name, outputs, by) => {
                Some(RunnerEvent::Learned(name, outputs, by))
            }
        }
    }

    /// Returns true if this process should retry a failed run. A program that failed on this
    /// machine's node is not retried, because its complete output is known. Nor is one with devices, which this
    /// machine may not have, or any on a machine without an engine.
    fn should_retry(&self, run: RunId, class: FailureClass) -> bool {
        let Some((name, thunk)) = self.runs.get(&run) else { return false };
        let Some(local) = &self.local else { return false };
        let is_final = self.ended_here.contains(name)
            || !thunk.spec().limits.devices.is_empty()
            || local.offload == Offload::Only;
        !(class == FailureClass::Program && is_final)
    }

    /// Withdraws the run that has waited longest from the leasing task, and runs it here.
    fn on_claim_timeout(&mut self) -> Option<RunnerEvent> {
        let local = self.local.as_ref()?;
        let run = self.runs.keys().find(|run| !local.has(**run)).copied()?;
        self.outbox.push_back(LeasingRequest::Stop(run));
        let is_demanding = self.runs[&run].1.spec().limits.isolation > Isolation::Bare;
        let reason = match self.leased.is_empty() {
            true if is_demanding => "no worker with the isolation that it demands claimed it",
            true => "no worker claimed it",
            false => "no worker started it",
        };
        self.run_locally(run, reason)
    }

    fn run_locally(&mut self, run: RunId, reason: &str) -> Option<RunnerEvent> {
        let (name, thunk) = self.runs.get(&run)?;
        let local = self.local.as_mut()?;
        if local.engine.is_none() {
            self.forget(run);
            return Some(RunnerEvent::Ended(run, Err(Failure::of_machine(reason))));
        }
        local.blocked.insert(run);
        Some(RunnerEvent::FellBack(run, *name, Arc::clone(thunk), reason.into()))
    }

    fn start_local(&mut self) {
        let bound = self.slots.max(1) as usize;
        let Some(local) = &mut self.local else { return };
        while local.running.len() < bound
            && let Some(run) = local.waiting.pop_front()
        {
            if let Some(((name, thunk), engine)) = self.runs.get(&run).zip(local.engine.as_mut()) {
                local.running.insert(run);
                local.unannounced.push_back(run);
                engine.start(run, *name, Arc::clone(thunk));
            }
        }
    }

    fn forget(&mut self, run: RunId) {
        if let Some((name, _)) = self.runs.remove(&run) {
            self.thunks.remove(&name);
            self.started.remove(&name);
            self.leased.remove(&name);
            self.ended_here.remove(&name);
        }
    }

    fn load(&self, load: Load) -> Load {
        let local = self.local.as_ref();
        let running =
            local.map_or(0, |local| u32::try_from(local.running.len()).unwrap_or(u32::MAX));
        match local.is_some_and(LocalRuns::offloads_all) {
            // Thunks for other members neither use nor want slots of this machine.
            true => Load { running, wanted: 0 },
            false => Load { running: load.running.saturating_add(running), ..load },
        }
    }
}

impl LocalRuns {
    /// Returns true if a thunk runs on this machine only when no other member can run it.
    fn offloads_all(&self) -> bool {
        self.offload != Offload::Rest
    }

    fn count(&self) -> usize {
        self.blocked.len() + self.waiting.len() + self.running.len()
    }

    fn has(&self, run: RunId) -> bool {
        self.running.contains(&run) || self.blocked.contains(&run) || self.waiting.contains(&run)
    }

    fn stop(&mut self, run: RunId) -> bool {
        let was_here = self.has(run);
        self.blocked.remove(&run);
        self.waiting.retain(|waiting| *waiting != run);
        if let (true, Some(engine)) = (self.running.remove(&run), &mut self.engine) {
            engine.stop(run);
        }
        was_here
    }
}

/// Waits for the next change of the load, or forever if the leasing task has ended.
async fn changed(load: &mut tokio::sync::watch::Receiver<Load>) -> Load {
    match load.changed().await {
        Ok(()) => *load.borrow_and_update(),
        // `RemoteEvent::Leasing` reports the end of the task.
        Err(_) => std::future::pending().await,
    }
}

async fn ran(local: &mut Option<LocalRuns>) -> RunnerEvent {
    match local.as_mut().and_then(|local| local.engine.as_mut()) {
        Some(engine) => engine.next().await,
        None => std::future::pending().await,
    }
}

#[cfg(test)]
#[path = "remote_tests.rs"]
mod tests;
