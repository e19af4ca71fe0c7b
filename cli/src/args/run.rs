//! Arguments of `mesh run`.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::Args;
use mesh_protocol::thunk::Isolation;
use mesh_protocol::time::Span;

use super::values::{parse_device, parse_seconds, parse_size};
use super::{StartArgs, WorkArgs};

/// Arguments that select a sandbox with the given inputs.
const PLANNED: [&str; 9] =
    ["sandbox", "json", "inputs", "outputs", "stdin", "memory", "image", "devices", "isolation"];

// The sandbox of a command.
#[derive(Args, Debug, Default, PartialEq)]
pub(crate) struct SandboxArgs {
    /// File or directory that the command reads; for a program, mesh adds its shared libraries
    #[arg(short, long = "input", value_name = "PATH")]
    pub(crate) inputs: Vec<PathBuf>,
    /// File or directory that the command writes; a path that ends in / is a directory
    #[arg(short, long = "output", value_name = "PATH")]
    pub(crate) outputs: Vec<PathBuf>,
    /// Environment variable for the command; without a value, mesh passes on the current value
    #[arg(long, value_name = "NAME[=VALUE]")]
    pub(crate) env: Vec<OsString>,
    /// File for the standard input in a sandbox (default: empty); - passes on the standard input of mesh
    #[arg(long, value_name = "FILE")]
    pub(crate) stdin: Option<PathBuf>,
    /// Time limit, in seconds or such as 10m (default in a sandbox: one day)
    #[arg(long, value_name = "TIME", value_parser = parse_seconds)]
    pub(crate) timeout: Option<Span>,
    /// Memory limit of the command: bytes, or a size such as 8G; selects a sandbox, so name the files with -i and -o
    #[arg(long, value_name = "SIZE", value_parser = parse_size)]
    pub(crate) memory: Option<u64>,
    /// Take the programs, libraries and variables from this image (`mesh image import`) instead of this machine
    #[arg(long, value_name = "NAME")]
    pub(crate) image: Option<String>,
    /// Device that the command has for itself, such as nvidia.com/gpu; `mesh peers` shows those of the members
    #[arg(long = "device", value_name = "KIND[=COUNT]", value_parser = parse_device)]
    pub(crate) devices: Vec<(String, u16)>,
    /// Weakest isolation in which the command may run: sandbox, container or bare
    #[arg(long, value_name = "LEVEL")]
    pub(crate) isolation: Option<Isolation>,
    /// Declare that the result may be reused, whatever the command does with randomness and the clock
    #[arg(long)]
    pub(crate) repeatable: bool,
}

#[derive(Args, Debug)]
pub(crate) struct RunArgs {
    #[command(flatten)]
    pub(crate) start: StartArgs,
    #[command(flatten)]
    pub(crate) declared: SandboxArgs,
    /// Run the command in a sandbox that contains only the program and the inputs that -i names, also if
    /// there are none
    #[arg(long)]
    pub(crate) sandbox: bool,
    /// Run the command again if an input has another modification time. mesh knows that `tar`, `make` and some
    /// other programs look at it
    #[arg(long, conflicts_with_all = PLANNED)]
    pub(crate) times: bool,
    /// Also cache the result if the command exits with an error, such as grep without a match
    #[arg(long, conflicts_with_all = PLANNED)]
    pub(crate) cache_failures: bool,
    /// The command uses the network: run it on this machine, and do not cache its result
    #[arg(long, conflicts_with = "remote_only", conflicts_with = "repeatable", conflicts_with_all = PLANNED)]
    pub(crate) network: bool,
    #[command(flatten)]
    pub(crate) work: WorkArgs,
    /// Let that member read this file or directory, besides those of the project and the system
    #[arg(long, value_name = "PATH", requires = "remote_only", conflicts_with_all = PLANNED)]
    pub(crate) share: Vec<PathBuf>,
    /// Pass on only PATH and the variables that --env names, so that others do not matter for the result
    #[arg(long)]
    pub(crate) env_only: bool,
    /// Run the command even if its result is cached, and replace that result
    #[arg(long)]
    pub(crate) no_cache: bool,
    /// Print one JSON object instead of the output of the command
    #[arg(long)]
    pub(crate) json: bool,
    /// Print only errors, and the output of the command
    #[arg(short, long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true", hide_possible_values = true)]
    pub(crate) quiet: Option<bool>,
    /// Command with its arguments
    #[arg(required = true, last = true, value_name = "CMD")]
    pub(crate) command: Vec<OsString>,
}

impl RunArgs {
    /// Returns the options that select its variables.
    pub(crate) fn variables(&self) -> super::VariableArgs {
        super::VariableArgs { env: self.declared.env.clone(), env_only: self.env_only }
    }

    /// Returns true if the command runs in a sandbox with the given inputs. Otherwise it runs as usual, and mesh
    /// learns what it reads.
    pub(crate) fn is_planned(&self) -> bool {
        self.sandbox
            || self.json
            || !self.declared.inputs.is_empty()
            || !self.declared.outputs.is_empty()
            || self.declared.stdin.is_some()
            || self.declared.memory.is_some()
            || self.declared.image.is_some()
            || !self.declared.devices.is_empty()
            || self.declared.isolation.is_some()
    }
}
