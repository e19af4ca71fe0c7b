//! A driver's part in [kept outputs](mesh_protocol::sched::kept_outputs): it waits for outputs that workers
//! keep, and has lost ones made again.

use std::sync::Arc;

use mesh_node_net::in_place::in_place;
use mesh_protocol::graph::{FailureCause, Outputs, Progress};
use mesh_protocol::limits;
use mesh_protocol::name::{ThunkName, ValueName};
use mesh_protocol::sched::force::{DemandId, ForceError, Input, RunId};
use mesh_protocol::sched::kept_outputs::{OutputPolicy, Waiter};
use mesh_protocol::thunk::{OutputObject, Thunk};

use super::{Answer, DriverLoop};
use crate::leasing::client::LeasingRequest;

impl DriverLoop {
    /// Retains a thunk that the force machine may need again, unless the store has it.
    pub(super) fn retain(&mut self, name: ThunkName, thunk: &Arc<Thunk>) {
        if self.outputs != OutputPolicy::Fetch && !in_place(|| self.store.contains(name.digest())) {
            self.retained.insert(name, Arc::clone(thunk));
        }
    }

    /// Answers a demand when all outputs of its thunk are in the store.
    pub(super) fn answer(&mut self, id: DemandId, answer: Answer) {
        let Some(demand) = self.demands.get_mut(&id) else { return };
        let graph = self.force.graph();
        let mut names: Vec<ValueName> = answer.iter().map(OutputObject::object).collect();
        if let Some(node) = graph.find(&demand.output.thunk)
            && let Progress::Done(outputs) = &graph.get(node).progress
        {
            names.extend(outputs.values().map(OutputObject::object));
        }
        // The graph has forgotten the thunk of a command.
        self.commands.remove(&demand.output.thunk);
        if demand.is_of_command
            && self.outputs != OutputPolicy::Fetch
            && let Ok(Some(known)) = in_place(|| self.store.find_recorded(demand.output.thunk))
        {
            names.extend(known.outputs.values().map(OutputObject::object));
        }
        demand.answer = Some(answer);
        self.wait(Waiter::Demand(id), names);
    }

    /// Fails the demands whose objects are on their way.
    pub(super) fn fail_waiting(&mut self, reason: &Arc<str>) {
        for (_, demand) in self.demands.extract_if(.., |_, demand| demand.answer.is_some()) {
            let (reason, path) = (Arc::clone(reason), vec![demand.output.thunk]);
            // The caller may have stopped waiting.
            let _ =
                demand.sender.send(Err(ForceError { reason, path, cause: FailureCause::Stopped }));
        }
    }

    /// Starts a run in this process when its inputs are in the store.
    pub(super) fn fall_back(&mut self, run: RunId, thunk: &Thunk) {
        self.wait(Waiter::Run(run), thunk.files_and_trees().0);
    }

    fn wait(&mut self, waiter: Waiter, names: impl IntoIterator<Item = ValueName>) {
        match self.absent.wait(waiter, names) {
            Some(new) => {
                for some in new.chunks(limits::KEPT_OUTPUT_NAMES) {
                    self.executors.send(LeasingRequest::Bring(some.to_vec()));
                }
            }
            None => self.release(waiter),
        }
    }

    fn release(&mut self, waiter: Waiter) {
        match waiter {
            Waiter::Run(run) => self.executors.release(run),
            Waiter::Demand(id) => {
                let Some(demand) = self.demands.remove(&id) else { return };
                if let Some(answer) = demand.answer {
                    // The caller may have stopped waiting.
                    let _ = demand.sender.send(answer);
                }
            }
        }
    }

    pub(super) fn on_arrived(&mut self, names: &[ValueName]) {
        for waiter in self.absent.record_arrival(names) {
            self.release(waiter);
        }
    }

    pub(super) fn on_lost(&mut self, names: Vec<ValueName>) {
        let (here, gone): (Vec<_>, Vec<_>) = in_place(|| {
            let own = names.into_iter().filter(|name| self.absent.has_common_root(*name).is_some());
            own.partition(|name| self.store.contains(name.digest()))
        });
        self.on_arrived(&here);
        let (lost, waiters) = self.absent.record_loss(&gone);
        if lost.is_empty() {
            return;
        }
        tracing::info!(
            outputs = lost.len(),
            "a worker with kept outputs is gone; making them again"
        );
        if self.absent.has_lost_often() {
            self.executors.send(LeasingRequest::Outputs(OutputPolicy::Fetch));
        }
        // This stops the runs among the waiters.
        self.apply(Input::Lost(lost));
        for waiter in waiters {
            if let Waiter::Demand(id) = waiter
                && let Some(demand) = self.demands.get_mut(&id)
            {
                if demand.is_of_command {
                    // Its caller finds no result, and runs the command here.
                    self.release(waiter);
                    continue;
                }
                demand.answer = None;
                let output = demand.output.clone();
                self.apply(Input::Demand(id, output));
            }
        }
    }

    /// Returns true if a worker was lost between its receipt and the end of its run.
    pub(super) fn has_lost_output(&self, outputs: &Outputs) -> bool {
        let mut lost =
            outputs.values().map(OutputObject::object).filter(|it| self.absent.is_lost(*it));
        lost.any(|name| !in_place(|| self.store.contains(name.digest())))
    }
}
