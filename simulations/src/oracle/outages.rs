//! Outages of hosts, and the recovery of lost tasks and objects.

use super::lease::Stage;
use super::replicas::Replica;
use super::state::{OracleEvent, Phase};
use super::{LeaseKey, OracleSim};
use crate::platform::{HostId, OutageKind};
use crate::workload::{ObjectId, ObjectOrigin, TaskId};

impl OracleSim<'_> {
    /// Updates a host when its owner starts or stops using it.
    pub(super) fn on_owner_active(&mut self, host: HostId, owner_active: bool) {
        self.host_states[host].owner_active = owner_active;
        self.changed |= self.host_states.update(host);
        if owner_active {
            self.updates.owned_hosts.push(host);
            self.changed = true;
        } else {
            self.availability.schedule(
                OutageKind::OwnerActive,
                host,
                &mut self.queue,
                &mut self.history,
            );
        }
    }

    /// Stops a host's executions and transfers when it goes down.
    pub(super) fn on_host_down(&mut self, host: HostId) {
        self.host_states[host].up = false;
        self.changed |= self.host_states.update(host);
        self.totals.count_departure(self.queue.now());
        self.replicas.host_down(host);
        self.host_states[host].queue.clear();
        for key in self.host_states[host].leases.clone() {
            self.abort(key, host);
        }
        for key in self.transfers.incoming(host).to_vec() {
            self.transfers.stop(&mut self.queue, key);
            self.transfers.remove(&mut self.replicas, key);
        }
        for key in self.transfers.outgoing(host).to_vec() {
            self.transfers.stop(&mut self.queue, key);
            self.host_states[host].stalled.push(key);
        }
        let noticed = self.queue.now() + self.setup.platform.detection_delay;
        self.queue.schedule(noticed, OracleEvent::OutageDetected(host));
    }

    /// Aborts a lease of a host that went down, unless the receipt is already travelling.
    fn abort(&mut self, key: LeaseKey, host: HostId) {
        let now = self.queue.now();
        let Some(lease) = self.leases.get(key) else { return };
        // The lease of a batch job may belong to another host, which stays up.
        let holder = lease.host;
        let node = &mut self.host_states[holder];
        match lease.stage {
            Stage::Reporting => return,
            Stage::Running => {
                let cores = f64::from(self.setup.graph.cores(lease.task));
                self.totals.count_lost_time((now - lease.started).seconds() * cores);
                node.cores_free += lease.cores;
            }
            Stage::Preparing => node.queue.retain(|&other| other != key),
        }
        if let Some(lease) = self.revoke(key) {
            self.tasks[lease.index()].phase = Phase::Orphaned;
            self.host_states[host].orphans.push(lease);
            self.totals.summary.aborted += 1;
        }
        self.start_next(holder);
    }

    /// Removes a lease and its next event; returns its task.
    fn revoke(&mut self, key: LeaseKey) -> Option<TaskId> {
        let lease = self.release(key)?;
        if let Some(event) = lease.event {
            self.queue.cancel(event);
        }
        Some(lease.task)
    }

    /// Makes the tasks of a host ready again and restarts its outgoing transfers from other hosts.
    pub(super) fn on_outage_detected(&mut self, host: HostId) {
        self.updates.lost_hosts.push(host);
        self.changed = true;
        for task in std::mem::take(&mut self.host_states[host].orphans) {
            if self.tasks[task.index()].phase == Phase::Orphaned {
                self.tasks[task.index()].phase = Phase::Waiting;
                self.update_ready(task);
            }
        }
        for key in std::mem::take(&mut self.host_states[host].stalled) {
            // The key may belong to a new transfer by now. That one is either not stalled, or
            // stalled for the same reason.
            if self.transfers.is_stalled(key) {
                self.on_transfer_retry(key);
            }
        }
    }

    /// Restores a host with the objects on its disk.
    pub(super) fn on_host_up(&mut self, host: HostId) {
        self.host_states[host].up = true;
        self.replicas.host_up(host);
        self.changed |= self.host_states.update(host);
        self.availability.schedule(OutageKind::HostDown, host, &mut self.queue, &mut self.history);
    }

    /// Marks an object as lost because no host that is up has a replica; its maker must run again.
    /// A host that misses one input reports all inputs that it cannot fetch.
    pub(super) fn mark_lost(&mut self, object: ObjectId) {
        let mut lost = vec![object];
        while let Some(object) = lost.pop() {
            self.mark_one_lost(object, &mut lost);
        }
    }

    fn mark_one_lost(&mut self, object: ObjectId, lost: &mut Vec<ObjectId>) {
        let graph = self.setup.graph;
        let ObjectOrigin::Product(maker) = graph.object(object).origin else { return };
        if !std::mem::replace(&mut self.exists[object.index()], false) {
            return;
        }
        // `rerun` must come before `cancel_result`; otherwise the job might count as done in
        // between.
        if self.tasks[maker.index()].phase == Phase::Done {
            self.rerun(maker);
        }
        self.cancel_result(maker, object);
        for &consumer in graph.consumers(object) {
            let phase = self.tasks[consumer.index()].phase;
            if phase == Phase::Done {
                continue;
            }
            self.tasks[consumer.index()].missing += 1;
            match phase {
                Phase::Ready => {
                    self.tasks[consumer.index()].phase = Phase::Waiting;
                    self.updates.unready.push(consumer);
                }
                Phase::Leased(key) => self.revoke_if_missing(key, object, lost),
                _ => {}
            }
        }
    }

    /// Cancels the transfer of a lost result to its user.
    fn cancel_result(&mut self, maker: TaskId, object: ObjectId) {
        let home = self.setup.home(self.setup.graph.task(maker).job);
        if self.transfers.is_result_incoming(&self.replicas, home, object)
            && let Some(Replica::Incoming(key)) = self.replicas.get(home, object)
        {
            self.transfers.stop(&mut self.queue, key);
            if self.transfers.remove(&mut self.replicas, key).is_some() {
                self.finish_job_part(maker);
            }
        }
    }

    /// Revokes a lease that still waits for a lost object.
    fn revoke_if_missing(&mut self, key: LeaseKey, object: ObjectId, lost: &mut Vec<ObjectId>) {
        let Some(lease) = self.leases.get(key) else { return };
        let (task, host) = (lease.task, lease.host);
        if lease.stage != Stage::Preparing || self.has_object(host, object) {
            return;
        }
        let inputs = self.setup.graph.inputs(task).iter().copied();
        lost.extend(inputs.filter(|&input| {
            self.exists[input.index()]
                && !self.has_object(host, input)
                && self.choose_source(input, host).is_none()
        }));
        self.transfers.remove_waiter(&mut self.queue, &mut self.replicas, key, host);
        if let Some(task) = self.revoke(key) {
            self.tasks[task.index()].phase = Phase::Waiting;
            self.totals.summary.aborted += 1;
        }
    }

    /// Resets a task whose output was lost, so that it runs again.
    fn rerun(&mut self, task: TaskId) {
        let graph = self.setup.graph;
        let record = &self.records[task.index()];
        self.totals.summary.wasted_core_s +=
            (record.finished - record.started).seconds() * f64::from(graph.cores(task));
        self.totals.summary.repeated += 1;
        let missing = graph.inputs(task).iter().filter(|input| !self.exists[input.index()]).count();
        let state = &mut self.tasks[task.index()];
        state.phase = Phase::Waiting;
        state.missing = missing as u32;
        self.tasks_left += 1;
        self.job_left[graph.task(task).job.index()] += 1;
        self.update_ready(task);
    }
}
