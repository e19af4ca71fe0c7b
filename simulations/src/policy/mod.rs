//! Scheduling policies: which ready task runs on which host, and when.
//!
//! The policies here are *global*: they know everything that is true now ([`View`](crate::oracle::View)) at no cost.
//! They are the baselines of the literature, and an upper bound for policies that know only what
//! gossip tells them.
//!
//! | name | order of tasks | choice of the host |
//! |---|---|---|
//! | `fifo`, `lifo`, `random` | first ready first, last ready first, random | fastest host with an idle core |
//! | `critical-path` | longest remaining chain of estimated work first | fastest host with an idle core |
//! | `b-level` | highest upward rank (as in HEFT, with transfers) first, computed online | earliest estimated completion |
//! | `heft` | highest upward rank first, planned at arrival with insertion (Topcuoglu et al., 2002) | as planned |
//! | `peft` | highest mean in the optimistic cost table first, planned like `heft` (Arabnejad and Barbosa, 2014) | as planned |
//! | `min-min`, `max-min`, `sufferage` | see [`batch`] (Maheswaran et al., 1999) | earliest estimated completion |
//! | `locality` | first ready first | free host that has most of the input bytes |
//! | `delay` | first job first; a job without a local task waits (Zaharia et al., 2010) | host that has the input bytes; after `wait` the fastest host with an idle core |
//! | `stealing` | newest task of the own queue, oldest task of a victim's (Blumofe and Leiserson, 1999) | host that `push` selects, or an idle host that steals the task |
//! | `power-of-two` | reservations in the order in which they were drawn (Sparrow: Ousterhout et al., 2013) | first of `probes` random hosts with an idle core |
//! | `fcfs`, `easy` | first ready first, strictly or with backfilling (Lifka, 1995) | fastest hosts with idle cores |
//!
//! [`external`] delegates decisions to a program in any language.
//!
//! With `ahead`, hosts accept leases beyond their cores. All policies lease to idle cores first;
//! `stealing`, `power-of-two`, `fcfs` and `easy` lease to no others.
//!
//! To add a policy, implement [`Policy`]; `examples/policy.rs` does so in under 60 lines.

mod backfill;
pub mod batch;
mod cost_table;
mod delay;
pub mod external;
mod fit_queue;
mod list_scheduling;
mod name;
mod power_of_two;
mod rank;
mod static_plan;
mod stealing;
mod timeline;

pub(crate) use name::PROBES_MAX;
pub use name::{PolicyChoice, PolicyName};
pub use stealing::Push;

pub use crate::oracle::{Placement, Policy};
