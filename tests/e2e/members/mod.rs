//! Nodes: their processes, their memberships and the network between them.

mod membership;
mod network_faults;
mod partial_views;
mod reachability;
pub(crate) mod renewal;
mod revoked_admin;
mod service;
mod start_and_stop;
mod versions;
