//! The table of unfinished runs, claimants, and the leases between them. It keeps them consistent, and chooses nothing.

use std::collections::BTreeMap;

use super::claimant::{Claimant, ClaimantId};
use super::claimants::Claimants;
use super::own_slots::OwnSlots;
use super::ready_queues::{QueuePosition, ReadyQueues};
use super::task::{ActiveLease, Task};
use crate::limits;
use crate::sched::force::RunId;
use crate::sched::level::Level;
use crate::thunk::DeviceCounts;
use crate::time::{Span, Time};
use crate::wire::claim::{LeaseId, Window};

/// Each task is either queued or leased, and each lease counts in the window of its claimant.
#[derive(Default)]
pub(super) struct LeaseTable {
    tasks: BTreeMap<RunId, Task>,
    queues: ReadyQueues,
    leases: BTreeMap<LeaseId, ActiveLease>,
    pub(super) claimants: Claimants,
    pub(super) own: OwnSlots,
}

impl LeaseTable {
    pub(super) fn tasks(&self) -> &BTreeMap<RunId, Task> {
        &self.tasks
    }

    pub(super) fn task(&self, run: RunId) -> Option<&Task> {
        self.tasks.get(&run)
    }

    pub(super) fn task_mut(&mut self, run: RunId) -> Option<&mut Task> {
        self.tasks.get_mut(&run)
    }

    pub(super) fn leases(&self) -> &BTreeMap<LeaseId, ActiveLease> {
        &self.leases
    }

    pub(super) fn lease(&self, id: LeaseId) -> Option<&ActiveLease> {
        self.leases.get(&id)
    }

    pub(super) fn lease_mut(&mut self, id: LeaseId) -> Option<&mut ActiveLease> {
        self.leases.get_mut(&id)
    }

    /// Returns a lease with its task and its claimant, unless that has left.
    pub(super) fn parties(&self, id: LeaseId) -> Option<(&ActiveLease, &Task, &Claimant)> {
        self.parties_of(self.lease(id)?)
    }

    fn parties_of<'a>(
        &'a self,
        lease: &'a ActiveLease,
    ) -> Option<(&'a ActiveLease, &'a Task, &'a Claimant)> {
        Some((lease, self.task(lease.run)?, self.claimants.get(lease.claimant)?))
    }

    /// Returns the [parties](Self::parties) of all leases, the oldest first.
    pub(super) fn all_parties(&self) -> impl Iterator<Item = (&ActiveLease, &Task, &Claimant)> {
        self.leases.values().filter_map(|lease| self.parties_of(lease))
    }

    /// Returns the leases of a run, the oldest first.
    pub(super) fn copies(&self, run: RunId) -> impl Iterator<Item = &ActiveLease> {
        self.task(run).into_iter().flat_map(|task| &task.leases).filter_map(|it| self.lease(*it))
    }

    /// Returns the leases of a claimant, the oldest first.
    pub(super) fn held_by(&self, claimant: &Claimant) -> impl Iterator<Item = &ActiveLease> {
        claimant.leases.iter().filter_map(|lease| self.lease(*lease))
    }

    pub(super) fn queues(&self) -> &ReadyQueues {
        &self.queues
    }

    pub(super) fn is_queued(&self, run: RunId) -> bool {
        self.task(run).is_some_and(|task| task.leases.is_empty())
    }

    pub(super) fn is_pending(&self, lease: LeaseId) -> bool {
        self.lease(lease).is_some_and(|it| it.pending.is_some())
    }

    /// Adds and queues a task.
    pub(super) fn add(&mut self, task: Task) {
        let run = task.run;
        self.tasks.insert(run, task);
        self.enqueue(run);
    }

    /// Removes a task without leases.
    pub(super) fn remove(&mut self, run: RunId) -> Option<Task> {
        self.own.remove_guest(run);
        let task = self.tasks.remove(&run)?;
        self.queues.remove(task.class, task.queue_position, task.session);
        Some(task)
    }

    /// Queues a task, unless it has a lease.
    pub(super) fn enqueue(&mut self, run: RunId) {
        if let Some(task) = self.tasks.get(&run).filter(|task| task.leases.is_empty()) {
            self.queues.insert(task.class, task.queue_position, task.session, task.is_public);
        }
    }

    /// Sets the level of a task, and the position in its queue that follows from it.
    pub(super) fn reorder(&mut self, run: RunId, level: Level, position: QueuePosition) {
        let Some(task) = self.tasks.get_mut(&run) else { return };
        self.queues.remove(task.class, task.queue_position, task.session);
        (task.level, task.queue_position) = (level, position);
        self.enqueue(run);
    }

    /// Hides a task from volunteers.
    pub(super) fn make_private(&mut self, run: RunId) {
        let Some(task) = self.tasks.get_mut(&run) else { return };
        task.is_public = false;
        self.queues.make_private(task.class, task.queue_position, task.session);
    }

    /// Adds a lease whose run is expected to take `time`, and returns its number of cores.
    pub(super) fn add_lease(
        &mut self,
        now: Time,
        lease: LeaseId,
        run: RunId,
        to: ClaimantId,
        time: Span,
    ) -> Option<u32> {
        let cores = self.cores_on(self.task(run)?, self.claimants.get(to)?);
        let (task, claimant) = (self.tasks.get_mut(&run)?, self.claimants.get_mut(to)?);
        if claimant.is_own() {
            self.own.occupy(task.session, cores);
        }
        claimant.leases.insert(lease);
        claimant.cores += cores;
        (claimant.last_sent, claimant.last_granted) = (now, now);
        (claimant.last_lease, claimant.is_notified) = (Some(lease), false);
        task.heavy.iter().for_each(|name| claimant.holds.insert(*name, false));
        task.leases.push(lease);
        self.queues.charge(task.session, time.saturating_mul(cores.into()), self.leases.len() + 1);
        self.queues.remove(task.class, task.queue_position, task.session);
        let granted = ActiveLease::new(now, lease, run, claimant, cores);
        self.leases.insert(lease, ActiveLease { expected: time, ..granted });
        Some(cores)
    }

    /// Records that a claimant has started a lease, if that is its own.
    pub(super) fn start_lease(&mut self, now: Time, of: ClaimantId, id: LeaseId) -> Option<()> {
        let lease = self.leases.get_mut(&id).filter(|it| it.claimant == of)?;
        (lease.started, lease.listed) = (lease.started.or(Some(now)), now);
        let (task, claimant) = (self.tasks.get(&lease.run)?, self.claimants.get_mut(of)?);
        task.heavy.iter().for_each(|name| claimant.holds.insert(*name, true));
        Some(())
    }

    /// Removes a lease. Its task is in no queue afterwards.
    pub(super) fn remove_lease(&mut self, id: LeaseId) -> Option<ActiveLease> {
        let lease = self.leases.remove(&id)?;
        if let Some(claimant) = self.claimants.get_mut(lease.claimant) {
            claimant.leases.remove(&id);
            claimant.cores -= lease.cores;
        }
        if let Some(task) = self.tasks.get_mut(&lease.run) {
            task.leases.retain(|other| *other != id);
            if lease.claimant == ClaimantId::Own {
                self.own.release(task.session, lease.cores);
            }
        }
        Some(lease)
    }

    /// Like [`Self::remove_lease`], if the lease belongs to that claimant.
    pub(super) fn remove_lease_of(&mut self, of: ClaimantId, id: LeaseId) -> Option<ActiveLease> {
        self.lease(id).filter(|it| it.claimant == of)?;
        self.remove_lease(id)
    }

    /// Returns the number of this machine's cores that leases keep busy.
    pub(super) fn own_cores(&self) -> u32 {
        self.claimants.of(None).map_or(0, |own| own.cores)
    }

    /// Returns the leases of this machine that belong to the jobs of guests.
    pub(super) fn guest_leases(&self) -> impl Iterator<Item = &ActiveLease> {
        let own = self.claimants.of(None).filter(|_| !self.own.guests().is_empty());
        let leases = own.into_iter().flat_map(|own| self.held_by(own));
        leases.filter(|it| self.own.guests().contains(&it.run))
    }

    pub(super) fn guest_cores(&self) -> u32 {
        self.guest_leases().map(|it| it.cores).sum()
    }

    /// Sets the window of this machine to the cores that may be busy now.
    pub(super) fn update_own_window(&mut self) {
        let slots = self.own.total(self.tasks.len(), self.guest_cores());
        if self.claimants.of(None).is_some_and(|own| own.window.slots != slots)
            && let Some(own) = self.claimants.of_mut(None)
        {
            own.window = Window { slots, prefetch: 0 };
        }
    }

    /// Returns the slots of a claimant that a task may use, busy or not.
    pub(super) fn slots_for(&self, task: &Task, claimant: &Claimant) -> u32 {
        claimant.slots().min(self.own.slots(task.session.filter(|_| claimant.is_own())))
    }

    /// Returns the slots of this machine that a task may use, busy or not.
    pub(super) fn own_slots(&self, task: &Task) -> u32 {
        self.claimants.of(None).map_or(0, |own| self.slots_for(task, own))
    }

    /// Returns the number of cores that a task takes on a claimant.
    pub(super) fn cores_on(&self, task: &Task, claimant: &Claimant) -> u32 {
        let session = task.session.filter(|_| claimant.is_own());
        claimant.cores_of(task.class.cores).min(self.own.slots(session)).max(1)
    }

    /// Returns true if a task fits into `room` cores of a claimant, and on this machine into the slots of its session. A
    /// claimant without leases accepts any task however small its window is, or that would wait forever.
    pub(super) fn has_room(&self, task: &Task, claimant: &Claimant, room: u32) -> bool {
        let cores = self.cores_on(task, claimant);
        (cores <= room || room > 0 && claimant.cores == 0)
            && self.own.has_room(task.session.filter(|_| claimant.is_own()), cores)
    }

    /// Returns true if the leases of a claimant leave it the devices for a task.
    pub(super) fn has_devices(&self, task: &Task, claimant: &Claimant) -> bool {
        let tasks = self.held_by(claimant).filter_map(|lease| self.task(lease.run));
        task.class.devices == DeviceCounts::NONE
            || tasks
                .fold(claimant.capabilities.devices, |left, it| left.without(&it.class.devices))
                .include(&task.class.devices)
    }

    /// Checks that each lease belongs to its claimant (unless it outlives it) and to its task, that those have no
    /// others, and that each task is either queued or leased.
    pub(super) fn check_invariants(&self) {
        for (id, lease) in &self.leases {
            let (holder, outlives) = (self.claimants.get(lease.claimant), lease.pending.is_some());
            debug_assert!(holder.map_or(outlives, |it| it.leases.contains(id)));
            debug_assert!(self.task(lease.run).is_some_and(|task| task.leases.contains(id)));
        }
        let own = self.leases.values().filter(|it| it.claimant == ClaimantId::Own);
        let in_sessions = own.filter(|it| self.tasks[&it.run].session.is_some());
        debug_assert_eq!(in_sessions.map(|it| it.cores).sum::<u32>(), self.own.busy());
        for claimant in self.claimants.values() {
            debug_assert_eq!(self.held_by(claimant).count(), claimant.leases.len());
            debug_assert_eq!(
                self.held_by(claimant).map(|it| it.cores).sum::<u32>(),
                claimant.cores
            );
        }
        for task in self.tasks.values() {
            let is_waiting = self.queues.contains(task.class, task.queue_position);
            debug_assert_eq!(is_waiting, task.leases.is_empty());
            debug_assert!(task.leases.len() <= limits::LEASE_COPIES);
            debug_assert!(task.leases.iter().all(|lease| self.leases.contains_key(lease)));
        }
        let waiting = || self.tasks.values().filter(|task| task.leases.is_empty());
        debug_assert_eq!(waiting().count(), self.queues.len());
        debug_assert_eq!(waiting().filter(|it| it.is_public).count(), self.queues.public_len());
    }
}
