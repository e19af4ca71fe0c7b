//! Arguments of `mesh force`.

use clap::Args;

use super::values::parse_size;
use super::{StartArgs, WorkArgs};

#[derive(Args, Debug)]
pub(crate) struct ForceArgs {
    #[command(flatten)]
    pub(crate) start: StartArgs,
    /// Thunk (T…), output of a thunk (T…#TAG), or placeholder file; - reads thunks as JSON lines
    ///
    /// T… alone means the only output of the thunk, or the one with the tag `out`. A tag is the name of an
    /// output within its thunk; `mesh thunk show T…` lists the tags.
    #[arg(required = true, value_name = "NAME|FILE")]
    pub(crate) names: Vec<String>,
    #[command(flatten)]
    pub(crate) work: WorkArgs,
    /// Print one JSON object per argument instead of the name of the result (always the case with -)
    #[arg(long)]
    pub(crate) json: bool,
    /// With -, add the content of outputs and output streams up to this size to the results, in Base64
    #[arg(long, value_name = "SIZE", value_parser = parse_size)]
    pub(crate) contents: Option<u64>,
    /// Continue with thunks that do not depend on a failed one (the default with -)
    #[arg(short, long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true", hide_possible_values = true)]
    pub(crate) keep_going: Option<bool>,
    /// Print neither progress nor the summary line
    #[arg(short, long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true", hide_possible_values = true)]
    pub(crate) quiet: Option<bool>,
}
