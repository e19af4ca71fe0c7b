//! Arguments of the commands that run many others: `mesh xargs` and `mesh test`.

use std::path::PathBuf;

use clap::Args;

use super::{Jobs, VariableArgs, WorkArgs};

#[derive(Args, Debug, Default)]
pub(crate) struct PoolArgs {
    /// Number of commands that run on this machine at the same time (default: the number of cores). +N, -N and N% refer
    /// to the cores; 0 is as many as the limits on processes and open files allow. With 1, no other member runs any
    #[arg(
        short,
        long,
        visible_short_alias = 'P',
        alias = "max-procs",
        value_name = "N",
        allow_negative_numbers = true
    )]
    pub(crate) jobs: Option<Jobs>,
    #[command(flatten)]
    pub(crate) work: WorkArgs,
    /// The commands use the network: run them on this machine, and cache no result
    #[arg(long, conflicts_with = "remote_only")]
    pub(crate) network: bool,
    /// Let other members read this file or directory, besides those of the project and the system
    #[arg(long, value_name = "PATH")]
    pub(crate) share: Vec<PathBuf>,
    #[command(flatten)]
    pub(crate) variables: VariableArgs,
}
