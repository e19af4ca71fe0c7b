//! Mesh engine: runs the state machines of [`mesh_protocol::sched`] that real nodes run, on
//! simulated hosts in virtual time.
//!
//! Every host has the state machines of a worker; the hosts of users also have those of a
//! requester. Offers travel by gossip, everything else on claim streams, in order and without loss.
//! A worker fetches missing inputs from the requester, over the network without contention, waits
//! for a core and executes the task. A receipt counts once its outputs have reached the requester.
//!
//! Hosts may return false results. Requesters detect them as real nodes do (`liars`, `checks`).
//!
//! Not modelled: admission, provider records, transfers between workers (leases name no other
//! sources), and the CPU time of the state machines, unless hosts share a machine (`cpu`). Fetches
//! of one worker do not share its link ([`crate::network::Model::Constant`]). Tasks never share a
//! core, so that a user's task waits for those of others, beside which a real node would start it.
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
mod event_loop;
mod execution;
mod liars;
mod member;
mod offers;
mod streams;
mod tasks;

use mesh_protocol::sched::policy_name::PolicyNames;

pub use self::offers::{ClaimProtocol, GOSSIP_DEGREE};

use crate::simulation::{Outcome, RunError, Setup};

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

/// Simulates the setup. The fields `network`, `data`, `estimates` and `ahead` have no effect, since
/// the state machines decide these matters themselves.
pub fn run(setup: Setup<'_>, policies: ProtocolPolicies) -> Result<Outcome, RunError> {
    event_loop::MeshSim::new(setup, policies)?.run()
}
