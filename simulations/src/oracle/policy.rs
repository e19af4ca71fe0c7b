//! Interface between the engine and its policy.

use super::View;
use crate::kernel::SimTime;
use crate::platform::HostId;
use crate::workload::TaskId;

/// Decision to execute a task on a host.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Placement {
    /// Task, which must be ready unless this is a [plan](Policy::take_plans).
    pub task: TaskId,
    /// Host, which must have room and memory for the task.
    pub host: HostId,
}

/// Scheduling policy.
///
/// At the end of every instant with events, the simulator calls the notification methods in the
/// order in which they stand here, then [`Self::next_placement`] until it returns `None`. A policy
/// may draw random numbers from [`crate::kernel::RandomStream`] with
/// [`crate::kernel::Purpose::Policy`]. It must not read clocks or depend on the order of a hash
/// map.
pub trait Policy {
    /// Returns the name that errors use.
    fn name(&self) -> &'static str;

    /// Returns the memory that the policy needs for each task, in bytes. A simulation that would not
    /// fit does not start.
    fn bytes_per_task(&self) -> u64 {
        56
    }

    /// Returns the memory that the policy needs for each core, in bytes.
    fn bytes_per_core(&self) -> u64 {
        0
    }

    /// Reveals new tasks, in topological order.
    fn on_tasks_revealed(&mut self, _view: &View<'_>, _tasks: &[TaskId]) {}

    /// Reports that a task is done, and the host that executed it.
    fn on_task_done(&mut self, _view: &View<'_>, _task: TaskId, _host: HostId) {}

    /// Reports that the outage of a host was detected. The host may be up again.
    fn on_host_lost(&mut self, _view: &View<'_>, _host: HostId) {}

    /// Reports that the owner of a host has begun to use it. It accepts no leases meanwhile.
    fn on_owner_returned(&mut self, _view: &View<'_>, _host: HostId) {}

    /// Reports that a task that was ready, and not placed, may no longer be placed.
    fn on_task_unready(&mut self, _view: &View<'_>, _task: TaskId) {}

    /// Reports that a task may be placed. The task ceases to be ready if an input is lost
    /// ([`View::is_ready`]), and becomes ready again if its host goes down; each time, this method
    /// is called again.
    fn on_task_ready(&mut self, view: &View<'_>, task: TaskId);

    /// Returns the next placement, or `None` to wait for the next change. Called only while a host
    /// has room.
    fn next_placement(&mut self, view: &View<'_>) -> Option<Placement>;

    /// Ends the instant: no host has room, or the policy returned no placement. An error ends the
    /// simulation; its message is one sentence.
    fn end_instant(&mut self) -> Result<(), String> {
        Ok(())
    }

    /// Returns the time at which to call the policy even if nothing happens until then.
    fn wake_time(&mut self, _view: &View<'_>) -> Option<SimTime> {
        None
    }

    /// Returns the hosts that the policy has chosen for revealed tasks since the last call. The tasks
    /// need not be ready, and may still be placed elsewhere. With `transfers = "early"` in the
    /// scenario, each input travels to this host as soon as it exists.
    fn take_plans(&mut self) -> Vec<Placement> {
        Vec::new()
    }
}
