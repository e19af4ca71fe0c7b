//! Leases, from placement to receipt.

use super::state::{OracleEvent, Phase};
use super::transfers::Receiver;
use super::{LeaseKey, OracleSim};
use crate::kernel::{EventId, SimDuration, SimTime};
use crate::platform::HostId;
use crate::simulation::{DataModel, TaskRecord};
use crate::workload::{ObjectId, TaskId};

/// Task that is leased to a host.
#[derive(Debug)]
pub(super) struct Lease {
    pub(super) task: TaskId,
    pub(super) host: HostId,
    /// Number of cores that the task occupies on `host`.
    pub(super) cores: u32,
    /// Further hosts of a batch job, with the cores that it occupies on each until its receipt.
    pub(super) partners: Vec<(HostId, u32)>,
    pub(super) stage: Stage,
    /// Number of inputs that the host is still fetching.
    pub(super) pending: u32,
    /// Next event of this lease.
    pub(super) event: Option<EventId>,
    placed: SimTime,
    pub(super) started: SimTime,
    finished: SimTime,
    pub(super) fetched: u64,
}

impl Lease {
    /// Returns all hosts of the lease, each with its cores.
    pub(super) fn shares(&self) -> impl Iterator<Item = (HostId, u32)> {
        std::iter::once((self.host, self.cores)).chain(self.partners.iter().copied())
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Stage {
    /// The lease is travelling, or the host fetches inputs or waits for a core.
    Preparing,
    /// The task occupies a core.
    Running,
    /// The receipt is travelling.
    Reporting,
}

impl OracleSim<'_> {
    /// Leases a task to a host.
    pub(super) fn place(&mut self, task: TaskId, host: HostId) -> Result<(), &'static str> {
        if !self.tasks.get(task.index()).is_some_and(|state| state.phase == Phase::Ready) {
            return Err("the task is not ready");
        }
        if host.index() >= self.hosts.len() {
            return Err("no such host");
        }
        let cores = self.host_states.share(self.setup.graph, task, host)?;
        let lacking = self.setup.graph.cores(task) - cores;
        let partners = self.host_states.partners(&self.hosts, host, lacking);
        self.host_states[host].memory_free -= self.setup.graph.task(task).memory;
        let key = self.leases.insert(Lease {
            task,
            host,
            cores,
            partners: partners.clone(),
            stage: Stage::Preparing,
            pending: 0,
            event: None,
            placed: self.queue.now(),
            started: SimTime::ZERO,
            finished: SimTime::ZERO,
            fetched: 0,
        });
        for (host, cores) in std::iter::once((host, cores)).chain(partners.iter().copied()) {
            let node = &mut self.host_states[host];
            node.room -= cores;
            node.leases.push(key);
            self.changed |= self.host_states.update(host);
        }
        for (partner, cores) in partners {
            self.host_states[partner].cores_free -= cores;
        }
        let state = &mut self.tasks[task.index()];
        state.phase = Phase::Leased(key);
        state.attempts += 1;
        self.early.on_placed(task);
        self.send_control(key, OracleEvent::LeaseReceived(key));
        Ok(())
    }

    /// Schedules an event of a lease after the control latency.
    fn send_control(&mut self, key: LeaseKey, event: OracleEvent) {
        let control = self.setup.platform.control_latency;
        if control == SimDuration::ZERO {
            // Without latency this saves an event per message.
            return match event {
                OracleEvent::LeaseReceived(_) => self.on_lease_received(key),
                _ => self.on_receipt(key),
            };
        }
        let id = self.queue.schedule(self.queue.now() + control, event);
        if let Some(lease) = self.leases.get_mut(key) {
            lease.event = Some(id);
        }
    }

    /// Fetches the missing inputs when a lease reaches its host.
    pub(super) fn on_lease_received(&mut self, key: LeaseKey) {
        let Some(lease) = self.leases.get_mut(key) else { return };
        lease.event = None;
        let (task, host) = (lease.task, lease.host);
        let mut pending = 0;
        for &input in self.setup.graph.inputs(task) {
            if self.needs_fetch(host, input) && self.await_input(key, (task, input, host)) {
                pending += 1;
            }
        }
        let Some(lease) = self.leases.get_mut(key) else { return };
        lease.pending = pending;
        if pending == 0 {
            self.enqueue(key, host);
        }
    }

    pub(super) fn needs_fetch(&self, host: HostId, input: ObjectId) -> bool {
        match self.setup.data {
            DataModel::Objects => !self.has_object(host, input),
            DataModel::Edges => {
                let object = self.setup.graph.object(input);
                let made = matches!(object.origin, crate::workload::ObjectOrigin::Product(_));
                made && object.bytes > 0 && self.made_at[input.index()] != host
            }
        }
    }

    /// Records the arrival of an input.
    pub(super) fn on_input_received(&mut self, key: LeaseKey, bytes: u64) {
        let Some(lease) = self.leases.get_mut(key) else { return };
        lease.fetched += bytes;
        lease.pending -= 1;
        if lease.pending == 0 {
            let host = lease.host;
            self.enqueue(key, host);
        }
    }

    fn enqueue(&mut self, key: LeaseKey, host: HostId) {
        self.host_states[host].queue.push_back(key);
        self.start_next(host);
    }

    /// Executes queued tasks while cores are free.
    pub(super) fn start_next(&mut self, host: HostId) {
        while let Some(&key) = self.host_states[host].queue.front() {
            let node = &mut self.host_states[host];
            let Some(lease) = self.leases.get(key).filter(|lease| lease.cores <= node.cores_free)
            else {
                return;
            };
            node.queue.pop_front();
            node.cores_free -= lease.cores;
            let attempt = self.tasks[lease.task.index()].attempts;
            let now = self.queue.now();
            let durations = lease.shares().map(|(host, _)| {
                let duration = self.setup.duration(&self.hosts, lease.task, host, attempt);
                match self.setup.platform.simgrid.speeds.get(self.hosts.group_index(host)) {
                    Some(Some(profile)) => SimDuration::from_seconds(
                        profile.stretch(now.seconds(), duration.seconds()),
                    ),
                    _ => duration,
                }
            });
            let end = now + durations.max().unwrap_or_default().min(self.limit(lease.task));
            let event = self.queue.schedule(end, OracleEvent::Executed(key));
            if let Some(lease) = self.leases.get_mut(key) {
                lease.event = Some(event);
                lease.stage = Stage::Running;
                lease.started = now;
            }
        }
    }

    /// Returns the duration of an execution at which it is killed.
    fn limit(&self, task: TaskId) -> SimDuration {
        SimDuration::from_seconds(self.setup.limit_s(task))
    }

    /// Frees the core and sends the receipt when a task has been executed.
    pub(super) fn on_executed(&mut self, key: LeaseKey) {
        let now = self.queue.now();
        let Some(lease) = self.leases.get_mut(key) else { return };
        lease.event = None;
        lease.stage = Stage::Reporting;
        lease.finished = now;
        let (task, host) = (lease.task, lease.host);
        self.totals.busy_core_s +=
            (now - lease.started).seconds() * f64::from(self.setup.graph.cores(task));
        self.host_states[host].cores_free += lease.cores;
        for output in self.setup.graph.outputs(task) {
            match self.setup.data {
                DataModel::Edges => self.made_at[output.index()] = host,
                DataModel::Objects if self.setup.graph.object(output).bytes > 0 => {
                    self.replicas.add(host, output);
                }
                DataModel::Objects => {}
            }
        }
        self.start_next(host);
        self.send_control(key, OracleEvent::ReceiptReceived(key));
    }

    /// Completes the task when its receipt reaches the requester.
    pub(super) fn on_receipt(&mut self, key: LeaseKey) {
        let Some(lease) = self.release(key) else { return };
        let task = lease.task;
        // As in Batsim, a job that needs exactly its limit has reached it.
        let is_killed = lease.finished - lease.started >= self.limit(task);
        let state = &mut self.tasks[task.index()];
        state.phase = Phase::Done;
        self.records[task.index()] = TaskRecord {
            host: lease.host,
            attempts: state.attempts,
            ready: std::mem::replace(&mut state.ready_at, SimTime::MAX),
            placed: lease.placed,
            started: lease.started,
            finished: lease.finished,
            received: self.queue.now(),
            fetched: lease.fetched + self.early.take_bytes(task),
            is_killed,
        };
        self.tasks_left -= 1;
        self.updates.done.push((task, lease.host));
        let graph = self.setup.graph;
        for &revealed in graph.reveals(task) {
            self.reveal(revealed);
        }
        for output in graph.outputs(task) {
            self.create_object(output);
            self.send_result(task, output);
        }
        self.finish_job_part(task);
    }

    /// Marks an object as existing and updates the tasks that read it.
    fn create_object(&mut self, object: ObjectId) {
        if std::mem::replace(&mut self.exists[object.index()], true) {
            return;
        }
        for &consumer in self.setup.graph.consumers(object) {
            let state = &mut self.tasks[consumer.index()];
            if state.phase != Phase::Done {
                state.missing -= 1;
                if state.phase == Phase::Waiting {
                    self.update_ready(consumer);
                }
                self.send_early(consumer, object);
            }
        }
    }

    /// Sends an output that no task reads to the user's host.
    fn send_result(&mut self, task: TaskId, object: ObjectId) {
        let job = self.setup.graph.task(task).job;
        let home = self.setup.home(job);
        let is_result = self.setup.graph.consumers(object).is_empty();
        let under_way = self.transfers.is_result_incoming(&self.replicas, home, object);
        if self.setup.data == DataModel::Objects
            && is_result
            && !under_way
            && !self.has_object(home, object)
        {
            self.job_left[job.index()] += 1;
            self.fetch(object, home, Receiver::User);
        }
    }

    /// Records that a task of the job is done, or that one of its results has reached the user.
    pub(super) fn finish_job_part(&mut self, task: TaskId) {
        let job = self.setup.graph.task(task).job;
        let left = &mut self.job_left[job.index()];
        *left -= 1;
        if *left == 0 {
            self.job_done_at[job.index()] = self.queue.now();
            self.jobs_left -= 1;
        }
    }

    /// Removes a lease and frees its resources.
    pub(super) fn release(&mut self, key: LeaseKey) -> Option<Lease> {
        let lease = self.leases.try_remove(key)?;
        self.host_states[lease.host].memory_free += self.setup.graph.task(lease.task).memory;
        for (host, cores) in lease.shares() {
            let node = &mut self.host_states[host];
            node.room += cores;
            if let Some(at) = node.leases.iter().position(|&other| other == key) {
                node.leases.swap_remove(at);
            }
            self.changed |= self.host_states.update(host);
        }
        for &(partner, cores) in &lease.partners {
            self.host_states[partner].cores_free += cores;
            self.start_next(partner);
        }
        Some(lease)
    }
}
