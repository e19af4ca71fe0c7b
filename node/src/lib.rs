//! A node: the part of `mesh` that uses the machine's disk, network and processes.
//!
//! | module | purpose |
//! |---|---|
//! | [`driver`] | runs the thunks of a build, on a local engine or on other members |
//! | [`leasing`] | leases thunks to other members, and runs theirs |
//! | [`transfer`] | moves objects between members |
//! | [`records`] | finds the members that have an object, and the results of thunks |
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
pub mod ansi;
pub mod control;
mod deadline;
pub mod doctor;
pub mod driver;
mod engines;
pub mod leasing;
pub mod listener;
// Shared with the store, whose fault points fail only in its own tests.
#[path = "../../store/src/fault/mod.rs"]
mod fault;
mod frame;
#[cfg(target_env = "gnu")]
pub mod heap;
pub mod http;
mod in_place;
pub mod metrics;
pub mod net;
pub mod node;
mod outcome;
pub mod owner;
pub mod records;
mod speed;
mod steadiness;
mod store_renewal;
pub mod submissions;
mod testimonies;
pub mod transfer;
