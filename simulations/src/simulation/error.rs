//! Errors that end a simulation early.

use crate::kernel::SimTime;
use crate::platform::HostId;
use crate::workload::TaskId;

/// Reason why a simulation did not complete.
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    /// A task needs more memory than any host has.
    #[error("task {} needs {bytes} bytes of memory, and no host has them", .task.0)]
    Memory {
        /// Task with the largest requirement.
        task: TaskId,
        /// Bytes that it requires.
        bytes: u64,
    },
    /// No host can give a task an accepted result.
    #[error("task {} cannot run in the protocol: {reason}", .task.0)]
    Unplaceable {
        /// Task with the largest requirement.
        task: TaskId,
        /// Rule of real nodes that prevents it.
        reason: String,
    },
    /// The policy left tasks unplaced although hosts are free and no event is pending.
    #[error("policy {policy} left {left} task{} unplaced", if *.left == 1 { "" } else { "s" })]
    Stuck {
        /// Name of the policy.
        policy: &'static str,
        /// Number of tasks that are not done.
        left: u64,
    },
    /// The policy made an invalid placement.
    #[error("at {} s policy {policy} placed task {} on host {}: {reason}", .at.seconds(), .task.0, .host.0)]
    Placement {
        /// Name of the policy.
        policy: &'static str,
        /// Time of the placement.
        at: SimTime,
        /// Task that was placed.
        task: TaskId,
        /// Host that was chosen.
        host: HostId,
        /// Rule that the placement violates.
        reason: &'static str,
    },
    /// The policy itself failed.
    #[error("at {} s policy {policy}: {reason}", .at.seconds())]
    Policy {
        /// Name of the policy.
        policy: &'static str,
        /// Time of the failure.
        at: SimTime,
        /// Error of the policy.
        reason: String,
    },
    /// A task cannot be expressed as a thunk, which the protocol's state machines require.
    #[error("task {} cannot be a step: {reason}", .task.0)]
    Thunk {
        /// Task that was converted.
        task: TaskId,
        /// Error of the conversion.
        reason: String,
    },
    /// A transfer needs a route that the platform file lacks, or that is not modelled.
    #[error("the simulation moves data, and {0}")]
    Route(String),
    /// The simulation does not fit into the memory of this process.
    #[error(
        "the simulation needs about {} MiB more memory, and {} MiB are available; use fewer tasks or hosts",
        .needed >> 20, .available >> 20
    )]
    OutOfMemory {
        /// Estimated bytes that it needs.
        needed: u64,
        /// Bytes that the process may still allocate.
        available: u64,
    },
    /// The simulation reached its horizon.
    #[error(
        "{left} task{} not done at the horizon of {} s",
        if *.left == 1 { " is" } else { "s are" },
        .horizon.seconds()
    )]
    Horizon {
        /// Horizon of the scenario.
        horizon: SimTime,
        /// Number of tasks that are not done.
        left: u64,
    },
}
