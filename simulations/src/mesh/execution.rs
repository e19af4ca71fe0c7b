//! Executions of tasks, and the evaluation of their receipts.

use mesh_protocol::name::ValueName;
use mesh_protocol::sched::{claim, lease, offload};
use mesh_protocol::thunk::{Reduction, Usage};
use mesh_protocol::wire::claim::SignedReduction;

use super::MeshSim;
use super::event::{MeshEvent, PendingReceipt};
use super::member::{Execution, RunningTask, peer};
use super::tasks;
use super::world::MeshWorld;
use crate::kernel::SimDuration;
use crate::platform::HostId;
use crate::workload::TaskId;

impl MeshWorld<'_> {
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

    /// Removes an execution, and counts its core time.
    fn end_execution(&mut self, host: HostId, run: Execution) -> Option<RunningTask> {
        let (graph, member) = (self.setup.graph, self.member(host)?);
        let running = member.running.remove(&run)?;
        let task = tasks::task_of(running.name);
        member.running_memory -= u128::from(graph.task(task).memory);
        self.totals.busy_core_s += (self.queue.now() - running.since).seconds();
        self.stores[host.index()].unpin(graph, graph.inputs(task));
        Some(running)
    }
}

impl MeshSim<'_> {
    pub(super) fn on_outputs_fetched(&mut self, receipt: PendingReceipt) {
        let (home, (worker, incarnation)) = (receipt.home, receipt.worker);
        let (now, detected_at) = (self.world.queue.now(), self.world.detected_at[worker.index()]);
        if self.world.incarnations[worker.index()] != incarnation {
            if now < detected_at {
                return self.world.schedule_receipt(detected_at, receipt);
            }
            return self.evaluate_receipt(receipt, Err("its worker went down".to_owned()));
        }
        match self.liars.verify_outputs(now, home, worker, &receipt.outputs) {
            Err(reason) => {
                self.world.totals.summary.lies_found += 1;
                self.evaluate_receipt(receipt, Err(reason));
            }
            Ok(()) if receipt.is_checked => self.checks.check(&mut self.world, receipt),
            Ok(()) => self.evaluate_receipt(receipt, Ok(())),
        }
    }

    /// Accepts or rejects a receipt.
    pub(super) fn evaluate_receipt(&mut self, receipt: PendingReceipt, result: Result<(), String>) {
        let PendingReceipt { home, lease, task, outputs, granted, .. } = receipt;
        if result.is_ok() {
            // A second copy may have been leased after this one had started.
            let record = &mut self.world.records[task.index()];
            if record.placed > record.started {
                record.placed = granted.min(record.started);
            }
            self.liars.record_answer(task, tasks::is_lie(&outputs));
        }
        self.lease(home, lease::Input::OutputsFetched(lease, result));
    }

    pub(super) fn execute(&mut self, host: HostId, run: Execution, task: TaskId) {
        let now = self.world.queue.now();
        let record = &mut self.world.records[task.index()];
        if run.is_local() {
            record.placed = now;
            record.attempts += 1;
        }
        if matches!(run, Execution::Own(_)) {
            self.sessions.report(&mut self.world, task, offload::Input::Started);
        }
        let took = self.world.draw_duration(task, host);
        let is_lie = matches!(run, Execution::Leased(_)) && self.liars.next_is_lie(host);
        let running =
            RunningTask { name: tasks::thunk_name(task), since: now, event: None, is_lie };
        let memory = self.world.setup.graph.task(task).memory;
        if let Some(member) = self.world.member(host) {
            member.running.insert(run, running);
            member.running_memory += u128::from(memory);
        }
        self.world.stores[host.index()].pin(self.world.setup.graph.inputs(task));
        self.world.check_memory_sum(host);
        let incarnation = self.world.incarnations[host.index()];
        if is_lie {
            return self.world.schedule_end(host, run, SimDuration::ZERO);
        }
        self.apply_after_cpu_time(MeshEvent::SandboxStarted(host, incarnation, run, took));
    }

    /// Stops the fetch or the execution of a lease.
    pub(super) fn stop(&mut self, host: HostId, run: Execution) {
        if let Execution::Leased(job) = run {
            self.cancel_fetch(host, job);
        }
        if let Some(event) = self.world.end_execution(host, run).and_then(|running| running.event) {
            self.world.queue.cancel(event);
        }
    }

    pub(super) fn on_executed(&mut self, host: HostId, run: Execution) {
        let Some(running) = self.world.end_execution(host, run) else { return };
        let task = tasks::task_of(running.name);
        if !self.tasks.is_done(task) {
            let record = &mut self.world.records[task.index()];
            (record.started, record.finished, record.host) =
                (running.since, self.world.queue.now(), host);
            if run.is_local() {
                record.placed = running.since;
            }
        }
        self.world.store_outputs(host, task);
        if run.is_local() {
            self.liars.record_answer(task, false);
        }
        if run == Execution::Command(task) {
            // The next command gets the core before the node can.
            self.sessions.end(&mut self.world, task);
            self.apply_after_cpu_time(MeshEvent::ResultReceived(host, task));
            self.follow_sessions();
        }
        // The result of a liar looks like any other until its outputs are fetched.
        let reduction = Reduction {
            thunk: running.name,
            outputs: self.tasks.outputs(task, running.is_lie),
            stdout: ValueName::of(b""),
            stderr: ValueName::of(b""),
            usage: Usage::default(),
            executor: format!("{:?}", peer(host)),
            finished_at_s: self.world.time().us() / 1_000_000,
        };
        self.drive(host, |member, now, actions| match run {
            Execution::Command(_) => member.end_command(now, actions),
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
