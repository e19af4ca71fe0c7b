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
mod event;
mod event_loop;
mod execution;
mod fetches;
mod heartbeats;
mod liars;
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

use std::sync::Arc;

use mesh_protocol::sched::member::Simulation;
use mesh_protocol::sched::policy_name::PolicyNames;
use mesh_protocol::thunk::Thunk;

pub use self::offers::{ClaimProtocol, GOSSIP_DEGREE};
pub(crate) use self::tasks::TaskKind;

use self::bursts::SimBurst;
use self::checks::Checks;
use self::cpu::SharedCpus;
use self::directors::Directors;
use self::downloads::Downloads;
use self::liars::LiarTracker;
use self::offers::Offers;
use self::roles::Membership;
use self::sessions::Sessions;
use self::streams::ClaimStream;
use self::tasks::TaskTable;
use self::world::MeshWorld;
use crate::kernel::SimTime;
use crate::policy::external::Invocation;
use crate::simulation::memory::Gauge;
use crate::simulation::{FullOutcome, RunError, Setup};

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

/// Knowledge of the requesters at the start.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Knowledge {
    /// Number of earlier runs of the same setup that they remember.
    pub(crate) earlier_runs: u32,
    /// True if claims state no speeds.
    pub(crate) lacks_speeds: bool,
}

/// State of a running simulation. Each part acts on the world, and the methods connect the parts.
struct MeshSim<'a> {
    world: MeshWorld<'a>,
    sessions: Sessions,
    policies: ProtocolPolicies,
    machines: SharedCpus,
    simulation: Simulation,
    membership: Membership,
    downloads: Downloads,
    directors: Directors,
    memory: Gauge,
    streams: Vec<ClaimStream>,
    free_streams: Vec<u32>,
    owner_active: Vec<bool>,
    /// True if hosts do not measure their speeds.
    lacks_speeds: bool,
    tasks: TaskTable<'a>,
    thunks: Vec<Option<Arc<Thunk>>>,
    job_done_at: Vec<SimTime>,
    offers: Offers,
    /// Whether the placement policy uses updated levels.
    follows_levels: bool,
    liars: LiarTracker,
    checks: Checks,
    burst: Option<SimBurst>,
    error: Option<RunError>,
}

/// Simulates the setup until all jobs are done, or until the horizon. Transfers always share links, so
/// the fields `network` and `data` have no effect. Only an external policy uses `estimates` and `ahead`.
pub(crate) fn simulate_as(
    setup: Setup<'_>,
    policies: ProtocolPolicies,
    options: &Options,
    kind: TaskKind,
    Knowledge { earlier_runs, lacks_speeds }: Knowledge,
) -> Result<FullOutcome, RunError> {
    let _memory = setup.reserve([200, 60, 1_500, 0])?;
    let mut histories = event_loop::Histories::new();
    let start = || MeshSim::new(setup, policies, options, kind, lacks_speeds);
    for _ in 0..earlier_runs {
        start()?.run(&mut histories)?;
    }
    start()?.run(&mut histories)
}
