//! Scheduling policies: which ready task runs on which host, and when.
//!
//! The policies here are *global*: they know everything that is true now ([`View`]) at no cost.
//! They are the baselines of the literature, and an upper bound for policies that know only what
//! gossip tells them.
//!
//! | name | order of tasks | choice of the host |
//! |---|---|---|
//! | `fifo`, `lifo`, `random` | first ready first, last ready first, random | fastest host with an idle core |
//! | `critical-path` | longest remaining chain of estimated work first | fastest host with an idle core |
//! | `b-level` | highest upward rank (as in HEFT, with transfers) first, computed online | earliest estimated completion |
//! | `heft` | highest upward rank first, planned at arrival with insertion (Topcuoglu et al., 2002) | as planned |
//! | `peft` | highest mean in the optimistic cost table first, planned like `heft` (Arabnejad and Barbosa, 2014) | as planned |
//! | `min-min`, `max-min`, `sufferage` | see [`batch`] (Maheswaran et al., 1999) | earliest estimated completion |
//! | `locality` | first ready first | free host that has most of the input bytes |
//! | `delay` | first job first; a job without a local task waits (Zaharia et al., 2010) | host that has the input bytes; after `wait` the fastest host with an idle core |
//! | `stealing` | newest task of the own queue, oldest task of a victim's (Blumofe and Leiserson, 1999) | host that `push` selects, or an idle host that steals the task |
//! | `power-of-two` | reservations in the order in which they were drawn (Sparrow: Ousterhout et al., 2013) | first of `probes` random hosts with an idle core |
//! | `fcfs`, `easy` | first ready first, strictly or with backfilling (Lifka, 1995) | fastest hosts with idle cores |
//!
//! [`external`] delegates decisions to a program in any language.
//!
//! With `ahead`, hosts accept leases beyond their cores. All policies lease to idle cores first;
//! `stealing`, `power-of-two`, `fcfs` and `easy` lease to no others.
//!
//! To add a policy, implement [`Policy`]; `examples/policy.rs` does so in under 60 lines.

mod backfill;
pub mod batch;
mod cost_table;
mod delay;
mod estimate;
pub mod external;
mod fit_queue;
mod list_scheduling;
mod name;
mod power_of_two;
mod rank;
mod static_plan;
mod stealing;
mod timeline;

pub use estimate::Estimates;
pub(crate) use name::PROBES_MAX;
pub use name::{PolicyChoice, PolicyName};
pub use stealing::Push;

use crate::kernel::SimTime;
use crate::oracle::View;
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
