//! Arguments of `mesh store`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::JsonArgs;
use super::values::parse_size;

#[derive(Subcommand, Debug)]
pub(crate) enum StoreCommand {
    /// Verify every object against its name, and quarantine corrupt ones
    ///
    /// An object in quarantine is computed or fetched again when something needs it.
    Verify(JsonArgs),
    /// Print the number and the size of stored objects and results
    Stats(JsonArgs),
    /// Write the last used results into one file, for a machine that reaches no member
    ///
    /// The file has the outputs of steps, and no keys, sources or results of --local.
    Save(SaveArgs),
    /// Add the results of such a file
    ///
    /// A file that is missing or damaged brings a message, and no error.
    Restore(RestoreArgs),
}

#[derive(Args, Debug)]
pub(crate) struct SaveArgs {
    /// File to write; - is standard output
    pub(crate) file: PathBuf,
    /// Maximum size of the results before they are compressed
    #[arg(long, value_name = "SIZE", default_value = "1G", value_parser = parse_size)]
    pub(crate) size: u64,
}

#[derive(Args, Debug)]
pub(crate) struct RestoreArgs {
    /// File of `mesh store save`; - is standard input
    pub(crate) file: PathBuf,
}
