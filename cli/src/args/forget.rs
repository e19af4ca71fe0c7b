//! Arguments of `mesh forget`.

use std::path::PathBuf;

use clap::Args;

#[derive(Args, Debug)]
pub(crate) struct ForgetArgs {
    /// File that a build, a command or an action has made, file or directory that tests have read, Python file with cached calls, id of a step (T…) or of an output (V…), or name or id of a member
    #[arg(required = true, value_name = "FILE|STEP|MEMBER")]
    pub(crate) names: Vec<PathBuf>,
}
