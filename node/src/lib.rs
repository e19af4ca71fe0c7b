//! A node: the part of `mesh` that uses the machine's disk, network and processes.
//!
//! | module | purpose |
//! |---|---|
//! | [`driver`] | runs the thunks of a build, on a local engine or on other members |
//! | [`leasing`] | leases thunks to other members, and runs theirs |
//! | [`transfer`] | moves objects between members |
//! | [`cache`] | shares results with the team, and finds the members that have an object |
//! | [`submissions`] | keeps jobs running while their owners are away |
//! | [`net`] | connects members |
//! | [`node`] | starts one node with all of these |
//! | [`control`] | serves the commands of the machine's owner |
//! | [`metrics`] | serves metrics |
//! | [`activity`] | shows what the pool is doing |
//! | [`http`] | serves read-only pages on this machine |
//! | [`owner`] | applies the owner's policy |
//! | [`doctor`] | checks what sandboxes can do on this machine |
//! | [`ansi`] | removes colours from the output of programs |

pub mod activity;
pub mod control;
mod deputies;
pub mod doctor;
mod engines;
#[cfg(target_env = "gnu")]
pub mod heap;
pub mod http;
pub mod listener;
pub mod metrics;
pub mod node;
pub mod owner;
mod speed;
mod status;
mod store_renewal;
pub mod submissions;
mod watchers;

pub use mesh_node_cache as cache;
pub use mesh_node_net as net;
pub use mesh_node_transfer as transfer;
pub use mesh_node_work::{ansi, driver, leasing};
