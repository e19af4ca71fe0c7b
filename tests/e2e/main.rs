//! End-to-end tests of the `mesh` binary.
#![allow(clippy::unwrap_used, missing_docs)] // a failed step fails the test

mod account;
mod actions;
mod build;
mod cache;
mod cli;
mod elastic;
mod equivalence;
mod members;
mod run;
mod scheduling;
mod security;
mod storage;
mod suites;
mod thunks;
mod tidy;
mod tooling;
mod xargs;
