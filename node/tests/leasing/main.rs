//! Tests of requesters and workers in one process, with a simulated network, real stores and simulated
//! engines. Time is virtual, so waiting takes no time.
#![allow(missing_docs, clippy::unwrap_used)]

mod cache;
mod chaos;
mod faults;
mod hostile;
mod members;
mod memo;
mod shares;
mod short_ways;
mod world;
