//! Arguments of `mesh make`, `mesh build` and `mesh infer`.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::Args;
use mesh_frontend::PathMapping;
use mesh_protocol::disclosure::Names;

use super::{StartArgs, WorkArgs};

#[derive(Args, Debug)]
pub(crate) struct MakeArgs {
    /// Arguments for make
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    pub(crate) arguments: Vec<OsString>,
}

#[derive(Args, Debug)]
pub(crate) struct BuildArgs {
    #[command(flatten)]
    pub(crate) start: StartArgs,
    /// Make the build wait for each step, as it does without mesh
    ///
    /// Without -j, make then runs one of them at a time.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true", hide_possible_values = true)]
    pub(crate) eager: Option<bool>,
    /// Run only the steps that these files need; other outputs stay placeholders
    #[arg(long, value_name = "FILE", num_args = 1.., conflicts_with = "eager")]
    pub(crate) targets_only: Vec<PathBuf>,
    #[command(flatten)]
    pub(crate) work: WorkArgs,
    /// Run every step again, and replace its cached result
    #[arg(long)]
    pub(crate) no_cache: bool,
    /// After a failure, continue with the steps that do not depend on it (for make and ninja)
    #[arg(short, long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true", hide_possible_values = true)]
    pub(crate) keep_going: Option<bool>,
    /// Let this variable go to other members, even if it may be a secret
    #[arg(long, value_name = "NAME", value_parser = parse_name)]
    pub(crate) env: Vec<OsString>,
    /// Send only the locale, the variables that --env names, and those that the build sets itself
    #[arg(long)]
    pub(crate) env_only: bool,
    /// Name or id of the member that runs steps first, whenever it has a free core
    ///
    /// Other members, and this machine, run the rest. MESH_PREFER has the same effect.
    #[arg(long, value_name = "MEMBER")]
    pub(crate) prefer: Option<String>,
    /// Run the build without a mount namespace
    ///
    /// By default, a build of root runs in a mount namespace, in which /usr/bin/cc and the paths of other tools lead
    /// to mesh. With this option, mesh redirects the start of each tool instead. Where the system does not
    /// allow that, it intercepts only tools that are found through PATH.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true", hide_possible_values = true)]
    pub(crate) no_bind: Option<bool>,
    /// Root directory of the project; results do not depend on its path (default: that of version control)
    #[arg(long, value_name = "DIR")]
    pub(crate) root: Option<PathBuf>,
    /// Share debug builds between checkouts: debug, true or false
    ///
    /// With debug, a program sees the same paths as after a plain build, except in failed assertions and
    /// panics. With true or no value, __FILE__ is relative to the root. A project sets
    /// map-paths = "debug" in the section `[build]` of its .mesh.toml.
    #[arg(long, value_name = "MODE", num_args = 0..=1, require_equals = true, default_missing_value = "true", value_parser = parse_mapping)]
    pub(crate) map_paths: Option<PathMapping>,
    /// Cache the results of this tool, such as perl or javac, and let other members run it
    ///
    /// Its results must not depend on the time or on random numbers. The build has to find it through PATH.
    #[arg(long, value_name = "TOOL", value_delimiter = ',')]
    pub(crate) watch: Vec<String>,
    /// Print only errors, and the output of the build and its tools
    #[arg(short, long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true", hide_possible_values = true)]
    pub(crate) quiet: Option<bool>,
    /// Build command with its arguments
    #[arg(required = true, last = true, value_name = "CMD")]
    pub(crate) command: Vec<OsString>,
}

fn parse_mapping(text: &str) -> Result<PathMapping, &'static str> {
    match text {
        "debug" => Ok(PathMapping::Debug),
        _ => text.parse::<bool>().map(Into::into).map_err(|_| "expected debug, true or false"),
    }
}

fn parse_name(name: &str) -> Result<OsString, &'static str> {
    Names::is_valid(name).then(|| name.into()).ok_or("expected the name of one variable")
}

#[derive(Args, Debug)]
pub(crate) struct InferArgs {
    #[command(flatten)]
    pub(crate) start: StartArgs,
    /// Root directory of the project, as for `mesh build` (default: that of version control)
    #[arg(long, value_name = "DIR")]
    pub(crate) root: Option<PathBuf>,
    /// Replace the path of the project in results, as for `mesh build`
    #[arg(long, value_name = "MODE", num_args = 0..=1, require_equals = true, default_missing_value = "true", value_parser = parse_mapping)]
    pub(crate) map_paths: Option<PathMapping>,
    /// Print only errors, and the output of the build
    #[arg(short, long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true", hide_possible_values = true)]
    pub(crate) quiet: Option<bool>,
    /// Build command with its arguments
    #[arg(required = true, last = true, value_name = "CMD")]
    pub(crate) command: Vec<OsString>,
}
