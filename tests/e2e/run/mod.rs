//! `mesh run`: watched commands, and when their results are reused.

mod everyday;
mod interfaces;
mod invalidation;
mod io_uring;
mod leftovers;
mod meanwhile;
mod nondeterminism;
mod odd_names;
mod on_demand;
mod random_commands;
mod sandboxed;
mod transparency;
mod variables;
