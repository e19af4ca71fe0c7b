//! Arguments of `mesh submit`, and of the commands for submitted jobs.

use std::ffi::OsString;

use clap::Args;
use mesh_protocol::time::Span;

use super::values::parse_span;
use super::{SandboxArgs, StartArgs};

#[derive(Args, Debug)]
pub(crate) struct SubmitArgs {
    #[command(flatten)]
    pub(crate) start: StartArgs,
    /// Thunk (T…), output of a thunk (T…#TAG), placeholder, or directory with placeholders
    #[arg(value_name = "NAME|PATH", required_unless_present = "command", conflicts_with_all = ["command", "SandboxArgs"])]
    pub(crate) names: Vec<String>,
    #[command(flatten)]
    pub(crate) declared: SandboxArgs,
    /// Time after which the job and its result are dropped, at most 30d
    #[arg(long, value_name = "TIME", default_value = "7d", value_parser = parse_span)]
    pub(crate) expires: Span,
    /// Description of the job in `mesh jobs` (default: the command or the names)
    #[arg(long, value_name = "TEXT")]
    pub(crate) title: Option<String>,
    /// `mesh xargs …`, `mesh test …`, or a command that runs in a sandbox with the inputs that -i names
    #[arg(last = true, value_name = "CMD")]
    pub(crate) command: Vec<OsString>,
}

#[derive(Args, Debug)]
pub(crate) struct ResultArgs {
    /// Id of the job, or its first digits (default: the job that this machine submitted last)
    pub(crate) job: Option<String>,
    /// Do not remove the job, so that you can get its result again until it expires
    #[arg(long)]
    pub(crate) keep: bool,
    /// Write the outputs even over files that have changed since the submission
    #[arg(long)]
    pub(crate) overwrite: bool,
    /// For a job of thunks: print the names of their values as a JSON array, with null for those that failed
    #[arg(long)]
    pub(crate) json: bool,
    /// This process has the directory and the environment of the submission
    #[arg(long, hide = true)]
    pub(crate) entered: bool,
}

#[derive(Args, Debug)]
pub(crate) struct CancelArgs {
    /// Ids of the jobs, or their first digits
    #[arg(required = true, value_name = "JOB")]
    pub(crate) jobs: Vec<String>,
}
