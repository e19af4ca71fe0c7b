//! Tests of the simulator. They are one program, because each program would compile the same generic code again.
#![allow(clippy::unwrap_used, missing_docs)] // a failed step fails the test

mod batch;
mod churn;
mod claims;
mod closed_forms;
mod commands;
mod common;
mod definitions;
mod directed;
mod early;
mod experiments;
mod external;
mod fairness;
mod files;
mod invariants;
mod membership;
mod mesh;
mod metrics;
mod mixes;
#[path = "../models/mod.rs"]
mod models;
mod node;
mod overlay;
mod placement;
mod policies;
mod scenarios;
mod simgrid;
mod volunteers;
