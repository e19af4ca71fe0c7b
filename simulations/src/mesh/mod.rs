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
use crate::simulation::{Outcome, RunError, Setup};

/// Settings of all requesters and workers.
#[derive(Debug, Default)]
pub(crate) struct Settings {
    /// Placement and speculation policies.
    pub(crate) names: PolicyNames,
    /// Program that places the tasks, in place of the placement policy.
    pub(crate) external: Option<Invocation>,
    /// Protocol by which work and free slots find each other.
    pub(crate) claims: ClaimProtocol,
    /// Share of the results of proven workers that a requester checks, in thousandths. 0 disables
    /// checks.
    pub(crate) check_permille: u32,
    /// True if a trusted member executes every result of a volunteer again.
    pub(crate) confirms_all: bool,
    /// True if every heartbeat and every repetition of an offer is an event.
    pub(crate) sends_heartbeats: bool,
    pub(crate) task_kind: TaskKind,
    /// Number of earlier runs of the same setup that the requesters remember.
    pub(crate) earlier_runs: u32,
    /// True if claims state no speeds.
    pub(crate) lacks_speeds: bool,
}

/// State of a running simulation. Each part acts on the world, and the methods connect the parts.
struct MeshSim<'a> {
    world: MeshWorld<'a>,
    sessions: Sessions,
    settings: &'a Settings,
    machines: SharedCpus,
    simulation: Simulation,
    membership: Membership,
    downloads: Downloads,
    directors: Directors,
    memory: Gauge,
    streams: Vec<ClaimStream>,
    free_streams: Vec<u32>,
    owner_active: Vec<bool>,
    tasks: TaskTable<'a>,
    thunks: Vec<Option<Arc<Thunk>>>,
    job_done_at: Vec<SimTime>,
    offers: Offers,
    /// True if the placement policy uses updated levels.
    follows_levels: bool,
    liars: LiarTracker,
    checks: Checks,
    burst: Option<SimBurst>,
    error: Option<RunError>,
}

/// Simulates the setup until all jobs are done, or until the horizon. Transfers always share links, so
/// the fields `network` and `data` have no effect. Only an external policy uses `estimates` and `ahead`.
pub(crate) fn simulate(setup: Setup<'_>, settings: &Settings) -> Result<Outcome, RunError> {
    let _memory = setup.reserve([200, 60, 1_500, 0])?;
    let mut histories = event_loop::Histories::new();
    for _ in 0..settings.earlier_runs {
        MeshSim::new(setup, settings)?.run(&mut histories)?;
    }
    MeshSim::new(setup, settings)?.run(&mut histories)
}
