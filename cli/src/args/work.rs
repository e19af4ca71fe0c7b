//! Arguments that all commands share which hand over work: `build`, `run`, `xargs`, `test` and `force`.

use std::path::PathBuf;

use clap::Args;

use super::values::slots;

#[derive(Args, Clone, Debug, Default)]
pub(crate) struct WorkArgs {
    /// Cores of this machine that run your work (default: all); 0 is the same as --remote-only
    #[arg(long, value_name = "N", value_parser = slots())]
    slots: Option<u32>,
    /// Run everything on this machine, and send nothing to other members
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true", hide_possible_values = true)]
    pub(crate) local: Option<bool>,
    /// Run nothing on this machine that another member can run
    #[arg(long, conflicts_with_all = ["local", "slots"])]
    pub(crate) remote_only: bool,
    /// Write a report to this file, as JSON: counts, times, and what each other member received
    #[arg(long, value_name = "FILE")]
    pub(crate) report: Option<PathBuf>,
    /// Record in this file what ran when and where, for Perfetto, chrome://tracing and `mesh sim replay`
    #[arg(long, value_name = "FILE")]
    pub(crate) trace: Option<PathBuf>,
}

impl WorkArgs {
    /// Returns the number of slots that the command line asks for.
    pub(crate) fn slots(&self) -> Option<u32> {
        self.remote_only.then_some(0).or(self.slots)
    }
}
