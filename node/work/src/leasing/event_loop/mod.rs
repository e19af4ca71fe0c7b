//! The leasing task: selects the next event, applies it to a state machine, and performs the
//! effects.

mod kept;
mod lookups;
mod requester;
mod steps;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use mesh_node_net::deadline::sleep_until;
use mesh_node_net::in_place::in_place;
use mesh_node_net::{NetworkEvent, Service, Topic};
use mesh_protocol::codec::Message;
use mesh_protocol::peer::PeerId;
use mesh_protocol::sched::audit::Audits;
use mesh_protocol::sched::burst::Backlog;
use mesh_protocol::sched::lease::{Leases, SessionId};
use mesh_protocol::sched::member::{self, CoreLimits, Effect, Member, Settings};
use mesh_protocol::sched::sharing::Treatment;
use mesh_protocol::sched::{claim, lease, twins};
use mesh_protocol::time::Time;
use mesh_protocol::wire::claim::Capabilities;
use mesh_protocol::wire::claim::FromRequester;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

pub use self::lookups::RecallCounts;
use self::lookups::ResultLookups;
use self::requester::Requester;
pub use self::steps::Steps;
use super::client::{ClientId, LeasingEvent, LeasingRequest};
use super::executor::{Reruns, ThunkExecutor};
use super::free_cores::CoreMeter;
use super::oversight::{Overseer, Oversight};
use super::queries::Queries;
use super::run_times::{RUN_TIMES_FILE, RunTimesFile};
use super::runs::Request;
use super::streams::ClaimStreams;
use super::tasks::{TaskResult, Tasks, VolunteerEvent};
use super::worker::Worker;
use super::{LeasingMessage, LeasingParts, LeasingStatus, Workstation};
use crate::credit::Credit;
use crate::histogram::Durations;
use crate::leasing::client::Load;

pub(super) struct LeasingLoop {
    start: Instant,
    executor: ThunkExecutor,
    streams: ClaimStreams,
    watcher: Box<dyn FnMut(lease::LeaseEvent) + Send>,
    member: Member,
    overseer: Overseer,
    requester: Requester,
    worker: Worker,
    tasks: Tasks,
    pub(super) credit: Credit,
    durations: Durations,
    /// See [`Leasing::has_guests`](super::Leasing::has_guests).
    pub(super) has_guests: Arc<AtomicBool>,
    /// Maximum number of busy cores.
    slots: u32,
    /// Maximum number of those that run others' work.
    shared_slots: u32,
    /// Last division of the cores that the state machine received.
    core_limits: CoreLimits,
    members: BTreeSet<PeerId>,
    clients: BTreeMap<ClientId, (mpsc::Sender<LeasingEvent>, u32)>,
    /// Members that drivers prefer.
    preferred: BTreeMap<ClientId, PeerId>,
    /// Work that drivers have not turned into thunks yet.
    backlogs: BTreeMap<ClientId, Backlog>,
    load: watch::Sender<Load>,
    lookups: ResultLookups,
    run_times: Option<RunTimesFile>,
    meter: Option<CoreMeter>,
    /// Number of slots whose cores the owner's processes have left free in the last measurement.
    free_slots: u32,
    are_guests_frozen: bool,
}

impl LeasingLoop {
    pub(super) fn new(
        parts: LeasingParts,
        queries: Queries,
        inbox: mpsc::WeakSender<LeasingMessage>,
        load: watch::Sender<Load>,
    ) -> Self {
        let LeasingParts { store, engine, network, transfers, cache, key, .. } = parts;
        let own = network.own();
        // Must exceed all offer numbers from before a restart of this node.
        let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or(Duration::ZERO);
        let first_offer = u64::try_from(since.as_micros()).unwrap_or(0);
        let capabilities = Capabilities { runs_commands: engine.can_watch(), ..parts.capabilities };
        let member =
            Member::new(&Settings::of(capabilities, parts.seed), parts.policy, first_offer);
        let executor = ThunkExecutor {
            store,
            engine,
            transfers,
            cache,
            key: Arc::clone(&key),
            own,
            reruns: Reruns::default(),
            queries,
            requester: Some(own),
            is_guest: false,
        };
        let credit = Credit::default();
        Self {
            start: Instant::now(),
            streams: ClaimStreams {
                store: executor.store.clone(),
                network,
                key,
                transfers: executor.transfers.clone(),
                inbox,
            },

            watcher: parts.watcher,
            member,
            overseer: Overseer::new(
                executor.clone(),
                credit.clone(),
                Audits::new(parts.check_permille, parts.seed),
                parts.slots,
                first_offer,
            ),
            requester: Requester::new(executor.clone()),
            worker: Worker::new(executor.clone(), credit.clone()),
            tasks: Tasks::default(),
            executor,
            credit,
            durations: Durations::default(),
            has_guests: Arc::default(),
            slots: parts.slots,
            shared_slots: parts.slots,
            core_limits: CoreLimits::of(0),
            members: BTreeSet::new(),
            clients: BTreeMap::new(),
            preferred: BTreeMap::new(),
            backlogs: BTreeMap::new(),
            load,
            lookups: ResultLookups::default(),
            run_times: None,
            meter: None,
            free_slots: u32::MAX,
            are_guests_frozen: false,
        }
    }

    fn settle_on(&mut self, workstation: &Workstation) {
        let (file, history) = RunTimesFile::open(workstation.home.join(RUN_TIMES_FILE));
        self.run_times = Some(file);
        self.lease(lease::Input::History(Box::new(history)));
        self.set_idle_guests(workstation.has_idle_guests);
    }

    fn set_idle_guests(&mut self, has_idle_guests: bool) {
        if has_idle_guests {
            self.meter.get_or_insert_with(CoreMeter::new);
        } else if self.meter.take().is_some() {
            self.free_slots = u32::MAX;
            self.pass_on_free_slots();
        }
    }

    pub(super) async fn serve(mut self, mut inbox: mpsc::Receiver<LeasingMessage>) {
        self.finish_event();
        loop {
            let due = sleep_until(self.next_deadline());
            let has_guests = self.has_guests.load(Ordering::Relaxed);
            let measurement =
                sleep_until(self.meter.as_ref().map(|it| it.next_measurement(has_guests)));
            tokio::select! {
                            message = inbox.recv() => match message {
                                Some(message) => self.on_message(message),
                                None => return,
                            },
                            result = self.tasks.next() => self.on_task_result(result),
                            () = due => {
            let mut effects = Vec::new();
            self.member.handle_timeout(self.now(), &mut effects);
            self.carry_out(effects);
            }
                            () = measurement => self.measure_cores(),
                        }
            self.finish_event();
            self.send_client_events().await;
        }
    }

    fn now(&self) -> Time {
        Time::ZERO + self.start.elapsed().into()
    }

    fn next_deadline(&self) -> Option<Instant> {
        let next =
            self.member.next_deadline().into_iter().chain(self.overseer.next_deadline()).min()?;
        Some(self.start + (next - Time::ZERO).into())
    }

    fn measure_cores(&mut self) {
        let Some(meter) = &mut self.meter else { return };
        let before = std::mem::replace(&mut self.free_slots, meter.measure(self.shared_slots));
        // Runs of a guest's job may have started here since.
        if self.free_slots != before || self.requester.runs.has_guests() {
            self.pass_on_free_slots();
        }
    }

    fn pass_on_free_slots(&mut self) {
        let free = if self.are_guests_frozen { 0 } else { self.free_slots };
        self.claim(claim::Input::Free(free));
        self.lease(lease::Input::Free(free));
    }

    fn on_message(&mut self, message: LeasingMessage) {
        match message {
            LeasingMessage::Network(event) => self.on_network(event),
            LeasingMessage::Claim(grant, stream) => {
                self.requester.workers.accept(&self.streams, grant.peer, Some(grant), stream)
            }
            LeasingMessage::Volunteers(event) => self.on_volunteers(event),
            LeasingMessage::Opened(stream, peer, open) => {
                let input = self.requester.workers.on_opened(stream, peer, open);
                self.lease(input);
            }
            LeasingMessage::FromWorker(stream, message) => self.on_worker(stream, message),
            LeasingMessage::ServedClosed(stream) => {
                self.requester.workers.close(stream);
                self.lease(lease::Input::Closed(stream));
            }
            LeasingMessage::FromRequester(stream, message) => {
                if let FromRequester::Terms(terms) = message {
                    return self.worker.set_terms(stream, terms);
                }
                self.claim(claim::Input::Received(stream, message));
            }
            LeasingMessage::ClaimClosed(stream) => {
                self.worker.close(stream);
                self.claim(claim::Input::Closed(stream));
            }
            LeasingMessage::Join(client, guest, is_final, sender) => {
                // Without slots, this machine has no engine.
                if is_final || self.slots == 0 {
                    self.requester.runs.add_final(client);
                }
                guest.into_iter().for_each(|owner| self.requester.runs.add_guest(client, owner));
                self.clients.insert(client, (sender, 0));
            }
            LeasingMessage::Client(client, message) => self.on_client(client, message),
            LeasingMessage::Workstation(workstation) => self.settle_on(&workstation),
            LeasingMessage::ReleaseWorkers if self.requester.runs.has_finals() => {
                for stream in self.requester.workers.streams() {
                    self.on_message(LeasingMessage::ServedClosed(stream));
                }
            }
            LeasingMessage::ReleaseWorkers => {}
            LeasingMessage::Slots(slots) => self.slots = slots,
            LeasingMessage::Resize(slots, memory_mib) => {
                self.slots = slots;
                self.member.resize(slots, memory_mib);
            }
            LeasingMessage::Speed(permille) => self.member.set_speed(permille),
            LeasingMessage::IdleGuests(has_idle_guests) => self.set_idle_guests(has_idle_guests),
            LeasingMessage::SharedSlots(slots) => self.shared_slots = slots,
            LeasingMessage::Guests(treatment) => self.treat_guests(treatment),
            LeasingMessage::Weights(weights) => self.claim(claim::Input::Weights(weights)),
            LeasingMessage::Drain(grace, drained) => {
                self.claim(claim::Input::Drain(grace));
                self.worker.await_drain(drained);
            }
            LeasingMessage::Watch(watcher) => self.worker.watch(watcher),
            LeasingMessage::Trusted(sender) => {
                let _ = sender.send(self.overseer.proven());
            }
            LeasingMessage::Steps(sender) => drop(sender.send(self.steps())),
            LeasingMessage::Status(sender) => {
                // The caller may have stopped waiting.
                let _ = sender.send(self.status());
            }
        }
    }

    fn on_task_result(&mut self, result: TaskResult) {
        match result {
            TaskResult::OfferChecked(peer, offer, held) => {
                for input in self.worker.on_offer_checked(peer, offer, held) {
                    self.claim(input);
                }
            }
            TaskResult::Fetched(job, fetched) => {
                for input in self.worker.on_fetched(job, fetched) {
                    self.claim(input);
                }
            }
            TaskResult::Ran(job, end) => {
                if let Some(input) = self.worker.on_ran(job, *end, &self.durations) {
                    self.claim(input);
                }
            }
            TaskResult::Own(lease, name, end) => self.on_own_ended(lease, name, *end),
            TaskResult::Volunteers(event) => self.on_volunteers(event),
            TaskResult::Waited(client, name) => {
                self.release(client, name, lookups::Patience::LATE, None)
            }
            TaskResult::Copied(copy, missing) => self.lease(lease::Input::Copied(copy, missing)),
            TaskResult::Recorded(all) => {
                self.requester.writer.on_recorded(all, &mut self.requester.runs, &mut self.tasks)
            }
            TaskResult::LookedUp(client, name, known) => self.on_looked_up(client, name, known),
            TaskResult::OutputsFetched(lease, result, reports_failure) => {
                if reports_failure {
                    self.lease(lease::Input::ReportsFailure(lease));
                }
                self.on_outputs_fetched(lease, result);
            }
        }
    }

    /// Applies the owner's policy to the thunks of others, and to those of the jobs that this node leads for them.
    fn treat_guests(&mut self, treatment: Treatment) {
        let is_frozen = treatment != Treatment::Run;
        self.executor.engine.freeze_guests(is_frozen);
        if std::mem::replace(&mut self.are_guests_frozen, is_frozen) != is_frozen {
            self.pass_on_free_slots();
        }
        // A node that is ending does not wait for frozen thunks.
        if treatment == Treatment::Evict || is_frozen && self.worker.is_draining() {
            self.claim(claim::Input::Evict);
            self.lease(lease::Input::EvictGuests);
        }
    }

    /// Continues with the saved reputation of the workers.
    pub(super) fn oversee(&mut self, oversight: Oversight, check_permille: u32, seed: u64) {
        let volunteers = self.overseer.restore(oversight, check_permille, seed, &mut self.tasks);
        self.lease(lease::Input::Volunteers(Box::new(volunteers)));
        self.on_volunteers(VolunteerEvent::Exclusions);
    }

    fn on_volunteers(&mut self, event: VolunteerEvent) {
        let Some(leases) = self.member.leases() else { return };
        for input in self.overseer.on_event(event, leases.volunteers()) {
            self.lease(input);
        }
    }

    fn on_network(&mut self, event: NetworkEvent) {
        match event {
            NetworkEvent::Incoming { peer, service: Service::Claim, stream } => {
                self.requester.workers.accept(&self.streams, peer, None, stream);
            }
            NetworkEvent::Gossip { from, topic: Topic::Offers, message } => {
                self.worker.on_gossip(from, &message, &mut self.tasks);
            }
            NetworkEvent::Connected(peer) => {
                self.members.insert(peer);
                self.lease(lease::Input::Members(self.members.len()));
                self.update_preferred();
                self.handle_input(member::Input::Joined);
            }
            NetworkEvent::Disconnected(peer) => {
                self.members.remove(&peer);
                self.executor.transfers.forget(peer);
                self.lease(lease::Input::Left(peer));
                self.requester.workers.forget(peer);
                self.lease(lease::Input::Members(self.members.len()));
                self.update_preferred();
            }
            NetworkEvent::Route { peer, is_relayed } => {
                self.lease(lease::Input::Relayed(peer, is_relayed));
            }
            NetworkEvent::Incoming { .. } | NetworkEvent::Gossip { .. } => {}
        }
    }

    fn on_client(&mut self, client: ClientId, message: LeasingRequest) {
        match message {
            LeasingRequest::Ready { run, name, thunk, level } => {
                let run = self.requester.runs.add(client, run, *name);
                self.on_ready(client, lease::Ready::new(run, *name, thunk, level));
            }
            LeasingRequest::Levels(levels) => {
                let runs = &self.requester.runs;
                let levels = levels.into_iter();
                let levels =
                    levels.filter_map(|(run, level)| Some((runs.find(client, run)?, level)));
                let levels = levels.collect();
                self.lease(lease::Input::Levels(levels));
            }
            LeasingRequest::Stop(run) => {
                if let Some(run) = self.requester.runs.stop(client, run) {
                    self.lease(lease::Input::Stop(run));
                }
            }
            LeasingRequest::Slots(slots) => {
                if let Some((_, own)) = self.clients.get_mut(&client) {
                    *own = slots;
                    // First, so that a wide thunk gets all the new cores.
                    self.share_cores();
                    self.lease(lease::Input::SessionSlots(SessionId(client.0), slots));
                }
            }
            LeasingRequest::Prefer(peer) => {
                self.preferred.insert(client, peer);
                self.update_preferred();
            }
            LeasingRequest::Backlog(backlog) => drop(self.backlogs.insert(client, backlog)),
            LeasingRequest::LookUp(name, first) => self.look_up(client, *name, first, None),
            LeasingRequest::LookUpEither(name, key) => self.look_up(client, *name, None, Some(key)),
            LeasingRequest::Share(name) => self.share(client, *name),
            LeasingRequest::Outputs(it) => self.requester.runs.set_output_policy(client, it),
            LeasingRequest::Bring(names) => self.lease(lease::Input::Bring(names)),
            LeasingRequest::Leave => self.on_leave(client),
        }
    }

    fn on_leave(&mut self, client: ClientId) {
        self.clients.remove(&client);
        self.lease(lease::Input::SessionSlots(SessionId(client.0), 0));
        self.backlogs.remove(&client);
        self.overseer.leave(client);
        if self.preferred.remove(&client).is_some() {
            self.update_preferred();
        }
        self.lookups.leave(client);
        for run in self.requester.runs.leave(client) {
            self.lease(lease::Input::Stop(run));
        }
    }

    /// Passes on the preferred members. Only connected ones can claim thunks.
    fn update_preferred(&mut self) {
        let connected = self.preferred.values().filter(|peer| self.members.contains(peer));
        let connected = connected.copied().collect();
        self.lease(lease::Input::Prefer(connected));
    }

    /// Completes the processing of an event.
    fn finish_event(&mut self) {
        for liar in self.overseer.take_liars() {
            self.lease(lease::Input::FalseResult(liar));
        }
        while let Some(stream) = self.requester.workers.pop_overflowed() {
            self.lease(lease::Input::Closed(stream));
        }
        while let Some(stream) = self.worker.pop_overflowed() {
            self.claim(claim::Input::Closed(stream));
        }
        self.share_cores();
        let wanted = loop {
            let mut effects = Vec::new();
            let wanted = self.member.process_pending(self.now(), &mut effects);
            self.carry_out(effects);
            let of_twins = self.requester.runs.twins.take_effects();
            if of_twins.is_empty() {
                break wanted;
            }
            of_twins.into_iter().for_each(|effect| perform_for_twin(self, effect));
        };
        let has_guests = self.member.claims().load().1 > 0 || self.requester.runs.has_guests();
        self.has_guests.store(has_guests, Ordering::Relaxed);
        if let Some(leases) = self.member.leases() {
            self.overseer.publish_offer(self.now(), leases, &self.streams);
            if let Some(file) = &mut self.run_times {
                file.save(leases.history(), self.clients.is_empty());
            }
            // Withdrawn results may be on their way into the memo.
            if !self.requester.writer.is_busy() {
                self.overseer.sweep(&mut self.tasks);
            }
            self.overseer.save(leases.volunteers(), &mut self.tasks);
        }
        let load = Load { running: self.requester.own_running(), wanted };
        self.load.send_if_modified(|known| std::mem::replace(known, load) != load);
    }

    /// Passes on the division of the cores, if it has changed.
    fn share_cores(&mut self) {
        let own = self.clients.values().map(|(_, own)| *own).fold(0, u32::saturating_add);
        let core_limits = CoreLimits { slots: self.slots, guest: self.shared_slots, own };
        if std::mem::replace(&mut self.core_limits, core_limits) != core_limits {
            self.handle_input(member::Input::Share(core_limits));
            self.lease(lease::Input::CheckSlots(core_limits.slots));
        }
    }

    fn lease(&mut self, input: lease::Input) {
        self.handle_input(member::Input::Lease(input));
    }

    fn claim(&mut self, input: claim::Input) {
        self.handle_input(member::Input::Claim(input));
    }

    fn handle_input(&mut self, input: member::Input) {
        let mut effects = Vec::new();
        self.member.handle(self.now(), input, &mut effects);
        self.carry_out(effects);
    }

    fn carry_out(&mut self, effects: Vec<Effect>) {
        for effect in effects {
            match effect {
                Effect::Lease(effect) => self.lease_effect(effect),
                Effect::Claim(effect) => {
                    self.worker.perform(effect, &self.streams, &mut self.tasks)
                }
                Effect::Publish(offer) => match offer.encode() {
                    Ok(message) => self.streams.network.publish(Topic::Offers, message),
                    Err(error) => tracing::warn!(%error, "cannot encode an offer"),
                },
            }
        }
    }

    async fn send_client_events(&mut self) {
        for (client, message) in self.requester.runs.take_events() {
            let Some((sender, _)) = self.clients.get(&client) else { continue };
            // Drivers always receive, so this does not wait for long.
            if sender.send(message).await.is_err() {
                self.on_leave(client);
            }
        }
    }

    fn status(&self) -> LeasingStatus {
        let (leases, claims) = (self.member.leases(), self.member.claims());
        let backlog = leases.map_or_default(|leases| leases.backlog(self.now()));
        LeasingStatus {
            backlog: self.backlogs.values().copied().fold(backlog, Backlog::and),
            waiting: (self.backlogs.values().map(|it| it.thunks))
                .fold(leases.map_or(0, Leases::queued) as u64, u64::saturating_add),
            durations: self.durations.clone(),
            recalls: self.lookups.counts(),
            counts: leases.map_or_default(Leases::counts),
            leases: leases.map_or_default(Leases::load),
            jobs: claims.load(),
            oldest_job: self.worker.oldest_job(),
            cores: self.member.busy(),
            slots: (self.slots, self.shared_slots),
            builds: self.clients.len(),
            serving: claims.serving().collect(),
            workers: leases.into_iter().flat_map(Leases::claimants).collect(),
            worker_cores: self.requester.workers.cores().clone(),
            ended: self.worker.counts(),
            faults: (leases.into_iter().flat_map(|leases| leases.scores().iter()))
                .filter_map(|(peer, score)| peer.zip(score.fault(self.now())))
                .collect(),
            scores: leases
                .into_iter()
                .flat_map(|leases| leases.scores().iter())
                .map(|(peer, score)| (*peer, *score))
                .collect(),
        }
    }
}

/// Takes a run out of the lease machine, or gives it the result of the run that it has followed. It runs itself if there
/// is none.
fn perform_for_twin(node: &mut LeasingLoop, effect: twins::Effect<Request>) {
    match effect {
        twins::Effect::Withdraw(run) => node.lease(lease::Input::Stop(run)),
        twins::Effect::Resume(run, (client, name, thunk, level)) => {
            let Ok(Some(known)) = in_place(|| node.executor.store.find_reduction(name)) else {
                return node.lease_ready(client, lease::Ready::new(run, name, thunk, level), None);
            };
            let learned = LeasingEvent::Learned(name, Arc::new(known.outputs.clone()), None);
            node.requester.runs.send_event(client, learned);
        }
        _ => {}
    }
}
