//! Arguments of `mesh bazel` and `mesh executor`.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::Args;
use mesh_protocol::disclosure::Names;

use super::WorkArgs;

#[derive(Args, Debug)]
pub(crate) struct ActionArgs {
    #[command(flatten)]
    pub(crate) work: WorkArgs,
    /// Let other members read this file or directory, besides those of the project and the system
    #[arg(long, value_name = "PATH")]
    pub(crate) share: Vec<PathBuf>,
    /// Let this variable of an action go to other members, even if it may be a secret
    #[arg(long, value_name = "NAME", value_parser = name)]
    pub(crate) env: Vec<OsString>,
}

fn name(text: &str) -> Result<OsString, &'static str> {
    Names::is_valid(text).then(|| text.into()).ok_or("this is a name; the client sets the values")
}

#[derive(Args, Debug)]
pub(crate) struct BazelArgs {
    #[command(flatten)]
    pub(crate) actions: ActionArgs,
    /// Arguments for Bazel
    #[arg(trailing_var_arg = true, allow_hyphen_values = true, value_name = "ARGUMENTS")]
    pub(crate) words: Vec<OsString>,
}

#[derive(Args, Debug)]
pub(crate) struct ExecutorArgs {
    /// Also listen on this port of 127.0.0.1, for clients that cannot use a socket; 0 is any free one
    #[arg(long, value_name = "N")]
    pub(crate) port: Option<u16>,
    #[command(flatten)]
    pub(crate) actions: ActionArgs,
}
