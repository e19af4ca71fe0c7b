//! Arguments of `mesh config`.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::{Args, Subcommand};

#[derive(Subcommand, Debug)]
pub(crate) enum ConfigCommand {
    /// Check a configuration file, and print the settings in effect with their origin
    ///
    /// A value that the running node does not use yet has a note.
    ///
    /// To see the effect of flags, add a command after --. The command does not run.
    #[command(after_help = "Examples:
  mesh config check new.toml
  mesh config check -- join --slots 2")]
    Check(ConfigCheckArgs),
}

#[derive(Args, Debug)]
pub(crate) struct ConfigCheckArgs {
    /// Configuration file (default: that of this machine)
    pub(crate) file: Option<PathBuf>,
    /// Print one JSON object
    #[arg(long)]
    pub(crate) json: bool,
    /// Command whose flags override the file
    #[arg(last = true, value_name = "COMMAND")]
    pub(crate) command: Vec<OsString>,
}
