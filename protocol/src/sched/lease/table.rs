//! The table of unfinished runs, claimants, and the leases between them. It keeps them consistent, and chooses nothing.

use std::collections::{BTreeMap, BTreeSet};

use super::claimant::{Claimant, ClaimantId};
use super::claimants::Claimants;
use super::copies::{Budget, Purpose};
use super::outputs::InputPlaces;
use super::own_slots::OwnSlots;
use super::ready_queues::{QueuePosition, ReadyQueues, SharedInputs};
use super::task::{ActiveLease, Task};
use super::{Effect, LeaseCounters, LeaseEvent};
use crate::limits;
use crate::peer::PeerId;
use crate::sched::changes::Changes;
use crate::sched::force::RunId;
use crate::sched::level::Level;
use crate::thunk::{DeviceCounts, Thunk};
use crate::time::{Span, Time};
use crate::wire::claim::{Capabilities, FromRequester, KeptOutputs, LeaseId, Window};
use crate::wire::offer::ResourceClass;

/// Each task is either queued or leased, and each lease counts in the window of its claimant.
pub(super) struct LeaseTable {
    tasks: BTreeMap<RunId, Task>,
    shared_inputs: SharedInputs,
    ready_queues: ReadyQueues,
    granted: BTreeMap<LeaseId, ActiveLease>,
    /// Leases whose [summaries](super::summaries) may have changed, besides those of changed claimants.
    stale: Changes<LeaseId>,
    /// Runs that have lost a lease.
    ended: Changes<RunId>,
    claimants: Claimants,
    own: OwnSlots,
    counts: LeaseCounters,
    budget: Budget,
    /// Number of times that a lease began or ended.
    version: u64,
    /// Time when a task was last removed.
    last_removal: Time,
}

impl LeaseTable {
    pub(super) fn new(own: Capabilities) -> Self {
        Self {
            tasks: BTreeMap::new(),
            shared_inputs: SharedInputs::default(),
            ready_queues: ReadyQueues::default(),
            granted: BTreeMap::new(),
            stale: Changes::default(),
            ended: Changes::default(),
            claimants: Claimants::new(Claimant::new(Time::ZERO, None, own, Window::default())),
            own: OwnSlots::default(),
            counts: LeaseCounters::default(),
            budget: Budget::default(),
            version: 0,
            last_removal: Time::ZERO,
        }
    }

    pub(super) fn tasks(&self) -> &BTreeMap<RunId, Task> {
        &self.tasks
    }

    pub(super) fn task(&self, id: RunId) -> Option<&Task> {
        self.tasks.get(&id)
    }

    pub(super) fn task_mut(&mut self, id: RunId) -> Option<&mut Task> {
        let task = self.tasks.get_mut(&id)?;
        self.stale.extend(task.leases.iter().copied());
        Some(task)
    }

    pub(super) fn leases(&self) -> &BTreeMap<LeaseId, ActiveLease> {
        &self.granted
    }

    pub(super) fn lease(&self, id: LeaseId) -> Option<&ActiveLease> {
        self.granted.get(&id)
    }

    pub(super) fn lease_mut(&mut self, id: LeaseId) -> Option<&mut ActiveLease> {
        let granted = self.granted.get_mut(&id)?;
        self.stale.insert(id);
        if granted.had_copy
            && let Some(task) = self.tasks.get(&granted.run)
        {
            self.stale.extend(task.leases.iter().copied());
        }
        Some(granted)
    }

    /// Returns the leases that may have changed since the last call; `None` if any may have.
    pub(super) fn take_stale(&mut self) -> Option<Vec<LeaseId>> {
        self.stale.take()
    }

    /// Returns the runs that have lost a lease since the last call; `None` if any may have.
    pub(super) fn take_ended(&mut self) -> Option<Vec<RunId>> {
        self.ended.take()
    }

    /// Removes a claimant. Its remaining leases are pending, and outlive it.
    pub(super) fn remove_claimant(&mut self, id: ClaimantId) {
        let leases = self.claimants.get(&id).into_iter().flat_map(|it| &it.leases);
        self.stale.extend(leases.copied());
        self.claimants.remove(id);
    }

    pub(super) fn claimants(&self) -> &Claimants {
        &self.claimants
    }

    pub(super) fn claimant(&self, id: ClaimantId) -> Option<&Claimant> {
        self.claimants.get(&id)
    }

    pub(super) fn claimant_mut(&mut self, id: ClaimantId) -> Option<&mut Claimant> {
        self.claimants.get_mut(&id)
    }

    pub(super) fn claimants_mut(&mut self) -> &mut Claimants {
        &mut self.claimants
    }

    pub(super) fn queues(&self) -> &ReadyQueues {
        &self.ready_queues
    }

    pub(super) fn shared_inputs(&self) -> &SharedInputs {
        &self.shared_inputs
    }

    pub(super) fn own(&self) -> &OwnSlots {
        &self.own
    }

    pub(super) fn own_mut(&mut self) -> &mut OwnSlots {
        &mut self.own
    }

    /// Returns the counters, without those of moves and second copies.
    pub(super) fn counts(&self) -> LeaseCounters {
        self.counts
    }

    pub(super) fn budget(&self) -> Budget {
        self.budget
    }

    pub(super) fn budget_mut(&mut self) -> &mut Budget {
        &mut self.budget
    }

    /// Returns a number that changes when a lease begins or ends.
    pub(super) fn version(&self) -> u64 {
        self.version
    }

    /// Returns the time since which there is no task.
    pub(super) fn empty_since(&self) -> Option<Time> {
        self.tasks.is_empty().then_some(self.last_removal)
    }

    /// Adds and queues a task. `locate` finds its inputs, once those that it shares with other tasks are known.
    pub(super) fn add(
        &mut self,
        mut task: Task,
        locate: impl FnOnce(&Thunk, &SharedInputs) -> InputPlaces,
    ) {
        let run = task.run;
        self.shared_inputs.add_uses(&task.heavy);
        task.inputs = locate(&task.thunk, &self.shared_inputs);
        self.tasks.insert(run, task);
        self.enqueue(run);
    }

    /// Removes a task, and revokes its leases. Returns false if it is unknown.
    pub(super) fn remove(&mut self, now: Time, run: RunId, effects: &mut Vec<Effect>) -> bool {
        self.cancel_copies(now, run, effects);
        self.own.remove_guest(run);
        let Some(task) = self.tasks.remove(&run) else { return false };
        self.shared_inputs.remove_uses(&task.heavy);
        self.ready_queues.remove(task.class, task.queue_position, task.session);
        self.last_removal = now;
        true
    }

    /// Queues a task, unless it has a lease.
    pub(super) fn enqueue(&mut self, run: RunId) {
        if let Some(task) = self.tasks.get(&run).filter(|task| task.leases.is_empty()) {
            self.ready_queues.insert(task.class, task.queue_position, task.session, task.is_public);
        }
    }

    /// Sets the level of a task, and the position in its queue that follows from it.
    pub(super) fn reorder(&mut self, run: RunId, level: Level, position: QueuePosition) {
        let Some(task) = self.tasks.get_mut(&run) else { return };
        self.ready_queues.remove(task.class, task.queue_position, task.session);
        task.level = level;
        task.queue_position = position;
        self.enqueue(run);
    }

    /// Hides a task from volunteers.
    pub(super) fn make_private(&mut self, run: RunId) {
        let Some(task) = self.tasks.get_mut(&run) else { return };
        task.is_public = false;
        self.ready_queues.make_private(task.class, task.queue_position);
    }

    /// Returns the id of the lease that is granted next.
    pub(super) fn next_lease(&self) -> LeaseId {
        LeaseId(self.counts.leased)
    }

    pub(super) fn grant(
        &mut self,
        now: Time,
        run: RunId,
        claimant_id: ClaimantId,
        effects: &mut Vec<Effect>,
    ) {
        let lease = self.next_lease();
        let Some(task) = self.tasks.get_mut(&run) else { return };
        let Some(claimant) = self.claimants.get_mut(&claimant_id) else { return };
        self.version += 1;
        self.counts.leased += 1;
        let mut cores = claimant.cores_of(task.class.cores);
        if claimant_id == ClaimantId::Own {
            cores = cores.min(self.own.slots(task.session)).max(1);
            self.own.occupy(task.session, cores);
        }
        claimant.leases.insert(lease);
        claimant.cores += cores;
        (claimant.last_sent, claimant.last_granted) = (now, now);
        claimant.is_notified = false;
        task.heavy.iter().for_each(|name| claimant.holds.insert(*name));
        for other in &task.leases {
            self.granted.entry(*other).and_modify(|other| other.had_copy = true);
        }
        task.leases.push(lease);
        self.stale.extend(task.leases.iter().copied());
        self.ready_queues.remove(task.class, task.queue_position, task.session);
        let started = (claimant_id == ClaimantId::Own).then_some(now);
        let granted = ActiveLease {
            run,
            kind: task.kind,
            had_copy: task.leases.len() > 1,
            purpose: None,
            claimant: claimant_id,
            cores,
            cohort: claimant.cohort,
            at: now,
            started,
            starved_since: None,
            is_disturbed: false,
            wall_time: Span::ZERO,
            reports_failure: false,
            listed: now,
            pending: None,
            ended: None,
            kept: KeptOutputs::new(),
        };
        self.granted.insert(lease, granted);
        let (name, thunk) = (task.name, task.thunk.clone());
        effects.push(Effect::Event(LeaseEvent::Leased(lease, name, claimant_id)));
        effects.push(match claimant_id {
            ClaimantId::Own => Effect::Run { lease, name, thunk, cores },
            ClaimantId::Stream(stream) => Effect::Lease { stream, lease, name, thunk },
        });
    }

    pub(super) fn cancel_copies(&mut self, now: Time, run: RunId, effects: &mut Vec<Effect>) {
        let Some(task) = self.tasks.get(&run) else { return };
        for lease in task.leases.clone() {
            self.cancel_copy(now, lease, effects);
        }
    }

    /// Revokes a lease, and counts its time as wasted.
    pub(super) fn cancel_copy(&mut self, now: Time, lease: LeaseId, effects: &mut Vec<Effect>) {
        let Some(granted) = self.granted.get(&lease) else { return };
        let Some(name) = self.tasks.get(&granted.run).map(|task| task.name) else { return };
        let is_probe = matches!(granted.purpose, Some(Purpose::Probe(_)));
        let Some(wasted) = self.revoke(now, lease, effects) else { return };
        self.counts.wasted += wasted;
        if is_probe {
            self.budget.spent += wasted;
        }
        effects.push(Effect::Event(LeaseEvent::Wasted(name, wasted)));
    }

    /// Revokes a lease and notifies its holder. Returns how long the lease ran.
    pub(super) fn revoke(
        &mut self,
        now: Time,
        lease: LeaseId,
        effects: &mut Vec<Effect>,
    ) -> Option<Span> {
        let claimant_id = self.granted.get(&lease)?.claimant;
        let granted = self.remove_lease(claimant_id, lease)?;
        match claimant_id {
            ClaimantId::Stream(_) if granted.pending.is_some() => {}
            ClaimantId::Own => effects.push(Effect::StopOwn(lease)),
            ClaimantId::Stream(_) => {
                let cancel = FromRequester::Cancel(BTreeSet::from([lease]));
                self.send(now, claimant_id, cancel, effects);
            }
        }
        Some(now - granted.started.unwrap_or(now))
    }

    /// Removes a lease, if it belongs to that claimant.
    pub(super) fn remove_lease(
        &mut self,
        claimant_id: ClaimantId,
        lease: LeaseId,
    ) -> Option<ActiveLease> {
        if self.granted.get(&lease)?.claimant != claimant_id {
            return None;
        }
        let granted = self.granted.remove(&lease)?;
        self.version += 1;
        self.stale.insert(lease);
        self.ended.insert(granted.run);
        if let Some(claimant) = self.claimants.get_mut(&claimant_id) {
            claimant.leases.remove(&lease);
            claimant.cores -= granted.cores;
        }
        if let Some(task) = self.tasks.get_mut(&granted.run) {
            task.leases.retain(|other| *other != lease);
            self.stale.extend(task.leases.iter().copied());
            if claimant_id == ClaimantId::Own {
                self.own.release(task.session, granted.cores);
            }
        }
        Some(granted)
    }

    pub(super) fn requeue(
        &mut self,
        run: RunId,
        peer: Option<PeerId>,
        reason: &str,
        effects: &mut Vec<Effect>,
    ) {
        self.enqueue(run);
        let Some(task) = self.tasks.get(&run) else { return };
        self.counts.requeued += 1;
        effects.push(Effect::Event(LeaseEvent::Requeued(task.name, peer, reason.into())));
    }

    pub(super) fn count_unexpected_receipt(&mut self, lease: LeaseId, effects: &mut Vec<Effect>) {
        self.counts.unexpected_receipts += 1;
        effects.push(Effect::Event(LeaseEvent::UnexpectedReceipt(lease)));
    }

    pub(super) fn send(
        &mut self,
        now: Time,
        claimant_id: ClaimantId,
        message: FromRequester,
        effects: &mut Vec<Effect>,
    ) {
        if let (ClaimantId::Stream(stream), Some(claimant)) =
            (claimant_id, self.claimants.get_mut(&claimant_id))
        {
            claimant.last_sent = now;
            effects.push(Effect::Send(stream, message));
        }
    }

    pub(super) fn is_pending(&self, lease: LeaseId) -> bool {
        self.granted.get(&lease).is_some_and(|granted| granted.pending.is_some())
    }

    /// Notifies claimants without work, once, so that they may serve another requester.
    pub(super) fn notify_idle(&mut self, now: Time, effects: &mut Vec<Effect>) {
        for claimant_id in self.claimants.take_changed() {
            let Some(claimant) = self.claimants.get(&claimant_id) else { continue };
            let is_idle =
                claimant.leases.is_empty() && claimant.window.slots.max(claimant.reserve) > 0;
            if is_idle && claimant.peer.is_some() && !claimant.is_notified {
                let message = match self.claimants.is_crowd() && claimant.is_current {
                    true => FromRequester::Crowded(self.claimants.workers()),
                    false => FromRequester::Dry,
                };
                self.send(now, claimant_id, message, effects);
                if let Some(claimant) = self.claimants.get_mut(&claimant_id) {
                    claimant.is_notified = true;
                }
            }
        }
    }

    /// Returns true if the leases of a claimant leave it the devices for a thunk of this class.
    pub(super) fn has_devices(&self, claimant: &Claimant, class: ResourceClass) -> bool {
        let granted = claimant.leases.iter().filter_map(|lease| self.granted.get(lease));
        let tasks = granted.filter_map(|granted| self.tasks.get(&granted.run));
        let all = claimant.capabilities.devices;
        class.devices == DeviceCounts::NONE
            || tasks
                .fold(all, |left, task| left.without(&task.class.devices))
                .include(&class.devices)
    }

    /// Returns the thunk of a lease, if no copy was leased since.
    pub(super) fn newest_copy_of(&self, lease: LeaseId) -> Option<&Task> {
        let task = self.tasks.get(&self.granted.get(&lease)?.run)?;
        (task.leases.last() == Some(&lease)).then_some(task)
    }

    /// Returns the number of this machine's cores that leases keep busy.
    pub(super) fn own_cores(&self) -> u32 {
        self.claimant(ClaimantId::Own).map_or(0, |own| own.cores)
    }

    /// Returns the number of this machine's cores that thunks of guests' jobs keep busy.
    pub(super) fn guest_cores(&self) -> u32 {
        let own = self.claimants.get(&ClaimantId::Own).filter(|_| !self.own.guests().is_empty());
        let leases = own.into_iter().flat_map(|own| &own.leases);
        let granted = leases.filter_map(|lease| self.granted.get(lease));
        granted.filter(|it| self.own.guests().contains(&it.run)).map(|it| it.cores).sum()
    }

    /// Stops the thunks of guests' jobs on this machine. That counts as no failure.
    pub(super) fn evict_guests(&mut self, now: Time, effects: &mut Vec<Effect>) {
        let own = self.claimants.get(&ClaimantId::Own).into_iter().flat_map(|own| &own.leases);
        let runs = own.filter_map(|lease| Some((*lease, self.granted.get(lease)?.run)));
        let guests: Vec<_> = runs.filter(|(_, run)| self.own.guests().contains(run)).collect();
        for (lease, run) in guests {
            self.revoke(now, lease, effects);
            self.requeue(run, None, "the owner needs the machine", effects);
        }
    }

    /// Sets the window of this machine to the cores that may be busy now.
    pub(super) fn update_own_window(&mut self) {
        let slots = self.own.total(self.tasks.len(), self.guest_cores());
        let window = Window { slots, prefetch: 0 };
        // A claimant that is borrowed for a change is looked at again.
        if self.claimants.get(&ClaimantId::Own).is_some_and(|own| own.window != window)
            && let Some(own) = self.claimants.get_mut(&ClaimantId::Own)
        {
            own.window = window;
        }
    }

    /// Returns the slots of a claimant that a task may use, busy or not.
    pub(super) fn slots_for(&self, task: &Task, claimant: &Claimant) -> u32 {
        let session = task.session.filter(|_| claimant.peer.is_none());
        claimant.slots().min(self.own.slots(session))
    }

    /// Returns the slots of this machine that a task may use, busy or not.
    pub(super) fn own_slots(&self, task: &Task) -> u32 {
        self.claimants.get(&ClaimantId::Own).map_or(0, |own| self.slots_for(task, own))
    }

    /// Returns true if a task fits below a claimant's `bound`, and on this machine into the slots of its session.
    pub(super) fn has_room(&self, task: &Task, claimant: &Claimant, bound: u32) -> bool {
        let session = task.session.filter(|_| claimant.peer.is_none());
        let cores = claimant.cores_of(task.class.cores).min(self.own.slots(session));
        claimant.has_room(cores, bound) && self.own.has_room(session, cores)
    }

    /// Checks all leases and tasks.
    pub(super) fn check_invariants(&self) {
        self.check_leases();
        self.check_tasks();
        let public = self.tasks.values().filter(|task| task.leases.is_empty() && task.is_public);
        debug_assert_eq!(public.count(), self.ready_queues.public_len());
    }

    /// Checks that each lease belongs to its claimant (unless it outlives it) and to its task, and
    /// that those have no others.
    fn check_leases(&self) {
        for (lease, granted) in &self.granted {
            let holds = |claimant: &Claimant| claimant.leases.contains(lease);
            let outlives = granted.pending.is_some();
            debug_assert!(self.claimants.get(&granted.claimant).map_or(outlives, holds));
            let task = self.tasks.get(&granted.run);
            debug_assert!(task.is_some_and(|task| task.leases.contains(lease)));
        }
        let own = self.granted.values().filter(|it| it.claimant == ClaimantId::Own);
        let in_sessions = own.filter(|it| self.tasks[&it.run].session.is_some());
        debug_assert_eq!(in_sessions.map(|it| it.cores).sum::<u32>(), self.own.busy());
        for claimant in self.claimants.values() {
            let granted = claimant.leases.iter().map(|lease| self.granted.get(lease));
            let cores = granted.map(|granted| granted.map_or(u32::MAX, |granted| granted.cores));
            debug_assert_eq!(cores.fold(0, u32::saturating_add), claimant.cores);
        }
    }

    /// Checks that each thunk is either queued or leased: once, or more often if it is late.
    fn check_tasks(&self) {
        for task in self.tasks.values() {
            let is_waiting = self.ready_queues.contains(task.class, task.queue_position);
            debug_assert_eq!(is_waiting, task.leases.is_empty());
            debug_assert!(task.leases.len() <= limits::LEASE_COPIES);
            debug_assert!(task.leases.iter().all(|lease| self.granted.contains_key(lease)));
        }
        let waiting = self.tasks.values().filter(|task| task.leases.is_empty()).count();
        debug_assert_eq!(waiting, self.ready_queues.len());
    }
}
