//! `mesh build`: how it intercepts tools, runs ahead of them, and fits into its surroundings.

pub(crate) mod absolute_paths;
mod ahead;
mod cargo;
mod ccache_and_distcc;
mod checkpoints;
mod concurrent_edits;
mod conditional_includes;
mod default_jobs;
mod generators;
mod infer;
mod interrupted;
mod job_slots;
mod kept_outputs;
mod other_processes;
mod privileged;
mod project_copies;
mod rust_macros;
mod single_calls;
mod startup;
mod stat_calls;
mod surroundings;
mod timestamps;
mod toolchains;
mod unmodelled_tools;
mod worktrees;
