//! Scheduling: pure state machines, which the node and the simulator drive in the same way.
//!
//! All have the same interface: `handle(now, input, &mut Vec<Effect>)`, `next_deadline()` and
//! `handle_timeout(now, &mut Vec<Effect>)`. An effect is a request as data. The driver performs it
//! and answers with another input. A machine without deadlines takes no time, and none reads a
//! clock.
//!
//! ```text
//!             requester                                             worker
//!  force --Start--> lease --unleased--> offer  ~~ gossip ~~>  claim (its offer table)
//!    ^                | ^ <------- Open, Started, Receipt ------- | ^
//!    `---- Ended -----' `-------- Lease, Cancel, Dry -----------> ' `- run, fetch
//! ```
//!
//! A node is both ends at once: [`member`] combines them, and divides the cores between the node's
//! own work and others'. Read [`force`] first, then [`lease`] and [`claim`].

pub mod ahead;
pub mod audit;
pub mod burst;
mod changes;
pub mod claim;
pub mod credit;
pub mod estimate;
pub mod failover;
pub mod force;
pub mod forwarding;
pub mod history;
pub mod kept_outputs;
pub mod lease;
pub mod level;
pub mod member;
pub mod offer;
pub mod offload;
pub mod placement;
pub mod policy_name;
pub mod reliability;
pub mod sharing;
mod simulation;
pub mod speculation;
pub mod twins;
