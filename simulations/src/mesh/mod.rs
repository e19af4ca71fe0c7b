//! Mesh engine: runs the state machines of [`mesh_protocol::sched`] that real nodes run, on
//! simulated hosts in virtual time.
//!
//! Every host has the state machines of a worker; the hosts of users also have those of a
//! requester. Offers travel by gossip, everything else on claim streams, in order and without loss.
//! A worker fetches missing inputs over shared links (`fetches`, `downloads`), keeps them in its store
//! (`store`), waits for a core and executes the task. A receipt counts once its outputs have reached
//! the requester.
//!
//! Each job has the placement machine of a session, which runs a task on the user's host or passes it to
//! the requester (`sessions`).
//!
//! Hosts may return false results. Requesters detect them as real nodes do (`liars`, `checks`), and
//! replicate the results of volunteers (`roles`). An external program may place the tasks
//! (`directors`). Heartbeats and repeated offers cost no events (`heartbeats`, `offers`).
//!
//! Not modelled: the handshake of admission, provider records, outputs that stay on workers, and the
//! CPU time of the state machines, unless hosts share a machine (`cpu`). Tasks never share a core, so
//! that a user's task waits for those of others, beside which a real node would start it.
//!
//! [`ClaimProtocol`] selects how offers travel and who receives them. The state machines decide
//! what follows.
//!
//! Gossip: a message reaches every host after one to `log(hosts) / log(GOSSIP_DEGREE)` hops, each
//! of which takes the control latency and up to half as much again. It costs each host half its
//! degree in messages.

mod bursts;
mod checks;
mod cpu;
mod directors;
mod downloads;
mod event_loop;
mod execution;
mod fetches;
mod heartbeats;
mod liars;
mod links;
mod member;
mod node_limits;
mod offers;
mod outages;
mod roles;
mod sessions;
mod store;
mod streams;
mod tasks;
mod world;

use mesh_protocol::sched::policy_name::PolicyNames;

pub use self::offers::{ClaimProtocol, GOSSIP_DEGREE};
pub(crate) use self::tasks::TaskKind;

use crate::policy::external::Invocation;
use crate::simulation::{FullOutcome, Outcome, RunError, Setup};

/// Policies of all requesters and workers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ProtocolPolicies {
    /// Placement and speculation policies.
    pub names: PolicyNames,
    /// Protocol by which work and free slots find each other.
    pub claims: ClaimProtocol,
    /// Share of the results of proven workers that a requester checks, in thousandths. 0 disables
    /// checks.
    pub check_permille: u32,
}

/// Further settings of the mesh engine.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Options {
    /// True if every heartbeat and every repetition of an offer is an event.
    pub sends_heartbeats: bool,
    /// True if a trusted member executes every result of a volunteer again.
    pub confirms_all: bool,
    /// Program that places the tasks, in place of the placement policy.
    pub external: Option<Invocation>,
}

/// Simulates the setup with the default options. Reaching the horizon is an error.
pub fn run(setup: Setup<'_>, policies: ProtocolPolicies) -> Result<Outcome, RunError> {
    simulate(setup, policies, &Options::default())?.before(setup.horizon)
}

/// Simulates the setup until all jobs are done, or until the horizon. Transfers always share links, so
/// the fields `network` and `data` have no effect. Only an external policy uses `estimates` and `ahead`.
pub fn simulate(
    setup: Setup<'_>,
    policies: ProtocolPolicies,
    options: &Options,
) -> Result<Outcome, RunError> {
    Ok(simulate_as(setup, policies, options, TaskKind::Thunks, Knowledge::default())?.outcome)
}

/// Knowledge of the requesters at the start.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Knowledge {
    /// Number of earlier runs of the same setup that they remember.
    pub(crate) earlier_runs: u32,
    /// True if claims state no speeds.
    pub(crate) lacks_speeds: bool,
}

/// Like [`simulate`], for tasks of either kind, and for requesters with some knowledge.
pub(crate) fn simulate_as(
    setup: Setup<'_>,
    policies: ProtocolPolicies,
    options: &Options,
    kind: TaskKind,
    Knowledge { earlier_runs, lacks_speeds }: Knowledge,
) -> Result<FullOutcome, RunError> {
    let _memory = setup.reserve([200, 60, 1_500, 0])?;
    let mut histories = event_loop::Histories::new();
    let start = || event_loop::MeshSim::new(setup, policies, options, kind, lacks_speeds);
    for _ in 0..earlier_runs {
        start()?.run(&mut histories)?;
    }
    start()?.run(&mut histories)
}
