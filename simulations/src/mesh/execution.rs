//! Executions of tasks, and the evaluation of their receipts.

use mesh_protocol::name::ValueName;
use mesh_protocol::sched::{claim, lease};
use mesh_protocol::thunk::{Reduction, Usage};
use mesh_protocol::wire::claim::SignedReduction;

use super::checks::PendingReceipt;
use super::event_loop::{MeshEvent, MeshSim};
use super::member::{Execution, RunningTask, peer};
use super::tasks;
use crate::kernel::SimDuration;
use crate::platform::HostId;
use crate::workload::TaskId;

impl MeshSim<'_> {
    pub(super) fn on_outputs_fetched(&mut self, receipt: PendingReceipt) {
        let (home, (worker, incarnation)) = (receipt.home, receipt.worker);
        let (now, detected_at) = (self.queue.now(), self.detected_at[worker.index()]);
        if self.incarnations[worker.index()] != incarnation {
            if now < detected_at {
                return self.schedule_receipt(detected_at, receipt);
            }
            return self.evaluate_receipt(receipt, Err("its worker went down".to_owned()));
        }
        self.check_fetch_time(receipt.since);
        match self.liars.verify_outputs(now, home, worker, &receipt.outputs) {
            Err(reason) => {
                self.totals.lies_found += 1;
                self.evaluate_receipt(receipt, Err(reason));
            }
            Ok(()) if receipt.is_checked => self.check(receipt),
            Ok(()) => self.evaluate_receipt(receipt, Ok(())),
        }
    }

    /// Accepts or rejects a receipt.
    pub(super) fn evaluate_receipt(&mut self, receipt: PendingReceipt, result: Result<(), String>) {
        let PendingReceipt { home, lease, task, outputs, granted, .. } = receipt;
        if result.is_ok() {
            // A second copy may have been leased after this one had started.
            let record = &mut self.records[task.index()];
            if record.placed > record.started {
                record.placed = granted.min(record.started);
            }
            self.liars.record_answer(task, tasks::is_lie(&outputs));
        }
        let input = lease::Input::OutputsFetched(lease, result);
        self.drive(home, |member, now, actions| member.lease(now, input, actions));
    }

    /// Draws the duration of the next execution of a task.
    pub(super) fn draw_duration(&mut self, task: TaskId, host: HostId) -> SimDuration {
        self.executions[task.index()] += 1;
        self.setup.duration(&self.hosts, task, host, self.executions[task.index()])
    }

    pub(super) fn store_outputs(&mut self, host: HostId, task: TaskId) {
        let (graph, store) = (self.setup.graph, &mut self.stores[host.index()]);
        graph.outputs(task).for_each(|object| store.insert(graph, object));
        self.totals.evicted += store.collect(graph);
    }

    pub(super) fn execute(&mut self, host: HostId, run: Execution, task: TaskId) {
        let now = self.queue.now();
        let record = &mut self.records[task.index()];
        if matches!(run, Execution::Own(_)) {
            record.placed = now;
            record.attempts += 1;
        }
        let took = self.draw_duration(task, host);
        let is_lie = matches!(run, Execution::Leased(_)) && self.liars.next_is_lie(host);
        let running =
            RunningTask { name: tasks::thunk_name(task), since: now, event: None, is_lie };
        if let Some(member) = self.member(host) {
            member.running.insert(run, running);
        }
        self.stores[host.index()].pin(self.setup.graph.inputs(task));
        self.check_memory_sum(host);
        let incarnation = self.incarnations[host.index()];
        if is_lie {
            return self.schedule_end(host, run, SimDuration::ZERO);
        }
        self.apply_after_cpu_time(MeshEvent::SandboxStarted(host, incarnation, run, took));
    }

    /// Schedules the end of an execution whose sandbox has started.
    pub(super) fn schedule_end(&mut self, host: HostId, run: Execution, took: SimDuration) {
        let (at, incarnation) = (self.queue.now() + took, self.incarnations[host.index()]);
        if self.member(host).is_some_and(|member| member.running.contains_key(&run)) {
            let event = self.queue.schedule(at, MeshEvent::Executed(host, incarnation, run));
            if let Some(running) = self.member(host).and_then(|member| member.running.get_mut(&run))
            {
                running.event = Some(event);
            }
        }
    }

    /// Stops the fetch or the execution of a lease.
    pub(super) fn stop(&mut self, host: HostId, run: Execution) {
        if let Execution::Leased(job) = run {
            self.cancel_fetch(host, job);
        }
        if let Some(event) = self.end_execution(host, run).and_then(|running| running.event) {
            self.queue.cancel(event);
        }
    }

    /// Removes an execution, and counts its core time.
    fn end_execution(&mut self, host: HostId, run: Execution) -> Option<RunningTask> {
        let running = self.member(host)?.running.remove(&run)?;
        self.totals.busy_core_s += (self.queue.now() - running.since).seconds();
        let graph = self.setup.graph;
        self.stores[host.index()].unpin(graph, graph.inputs(tasks::task_of(running.name)));
        Some(running)
    }

    pub(super) fn on_executed(&mut self, host: HostId, run: Execution) {
        let Some(running) = self.end_execution(host, run) else { return };
        let task = tasks::task_of(running.name);
        if !self.tasks.is_done(task) {
            let record = &mut self.records[task.index()];
            (record.started, record.finished, record.host) =
                (running.since, self.queue.now(), host);
            if matches!(run, Execution::Own(_)) {
                record.placed = running.since;
            }
        }
        self.store_outputs(host, task);
        if matches!(run, Execution::Own(_)) {
            self.liars.record_answer(task, false);
        }
        // The result of a liar looks like any other until its outputs are fetched.
        let reduction = Reduction {
            thunk: running.name,
            outputs: self.tasks.outputs(task, running.is_lie),
            stdout: ValueName::of(b""),
            stderr: ValueName::of(b""),
            usage: Usage::default(),
            executor: format!("{:?}", peer(host)),
            finished_at_s: self.time().us() / 1_000_000,
        };
        self.drive(host, |member, now, actions| match run {
            Execution::Own(lease) => {
                member.lease(now, lease::Input::OwnReduced(lease, Box::new(reduction)), actions);
            }
            Execution::Leased(job) => {
                let end =
                    Ok(SignedReduction { signature: [[0; 32]; 2], reduction, remembered: false });
                member.claim(now, claim::Input::Ended(job, end, Vec::new()), actions);
            }
        });
    }
}
