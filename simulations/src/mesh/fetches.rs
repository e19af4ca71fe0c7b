//! Fetches: the inputs that a lease lacks on its worker, and the outputs that a receipt names.

use std::collections::BTreeMap;
use std::sync::Arc;

use mesh_protocol::limits;
use mesh_protocol::sched::claim::JobKey;
use mesh_protocol::sched::force::Failure;
use mesh_protocol::sched::lease::PendingResult;
use mesh_protocol::wire::claim::Lease;

use super::MeshSim;
use super::downloads::{Cargo, Order};
use super::event::{MeshEvent, PendingReceipt, StreamEnd};
use super::member::{Fetch, host_of};
use super::tasks;
use super::world::MeshWorld;
use crate::kernel::SimTime;
use crate::platform::HostId;
use crate::workload::{ObjectId, ObjectOrigin};

impl MeshWorld<'_> {
    /// Schedules the evaluation of a receipt whose outputs have arrived, or never will.
    pub(super) fn schedule_receipt(&mut self, at: SimTime, receipt: PendingReceipt) {
        self.queue.schedule(
            at,
            MeshEvent::OutputsFetched(self.incarnations[receipt.home.index()], receipt),
        );
    }

    /// Stores an input, and continues the leases that waited for it.
    pub(super) fn on_input_received(&mut self, host: HostId, object: ObjectId, waiters: &[JobKey]) {
        self.stores[host.index()].insert(self.setup.graph, object);
        for job in waiters {
            if let Some(fetch) = self.member(host).and_then(|member| member.fetches.remove(job)) {
                self.continue_fetch(host, *job, Fetch { missing: fetch.missing - 1, ..fetch });
            }
        }
    }

    /// Reports a complete fetch to its worker, or keeps an incomplete one.
    fn continue_fetch(&mut self, host: HostId, job: JobKey, fetch: Fetch) {
        if fetch.missing > 0 {
            if let Some(member) = self.member(host) {
                member.fetches.insert(job, fetch);
            }
            return;
        }
        let (graph, now) = (self.setup.graph, self.queue.now());
        let store = &mut self.stores[host.index()];
        self.totals.summary.evicted_bytes += store.collect(graph);
        store.unpin(graph, graph.inputs(fetch.task));
        self.queue.schedule(
            now,
            MeshEvent::InputsFetched(host, self.incarnations[host.index()], job, fetch.thunk),
        );
    }
}

impl MeshSim<'_> {
    /// Fetches the inputs of a lease. An input that is on its way already is not fetched again.
    pub(super) fn fetch(&mut self, host: HostId, job: JobKey, lease: &Lease) {
        let (graph, task) = (self.world.setup.graph, tasks::task_of(lease.thunk));
        let origin = self.world.setup.home(graph.task(task).job);
        let stream = self.world.stream(host, StreamEnd::Worker, job.stream);
        let terms = stream
            .and_then(|at| self.streams[at as usize].terms.take_if(|it| it.lease == job.lease));
        let places = terms.into_iter().flat_map(|terms| terms.places);
        let places = places
            .flat_map(|(peer, names)| names.into_iter().map(move |name| (name, host_of(peer))));
        let holders = BTreeMap::from_iter(places);
        self.world.stores[host.index()].pin(graph.inputs(task));
        let (mut missing, mut inlined) = (0, (0, 0));
        for &object in graph.inputs(task) {
            if self.world.has_object(host, object) {
                continue;
            }
            missing += 1;
            if let Some((_, waiters)) = self.downloads.arriving(host, object) {
                waiters.push(job);
                continue;
            }
            let (bytes, holder) = (
                graph.object(object).bytes,
                holders.get(&tasks::value_name(graph, object)).copied(),
            );
            let is_inline = holder.is_none()
                && bytes <= limits::LEASE_INLINE_BYTES
                && inlined.0 < limits::CLAIM_INLINE_OBJECTS
                && inlined.1 + bytes <= limits::CLAIM_INLINE_BYTES as u64;
            if is_inline {
                inlined = (inlined.0 + 1, inlined.1 + bytes);
            }
            let cargo = Cargo::Input { object, task, holder, waiters: vec![job] };
            self.downloads
                .start(&mut self.world, Order { origin, to: host, bytes, is_inline, cargo });
        }
        let thunk = self.thunks[task.index()]
            .clone()
            .ok_or_else(|| Failure::of_machine("the task is already done"));
        self.world.continue_fetch(host, job, Fetch { task, thunk, missing });
    }

    /// Cancels a fetch, and the downloads that no other lease needs. Those of toolchains continue, as
    /// in real nodes, because the next lease needs them too.
    pub(super) fn cancel_fetch(&mut self, host: HostId, job: JobKey) {
        let Some(fetch) = self.world.member(host).and_then(|member| member.fetches.remove(&job))
        else {
            return;
        };
        let graph = self.world.setup.graph;
        self.world.stores[host.index()].unpin(graph, graph.inputs(fetch.task));
        for &object in graph.inputs(fetch.task) {
            let Some((id, waiters)) = self.downloads.arriving(host, object) else { continue };
            waiters.retain(|waiter| *waiter != job);
            if waiters.is_empty() && graph.object(object).origin != ObjectOrigin::Common {
                self.downloads.remove(&mut self.world, id);
            }
        }
    }

    /// Fetches the outputs that a receipt names from the worker that sent it.
    pub(super) fn fetch_outputs(&mut self, home: HostId, result: PendingResult) {
        let (worker, now) = (host_of(result.peer), self.world.queue.now());
        let task = tasks::task_of(result.reduction.thunk);
        let outputs = self.world.setup.graph.outputs(task);
        let bytes = outputs
            .map(|object| self.world.setup.graph.object(object).bytes)
            .fold(0, u64::saturating_add);
        let is_checked = self.checks.needs_check(&self.world, home, worker);
        // Outputs cannot come from a worker that went down after it sent the receipt.
        let is_gone = bytes > 0 && self.world.members[worker.index()].is_none();
        let incarnation = self.world.incarnations[worker.index()] - u32::from(is_gone);
        let PendingResult { lease, reduction, granted, .. } = result;
        let outputs = Arc::new(reduction.outputs);
        let receipt = PendingReceipt {
            home,
            worker: (worker, incarnation),
            lease,
            task,
            outputs,
            is_checked,
            granted: SimTime::from(granted),
        };
        if bytes == 0 || self.liars.is_blocked(now, home, worker) {
            return self.world.schedule_receipt(now, receipt);
        }
        let is_inline = bytes <= limits::CLAIM_INLINE_BYTES as u64;
        self.downloads.start(
            &mut self.world,
            Order {
                origin: worker,
                to: home,
                bytes,
                is_inline,
                cargo: Cargo::Outputs(Box::new(receipt)),
            },
        );
    }
}
