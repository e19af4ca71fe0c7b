//! Options that select the variables of commands, and arguments of `mesh withheld`.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::Args;

#[derive(Args, Clone, Debug, Default)]
pub(crate) struct VariableArgs {
    /// Let this variable go to other members, even if it may be a secret
    #[arg(long, value_name = "NAME[=VALUE]")]
    pub(crate) env: Vec<OsString>,
    /// Pass on and send only PATH and the variables that --env names
    #[arg(long)]
    pub(crate) env_only: bool,
}

#[derive(Args, Debug)]
pub(crate) struct WithheldArgs {
    /// Directories to search for private files
    pub(crate) paths: Vec<PathBuf>,
}
