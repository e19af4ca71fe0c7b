//! Oracle engine: simulates a graph on a platform under a global policy, which knows the whole
//! state.
//!
//! Life of a task: it is *ready* when all its inputs exist. The policy *places* it, which leases it
//! to a host. The lease travels for `control_latency`. The host fetches the missing inputs, waits
//! for a core, starts a sandbox and executes the task. The receipt travels back, and the outputs
//! exist. If the policy plans the host in advance, the inputs may travel earlier
//! ([`Policy::take_plans`]).
//!
//! A task may occupy several cores of its host. A batch job may occupy cores of several hosts, and
//! is lost if any of them goes down. It is killed at its wall-time limit, and does not run again.
//!
//! A host that goes down loses its running tasks. After `detection_delay` these tasks are ready
//! again. If the only replica of an object is on a host that is down, the task that made the object
//! runs again once another task needs it. Outputs that no task reads are results: they are sent to
//! the user's host, and a job is done when all of them have arrived.
//!
//! Not modelled, beside what [`crate::network`], [`crate::platform`] and [`crate::workload`] list:
//! the cost of decisions, gossip and claims (policies know everything at once, so the results are
//! an upper bound for protocols that must ask), speculation, and checks of results.

mod early;
mod event_loop;
mod fetches;
mod hosts;
mod lease;
mod outages;
mod policy;
mod rank_set;
mod replicas;
mod state;
mod transfers;
mod view;

pub(crate) use event_loop::simulate;
pub use policy::{Placement, Policy};
pub use view::View;

use slab::Slab;

use self::early::EarlyTransfers;
use self::hosts::HostStates;
use self::lease::Lease;
use self::replicas::Replicas;
use self::state::{OracleEvent, PolicyUpdates, TaskState};
use self::transfers::Transfers;
use crate::kernel::{EventId, EventQueue, SimTime};
use crate::network::Topology;
use crate::platform::{HostId, Hosts};
use crate::simulation::{Availability, History, Setup, TaskRecord, Totals};

/// Positions in the slabs of leases and of transfers.
type LeaseKey = usize;
type TransferKey = usize;

/// State of a running simulation.
struct OracleSim<'a> {
    setup: Setup<'a>,
    hosts: Hosts,
    topology: Topology,
    queue: EventQueue<OracleEvent>,
    tasks: Vec<TaskState>,
    estimates: Vec<f64>,
    host_states: HostStates,
    availability: Availability<'a, OracleEvent>,
    is_home: Vec<bool>,
    home_start: u32,
    replicas: Replicas,
    /// Whether each object exists.
    exists: Vec<bool>,
    /// Host that made each object, for `data = "edges"`.
    made_at: Vec<HostId>,
    leases: Slab<Lease>,
    transfers: Transfers,
    early: EarlyTransfers,
    /// Number of tasks of each job that are not done, plus results that have not reached the user.
    job_left: Vec<u32>,
    job_done_at: Vec<SimTime>,
    jobs_left: u64,
    tasks_left: u64,
    updates: PolicyUpdates,
    /// Whether a task became ready or a host got room since the policy returned no placement.
    changed: bool,
    /// Time at which to call the policy even if nothing happens.
    wake: Option<(SimTime, EventId)>,
    records: Vec<TaskRecord>,
    totals: Totals,
    history: History,
}
